//! Checkpoints: the progress of a local task whose work can outlive it, as in a database session.
//!
//! The first checkpoint gives the attempt a [job](super::job). If the worker is then lost, a
//! take-over reads the last checkpoint, ends the work and finds out whether it took effect.

use serde::{Deserialize, Serialize};

use crate::types::task::OUTPUT_BYTES_MAX;

/// Maximum size of a checkpoint's state in bytes. It leaves room for the task's outputs.
pub const CHECKPOINT_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// The state that a restore gives to every checkpoint, because later ones may be lost. A worker
/// before 0.5.0 reads it as a commit without evidence, whose outcome is unknown too.
pub const RESTORED_CHECKPOINT: &str =
    r#"{"commit":{"receipt":null,"outputs":{},"is_restored":true}}"#;

/// The state before a statement that commits by itself.
pub const AUTOCOMMIT_CHECKPOINT: &str = r#""autocommit""#;

/// The step that an attempt is about to take.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Rises with each checkpoint of a job, so that a resent one cannot replace a later one.
    pub sequence: u32,
    /// The job's id, which users see.
    pub id: String,
    /// Only the task kind reads this; at most [`CHECKPOINT_BYTES_MAX`].
    pub state: String,
}

/// States that the work of an attempt may have taken effect, although the attempt did not succeed.
/// The task then cannot end as failed, timed out or cancelled. It ends as lost, or is held.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Doubt {
    /// A human-readable explanation.
    pub reason: String,
    /// Whether `retry` and `on_lost: retry` still apply.
    pub may_repeat: bool,
}
