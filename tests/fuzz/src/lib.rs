//! A fuzzing harness for tests of the code that parses external input.
//!
//! A target is a function over bytes. It panics on a bug, and otherwise returns a short description
//! of the outcome. Under `cargo test` it gets its committed corpus, and then one second of
//! deterministic proptest mutations. `scripts/fuzz` runs libFuzzer for a given time instead.

#[cfg(fuzzing)]
mod guided;
mod mutant;

use std::collections::BTreeSet;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;

/// How long mutated inputs are tried under `cargo test`.
const MUTATION_TIME: Duration = Duration::from_secs(1);

/// The time limit per input, even on a busy machine. A slower input is a denial-of-service risk.
const INPUT_TIME_MAX: Duration = Duration::from_secs(10);

/// How much of a bad input is printed.
const SHOWN_BYTES_MAX: usize = 512;

/// See the [crate].
pub type Target = fn(&[u8]) -> String;

/// The inputs and the coverage requirements of a fuzz test.
#[derive(Debug)]
pub struct Fuzz {
    /// The corpus directory, which is named after the target.
    pub corpus: PathBuf,
    /// Valid starting inputs, produced by the code under test.
    pub seeds: Vec<Vec<u8>>,
    /// Outcome prefixes that some input must produce, to show that the target is really exercised.
    pub demanded: &'static [&'static str],
}

impl Fuzz {
    /// Feeds the corpus, the seeds and their mutants to `target`.
    ///
    /// # Panics
    ///
    /// Panics if the target panics or is too slow, or if a `demanded` outcome never occurs.
    pub fn run(self, target: Target) {
        let mut valid = read_all(&self.corpus);
        assert!(!valid.is_empty(), "{}: no corpus", self.corpus.display());
        valid.extend_from_slice(&self.seeds);
        #[cfg(fuzzing)]
        guided::fuzz(target, &valid);

        let mut outcomes: BTreeSet<_> =
            valid.iter().map(|input| self.feed(target, input)).collect();
        let (mutants, mut runner) = (mutant::mutants(valid), TestRunner::deterministic());
        let begun = Instant::now();
        while begun.elapsed() < MUTATION_TIME {
            let mutant = mutants.new_tree(&mut runner).expect("none is rejected");
            outcomes.insert(self.feed(target, &mutant.current()));
        }
        for demanded in self.demanded {
            let is_reached = outcomes.iter().any(|outcome| outcome.starts_with(demanded));
            assert!(is_reached, "no input produced {demanded:?}; the outcomes were {outcomes:?}");
        }
    }

    fn feed(&self, target: Target, input: &[u8]) -> String {
        let begun = Instant::now();
        let Ok(outcome) = catch_unwind(|| target(input)) else {
            self.report_failure(input, "it panicked")
        };
        if begun.elapsed() > INPUT_TIME_MAX {
            self.report_failure(input, &format!("it took {:?}", begun.elapsed()));
        }
        outcome
    }

    /// Saves a failing input to a file, so that it can be added to the corpus, and panics.
    fn report_failure(&self, input: &[u8], what: &str) -> ! {
        let name = self.corpus.file_name().unwrap_or_default().display();
        let path = std::env::temp_dir().join(format!("quorate-fuzz-{name}-{}", std::process::id()));
        let status =
            fs::write(&path, input).map_or_else(|e| e.to_string(), |()| "saved".to_owned());
        let shown = input[..input.len().min(SHOWN_BYTES_MAX)].escape_ascii();
        panic!("{name}: {what}: {} ({status}): {shown}", path.display());
    }
}

/// Reads the inputs in a directory, sorted by file name.
fn read_all(folder: &Path) -> Vec<Vec<u8>> {
    let mut paths: Vec<PathBuf> = fs::read_dir(folder)
        .map(|entries| entries.flatten().map(|entry| entry.path()).collect())
        .unwrap_or_default();
    paths.sort();
    paths.iter().map(|path| fs::read(path).expect("an input can be read")).collect()
}
