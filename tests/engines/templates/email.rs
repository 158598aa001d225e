//! The template `email`, judged by the mail that a real server has received.

use std::process::Command;

use quorate_test_support::mailbox::Mailbox;
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::harness::{Rig, Worker};

/// Starts a cluster that has the connection `mail`.
fn start() -> Option<(Rig, Worker, Mailbox)> {
    let (mailbox, rig) = (Mailbox::start(&[])?, Rig::start());
    let url = format!("smtp://127.0.0.1:{}?tls=none&from=etl%40example.com", mailbox.port);
    rig.quorate(&format!("connection set mail {url}")).exits(0);
    let worker = rig.worker("one", &[], &[]);
    Some((rig, worker, mailbox))
}

/// A task whose id is its subject. It receives the files of the task `make`.
fn task(id: &str, mut with: Value) -> Value {
    for (input, default) in [("to", "ann@example.com"), ("subject", id)] {
        with.as_object_mut().unwrap().entry(input).or_insert_with(|| default.into());
    }
    json!({
        "id": id, "uses": "email", "connection": "mail", "with": with,
        "needs": "make", "inputs": ["make"],
    })
}

fn submit(rig: &Rig, script: &str, mut tasks: Vec<Value>) -> String {
    let run = format!("mkdir out; cd out; touch none; {script}");
    tasks.insert(0, json!({"id": "make", "run": run, "artifacts": ["out"]}));
    let retry = json!({"limit": 2, "delay": "0s"});
    rig.submit(&json!({"defaults": {"retry": retry}, "tasks": tasks}).to_string())
}

#[cfg(feature = "sql")]
#[test]
fn result_of_a_query_arrives_as_text_in_every_form() {
    let Some((rig, _worker, mailbox)) = start() else { return skipped() };
    let query = "select '=1+1' as \"名称\", -2.5 as n, '007' as code, 1234567890123456789 as id \
                 union all select '<b>&张三' || char(10) || '.', 3, null, 1";
    let subject =
        "华东区每日销售报表，含退货与折扣明细，请于今天下班之前查收并回复 Bcc: eve@example.com";
    let name = "华东区每日销售报表_含退货与折扣明细 2026.xlsx";
    let (rows, columns) = ("${{ tasks.q.outputs.rows }}", ["名称", "n", "code", "id"]);
    let mut tasks = vec![
        task(
            "both",
            json!({
                "subject": subject.replacen(' ', "\n", 1), "body": "<i>你好</i>", "format": "both",
                "to": "张三 <zhang@example.com>, \"Doe, Ann\" <ann@example.com>",
                "cc": "${{ ['cc@example.com'] }}", "bcc": ["bcc@example.com"],
                "rows": rows, "columns": columns, "filename": name.replace('_', "/"),
            }),
        ),
        task(
            "csv",
            json!({"rows": rows, "columns": columns, "format": "attachment", "filename": "表.csv"}),
        ),
    ];
    tasks.iter_mut().for_each(|task| task["needs"] = json!(["make", "q"]));
    tasks.push(json!({"id": "q", "sql": {"connection": "sqlite::memory:", "query": query}}));
    let run = submit(&rig, "", tasks);
    assert_eq!(rig.finished(&run)["state"], "succeeded", "{}", rig.why(&run));
    assert_eq!(rig.task(&run, "both")["outputs"], json!({"sent": "true", "rows": "2"}));

    let (mail, long, odd) = (mailbox.mail(subject), "1234567890123456789", "<b>&张三\n.");
    let all = ["ann", "bcc", "cc", "zhang"].map(|name| format!("{name}@example.com"));
    assert_eq!((&mail["recipients"], &mail["headers"]["bcc"]), (&json!(all), &Value::Null));
    assert_eq!(mail["headers"]["to"], "张三 <zhang@example.com>, \"Doe, Ann\" <ann@example.com>");
    assert_eq!(mail["table"], json!([columns, ["=1+1", "-2.5", "007", long], [odd, "3", "", "1"]]));
    assert_eq!(mail["tags"], json!(["body", "br", "html", "p", "table", "td", "th", "tr"]));
    let sheet = json!([columns, ["=1+1", -2.5, "007", long], [odd, 3, null, "1"]]);
    assert_eq!(mail["files"], json!({name: sheet}));
    let file = json!([columns, ["'=1+1", "-2.5", "007", long], [odd, "3", "", "1"]]);
    assert_eq!(mailbox.mail("csv")["files"], json!({"表.csv": file}));
}

