//! HTTP tasks follow the standards: redirects, `Retry-After`, encodings and JSON types.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::bufread::GzEncoder;
use serde_json::{Value, json};

use crate::http::{run, run_child};
use crate::site::{MockResponse, Site, ok};
use crate::user::{Running, User};

/// Starts a server that always responds with this header line and body, and returns its URL.
fn serve_bytes(header: &str, body: &[u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let head = format!("HTTP/1.1 200 OK\r\n{header}\r\ncontent-length: {}\r\n\r\n", body.len());
    let response = [head.as_bytes(), body].concat();
    // The thread ends with the test process.
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            stream.write_all(&response).unwrap();
        }
    });
    url
}

#[test]
fn response_is_decoded_by_charset_byte_order_mark_and_content_encoding() {
    let mut gzip = Vec::new();
    GzEncoder::new(&br#"{"a": 1}"#[..], Compression::fast()).read_to_end(&mut gzip).unwrap();
    let cases = [
        (
            "content-type: application/json; charset=GBK",
            &b"{\"a\": \"\xb3\xc9\xb9\xa6\"}"[..],
            "response.json.a == '成功'",
        ),
        ("content-type: text/plain; charset=ISO-8859-1", b"caf\xe9", "response.text == 'café'"),
        ("content-type: application/json", b"\xef\xbb\xbf{\"a\": 1}", "response.json.a == 1"),
        ("content-encoding: gzip", gzip.as_slice(), "response.json.a == 1"),
    ];
    let tasks = cases.into_iter().enumerate().map(|(at, (header, body, condition))| {
        let http = json!({"url": serve_bytes(header, body), "expect": {"condition": condition}});
        json!({"id": format!("t{at}"), "http": http})
    });
    run(&User::new(), &tasks.collect(), &json!({})).exits(0);
}

#[test]
fn undecodable_body_fails_only_a_task_that_uses_it() {
    let user = User::new();
    let ask =
        |url: &str, response: Value| run_child(&user, &json!({"url": url, "response": response}));
    let brotli = serve_bytes("content-encoding: br", b"\x0b\x00\x80a\x03");
    ask(&brotli, json!({})).exits(0);
    ask(&brotli, json!({"condition": "response.text != 'error'"}))
        .exits(1)
        .prints_stderr("unsupported encoding br");
    let unlabeled = serve_bytes("content-type: text/plain", b"ok caf\xe9");
    ask(&unlabeled, json!({"condition": "'ok' in response.text"})).exits(0);
    ask(&unlabeled, json!({"outputs": {"all": "${{ response.text }}"}}))
        .exits(1)
        .prints_stderr("outputs.all: the response is not valid UTF-8");
    let deep = serve_bytes("content-type: application/json", "[".repeat(100_000).as_bytes());
    ask(&deep, json!({"condition": "response.json[0] == 1"}))
        .exits(1)
        .prints_stderr("the body is not JSON: recursion limit");
}

#[test]
fn expression_in_a_json_body_keeps_its_type_in_tasks_and_sensors() {
    let (user, site) = (User::new(), Site::start(|_| ok("")));
    let body = json!({
        "limit": "${{ params.limit }}", "dry": "${{ params.dry }}", "ids": "${{ params.ids }}",
        "in": [{"map": "${{ {'a': {'b': none}} }}"}], "zip": "${{ params.zip }}",
        "two": "${{ params.limit }}${{ params.limit }}", "braces": "${{ params.limit }} {{}}",
        "text": "${{ params.limit | string }}", "spaced": " ${{ params.limit }}",
        "pin": "${{ secrets.PIN }}", "raw": "${{ params.raw }}",
    });
    let post = |path, body: &Value| {
        let headers = json!({"x-limit": "${{ params.limit }}"});
        json!({"method": "POST", "url": site.url(path), "json": body, "headers": headers})
    };
    let file = json!({
        "name": "types",
        "params": {
            "limit": {"type": "int", "default": 5}, "dry": {"type": "bool", "default": false},
            "ids": {"type": "list", "default": [1, 2]}, "zip": {"type": "string"},
            "raw": {"type": "string"},
        },
        "tasks": [
            {"id": "send", "http": post("/task", &body)},
            {"id": "whole", "http": post("/whole", &json!("${{ params.ids }}"))},
            {"id": "look", "wait": {"any": [{"http": post("/sensor", &body)}, "1d"]}},
        ],
    });
    let path = user.file("types.json", &file.to_string());
    let line = format!("quorate run {path} -p zip=01234 -p raw=${{{{1}}}}");
    Running::of(user.command(&line).env("PIN", "73915528")).ends().exits(0);
    let sent = |path: &str| -> Value {
        let request = site.requests().into_iter().find(|request| request.path == path).unwrap();
        assert_eq!(request.headers["x-limit"], "5");
        serde_json::from_str(&request.body).unwrap()
    };
    let expected = json!({
        "limit": 5, "dry": false, "ids": [1, 2], "in": [{"map": {"a": {"b": null}}}],
        "zip": "01234", "two": "55", "braces": "5 {{}}", "text": "5", "spaced": " 5",
        "pin": "73915528", "raw": "${{1}}",
    });
    assert_eq!(sent("/task"), expected);
    assert_eq!(sent("/sensor"), expected);
    assert_eq!(sent("/whole"), json!([1, 2]));
}

#[test]
fn json_body_that_nests_too_deeply_fails_its_task() {
    let (user, site) = (User::new(), Site::start(|_| ok(&("[".repeat(99) + &"]".repeat(99)))));
    let body = json!([["${{ tasks.get.outputs.deep }}"]]);
    let tasks = json!([
        {"id": "get", "http": site.url("/"), "outputs": {"deep": "${{ response.json }}"}},
        {"id": "put", "needs": "get", "http": {"method": "PUT", "url": site.url("/"), "json": body}},
    ]);
    run(&user, &tasks, &json!({})).exits(3).prints_stderr("nesting limit of 100 levels");
    assert_eq!(site.count("PUT", "/"), 0);
}

#[test]
fn response_values_reach_the_next_request_with_all_their_digits() {
    let numbers = r#"[9007199254740993, 18446744073709551615, 123456789012345678901234567890,
        0.12345678901234567890123, 3.10, "3.10", "007"]"#;
    let (user, site) = (User::new(), Site::start(|_| ok(numbers)));
    let body = "${{ tasks.get.outputs.all }}";
    let tasks = json!([
        {"id": "get", "http": site.url("/"), "outputs": {"all": "${{ response.json }}"}},
        {"id": "put", "needs": "get", "http": {"method": "PUT", "url": site.url("/"), "json": body}},
    ]);
    run(&user, &tasks, &json!({})).exits(0);
    let expected = concat!(
        r#"[9007199254740993,18446744073709551615,"123456789012345678901234567890","#,
        r#""0.12345678901234567890123",3.1,"3.10","007"]"#
    );
    assert_eq!(site.requests()[1].body, expected);
}

