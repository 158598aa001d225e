//! The compiled form of a `uses` task, and the checks of its inputs.
//!
//! A [`Call`] holds a copy of the template, so a stored workflow version keeps its meaning when the
//! project or the shipped templates change. It is stored as the task's parameters, so its fields
//! are a format. The compiler checks literal inputs, and the worker checks all of them again once
//! the leader has evaluated their expressions.

use std::collections::BTreeMap;

use quorate_expression::Zone;
use quorate_model::workflow::{ParamKind, Rules, WorkKind};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::spelling::plain;
use crate::value::{broken, kind_name, of_text};

/// The task kind of a template with a script.
pub const SCRIPT_KIND: &str = WorkKind::Uses.name();

/// The task kind of a template with hooks.
pub const HOOKS_KIND: &str = WorkKind::Hooks.name();

/// Maximum total size of a task's inputs. They are passed in the environment, where the items of a
/// list or map appear a second time.
const INPUTS_BYTES_MAX: usize = 96 * 1024;

/// Maximum number of items in a list or map input.
const ITEMS_MAX: usize = 256;

/// The longest value that an error message repeats.
const SHOWN_BYTES_MAX: usize = 80;

/// A template and the values of its inputs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Call {
    /// The value of `uses`.
    pub template: String,
    /// The declared inputs.
    pub inputs: BTreeMap<String, Input>,
    /// The inputs of which exactly one must be set. Empty if there is no such rule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub one_of: Vec<String>,
    /// The values, including defaults. A value is a string, a list or a map.
    pub with: Map<String, Value>,
    /// The names of the outputs, if the template declares them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outputs: Option<Vec<String>>,
    /// The interpreter, as for `run`. Null means bash.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub shell: Value,
    /// The script of a template without hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// The hooks, if the task is a remote job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hooks: Option<Hooks>,
    /// The part of Quorate that does the work, in place of a script.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub builtin: Option<Builtin>,
}

/// A program inside Quorate's executable that a template can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Builtin {
    /// Sends an email.
    Email,
}

impl Builtin {
    /// Reads the program from the parameters of a task.
    #[must_use]
    pub fn of(params: &Value) -> Option<Self> {
        Self::deserialize(params.get("builtin")?).ok()
    }

    /// The list inputs that also take one item without brackets.
    #[must_use]
    pub fn loose_lists(self) -> &'static [&'static str] {
        match self {
            Self::Email => &["to", "cc", "bcc", "reply_to", "attach", "columns", "numbers"],
        }
    }
}

/// The declaration of an input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Input {
    /// The type.
    #[serde(rename = "type")]
    pub kind: ParamKind,
    /// Whether a task must set it.
    pub presence: Presence,
    /// The constraints on its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Rules>,
}

/// Whether a task must set an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// It must be set, and must not be empty.
    Required,
    /// It has a default.
    Defaulted,
    /// It may be left out or empty.
    Optional,
}

/// The scripts that manage a remote job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hooks {
    /// Code that goes in front of each script.
    pub common: String,
    /// Looks for the job by its name.
    pub find: String,
    /// Creates the job.
    pub submit: String,
    /// Reports the job's state once.
    pub follow: String,
    /// Asks the engine to stop the job.
    pub cancel: String,
    /// The longest pause between two runs of `follow`, in milliseconds.
    pub poll_ms: u64,
    /// How long `submit` may run, in milliseconds.
    pub submit_timeout_ms: u64,
    /// Whether the engine never runs two jobs of one name, so that `submit` may be repeated.
    pub unique_names: bool,
    /// Runs a program that starts jobs and waits for them. It replaces `find` and `submit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

/// The checked value of an input, as a script receives it. It may contain secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Given {
    /// The value as text. A list or map is JSON.
    pub text: String,
    /// The items of a list, or the entries of a map as `key=value`.
    pub items: Option<Vec<String>>,
}

impl Given {
    fn is_set(&self) -> bool {
        self.items.as_ref().map_or(!self.text.is_empty(), |items| !items.is_empty())
    }
}

