//! The `sql` task kind.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json, json};

use super::sql_readings::{Readings, Setting, Source};
use super::statement::{Dialect, Statement};
use super::{
    Kind, Palette, Response, Runs, sql_file, sql_options, sql_placeholder, template, tree,
};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::exposure::{Destination, Exposure, Sent};
use crate::name;
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, key, keys, shape};
use crate::warning::Warning;

/// Maximum total size of the statements. Longer SQL belongs in a file run by the database's client.
const QUERY_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of statements in a task.
pub(super) const STATEMENTS_MAX: usize = 1_000;

/// The fix for a template in a statement.
pub(super) const USE_BIND: &str =
    "use a bind parameter such as `:day`, and add `params: {day: ...}` next to";

/// Bind parameters that the worker provides, so they need no entry in `params`.
pub(super) const BUILT_IN: [&str; 2] = ["quorate_fencing_token", "quorate_idempotency_key"];

pub(super) static KIND: Kind = Kind {
    key: key! {
        /// Run SQL statements on a database.
        "sql": {"$ref": "#/$defs/sql"},
    },
    tables: &[&SQL],
    task_keys: &["limits", "artifacts", "on_master_loss", "disconnect_grace"],
    runs: Runs::Request { response: "rows, count, affected" },
    exposure: Exposure {
        env: Sent::All,
        destinations: &[Destination::Connection("/connection")],
        scripts: &[],
    },
    palette: Palette {
        label: "SQL",
        id: "query",
        value: r#"{"connection": "WAREHOUSE", "query": "select 1"}"#,
        icon: "M3 4c0-2.6 10-2.6 10 0S3 6.6 3 4v8c0 2.6 10 2.6 10 0V4M3 8c0 2.6 10 2.6 10 0",
    },
    read,
};

static SQL: Schema = Schema {
    what: "`sql`",
    pointer: "/$defs/sql",
    rules: shape!({
        "required": ["connection"], "oneOf": [{"required": ["query"]}, {"required": ["file"]}],
        "$defs": {"statement": {"type": "string", "pattern": "[^ \\t\\r\\n]"}},
    }),
    keys: keys! {
        /// Name of a connection, or of an `env` or `secrets` entry that holds the database URL. A URL
        /// without a password also works.
        "connection" | "datasource" | "database" | "url": {
            "type": "string", "pattern": "^([A-Za-z][ -~]{0,200}|[A-Za-z0-9._ª-ￜ-]{1,128})$",
            "not": {"pattern": "://[^/]*:[^/]*@"},
            "examples": ["WAREHOUSE", "sqlite:/srv/sales.db"],
        },
        /// SQL statements separated by semicolons, or a list with one statement per item. Bind
        /// values by name: `:day`.
        "query" | "sql" | "statement" | "statements": {
            "anyOf": [
                {"$ref": "#/$defs/statement"},
                {
                    "type": "array", "items": {"$ref": "#/$defs/statement"}, "minItems": 1,
                    "maxItems": 1000,
                },
            ],
            "examples": ["delete from sales where day = :day"],
        },
        /// File with the SQL statements, instead of `query`. The path is relative to the workflow
        /// file, and the file need not be listed in `files`.
        "file": {"$ref": "#/$defs/file_path", "examples": ["sql/load.sql"]},
        /// Values of the bind parameters. They are never interpolated into a statement.
        "params" | "parameters" [FreeForm]: {
            "type": "object", "propertyNames": {"pattern": "^[A-Za-z_ª-ￜ][A-Za-z0-9_ª-ￜ]{0,127}$"},
            "examples": [{"day": "${{ params.day }}"}],
        },
        /// Condition on `response`, the run's values and earlier dates, as in `usual.affected`. If it
        /// is false, the task fails and its changes are rolled back.
        "expect" [Condition]: {"type": "string", "examples": ["response.affected > 0"]},
        /// Whether to run all statements in one transaction. Defaults to true if there are several
        /// statements, or if `expect` or `once` is set.
        "transaction": {"type": "boolean"},
        /// Record completion in the database, in the same transaction, so that a later attempt does
        /// not repeat the statements.
        "once": {"type": "boolean", "default": false},
        /// Time zone of the database session. Defaults to the URL's, or else the workflow's. On
        /// MySQL, `server` keeps the server's zone.
        "timezone": {"type": "string", "examples": ["Asia/Shanghai", "server"]},
        /// Number of the statement that gives `response`, counted from 1. By default, rows come
        /// from the last statement, and affected rows from all.
        "result_from": {"type": "integer", "minimum": 1, "maximum": 1000},
        /// Keep only this many rows of a result, and discard the rest.
        "max_rows": {"type": "integer", "minimum": 0, "maximum": 1000000},
        /// Send the statements as they are, although they contain another tool's placeholder.
        "verbatim": {"type": "boolean", "default": false},
    },
    later: &[],
    hints: &[("outputs", "put `outputs` on the task, next to `sql`")],
};

