//! Conditions in health, metrics and alerts; the token for metrics; audit records in the log.

use std::fs;
use std::process::{Command, Stdio};

use quorate_test_support::site::{Site, ok};
use serde_json::Value;

use crate::user::{Running, Server, User, until};

/// Starts a server without tokens, and waits until it listens. Its output goes to the file `log`.
fn serve(user: &mut User, flags: &str) -> Running {
    let (folder, log) = (user.home.path().join("data"), user.home.path().join("log"));
    let line =
        "quorate server --no-tokens --no-worker --listen 127.0.0.1:0 --http-allow 127.0.0.1/32";
    let mut command = user.command(&format!("{line} --data {} {flags}", folder.display()));
    let file = fs::File::create(&log).unwrap();
    command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
    let running = Running { child: command.spawn().unwrap(), streams: None };
    user.address = until("the server listens", || {
        let text = fs::read_to_string(&log).ok()?;
        Some(text.split_once("listening on ")?.1.split_once(['\n', '"'])?.0.to_owned())
    });
    running
}

fn events(hook: &Site) -> Vec<String> {
    let alerts = hook.requests().into_iter().flat_map(|request| {
        let body: Value = serde_json::from_str(&request.body).unwrap();
        body["alerts"].as_array().unwrap().clone()
    });
    alerts.map(|it| format!("{} {}", it["event"], it["condition"]).replace('"', "")).collect()
}

#[test]
fn expiring_certificate_is_in_health_and_metrics_and_alerts_once() {
    let (mut user, hook) = (User::new(), Site::start(|_| ok("")));
    let path = |name: &str| user.home.path().join(name).display().to_string();
    let (cert, key, ca) = (path("tls.crt"), path("tls.key"), path("ca.pem"));
    let issue = |days: u32| {
        let request = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days {days} -subj /CN=q \
             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -out {cert} -keyout {key}"
        );
        Running::of(Command::new("openssl").args(request.split(' '))).ends().exits(0);
        let known = fs::read_to_string(&ca).unwrap_or_default();
        fs::write(&ca, known + &fs::read_to_string(&cert).unwrap()).unwrap();
    };
    issue(90);
    let flags = format!("--tls-cert {cert} --tls-key {key}");
    let server = serve(&mut user, &flags);
    let run = |user: &User, words: &str| user.run(&format!("quorate {words} --ca-cert {ca}"));
    run(&user, &format!("channel set ops webhook url={}", hook.url("/"))).exits(0);
    assert!(!run(&user, "api /metrics").exits(0).out.contains("quorate_conditions{"));

    issue(1);
    until("the alert arrives", || (!events(&hook).is_empty()).then_some(()));
    run(&user, "cluster health")
        .exits(0)
        .prints("warning")
        .prints("certificate or its chain expires at");
    run(&user, "api /metrics")
        .prints("quorate_conditions{kind=\"certificate\",level=\"warning\"} 1");
    drop(server);
    let _server = serve(&mut user, &flags);
    issue(90);
    until("the end arrives", || (events(&hook).len() > 1).then_some(()));
    assert_eq!(
        events(&hook),
        ["condition certificate/node-1", "condition_ended certificate/node-1"]
    );
}

#[test]
fn node_without_the_secret_key_is_unhealthy() {
    let mut user = User::new();
    let [keys, other] =
        ["keys", "other"].map(|name| user.home.path().join(name).display().to_string());
    [&keys, &other]
        .iter()
        .for_each(|file| drop(user.run(&format!("quorate secret new-key {file}")).exits(0)));
    let server = serve(&mut user, &format!("--secret-keys {keys}"));
    user.run_with_stdin("quorate secret set KEY", "a-value").exits(0);
    drop(server);
    let _server = serve(&mut user, &format!("--secret-keys {other}"));
    // The node must first record its new port.
    until("health names the key", || {
        user.run("quorate cluster health").exits(1).out.contains("lacks secret key").then_some(())
    });
    fs::copy(&keys, &other).unwrap();
    user.run("quorate cluster health").exits(0).prints("good");
}

#[test]
fn token_for_metrics_reads_those_of_every_namespace_and_nothing_else() {
    let mut user = User::new();
    let (_server, admin) = Server::strict(&mut user);
    let run = |words: &str, token: &str| user.run(&format!("quorate {words} --token {token}"));
    let token = run("token create prometheus --metrics-only", &admin).exits(0).word();
    run("token create more --metrics-only --role author", &admin).exits(1);
    run("namespace create sales", &admin).exits(0);
    run("apply examples/hello.quorate.yaml --namespace sales", &admin).exits(0);
    until("the workflow has metrics", || {
        run("api /metrics", &token).exits(0).out.contains("sales::hello").then_some(())
    });
    for path in
        ["/v1/runs", "/v1/workflows/sales::hello", "/v1/cluster", "/v1/events", "/v1/auth/me"]
    {
        let refused = run(&format!("api {path}"), &token);
        assert!(format!("{refused:?}").contains("may read only /metrics"), "{refused:?}");
    }
}

#[test]
fn audit_records_reach_the_json_log_once_across_a_restart() {
    let mut user = User::new();
    let logged = |user: &User| -> Vec<String> {
        let log = fs::read_to_string(user.home.path().join("log")).unwrap();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let records = lines.filter(|line| line["target"] == "audit");
        let status = user.run("quorate cluster status -o json").exits(0).out;
        let cluster = &serde_json::from_str::<Value>(&status).unwrap()["id"];
        let own =
            records.filter(|line| cluster.is_string() && line["audit"]["cluster"] == *cluster);
        own.map(|line| line["audit"]["subject"].as_str().unwrap().to_owned()).collect()
    };
    let cursor = user.home.path().join("data/audit.cursor");
    for name in ["first", "second"] {
        let before = fs::read_to_string(&cursor).unwrap_or_default();
        let _server = serve(&mut user, "--log-format json --log-audit");
        user.run(&format!("quorate variable set {name} 1")).exits(0);
        until("the record is logged", || {
            fs::read_to_string(&cursor).ok().filter(|now| *now != before && !now.is_empty())
        });
        assert_eq!(logged(&user), [format!("variable/{name}")]);
    }
}
