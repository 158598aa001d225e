//! The main paths of public callers. Each test sends the requests that the caller's source sends,
//! in the same order and form, and reads the fields that the caller reads.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::thread::JoinHandle;

use serde_json::{Value, json};

use super::{START, chain, column, encode, param, site, site_of, text, timing, with};

const DEFINE: &str = "process-definition";

/// A task as most callers build it, with numbers as strings.
fn task(code: &Value, name: &str, kind: &str, params: &Value) -> Value {
    json!({
        "code": code, "name": name, "taskType": kind, "taskParams": params, "description": "",
        "delayTime": "0", "failRetryTimes": "0", "failRetryInterval": "1", "environmentCode": -1,
        "flag": "YES", "isCache": "NO", "taskPriority": "MEDIUM", "workerGroup": "default",
        "timeout": 0, "timeoutFlag": "CLOSE", "timeoutNotifyStrategy": "", "cpuQuota": -1,
        "memoryMax": -1, "taskExecuteType": "BATCH",
    })
}

fn edge(before: &Value, after: &Value) -> Value {
    json!({
        "name": "", "preTaskCode": before, "preTaskVersion": 0, "postTaskCode": after,
        "postTaskVersion": 1, "conditionType": 0, "conditionParams": null,
    })
}

/// InLong puts every parameter into the query, with an empty body that claims to be JSON.
#[test]
fn inlong_registers_a_schedule_and_removes_its_project() {
    let (cluster, api, ledger) = site();
    let send = |method, path: &str, query: &Value| {
        let path = format!("{path}?{}", encode(query));
        let mut answer = api.send_as(method, &path, "application/json", String::new()).json();
        assert_eq!(answer["code"], 0, "{method} {path}: {answer}");
        answer["data"].take()
    };
    let search = |path, name| {
        send("GET", path, &json!({"searchVal": name, "pageNo": 1, "pageSize": 10}))["totalList"]
            .take()
    };
    assert_eq!(search("/projects", "sales")[0]["code"], api.code);
    assert_eq!(search(DEFINE, "g1_offline"), json!([]));
    let code = send("GET", "task-definition/gen-task-codes", &json!({"genNum": 1}))[0].take();
    let script = format!(
        "#!/bin/bash\nfrom=$(date +%s)\nurl=\"http://manager/submit?username=admin&password=inlong\"\n\
         body=$(cat <<EOF\n${{from}}\nEOF\n)\ntest \"$body\" -gt 0 && {}",
        ledger.write("${url}")
    );
    let params = json!({"localParams": [], "rawScript": script, "resourceList": []});
    let definition = json!({
        "name": "g1_offline", "description": "group g1", "taskRelationJson": [edge(&json!(0), &code)],
        "taskDefinitionJson": [task(&code, "callback", "SHELL", &params)],
    });
    let code = send("POST", DEFINE, &definition)["code"].take();
    let release =
        |state| send("POST", &format!("{DEFINE}/{code}/release"), &json!({"releaseState": state}));
    assert_eq!(release("ONLINE"), true);
    let schedule = json!({"processDefinitionCode": code, "schedule": timing("0/1 * * * * ? *")});
    let id = send("POST", "schedules", &schedule)["id"].take();
    assert_eq!(send("POST", &format!("schedules/{id}/online"), &Value::Null), true);
    ledger.await_line("http://manager/submit?username=admin&password=inlong");

    let all = send("GET", &format!("{DEFINE}/query-process-definition-list"), &Value::Null);
    assert_eq!(column(&all, "code"), [text(&code)]);
    assert_eq!(release("OFFLINE"), true);
    super::await_idle(&cluster);
    let project = format!("/projects/{}", api.code);
    api.refuses("DELETE", &project, &Value::Null, 10137, "workflows");
    send("DELETE", &format!("{DEFINE}/{code}"), &Value::Null);
    send("DELETE", &project, &Value::Null);
    assert_eq!(search("/projects", "sales"), json!([]));
}

/// Serves Dinky's API for this many requests. Returns its address, and the submitted jobs.
fn dinky_server(requests: usize) -> (String, JoinHandle<Vec<Value>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let serve = |stream: std::net::TcpStream| {
        let mut reader = BufReader::new(&stream);
        let head = reader.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty());
        let head: Vec<String> = head.collect();
        let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: "));
        let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
        reader.read_exact(&mut body).unwrap();
        let content = match head[0].split(' ').nth(1).unwrap() {
            "/openapi/submitTask" => json!({"jobInstanceId": 8}),
            "/openapi/getJobInstance?id=8" => json!({"status": "FINISHED"}),
            other => panic!("Dinky has no route {other}"),
        };
        write!(&stream, "HTTP/1.0 200 OK\r\n\r\n{}", json!({"success": true, "data": content}))
            .unwrap();
        serde_json::from_slice(&body).ok()
    };
    let jobs = move || listener.incoming().take(requests).flatten().filter_map(serve).collect();
    (address, std::thread::spawn(jobs))
}