/// Reads `sql`.
fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    response: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let Some(fields) = reader.fields(item.node, &item.path, &SQL) else { return params };
    sql_placeholder::begin(reader, &fields);
    let help = "set it to the name of a connection, or of a variable that holds the database URL";
    let mut dialect = None;
    if let Some(item) = reader.need(&fields, "connection", help) {
        let connection = connection(reader, item, index);
        dialect = connection.and_then(Dialect::of_url);
        params.insert("connection".to_owned(), json!(connection));
    }
    let values = fields.get("params").map(|item| (item, values(reader, item, index)));
    let readings = statements(reader, &fields, dialect, values.as_ref());
    params.extend(sql_options::read(reader, &fields, readings.as_ref().map(Readings::count)));
    params.extend(readings.map(Readings::into_param));
    params.extend(values.map(|(_, values)| ("params".to_owned(), values.into())));
    response.expectation(reader, fields.get("expect"), index);
    for key in ["transaction", "once"] {
        let flag = fields.get(key).map(|item| reader.flag(item));
        params.extend(flag.map(|flag| (key.to_owned(), json!(flag))));
    }
    let flag = |key: &str| params.get(key).and_then(Json::as_bool);
    if let Some(item) = fields.get("once")
        && (flag("once"), flag("transaction")) == (Some(true), Some(false))
    {
        let message = "with `transaction: false`, `once` cannot keep a retry from repeating the \
             statements of an interrupted attempt";
        let found = Diagnostic::remark(Warning::OnceWithoutTransaction, message.to_owned());
        let found = found.with_help("remove one of the two, or make the statements safe to repeat");
        reader.report.add(found.at(item.node.place.span, item.path.to_string()));
    }
    params
}

/// Reads `query` or `file`. Returns `None` if the statements are invalid or not available.
fn statements<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    dialect: Option<Dialect>,
    values: Option<&(Item<'_, '_>, Map<String, Json>)>,
) -> Option<Readings> {
    let given = values.iter().flat_map(|(_, values)| values.keys()).map(String::as_str);
    let bound: Vec<&str> = given.chain(BUILT_IN).collect();
    let setting = Setting { dialect, bound: &bound };
    let Some(item) = fields.get("file") else {
        let help = "set it to the SQL statements to run, or use `file: load.sql`";
        let item = reader.need(fields, "query", help)?;
        let readings = query(reader, item, setting).unwrap_or_default();
        check_names(reader, (item, None), &readings, values, "query");
        return Some(readings);
    };
    if fields.get("query").is_some() {
        let message = "`query` and `file` cannot be used together".to_owned();
        let help = "move the statements into the file, or use two tasks";
        reader.report.error_with_help(Code::Conflict, item.node.place, &item.path, message, help);
        return None;
    }
    let file = sql_file::load(reader, item)?;
    let readings = file.statements(reader, item, setting)?;
    check_names(reader, (item, Some(&file)), &readings, values, "file");
    Some(readings)
}

