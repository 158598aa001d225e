//! Reads one task.

use std::borrow::Cow;
use std::sync::LazyLock;

use quorate_model::format::Since;
use quorate_model::workflow::{
    Action, Conduct, Limits, OnLost, OnMasterLoss, Requirements, Retry, TaskDefinition, TaskRules,
    TriggerRule, WorkspaceSpec,
};
use quorate_model::{DurationMs, Json, Name};
use serde_json::json;

use crate::branch::{self, Targets};
use crate::diagnostic::Code;
use crate::document::{Key, Node, Place, Value};
use crate::kind::{KINDS, Kind, copy, expectation, http_timing};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::Tag;
use crate::task_id::{id, id_of_key, placeholder};
use crate::template::Role;
use crate::{
    approval, conventions, limits, needs, nested, past, placement, retry, sensor, uses, variable,
    wait, worker_loss, workspace,
};

pub(crate) use crate::task_keys::TASK;

/// The action keys besides those in [`KINDS`]. Each task has exactly one action key.
pub(crate) const ACTIONS: [&str; 7] =
    ["run", "uses", "noop", "switch", "approval", "workflow", "wait"];

/// The task keys that apply to only some of the kinds that workers run. All apply to `run`.
static OPTIONAL_KEYS: LazyLock<Vec<&str>> = LazyLock::new(|| TASK.tagged(Tag::Optional).collect());

/// The kinds that accept `outputs`, for messages.
static WITH_RESPONSE: LazyLock<String> = LazyLock::new(|| {
    let kinds = KINDS.iter().filter(|kind| kind.response().is_some());
    let mut names: Vec<_> = kinds.map(|kind| format!("`{}`", kind.key.name)).collect();
    let last = names.pop().unwrap_or_default();
    format!("{} or {last}", names.join(", "))
});

/// The workflow's defaults for its tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Defaults {
    /// `None` if unset. The rule then depends on the task's conditions.
    pub(crate) trigger_rule: Option<TriggerRule>,
    /// `depends_on_past`, unless it is false.
    pub(crate) past: Option<past::Past>,
    pub(crate) retry: Retry,
    pub(crate) on_lost: Option<OnLost>,
    pub(crate) preemptible: bool,
    pub(crate) omits_previews: bool,
    pub(crate) allows_background: bool,
    pub(crate) on_master_loss: OnMasterLoss,
    pub(crate) disconnect_grace: Option<DurationMs>,
    pub(crate) timeout: Option<DurationMs>,
    pub(crate) demand: Requirements,
    pub(crate) limits: Limits,
    pub(crate) priority: i32,
    pub(crate) dispatch_timeout: Option<DurationMs>,
    pub(crate) shell: serde_json::Value,
    /// The top-level `python`, `workdir` and `path`.
    pub(crate) workspace: WorkspaceSpec,
}

/// A task's id and dependencies as written, before they are resolved.
#[derive(Debug)]
pub(crate) struct Draft<'n> {
    /// The id as written or derived from the name. Empty if there is neither.
    pub(crate) id: Cow<'n, str>,
    /// The position of the id.
    pub(crate) place: Place,
    pub(crate) needs: Vec<Need<'n>>,
    /// The branch targets, if the task is a switch.
    pub(crate) targets: Targets<'n>,
    /// Whether the task sets `needs`, even to an empty list.
    pub(crate) has_explicit_needs: bool,
    /// Whether the task or `defaults` sets a trigger rule.
    pub(crate) has_explicit_rule: bool,
    /// Whether `handles_failure` makes the task the handler of all its `needs`.
    pub(crate) handles_all: bool,
    pub(crate) rules: TaskRules<Need<'n>>,
    /// The `depends_on_past` that applies to the task.
    pub(crate) past: Option<past::Past>,
    pub(crate) renamed_from: Option<Name>,
}

/// One entry of a task's `needs`.
#[derive(Clone, Debug)]
pub(crate) struct Need<'n> {
    pub(crate) id: Cow<'n, str>,
    pub(crate) place: Place,
    pub(crate) pointer: String,
}

