//! `SQL` and `PROCEDURE` tasks.

use quorate_spec::sql::{Dialect, Scanner};

use super::catalog::locals;
use super::context::{Context, Source};
use super::fields::Fields;
use super::model::Version;
use super::sql_text::Script;
use super::task::{Body, Converted};
use super::text;
use crate::names;
use crate::yaml::Map;

/// The start of the JDBC URL for a type of data source, where it is not the type's name.
const SCHEMES: [(&str, &str); 7] = [
    ("HIVE", "hive2"),
    ("SPARK", "hive2"),
    ("KYUUBI", "hive2"),
    ("AZURESQL", "sqlserver"),
    ("DAMENG", "dm"),
    ("HANA", "sap"),
    ("ATHENA", "awsathena"),
];

/// The databases that name columns in upper case, which a `sql` task turns into lower case.
const FOLDS_UP: [&str; 6] = ["ORACLE", "DB2", "H2", "DAMENG", "SNOWFLAKE", "HANA"];

fn jdbc_scheme(source: &Source) -> String {
    let known = SCHEMES.iter().find(|(kind, _)| *kind == source.kind);
    format!("jdbc:{}:", known.map_or(&*source.kind, |(_, scheme)| scheme).to_lowercase())
}

/// Resolves the data source and its dialect.
fn connect(context: &mut Context<'_, '_>, params: &Fields) -> Result<(Source, Dialect), String> {
    let mut source = context.data_source(params, "datasource", &params.variant("type", &[]))?;
    params.ignore(&[
        "showType",
        "displayRows",
        "limit",
        "title",
        "receivers",
        "receiversCc",
        "groupId",
    ]);
    if source.kind.is_empty() {
        context.needs_work(
            "the input lacks the data source's type; only MySQL and PostgreSQL work as written",
        );
        source.kind = "MYSQL".to_owned();
        source.is_guessed = true;
    }
    let dialect = match source.kind.as_str() {
        "MYSQL" | "DORIS" | "STARROCKS" | "OCEANBASE" => Dialect::MySql,
        "POSTGRESQL" | "REDSHIFT" => Dialect::Postgres,
        _ => Dialect::of_url(&jdbc_scheme(&source)).unwrap_or(Dialect::Standard),
    };
    if !dialect.is_native() {
        context.needs_program("java");
    } else if !matches!(source.kind.as_str(), "MYSQL" | "POSTGRESQL") {
        context.changed(format!(
            "{} is reached through a protocol that it shares, not its own driver; test the task",
            source.kind
        ));
    }
    Ok((source, dialect))
}

pub(super) fn statements(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let (source, dialect) = connect(context, params)?;
    let is_query = params.variant("sqlType", &["QUERY", "NON_QUERY"]) != "NON_QUERY";
    let (main, separator) = (params.text("sql"), params.text("segmentSeparator"));
    let mut script = Script::new(dialect, &source.kind);
    if jdbc_scheme(&source) == "jdbc:hive2:" {
        for setting in params.text("connParams").split(';').filter(|it| it.contains('=')) {
            script.add(context, &format!("set {}", setting.trim()))?;
        }
    }
    for sql in params.texts("preStatements") {
        script.add(context, &sql)?;
    }
    let before = script.count;
    if separator.is_empty() {
        script.add(context, &main)?;
    } else {
        main.split(&separator).try_for_each(|sql| script.add(context, sql))?;
    }
    match script.count - before {
        0 => return Err("it has no SQL".to_owned()),
        2.. if is_query && context.workflow.version >= Version::V32 => {
            context
                .changed("all statements run; DolphinScheduler runs only the first one of a query");
        }
        _ => {}
    }
    let after = params.texts("postStatements");
    after.iter().try_for_each(|sql| script.add(context, sql))?;
    if !params.word("udfs").is_empty() {
        context.needs_work(
            "its user-defined functions are not registered; add `create temporary function`",
        );
    }
    let is_mailed = params.flag("sendEmail")
        || (!params.has("sendEmail") && !params.word("receivers").is_empty());
    if is_query && is_mailed {
        context.needs_work("the query's result is not sent by email");
    }
    let is_result_lost = !after.is_empty()
        || (script.has_dynamic && source.kind == "POSTGRESQL")
        || (!is_query && script.count > 1);
    let mut body = finish(context, &source, dialect, script)?;
    let outputs = outputs(context, &source, is_query);
    if !outputs.is_empty() && is_result_lost {
        context.needs_work(
            "check `outputs`: rows come from the last statement, and affected rows from all",
        );
    }
    // Without `outputs`, all rows of a query would be stored, and a large result would fail.
    let count = || Map::new().with("rows", "${{ response.count }}");
    body.keys
        .set_nonempty("outputs", if outputs.is_empty() && is_query { count() } else { outputs });
    Ok(body)
}

