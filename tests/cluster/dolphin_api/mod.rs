//! DolphinScheduler's Open API. Tasks write to a ledger, which shows what really ran.

mod access;
mod callers;
mod definitions;
mod dsctl;
mod resources;
mod runs;
mod starts;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_test_support::user::User;
use quorate_wire::encoding::percent_encode;
use serde_json::{Value, json};

use crate::harness::cluster::folder;
use crate::harness::{Cluster, Options, Request, Response, SOON, until};

const START: &str = "executors/start-process-instance";

fn options(version: &str) -> Options {
    let env = [("API", version), ("TIMEZONE", "Asia/Shanghai")];
    let env = env.map(|(key, value)| (format!("QUORATE_DOLPHINSCHEDULER_{key}"), value.to_owned()));
    Options { env: env.into(), ..Options::default() }
}

/// Returns the path of a new key file for secrets.
fn new_keys(folder: &Path) -> String {
    let path = folder.join("keys").display().to_string();
    User::new().run(&format!("quorate secret new-key {path}")).exits(0);
    path
}

/// Starts one node as release 3.2, with a project.
fn site() -> (Cluster, Project, Ledger) {
    site_of("3.2")
}

fn site_of(version: &str) -> (Cluster, Project, Ledger) {
    let (folder, mut options) = (folder(), options(version));
    options.env.push(("QUORATE_SECRET_KEYS".to_owned(), new_keys(folder.path())));
    // The ledger is in the worker's temporary folder.
    options.env.push(("QUORATE_TRUSTED_NAMESPACES".to_owned(), "sales".to_owned()));
    let cluster = Cluster::start_in(folder, 1, &options);
    let project = Project::create(cluster.nodes[0].address(), "", "sales");
    let ledger = Ledger(cluster.folder().to_owned());
    (cluster, project, ledger)
}

fn await_idle(cluster: &Cluster) {
    let is_idle = || cluster.client.list("/v1/runs?namespace=sales&state=running").is_empty();
    until(SOON, "all runs end", || is_idle().then_some(()));
}

struct Ledger(PathBuf);

impl Ledger {
    /// A command that writes a line.
    fn write(&self, line: &str) -> String {
        format!("echo \"{line}\" >> {}/written", self.0.display())
    }

    /// A command that fails until the gate is open.
    fn test(&self, gate: &str) -> String {
        format!("test -e {}/{gate}", self.0.display())
    }

    fn wait(&self, gate: &str) -> String {
        format!("until {}; do sleep 0.1; done", self.test(gate))
    }

    fn open(&self, gate: &str) {
        std::fs::write(self.0.join(gate), "").expect("the folder is writable");
    }

