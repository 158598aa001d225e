//! Selects the converter for a task's type, and adds the settings that all types share.

use std::collections::{BTreeSet, HashMap};

use quorate_expression::Zone;

use super::context::Context;
use super::environment::is_default_group;
use super::fields::Fields;
use super::launcher::Launch;
use super::model::{Schedule, Task, Version};
use super::text;
use super::workflow::is_same_zone;
use super::{branch, datax, http, kubernetes, link, mail, script, spark, sql, sqoop, tools};
use crate::yaml::{Map, Yaml, duration, one_or_list};

/// The distance between priority levels. The priority within a task group fits in between.
const PRIORITY_STEP: i64 = 100;

/// Quorate's default for `retry.max_delay`, in minutes.
const RETRY_DELAY_CAP: u64 = 60;

/// The keys that a task type contributes, or the reason why the task cannot be converted.
pub(super) type Converted = Result<Body, String>;

/// The keys that say what a task does.
#[derive(Debug, Default)]
pub(super) struct Body {
    pub(super) keys: Map,
    pub(super) env: Map,
    pub(super) secrets: Vec<String>,
    /// Whether `run` needs bash without `-euo pipefail`.
    pub(super) is_plain_bash: bool,
    /// The start of a shell or Python script.
    pub(super) launch: Option<Launch>,
    /// The keys of further tasks, which mail the result.
    pub(super) mails: Vec<Map>,
}

impl Body {
    pub(super) fn of(key: &str, value: impl Into<Yaml>) -> Self {
        Self { keys: Map::new().with(key, value), ..Self::default() }
    }

    /// A task that uses a shipped template.
    pub(super) fn uses(template: &str, inputs: Map) -> Self {
        Self { keys: Map::new().with("uses", template).with("with", inputs), ..Self::default() }
    }

    fn has(&self, keys: &[&str]) -> bool {
        keys.iter().any(|key| self.keys.get(key).is_some())
    }

    fn is_process(&self) -> bool {
        self.has(&["run", "uses", "spark"])
    }
}

/// Converts all tasks, upstream tasks first. Also returns the `defaults` that they rely on, and
/// whether they may get the workflow's time zone.
pub(super) fn convert_all(
    context: &mut Context<'_, '_>,
    schedule: &Schedule,
    refused: &HashMap<usize, String>,
) -> (Vec<Map>, Map, bool) {
    let (mut parts, mut shipped) = (Vec::new(), BTreeSet::new());
    for &at in &context.graph.order {
        context.enter(Some(at));
        let task = context.task(at);
        let mut head = Map::new().with("id", &context.entry.ids[at]);
        head.comment(&text::redact(task.description.trim()));
        if context.entry.ids[at] != task.name {
            head.set_nonempty("name", task.name.replace(char::is_control, " ").trim());
        }
        let converted = match refused.get(&at) {
            Some(reason) => Err(format!("the converted task is not valid: {reason}")),
            None => body(context, at),
        };
        let is_converted = converted.is_ok();
        let mut body = converted.unwrap_or_else(|reason| {
            context.branches.remove(&at);
            Body::of("run", context.notes.unconverted(&context.entry.ids[at], reason))
        });
        head.extend(branch::dependencies(context, at));
        head.set_nonempty("disabled", task.disabled.then_some(true));
        let tail =
            if is_converted { settings(context, task, schedule, &mut body) } else { Map::new() };
        parts.push((head, body, tail, is_converted));
        shipped.append(&mut context.scope.resources);
    }
    shipped.extend(context.files.keys().cloned());
    for (_, body, ..) in &mut parts {
        if let Some(launch) = body.launch.take() {
            launch.write(&shipped, body);
        }
    }
    let bodies = parts.iter_mut().filter(|part| part.3).map(|(_, body, ..)| body);
    let shares_zone = keep_zones(context, schedule, bodies.collect());
    // A template's script and a remote script must keep their own shell.
    let is_default = parts.iter().filter(|(_, body, ..)| body.is_plain_bash).count() > 1
        && !parts.iter().any(|(_, body, ..)| body.has(&["uses", "ssh"]));
    let (mut tasks, mut mails) = (Vec::new(), Vec::new());
    for ((mut task, mut body, tail, is_converted), &at) in
        parts.into_iter().zip(&context.graph.order)
    {
        if body.is_plain_bash && !is_default {
            task.set("shell", vec!["bash"]);
        }
        // DolphinScheduler kills the applications in the log of any process.
        let is_remote = matches!(body.keys.get("uses"), Some(Yaml::Text(name)) if ["flink", "flink-yarn"].contains(&name.as_str()));
        let tracks_yarn = is_converted && body.has(&["run", "uses"]) && !is_remote;
        task.extend(body.keys);
        task.set_nonempty("yarn", tracks_yarn.then_some(true));
        task.set_nonempty("env", body.env);
        body.secrets.sort();
        body.secrets.dedup();
        task.set_nonempty("secrets", body.secrets);
        for mut mail in body.mails {
            mail.set_nonempty("group", tail.get("group").cloned());
            mails.push((at, mail));
        }
        task.extend(tail);
        // A task that was not converted must fail the run, not select a failure branch.
        if is_converted && context.is_only_tested(at) {
            task.set("continue_on_failure", true);
        }
        tasks.push(task);
    }
    // They go last, because the position of a task in the file identifies its original.
    tasks.extend(mail::place(context, mails));
    let mut defaults = Map::new();
    defaults.set_nonempty("shell", is_default.then(|| vec!["bash"]));
    (tasks, defaults, shares_zone)
}

