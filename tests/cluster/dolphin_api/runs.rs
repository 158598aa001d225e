//! Starting, following and controlling instances.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{START, chain, column, param, site, text, timing, with};
use crate::harness::{SOON, until};

const RECOVER: &str = "START_FAILURE_TASK_PROCESS";

#[test]
fn instance_keeps_its_id_through_reruns_a_restart_and_the_deletion_of_its_first_run() {
    let (mut cluster, api, ledger) = site();
    let second =
        format!("{} && {} && {}", ledger.test("fixed"), ledger.write("b"), ledger.wait("go"));
    let first = format!("printf '一\\r\\ntwo\\nend'; {}", ledger.write("a ${day}"));
    let code = api.define(&chain("daily", &[first, second]));
    let id = api.start(&code, &json!({"startParams": {"day": "x+y 日"}, "failureStrategy": "END"}));
    api.await_state(&id, "FAILURE");
    let failed = api.tasks(&id);
    ledger.open("fixed");

    let form = json!({"processInstanceId": id, "executeType": RECOVER});
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| api.send("POST", "executors/execute", &form));
        }
    });
    ledger.open("go");
    assert_eq!(api.await_state(&id, "SUCCESS")["runTimes"], 2);
    super::await_idle(&cluster);
    assert_eq!(ledger.lines(), ["a x+y 日", "b"]);
    api.refuses("POST", "executors/execute", &form, 50006, "SUCCESS");
    let tasks = api.tasks(&id);
    assert!(tasks[0]["id"] == failed[0]["id"] && tasks[1]["id"] != failed[1]["id"], "{tasks}");
    let log = |rest| api.get(&format!("/log/detail?taskInstanceId={}&{rest}", tasks[0]["id"]));
    assert!(text(&log("skipLineNum=0&limit=1")["message"]).ends_with("\n一\r\n"));
    assert_eq!(log("skipLineNum=1&limit=9"), json!({"lineNum": 2, "message": "two\r\nend\r\n"}));

    let runs = cluster.client.list("/v1/runs?namespace=sales");
    api.native("POST", &format!("runs/{}/retry", text(&runs[0]["id"])), &json!({"scope": "all"}));
    assert_eq!(api.await_state(&id, "SUCCESS")["runTimes"], 3);
    for run in &runs {
        api.native("DELETE", &format!("runs/{}", text(&run["id"])), &Value::Null);
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].restart();
    cluster.await_leader();
    api.execute(&id, "REPEAT_RUNNING");
    assert_eq!(api.await_state(&id, "SUCCESS")["runTimes"], 4);
    assert_eq!(ledger.lines(), ["a x+y 日", "b"].repeat(3));
    assert_eq!(column(&api.list("process-instances", ""), "id"), [text(&id)]);
    assert_eq!(api.list("process-instances", "stateType=FAILURE"), json!([]));
}

#[test]
fn forced_success_starts_nothing_until_the_recovery() {
    let (_cluster, api, ledger) = site();
    let scripts = ["a", "b"].map(|line| ledger.write(line) + "; false");
    let id = api.start(&api.define(&chain("daily", &scripts)), &Value::Null);
    let force = |at: usize| {
        api.await_state(&id, "FAILURE");
        let path = format!("task-instances/{}/force-success", api.tasks(&id)[at]["id"]);
        api.ok("POST", &path, &Value::Null);
    };
    force(0);
    assert_eq!(api.await_state(&id, "FAILURE")["runTimes"], 1);
    assert_eq!(column(&api.tasks(&id), "state"), ["FORCED_SUCCESS"]);
    api.execute(&id, RECOVER);
    force(1);
    api.await_state(&id, "SUCCESS");
    assert_eq!(column(&api.list("task-instances", ""), "state"), ["FORCED_SUCCESS"; 2]);
    assert_eq!(ledger.lines(), ["a", "b"]);
}

#[test]
fn instances_pause_and_stop_and_outlive_the_release_of_their_workflow() {
    let (_cluster, api, ledger) = site();
    let first = format!("{}; {}", ledger.write("a${day}"), ledger.wait("go${day}"));
    let form = chain("daily", &[first, ledger.write("b${day}")]);
    let code = api.define(&with(form, &json!({"executionType": "SERIAL_DISCARD"})));
    let one = api.start(&code, &json!({"startParams": {"day": "1"}}));
    ledger.await_line("a1");
    api.execute(&one, "PAUSE");
    api.await_state(&one, "READY_PAUSE");
    ledger.open("go1");
    api.await_state(&one, "PAUSE");
    api.execute(&one, "STOP");
    api.await_state(&one, "STOP");

    let two = api.start(&code, &json!({"startParams": [param("day", "2")]}));
    let resume = json!({"processInstanceId": one, "executeType": "RECOVER_SUSPENDED_PROCESS"});
    api.refuses("POST", "executors/execute", &resume, 50015, "would not start");
    api.release(&code, "OFFLINE");
    api.refuses("POST", START, &json!({"processDefinitionCode": code}), 50004, "offline");
    ledger.open("go2");
    api.await_state(&two, "SUCCESS");
    api.release(&code, "ONLINE");
    api.ok("POST", "executors/execute", &resume);
    api.await_state(&one, "SUCCESS");
    assert_eq!(ledger.lines(), ["a1", "a2", "b2", "b1"]);
}

