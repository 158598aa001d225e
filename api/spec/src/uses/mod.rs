//! Task templates: `uses` names a template, and `with` sets its inputs.
//!
//! `uses: NAME` is a shipped template, or else the project file `templates/NAME.yaml`. A value with
//! a `/` is the path of a project file. The name alone decides which, so a workflow can be checked
//! without its project. A project file that a shipped template would hide is an error. The
//! exception is `email`, where the project's file wins.
//!
//! A diagnostic can only point into the workflow file, so a message about a template starts with
//! `FILE:LINE:COLUMN`.

// For the worker, which runs the compiled form. Not a stable interface.
#[doc(hidden)]
pub mod call;
mod dbt;
pub(crate) mod email;
pub(crate) mod file;
mod spelling;

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use quorate_expression::is_template;
use quorate_model::workflow::{ParamKind, WorkKind};
use serde_json::{Map, Value as Json};

use crate::diagnostic::{Code, Diagnostic, Severity};
use crate::document::{DOCUMENT_BYTES_MAX, Value};
use crate::project::{DeclaredFile, Origin, READ_BYTES_MAX};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::template::Role;
use crate::{name, workspace};
use call::{Builtin, Call, HOOKS_KIND, Input, Presence, SCRIPT_KIND};
use file::DECLARED_MAX;

pub use file::{Template, read_template};

pub use crate::format::format_template;

/// The JSON Schema of a template file: draft 2020-12.
pub const JSON_SCHEMA: &str = include_str!("template.schema.json");

/// Lists the templates that are part of Quorate, by name.
pub fn all_shipped() -> impl Iterator<Item = (&'static str, &'static str)> + Clone {
    SHIPPED.into_iter()
}

const SHIPPED: [(&str, &str); 11] = [
    ("datax", include_str!("shipped/datax.yaml")),
    ("dbt", dbt::TEXT),
    (email::NAME, include_str!("shipped/email.yaml")),
    ("flink", include_str!("shipped/flink.yaml")),
    ("flink-detached", include_str!("shipped/flink-detached.yaml")),
    ("flink-sql", include_str!("shipped/flink-sql.yaml")),
    ("flink-yarn", include_str!("shipped/flink-yarn.yaml")),
    ("hadoop-jar", include_str!("shipped/hadoop-jar.yaml")),
    ("hive", include_str!("shipped/hive.yaml")),
    ("seatunnel", include_str!("shipped/seatunnel.yaml")),
    ("sqoop", include_str!("shipped/sqoop.yaml")),
];

/// The shipped templates whose jobs would outlive their task without `yarn`.
pub(crate) const ON_YARN: [&str; 3] = ["hadoop-jar", "hive", "sqoop"];

/// The task keys that apply to a template with a script. The last three do not apply with hooks.
const KEYS: [&str; 10] = [
    "inputs",
    "python",
    "workdir",
    "path",
    "user",
    "limits",
    "artifacts",
    "on_master_loss",
    "disconnect_grace",
    "yarn",
];

/// The templates that a workflow has named so far.
#[derive(Debug, Default)]
pub(crate) struct Used {
    /// By shipped name or by path, with the size of the file. `None` if it could not be loaded.
    loaded: BTreeMap<String, Option<(Rc<Template>, usize)>>,
    /// The project files that must not exist, because a shipped template has their name.
    pub(crate) hidden: Vec<DeclaredFile>,
    /// Whether the project has [`email::OWN_FILE`], for a caller that has no project files.
    pub(crate) has_own_email: bool,
}

/// Returns the text of a shipped template.
#[must_use]
pub fn shipped(name: &str) -> Option<&'static str> {
    all_shipped().find(|(other, _)| *other == name).map(|(_, text)| text)
}

/// The error for an entry of [`Inspection::hidden`](crate::project::Inspection::hidden) that exists.
#[must_use]
pub fn hidden_error(file: &DeclaredFile) -> Diagnostic {
    let path = &file.pattern;
    let message = format!("this name means both a shipped template and the project file {path}");
    let help = format!("write `uses: ./{path}` for the project's template, or rename that file");
    file.error(message).with_help(help)
}

