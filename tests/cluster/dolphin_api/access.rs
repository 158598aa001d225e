//! Roles, namespaces, safeguards and the audit trail are those of `/v1`.

use quorate_test_support::user::{Server, User};
use serde_json::{Value, json};

use super::{Project, START, chain, column, site, text, timing, with};
use crate::harness::Request;

fn strict(user: &mut User, more: &[&str]) -> (Server, Project) {
    let keys = super::new_keys(user.home.path());
    let flags = [&["--dolphinscheduler-api", "3.2", "--secret-keys", keys.as_str()], more].concat();
    let (server, token) = Server::strict_with_flags(user, &flags);
    let node = server.url.rsplit('/').next().and_then(|it| it.parse().ok()).expect("an address");
    (server, Project::create(node, &token, "sales"))
}

fn with_role(admin: &Project, role: &str) -> Project {
    let body = json!({"name": role, "role": role, "namespaces": ["sales"]});
    Project { token: text(&admin.native("POST", "tokens", &body)["token"]), ..admin.clone() }
}

/// Creates a workflow with a schedule and an instance. Returns requests that name them.
fn plant(api: &Project, name: &str) -> Vec<(&'static str, String, Value)> {
    let definition = chain(name, &[format!("echo {name}")]);
    let code = api.define(&definition);
    let schedule = json!({"processDefinitionCode": code, "schedule": timing("0 0 0 1 1 ? 2099")});
    let timer = format!("schedules/{}", api.ok("POST", "schedules", &schedule)["id"]);
    let id = api.start(&code, &Value::Null);
    let (task, page) = (api.tasks(&id)[0]["id"].take(), "pageNo=1&pageSize=9");
    let reads = [
        format!("process-definition/{code}"),
        format!("schedules?{page}&processDefinitionCode={code}"),
        format!("process-instances?{page}&processDefineCode={code}"),
        format!("process-instances/trigger?triggerCode={id}"),
        format!("process-instances/{id}"),
        format!("process-instances/{id}/tasks"),
        format!("task-instances?{page}&processInstanceId={id}"),
        format!("/log/detail?taskInstanceId={task}&skipLineNum=0&limit=9"),
        format!("/log/{}/detail?taskInstanceId={task}&skipLineNum=0&limit=9", api.code),
        format!("process-instances/{id}/view-variables"),
        format!("process-definition/{code}/tasks"),
    ];
    let task = json!({"code": 1, "name": "a", "taskType": "SUB_PROCESS", "taskParams": {"processDefinitionCode": code}});
    let caller = with(definition, &json!({"name": "caller", "taskDefinitionJson": [task]}));
    let writes = [
        ("POST", START.to_owned(), json!({"processDefinitionCode": code})),
        ("POST", format!("executors/execute?processInstanceId={id}&executeType=STOP"), Value::Null),
        ("POST", format!("process-definition/{code}/release?releaseState=OFFLINE"), Value::Null),
        ("POST", "process-definition".to_owned(), caller),
        ("POST", format!("{timer}/online"), Value::Null),
        ("PUT", timer.clone(), schedule),
        ("DELETE", timer, Value::Null),
    ];
    reads.into_iter().map(|path| ("GET", path, Value::Null)).chain(writes).collect()
}

