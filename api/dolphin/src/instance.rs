//! An instance is a run with its reruns. It has the serial number of the first run as its id, and
//! the state of the last.

use std::collections::{BTreeMap, HashSet, VecDeque};

use quorate_model::{RunId, UnixMs};
use quorate_wire::encoding::percent_encode;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{RunState, RunView, SerialView};
use serde_json::{Value, json};

use crate::call::{Call, Paging};
use crate::codes;
use crate::failure::{Failure, Result, Status};
use crate::project::{Listed, Project};
use crate::run_settings::{PRIORITY, priority_name};
use crate::workflow::property;

/// A list stops counting this many rows after the requested page.
const COUNTED_AHEAD: usize = 1_000;
const SCANNED_RUNS_MAX: usize = 20_000;

/// The start of a label that records a start parameter which no task reads.
pub(crate) const PARAM_LABEL: &str = "start-param.";

pub(crate) fn is_dry(run: &RunView) -> bool {
    run.version == 0 && run.labels.contains_key("set-simulate")
}

pub(crate) fn serial(run: &RunView) -> SerialView {
    run.serial.unwrap_or_default()
}

pub(crate) fn id(run: &RunView) -> u64 {
    codes::id(serial(run).original)
}

/// The result of a search for an id.
pub(crate) struct Located {
    pub(crate) number: u64,
    /// The run that has the number, or whose task has it.
    pub(crate) run: Option<RunView>,
    /// No run with a greater number is older than this.
    since: Time,
}

/// Searches by creation time, with which the serial numbers grow.
pub(crate) async fn locate(call: &Call, selector: &str, id: u64) -> Result<Option<Located>> {
    let runs = format!("/v1/runs?{selector}&children=true");
    let time = |at: u64| Time(UnixMs(at));
    let last_of = |run: &RunView| serial(run).number + u64::from(run.tasks.total);
    let newest: Page<RunView> = call.api.get(&format!("{runs}&limit=1")).await?;
    let Some(mut high) = newest.items.first().map(|run| run.created_at.0.0) else {
        return Ok(None);
    };
    let between = |from: u64, to: u64| {
        format!("{runs}&stale=true&created_after={}&created_before={}", time(from), time(to + 1))
    };
    // The runs of one millisecond are not sorted by number.
    let newest: Vec<RunView> = call.api.all(&between(high, high)).await?;
    let Some(number) = codes::serial(id, newest.iter().map(last_of).max().unwrap_or(0)) else {
        return Ok(None);
    };
    let owns = |run: &RunView| {
        run.serial.is_some_and(|serial| (serial.number..=last_of(run)).contains(&number))
    };
    let mut found = newest.into_iter().find(owns);
    // The run was created in `low..=high`, and no run was created after `low` and before `floor`.
    let (mut low, mut floor, mut step) = (0, 0, 1_000u64);
    while found.is_none() && floor < high {
        let before = (floor + 1).midpoint(high).max(high.saturating_sub(step));
        step = step.saturating_mul(8);
        let uri = format!("{runs}&stale=true&limit=1&created_before={}", time(before));
        match call.api.get::<Page<RunView>>(&uri).await?.items.pop() {
            Some(run) if owns(&run) => found = Some(run),
            Some(run) if serial(&run).number > number => high = run.created_at.0.0,
            run => (low, floor) = (run.map_or(low, |run| run.created_at.0.0), before),
        }
    }
    if found.is_none() {
        found = call.api.all(&between(low, high)).await?.into_iter().find(owns);
    }
    let since = found.as_ref().map_or_else(|| time(low), |run| run.created_at);
    Ok(Some(Located { number, run: found, since }))
}

fn missing(id: u64) -> Failure {
    Status::NoSuchInstance.because(format!("instance {id} does not exist"))
}

pub(crate) struct Instance<'p> {
    pub(crate) project: &'p Project,
    pub(crate) workflow: &'p Listed,
    /// The last run.
    pub(crate) run: RunView,
}

impl<'p> Instance<'p> {
    pub(crate) fn new(project: &'p Project, run: RunView) -> Option<Self> {
        let is_instance = run.serial.is_some() && (run.version > 0 || is_dry(&run));
        let workflow = project.workflows.get(&run.workflow).filter(|_| is_instance)?;
        Some(Self { project, workflow, run })
    }

    pub(crate) async fn find(call: &Call, project: &'p Project, id: u64) -> Result<Self> {
        let last = Self::runs(call, project, id).await?.pop().ok_or_else(|| missing(id))?;
        let run = call.api.find(&format!("/v1/runs/{last}?stale=true")).await?;
        run.and_then(|run| Self::new(project, run)).ok_or_else(|| missing(id))
    }

    /// Lists the runs of an instance, oldest first.
    pub(crate) async fn runs(call: &Call, project: &Project, id: u64) -> Result<Vec<RunId>> {
        let selector = project.selector();
        let Located { number, run, since } =
            locate(call, &selector, id).await?.ok_or_else(|| missing(id))?;
        // Retention may have deleted the first run.
        let workflow =
            |run: &RunView| format!("workflow={}", percent_encode(run.workflow.as_str()));
        let scope = run.as_ref().map_or(selector, workflow);
        let uri = format!("/v1/runs?{scope}&stale=true&trigger=retry&created_after={since}");
        let reruns: Vec<RunView> = call.api.all(&uri).await?;
        let chain = reruns.iter().chain(&run).filter(|run| serial(run).original == number);
        let chain: BTreeMap<_, _> = chain.map(|run| (serial(run).number, run.id)).collect();
        Ok(chain.into_values().collect())
    }

