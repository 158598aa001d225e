//! Runs and their tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use quorate_model::{BundleId, ManualAction, RunId};
use quorate_wire::page::{PAGE_LIMIT_DEFAULT, Page};
use quorate_wire::request::{
    AbandonJobRequest, ApprovalInputs, ApprovalResponse, Attribution, Empty, InlineWorkflow,
    StartOptions, StartRunRequest, TaskActionRequest, TaskOutputs, TaskRetryOptions,
    VersionSelector, WAIT_DEFAULT,
};
use quorate_wire::time::{Span, Time};
use quorate_wire::view::{
    Accepted, ArtifactView, AttemptView, Preview, RunState, RunView, Started, TaskView,
    TransitionView,
};
use reqwest::Method;
use serde_json::{Map, Value};
use tokio::time::Instant;

use crate::Client;
use crate::bundle::with_bundle;
use crate::error::Error;
use crate::request::{Request, merge, segment};
use crate::workflow::path as path_of_workflow;

/// Number of digits in a run ID, without dashes.
const ID_DIGITS: usize = 32;

/// Maximum number of runs listed for an ambiguous partial ID.
const AMBIGUOUS_MAX: usize = 10;

/// A request to start a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Start {
    /// The workflow to run.
    pub what: WorkflowRef,
    /// The run's parameters.
    pub params: Map<String, Value>,
    /// Variables for this run only.
    pub vars: Map<String, Value>,
    /// The run's labels.
    pub labels: BTreeMap<String, String>,
    /// Tasks of higher-priority runs are dispatched first. Defaults to the workflow's priority.
    pub priority: Option<i32>,
    /// A note on the run and its author. May be empty.
    pub note: Attribution,
    /// The logical date: a date, a date-time in the workflow's time zone, or a date-time with an
    /// offset. Defaults to the submission time.
    pub logical_time: Option<String>,
    /// Runs only this task and the tasks downstream of it.
    pub from: Option<String>,
    /// Runs only this task and the tasks upstream of it.
    pub until: Option<String>,
    /// The run ID. Generated if `None`.
    pub run_id: Option<RunId>,
    /// The idempotency key. Generated if `None`.
    pub key: Option<String>,
    /// The uploaded bundle of an inline workflow's project files.
    pub bundle: Option<BundleId>,
    /// Whether to store an inline workflow as a new version. An unsaved run has version 0.
    pub save: bool,
    /// How the run treats its date.
    pub options: StartOptions,
}

impl Start {
    /// Creates a request with no parameters or options.
    #[must_use]
    pub fn of(what: WorkflowRef) -> Self {
        Self {
            what,
            params: Map::new(),
            vars: Map::new(),
            labels: BTreeMap::new(),
            priority: None,
            note: Attribution::default(),
            logical_time: None,
            from: None,
            until: None,
            run_id: None,
            key: None,
            bundle: None,
            save: true,
            options: StartOptions::default(),
        }
    }
}

/// The workflow that a run executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkflowRef {
    /// A stored workflow.
    Stored {
        /// The workflow name.
        name: String,
        /// The version. Defaults to the latest.
        version: Option<u32>,
    },
    /// A workflow sent with the request. It is stored before the run starts.
    Inline {
        /// The contents of the workflow file.
        source: String,
        /// The name to use if the file has none.
        name: String,
    },
}

/// An operator's action on a task.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskDecision {
    /// The action.
    pub verdict: ManualAction,
    /// Acts only if the task is held or awaits approval, in case someone else acted first.
    pub only_held: bool,
    /// The operator's name.
    pub by: String,
    /// The operator's comment. May be empty.
    pub comment: String,
    /// Outputs to record for the task. Only valid with [`ManualAction::Succeeded`].
    pub outputs: Option<Map<String, Value>>,
    /// Whether a [`ManualAction::Retry`] may repeat the successes that it cannot keep.
    pub repeat_successes: bool,
}

/// A response to an approval request.
#[derive(Clone, Debug, PartialEq)]
pub struct ApprovalDecision {
    /// The inputs to approve with. `None` rejects the request.
    pub inputs: Option<Map<String, Value>>,
    /// The responder's name.
    pub by: String,
    /// The responder's comment. May be empty.
    pub comment: String,
}

