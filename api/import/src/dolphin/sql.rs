//! `SQL` and `PROCEDURE` tasks.

use quorate_spec::sql::{Dialect, SERVER_ZONE};
use serde_json::json;

use super::catalog::locals;
use super::context::{Context, Source};
use super::fields::Fields;
use super::model::Param;
use super::sql_text::{Script, split, verb};
use super::task::{Body, Converted};
use super::{mail, sql_output, text};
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

/// The rows that DolphinScheduler reads of a query without a `limit`.
const ROWS_DEFAULT: u64 = 10_000;

/// Sets the session's time zone in a `copy`, which has no key `timezone`.
const SESSION_ZONE_VARIABLE: &str = "RUN_SESSION_TIMEZONE";

/// The first words of the statements that return rows.
const QUERIES: [&str; 8] = ["select", "with", "show", "values", "table", "desc", "explain", "call"];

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
    let mut requests = requests(context, params, dialect)?;
    let first = requests.first().and_then(|request| request.first()).ok_or("it has no SQL")?;
    if is_query && requests.iter().flatten().count() > 1 {
        if !QUERIES.contains(&&*verb(first, dialect)) {
            context.changed("all statements run; DolphinScheduler expects rows from the first one");
            requests = requests.into_iter().flatten().map(|sql| vec![sql]).collect();
        } else if requests.len() > 1 {
            context.changed(
                "the statements after the first are left out, because DolphinScheduler does not \
                 run them in a query",
            );
            requests.truncate(1);
        }
    }
    let (script, main) = script(context, params, (&source, dialect), &requests)?;
    if !params.word("udfs").is_empty() {
        context.needs_work(
            "its user-defined functions are not registered; add `create temporary function`",
        );
    }
    let mailboxes = if is_query { mail::mailboxes(context, params) } else { Vec::new() };
    let is_mailed = !mailboxes.is_empty();
    let declared = context.outputs();
    let limit = Some(params.count("limit")).filter(|&limit| limit > 0).unwrap_or(ROWS_DEFAULT);
    let own_limit = Some(limit).filter(|&limit| limit < ROWS_DEFAULT);
    // A file holds any number of rows, but a `copy` runs nothing except one query.
    if is_mailed && declared.is_empty() && script.count == 1 && is_select(&requests, dialect) {
        if let Some(limit) = own_limit {
            context.changed(format!("the mail has all rows; DolphinScheduler sends only {limit}"));
        }
        let mut body = export(context, &source, dialect, script);
        body.mails = mail::tasks(context, params, mailboxes, mail::Rows::File);
        return Ok(body);
    }
    // A second row shows that there is no single value. No output has room for the most rows.
    let needed = declared.iter().map(|param| if param.kind == "LIST" { 100_000 } else { 2 }).max();
    let rows = if is_mailed { limit } else { needed.filter(|_| is_query).unwrap_or(0).min(limit) };
    let mut result = Map::new().with("max_rows", rows);
    result.set_nonempty(
        "result_from",
        (script.count > 1 && (is_mailed || !declared.is_empty())).then_some(main as u64),
    );
    let mut outputs = if is_query {
        sql_output::report_rows(context, &requests.concat().concat(), limit);
        sql_output::of_query(context, &source.kind, &requests.concat().concat())
    } else {
        sql_output::of_update(&declared)
    };
    if is_mailed {
        context.changed("the task fails if the mailed rows exceed the 64 KiB of a task's outputs");
        outputs.set(mail::ROWS, "${{ response.rows }}");
        outputs.set(mail::COLUMNS, "${{ response.columns }}");
    }
    let mut body = finish(context, &source, dialect, script, result);
    body.keys.set_nonempty("outputs", outputs);
    body.mails = mail::tasks(context, params, mailboxes, mail::Rows::Outputs(own_limit));
    Ok(body)
}

