//! Alerts and their routing to notification channels.
//!
//! The log entry that causes an alert also queues it on its channels, so no alert is lost. Each
//! channel's [outbox] handles delivery.
//!
//! [outbox]: crate::AlertOutbox

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply::child;
use crate::format::Feature;
use crate::state::State;
use crate::types::alert::{
    ALERTS_KEPT_MAX, AlertFacts, AlertKind, AlertRule, Notification, Subject,
};
use crate::types::failure::FailedTask;
use crate::types::freshness::Overdue;
use crate::types::id::{Name, RunId, TaskId, UnixMs};
use crate::types::namespace::Namespace;
use crate::types::reason::Reason;
use crate::types::run::{Run, RunEnd, RunStatus};
use crate::types::schedule::ScheduleId;
use crate::types::setting::{SettingKind, SettingValue};
use crate::types::task::TaskStatus;

impl State {
    /// Returns the channels to notify. Uses the workflow's `rules` if there are any, and otherwise
    /// the subscriptions of the namespace's own channels.
    fn recipients(
        &self,
        namespace: &Namespace,
        rules: Option<&[AlertRule]>,
        kind: AlertKind,
        about: &Subject,
    ) -> BTreeSet<Name> {
        let is_about_task = matches!(about, Subject::Run { task: Some(_), .. });
        let is_wanted = |asked: &BTreeSet<AlertKind>| {
            if is_about_task { asked.contains(&kind) } else { kind.is_included_in(asked) }
        };
        let Some(channels) = self.settings.get(&SettingKind::Channel) else {
            return BTreeSet::new();
        };
        if let Some(rules) = rules {
            let matching = rules.iter().filter(|rule| is_wanted(&rule.when));
            let named = matching.flat_map(|rule| &rule.to);
            let found = named.filter_map(|name| namespace.setting(channels, name.as_str()));
            return found.map(|(name, _)| name.clone()).collect();
        }
        let is_subscribed = |value: &SettingValue| match value {
            SettingValue::Channel(channel) => is_wanted(&channel.when),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Secret(_)
            | SettingValue::Calendar(_)
            | SettingValue::Connection(_) => false,
        };
        let subscribers =
            namespace.entries(channels).filter(|(_, channel)| is_subscribed(&channel.value));
        subscribers.map(|(name, _)| name.clone()).collect()
    }
}

/// Raises the alert for the start of a run.
pub(crate) fn run_started(state: &mut State, run: RunId) {
    for_top_level_run(state, run, AlertKind::Start, |_, _| Reason::default());
}

/// Raises the alert for a run's result, once, and before its hooks because they may be slow. A
/// cancellation raises no alert, since the user who cancelled already knows.
pub(crate) fn run_ended(state: &mut State, run: RunId, end: RunEnd) {
    let is_reported = |found: &Arc<Run>| matches!(found.status, RunStatus::Ending { .. });
    if state.runs.get(&run).is_none_or(is_reported) {
        return;
    }
    resolve_by_run(state, run, end);
    match end {
        RunEnd::Succeeded => for_top_level_run(state, run, AlertKind::Success, |state, run| {
            if is_partial(state, run) { Reason::tasks_left_out() } else { Reason::default() }
        }),
        RunEnd::Failed => for_top_level_run(state, run, AlertKind::Failure, |state, run| {
            child::summary(state, run, end).unwrap_or_default()
        }),
        RunEnd::TimedOut => {
            for_top_level_run(state, run, AlertKind::Timeout, |_, _| Reason::default())
        }
        RunEnd::Cancelled => {}
    }
}

/// Whether the success of a run says too little about its date. The leader then reads the date, and
/// resolves its problems with [`ResolveDate`](crate::command::ResolveDate).
fn is_partial(state: &State, run: &Run) -> bool {
    state.has(Feature::CompleteDates) && run.leaves_out_tasks(state.definition(run.definition))
}

/// Resolves the problems that end with a run: its approvals and, if it succeeded, the problems of
/// its workflow. A run that had already started when another run failed proves nothing.
fn resolve_by_run(state: &mut State, id: RunId, end: RunEnd) {
    if state.outboxes.values().all(|outbox| outbox.open.is_empty()) {
        return;
    }
    let Some(run) = state.runs.get(&id).filter(|run| !run.is_part_of_parent()) else { return };
    let (workflow, started) = (run.workflow.clone(), run.timed_from);
    let is_whole = !is_partial(state, run);
    state.resolve_problems(|notice| {
        let is_own = matches!(notice.about, Subject::Run { run, .. } if run == id);
        if notice.kind == AlertKind::Approval {
            return is_own;
        }
        // A later date does not complete an overdue one.
        let is_earlier = notice.workflow() == Some(&workflow)
            && notice.at <= started
            && notice.kind != AlertKind::Overdue;
        end == RunEnd::Succeeded && (is_own || is_earlier && is_whole)
    });
}

