//! Reads a template file.

use std::collections::BTreeMap;

use quorate_expression::{Zone, is_template};
use quorate_model::DurationMs;
use quorate_model::workflow::validate::PERIOD_MIN;
use quorate_model::workflow::{ParamKind, Rules};
use serde_json::Value as Json;

use super::call::{Builtin, Call, Hooks, Input, Presence};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::{Node, Value};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::template::Role;
use crate::usage::{Subject, Usage};
use crate::{name, params, stray_syntax};

/// The value of `kind` that marks a file as a template.
pub(crate) const KIND: &str = "template";

/// Maximum number of inputs, and of outputs.
pub(super) const DECLARED_MAX: usize = 64;

/// Maximum length of an input's name.
const NAME_BYTES_MAX: usize = 64;

const POLL_DEFAULT: DurationMs = DurationMs(10_000);

const SUBMIT_TIMEOUT_DEFAULT: DurationMs = DurationMs(600_000);

pub(crate) static TEMPLATE: Schema = Schema {
    what: "a template",
    pointer: "",
    rules: shape!({
        "$id": "urn:quorate:template:1", "title": "Quorate task template", "required": ["kind"],
        "oneOf": [{"required": ["run"]}, {"required": ["hooks"]}, {"required": ["builtin"]}],
    }),
    keys: keys! {
        /// Marks the file as a template.
        "kind": {"const": "template"},
        /// Human-readable description.
        "description": {"type": "string"},
        /// Inputs that a task sets in `with`. A script reads `day` as `$INPUT_DAY`.
        "inputs" | "params" | "parameters": {
            "type": "object", "maxProperties": 64,
            "propertyNames": {"pattern": "^[a-z][a-z0-9_]{0,63}$"},
            "additionalProperties": {"$ref": "#/$defs/input"},
        },
        /// Optional inputs of which a task must set exactly one.
        "one_of": {"type": "array", "items": {"type": "string"}, "minItems": 2},
        /// Names and descriptions of the outputs. Other tasks can read only these.
        "outputs": {
            "type": "object", "maxProperties": 64,
            "additionalProperties": {"type": ["string", "null"]},
        },
        /// Interpreter for the script or the hooks, as for a task's `run`.
        "shell": {"type": ["string", "array"], "items": {"type": "string"}, "default": "bash"},
        /// Script to run. It cannot contain expressions.
        "run": {"type": "string", "minLength": 1},
        "hooks": {"$ref": "#/$defs/hooks"},
        /// Program inside Quorate that runs in place of a script.
        "builtin": {"const": "email"},
    },
    later: &[],
    hints: &[
        ("name", "a template is named after its file"),
        ("tasks", "a template is one task; call a workflow with `workflow` instead"),
        ("env", "set `env` on the task that uses the template"),
        ("find", "put `find` under `hooks`"),
        ("submit", "put `submit` under `hooks`"),
        ("follow", "put `follow` under `hooks`"),
        ("cancel", "put `cancel` under `hooks`"),
    ],
};

pub(crate) static HOOKS: Schema = Schema {
    what: "`hooks`",
    pointer: "/$defs/hooks",
    rules: shape! {
        /// Scripts that manage a job on another engine.
        {"required": ["follow", "cancel"], "oneOf": [{"required": ["find", "submit"]}, {"required": ["client"]}]}
    },
    keys: keys! {
        /// Longest pause between two runs of `follow`.
        "poll": {"type": "string", "default": "10s"},
        /// How long `submit` may run.
        "submit_timeout": {"type": "string", "default": "10m"},
        /// The engine never runs two jobs of one name, so `submit` may be repeated when `find` sees
        /// no job.
        "unique_names": {"type": "boolean", "default": false},
        /// Code that goes in front of each hook.
        "common": {"type": "string", "minLength": 1},
        /// Prints `::job found ID` or `::job absent`.
        "find": {"type": "string", "minLength": 1},
        /// Creates the job. Prints `::job submitted ID` or `::job refused REASON`.
        "submit": {"type": "string", "minLength": 1},
        /// Runs a program that starts jobs, in place of `find` and `submit`. Adds a line `ID [LINK]`
        /// to the file `$QUORATE_JOBS` for each job.
        "client": {"type": "string", "minLength": 1},
        /// Prints `::job running`, `::job succeeded`, `::job failed` or `::job gone`.
        "follow": {"type": "string", "minLength": 1},
        /// Asks the engine to stop the job.
        "cancel": {"type": "string", "minLength": 1},
    },
    later: &[],
    hints: &[],
};

/// A valid template file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    /// The template's description.
    pub description: String,
    /// Warnings and notes, in source order.
    pub warnings: Vec<Diagnostic>,
    /// A call whose values are the defaults.
    pub(crate) call: Call,
    /// The description of each input that has one.
    pub(super) about: BTreeMap<String, String>,
}

impl Template {
    /// Whether its tasks are remote jobs.
    #[must_use]
    pub fn has_hooks(&self) -> bool {
        self.call.hooks.is_some()
    }

    /// The number of its inputs.
    #[must_use]
    pub fn input_count(&self) -> usize {
        self.call.inputs.len()
    }
}

