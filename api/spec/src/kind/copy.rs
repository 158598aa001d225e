//! The `copy` task kind.

use quorate_model::workflow::{Action, WorkKind};
use serde_json::{Map, Value as Json, json};

use super::sql::{self, BUILT_IN};
use super::sql_file::{self, SqlFile};
use super::sql_readings::{Readings, Setting, Source};
use super::statement::{Dialect, Statement};
use super::{Kind, Palette, Response, Runs, copy_file, template};
use crate::diagnostic::Code;
use crate::exposure::{Destination, Exposure, Sent};
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, key, keys, shape};

/// Maximum number of lines above the header of a CSV file.
const SKIPPED_LINES_MAX: u32 = 1_000;

const DELIMITERS: [(&str, &str); 5] =
    [(",", ","), (";", ";"), ("|", "|"), ("tab", "\t"), ("\t", "\t")];

/// The keys of either side that describe a database. `connection` names a database or a bucket, and
/// all others describe a file.
const OF_DATABASE: [&str; 13] = [
    "cursor",
    "overlap",
    "clock",
    "create",
    "dated_by",
    "query",
    "file",
    "table",
    "columns",
    "replace",
    "upsert",
    "cascade",
    "allow_rounding",
];

pub(super) static KIND: Kind = Kind {
    key: key! {
        /// Copy rows between databases, or between a database and a file.
        "copy": {"$ref": "#/$defs/copy"},
    },
    tables: &[&COPY, &FROM, &TO],
    task_keys: &["inputs", "limits", "artifacts", "on_master_loss", "disconnect_grace"],
    runs: Runs::Request { response: "count, deleted" },
    exposure: Exposure {
        env: Sent::All,
        destinations: &[
            Destination::Connection("/from/connection"),
            Destination::Connection("/to/connection"),
        ],
        scripts: &[],
    },
    palette: Palette {
        label: "Copy",
        id: "copy",
        value: concat!(
            r#"{"from": {"connection": "SHOP", "query": "select * from orders"}, "#,
            r#""to": {"connection": "WAREHOUSE", "table": "orders"}}"#
        ),
        icon: "M2 2h7v5H2zM7 9h7v5H7zM9 4.5h3V9M10.5 7.5 12 9l1.5-1.5",
    },
    read,
};

static COPY: Schema = Schema {
    what: "`copy`",
    pointer: "/$defs/copy",
    rules: shape!({"required": ["from", "to"]}),
    keys: keys! {
        /// The query or the file to read.
        "from" | "source": {"$ref": "#/$defs/copy_source"},
        /// The table or the file to write.
        "to" | "target" | "destination": {"$ref": "#/$defs/copy_target"},
        /// Values of the bind parameters in the query and in `replace`.
        "params" | "parameters" [FreeForm]: {
            "type": "object", "propertyNames": {"pattern": "^[A-Za-z_ª-ￜ][A-Za-z0-9_ª-ￜ]{0,127}$"},
            "examples": [{"day": "${{ params.day }}"}],
        },
        /// Condition on `response`, the run's values and earlier dates, as in `usual.count`. If it is
        /// false, the task fails and nothing is committed.
        "expect" [Condition]: {"type": "string", "examples": ["response.count > 0"]},
        /// Record completion in the target database, in the same transaction, so that a later
        /// attempt does not copy the rows again.
        "once": {"type": "boolean", "default": false},
        /// Send the statements as they are, although they contain another tool's placeholder.
        "verbatim": {"type": "boolean", "default": false},
    },
    later: &[],
    hints: &[
        ("outputs", "put `outputs` on the task, next to `copy`"),
        ("query", "put `query` under `from`"),
        ("table", "put `table` under `to`"),
        ("replace", "put `replace` under `to`"),
    ],
};

