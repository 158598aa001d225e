//! Tasks that refer to other workflows: sub-workflows and `DEPENDENT`.

use quorate_model::Access;

use super::branch::is_or;
use super::catalog::{Entry, child_code};
use super::context::Context;
use super::environment::is_default_group;
use super::fields::{self, Fields};
use super::model::{Task, Version};
use super::task::{Body, Converted, is_stopped_on_timeout};
use crate::names;
use crate::report::NeedKind;
use crate::yaml::{Map, duration};

/// DolphinScheduler's periods and the windows of `wait`. The default window is left out.
const WINDOWS: [(&str, &str); 25] = [
    ("currentHour", "same_hour"),
    ("last1Hour", "last_hour"),
    ("last2Hours", "last_2_hours"),
    ("last3Hours", "last_3_hours"),
    ("last24Hours", "last_24_hours"),
    ("today", ""),
    ("last1Days", "yesterday"),
    ("last2Days", "last_2_days"),
    ("last3Days", "last_3_days"),
    ("last7Days", "last_7_days"),
    ("thisWeek", "this_week"),
    ("lastWeek", "last_week"),
    ("lastMonday", "last_monday"),
    ("lastTuesday", "last_tuesday"),
    ("lastWednesday", "last_wednesday"),
    ("lastThursday", "last_thursday"),
    ("lastFriday", "last_friday"),
    ("lastSaturday", "last_saturday"),
    ("lastSunday", "last_sunday"),
    ("thisMonth", "this_month"),
    ("thisMonthBegin", "this_month_begin"),
    // DolphinScheduler computes the first day for this period too.
    ("thisMonthEnd", "this_month_begin"),
    ("lastMonth", "last_month"),
    ("lastMonthBegin", "last_month_begin"),
    ("lastMonthEnd", "last_month_end"),
];

/// DolphinScheduler waits without a limit, and a `wait` would end after a week.
const NO_TIMEOUT: &str = "3650d";

pub(super) fn sub_workflow(
    context: &mut Context<'_, '_>,
    params: &Fields,
    task: &Task,
) -> Converted {
    let (catalog, code) = (context.catalog, child_code(params));
    let Some(at) = catalog.child(context.workflow, task) else {
        return Ok(Body::of("workflow", missing(context, &code, "")?));
    };
    let child = &catalog.entries[at];
    if child.workflow.code.is_empty() {
        context.changed(format!(
            "the export has no workflow ids, so {} was chosen by the task's name",
            child.name
        ));
    }
    let mut passed = Map::new();
    for (name, new) in &child.params {
        // In 1.x, the child's own value wins.
        if context.workflow.version == Version::V1 && child.global(name).is_some() {
            continue;
        }
        let Some(resolved) = context.resolve_shared(name) else { continue };
        context.scope.used.insert(name.clone());
        if resolved.text.has_secret() {
            context
                .needs_work(format!("`{name}` has a password, so it is not passed; use a secret"));
        } else {
            passed.set(new, resolved.text.template());
        }
    }
    let own = child.workflow.params.iter().map(|param| &param.name);
    for name in own.chain(child.inherited.keys()).filter(|name| !child.params.contains_key(*name)) {
        let shares_secret = child.inherited_password(name).is_some();
        let is_given =
            context.entry.global(name).is_some() || context.entry.inherited.contains_key(name);
        if is_given && !shares_secret {
            context.changed(format!(
                "`{name}` is not passed; {} uses its own value or secret",
                child.name
            ));
        }
    }
    context.pass_environment(task, child, &mut passed);
    report_run_settings(context, child);
    let name = context.reach(child, Access::Call);
    if passed.is_empty() && task.retries == 0 {
        return Ok(Body::of("workflow", name));
    }
    let mut call = Map::new().with("name", name);
    call.set_nonempty("params", passed);
    // DolphinScheduler retries a sub-workflow from its first task.
    call.set_nonempty("resume", (task.retries > 0).then_some(false));
    Ok(Body::of("workflow", call))
}

/// In DolphinScheduler, a sub-workflow runs with the settings of its parent. Here it has its own.
fn report_run_settings(context: &mut Context<'_, '_>, child: &Entry<'_>) {
    let [own, theirs] = [context.workflow, child.workflow].map(|workflow| {
        let schedule = workflow.schedule.clone().unwrap_or_default();
        let tenant = if schedule.tenant == "default" { String::new() } else { schedule.tenant };
        let group = Some(schedule.worker_group).filter(|group| !is_default_group(group));
        (tenant, schedule.end_on_failure, group)
    });
    for (differs, setting) in [
        (own.0 != theirs.0, "the tenant"),
        (own.1 != theirs.1 && child.workflow.tasks.len() > 1, "the failure strategy"),
        (theirs.2.is_some() && own.2 != theirs.2, "the worker group"),
    ] {
        if differs {
            context.changed(format!("the sub-workflow does not inherit {setting} of this run"));
        }
    }
}

/// Names a workflow that is not in the input. The task fails until a workflow has that name.
fn missing(context: &mut Context<'_, '_>, code: &str, name: &str) -> Result<String, String> {
    let is_number = code.bytes().all(|byte| byte.is_ascii_digit());
    let name = match (name, code) {
        ("", "") => return Err("it names no workflow".to_owned()),
        ("", _) if is_number => format!("workflow-{code}"),
        ("", _) => names::workflow(code),
        _ => names::workflow(name),
    };
    context.notes.need(NeedKind::Workflow, &name, "");
    context.needs_work(format!(
        "the workflow {name} is not in the input, and the task fails without it; \
         import both together"
    ));
    Ok(name)
}

