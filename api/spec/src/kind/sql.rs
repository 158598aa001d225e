//! The `sql` task kind.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json, json};

use super::statement::{self, Statement};
use super::{Response, sql_file, template, tree};
use crate::diagnostic::{Code, Diagnostic, Severity};
use crate::document::Value;
use crate::name;
use crate::report::Path;
use crate::section::{Fields, Item, Reader, Schema};

/// Maximum total size of the statements. Longer SQL belongs in a file run by the database's client.
const QUERY_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of statements in a task.
pub(super) const STATEMENTS_MAX: usize = 1_000;

/// The fix for a template in a statement.
pub(super) const USE_BIND: &str =
    "use a bind parameter such as `:day`, and add `params: {day: ...}` next to";

/// Bind parameters that the worker provides, so they need no entry in `params`.
const BUILT_IN: [&str; 2] = ["quorate_fencing_token", "quorate_idempotency_key"];

pub(crate) const SQL: Schema = Schema {
    what: "`sql`",
    keys: &["connection", "query", "file", "params", "expect", "transaction", "once"],
    spellings: &[
        ("datasource", "connection"),
        ("database", "connection"),
        ("url", "connection"),
        ("sql", "query"),
        ("statement", "query"),
        ("statements", "query"),
        ("parameters", "params"),
    ],
    later: &[],
    hints: &[("outputs", "put `outputs` on the task, next to `sql`")],
};

/// Reads `sql`.
pub(super) fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    response: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let Some(fields) = reader.fields(item.node, &item.path, &SQL) else { return params };
    let help = "set it to the name of an `env` or `secrets` entry that holds the database URL";
    if let Some(item) = reader.need(&fields, "connection", help) {
        params.insert("connection".to_owned(), json!(connection(reader, item, index)));
    }
    let values = fields.get("params").map(|item| (item, values(reader, item, index)));
    if let Some(statements) = statements(reader, &fields, values.as_ref()) {
        params.insert("statements".to_owned(), json!(statements));
    }
    params.extend(values.map(|(_, values)| ("params".to_owned(), values.into())));
    response.condition(reader, "condition", fields.get("expect"));
    for key in ["transaction", "once"] {
        let flag = fields.get(key).map(|item| reader.flag(item));
        params.extend(flag.map(|flag| (key.to_owned(), json!(flag))));
    }
    params
}

/// Reads `query` or `file`. Returns `None` if the statements are invalid or not available.
fn statements<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    values: Option<&(Item<'_, '_>, Map<String, Json>)>,
) -> Option<Vec<Statement>> {
    let Some(item) = fields.get("file") else {
        let help = "set it to the SQL statements to run, or use `file: load.sql`";
        let item = reader.need(fields, "query", help)?;
        let statements = query(reader, item);
        check_names(reader, (item, None), &statements, values);
        return Some(statements);
    };
    if fields.get("query").is_some() {
        let message = "`query` and `file` cannot be used together".to_owned();
        let help = "move the statements into the file, or use two tasks";
        reader.report.error_with_help(Code::Conflict, item.node.place, &item.path, message, help);
        return None;
    }
    let file = sql_file::load(reader, item)?;
    let statements = file.statements(reader, item)?;
    check_names(reader, (item, Some(&file)), &statements, values);
    Some(statements)
}

/// Reads the name of a variable that holds a URL, or a URL without a password.
fn connection<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Option<&'n str> {
    let text = template(reader, item, index)?;
    let authority = text.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    let user = authority.and_then(|authority| authority.rsplit_once('@')).map(|(user, _)| user);
    if user.is_some_and(|user| user.contains(':')) {
        let message =
            "the URL contains a password that anyone who can view the workflow could read"
                .to_owned();
        let help = "store the URL in a secret, list it in `secrets`, and use `connection: NAME`";
        let place = item.node.place;
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
    }
    Some(text)
}

/// Reads the bind parameters.
fn values<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> Map<String, Json> {
    let mut values = Map::new();
    for (key, node) in reader.entries(item, "a mapping of names to values").unwrap_or_default() {
        let path = Path::Key(&item.path, &key.text);
        reader.name(name::param(&key.text), key.place, &path);
        let value = tree(reader, Item { node, key: Some(key), path }, index);
        values.insert(key.text.clone().into_owned(), value);
    }
    values
}

/// Reads the statements. A string is split at semicolons; a list has one statement per item.
fn query<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<Statement> {
    let (mut statements, mut bytes, mut is_rejected) = (Vec::new(), 0, false);
    let is_list = matches!(item.node.value, Value::List(_));
    reader.one_or_more(item, "a string or a list of statements", |reader, item| {
        let Some(text) = reader.text(item) else { return };
        bytes += text.len();
        if quorate_expression::is_template(text) {
            let message = "templates are not allowed in SQL statements".to_owned();
            let help = format!("{USE_BIND} `query`");
            let place = item.node.place;
            reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
            is_rejected = true;
            return;
        }
        // List items are not split, because a trigger body can contain semicolons.
        match statement::split(text, (!is_list).then_some(';')) {
            Ok(found) => statements.extend(found),
            Err(error) => {
                reader.bad_value(item, Code::BadValue, error.message);
                is_rejected = true;
            }
        }
    });
    if bytes > QUERY_BYTES_MAX || statements.len() > STATEMENTS_MAX {
        let message = format!(
            "`query` has {} statements and {bytes} bytes; the limits are {STATEMENTS_MAX} \
                 statements and {QUERY_BYTES_MAX} bytes",
            statements.len()
        );
        reader.bad_value(item, Code::Limit, message);
    } else if statements.is_empty() && !is_rejected {
        reader.bad_value(item, Code::BadValue, "`query` is empty".to_owned());
    }
    statements
}

/// Reports bind parameters without a value, and unused values.
fn check_names(
    reader: &mut Reader<'_>,
    (query, file): (Item<'_, '_>, Option<&sql_file::SqlFile>),
    statements: &[Statement],
    values: Option<&(Item<'_, '_>, Map<String, Json>)>,
) {
    let known = |name: &str| values.is_some_and(|(_, values)| values.contains_key(name));
    let names = || statements.iter().flat_map(|pieces| pieces.iter().skip(1).step_by(2));
    let key = if file.is_some() { "file" } else { "query" };
    let mut bound = BTreeSet::new();
    for unknown in names().filter(|name| !known(name) && !BUILT_IN.contains(&name.as_str())) {
        if !bound.insert(unknown) || reader.report.is_full() {
            continue;
        }
        let given = values.iter().flat_map(|(_, values)| values.keys()).map(String::as_str);
        let help = match name::nearest(unknown, given) {
            Some(near) => format!("did you mean `:{near}`?"),
            None => format!("add `params: {{{unknown}: ...}}` next to `{key}`"),
        };
        let at = file.map(|file| file.locate_bind(statements, unknown)).unwrap_or_default();
        let message = format!("{at}bind parameter `:{unknown}` has no value");
        let span = reader.report.locate(query.node.place, &format!(":{unknown}"));
        let found = Diagnostic::new(Severity::Error, Code::UnknownReference, message);
        reader.report.add(found.with_help(help).at(span, query.path.to_string()));
    }
    let Some((item, values)) = values else { return };
    for unused in values.keys().filter(|name| !names().any(|used| used == *name)) {
        let message = format!("bind parameter `:{unused}` is not used by any statement");
        let found = Diagnostic::new(Severity::Warning, Code::UnknownReference, message);
        let span = reader.report.locate(item.node.place, unused);
        reader.report.add(found.at(span, item.path.to_string()));
    }
}
