//! Reads the top-level keys of a workflow file and assembles the definition.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use quorate_expression::Zone;
use quorate_model::Name;
use quorate_model::format::Since;
use quorate_model::workflow::validate::{ENV_BYTES_MAX, TASKS_MAX};
use quorate_model::workflow::{
    CatchUp, Conventions, Definition, Limits, OnFailure, Param, Requirements, ScheduleDefinition,
    TaskDefinition, WorkspaceSpec,
};

use crate::diagnostic::{Code, Diagnostic};
use crate::document::{Key, Node, Value};
use crate::report::Path;
use crate::schedule::{self, WorkflowSettings};
use crate::section::{Fields, Item, Reader};
use crate::table::Tag;
use crate::task::{self, Defaults, Draft};
use crate::template::{self, Role, Scope};
use crate::warning::Warning;
pub(crate) use crate::workflow_keys::{DEFAULTS, FILE};
use crate::{
    alerts, branch, concurrency, foreign_syntax, hooks, input, name, needs, params, past,
    placement, retention, retry, safeguard, trigger, variable, wait, worker_loss, workspace,
};

/// Maximum number of outputs of a workflow.
const OUTPUTS_MAX: usize = 256;

/// The id of the only task of a file that has `run` at its top.
const ONLY_TASK: &str = "main";

/// Reads a whole file. The result is only meaningful if no error was reported.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    root: &'n Node<'n>,
    source: &str,
    default_name: Option<&str>,
) -> Option<(Name, Definition)> {
    if foreign_syntax::is_manifest(reader, root) {
        return None;
    }
    let fields = reader.fields(root, &Path::Root, &FILE)?;
    crate::accepted::read(reader, &fields);
    fields.get("edition").and_then(|item| crate::edition::read(reader, item));
    let name = file_name(reader, &fields, default_name);
    let description = fields.get("description").and_then(|it| reader.text(it)).unwrap_or("").into();
    let env = variable::env(reader, &fields, Role::WorkflowEnv);
    let vars = fields.get("vars").map(|item| variable::read(reader, item)).unwrap_or_default();
    let environment = fields
        .get("environment")
        .and_then(|item| variable::environment(reader, item, Role::WorkflowEnv));
    let (timezone, conventions) = zone_and_conventions(reader, &fields);
    let zone = timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    let params = fields.get("params").map(|item| params::read(reader, item, &zone));
    let params = params.unwrap_or_default();
    reader.param_names = params.keys().cloned().collect();
    let of = name.as_ref().map_or("", Name::as_str);
    let schedules = schedules(reader, &fields, of, timezone.as_deref(), &params);
    let triggers = fields.get("triggers").map(|item| trigger::read(reader, item, &params));
    let triggers = triggers.unwrap_or_default();
    let defaults = fields.get("defaults").map(|item| defaults(reader, item)).unwrap_or_default();
    let defaults = Defaults { workspace: workspace::of_workflow(reader, &fields), ..defaults };
    let (mut drafts, mut tasks) = tasks(reader, &fields, &defaults);
    apply_order(reader, &fields, &mut drafts, &mut tasks);
    check_env(reader, &env, &drafts, &tasks);
    if let Some(item) = fields.get("hooks") {
        tasks.extend(hooks::read(reader, item, drafts.len(), &defaults));
    }

    let positions = needs::positions(reader, &drafts);
    link_tasks(reader, of, (&drafts, &positions), &mut tasks);
    let outputs = fields.get("outputs").map(|item| outputs(reader, item)).unwrap_or_default();
    let concurrency = fields.get("concurrency").and_then(|item| concurrency::read(reader, item));
    if !reader.templates.is_empty() {
        let (env, all, ancestors) = (&env, &tasks, OnceCell::new());
        let (params, positions, timezone) = (&params, &positions, timezone.as_deref());
        template::check(reader, &Scope { params, env, timezone, positions, tasks: all, ancestors });
        branch::record_state_reads(&mut tasks, &reader.state_reads);
    }

    let labels = fields.get("labels").map(|item| reader.labels(item)).unwrap_or_default();
    let timeout = fields.get("timeout").and_then(|item| reader.timeout(item));
    let deadline = fields.get("deadline").and_then(|item| reader.duration(item));
    let on_failure = fields.get("on_failure").map(|it| on_failure(reader, it)).unwrap_or_default();
    let alerts = fields.get("alerts").and_then(|item| alerts::read(reader, item));
    let priority = fields.get("priority").map_or(0, |item| placement::priority(reader, item));
    let retention = fields.get("retention").map(|item| retention::read(reader, item));
    #[rustfmt::skip]
    let mut definition = Definition {
        description, labels, params, vars, environment, env, timezone, timeout, deadline,
        on_failure, concurrency, priority, schedules, alerts, triggers, tasks, outputs,
        source: source.into(), bundle: Since(None), retention: Since(retention.unwrap_or_default()),
        keeps_types: Since(true), namespace: Since::default(), repairs_stale: Since(false),
        origin: Since(fields.get("origin").and_then(|item| crate::origin::read(reader, item))),
        folder: Since::default(), result_from: Since::default(), decides_early: Since(false),
        conventions: Since(conventions), fresh_within: Since(None), converted_from: Since(None),
        has_safe_defaults: Since(true), renamed_from: Since(None), task_aliases: Since::default(),
    };
    crate::rules::resolve(reader, &fields, (&drafts, &positions), &mut definition);
    crate::conventions::resolve(reader, &fields, &drafts, &mut definition);
    crate::timeline::resolve(reader, &fields, &mut definition);
    crate::assets::check_dates(reader, &fields, &definition);
    crate::type_check::check_all(reader, &definition);
    safeguard::check(reader, &fields, &definition);
    past::resolve(name.as_ref()?, &drafts, &mut definition);
    crate::rename::resolve(reader, &fields, (name.as_ref()?, &drafts), &mut definition);
    concurrency::resolve(&mut definition);
    schedule::pacing::check(reader, &fields, &definition);
    crate::idle_wait::check_times(reader, &drafts, &definition);
    Some((name?, definition))
}

