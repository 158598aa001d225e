//! Seeded faults: deliberate protocol bugs that verify that the tests detect them.
//!
//! A build with `--cfg mutant` contains all faults and enables the one named in the environment,
//! such as `MUTANT=M4`. Other builds contain none. `scripts/mutants` tries each fault.

/// Whether the fault `name` is enabled in this process.
#[cfg(not(mutant))]
#[must_use]
pub const fn is(_name: &str) -> bool {
    false
}

/// Whether the fault `name` is enabled in this process.
#[cfg(mutant)]
#[must_use]
pub fn is(name: &str) -> bool {
    static SEEDED: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("MUTANT").ok());
    SEEDED.as_deref() == Some(name)
}
