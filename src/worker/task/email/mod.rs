//! The program behind the template `email`. Its parameters are a [`Call`].
//!
//! The whole message is built before the server is contacted. A failure is transient only if the
//! server certainly does not have the mail, because the compiler lets `retry` repeat only those.

mod csv_file;
mod message;
mod smtp;
mod table;
mod workbook;

use std::collections::BTreeMap;
use std::path::{Component, Path};

use quorate_runtime::text_file;
use quorate_spec::uses::call::{Builtin, Call};
use serde::Deserialize as _;
use serde_json::Value;

use quorate_runtime::task::{AttemptIdentity, Failure, Outputs, log_line};
use table::Table;

/// The argument of `quorate task`.
pub(super) const PROGRAM: &str = "email";

/// Maximum size of a file that is read, and of all attachments together.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The values under `with`. They may contain secrets, so the type does not implement `Debug`.
struct Inputs {
    texts: BTreeMap<String, String>,
    /// The lists, which have no limit on their items because they are not in the environment.
    lists: BTreeMap<String, Value>,
}

impl Inputs {
    fn of(spec: &Value) -> Result<Self, String> {
        let mut call = Call::deserialize(spec)
            .map_err(|error| format!("invalid parameters for a template: {error}"))?;
        let mut lists = BTreeMap::new();
        for &name in Builtin::Email.loose_lists().iter().chain(&["rows"]) {
            call.inputs.remove(name);
            lists.extend(call.with.remove_entry(name));
        }
        let given = call.given()?.into_iter().filter(|(name, _)| call.with.contains_key(*name));
        Ok(Self { texts: given.map(|(name, it)| (name.to_owned(), it.text)).collect(), lists })
    }

    /// Returns the empty string for an input that is not set.
    fn text(&self, name: &str) -> &str {
        self.texts.get(name).map_or("", String::as_str)
    }

    fn list(&self, name: &str) -> Vec<String> {
        self.lists.get(name).map(items).unwrap_or_default()
    }

    /// Reads the result, if the task has one.
    fn table(&self) -> Result<Option<Table>, String> {
        let (columns, mut decimal) = (self.list("columns"), self.text("decimal").chars().next());
        let mut table = match (self.lists.get("rows"), self.texts.get("csv")) {
            (Some(rows), _) => {
                decimal = Some('.');
                Table::of_json(rows, &columns)?
            }
            (None, Some(path)) => {
                let read = csv_file::read(&read_file(path)?, self).and_then(|file| {
                    decimal = decimal.or_else(|| (file.delimiter != b';').then_some('.'));
                    Table::of_csv(file)
                });
                read.map_err(|reason| format!("cannot read {path}: {reason}"))?
            }
            (None, None) => return Ok(None),
        };
        table.declare_numbers(&self.list("numbers"), decimal)?;
        table.select(&columns).map(Some)
    }
}

/// Flattens a list. The leader writes the list that an expression gives as JSON.
fn items(value: &Value) -> Vec<String> {
    match value {
        Value::Array(all) => all.iter().flat_map(items).collect(),
        Value::Null => Vec::new(),
        Value::String(text) if text.is_empty() => Vec::new(),
        Value::String(text) => serde_json::from_str::<Vec<Value>>(text)
            .map_or_else(|_| vec![text.clone()], |all| all.iter().flat_map(items).collect()),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => vec![value.to_string()],
    }
}

/// Reads a file of the task. A parameter in the path must not reach the worker's other files.
fn read_file(path: &str) -> Result<Vec<u8>, String> {
    let help = "list the file in `files`, or the task that makes it in `inputs`";
    let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if !Path::new(path).components().all(is_inside) {
        return Err(format!("{path} is outside the task's folder; {help}"));
    }
    let found = std::fs::metadata(path);
    if !found.map_err(|error| format!("cannot read {path:?}: {error}; {help}"))?.is_file() {
        return Err(format!("{path} is not a regular file; name each file"));
    }
    std::fs::File::open(path)
        .and_then(|file| text_file::bytes(file, BYTES_MAX))
        .map_err(|error| format!("cannot read {path}: {error}"))
}

/// Sends the mail, unless `if_empty` says otherwise.
pub(super) async fn execute(spec: &Value, identity: &AttemptIdentity) -> Result<Outputs, Failure> {
    let inputs = Inputs::of(spec).map_err(Failure::permanent)?;
    let server = smtp::Server::of_connection().map_err(Failure::permanent)?;
    let head = message::head(&inputs, &server, &identity.key).map_err(Failure::permanent)?;
    let table = inputs.table().map_err(Failure::permanent)?;
    let rows = table.as_ref().map(|table| table.rows.len());
    let is_sent = match (rows, inputs.text("if_empty")) {
        (Some(0), "fail") => {
            return Err(Failure::permanent("the result has no rows, and `if_empty` is `fail`"));
        }
        (Some(0), "skip") => {
            log_line("the result has no rows, so no mail is sent");
            false
        }
        _ => {
            let mail = message::compose(head, &inputs, table.as_ref());
            server.send(&mail.map_err(Failure::permanent)?).await?;
            true
        }
    };
    // The outputs of a template are text.
    let outputs = [("sent", is_sent.to_string()), ("rows", rows.unwrap_or(0).to_string())];
    Ok(outputs.into_iter().map(|(name, text)| (name.to_owned(), text.into())).collect())
}