/// Resolves the alert about an approval that is no longer needed.
pub(crate) fn approval_ended(state: &mut State, task: TaskId) {
    let name = state.task_definition(task).ok().map(|spec| spec.id.clone());
    let Some((_, _, about)) = outermost(state, task.run, name) else { return };
    state.resolve_problems(|notice| notice.kind == AlertKind::Approval && notice.about == about);
}

/// Returns the outermost run that awaits a run, and the subject of alerts about the run or `task`.
fn outermost(
    state: &State,
    mut id: RunId,
    mut task: Option<Name>,
) -> Option<(RunId, &Run, Subject)> {
    let mut run = state.runs.get(&id)?;
    while let Some(parent) = run.owning_parent() {
        let Some(ancestor) = state.runs.get(&parent.task.run) else { break };
        (id, task, run) = (parent.task.run, Some(parent.name.clone()), ancestor);
    }
    Some((id, run, Subject::Run { workflow: run.workflow.clone(), run: id, task }))
}

/// Raises an alert about a run, unless it is an awaited child run: its parent reports instead.
fn for_top_level_run(
    state: &mut State,
    run: RunId,
    kind: AlertKind,
    detail: impl FnOnce(&State, &Run) -> Reason,
) {
    if state.runs.get(&run).is_some_and(|found| !found.is_part_of_parent()) {
        for_run(state, run, None, kind, detail);
    }
}

/// Raises the alert for a run that missed its deadline.
pub(crate) fn run_late(state: &mut State, run: RunId) {
    for_run(state, run, None, AlertKind::Deadline, |_, _| Reason::default());
}

/// Raises the alert for a task that timed out and will not be retried. Only subscribers of
/// `timeout` get it: those of `failure` are notified if the run fails.
pub(crate) fn task_timed_out(state: &mut State, task: TaskId) {
    // Nodes of format 1 do not raise this alert.
    if state.has(Feature::TaskTimeoutAlerts) {
        for_task(state, task, AlertKind::Timeout, "");
    }
}

/// Raises the alert for a failed hook, or a failed teardown of a stopped run. Neither can change the
/// run's result.
pub(crate) fn if_cleanup_failed(state: &mut State, task: TaskId) {
    let is_tearing_down = state.runs.get(&task.run).is_some_and(|run| *run.is_tearing_down);
    let hook = state.task_definition(task).ok().filter(|it| it.hook.is_some() || is_tearing_down);
    let name = hook.map(|spec| spec.id.clone());
    if let Some(name) = name.filter(|_| state.has(Feature::HookAlerts)) {
        let why = Reason::task_failed(&name);
        for_run(state, task.run, Some(name), AlertKind::Failure, |_, _| why);
    }
}

/// Raises an alert about a remote job whose end cannot be confirmed.
pub(crate) fn job_stranded(state: &mut State, task: TaskId, kind: AlertKind) {
    let name = state.task_definition(task).ok().map(|spec| spec.id.clone());
    for_run(state, task.run, name, kind, |_, _| Reason::job_stranded());
}

/// Raises the alert for a held task. `cause` is the note of a flow, or empty.
pub(crate) fn task_held(state: &mut State, task: TaskId, cause: &str) {
    let Ok(name) = state.task_definition(task).map(|spec| spec.id.clone()) else { return };
    let why = match cause {
        "" => Reason::task_held(&task.run, &name),
        cause => Reason::flow_held(&cause, &task.run, &name),
    };
    for_run(state, task.run, Some(name), AlertKind::Lost, |_, _| why);
}

/// Raises an alert about a task.
pub(crate) fn for_task(state: &mut State, task: TaskId, kind: AlertKind, detail: &str) {
    let name = state.task_definition(task).ok().map(|spec| spec.id.clone());
    for_run(state, task.run, name, kind, |_, _| Reason::text(detail));
}

/// Raises an alert about a run or task. For an awaited child run, the alert names the outermost run
/// and uses its rules.
fn for_run(
    state: &mut State,
    id: RunId,
    task: Option<Name>,
    kind: AlertKind,
    detail: impl FnOnce(&State, &Run) -> Reason,
) {
    let Some(inner) = state.runs.get(&id) else { return };
    let position =
        task.as_ref().and_then(|it| state.definition(inner.definition).position(it.as_str()));
    let failed = task.as_ref().zip(position.and_then(|at| inner.tasks.get(at)));
    let is_held = failed.is_some_and(|(_, it)| it.status == TaskStatus::Held);
    let failed = failed
        .filter(|_| kind == AlertKind::Failure)
        .map(|(name, it)| FailedTask::of(id, name, it));
    let Some((id, run, about)) = outermost(state, id, task) else { return };
    let definition = state.definition(run.definition);
    let rules = definition.alerts.as_deref();
    let mut to = state.recipients(&definition.namespace, rules, kind, &about);
    // The run neither ends nor fails, so no other alert would reach those who watch for failures.
    if is_held && kind == AlertKind::Lost && state.has(Feature::HoldAlerts) {
        to.extend(state.recipients(&definition.namespace, rules, AlertKind::Failure, &about));
    }
    let is_trouble =
        matches!(kind, AlertKind::Failure | AlertKind::Timeout) && run.standing().counts();
    let recovery = is_trouble
        .then(|| state.recipients(&definition.namespace, rules, AlertKind::Recovery, &about));
    let recovery = recovery.unwrap_or_default();
    if to.is_empty() && recovery.is_empty() {
        return;
    }
    let detail = detail(state, inner);
    let facts = AlertFacts {
        logical_time: run.logical_time,
        timezone: state.definition(run.definition).timezone.clone(),
        cause: failed
            .or_else(|| child::failure_cause(state, id, run))
            .filter(|_| kind == AlertKind::Failure),
    };
    state.await_recovery(&recovery, kind, &about, &facts);
    let queued = state.notify(&to, kind, about, &detail, Some(facts));
    let alerts = &mut state.run_mut(id).alerts;
    alerts.extend(queued);
    let surplus = alerts.len().saturating_sub(ALERTS_KEPT_MAX);
    alerts.drain(..surplus);
}

