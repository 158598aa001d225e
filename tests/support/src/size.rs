//! Chooses between the short form of a test, for a plain `cargo test`, and its full form.

/// If set, tests have their full size. `scripts/test`, `scripts/mutants` and CI set it.
const FULL: &str = "QUORATE_TESTS_FULL";

/// Both forms must make the same assertions. They differ only in seeds, rounds or bounds.
pub fn short_or_full<T>(short: T, full: T) -> T {
    if std::env::var_os(FULL).is_some_and(|value| !value.is_empty()) { full } else { short }
}