/// Resolves the references between the tasks of the workflow `of`, and checks their graph.
fn link_tasks<'n>(
    reader: &mut Reader<'n>,
    of: &str,
    (drafts, positions): (&[Draft<'n>], &needs::Positions<'_>),
    tasks: &mut [TaskDefinition],
) {
    needs::resolve(reader, drafts, tasks, positions);
    branch::resolve(reader, drafts, tasks, positions);
    branch::join_targets(drafts, tasks);
    needs::check_item_names(reader, drafts, tasks, positions);
    needs::check_cycles(reader, drafts, tasks);
    input::resolve(reader, drafts, tasks, positions);
    wait::check_own(reader, of, drafts, tasks);
    needs::check_reach(reader, drafts, tasks);
}

/// Reads `timezone` and `share_timezone`.
fn zone_and_conventions<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
) -> (Option<String>, Conventions) {
    let conventions = Conventions {
        checks_types: true,
        shares_timezone: fields.get("share_timezone").is_none_or(|item| reader.flag(item)),
        ..Conventions::default()
    };
    let schedule = fields.get("schedule").filter(|_| conventions.shares_timezone);
    let of_schedules = schedule.and_then(|item| crate::conventions::zone_of_schedules(item.node));
    let own = fields.get("timezone").and_then(|item| timezone(reader, item));
    (
        own.or_else(|| of_schedules.filter(|it| Zone::named(it).is_some())).map(str::to_owned),
        conventions,
    )
}

/// Reads `order`, and adds the dependencies that it implies.
fn apply_order<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    drafts: &mut [Draft<'n>],
    tasks: &mut [TaskDefinition],
) {
    match fields.get("order").map(|item| order(reader, item)) {
        Some(Order::Sequential) => {
            needs::in_sequence(drafts, tasks);
            crate::sequence::pass_over_optional(drafts, tasks);
        }
        Some(Order::Dag) => {}
        None => check_order(reader, fields, drafts),
    }
}