static FROM: Schema = Schema {
    what: "`from`",
    pointer: "/$defs/copy_source",
    rules: shape!({"oneOf": [
        {"required": ["connection", "query"]}, {"required": ["connection", "file"]},
        {"required": ["csv"]}, {"required": ["parquet"]}, {"required": ["jsonl"]},
        {"required": ["xlsx"]},
    ]}),
    keys: keys! {
        /// The database to read, named as in a `sql` task, or the bucket of a file.
        "connection": {"$ref": "#/$defs/sql/properties/connection"},
        /// One query. Bind values by name: `:day`.
        "query": {"$ref": "#/$defs/statement", "examples": ["select * from orders"]},
        /// File with the query, instead of `query`. The path is relative to the workflow file.
        "file": {"$ref": "#/$defs/file_path", "examples": ["sql/orders.sql"]},
        /// The column that grows with each change of a row. Only new and changed rows are then read.
        "cursor": {"type": "string", "minLength": 1, "examples": ["updated_at"]},
        /// How far before the cursor each load starts, to find rows that have committed late: a
        /// duration, or a number for a column of numbers.
        "overlap": {
            "anyOf": [{"$ref": "#/$defs/duration"}, {"type": "integer", "minimum": 0}],
            "examples": ["10m"],
        },
        /// Declares that PostgreSQL's own clock sets the cursor's column, so no `overlap` is needed.
        "clock": {"enum": ["database"]},
        /// CSV file or pattern to read: inputs, project files, an absolute path on the worker, or an
        /// `s3://` path.
        "csv": {"type": "string", "minLength": 1, "examples": ["orders.csv"]},
        /// Parquet file or pattern to read, named as for `csv`.
        "parquet": {"type": "string", "minLength": 1, "examples": ["orders/*.parquet"]},
        /// JSON Lines file or pattern to read, named as for `csv`.
        "jsonl": {"type": "string", "minLength": 1, "examples": ["orders.jsonl.gz"]},
        /// Excel workbook or pattern to read, named as for `csv`.
        "xlsx": {"type": "string", "minLength": 1, "examples": ["orders.xlsx"]},
        /// The sheet to read, if the workbook has several.
        "sheet": {"type": "string", "minLength": 1},
        /// The character between fields. By default, it is taken from the header.
        "delimiter": {"enum": [",", ";", "|", "tab"]},
        /// Whether a field can be in double quotes. With `none`, a quote is an ordinary character.
        "quote": {"enum": ["double", "none"]},
        /// Whether a backslash starts an escape, as in the text files of PostgreSQL and MySQL.
        "escape": {"enum": ["backslash", "none"], "default": "none"},
        /// Whether the first row names the columns. Without it, set `columns` under `to`.
        "header": {"type": "boolean", "default": true},
        /// The unquoted text that means NULL. By default, an empty field does.
        "null_text": {"type": "string", "pattern": "^[ #()./<>?A-Za-z0-9\\\\_ª-ￜ-]{0,32}$", "examples": ["NULL"]},
        /// The encoding of a file that is neither UTF-8 nor UTF-16.
        "encoding": {"type": "string", "examples": ["windows-1252", "gbk"]},
        /// The decimal mark. Needed for numbers such as 1,234.
        "decimal": {"enum": ["point", "comma"]},
        /// The order of day, month and year. Needed for dates such as 01/02/2026.
        "date_order": {"enum": ["dmy", "mdy"]},
        /// Number of lines to skip at the start of the file, such as a title.
        "skip_lines": {"type": "integer", "minimum": 0, "maximum": 1000, "default": 0},
        /// Names in the header of the columns to leave out.
        "skip_columns": {"type": "array", "items": {"type": "string"}},
    },
    later: &[],
    hints: &[
        ("params", "put `params` next to `from`"),
        ("table", "use `query: select * from TABLE`"),
    ],
};

