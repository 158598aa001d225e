//! The `wait` key: a task that waits for a time, another run or a sensor.
//!
//! A single sensor compiles to a task of its kind that is repeated until it succeeds. A sensor
//! inside `all` or `any` compiles to a term of the wait condition.

use quorate_expression::{WINDOWS, Window, Zone};
use quorate_model::format::Since;
use quorate_model::workflow::{
    Action, DecidedBy, Dependency, ExpectedResult, KindFacts, Node, OnWaitTimeout, Poll, TERMS_MAX,
    TaskDefinition, Term, Wait,
};
use quorate_model::{DurationMs, Name};

use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::sensor::{self, SENSORS_MAX};
use crate::table::{Schema, Tag, keys, shape};
use crate::task::Draft;
use crate::task_keys::TASK;
use crate::template::Role;
use crate::{duration, name};

/// Default timeout for a condition that may never hold.
pub(crate) const TIMEOUT_DEFAULT: DurationMs = DurationMs(7 * 24 * 3_600_000);

/// A sample time in the middle of a week and of a month, as Unix milliseconds.
const SAMPLE_TIME: u64 = 1_795_005_000_000;

/// The values of `require`, each with `every_time` and `decided_by` of its dependency.
const REQUIRED: [(&str, (bool, DecidedBy)); 4] = [
    ("every", (true, DecidedBy::Date)),
    ("latest", (false, DecidedBy::Date)),
    ("latest_run", (false, DecidedBy::LastRun)),
    ("latest_task", (false, DecidedBy::LastRunOfTask)),
];

pub(crate) static WAIT: Schema = Schema {
    what: "`wait`",
    pointer: "/$defs/wait",
    rules: shape! {
        /// The condition that a wait task waits for.
        {"oneOf": KINDS.map(|key| serde_json::json!({"required": [key]}))}
    },
    keys: keys! {
        ..TERM.shared(|_| true),
        /// Poll interval for `file`, `http` or `sql`. At least one second.
        "poll" | "interval" | "poke_interval": {"$ref": "#/$defs/timeout", "default": "1m"},
        /// Maximum time for one poll. A poll that takes longer is cancelled, and repeated.
        "poll_timeout": {"$ref": "#/$defs/timeout", "default": "1m"},
        /// Maximum time to wait. Defaults to one week if the condition might never be met.
        "timeout": {"$ref": "#/$defs/timeout"},
        /// Whether the task fails or is skipped on timeout. With `continue_on_failure: true`,
        /// downstream tasks still run.
        "on_timeout": {"enum": ["fail", "skip"], "default": "fail"},
        /// Whether the task fails as soon as an awaited run fails, or keeps waiting for that run to
        /// be retried.
        "on_failure": {"enum": ["fail", "wait"], "default": "fail"},
    },
    later: &[],
    hints: &[("params", "a `wait` does not take parameters")],
};

