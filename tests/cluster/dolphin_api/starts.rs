//! The settings of a start or a complement reach its runs, and no others.

use serde_json::{Value, json};

use super::{Project, START, chain, column, parallel, param, site, site_of, text, timing, with};
use crate::harness::{SOON, until};

fn complement(code: &Value, from: &str, to: &str) -> Value {
    json!({
        "processDefinitionCode": code, "execType": "COMPLEMENT_DATA", "executionOrder": "ASC_ORDER",
        "scheduleTime": {"complementStartDate": from, "complementEndDate": to},
    })
}

fn dependent_task(code: u64, upstream: &Value) -> Value {
    let item = json!({"definitionCode": upstream, "depTaskCode": 0, "dateValue": "today"});
    let wait = json!({"dependence": {"dependTaskList": [{"dependItemList": [item]}]}});
    json!({"code": code, "name": "wait", "taskType": "DEPENDENT", "taskParams": wait})
}

/// Adds an online schedule for each midnight of the 3rd and 4th of March 2024.
fn schedule_two_days(api: &Project, code: &Value) {
    let bounds = json!({"startTime": "2024-03-03 00:00:00", "endTime": "2024-03-04 00:00:00"});
    let schedule = with(timing("0 0 0 * * ? *"), &bounds);
    let form = json!({"processDefinitionCode": code, "schedule": schedule});
    let id = api.ok("POST", "schedules", &form)["id"].take();
    api.ok("POST", &format!("schedules/{id}/online"), &Value::Null);
}

#[test]
fn complement_ignores_the_start_and_end_of_the_schedule() {
    let (_cluster, api, ledger) = site();
    let code = api.define(&chain("daily", &[ledger.write("${day}")]));
    schedule_two_days(&api, &code);
    api.ok("POST", START, &complement(&code, "2024-02-01 00:00:00", "2024-02-02 00:00:00"));
    api.await_instances(&code, 2);
    api.ok("POST", START, &complement(&code, "2024-03-02 00:00:00", "2024-03-05 00:00:00"));
    api.await_instances(&code, 6);
    let days = ["0201", "0202", "0302", "0303", "0304", "0305"];
    assert_eq!(ledger.lines(), days.map(|day| format!("2024{day}")));
}

#[test]
fn complement_evaluates_time_placeholders_for_each_date() {
    let (_cluster, api, ledger) = site();
    // This workflow reads no time, so it has no time zone.
    let form = chain("daily", &[ledger.write("${x} ${y} ${z}")]);
    let globals = json!({"globalParams": [param("x", "d"), param("y", "d")]});
    let code = api.define(&with(form, &globals));
    let dates = complement(&code, "2024-03-01 00:00:00", "2024-03-02 00:00:00");
    let given = |values: Value| with(dates.clone(), &json!({"startParams": values}));
    api.refuses("POST", START, &given(json!({"z": "$[yyyy]"})), 10001, "declare it as global");
    let values = json!({"x": "t_$[yyyy-MM-dd-2]", "y": "${system.biz.date}", "z": "7"});
    api.ok("POST", START, &given(values));
    api.await_instances(&code, 2);
    assert_eq!(ledger.lines(), ["t_2024-02-28 20240229 7", "t_2024-02-29 20240301 7"]);
}

#[test]
fn dependents_get_the_start_parameters_and_start_at_their_dependent_task() {
    let (_cluster, api, ledger) = site();
    let line = |name: &str| ledger.write(&format!("{name} ${{x}} ${{same}} ${{day}}"));
    let globals = |same| [param("x", "d"), param("same", same), param("day", "none")];
    let up = api.define(&with(chain("up", &[line("up")]), &json!({"globalParams": globals("a")})));
    let tasks = [line("before"), String::new(), line("down"), ledger.write("${own} ${loose}")];
    let mut form = chain("down", &tasks);
    form["globalParams"] = globals("b").into_iter().chain([param("own", "d")]).collect();
    form["taskDefinitionJson"][1] = dependent_task(2, &up);
    let down = api.define(&form);
    let mut form = chain("last", &[String::new(), ledger.write("last ${day}")]);
    form["taskDefinitionJson"][0] = dependent_task(1, &down);
    let last = api.define(&form);
    for code in [&up, &down, &last] {
        schedule_two_days(&api, code);
    }
    let form = json!({
        "complementDependentMode": "ALL_DEPENDENT", "allLevelDependent": true,
        "startParams": {"x": "fix", "same": "a", "day": "$[MMdd-1]", "own": "o", "loose": "l"},
    });
    let day = "2024-03-01 00:00:00";
    api.ok("POST", START, &with(complement(&up, day, day), &form));
    api.await_instances(&last, 1);
    assert_eq!(ledger.lines(), ["up fix a 0229", "down fix a 0229", "o l", "last 0229"]);
}

