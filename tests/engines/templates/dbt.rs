//! The template `dbt` with the real program. Each model adds a row to a ledger in DuckDB.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_support::skip::{missing, skipped};
use serde_json::json;

use crate::harness::Rig;

const PROJECT: &str = r#"
name: p
profile: p
flags: {send_anonymous_usage_stats: false}
on-run-start: create table if not exists ledger (entry text)
on-run-end: "{{ lib.fail_before(var('hook', 0)) }}"
models: {+post-hook: "insert into ledger values ('{{ this.name }} {{ var('day') }}')"}
"#;

const MACRO: &str = "{% macro fail_before(attempt) %}select \
    {{ 'absent' if env_var('QUORATE_ATTEMPT') | int < attempt else 1 }} as n{% endmacro %}";

const READ: &str = "import duckdb, sys
print(*(row[0] for row in duckdb.connect(sys.argv[1]).sql('from ledger').fetchall()), sep=', ')";

fn program() -> Option<PathBuf> {
    let dbt = std::env::var_os("QUORATE_TEST_DBT").map(PathBuf::from).filter(|it| it.exists());
    dbt.or_else(|| missing("dbt (QUORATE_TEST_DBT)"))
}

/// Builds a chain of three models. `failing` fails until the attempt `last`. Returns the ledger and
/// the log of that attempt.
fn build(failing: &str, last: u32) -> Option<(String, String)> {
    let dbt = program()?;
    let rig = Rig::start();
    rig.program("dbt", &format!("DO_NOT_TRACK=1 exec {} \"$@\"", dbt.display()));
    let _worker = rig.worker("one", &[], &[]);
    let (database, project) = (rig.shared().join("shop.duckdb"), rig.shared().join("project"));
    let profile =
        json!({"p": {"target": "t", "outputs": {"t": {"type": "duckdb", "path": database}}}});
    let with = json!({
        "project_dir": "p", "profiles_dir": "p", "select": ["+c"], "retry_failed": true,
        "vars": {"day": "mon", failing: last},
    });
    let retry = json!({"limit": last - 1, "delay": "0s"});
    let task = json!({"id": "a", "uses": "dbt", "with": with, "retry": retry});
    for (file, text) in [
        ("w.yaml", json!({"files": ["p", "lib"], "tasks": [task]}).to_string().as_str()),
        ("lib/dbt_project.yml", "name: lib"),
        ("lib/macros/fail.sql", MACRO),
        ("p/dbt_project.yml", PROJECT),
        ("p/packages.yml", "packages: [{local: ../lib}]"),
        ("p/profiles.yml", &profile.to_string()),
        ("p/models/a.sql", "select 1 as n"),
        ("p/models/b.sql", "{{ lib.fail_before(var('model', 0)) }} from {{ ref('a') }}"),
        ("p/models/c.sql", "select n from {{ ref('b') }}"),
        ("p/models/unselected.sql", "select n from {{ ref('b') }}"),
        ("p/tests/positive.sql", "select n from {{ ref('c') }} where n < 0"),
    ] {
        write(&project.join(file), text).expect("the project is writable");
    }
    let run = rig.quorate(&format!("submit {}/w.yaml -q", project.display())).exits(0).word();
    let (state, log) = (rig.finished(&run)["state"].clone(), rig.logs(&run, "a"));
    assert_eq!(state, "succeeded", "{log}");
    let lineage = rig.quorate("describe asset/b").exits(0);
    lineage.prints("w/a (dbt)").prints("shop.main.a (").prints("shop.main.c (");
    let read =
        Command::new(dbt.with_file_name("python")).args(["-Ic", READ]).arg(database).output();
    Some((String::from_utf8_lossy(&read.expect("dbt has a Python").stdout).into_owned(), log))
}

fn write(path: &Path, text: &str) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, text)
}

#[test]
fn retries_build_each_model_once() {
    let Some((ledger, log)) = build("model", 3) else { return skipped() };
    assert_eq!(ledger, "a mon, b mon, c mon\n", "{log}");
    for name in [" model.p.b ", " model.p.c ", " test.p.positive"] {
        let is_step = |line: &str| line.contains("::step succeeded ") && line.contains(name);
        assert!(log.lines().any(is_step), "{log}");
    }
}

#[test]
fn failed_hook_makes_the_retry_build_everything() {
    let Some((ledger, log)) = build("hook", 2) else { return skipped() };
    assert_eq!(ledger, "a mon, b mon, c mon, a mon, b mon, c mon\n", "{log}");
}

#[test]
fn selector_without_nodes_fails_the_task_however_quiet_dbt_is() {
    let Some(dbt) = program() else { return skipped() };
    let rig = Rig::start();
    rig.program("dbt", &format!("DO_NOT_TRACK=1 exec {} \"$@\"", dbt.display()));
    let _worker = rig.worker("one", &[], &[]);
    let project = rig.shared().join("project");
    let cases = [
        ("partly", json!({"select": ["a", "typo"]}), Some("the selector typo matches no node")),
        ("quiet", json!({"args": ["--quiet", "-s", "tag:typo"]}), Some("tag:typo matches no node")),
        ("excluded", json!({"select": ["a"], "exclude": ["a"]}), Some("a matches no node")),
        ("untested", json!({"command": "test", "select": ["a"]}), Some("selected no test")),
        ("elsewhere", json!({"command": "test", "select": ["a"]}), Some("selected no test")),
        ("unwritten", json!({"command": "test", "args": ["--no-write-json"]}), Some("left no")),
        ("stale", json!({"command": "source freshness"}), Some("no source with a freshness rule")),
        ("allowed", json!({"command": "test", "select": ["a"], "allow_empty": true}), Some("")),
        ("tested", json!({"command": "test", "select": ["a", "one"]}), None),
        ("right", json!({"select": ["a+ path:models"], "args": ["--quiet"]}), None),
    ];
    let tasks = cases.iter().map(|(id, with, _)| {
        let target = if *id == "elsewhere" { "other" } else { "target" };
        json!({"id": id, "uses": "dbt", "with": with, "env": {"DBT_ENGINE_TARGET_PATH": target}})
    });
    let files = ["dbt_project.yml", "profiles.yml", "models", "tests"];
    let workflow = json!({"files": files, "tasks": tasks.collect::<Vec<_>>()});
    for (file, text) in [
        ("w.yaml", workflow.to_string().as_str()),
        ("dbt_project.yml", "{name: p, profile: p, flags: {send_anonymous_usage_stats: false}}"),
        ("profiles.yml", "p: {target: t, outputs: {t: {type: duckdb}}}"),
        ("models/a.sql", "select 1 as n"),
        ("models/raw.yml", "sources: [{name: raw, tables: [{name: t}]}]"),
        ("tests/one.sql", "select 1 where false"),
    ] {
        write(&project.join(file), text).expect("the project is writable");
    }
    let run = rig.quorate(&format!("submit {}/w.yaml -q", project.display())).exits(0).word();
    assert_eq!(
        rig.finished(&run)["failed_tasks"],
        json!(["partly", "quiet", "excluded", "untested", "elsewhere", "unwritten", "stale"])
    );
    for (id, _, error) in cases {
        let log = rig.logs(&run, id);
        assert!(log.contains(error.unwrap_or("::step succeeded")), "{log}");
    }
}
