//! `import --results`.

use serde_json::json;

use super::{
    FINANCE, IMPORT, RESULTS, Rig, SALES, awaits, calls, scheduled, shell, workflow, writes,
};

/// Fires only in the past, so that no test depends on today's date.
const NIGHTLY: &str = "0 0 2 * * ? 2025";

fn copy() -> String {
    format!("{RESULTS} --days 3660")
}

#[test]
fn monthly_dependency_passes_only_when_every_imported_day_succeeded() {
    let tasks =
        vec![awaits(11, 0, "lastMonth"), awaits(12, 120, "lastMonthEnd"), writes("monthly")];
    let rig = Rig::new(&[
        scheduled(NIGHTLY, workflow(SALES, 11, "daily", vec![calls(12)])),
        workflow(SALES, 12, "child", vec![writes("child")]),
        workflow(FINANCE, 21, "monthly", tasks),
    ]);
    let mut state = rig.dolphin.state();
    state.is_renamed = true;
    for day in 1..=28 {
        state.add_instance(11, &format!("2025-02-{day:02} 02:00:00"), "SUCCESS");
    }
    state.add_instance(12, "2025-02-28 02:00:00", "SUCCESS")["isSubProcess"] = json!("YES");
    state.instances[27]["tasks"] =
        json!([{"id": 28, "taskCode": 110, "state": "SUCCESS", "taskType": "SUB_WORKFLOW"}]);
    state.instances[9]["state"] = json!("FAILURE");
    state.add_instance(11, "2025-02-10 02:00:00", "SUCCESS")["dryRun"] = json!(1);
    drop(state);
    rig.sh(&copy()).prints_stderr("apply that folder first");
    rig.sh(IMPORT).exits(0);
    rig.sh("quorate import --from-url $DOLPHIN --results")
        .exits(2)
        .prints_stderr("480 minutes ahead");
    rig.sh(&copy()).exits(0).prints("29 results copied");
    let monthly = "quorate submit 财务-报表::monthly --logical-time 2025-03-01 --wait";
    assert_ne!(rig.sh(monthly).code, Some(0));
    assert_eq!(rig.ledger(), "");

    rig.dolphin.state().instances[9]["state"] = json!("SUCCESS");
    rig.sh(&copy()).exits(0).prints("1 result copied, 27 unchanged");
    rig.sh(monthly).exits(0);
    assert_eq!(rig.ledger(), "monthly\n");
}

#[test]
fn imported_failure_starts_nothing_and_is_repaired_with_its_values() {
    let mut producer = shell("echo '${setValue(rows=7)}'");
    producer["taskParams"]["localParams"] =
        json!([{"prop": "rows", "direct": "OUT", "type": "VARCHAR", "value": ""}]);
    let rig = Rig::new(&[
        scheduled(NIGHTLY, workflow(SALES, 10, "report", vec![awaits(11, 110, "today")])),
        scheduled(
            NIGHTLY,
            workflow(SALES, 11, "daily", vec![writes("done"), producer, writes("rows=${rows}")]),
        ),
    ]);
    let task = |code: u64, state: &str| json!({"id": code, "taskCode": code, "state": state});
    rig.dolphin.state().add_instance(11, "2025-02-01 02:00:00", "FAILURE")["tasks"] =
        json!([task(110, "SUCCESS"), task(111, "SUCCESS"), task(112, "FAILURE")]);
    // The reader is copied before the date that it read.
    rig.dolphin.state().add_instance(10, "2025-02-01 01:00:00", "SUCCESS");
    rig.sh(IMPORT).exits(0);
    rig.sh(r#"echo "hooks: {failure: {run: echo hook >> $PWD/ledger}}" >> site/sales/daily.quorate.yaml
        echo "{triggers: {workflow: report}, run: echo fired >> $PWD/ledger}" > site/sales/next.quorate.yaml
        quorate apply -R site"#).exits(0);
    rig.sh(&copy()).exits(0).prints("2 results copied");
    assert!(!rig.sh("quorate dates sales::report").prints("succeeded").out.contains("stale"));
    rig.sh("quorate retry $(quorate ls --namespace sales --state failed -q)")
        .exits(7)
        .prints_stderr("no outputs to reuse");
    rig.sh("quorate repair sales::daily --from 2025-02-01 --to 2025-02-01 --yes --wait").exits(0);
    assert_eq!(rig.ledger(), "rows=7\n");
    rig.sh(&copy()).exits(0).prints("0 results copied").prints("the result here stays");
}

#[test]
fn repair_takes_the_parameters_of_the_failed_instance() {
    let globals = |value: &str| json!(json!([{"prop": "dt", "value": value}]).to_string());
    let mut daily = workflow(SALES, 11, "daily", vec![writes("${dt}")]);
    daily["processDefinition"]["globalParams"] = globals("$[yyyyMMdd-1]");
    let rig = Rig::new(&[scheduled(NIGHTLY, daily)]);
    rig.dolphin.state().add_instance(11, "2025-02-01 02:00:00", "FAILURE")["globalParams"] =
        globals("20241215");
    rig.sh(IMPORT).exits(0);
    rig.sh(&copy()).exits(0);
    rig.sh("quorate repair sales::daily --from 2025-02-01 --to 2025-02-01 --yes --wait").exits(0);
    assert_eq!(rig.ledger(), "20241215\n");
}
