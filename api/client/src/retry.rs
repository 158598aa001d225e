//! Doing runs again that are over.

use quorate_model::RunId;
use quorate_wire::request::Words;
use quorate_wire::view::{Preview, Started};
use reqwest::Method;
use serde_json::{Map, Value, json};

use crate::Client;
use crate::ask::Ask;
use crate::error::Error;
use crate::run::path;

/// A run that is to be done again, whole or in part.
#[derive(Clone, Debug, PartialEq)]
pub struct Retry {
    /// What of it.
    pub part: Part,
    /// Parameters that are to be others than then. Text is read as what they take.
    pub params: Map<String, Value>,
    /// Who wants it, and why.
    pub words: Words,
    /// Names the request for repeats of it; one of its own if `None`.
    pub key: Option<String>,
}

/// What of a run is done again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Part {
    /// What failed or was cancelled, and all that comes after it.
    #[default]
    Failed,
    /// All of it.
    All,
    /// This task, whatever came before it, and all that comes after it.
    From(String),
    /// This task, whatever came before it.
    Only(String),
}

impl Client {
    /// Starts a run that does again what is asked for of one that is over.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if it is not over, or there is nothing to do.
    pub async fn retry(&self, id: RunId, retry: &Retry) -> Result<Started, Error> {
        self.view(ask(id, retry, false)).await
    }

    /// Tells how that run would begin, without starting it.
    ///
    /// # Errors
    ///
    /// As [`retry`](Self::retry).
    pub async fn preview_retry(&self, id: RunId, retry: &Retry) -> Result<Preview, Error> {
        self.view(ask(id, retry, true)).await
    }
}

fn ask(id: RunId, retry: &Retry, is_dry: bool) -> Ask {
    let Retry { part, params, words: Words { by, reason }, key } = retry;
    let mut body = json!({ "params": params, "by": by, "reason": reason, "dry_run": is_dry });
    let (field, value) = match part {
        Part::Failed => ("scope", "failed"),
        Part::All => ("scope", "all"),
        Part::From(task) => ("from", task.as_str()),
        Part::Only(task) => ("only", task.as_str()),
    };
    body[field] = json!(value);
    let ask = Ask::write(Method::POST, format!("{}/retry", path(id))).json(&body);
    match key {
        Some(key) => ask.key(key.clone()),
        None => ask,
    }
}
