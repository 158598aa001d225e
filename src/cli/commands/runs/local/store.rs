//! The results that local runs of one workflow file keep for later partial runs.
//!
//! ```text
//! runs/<key>            locked shared by each run, and exclusively to remove anything
//! ├── results.json      the latest result of each task
//! ├── lock              locked to update `results.json`
//! └── files-*/<group>   the artifacts of one result
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::{Name, RunId, TaskEnd, UnixMs};
use quorate_runtime::output::saved::SavedFiles;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const RESULTS: &str = "results.json";

/// The results of a workflow that has not run for this long are removed.
const UNUSED_MAX: Duration = Duration::from_secs(14 * 24 * 3_600);

/// The latest result of each task, and the runs that produced them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) runs: BTreeMap<RunId, RunInputs>,
    pub(super) tasks: BTreeMap<Name, TaskResult>,
}

/// Everything that a run was given.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RunInputs {
    pub(super) saved_at: u64,
    pub(super) logical_time: UnixMs,
    pub(super) data_since: UnixMs,
    /// The parameters and variables, by names such as `params.day`.
    pub(super) values: BTreeMap<String, Value>,
    /// The hashes of the project files, and of the settings that any task may have used.
    pub(super) files: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TaskResult {
    pub(super) run: RunId,
    /// How the task ended, or why later tasks cannot build on it.
    pub(super) end: Result<TaskEnd, String>,
    pub(super) outputs: Option<Value>,
    pub(super) branch: Option<u32>,
    /// The results of the items of a loop.
    #[serde(default)]
    pub(super) item_ends: Box<[TaskEnd]>,
    #[serde(default)]
    pub(super) items_with_outputs: u32,
    pub(super) exit_code: Option<i32>,
    pub(super) started_at: Option<UnixMs>,
    /// The hash of the task's definition.
    pub(super) recipe: String,
    /// The upstream results that the task built on.
    pub(super) basis: BTreeMap<Name, RunId>,
    /// The artifacts, or why they are not here.
    pub(super) artifacts: Result<Vec<SavedFiles>, String>,
}

impl TaskResult {
    /// Returns the artifacts, after checking that they are still there.
    pub(super) fn intact_artifacts(&self) -> Result<Vec<SavedFiles>, String> {
        for group in self.artifacts.iter().flatten() {
            for (path, size) in &group.sizes {
                if !fs::metadata(group.dir.join(path)).is_ok_and(|found| found.len() == *size) {
                    return Err(format!("the saved copy of {path} is missing or damaged"));
                }
            }
        }
        self.artifacts.clone()
    }
}

#[derive(Debug)]
pub(super) struct Store {
    pub(super) dir: PathBuf,
    lock: File,
}

impl Store {
    pub(super) fn open(cache: &Path, key: &str) -> io::Result<Self> {
        let dir = cache.join("runs").join(key);
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let lock = File::open(&dir)?;
        lock.lock_shared()?;
        tempfile::tempfile_in(&dir)?;
        Ok(Self { dir, lock })
    }

    /// A damaged file counts as empty, so that the next run replaces it.
    pub(super) fn read(&self) -> Results {
        let bytes = fs::read(self.dir.join(RESULTS)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Replaces the results of the tasks in `new`.
    pub(super) fn update(&self, new: Results) -> io::Result<()> {
        let lock = File::create(self.dir.join("lock"))?;
        lock.lock()?;
        let mut all = self.read();
        all.runs.extend(new.runs);
        all.tasks.extend(new.tasks);
        let used: BTreeSet<RunId> = all.tasks.values().map(|task| task.run).collect();
        all.runs.retain(|run, _| used.contains(run));
        let next = self.dir.join("results.new");
        fs::write(&next, serde_json::to_vec(&all)?)?;
        fs::rename(next, self.dir.join(RESULTS))
    }
}

impl Drop for Store {
    /// Removes replaced artifacts and the results of unused workflows, unless a run may need them.
    fn drop(&mut self) {
        let list = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
        if self.lock.try_lock().is_ok() {
            let results = self.read();
            let groups = results.tasks.values().flat_map(|task| &task.artifacts).flatten();
            let used: BTreeSet<&Path> = groups.filter_map(|group| group.dir.parent()).collect();
            for path in list(&self.dir).map(|entry| entry.path()) {
                if path.is_dir() && !used.contains(path.as_path()) {
                    drop(fs::remove_dir_all(path));
                }
            }
        }
        for entry in self.dir.parent().into_iter().flat_map(list) {
            let used = entry.metadata().and_then(|found| found.modified());
            if used.is_ok_and(|used| used.elapsed().is_ok_and(|age| age > UNUSED_MAX))
                && let Ok(lock) = File::open(entry.path())
                && lock.try_lock().is_ok()
            {
                drop(fs::remove_dir_all(entry.path()));
            }
        }
    }
}