/// Raises an alert about scheduled times.
pub(crate) fn for_schedule(
    state: &mut State,
    schedule: &ScheduleId,
    kind: AlertKind,
    (first, count): (UnixMs, u64),
    run: Option<RunId>,
    detail: &Reason,
) {
    let about = Subject::Schedule { schedule: schedule.clone(), first, count, run };
    for_workflow(state, &schedule.workflow, kind, about, detail);
}

/// Raises the alert for an event that failed to start a run.
pub(crate) fn for_trigger(state: &mut State, workflow: &Name, trigger: Name, detail: &Reason) {
    let about = Subject::Trigger { workflow: workflow.clone(), trigger };
    for_workflow(state, workflow, AlertKind::Missed, about, detail);
}

/// Raises the alert that begins an overdue period.
pub(crate) fn overdue(state: &mut State, name: &Name, Overdue { dates, cause, .. }: &Overdue) {
    let Some((latest, &logical_time)) = state.latest_definition(name).zip(dates.first()) else {
        return;
    };
    let (kind, about) = (AlertKind::Overdue, Subject::Workflow(name.clone()));
    let [to, recovery] = [kind, AlertKind::Recovery]
        .map(|kind| state.recipients(&latest.namespace, latest.alerts.as_deref(), kind, &about));
    let timezone = state.zone_of(latest).map(str::to_owned);
    let facts = AlertFacts { logical_time, timezone, cause: None };
    state.await_recovery(&recovery, kind, &about, &facts);
    state.notify(&to, kind, about, cause, Some(facts));
}

/// Raises an alert using the rules of the workflow's latest version.
fn for_workflow(state: &mut State, name: &Name, kind: AlertKind, about: Subject, detail: &Reason) {
    let Some(workflow) = state.workflows.get(name) else { return };
    let rules = state.definition(workflow.latest().1.definition).alerts.as_deref();
    let to = state.recipients(&name.namespace(), rules, kind, &about);
    if !to.is_empty() {
        state.notify(&to, kind, about, detail, None);
    }
}

/// Raises a cluster alert, or an alert about a channel in its own namespace.
pub(crate) fn for_cluster(state: &mut State, kind: AlertKind, about: Subject, detail: String) {
    let owner =
        if let Subject::Channel(name) = &about { name.namespace() } else { Namespace::DEFAULT };
    for_namespace(state, &owner, kind, about, detail);
}

/// Returns the namespaces that a cluster alert concerns, besides the one in which it is raised.
fn other_audience<'s>(state: &'s State, kind: AlertKind, about: &Subject) -> Vec<&'s Namespace> {
    let concerns = |name: &&Namespace| match about {
        Subject::Worker { worker, .. } => {
            state.workers.get(worker).is_some_and(|it| state.scope_of(it).includes(name))
        }
        Subject::Namespace(own) => own == *name,
        Subject::Condition(condition) => condition.namespace().as_ref() == Some(*name),
        // A certificate is that of a channel's server.
        Subject::Node(_) | Subject::ObjectStore(()) => kind != AlertKind::Certificate,
        Subject::Run { .. }
        | Subject::Schedule { .. }
        | Subject::Trigger { .. }
        | Subject::Workflow(_)
        | Subject::Channel(_) => false,
    };
    let all = state.namespaces.keys().filter(|_| state.has(Feature::NamespaceAlerts));
    all.filter(concerns).collect()
}

/// Raises an alert that is about no workflow. A channel is not notified about itself.
pub(crate) fn for_namespace(
    state: &mut State,
    namespace: &Namespace,
    kind: AlertKind,
    about: Subject,
    detail: String,
) {
    let mut to = state.recipients(namespace, None, kind, &about);
    for other in other_audience(state, kind, &about) {
        to.extend(state.recipients(other, None, kind, &about));
    }
    if let Subject::Channel(name) = &about {
        to.remove(name);
    }
    state.notify(&to, kind, about.clone(), &Reason::text(detail), None);
    if kind.ended().is_some() {
        // A channel that no longer subscribes to the problem still needs its resolution.
        let recovery = Notification::new(kind, state.now(), about, String::new());
        state.resolve_problems(|notice| notice.alert_key() == recovery.alert_key());
    }
}
