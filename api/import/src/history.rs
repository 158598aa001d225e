//! Reads the results of workflow instances from a running DolphinScheduler, with `GET`s only.

use std::collections::BTreeMap;

use quorate_expression::Zone;
use serde_json::Value;

use crate::fields::{items, text};
use crate::rest::{self, Api, Error, number, payload};

const DAY_MS: u64 = 86_400_000;

/// A list is read again this often if a new instance has shifted its pages.
const REREADS_MAX: usize = 3;

/// One run of a workflow in DolphinScheduler.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// The id.
    pub id: u64,
    /// The code of the workflow.
    pub workflow: u64,
    /// The logical date, in Unix milliseconds.
    pub at: u64,
    /// When it ended, in Unix milliseconds, or 0.
    pub ended: u64,
    /// Whether it succeeded. `None` while it is queued, running or paused.
    pub succeeded: Option<bool>,
    /// The values that the global parameters had, if it failed.
    pub params: BTreeMap<String, String>,
}

/// The tasks of an instance.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Tasks {
    /// Whether each task that ran succeeded, by code.
    pub results: BTreeMap<u64, bool>,
    /// The instances of its sub-workflows, which the list of instances leaves out.
    pub children: Vec<Instance>,
}

/// Leaves out the values that only a task completes.
fn params(instance: &Value) -> BTreeMap<String, String> {
    let listed = instance["globalParams"].as_str().unwrap_or_default();
    let listed: Vec<Value> = serde_json::from_str(listed).unwrap_or_default();
    let pair = |one: &Value| {
        let value = one["value"].as_str().filter(|it| !it.contains("${") && !it.contains("$["))?;
        Some((one["prop"].as_str()?.to_owned(), value.to_owned()))
    };
    listed.iter().filter_map(pair).collect()
}

/// The instances and schedules of a server.
#[derive(Debug)]
pub struct History<A> {
    api: A,
    zone: Zone,
    /// `workflow` in the routes of 3.3 and later, and `process` before.
    noun: &'static str,
}

impl<A: Api> History<A> {
    /// `zone` is the one in which the API writes times, which have no offset.
    pub fn new(api: A, zone: Zone) -> Self {
        Self { api, zone, noun: "workflow" }
    }

