//! The keys for the shared time zone, the handling of failures, and teardowns.

use quorate_expression::syntax::{Kind, Tree};
use quorate_model::DurationMs;
use quorate_model::workflow::{
    Action, AfterStop, Bystands, Definition, TaskDefinition, TriggerRule,
};

use crate::diagnostic::Code;
use crate::document::{Node, Value};
use crate::schedule::split_zone;
use crate::section::{Fields, Reader};
use crate::task::Draft;

/// Long enough to remove a cloud cluster.
const TEARDOWN_TIMEOUT: DurationMs = DurationMs(30 * 60 * 1_000);

/// The zone that every entry of `schedule` names, if there is one.
pub(crate) fn zone_of_schedules<'n>(schedule: &'n Node<'n>) -> Option<&'n str> {
    let text = |node: &'n Node<'n>| match &node.value {
        Value::Scalar(scalar) => Some(&*scalar.text),
        Value::List(_) | Value::Map(_) => None,
    };
    match &schedule.value {
        Value::Scalar(scalar) => split_zone(&scalar.text).0,
        Value::Map(entries) => entries.iter().find_map(|(key, node)| match &*key.text {
            "timezone" | "time_zone" | "tz" => text(node),
            _ => split_zone(text(node)?).0,
        }),
        Value::List(all) => {
            let first = zone_of_schedules(all.first()?)?;
            all.iter().all(|other| zone_of_schedules(other) == Some(first)).then_some(first)
        }
    }
}

/// Reads `handles_failure` of a task with its final rule. Returns whether the task handles the
/// failures of all its `needs` although its rule alone would not.
pub(crate) fn read_handling<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    task: &mut TaskDefinition,
) -> bool {
    let is_notice = matches!(task.trigger_rule, TriggerRule::OneFailed | TriggerRule::AllFailed);
    let after_any = matches!(task.trigger_rule, TriggerRule::AllDone | TriggerRule::Always);
    let item = fields.get("handles_failure");
    let handles = match item.map(|item| (item, reader.flag(item))) {
        Some((item, true)) if !is_notice && !after_any => {
            let message = "the task cannot handle a failure, because its rule stops it after one";
            let help = "add `trigger_rule: one_failed`";
            let place = item.node.place;
            reader.report.error_with_help(Code::Conflict, place, &item.path, message.into(), help);
            true
        }
        Some((_, handles)) => handles,
        None if is_notice => false,
        None => return false,
    };
    if !handles && (is_notice || after_any) {
        task.conduct.0.bystands = Bystands::Everywhere;
    }
    handles && after_any
}

/// Sets what depends on the whole definition.
pub(crate) fn resolve<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    drafts: &[Draft<'_>],
    definition: &mut Definition,
) {
    for (draft, task) in drafts.iter().zip(&mut definition.tasks) {
        if draft.handles_all {
            task.judges = task.direct_needs().copied().collect();
        }
    }
    resolve_teardowns(reader, fields, definition);
}

fn resolve_teardowns<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    definition: &mut Definition,
) {
    let tasks = &definition.tasks;
    let kinds: Vec<AfterStop> = tasks.iter().map(|task| after_stop(task, tasks)).collect();
    let declared = fields.get("teardown_timeout").and_then(|item| reader.duration(item));
    let timeout = declared.unwrap_or(TEARDOWN_TIMEOUT);
    if timeout.0 == 0 || kinds.iter().all(|kind| *kind == AfterStop::Never) {
        return;
    }
    definition.conventions.0.teardown_timeout = Some(timeout);
    for (task, kind) in definition.tasks.iter_mut().zip(kinds) {
        task.conduct.0.after_stop = kind;
    }
}

/// A fallback does the run's own work, so it does not outlast a stop. Nor does a task that waits, or
/// one that a cancel could lead past an approval.
fn after_stop(task: &TaskDefinition, all: &[TaskDefinition]) -> AfterStop {
    let works = matches!(task.action, Action::Work { .. } | Action::Workflow(_) | Action::Noop);
    let is_approval =
        |at: &u32| all.get(*at as usize).is_some_and(|it| matches!(it.action, Action::Approval(_)));
    if !works || task.hook.is_some() || task.poll.is_some() || task.judges.iter().any(is_approval) {
        return AfterStop::Never;
    }
    let when = task.when.as_deref().and_then(|text| Tree::of_condition(text).ok());
    let calls = |function| {
        let mut nodes = when.iter().flat_map(Tree::signed_nodes);
        nodes.any(|(node, is_negated)| node.kind == Kind::Call(function) && !is_negated)
    };
    if !task.rules().teardown_of.is_empty() || calls("always") {
        AfterStop::Always
    } else if task.conduct.bystands == Bystands::Everywhere
        || calls("failure") && task.judges.is_empty()
    {
        AfterStop::IfFailed
    } else {
        AfterStop::Never
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_that_is_not_negated_outlasts_a_stop() {
        for (when, expected) in [
            ("always()", AfterStop::Always),
            ("${{ (always) ( ) and params.a == 'x' }}", AfterStop::Always),
            ("not (not always())", AfterStop::Always),
            ("(failure)()", AfterStop::IfFailed),
            ("not always()", AfterStop::Never),
            ("not (failure() or params.a == 'x')", AfterStop::Never),
            ("failure() == false", AfterStop::Never),
            ("params.a == 'always()'", AfterStop::Never),
        ] {
            let last = serde_json::json!({"id": "b", "needs": "a", "run": "x", "when": when});
            let file = format!("params: {{a: x}}\ntasks: [{{id: a, run: x}}, {last}]");
            let definition = crate::parse(&file, Some("w")).unwrap().definition;
            assert_eq!(definition.tasks[1].conduct.after_stop, expected, "{when}");
        }
    }
}