fn outputs(context: &Context<'_, '_>, source: &Source, is_query: bool) -> Map {
    let mut outputs = Map::new();
    for param in context.outputs() {
        let is_folded =
            FOLDS_UP.contains(&&*source.kind) && !param.name.contains(char::is_lowercase);
        let column =
            text::quote(&if is_folded { param.name.to_lowercase() } else { param.name.clone() });
        let value = match param.kind.as_str() {
            _ if !is_query && !outputs.is_empty() => continue,
            _ if !is_query => "response.affected".to_owned(),
            "LIST" => format!("response.rows | map(attribute={column}) | list | json"),
            _ => format!("response.rows[0][{column}] if response.count == 1 else \"\""),
        };
        outputs.set(&names::identifier(&param.name), format!("${{{{ {value} }}}}"));
    }
    outputs
}

fn finish(
    context: &mut Context<'_, '_>,
    source: &Source,
    dialect: Dialect,
    script: Script,
) -> Converted {
    let query = script.text.constant().unwrap_or_default();
    let reading = Scanner { dialect, bound: &[] }.script(query);
    let count = reading
        .map_err(|error| format!("its SQL cannot be read: {}", error.message))?
        .statements
        .len();
    let jdbc = format!(
        "a URL such as {}... jars=DRIVER.jar user=USER password=PASSWORD",
        jdbc_scheme(source)
    );
    let example = match dialect {
        _ if source.is_guessed => "a URL that starts with mysql:// or postgres://",
        Dialect::Hive | Dialect::Oracle | Dialect::SqlServer | Dialect::Standard => &jdbc,
        Dialect::Postgres => "a URL such as postgres://USER:PASSWORD@HOST/DATABASE",
        Dialect::MySql | Dialect::MySqlWithoutEscapes | Dialect::Sqlite => {
            "a URL such as mysql://USER:PASSWORD@HOST/DATABASE"
        }
    };
    let secret = context.source_secret(source, "URL", example);
    let mut sql = Map::new().with("connection", &secret);
    match context.script_file(&script.text, "sql") {
        Some(path) => sql.set("file", path),
        None if query.contains('\n') => sql.set("query", format!("{query}\n")),
        None => sql.set("query", query),
    }
    if script.has_dynamic {
        context
            .note("a statement has a parameter where none can be bound, so it runs as dynamic SQL");
    }
    sql.set_nonempty("params", script.binds);
    // DolphinScheduler commits each statement by itself.
    sql.set_nonempty("transaction", (count > 1).then_some(false));
    Ok(Body { secrets: vec![secret], ..Body::of("sql", sql) })
}

pub(super) fn procedure(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let (source, dialect) = connect(context, params)?;
    params.ignore(&["outProperty"]);
    let method = params.word("method");
    let method =
        method.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(&method).trim();
    if method.is_empty() {
        return Err("it names no procedure".to_owned());
    }
    let declared = context.scope.task.map(|at| locals(context.task(at))).unwrap_or_default();
    let mut arguments = declared.iter().map(|param| format!("${{{}}}", param.name));
    // Up to 2.0, the local parameters are the arguments, in order.
    let mut call = if method.contains(['(', ' ', '\n']) {
        let mut fill = |piece: &str| match piece.strip_suffix('?') {
            Some(head) => {
                arguments.next().map_or_else(|| piece.to_owned(), |name| format!("{head}{name}"))
            }
            None => piece.to_owned(),
        };
        method.split_inclusive('?').map(&mut fill).collect()
    } else {
        format!("call {method}({})", arguments.collect::<Vec<_>>().join(", "))
    };
    if method.starts_with('?') || (method.starts_with("${") && method.contains('=')) {
        return Err("it calls a function for its result; write it as `select`".to_owned());
    }
    let outputs = context.outputs();
    let (mut selected, mut values) = (Vec::new(), Map::new());
    for (at, param) in outputs.iter().enumerate() {
        let (name, is_postgres) = (names::identifier(&param.name), dialect == Dialect::Postgres);
        let place = if is_postgres { "null".to_owned() } else { format!("@out_{at}") };
        call = call.replace(&format!("${{{}}}", param.name), &place);
        selected.push(format!("{place} as `{name}`"));
        values.set(&name, format!("${{{{ response.rows[0][{}] }}}}", text::quote(&name)));
    }
    let mut script = Script::new(dialect, &source.kind);
    if !dialect.is_native() && !outputs.is_empty() {
        return Err(format!("output parameters of {} procedures are not supported", source.kind));
    }
    // SQL Server has no `CALL`, so its driver must translate JDBC's syntax.
    if dialect == Dialect::SqlServer && call.to_lowercase().starts_with("call") {
        call = format!("{{{call}}}");
    }
    script.add(context, &call)?;
    if !outputs.is_empty() && dialect == Dialect::Postgres {
        context
            .changed("an output is read by its name, which must also be its name in the procedure");
    } else if !outputs.is_empty() {
        script.add(context, &format!("select {}", selected.join(", ")))?;
    }
    let mut body = finish(context, &source, dialect, script)?;
    body.keys.set_nonempty("outputs", values);
    Ok(body)
}
