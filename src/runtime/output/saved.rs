//! Artifacts that `quorate run` keeps outside its temporary node, for the inputs of a later run.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_model::TaskId;
use serde::{Deserialize, Serialize};

/// The artifacts of the reused tasks of a run.
pub type SavedArtifacts = BTreeMap<TaskId, Vec<SavedFiles>>;

/// The artifacts of one task, `for_each` item or task of a sub-workflow.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedFiles {
    /// The item indexes and task IDs below the reused task, such as `3/export`.
    pub folder: String,
    /// The directory that holds the files.
    pub dir: PathBuf,
    /// The size of each file, by its path in `dir`.
    pub sizes: BTreeMap<String, u64>,
    /// Set if the task did not succeed. Its files are then no inputs, but the API serves them.
    #[serde(default)]
    pub is_withheld: bool,
}