#[test]
fn start_options_take_effect_or_are_refused_before_anything_runs() {
    let (cluster, api, ledger) = site();
    let mut form = chain("daily", &["a", "b${own}", "c${day}"].map(|line| ledger.write(line)));
    form["taskRelationJson"][2]["preTaskCode"] = 1.into();
    form["globalParams"] = json!([param("day", "0"), param("own", "0"), param("db_password", "")]);
    form["taskDefinitionJson"][1]["taskParams"]["localParams"] = json!([param("own", "1")]);
    let code = api.define(&form);
    let refused = json!([
        {"dryRun": 2}, {"testFlag": 1}, {"environmentCode": 7}, {"startNodeList": "2,9"},
        {"warningType": "ALL", "warningGroupId": 1}, {"execType": "SCHEDULER"},
        {"processInstancePriority": "TOP"}, {"startParams": "{"}, {"startParams": {"own": "2"}},
        {"startParams": {"db_password": "x"}}, {"startParams": {"day": "${own}"}},
        {"startParams": {"day": "$(date)"}}, {"startParams": {"day": "\\\"a"}},
    ]);
    for option in refused.as_array().unwrap() {
        let name = option.as_object().unwrap().keys().min().unwrap();
        api.refuses(
            "POST",
            START,
            &with(json!({"processDefinitionCode": code}), option),
            10001,
            name,
        );
    }
    api.refuses("GET", "/k8s-namespace", &Value::Null, 10001, "not supported");
    assert_eq!(api.send("GET", "workflow-instances/1", &Value::Null).status, 404);
    api.refuses(
        "GET",
        "process-instances?pageNo=1&pageSize=1&host=a",
        &Value::Null,
        10001,
        "host is not supported",
    );
    api.refuses("GET", "/projects/7", &Value::Null, 10018, "7");
    api.refuses("GET", "process-instances/7", &Value::Null, 50001, "7");
    assert!(cluster.client.list("/v1/runs?namespace=sales").is_empty());

    let id = api.start(&code, &json!({"startNodeList": 2, "taskDependType": "TASK_PRE"}));
    api.await_state(&id, "SUCCESS");
    let only = json!({
        "startNodeList": 3, "taskDependType": "TASK_ONLY", "processInstancePriority": "HIGH",
        "startParams": {"day": "$[yyyy-MM]"},
    });
    let found = api.await_state(&api.start(&code, &only), "SUCCESS");
    assert_eq!(found["processInstancePriority"], "HIGH");
    assert_eq!(ledger.lines(), ["a", "b1", &format!("c{:.7}", text(&found["startTime"]))]);
}

#[test]
fn backfill_runs_each_local_date_once_and_every_instance_is_found_by_id() {
    let (_cluster, api, ledger) = site();
    let code = api.define(&chain("daily", &[ledger.write("${day} $[HH]")]));
    let backfill = |last: &str, mode: &str, count: usize| {
        let end = format!("2024-03-{last} 00:00:00");
        let form = json!({
            "processDefinitionCode": code, "execType": "COMPLEMENT_DATA", "runMode": mode,
            "scheduleTime": {"complementStartDate": "2024-03-01 00:00:00", "complementEndDate": end},
            "startParams": {"day": "$[yyyyMMdd]"},
        });
        let path =
            format!("process-instances/trigger?triggerCode={}", api.ok("POST", START, &form));
        let is_done = |found: &Value| column(found, "state") == vec!["SUCCESS"; count];
        until(SOON, "the backfill ends", || Some(api.get(&path)).filter(is_done))
    };
    backfill("03", "RUN_MODE_SERIAL", 3);
    assert_eq!(ledger.lines(), ["20240303 00", "20240302 00", "20240301 00"]);

    let form = json!({"processDefinitionCode": code, "schedule": timing("0 0 5 * 3 ? 2024,2099")});
    let schedule = api.ok("POST", "schedules", &form);
    api.ok("POST", &format!("schedules/{}/online", schedule["id"]), &Value::Null);
    let found = backfill("13", "RUN_MODE_PARALLEL", 12);
    let mut lines = ledger.lines().split_off(3);
    lines.sort();
    assert_eq!(lines, (1..=12).map(|day| format!("202403{day:02} 05")).collect::<Vec<_>>());
    assert_eq!(BTreeSet::from_iter(column(&found, "scheduleTime")).len(), 12);
    let page = api.get("process-instances?pageNo=2&pageSize=12");
    assert_eq!([&page["total"], &page["totalPage"], &page["pageNo"]], [15, 2, 12]);
    for row in page["totalList"].as_array().unwrap() {
        assert_eq!(api.await_state(&row["id"], "SUCCESS")["scheduleTime"], row["scheduleTime"]);
    }
}

#[test]
fn executing_one_task_keeps_the_failure_of_another() {
    let (_cluster, api, ledger) = site();
    let code = api.define(&chain("daily", &[ledger.write("a"), "false".to_owned()]));
    let id = api.start(&code, &Value::Null);
    api.await_state(&id, "FAILURE");
    let failed = api.tasks(&id)[1].take();
    for _ in 0..2 {
        let form =
            json!({"processInstanceId": id, "startNodeList": 1, "taskDependType": "TASK_ONLY"});
        api.ok("POST", "executors/execute-task", &form);
        api.await_state(&id, "SUCCESS");
        assert_eq!(api.tasks(&id)[1], failed);
    }
    assert_eq!(ledger.lines(), ["a"; 3]);
}
