//! The `triggers` key: events that start runs.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::syntax::{self, Kind};
use quorate_model::format::Since;
use quorate_model::workflow::validate::{CONDITION_BYTES_MAX, PERIOD_MIN, TRIGGERS_MAX};
use quorate_model::workflow::{EventSource, ExpectedResult, Param, TERMS_MAX, TriggerDefinition};
use quorate_model::{DurationMs, Json, MAIN, Name};
use serde_json::{Map, Value as Tree};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::event::Event;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::{condition, name, sensor, wait};

/// The default poll interval of a file trigger.
const POLL_DEFAULT: DurationMs = DurationMs(30_000);

/// The only name available in a trigger's templates.
const EVENT: &str = "event";

pub(crate) static TRIGGER: Schema = Schema {
    what: "a trigger",
    pointer: "/$defs/trigger",
    rules: shape!({
        "oneOf": [
            {"required": ["webhook"]}, {"required": ["workflow"]}, {"required": ["all"]},
            {"required": ["file"]}, {"required": ["asset"]},
        ],
    }),
    keys: keys! {
        /// Name of the trigger, unique within the workflow. Defaults to `main` for the first
        /// trigger.
        "name": {"$ref": "#/$defs/name"},
        /// Name of the secret that webhook requests are signed with. Send requests to
        /// /v1/workflows/WORKFLOW/triggers/NAME.
        "webhook" | "secret": {
            "type": "string", "pattern": "^(?!QUORATE_|LD_)[A-Za-z_][A-Za-z0-9_]{0,127}$",
            "examples": ["ORDERS_HOOK"],
        },
        /// Upstream workflow. Each of its runs that reaches `state` starts a run.
        "workflow": {"$ref": "#/$defs/workflow_name"},
        /// Upstream asset. Each success of the task that has it in `outlets` starts a run for that date.
        "asset": {"$ref": "#/$defs/asset", "examples": ["orders"]},
        /// Task of the upstream workflow. Its success starts a run, whatever the other tasks do.
        "task": {"$ref": "#/$defs/name"},
        "state": {"$ref": "#/$defs/term/properties/state"},
        /// Upstream workflows. One run starts for each date on which all of them have succeeded.
        "all": {
            "type": "array", "items": {"$ref": "#/$defs/workflow_name"}, "minItems": 1,
            "maxItems": 100, "examples": [["sales", "rates"]],
        },
        /// The logical dates of the workflows in `all` that belong together.
        "logical_time": {"enum": ["same_day", "same_hour", "same"], "default": "same_day"},
        /// File to watch for on a server's machine or in a bucket: a path, or a pattern with `*`.
        "file" | "path": {
            "anyOf": [
                {"$ref": "#/$defs/arrival/properties/path", "not": {"pattern": "^s3://"}},
                {"$ref": "#/$defs/arrival"},
            ],
        },
        /// How often to check for the file.
        "poll" | "interval": {"$ref": "#/$defs/timeout", "default": "30s"},
        /// Condition on `event`. An event for which it is false starts no run.
        "when" | "if" | "filter" | "condition" [Condition]: {
            "type": "string", "maxLength": 16384,
            "examples": ["event.headers['x-github-event'] == 'push'"],
        },
        /// Parameters for the triggered runs. Strings can be templates over `event`.
        "params" [FreeForm]: {
            "type": "object", "propertyNames": {"$ref": "#/$defs/name"},
            "examples": [{"order": "${{ event.body.id }}"}],
        },
    },
    later: &[],
    hints: &[("cron", "put `cron` under `schedule`"), ("schedule", "put it next to `triggers`")],
};

/// Reads `triggers`: one trigger or a list.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    params: &BTreeMap<Name, Param>,
) -> Vec<TriggerDefinition> {
    let mut triggers: Vec<TriggerDefinition> = Vec::new();
    let Value::List(nodes) = &item.node.value else {
        triggers.extend(one(reader, item, 0, params));
        return triggers;
    };
    if nodes.len() > TRIGGERS_MAX {
        let message = format!("too many triggers ({}); the limit is {TRIGGERS_MAX}", nodes.len());
        reader.bad_value(item, Code::Limit, message);
        return triggers;
    }
    for (index, node) in nodes.iter().enumerate() {
        let item = Item { node, key: None, path: Path::Index(&item.path, index) };
        let Some(trigger) = one(reader, item, index, params) else { continue };
        if triggers.iter().any(|other| other.name == trigger.name) {
            let message = format!("duplicate trigger name {}", trigger.name);
            reader.report.error(Code::BadName, node.place, &item.path, message);
        }
        triggers.push(trigger);
    }
    triggers
}