/// Gives each process the time zone of DolphinScheduler's workers. Returns whether the workflow's
/// zone is right for all tasks. In DolphinScheduler, the zone of a schedule reaches no task.
fn keep_zones(context: &Context<'_, '_>, schedule: &Schedule, bodies: Vec<&mut Body>) -> bool {
    let site = context.catalog.installation;
    // The zone of the API has a default, so it says nothing about the workers.
    let workers = site.timezone.as_deref().filter(|it| !site.is_live && Zone::named(it).is_some());
    let is_same = workers.is_some_and(|zone| is_same_zone(zone, &schedule.timezone));
    let has_own_zone = |body: &Body| body.has(&["ssh", "kubernetes", "copy"]);
    let shares = !bodies.iter().any(|body| has_own_zone(body) || body.is_process() && !is_same);
    if !shares {
        let processes = bodies.into_iter().filter(|body| body.is_process());
        processes.for_each(|body| body.env.set_nonempty("TZ", workers));
    }
    shares
}

fn body(context: &mut Context<'_, '_>, at: usize) -> Converted {
    let task = context.task(at);
    task.fault.clone().map_or(Ok(()), Err)?;
    let params = &Fields::new(task.params.clone());
    let body = match task.kind.as_str() {
        "SHELL" => script::shell(context, params),
        "PYTHON" => script::python(context, params),
        "REMOTESHELL" => script::remote(context, params),
        "SQL" => sql::statements(context, params),
        "PROCEDURE" => sql::procedure(context, params),
        "HTTP" => http::convert(context, params, task),
        "SUB_PROCESS" | "SUB_WORKFLOW" => link::sub_workflow(context, params, task),
        "DEPENDENT" => link::dependent(context, params, task),
        "CONDITIONS" => branch::conditions(context, params, at),
        "SWITCH" => branch::switch(context, params, at),
        "SPARK" => spark::convert(context, params),
        "FLINK" | "FLINK_STREAM" => tools::flink(context, params),
        "MR" => tools::map_reduce(context, params),
        "HIVECLI" => tools::hive(context, params),
        "SEATUNNEL" => tools::seatunnel(context, params),
        "DATAX" => datax::convert(context, params),
        "SQOOP" => sqoop::convert(context, params),
        "K8S" => kubernetes::convert(context, params),
        "" => Err("it has no task type".to_owned()),
        other => Err(format!("the task type {other} has no counterpart; write it as a script")),
    }?;
    if let Some(fault) = context.scope.fault.take() {
        return Err(fault);
    }
    context.resources(params)?;
    if body.is_process() {
        context.report_hazards(&body);
    }
    // Releases up to 2.x write these for every task type.
    params.ignore(&["localParams", "varPool", "dependence", "conditionResult", "switchResult"]);
    if params.object("waitStartTimeout").flag("enable") {
        context.changed("the timeout for the start of an awaited run was left out");
    }
    context.report_unknown(&[params.unread(), task.unknown.clone()].concat());
    report_params(context, &body);
    Ok(body)
}

fn report_params(context: &mut Context<'_, '_>, body: &Body) {
    for param in context.scope.locals.clone() {
        if param.kind == "FILE" {
            let name = param.name;
            context.needs_work(format!("the file parameter `{name}` is not passed; use `inputs`"));
        } else if !context.scope.used.contains(&param.name) {
            context
                .note(format!("the local parameter `{}` is not used and was left out", param.name));
        }
    }
    for param in context.outputs() {
        let name = param.name;
        if param.kind == "FILE" {
            context.needs_work(format!("the file parameter `{name}` is not kept; use `artifacts`"));
        } else if !body.has(&["run", "ssh", "sql", "workflow", "kubernetes"]) {
            context.needs_work(format!("this task does not set its output `{name}`"));
        } else if body.has(&["workflow"]) && context.workflow.version == Version::V32 {
            context.changed(format!(
                "the sub-workflow returns `{name}`; DolphinScheduler 3.2 drops it"
            ));
        }
    }
}

