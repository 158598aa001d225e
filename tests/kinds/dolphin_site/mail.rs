//! Queries with `sendEmail` reach the mailboxes of their alert group.

use quorate_test_support::mailbox::Mailbox;
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::{IMPORT, Rig, SALES, ZONE, workflow};
use crate::database::{MySql, Postgres};

fn query(title: &str, sql: &str, mut more: Value) -> Value {
    let all = json!({
        "type": "POSTGRESQL", "datasource": 5, "sqlType": "0", "sql": sql, "sendEmail": true,
        "groupId": 1, "title": title,
    });
    for (key, value) in all.as_object().unwrap() {
        more.as_object_mut().unwrap().entry(key).or_insert_with(|| value.clone());
    }
    json!({"taskType": "SQL", "taskParams": more})
}

#[test]
fn mailed_queries_reach_the_email_instance_with_all_rows() {
    let Some(mailbox) = Mailbox::start(&[]) else { return skipped() };
    let Some(database) = Postgres::start_with_tls() else { return skipped() };
    let table = json!([{"prop": "source", "direct": "IN", "value": "pg_$[yyyy]"}]);
    let prepared = json!({
        "preStatements": ["create temporary table t as select 2 as z, '=a' as a"],
        "postStatements": ["drop table t"],
    });
    let long = "select n as \"序号\", current_setting('timezone') as zone \
                from generate_series(1, 12000) n";
    let tasks = vec![
        query("日报 $[yyyyMMdd]", long, json!({})),
        query("", "select * from t", prepared),
        query("dynamic", "select 1 as !{source} where false", json!({"localParams": table})),
    ];
    let rig = Rig::new(&[workflow(SALES, 21, "report", tasks)]);
    let url = format!("jdbc:postgresql://127.0.0.1:{}/postgres", database.port);
    let login = json!({"user": "quorate", "jdbcUrl": url}).to_string();
    let source = json!({"id": 5, "name": "dw", "type": "POSTGRESQL", "connectionParams": login});
    let settings = json!({
        "serverHost": "127.0.0.1", "serverPort": mailbox.port, "sender": "ds@example.com",
        "receivers": "a@example.com,b@example.com", "receiverCcs": "c@example.com",
        "showType": "table attachment",
    });
    let field = |(key, it)| json!({"field": key, "value": it});
    let form = settings.as_object().unwrap().iter().map(field).collect::<Value>().to_string();
    let instance = json!({
        "id": 1, "instanceName": "邮件", "alertPluginName": "Email", "pluginInstanceParams": form,
    });
    rig.dolphin.state().lists.extend([
        ("datasources", vec![source]),
        ("alert-groups", vec![json!({"id": 1, "alertInstanceIds": "1"})]),
        ("alert-plugin-instances", vec![instance]),
    ]);
    let ran = rig.sh(&format!(
        "{IMPORT}; export QUORATE_NAMESPACE=sales; echo hunter2 | quorate secret set DW_PASSWORD
        quorate submit report --logical-time 2026-03-01T12:00:00Z --wait; quorate logs @last"
    ));
    let ran = ran.exits(0);
    assert!(
        !ran.out.contains("no mail was sent") && !ran.out.contains("quorate: email"),
        "{ran:#?}"
    );
    let mail = mailbox.mail("日报 20260301");
    assert_eq!(mail["recipients"], json!(["a@example.com", "b@example.com", "c@example.com"]));
    assert_eq!(mail["table"].as_array().unwrap().len(), 1_001);
    let sheet = &mail["files"]["日报 20260301.xlsx"];
    assert_eq!([&sheet[0], &sheet[12_000]], [&json!(["序号", "zone"]), &json!(["12000", ZONE])]);
    let files = json!({"t1 query result sets.xlsx": [["z", "a"], [2, "=a"]]});
    assert_eq!(mailbox.mail("t1 query result sets")["files"], files);
    assert_eq!(mailbox.mail("dynamic")["table"], json!([["pg_2026"]]));
}

#[test]
fn export_asks_for_the_mail_server_and_the_addresses() {
    let Some(mailbox) = Mailbox::start(&[]) else { return skipped() };
    let Some(database) = MySql::start_mariadb() else { return skipped() };
    database.client("mysql", "set global time_zone = '+03:00'");
    let old = json!({"type": "MYSQL", "groupId": 0, "receivers": "old@example.com"});
    let sql = "select @@time_zone as zone, 1.50 as price, null as nothing";
    let tasks = vec![query("new", sql, json!({"type": "MYSQL"})), query("old", sql, old)];
    let rig = Rig::new(&[]);
    rig.user.file("export.json", &json!([workflow(SALES, 21, "report", tasks)]).to_string());
    let ran = rig.sh(&format!(
        "quorate import export.json --out site --namespace default
        quorate connection set datasource-5 '{}'
        quorate connection set mail 'smtp://127.0.0.1:{}?tls=none&from=ds%40example.com'
        quorate variable set alert_group_1_to a@example.com,b@example.com
        quorate apply -R site; quorate submit report --wait 2>&1",
        database.url("mysql"),
        mailbox.port
    ));
    let ran = ran.exits(0);
    assert!(format!("{}{}", ran.out, ran.err).contains("alert_group_1_to"), "{ran:#?}");
    let mail = mailbox.mail("new");
    assert_eq!(mail["recipients"], json!(["a@example.com", "b@example.com"]));
    assert_eq!(mail["table"], json!([["zone", "price", "nothing"], ["+03:00", "1.50", ""]]));
    assert_eq!(mailbox.mail("old")["recipients"], json!(["old@example.com"]));
}
