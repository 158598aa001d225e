//! Saves the artifacts of a chaos run, for inspection and for checking again with newer rules.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use super::{ChaosRun, timeline};
use crate::harness::Cluster;
use crate::judge::History;

/// The output directory. Set by `scripts/chaos`.
const FOLDER: &str = "QUORATE_TESTS_CHAOS_EVIDENCE";

/// The output directory.
#[derive(Debug)]
pub(super) struct Evidence(PathBuf);

impl Evidence {
    /// Uses the configured directory, or a default one that each run overwrites.
    pub(super) fn create() -> Self {
        let usual = || {
            let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos");
            // The directory does not exist before the first run.
            drop(fs::remove_dir_all(&folder));
            folder
        };
        let folder = std::env::var_os(FOLDER).map_or_else(usual, PathBuf::from);
        fs::create_dir_all(&folder).expect("the folder can be made");
        Self(folder)
    }

    pub(super) fn save_logs(&self, cluster: &Cluster) {
        for process in cluster.nodes.iter().chain(&cluster.workers) {
            self.save(&format!("{}.log", process.setup.name), &process.log());
        }
    }

    pub(super) fn save_verdict(&self, line: &str) {
        self.save("verdict", line);
    }

    pub(super) fn save_result(&self, result: &ChaosRun) {
        self.save_verdict(&result.line());
        self.save("report", &result.report());
        self.save("timeline.svg", &timeline::draw(result));
        let json = serde_json::to_string(&result.history).expect("a history can be written");
        let kept = read_history(&self.save("history.json", &json));
        assert!(kept == result.history, "the saved history differs from the checked one");
    }

    fn save(&self, name: &str, text: &str) -> PathBuf {
        let file = self.0.join(name);
        fs::write(&file, text).expect("evidence can be written");
        file
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "history, timeline and logs are in {}", self.0.display())
    }
}

/// Reads a saved history.
pub(super) fn read_history(file: &Path) -> History {
    let read = fs::read(file).and_then(|json| Ok(serde_json::from_slice(&json)?));
    read.unwrap_or_else(|error| panic!("{} is not a chaos history: {error}", file.display()))
}