/// Joins all statements of a task. Also returns the number of the last main request's first one.
fn script(
    context: &mut Context<'_, '_>,
    params: &Fields,
    (source, dialect): (&Source, Dialect),
    requests: &[Vec<String>],
) -> Result<(Script, usize), String> {
    let mut script = Script::new(dialect, &source.kind);
    if jdbc_scheme(source) == "jdbc:hive2:" {
        for setting in params.text("connParams").split(';').filter(|it| it.contains('=')) {
            script.add(context, &format!("set {}", setting.trim()))?;
        }
    }
    for sql in params.texts("preStatements") {
        script.add_request(context, &split(&sql, dialect)?)?;
    }
    let mut main = 0;
    for request in requests {
        main = script.add_request(context, request)?;
    }
    for sql in params.texts("postStatements") {
        script.add_request(context, &split(&sql, dialect)?)?;
    }
    Ok((script, main))
}

fn is_select(requests: &[Vec<String>], dialect: Dialect) -> bool {
    requests.iter().flatten().all(|sql| matches!(&*verb(sql, dialect), "select" | "with"))
}

/// Builds a `copy` of the query's rows to a file.
fn export(
    context: &mut Context<'_, '_>,
    source: &Source,
    dialect: Dialect,
    script: Script,
) -> Body {
    let from = query_keys(context, source, dialect, &script);
    let mut copy = Map::new().with("from", from).with("to", Map::new().with("csv", mail::FILE));
    copy.set_nonempty("verbatim", script.keeps_placeholder().then_some(true));
    copy.set_nonempty("params", script.binds);
    let env = Map::new().with(SESSION_ZONE_VARIABLE, timezone(context, dialect));
    Body { env, ..Body::of("copy", copy) }
}

/// Returns the main statements, in the groups that DolphinScheduler gives to the driver.
fn requests(
    context: &mut Context<'_, '_>,
    params: &Fields,
    dialect: Dialect,
) -> Result<Vec<Vec<String>>, String> {
    let (mut sql, separator) = (params.text("sql"), params.text("segmentSeparator"));
    params.ignore(&["sqlSource"]);
    let resource = params.word("sqlResource");
    if sql.is_empty() && !resource.is_empty() {
        let found = context.find_resource(&Fields::of(&json!({"resourceName": resource})), &[]);
        let content = found.and_then(|(_, content)| content).ok_or_else(|| {
            format!("its SQL is in the resource {resource}, which the input lacks")
        })?;
        sql = String::from_utf8_lossy(content).into_owned();
    }
    if context.workflow.since(3, 2, 0) {
        let statements = split(&sql, dialect)?;
        if !context.workflow.since(3, 2, 1) && statements.iter().any(|sql| sql.starts_with("--")) {
            context.changed(
                "a statement after a `--` comment runs; DolphinScheduler 3.2.0 may skip it",
            );
        }
        return Ok(statements.into_iter().map(|sql| vec![sql]).collect());
    }
    if separator.is_empty() {
        return Ok(vec![split(&sql, dialect)?]);
    }
    let (mut requests, mut open) = (Vec::new(), String::new());
    for line in sql.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("--")) {
        let last = line.trim_end().strip_suffix(&separator);
        open.extend([last.unwrap_or(line), "\n"]);
        if last.is_some() {
            requests.push(split(&std::mem::take(&mut open), dialect)?);
        }
    }
    requests.push(split(&open, dialect)?);
    requests.retain(|request| !request.is_empty());
    Ok(requests)
}

/// Returns the session's time zone. MySQL's driver leaves it to the server, and other drivers take
/// it from DolphinScheduler's JVM.
fn timezone(context: &mut Context<'_, '_>, dialect: Dialect) -> String {
    if dialect.is_mysql() {
        return SERVER_ZONE.to_owned();
    }
    context.catalog.installation.timezone.clone().unwrap_or_else(|| {
        let is_known = |zone: &&str| quorate_expression::Zone::named(zone).is_some();
        let zone = context.catalog.timezone.filter(is_known).unwrap_or("UTC");
        let reason = format!(
            "SQL sessions use the time zone {zone}; pass --timezone with the zone of \
             DolphinScheduler's workers"
        );
        context.notes.changed(None, reason);
        zone.to_owned()
    })
}

