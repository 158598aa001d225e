//! Dependent tasks pass when DolphinScheduler's would, and the runbook lists those that would not.

use serde_json::{Value, json};

use super::stand_in::{local, now};
use super::{
    FINANCE, IMPORT, RESULTS, Rig, SALES, awaits, calls, scheduled, shell, workflow, writes,
};

const DAY: u64 = 86_400;

fn offline(mut export: Value) -> Value {
    export["schedule"]["releaseState"] = json!("OFFLINE");
    export
}

#[test]
fn latest_run_of_a_day_satisfies_a_dependency_whatever_the_schedule() {
    let waits = vec![awaits(11, 0, "today"), awaits(12, 120, "today"), writes("report")];
    let rig = Rig::new(&[
        offline(scheduled("0 0 0 * * ? *", workflow(SALES, 11, "manual", vec![writes("manual")]))),
        scheduled("0 0 * * * ? *", workflow(SALES, 12, "hourly", vec![writes("hourly")])),
        workflow(SALES, 13, "report", waits),
    ]);
    rig.sh(IMPORT).exits(0).prints("3 exact");
    rig.sh("for name in manual hourly report; do
        quorate submit sales::$name --logical-time 2025-03-01T09:00 --wait --timeout 1m; done")
        .exits(0);
    assert_eq!(rig.ledger(), "manual\nhourly\nreport\n");
}

#[test]
fn check_lists_the_dependencies_that_would_not_pass() {
    let (hourly, task) = ("0 0 * * * ? *", || vec![writes("ran")]);
    let waits = [
        awaits(11, 0, "today"),
        awaits(12, 0, "today"),
        awaits(13, 0, "today"),
        awaits(14, 0, "lastWeek"),
        awaits(14, 140, "lastMonthBegin"),
        awaits(15, 0, "lastMonthBegin"),
        awaits(21, 0, "today"),
    ];
    let rig = Rig::new(&[
        offline(scheduled(hourly, workflow(SALES, 11, "manual", task()))),
        scheduled(hourly, workflow(SALES, 12, "parent", vec![calls(13)])),
        workflow(SALES, 13, "child", task()),
        scheduled(hourly, workflow(SALES, 14, "broken", task())),
        workflow(SALES, 15, "done", task()),
        scheduled(hourly, workflow(SALES, 16, "report", waits.into())),
        workflow(FINANCE, 21, "stays", task()),
    ]);
    // The next run may already be in the next month.
    let mut state = rig.dolphin.state();
    for day in (0..62).map(|ago| local(now() - ago * DAY)).filter(|day| &day[8..10] == "01") {
        let midnight = format!("{} 00:00:00", &day[..10]);
        state.add_instance(14, &midnight, "FAILURE");
        state.add_instance(15, &midnight, "SUCCESS");
    }
    drop(state);
    rig.sh(&IMPORT.replace("--out", "--project sales --out")).exits(0);
    let copy = format!("{RESULTS} --project sales --days 70");
    let report: Value =
        serde_json::from_str(&rig.sh(&format!("{copy} -o json")).exits(0).out).unwrap();
    let lines =
        Vec::from_iter(report["waits"].as_array().unwrap().iter().map(|it| it.as_str().unwrap()));
    let expected = [
        "task t0 would wait: sales::manual has no active schedule, and no run for",
        "task t3 would wait: sales::broken has no run for",
        "task t4 would not pass: sales::broken failed for",
        "task t6 would fail: sales::workflow-21 is not in the cluster",
    ];
    assert!(
        expected.iter().all(|start| lines.iter().any(|line| line.contains(start))),
        "{lines:#?}"
    );
    let passes = |id| lines.iter().all(|line| !line.contains(&format!("task {id} ")));
    assert!(["t1", "t2", "t5"].into_iter().all(passes), "{lines:#?}");
    rig.sh(&format!("{copy} --language zh-CN"))
        .exits(0)
        .prints("任务 t0 将会等待：sales::manual 没有生效的定时");
}

#[test]
fn run_of_some_tasks_satisfies_a_dependency_on_its_workflow_but_not_on_all_tasks() {
    let mut on_all = awaits(11, 0, "today");
    on_all["taskParams"]["dependence"]["dependTaskList"][0]["dependItemList"][0]["depTaskCode"] =
        json!(-1);
    let rig = Rig::new(&[
        workflow(SALES, 11, "load", vec![writes("first"), writes("second")]),
        workflow(SALES, 12, "report", vec![awaits(11, 0, "today"), writes("report")]),
        workflow(SALES, 13, "strict", vec![on_all, writes("strict")]),
    ]);
    rig.sh(IMPORT).exits(0).prints("2 exact");
    let options = "--logical-time 2025-03-01T09:00 --wait --timeout 1m";
    rig.sh(&format!("quorate submit sales::load --from t1 {options}")).exits(0);
    rig.sh("quorate submit sales::strict --logical-time 2025-03-01T09:00").exits(0);
    rig.sh(&format!("quorate submit sales::report {options}")).exits(0);
    rig.sh("quorate ls --namespace sales --workflow strict").exits(0).prints("running");
    assert_eq!(rig.ledger(), "second\nreport\n");
}

#[test]
fn run_that_ended_last_decides_a_dependency() {
    let early_fails = "[ $[HH] = 04 ] || { until [ -s LEDGER ]; do sleep 0.1; done; false; }";
    let rig = Rig::new(&[
        scheduled("0 0 * * * ? *", workflow(SALES, 11, "load", vec![shell(early_fails)])),
        workflow(SALES, 12, "report", vec![awaits(11, 0, "today"), writes("report")]),
    ]);
    rig.sh(IMPORT).exits(0);
    rig.sh("early=$(quorate submit sales::load --logical-time 2025-03-01T02:00 -q)
        quorate submit sales::load --logical-time 2025-03-01T04:00 --wait
        echo open > ledger; quorate wait $early")
        .exits(3);
    rig.sh("quorate submit sales::report --logical-time 2025-03-01T09:00 --wait").exits(3);
    assert_eq!(rig.ledger(), "open\n");

    // Marking an older run as succeeded does not make it the last.
    rig.sh("older=$(quorate submit sales::load --logical-time 2025-03-03T01:00 -q)
        ! quorate wait $older
        ! quorate submit sales::load --logical-time 2025-03-03T02:00 --wait
        quorate retry $older --mark-success t0 --wait")
        .exits(0);
    rig.sh("quorate submit sales::report --logical-time 2025-03-03T09:00 --wait").exits(3);

    // A manual run beats a scheduled one that began earlier, even after a rerun of that one.
    rig.sh("quorate backfill sales::load --at 2025-03-02T04:00 --wait
        scheduled=$(quorate ls --namespace sales -q --limit 1)
        ! quorate submit sales::load --logical-time 2025-03-02T05:30 --wait
        quorate retry $scheduled --all --wait")
        .exits(0);
    rig.sh("quorate submit sales::report --logical-time 2025-03-02T09:00 --wait").exits(3);
}

#[test]
fn run_without_the_awaited_task_counts_only_in_older_releases() {
    for (release, code, ledger) in [("3.1.9", 3, "load\n"), ("3.2.2", 0, "load\nreport\nreport\n")]
    {
        let rig = Rig::new(&[
            workflow(SALES, 11, "load", vec![shell("[ ! -s LEDGER ]"), writes("load")]),
            workflow(SALES, 12, "report", vec![awaits(11, 111, "today"), writes("report")]),
        ]);
        rig.sh(&IMPORT.replace("--out", &format!("--dolphinscheduler-version {release} --out")))
            .exits(0);
        let run = |what: &str| {
            rig.sh(&format!("quorate submit sales::{what} --logical-time 2025-03-01T09:00 --wait"))
        };
        run("load").exits(0);
        for failing in ["load --until t0", "load"] {
            run(failing).exits(3);
            run("report").exits(code);
        }
        assert_eq!(rig.ledger(), ledger, "{release}");
    }
}