static TO: Schema = Schema {
    what: "`to`",
    pointer: "/$defs/copy_target",
    rules: shape!({"oneOf": [
        {"required": ["connection", "table"]}, {"required": ["csv"]}, {"required": ["parquet"]},
        {"required": ["jsonl"]},
    ]}),
    keys: keys! {
        /// The database to write, named as in a `sql` task, or the bucket of a file.
        "connection": {"$ref": "#/$defs/sql/properties/connection"},
        /// The table, written as in SQL.
        "table": {"type": "string", "minLength": 1, "examples": ["sales.orders"]},
        /// Create the table if it is missing, with the source's types and the key of `upsert`.
        "create": {"type": "boolean", "default": false},
        /// The column with the business date of a row. The dates that have read a changed row become
        /// stale.
        "dated_by": {"type": "string", "minLength": 1, "examples": ["order_date"]},
        /// The table's column for each column of the source, in order. By default, columns are
        /// matched by name.
        "columns": {"type": "array", "items": {"type": "string"}, "minItems": 1},
        /// SQL condition for the rows to delete first, in the same transaction, or `true` for all
        /// rows. By default, rows are appended.
        "replace": {
            "anyOf": [{"$ref": "#/$defs/statement"}, {"type": "boolean"}],
            "examples": ["day = :day"],
        },
        /// The columns of a unique index. A row whose key is in the table updates that row, and any
        /// other row is inserted.
        "upsert": {"type": "array", "items": {"type": "string"}, "minItems": 1, "examples": [["id"]]},
        /// Let `replace` delete or change the rows that refer to its rows through foreign keys.
        "cascade": {"type": "boolean", "default": false},
        /// The columns whose values may be rounded to fit, or `true` for all.
        "allow_rounding": {
            "anyOf": [{"type": "array", "items": {"type": "string"}}, {"type": "boolean"}],
            "examples": [["amount"]],
        },
        /// CSV file to write, which is kept as an artifact, or an `s3://` path. A name with `.gz` is
        /// compressed.
        "csv": {"type": "string", "minLength": 1, "maxLength": 1024, "examples": ["orders.csv"]},
        /// Parquet file to write, named as for `csv`.
        "parquet": {"type": "string", "minLength": 1, "maxLength": 1024, "examples": ["orders.parquet"]},
        /// JSON Lines file to write, named as for `csv`.
        "jsonl": {"type": "string", "minLength": 1, "maxLength": 1024, "examples": ["orders.jsonl"]},
        /// The character between fields.
        "delimiter": {"enum": [",", ";", "|", "tab"], "default": ","},
        /// Whether to write the names of the columns first.
        "header": {"type": "boolean", "default": true},
        /// The text to write for NULL. By default, the field is empty.
        "null_text": {"$ref": "#/$defs/copy_source/properties/null_text"},
    },
    later: &[],
    hints: &[
        ("params", "put `params` next to `to`"),
        ("once", "put `once` next to `to`"),
        ("file", "use `csv`, `parquet` or `jsonl` to write a file"),
        ("cursor", "put `cursor` under `from`"),
        (
            "mode",
            "rows are appended, unless you set `upsert: [id]`, or `replace` to a condition or to `true`",
        ),
    ],
};

/// SQL of the task, with the place where it was written.
struct Sql<'n, 'p> {
    item: Item<'n, 'p>,
    file: Option<SqlFile>,
    readings: Readings,
}

impl Sql<'_, '_> {
    fn binds(&self, name: &str) -> bool {
        self.readings.each().flatten().flat_map(Statement::names).any(|used| used == name)
    }
}

/// Adds the file that a copy writes to the task's artifacts.
pub(crate) fn with_export(action: &Action, mut artifacts: Vec<String>) -> Vec<String> {
    if let Action::Work { params, .. } = action
        && WorkKind::Copy.is(action.kind())
        && let to = &params.value()["to"]
        && let Some(path) = copy_file::path_of(to).filter(|_| to.get("connection").is_none())
        && !artifacts.iter().any(|listed| listed == path)
    {
        artifacts.push(path.to_owned());
    }
    artifacts
}

