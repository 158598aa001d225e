//! The protocol between a worker and the leader: framed messages on one connection.
//!
//! The worker opens the connection, so it needs no port of its own. This protocol is the only
//! interface between the two, both on a single node and across machines.

use std::collections::BTreeMap;

use quorate_model::command::{ReportTask, UpdateJob};
use quorate_model::format::{Since, since};
use quorate_model::workflow::{OnMasterLoss, Resources};
use quorate_model::{
    Containment, Dispatch, DurationMs, Epoch, Json, Name, Registration, StopReason, WorkerId,
    WorkerKinds,
};
use quorate_raft::ClusterId;
use quorate_wire::read::{Chunk, Read, ReadError};
use quorate_wire::view::{Isolation, MachineView};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::allowance::Allowances;
use super::job::{JobOrder, JobVerdict};
use super::journal::{JournalAnswer, JournalRequest};
use super::presence::{Position, Presence};
use super::project::Project;
use super::secret::Secrets;

/// Marks the first field of a message that was added in format `V`. A connection of an older format
/// neither sends nor accepts the message.
struct Added<const V: u8>;

impl<const V: u8> Added<V> {
    fn serialize<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        since::<V, T, S>(value, serializer)
    }

    fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let is_older = Since::<V, ()>::default().is_omitted();
        if is_older && !deserializer.is_human_readable() {
            return Err(D::Error::custom(format_args!("this message needs format {V}")));
        }
        T::deserialize(deserializer)
    }
}

/// A message from a worker to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromWorker {
    /// Requests a registration. All previously assigned attempts have stopped, except those that
    /// are allowed to continue without a leader.
    Register {
        /// An idempotency key, which distinguishes a retry from a new request.
        key: String,
        /// The worker's previous registration, if any.
        last: Option<Registration>,
        /// A human-readable name.
        name: Name,
        /// Matched against the labels that tasks require.
        labels: BTreeMap<Name, String>,
        /// The maximum number of concurrent tasks.
        slots: u32,
        /// The capacity available to tasks with resource requests.
        resources: Resources,
        /// How the worker contains a task's processes.
        containment: Containment,
        /// The remote jobs that the worker can run.
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        kinds: Since<2, WorkerKinds>,
    },
    /// Resumes a registration with an unexpired lease, after a leader change or a reconnect.
    Resume {
        /// The worker's id.
        worker: WorkerId,
        /// The registration's epoch.
        epoch: Epoch,
    },
    /// Requests a lease renewal.
    Renew {
        /// The send time on the worker's clock. The response echoes it.
        sent_at: u64,
        /// The latest response, if one arrived since the previous renewal.
        heard: Option<RenewalReceipt>,
        /// How new tasks are isolated. This can change without a new registration.
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        isolation: Since<2, Option<Isolation>>,
        /// The remote jobs that the worker can run. This can change without a new registration.
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        kinds: Since<2, WorkerKinds>,
        /// The worker's release, for display.
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        version: Since<2, Option<String>>,
    },
    /// Reports an attempt's outcome. It is resent, on any connection, until it is recorded.
    Report {
        /// Identifies the report in the response.
        sequence: u64,
        /// The command to propose.
        report: ReportTask,
    },
    /// The worker is draining: it finishes its attempts and accepts no more. A `Start` that is
    /// already in flight is reported as [`Returned`](quorate_model::Outcome::Returned). This
    /// message is repeated in every session.
    Leaving,
    /// The worker is stopping and runs nothing, so its lease can end immediately.
    Release,
    /// Whether the worker is short of a resource, such as disk space, and must get no new tasks.
    /// Sent on every change, and at the start of a session if true.
    Lacking(bool),
    /// The response to [`ToWorker::Read`].
    ReadDone {
        /// The request's id.
        request: u64,
        /// The data, or the error.
        result: Result<Chunk, ReadError>,
    },
    /// Asks to commit a change to a job. The worker resends it until it gets
    /// [`ToWorker::JobUpdated`], and has only one change per attempt in flight.
    UpdateJob {
        /// Identifies the request in the response.
        #[serde(with = "Added::<2>")]
        sequence: u64,
        /// The command to propose.
        update: UpdateJob,
    },
    /// Asks which jobs may be removed from their engine. There is no response if the leader cannot
    /// confirm that its state is up to date.
    FindUnusedJobs {
        /// Identifies the request in the response.
        #[serde(with = "Added::<2>")]
        request: u64,
        /// The names of the jobs.
        names: Vec<String>,
    },
    /// The worker is about to restart and leaves its tasks running. It asks for
    /// [`ToWorker::Extended`].
    #[serde(with = "Added::<3>")]
    Restarting(()),
    /// The state of the worker's machine, every few seconds. It asks for [`ToWorker::Allowances`].
    #[serde(with = "Added::<4>")]
    Machine(Box<MachineView>),
    /// Precedes every other message on a connection, and has no response of its own.
    #[serde(with = "Added::<5>")]
    Present(Box<Presence>),
    /// The worker's disk is stalled, until the next [`Lacking`](Self::Lacking). It has not begun
    /// these attempts, and this process never will. Repeated with each renewal.
    #[serde(with = "Added::<5>")]
    Stalled(Vec<Dispatch>),
    /// Like [`Release`](Self::Release), and every report is recorded. An attempt that the leader
    /// still lists under this registration therefore never began.
    #[serde(with = "Added::<5>")]
    Departed(()),
    /// Asks for [`ToWorker::Journal`].
    #[serde(with = "Added::<5>")]
    Journal(Box<JournalRequest>),
}