/// Returns the keys that name the connection and the statements.
fn query_keys(
    context: &mut Context<'_, '_>,
    source: &Source,
    dialect: Dialect,
    script: &Script,
) -> Map {
    let query = script.text.constant().unwrap_or_default();
    let jdbc = format!("a URL such as {}..., with --jar and --user", jdbc_scheme(source));
    let example = match dialect {
        _ if source.is_guessed => "a URL that starts with mysql:// or postgres://",
        Dialect::Hive
        | Dialect::ClickHouse
        | Dialect::BigQuery
        | Dialect::Snowflake
        | Dialect::Oracle
        | Dialect::SqlServer
        | Dialect::Standard => &jdbc,
        Dialect::Postgres => "a URL such as postgres://USER@HOST/DATABASE",
        Dialect::MySql | Dialect::MySqlWithoutEscapes | Dialect::Sqlite => {
            "a URL such as mysql://USER@HOST/DATABASE"
        }
    };
    let mut sql = Map::new().with("connection", context.connection(source, example));
    match context.script_file(&script.text, "sql") {
        Some(path) => sql.set("file", path),
        None if query.contains('\n') => sql.set("query", format!("{query}\n")),
        None => sql.set("query", query),
    }
    if script.has_dynamic {
        context.note("a statement gets values as text, so it runs as dynamic SQL");
    }
    sql
}

/// Builds the task. `result` has the keys that select its result.
fn finish(
    context: &mut Context<'_, '_>,
    source: &Source,
    dialect: Dialect,
    script: Script,
    result: Map,
) -> Body {
    let (mut sql, count) = (query_keys(context, source, dialect, &script), script.count);
    sql.set_nonempty("verbatim", script.keeps_placeholder().then_some(true));
    sql.set_nonempty("params", script.binds);
    sql.set("timezone", timezone(context, dialect));
    sql.extend(result);
    // DolphinScheduler commits each statement by itself.
    sql.set_nonempty("transaction", (count > 1).then_some(false));
    Body::of("sql", sql)
}

/// Returns the call with named arguments, and whether it has the braces of JDBC's own syntax.
fn call(context: &Context<'_, '_>, method: &str) -> Result<(String, bool), String> {
    let escaped = method.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let method = escaped.unwrap_or(method).trim();
    if method.is_empty() {
        return Err("it names no procedure".to_owned());
    }
    if method.starts_with('?') || (method.starts_with("${") && method.contains('=')) {
        return Err("it calls a function for its result; write it as `select`".to_owned());
    }
    // Up to 2.0, the local parameters are the arguments, in order.
    let declared = context.scope.task.map(|at| locals(context.task(at))).unwrap_or_default();
    let mut arguments = declared.iter().map(|param| format!("${{{}}}", param.name));
    if !method.contains(['(', ' ', '\n']) {
        return Ok((format!("call {method}({})", arguments.collect::<Vec<_>>().join(", ")), true));
    }
    let mut call = String::new();
    for piece in method.split_inclusive('?') {
        call.push_str(piece);
        if piece.ends_with('?')
            && call.matches('\'').count().is_multiple_of(2)
            && let Some(argument) = arguments.next()
        {
            call.pop();
            call.push_str(&argument);
        }
    }
    Ok((call, escaped.is_some()))
}

/// Replaces an `OUT` argument. An empty replacement removes it with its comma.
fn replace_argument(call: &str, param: &Param, replacement: &str) -> String {
    let Some((before, after)) = call.split_once(&format!("${{{}}}", param.name)) else {
        return call.to_owned();
    };
    let mut before = before.trim_end_matches(['\'', '"']);
    let mut after = after.trim_start_matches(['\'', '"']);
    if replacement.is_empty() {
        match before.trim_end().strip_suffix(',') {
            Some(head) => before = head,
            None => after = after.trim_start().trim_start_matches(','),
        }
    }
    [before, replacement, after].concat()
}

