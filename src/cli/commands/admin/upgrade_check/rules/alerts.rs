//! Channels that get more events, or more text.

use std::collections::BTreeSet;

use quorate_model::AlertKind;
use quorate_model::workflow::{Action, TaskDefinition};
use quorate_wire::view::{Channel, SettingView};

use super::{Hit, Inventory, Subject, Workflow, listed};
use crate::render::output::counted;

pub(crate) fn cluster_events(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    // The alerts about a channel have always stayed in its namespace.
    let is_new = |kind: &AlertKind| {
        kind.is_cluster_alert() && !matches!(kind, AlertKind::Channel | AlertKind::Certificate)
    };
    let check = |channel: &SettingView<Channel>| {
        let new: Vec<_> = channel.content.when.iter().copied().filter(is_new).collect();
        let reason = format!("it starts to get {}", listed(new.iter().map(|kind| kind.text())));
        let fix = "to leave them out, set the channel again with `--when` and the events it needs";
        (!new.is_empty() && !channel.name.namespace().is_default()).then(|| {
            (Subject::setting("channel", channel.name.as_str()), Hit::affected(reason, fix))
        })
    };
    all.contents.channels.iter().filter_map(check).collect()
}

pub(crate) fn failed_hooks(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    let fix = "if a hook may fail unnoticed, make its script exit with 0";
    subscribers(all, AlertKind::Failure, |task| task.hook.is_some(), ("the failed hooks", fix))
}

pub(crate) fn task_timeouts(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    let fix = "to leave them out, remove `timeout` from the channel's `--when` or from `alerts`";
    let can_time_out = |task: &TaskDefinition| {
        let wait = task.action.wait().and_then(|wait| wait.timeout);
        task.timeout.or(wait).is_some() || task.poll.is_some()
    };
    subscribers(all, AlertKind::Timeout, can_time_out, ("the task timeouts", fix))
}

pub(crate) fn error_lines(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    let fix = "check who reads the channel if errors can contain confidential data";
    let has_stderr = |task: &TaskDefinition| matches!(task.action, Action::Work { .. });
    subscribers(all, AlertKind::Failure, has_stderr, ("the error lines", fix))
}

/// Finds the channels that get an event from a workflow with a task that `raises` it.
fn subscribers(
    all: &Inventory<'_>,
    kind: AlertKind,
    raises: fn(&TaskDefinition) -> bool,
    (news, fix): (&str, &str),
) -> Vec<(Subject, Hit)> {
    let sources = all.latest().filter(|workflow| workflow.tasks().any(raises));
    let mut names: Vec<_> = sources.flat_map(|workflow| recipients(all, workflow, kind)).collect();
    names.sort_unstable();
    let hit = |same: &[&str]| {
        let reason = format!("it starts to get {news} of {}", counted(same.len(), "workflow"));
        (Subject::setting("channel", same[0]), Hit::affected(reason, fix))
    };
    names.chunk_by(PartialEq::eq).map(hit).collect()
}

fn recipients<'a>(all: &'a Inventory<'_>, of: &Workflow, kind: AlertKind) -> BTreeSet<&'a str> {
    let (channels, namespace) = (&all.contents.channels, &of.definition.namespace.0);
    let Some(rules) = &of.definition.alerts else {
        let own = channels.iter().filter(|it| it.name.is_in(namespace));
        return own
            .filter(|it| it.content.when.contains(&kind))
            .map(|it| it.name.as_str())
            .collect();
    };
    let named = rules.iter().filter(|rule| rule.when.contains(&kind)).flat_map(|rule| &rule.to);
    let found = named.filter_map(|name| all.contents.find(channels, namespace, name.as_str()));
    found.map(|it| it.name.as_str()).collect()
}
