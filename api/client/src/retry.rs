//! Reruns of finished runs.

use quorate_model::RunId;
use quorate_wire::error::Code;
use quorate_wire::request::{Attribution, RetryOptions, RetryRunRequest, RetryScope};
use quorate_wire::view::{Preview, Started};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::Client;
use crate::error::Error;
use crate::request::{Request, merge};
use crate::run::path;

/// A request to rerun all or part of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Retry {
    /// The tasks to rerun.
    pub part: Part,
    /// Parameter overrides. Strings are parsed as the parameter's type.
    pub params: Map<String, Value>,
    /// The requester and the reason.
    pub words: Attribution,
    /// The idempotency key. Generated if `None`.
    pub key: Option<String>,
}

/// Task ids, each with the outputs that the task gets.
type Marks = std::collections::BTreeMap<String, Map<String, Value>>;

/// The tasks to rerun.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Part {
    /// Failed and cancelled tasks, and all tasks downstream of them.
    #[default]
    Failed,
    /// All tasks.
    All,
    /// This task, regardless of upstream results, and all tasks downstream of it.
    From(String),
    /// Only this task, regardless of upstream results.
    Only(String),
}

impl Client {
    /// Starts a new run that reruns tasks of a finished run. The tasks in `marks` count as succeeded.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the run is still active, there is nothing to rerun, or a marked
    /// task did not fail.
    pub async fn retry(
        &self,
        id: RunId,
        retry: &Retry,
        marks: &Marks,
        options: &RetryOptions,
    ) -> Result<Started, Error> {
        let mut plain = options.clone();
        plain.repeat_successes = false;
        self.consenting([options, &plain].map(|it| retry_request(id, retry, marks, it, false)))
            .await
    }

    /// Sends a request that may have `repeat_successes`. A server of the previous release refuses
    /// that field and needs no consent, so it gets the `plain` request.
    pub(crate) async fn consenting<T: DeserializeOwned>(
        &self,
        [request, plain]: [Request; 2],
    ) -> Result<T, Error> {
        match self.view(request).await {
            Err(error) if error.code() == Some(Code::UnknownField.text()) => self.view(plain).await,
            answer => answer,
        }
    }

    /// Previews [`retry`](Self::retry).
    ///
    /// # Errors
    ///
    /// As for [`retry`](Self::retry).
    pub async fn preview_retry(
        &self,
        id: RunId,
        retry: &Retry,
        marks: &Marks,
        options: &RetryOptions,
    ) -> Result<Preview, Error> {
        self.view(retry_request(id, retry, marks, options, true)).await
    }
}

fn retry_request(
    id: RunId,
    retry: &Retry,
    marks: &Marks,
    options: &RetryOptions,
    dry_run: bool,
) -> Request {
    let Retry { part, params, words: attribution, key } = retry;
    let (params, mark_success) = (params.clone(), marks.clone());
    let mut body = RetryRunRequest { params, mark_success, dry_run, ..RetryRunRequest::default() };
    match part {
        Part::Failed => body.scope = Some(RetryScope::Failed),
        Part::All => body.scope = Some(RetryScope::All),
        Part::From(task) => body.from = Some(task.clone()),
        Part::Only(task) => body.only = Some(task.clone()),
    }
    let options = merge([serde_json::to_value(attribution), serde_json::to_value(options)]);
    let request =
        Request::write(Method::POST, format!("{}/retry", path(id))).fields(&body, &options);
    match key {
        Some(key) => request.key(key.clone()),
        None => request,
    }
}
