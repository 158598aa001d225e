//! Definitions and schedules, both posted and imported.

use quorate_import::{Format, Importer, Options};
use serde_json::{Value, json};

use super::{Project, START, chain, column, param, site, text, timing, with};

const DEFINE: &str = "process-definition";

/// Reads a definition as the form that stores it again.
fn read_form(api: &Project, code: &Value) -> Value {
    let read = api.get(&format!("{DEFINE}/{code}"));
    json!({
        "name": read["processDefinition"]["name"], "releaseState": "ONLINE",
        "globalParams": read["processDefinition"]["globalParams"],
        "taskDefinitionJson": read["taskDefinitionList"],
        "taskRelationJson": read["processTaskRelationList"],
    })
}

fn one_task(name: &str, kind: &str, params: &Value) -> Value {
    let task = json!({"code": 1, "name": "t1", "taskType": kind, "taskParams": params});
    with(chain(name, &[String::new()]), &json!({"taskDefinitionJson": [task]}))
}

#[test]
fn passwords_reach_the_task_and_survive_an_edit_but_are_never_stored_or_shown() {
    let (cluster, api, ledger) = site();
    let script = format!("DB_PASSWORD='hunter2-a'\n{}", ledger.write("$DB_PASSWORD ${api_token}"));
    let more = json!({
        "globalParams": [param("api_token", "hunter2-b"), param("unused_password", "hunter2-c")],
        "description": "mysql -phunter2-d",
    });
    let code = api.define(&with(chain("每日 load", &[script]), &more));
    api.await_state(&api.start(&code, &Value::Null), "SUCCESS");

    let (form, path) = (read_form(&api, &code), format!("{DEFINE}/{code}"));
    api.refuses("PUT", &path, &form, 50008, "online");
    api.release(&code, "OFFLINE");
    api.ok("PUT", &path, &with(form.clone(), &json!({"name": "renamed"})));
    let found = api.await_state(&api.start(&code, &Value::Null), "SUCCESS");
    assert_eq!(ledger.lines(), ["hunter2-a hunter2-b"; 2]);
    assert_eq!(column(&api.list(DEFINE, ""), "name"), ["renamed"]);
    assert!(!format!("{found}{form}").contains("hunter2"), "{found}{form}");
    api.refuses(
        "POST",
        DEFINE,
        &with(form, &json!({"releaseState": ""})),
        10105,
        "another workflow",
    );
    let holds = |word: &str| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rqs", word]).arg(cluster.folder().join("node0")).status().unwrap().success()
    };
    assert!(holds("unused_password") && !holds("hunter2"));

    api.release(&code, "OFFLINE");
    api.ok("DELETE", &path, &Value::Null);
    assert!(cluster.client.list("/v1/secrets?namespace=sales").is_empty());
}

#[test]
fn passwords_leave_every_kind_of_task_and_code_stays() {
    let (cluster, api, _) = site();
    let job = json!({"job": {"content": [{"reader": {"parameter": {"password": "hunter2"}}}]}});
    let header = json!({"prop": "Authorization", "httpParametersType": "HEADERS", "value": "Bearer hunter2"});
    let http =
        json!({"url": "http://example.invalid/a", "httpMethod": "GET", "httpParams": [header]});
    let python = json!({"rawScript": "password='hunter2'\ntoken=other\n"});
    for (kind, params, kept) in [
        ("DATAX", json!({"customConfig": 1, "json": job.to_string()}), "reader"),
        ("HTTP", http, "Authorization"),
        ("PYTHON", python.to_string().into(), "token=other"),
    ] {
        let code = api.define(&one_task(kind, kind, &params));
        let file = api.native("GET", &format!("workflows/{kind}?namespace=sales"), &Value::Null);
        for shown in [text(&read_form(&api, &code)), text(&file)] {
            assert!(shown.contains(kept) && !shown.contains("hunter2"), "{shown}");
        }
    }
    assert_eq!(cluster.client.list("/v1/secrets?namespace=sales").len(), 3);
}

#[test]
fn definition_that_cannot_run_is_refused_and_leaves_nothing() {
    let (cluster, api, _) = site();
    let sql = json!({"type": "MYSQL", "datasource": 7, "sql": "DELETE FROM a", "sqlType": 1});
    let jar =
        json!({"rawScript": "PASSWORD=abc sh a.sh", "resourceList": [{"resourceName": "a.sh"}]});
    for (kind, params, code, why) in [
        ("SAGEMAKER", json!({}), 10105, "SAGEMAKER"),
        ("HTTP", json!({"url": "http://example.invalid", "colour": "red"}), 10105, "colour"),
        ("SHELL", jar, 10105, "a.sh"),
        ("SQL", sql, 10105, "connection datasource-7"),
        ("SUB_PROCESS", json!({"processDefinitionCode": 9}), 50003, "9"),
    ] {
        api.refuses("POST", DEFINE, &one_task("a", kind, &params), code, why);
    }
    for (change, why) in [
        (json!({"taskRelationJson": [{"from": 1, "postTaskCode": 1}]}), "preTaskCode"),
        (json!({"globalParams": [{"name": "day"}]}), "prop"),
        (json!({"name": "a\nb"}), "printable"),
    ] {
        api.refuses("POST", DEFINE, &with(chain("a", &["date".to_owned()]), &change), 10001, why);
    }
    for list in ["workflows", "secrets"] {
        assert!(cluster.client.list(&format!("/v1/{list}?namespace=sales")).is_empty());
    }
}

