//! What is kept of a run: for whoever wants to see for themselves, and for a better judge.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Story, timeline};
use crate::harness::Cluster;
use crate::judge::History;

/// Where to keep it; for `scripts/chaos`.
const FOLDER: &str = "QUORATE_TESTS_CHAOS_EVIDENCE";

/// A folder for it.
#[derive(Debug)]
pub(super) struct Evidence(PathBuf);

impl Evidence {
    /// The one that is asked for, or else one that each run writes over.
    pub(super) fn create() -> Self {
        let usual = || {
            let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos");
            // There is none before the first run.
            drop(fs::remove_dir_all(&folder));
            folder
        };
        let folder = std::env::var_os(FOLDER).map_or_else(usual, PathBuf::from);
        fs::create_dir_all(&folder).expect("the folder can be made");
        Self(folder)
    }

    pub(super) fn keep_logs(&self, cluster: &Cluster) {
        for process in cluster.nodes.iter().chain(&cluster.workers) {
            self.keep(&format!("{}.log", process.setup.name), &process.log());
        }
    }

    pub(super) fn keep_verdict(&self, line: &str) {
        self.keep("verdict", line);
    }

    pub(super) fn keep_story(&self, story: &Story) {
        self.keep_verdict(&story.line());
        self.keep("report", &story.tell());
        self.keep("timeline.svg", &timeline::draw(story));
        let json = serde_json::to_string(&story.history).expect("a history can be written");
        let kept = read_history(&self.keep("history.json", &json));
        assert!(kept == story.history, "what is kept is not what was judged");
    }

    fn keep(&self, name: &str, text: &str) -> PathBuf {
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

/// The history that was kept in a file.
pub(super) fn read_history(file: &Path) -> History {
    let read = fs::read(file).and_then(|json| Ok(serde_json::from_slice(&json)?));
    read.unwrap_or_else(|error| panic!("{} is no history of a run: {error}", file.display()))
}
