//! Alerts: their kinds, subjects and routing rules.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, Serializer};

use crate::format::{Since, since};
use crate::types::condition::Condition;
use crate::types::failure::FailedTask;
use crate::types::id::{MessageId, Name, RunId, UnixMs, WorkerId};
use crate::types::namespace::Namespace;
use crate::types::reason::ReasonCode;
use crate::types::schedule::ScheduleId;

/// Maximum size of an alert's detail in bytes. Longer text is truncated.
pub const DETAIL_BYTES_MAX: usize = 512;

/// Maximum number of alerts kept per run; the oldest is dropped.
pub const ALERTS_KEPT_MAX: usize = 32;

// The order of variants is part of the log format: only append.
/// The kind of event that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum AlertKind {
    /// A run started.
    Start,
    /// A run succeeded.
    Success,
    /// A run failed. Subscribing to this also subscribes to timeouts.
    Failure,
    /// A run exceeded its timeout and was stopped.
    Timeout,
    /// A run or task missed its deadline.
    Deadline,
    /// The result of a task is unknown, and the task is not retried automatically.
    Lost,
    /// A scheduled time or an event failed to start a run.
    Missed,
    /// A scheduled run started late.
    LateStart,
    /// A task is waiting for approval.
    Approval,
    /// A worker stopped responding and its lease expired.
    WorkerLost,
    /// A node cannot reach a quorum, so no work starts and no change is accepted.
    NoQuorum,
    /// A disk is nearly full, a namespace stores too much, or the object store fails.
    Disk,
    /// A test message for a channel.
    Test,
    /// Deliveries to a channel have failed for about a minute.
    Channel,
    /// A lost worker is back.
    WorkerBack,
    /// The quorum is restored.
    QuorumBack,
    /// The problem of a `disk` alert has ended.
    DiskFreed,
    /// Deliveries to a failing channel work again.
    ChannelBack,
    /// The TLS certificate of a notification server expires soon.
    Certificate,
    /// A node's clock jumped by a minute or more, or differs that much from most other nodes.
    Clock,
    /// The leader cannot reach a voter.
    NodeLost,
    /// A lost voter is reachable again.
    NodeBack,
    /// Voters have different states after applying the same log entry, or the log was rolled back.
    StatesDiffer,
    /// Logs or artifacts are lost or have too few copies. Subscribing to `disk` includes this.
    Copies,
    /// A date has not been complete for longer than `fresh_within`. Subscribing to `failure` includes
    /// this.
    Overdue,
    /// A workflow that failed or was overdue has recovered.
    Recovery,
    /// A certificate or a token expires, secrets cannot be read, or queued tasks have no worker.
    /// Subscribing to `certificate` includes this.
    Condition,
    /// The problem of a `condition` alert has ended.
    ConditionEnded,
}

/// Not derived, because a format marker would change the JSON form of a unit variant.
impl Serialize for AlertKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Variant(AlertKind);
        impl Serialize for Variant {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_unit_variant("AlertKind", self.0 as u32, self.0.text())
            }
        }
        if *self == Self::Copies {
            since::<3, _, _>(&Variant(*self), serializer)
        } else if *self >= Self::Overdue {
            since::<5, _, _>(&Variant(*self), serializer)
        } else {
            Variant(*self).serialize(serializer)
        }
    }
}

impl AlertKind {
    /// The kinds from which a channel's default subscriptions are taken; see
    /// [`subscribable`](Self::subscribable). Subscribing to a problem includes its recovery alert.
    pub const ALL: [Self; 17] = [
        Self::Start,
        Self::Success,
        Self::Failure,
        Self::Timeout,
        Self::Deadline,
        Self::Lost,
        Self::Missed,
        Self::LateStart,
        Self::Approval,
        Self::WorkerLost,
        Self::NoQuorum,
        Self::Disk,
        Self::Channel,
        Self::Certificate,
        Self::Clock,
        Self::NodeLost,
        Self::StatesDiffer,
    ];

    /// Returns the kinds that can be subscribed to.
    pub fn subscribable() -> impl Iterator<Item = Self> + Clone {
        Self::ALL.into_iter().chain([Self::Overdue, Self::Recovery, Self::Condition])
    }