fn settings(
    context: &mut Context<'_, '_>,
    task: &Task,
    schedule: &Schedule,
    body: &mut Body,
) -> Map {
    let minutes = |count: u64| duration(count.saturating_mul(60));
    let mut keys = Map::new();
    keys.set_nonempty("delay", (task.delay > 0).then(|| minutes(task.delay)));
    let is_instant = body.has(&["switch", "noop"]);
    if task.retries > 0 && !is_instant && !body.has(&["wait"]) {
        let delay = minutes(task.retry_interval);
        let mut retry = Map::new().with("limit", task.retries).with("delay", &delay);
        retry.set_nonempty("max_delay", (task.retry_interval > RETRY_DELAY_CAP).then_some(delay));
        keys.set("retry", retry);
    }
    let is_stopped = is_stopped_on_timeout(task);
    // A `wait` has its timeout inside.
    if task.timeout > 0 && !is_instant && !(is_stopped && body.has(&["wait"])) {
        keys.set(if is_stopped { "timeout" } else { "deadline" }, minutes(task.timeout));
    }
    if is_instant || body.has(&["wait", "workflow"]) {
        if !task.task_group.is_empty() {
            context.changed("this task uses no worker, so it takes no slot of its task group");
        }
        if body.has(&["workflow"]) {
            // From 3.3, a sub-workflow gets the group of the run, not that of the task.
            let is_of_run = context.workflow.since(3, 3, 0) || is_default_group(&task.worker_group);
            let group = if is_of_run { &schedule.worker_group } else { &task.worker_group };
            keys.set_nonempty("group", context.worker_group(group));
        }
        return keys;
    }
    let in_group = task.task_group_priority.clamp(0, PRIORITY_STEP - 1);
    if in_group != task.task_group_priority {
        context.changed(format!("the priority within the task group was limited to {in_group}"));
    }
    let priority = priority(context, &task.priority) + in_group;
    keys.set_nonempty("priority", (priority != 0).then_some(priority));
    if task.worker_group != schedule.worker_group {
        keys.set_nonempty("group", context.worker_group(&task.worker_group));
    }
    keys.set_nonempty(
        "pool",
        (!task.task_group.is_empty()).then(|| context.pool(&task.task_group)),
    );
    let is_process = body.is_process();
    // DolphinScheduler runs requests and statements in its own process, without the environment.
    if context.has_environment() && is_process {
        keys.set("environment", context.environment_key(task, &mut body.secrets));
    } else if context.has_environment() && body.has(&["ssh"]) {
        context
            .needs_work("the environment's script is not run on the remote host; add it to `run`");
    }
    if is_process {
        keys.set_nonempty("limits", limits(context, task));
    }
    keys
}

fn limits(context: &mut Context<'_, '_>, task: &Task) -> Map {
    let mut limits = Map::new();
    let millicores = task.cpu_quota.saturating_mul(10);
    limits.set_nonempty("cpu", (millicores > 0).then(|| format!("{millicores}m")));
    limits.set_nonempty("memory", (task.memory_max > 0).then(|| format!("{}Mi", task.memory_max)));
    if !limits.is_empty() {
        context.changed(
            "`limits` are always enforced and need cgroups on the worker; DolphinScheduler \
             ignores them unless task.resource.limit.state is set",
        );
    }
    limits
}

pub(super) fn is_stopped_on_timeout(task: &Task) -> bool {
    task.timeout_strategy.contains("FAILED")
}

/// The number for a priority level of a run or a task.
pub(super) fn priority(context: &mut Context<'_, '_>, level: &str) -> i64 {
    let steps = match level {
        "HIGHEST" => 2,
        "HIGH" => 1,
        "" | "MEDIUM" => 0,
        "LOW" => -1,
        "LOWEST" => -2,
        other => {
            context.changed(format!("the priority {other} is unknown, so MEDIUM is used"));
            0
        }
    };
    steps * PRIORITY_STEP
}

/// The ids of tasks, as the value of `needs` or `then`.
pub(super) fn ids(context: &Context<'_, '_>, tasks: impl IntoIterator<Item = usize>) -> Yaml {
    one_or_list(tasks.into_iter().map(|at| &context.entry.ids[at]).collect())
}
