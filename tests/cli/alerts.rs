//! Notifications, sent to local mock servers that succeed, fail, redirect or misreport success.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::gate::Gate;
use super::site::{Site, ok};
use super::user::{Server, User, until};

/// Shorter than the 20 s timeout for an unresponsive channel.
const SOON: Duration = Duration::from_secs(15);

#[test]
fn channels_deliver_alerts_and_report_failures() {
    let _gate = Gate::one();
    let mut user = User::new();
    let scripts = user.home.path().join("scripts");
    std::fs::create_dir(&scripts).unwrap();
    let payload_file = scripts.join("told");
    let program = scripts.join("tell");
    std::fs::write(&program, "#!/bin/sh\nexec cat > told\n").unwrap();
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
    let folder = scripts.display().to_string();
    let _server = Server::start_with(&mut user, &["--alert-scripts", &folder]);
    let site = Site::start(|request| match request.path.as_str() {
        "/broken" => (500, Vec::new(), "out of order: hush-hush".to_owned()),
        "/moved" => (302, vec![("location", "/good".to_owned())], String::new()),
        "/lies" => ok(r#"{"errcode": 310000, "errmsg": "keywords not in content"}"#),
        _ => ok(r#"{"errcode": 0}"#),
    });
    let set = |name: &str, kind: &str, path: &str| {
        let url = site.url(path);
        user.run(&format!("quorate channel set {name} {kind} url={url} --every 0s")).exits(0);
        user.run(&format!("quorate channel test {name}"))
    };
    set("good", "dingtalk", "/good")
        .exits(0)
        .prints_stderr("sent a test notification to channel good");
    set("broken", "slack", "/broken").exits(1).prints_stderr("500");
    set("moved", "webhook", "/moved")
        .exits(1)
        .prints_stderr("set the channel's URL to the redirect target");
    set("lies", "wecom", "/lies").exits(1).prints_stderr("keywords not in content");
    assert_eq!(site.count("GET", "/good"), 0, "a redirect is not followed");
    set("signed", "dingtalk", "/?access_token=t secret=SEC1").exits(0);
    let request = site.requests().last().map(|last| last.path.clone()).unwrap_or_default();
    assert!(
        request.starts_with("/?access_token=t&timestamp=") && request.contains("&sign="),
        "{request}"
    );

    script_channels_are_validated_and_run(&user, &payload_file);
    user.run("quorate channel rm broken moved lies signed odd file").exits(0);

    let _silent = set_dead(&user);
    let text = "name: told\nalerts: [{when: failure, to: [dead, good]}]\nrun: exit 3\n";
    let file = user.file("told.yaml", text);
    let misspelt = user.file("misspelt.yaml", &text.replace("good", "god"));
    user.run(&format!("quorate apply -f {misspelt}"))
        .exits(1)
        .prints_stderr("quorate channel set god");
    user.run(&format!("quorate apply -f {file}")).exits(0);
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    let begun = Instant::now();
    let request = until("the alert arrives", || {
        site.requests().last().filter(|last| last.body.contains("told has failed")).cloned()
    });
    assert!(begun.elapsed() < SOON, "one channel waits for another: {:?}", begun.elapsed());
    let body: Value = serde_json::from_str(&request.body).unwrap();
    assert_eq!(body["msgtype"], "text", "{body}");
    assert!(request.headers.contains_key("idempotency-key"));
    until("the delivery is recorded", || {
        let listed = user.run("quorate channel ls -o json").exits(0).out;
        let listed: Value = serde_json::from_str(&listed).unwrap();
        let items = listed["items"].as_array().unwrap();
        items.iter().any(|one| one["name"] == "good" && one["sent"] == 1).then_some(())
    });
    user.run("quorate describe @last").exits(0).prints("failure at").prints("to good\n");
    user.run("quorate channel get good").exits(0).prints("Sent");

    for name in ["ops", "night"] {
        set(name, "slack", &format!("/{name}")).exits(0);
    }
    alerts_example_notifies_its_channels(&user, &site);
    user.run("quorate channel rm good")
        .exits(7)
        .prints_stderr("channel good is used by workflow told");
}

fn script_channels_are_validated_and_run(user: &User, payload_file: &std::path::Path) {
    user.run("quorate channel set odd slak url=x").exits(1).prints_stderr("slack");
    user.run("quorate channel set odd slack").exits(1).prints_stderr("url=");
    user.run("quorate channel set odd script program=../x").exits(0);
    user.run("quorate channel test odd").exits(1).prints_stderr("not the name of a file");
    user.run("quorate channel set file script program=tell").exits(0);
    user.run("quorate channel test file").exits(0);
    let payload: Value =
        serde_json::from_slice(&std::fs::read(payload_file).expect("the script ran"))
            .expect("it is JSON");
    assert_eq!(payload["alerts"][0]["event"], "test");
}

#[test]
fn each_service_gets_its_format_and_its_errors_are_reported() {
    let _gate = Gate::one();
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let site = Site::start(|request| match request.path.as_str() {
        "/feishu" => ok(r#"{"code": 0}"#),
        "/no/feishu" => ok(r#"{"code": 19024, "msg": "Key Words Not Found"}"#),
        "/bot1:a/sendMessage" => ok(r#"{"ok": true}"#),
        "/no/bot1:a/sendMessage" => ok(r#"{"ok": false, "description": "chat not found"}"#),
        "/v2/enqueue" => (202, Vec::new(), r#"{"status": "success"}"#.to_owned()),
        "/api/v2/alerts" => ok(""),
        _ => (404, Vec::new(), String::new()),
    });
    let test = |kind: &str, path: &str, options: &str| {
        let url = site.url(path);
        let line = format!("quorate channel set one {kind} url={url} {options} --every 0s");
        user.run(line.trim()).exits(0);
        user.run("quorate channel test one")
    };
    let body = || -> Value {
        let last = site.requests().pop().expect("a request arrived");
        serde_json::from_str(&last.body).expect("the payload is JSON")
    };
    test("feishu", "/feishu", "secret=s").exits(0);
    assert!(body()["sign"].is_string(), "{}", body());
    test("feishu", "/no/feishu", "secret=s").exits(1).prints_stderr("Key Words Not Found");
    test("telegram", "", "token=1:a chat=7").exits(0);
    assert_eq!(body()["chat_id"], "7");
    test("telegram", "/no", "token=1:a chat=7").exits(1).prints_stderr("chat not found");
    test("pagerduty", "", "key=k").exits(0);
    assert_eq!((&body()["routing_key"], &body()["event_action"]), (&"k".into(), &"trigger".into()));
    test("alertmanager", "", "header.x-scope=ops").exits(0);
    let last = site.requests().pop().expect("a request arrived");
    assert_eq!(last.headers["x-scope"], "ops");
}

/// Creates a channel whose server accepts connections and never responds.
fn set_dead(user: &User) -> TcpListener {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", silent.local_addr().unwrap());
    user.run(&format!("quorate channel set dead slack url={url} --every 0s")).exits(0);
    silent
}

/// Runs the alerts example against the mock channels.
fn alerts_example_notifies_its_channels(user: &User, site: &Site) {
    user.run("quorate submit examples/alerts.quorate.yaml --wait").exits(0);
    user.run("quorate submit examples/alerts.quorate.yaml -p code=3 --wait").exits(3);
    let has_alert = |path: &str, text: &str| {
        site.requests().iter().any(|request| request.path == path && request.body.contains(text))
    };
    until("both channels get the failure", || {
        (has_alert("/ops", "alerts has failed") && has_alert("/night", "alerts has failed"))
            .then_some(())
    });
    until("one channel gets the success", || {
        has_alert("/ops", "alerts has succeeded").then_some(())
    });
    assert!(!has_alert("/night", "alerts has succeeded"));
}