/// Dinky pushes each job as one task, and then posts the definition that it has read back.
#[test]
fn dinky_pushes_two_jobs_and_edits_one() {
    let (_cluster, api, _) = site();
    let (address, jobs) = dinky_server(4);
    api.get(&format!(
        "/task-group/query-list-by-projectCode?projectCode={}&pageNo=1&pageSize=100",
        api.code
    ));
    let job = |id: &str| {
        let code = api.get("task-definition/gen-task-codes?genNum=1")[0].take();
        task(
            &code,
            &format!("job:{id}"),
            "DINKY",
            &json!({"address": address, "taskId": id}).to_string().into(),
        )
    };
    let (first, second) = (job("1"), job("2"));
    let form = json!({
        "name": "flink:5", "description": "系统添加", "tenantCode": "default", "executionType": "PARALLEL",
        "locations": [{"taskCode": first["code"], "x": 200, "y": 100}],
        "taskRelationJson": [edge(&json!(0), &first["code"])], "taskDefinitionJson": [first],
    });
    api.ok("POST", DEFINE, &form);
    let found = api.list(DEFINE, "searchVal=flink:5")[0].take();
    assert!(found["releaseState"] == "OFFLINE" && text(&found["locations"]).contains("200"));
    let (code, path) = (&found["code"], format!("{DEFINE}/{}", found["code"]));
    let post_again = |changed: &Value| {
        let read = api.get(&path);
        let others = read["taskDefinitionList"].as_array().unwrap().iter();
        let tasks: Vec<_> =
            others.filter(|it| it["name"] != changed["name"]).chain([changed]).collect();
        let graph = json!({"taskRelationJson": read["processTaskRelationList"], "taskDefinitionJson": tasks});
        api.ok("PUT", &path, &with(form.clone(), &graph));
    };
    let single = json!({"processDefinitionCode": code, "taskDefinitionJsonObj": second});
    api.ok("POST", "task-definition/save-single", &single);
    post_again(&second);

    let filter = "searchTaskName=job:1&searchWorkflowName=flink:5&taskType=DINKY";
    let listed = api.list("task-definition", filter)[0].take();
    assert_eq!([&listed["taskCode"], &listed["processDefinitionCode"]], [&first["code"], code]);
    let own = format!("task-definition/{}", first["code"]);
    let edited = with(first, &json!({"code": null, "taskParams": api.get(&own)["taskParams"]}));
    let change = json!({"taskDefinitionJsonObj": edited, "upstreamCodes": second["code"]});
    assert_eq!(api.ok("PUT", &format!("{own}/with-upstream"), &change), listed["taskCode"]);
    post_again(&edited);
    let upstream = api.list("task-definition", filter)[0]["upstreamTaskMap"].take();
    assert_eq!(upstream, json!({text(&second["code"]): "job:2"}));

    api.release(code, "ONLINE");
    api.refuses("PUT", &own, &change, 50021, "online");
    api.await_state(&api.start(code, &Value::Null), "SUCCESS");
    assert_eq!(column(&jobs.join().unwrap().into(), "id"), ["2", "1"]);
}