/// Reads an item of `tasks`. Its dependencies are resolved later.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    (key, node): (Option<&'n Key<'n>>, &'n Node<'n>),
    path: &Path<'_>,
    index: usize,
    defaults: &Defaults,
) -> Option<(Draft<'n>, TaskDefinition)> {
    let fields = reader.fields(node, path, &TASK)?;
    let (text, place, id) = match key {
        Some(key) => id_of_key(reader, &fields, key, path),
        None => id(reader, &fields, path),
    };
    // A name that serves as the id is not also a title.
    let title = fields.get("name").and_then(|item| reader.short(item));
    let title = title.filter(|title| *title != text).unwrap_or("");
    let (mut task, targets) = body(reader, &fields, path, index, defaults);
    task.active_limits.0.per_task = crate::rules::limit(reader, fields.get("max_active"));
    let when = fields.get("when").map(|item| branch::condition(reader, item, index));
    let declared = fields.get("trigger_rule").map(|item| trigger_rule(reader, item));
    let mut rules = crate::rules::read(reader, &fields);
    let of_teardown = (!rules.teardown_of.is_empty()).then_some(TriggerRule::AllDone);
    let declared = declared.or(of_teardown).or(defaults.trigger_rule);
    let has_explicit_rule = declared.is_some();
    let implied = || branch::trigger_rule(when.as_deref(), &task.action, &targets);
    let trigger_rule = declared.unwrap_or_else(implied);
    let (outlets, addresses) = crate::assets::outlets(reader, &fields);
    let mut task = TaskDefinition {
        id,
        title: title.to_owned(),
        trigger_rule,
        when,
        delay: fields.get("delay").and_then(|item| reader.duration(item)).unwrap_or_default(),
        disabled: fields.get("disabled").is_some_and(|item| reader.flag(item)),
        continue_on_failure: fields
            .get("continue_on_failure")
            .is_some_and(|item| continue_on_failure(reader, item)),
        for_each: fields
            .get("for_each")
            .and_then(|item| nested::for_each(reader, item, index, &mut rules)),
        env: variable::env(reader, &fields, Role::Env(index)),
        links: Since(crate::links::read(reader, &fields).into()),
        outlets: Since(outlets),
        addresses: Since(addresses),
        ..task
    };
    if let (Some(item), Action::Switch(_)) = (fields.get("for_each"), &task.action) {
        reader.bad_value(item, Code::Conflict, "a `switch` cannot have `for_each`".to_owned());
    }
    crate::cursor::read(reader, &fields, &mut task);
    let needs = fields.get("needs").map(|item| needs::ids(reader, item));
    let has_explicit_needs = needs.is_some();
    let needs = needs.unwrap_or_default();
    let past = past::read(reader, &fields, defaults.past);
    let renamed_from = crate::rename::read(reader, &fields, crate::name::task);
    let handles_all = conventions::read_handling(reader, &fields, &mut task);
    #[rustfmt::skip]
    let draft = Draft {
        id: text, place, needs, targets, has_explicit_needs, has_explicit_rule,
        handles_all, rules, past, renamed_from,
    };
    Some((draft, task))
}

/// Reads a task's action and its settings. In a single-task workflow these keys are at the top of
/// the file.
pub(crate) fn body<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    path: &Path<'_>,
    index: usize,
    defaults: &Defaults,
) -> (TaskDefinition, Targets<'n>) {
    let mut targets = Vec::new();
    let key = action_key(reader, fields, path);
    let (action, poll) = match key {
        Some("wait") => wait::read(reader, fields, index),
        key => (action(reader, fields, path, (key, index), defaults, &mut targets), None),
    };
    let keys = optional_keys(reader, fields, key, &action);
    let workspace = workspace::of_task(reader, fields, path, (index, keys), &defaults.workspace);
    // A workspace needs format 2, which keeps a template away from workers that cannot run it.
    let workspace = Since(workspace.or_else(|| (key == Some("uses")).then(Box::default)));
    let wait_deadline = Since(key.and_then(|key| wait::deadline(reader, fields, key, path)));
    let task = TaskDefinition::new(placeholder(), action);
    let task = TaskDefinition { poll, workspace, wait_deadline, ..task };
    // This includes a wait that combines a sensor with a time or with other runs.
    let works = matches!(task.action, Action::Work { .. }) || task.poll.is_some();
    if !works {
        refuse_keys(reader, fields, task.action.kind(), &[Tag::Work]);
    }
    if matches!(task.action, Action::Wait(_)) && !works {
        refuse_keys(reader, fields, task.action.kind(), &[Tag::Worker]);
        return (task, targets);
    }
    if !works && !matches!(task.action, Action::Workflow(_)) {
        refuse_keys(reader, fields, task.action.kind(), &[Tag::Worker, Tag::Attempt]);
        return (task, targets);
    }
    let task = TaskDefinition {
        retry: fields
            .get("retry")
            .map_or_else(|| defaults.retry.clone(), |item| retry::read(reader, item)),
        // At the top of the file, `timeout` and `deadline` apply to the run.
        timeout: match fields.get("timeout").filter(|_| !matches!(path, Path::Root)) {
            Some(item) => reader.timeout(item),
            None => defaults.timeout,
        },
        deadline: fields
            .get("deadline")
            .filter(|_| !matches!(path, Path::Root) && key != Some("wait"))
            .and_then(|item| reader.duration(item)),
        ..task
    };
    if !works {
        // Defaults apply to this file's tasks, not to those of a sub-workflow.
        let demand = placement::demand(reader, fields, &Requirements::default());
        return (TaskDefinition { demand, ..task }, targets);
    }
    let mut task = worker_settings(reader, fields, path, (index, task), keys, defaults);
    http_timing::resolve(fields.get("http"), &mut task);
    if task.poll.is_some() {
        task = sensor::as_sensor(task, wait::poll_timeout(reader, fields));
    }
    // The leader looks for the values that `expect` reads only in a task with this flag.
    task.conduct.0.has_new_params = expectation::is_wide(&task.action);
    let is_email = uses::email::send_once(fields, &mut task);
    if task.poll.is_none() {
        let default = defaults.on_lost.filter(|it| !is_email || *it != OnLost::Retry);
        worker_loss::resolve(reader, fields, default, &mut task);
    }
    (task, targets)
}