pub(crate) static TERM: Schema = Schema {
    what: "a `wait` condition",
    pointer: "/$defs/term",
    rules: shape!({
        "oneOf": KINDS.map(|key| serde_json::json!({"required": [key]})),
        "$defs": {
            "terms": {
                "type": "array",
                "items": {
                    "anyOf": [
                        {"$ref": "#/$defs/duration"}, {"$ref": "#/$defs/moment"},
                        {"$ref": "#/$defs/term"},
                    ],
                },
                "minItems": 1, "maxItems": 100,
            },
            "moment": {
                "type": "string",
                "pattern": "^([0-9]{2}:[0-9]{2}(:[0-9]{2})?|[0-9]{4}-[0-9]{2}-[0-9]{2}([T ].*)?|.*\\$\\{\\{.*)$",
                "examples": ["06:00", "2026-11-20T09:30"],
            },
        },
    }),
    keys: keys! {
        /// Duration to wait, counted from when the task's dependencies are met.
        "for" | "duration": {"$ref": "#/$defs/duration"},
        /// A time of day on the run's logical date, or a timestamp. Can be a template.
        "until": {"$ref": "#/$defs/moment"},
        /// Upstream workflow. The task waits until its runs reach `state`.
        "workflow" | "external_dag_id": {"$ref": "#/$defs/workflow_name"},
        /// Upstream asset. The task waits for the task that has it in `outlets`.
        "asset": {"$ref": "#/$defs/asset", "examples": ["orders"]},
        /// Wait only for this task of the upstream workflow.
        "task" | "external_task_id": {
            "type": "string", "pattern": "^[A-Za-z0-9_ª-ￜ][A-Za-z0-9._ª-ￜ-]{0,127}$",
        },
        /// Logical dates of the upstream runs, relative to this run's logical date. Every scheduled
        /// time in the period is required.
        "logical_time": {
            "type": "string",
            "pattern": "^(same|same_hour|last_hour|last_([1-9][0-9]?|1[0-5][0-9]|16[0-8])_hours|same_day|today|last_day|yesterday|last_([1-9]|[1-5][0-9]|6[0-2])_days|(this|last)_(week|month)|last_(mon|tues|wednes|thurs|fri|satur|sun)day|(this|last)_month_(begin|end))$",
            "default": "same_day", "examples": ["same", "same_day", "last_3_hours", "last_month"],
        },
        /// Whether the period needs `every` scheduled time, or only the `latest` run of each hour
        /// or day. With `latest_run`, the run that ended last decides alone. `latest_task` also
        /// ignores the runs that did not reach `task`.
        "require": {"enum": ["every", "latest", "latest_run", "latest_task"]},
        /// State that the upstream runs must reach.
        "state": {"enum": ["succeeded", "failed", "ended"], "default": "succeeded"},
        /// True when all of these conditions are met.
        "all" | "and": {"$ref": "#/$defs/terms"},
        /// True when any of these conditions is met.
        "any" | "or": {"$ref": "#/$defs/terms"},
        /// File that a worker polls for: an absolute path, or a pattern with `*`. `runs_on` selects
        /// the worker. Outputs `path`, `size` and `count`.
        "file" | "path": {
            "anyOf": [
                {"$ref": "#/$defs/arrival/properties/path", "not": {"pattern": "^s3://"}},
                {"$ref": "#/$defs/arrival"},
            ],
        },
        /// HTTP request to repeat until the response meets `expect`. By default, any status from
        /// 200 to 299 does.
        "http" | "url": {
            "anyOf": [{"$ref": "#/$defs/http/properties/url"}, {"$ref": "#/$defs/http"}],
        },
        /// SQL query to repeat until it returns rows or meets `expect`.
        "sql": {"$ref": "#/$defs/sql"},
    },
    later: &[],
    hints: &[(
        "timeout",
        "set `timeout` next to the outermost `all` or `any`; it covers the whole wait",
    )],
};

/// The mutually exclusive condition keys, in lookup order.
const KINDS: [&str; 9] = ["for", "until", "workflow", "asset", "all", "any", "file", "http", "sql"];

/// Reads the `deadline` of a task with this action key, if it is a wait. At the top of the file,
/// `deadline` applies to the run.
pub(crate) fn deadline<'n>(
    reader: &mut Reader<'n>,
    task: &Fields<'n, '_>,
    key: &str,
    path: &Path<'_>,
) -> Option<DurationMs> {
    let item = task.get("deadline").filter(|_| key == "wait" && !matches!(path, Path::Root))?;
    reader.duration(item)
}

