//! Imports and runs DolphinScheduler's `SQL` and `PROCEDURE` tasks. `Oracle.java` runs the same tasks
//! through JDBC on a second database. The rows and the values that reach a script must be equal.

mod case;
mod keys;

use std::fs;
use std::path::Path;

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::database::{MySql, Postgres};
use crate::sql_jdbc::jar;
use crate::user::{Running, Server, User};
use case::Case;

const ZONE: &str = "Asia/Shanghai";

/// The databases of the oracle and of Quorate.
const SIDES: [&str; 2] = ["expected", "actual"];

const ITEMS: &str = "create table items (id int, name varchar(9), price decimal(9, 2), day date); \
     insert into items values (1, 'it''s', 1.50, '2026-02-28'), (2, 'b', 20, '2026-03-01'), \
     (3, null, null, null);";

struct Database<'a> {
    /// The type of the data source.
    kind: &'a str,
    setup: &'a str,
    class_path: String,
    jdbc_url: String,
    url: String,
    /// Runs a script on one side.
    client: &'a dyn Fn(&str, &str) -> String,
}

fn class_path(driver: &str) -> Option<String> {
    let [core, bind, notes] = ["jackson-core", "jackson-databind", "jackson-annotations"].map(jar);
    Some([driver, &core?, &bind?, &notes?].join(":"))
}

fn on_postgres(file: &str) -> Option<()> {
    let (class_path, server) = (class_path(&jar("postgresql")?)?, Postgres::start_with_tls()?);
    server.client("", "create database expected; create database actual");
    let database = Database {
        kind: "POSTGRESQL",
        setup: include_str!("postgres.sql"),
        class_path,
        jdbc_url: format!(
            "jdbc:postgresql://127.0.0.1:{}/expected?user=quorate&sslmode=disable",
            server.port
        ),
        url: format!("postgres://quorate@127.0.0.1:{}/actual", server.port),
        client: &|side, script| server.client("", &format!("\\connect {side}\n{script}")),
    };
    database.compare(file);
    Some(())
}

/// Uses MariaDB, or MySQL if `QUORATE_TEST_CONNECTOR_J` is the path of its driver.
fn on_mysql(file: &str) -> Option<()> {
    let (class_path, server) = match std::env::var("QUORATE_TEST_CONNECTOR_J") {
        Ok(driver) => (class_path(&driver)?, MySql::start_mysql()?),
        Err(_) => (class_path(&jar("mariadb-java-client")?)?, MySql::start_mariadb()?),
    };
    // The server's zone is neither UTC nor that of the import.
    let setup = "set global time_zone = '+03:00'; create database expected charset utf8mb4; \
         create database actual charset utf8mb4";
    server.client("mysql", setup);
    let database = Database {
        kind: "MYSQL",
        setup: include_str!("mysql.sql"),
        class_path,
        jdbc_url: format!(
            "jdbc:mysql://127.0.0.1:{}/expected?user=root&allowMultiQueries=true",
            server.port
        ),
        url: server.url("actual"),
        client: &|side, script| server.client(side, &format!("set names utf8mb4; {script}")),
    };
    database.compare(file);
    Some(())
}

/// Returns an export in which a script after each case writes its outputs to a file.
fn export(cases: &[Case], version: &str, folder: &Path) -> Value {
    let (mut tasks, mut edges) = (Vec::new(), Vec::new());
    for (at, case) in cases.iter().enumerate().filter(|(_, case)| case.version == version) {
        let names: String = case.outputs.iter().map(|name| format!("${{{name}}}|")).collect();
        let script = format!("cat > {}/{at} <<'END'\n{names}\nEND", folder.display());
        let show = json!({"rawScript": script, "localParams": case.received});
        for (step, params) in case.tasks.iter().chain([&show]).enumerate() {
            let kinds = [("sql", "SQL"), ("method", "PROCEDURE"), ("rawScript", "SHELL")];
            let kind = kinds.iter().find(|(key, _)| params.get(key).is_some()).unwrap().1;
            let (code, name) = (tasks.len() + 1, format!("t{at}_{step}"));
            let before = if step == 0 { 0 } else { code - 1 };
            edges.push(json!({"preTaskCode": before, "postTaskCode": code}));
            tasks.push(json!({"code": code, "name": name, "taskType": kind, "taskParams": params}));
        }
    }
    json!([{
        "workflowDefinition": {"name": "w", "globalParams": case::globals()},
        "taskDefinitionList": tasks,
        "workflowTaskRelationList": edges,
    }])
}