/// Filters for listing runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunQuery {
    /// Runs of any of these workflows. Empty means all.
    pub workflows: Vec<String>,
    /// Runs in any of these states. Empty means all.
    pub states: Vec<RunState>,
    /// Runs with these labels. If a name is repeated, any of its values matches.
    pub labels: Vec<(String, String)>,
    /// Only runs that wait for a person.
    pub asking: bool,
    /// Runs created at or after this time.
    pub created_after: Option<Time>,
    /// Runs created before this time.
    pub created_before: Option<Time>,
    /// A prefix or suffix of the run ID, with at least 4 hexadecimal digits.
    pub id: Option<String>,
    /// Reruns of this run.
    pub retry_of: Option<RunId>,
    /// Runs started by tasks of this run.
    pub parent: Option<RunId>,
    /// Includes sub-workflow runs that a parent task waits for.
    pub children: bool,
    /// The page size.
    pub limit: usize,
    /// The token from the previous page.
    pub page_token: Option<String>,
}

impl Default for RunQuery {
    fn default() -> Self {
        Self {
            workflows: Vec::new(),
            states: Vec::new(),
            labels: Vec::new(),
            asking: false,
            created_after: None,
            created_before: None,
            id: None,
            retry_of: None,
            parent: None,
            children: false,
            limit: PAGE_LIMIT_DEFAULT,
            page_token: None,
        }
    }
}

impl Client {
    /// Starts a run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn start(&self, start: &Start) -> Result<Started, Error> {
        self.view(start_request(start, false)).await
    }

    /// Previews a run without starting it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn preview(&self, start: &Start) -> Result<Preview, Error> {
        self.view(start_request(start, true)).await
    }

    /// Lists a page of runs, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn runs(&self, query: &RunQuery) -> Result<Page<RunView>, Error> {
        self.search_runs(&crate::RunSearch { query: query.clone(), ..Default::default() }).await
    }

    /// Resolves a full run ID, or a unique prefix or suffix of one.
    ///
    /// # Errors
    ///
    /// [`Error::NoSuchRun`], [`Error::Ambiguous`], or any error from listing runs. A full ID is
    /// returned without checking that the run exists.
    pub async fn find_run(&self, text: &str) -> Result<RunId, Error> {
        let digits = text.replace('-', "");
        if digits.len() == ID_DIGITS
            && let Ok(id) = digits.parse()
        {
            return Ok(id);
        }
        let id = Some(text.to_owned());
        let mut query = RunQuery { id, limit: AMBIGUOUS_MAX, ..RunQuery::default() };
        let mut found: Vec<RunId> = Vec::new();
        loop {
            let page = self.runs(&query).await?;
            found.extend(page.items.iter().map(|run| run.id));
            if found.len() > 1 {
                return Err(Error::Ambiguous { text: text.to_owned(), found });
            }
            match page.next_page_token {
                Some(token) => query.page_token = Some(token),
                None => break,
            }
        }
        found.pop().ok_or_else(|| Error::NoSuchRun(text.to_owned()))
    }

    /// Gets a run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn run(&self, id: RunId) -> Result<RunView, Error> {
        self.view(self.read(path(id))).await
    }

    /// Waits up to `wait` for a run to change after `index`, then returns the run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn run_after(&self, id: RunId, index: u64, wait: Duration) -> Result<RunView, Error> {
        let request = self.read(path(id)).query("index", &index).query("wait", &Span::from(wait));
        self.view(request.long_poll(wait)).await
    }

    /// Waits up to `timeout` for a run to finish, then returns the run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn wait(&self, id: RunId, timeout: Duration) -> Result<RunView, Error> {
        let deadline = Instant::now() + timeout;
        loop {
            let wait = deadline.saturating_duration_since(Instant::now()).min(WAIT_DEFAULT);
            let request =
                self.read(format!("{}/wait", path(id))).query("timeout", &Span::from(wait));
            let run: RunView = self.view(request.long_poll(wait)).await?;
            if run.state.is_final() || Instant::now() >= deadline {
                return Ok(run);
            }
        }
    }

    /// Lists the tasks of a run, in workflow order.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn tasks(&self, id: RunId) -> Result<Vec<TaskView>, Error> {
        self.all(self.read(format!("{}/tasks", path(id)))).await
    }

    /// Gets a task of a run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn task(&self, id: RunId, task: &str) -> Result<TaskView, Error> {
        self.view(self.read(path_of_task(id, task))).await
    }

    /// Applies an operator's action to an unfinished task. A running attempt is killed first.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the task has finished, or is not held and `only_held` is set.
    pub async fn decide(
        &self,
        id: RunId,
        task: &str,
        decision: &TaskDecision,
    ) -> Result<Accepted, Error> {
        let TaskDecision { verdict, only_held, by, comment, outputs, repeat_successes } = decision;
        let verb = match verdict {
            ManualAction::Retry => "retry",
            ManualAction::Succeeded => "mark-success",
            ManualAction::Failed => "mark-failed",
            ManualAction::Skipped => "skip",
            ManualAction::Killed => "kill",
        };
        let body =
            TaskActionRequest { by: by.clone(), comment: comment.clone(), only_held: *only_held };
        let outputs = TaskOutputs { outputs: outputs.clone() };
        let path = format!("{}/{verb}", path_of_task(id, task));
        let retry = TaskRetryOptions { repeat_successes: *repeat_successes };
        let extras = merge([serde_json::to_value(outputs), serde_json::to_value(retry)]);
        self.view(Request::write(Method::POST, path).fields(&body, &extras)).await
    }

    /// Stops waiting for a task's remote job, which may still be running.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the task has no submitted job, or another one than named.
    pub async fn abandon_job(
        &self,
        id: RunId,
        task: &str,
        request: &AbandonJobRequest,
    ) -> Result<Accepted, Error> {
        let path = format!("{}/abandon", path_of_task(id, task));
        self.view(Request::write(Method::POST, path).fields(request, &Empty {})).await
    }

    /// Approves or rejects an approval request.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the task is not waiting for approval.
    pub async fn answer(
        &self,
        id: RunId,
        task: &str,
        response: &ApprovalDecision,
    ) -> Result<Accepted, Error> {
        let ApprovalDecision { inputs, by, comment } = response.clone();
        let body = ApprovalResponse { by, comment };
        let post =
            |verb: &str| Request::write(Method::POST, format!("{}/{verb}", path_of_task(id, task)));
        let request = match inputs {
            Some(inputs) => post("approve").fields(&body, &ApprovalInputs { inputs }),
            None => post("reject").json(&body),
        };
        self.view(request).await
    }

    /// Gets an attempt of a task.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn attempt(&self, id: RunId, task: &str, attempt: u32) -> Result<AttemptView, Error> {
        self.view(self.read(format!("{}/attempts/{attempt}", path_of_task(id, task)))).await
    }

    /// Lists the state transitions of a run, in log order.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn transitions(&self, id: RunId) -> Result<Vec<TransitionView>, Error> {
        self.all(self.read(format!("{}/events", path(id)))).await
    }

    /// Lists the artifacts of a run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn artifacts(&self, id: RunId) -> Result<Vec<ArtifactView>, Error> {
        self.all(self.read(format!("{}/artifacts", path(id)))).await
    }

    /// Streams an artifact. `task` is needed if several tasks have an artifact with this name.
    /// The stream ends with an error if the worker is lost.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn artifact(
        &self,
        id: RunId,
        name: &str,
        task: Option<&str>,
    ) -> Result<impl Stream<Item = Result<Bytes, Error>> + Send + use<>, Error> {
        let name: Vec<String> = name.split('/').map(segment).collect();
        let request = self.read(format!("{}/artifacts/{}", path(id), name.join("/")));
        self.download(request.query_if("task", task)).await
    }
}