#[test]
fn token_has_only_its_role_and_reaches_no_marker_of_another_namespace() {
    let mut user = User::new();
    let (_server, admin) = strict(&mut user, &[]);
    let other = Project::create(admin.node, &admin.token, "marker team");
    let (foreign, own) = (plant(&other, "marker"), plant(&admin, "daily"));
    let file = "{user: marker, tasks: [{id: a, group: marker, run: date}]}";
    for (path, body) in [
        ("workflows/placed", file.into()),
        ("connections/marker", json!({"url": "sqlite:a.db"})),
        ("environments/marker", json!({"env": {}})),
    ] {
        admin.native("PUT", &format!("{path}?namespace=marker-team"), &body);
    }
    let (viewer, author) = (with_role(&admin, "viewer"), with_role(&admin, "author"));
    for (method, path, form) in &own {
        let expected = if *method == "GET" { 0 } else { 30001 };
        assert_eq!(viewer.send(method, path, form).json()["code"], expected, "{method} {path}");
        let anonymous = Project { token: String::new(), ..admin.clone() };
        assert_eq!(anonymous.send(method, path, form).status, 401);
    }
    for client in [author.clone(), Project { code: other.code, ..author.clone() }] {
        for (method, path, form) in &foreign {
            let answer = client.send(method, path, form).json();
            assert!(answer["code"] != 0 && !text(&answer).contains("marker"), "{path}: {answer}");
        }
    }
    for list in
        ["/projects", "process-definition", "schedules", "process-instances", "task-instances"]
    {
        assert_eq!(column(&author.list(list, ""), "id").len(), 1, "{list}");
    }
    for list in ["/datasources", "/tenants", "/worker-groups", "/environment/list-paging"] {
        assert!(text(&admin.list(list, "")).contains("marker"), "{list}");
        assert!(!text(&viewer.list(list, "")).contains("marker"), "{list}");
    }
    assert_eq!(column(&admin.list("/projects", "searchVal=marker"), "name"), ["marker team"]);
    author.refuses("POST", "/projects", &json!({"projectName": "new"}), 30001, "");
    let code = author.define(&chain("secret", &["PASSWORD=abcdef ./load".to_owned()]));
    author.start(&code, &Value::Null);
    let audit = admin.native("GET", "audit?namespace=sales&limit=1", &Value::Null);
    let record = &audit["items"][0];
    assert!(text(&record["who"]).ends_with("author") && record["from"] == "127.0.0.1", "{record}");
}

#[test]
fn operator_cannot_start_past_an_approval() {
    let mut user = User::new();
    let (_server, admin) = strict(&mut user, &[]);
    let file = "origin: {code: 5, tasks: {ask: 4, wait: 7, pay: 6}}\non_failure: stop\ntasks:\n\
                - {id: ask, approval: {message: ok, approvers: [boss]}}\n\
                - {id: wait, needs: ask, run: date}\n\
                - {id: pay, needs: wait, run: date}\n\
                - {id: other, run: date}\n";
    admin.native("PUT", "workflows/pay?namespace=sales", &file.into());
    let operator = with_role(&admin, "operator");
    let dates = json!({"complementScheduleDateList": "2024-03-01 00:00:00"});
    for kind in ["START_PROCESS", "COMPLEMENT_DATA"] {
        let form = json!({"processDefinitionCode": 5, "execType": kind, "scheduleTime": dates});
        for more in [
            json!({"startNodeList": 6}),
            json!({"startNodeList": "4,6", "taskDependType": "TASK_ONLY"}),
            json!({"failureStrategy": "CONTINUE"}),
            json!({"workerGroup": "mine"}),
        ] {
            operator.refuses("POST", START, &with(form.clone(), &more), 30001, "approval");
        }
    }
    assert_eq!(operator.list("process-instances", ""), json!([]));
    let id = operator.start(&json!(5), &json!({"failureStrategy": "END"}));
    operator.await_state(&id, "RUNNING_EXECUTION");
}

#[test]
fn complement_of_an_operator_cannot_skip_an_approval_or_redirect_a_secret() {
    let mut user = User::new();
    let (_server, admin) = strict(&mut user, &[]);
    let ask = "id: ask, approval: {message: ok, approvers: [boss]}";
    let wait = "id: wait, wait: {workflow: up, require: latest}";
    let steered = format!(
        "params: {{x: a}}\ntasks:\n- {{{ask}, when: \"params.x == 'a'\"}}\n\
         - {{id: pay, needs: ask, trigger_rule: none_failed, run: date}}"
    );
    let sends = "params: {x: a}\ntasks:\n- id: send\n  http:\n    \
                 url: 'http://${{ params.x }}.invalid'\n    headers: {key: '${{ secrets.key }}'}";
    let gated = format!(
        "tasks:\n- {{{ask}}}\n- {{{wait}, needs: ask}}\n- {{id: pay, needs: wait, run: date}}"
    );
    let put = |name: &str, code: u32, rest: &str| {
        let head =
            format!("origin: {{code: {code}}}\nschedule: {{cron: '0 0 1 3 *', end: 2025-01-01}}");
        let path = format!("workflows/{name}?namespace=sales");
        admin.native("PUT", &path, &format!("{head}\n{rest}\n").into());
    };
    put("up", 5, "params: {x: a}\nrun: date");
    put("steered", 6, &steered);
    put("sends", 7, sends);
    let operator = with_role(&admin, "operator");
    let form = |code: u32, x: &str| {
        json!({
            "processDefinitionCode": code, "execType": "COMPLEMENT_DATA", "startParams": {"x": x},
            "complementDependentMode": "ALL_DEPENDENT",
            "scheduleTime": {"complementScheduleDateList": "2024-03-01 08:00:00"},
        })
    };
    operator.refuses("POST", START, &form(6, "$[yyyy]"), 30001, "approval");
    operator.refuses("POST", START, &form(7, "$[yyyy]"), 30001, "only an author");
    put("down", 8, &gated);
    operator.refuses("POST", START, &form(5, "a"), 30001, "approval");
    put(
        "down",
        8,
        &format!("{steered}\n- {{{wait}}}").replace("id: ask,", "id: ask, needs: wait,"),
    );
    for x in ["b", "$[yyyy]"] {
        operator.refuses("POST", START, &form(5, x), 30001, "approval");
    }
    assert_eq!(operator.list("process-instances", ""), json!([]));
    let alone = json!({"complementDependentMode": "OFF_MODE"});
    operator.ok("POST", START, &with(form(5, "$[yyyy]"), &alone));
}