/// Reads the name of a variable that holds a URL, or a URL without a password.
pub(super) fn connection<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
) -> Option<&'n str> {
    let text = template(reader, item, index)?;
    let authority = text.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    let user = authority.and_then(|authority| authority.rsplit_once('@')).map(|(user, _)| user);
    let has_password = if text.starts_with("jdbc:") {
        crate::connection::has_literal_credential(text)
    } else {
        user.is_some_and(|user| user.contains(':'))
    };
    if has_password {
        let message =
            "the URL contains a password that anyone who can view the workflow could read"
                .to_owned();
        let help = "store it with `quorate connection set NAME URL`, and use `connection: NAME`";
        let place = item.node.place;
        reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
    }
    Some(text)
}

/// Reads the bind parameters.
pub(super) fn values<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
) -> Map<String, Json> {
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
pub(super) fn query<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    setting: Setting<'_>,
) -> Option<Readings> {
    let (mut texts, mut is_rejected) = (Vec::new(), false);
    reader.one_or_more(item, "a string or a list of statements", |reader, item| {
        let Some(text) = reader.text(item) else { return };
        if quorate_expression::is_template(text) {
            let message = "templates are not allowed in SQL statements".to_owned();
            let help = format!("{USE_BIND} `query`");
            let place = item.node.place;
            reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
            is_rejected = true;
        } else {
            sql_placeholder::check(reader, item, (text, setting), &|_| String::new());
        }
        texts.push(text);
    });
    if is_rejected {
        return None;
    }
    let bytes: usize = texts.iter().map(|text| text.len()).sum();
    if bytes > QUERY_BYTES_MAX {
        let message = format!("`query` has {bytes} bytes; the limit is {QUERY_BYTES_MAX}");
        reader.bad_value(item, Code::Limit, message);
        return None;
    }
    let source = match (&item.node.value, texts.as_slice()) {
        (Value::Scalar(_), &[text]) => Source::Script(text),
        _ => Source::List(&texts),
    };
    let (code, message) = match Readings::of(source, setting) {
        Err(error) => (Code::BadValue, error.message),
        Ok(readings) => match readings.count() {
            0 => (Code::BadValue, "`query` is empty".to_owned()),
            1..=STATEMENTS_MAX => return Some(readings),
            count => (
                Code::Limit,
                format!("`query` has {count} statements; the limit is {STATEMENTS_MAX}"),
            ),
        },
    };
    reader.bad_value(item, code, message);
    None
}

/// Reports bind parameters without a value, and unused values. `params` belongs next to `key`.
pub(super) fn check_names(
    reader: &mut Reader<'_>,
    (query, file): (Item<'_, '_>, Option<&sql_file::SqlFile>),
    readings: &Readings,
    values: Option<&(Item<'_, '_>, Map<String, Json>)>,
    key: &str,
) {
    let known = |name: &str| values.is_some_and(|(_, values)| values.contains_key(name));
    let is_missing = |name: &&str| !known(name) && !BUILT_IN.contains(name);
    // A value is missing only if it is missing in every dialect.
    let statements = readings.each().min_by_key(|found| names(found).filter(is_missing).count());
    let statements = statements.unwrap_or_default();
    let mut bound = BTreeSet::new();
    for unknown in names(statements).filter(is_missing) {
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
        let found = Diagnostic::error(Code::UnknownReference, message);
        reader.report.add(found.with_help(help).at(span, query.path.to_string()));
    }
    let Some((item, values)) = values else { return };
    let used: BTreeSet<&str> = readings.each().flat_map(names).collect();
    for unused in values.keys().filter(|name| !used.contains(name.as_str())) {
        let message = format!("bind parameter `:{unused}` is not used by any statement");
        let found = Diagnostic::remark(Warning::UnusedBind, message);
        let span = reader.report.locate(item.node.place, unused);
        reader.report.add(found.at(span, item.path.to_string()));
    }
}

fn names(statements: &[Statement]) -> impl Iterator<Item = &str> {
    statements.iter().flat_map(Statement::names)
}
