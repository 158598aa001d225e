//! `DATAX` tasks.

use serde_json::{Value, json};

use super::context::Context;
use super::fields::Fields;
use super::shape::DOUBLE_QUOTED;
use super::task::{Body, Converted};
use super::text::{self, Text};
use super::tools;
use crate::yaml::Map;

/// The longest JSON value, with its indentation, that stays on one line.
const LINE_BYTES_MAX: usize = 72;

pub(super) fn convert(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    // The form keeps the fields of both modes.
    params.ignore(&["json", "dsType", "dataSource", "dtType", "dataTarget", "sql", "targetTable"]);
    params.ignore(&["preStatements", "postStatements", "jobSpeedByte", "jobSpeedRecord"]);
    let mut private = Map::new();
    let job = match params.text("json") {
        _ if !params.flag("customConfig") => Ok(generate(context, params, &mut private)?),
        job if job.trim().is_empty() => tools::first_resource(context, params)?,
        job => Ok(job.replace("\r\n", "\n")),
    };
    context.needs_program("datax.py");
    let (least, most) = (params.count("xms").max(1), params.count("xmx").max(1));
    let mut inputs = Map::new();
    inputs.set_nonempty(
        "jvm",
        ((least, most) != (1, 1)).then(|| format!("-Xms{least}G -Xmx{most}G")),
    );
    inputs.set_nonempty("params", properties(context, job.as_deref().ok(), &mut private));
    inputs.set_nonempty("private", private);
    match job {
        Ok(job) => {
            let job = context.expand(&job);
            tools::set_text(context, &mut inputs, ("job", "json"), &job);
        }
        Err(path) => inputs.set("file", text::escape(&path)),
    }
    Ok(Body::uses("datax", inputs))
}

/// DataX receives every parameter as a Java property, and puts it in place of `$name`. Passwords go
/// to `private`, and only if the job may read them.
fn properties(context: &mut Context<'_, '_>, job: Option<&str>, private: &mut Map) -> Map {
    let mut properties = Map::new();
    for name in context.known_names() {
        let is_read = job.is_none_or(|job| job.contains(&format!("${name}")));
        let Some(value) = context.resolve(&name).map(|resolved| resolved.text) else { continue };
        let shape = context.shape(&value);
        if is_read
            && (shape.may_be_empty || shape.is_open || shape.has("'") || shape.has(DOUBLE_QUOTED))
        {
            context.changed(format!(
                "`${name}` gets its value unchanged; DolphinScheduler skips an empty value, and \
                 passes quotes through a shell"
            ));
        }
        if !value.has_secret() {
            properties.set(&name, value.template());
        } else if is_read {
            private.set(&name, value.template());
        }
    }
    properties
}

/// Writes the job that copies a query's result to a table.
fn generate(
    context: &mut Context<'_, '_>,
    params: &Fields,
    private: &mut Map,
) -> Result<String, String> {
    let (sql, table) = (params.word("sql"), params.word("targetTable"));
    if sql.is_empty() || table.is_empty() {
        return Err("it has no query or no target table".to_owned());
    }
    let (reader, url, mut from) =
        side(context, params, "reader", ["dataSource", "dsType"], private)?;
    from["connection"] = json!([{"jdbcUrl": [url], "querySql": [sql]}]);
    let (writer, url, mut to) = side(context, params, "writer", ["dataTarget", "dtType"], private)?;
    to["connection"] = json!([{"jdbcUrl": url, "table": [table]}]);
    let quote = match writer.trim_end_matches("writer") {
        "mysql" | "clickhouse" | "databend" => "`",
        "postgresql" | "oracle" | "sqlserver" => "\"",
        _ => "",
    };
    let quoted =
        |names: Vec<String>| names.iter().map(|it| format!("{quote}{it}{quote}")).collect();
    to["column"] = json!(columns(&sql).map(quoted).unwrap_or_else(|| {
        context.needs_work(
            "the query's column names are unknown, so columns are matched by \
             position; list them in `column`",
        );
        vec!["*".to_owned()]
    }));
    for (field, key) in [("preStatements", "preSql"), ("postStatements", "postSql")] {
        let statements = params.texts(field);
        if !statements.is_empty() {
            to[key] = json!(statements);
        }
    }
    let mut speed = json!({"channel": 1});
    for (field, key) in [("jobSpeedByte", "byte"), ("jobSpeedRecord", "record")] {
        if params.count(field) > 0 {
            speed[key] = json!(params.count(field));
        }
    }
    let content = json!({
        "reader": {"name": reader, "parameter": from},
        "writer": {"name": writer, "parameter": to},
    });
    let setting = json!({"speed": speed, "errorLimit": {"record": 0, "percentage": 0}});
    let core = json!({"transport": {"channel": {"speed": speed}}});
    Ok(layout(&json!({"core": core, "job": {"content": [content], "setting": setting}}), 0))
}

