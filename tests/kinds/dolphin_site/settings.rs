//! Data sources become connections, and alert instances become channels.

use quorate_test_support::site::{self, Site};
use quorate_test_support::user::until;
use serde_json::{Value, json};

use super::{FINANCE, IMPORT, Rig, scheduled, shell, workflow};

#[cfg(feature = "sql")]
#[test]
fn data_source_becomes_a_connection_that_reaches_its_schema() {
    let Some(database) = crate::database::Postgres::start_with_tls() else {
        return quorate_test_support::skip::skipped();
    };
    database.client("", "create database shop");
    let query = |sql: &str| database.client("", &format!("\\connect shop\n{sql}"));
    query("create schema dw; create table dw.t (n int); create table t (n int)");
    let params = json!({"type": "POSTGRESQL", "datasource": 5, "sqlType": "1", "sql": "insert into t values (4711)"});
    let rig = Rig::new(&[workflow(
        FINANCE,
        21,
        "load",
        vec![json!({"taskType": "SQL", "taskParams": params})],
    )]);
    let url = format!("jdbc:postgresql://127.0.0.1:{}/shop", database.port);
    let params = json!({"user": "quorate", "password": "hunter2", "jdbcUrl": url, "other": {"currentSchema": "dw", "sslpassword": "hunter2"}});
    let source = |id: u64, name: &str| json!({"id": id, "name": name, "type": "POSTGRESQL", "connectionParams": params.to_string()});
    rig.dolphin.state().lists.insert("datasources", vec![source(5, "订单 库"), source(6, "old")]);
    let secret = "财务-报表::DATA_SOURCE_5_PASSWORD";
    rig.sh(IMPORT)
        .exits(0)
        .prints(secret)
        .prints("left out: sslpassword")
        .prints("uses the data source old");
    rig.sh("grep -r hunter2 site").exits(1);
    rig.sh(&format!(
        "echo hunter2 | quorate secret set {secret}; quorate submit 财务-报表::load --wait"
    ))
    .exits(0);
    assert!(query("select n from dw.t").contains("4711"));
}

fn alert_instances() -> Vec<Value> {
    let all = [
        ("DingTalk", json!({"WebHook": "https://example.com/hunter2", "Secret": "hunter2"})),
        (
            "Http",
            json!({
                "url": "https://example.com/hunter2", "requestType": "POST", "contentField": "text",
                "headerParams": r#"{"X-Key": "hunter2"}"#, "bodyParams": r#"{"to": {"team": "ops"}}"#,
            }),
        ),
        ("Feishu", json!({"WebHook": "hunter2", "WarningType": "success"})),
        (
            "Email",
            json!({
                "serverHost": "127.0.0.1", "serverPort": 465, "sender": "a@example.com", "sslEnable": "true",
                "receivers": "b@example.com", "enableSmtpAuth": "true", "User": "a", "Password": "hunter2",
            }),
        ),
        ("Slack", json!({"webHook": "hunter2"})),
        ("WeChat", json!({"secret": "hunter2"})),
        ("Telegram", json!({"botToken": "hunter2", "chatId": "-5"})),
        ("PagerDuty", json!({"IntegrationKey": "hunter2"})),
        ("Prometheus AlertManager", json!({"url": "hunter2"})),
        ("Script", json!({"userParams": "hunter2"})),
    ];
    let instance = |(id, (plugin, settings)): (u64, (&str, Value))| {
        let form = settings
            .as_object()
            .unwrap()
            .iter()
            .map(|(key, it)| json!({"field": key, "value": it}));
        let (name, form) = (format!("告警 {id}"), form.collect::<Value>().to_string());
        json!({"id": id, "instanceName": name, "alertPluginName": plugin, "pluginInstanceParams": form})
    };
    (1..).zip(all).map(instance).collect()
}

#[test]
fn alert_instances_get_the_alerts_of_their_group_only() {
    let failing = |code, name, group: u64| {
        let mut export =
            scheduled("0 0 2 * * ? *", workflow(FINANCE, code, name, vec![shell("exit 1")]));
        (export["schedule"]["warningType"], export["schedule"]["warningGroupId"]) =
            (json!("ALL"), json!(group));
        export
    };
    // The second group's channels are only stored. Its workflow never runs.
    let rig = Rig::new(&[failing(21, "loud", 1), failing(22, "idle", 2), failing(23, "quiet", 0)]);
    let groups = vec![
        json!({"id": 1, "alertInstanceIds": "1,2,3"}),
        json!({"id": 2, "alertInstanceIds": "4,5,6,7,8,9,10"}),
    ];
    rig.dolphin
        .state()
        .lists
        .extend([("alert-groups", groups), ("alert-plugin-instances", alert_instances())]);
    let first = rig.sh(IMPORT).exits(1).prints("until you define the channel 告警-10");
    let commands: Vec<_> =
        first.err.lines().filter(|it| it.contains("quorate secret set")).collect();
    assert_eq!(commands.len(), 11, "{first:#?}");
    rig.sh("grep -r hunter2 site").exits(1);
    let receiver = Site::start(|_| site::ok(r#"{"errcode": 0, "code": 0}"#));
    for command in commands {
        rig.sh(&format!("echo {} | {command}", receiver.url("/unused"))).exits(0);
    }
    rig.sh(&format!(
        "export QUORATE_NAMESPACE=财务-报表
        for id in 1 2 3; do echo {}/$id?access_token=a | quorate secret set ALERT_${{id}}_URL; done
        for it in 1_SECRET 2_X_KEY; do echo hunter2 | quorate secret set ALERT_$it; done
        quorate apply -R site
        ! quorate submit quiet --wait && ! quorate submit loud --wait",
        receiver.url("")
    ))
    .exits(0);
    let mut got =
        until("both alerts arrive", || Some(receiver.requests()).filter(|it| it.len() >= 2));
    got.sort_by_key(|request| request.path.clone());
    assert!(got.len() == 2 && got[0].path.starts_with("/1?") && got[0].path.contains("sign="));
    assert!(got.iter().all(|it| it.body.contains("loud") && !it.body.contains("quiet")));
    let body: Value = serde_json::from_str(&got[1].body).unwrap();
    assert_eq!(
        (&body["to"], got[1].headers["x-key"].as_str()),
        (&json!({"team": "ops"}), "hunter2")
    );
}