pub(super) fn procedure(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let (source, dialect) = connect(context, params)?;
    params.ignore(&["outProperty"]);
    let (mut call, is_escaped) = call(context, &params.word("method"))?;
    if call.contains("$[") || call.contains("!{") {
        context
            .changed("`$[...]` and `!{...}` are replaced; DolphinScheduler leaves them in a call");
    }
    let declared = context.outputs();
    let is_output = |name: String| declared.iter().find(|param| param.name == name).cloned();
    let outputs: Vec<Param> = text::names(&call).into_iter().filter_map(is_output).collect();
    for param in declared.iter().filter(|one| outputs.iter().all(|it| it.name != one.name)) {
        context.changed(format!(
            "`{}` is not in the call and keeps its declared value; DolphinScheduler does not set it",
            param.name
        ));
    }
    if !dialect.is_native() && !outputs.is_empty() {
        return Err(format!("output parameters of {} procedures are not supported", source.kind));
    }
    let is_call = call.get(..4).is_some_and(|word| word.eq_ignore_ascii_case("call"));
    // PostgreSQL's driver takes `{call f()}` for a function.
    let is_function = dialect == Dialect::Postgres && is_escaped && is_call;
    let mut selected = Vec::new();
    for (at, param) in outputs.iter().enumerate() {
        let mut argument = if is_function { "" } else { "null" }.to_owned();
        if dialect.is_mysql() {
            argument = format!("@out_{at}");
            selected.push(sql_output::mysql_getter(&argument, &param.kind));
        }
        call = replace_argument(&call, param, &argument);
    }
    if is_function {
        call = format!("select * from{}{}", &call[4..], if call.contains('(') { "" } else { "()" });
    } else if dialect == Dialect::SqlServer && is_call {
        // SQL Server has no `CALL`, so its driver must translate JDBC's syntax.
        call = format!("{{{call}}}");
    }
    let mut script = Script::new(dialect, &source.kind);
    script.add_request(context, &split(&call, dialect)?)?;
    if !selected.is_empty() {
        script.add(context, &format!("select {}", selected.join(", ")))?;
    }
    let result = Map::new().with("max_rows", u64::from(!outputs.is_empty()));
    let mut body = finish(context, &source, dialect, script, result);
    body.keys.set_nonempty("outputs", sql_output::of_procedure(&outputs));
    Ok(body)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Format, Importer, Options};

    #[test]
    fn reports_each_difference_and_nothing_else() {
        for (kind, sql, reason) in [
            ("POSTGRESQL", "select ${rate} as n", ""),
            ("MYSQL", "select '${text}' as n", ""),
            ("POSTGRESQL", "select ${day} as n", "sent as written"),
            ("MYSQL", "select ${day} as n", "sent as written"),
            ("MYSQL", "select ${rate} as n", "exact decimal"),
            ("MYSQL", "select '%${text}%' as n", "inside a string"),
            ("MYSQL", "select '!{day}%' as n", "the quote next to"),
            ("MYSQL", "select !{text} as n", "several statements"),
            ("MYSQL", "select {fn now()} as n", "JDBC escapes"),
            ("MYSQL", "select 1", "no column `n`"),
            ("MYSQL", "select 1 as n; select 2", "are left out"),
            ("MYSQL", "use d; select 1 as n", "all statements run"),
            ("HIVE", "select 1 as n", "HIVE driver"),
        ] {
            let globals = json!([
                {"prop": "rate", "type": "DOUBLE", "value": "1.5"},
                {"prop": "day", "type": "DATE", "value": "2026-3-1"},
                {"prop": "text", "type": "VARCHAR", "value": "a;b"},
            ]);
            let locals = json!([{"prop": "n", "direct": "OUT"}]);
            let params = json!({"type": kind, "datasource": 1, "sql": sql, "localParams": locals});
            let task = json!({"code": 1, "name": "a", "taskType": "SQL", "taskParams": params});
            let definition = json!({"name": "w", "globalParams": globals});
            let export = json!({"workflowDefinition": definition, "taskDefinitionList": [task]});
            let mut importer =
                Importer::new(Options { timezone: Some("UTC".to_owned()), ..Options::default() });
            importer.add("w.json", &export.to_string(), Format::Dolphin, &|_| Err(String::new()));
            let mut found = importer.finish(&mut |_, _| {}).report.workflows.remove(0).findings;
            found.retain(|one| one.level != crate::report::Level::Note);
            assert_eq!(found.len(), usize::from(!reason.is_empty()), "{sql}: {found:?}");
            assert!(found.iter().all(|one| one.reason.contains(reason)), "{sql}: {found:?}");
        }
    }
}