/// Reads `copy`.
fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
    response: &mut Response,
) -> Map<String, Json> {
    let mut params = Map::new();
    let has_outputs = response.texts.contains_key("outputs");
    let output = |name: &str| (name.to_owned(), json!(format!("${{{{ response.{name} }}}}")));
    let counts = |names: &str| Json::Object(names.split(", ").map(output).collect());
    response.texts.entry("outputs").or_insert_with(|| counts(response.fields));
    let Some(fields) = reader.fields(item.node, &item.path, &COPY) else { return params };
    super::sql_placeholder::begin(reader, &fields);
    let values = fields.get("params").map(|item| (item, sql::values(reader, item, index)));
    let from = reader.need(&fields, "from", "add `from: {connection: NAME, query: select ...}`");
    let to = reader.need(&fields, "to", "add `to: {connection: NAME, table: NAME}`");
    let (Some(from), Some(to)) = (from, to) else { return params };
    let sides =
        (reader.fields(from.node, &from.path, &FROM), reader.fields(to.node, &to.path, &TO));
    let (Some(from), Some(to)) = sides else { return params };
    if to.has("upsert") {
        response.fields = "count, inserted, updated";
        response
            .texts
            .extend((!has_outputs).then(|| ("outputs".to_owned(), counts(response.fields))));
    }
    response.expectation(reader, fields.get("expect"), index);
    let (mut source, mut target) =
        (side(reader, &from, &FROM, index), side(reader, &to, &TO, index));
    let given = values.iter().flat_map(|(_, values)| values.keys()).map(String::as_str);
    let bound: Vec<&str> = given.chain(BUILT_IN).collect();
    let setting = |side: &Map<String, Json>| Setting {
        dialect: side.get("connection").and_then(Json::as_str).and_then(Dialect::of_url),
        bound: &bound,
    };
    let (query, mut replace) = (query(reader, &from, setting(&source)), None);
    copy_file::read_source(reader, &from, index, &mut source);
    if copy_file::format_of(&to).is_some() {
        copy_file::read_target(reader, &to, index, &mut target);
    } else {
        replace = table(reader, &to, (setting(&target), index), &mut target);
    }
    source.extend(cursor(reader, &from).map(|it| ("cursor".to_owned(), it)));
    for item in
        from.get("cursor").into_iter().chain(to.get("dated_by")).filter(|_| !to.has("upsert"))
    {
        let help =
            "add `upsert: [KEY]` under `to`, so that a row which is read twice is not added twice";
        conflict(reader, item, &format!("`{}` needs a table and its key", item.path.label()), help);
    }
    if let Some(item) = from.get("header").filter(|_| !to.has("columns"))
        && source.get("header") == Some(&json!(false))
    {
        let help = "list the table's columns in `columns` under `to`";
        conflict(reader, item, "without a header, the columns have no names", help);
    }
    if let Some(item) = fields.get("once").filter(|item| reader.flag(*item)) {
        params.insert("once".to_owned(), json!(true));
        if copy_file::format_of(&to).is_some() {
            let help = "remove it; only the file of the attempt that succeeds is passed on";
            conflict(reader, item, "`once` needs a database as the target", help);
        }
    }
    let is_unread = query.is_none() && copy_file::format_of(&from).is_none();
    check_names(reader, query.as_ref(), values.as_ref(), |name| {
        replace.as_ref().is_some_and(|sql| sql.binds(name))
    });
    check_names(reader, replace.as_ref(), values.as_ref(), |_| query.is_some() || is_unread);
    source.extend(query.map(|query| query.readings.into_param()));
    params.extend(values.map(|(_, values)| ("params".to_owned(), values.into())));
    params.extend([("from".to_owned(), source.into()), ("to".to_owned(), target.into())]);
    params
}

