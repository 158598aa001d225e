//! Alerts and their routing to notification channels.
//!
//! The log entry that causes an alert also queues it on its channels, so no alert is lost. Each
//! channel's [mailbox] handles delivery.
//!
//! [mailbox]: crate::Mailbox

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::{
    MessageId, Name, Run, RunEnd, RunId, RunStatus, ScheduleId, SettingKind, SettingValue, TaskId,
    UnixMs, WorkerId, child,
};

/// Maximum size of an alert's detail in bytes. Longer text is truncated.
pub(crate) const DETAIL_BYTES_MAX: usize = 512;

/// Maximum number of alerts kept per run; the oldest is dropped.
pub const ALERTS_KEPT_MAX: usize = 32;

// The order of variants is part of the log format: only append.
/// The kind of event that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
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
    /// A node's disk is full or nearly full.
    Disk,
    /// A test message for a channel.
    Test,
    /// Deliveries to a channel have failed for about a minute.
    Channel,
    /// A lost worker is back.
    WorkerBack,
    /// The quorum is restored.
    QuorumBack,
    /// A node has enough disk space again.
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
    /// Voters have different states after applying the same log entry.
    StatesDiffer,
}

impl AlertKind {
    /// The kinds that can be subscribed to. Subscribing to a problem includes its recovery alert.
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
            | Self::StatesDiffer => None,
        }
    }

    /// Whether the alert is about the cluster. Workflows cannot subscribe to such alerts.
    #[must_use]
    pub fn is_of_cluster(self) -> bool {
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
                | Self::Test
        )
    }

    /// Whether the alert reports a problem that needs attention.
    #[must_use]
    pub fn is_trouble(self) -> bool {
        !matches!(self, Self::Start | Self::Success | Self::Test) && self.ended().is_none()
    }

    /// Whether a subscription to `asked` includes this kind.
    #[must_use]
    pub fn is_among(self, asked: &BTreeSet<Self>) -> bool {
        let trouble = self.ended().unwrap_or(self);
        asked.contains(&trouble) || (self == Self::Timeout && asked.contains(&Self::Failure))
    }
}

/// Routes a workflow's alerts to channels.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlertRule {
    /// The kinds of alert to send.
    pub when: BTreeSet<AlertKind>,
    /// The channels to notify.
    pub to: BTreeSet<Name>,
}

/// One alert, as queued for delivery.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notice {
    /// The kind of event.
    pub kind: AlertKind,
    /// When the event happened.
    pub at: UnixMs,
    /// The affected object.
    pub about: Subject,
    /// Human-readable details; may be empty.
    pub detail: String,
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
    /// The message that carries the alert. It is delivered once it has left the channel's mailbox.
    pub message: MessageId,
}

impl State {
    /// Returns the channels to notify. Uses the workflow's `rules` if there are any, and otherwise
    /// each channel's own subscriptions.
    fn audience(&self, rules: Option<&[AlertRule]>, kind: AlertKind) -> BTreeSet<Name> {
        let Some(channels) = self.settings.get(&SettingKind::Channel) else {
            return BTreeSet::new();
        };
        if let Some(rules) = rules {
            let meant = rules.iter().filter(|rule| kind.is_among(&rule.when));
            let named = meant.flat_map(|rule| &rule.to);
            return named.filter(|name| channels.contains_key(*name)).cloned().collect();
        }
        let asks = |value: &SettingValue| match value {
            SettingValue::Channel(channel) => kind.is_among(&channel.when),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::Secret(_)
            | SettingValue::Calendar(_) => false,
        };
        let asking = channels.iter().filter(|(_, channel)| asks(&channel.value));
        asking.map(|(name, _)| name.clone()).collect()
    }

    /// Returns a workflow whose latest version sends alerts to `channel`, if any.
    pub(crate) fn alerting(&self, channel: &Name) -> Option<&Name> {
        let names = |rule: &AlertRule| rule.to.contains(channel);
        let found = self.workflows.iter().find(|(_, workflow)| {
            let alerts = &self.definition(workflow.latest().1.definition).alerts;
            alerts.iter().flatten().any(names)
        });
        found.map(|(name, _)| name)
    }
}

/// Raises the alert for the start of a run.
pub(crate) fn of_start(state: &mut State, run: RunId) {
    of_whole(state, run, AlertKind::Start, |_, _| String::new());
}

