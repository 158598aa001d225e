//! A stand-in for DolphinScheduler, with the routes and replies of its controllers. Its online
//! schedules fire every second.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_expression::Zone;
use quorate_test_support::site::{RecordedRequest, Site};
use serde_json::{Value, json};

pub(super) const TOKEN: &str = "0123456789abcdef";
pub(super) const ZONE: &str = "Asia/Shanghai";
pub(super) const EVERY_SECOND: &str = "* * * * * ? *";

/// How long a fired instance runs, in seconds.
const RUN_TIME: u64 = 2;

type Query = BTreeMap<String, String>;

/// The current Unix time in seconds.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// A time as the API writes it.
pub(super) fn local(seconds: u64) -> String {
    Zone::named(ZONE).unwrap().date_time(seconds * 1000)[..19].replace('T', " ")
}

/// Definitions and instances have the keys of 3.2, which are renamed for a later release.
#[derive(Default)]
pub(super) struct State {
    pub(super) is_renamed: bool,
    /// Exports.
    pub(super) workflows: Vec<Value>,
    /// Each also has its `tasks`. An instance's id is its position.
    pub(super) instances: Vec<Value>,
    /// The other paged lists, by route.
    pub(super) lists: BTreeMap<&'static str, Vec<Value>>,
    /// The files of the resource center, by full name.
    pub(super) resources: BTreeMap<String, &'static str>,
    /// The next second to fire.
    pub(super) next: u64,
    /// The code and the scheduled time of each fired instance.
    pub(super) ledger: Vec<(u64, u64)>,
}

impl State {
    pub(super) fn add_instance(&mut self, code: u64, time: &str, state: &str) -> &mut Value {
        let id = self.instances.len();
        self.instances.push(json!({
            "id": id, "processDefinitionCode": code, "scheduleTime": time, "startTime": time,
            "endTime": time, "state": state, "dryRun": 0,
            "tasks": [{"id": 1, "taskCode": code * 10, "state": state}],
        }));
        &mut self.instances[id]
    }

    fn advance(&mut self) {
        let fires = |it: &&Value| {
            it["schedule"]["releaseState"] == "ONLINE" && it["schedule"]["crontab"] == EVERY_SECOND
        };
        let codes: Vec<_> = self.workflows.iter().filter(fires).map(code_of).collect();
        while self.next <= now() {
            for &code in &codes {
                let at = self.next;
                self.add_instance(code, &local(at), "SUCCESS")["runsUntil"] = json!(at + RUN_TIME);
                self.ledger.push((code, at));
            }
            self.next += 1;
        }
        for instance in &mut self.instances {
            if let Some(end) = instance["runsUntil"].as_u64() {
                instance["state"] =
                    json!(if now() < end { "RUNNING_EXECUTION" } else { "SUCCESS" });
            }
        }
    }

    fn workflow(&mut self, code: &str) -> Option<&mut Value> {
        self.workflows.iter_mut().find(|it| code.parse::<u64>() == Ok(code_of(it)))
    }

    fn project_route(&mut self, project: u64, route: &[&str], query: &Query) -> Option<Value> {
        let (definitions, instances, key, instance_key) = if self.is_renamed {
            (
                "workflow-definition",
                "workflow-instances",
                "workflowDefinitionCode",
                "workflowDefinitionCode",
            )
        } else {
            (
                "process-definition",
                "process-instances",
                "processDefinitionCode",
                "processDefineCode",
            )
        };
        let instance = |id: &str| self.instances.get(id.parse::<usize>().ok()?);
        match *route {
            [list] if list == definitions => {
                let all = self.workflows.iter().map(|it| &it["processDefinition"]);
                page(query, all.filter(|it| it["projectCode"] == project))
            }
            [list] if list == instances => {
                let (code, start) =
                    (query.get(instance_key)?.parse::<u64>().ok()?, query.get("startDate")?);
                let own =
                    self.instances.iter().rev().filter(|it| it["processDefinitionCode"] == code);
                page(
                    query,
                    own.filter(|it| {
                        it["isSubProcess"] != "YES"
                            && it["startTime"].as_str() >= Some(start.as_str())
                    }),
                )
            }
            // The task of a sub-workflow has the id of its instance.
            [list, "query-sub-by-parent"] if list == instances => {
                Some(json!({"subProcessInstanceId": query.get("taskId")?}))
            }
            [list, id] if list == instances => instance(id).cloned(),
            [list, id, "tasks"] if list == instances => {
                Some(json!({"taskList": instance(id)?["tasks"]}))
            }
            [list, code] if list == definitions => self.workflow(code).cloned(),
            ["schedules"] => {
                page(query, self.workflow(query.get(key)?)?.get("schedule").into_iter())
            }
            // A schedule has the code of its workflow as its id.
            ["schedules", id, state @ ("offline" | "online")] => {
                self.workflow(id)?["schedule"]["releaseState"] = json!(state.to_uppercase());
                Some(Value::Null)
            }
            _ => None,
        }
    }