#[test]
fn posted_workflows_use_stored_workflows_and_settings() {
    let (_cluster, api, ledger) = site();
    let long = format!("{}{}", "true\n".repeat(50), ledger.write("${day} $ZONE"));
    let mut form = chain("the child", &[long]);
    form["taskDefinitionJson"][0]["environmentCode"] = 5.into();
    api.refuses("POST", DEFINE, &form, 10105, "environment-5");
    api.native(
        "PUT",
        "environments/environment-5?namespace=sales",
        &json!({"env": {"ZONE": "east"}}),
    );
    let child = api.define(&form);
    let call = |name, code| one_task(name, "SUB_PROCESS", &json!({"processDefinitionCode": code}));
    // Both names are `the-child` in Quorate.
    let parent = api.define(&call("the-child", &child));
    let id = api.start(&parent, &json!({"startParams": {"day": "7"}}));
    api.await_state(&id, "SUCCESS");
    assert_eq!(ledger.lines(), ["7 east"]);
    let path = format!("process-instances/query-sub-by-parent?taskId={}", api.tasks(&id)[0]["id"]);
    let path = format!(
        "process-instances/query-parent-by-sub?subId={}",
        api.get(&path)["subProcessInstanceId"]
    );
    assert_eq!(api.get(&path)["parentWorkflowInstance"], id);

    let item = json!({"definitionCode": parent, "depTaskCode": 1, "dateValue": "today"});
    let wait = json!({"dependence": {"dependTaskList": [{"dependItemList": [item]}]}});
    let waiter = api.define(&one_task("waits", "DEPENDENT", &wait));
    let waiting = api.start(&waiter, &Value::Null);
    // The day may have changed.
    api.start(&parent, &Value::Null);
    api.await_state(&waiting, "SUCCESS");

    api.native("PUT", "workflows/fixed?namespace=sales", &"{origin: {code: 8}, run: date}".into());
    let returns = json!({"processDefinitionCode": 8, "localParams": [output("rows")]});
    api.refuses("POST", DEFINE, &one_task("caller", "SUB_PROCESS", &returns), 10105, "`rows`");

    assert_eq!(api.list("process-instances", &format!("processDefineCode={child}")), json!([]));
    let tenant = json!({"processDefinitionCode": parent, "tenantCode": "etl"});
    api.refuses("POST", START, &tenant, 10001, "does not reach the sub-workflow");
    api.release(&child, "OFFLINE");
    api.refuses("POST", START, &json!({"processDefinitionCode": parent}), 50004, "the child");
}

fn output(name: &str) -> Value {
    with(param(name, ""), &json!({"direct": "OUT"}))
}

#[test]
fn values_reach_sub_workflows_whichever_definition_is_stored_last() {
    let (_cluster, api, ledger) = site();
    let having = |form, params: &[Value]| with(form, &json!({"globalParams": params}));
    let call = |name, code| one_task(name, "SUB_PROCESS", &json!({"processDefinitionCode": code}));
    let leaf = api.define(&having(chain("leaf", &[ledger.write("${a}")]), &[]));
    let middle = api.define(&having(call("middle", &leaf), &[]));
    let values = [param("a", "1"), param("b", "2"), param("c", "3")];
    let top = api.define(&having(call("top", &middle), &values));
    api.await_state(&api.start(&top, &Value::Null), "SUCCESS");

    api.release(&leaf, "OFFLINE");
    let changed = having(chain("leaf", &[ledger.write("${b} ${c}")]), &[param("b", "own")]);
    api.ok("PUT", &format!("{DEFINE}/{leaf}"), &changed);
    api.release(&leaf, "ONLINE");
    api.await_state(&api.start(&top, &Value::Null), "SUCCESS");
    assert_eq!(ledger.lines(), ["1", "2 3"]);

    let reads = api.define(&having(chain("reads", &[ledger.write("${db_password}")]), &[]));
    let secret = having(call("secret", &reads), &[param("db_password", "hunter2")]);
    api.refuses("POST", DEFINE, &secret, 10105, "`db_password`");
}

#[test]
fn environment_of_a_start_runs_in_the_shell_of_the_task() {
    let (_cluster, api, ledger) = site();
    let environment = json!({"env": {"DOLPHIN_ENV": "set -e; db=ods\n"}});
    api.native("PUT", "environments/environment-5?namespace=sales", &environment);
    let script = format!("{}; false; {}", ledger.write("$db"), ledger.write("published"));
    let code = api.define(&chain("plain", &[script]));
    api.await_state(&api.start(&code, &json!({"environmentCode": 5})), "FAILURE");
    assert_eq!(ledger.lines(), ["ods"]);
}

