//! Remote jobs, which outlive the attempt that started them.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use quorate_test_support::environment::isolate;
use serde_json::json;

use crate::http::{run, run_child};
use crate::site::{Site, ok};
use crate::user::{Server, User, until};

struct Worker(Child);

impl Worker {
    fn start(name: &str, home: &Path, server: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        let server = server.trim_start_matches("http://");
        command.args(["worker", "--http-allow", "127.0.0.1", "--name", name, "--server", server]);
        command.arg("--data").arg(home.join(name)).stdin(Stdio::null()).stderr(Stdio::null());
        Self(isolate(&mut command, home).spawn().unwrap())
    }

    /// Simulates a lost machine. The keeper kills the tasks when the lease expires.
    fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn next_attempt_waits_for_the_job_that_the_previous_one_started() {
    let (started, polls) = (Arc::new(OnceLock::<String>::new()), Arc::new(AtomicU32::new(0)));
    let done = Arc::new(AtomicBool::new(false));
    let site = {
        let (started, polls, done) = (started, polls.clone(), done.clone());
        Site::start(move |request| {
            if request.method == "PUT" {
                drop(started.set(request.path.clone()));
                return (202, Vec::new(), String::new());
            }
            if started.get() != Some(&request.path) {
                return (404, Vec::new(), String::new());
            }
            polls.fetch_add(1, Ordering::Relaxed);
            let state = if done.load(Ordering::Relaxed) { "done" } else { "running" };
            ok(&json!({"state": state, "rows": 12}).to_string())
        })
    };
    let mut user = User::new();
    let server = Server::start_with(&mut user, &["--no-worker", "--lease", "1s"]);
    let home = user.home.path().to_owned();
    let mut first = Worker::start("first", &home, &server.url);
    let url = site.url("/jobs/${{ run.id }}");
    let file = json!({
        "name": "far",
        "tasks": [{
            "id": "load",
            "http": {
                "method": "PUT", "url": url,
                "job": {"poll": url, "every": "20ms", "done": "response.json.state == 'done'",
                        "failed": "response.json.state == 'failed'"},
            },
            "outputs": {"rows": "${{ response.json.rows }}"},
        }],
        "outputs": {"rows": "${{ tasks.load.outputs.rows }}"},
    });
    let path = user.file("far.json", &file.to_string());
    let run = user.run(&format!("quorate submit {path}")).exits(0).word();
    until("the job is polled", || (polls.load(Ordering::Relaxed) > 2).then_some(()));
    first.kill();
    let _second = Worker::start("second", &home, &server.url);
    // Do not read the log yet: the first attempt's log is on the dead worker, so the request would
    // have to wait.
    until("the second attempt starts", || {
        let tasks = user.run(&format!("quorate ls tasks {run} -o json")).exits(0);
        let tasks: serde_json::Value = serde_json::from_str(&tasks.out).unwrap();
        (tasks["items"][0]["attempts_begun"] == 2).then_some(())
    });
    until("the second attempt waits for the job", || {
        let described = user.run(&format!("quorate logs {run} load"));
        described.out.contains("already exists; waiting for it to finish").then_some(())
    });
    done.store(true, Ordering::Relaxed);
    let ended = user.run(&format!("quorate wait {run} -o json")).exits(0);
    let ended: serde_json::Value = serde_json::from_str(&ended.out).unwrap();
    assert_eq!(ended["outputs"]["rows"], "12", "{ended}");
    let puts = site.requests().iter().filter(|request| request.method == "PUT").count();
    assert_eq!(puts, 1, "the job was started once");
}

#[test]
fn failed_job_fails_its_task() {
    let user = User::new();
    let started = AtomicBool::new(false);
    let site = Site::start(move |request| {
        if request.method == "POST" {
            started.store(true, Ordering::Relaxed);
            ok("")
        } else if started.load(Ordering::Relaxed) {
            ok(r#"{"state": "failed", "why": "no rows"}"#)
        } else {
            (404, Vec::new(), String::new())
        }
    });
    let job = json!({"poll": site.url("/state"), "every": "20ms", "done": "false",
                     "failed": "response.json.state == 'failed'"});
    let http = json!({"method": "POST", "url": site.url("/jobs"), "job": job});
    let file = json!({"name": "far", "tasks": [{"id": "load", "http": http}]});
    let path = user.file("far.json", &file.to_string());
    let ran = user.run(&format!("quorate run {path}"));
    ran.exits(3).prints("the job failed").prints("no rows");
}

#[test]
fn polls_carry_the_headers_only_on_the_same_origin() {
    let user = User::new();
    let [site, other] = [(); 2].map(|()| {
        let polls = AtomicU32::new(0);
        Site::start(move |request| {
            let is_first = request.method == "GET" && polls.fetch_add(1, Ordering::Relaxed) == 0;
            (if is_first { 404 } else { 200 }, Vec::new(), String::new())
        })
    });
    let task = |id: &str, poll: String| {
        let headers = json!({"X-API-Key": "k", "Authorization": "Bearer b", "Accept": "text/plain",
                             "If-None-Match": "*"});
        let job = json!({"poll": poll, "every": "20ms", "done": "true",
                         "headers": {"X-Own": "${{ 1 + 1 }}"}});
        let http = json!({"method": "PUT", "url": site.url("/jobs"), "headers": headers,
                          "json": 1, "job": job});
        json!({"id": id, "http": http})
    };
    let tasks = json!([task("near", site.url("/state")), task("far", other.url("/state"))]);
    run(&user, &tasks, &json!({})).exits(0);
    let common = ["accept", "host", "quorate-fencing-token", "user-agent", "x-own"];
    for (server, more) in [(&site, &["authorization", "x-api-key"][..]), (&other, &[][..])] {
        let mut expected = [&common[..], more].concat();
        expected.sort_unstable();
        assert_eq!(server.count("GET", "/state"), 2);
        for poll in server.requests().iter().filter(|request| request.method == "GET") {
            assert_eq!(poll.headers.keys().map(String::as_str).collect::<Vec<_>>(), expected);
            assert_eq!(poll.headers["x-own"], "2");
        }
    }
    let job = json!({"poll": other.url("/state")});
    run_child(&user, &json!({"url": site.url("/jobs"), "headers": {"x-key": "k"}, "job": job}))
        .exits(0)
        .prints_stderr("set `job.headers`");
}