impl Call {
    /// Checks the values, in which all expressions must have been evaluated.
    ///
    /// # Errors
    ///
    /// A message that names the first invalid input.
    pub fn given(&self) -> Result<BTreeMap<&str, Given>, String> {
        let (template, unset) = (&self.template, Value::from(""));
        let mut all = BTreeMap::new();
        for (name, input) in &self.inputs {
            let given = input.check(self.with.get(name).unwrap_or(&unset));
            let given = given.map_err(|rule| format!("input `{name}` of `{template}` {rule}"))?;
            all.insert(name.as_str(), given);
        }
        let is_set = |name: &&String| all.get(name.as_str()).is_some_and(Given::is_set);
        if !self.one_of.is_empty() && self.one_of.iter().filter(is_set).count() != 1 {
            return Err(self.needs_one());
        }
        let size = |given: &Given| given.text.len() * if given.items.is_some() { 2 } else { 1 };
        too_large(template, all.values().map(size).sum()).map_or(Ok(all), Err)
    }

    /// The message for a task that sets none or several of [`Self::one_of`].
    pub(super) fn needs_one(&self) -> String {
        let names = self.one_of.join("`, `");
        format!("`{}` needs exactly one of the inputs `{names}`", self.template)
    }
}

/// The message for inputs of this total size, if they exceed the limit.
pub(super) fn too_large(template: &str, bytes: usize) -> Option<String> {
    (bytes > INPUTS_BYTES_MAX).then(|| {
        format!(
            "the inputs of `{template}` are {bytes} bytes; the limit is {INPUTS_BYTES_MAX}, so \
             put long text in a project file"
        )
    })
}

impl Input {
    pub(super) fn is_collection(&self) -> bool {
        matches!(self.kind, ParamKind::List | ParamKind::Map)
    }

    /// Checks a value. An error continues the sentence "the input ...".
    pub(super) fn check(&self, value: &Value) -> Result<Given, String> {
        let is_empty = value.as_str() == Some("");
        if is_empty && self.presence == Presence::Optional {
            return Ok(self.unset());
        } else if is_empty && self.presence == Presence::Required {
            return Err("must not be empty".to_owned());
        }
        let zone = Zone::default();
        let typed = match (value, self.kind) {
            (Value::String(text), ParamKind::Bool) => {
                of_text(self.kind, &text.to_ascii_lowercase(), &zone)
            }
            (Value::String(text), _) => of_text(self.kind, text, &zone),
            (Value::Array(_), ParamKind::List) | (Value::Object(_), ParamKind::Map) => {
                Some(value.clone())
            }
            _ => None,
        };
        let typed = typed.ok_or_else(|| self.wrong_type(value))?;
        let rules = self.rules.as_ref();
        if let Some(rule) = rules.and_then(|rules| broken(rules, self.kind, &typed, &zone)) {
            return Err(format!("must {rule}{}", shown(value)));
        }
        // Their spelling matters: `1.10` may be a version, and a time may be local.
        let is_kept = matches!(self.kind, ParamKind::Float | ParamKind::Datetime);
        let text = plain(if is_kept { value } else { &typed });
        let items = items_of(&typed)?;
        if items.iter().flatten().chain([&text]).any(|text| text.contains('\0')) {
            return Err("must not contain a NUL character".to_owned());
        }
        let given = Given { text, items };
        if self.presence == Presence::Required && !given.is_set() {
            return Err("must not be empty".to_owned());
        }
        Ok(given)
    }

    /// The error for a value of another type.
    pub(super) fn wrong_type(&self, value: &Value) -> String {
        format!("must be of type {}{}", kind_name(self.kind), shown(value))
    }

    fn unset(&self) -> Given {
        let collection = if self.kind == ParamKind::List { "[]" } else { "{}" };
        let text = if self.is_collection() { collection } else { "" };
        Given { text: text.to_owned(), items: self.is_collection().then(Vec::new) }
    }
}

fn items_of(value: &Value) -> Result<Option<Vec<String>>, String> {
    let items: Vec<String> = match value {
        Value::Array(items) => items.iter().map(plain).collect(),
        Value::Object(entries) => {
            if entries.keys().any(|key| key.is_empty() || key.contains('=')) {
                return Err("must not have a key that is empty or contains '='".to_owned());
            }
            entries.iter().map(|(key, value)| format!("{key}={}", plain(value))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return Ok(None),
    };
    if items.len() > ITEMS_MAX {
        return Err(format!("has {} items; the limit is {ITEMS_MAX}", items.len()));
    }
    Ok(Some(items))
}

/// Repeats a short value in a message. It is never cut or escaped, because the worker could then no
/// longer recognize and mask a secret.
fn shown(value: &Value) -> String {
    let fits = |text: &&str| text.len() <= SHOWN_BYTES_MAX && !text.contains(char::is_control);
    value.as_str().filter(fits).map(|text| format!(", not \"{text}\"")).unwrap_or_default()
}
