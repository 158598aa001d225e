//! Tasks of kind `http`.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_test_support::environment::isolate;
use quorate_test_support::ports;
use serde_json::{Value, json};

use crate::site::{RecordedRequest, Site, ok};
use crate::user::{Ran, Running, User, until};

/// Runs a workflow with these tasks and outputs.
pub(crate) fn run(user: &User, tasks: &Value, outputs: &Value) -> Ran {
    let file = json!({"name": "site", "tasks": tasks, "outputs": outputs});
    let path = user.file("site.json", &file.to_string());
    user.run(&format!("quorate run {path}"))
}

/// Runs one task of kind `http`.
fn run_http(user: &User, http: &Value) -> Ran {
    run(user, &json!([{"id": "ask", "http": http}]), &json!({}))
}

/// Returns the process that a worker starts for these parameters. It needs no server.
pub(crate) fn child_command(user: &User, params: &Value) -> Command {
    let spec = json!({"params": params, "allowed": ["127.0.0.1"]});
    let spec = user.file("spec.json", &spec.to_string());
    let mut command = user.command(&format!("quorate task http {spec}"));
    command.env("QUORATE_FENCING_TOKEN", "1").env("QUORATE_IDEMPOTENCY_KEY", "run/ask");
    command
}

/// Runs [`child_command`].
pub(crate) fn run_child(user: &User, params: &Value) -> Ran {
    Running::of(&mut child_command(user, params)).ends()
}

