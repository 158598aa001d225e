//! Workflow names as arguments, and names with capitals and Unicode letters.

use unicode_width::UnicodeWidthStr as _;

use crate::monitoring::metrics;
use crate::user::{Running, Server, User, until};

const CHINESE: &str = r#"name: 销售日报
params:
  地区: {type: string, default: 华东}
tasks:
  - id: 抽取
    env: {REGION: "${{ params.地区 }}"}
    run: echo "$REGION" > 订单.txt; echo "rows=3" >> "$QUORATE_OUTPUT"
    artifacts: [订单.txt]
  - id: Load
    needs: 抽取
    inputs: [抽取]
    env: {ROWS: "${{ tasks.抽取.outputs.rows }}"}
    run: echo "$ROWS rows from $(cat 订单.txt)"
"#;

fn apply(user: &User, source: &str) {
    user.run(&format!("quorate apply -f {}", user.file("applied.yaml", source))).exits(0);
}

/// Asserts that `word` starts in the same terminal column in two lines that contain it.
#[track_caller]
fn assert_aligned(text: &str, word: &str) {
    let starts = text.lines().filter_map(|line| Some(line.split_once(word)?.0.width()));
    let starts: Vec<usize> = starts.collect();
    assert!(starts.len() >= 2 && starts[0] == starts[1], "{text}");
}

#[test]
fn chinese_names_work_in_expressions_urls_artifacts_tables_and_metrics() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    apply(&user, CHINESE);
    let submitted = user.run("quorate submit 销售日报 -p 地区=华南 --wait -q").exits(0);
    let run = submitted.word();
    user.run("quorate logs @last Load").exits(0).prints("3 rows from 华南");
    user.run("quorate describe 销售日报").exits(0).prints("销售日报 v1").prints("地区: string");
    user.run("quorate ls --workflow 销售日报 -q").exits(0).prints(&run);
    let get = "quorate artifacts get @last 订单.txt --task 抽取 --stdout";
    assert_eq!(user.run(get).exits(0).out, "华南\n");
    let workflow = "/v1/workflows/%E9%94%80%E5%94%AE%E6%97%A5%E6%8A%A5";
    user.run(&format!("quorate api {workflow}")).exits(0).prints("销售日报");
    user.run(&format!("quorate api /v1/runs/{run}/tasks/%E6%8A%BD%E5%8F%96"))
        .exits(0)
        .prints("抽取");
    assert_aligned(&user.run("quorate ls tasks @last").exits(0).out, "succeeded");
    // No metric has a name as a label, so the run only has to be counted.
    until("the metrics count the run", || {
        metrics(&server).contains("quorate_runs_ended_total{end=\"succeeded\"} 1\n").then_some(())
    });
    for (line, offer) in [("pause 销", "销售日报"), ("logs @last 抽", "抽取")] {
        let mut key = user.command(&format!("quorate -- quorate {line}"));
        Running::of(key.env("QUORATE_COMPLETE", "fish")).ends().exits(0).prints(offer);
    }
}

#[test]
fn progress_lines_align_wide_names() {
    let user = User::new();
    let ran = user.run(&format!("quorate run {}", user.file("日报.yaml", CHINESE))).exits(0);
    assert_aligned(&ran.err, "succeeded");
}

#[test]
fn describe_pause_and_resume_take_a_bare_workflow_name() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    // The second name looks like a part of a run ID.
    for name in ["Orders", "facade"] {
        apply(&user, &format!("name: {name}\nrun: 'true'\n"));
        user.run(&format!("quorate describe {name}")).exits(0).prints(&format!("{name} v1"));
        let printed = format!("workflow/{name}\n");
        user.run(&format!("quorate pause {name} -o name")).exits(0).prints(&printed);
        user.run(&format!("quorate get workflow/{name} -o json")).exits(0).prints("\"pause\":");
        user.run(&format!("quorate resume {name} -o name")).exits(0).prints(&printed);
    }
    for verb in ["describe", "pause", "resume"] {
        user.run(&format!("quorate {verb} nonesuch")).exits(6).prints_stderr("no run or workflow");
    }

    let id = user.run("quorate submit Orders --wait -q").exits(0).word();
    let (_, part) = id.rsplit_once('-').unwrap();
    apply(&user, &format!("name: '{part}'\nrun: 'true'\n"));
    let workflow = format!("workflow/{part}");
    user.run(&format!("quorate describe {part}")).exits(0).prints(&id).prints_stderr(&workflow);
    user.run(&format!("quorate describe {workflow}")).exits(0).prints(&format!("{part} v1"));
}

#[test]
fn a_workflow_without_a_schedule_is_backfilled_by_interval_or_by_date() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    apply(&user, "name: report\nenv: {DAY: '${{ ds }}'}\nrun: echo \"day $DAY\"\n");
    let range = "quorate backfill report --from 2024-02-28 --to 2024-03-01";
    user.run(range).exits(6).prints_stderr("--every 1d");
    let planned = user.run(&format!("{range} --every 1d --dry-run --no-headers")).exits(0);
    assert_eq!(planned.prints("2024-02-29").out.lines().count(), 3);
    user.run("quorate backfill report --every 1d --dates 2024-01-01").exits(2);

    let line = "quorate backfill report --dates 2024-01-15,2024-01-01";
    let id = user.run(line).exits(0).prints_stderr("2 logical dates").word();
    until("both runs succeed", || {
        let view = user.run(&format!("quorate backfill get {id} -o json")).exits(0).out;
        let view: serde_json::Value = serde_json::from_str(&view).unwrap();
        (view["succeeded"] == 2).then_some(())
    });
    let runs = user.run("quorate ls -q").exits(0).out;
    let log = |run| user.run(&format!("quorate logs {run}")).exits(0).out;
    let logs: String = runs.lines().map(log).collect();
    assert!(logs.contains("day 2024-01-01") && logs.contains("day 2024-01-15"), "{logs}");
}

#[test]
fn backfill_finds_the_only_schedule_of_a_workflow() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    apply(&user, "name: stock\nschedule: [{name: early, cron: '15 4 * * *'}]\nrun: 'true'\n");
    let line = "quorate backfill stock --from 2024-05-01 --to 2024-05-02";
    user.run(line).exits(0).prints_stderr("backfilling stock:early for 2 logical dates");
}
