//! Triggers, waits and retries that start other work than before.

use std::collections::BTreeSet;

use quorate_model::Access;
use quorate_model::workflow::{EventSource, RetryCause, TaskDefinition, TriggerDefinition};

use super::{Hit, Inventory, Subject, Workflow, each_workflow};

impl Workflow {
    /// Returns the triggers that can start runs.
    pub(super) fn triggers(&self) -> impl Iterator<Item = &TriggerDefinition> {
        self.definition.triggers.iter().filter(|_| self.is_latest)
    }
}

pub(crate) fn signal_retries(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let check = |task: &TaskDefinition| {
        let on = &task.retry.on;
        let case = if on.contains(&RetryCause::Signal) {
            (!on.contains(&RetryCause::Exit)).then_some("it exits with a code from 129 to 159")
        } else {
            let has_code = on.iter().any(|it| matches!(it, RetryCause::ExitCode(129..=192)));
            has_code.then_some("the signal of a listed exit code kills it")
        };
        let reason = format!("task {} is also retried if {}", task.id, case?);
        Some(Hit::affected(reason, "if that must not repeat the task, narrow `retry.on`"))
    };
    workflow.tasks().filter(|task| task.retry.limit > 0).filter_map(check).collect()
}

pub(crate) fn quiet_files(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    // An explicit `0s` now compiles to 1 ms, but the old release stored it like the default.
    let starts_at_once = |trigger: &&TriggerDefinition| {
        let EventSource::File { unchanged_for, .. } = &trigger.source else { return false };
        unchanged_for.0 <= 1
    };
    let fix = "to start at once, apply the file with `unchanged_for: 0s` after the upgrade";
    let hit = |it: &TriggerDefinition| {
        Hit::affected(format!("trigger {} waits until a file is 5 to 30 s old", it.name), fix)
    };
    workflow.triggers().filter(starts_at_once).map(hit).collect()
}

pub(crate) fn refused_files(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let check = |trigger: &TriggerDefinition| {
        let at = workflow.stored.triggers.iter().find(|it| it.name == trigger.name)?.refused_at?;
        let reason = format!(
            "trigger {} reported a refusal at {at}; a refused file can run if it still exists",
            trigger.name
        );
        Some(Hit::undecided(reason, "move away the files that you have loaded in another way"))
    };
    let watchers = workflow.triggers().filter(|it| matches!(it.source, EventSource::File { .. }));
    watchers.filter_map(check).collect()
}

/// Finds the workflows that follow a workflow which another namespace calls.
pub(crate) fn foreign_calls(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    let mut called = BTreeSet::new();
    for caller in &all.workflows {
        called.extend(caller.tasks().filter_map(|task| caller.definition.foreign_callee(task)));
    }
    let fix = "start the upstream workflow in its own namespace, or follow its caller";
    each_workflow(all, |workflow| {
        let used = workflow.definition.used_workflows();
        used.filter(|(access, name)| *access == Access::Wait && called.contains(name))
            .map(|(_, name)| format!("it ignores the runs of {name} that another namespace calls"))
            .map(|reason| Hit::affected(reason, fix))
            .collect()
    })
}

pub(crate) fn depends_on_dates(_: &Inventory<'_>, workflow: &Workflow) -> bool {
    workflow.definition.used_workflows().any(|(access, _)| access == Access::Wait)
}

pub(crate) fn has_webhook(_: &Inventory<'_>, workflow: &Workflow) -> bool {
    workflow.triggers().any(|trigger| matches!(trigger.source, EventSource::Webhook { .. }))
}

pub(crate) fn has_quartz_schedule(_: &Inventory<'_>, workflow: &Workflow) -> bool {
    workflow.stored.schedules.iter().any(|it| it.dialect.as_deref() == Some("quartz"))
}