/// Reads `schedule` and `catchup`.
fn schedules<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    workflow: &str,
    timezone: Option<&str>,
    params: &BTreeMap<Name, Param>,
) -> Vec<ScheduleDefinition> {
    let catch_up = fields.get("catchup").map(|item| (item, schedule::catch_up(reader, item)));
    let Some(item) = fields.get("schedule") else {
        if let Some((item, _)) = catch_up {
            let message = "`catchup` requires a `schedule`".to_owned();
            reader.bad_value(item, Code::Conflict, message);
        }
        return Vec::new();
    };
    let catch_up = catch_up.map_or_else(CatchUp::implied, |(_, declared)| declared);
    schedule::read(reader, item, WorkflowSettings { workflow, timezone, params, catch_up })
}

/// Reads an IANA time zone name.
pub(crate) fn timezone<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<&'n str> {
    let text = reader.fixed(item)?;
    if Zone::named(text).is_some() {
        return Some(text);
    }
    let message = format!("unknown time zone {text:?}");
    let help = "use an IANA name, such as `Europe/Paris` or `Asia/Shanghai`";
    reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    None
}

/// The implicit dependency of a task without `needs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Order {
    /// None: the task starts immediately.
    #[default]
    Dag,
    /// The task before it in the file.
    Sequential,
}

fn order<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Order {
    const ORDERS: [(&str, Order); 2] = [("dag", Order::Dag), ("sequential", Order::Sequential)];
    reader.one_of(item, &ORDERS, "task order")
}

/// Warns about `steps` without dependencies, because other tools run steps in file order.
fn check_order(reader: &mut Reader<'_>, fields: &Fields<'_, '_>, drafts: &[Draft<'_>]) {
    let steps = fields.get("tasks").and_then(|item| item.key).filter(|key| key.text == "steps");
    let has_dependencies =
        |draft: &Draft<'_>| draft.has_explicit_needs || !draft.targets.is_empty();
    let Some(key) = steps.filter(|_| drafts.len() > 1 && !drafts.iter().any(has_dependencies))
    else {
        return;
    };
    let message = "these steps all start at the same time, because none has `needs`";
    let found = Diagnostic::remark(Warning::UnorderedSteps, message);
    let found = found.with_help("add `order: sequential` to run them one after another");
    reader.report.add(found.at(key.place.span, "/steps"));
}

fn file_name<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    default_name: Option<&str>,
) -> Option<Name> {
    if let Some(item) = fields.get("name") {
        let text = reader.fixed(item)?;
        let read = name::workflow(text);
        let near =
            if text.is_ascii() { name::name_of_file(text) } else { name::unicode_slug(text, '-') };
        let near = near.filter(|near| name::workflow(near).is_ok());
        if let (Err(message), Some(near)) = (&read, near) {
            let (place, help) = (item.node.place, format!("use `name: {near}`"));
            reader.report.error_with_help(Code::BadName, place, &item.path, message.clone(), help);
            return None;
        }
        return reader.name(read, item.node.place, &item.path);
    }
    // An invalid default name is not a mistake in the file, so report `name` as missing.
    let name = default_name.and_then(|name| Some(name::used_workflow(name).ok()?.local()));
    if name.is_none() {
        let message = "a workflow needs a `name`".to_owned();
        let help = "for example, add `name: daily-sales` at the top";
        let place = fields.place;
        reader.report.error_with_help(Code::MissingKey, place, &Path::Root, message, help);
    }
    name
}

