//! A deterministic pseudo-random number generator, and a runner for seeded tests.

use std::collections::BTreeSet;

use quorate_test_support::size::short_or_full;

/// SplitMix64, which is good enough here and needs no dependency.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, which must not be 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound
    }

    /// Returns an index below `length`, which must not be 0.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).expect("an index is below a length")
    }

    pub(crate) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub(crate) fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.index(from.len())]
    }
}

/// Runs a test with `count` seeds. `QUORATE_SEEDS` overrides the count, and `QUORATE_SEED` selects
/// a single seed. A failure prints its seed.
///
/// Each seed returns the outcomes that it reached. Together they must cover all of `demanded`,
/// which keeps the test from passing vacuously. The short form stops after a tenth of the seeds, or
/// as soon after that as they do.
pub(crate) fn with_seeds(
    count: u64,
    demanded: &[&str],
    test: impl Fn(u64) -> BTreeSet<String> + std::panic::RefUnwindSafe,
) {
    let mut reached = BTreeSet::<String>::new();
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let least = number("QUORATE_SEEDS").unwrap_or_else(|| short_or_full(count / 10, count));
    let (only, count) = (number("QUORATE_SEED"), number("QUORATE_SEEDS").unwrap_or(count));
    let seeds = only.map_or(0..count, |seed: u64| seed..seed + 1);
    for seed in seeds {
        match std::panic::catch_unwind(|| test(seed)) {
            Ok(seen) => reached.extend(seen),
            Err(panic) => {
                let message = panic.downcast_ref::<String>().cloned().unwrap_or_default();
                panic!("failed with QUORATE_SEED={seed}: {message}");
            }
        }
        if seed + 1 >= least && demanded.iter().all(|what| reached.contains(*what)) {
            break;
        }
    }
    let missed = demanded.iter().find(|what| !reached.contains(**what));
    assert!(missed.is_none() || only.is_some(), "no seed reached {missed:?}");
}