/// Raises the alert for a run's result, once, and before its hooks because they may be slow. A
/// cancellation raises no alert, since the user who cancelled already knows.
pub(crate) fn of_end(state: &mut State, run: RunId, end: RunEnd) {
    let is_told = |found: &Arc<Run>| matches!(found.status, RunStatus::Ending { .. });
    if state.runs.get(&run).is_none_or(is_told) {
        return;
    }
    match end {
        RunEnd::Succeeded => of_whole(state, run, AlertKind::Success, |_, _| String::new()),
        RunEnd::Failed => of_whole(state, run, AlertKind::Failure, |state, run| {
            child::why(run, state.definition(run.definition), RunEnd::Failed).unwrap_or_default()
        }),
        RunEnd::TimedOut => of_whole(state, run, AlertKind::Timeout, |_, _| String::new()),
        RunEnd::Cancelled => {}
    }
}

/// Raises an alert about a run, unless it is an awaited child run: its parent reports instead.
fn of_whole(
    state: &mut State,
    run: RunId,
    kind: AlertKind,
    detail: impl FnOnce(&State, &Run) -> String,
) {
    if state.runs.get(&run).is_some_and(|found| !found.is_awaited()) {
        of_run(state, run, None, kind, detail);
    }
}

/// Raises the alert for a run that missed its deadline.
pub(crate) fn of_late_run(state: &mut State, run: RunId) {
    of_run(state, run, None, AlertKind::Deadline, |_, _| String::new());
}

/// Raises an alert about a task.
pub(crate) fn of_task(state: &mut State, task: TaskId, kind: AlertKind, detail: &str) {
    let name = state.task_definition(task).ok().map(|said| said.id.clone());
    of_run(state, task.run, name, kind, |_, _| detail.to_owned());
}

/// Raises an alert about a run or task. For an awaited child run, the alert names the outermost run
/// and uses its rules.
fn of_run(
    state: &mut State,
    mut id: RunId,
    mut task: Option<Name>,
    kind: AlertKind,
    detail: impl FnOnce(&State, &Run) -> String,
) {
    let Some(mut run) = state.runs.get(&id) else { return };
    let inner = run;
    while let Some(parent) = run.parent.as_ref().filter(|parent| parent.is_awaited) {
        let Some(around) = state.runs.get(&parent.task.run) else { break };
        (id, task, run) = (parent.task.run, Some(parent.name.clone()), around);
    }
    let to = state.audience(state.definition(run.definition).alerts.as_deref(), kind);
    if to.is_empty() {
        return;
    }
    let about = Subject::Run { workflow: run.workflow.clone(), run: id, task };
    let detail = detail(state, inner);
    let told = state.tell(&to, kind, about, detail);
    let alerts = &mut state.run_mut(id).alerts;
    alerts.extend(told);
    let surplus = alerts.len().saturating_sub(ALERTS_KEPT_MAX);
    alerts.drain(..surplus);
}

/// Raises an alert about scheduled times.
pub(crate) fn of_schedule(
    state: &mut State,
    schedule: &ScheduleId,
    kind: AlertKind,
    (first, count): (UnixMs, u64),
    run: Option<RunId>,
    detail: &str,
) {
    let about = Subject::Schedule { schedule: schedule.clone(), first, count, run };
    of_workflow(state, &schedule.workflow, kind, about, detail.to_owned());
}

/// Raises the alert for an event that failed to start a run.
pub(crate) fn of_trigger(state: &mut State, workflow: &Name, trigger: Name, detail: String) {
    let about = Subject::Trigger { workflow: workflow.clone(), trigger };
    of_workflow(state, workflow, AlertKind::Missed, about, detail);
}

/// Raises an alert using the rules of the workflow's latest version.
fn of_workflow(state: &mut State, name: &Name, kind: AlertKind, about: Subject, detail: String) {
    let Some(workflow) = state.workflows.get(name) else { return };
    let rules = state.definition(workflow.latest().1.definition).alerts.as_deref();
    let to = state.audience(rules, kind);
    if !to.is_empty() {
        state.tell(&to, kind, about, detail);
    }
}

/// Raises a cluster alert. A channel is not notified about itself.
pub(crate) fn of_cluster(state: &mut State, kind: AlertKind, about: Subject, detail: String) {
    let mut to = state.audience(None, kind);
    if let Subject::Channel(name) = &about {
        to.remove(name);
    }
    state.tell(&to, kind, about, detail);
}