fn defaults<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Defaults {
    let Some(fields) = reader.fields(item.node, &item.path, &DEFAULTS) else {
        return Defaults::default();
    };
    let (on_master_loss, disconnect_grace) =
        worker_loss::without_leader(reader, &fields, &[], Default::default());
    Defaults {
        trigger_rule: fields.get("trigger_rule").map(|item| task::trigger_rule(reader, item)),
        past: past::read(reader, &fields, None),
        retry: fields.get("retry").map(|item| retry::read(reader, item)).unwrap_or_default(),
        on_lost: fields.get("on_lost").map(|item| worker_loss::on_lost(reader, item)),
        preemptible: fields.get("preemptible").is_some_and(|item| reader.flag(item)),
        allows_background: fields.get("allow_background").is_some_and(|item| reader.flag(item)),
        omits_previews: fields.get("previews").is_some_and(|item| !reader.flag(item)),
        on_master_loss,
        disconnect_grace,
        timeout: fields.get("timeout").and_then(|item| reader.timeout(item)),
        demand: placement::demand(reader, &fields, &Requirements::default()),
        limits: crate::limits::read(reader, &fields, Limits::default()),
        priority: fields.get("priority").map_or(0, |item| placement::priority(reader, item)),
        dispatch_timeout: fields.get("dispatch_timeout").and_then(|item| reader.timeout(item)),
        shell: fields
            .get("shell")
            .map(|item| reader.shell(item, Role::WorkflowEnv))
            .unwrap_or_default(),
        workspace: WorkspaceSpec::default(),
    }
}

/// Reads `tasks`, or the single task defined by a top-level `run`.
fn tasks<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    defaults: &Defaults,
) -> (Vec<Draft<'n>>, Vec<TaskDefinition>) {
    let (list, run) = (fields.get("tasks"), fields.get("run"));
    match (list, run) {
        (Some(_), Some(run)) => {
            let message = "`run` and `tasks` cannot be used together".to_owned();
            let help = "move `run` into a task under `tasks`";
            let place = run.key.map_or(run.node.place, |key| key.place);
            reader.report.error_with_help(Code::Conflict, place, &run.path, message, help);
        }
        (Some(_), None) => misplaced(reader, fields),
        (None, Some(run)) => {
            let (mut only, _) = task::body(reader, fields, &Path::Root, 0, defaults);
            only.id = ONLY_TASK.parse().expect("the name is valid");
            let draft = Draft {
                id: ONLY_TASK.into(),
                place: run.node.place,
                handles_all: false,
                needs: Vec::new(),
                targets: Vec::new(),
                has_explicit_needs: false,
                has_explicit_rule: false,
                rules: Default::default(),
                past: past::read(reader, fields, defaults.past),
                renamed_from: None,
            };
            return (vec![draft], vec![only]);
        }
        (None, None) if fields.is_rejected => {}
        (None, None) => {
            let message = "a workflow needs `tasks`, or `run` for a single task".to_owned();
            let help = "the smallest workflow is `run: echo hello`";
            let place = fields.place;
            reader.report.error_with_help(Code::MissingKey, place, &Path::Root, message, help);
        }
    }
    list.map(|list| task_list(reader, list, defaults)).unwrap_or_default()
}

/// Reports top-level task keys in a workflow that has `tasks`.
fn misplaced(reader: &mut Reader<'_>, fields: &Fields<'_, '_>) {
    for key in FILE.tagged(Tag::Single).filter(|key| *key != "run") {
        let Some(item) = fields.get(key) else { continue };
        let message = format!("`{key}` must be set on a task");
        let help = if key == "artifacts" {
            "move it into a task".to_owned()
        } else {
            format!("to apply it to all tasks, use `defaults: {{{key}: ...}}`")
        };
        let place = item.key.map_or(item.node.place, |key| key.place);
        reader.report.error_with_help(Code::UnknownKey, place, &item.path, message, help);
    }
}