pub(super) fn conflict(reader: &mut Reader<'_>, item: Item<'_, '_>, message: &str, help: &str) {
    let place = item.key.map_or(item.node.place, |key| key.place);
    reader.report.error_with_help(Code::Conflict, place, &item.path, message.to_owned(), help);
}

/// Reads the connection of a side, or the options of its file.
fn side<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    schema: &Schema,
    index: usize,
) -> Map<String, Json> {
    let (mut side, format) = (Map::new(), copy_file::format_of(fields));
    let is_file = format.is_some();
    if !is_file {
        reader.need(fields, "connection", "set it to a connection's name, or use `csv: FILE`");
    }
    for key in schema.names() {
        let Some(item) = fields.get(key) else { continue };
        let applies = format.map_or_else(|| OF_DATABASE.contains(&key), |it| it.takes(key));
        if !applies && key != "connection" {
            let what = format.map_or("a database", |it| it.what);
            conflict(reader, item, &format!("`{key}` does not apply to {what}"), "remove it");
            continue;
        }
        let value = match key {
            "connection" if is_file => json!(crate::connection::keys::name(reader, item, index)),
            "connection" => json!(sql::connection(reader, item, index)),
            "delimiter" => json!(reader.one_of(item, &DELIMITERS, "delimiter")),
            "header" | "cascade" | "create" => json!(reader.flag(item)),
            "quote" => json!(reader.one_of(item, &[("double", true), ("none", false)], "quote")),
            "escape" => {
                json!(reader.one_of(item, &[("backslash", true), ("none", false)], "escape"))
            }
            "allow_rounding" => match names(reader, item)[..] {
                ["true"] => json!(true),
                ["false"] => json!(false),
                ref names => json!(names),
            },
            "null_text" => json!(null_text(reader, item)),
            "encoding" | "sheet" | "dated_by" => json!(reader.fixed(item)),
            "decimal" => json!(reader.one_of(item, &[("point", "."), ("comma", ",")], "mark")),
            "date_order" => json!(reader.one_of(item, &[("dmy", "dmy"), ("mdy", "mdy")], "order")),
            "skip_lines" => json!(reader.whole(item, SKIPPED_LINES_MAX)),
            "upsert" => json!(key_columns(reader, item)),
            "columns" | "skip_columns" => json!(names(reader, item)),
            _ => continue,
        };
        side.insert(key.to_owned(), value);
    }
    side
}

fn names<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<&'n str> {
    let mut names = Vec::new();
    reader.one_or_more(item, "a list of columns", |reader, it| names.extend(reader.fixed(it)));
    names
}

fn key_columns<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<&'n str> {
    let names = names(reader, item);
    if matches!(names[..], [] | ["true" | "false"]) {
        let message = "`upsert` must list the columns of a unique index, such as [id]";
        reader.bad_value(item, Code::BadValue, message.to_owned());
    }
    names
}

fn null_text<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<&'n str> {
    let text = reader.fixed(item)?;
    if text.contains(['"', ',', ';', '|', '\t', '\r', '\n']) {
        let message = "`null_text` cannot contain a quote, a delimiter or a line break";
        reader.bad_value(item, Code::BadValue, message.to_owned());
    }
    Some(text)
}

/// Reads `cursor`, and the key that keeps it from losing a row which commits late.
fn cursor<'n>(reader: &mut Reader<'n>, from: &Fields<'n, '_>) -> Option<Json> {
    let (overlap, clock) = (from.get("overlap"), from.get("clock"));
    let Some(item) = from.get("cursor") else {
        let help = "add `cursor: COLUMN`, or remove it";
        conflict(reader, overlap.or(clock)?, "this key needs a cursor", help);
        return None;
    };
    let overlap = match (overlap, clock) {
        (Some(item), None) => {
            match reader.scalar(item, "a duration or a number")?.text.parse::<u64>() {
                Ok(count) => json!({"count": count}),
                Err(_) => json!({"ms": reader.duration(item)?.0}),
            }
        }
        (None, Some(item)) => reader.one_of(item, &[("database", None::<()>)], "clock").into(),
        (None, None) | (Some(_), Some(_)) => {
            let message =
                "a row can commit after a newer one, so `cursor` needs either `overlap` or `clock`";
            let help = "set `overlap` above the longest transaction, such as 10m, or `clock: database` \
                        if PostgreSQL sets the column with now()";
            conflict(reader, item, message, help);
            return None;
        }
    };
    Some(json!({"column": reader.fixed(item)?, "overlap": overlap}))
}

