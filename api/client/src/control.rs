//! What people do to runs and workflows.

use quorate_model::{Amendment, RunId};
use quorate_wire::request::Words;
use quorate_wire::time::Span;
use quorate_wire::view::{Accepted, WorkflowAccepted};
use reqwest::Method;
use serde_json::json;

use crate::ask::Ask;
use crate::error::Error;
use crate::run::path;
use crate::{Client, workflow};

impl Client {
    /// Has a run stop. It is cancelled once all of it is gone. What runs gets `grace` to end by
    /// itself, or what its worker gives.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` if it has.
    pub async fn cancel(
        &self,
        id: RunId,
        words: &Words,
        grace: Option<Span>,
    ) -> Result<Accepted, Error> {
        let Words { by, reason } = words;
        let grace = grace.map(|grace| grace.to_string());
        let ask = Ask::write(Method::POST, format!("{}/cancel", path(id)));
        self.view(ask.json(&json!({ "by": by, "reason": reason, "grace": grace }))).await
    }

    /// Says something of a run, or changes its labels or its priority.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` if its priority is to change, and it has.
    pub async fn amend(&self, id: RunId, amendment: &Amendment) -> Result<Accepted, Error> {
        self.view(Ask::write(Method::PATCH, path(id)).json(amendment)).await
    }

    /// Forgets a run that has ended.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-goes-on` if it has not.
    pub async fn delete_run(&self, id: RunId) -> Result<(), Error> {
        self.line.bytes(Ask::write(Method::DELETE, path(id)), self.deadline).await.map(drop)
    }

    /// Has nothing more of a run start. What runs goes on.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` if it has.
    pub async fn pause(&self, id: RunId, words: &Words) -> Result<Accepted, Error> {
        self.tell(id, "pause", words).await
    }

    /// Has a paused run go on.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` if it has.
    pub async fn resume(&self, id: RunId, words: &Words) -> Result<Accepted, Error> {
        self.tell(id, "resume", words).await
    }

    /// Has the runs of a workflow start nothing more, those to come included.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pause_workflow(
        &self,
        name: &str,
        words: &Words,
    ) -> Result<WorkflowAccepted, Error> {
        let ask = Ask::write(Method::POST, format!("{}/pause", workflow::path(name)));
        self.view(ask.json(words)).await
    }

    /// Takes a pause of a workflow back.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn resume_workflow(&self, name: &str) -> Result<WorkflowAccepted, Error> {
        let ask = Ask::write(Method::POST, format!("{}/resume", workflow::path(name)));
        self.view(ask.json(&json!({}))).await
    }

    async fn tell(&self, id: RunId, verb: &str, words: &Words) -> Result<Accepted, Error> {
        let ask = Ask::write(Method::POST, format!("{}/{verb}", path(id)));
        self.view(ask.json(words)).await
    }
}