#[test]
fn redirect_keeps_the_method_and_body_unless_the_standard_asks_for_get() {
    let user = User::new();
    let site = Site::start(|request| match request.path[1..].parse() {
        Ok(status) => (status, vec![("location", "/end".to_owned())], String::new()),
        Err(_) => ok(""),
    });
    let ask = |method: &str, status: u16| {
        let (url, headers) = (site.url(&format!("/{status}")), json!({"content-length": "1"}));
        let body = json!({"json": 1});
        run_child(&user, &json!({"method": method, "url": url, "headers": headers, "body": body}))
    };
    for status in [301, 302, 303, 307, 308] {
        for method in ["POST", "PUT", "PATCH", "DELETE"] {
            let ran = ask(method, status).exits(0);
            let end = site.requests().pop().unwrap();
            let is_get = status == 303 || (method == "POST" && status < 303);
            let (method, body) = if is_get { ("GET", "") } else { (method, "1") };
            assert_eq!((&*end.method, &*end.path, &*end.body), (method, "/end", body), "{status}");
            assert_eq!(end.headers.contains_key("content-type"), !is_get, "{end:?}");
            assert_eq!(ran.err.contains("was redirected to GET"), is_get, "{ran:?}");
        }
    }
    for status in [300, 305] {
        ask("PUT", status).exits(1).prints_stderr(&format!("unexpected HTTP status {status}"));
    }
}

#[test]
fn redirect_of_a_write_sends_no_header_or_body_to_another_origin() {
    let (user, other) = (User::new(), Site::start(|_| ok("")));
    let there = format!("http://ann:hunter2@{}/", other.address);
    let site = Site::start(move |_| (301, vec![("location", there.clone())], String::new()));
    let mut params = json!({"method": "DELETE", "url": site.url("/"), "headers": {"x-key": "k"}});
    let ran = run_child(&user, &params).exits(0);
    assert!(!ran.err.contains("hunter2"), "{ran:?}");
    params["body"] = json!({"text": "b"});
    run_child(&user, &params).exits(1).prints_stderr("would send the request body to");
    let [request] = other.requests().try_into().unwrap();
    assert_eq!(request.method, "DELETE");
    assert_eq!(request.headers.keys().collect::<Vec<_>>(), ["host", "user-agent"]);
}