/// The timestamps of a renewal's round trip. The leader uses them to measure clock drift.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewalReceipt {
    /// When the renewal was sent, on the worker's clock.
    pub sent_at: u64,
    /// When the response arrived, on the same clock.
    pub at: u64,
}

/// A message from the leader to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToWorker {
    /// This node is not the leader. Ends the connection.
    NotLeader {
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// The response to [`FromWorker::Register`] and [`FromWorker::Resume`].
    Registered {
        /// The worker's id.
        worker: WorkerId,
        /// The registration's epoch.
        epoch: Epoch,
        /// The lease duration, measured from when a renewal was sent.
        lease: DurationMs,
    },
    /// The registration is invalid or was denied. The worker kills the attempts that run under it
    /// and registers again. Ends the connection.
    Refused {
        /// A human-readable reason.
        reason: String,
        /// The id is unknown, so the worker must register without one.
        forget_id: bool,
    },
    /// The response to a duplicate [`FromWorker::Register`], with the registration that the
    /// original created. That registration may have ended, or the worker may already hold it if
    /// this message is late. A worker that is still waiting registers again and passes it as
    /// `last`. Ends the connection.
    Known {
        /// The worker's id.
        worker: WorkerId,
        /// The epoch of the original registration.
        epoch: Epoch,
    },
    /// The lease was renewed.
    Renewed {
        /// Echoed from the request.
        sent_at: u64,
    },
    /// Starts an attempt, unless it was already started.
    Start(Box<StartTask>),
    /// Kills an attempt or prevents it from starting. The worker then reports the outcome.
    Stop {
        /// The attempt to stop.
        dispatch: Dispatch,
        /// Why it is stopped.
        reason: StopReason,
    },
    /// The report is in the log or will never be accepted, so the worker can discard it.
    Recorded {
        /// Echoed from the report.
        sequence: u64,
    },
    /// Requests part of an attempt's log or artifact.
    Read {
        /// Identifies the request in the response.
        request: u64,
        /// The file and range to read.
        read: Read,
    },
    /// The response to [`FromWorker::UpdateJob`].
    JobUpdated {
        /// Echoed from the request.
        #[serde(with = "Added::<2>")]
        sequence: u64,
        /// Whether the change is committed.
        verdict: JobVerdict,
        /// After a status: whether the task would go to another worker if this one gave it back.
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        has_other_worker: Since<3, bool>,
    },
    /// The response to [`FromWorker::FindUnusedJobs`]. Only this message allows a worker to remove
    /// a job: [`Recorded`](Self::Recorded) is also sent for a report that was rejected.
    UnusedJobs {
        /// Echoed from the request.
        #[serde(with = "Added::<2>")]
        request: u64,
        /// The cluster that answers. It knows nothing about the jobs of other clusters.
        cluster: ClusterId,
        /// The requested jobs that no task uses now or can use later.
        names: Vec<String>,
    },
    /// An operator abandoned the attempt's job, so the worker stops following it. This message is
    /// not repeated. A worker that misses it finds the job among the unused ones.
    AbandonJob {
        /// The attempt, which has ended.
        #[serde(with = "Added::<2>")]
        dispatch: Dispatch,
    },
    /// The renewal with this send time counts as sent [`EXTENSION`](super::lease::EXTENSION) later.
    #[serde(with = "Added::<3>")]
    Extended(u64),
    /// The advertised addresses of the members. Sent at the start of a session, and on each change.
    #[serde(with = "Added::<4>")]
    Members(Vec<String>),
    /// The response to [`FromWorker::Machine`].
    #[serde(with = "Added::<4>")]
    Allowances(Allowances),
    /// The last applied entry. Sent at the start of a session, before each start order, and after
    /// each renewal.
    #[serde(with = "Added::<5>")]
    Position(Position),
    /// The worker runs these attempts for another cluster. It must kill them before it registers.
    /// Ends the connection.
    #[serde(with = "Added::<5>")]
    Unlisted(Vec<Dispatch>),
    /// The response to [`FromWorker::Journal`].
    #[serde(with = "Added::<5>")]
    Journal(Box<JournalAnswer>),
}

/// Everything that a worker needs to run an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartTask {
    /// The attempt, its fencing token and the registration that it is assigned to.
    pub dispatch: Dispatch,
    /// The workflow's name.
    pub workflow: Name,
    /// The id of the task in the workflow.
    pub id: Name,
    /// The task kind.
    pub kind: Name,
    /// The parameters of the task kind, with templates rendered.
    pub params: Json,
    /// The environment variables, with templates rendered.
    pub env: BTreeMap<String, String>,
    /// Files to keep.
    pub artifacts: Vec<String>,
    /// What happens to the attempt when the lease expires.
    pub on_master_loss: OnMasterLoss,
    /// The secrets for `params` and `env`, or why they are unavailable. Only this worker gets them.
    pub secrets: Result<Secrets, String>,
    /// The files and tools to prepare. `None` if the task needs none.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub project: Since<2, Option<Box<Project>>>,
    /// The remote job, if the task is one.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub job: Since<2, Option<Box<JobOrder>>>,
    /// How long the attempt runs without a leader. Unless it is a remote job, `on_master_loss` is
    /// then `Continue`, and this is its time limit.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub grace: Since<3, Option<DurationMs>>,
}
