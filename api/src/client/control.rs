//! Operator actions on runs and workflows.

use quorate_model::{Amendment, RunId};
use reqwest::Method;
use serde_json::json;

use super::ask::Ask;
use super::run::path;
use super::{Client, Error, workflow};
use crate::time::Span;
use crate::view::{Accepted, WorkflowAccepted};
use crate::wish::Words;

impl Client {
    /// Cancels a run. It becomes cancelled once all its tasks have stopped. Running tasks get
    /// `grace` to exit, or their worker's default grace period.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` if the run has finished.
    pub async fn cancel(
        &self,
        id: RunId,
        attribution: &Words,
        grace: Option<Span>,
    ) -> Result<Accepted, Error> {
        let Words { by, reason } = attribution;
        let grace = grace.map(|grace| grace.to_string());
        let request = Ask::write(Method::POST, format!("{}/cancel", path(id)));
        self.view(request.json(&json!({ "by": by, "reason": reason, "grace": grace }))).await
    }

    /// Adds a note to a run, or changes its labels or priority.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` when changing the priority of a finished run.
    pub async fn amend(&self, id: RunId, amendment: &Amendment) -> Result<Accepted, Error> {
        self.view(Ask::write(Method::PATCH, path(id)).json(amendment)).await
    }

    /// Deletes a finished run.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-goes-on` if the run is still active.
    pub async fn delete_run(&self, id: RunId) -> Result<(), Error> {
        self.line.bytes(Ask::write(Method::DELETE, path(id)), self.deadline).await.map(drop)
    }

    /// Pauses a run: no new tasks start, and running tasks continue.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` if the run has finished.
    pub async fn pause(&self, id: RunId, attribution: &Words) -> Result<Accepted, Error> {
        self.run_action(id, "pause", attribution).await
    }

    /// Resumes a paused run.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `run-ended` if the run has finished.
    pub async fn resume(&self, id: RunId, attribution: &Words) -> Result<Accepted, Error> {
        self.run_action(id, "resume", attribution).await
    }

    /// Pauses a workflow: its current and future runs start no new tasks.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pause_workflow(
        &self,
        name: &str,
        attribution: &Words,
    ) -> Result<WorkflowAccepted, Error> {
        let request = Ask::write(Method::POST, format!("{}/pause", workflow::path(name)));
        self.view(request.json(attribution)).await
    }

    /// Resumes a paused workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn resume_workflow(&self, name: &str) -> Result<WorkflowAccepted, Error> {
        let request = Ask::write(Method::POST, format!("{}/resume", workflow::path(name)));
        self.view(request.json(&json!({}))).await
    }

    async fn run_action(
        &self,
        id: RunId,
        verb: &str,
        attribution: &Words,
    ) -> Result<Accepted, Error> {
        let request = Ask::write(Method::POST, format!("{}/{verb}", path(id)));
        self.view(request.json(attribution)).await
    }
}