#[test]
fn request_is_templated_and_response_becomes_outputs() {
    let (user, site) = (
        User::new(),
        Site::start(|request| {
            let day = request.path.split('=').next_back().unwrap_or_default().to_owned();
            let body = json!({"eur": 1.25, "day": day, "list": ["a", "b"]});
            (201, vec![("x-count", "7".to_owned())], body.to_string())
        }),
    );
    let tasks = json!([
        {
            "id": "rates",
            "http": {
                "method": "post", "url": site.url("/rates"), "query": {"d": "${{ 'a&b' }}"},
                "headers": {"X-Run": "${{ run.id }}"}, "json": {"pair": "${{ 'eur' }}", "n": [1]},
                "expect": {"status": 201, "condition": "response.json.eur > 1"},
            },
            "outputs": {
                "eur": "${{ response.json.eur }}", "list": "${{ response.json.list }}",
                "text": "${{ response.status }}:${{ response.headers['x-count'] }}",
            },
        },
        {
            "id": "use", "needs": "rates",
            "env": {"RATE": "${{ tasks.rates.outputs.eur * 2 }}",
                    "SECOND": "${{ tasks.rates.outputs.list[1] }}"},
            "run": "echo \"::output said=$RATE/$SECOND\"",
        },
    ]);
    let outputs = json!({"said": "${{ tasks.use.outputs.said }}",
                         "text": "${{ tasks.rates.outputs.text }}"});
    run(&user, &tasks, &outputs).exits(0).prints("said=2.5/b").prints("text=201:7");

    let [RecordedRequest { method, path, headers, body }] = site.requests().try_into().unwrap();
    assert_eq!((method.as_str(), path.as_str()), ("POST", "/rates?d=a%26b"));
    assert_eq!(body, r#"{"n":[1],"pair":"eur"}"#);
    assert_eq!(headers["content-type"], "application/json");
    assert_eq!(headers["idempotency-key"], format!("{}/rates", headers["x-run"]));
    assert!(headers["quorate-fencing-token"].parse::<u64>().unwrap() > 0);
    assert_eq!(headers["host"], site.address.to_string());
}

#[test]
fn secret_is_sent_but_refused_in_outputs() {
    let user = User::new();
    let site =
        Site::start(|request| ok(&json!({"got": request.headers["authorization"]}).to_string()));
    let file = json!({
        "name": "site", "outputs": {"got": "${{ tasks.ask.outputs.got }}"},
        "tasks": [{
            "id": "ask", "outputs": {"got": "${{ response.json.got }}"},
            "http": {"url": site.url("/"), "headers": {"authorization": "Bearer ${{ secrets.SITE }}"}},
        }],
    });
    let path = user.file("site.json", &file.to_string());
    let mut command = user.command(&format!("quorate run {path}"));
    command.env("SITE", "hunter2");
    let ran = Running::of(&mut command).ends().exits(3).prints_stderr("contains a secret");
    assert!(!ran.out.contains("hunter2") && !ran.err.contains("hunter2"), "{ran:?}");
    assert_eq!(site.requests()[0].headers["authorization"], "Bearer hunter2");
}

#[test]
fn the_example_runs() {
    let (user, polls) = (User::new(), AtomicU32::new(0));
    let site = Site::start(move |request| match (request.method.as_str(), request.path.as_str()) {
        ("GET", "/rates?day=2026-11-23") => ok(r#"{"eur": 0.92, "pairs": ["eur", "gbp"]}"#),
        ("PUT", _) => (202, Vec::new(), String::new()),
        // The job is first missing, then running, then done.
        _ => match polls.fetch_add(1, Ordering::Relaxed) {
            0 => (404, Vec::new(), String::new()),
            1 | 2 => ok(r#"{"state": "running"}"#),
            _ => ok(r#"{"state": "done", "pages": 3}"#),
        },
    });
    let line = format!("quorate run examples/http.quorate.yaml -p service={}", site.url(""));
    user.run(&line).exits(0).prints("eur=0.92").prints("pages=3");
}

#[test]
fn sensor_polls_until_the_condition_holds() {
    let (user, polls) = (User::new(), AtomicU32::new(0));
    let site = Site::start(move |_| match polls.fetch_add(1, Ordering::Relaxed) {
        0 => (404, Vec::new(), String::new()),
        1 => ok(r#"{"ready": false}"#),
        _ => ok(r#"{"ready": true, "rows": 7}"#),
    });
    let http = json!({"url": site.url("/"), "expect": {"condition": "response.json.ready"}});
    let tasks = json!([{
        "id": "load", "wait": {"http": http, "poll": "1s"},
        "outputs": {"rows": "${{ response.json.rows }}"},
    }]);
    let outputs = json!({"rows": "${{ tasks.load.outputs.rows }}"});
    run(&user, &tasks, &outputs).exits(0).prints("rows=7");
    assert_eq!(site.requests().len(), 3);
}

#[test]
fn unexpected_response_fails_the_task() {
    let (user, site) = (
        User::new(),
        Site::start(|request| match request.path.as_str() {
            "/busy" => (503, Vec::new(), "too much to do".to_owned()),
            "/gone" => (404, Vec::new(), "no such thing".to_owned()),
            "/long" => ok(&"x".repeat(4 * 1024 * 1024 + 1)),
            "/just" => ok(&"x".repeat(4 * 1024 * 1024)),
            _ => ok("{\"state\": \"bad\"}"),
        }),
    );
    let url = |path| json!({"url": site.url(path), "timeout": "20s"});
    run_http(&user, &url("/busy")).exits(3).prints("expected 200 to 299").prints("too much to do");
    run_http(&user, &url("/gone")).exits(3).prints("404").prints("no such thing");
    run_http(&user, &url("/long")).exits(3).prints("larger than 4 MiB");
    run_http(&user, &url("/just")).exits(0);
    let condition = json!({"condition": "response.json.state == 'good'"});
    let conditional = json!({"url": site.url("/"), "expect": condition});
    run_http(&user, &conditional)
        .exits(3)
        .prints("the response does not meet the condition")
        .prints("bad");
    let missing = json!([{"id": "ask", "http": site.url("/"),
                          "outputs": {"n": "${{ response.json.count }}"}}]);
    run(&user, &missing, &json!({})).exits(3).prints("outputs.n: undefined value");
    let allowed = json!({"url": site.url("/busy"), "expect": {"status": [200, 503]}});
    run_http(&user, &allowed).exits(0);
}

#[test]
fn transient_and_permanent_errors_have_different_exit_codes() {
    let user = User::new();
    let site = Site::start(|request| match request.path.as_str() {
        "/busy" => (503, Vec::new(), String::new()),
        _ => (400, Vec::new(), String::new()),
    });
    let code = |url: &str| run_child(&user, &json!({"url": url})).code;
    assert_eq!(code(&site.url("/busy")), Some(75));
    assert_eq!(code(&site.url("/wrong")), Some(1));
    // Nothing listens on a port that was just released.
    let free = ports::closed();
    assert_eq!(code(&format!("http://{free}/")), Some(75));
    user.run("quorate task http nowhere.json")
        .exits(1)
        .prints_stderr("cannot read task spec nowhere.json");
}

#[test]
fn redirects_are_limited_and_leak_nothing_to_other_origins() {
    let user = User::new();
    let other_origin = Site::start(|_| ok("there"));
    let there = other_origin.url("/there");
    let site = Site::start(move |request| match request.path.as_str() {
        "/away" => (302, vec![("location", there.clone())], String::new()),
        "/away-with-body" => (307, vec![("location", there.clone())], String::new()),
        "/ring" => (302, vec![("location", "/ring".to_owned())], String::new()),
        "/near" => (303, vec![("location", "end?x=1".to_owned())], String::new()),
        _ => ok("end"),
    });
    let headers = json!({"x-key": "k", "authorization": "Bearer b", "accept": "text/plain"});
    let post = |path: &str| {
        let url = site.url(path);
        json!({"method": "POST", "url": url, "headers": headers, "body": "b", "redirect_to_get": true})
    };
    run_http(&user, &post("/near")).exits(0);
    let near = site.requests().into_iter().find(|request| request.path == "/end?x=1").unwrap();
    assert_eq!((near.method.as_str(), near.body.as_str()), ("GET", ""));
    assert_eq!(near.headers["x-key"], "k");

    run_http(&user, &post("/away")).exits(0);
    let [away] = other_origin.requests().try_into().unwrap();
    assert_eq!(away.headers["accept"], "text/plain");
    for name in ["x-key", "authorization", "quorate-fencing-token", "idempotency-key"] {
        assert!(!away.headers.contains_key(name), "{name}: {away:?}");
    }
    run_http(&user, &post("/away-with-body")).exits(3).prints("would send the request body to");
    assert_eq!(other_origin.requests().len(), 1);

    run_http(&user, &json!({"url": site.url("/ring"), "redirects": 3}))
        .exits(3)
        .prints("more than 3");
    assert_eq!(site.count("GET", "/ring"), 4);
    let none = json!({"url": site.url("/ring"), "redirects": 0, "expect": {"status": 302}});
    run_http(&user, &none).exits(0);
}

/// A server without `--dev`, which blocks requests from tasks to its own machine.
pub(crate) struct Strict(Child);

impl Strict {
    fn start(user: &mut User, flags: &[&str]) -> Self {
        Self::start_in(user, flags, &[])
    }

    pub(crate) fn start_in(user: &mut User, flags: &[&str], env: &[(&str, &str)]) -> Self {
        let printed = user.home.path().join("strict.out");
        let out = std::fs::File::create(&printed).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["server", "--no-tokens", "--listen", "127.0.0.1:0", "--data"]);
        command.arg(tempfile::tempdir_in(user.home.path()).unwrap().keep()).args(flags);
        isolate(&mut command, user.home.path()).envs(env.iter().copied());
        let child = command.stdin(Stdio::null()).stdout(out).stderr(Stdio::null()).spawn();
        let strict = Self(child.unwrap());
        user.address = until("the server listens", || {
            let text = std::fs::read_to_string(&printed).ok()?;
            Some(text.strip_prefix("listening on ")?.strip_suffix('\n')?.to_owned())
        });
        strict
    }
}

impl Drop for Strict {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn tasks_cannot_reach_the_worker_host_unless_allowed() {
    let mut user = User::new();
    // A second loopback address, which no server in this test allows.
    let blocked = TcpListener::bind("127.0.0.2:0").unwrap();
    blocked.set_nonblocking(true).unwrap();
    let target = format!("http://{}/", blocked.local_addr().unwrap());
    let site = Site::start(move |request| match request.path.as_str() {
        "/redirect" => (302, vec![("location", target.clone())], String::new()),
        _ => ok("inside"),
    });
    let submit = |user: &User, url: &str| {
        let file = json!({"name": "reach", "tasks": [{"id": "ask", "http": url}]});
        let path = user.file("reach.json", &file.to_string());
        let ran = user.run(&format!("quorate submit {path} --wait"));
        let logs = user.run(&format!("quorate logs {} ask", ran.word()));
        (ran, logs.out)
    };
    let port = site.address.port();
    let strict = Strict::start(&mut user, &[]);
    for host in ["127.0.0.1", "localhost", "0x7f.1", "[::ffff:127.0.0.1]", "0.0.0.0"] {
        let (ran, log) = submit(&user, &format!("http://{host}:{port}/"));
        ran.exits(3);
        assert!(log.contains("--http-allow"), "{host}: {log}");
    }
    assert_eq!(site.requests().len(), 0);
    drop(strict);

    let _lenient = Strict::start(&mut user, &["--http-allow", "127.0.0.1"]);
    submit(&user, &site.url("/")).0.exits(0);
    let (ran, log) = submit(&user, &site.url("/redirect"));
    ran.exits(3);
    assert!(log.contains("127.0.0.2, which is blocked for tasks and alerts"), "{log}");
    assert_eq!(site.count("GET", "/redirect"), 1);
    let error = blocked.accept().expect_err("the task must not connect to the redirect target");
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
}
