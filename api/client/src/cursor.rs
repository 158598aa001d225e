//! The cursors of a workflow's tasks.

use quorate_wire::page::Page;
use quorate_wire::request::ResetCursorRequest;
use quorate_wire::view::{CursorView, WorkflowAccepted};
use reqwest::Method;

use crate::error::Error;
use crate::request::Request;
use crate::{Client, workflow};

impl Client {
    /// Lists the cursors of a workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn cursors(&self, name: &str) -> Result<Page<CursorView>, Error> {
        self.view(self.read(format!("{}/cursors", workflow::path(name)))).await
    }

    /// Chooses the position at which the next run of a task starts.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn reset_cursor(
        &self,
        name: &str,
        reset: &ResetCursorRequest,
    ) -> Result<WorkflowAccepted, Error> {
        let request = Request::write(Method::POST, format!("{}/cursors", workflow::path(name)));
        self.view(request.json(reset)).await
    }
}
