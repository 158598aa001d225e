//! Parsers for the task kinds that workers execute, one module per kind.
//!
//! Each parser produces the JSON parameters that the worker receives. The worker's code documents
//! how they are used.

pub(super) mod copy;
pub(crate) mod copy_file;
mod docker;
pub(super) mod expectation;
mod http;
pub(super) mod http_timing;
mod kubernetes;
mod spark;
pub mod spark_rules;
mod sql;
mod sql_condition;
mod sql_control;
mod sql_dialect;
mod sql_file;
mod sql_list;
mod sql_name;
pub(super) mod sql_options;
mod sql_placeholder;
mod sql_readings;
pub(super) mod sql_sensor;
pub(super) mod sql_tables;
mod sql_token;
mod ssh;
pub mod statement;

use std::collections::BTreeSet;

use quorate_expression::SyntaxError;
use quorate_model::plan::RESPONSE;
use quorate_model::workflow::{Action, Definition, JobKind, SlotKind, TaskDefinition, WorkKind};
use serde_json::{Map, Value as Json, json};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::exposure::Exposure;
use crate::name;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Row, Schema, Tag};
use crate::template::Role;
use crate::usage::{Subject, Usage};
use crate::uses::call::HOOKS_KIND;

pub(crate) use self::ssh::is_openssh_option;

/// The task kinds besides scripts and templates, in canonical order. To add a kind, add a module
/// that declares it, list it here, and give it a row in [`WorkKind`].
pub(super) static KINDS: &[&Kind] = &[
    &http::KIND,
    &sql::KIND,
    &copy::KIND,
    &docker::KIND,
    &kubernetes::KIND,
    &spark::KIND,
    &ssh::KIND,
];

/// Reads the settings of the task at an index. Returns the parameters for the worker.
type Read = for<'n> fn(&mut Reader<'n>, Item<'n, '_>, usize, &mut Response) -> Map<String, Json>;

/// The declaration of a task kind. It has no defaults, so that a new kind states every field.
#[cfg_attr(not(test), expect(dead_code, reason = "only the generator reads some fields"))]
pub(super) struct Kind {
    /// The key that selects this kind on a task or hook. Workers use the same name.
    pub(super) key: Row,
    /// The key table of its settings, followed by those of nested mappings.
    pub(super) tables: &'static [&'static Schema],
    /// The [optional](Tag::Optional) task keys that apply. The others are rejected on the task,
    /// and their workflow-wide values are not inherited.
    pub(super) task_keys: &'static [&'static str],
    runs: Runs,
    pub(super) exposure: Exposure,
    pub(super) palette: Palette,
    read: Read,
}

/// The way in which a worker runs a kind.
enum Runs {
    /// It sends a request, and takes the outputs from the response.
    Request {
        /// The fields of the response, for hints.
        response: &'static str,
    },
    /// It hands a remote job to an engine.
    Job {
        /// Chooses the slot that the task takes, given its parameters.
        slot: fn(&Json) -> SlotKind,
        /// Completes "A worker needs" in the hint for a missing worker.
        prerequisite: &'static str,
    },
}

/// An entry in the editor's palette.
#[cfg_attr(not(test), expect(dead_code, reason = "only the generator reads it"))]
pub(super) struct Palette {
    pub(super) label: &'static str,
    /// The id of a new task.
    pub(super) id: &'static str,
    /// Valid settings for a new task, as JSON.
    pub(super) value: &'static str,
    /// An SVG path in a box of 16 by 16.
    pub(super) icon: &'static str,
}

/// The rows that the kinds add to the key table of a task.
pub(super) fn keys() -> Vec<Row> {
    KINDS.iter().map(|kind| Row { tags: &[Tag::Hook], ..kind.key }).collect()
}

/// Returns the kinds of remote job that a worker can advertise, sorted by name.
#[must_use]
pub fn job_kinds() -> Vec<&'static str> {
    let jobs = KINDS.iter().filter(|kind| matches!(kind.runs, Runs::Job { .. }));
    let mut names: Vec<_> = jobs.map(|kind| kind.key.name).chain([HOOKS_KIND]).collect();
    names.sort_unstable();
    names
}

/// Says what a worker needs to advertise a kind of remote job.
#[must_use]
pub fn prerequisite(kind: &str) -> &'static str {
    match Kind::find(kind).map(|kind| &kind.runs) {
        Some(Runs::Job { prerequisite, .. }) => prerequisite,
        None if WorkKind::Hooks.is(kind) => "release 0.2.0 or later",
        Some(Runs::Request { .. }) | None => "a release that supports them",
    }
}

impl Kind {
    /// The fields of the kind's response, if it has one.
    pub(super) fn response(&self) -> Option<&'static str> {
        match self.runs {
            Runs::Request { response } => Some(response),
            Runs::Job { .. } => None,
        }
    }

    /// The mark of a remote job, if the action is one.
    pub(super) fn job(action: &Action) -> Option<JobKind> {
        let Action::Work { kind, params } = action else { return None };
        if WorkKind::Hooks.is(kind.as_str()) {
            return Some(JobKind { kind: kind.clone(), slot: SlotKind::Remote });
        }
        let Runs::Job { slot, .. } = Self::find(kind.as_str())?.runs else { return None };
        Some(JobKind { kind: kind.clone(), slot: slot(&params.value()) })
    }

    /// Finds a kind by its key.
    pub(super) fn find(key: &str) -> Option<&'static Self> {
        KINDS.iter().copied().find(|kind| kind.key.name == key)
    }

    /// Reads the kind's settings and the task's `outputs`. Returns the parameters for the worker.
    pub(super) fn read<'n>(
        &self,
        reader: &mut Reader<'n>,
        item: Item<'n, '_>,
        outputs: Option<Item<'n, '_>>,
        index: usize,
    ) -> Json {
        let mut response =
            Response { texts: Map::new(), fields: self.response().unwrap_or_default() };
        response.outputs(reader, outputs);
        let mut params = (self.read)(reader, item, index, &mut response);
        if !response.texts.is_empty() {
            params.insert(RESPONSE.to_owned(), response.texts.into());
        }
        params.into()
    }
}