/// OpenDataWorks sends the names of two releases together, and one type of parameters for all tasks.
#[test]
fn opendataworks_publishes_schedules_and_follows_a_workflow() {
    let (_cluster, api, ledger) = site();
    let url = json!({"url": "mysql://etl@127.0.0.1/orders"});
    api.native("PUT", "connections/orders?namespace=sales", &url);
    let source = api.list("/datasources", "")[0].take();
    assert_eq!([&source["name"], &source["type"]], ["orders", "MYSQL"]);
    assert_eq!(column(&api.get("worker-group"), "workerGroup"), ["default"]);
    assert_eq!(column(&api.get("/tenants/list"), "tenantCode"), ["default"]);
    for empty in ["/alert-groups/list", "/environment/query-environment-list"] {
        assert_eq!(api.get(empty), json!([]));
    }
    assert_eq!(api.list("/task-group/list-paging", "status=1"), json!([]));

    let params = json!({
        "localParams": [], "resourceList": [], "rawScript": null, "type": null, "datasource": null,
        "sql": null, "sqlType": "1", "displayRows": 10, "preStatements": [], "postStatements": [],
    });
    let sql = json!({"type": "MYSQL", "datasource": source["id"], "sql": "CREATE TABLE IF NOT EXISTS a (b INT)"});
    let shell = json!({"rawScript": ledger.write("$[yyyyMMdd]")});
    let (one, two) = (json!(1), json!(2));
    let form = json!({
        "name": "orders", "description": "", "tenantCode": "no-such-user", "executionType": "PARALLEL",
        "locations": [], "globalParams": [], "taskRelationJson": [edge(&json!(0), &one), edge(&one, &two)],
        "taskDefinitionJson": [
            // No database runs in this test.
            with(task(&one, "create", "SQL", &with(params.clone(), &sql)), &json!({"flag": "NO"})),
            task(&two, "report", "SHELL", &with(params, &shell)),
        ],
    });
    let code = api.ok("POST", DEFINE, &form)["code"].take();
    api.ok("PUT", &format!("{DEFINE}/{code}"), &with(form, &json!({"releaseState": "OFFLINE"})));
    api.ok(
        "POST",
        &format!("{DEFINE}/{code}/release"),
        &json!({"name": "", "releaseState": "ONLINE"}),
    );
    let schedule = json!({
        "processDefinitionCode": code, "workflowDefinitionCode": code, "warningType": "NONE",
        "schedule": timing("0 0 0 1 1 ? 2099"), "failureStrategy": "CONTINUE", "warningGroupId": 0,
        "processInstancePriority": "MEDIUM", "workflowInstancePriority": "MEDIUM",
        "workerGroup": "default", "tenantCode": "default", "environmentCode": -1,
    });
    let id = api.ok("POST", "schedules", &schedule)["id"].take();
    api.ok("PUT", &format!("schedules/{id}"), &with(schedule, &json!({"id": id})));
    let both = format!("processDefinitionCode={code}&workflowDefinitionCode={code}");
    assert_eq!(api.list("schedules", &both)[0]["id"], id);

    let start = json!({
        "processDefinitionCode": code, "failureStrategy": "CONTINUE", "warningType": "NONE",
        "warningGroupId": 0, "execType": "COMPLEMENT_DATA", "workerGroup": "default",
        "tenantCode": "default", "dryRun": 0, "runMode": "RUN_MODE_SERIAL", "allLevelDependent": false,
        "complementDependentMode": "OFF_MODE", "executionOrder": "DESC_ORDER",
        "scheduleTime": {"complementScheduleDateList": "2024-03-01 00:00:00"},
    });
    api.ok("POST", START, &start);
    let filter = format!("processDefinitionCode={code}&processDefineCode={code}");
    let id = api.list("process-instances", &filter)[0]["id"].take();
    api.await_state(&id, "SUCCESS");
    let tasks =
        api.list("task-instances", &format!("processInstanceId={id}&workflowInstanceId={id}"));
    assert_eq!(column(&tasks, "name"), ["report"]);
    assert_eq!(ledger.lines(), ["20240301"]);

    let codes = json!({"codes": code});
    assert_eq!(api.send("POST", "workflow-definition/batch-export", &codes).status, 404);
    let file = api.send("POST", &format!("{DEFINE}/batch-export"), &codes).json();
    assert_eq!(column(&file[0]["taskDefinitionList"], "name"), ["create", "report"]);
}

/// The SDK's classes refuse a field that they do not have.
#[track_caller]
fn assert_fields(record: &Value, known: &str) {
    let unknown =
        record.as_object().unwrap().keys().find(|key| !known.split(' ').any(|it| it == *key));
    assert_eq!(unknown, None, "{record}");
}