#[test]
fn failure_strategy_applies_to_one_instance_and_its_reruns() {
    let (_cluster, api, ledger) = site();
    let slow = format!("{}; {}", ledger.wait("go"), ledger.write("late"));
    let code = api.define(&parallel("daily", &["false".to_owned(), slow]));
    let id = api.start(&code, &json!({"failureStrategy": "END"}));
    assert_eq!(api.await_state(&id, "FAILURE")["failureStrategy"], "END");
    api.execute(&id, "REPEAT_RUNNING");
    assert_eq!(api.await_state(&id, "FAILURE")["runTimes"], 2);

    let id = api.start(&code, &Value::Null);
    until(SOON, "a task fails", || (api.tasks(&id)[0]["state"] == "FAILURE").then_some(()));
    ledger.open("go");
    assert_eq!(api.await_state(&id, "FAILURE")["processDefinitionVersion"], 1);
    assert_eq!(ledger.lines(), ["late"]);
}

#[test]
fn group_environment_tenant_and_alerts_reach_the_tasks_that_have_none() {
    let (mut cluster, api, ledger) = site();
    cluster.start_worker("special", &["--label", "group=g", "--trust-namespace", "sales"]);
    cluster.start_worker("other", &["--label", "group=h", "--trust-namespace", "sales"]);
    for (name, zone) in [("environment-3", "east"), ("environment-4", "west")] {
        let path = format!("environments/{name}?namespace=sales");
        api.native("PUT", &path, &json!({"env": {"ZONE": zone}}));
    }
    api.native("PUT", "channels/alert-group-2?namespace=sales", &json!({"kind": "log"}));
    let line = ledger.write("$ZONE");
    let mut form = chain("daily", &[line.clone(), line]);
    form["taskDefinitionJson"][1]["workerGroup"] = "h".into();
    form["taskDefinitionJson"][1]["environmentCode"] = 4.into();
    let code = api.define(&form);
    let settings = json!({
        "workerGroup": "g", "environmentCode": 3, "warningType": "SUCCESS", "warningGroupId": 2,
    });
    let id = api.start(&code, &settings);
    api.await_state(&id, "SUCCESS");
    assert_eq!(ledger.lines(), ["east", "west"]);
    let workers = cluster.client.list("/v1/workers");
    let host =
        |name| format!("worker-w{}", workers.iter().find(|it| it["name"] == name).unwrap()["id"]);
    assert_eq!(column(&api.tasks(&id), "host"), ["special", "other"].map(host));
    let run = text(&cluster.client.list("/v1/runs?namespace=sales")[0]["id"]);
    let alerts = api.native("GET", &format!("runs/{run}"), &Value::Null)["alerts"].take();
    assert_eq!(column(&alerts, "channel"), ["sales::alert-group-2"]);

    // No worker offers this user, so the task must not run as another.
    let id = api.start(&code, &json!({"tenantCode": "no-such-user"}));
    api.await_state(&id, "FAILURE");
    let run = &cluster.client.list("/v1/runs?namespace=sales")[0];
    let tasks = api.native("GET", &format!("runs/{}/tasks", text(&run["id"])), &Value::Null);
    assert!(text(&tasks).contains("no-such-user") && ledger.lines().len() == 2, "{tasks}");
}

#[test]
fn undeclared_parameters_replace_their_placeholders_and_several_nodes_start() {
    let (_cluster, api, ledger) = site();
    let quoted = format!("own='${{batch}}'; {}", ledger.write("b $own"));
    let mut form =
        chain("daily", &[ledger.write("a"), quoted, ledger.write("c"), ledger.write("d")]);
    form["taskRelationJson"][2]["preTaskCode"] = 1.into();
    let code = api.define(&form);
    let form = json!({
        "workflowDefinitionCode": code, "startNodeList": "2,3", "timeout": 60, "colour": "red",
        "startParams": {"batch": "7 日", "request_id": "r1"},
    });
    let id = api.upload(START, &form);
    api.await_state(&id, "SUCCESS");
    let listed = text(&api.list("process-instances", "")[0]["globalParams"]);
    assert!(listed.contains("r1") && listed.contains("7 日"), "{listed}");
    let mut lines = ledger.lines();
    lines.sort();
    assert_eq!(lines, ["b 7 日", "c", "d"]);

    let long = api.define(&chain("long", &["true\n".repeat(60) + "echo ${batch}"]));
    let form = json!({"processDefinitionCode": long, "startParams": {"batch": "7"}});
    api.refuses("POST", START, &form, 10001, "declare it");
}

#[test]
fn shell_syntax_in_a_value_is_refused_in_long_scripts_and_sub_workflows() {
    let (_cluster, api, ledger) = site();
    let child = api.define(&chain("child", &[ledger.write("child ${day}")]));
    let mut form = chain("parent", &[String::new()]);
    form["taskDefinitionJson"][0]["taskType"] = "SUB_PROCESS".into();
    form["taskDefinitionJson"][0]["taskParams"] = json!({"processDefinitionCode": child});
    let long = chain("long", &["true\n".repeat(60) + &ledger.write("long ${day}")]);
    for code in [api.define(&form), api.define(&long)] {
        let form = json!({"processDefinitionCode": code, "startParams": {"day": "$(date)"}});
        api.refuses("POST", START, &form, 10001, "send the final value");
        // In double quotes, DolphinScheduler keeps an apostrophe too.
        api.await_state(&api.start(&code, &json!({"startParams": {"day": "it's"}})), "SUCCESS");
    }
    assert_eq!(ledger.lines(), ["child it's", "long it's"]);
}