/// Reads a wait task: `wait: 10m`, `wait: 06:00` or a mapping. Also returns the polling settings if
/// the condition has a sensor.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    task: &Fields<'n, '_>,
    index: usize,
) -> (Action, Option<Poll>) {
    for key in TASK.tagged(Tag::NoWait) {
        if let Some(item) = task.get(key) {
            let message = format!("`{key}` does not apply to a `wait`");
            let help = "to limit how long the task waits, use `wait: {timeout: 3h, ...}`";
            let place = item.key.map_or(item.node.place, |key| key.place);
            reader.report.error_with_help(Code::Conflict, place, &item.path, message, help);
        }
    }
    let mut wait = Wait {
        condition: Vec::new(),
        timeout: None,
        on_timeout: OnWaitTimeout::default(),
        is_patient: false,
    };
    let Some(item) = task.get("wait") else { return (Action::Wait(wait), None) };
    if let Value::Scalar(_) = item.node.value {
        wait.condition.extend(time(reader, item, index).map(Node::Term));
        return (Action::Wait(wait), None);
    }
    let Some(fields) = reader.fields(item.node, &item.path, &WAIT) else {
        return (Action::Wait(wait), None);
    };
    let kind = kind_of(reader, item, &fields);
    wait.timeout = fields.get("timeout").and_then(|item| reader.timeout(item));
    if let Some(item) = fields.get("on_timeout") {
        const CHOICES: [(&str, OnWaitTimeout); 2] =
            [("fail", OnWaitTimeout::Fail), ("skip", OnWaitTimeout::Skip)];
        wait.on_timeout = reader.one_of(item, &CHOICES, "value for `on_timeout`");
    }
    let (outputs, every) = (task.get("outputs"), sensor::every(reader, fields.get("poll")));
    // A file that is there from the start must count before the timeout.
    let quiet =
        sensor::quiet_period(wait.timeout.map_or(every, |it| every.min(DurationMs(it.0 / 2))));
    let sensor_kind = kind.filter(|kind| KindFacts::of(kind).is_check);
    let action = match sensor_kind.and_then(|kind| Some((kind, fields.get(kind)?))) {
        Some((kind, found)) => {
            refuse(reader, &fields, "on_failure", "`workflow`");
            sensor::read(reader, found, outputs, (index, quiet), kind)
        }
        None => {
            condition(reader, item, &fields, kind, (index, quiet), &mut wait.condition);
            check(reader, item, &fields, &mut wait);
            if wait.sensor_count() == 0 {
                return (Action::Wait(wait), None);
            }
            if let Some(item) = outputs {
                let message =
                    "remove `outputs`: combined sensors output their results automatically";
                reader.bad_value(item, Code::Conflict, message.to_owned());
            }
            Action::Wait(wait.clone())
        }
    };
    let poll = Poll {
        every,
        timeout: wait.timeout.unwrap_or(TIMEOUT_DEFAULT),
        on_timeout: wait.on_timeout,
    };
    (action, Some(poll))
}

/// Reads `poll_timeout` of a task that polls.
pub(crate) fn poll_timeout<'n>(
    reader: &mut Reader<'n>,
    task: &Fields<'n, '_>,
) -> Option<DurationMs> {
    let item = task.get("wait")?;
    let Value::Map(entries) = &item.node.value else { return None };
    let (key, node) = entries.iter().find(|(key, _)| key.text == "poll_timeout")?;
    reader.timeout(Item {
        node,
        key: Some(key),
        path: crate::report::Path::Key(&item.path, "poll_timeout"),
    })
}

/// Checks the limits and reads the options that apply to the whole condition.
fn check<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
    wait: &mut Wait,
) {
    if wait.terms().count() > TERMS_MAX {
        let message = format!("too many wait conditions (limit {TERMS_MAX})");
        reader.bad_value(item, Code::Limit, message);
    }
    let sensor_count = wait.sensor_count();
    if sensor_count > SENSORS_MAX {
        let message = format!("too many sensors in one wait (limit {SENSORS_MAX})");
        reader.bad_value(item, Code::Limit, message);
    }
    let has_runs = wait.dependencies().next().is_some();
    if has_runs || sensor_count > 0 {
        wait.timeout.get_or_insert(TIMEOUT_DEFAULT);
    }
    if !has_runs {
        refuse(reader, fields, "on_failure", "`workflow`");
        return;
    }
    const CHOICES: [(&str, bool); 2] = [("fail", false), ("wait", true)];
    let on_failure = fields.get("on_failure");
    wait.is_patient =
        on_failure.is_some_and(|item| reader.one_of(item, &CHOICES, "value for `on_failure`"));
}

