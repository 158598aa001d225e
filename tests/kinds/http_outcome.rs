//! An `http` task does not hide that its request took effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::http::run_child;
use crate::site::{Site, ok};
use crate::user::{Server, User, until};

#[test]
fn post_that_is_answered_after_a_cancel_succeeds() {
    let may_answer = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&may_answer);
    let site = Site::start(move |_| {
        until("it may answer", || flag.load(Ordering::SeqCst).then(|| ok("")))
    });
    let mut user = User::new();
    let _server = Server::start_with(&mut user, &["--http-allow", "127.0.0.1"]);
    let task = json!({"id": "pay", "http": {"method": "POST", "url": site.url("/pay")}});
    let file = user.file("pay.json", &json!({"tasks": [task]}).to_string());
    user.run(&format!("quorate submit {file}")).exits(0);
    until("the request arrives", || (site.count("POST", "/pay") == 1).then_some(()));
    user.run("quorate cancel @last").exits(0);
    let state = || user.run("quorate get task/@last/pay -o template={{state}}").word();
    until("the task is asked to stop", || {
        let log = user.run("quorate logs @last pay");
        ((log.out + &log.err).contains("asked to stop") || state() != "running").then_some(())
    });
    may_answer.store(true, Ordering::SeqCst);
    user.run("quorate wait @last");
    assert_eq!(state(), "succeeded");
}

#[test]
fn failed_post_says_that_it_may_have_taken_effect() {
    let (user, site) = (User::new(), Site::start(|_| ok("{}")));
    let response = json!({"outputs": {"id": "${{ response.json.a.b }}"}});
    let answered = json!({"method": "POST", "url": site.url("/"), "response": response});
    run_child(&user, &answered).exits(1).prints_stderr("the server accepted the request");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    for (method, is_unknown) in [("POST", true), ("GET", false)] {
        let ran = run_child(&user, &json!({"method": method, "url": url, "timeout_ms": 100}));
        assert_eq!(ran.exits(75).err.contains("the outcome is unknown"), is_unknown);
    }
}

#[test]
fn accepted_write_is_not_sent_again() {
    let large = json!({"text": "x".repeat(70_000)}).to_string();
    let site = Site::start(move |_| ok(&large));
    let mut user = User::new();
    let _server = Server::start_with(&mut user, &["--http-allow", "127.0.0.1"]);
    let request = |method: &str, path: &str| json!({"method": method, "url": site.url(path)});
    let unmet = |method: &str, path: &str| {
        let mut request = request(method, path);
        request["expect"] = json!({"condition": "response.status == 201"});
        json!({"id": path[1..], "http": request})
    };
    let outputs = json!({"text": "${{ response.json.text }}"});
    let oversized = json!({"id": "large", "http": request("PUT", "/large"), "outputs": outputs});
    let missing = json!({"id": "missing", "http": request("POST", "/missing"), "artifacts": ["a"]});
    let tasks = [unmet("POST", "/pay"), unmet("GET", "/read"), oversized, missing];
    let workflow = json!({"defaults": {"retry": {"limit": 2, "delay": "0s"}}, "tasks": tasks});
    let file = user.file("w.json", &workflow.to_string());
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    let sent = [("POST", "/pay"), ("PUT", "/large"), ("GET", "/read"), ("POST", "/missing")];
    assert_eq!(sent.map(|(method, path)| site.count(method, path)), [1, 1, 3, 1]);
    user.run("quorate logs @last pay").exits(0).prints("no retry follows");

    let child = json!({"name": "child", "tasks": [unmet("POST", "/inner")]});
    user.run(&format!("quorate apply {}", user.file("child.json", &child.to_string()))).exits(0);
    let parent = user.file("parent.yaml", "tasks: [{id: call, workflow: child, retry: 1}]");
    user.run(&format!("quorate submit {parent} --wait")).exits(3);
    assert_eq!(site.count("POST", "/inner"), 1);
}