impl Database<'_> {
    fn oracle(&self, user: &User, cases: &[Case]) -> Vec<Value> {
        let chain = |case: &Case| json!({"version": case.version, "globals": case::globals(), "tasks": case.tasks});
        let chains: Value = cases.iter().map(chain).collect();
        let mut java = user.program("java");
        java.args(["-XX:TieredStopAtLevel=1", "-cp", &self.class_path])
            .arg(format!("-Duser.timezone={ZONE}"))
            .arg(user.file("Oracle.java", include_str!("Oracle.java")))
            .args([&self.jdbc_url, &user.file("chains.json", &chains.to_string())]);
        serde_json::from_str(&Running::of(&mut java).ends().exits(0).out).unwrap()
    }

    /// Imports and runs the cases. Returns the logs.
    fn run(&self, user: &mut User, cases: &[Case]) -> String {
        let _server = Server::start(user);
        user.run(&format!("quorate connection set datasource-1 {}", self.url)).exits(0);
        let (home, mut logs) = (user.home.path(), String::new());
        let is_used = |version: &&str| cases.iter().any(|case| case.version == *version);
        for version in case::VERSIONS.into_iter().filter(is_used) {
            let file = user.file("export.json", &export(cases, version, home).to_string());
            let out = home.join(version).display().to_string();
            let options = format!("--timezone {ZONE} --dolphinscheduler-version {version}");
            user.run(&format!("quorate import {file} --out {out} {options}")).exits(0);
            user.run(&format!("quorate apply -R -f {out}")).exits(0);
            let submit = "quorate submit w --logical-time 2026-03-01T02:00:00+08:00";
            let run = user.run(submit).exits(0).word();
            for verb in ["wait", "ls tasks", "logs"] {
                let ran = user.run(&format!("quorate {verb} {run}"));
                logs.extend([ran.out, ran.err]);
            }
        }
        logs
    }

    fn compare(&self, file: &str) {
        let (mut user, cases) = (User::new(), case::read(file, self.kind));
        let each = |sql: &str| -> String {
            (0..cases.len()).map(|at| sql.replace("TARGET", &format!("t{at}"))).collect()
        };
        let tables = each("create table TARGET (id int, note varchar(200));\n");
        for side in SIDES {
            (self.client)(side, &[ITEMS, &tables, self.setup].concat());
        }
        let (results, logs) = (self.oracle(&user, &cases), self.run(&mut user, &cases));
        let dump = each("select 'TARGET_', id, note from TARGET order by id;\n");
        let rows = SIDES.map(|side| (self.client)(side, &dump));
        let mut differences = Vec::new();
        for (at, case) in cases.iter().enumerate() {
            let (result, id) = (&results[at], format!("t{at}_"));
            let own = |text: &str| {
                text.lines().filter(|line| line.contains(&id)).collect::<Vec<_>>().join("\n")
            };
            let value = |name: &String| result[name]["value"].as_str().unwrap().to_owned() + "|";
            let values = || case.outputs.iter().map(value).collect::<String>() + "\n";
            let expected = (result.is_object().then(values), own(&rows[0]));
            let written = fs::read_to_string(user.home.path().join(at.to_string())).ok();
            let actual = (written, own(&rows[1]));
            if actual != expected || result.is_string() != case.fails {
                let (Case { text, version, .. }, log) = (case, own(&logs));
                let error = result.as_str().unwrap_or_default();
                differences.push(format!(
                    "{text}\nJDBC {version}: {expected:?} {error}\nQuorate:  {actual:?}\n{log}"
                ));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    }
}

#[test]
fn imported_sql_matches_jdbc_on_postgresql() {
    let Some(()) = on_postgres(include_str!("queries.txt")) else { return skipped() };
}

#[test]
fn imported_sql_matches_jdbc_on_mariadb() {
    let Some(()) = on_mysql(include_str!("queries.txt")) else { return skipped() };
}

#[test]
fn imported_procedure_matches_jdbc_on_postgresql() {
    let Some(()) = on_postgres(include_str!("procedures.txt")) else { return skipped() };
}

#[test]
fn imported_procedure_matches_jdbc_on_mariadb() {
    let Some(()) = on_mysql(include_str!("procedures.txt")) else { return skipped() };
}