/// Returns the key that selects the condition. Exactly one is required.
fn kind_of(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    fields: &Fields<'_, '_>,
) -> Option<&'static str> {
    let mut found = KINDS.into_iter().filter(|key| fields.get(key).is_some());
    let (first, second) = (found.next(), found.next());
    let (place, path) = (fields.place, &item.path);
    if let (Some(first), Some(second)) = (first, second) {
        let message = format!("`{first}` and `{second}` cannot be used together");
        let help = "to wait for both, use `all: [{...}, {...}]`; for either, use `any`";
        reader.report.error_with_help(Code::Conflict, place, path, message, help);
    }
    if first.is_none() && !fields.is_rejected {
        let message = "the wait has no condition".to_owned();
        let help = format!("add one of: {}", KINDS.join(", "));
        reader.report.error_with_help(Code::MissingKey, place, path, message, help);
    }
    if first != Some("workflow") {
        refuse(reader, fields, "task", "`workflow`");
    }
    if !matches!(first, Some("workflow" | "asset")) {
        for key in ["logical_time", "require", "state"] {
            refuse(reader, fields, key, "`workflow`");
        }
    }
    first
}

/// Rejects `key` if it is present, because it requires the missing key `of`.
fn refuse(reader: &mut Reader<'_>, fields: &Fields<'_, '_>, key: &str, of: &str) {
    if let Some(item) = fields.get(key) {
        let message = format!("`{key}` requires {of}");
        reader.bad_value(item, Code::Conflict, message);
    }
}

/// Appends a condition to `nodes` in postfix order.
fn condition<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
    kind: Option<&str>,
    (index, quiet): (usize, DurationMs),
    nodes: &mut Vec<Node>,
) {
    let Some((kind, found)) = kind.and_then(|kind| Some((kind, fields.get(kind)?))) else { return };
    match kind {
        "for" => {
            let span = reader.duration(found);
            nodes.extend(span.map(|span| Node::Term(Term::For(span))));
        }
        "until" => nodes.extend(until(reader, found, index).map(Node::Term)),
        "workflow" | "asset" => nodes.extend(runs(reader, found, fields).map(Node::Term)),
        _ if KindFacts::of(kind).is_check => {
            nodes.push(Node::Term(sensor::term(reader, found, (index, quiet), kind)));
        }
        _ => {
            let Some(parts) = reader.list(found, "a list of conditions") else { return };
            let mut count = 0;
            for (at, node) in parts.iter().enumerate() {
                let part = Item { node, key: None, path: Path::Index(&found.path, at) };
                let before = nodes.len();
                self::part(reader, part, (index, quiet), nodes);
                count += u32::from(nodes.len() > before);
            }
            if count == 0 {
                let message = format!("`{kind}` has no conditions");
                reader.bad_value(item, Code::BadValue, message);
                return;
            }
            nodes.push(if kind == "all" { Node::All(count) } else { Node::Any(count) });
        }
    }
}

fn part<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    (index, quiet): (usize, DurationMs),
    nodes: &mut Vec<Node>,
) {
    if let Value::Scalar(_) = item.node.value {
        nodes.extend(time(reader, item, index).map(Node::Term));
        return;
    }
    let Some(fields) = reader.fields(item.node, &item.path, &TERM) else { return };
    let kind = kind_of(reader, item, &fields);
    condition(reader, item, &fields, kind, (index, quiet), nodes);
}

/// Reads a duration such as `10m`, or a point in time.
fn time<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<Term> {
    match duration::parse(reader.text(item)?) {
        Ok(span) => Some(Term::For(span)),
        Err(_) => until(reader, item, index),
    }
}

fn until<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<Term> {
    let text = reader.text(item)?;
    reader.template(item, text, Role::Env(index));
    let zone = Zone::default();
    let is_time = || zone.time_of_day(text, 0).or_else(|| zone.unix_ms(text)).is_some();
    if !text.contains("${{") && !is_time() {
        let message = format!("{text:?} is not a duration or a time");
        let help = "use 10m, 06:00, 2026-11-20 or 2026-11-20T09:30";
        let place = item.node.place;
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        return None;
    }
    Some(Term::Until(text.to_owned()))
}