#[test]
fn instance_and_task_show_their_out_parameters() {
    let (_cluster, api, _ledger) = site();
    let params = json!({"rawScript": "echo '#{setValue(row.count=7)}'", "localParams": [output("row.count")]});
    let id = api.start(&api.define(&one_task("counts", "SHELL", &params)), &Value::Null);
    for record in [api.await_state(&id, "SUCCESS"), api.tasks(&id)[0].take()] {
        let pool: Value = serde_json::from_str(&text(&record["varPool"])).unwrap();
        assert_eq!(pool, json!([with(output("row.count"), &json!({"value": "7"}))]));
    }
}

#[test]
fn workflow_that_was_imported_offline_starts_only_after_its_release() {
    let (_cluster, api, ledger) = site();
    let file = format!(
        "labels:\n  dolphinscheduler: offline\norigin: {{code: 5}}\nrun: {}\n",
        ledger.write("ran")
    );
    api.native("PUT", "workflows/retired?namespace=sales", &file.into());
    api.refuses("POST", START, &json!({"processDefinitionCode": 5}), 50004, "offline");
    assert_eq!(column(&api.list(DEFINE, ""), "releaseState"), ["OFFLINE"]);
    api.release(&json!(5), "ONLINE");
    api.await_state(&api.start(&json!(5), &Value::Null), "SUCCESS");
    assert_eq!(ledger.lines(), ["ran"]);
}

#[test]
fn imported_workflow_answers_to_its_old_codes_and_takes_a_new_schedule_and_definition() {
    let (cluster, api, ledger) = site();
    let form = chain("old daily", &[ledger.write("old")]);
    let export = json!({
        "processDefinition": {"code": 22, "projectCode": 11, "projectName": "sales", "name": "old daily"},
        "taskDefinitionList": form["taskDefinitionJson"], "schedule": timing("0 0 0 1 1 ? 2099"),
    });
    let mut settings = Options::default();
    settings.dolphin_version = "3.2".parse().ok();
    let mut importer = Importer::new(settings);
    importer.add("a.json", &export.to_string(), Format::Dolphin, &|_| Err(String::new()));
    let imported = importer.finish(&mut |_, _| {});
    let file = String::from_utf8_lossy(&imported.files[&imported.report.workflows[0].file].bytes);
    api.native("PUT", "workflows/old-daily?namespace=sales", &file.into());

    let (api, code) = (Project { code: 11.into(), ..api }, json!(22));
    assert_eq!(
        api.get("process-definition/query-by-name?name=old+daily")["processDefinition"]["code"],
        22
    );
    api.await_state(&api.start(&code, &json!({"startNodeList": 1})), "SUCCESS");
    let path = format!("schedules/{}", api.list("schedules", "")[0]["id"]);
    let often = json!({"schedule": timing("* * * * * ? *")});
    api.refuses("PUT", &path, &with(often.clone(), &json!({"workerGroup": "gpu"})), 10001, "gpu");
    let stored = api.ok("PUT", &path, &with(often.clone(), &json!({"failureStrategy": "END"})));
    assert_eq!([&stored["releaseState"], &stored["failureStrategy"]], ["OFFLINE", "END"]);

    api.release(&code, "OFFLINE");
    let form =
        with(read_form(&api, &code), &json!({"releaseState": "OFFLINE", "description": "kept"}));
    assert_eq!(api.ok("PUT", "process-definition/22", &form)["description"], "kept");
    let changed = with(form, &json!({"globalParams": [param("day", "1")]}));
    api.refuses("PUT", "process-definition/22", &changed, 10001, "outline");
    api.ok("PUT", "process-definition/22", &chain("old daily", &[ledger.write("new")]));
    api.release(&code, "ONLINE");
    // Scheduled times pass while the schedule is offline.
    std::thread::sleep(std::time::Duration::from_secs(2));
    let before = jiff::Timestamp::now();
    api.ok("POST", &format!("{path}/online"), &Value::Null);
    ledger.await_line("new");
    api.refuses("DELETE", &path, &Value::Null, 10023, "online");
    api.ok("POST", &format!("{path}/offline"), &Value::Null);
    api.ok("DELETE", &path, &Value::Null);
    super::await_idle(&cluster);
    let fired = cluster.client.list("/v1/runs?namespace=sales&trigger=schedule");
    let time = |run: &Value| text(&run["logical_time"]).parse::<jiff::Timestamp>().unwrap();
    assert!(fired.iter().all(|run| time(run).as_second() >= before.as_second()), "{fired:?}");
    assert_eq!(ledger.lines(), [vec!["old"], vec!["new"; fired.len()]].concat());
    let again = api.ok("POST", "schedules", &with(often, &json!({"processDefinitionCode": 22})));
    assert_eq!(again["releaseState"], "OFFLINE");
    let changed = api.ok("PUT", &path, &json!({"schedule": "", "workerGroup": "gpu"}));
    assert_eq!([&changed["crontab"], &changed["workerGroup"]], ["* * * * * ? *", "gpu"]);
}