fn one<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    declared: &BTreeMap<Name, Param>,
) -> Option<TriggerDefinition> {
    let fields = reader.fields(item.node, &item.path, &TRIGGER)?;
    let number = if index == 0 { MAIN.to_owned() } else { (index + 1).to_string() };
    let mut name: Name = number.parse().ok()?;
    if let Some(item) = fields.get("name") {
        let text = reader.fixed(item)?;
        name = reader.name(name::any(text), item.node.place, &item.path)?;
    }
    let mut asset = Since(None);
    let (source, s3) = source(reader, item, &fields, &mut asset)?;
    let task = Since(fields.get("task").and_then(|item| task(reader, item, &source)));
    let mut scope = EventScope { source: &source, reads_headers: false };
    let when = fields.get("when").and_then(|item| when(reader, item, &mut scope));
    let params = fields.get("params").map(|item| params(reader, item, declared, &mut scope));
    let params = params.unwrap_or_default();
    let is_missing = |(name, param): &(&Name, &Param)| {
        param.default.is_none() && !params.contains_key(name.as_str())
    };
    for (missing, _) in declared.iter().filter(is_missing) {
        let message = format!("the trigger does not set required parameter `{missing}`");
        let help =
            format!("add `params: {{{missing}: \"${{{{ event... }}}}\"}}`, or set a default");
        let place = fields.place;
        reader.report.error_with_help(Code::MissingParam, place, &item.path, message, help);
    }
    let (when, reads_headers) = (Since(when), Since(scope.reads_headers));
    let ignores_overrides = Since(matches!(source, EventSource::Runs { .. }));
    let params = Json::new(&params.into());
    Some(TriggerDefinition {
        name,
        source,
        params,
        when,
        reads_headers,
        ignores_overrides,
        s3: Since(s3),
        task,
        asset,
    })
}

/// Reads `task`.
fn task<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, source: &EventSource) -> Option<Name> {
    if !matches!(source, EventSource::Runs { wanted: ExpectedResult::Succeeded, .. }) {
        let message = "`task` only applies to a `workflow` trigger on a success".to_owned();
        reader.bad_value(item, Code::Conflict, message);
        return None;
    }
    let text = reader.fixed(item)?;
    reader.name(name::any(text), item.node.place, &item.path)
}

/// The event that a trigger's templates can read.
struct EventScope<'s> {
    source: &'s EventSource,
    /// Whether a template has read `event.headers` so far.
    reads_headers: bool,
}

/// Reads `when`: a condition on the event, with or without `${{ }}` around it.
fn when<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    scope: &mut EventScope<'_>,
) -> Option<String> {
    let text = reader.text(item)?;
    if text.len() > CONDITION_BYTES_MAX {
        let bytes = text.len();
        let message = format!("the condition is {bytes} bytes; the limit is {CONDITION_BYTES_MAX}");
        reader.bad_value(item, Code::Limit, message);
        return None;
    }
    let problem = match syntax::Tree::of_condition(text) {
        Ok(tree) => check_headers(&tree, scope)
            .or_else(|| unknown_in_condition(text, &tree.names(), scope.source))
            .map(|(message, help)| (Code::UnknownReference, message, help)),
        Err(error) => {
            let mut hints = condition::hints(text);
            if hints.is_empty() {
                hints.push("for example: `event.body.ref == 'refs/heads/main'`".to_owned());
            }
            let message = format!("invalid condition: {}", error.reason);
            Some((Code::TemplateSyntax, message, hints.join("; ")))
        }
    };
    if let Some((code, message, help)) = problem {
        reader.report.error_with_help(code, item.node.place, &item.path, message, help);
    } else {
        crate::type_check::check_item(reader, item, text, true);
    }
    Some(text.to_owned())
}