/// The error for a project template that does not exist.
#[must_use]
pub fn missing_error(file: &DeclaredFile) -> Diagnostic {
    let path = &file.pattern;
    let name = path.strip_prefix("templates/").and_then(|rest| rest.strip_suffix(".yaml"));
    let names: Vec<_> = all_shipped().map(|(name, _)| name).collect();
    let help = match name.and_then(|name| name::nearest(name, names.iter().copied())) {
        Some(near) => format!("did you mean the shipped template `{near}`?"),
        None => format!("create it beside the workflow file, or use one of {}", names.join(", ")),
    };
    file.error(format!("template {path} is not in the project")).with_help(help)
}

/// The task keys that apply to a task of this compiled kind, if it is a template.
pub(crate) fn keys(kind: &str) -> Option<&'static [&'static str]> {
    match WorkKind::named(kind) {
        Some(WorkKind::Uses) => Some(&KEYS),
        Some(WorkKind::Hooks) => Some(&KEYS[..KEYS.len() - 3]),
        _ => None,
    }
}

/// Reads `uses` and `with`. Returns the task's kind and parameters.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    index: usize,
) -> (&'static str, Json) {
    let Some(uses) = fields.get("uses") else { return (SCRIPT_KIND, Json::Null) };
    let written = reader.short(uses);
    let template = written.and_then(|written| load(reader, uses, written));
    let mut call = template.as_ref().map(|template| template.call.clone()).unwrap_or_default();
    written.unwrap_or_default().clone_into(&mut call.template);
    let is_complete = match fields.get("with") {
        Some(item) => with(reader, item, index, template.is_some(), &mut call),
        None => true,
    };
    if let Some(template) = template.filter(|_| is_complete && !fields.is_rejected) {
        check_together(reader, uses, &template, &call);
        if call.builtin == Some(Builtin::Email) {
            email::check(reader, fields, uses, (&call, &template.call));
        }
    }
    let kind = if call.hooks.is_some() { HOOKS_KIND } else { SCRIPT_KIND };
    (kind, serde_json::to_value(call).unwrap_or_default())
}

/// Finds a template. Returns `None` if it is invalid, or if it is a project file and the caller has
/// no project files.
fn load<'n>(reader: &mut Reader<'n>, uses: Item<'n, '_>, written: &str) -> Option<Rc<Template>> {
    let at = |pattern| DeclaredFile {
        pattern,
        origin: Origin::Template,
        span: uses.node.place.span,
        pointer: uses.path.to_string(),
    };
    let by_name = format!("templates/{written}.yaml");
    let file = if written.contains('/') {
        at(workspace::declare(reader, uses, Origin::Template)?)
    } else if written.contains('.') || name::any(written).is_err() {
        let message = format!("{written:?} is not a template name");
        let help = "use NAME for templates/NAME.yaml, or a path such as ./load.yaml";
        reader.report.error_with_help(Code::BadName, uses.node.place, &uses.path, message, help);
        return None;
    } else {
        at(by_name)
    };
    let is_own =
        written == email::NAME && (reader.used.has_own_email || exists(reader, email::OWN_FILE));
    let shipped = shipped(written).filter(|_| !is_own);
    if shipped.is_none() && !written.contains('/') {
        reader.declared_files.push(file.clone());
    }
    // A path has no `./` left, and a shipped name gets one, so that the two never collide.
    let key = if shipped.is_some() { format!("./{written}") } else { file.pattern.clone() };
    if !reader.used.loaded.contains_key(&key) {
        let loaded = match shipped {
            Some(text) => load_shipped(reader, file, text),
            None => load_file(reader, uses, &file),
        };
        reader.used.loaded.insert(key.clone(), loaded);
    }
    let (template, bytes) = reader.used.loaded.get(&key)?.clone()?;
    // The task that exceeded the limit has reported it.
    if reader.inlined_bytes > DOCUMENT_BYTES_MAX {
        return None;
    }
    reader.inlined_bytes += bytes;
    if reader.inlined_bytes > DOCUMENT_BYTES_MAX {
        let message = format!(
            "the templates and SQL files of all tasks exceed the limit of {DOCUMENT_BYTES_MAX} bytes"
        );
        let help = "each task stores a copy; use `for_each`, or move long scripts to `files`";
        reader.report.error_with_help(Code::Limit, uses.node.place, &uses.path, message, help);
    }
    Some(template)
}

