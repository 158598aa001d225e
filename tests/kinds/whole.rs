//! Runs the workflow that uses every feature (`api/spec/testdata/spec/complete.yaml`), except for
//! `docker`, which needs a container engine.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use quorate_test_support::skip::skipped;
use serde_json::Value;

use crate::site::{Site, ok};
use crate::user::{Server, User, until};

/// The workflows that it waits for or runs as sub-workflows.
const OTHERS: [&str; 2] = [
    "name: dw-refresh\nrun: 'true'\n",
    "name: bulk-load\nparams: {day: {type: date}}\nrun: 'true'\n",
];

/// Writes an executable script.
fn script(user: &User, name: &str, text: &str) {
    let path = user.file(name, &format!("#!/bin/sh\n{text}\n"));
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Runs the workflow with `rows` input rows and the database at `url`. Returns the tasks' final
/// states, and the user and server for further checks.
fn run_with(rows: u32, url: &str) -> (String, User, Server) {
    let mut user = User::new();
    let site = Site::start(|_| ok(r#"{"eur": 1.25}"#));
    let server = Server::start_with(&mut user, &["--label", "zone=eu", "--label", "gpu=false"]);
    script(&user, "extract.sh", &format!("[ \"$1\" = --day ] && seq {rows}"));
    script(&user, "report.sh", "echo \"report on $1\"");
    let mut text = fs::read_to_string("api/spec/testdata/spec/complete.yaml").unwrap();
    let folder = user.home.path().display().to_string();
    let docker = text.lines().find(|line| line.contains(" docker: ")).unwrap().to_owned();
    for (there, here) in [
        ("./", format!("{folder}/")),
        ("https://api.example.com", site.url("")),
        (&docker, "    run: echo published".to_owned()),
    ] {
        assert!(text.contains(there), "{there} is in the file");
        text = text.replace(there, &here);
    }
    for other in OTHERS {
        let file = user.file("other.yaml", other);
        user.run(&format!("quorate apply -f {file}")).exits(0);
    }
    for line in [
        "submit dw-refresh --wait",
        "calendar set business-days --include MON-SUN",
        "pool set reports 2",
        "channel set slack-data log",
        "channel set mail-oncall log",
    ] {
        user.run(&format!("quorate {line}")).exits(0);
    }
    for (secret, value) in [("PG_URL", url), ("SLACK_TOKEN", "correct horse")] {
        let value = user.file(secret, value);
        let value = Stdio::from(fs::File::open(value).unwrap());
        user.spawn_with_stdin(&format!("quorate secret set {secret}"), value).ends().exits(0);
    }

    let file = user.file("daily-sales.yaml", &text);
    user.run(&format!("quorate submit {file}")).exits(0);
    let asks = || user.run("quorate get task/@last/sign_off -o json").exits(0).out;
    until("the approval is requested", || asks().contains("\"asking\"").then_some(()));
    user.run("quorate approve @last sign_off -i comment=fine").exits(0);
    user.run("quorate wait @last").exits(0);
    let listed = user.run("quorate ls tasks @last -o json").exits(0).out;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let tasks = listed["items"].as_array().or(listed.as_array()).unwrap();
    let ends: Vec<String> = tasks
        .iter()
        .map(|task| format!("{} {}", task["id"].as_str().unwrap(), task["state"].as_str().unwrap()))
        .collect();
    (ends.join(", "), user, server)
}

#[test]
fn complete_workflow_runs() {
    let (ends, user, _server) = run_with(1_000_001, "postgres://nobody@127.0.0.1/none");
    assert_eq!(
        ends,
        "extract succeeded, rates succeeded, check succeeded, route succeeded, load skipped, \
         load_big succeeded, empty_notice skipped, per_region succeeded, sign_off succeeded, \
         publish succeeded, wait_dw succeeded, hook_failure skipped"
    );
    user.run("quorate logs @last per_region[2]").exits(0).prints("report on it");
    user.run("quorate describe @last").exits(0).prints("rows=1000001");
}

/// With few rows, the workflow takes its SQL branch.
#[cfg(feature = "sql")]
#[test]
fn complete_workflow_runs_its_sql_branch() {
    let Some(postgres) = crate::database::Postgres::start() else { return skipped() };
    let procedure = "CREATE TABLE sales (day date, region text);
        CREATE PROCEDURE load_sales(day date, region text)
            LANGUAGE sql AS 'INSERT INTO sales VALUES (day, region)';";
    assert!(postgres.sql("", procedure).status.success());
    let (ends, user, _server) = run_with(3, &postgres.url());
    assert_eq!(
        ends,
        "extract succeeded, rates succeeded, check succeeded, route succeeded, load succeeded, \
         load_big skipped, empty_notice skipped, per_region succeeded, sign_off succeeded, \
         publish succeeded, wait_dw succeeded, hook_failure skipped"
    );
    let day = user.run("quorate get run/@last -o template={{params.day}}").exits(0).out;
    let loaded = postgres.query("SELECT day || ' ' || region FROM sales");
    assert_eq!(loaded, format!("{} eu", day.trim()), "the row was loaded once");
}

/// A file at both the task limit and the size limit. Only every hundredth task starts a process, to
/// keep the test short.
#[test]
fn largest_allowed_workflow_runs() {
    let user = User::new();
    let middle = (1..9_999).map(|at| {
        let (note, is_disabled) = ("x".repeat(330), at % 100 != 0);
        let work = format!("run: 'true', disabled: {is_disabled}, env: {{NOTE: {note}}}");
        format!("- {{id: t{at}, needs: t0, {work}}}\n")
    });
    let all = (1..9_999).map(|at| format!("t{at}")).collect::<Vec<_>>().join(", ");
    let middle: String = middle.collect();
    let last = format!("- {{id: last, needs: [{all}], run: 'echo \"::output n=1\"'}}\n");
    let text = format!("tasks:\n- {{id: t0, run: 'true'}}\n{middle}{last}");
    let outputs = "outputs: {n: '${{ tasks.last.outputs.n }}'}\n";
    let text = format!("{text}{outputs}");
    assert!((4_000_000..=4 * 1024 * 1024).contains(&text.len()), "{} bytes", text.len());
    let file = user.file("largest.yaml", &text);
    user.run(&format!("quorate run {file}")).exits(0).prints("n=1");
}