#[test]
fn every_row_of_a_file_is_sent_or_the_task_fails() {
    let Some((rig, _worker, mailbox)) = start() else { return skipped() };
    let script = r#"{ echo n; seq 5000; } > long.csv; echo a,b > empty.csv; printf 'a,b\n1\n' > cut.csv
        printf '\303\373\263\306\n@x\n' > gbk.csv; printf '\0\r\377\n' > raw.bin
        { echo a; printf '%040000d' 1; } > wide.csv"#;
    let (empty, gbk) = ("out/empty.csv", "out/gbk.csv");
    let failing = [
        ("fail", json!({"csv": empty, "if_empty": "fail"}), "has no rows"),
        ("cut", json!({"csv": "out/cut.csv"}), "line 2 has 1 fields"),
        ("wide", json!({"csv": "out/wide.csv", "format": "both"}), "a workbook cannot hold"),
        ("garbled", json!({"attach": gbk, "verbatim": false}), "set `encoding`"),
        ("outside", json!({"attach": "out/../out/raw.bin"}), "outside the task's folder"),
        ("address", json!({"to": "a@example.com\nBcc: eve@example.com"}), "invalid address"),
    ];
    let mut tasks = vec![
        task("long", json!({"csv": "out/long.csv", "numbers": "n"})),
        task("send", json!({"csv": empty})),
        task("skip", json!({"rows": [], "if_empty": "skip"})),
        task(
            "files",
            json!({"attach": [gbk, "out/raw.bin"], "encoding": "gbk", "verbatim": false}),
        ),
        task("verbatim", json!({"attach": gbk})),
    ];
    tasks.extend(failing.iter().map(|(id, with, _)| task(id, with.clone())));
    let run = submit(&rig, script, tasks);
    assert_eq!(rig.finished(&run)["failed_tasks"], json!(failing.each_ref().map(|it| it.0)));
    for (id, _, error) in failing {
        let log = rig.logs(&run, id);
        assert!(log.contains(error) && mailbox.mails(id).is_empty(), "{id}: {log}");
    }
    let long = mailbox.mail("long");
    assert!(long["text"].as_str().unwrap().contains("first 200 of 5000 rows"), "{}", long["text"]);
    let sheet: Value = [json!(["n"])].into_iter().chain((1..=5000).map(|n| json!([n]))).collect();
    assert_eq!((&long["files"]["result.xlsx"], &long["table"][200]), (&sheet, &json!(["200"])));
    assert_eq!(mailbox.mail("send")["table"], json!([["a", "b"]]));
    assert!(
        mailbox.mails("skip").is_empty() && rig.task(&run, "skip")["outputs"]["sent"] == "false"
    );
    let files = json!({"gbk.csv": [["名称"], ["'@x"]], "raw.bin": "000dff0a"});
    assert_eq!(mailbox.mail("files")["files"], files);
    assert_eq!(mailbox.mail("verbatim")["files"], json!({"gbk.csv": "c3fbb3c60a40780a"}));
}

#[test]
fn retry_repeats_only_a_mail_that_nobody_has() {
    let Some((rig, _worker, mailbox)) = start() else { return skipped() };
    let to = |id, name| task(id, json!({"to": ["ann@example.com", format!("{name}@example.com")]}));
    let mut tasks = ["later", "unknown", "drop", "hang"].map(|name| to(name, name)).to_vec();
    tasks[3]["timeout"] = json!("5s");
    tasks.push(to("chosen", "drop"));
    tasks[4]["retry"] = json!({"limit": 1, "delay": "0s", "on": "exit"});
    let run = submit(&rig, "", tasks);
    assert_eq!(rig.finished(&run)["failed_tasks"], json!(["unknown", "drop", "hang", "chosen"]));
    let counts = ["later", "unknown", "drop", "hang", "chosen"].map(|id| mailbox.mails(id).len());
    assert_eq!(counts, [1, 0, 1, 1, 2]);
    assert!(rig.logs(&run, "drop").contains("may have been sent"));
    let twice = mailbox.mails("chosen");
    assert_eq!(twice[0]["headers"]["message-id"], twice[1]["headers"]["message-id"]);
}

