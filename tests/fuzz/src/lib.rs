//! Feeds broken input to whatever reads what others wrote. For tests.
//!
//! A target is one function over bytes, which panics if something is wrong and otherwise says
//! in a word or two what came of them. Within `cargo test` it gets its corpus, which is committed,
//! and then a second of mutants by proptest: the same each time. `scripts/fuzz` has libFuzzer
//! search for as long as it is told to.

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

/// How long mutants are tried within `cargo test`.
const BRIEFLY: Duration = Duration::from_secs(1);

/// The longest that one input may take, on a machine with much else to do. Input that takes
/// longer is a way to stop a node.
const INPUT_TIME_MAX: Duration = Duration::from_secs(10);

/// How much of a bad input is printed.
const SHOWN_BYTES_MAX: usize = 512;

/// See the [crate].
pub type Target = fn(&[u8]) -> String;

/// What is fed, and to what.
#[derive(Debug)]
pub struct Fuzz {
    /// The folder with the corpus; its name is that of the target.
    pub corpus: PathBuf,
    /// Sound inputs, made by the code that is tested, to begin from.
    pub seeds: Vec<Vec<u8>>,
    /// What must come of some input, or the target is not reached: the beginnings of what it
    /// says.
    pub demanded: &'static [&'static str],
}

impl Fuzz {
    /// Feeds the corpus, the seeds and their mutants to `target`.
    ///
    /// # Panics
    ///
    /// If the target does, or takes too long, or nothing `demanded` ever comes of an input.
    pub fn run(self, target: Target) {
        let mut sound = read_all(&self.corpus);
        assert!(!sound.is_empty(), "{}: no corpus", self.corpus.display());
        sound.extend_from_slice(&self.seeds);
        #[cfg(fuzzing)]
        guided::fuzz(target, &sound);

        let mut said: BTreeSet<_> = sound.iter().map(|input| self.feed(target, input)).collect();
        let (mutants, mut runner) = (mutant::mutants(sound), TestRunner::deterministic());
        let begun = Instant::now();
        while begun.elapsed() < BRIEFLY {
            let mutant = mutants.new_tree(&mut runner).expect("none is rejected");
            said.insert(self.feed(target, &mutant.current()));
        }
        for demanded in self.demanded {
            let is_reached = said.iter().any(|words| words.starts_with(demanded));
            assert!(is_reached, "no input came to {demanded:?}, only to {said:?}");
        }
    }

    fn feed(&self, target: Target, input: &[u8]) -> String {
        let begun = Instant::now();
        let Ok(words) = catch_unwind(|| target(input)) else { self.blame(input, "it panicked") };
        if begun.elapsed() > INPUT_TIME_MAX {
            self.blame(input, &format!("it took {:?}", begun.elapsed()));
        }
        words
    }

    /// Says which input it was, and leaves it where it can be taken into the corpus.
    fn blame(&self, input: &[u8], what: &str) -> ! {
        let name = self.corpus.file_name().unwrap_or_default().display();
        let path = std::env::temp_dir().join(format!("quorate-fuzz-{name}-{}", std::process::id()));
        let left = fs::write(&path, input).map_or_else(|e| e.to_string(), |()| "left".to_owned());
        let shown = input[..input.len().min(SHOWN_BYTES_MAX)].escape_ascii();
        panic!("{name}: {what}: {} ({left}): {shown}", path.display());
    }
}

/// The inputs in a folder, in the order of their names.
fn read_all(folder: &Path) -> Vec<Vec<u8>> {
    let mut paths: Vec<PathBuf> = fs::read_dir(folder)
        .map(|entries| entries.flatten().map(|entry| entry.path()).collect())
        .unwrap_or_default();
    paths.sort();
    paths.iter().map(|path| fs::read(path).expect("an input can be read")).collect()
}