/// Parses a template file.
///
/// # Errors
///
/// Returns all errors, warnings and notes in source order if there is at least one error.
pub fn read_template(text: &str) -> Result<Template, Vec<Diagnostic>> {
    let root = stray_syntax::read(text)?;
    let mut reader = Reader::new(text);
    let template = read(&mut reader, &root).filter(|_| !reader.report.has_errors());
    let found = reader.report.finish();
    match template {
        Some(template) => Ok(Template { warnings: found, ..template }),
        None => Err(stray_syntax::explain(text, found)),
    }
}

/// Reads a whole file. The result is only meaningful if no error was reported.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, root: &'n Node<'n>) -> Option<Template> {
    let path = Path::Root;
    let fields = reader.fields(root, &path, &TEMPLATE)?;
    let help = "add `kind: template` at the top, so that `apply` does not take it for a workflow";
    if let Some(item) = reader.need(&fields, "kind", help) {
        reader.one_of(item, &[(KIND, ())], "value for `kind`");
    }
    let description = fields.get("description").and_then(|item| reader.text(item));
    let (description, about) = (description.unwrap_or("").to_owned(), BTreeMap::new());
    let mut template = Template { description, warnings: Vec::new(), call: Call::default(), about };
    if let Some(item) = fields.get("inputs") {
        inputs(reader, item, &mut template);
    }
    let call = &mut template.call;
    if let Some(item) = fields.get("one_of") {
        call.one_of = one_of(reader, item, &call.inputs);
    }
    call.outputs = fields.get("outputs").map(|item| outputs(reader, item));
    if let Some(item) = fields.get("shell") {
        reader.one_or_more(item, "a program or a list of arguments", |reader, word| {
            reader.fixed(word);
        });
        if !reader.report.has_errors() {
            call.shell = reader.shell(item, Role::WorkflowEnv);
        }
    }
    action(reader, &fields, call);
    Some(template)
}

/// Reads `run`, `hooks` or `builtin`.
fn action<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>, call: &mut Call) {
    if let Some(item) = fields.get("builtin") {
        call.builtin =
            reader.one_of(item, &[("email", Some(Builtin::Email))], "value for `builtin`");
        if let Some(key) = ["run", "hooks", "shell"].into_iter().find(|key| fields.has(key)) {
            let message = format!("`builtin` and `{key}` cannot be used together");
            reader.bad_value(item, Code::Conflict, message);
        }
        return;
    }
    match (fields.get("run"), fields.get("hooks")) {
        (Some(run), Some(_)) => {
            let message = "`run` and `hooks` cannot be used together".to_owned();
            let help = "with hooks, `submit` starts the job; remove `run`";
            let place = run.key.map_or(run.node.place, |key| key.place);
            reader.report.error_with_help(Code::Conflict, place, &run.path, message, help);
        }
        (None, Some(item)) => call.hooks = hooks(reader, item),
        (_, None) => {
            let help = "add a script, or `hooks` for a job on another engine";
            let Some(item) = reader.need(fields, "run", help) else { return };
            let run = script(reader, item);
            if call.shell.is_null() {
                reader.check_first_line(item, &run);
            }
            call.run = Some(run);
        }
    }
}

fn script<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> String {
    let Some(text) = reader.text(item) else { return String::new() };
    let label = item.path.label();
    if text.trim().is_empty() {
        reader.bad_value(item, Code::BadValue, format!("`{label}` is empty"));
    } else if is_template(text) {
        let message = format!("`{label}` cannot contain expressions, which could run as code");
        let help = "read the input `day` from the environment, as \"$INPUT_DAY\"";
        let mut place = item.node.place;
        place.span = reader.report.locate(place, if text.contains("${{") { "${{" } else { "${%" });
        reader.report.error_with_help(Code::ScriptInjection, place, &item.path, message, help);
    }
    text.to_owned()
}

fn hooks<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Hooks> {
    let fields = reader.fields(item.node, &item.path, &HOOKS)?;
    let help = "a remote job needs all four hooks: find, submit, follow and cancel";
    let client = fields.get("client").map(|item| script(reader, item));
    let [find, submit, follow, cancel] = ["find", "submit", "follow", "cancel"].map(|key| {
        if client.is_some() && matches!(key, "find" | "submit") {
            if let Some(item) = fields.get(key) {
                reader.bad_value(
                    item,
                    Code::Conflict,
                    format!("`client` replaces `{key}`; remove one"),
                );
            }
            return String::new();
        }
        reader.need(&fields, key, help).map(|item| script(reader, item)).unwrap_or_default()
    });
    let poll = fields.get("poll").and_then(|item| {
        let poll = reader.duration(item)?;
        if poll < PERIOD_MIN {
            reader.bad_value(item, Code::Limit, "`poll` must be at least one second".to_owned());
        }
        Some(poll)
    });
    let submit_timeout = fields.get("submit_timeout").and_then(|item| reader.timeout(item));
    Some(Hooks {
        common: fields.get("common").map(|item| script(reader, item)).unwrap_or_default(),
        find,
        submit,
        follow,
        cancel,
        client,
        poll_ms: poll.unwrap_or(POLL_DEFAULT).0,
        submit_timeout_ms: submit_timeout.unwrap_or(SUBMIT_TIMEOUT_DEFAULT).0,
        unique_names: fields.get("unique_names").is_some_and(|item| reader.flag(item)),
    })
}