fn exists(reader: &Reader<'_>, path: &str) -> bool {
    let read = reader.project_files.map(|files| files.read(path));
    read.is_some_and(|read| !read.is_err_and(|error| error.kind() == io::ErrorKind::NotFound))
}

fn load_shipped(
    reader: &mut Reader<'_>,
    hidden: DeclaredFile,
    text: &str,
) -> Option<(Rc<Template>, usize)> {
    if exists(reader, &hidden.pattern) {
        reader.report.add(hidden_error(&hidden));
        return None;
    }
    reader.used.hidden.push(hidden);
    let template = read_template(text).expect("a test reads every shipped template");
    // A third counts against the limit, because a user cannot shorten a template that has grown.
    Some((Rc::new(template), text.len() / 3))
}

fn load_file(
    reader: &mut Reader<'_>,
    uses: Item<'_, '_>,
    file: &DeclaredFile,
) -> Option<(Rc<Template>, usize)> {
    let path = &file.pattern;
    let text = match reader.project_files?.read(path) {
        Ok(text) if text.len() <= READ_BYTES_MAX => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            reader.report.add(missing_error(file));
            return None;
        }
        Err(error) if error.kind() != io::ErrorKind::FileTooLarge => {
            workspace::unreadable(reader, uses, path, &error);
            return None;
        }
        Ok(_) | Err(_) => {
            let message = format!("{path} is larger than the limit of {READ_BYTES_MAX} bytes");
            let help = "list long scripts in `files`, and call them from the template";
            reader.report.error_with_help(Code::Limit, uses.node.place, &uses.path, message, help);
            return None;
        }
    };
    let read = read_template(&text);
    let found = read.as_ref().map_or_else(Vec::as_slice, |template| &template.warnings);
    for found in found.iter().filter(|found| found.severity != Severity::Note) {
        let position = found.span.map(|span| format!("{}:{}:", span.line, span.column));
        let message = format!("{path}:{} {}", position.unwrap_or_default(), found.message);
        let moved = Diagnostic { message, labels: Vec::new(), ..found.clone() };
        reader.report.add(moved.at(file.span, file.pointer.clone()));
    }
    Some((Rc::new(read.ok()?), text.len()))
}

/// Reads `with` into the call. Returns whether every value is known to be set as intended.
fn with<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    is_loaded: bool,
    call: &mut Call,
) -> bool {
    let entries = reader.entries_up_to(DECLARED_MAX, item, "a mapping of input names to values");
    let mut is_complete = !entries.is_empty() || matches!(item.node.value, Value::Map(_));
    for (key, node) in entries {
        let (name, path) = (key.text.as_ref(), Path::Key(&item.path, &key.text));
        let item = Item { node, key: Some(key), path };
        let input = call.inputs.get(name);
        if is_loaded && input.is_none() {
            let message = format!("`{}` has no input `{name}`", call.template);
            let names = || call.inputs.keys().map(String::as_str);
            let help = match name::nearest(name, names()) {
                Some(near) => format!("did you mean `{near}`?"),
                None if call.inputs.is_empty() => "the template declares no inputs".to_owned(),
                None => format!("its inputs: {}", names().collect::<Vec<_>>().join(", ")),
            };
            reader.report.error_with_help(Code::UnknownKey, key.place, &path, message, help);
            is_complete = false;
        } else if !matches!(&node.value, Value::Scalar(scalar) if scalar.is_null()) {
            let Some(value) = value(reader, item, Some(Role::Env(index))) else {
                is_complete = false;
                continue;
            };
            let is_single = value.as_str().is_some_and(|text| !text.is_empty())
                && call.builtin.is_some_and(|it| it.loose_lists().contains(&name));
            if let Some(input) = input.filter(|_| !is_single) {
                check_value(reader, item, (&call.template, input), &value);
            }
            call.with.insert(name.to_owned(), value);
        }
    }
    is_complete
}

/// Checks a value as far as it is known. The worker checks the results of expressions.
fn check_value(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    (template, input): (&str, &Input),
    value: &Json,
) {
    let has_shape = value.is_string()
        || value.is_array() && input.kind == ParamKind::List
        || value.is_object() && input.kind == ParamKind::Map;
    let rule = match (has_shape, has_expression(value)) {
        (false, _) => Some(input.wrong_type(value)),
        (true, false) => input.check(value).err(),
        (true, true) => None,
    };
    let Some(rule) = rule else { return };
    let name = item.path.label();
    let message = format!("input `{name}` of `{template}` {rule}");
    let mut found = Diagnostic::error(Code::BadValue, message);
    if input.kind == ParamKind::List && value.is_string() {
        found = found.with_help(format!("write each item separately: `{name}: [a, b]`"));
    }
    reader.report.add(found.at(item.node.place.span, item.path.to_string()));
}