/// Reads a dependency on the runs of another workflow, or on one of their tasks.
fn runs<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, fields: &Fields<'n, '_>) -> Option<Term> {
    let (asset, workflow) = upstream(reader, item, fields)?;
    let mut task: Option<Name> = None;
    if let Some(item) = fields.get("task") {
        let text = reader.fixed(item)?;
        task = reader.name(name::task(text), item.node.place, &item.path);
    }
    let wanted = fields.get("state").map(|item| state(reader, item));
    let window = match fields.get("logical_time") {
        Some(item) => window(reader, item)?,
        None => "same_day",
    };
    let (wanted, window) = (wanted.unwrap_or_default(), window.to_owned());
    let (every_time, decided_by) = match fields.get("require") {
        Some(item) => reader.one_of(item, &REQUIRED, "value for `require`"),
        None => (true, DecidedBy::Date),
    };
    let (every_time, decided_by) = (Since(every_time), Since(decided_by));
    Some(Term::Runs(Dependency { workflow, task, wanted, window, every_time, decided_by, asset }))
}

/// Reads the `asset` or the `workflow` of a wait or a trigger.
pub(crate) fn upstream<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
) -> Option<(Since<6, Option<String>>, Name)> {
    if fields.has("asset") {
        let (asset, producer) = crate::assets::dated(reader, item)?;
        return Some((Since(Some(asset)), producer));
    }
    let text = reader.fixed(item)?;
    Some((Since(None), reader.name(name::used_workflow(text), item.node.place, &item.path)?))
}

/// Reads the state that the run or task must reach.
pub(crate) fn state<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> ExpectedResult {
    const STATES: [(&str, ExpectedResult); 3] = [
        ("succeeded", ExpectedResult::Succeeded),
        ("failed", ExpectedResult::Failed),
        ("ended", ExpectedResult::Ended),
    ];
    reader.one_of(item, &STATES, "state to wait for")
}

fn window<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<&'n str> {
    let text = reader.fixed(item)?;
    if Window::read(text).is_some() {
        return Some(text);
    }
    let canonical = to_snake_case(text);
    let known = Window::read(&canonical).map(|_| canonical.as_str());
    let help = match known.or_else(|| name::nearest(text, WINDOWS)) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("valid values: {}", WINDOWS.join(", ")),
    };
    let message = format!("unknown time window {text:?}");
    reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    None
}

/// Converts DolphinScheduler's `last3Hours` to `last_3_hours`.
fn to_snake_case(text: &str) -> String {
    let mut words = String::new();
    let mut before = '_';
    for next in text.chars() {
        let begins = next.is_ascii_uppercase() || next.is_ascii_digit() != before.is_ascii_digit();
        if begins && before != '_' && next != '_' {
            words.push('_');
        }
        words.push(next.to_ascii_lowercase());
        before = next;
    }
    words
}

/// Rejects a task that waits for its own run, which is the latest run of its own day.
pub(crate) fn check_own(
    reader: &mut Reader<'_>,
    workflow: &str,
    drafts: &[Draft<'_>],
    tasks: &[TaskDefinition],
) {
    let zone = Zone::default();
    let has_itself = |window: &str| {
        let intervals = Window::read(window).map(|window| window.stretches(SAMPLE_TIME, &zone));
        let mut intervals = intervals.into_iter().flatten();
        intervals.any(|(from, to)| (from..to).contains(&SAMPLE_TIME))
    };
    for (at, (draft, task)) in drafts.iter().zip(tasks).enumerate() {
        let Action::Wait(wait) = &task.action else { continue };
        let mut dependencies = wait.dependencies();
        let is_own = |of: &Dependency| {
            let is_whole = of.task.is_none() && of.asset.is_none();
            of.workflow.as_str() == workflow && is_whole && has_itself(&of.window)
        };
        if dependencies.any(is_own) {
            let message = format!("task `{}` waits for its own run", draft.id);
            let help =
                "select an earlier run (`logical_time: yesterday`), or use `needs` in one run";
            let found = Diagnostic::error(Code::Conflict, message);
            let found = found.at(draft.place.span, format!("/tasks/{at}/wait"));
            reader.report.add(found.with_help(help));
        }
    }
}