#[test]
fn lost_worker_does_not_repeat_a_mail() {
    let Some((rig, mut worker, mailbox)) = start() else { return skipped() };
    let mut mail = task("a", json!({"to": "hang@example.com"}));
    mail["disconnect_grace"] = json!("0s");
    let run = submit(&rig, "", vec![mail]);
    rig.until("the mail arrives", || mailbox.mails("a").pop());
    worker.kill();
    let _other = rig.worker("two", &[], &[]);
    rig.await_why(&run, "manual decision");
    assert_eq!((&rig.task(&run, "a")["state"], mailbox.mails("a").len()), (&json!("lost"), 1));
}

#[test]
fn password_goes_only_to_a_verified_server() {
    let Some((rig, _worker, plain)) = start() else { return skipped() };
    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| rig.user.file(name, ""));
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mail \
                   -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    let mut openssl = Command::new("openssl");
    openssl.args(request.split(' ')).args(["-out", &certificate, "-keyout", &key]);
    assert!(openssl.output().unwrap().status.success());
    let [upgraded, implicit] =
        ["starttls", "tls"].map(|mode| Mailbox::start(&[mode, &certificate, &key]).unwrap());
    let client = |secret: &str, refresh: Option<&str>| {
        let uri = format!("https://127.0.0.1:{}/token", upgraded.issuer);
        json!({"token_uri": uri, "client_id": "c", "client_secret": secret, "refresh_token": refresh})
            .to_string()
    };
    let clients = [client("hunter2", None), client("hunter2", Some("r")), client("hunter3", None)];
    let cases = [
        ("oauth-app", "smtp", &upgraded, clients[0].as_str(), "sent: queued"),
        ("oauth-user", "smtp", &upgraded, &clients[1], "sent: queued"),
        ("oauth-wrong", "smtp", &upgraded, &clients[2], "401 Unauthorized invalid_client"),
        ("starttls", "smtp", &upgraded, "hunter2", "sent: queued"),
        ("tls", "smtps", &implicit, "hunter2", "sent: queued"),
        ("wrong", "smtp", &upgraded, "hunter3", "refused the login"),
        ("plain", "smtp", &plain, "hunter2", "does not offer STARTTLS"),
        ("untrusted", "smtp", &upgraded, "hunter2", "certificate"),
    ];
    let tasks = cases.map(|(id, scheme, server, password, _)| {
        let options = if id.starts_with("oauth") { "?auth=oauth&hello=etl.test" } else { "" };
        let url = format!("{scheme}://127.0.0.1:{}{options}", server.port);
        let set =
            format!("quorate connection set {id} {url} --user etl@example.com --password-stdin");
        rig.user.run_with_stdin(&set, password).exits(0);
        let mut task = task(id, json!({}));
        task["connection"] = json!(id);
        if id != "untrusted" {
            task["env"] = json!({"SSL_CERT_FILE": certificate});
        }
        task
    });
    let run = submit(&rig, "", tasks.to_vec());
    assert_eq!(
        rig.finished(&run)["failed_tasks"],
        json!(["oauth-wrong", "wrong", "plain", "untrusted"])
    );
    for (id, _, server, _, expected) in cases {
        let log = rig.logs(&run, id);
        assert!(log.contains(expected), "{id}: {log}");
        assert_eq!(server.mails(id).len(), usize::from(expected.starts_with("sent")), "{id}");
    }
    assert_eq!(upgraded.mail("starttls")["headers"]["from"], "etl@example.com");
    let machine =
        String::from_utf8(Command::new("uname").arg("-n").output().unwrap().stdout).unwrap();
    let machine = if machine.starts_with("localhost") { "example.com" } else { machine.trim() };
    assert_eq!(upgraded.mail("starttls")["hello"], machine);
    assert_eq!(upgraded.mail("oauth-app")["hello"], "etl.test");
}

#[test]
fn own_template_of_a_project_keeps_the_name() {
    let rig = Rig::start();
    let _worker = rig.worker("one", &[], &[]);
    std::fs::create_dir(rig.user.home.path().join("templates")).unwrap();
    let own = "kind: template\ninputs: {team: {type: string}}\nrun: echo \"own $INPUT_TEAM\"";
    rig.user.file("templates/email.yaml", own);
    let run = rig.submit("tasks: [{id: a, uses: email, with: {team: ops}}]");
    assert_eq!(rig.finished(&run)["state"], "succeeded");
    assert!(rig.logs(&run, "a").contains("own ops"));
}
