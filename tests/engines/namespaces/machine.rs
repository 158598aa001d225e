//! A server and a worker that the namespaces `a`, `b` and `default` share.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::harness::Rig;
use crate::user::{Ran, Server};

/// Starts a server without a worker. Its files are outside `/tmp`, as in production.
pub(super) fn server(flags: &[&str]) -> Rig {
    Rig::with_server(|user| {
        user.home = tempfile::tempdir_in("/var/tmp").unwrap();
        fs::set_permissions(&user.home, Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(user.temporary()).unwrap();
        Server::start_with(user, &[&["--no-worker", "--lease", "60s"], flags].concat())
    })
}

/// Starts a [`server`] with the namespaces `a` and `b`.
pub(super) fn teams() -> Rig {
    let rig = server(&[]);
    for name in ["a", "b"] {
        rig.quorate(&format!("namespace create {name}")).exits(0);
    }
    rig
}

/// Returns the flag that selects a namespace, after a space.
pub(super) fn flag(namespace: &str) -> String {
    if namespace == "default" { String::new() } else { format!(" --namespace {namespace}") }
}

impl Rig {
    /// The `HOME` of the server and the workers.
    pub(super) fn home(&self) -> PathBuf {
        self.user.home.path().join("home")
    }

    /// Runs one task to its end. Stdout has everything that its author can then see.
    pub(super) fn attempt(&self, namespace: &str, task: &Value) -> Ran {
        let mut tasks = task.as_array().cloned().unwrap_or_else(|| vec![task.clone()]);
        tasks[0]["id"] = json!("t");
        let file = self.user.file("probe.yaml", &json!({"tasks": tasks}).to_string());
        let submitted = self.quorate(&format!("submit {file}{}", flag(namespace)));
        if submitted.code != Some(0) {
            return submitted;
        }
        let run = submitted.word();
        let mut ran = self.quorate(&format!("wait {run}{}", flag(namespace)));
        ran.out = format!("{}\n{}", self.logs(&run, "t"), self.task(&run, "t"));
        ran
    }

    /// Runs a script that must succeed, and returns what it printed.
    #[track_caller]
    pub(super) fn script(&self, namespace: &str, script: &str) -> String {
        let ran = self.attempt(namespace, &json!({"run": script, "capture": "stdout"})).exits(0);
        let task: Value = ran.out.lines().last().unwrap().parse().unwrap();
        task["outputs"]["stdout"].as_str().unwrap().to_owned()
    }
}