    /// Returns the name used in files and in the API.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Success => "success",
            Self::Failure => "failure",
            Self::Timeout => "timeout",
            Self::Deadline => "deadline",
            Self::Lost => "lost",
            Self::Missed => "missed",
            Self::LateStart => "late_start",
            Self::Approval => "approval",
            Self::WorkerLost => "worker_lost",
            Self::NoQuorum => "no_quorum",
            Self::Disk => "disk",
            Self::Test => "test",
            Self::Channel => "channel",
            Self::WorkerBack => "worker_back",
            Self::QuorumBack => "quorum_back",
            Self::DiskFreed => "disk_freed",
            Self::ChannelBack => "channel_back",
            Self::Certificate => "certificate",
            Self::Clock => "clock",
            Self::NodeLost => "node_lost",
            Self::NodeBack => "node_back",
            Self::StatesDiffer => "states_differ",
            Self::Copies => "copies",
            Self::Overdue => "overdue",
            Self::Recovery => "recovery",
            Self::Condition => "condition",
            Self::ConditionEnded => "condition_ended",
        }
    }

    /// For a recovery alert, returns the problem that it resolves.
    #[must_use]
    pub fn ended(self) -> Option<Self> {
        match self {
            Self::WorkerBack => Some(Self::WorkerLost),
            Self::QuorumBack => Some(Self::NoQuorum),
            Self::DiskFreed => Some(Self::Disk),
            Self::ChannelBack => Some(Self::Channel),
            Self::NodeBack => Some(Self::NodeLost),
            Self::ConditionEnded => Some(Self::Condition),
            Self::Start
            | Self::Success
            | Self::Failure
            | Self::Timeout
            | Self::Deadline
            | Self::Lost
            | Self::Missed
            | Self::LateStart
            | Self::Approval
            | Self::WorkerLost
            | Self::NoQuorum
            | Self::Disk
            | Self::Test
            | Self::Channel
            | Self::Certificate
            | Self::Clock
            | Self::NodeLost
            | Self::StatesDiffer
            | Self::Overdue
            | Self::Recovery
            | Self::Condition
            | Self::Copies => None,
        }
    }

    /// Whether the alert is about the cluster. Workflows cannot subscribe to such alerts.
    #[must_use]
    pub fn is_cluster_alert(self) -> bool {
        let trouble = self.ended().unwrap_or(self);
        matches!(
            trouble,
            Self::WorkerLost
                | Self::NoQuorum
                | Self::Disk
                | Self::Channel
                | Self::Certificate
                | Self::Clock
                | Self::NodeLost
                | Self::StatesDiffer
                | Self::Copies
                | Self::Condition
                | Self::Test
        )
    }

    /// Whether the alert reports a problem that needs attention.
    #[must_use]
    pub fn is_problem(self) -> bool {
        !matches!(self, Self::Start | Self::Success | Self::Test | Self::Recovery)
            && self.ended().is_none()
    }

    /// Whether a subscription to `asked` includes this kind.
    #[must_use]
    pub fn is_included_in(self, asked: &BTreeSet<Self>) -> bool {
        let trouble = self.ended().unwrap_or(self);
        asked.contains(&trouble)
            || (matches!(self, Self::Timeout | Self::Overdue) && asked.contains(&Self::Failure))
            || (self == Self::Copies && asked.contains(&Self::Disk))
            || (trouble == Self::Condition && asked.contains(&Self::Certificate))
    }
}

/// Routes a workflow's alerts to channels.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct AlertRule {
    /// The kinds of alert to send.
    pub when: BTreeSet<AlertKind>,
    /// The channels to notify.
    pub to: BTreeSet<Name>,
}

/// One alert, as queued for delivery.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notification {
    /// The kind of event.
    pub kind: AlertKind,
    /// When the event happened.
    pub at: UnixMs,
    /// The affected object.
    pub about: Subject,
    /// Human-readable details; may be empty.
    pub detail: String,
    /// The code of `detail`; see [`Self::reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub detail_code: ReasonCode,
    /// Set if the alert is about a run or a task.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub facts: Since<3, Option<Box<AlertFacts>>>,
}

/// The facts about a run that an alert carries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertFacts {
    /// The run's logical date.
    pub logical_time: UnixMs,
    /// The workflow's time zone. `None` means UTC.
    pub timezone: Option<String>,
    /// The cause, if the run failed.
    pub cause: Option<FailedTask>,
}

impl Notification {
    /// Whether the end of this problem is a `recovery`.
    #[must_use]
    pub fn has_recovery(&self) -> bool {
        matches!(self.kind, AlertKind::Failure | AlertKind::Timeout | AlertKind::Overdue)
            && matches!(self.about, Subject::Run { task: None, .. } | Subject::Workflow(_))
    }

    /// Creates a notification without a reason code.
    #[must_use]
    pub fn new(kind: AlertKind, at: UnixMs, about: Subject, detail: String) -> Self {
        Self { kind, at, about, detail, detail_code: ReasonCode::default(), facts: Since(None) }
    }
}

/// The object that an alert is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Subject {
    /// A run, or one of its tasks.
    Run {
        /// The workflow name.
        workflow: Name,
        /// The run id.
        run: RunId,
        /// The task id within the workflow.
        task: Option<Name>,
    },
    /// Consecutive scheduled times of a schedule.
    Schedule {
        /// The schedule.
        schedule: ScheduleId,
        /// The first scheduled time.
        first: UnixMs,
        /// The number of scheduled times.
        count: u64,
        /// The run that was started, if any.
        run: Option<RunId>,
    },
    /// An event trigger.
    Trigger {
        /// The workflow name.
        workflow: Name,
        /// The trigger name.
        trigger: Name,
    },
    /// A worker.
    Worker {
        /// The worker id.
        worker: WorkerId,
        /// The worker name.
        name: Name,
    },
    /// A node.
    Node(u64),
    /// A channel.
    Channel(Name),
    /// The stored files of a namespace.
    #[serde(serialize_with = "since::<4, _, _>")]
    Namespace(Namespace),
    /// The cluster's object store.
    #[serde(serialize_with = "since::<4, _, _>")]
    ObjectStore(()),
    /// The dates of a workflow.
    #[serde(serialize_with = "since::<5, _, _>")]
    Workflow(Name),
    /// A lasting problem.
    #[serde(serialize_with = "since::<5, _, _>")]
    Condition(Condition),
}

/// Records that an alert about a run was queued on a channel.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Alert {
    /// The kind of alert.
    pub kind: AlertKind,
    /// When the alert was raised.
    pub at: UnixMs,
    /// The channel.
    pub channel: Name,
    /// The message that carries the alert. It is delivered once it has left the channel's outbox.
    pub message: MessageId,
}