fn start_request(start: &Start, dry_run: bool) -> Request {
    #[rustfmt::skip]
    let Start {
        what, params, vars, labels, priority, note, logical_time, from, until, run_id, key,
        bundle, save, options,
    } = start.clone();
    let body = StartRunRequest {
        params,
        vars: vars.into_iter().collect(),
        labels,
        priority,
        note: note.reason,
        by: note.by,
        logical_time,
        run_id,
        from,
        until,
        dry_run,
    };
    let body = merge([serde_json::to_value(body), serde_json::to_value(options)]);
    let request = match what {
        WorkflowRef::Stored { name, version } => {
            let path = format!("{}/runs", path_of_workflow(&name));
            Request::write(Method::POST, path).fields(&body, &VersionSelector { version })
        }
        WorkflowRef::Inline { source, name } => {
            let workflow = InlineWorkflow { workflow: Value::String(source), name: Some(name) };
            let request = Request::write(Method::POST, "/v1/runs").fields(&body, &workflow);
            with_bundle(request, bundle).query_if("save", (!save).then_some(false))
        }
    };
    match key {
        Some(key) => request.key(key),
        None => request,
    }
}

pub(crate) fn path(id: RunId) -> String {
    format!("/v1/runs/{id}")
}

pub(crate) fn path_of_task(id: RunId, task: &str) -> String {
    format!("{}/tasks/{}", path(id), segment(task))
}