#[test]
fn operator_fills_in_settings_and_only_an_author_replaces_them() {
    let mut user = User::new();
    let (_server, admin) = strict(&mut user, &[]);
    admin.native("PUT", "environments/environment-3?namespace=sales", &json!({"env": {}}));
    admin.native("PUT", "channels/alert-group-2?namespace=sales", &json!({"kind": "log"}));
    let plain = admin.define(&chain("plain", &["echo ${undeclared}".to_owned()]));
    let secret = admin.define(&chain("secret", &["PASSWORD=abcdef ./load".to_owned()]));
    admin.native(
        "PUT",
        "workflows/own?namespace=sales",
        &"{origin: {code: 5}, user: a, run: id}".into(),
    );
    let (operator, author) = (with_role(&admin, "operator"), with_role(&admin, "author"));
    let form = json!({
        "tenantCode": "etl", "workerGroup": "g", "environmentCode": 3, "warningType": "ALL",
        "warningGroupId": 2, "startParams": {"request_id": "7"},
    });
    operator.start(&plain, &form);
    for (code, more) in [
        (json!(5), json!({"tenantCode": "etl"})),
        (secret, json!({"environmentCode": 3})),
        (plain, json!({"startParams": {"undeclared": "$(id)"}})),
    ] {
        let form = with(json!({"processDefinitionCode": code}), &more);
        operator.refuses("POST", START, &form, 30001, "only an author");
        author.ok("POST", START, &form);
    }
    admin.native("PUT", "variables/quorate_refuse_script_injection", &json!({"value": true}));
    let code =
        admin.get("process-definition/query-by-name?name=plain")["processDefinition"]["code"]
            .take();
    let form = json!({"processDefinitionCode": code, "startParams": {"undeclared": "a"}});
    author.refuses("POST", START, &form, 50014, "quorate_refuse_script_injection");
}

#[test]
fn session_from_login_works_with_and_without_the_prefix_of_a_proxy() {
    let mut user = User::new();
    let (_server, admin) = strict(&mut user, &["--external-url", "http://localhost/q"]);
    let password = "a long pass phrase";
    admin.native("POST", "users", &json!({"name": "li", "role": "viewer", "password": password}));
    let anonymous = Project { token: String::new(), ..admin };
    let form = |password| json!({"userName": "li", "userPassword": password});
    anonymous.refuses("POST", "/login", &form("wrong"), 10013, "wrong");
    let session = text(&anonymous.ok("POST", "/login", &form(password))["sessionId"]);
    for (prefix, name, value) in
        [("", "cookie", format!("sessionId={session}")), ("/q", "sessionid", session)]
    {
        let request = Request::get(format!("{prefix}/dolphinscheduler/projects/list"));
        let answer = request.header(name, value).send(anonymous.node).unwrap().json();
        assert_eq!(answer["data"][0]["name"], "default", "{answer}");
    }
    let clash = "--external-url http://localhost/dolphinscheduler";
    let line =
        format!("quorate server --dev --listen 127.0.0.1:0 --dolphinscheduler-api 3.2 {clash}");
    user.run(&line).prints_stderr("choose another for --external-url");
}

#[test]
fn form_from_another_site_is_refused_by_a_node_without_tokens() {
    let (_cluster, api, _) = site();
    let request = Request::post("/dolphinscheduler/projects?projectName=new");
    let answer = request.header("sec-fetch-site", "cross-site").send(api.node).unwrap().json();
    assert_eq!(answer["code"], 30001, "{answer}");
}