    /// A dry run has no version of its own.
    pub(crate) fn version(&self) -> u32 {
        if is_dry(&self.run) { self.workflow.summary.version } else { self.run.version }
    }

    /// Returns the values of the run, in the form of global parameters.
    pub(crate) fn params(&self) -> Vec<Value> {
        let run = &self.run;
        let params = run.params.as_ref().and_then(Value::as_object).into_iter().flatten();
        let vars = run.vars.iter().map(|(name, value)| property(name.as_str(), value));
        let unread = run.labels.iter().filter_map(|(label, value)| {
            Some(property(label.as_str().strip_prefix(PARAM_LABEL)?, &value.as_str().into()))
        });
        params.map(|(name, value)| property(name, value)).chain(vars).chain(unread).collect()
    }

    pub(crate) fn name(&self) -> String {
        format!("{}-{}-{}", self.workflow.name, self.version(), id(&self.run))
    }

    pub(crate) fn state(&self) -> &'static str {
        let run = &self.run;
        match run.state {
            RunState::Succeeded => "SUCCESS",
            RunState::Failed | RunState::TimedOut => "FAILURE",
            RunState::Cancelled => "STOP",
            _ if run.stopping => "READY_STOP",
            RunState::Queued => "SERIAL_WAIT",
            RunState::Running => "RUNNING_EXECUTION",
            RunState::Paused if run.tasks.running > 0 => "READY_PAUSE",
            RunState::Paused => "PAUSE",
        }
    }

    pub(crate) fn record(&self, call: &Call) -> Value {
        let run = &self.run;
        let command = match (run.trigger.as_str(), run.retry.as_ref().map(|it| &*it.reason)) {
            (_, Some(kind @ ("REPEAT_RUNNING" | "RECOVER_SUSPENDED_PROCESS" | "EXECUTE_TASK"))) => {
                kind
            }
            (_, Some(_)) => "START_FAILURE_TASK_PROCESS",
            ("schedule", _) => "SCHEDULER",
            ("backfill", _) => "COMPLEMENT_DATA",
            _ => "START_PROCESS",
        };
        let set = |field: &str| run.labels.get(format!("set-{field}").as_str());
        call.record(json!({
            "id": id(run), "name": self.name(), "state": self.state(), "commandType": command,
            "processDefinitionCode": self.workflow.code, "processDefinitionVersion": self.version(),
            "projectCode": self.project.code, "runTimes": serial(run).generation,
            "startTime": call.time(run.created_at), "endTime": run.ended_at.map(|at| call.time(at)),
            "restartTime": call.time(run.created_at), "duration": run.duration,
            "scheduleTime": (run.trigger != "manual").then(|| call.time(run.logical_time)),
            "isSubProcess": if run.parent.is_some() { "YES" } else { "NO" },
            "globalParams": Value::from(self.params()).to_string(),
            PRIORITY: priority_name(run.priority), "dryRun": u8::from(is_dry(run)),
            "tenantCode": set("user"), "workerGroup": set("group"),
            "failureStrategy": set("on_failure").map(|it| if it == "stop" { "END" } else { "CONTINUE" }),
        }))
    }
}

/// Reads the instances of a project, newest first, for one page of a list.
pub(crate) struct Scan<'p> {
    project: &'p Project,
    paging: Paging,
    uri: String,
    runs: VecDeque<RunView>,
    token: Option<String>,
    is_done: bool,
    scanned: usize,
    seen: HashSet<u64>,
}

impl<'p> Scan<'p> {
    /// `filter` must not let a run pass and hide its rerun.
    pub(crate) fn new(call: &Call, project: &'p Project, filter: &str) -> Result<Self> {
        let ended = ["SUCCESS", "FAILURE", "STOP", "KILL", "FORCED_SUCCESS"];
        let is_live = call.text("stateType").is_some_and(|state| !ended.contains(&state));
        let live = if is_live { "&state=queued&state=running&state=paused" } else { "" };
        let uri = format!("/v1/runs?{}&children=true&stale=true{live}{filter}", project.selector());
        let (paging, runs, seen) = (call.paging()?, VecDeque::new(), HashSet::new());
        Ok(Self { project, paging, uri, runs, token: None, is_done: false, scanned: 0, seen })
    }

    /// Returns another instance, unless the `rows` that have been found are enough.
    pub(crate) async fn next(&mut self, call: &Call, rows: usize) -> Result<Option<Instance<'p>>> {
        while rows < self.paging.end() + COUNTED_AHEAD {
            if let Some(run) = self.runs.pop_front() {
                let is_last = self.seen.insert(serial(&run).original);
                if let Some(found) = Instance::new(self.project, run).filter(|_| is_last) {
                    return Ok(Some(found));
                }
            } else if self.is_done || (self.scanned >= SCANNED_RUNS_MAX && rows > self.paging.end())
            {
                break;
            } else if self.scanned >= SCANNED_RUNS_MAX {
                return Err(Failure::bad(format!(
                    "a list reads at most {SCANNED_RUNS_MAX} runs; select a workflow or an \
                     instance, or a later startDate"
                )));
            } else {
                let page: Page<RunView> = call.api.page(&self.uri, self.token.as_deref()).await?;
                self.scanned += page.items.len();
                self.is_done = page.next_page_token.is_none();
                (self.runs, self.token) = (page.items.into(), page.next_page_token);
            }
        }
        Ok(None)
    }
}