/// Returns the [`OPTIONAL_KEYS`] that apply to an action, and reports those that do not.
fn optional_keys(
    reader: &mut Reader<'_>,
    fields: &Fields<'_, '_>,
    key: Option<&str>,
    compiled: &Action,
) -> &'static [&'static str] {
    if !fields.has("uses") {
        refuse(reader, fields.get("with"), "`uses`", "set `env` to pass values to a script");
    }
    let Some(action) = key.filter(|action| *action != "run") else { return &OPTIONAL_KEYS };
    let kind = Kind::find(action);
    let keys = kind.map(|kind| kind.task_keys).or_else(|| uses::keys(compiled.kind()));
    let (keys, checked): (&'static [&'static str], Tag) = match keys {
        Some(keys) => (keys, Tag::Optional),
        // These apply to a sensor. Other tasks report them with the other worker keys.
        None => (&["limits", "artifacts", "on_master_loss"], Tag::Script),
    };
    let has_response = kind.is_some_and(|kind| kind.response().is_some());
    for key in TASK.tagged(checked).filter(|key| !keys.contains(key)) {
        let Some(item) = fields.get(key) else { continue };
        let message = format!("`{}` does not apply to `{action}` tasks", item.path.label());
        let help = match key {
            "capture" if has_response => "use `outputs`",
            "on_master_loss" | "disconnect_grace" if action == "uses" => {
                "remove it; this template starts a remote job"
            }
            _ => "remove it",
        };
        let place = item.key.map_or(item.node.place, |key| key.place);
        reader.report.error_with_help(Code::Conflict, place, &item.path, message, help);
    }
    keys
}