pub(super) fn dependent(context: &mut Context<'_, '_>, params: &Fields, task: &Task) -> Converted {
    let dependence = params.object("dependence");
    let mut groups = Vec::new();
    for group in dependence.objects("dependTaskList") {
        let items = group.objects("dependItemList");
        let terms = items.iter().map(|item| term(context, item)).collect::<Result<_, _>>()?;
        groups.extend(combine(terms, is_or(&group)));
    }
    let mut wait = combine(groups, is_or(&dependence)).ok_or("it waits for nothing")?;
    let policy = dependence.variant("failurePolicy", &["", "DEPENDENT_FAILURE_WAITING"]);
    dependence.ignore(&["checkInterval", "failureWaitingTime"]);
    let is_patient = policy == "DEPENDENT_FAILURE_WAITING" || task.retries > 0;
    if is_patient {
        wait.set("on_failure", "wait");
        context.changed(
            "after an awaited run fails, the task waits for a rerun until its timeout, instead of \
             for a fixed time or number of retries",
        );
    }
    if task.timeout > 0 && is_stopped_on_timeout(task) {
        wait.set("timeout", duration(task.timeout.saturating_mul(60)));
    } else {
        // Only the timeout ends a wait for a failed run that is never rerun.
        wait.set("timeout", if is_patient { "7d" } else { NO_TIMEOUT });
    }
    context.report_unknown(&dependence.unread());
    context.uses_time = true;
    Ok(Body::of("wait", wait))
}

fn combine(mut terms: Vec<Map>, is_or: bool) -> Option<Map> {
    if terms.len() < 2 {
        terms.pop()
    } else {
        Some(Map::new().with(if is_or { "any" } else { "all" }, terms))
    }
}

fn term(context: &mut Context<'_, '_>, item: &Fields) -> Result<Map, String> {
    let catalog = context.catalog;
    let code = fields::code(item.first(&["definitionCode", "definitionId"]));
    let is_by_name = context.workflow.refers_by_name();
    let (project, name) = if is_by_name {
        (item.word("projectCode"), code.clone())
    } else {
        (item.word("projectName"), item.word("definitionName"))
    };
    // The ids of 1.x are small, and repeat between installations. Names are safer.
    let by_name = catalog.by_name(&project, &name);
    let by_code = catalog
        .by_code(context.workflow, &code)
        .filter(|_| name.is_empty() || context.workflow.has_codes());
    let other = by_code.or(by_name).map(|at| &catalog.entries[at]);
    let workflow = match other {
        Some(other) => context.reach(other, Access::Wait),
        // The bare name could be that of a workflow in this project.
        None if !name.is_empty()
            && !project.is_empty()
            && project != context.workflow.project_name =>
        {
            missing(context, &code, &format!("{project}.{name}"))?
        }
        None => missing(context, &code, &name)?,
    };
    let mut term = Map::new().with("workflow", workflow);
    let task = fields::text(item.first(&["depTaskCode", "depTasks"]));
    term.set_nonempty("task", awaited_task(context, other, &task)?);
    let period = item.word("dateValue");
    let window = WINDOWS.iter().find(|(name, _)| *name == period).map(|(_, window)| *window);
    term.set_nonempty(
        "logical_time",
        window.ok_or_else(|| format!("the period {period:?} is unknown"))?,
    );
    // The code -1 asks for every task, and 0 for the state of the instance.
    let require = match &*task {
        "-1" => "latest",
        "" | "0" | "ALL" => "latest_run",
        _ if context.workflow.since(3, 2, 2) => "latest_task",
        _ => "latest_run",
    };
    term.set("require", require);
    match period.as_str() {
        "last24Hours" => {
            context.changed("`last_24_hours` ends at the current hour, not at midnight")
        }
        "thisMonthEnd" => {
            context.note("as in DolphinScheduler, `thisMonthEnd` is the first day of the month")
        }
        _ => {}
    }
    if other.is_some_and(|other| std::ptr::eq(other.workflow, context.workflow)) {
        if matches!(&*period, "currentHour" | "today" | "thisWeek" | "thisMonth") {
            context.needs_work("a run does not count for its own wait; use `needs` instead");
        } else {
            context
                .changed("the first run also waits for earlier runs; skip this task in that run");
        }
    }
    if item.flag("parameterPassing") {
        context
            .needs_work("the outputs of an awaited run are not passed on; use a workflow trigger");
    }
    Ok(term)
}

fn awaited_task(
    context: &mut Context<'_, '_>,
    other: Option<&Entry<'_>>,
    code: &str,
) -> Result<Option<String>, String> {
    if matches!(code, "" | "0" | "-1" | "ALL") {
        let branches = |task: &Task| matches!(task.kind.as_str(), "SWITCH" | "CONDITIONS");
        if code == "-1" && other.is_none_or(|other| other.workflow.tasks.iter().any(branches)) {
            context.changed("a successful run is enough, even if some of its tasks were skipped");
        }
        if code == "-1" && other.is_none_or(|other| other.workflow.tasks.len() > 1) {
            context.changed(
                "after a run of only some tasks, it waits for a success of each task instead of failing",
            );
        }
        return Ok(None);
    }
    let Some(other) = other else {
        let is_number = code.bytes().all(|byte| byte.is_ascii_digit());
        return Ok(Some(if is_number { format!("task-{code}") } else { names::task(code) }));
    };
    let at = other
        .task(code)
        .ok_or_else(|| format!("it waits for task {code}, which is not in {}", other.name))?;
    let accepts_forbidden = context.workflow.since(3, 2, 0) && !context.workflow.since(3, 2, 2);
    if other.workflow.tasks[at].disabled && !accepts_forbidden {
        context.changed("the awaited task is forbidden to run, which counts as a success here");
    }
    Ok(Some(other.ids[at].clone()))
}
