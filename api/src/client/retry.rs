//! Reruns of finished runs.

use quorate_model::RunId;
use reqwest::Method;
use serde_json::{Map, Value, json};

use super::ask::Ask;
use super::run::path;
use super::{Client, Error, Words};
use crate::view::{Preview, Started};

/// A request to rerun all or part of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Retry {
    /// The tasks to rerun.
    pub part: Part,
    /// Parameter overrides. Strings are parsed as the parameter's type.
    pub params: Map<String, Value>,
    /// The requester and the reason.
    pub words: Words,
    /// The idempotency key. Generated if `None`.
    pub key: Option<String>,
}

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
    /// Starts a new run that reruns tasks of a finished run.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the run is still active or there is nothing to rerun.
    pub async fn retry(&self, id: RunId, retry: &Retry) -> Result<Started, Error> {
        self.view(retry_request(id, retry, false)).await
    }

    /// Previews a rerun without starting it.
    ///
    /// # Errors
    ///
    /// As [`retry`](Self::retry).
    pub async fn preview_retry(&self, id: RunId, retry: &Retry) -> Result<Preview, Error> {
        self.view(retry_request(id, retry, true)).await
    }
}

fn retry_request(id: RunId, retry: &Retry, dry_run: bool) -> Ask {
    let Retry { part, params, words: Words { by, reason }, key } = retry;
    let mut body = json!({ "params": params, "by": by, "reason": reason, "dry_run": dry_run });
    let (field, value) = match part {
        Part::Failed => ("scope", "failed"),
        Part::All => ("scope", "all"),
        Part::From(task) => ("from", task.as_str()),
        Part::Only(task) => ("only", task.as_str()),
    };
    body[field] = json!(value);
    let request = Ask::write(Method::POST, format!("{}/retry", path(id))).json(&body);
    match key {
        Some(key) => request.key(key.clone()),
        None => request,
    }
}
