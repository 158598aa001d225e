//! The keys whose defaults edition 3 has changed, apart from those of a task kind.

use quorate_expression::words::{self, Word};
use quorate_model::DurationMs;
use quorate_model::workflow::{
    Action, AfterStop, Bystands, Definition, TaskDefinition, TriggerRule, WorkKind,
};
use serde_json::json;

use crate::diagnostic::Code;
use crate::document::{Node, Value};
use crate::edition::{self, Keep};
use crate::kind::statement::Dialect;
use crate::schedule::split_zone;
use crate::section::{Fields, Reader};
use crate::task::{Defaults, Draft};

/// Long enough to remove a cloud cluster.
const TEARDOWN_TIMEOUT: DurationMs = DurationMs(30 * 60 * 1_000);

/// Reads `share_timezone`.
pub(crate) fn shares_timezone<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>) -> bool {
    if let Some(item) = fields.get("share_timezone") {
        return reader.flag(item);
    }
    reader.keep(|| Keep::key(fields.place, "share_timezone", json!(false)));
    reader.is_in(&edition::SHARED_ZONE)
}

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

/// Reads `preemptible` of a task that runs on a worker. Returns whether it refuses preemption.
pub(crate) fn refuses_preemption<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    defaults: &Defaults,
) -> bool {
    let declared = fields.get("preemptible").map(|item| reader.flag(item)).or(defaults.preemptible);
    reader.edition.lacks_preemptible |= declared.is_none();
    !declared.unwrap_or_else(|| !reader.is_in(&edition::OPT_IN_PREEMPTION))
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
        None if is_notice => {
            reader.keep(|| Keep::key(fields.place, "handles_failure", json!(true)));
            let place = fields.get("trigger_rule").map_or(fields.place, |it| it.node.place);
            !reader.has_at(&edition::NOTICE_KEEPS_FAILURE, place)
        }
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
    resolve_teardowns(reader, fields, drafts, definition);
    let place_of = |at: usize| drafts.get(at).map_or(fields.place, |draft| draft.place);
    if reader.edition.lacks_preemptible {
        reader.keep(|| match fields.get("defaults") {
            Some(item) => Keep::key(item.node.place, "preemptible", json!(true)),
            None => Keep::key(fields.place, "defaults", json!({"preemptible": true})),
        });
        // A backfill meets other work where a pool limits it.
        let is_exposed = |it: &TaskDefinition| it.demand.pool.is_some() && it.retry.limit == 0;
        let exposed = definition.tasks.iter().position(is_exposed);
        if let Some(at) = exposed.filter(|_| !definition.schedules.is_empty()) {
            reader.has_at(&edition::OPT_IN_PREEMPTION, place_of(at));
        }
    }
    if !fields.has("share_timezone") && !reader.is_in(&edition::SHARED_ZONE) {
        note_zone(reader, fields, definition);
    }
}

/// Notes a zone that would reach further in a newer edition.
fn note_zone<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>, definition: &Definition) {
    let (item, zone) = match fields.get("timezone") {
        Some(item) => (Some(item), definition.timezone.as_deref()),
        None => {
            let item = fields.get("schedule");
            (item, item.and_then(|item| zone_of_schedules(item.node)))
        }
    };
    let is_read = || {
        let lacks_zone = |task| lacks_zone(task, definition);
        definition.timezone.is_none() || definition.tasks.iter().any(lacks_zone)
    };
    if let Some(item) = item.filter(|_| zone.is_some_and(|zone| zone != "UTC") && is_read()) {
        reader.has_at(&edition::SHARED_ZONE, item.node.place);
    }
}

/// Whether a task has a script or a SQL session that names no zone.
fn lacks_zone(task: &TaskDefinition, workflow: &Definition) -> bool {
    let Action::Work { kind, params } = &task.action else { return false };
    if !WorkKind::Sql.is(kind.as_str()) {
        let names_zone = task.env.contains_key("TZ") || workflow.env.contains_key("TZ");
        return !names_zone && !WorkKind::Http.is(kind.as_str());
    }
    let params = params.value();
    let dialect = params["connection"].as_str().and_then(Dialect::of_url);
    params["timezone"].is_null() && dialect != Some(Dialect::Sqlite)
}

fn resolve_teardowns<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    drafts: &[Draft<'_>],
    definition: &mut Definition,
) {
    let tasks = &definition.tasks;
    let kinds: Vec<AfterStop> = tasks.iter().map(|task| after_stop(task, tasks)).collect();
    let declared = fields.get("teardown_timeout").and_then(|item| reader.duration(item));
    if kinds.iter().all(|kind| *kind == AfterStop::Never) {
        return;
    }
    if declared.is_none() {
        reader.keep(|| Keep::key(fields.place, "teardown_timeout", json!("0s")));
        let first = drafts.iter().zip(&kinds).find(|(_, kind)| **kind == AfterStop::Always);
        first.inspect(|(draft, _)| _ = reader.has_at(&edition::TEARDOWN_AFTER_STOP, draft.place));
    }
    let default = reader.is_in(&edition::TEARDOWN_AFTER_STOP).then_some(TEARDOWN_TIMEOUT);
    let Some(timeout) = declared.or(default).filter(|timeout| timeout.0 > 0) else { return };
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
    let calls = |function: &str| {
        let all = words::words(task.when.as_deref().unwrap_or_default());
        all.windows(2).any(|pair| pair == [Word::Name(function), Word::Sign('(')])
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