#[test]
fn java_sdk_manages_a_project_from_creation_to_deletion() {
    let (_cluster, api, ledger) = site_of("3.1");
    let project = format!("/projects/{}", api.code);
    let change = json!({"projectName": "sales", "description": "new", "projectCode": api.code, "userName": "a"});
    let updated = api.ok("PUT", &project, &change);
    assert_eq!(updated["description"], "new");
    assert_fields(&updated, "id code name description defCount");
    let params = json!({"rawScript": ledger.write("ran"), "localParams": [], "resourceList": []});
    let form = json!({
        "name": "daily", "tenantCode": "default", "timeout": "0", "executionType": "PARALLEL",
        "locations": [{"taskCode": 1, "x": 0, "y": 0}], "globalParams": [param("day", "1")],
        "taskDefinitionJson": [task(&json!(1), "SHELL1", "SHELL", &params)],
        "taskRelationJson": [edge(&json!(0), &json!(1))],
    });
    let created = api.send("POST", DEFINE, &form).json();
    assert_fields(&created, "code msg data success failed");
    let code = &created["data"]["code"];
    let fields = "id code name version releaseState projectCode description globalParams \
                  globalParamList globalParamMap createTime updateTime flag projectName locations \
                  scheduleReleaseState timeout tenantCode executionType";
    assert_fields(&api.list(DEFINE, "")[0], fields);
    let release = format!("{DEFINE}/{code}/release");
    api.ok("POST", &release, &json!({"name": "any", "releaseState": "ONLINE"}));
    let start = json!({
        "processDefinitionCode": code, "scheduleTime": "", "failureStrategy": "CONTINUE",
        "warningType": "NONE", "warningGroupId": 0, "execType": "", "startNodeList": "",
        "taskDependType": "TASK_POST", "runMode": "RUN_MODE_SERIAL", "workerGroup": "default",
        "processInstancePriority": "MEDIUM", "environmentCode": "", "startParams": "", "dryRun": 0,
    });
    api.ok("POST", START, &start);
    let id = api.await_instances(code, 1)[0]["id"].take();
    api.execute(&id, "REPEAT_RUNNING");
    api.await_state(&id, "SUCCESS");
    assert_eq!(ledger.lines(), ["ran"; 2]);
    api.ok("DELETE", &format!("process-instances/{id}"), &Value::Null);
    assert_eq!(api.list("process-instances", ""), json!([]));
    api.release(code, "OFFLINE");
    api.ok("DELETE", &format!("{DEFINE}/{code}"), &Value::Null);
    api.ok("DELETE", &project, &Value::Null);
    assert_eq!(column(&api.get("/projects/list"), "name"), ["default"]);
}

/// This command-line tool deploys exported files, and starts every run as a complement.
#[test]
fn deployment_tool_imports_a_file_and_reruns_a_task() {
    let (_cluster, api, ledger) = site();
    let mut form = chain("daily", &[ledger.write("a ${day}"), String::new(), ledger.write("c")]);
    let cases = json!({"dependTaskList": [{"condition": "1 == 1", "nextNode": 3}], "nextNode": 3});
    form["taskDefinitionJson"][1] =
        task(&json!(2), "choose", "SWITCH", &json!({"switchResult": cases}));
    let old = api.define(&form);
    let schedule = json!({"processDefinitionCode": old, "schedule": timing("0 0 0 1 1 ? 2099")});
    api.ok("POST", "schedules", &schedule);
    let file = api.send("POST", &format!("{DEFINE}/batch-export"), &json!({"codes": old})).text();
    api.upload(&format!("{DEFINE}/import"), &json!({"file": file}));

    let all = api.get(&format!("{DEFINE}/list"));
    let new =
        all.as_array().unwrap().iter().find(|it| it["processDefinition"]["code"] != old).unwrap();
    let (code, name) = (&new["processDefinition"]["code"], text(&new["processDefinition"]["name"]));
    assert!(name.starts_with("daily(1)_import_20"), "{name}");
    let verify = format!("{DEFINE}/verify-name");
    api.refuses("GET", &verify, &json!({"name": "daily", "code": code}), 10168, "daily");
    api.ok("GET", &verify, &json!({"name": name, "code": code}));
    let schedules = api.ok("POST", "schedules/list", &Value::Null);
    assert_eq!(column(&schedules, "releaseState"), ["OFFLINE"; 2]);
    let day = "2024-03-01 08:00:00";
    let start = json!({
        "processDefinitionCode": code, "execType": "COMPLEMENT_DATA", "tenantCode": "default",
        "scheduleTime": {"complementStartDate": day, "complementEndDate": day},
        "failureStrategy": "CONTINUE", "warningType": "NONE", "processInstancePriority": "MEDIUM",
    });
    api.refuses("POST", START, &start, 50004, "offline");
    api.ok(
        "POST",
        &format!("{DEFINE}/{code}/release"),
        &json!({"name": name, "releaseState": "ONLINE"}),
    );
    api.ok("POST", START, &start);

    let id = api.await_instances(code, 1)[0]["id"].take();
    let values = api.get(&format!("process-instances/{id}/view-variables"));
    assert_eq!(values["globalParams"], json!([param("day", "20240301")]));
    let last = api.tasks(&id)[2].take();
    let again = json!({"processInstanceId": id, "startNodeList": last["taskCode"], "taskDependType": "TASK_ONLY"});
    api.ok("POST", "executors/execute-task", &again);
    api.await_state(&id, "SUCCESS");
    assert_eq!(ledger.lines(), ["a 20240301", "c", "c"]);
    let log = format!("/log/{}/download-log?taskInstanceId={}", api.code, last["id"]);
    assert_eq!(
        api.send("GET", &log, &Value::Null).header("content-type"),
        Some("application/octet-stream")
    );

    let ids = json!({"processInstanceIds": format!("7000,{id}")});
    api.refuses("POST", "process-instances/batch-delete", &ids, 50001, "1 of 2");
    assert_eq!(api.list("process-instances", ""), json!([]));
}