/// The enabled tasks that no worker can run, because an earlier release compiled them before their
/// kind was supported. The workflow must be applied again.
pub fn ahead_of_workers(definition: &Definition) -> impl Iterator<Item = &TaskDefinition> {
    let tasks = definition.tasks.iter().filter(|task| !task.disabled);
    tasks.filter(|task| task.demand.job.is_none() && Kind::job(&task.action).is_some())
}

/// Maximum number of outputs taken from a response.
const OUTPUTS_MAX: usize = 256;

/// Expressions that the worker evaluates against the response.
#[derive(Debug)]
pub(super) struct Response {
    texts: Map<String, Json>,
    /// The fields of the response, for hints.
    fields: &'static str,
}

impl Response {
    /// A condition, without `${{ }}`.
    fn condition<'n>(&mut self, reader: &mut Reader<'n>, key: &str, item: Option<Item<'n, '_>>) {
        let Some(item) = item else { return };
        let Some(text) = reader.fixed(item) else { return };
        self.check(reader, item, quorate_expression::references_of_condition(text));
        crate::type_check::check_item(reader, item, text, true);
        self.texts.insert(key.to_owned(), json!(text));
    }

    /// Reads the outputs that the task takes from the response.
    fn outputs<'n>(&mut self, reader: &mut Reader<'n>, item: Option<Item<'n, '_>>) {
        let Some(item) = item else { return };
        let mut outputs = Map::new();
        for (key, node) in
            reader.entries_up_to(OUTPUTS_MAX, item, "a mapping of names to templates")
        {
            let path = Path::Key(&item.path, &key.text);
            let item = Item { node, key: Some(key), path };
            let Some(text) = reader.text(item) else { continue };
            let names = quorate_expression::references(text).map(|mut names| {
                names.extend(quorate_expression::secrets(text).map(|_| "secrets".to_owned()));
                names
            });
            self.check(reader, item, names);
            crate::type_check::check_item(reader, item, text, false);
            if let Some(name) = reader.name(name::any(&key.text), key.place, &path) {
                outputs.insert(name.to_string(), json!(text));
            }
        }
        self.texts.insert("outputs".to_owned(), outputs.into());
    }

    /// Reports an expression that is invalid or refers to anything but the response.
    fn check(
        &self,
        reader: &mut Reader<'_>,
        item: Item<'_, '_>,
        names: Result<BTreeSet<String>, SyntaxError>,
    ) {
        let names = match names {
            Ok(names) => names,
            Err(error) => {
                let message = format!("invalid template: {}", error.reason);
                reader.bad_value(item, Code::TemplateSyntax, message);
                return;
            }
        };
        let root = |name: &String| name.split('.').next().unwrap_or_default().to_owned();
        let unknown: BTreeSet<String> =
            names.iter().map(root).filter(|name| name != RESPONSE).collect();
        for name in unknown {
            let message = format!(
                "`{name}` is not available here, because the worker evaluates this expression"
            );
            let help = format!("only `response` is available, with the fields {}", self.fields);
            let place = item.node.place;
            reader.report.error_with_help(Code::UnknownReference, place, &item.path, message, help);
        }
    }
}

/// Reads a template that the leader evaluates before it dispatches the task.
fn template<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<&'n str> {
    let text = reader.text(item)?;
    reader.template(item, text, Role::Env(index));
    Some(text)
}

/// Reads a mapping of names to such templates.
fn templates<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Map<String, Json> {
    let mut texts = Map::new();
    for (key, node) in reader.entries(item, "a mapping of names to strings").unwrap_or_default() {
        let path = Path::Key(&item.path, &key.text);
        if let Some(text) = template(reader, Item { node, key: Some(key), path }, index) {
            texts.insert(key.text.clone().into_owned(), json!(text));
        }
    }
    texts
}

/// Reads any value. The leader evaluates the strings in it.
fn tree<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Json {
    let mut tree = value(reader, item, Role::Env(index));
    reader.keep_spelling(item, &mut tree, Subject::Known(Usage::JSON));
    tree
}

/// Like [`tree`], for templates in another role. The caller restores the spelling of numbers.
pub(super) fn value<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, role: Role) -> Json {
    match &item.node.value {
        Value::Scalar(scalar) => {
            if scalar.json().is_string()
                && let Some(text) = reader.text(item)
            {
                reader.template(item, text, role);
            }
            scalar.json()
        }
        Value::List(items) => {
            let items = items.iter().enumerate().map(|(at, node)| {
                let path = Path::Index(&item.path, at);
                value(reader, Item { node, key: None, path }, role)
            });
            items.collect()
        }
        Value::Map(_) => {
            let mut values = Map::new();
            for (key, node) in reader.entries(item, "a mapping").unwrap_or_default() {
                let path = Path::Key(&item.path, &key.text);
                let found = value(reader, Item { node, key: Some(key), path }, role);
                values.insert(key.text.clone().into_owned(), found);
            }
            values.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_row_in_the_model() {
        for kind in KINDS {
            assert!(WorkKind::named(kind.key.name).is_some(), "{}", kind.key.name);
        }
    }
}