    fn get(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Value, Error> {
        payload(&self.api.get(path, query)?)
    }

    fn time(&self, value: &Value) -> Option<u64> {
        self.zone.unix_ms(&value.as_str()?.replacen(' ', "T", 1))
    }

    /// Lists the projects with these names, or all, and finds the routes of the release. Returns
    /// the project's code and a description for each workflow code.
    ///
    /// # Errors
    ///
    /// If a request fails.
    pub fn workflows(
        &mut self,
        projects: &[String],
    ) -> Result<BTreeMap<u64, (u64, String)>, Error> {
        let mut found = BTreeMap::new();
        for project in rest::projects(&mut self.api, projects)? {
            let code = number(&project["code"])?;
            for one in rest::definitions(&mut self.api, &mut self.noun, code)? {
                let name = format!("{} of project {}", one["name"], project["name"]);
                found.insert(number(&one["code"])?, (code, name));
            }
        }
        Ok(found)
    }

    /// The time of the latest heartbeat of a master, which is about now if the zone is right.
    pub fn heartbeat(&mut self) -> Option<u64> {
        let masters = self.get("monitor/MASTER", &[]).or_else(|_| self.get("monitor/masters", &[]));
        items(&masters.ok()?).iter().filter_map(|one| self.time(&one["lastHeartbeatTime"])).max()
    }

    /// The number of commands that no master has turned into an instance yet.
    ///
    /// # Errors
    ///
    /// If the request fails.
    pub fn queued_commands(&mut self) -> Result<u64, Error> {
        let counts = self.get("projects/analysis/command-state-count", &[])?;
        Ok(items(&counts)
            .iter()
            .filter_map(|one| one["normalCount"].as_u64())
            .fold(0, u64::saturating_add))
    }

    /// The connection.
    pub fn api(&self) -> &A {
        &self.api
    }

    /// Returns the id of each schedule of a workflow, and whether it is online.
    ///
    /// # Errors
    ///
    /// If the request fails.
    pub fn schedules(&mut self, project: u64, workflow: u64) -> Result<Vec<(u64, bool)>, Error> {
        let (key, code) = (format!("{}DefinitionCode", self.noun), workflow.to_string());
        let all =
            rest::list(&mut self.api, &format!("projects/{project}/schedules"), &[(&key, &code)])?;
        all.iter().map(|one| Ok((number(&one["id"])?, one["releaseState"] == "ONLINE"))).collect()
    }

    /// Whether a schedule of a workflow is online.
    ///
    /// # Errors
    ///
    /// If the request fails.
    pub fn is_scheduled(&mut self, project: u64, workflow: u64) -> Result<bool, Error> {
        Ok(self.schedules(project, workflow)?.iter().any(|it| it.1))
    }

    /// Lists the instances of a workflow that started after `since`, or up to two days earlier.
    /// Dry runs and test runs are left out, because they did not do the work.
    ///
    /// # Errors
    ///
    /// If a request fails, or an instance has no time.
    pub fn instances(
        &mut self,
        project: u64,
        workflow: u64,
        since: u64,
    ) -> Result<Vec<Instance>, Error> {
        let path = format!("projects/{project}/{}-instances", self.noun);
        let key =
            if self.noun == "process" { "processDefineCode" } else { "workflowDefinitionCode" };
        // The server reads this bound in the zone of the token's user.
        let day: String =
            self.zone.date_time(since.saturating_sub(DAY_MS)).chars().take(10).collect();
        let (code, start) = (workflow.to_string(), format!("{day} 00:00:00"));
        let query = [(key, &*code), ("startDate", &*start), ("endDate", "2999-01-01 00:00:00")];
        let mut listed = rest::list(&mut self.api, &path, &query);
        for _ in 0..REREADS_MAX {
            if matches!(listed, Err(Error::Failed(_))) {
                listed = rest::list(&mut self.api, &path, &query);
            }
        }
        let is_real = |one: &&Value| one["dryRun"] != 1 && one["testFlag"] != 1;
        listed?.iter().filter(is_real).map(|one| self.instance(one)).collect()
    }

    fn instance(&self, one: &Value) -> Result<Instance, Error> {
        let id = number(&one["id"])?;
        let at = if one["scheduleTime"].is_null() {
            // A manual start must not count as the scheduled time of the same second.
            self.time(&one["startTime"]).map(|at| at + 1)
        } else {
            self.time(&one["scheduleTime"])
        };
        Ok(Instance {
            id,
            workflow: number(&one[format!("{}DefinitionCode", self.noun)])?,
            at: at.ok_or_else(|| Error::Failed(format!("instance {id} has no readable time")))?,
            ended: self.time(&one["endTime"]).unwrap_or(0),
            succeeded: outcome(one),
            params: if outcome(one) == Some(false) { params(one) } else { BTreeMap::new() },
        })
    }

    /// Reads the tasks of an instance.
    ///
    /// # Errors
    ///
    /// If a request fails.
    pub fn tasks(&mut self, project: u64, instance: u64) -> Result<Tasks, Error> {
        let base = format!("projects/{project}/{}-instances", self.noun);
        let reply = self.get(&format!("{base}/{instance}/tasks"), &[])?;
        let (mut listed, mut tasks) = (Vec::from_iter(items(&reply["taskList"])), Tasks::default());
        listed.sort_by_key(|task| task["id"].as_u64());
        for task in listed {
            tasks.results.insert(number(&task["taskCode"])?, outcome(task) == Some(true));
            if !matches!(task["taskType"].as_str(), Some("SUB_PROCESS" | "SUB_WORKFLOW")) {
                continue;
            }
            let child = match self
                .get(&format!("{base}/query-sub-by-parent"), &[("taskId", &text(&task["id"]))])
            {
                // The task started no instance, or the instance was deleted.
                Err(Error::Failed(_)) => continue,
                child => child?,
            };
            let id = number(
                child
                    .get("subWorkflowInstanceId")
                    .unwrap_or_else(|| &child["subProcessInstanceId"]),
            )?;
            let child = self.get(&format!("{base}/{id}"), &[])?;
            tasks.children.push(self.instance(&child)?);
        }
        Ok(tasks)
    }
}

/// Whether an instance or a task succeeded. An unknown state counts as unfinished.
fn outcome(one: &Value) -> Option<bool> {
    match one["state"].as_str()? {
        "SUCCESS" | "FORCED_SUCCESS" => Some(true),
        "FAILURE" | "STOP" | "KILL" => Some(false),
        _ => None,
    }
}