#[test]
fn empty_write_has_a_content_length() {
    let (user, site) = (User::new(), Site::start(|_| ok("")));
    for method in ["POST", "PUT", "PATCH", "GET"] {
        run_child(&user, &json!({"method": method, "url": site.url("/")})).exits(0);
        let length = site.requests().pop().unwrap().headers.remove("content-length");
        assert_eq!(length.as_deref(), (method != "GET").then_some("0"), "{method}");
    }
}

fn busy(status: u16, seconds: &str) -> MockResponse {
    (status, vec![("retry-after", seconds.to_owned())], String::new())
}

/// Starts a server that gives these responses in order, and reports when each request arrives.
fn serve_in_order(responses: Vec<MockResponse>) -> (Site, Receiver<Instant>) {
    let ((sender, arrivals), count) = (mpsc::channel(), AtomicU32::new(0));
    let site = Site::start(move |_| {
        sender.send(Instant::now()).unwrap();
        responses[count.fetch_add(1, Ordering::Relaxed) as usize].clone()
    });
    (site, arrivals)
}

#[test]
fn throttled_request_is_repeated_after_retry_after() {
    let (site, arrivals) = serve_in_order(vec![busy(429, "1"), ok("")]);
    let params = json!({"method": "POST", "url": site.url("/"), "body": {"text": "b"}});
    run_child(&User::new(), &params).exits(0).prints_stderr("waiting 1s");
    let [first, second] = arrivals.try_iter().collect::<Vec<_>>().try_into().unwrap();
    assert!(second - first >= Duration::from_secs(1));
    assert_eq!(site.requests()[1].body, "b");
}

#[test]
fn retry_after_repeats_only_safe_requests_and_has_limits() {
    let user = User::new();
    let see_other = (303, vec![("location", "/result".to_owned())], String::new());
    for (mut params, responses, code) in [
        (json!({"method": "PUT"}), vec![busy(503, "0"), ok("")], 0),
        (json!({"method": "POST"}), vec![busy(503, "0")], 75),
        (json!({"method": "POST"}), vec![see_other, busy(429, "0")], 75),
        (json!({}), vec![busy(429, "0"); 4], 75),
        (json!({}), vec![busy(429, "301")], 75),
        (json!({"timeout_ms": 60_000}), vec![busy(429, "61")], 75),
        (json!({"response": {"status": [429]}}), vec![busy(429, "0")], 0),
    ] {
        let count = responses.len();
        let (site, _arrivals) = serve_in_order(responses);
        params["url"] = site.url("/").into();
        run_child(&user, &params).exits(code);
        assert_eq!(site.requests().len(), count, "{params}");
    }
}

#[test]
fn job_polls_wait_for_retry_after() {
    let absent = (404, Vec::new(), String::new());
    let (site, arrivals) = serve_in_order(vec![absent, busy(202, "1"), busy(429, "1"), ok("")]);
    let job = json!({"poll": site.url("/job"), "every_ms": 1});
    run_child(&User::new(), &json!({"method": "POST", "url": site.url("/"), "job": job})).exits(0);
    let [_, start, first, second] = arrivals.try_iter().collect::<Vec<_>>().try_into().unwrap();
    assert!(first - start >= Duration::from_secs(1));
    assert!(second - first >= Duration::from_secs(1));
}

#[test]
fn a_write_is_not_redirected_to_a_read_and_gets_its_tasks_timeout() {
    let user = User::new();
    let site = Site::start(|request| match request.path.as_str() {
        "/moved" => (301, vec![("location", "/end".to_owned())], String::new()),
        "/slow" => {
            std::thread::sleep(std::time::Duration::from_secs(33));
            ok("")
        }
        _ => ok(""),
    });
    let post = |path: &str, follows: Option<bool>| {
        let http = json!({"method": "POST", "url": site.url(path), "redirect_to_get": follows});
        let task = json!({"id": "send", "timeout": "10m", "http": http});
        let file = user.file("w.json", &json!({"tasks": [task]}).to_string());
        user.run(&format!("quorate run {file}"))
    };
    post("/moved", None).exits(3).prints("redirect_to_get: true");
    assert_eq!((site.count("POST", "/moved"), site.count("GET", "/end")), (1, 0));
    post("/moved", Some(true)).exits(0);
    assert_eq!(site.count("GET", "/end"), 1);
    post("/slow", None).exits(0);
    assert_eq!(site.count("POST", "/slow"), 1);
}