fn inputs<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, template: &mut Template) {
    let what = "a mapping of names to declarations";
    for (key, node) in reader.entries_up_to(DECLARED_MAX, item, what) {
        let (name, path) = (key.text.as_ref(), Path::Key(&item.path, &key.text));
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        let is_valid = name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(is_allowed)
            && name.len() <= NAME_BYTES_MAX;
        if !is_valid {
            let message = format!("{name:?} is not a valid input name");
            let help = format!(
                "use up to {NAME_BYTES_MAX} lower-case letters, digits and '_', starting with a \
                 letter"
            );
            reader.report.error_with_help(Code::BadName, key.place, &path, message, help);
        }
        if matches!(node.value, Value::Map(_)) {
            declaration(reader, name, Item { node, key: Some(key), path }, template);
        } else {
            let message = format!("input `{name}` must be a mapping with a `type`");
            let help = format!("use `{name}: {{type: string}}`, with a `default` if it has one");
            reader.report.error_with_help(Code::WrongType, key.place, &path, message, help);
        }
    }
}

/// Reads `day: {type: date}`. The keys are those of a workflow's parameter.
fn declaration<'n>(reader: &mut Reader<'n>, name: &str, item: Item<'n, '_>, into: &mut Template) {
    let Some(fields) = reader.fields(item.node, &item.path, &params::PARAM) else { return };
    let Some(typed) = reader.need(&fields, "type", "for example, add `type: string`") else {
        return;
    };
    let Some(kind) = params::kind(reader, typed, &fields) else { return };
    if kind == ParamKind::Secret {
        let message = "an input cannot have the type secret".to_owned();
        let help = "use `type: string`, and pass `${{ secrets.NAME }}` in `with`";
        reader.report.error_with_help(Code::BadValue, typed.node.place, &typed.path, message, help);
        return;
    }
    let is_required = fields.get("required").map(|item| reader.flag(item));
    let presence = match (fields.get("default"), is_required) {
        (Some(default), Some(true)) => {
            let message = "`required` and `default` cannot be used together".to_owned();
            reader.bad_value(default, Code::Conflict, message);
            Presence::Defaulted
        }
        (Some(_), Some(false) | None) => Presence::Defaulted,
        (None, Some(false)) => Presence::Optional,
        (None, Some(true) | None) => Presence::Required,
    };
    let subject = Subject::Known(Usage::Declared);
    let rules = params::rules(reader, &fields, kind, &Zone::default(), subject);
    let input = Input { kind, presence, rules: (rules != Rules::default()).then_some(rules) };
    if let Some(item) = fields.get("default")
        && let Some(default) = default(reader, item, &input)
    {
        into.call.with.insert(name.to_owned(), default);
    }
    if let Some(text) = fields.get("description").and_then(|item| reader.text(item)) {
        into.about.insert(name.to_owned(), text.trim().to_owned());
    }
    into.call.inputs.insert(name.to_owned(), input);
}

fn default<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, input: &Input) -> Option<Json> {
    let value = super::value(reader, item, None)?;
    if super::has_expression(&value) {
        let message = "the default of an input cannot contain expressions".to_owned();
        let help = "pass the value in `with`, where expressions are allowed";
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    } else if let Err(rule) = input.check(&value) {
        reader.bad_value(item, Code::BadValue, format!("the default {rule}"));
    }
    Some(value)
}

fn one_of<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    inputs: &BTreeMap<String, Input>,
) -> Vec<String> {
    let mut names = Vec::new();
    reader.one_or_more(item, "a list of input names", |reader, item| {
        let Some(name) = reader.text(item) else { return };
        let message = match inputs.get(name).map(|input| input.presence) {
            _ if names.iter().any(|listed| listed == name) => format!("`{name}` is listed twice"),
            Some(Presence::Optional) => return names.push(name.to_owned()),
            Some(Presence::Required | Presence::Defaulted) => {
                format!("`{name}` is in `one_of`, so it needs `required: false` and no default")
            }
            None => format!("`{name}` is not declared under `inputs`"),
        };
        reader.bad_value(item, Code::Conflict, message);
    });
    if names.len() < 2 && !reader.report.has_errors() {
        reader.bad_value(item, Code::BadValue, "`one_of` needs at least two inputs".to_owned());
    }
    names
}

fn outputs<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<String> {
    let mut names = Vec::new();
    let what = "a mapping of names to descriptions";
    for (key, node) in reader.entries_up_to(DECLARED_MAX, item, what) {
        let path = Path::Key(&item.path, &key.text);
        let name = reader.name(name::any(&key.text), key.place, &path);
        if !matches!(node.value, Value::Scalar(_)) {
            reader.wrong_type(Item { node, key: Some(key), path }, "a description");
        }
        names.extend(name.map(|name| name.to_string()));
    }
    names
}