    fn respond(&mut self, request: &RecordedRequest) -> Option<String> {
        self.advance();
        let url = url::Url::parse(&format!("http://localhost{}", request.path)).ok()?;
        let (path, query) = (
            url.path().strip_prefix("/dolphinscheduler/")?,
            url.query_pairs().into_owned().collect::<Query>(),
        );
        let method = if path.ends_with("line") { "POST" } else { "GET" };
        if request.method != method || request.headers.get("token")? != TOKEN {
            return None;
        }
        if path == "resources/download" {
            return self.resources.get(query.get("fullName")?).map(|text| (*text).to_owned());
        }
        let payload = match path.split('/').collect::<Vec<_>>()[..] {
            ["projects"] => {
                let all = self.workflows.iter().map(|it| &it["processDefinition"]);
                let all = all.map(|it| {
                    (
                        it["projectCode"].as_u64(),
                        json!({"code": it["projectCode"], "name": it["projectName"]}),
                    )
                });
                page(&query, all.collect::<BTreeMap<_, _>>().values())?
            }
            ["projects", "analysis", "command-state-count"] => json!([{"normalCount": 0}]),
            ["projects", code, ref rest @ ..] => {
                self.project_route(code.parse().ok()?, rest, &query)?
            }
            ["resources", "list"] => {
                self.resources.keys().map(|it| json!({"fullName": it})).collect()
            }
            ["monitor", kind] if kind == if self.is_renamed { "MASTER" } else { "masters" } => {
                json!([{"lastHeartbeatTime": local(now())}])
            }
            _ => page(&query, self.lists.get(path)?.iter())?,
        };
        let text = json!({"code": 0, "msg": "success", "data": payload}).to_string();
        Some(if self.is_renamed {
            text.replace("\"process", "\"workflow").replace("subProcess", "subWorkflow")
        } else {
            text
        })
    }
}

fn code_of(export: &Value) -> u64 {
    export["processDefinition"]["code"].as_u64().unwrap()
}

fn page<'v>(query: &Query, items: impl Iterator<Item = &'v Value>) -> Option<Value> {
    let (items, number) =
        (Vec::from_iter(items), |key: &str| query.get(key)?.parse::<usize>().ok());
    let listed = items.chunks(number("pageSize")?).nth(number("pageNo")? - 1).unwrap_or_default();
    Some(json!({"totalList": listed, "total": items.len()}))
}

pub(super) struct Dolphin {
    state: Arc<Mutex<State>>,
    pub(super) site: Site,
}

impl Dolphin {
    pub(super) fn start(workflows: Vec<Value>) -> Self {
        let state = Arc::new(Mutex::new(State { workflows, next: now(), ..State::default() }));
        let shared = Arc::clone(&state);
        let site = Site::start(move |request| {
            let reply = shared.lock().unwrap().respond(request);
            let file = request
                .path
                .contains("/download")
                .then(|| ("content-disposition", "attachment".to_owned()));
            reply.map_or_else(
                || (404, Vec::new(), String::new()),
                |text| (200, Vec::from_iter(file), text),
            )
        });
        Self { state, site }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap();
        state.advance();
        state
    }
}