/// Formats JSON with short values on one line.
fn layout(value: &Value, indent: usize) -> String {
    let (line, inner) = (value.to_string(), indent + 2);
    let (items, open, close): (Vec<String>, _, _) = match value {
        _ if indent + line.len() <= LINE_BYTES_MAX => return line,
        Value::Array(items) => (items.iter().map(|item| layout(item, inner)).collect(), '[', ']'),
        Value::Object(map) => {
            let entry = |(key, item)| format!("\"{key}\": {}", layout(item, inner));
            (map.iter().map(entry).collect(), '{', '}')
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return line,
    };
    let items = items.join(&format!(",\n{:inner$}", ""));
    format!("{open}\n{:inner$}{items}\n{:indent$}{close}", "", "")
}

/// Returns the plugin's name, the URL and the credentials, the last two as placeholders.
fn side(
    context: &mut Context<'_, '_>,
    params: &Fields,
    role: &str,
    [id, kind]: [&str; 2],
    private: &mut Map,
) -> Result<(String, String, Value), String> {
    let source = context.data_source(params, id, &params.variant(kind, &[]))?;
    let plugin = match source.kind.as_str() {
        "MYSQL" | "POSTGRESQL" | "ORACLE" | "SQLSERVER" | "CLICKHOUSE" => {
            source.kind.to_lowercase()
        }
        "OCEANBASE" if context.workflow.since(3, 3, 0) => "oceanbasev10".to_owned(),
        "DATABEND" if role == "writer" => "databend".to_owned(),
        "" => {
            context.needs_work(format!(
                "the input lacks the data source's type; check the {role}'s name"
            ));
            "rdbms".to_owned()
        }
        _ => "rdbms".to_owned(),
    };
    let names = ["url", "user", "word"].map(|setting| format!("datax_{role}_{setting}"));
    // The template fills these placeholders, because it can escape a secret for JSON.
    for (name, value) in names.iter().zip(context.jdbc(&source)) {
        private.set(name, value.template());
        context.scope.extra.push((name.clone(), Text::literal(&format!("${{{name}}}"))));
    }
    let [url, user, password] = names.map(|name| format!("${{{name}}}"));
    Ok((format!("{plugin}{role}"), url, json!({"username": user, "password": password})))
}

/// The names of a query's columns, if each is a plain name or has an alias.
fn columns(sql: &str) -> Option<Vec<String>> {
    let lines: Vec<&str> = sql.lines().map(|line| line.split("--").next().unwrap_or("")).collect();
    let sql = lines.join(" ");
    // DolphinScheduler takes the names from the last query of a union.
    let sql = last_query(&sql);
    let (verb, rest) = sql.trim_start().split_once(char::is_whitespace)?;
    verb.eq_ignore_ascii_case("select").then_some(())?;
    let (mut items, mut start, mut depth, mut is_quoted) = (Vec::new(), 0, 0, false);
    for (at, c) in rest.char_indices() {
        let is_from = || {
            let word =
                rest[at..].trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next();
            c.is_whitespace() && word.is_some_and(|word| word.eq_ignore_ascii_case("from"))
        };
        match c {
            '\'' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '(' => depth += 1,
            ')' => depth -= 1,
            _ if depth == 0 && (c == ',' || is_from()) => {
                items.push(column(&rest[start..at])?);
                start = at + c.len_utf8();
                if c != ',' {
                    return Some(items);
                }
            }
            _ => {}
        }
    }
    None
}

/// The text after the last set operator that is outside parentheses and quotes.
fn last_query(sql: &str) -> &str {
    let (mut start, mut at, mut depth, mut is_quoted) = (0, 0, 0, false);
    let is_gap = |c: char| !c.is_alphanumeric() && c != '_';
    for piece in sql.split_inclusive(is_gap) {
        let word = piece.trim_end_matches(is_gap).to_ascii_lowercase();
        let is_operator = match word.as_str() {
            "union" | "except" | "intersect" | "minus" => true,
            "all" | "distinct" => sql[start..at].trim().is_empty(),
            _ => false,
        };
        if is_operator && depth == 0 && !is_quoted {
            start = at + word.len();
        }
        is_quoted ^= piece.ends_with('\'');
        if !is_quoted {
            depth += i32::from(piece.ends_with('(')) - i32::from(piece.ends_with(')'));
        }
        at += piece.len();
    }
    &sql[start..]
}

fn column(item: &str) -> Option<String> {
    let mut words = item.split_whitespace().rev();
    let name = words.next()?.rsplit('.').next()?;
    let is_operand = words.next().is_some_and(|word| word.ends_with(|c| "+-*/|%=<>".contains(c)));
    let unquoted = |quote: char| name.strip_prefix(quote)?.strip_suffix(quote);
    let is_keyword = ["end", "null"].iter().any(|word| name.eq_ignore_ascii_case(word));
    let name = ['`', '"', '\''].into_iter().find_map(unquoted).unwrap_or(name);
    let is_name = name.chars().all(|c| c.is_alphanumeric() || c == '_')
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && !is_keyword;
    (is_name && !is_operand && !name.is_empty()).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn finds_column_names_only_if_all_are_certain() {
        let found = |sql| super::columns(sql).map(|names| names.join(" "));
        assert_eq!(found("SELECT t.id, f(a, ',') AS b, -- c\n 1 d\nFROM t").unwrap(), "id b d");
        assert_eq!(found("select a from t union all select `b` from (x union y) u").unwrap(), "b");
        for sql in [
            "select `a b` from t",
            "select * from t",
            "select a + b from t",
            "select f(a) from t",
            "with x",
        ] {
            assert_eq!(found(sql), None, "{sql}");
        }
    }
}