/// Reads `query` or `file`. Returns `None` if there is no valid query.
fn query<'n: 'p, 'p>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, 'p>,
    setting: Setting<'_>,
) -> Option<Sql<'n, 'p>> {
    if copy_file::format_of(fields).is_some() || !fields.has("connection") {
        return None;
    }
    let found = if let Some(item) = fields.get("file") {
        if fields.has("query") {
            conflict(reader, item, "`query` and `file` cannot be used together", "remove one");
        }
        let file = sql_file::load(reader, item)?;
        Sql { item, readings: file.statements(reader, item, setting)?, file: Some(file) }
    } else {
        let item = reader.need(fields, "query", "set it to a query, or use `file: orders.sql`")?;
        Sql { item, file: None, readings: sql::query(reader, item, setting)? }
    };
    if found.readings.each().all(|statements| statements.len() > 1) {
        let help = "run the other statements in a `sql` task";
        conflict(reader, found.item, "a copy reads one query, not several statements", help);
    }
    Some(found)
}

/// Reads the keys that describe the target table. Returns the condition of `replace`.
fn table<'n: 'p, 'p>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, 'p>,
    (setting, index): (Setting<'_>, usize),
    target: &mut Map<String, Json>,
) -> Option<Sql<'n, 'p>> {
    if let Some(item) = reader.need(fields, "table", "set it to the name of a table") {
        target.insert("table".to_owned(), json!(template(reader, item, index)));
    }
    let item = fields.get("replace")?;
    let text = reader.text(item)?;
    let text = match text.to_ascii_lowercase().as_str() {
        "false" => return None,
        // Not every database has boolean literals.
        "true" => "1 = 1",
        _ => text,
    };
    if fields.has("upsert") {
        let help = "use `upsert` to update rows by their key, or `replace` to delete rows first";
        conflict(reader, item, "`replace` and `upsert` cannot be used together", help);
    }
    target.insert("replace".to_owned(), json!(text));
    let is_condition = |found: &[Statement]| matches!(found, [one] if !["delete", "where", "truncate"].contains(&one.word(0)));
    let message = match Readings::of(Source::Script(text), setting) {
        _ if quorate_expression::is_template(text) => {
            format!("templates are not allowed in SQL; {} `to`", sql::USE_BIND)
        }
        Ok(readings) if readings.each().any(is_condition) => {
            return Some(Sql { item, file: None, readings });
        }
        Ok(_) => "`replace` must be one condition, such as `day = :day`, or `true`".to_owned(),
        Err(error) => error.message,
    };
    reader.bad_value(item, Code::BadValue, message);
    None
}

/// Reports bind parameters without a value, and unused values that `is_excused` does not accept.
fn check_names(
    reader: &mut Reader<'_>,
    found: Option<&Sql<'_, '_>>,
    values: Option<&(Item<'_, '_>, Map<String, Json>)>,
    is_excused: impl Fn(&str) -> bool,
) {
    let Some(found) = found else { return };
    let mut values = values.cloned();
    if let Some((_, values)) = &mut values {
        values.retain(|name, _| found.binds(name) || !is_excused(name));
    }
    let place = (found.item, found.file.as_ref());
    sql::check_names(reader, place, &found.readings, values.as_ref(), "from");
}