/// Reads the settings of a task that runs on a worker.
fn worker_settings<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    path: &Path<'_>,
    (index, task): (usize, TaskDefinition),
    keys: &[&str],
    defaults: &Defaults,
) -> TaskDefinition {
    let artifacts = fields.get("artifacts").map(|item| workspace::artifacts(reader, item));
    let (mut workspace, limits) = (task.workspace, limits::read(reader, fields, defaults.limits));
    if !limits.is_empty() && keys.contains(&"limits") {
        workspace.0.get_or_insert_default().limits = limits;
    }
    let (on_master_loss, grace) = worker_loss::without_leader(
        reader,
        fields,
        keys,
        (defaults.on_master_loss, defaults.disconnect_grace),
    );
    let conduct = Since(Conduct {
        // A check can be repeated.
        refuses_preemption: task.poll.is_none()
            && !fields.get("preemptible").map_or(defaults.preemptible, |it| reader.flag(it)),
        has_journal: fields.get("journal").is_some_and(|item| reader.flag(item)),
        omits_previews: fields
            .get("previews")
            .map_or(defaults.omits_previews, |it| !reader.flag(it)),
        allows_background: Since(
            fields.get("allow_background").map_or(defaults.allows_background, |it| reader.flag(it)),
        ),
        tracks_yarn: match (fields.get("yarn"), fields.get("uses").map(|it| &it.node.value)) {
            (Some(item), _) => reader.flag(item),
            (None, Some(Value::Scalar(name))) => crate::uses::ON_YARN.contains(&&*name.text),
            (None, _) => false,
        },
        has_typed_outputs: fields.get("typed_outputs").is_some_and(|item| reader.flag(item)),
        ..Conduct::default()
    });
    TaskDefinition {
        workspace,
        conduct,
        api_access: Since(fields.get("api_access").is_some_and(|item| reader.flag(item))),
        connections: Since(crate::connection::keys::of_task(reader, fields, &task.action, index)),
        // At the top of the file, `environment` applies to the workflow.
        environment: fields
            .get("environment")
            .filter(|_| !matches!(path, Path::Root))
            .and_then(|item| variable::environment(reader, item, Role::Env(index))),
        on_master_loss,
        disconnect_grace: Since(grace),
        exit_codes: Since(crate::exit_codes::read(reader, fields).unwrap_or_default()),
        demand: Requirements {
            job: Since(Kind::job(&task.action)),
            ..placement::demand(reader, fields, &defaults.demand)
        },
        // At the top of the file, `priority` applies to the run.
        priority: match fields.get("priority").filter(|_| !matches!(path, Path::Root)) {
            Some(item) => placement::priority(reader, item),
            None => defaults.priority,
        },
        dispatch_timeout: match fields.get("dispatch_timeout") {
            Some(item) => reader.timeout(item),
            None => defaults.dispatch_timeout,
        },
        artifacts: copy::with_export(&task.action, artifacts.unwrap_or_default()),
        ..task
    }
}

/// Reads any action except `wait`.
fn action<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    path: &Path<'_>,
    (key, index): (Option<&str>, usize),
    defaults: &Defaults,
    targets: &mut Targets<'n>,
) -> Action {
    let declared = key.and_then(|key| fields.get(key));
    match (key, declared) {
        (Some("switch"), Some(item)) => {
            let (switch, found) = branch::switch(reader, item, index);
            *targets = found;
            Action::Switch(switch)
        }
        (Some("approval"), Some(item)) => Action::Approval(approval::read(reader, item, index)),
        (Some("workflow"), Some(item)) => nested::call(reader, item, index),
        (Some("uses"), _) => {
            let help = "declare the outputs in the template, whose script sets them";
            refuse(reader, fields.get("outputs"), &WITH_RESPONSE, help);
            let (kind, params) = uses::read(reader, fields, index);
            work(kind, &params)
        }
        (Some("noop" | "switch" | "approval" | "workflow"), _) => Action::Noop,
        (key, item) => match key.and_then(Kind::find) {
            Some(kind) => of_kind(reader, fields, kind, item, (index, defaults)),
            None => script(reader, fields, path, index, defaults),
        },
    }
}

/// Finds the task's action key and reports if there is not exactly one.
fn action_key(
    reader: &mut Reader<'_>,
    fields: &Fields<'_, '_>,
    path: &Path<'_>,
) -> Option<&'static str> {
    let all = ACTIONS.into_iter().chain(KINDS.iter().map(|kind| kind.key.name));
    let mut found = all.filter(|key| fields.has(key));
    let (first, second) = (found.next(), found.next());
    if let (Some(first), Some(second)) = (first, second) {
        let message = format!("`{first}` and `{second}` cannot be used together");
        let help = "a task has one action; split it into two tasks";
        reader.report.error_with_help(Code::Conflict, fields.place, path, message, help);
    }
    if first.is_none() && !fields.is_rejected {
        let message = "the task has no action".to_owned();
        let help = "add `run:` with a shell command";
        reader.report.error_with_help(Code::MissingKey, fields.place, path, message, help);
    }
    if let Some(key) = first.filter(|key| !matches!(*key, "run" | "noop"))
        && fields.get(key).is_none()
    {
        let message = format!("`{key}` is empty");
        reader.report.error(Code::MissingKey, fields.place, path, message);
    }
    first
}

/// Reports worker keys on a task that does not run on a worker.
fn refuse_keys(reader: &mut Reader<'_>, fields: &Fields<'_, '_>, kind: &str, tags: &[Tag]) {
    for key in tags.iter().flat_map(|tag| TASK.tagged(*tag)) {
        if let Some(item) = fields.get(key) {
            let message =
                format!("`{key}` does not apply to `{kind}` tasks, which do not run on a worker");
            reader.bad_value(item, Code::Conflict, message);
        }
    }
}

