//! Messages about remote jobs. All of them need format 2.

use quorate_model::format::Since;
use quorate_model::{JobPhase, StopReason};
use quorate_raft::ClusterId;
use serde::{Deserialize, Serialize};

/// The most names in one [`FindUnusedJobs`](super::messages::FromWorker::FindUnusedJobs) request.
/// The leader ignores the rest.
pub const JOB_NAMES_MAX: usize = 4_096;

/// The committed state of an attempt's job, from which the worker continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOrder {
    /// The job's name: a DNS label of at most 52 characters.
    pub name: String,
    /// The cluster that owns the job. Two clusters may share an engine.
    pub cluster: ClusterId,
    /// How far the submission has got. Past `Reserved`, the worker must look for the job first.
    pub phase: JobPhase,
    /// The engine's id, in phase `Submitted`.
    pub id: Option<String>,
    /// Where users can see the job.
    pub link: Option<String>,
    /// Set if the job must be stopped. A `Stop` message follows.
    pub stop: Option<StopReason>,
    /// Set for a local task that commits checkpoints. In phase `Reserved` it starts as a process.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub tracking: Since<3, Option<Tracking>>,
}

impl JobOrder {
    /// Whether the attempt is a local process, because it has no checkpoint to take over.
    pub fn starts_process(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.state.is_none())
    }
}

/// The part of a [`JobOrder`] for a local task that commits checkpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracking {
    /// The state of the last checkpoint, if there is one.
    pub state: Option<String>,
    /// The size above which the cluster would refuse the task's outputs.
    pub output_bytes_max: u64,
    /// Whether the task may finish without a leader, as with `on_master_loss: continue`.
    pub is_detached: bool,
}

/// The leader's answer to a change of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobVerdict {
    /// The change is committed.
    Accepted,
    /// The job must not be submitted, because the attempt was asked to stop.
    Stopping,
    /// The attempt no longer owns the job, or the change is invalid. The worker must leave the job
    /// alone and report the attempt without a confirmation.
    Stale,
}