/// Checks the rules that concern all inputs of a task.
fn check_together(reader: &mut Reader<'_>, uses: Item<'_, '_>, template: &Template, call: &Call) {
    let (place, path) = (uses.node.place, &uses.path);
    for (name, input) in &call.inputs {
        if input.presence == Presence::Required && !call.with.contains_key(name) {
            let message = format!("`{}` needs the input `{name}`", call.template);
            let about = template.about.get(name).map(|text| format!(": {text}"));
            let help = format!("add `with: {{{name}: ...}}`{}", about.unwrap_or_default());
            reader.report.error_with_help(Code::MissingKey, place, path, message, help);
        }
    }
    // An expression may turn out to be empty, so only literal values are certainly set.
    let set = call.one_of.iter().filter_map(|name| call.with.get(name));
    let set: Vec<&Json> = set.filter(|value| value.as_str() != Some("")).collect();
    let literal = set.iter().filter(|value| !has_expression(value)).count();
    if !call.one_of.is_empty() && (set.is_empty() || literal > 1) {
        let code = if set.is_empty() { Code::MissingKey } else { Code::Conflict };
        reader.report.error(code, place, path, call.needs_one());
    }
    let size = |value: &Json| value.as_str().map_or_else(|| 2 * value.to_string().len(), str::len);
    let literal = call.with.values().filter(|value| !has_expression(value));
    if let Some(message) = call::too_large(&call.template, literal.map(size).sum()) {
        reader.report.error(Code::Limit, place, path, message);
    }
}

/// Reads the value of an input. A scalar stays text, to be parsed by the input's type.
fn value<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, role: Option<Role>) -> Option<Json> {
    let tree = tree(reader, item, role)?;
    Some(if tree.is_number() || tree.is_boolean() { tree.to_string().into() } else { tree })
}

/// Reads any value but null. A number or boolean stays text unless JSON spells it the same way.
fn tree<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, role: Option<Role>) -> Option<Json> {
    match &item.node.value {
        Value::Scalar(scalar) => {
            let text = reader.text(item)?;
            if let Some(role) = role {
                reader.template(item, text, role);
            }
            let typed = scalar.json();
            let spelling = (!typed.is_string()).then(|| typed.to_string());
            Some(if spelling.as_deref() == Some(text) { typed } else { text.into() })
        }
        Value::List(nodes) => {
            let items = nodes.iter().enumerate().map(|(at, node)| {
                tree(reader, Item { node, key: None, path: Path::Index(&item.path, at) }, role)
            });
            // Read every item first, so that all mistakes are reported.
            let items: Vec<Option<Json>> = items.collect();
            items.into_iter().collect::<Option<Vec<Json>>>().map(Json::from)
        }
        Value::Map(_) => {
            let mut entries = Some(Map::new());
            for (key, node) in reader.entries(item, "a mapping")? {
                let path = Path::Key(&item.path, &key.text);
                if is_template(&key.text) {
                    let message = "a key cannot contain expressions".to_owned();
                    reader.report.error(Code::BadValue, key.place, &path, message);
                }
                let value = entry(reader, Item { node, key: Some(key), path }, role);
                entries = entries.zip(value).map(|(mut entries, value)| {
                    entries.insert(key.text.clone().into_owned(), value);
                    entries
                });
            }
            entries.map(Json::from)
        }
    }
}

/// Reads a value in a map. A tool that reads the map as JSON would take the string `False` as true.
fn entry<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, role: Option<Role>) -> Option<Json> {
    let value = tree(reader, item, role)?;
    let Value::Scalar(scalar) = &item.node.value else { return Some(value) };
    let is_boolean = role.is_some() && value.is_string() && scalar.json().is_boolean();
    Some(if is_boolean { scalar.json() } else { value })
}

fn has_expression(value: &Json) -> bool {
    crate::default::is_template(value)
}

#[cfg(test)]
mod tests;
