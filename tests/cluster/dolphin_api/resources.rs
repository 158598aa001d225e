//! The resource center, and the definitions that use it.

use serde_json::{Value, json};

use super::{Project, chain, column, site_of, text, with};

/// A definition whose task runs a resource.
fn runner(reference: &Value) -> Value {
    let params = json!({"rawScript": "bash etl/加载.sh", "resourceList": [reference]});
    let task = json!({"code": 1, "name": "t1", "taskType": "SHELL", "taskParams": params});
    with(chain("load", &[String::new()]), &json!({"taskDefinitionJson": [task]}))
}

fn run(api: &Project, code: &Value, count: usize) -> String {
    api.ok("POST", super::START, &json!({"processDefinitionCode": code}));
    text(&api.await_instances(code, count)[0]["state"])
}

#[test]
fn changed_resource_reaches_the_definition_that_uses_it() {
    let (_cluster, api, ledger) = site_of("3.2");
    let base = text(&api.get("/resources/base-dir?type=FILE"));
    let (folder, name) = (format!("{base}etl/"), format!("{base}etl/加载.sh"));
    let reference = json!({"resourceName": name});
    api.refuses("POST", "process-definition", &runner(&reference), 10105, "upload it first");
    let new = json!({"type": "FILE", "name": "etl", "pid": -1, "currentDir": base});
    api.ok("POST", "/resources/directory", &new);
    api.refuses("POST", "/resources/directory", &new, 20005, "already exists");
    api.refuses("POST", "/resources/directory", &with(new, &json!({"name": ".."})), 10001, "plain");
    let upload = |line: &str| {
        let form = json!({"type": "FILE", "name": "加载.sh", "currentDir": folder, "file": ledger.write(line)});
        api.upload("/resources", &form)
    };
    upload("one");
    assert_eq!(
        column(&api.list("/resources", "type=FILE&fullName="), "fullName"),
        [folder.as_str()]
    );
    assert_eq!(api.get("/resources/list?type=FILE")[0]["children"][0]["fullName"], name);
    assert_eq!(column(&api.list("/projects", ""), "name"), ["default", "sales"]);
    let code = api.define(&runner(&reference));
    assert_eq!(run(&api, &code, 1), "SUCCESS");

    let content = format!("true\n{}\n", ledger.write("two"));
    api.ok("PUT", "/resources/update-content", &json!({"fullName": name, "content": content}));
    let query = super::encode(&json!({"fullName": name, "skipLineNum": 1, "limit": 5}));
    assert_eq!(api.get(&format!("/resources/view?{query}"))["content"], ledger.write("two"));
    assert_eq!(
        api.send("GET", &format!("/resources/download?{query}"), &Value::Null).text(),
        content
    );
    assert_eq!(run(&api, &code, 2), "SUCCESS");

    api.ok("DELETE", "/resources", &json!({"fullName": folder}));
    assert_eq!(api.get("/resources/list?type=FILE"), json!([]));
    assert_eq!(run(&api, &code, 3), "FAILURE");
    upload("three");
    let failed = api.await_instances(&code, 3)[0]["id"].take();
    api.execute(&failed, "START_FAILURE_TASK_PROCESS");
    assert_eq!(api.await_instances(&code, 3)[0]["state"], "SUCCESS");
    assert_eq!(ledger.lines(), ["one", "two", "three"]);
}

#[test]
fn release_3_1_names_a_resource_by_an_id_that_survives_a_new_name() {
    let (_cluster, api, ledger) = site_of("3.1");
    let folder = json!({"type": "FILE", "name": "etl", "pid": -1, "currentDir": "/"});
    let folder = api.ok("POST", "/resources/directory", &folder)["id"].take();
    let file = json!({
        "type": "FILE", "fileName": "draft", "suffix": "sh", "pid": folder, "currentDir": "/etl",
        "content": ledger.write("ran"),
    });
    let id = api.ok("POST", "/resources/online-create", &file)["id"].take();
    let code = api.define(&runner(&json!({"id": id})));
    let path = format!("/resources/{id}");
    let renamed = api.ok("PUT", &path, &json!({"type": "FILE", "name": "加载.sh"}));
    assert_eq!([&renamed["id"], &renamed["fullName"]], [&id, &json!("/etl/加载.sh")]);
    assert_eq!(
        column(&api.list("/resources", &format!("type=FILE&id={folder}")), "alias"),
        ["加载.sh"]
    );
    assert_eq!(run(&api, &code, 1), "SUCCESS");
    assert_eq!(ledger.lines(), ["ran"]);
    api.refuses("DELETE", &path, &Value::Null, 20014, "online workflow load");
}