/// Finds a name that the event of this source does not have. Returns a message and a hint.
fn unknown_in_condition(
    text: &str,
    names: &BTreeSet<String>,
    source: &EventSource,
) -> Option<(String, String)> {
    let fields: &[&str] = match source {
        EventSource::Webhook { .. } => &["id", "body", "headers"],
        EventSource::Runs { .. } => {
            &["run", "workflow", "version", "state", "logical_time", "params", "outputs"]
        }
        EventSource::AllRuns { .. } => &["logical_time", "runs"],
        EventSource::File { .. } => &["path", "size"],
    };
    let unknown = names.iter().find(|name| {
        let mut parts = name.split('.');
        parts.next() != Some(EVENT) || parts.next().is_some_and(|field| !fields.contains(&field))
    })?;
    let available = || format!("this trigger can read `event.{}`", fields.join("`, `event."));
    let help = condition::unquoted(text).next().map_or_else(available, condition::quote);
    Some((format!("`{unknown}` is not available in this trigger's condition"), help))
}

/// Notes whether an expression reads `event.headers`, and finds a header that can never be there.
/// Returns a message and a hint.
fn check_headers(tree: &syntax::Tree<'_>, scope: &mut EventScope<'_>) -> Option<(String, String)> {
    if !matches!(scope.source, EventSource::Webhook { .. }) {
        return None;
    }
    tree.nodes().find_map(|node| {
        let is_subtracted = node.kind == Kind::Minus && node.operands.len() == 2;
        let path = if is_subtracted { &node.operands[0] } else { node }.path()?;
        let [EVENT, "headers", ref rest @ ..] = path.names()[..] else { return None };
        scope.reads_headers = true;
        let header = *rest.first()?;
        if is_subtracted && !path.text.ends_with(']') {
            let message = "a header name with `-` cannot follow a dot".to_owned();
            return Some((message, "write `event.headers['x-github-event']`".to_owned()));
        }
        let lower = header.to_ascii_lowercase();
        if !Event::shows_header(&lower) {
            let message = format!("header {header} is not available: it may hold a credential");
            return Some((message, "send the value in the body or in another header".to_owned()));
        }
        let message = "the names in `event.headers` are in lower case".to_owned();
        (lower != header).then(|| (message, format!("write `event.headers['{lower}']`")))
    })
}

/// Reads the source of the events, and the S3 settings of a `file`.
fn source<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
    asset: &mut Since<6, Option<String>>,
) -> Option<(EventSource, Option<Json>)> {
    let mut s3 = None;
    let declared = ["webhook", "workflow", "file", "all", "asset"].map(|key| fields.get(key));
    let source = match declared {
        [Some(item), None, None, None, None] => {
            let text = reader.fixed(item)?;
            let secret = name::variable(text).and_then(|()| name::any(text));
            EventSource::Webhook { secret: reader.name(secret, item.node.place, &item.path)? }
        }
        [None, Some(item), None, None, None] | [None, None, None, None, Some(item)] => {
            let workflow;
            (*asset, workflow) = wait::upstream(reader, item, fields)?;
            let wanted = fields.get("state").map(|item| wait::state(reader, item));
            EventSource::Runs { workflow, wanted: wanted.unwrap_or_default() }
        }
        [None, None, Some(item), None, None] => {
            let every = fields.get("poll").map_or(Some(POLL_DEFAULT), |item| reader.duration(item));
            let file = sensor::arrival(reader, item, None)?;
            s3 = file.s3.as_ref().map(Json::new);
            // In a stored trigger, zero selects the default.
            let unchanged_for =
                file.unchanged_for.map_or(DurationMs(0), |time| time.max(DurationMs(1)));
            let path = file.path.to_owned();
            EventSource::File { path, unchanged_for, every: every?.max(PERIOD_MIN) }
        }
        [None, None, None, Some(item), None] => all(reader, item, fields)?,
        _ if fields.is_rejected => return None,
        _ => {
            let message = "a trigger needs one of `webhook`, `workflow`, `asset`, `all` and `file`"
                .to_owned();
            let help = "for example, `workflow: etl` starts a run after each successful run of etl";
            let place = fields.place;
            reader.report.error_with_help(Code::MissingKey, place, &item.path, message, help);
            return None;
        }
    };
    let is_file_trigger = matches!(source, EventSource::File { .. });
    for (key, fits, of) in [
        ("state", fields.has("workflow"), "a `workflow`"),
        ("task", asset.is_none(), "a `workflow`"),
        ("poll", is_file_trigger, "a `file`"),
        ("logical_time", fields.has("all"), "an `all`"),
    ] {
        if let Some(item) = fields.get(key).filter(|_| !fits) {
            let message = format!("`{key}` only applies to {of} trigger");
            reader.bad_value(item, Code::Conflict, message);
        }
    }
    Some((source, s3))
}

