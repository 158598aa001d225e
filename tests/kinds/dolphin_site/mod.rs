//! Moves a whole DolphinScheduler site: imports it, applies it, and judges the runs by a ledger
//! that their tasks write.

mod cut_over;
mod exact;
#[cfg(feature = "sql")]
mod mail;
mod projects;
mod results;
mod scripts;
mod settings;
mod shells;
mod stand_in;
mod waits;
mod worker;

use std::fs;
use std::path::Path;
use std::process::Stdio;

use quorate_test_support::environment::binary;
use quorate_test_support::user::{Ran, Running, Server, User};
use serde_json::{Value, json};
use stand_in::{Dolphin, TOKEN, ZONE};

const SALES: (u64, &str) = (1, "sales");
const FINANCE: (u64, &str) = (2, "财务 报表");

const IMPORT: &str =
    "quorate import --from-url $DOLPHIN --timezone $ZONE --out site; quorate apply -R site";
const RESULTS: &str = "quorate import --from-url $DOLPHIN --timezone $ZONE --results";

/// A cluster, and the DolphinScheduler that it replaces.
struct Rig {
    _server: Server,
    user: User,
    dolphin: Dolphin,
}

impl Rig {
    fn new(workflows: &[Value]) -> Self {
        let mut user = User::new();
        let server = Server::start_with(&mut user, &["--trust-namespace", "*", "--group", "etl"]);
        let text = json!(workflows).to_string().replace("LEDGER", &user.file("ledger", ""));
        let dolphin = Dolphin::start(serde_json::from_str(&text).unwrap());
        Self { _server: server, user, dolphin }
    }

    /// Runs a script in the user's folder, with the variables of the runbook.
    fn sh(&self, script: &str) -> Ran {
        let mut command = self.user.program("bash");
        command.args(["-ec", &format!("quorate() {{ \"$BINARY\" \"$@\"; }}\n{script}")]);
        command
            .env("BINARY", Path::new(&binary()))
            .env("DOLPHINSCHEDULER_TOKEN", TOKEN)
            .env("NO_PROXY", "*")
            .env("no_proxy", "*");
        command.env("DOLPHIN", self.dolphin.site.url("/dolphinscheduler")).env("ZONE", ZONE);
        Running::of(command.current_dir(self.user.home.path()).stdin(Stdio::null())).ends()
    }

    fn ledger(&self) -> String {
        fs::read_to_string(self.user.home.path().join("ledger")).unwrap()
    }
}

/// An export whose tasks run in order. They are `t0`, `t1` and so on, with codes from `code * 10`.
fn workflow(project: (u64, &str), code: u64, name: &str, mut tasks: Vec<Value>) -> Value {
    let mut edges = Vec::new();
    for (at, task) in (0..).zip(&mut tasks) {
        let own = code * 10 + at;
        (task["code"], task["name"], task["isCache"]) =
            (json!(own), json!(format!("t{at}")), json!("NO"));
        edges.push(json!({"preTaskCode": if at == 0 { 0 } else { own - 1 }, "postTaskCode": own}));
    }
    json!({
        "processDefinition": {"code": code, "name": name, "projectCode": project.0, "projectName": project.1},
        "processTaskRelationList": edges,
        "taskDefinitionList": tasks,
    })
}

fn scheduled(crontab: &str, mut export: Value) -> Value {
    let id = &export["processDefinition"]["code"];
    export["schedule"] =
        json!({"id": id, "crontab": crontab, "timezoneId": ZONE, "releaseState": "ONLINE"});
    export
}

fn shell(script: &str) -> Value {
    json!({"taskType": "SHELL", "taskParams": {"rawScript": script}})
}

fn writes(line: &str) -> Value {
    shell(&format!("echo {line} >> LEDGER"))
}

fn calls(code: u64) -> Value {
    json!({"taskType": "SUB_PROCESS", "taskParams": {"processDefinitionCode": code}})
}

fn awaits(code: u64, task: u64, period: &str) -> Value {
    let item = json!({"definitionCode": code, "depTaskCode": task, "dateValue": period});
    json!({"taskType": "DEPENDENT", "taskParams": {"dependence": {"dependTaskList": [{"dependItemList": [item]}]}}})
}