#[test]
fn dry_run_succeeds_without_running_a_task_or_firing_a_trigger() {
    let (cluster, api, ledger) = site();
    let code = api.define(&chain("daily", &[ledger.write("a"), ledger.write("b")]));
    let follower = format!("triggers: [{{workflow: daily}}]\nrun: {}\n", ledger.write("follower"));
    api.native("PUT", "workflows/follower?namespace=sales", &follower.into());
    let id = api.start(&code, &json!({"dryRun": 1}));
    assert_eq!(api.await_state(&id, "SUCCESS")["dryRun"], 1);
    assert_eq!(column(&api.tasks(&id), "state"), ["SUCCESS"; 2]);
    api.execute(&id, "REPEAT_RUNNING");
    let dates = complement(&code, "2024-03-01 00:00:00", "2024-03-02 00:00:00");
    api.ok("POST", START, &with(dates, &json!({"dryRun": 1})));
    assert_eq!(column(&api.await_instances(&code, 3), "dryRun"), ["1"; 3]);

    api.start(&code, &Value::Null);
    ledger.await_line("follower");
    super::await_idle(&cluster);
    assert_eq!(ledger.lines(), ["a", "b", "follower"]);
}

#[test]
fn complement_covers_one_task_with_a_priority_up_to_the_end_of_today() {
    let (mut cluster, api, ledger) = site();
    let second =
        format!("{}; {}", ledger.wait("go"), ledger.write("$[yyyy-MM-dd HH:mm:ss] ${batch}"));
    let code = api.define(&chain("daily", &[ledger.write("a"), second, ledger.write("c")]));
    let form = json!({"processDefinitionCode": code, "schedule": timing("59 59 23 * * ? *")});
    let path = format!("schedules/{}", api.ok("POST", "schedules", &form)["id"]);
    api.ok("POST", &format!("{path}/online"), &Value::Null);
    let today = jiff::Timestamp::now().in_tz("Asia/Shanghai").unwrap().date();
    let days = [today.yesterday().unwrap(), today];
    let dates = complement(&code, &format!("{} 00:00:00", days[0]), &format!("{today} 23:59:59"));
    let only = json!({
        "startNodeList": 2, "taskDependType": "TASK_ONLY", "processInstancePriority": "HIGH",
        "startParams": {"batch": "7"},
    });
    api.ok("POST", START, &with(dates, &only));
    api.ok("POST", &format!("{path}/offline"), &Value::Null);
    // The second date starts from the stored settings.
    cluster.nodes[0].kill();
    cluster.nodes[0].restart();
    cluster.await_leader();
    ledger.open("go");
    let found = api.await_instances(&code, 2);
    assert_eq!(column(&found, "processInstancePriority"), ["HIGH"; 2]);
    let mut lines = ledger.lines();
    // The restart may repeat the first task.
    lines.dedup();
    assert_eq!(lines, days.map(|day| format!("{day} 23:59:59 7")));
}

#[test]
fn complement_covers_one_level_of_dependents_or_all() {
    let (_cluster, api, ledger) = site();
    let mut codes = Vec::<Value>::new();
    for name in ["first", "second", "third"] {
        let mut form = chain(name, &["true".to_owned(), ledger.write(&format!("{name} ${{day}}"))]);
        if let Some(upstream) = codes.last() {
            form["taskDefinitionJson"][0] = dependent_task(1, upstream);
        }
        let code = api.define(&form);
        let form =
            json!({"processDefinitionCode": code, "schedule": timing("0 0 5 * 3 ? 2024,2099")});
        let id = api.ok("POST", "schedules", &form)["id"].take();
        api.ok("POST", &format!("schedules/{id}/online"), &Value::Null);
        codes.push(code);
    }
    for (day, is_deep) in [("01", false), ("02", true)] {
        let [from, to] = ["00:00:00", "23:59:59"].map(|time| format!("2024-03-{day} {time}"));
        let mode =
            json!({"complementDependentMode": "ALL_DEPENDENT", "allLevelDependent": is_deep});
        api.ok("POST", START, &with(complement(&codes[0], &from, &to), &mode));
        ledger.await_line(&format!("second 202403{day}"));
    }
    api.await_instances(&codes[2], 1);
    let expected = [
        "first 20240301",
        "second 20240301",
        "first 20240302",
        "second 20240302",
        "third 20240302",
    ];
    assert_eq!(ledger.lines(), expected);
}

#[test]
fn release_3_1_ignores_the_parameters_of_later_releases() {
    let (_cluster, api, ledger) = site_of("3.1");
    let code = api.define(&chain("daily", &[ledger.write("${day}")]));
    let later = json!({
        "tenantCode": "no-such-user", "testFlag": 1, "version": 9, "executionOrder": "DESC_ORDER",
    });
    let dates = complement(&code, "2024-03-01 00:00:00", "2024-03-02 00:00:00");
    api.ok("POST", START, &with(dates, &later));
    api.await_instances(&code, 2);
    assert_eq!(ledger.lines(), ["20240301", "20240302"]);
}