/// Reports a key that does not apply to this kind of task.
fn refuse(reader: &mut Reader<'_>, item: Option<Item<'_, '_>>, only: &str, help: &str) {
    let Some(item) = item else { return };
    let message = format!("`{}` only applies to a task with {only}", item.path.label());
    let place = item.key.map_or(item.node.place, |key| key.place);
    reader.report.error_with_help(Code::Conflict, place, &item.path, message, help);
}

/// Reads a task of one of the [`KINDS`], with the outputs it takes from the response.
fn of_kind<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    kind: &Kind,
    item: Option<Item<'n, '_>>,
    (index, defaults): (usize, &Defaults),
) -> Action {
    let outputs = fields.get("outputs").filter(|_| kind.response().is_some());
    if outputs.is_none() {
        let help = "the job sets an output by printing `::output NAME=VALUE`";
        refuse(reader, fields.get("outputs"), &WITH_RESPONSE, help);
    }
    let params = item.map(|item| kind.read(reader, item, outputs, index));
    let mut params = params.unwrap_or_default();
    if kind.task_keys.contains(&"shell") {
        params["shell"] = shell(reader, fields, index, defaults);
    }
    if let Some(item) = fields.get("capture").filter(|_| kind.task_keys.contains(&"capture")) {
        params["capture"] = capture(reader, item).into();
    }
    work(kind.key.name, &params)
}

/// The task's `shell`, or else the default one. Null if there is neither.
fn shell<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    index: usize,
    defaults: &Defaults,
) -> serde_json::Value {
    match fields.get("shell") {
        Some(item) => reader.shell(item, Role::Shell(index)),
        None => defaults.shell.clone(),
    }
}

/// `capture: stdout`.
fn capture<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> &'static str {
    const CHOICES: [(&str, &str); 2] = [("stdout", "stdout"), ("json", "json")];
    reader.one_of(item, &CHOICES, "value for `capture`")
}

/// An action that runs on a worker.
fn work(kind: &str, params: &serde_json::Value) -> Action {
    Action::Work { kind: kind.parse().expect("the name is valid"), params: Json::new(params) }
}

fn script<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    path: &Path<'_>,
    index: usize,
    defaults: &Defaults,
) -> Action {
    // At the top of the file, `outputs` belongs to the run.
    let outputs = fields.get("outputs").filter(|_| !matches!(path, Path::Root));
    refuse(
        reader,
        outputs,
        &WITH_RESPONSE,
        "a script writes its outputs to the file $QUORATE_OUTPUT",
    );
    let run = fields.get("run").map_or("", |item| reader.script(item, index));
    let shell = shell(reader, fields, index, defaults);
    if let Some(item) = fields.get("run").filter(|_| shell.is_null()) {
        reader.check_first_line(item, run);
    }
    if let Some(item) = fields.get("preload") {
        crate::preload::check_shell(reader, item, &shell);
    }
    let mut params = json!({"run": run, "shell": shell});
    if let Some(item) = fields.get("capture") {
        params["capture"] = capture(reader, item).into();
    }
    work("run", &params)
}

/// `continue_on_failure: true`.
fn continue_on_failure<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> bool {
    if matches!(item.node.value, Value::Map(_)) {
        let (message, help) =
            ("the value must be true or false", "use `continue_on_failure: true`");
        let place = item.node.place;
        reader.report.error_with_help(Code::WrongType, place, &item.path, message.to_owned(), help);
        return false;
    }
    reader.flag(item)
}

/// `trigger_rule: all_done`.
pub(crate) fn trigger_rule<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> TriggerRule {
    const RULES: [(&str, TriggerRule); 12] = [
        ("all_success", TriggerRule::AllSuccess),
        ("all_done", TriggerRule::AllDone),
        ("one_success", TriggerRule::OneSuccess),
        ("one_failed", TriggerRule::OneFailed),
        ("all_failed", TriggerRule::AllFailed),
        ("none_failed", TriggerRule::NoneFailed),
        ("none_failed_min_one_success", TriggerRule::NoneFailedMinOneSuccess),
        ("always", TriggerRule::Always),
        ("one_done", TriggerRule::OneDone),
        ("none_skipped", TriggerRule::NoneSkipped),
        ("all_skipped", TriggerRule::AllSkipped),
        ("all_done_min_one_success", TriggerRule::AllDoneMinOneSuccess),
    ];
    reader.one_of(item, &RULES, "trigger rule")
}