/// Reads tasks written as a mapping by id, as other tools allow.
fn named_tasks<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
) -> Vec<(Option<&'n Key<'n>>, &'n Node<'n>)> {
    let message = "a mapping of tasks is treated as a list, each with its key as `id`";
    let found = Diagnostic::remark(Warning::TasksAsMapping, message);
    let place = item.key.map_or(item.node.place, |key| key.place);
    reader.report.add(found.at(place.span, item.path.to_string()));
    let entries = reader.entries(item, "a list of tasks").unwrap_or_default();
    entries.into_iter().map(|(key, node)| (Some(key), node)).collect()
}

fn task_list<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    defaults: &Defaults,
) -> (Vec<Draft<'n>>, Vec<TaskDefinition>) {
    let nodes: Vec<(Option<&'n Key<'n>>, &'n Node<'n>)> = match &item.node.value {
        Value::Map(_) => named_tasks(reader, item),
        Value::List(_) | Value::Scalar(_) => {
            let list = reader.list(item, "a list of tasks, each starting with `- id: NAME`");
            let Some(nodes) = list else { return (Vec::new(), Vec::new()) };
            nodes.iter().map(|node| (None, node)).collect()
        }
    };
    if nodes.is_empty() {
        reader.bad_value(item, Code::BadValue, "`tasks` is empty; add at least one".to_owned());
    }
    if nodes.len() > TASKS_MAX {
        let message = format!(
            "too many tasks ({}); the limit is {TASKS_MAX}, so split the workflow",
            nodes.len()
        );
        let place = item.key.map_or(item.node.place, |key| key.place);
        reader.report.error(Code::Limit, place, &item.path, message);
        return (Vec::new(), Vec::new());
    }
    let (mut drafts, mut tasks) =
        (Vec::with_capacity(nodes.len()), Vec::with_capacity(nodes.len()));
    for (index, (key, node)) in nodes.into_iter().enumerate() {
        let path = match key {
            Some(key) => Path::Key(&item.path, &key.text),
            None => Path::Index(&item.path, index),
        };
        // Skipping an invalid task shifts the indexes. That is harmless, since the file is
        // rejected.
        if let Some((draft, task)) = task::read(reader, (key, node), &path, tasks.len(), defaults) {
            drafts.push(draft);
            tasks.push(task);
        }
    }
    (drafts, tasks)
}

/// Reports tasks whose `env` exceeds the limit when combined with the workflow's `env`.
fn check_env(
    reader: &mut Reader<'_>,
    env: &BTreeMap<String, String>,
    drafts: &[Draft<'_>],
    tasks: &[TaskDefinition],
) {
    let size = |env: &BTreeMap<String, String>| -> usize {
        env.iter().map(|(name, value)| name.len() + value.len()).sum()
    };
    let shared = size(env);
    for (draft, task) in drafts.iter().zip(tasks) {
        let own = size(&task.env);
        // If either exceeds the limit alone, it is reported at its own position.
        if own.max(shared) <= ENV_BYTES_MAX && own + shared > ENV_BYTES_MAX {
            let message = format!(
                "the environment of `{}` is {} bytes including the workflow's `env`; the \
                     limit is {ENV_BYTES_MAX}",
                draft.id,
                own + shared
            );
            let found = Diagnostic::error(Code::Limit, message);
            reader.report.add(found.at(draft.place.span, ""));
        }
    }
}

/// `on_failure: stop`.
fn on_failure<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> OnFailure {
    const CHOICES: [(&str, OnFailure); 2] =
        [("continue", OnFailure::Continue), ("stop", OnFailure::Stop)];
    reader.one_of(item, &CHOICES, "value for `on_failure`")
}

fn outputs<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> BTreeMap<Name, String> {
    let mut outputs = BTreeMap::new();
    for (key, node) in reader.entries_up_to(OUTPUTS_MAX, item, "a mapping of names to templates") {
        let path = Path::Key(&item.path, &key.text);
        let item = Item { node, key: Some(key), path };
        let Some(text) = reader.text(item) else { continue };
        reader.template(item, text, Role::Output);
        let name = reader.name(name::any(&key.text), key.place, &path);
        outputs.extend(name.map(|name| (name, text.to_owned())));
    }
    outputs
}
