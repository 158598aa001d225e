//! Notifications, sent to a real Alertmanager and to local mock servers that succeed, fail,
//! redirect or misreport success.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_test_support::skip::{missing, skipped};
use serde_json::Value;

use super::monitoring::metrics;
use super::site::{RecordedRequest, Site, ok};
use super::user::{Running, Server, User, until};

/// Shorter than the 20 s timeout for an unresponsive channel.
const SOON: Duration = Duration::from_secs(15);

#[test]
fn channels_deliver_alerts_and_report_failures() {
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
    let [.., trigger, resolve] = &site.requests()[..] else { panic!("two events are sent") };
    let (trigger, resolve) = (json(trigger), json(resolve));
    assert_eq!(
        (&trigger["routing_key"], &trigger["event_action"]),
        (&"k".into(), &"trigger".into())
    );
    assert_eq!(
        (&resolve["dedup_key"], &resolve["event_action"]),
        (&trigger["dedup_key"], &"resolve".into())
    );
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

fn json(request: &RecordedRequest) -> Value {
    serde_json::from_str(&request.body).unwrap()
}

fn channel(user: &User, name: &str) -> Value {
    let found = user.run(&format!("quorate channel get {name} -o json")).exits(0);
    serde_json::from_str(&found.out).unwrap()
}

/// Stores the workflow `etl`, which exits with its parameter `code`.
fn apply_etl(user: &User) {
    let file = user
        .file("etl.yaml", "name: etl\nparams: {code: '0'}\nrun: exit ${{ params.code | int }}\n");
    user.run(&format!("quorate apply -f {file}")).exits(0);
}

/// Starts an Alertmanager that passes its notifications to `receiver`. Returns it with its URL.
fn start_alertmanager(user: &User, name: &str, receiver: &Site) -> Option<(Running, String)> {
    let is_installed = |name: &&str| Command::new(name).arg("--version").output().is_ok();
    let program = ["prometheus-alertmanager", "alertmanager"].into_iter().find(is_installed);
    let program = program.or_else(|| missing("Alertmanager"))?;
    let route = "{receiver: r, group_by: ['...'], group_wait: 0s, group_interval: 1s}";
    let url = receiver.url(&format!("/{name}"));
    let text =
        format!("route: {route}\nreceivers: [{{name: r, webhook_configs: [url: '{url}']}}]\n");
    let log = user.home.path().join(format!("{name}.log"));
    let child = Command::new(program)
        .arg(format!("--config.file={}", user.file(&format!("{name}.yaml"), &text)))
        .arg(format!("--storage.path={}", user.home.path().join(name).display()))
        .args(["--web.listen-address=127.0.0.1:0", "--cluster.listen-address="])
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn();
    let running = Running { child: child.unwrap(), streams: None };
    let address = until("Alertmanager listens", || {
        let text = std::fs::read_to_string(&log).ok()?;
        let (_, rest) = text.split_once("Listening on\" address=")?;
        Some(rest.split_once(char::is_whitespace)?.0.to_owned())
    });
    Some((running, format!("http://{address}")))
}

#[test]
fn alertmanager_notifies_of_each_failure_and_recovery_and_relearns_firing_alerts() {
    let mut user = User::new();
    let receiver = Site::start(|_| ok(""));
    let Some((_first, url)) = start_alertmanager(&user, "first", &receiver) else {
        return skipped();
    };
    let _server = Server::start(&mut user);
    user.run(&format!("quorate channel set am alertmanager url={url}/ resend=1s --every 0s"))
        .exits(0);
    apply_etl(&user);
    let await_states = |path: &str, expected: &[&str]| {
        let states = until("Alertmanager notifies its receiver", || {
            let mut requests = receiver.requests();
            requests.retain(|request| request.path == path);
            let states: Vec<Value> =
                requests.iter().map(|one| json(one)["status"].take()).collect();
            (states.len() >= expected.len()).then_some(states)
        });
        assert_eq!(states, expected);
    };
    user.run("quorate submit etl -p code=1 --wait").exits(3);
    await_states("/first", &["firing"]);
    user.run("quorate submit etl --wait").exits(0);
    await_states("/first", &["firing", "resolved"]);
    user.run("quorate submit etl -p code=1 --wait").exits(3);
    await_states("/first", &["firing", "resolved", "firing"]);
    let labels = json(&receiver.requests()[2])["commonLabels"].take();
    assert_eq!(
        (&labels["alertname"], &labels["workflow"]),
        (&"quorate_failure".into(), &"etl".into())
    );

    // A new Alertmanager knows no alerts, like one that has restarted.
    until("the delivery is recorded", || (channel(&user, "am")["pending"] == 0).then_some(()));
    let (_second, url) = start_alertmanager(&user, "second", &receiver).unwrap();
    user.run(&format!("quorate channel set am alertmanager url={url}/api/v2/alerts resend=1s"))
        .exits(0);
    await_states("/second", &["firing"]);
    user.run("quorate channel test am").exits(0);
    assert_eq!(channel(&user, "am")["failed"], 0);
}

#[test]
fn pagerduty_gets_only_the_missing_events_again_and_resolves_a_failure() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let tries = Arc::new(Mutex::new(Vec::new()));
    let times = Arc::clone(&tries);
    let site = Site::start(move |request| {
        let mut times = times.lock().unwrap();
        let is_limited = request.body.contains("/success/pair");
        times.extend(is_limited.then(Instant::now));
        if is_limited && times.len() == 1 {
            return (429, vec![("retry-after", "2".to_owned())], String::new());
        }
        (202, Vec::new(), r#"{"status": "success"}"#.to_owned())
    });
    let url = site.url("/");
    user.run(&format!("quorate channel set pd pagerduty key=k url={url} --every 0s")).exits(0);
    let actions = |key: &str| -> Vec<Value> {
        let events = site.requests().iter().map(json).collect::<Vec<_>>().into_iter();
        let events = events.filter(|event| event["dedup_key"].as_str().unwrap().ends_with(key));
        events.map(|mut event| event["event_action"].take()).collect()
    };
    // One log entry raises both alerts, so they share a message.
    let text =
        "name: pair\nalerts: [{when: [start, success], to: pd}]\ntasks: [{id: a, noop: true}]\n";
    user.run(&format!("quorate submit {} --wait", user.file("pair.yaml", text))).exits(0);
    until("the message is delivered", || (channel(&user, "pd")["sent"] == 1).then_some(()));
    assert_eq!(actions("/start/pair"), ["trigger"]);
    assert_eq!(actions("/success/pair"), ["trigger", "trigger"]);
    let tries = tries.lock().unwrap().clone();
    assert!(tries[1] - tries[0] >= Duration::from_secs(2), "the retry ignores Retry-After");

    apply_etl(&user);
    user.run("quorate submit etl -p code=1 --wait").exits(3);
    user.run("quorate submit etl --wait").exits(0);
    until("two events arrive", || (actions("/failure/etl").len() >= 2).then_some(()));
    assert_eq!(actions("/failure/etl"), ["trigger", "resolve"]);
}

#[test]
fn rejected_message_is_dropped_visibly_and_the_next_one_arrives() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let site = Site::start(|request| {
        let is_rejected = request.path == "/ops" && request.body.contains("poison");
        if is_rejected { (413, Vec::new(), "too large".to_owned()) } else { ok("") }
    });
    for (name, when) in [("ops", "failure"), ("other", "channel")] {
        let url = site.url(&format!("/{name}"));
        user.run(&format!("quorate channel set {name} slack url={url} --when {when} --every 0s"))
            .exits(0);
    }
    let fail = |name: &str| {
        let file = user.file("fails.yaml", &format!("name: {name}\nrun: exit 1\n"));
        user.run(&format!("quorate submit {file} --wait")).exits(3);
    };
    let await_text = |path: &str, text: &str| {
        let is_match =
            |request: &RecordedRequest| request.path == path && request.body.contains(text);
        until(text, || site.requests().iter().any(is_match).then_some(()));
    };
    fail("poison");
    await_text("/other", "too large");
    user.run("quorate channel ls").exits(0).prints("413");
    user.run("quorate describe @last").exits(0).prints("to ops (dropped)");
    fail("healthy");
    await_text("/ops", "healthy has failed");
    await_text("/other", "channel ops is delivering notifications again");
    assert_eq!(site.count("POST", "/ops"), 2);
    user.run("quorate channel get ops").exits(0).prints("Dropped   1, most").prints("too large");
    assert!(metrics(&server).contains("quorate_alerts_dropped_total 1"));
}