    fn lines(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.0.join("written")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    #[track_caller]
    fn await_line(&self, line: &str) {
        until(SOON, line, || self.lines().into_iter().find(|one| one == line));
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn with(mut form: Value, more: &Value) -> Value {
    for (name, value) in more.as_object().into_iter().flatten() {
        form[name] = value.clone();
    }
    form
}

fn column(rows: &Value, name: &str) -> Vec<String> {
    rows.as_array().expect("a list").iter().map(|row| text(&row[name])).collect()
}

fn param(name: &str, value: &str) -> Value {
    json!({"prop": name, "direct": "IN", "type": "VARCHAR", "value": value})
}

/// A definition with the parameter `day`, whose tasks `t1`, `t2` and so on run in this order.
fn chain(name: &str, scripts: &[String]) -> Value {
    let task = |(code, script): (u64, &String)| {
        let (name, params) = (format!("t{code}"), json!({"rawScript": script}));
        json!({"code": code, "name": name, "taskType": "SHELL", "taskParams": params})
    };
    let edge = |code: usize| json!({"preTaskCode": code, "postTaskCode": code + 1});
    json!({
        "name": name, "globalParams": [param("day", "$[yyyyMMdd]")],
        "taskDefinitionJson": (1..).zip(scripts).map(task).collect::<Value>(),
        "taskRelationJson": (0..scripts.len()).map(edge).collect::<Value>(),
    })
}

/// Like `chain`, without edges.
fn parallel(name: &str, scripts: &[String]) -> Value {
    let edges = (1..=scripts.len()).map(|code| json!({"preTaskCode": 0, "postTaskCode": code}));
    with(chain(name, scripts), &json!({"taskRelationJson": edges.collect::<Value>()}))
}

fn encode(form: &Value) -> String {
    let pairs = form.as_object().into_iter().flatten();
    let pairs = pairs.map(|(key, it)| format!("{key}={}", percent_encode(&text(it))));
    pairs.collect::<Vec<_>>().join("&")
}

fn timing(crontab: &str) -> Value {
    json!({
        "crontab": crontab, "timezoneId": "Asia/Shanghai",
        "startTime": "2020-01-01 00:00:00", "endTime": "2120-01-01 00:00:00",
    })
}

/// A client. A path is relative to the project, unless it starts with a slash.
#[derive(Clone)]
struct Project {
    node: SocketAddr,
    token: String,
    code: Value,
}

impl Project {
    fn create(node: SocketAddr, token: &str, name: &str) -> Self {
        let client = Self { node, token: token.to_owned(), code: Value::Null };
        let code = client.ok("POST", "/projects", &json!({"projectName": name}))["code"].take();
        Self { code, ..client }
    }

    fn send(&self, method: &'static str, path: &str, form: &Value) -> Response {
        self.send_as(method, path, "application/x-www-form-urlencoded", encode(form))
    }

    fn send_as(&self, method: &'static str, path: &str, kind: &str, body: String) -> Response {
        let base =
            if path.starts_with('/') { String::new() } else { format!("/projects/{}/", self.code) };
        Request::new(method, format!("/dolphinscheduler{base}{path}"))
            .header("token", &self.token)
            .header("content-type", kind)
            .body(body)
            .timeout(SOON)
            .send(self.node)
            .expect("the node answers")
    }

    /// Posts a multipart form.
    #[track_caller]
    fn upload(&self, path: &str, form: &Value) -> Value {
        let parts = form.as_object().into_iter().flatten().map(|(name, value)| {
            let head = format!("Content-Disposition: form-data; name=\"{name}\"; filename=\"a\"");
            format!("--cut\r\n{head}\r\n\r\n{}\r\n", text(value))
        });
        let body = parts.collect::<String>() + "--cut--\r\n";
        let mut answer =
            self.send_as("POST", path, "multipart/form-data; boundary=cut", body).json();
        assert_eq!(answer["code"], 0, "{path}: {answer}");
        answer["data"].take()
    }

    #[track_caller]
    fn ok(&self, method: &'static str, path: &str, form: &Value) -> Value {
        let mut answer = self.send(method, path, form).json();
        assert_eq!(answer["code"], 0, "{method} {path}: {answer}");
        answer["data"].take()
    }

    #[track_caller]
    fn refuses(&self, method: &'static str, path: &str, form: &Value, code: u32, why: &str) {
        let response = self.send(method, path, form);
        let answer = response.json();
        let is_expected = answer["code"] == code && text(&answer["msg"]).contains(why);
        assert!(is_expected && response.status == 200, "{method} {path} {form}: {answer}");
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.ok("GET", path, &Value::Null)
    }

    #[track_caller]
    fn list(&self, path: &str, filter: &str) -> Value {
        self.get(&format!("{path}?pageNo=1&pageSize=100&{filter}"))["totalList"].take()
    }

    /// Sends a request to `/v1`. A string is a workflow file.
    #[track_caller]
    fn native(&self, method: &'static str, path: &str, body: &Value) -> Value {
        let mut request = Request::new(method, format!("/v1/{path}")).timeout(SOON);
        if !self.token.is_empty() {
            request = request.header("authorization", format!("Bearer {}", self.token));
        }
        if let Some(file) = body.as_str() {
            request = request.yaml(file);
        } else if !body.is_null() {
            request = request.json(body);
        }
        let response = request.send(self.node).expect("the node answers");
        assert!(response.is_ok(), "{method} {path}: {}", response.text());
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    /// Stores and releases a definition. Returns its code.
    #[track_caller]
    fn define(&self, form: &Value) -> Value {
        let code = self.ok("POST", "process-definition", form)["code"].take();
        self.release(&code, "ONLINE");
        code
    }

    #[track_caller]
    fn release(&self, code: &Value, state: &str) {
        let path = format!("process-definition/{code}/release");
        self.ok("POST", &path, &json!({"releaseState": state}));
    }

    /// Returns the instance id.
    #[track_caller]
    fn start(&self, code: &Value, form: &Value) -> Value {
        let trigger = self.ok("POST", START, &with(json!({"processDefinitionCode": code}), form));
        self.get(&format!("process-instances/trigger?triggerCode={trigger}"))[0]["id"].take()
    }

    /// Waits until a workflow has this many instances, which have all finished.
    #[track_caller]
    fn await_instances(&self, code: &Value, count: usize) -> Value {
        let is_done = |found: &Value| {
            let ends = column(found, "endTime");
            ends.len() == count && !ends.contains(&"null".to_owned())
        };
        let filter = format!("processDefineCode={code}");
        until(SOON, "the instances end", || {
            Some(self.list("process-instances", &filter)).filter(is_done)
        })
    }

    #[track_caller]
    fn execute(&self, id: &Value, action: &str) {
        self.ok(
            "POST",
            "executors/execute",
            &json!({"processInstanceId": id, "executeType": action}),
        );
    }

    #[track_caller]
    fn await_state(&self, id: &Value, state: &str) -> Value {
        let path = format!("process-instances/{id}");
        until(SOON, state, || Some(self.get(&path)).filter(|found| found["state"] == state))
    }

    #[track_caller]
    fn tasks(&self, id: &Value) -> Value {
        self.get(&format!("process-instances/{id}/tasks"))["taskList"].take()
    }
}