/// Reads `all` and its `logical_time`.
fn all<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
) -> Option<EventSource> {
    let nodes = reader.list(item, "a list of workflow names")?;
    if !(1..=TERMS_MAX).contains(&nodes.len()) {
        let message = format!("`all` needs 1 to {TERMS_MAX} workflows, not {}", nodes.len());
        reader.bad_value(item, Code::Limit, message);
        return None;
    }
    let mut workflows = BTreeSet::new();
    for (at, node) in nodes.iter().enumerate() {
        let one = Item { node, key: None, path: Path::Index(&item.path, at) };
        let text = reader.fixed(one)?;
        if !workflows.insert(reader.name(name::used_workflow(text), node.place, &one.path)?) {
            reader.bad_value(one, Code::Conflict, format!("`all` names {text} twice; remove one"));
        }
    }
    let windows = ["same_day", "same_hour", "same"].map(|window| (window, window));
    let window = fields.get("logical_time").map(|item| reader.one_of(item, &windows, "period"));
    let window = window.unwrap_or("same_day").to_owned();
    Some(EventSource::AllRuns { workflows: workflows.into_iter().collect(), window })
}

/// Reads the parameters for triggered runs. Template results are later coerced to the declared
/// types.
fn params<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    declared: &BTreeMap<Name, Param>,
    scope: &mut EventScope<'_>,
) -> Map<String, Tree> {
    let mut given = Map::new();
    let entries = reader.entries(item, "a mapping of parameters to values").unwrap_or_default();
    for (key, node) in entries {
        let path = Path::Key(&item.path, &key.text);
        let at = Item { node, key: Some(key), path };
        // These templates refer to the event, so exclude them from the checks against the run's
        // scope.
        let others = reader.templates.len();
        let value = reader.json(at);
        reader.templates.truncate(others);
        let Some(value) = value else { continue };
        if !declared.contains_key(key.text.as_ref()) {
            let near = name::nearest(&key.text, declared.keys().map(Name::as_str));
            let help = match near {
                Some(near) => format!("did you mean `{near}`?"),
                None => "declare it under `params` at the top of the file".to_owned(),
            };
            let message = format!("the workflow has no parameter `{}`", key.text);
            reader.report.error_with_help(Code::UnknownParam, key.place, &path, message, help);
        }
        check_templates(reader, at, &value, scope);
        given.insert(key.text.clone().into_owned(), value);
    }
    given
}

/// Reports template references to anything but the event.
fn check_templates(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    value: &Tree,
    scope: &mut EventScope<'_>,
) {
    let text = match value {
        Tree::String(text) => text,
        Tree::Array(items) => {
            return items.iter().for_each(|one| check_templates(reader, item, one, scope));
        }
        Tree::Object(fields) => {
            return fields.values().for_each(|one| check_templates(reader, item, one, scope));
        }
        Tree::Null | Tree::Bool(_) | Tree::Number(_) => return,
    };
    let tree = match syntax::Tree::of_template(text) {
        Ok(tree) => tree,
        Err(error) => {
            let message = format!("invalid template: {}", error.reason);
            reader.bad_value(item, Code::TemplateSyntax, message);
            return;
        }
    };
    crate::type_check::check_item(reader, item, text, false);
    if let Some((message, help)) = check_headers(&tree, scope) {
        let place = item.node.place;
        reader.report.error_with_help(Code::UnknownReference, place, &item.path, message, help);
        return;
    }
    let unknown = tree.paths().find(|path| path.names[0] != EVENT).map(|path| path.text);
    if let Some(unknown) = unknown {
        let message =
            format!("`{unknown}` is not available here, because the run has not started yet");
        let help = "only `event` is available; for other values, use a template as the \
             parameter's default";
        let place = item.node.place;
        reader.report.error_with_help(Code::UnknownReference, place, &item.path, message, help);
    }
}
