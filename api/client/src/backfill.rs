//! Backfills.

use quorate_model::BackfillId;
use quorate_wire::page::Page;
use quorate_wire::request::{Attribution, BackfillTimes, CreateBackfillRequest};
use quorate_wire::view::{BackfillAccepted, BackfillView, ScheduledTimeView};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::Request;

impl Client {
    /// Starts a backfill.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfill(
        &self,
        options: &CreateBackfillRequest,
    ) -> Result<BackfillAccepted, Error> {
        self.view(Request::write(Method::POST, "/v1/backfills").json(options)).await
    }

    /// Lists the scheduled times that a backfill would run, without starting it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn plan_backfill(
        &self,
        options: &CreateBackfillRequest,
    ) -> Result<Page<ScheduledTimeView>, Error> {
        let request = Request::write(Method::POST, "/v1/backfills").query("dry_run", &true);
        self.view(request.json(options)).await
    }

    /// Starts a backfill of a workflow that has no schedule. `options.schedule` names the workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfill_with(
        &self,
        options: &CreateBackfillRequest,
        times: &BackfillTimes,
    ) -> Result<BackfillAccepted, Error> {
        self.view(Request::write(Method::POST, "/v1/backfills").fields(options, times)).await
    }

    /// Lists the logical dates that [`backfill_with`](Self::backfill_with) would run.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn plan_backfill_with(
        &self,
        options: &CreateBackfillRequest,
        times: &BackfillTimes,
    ) -> Result<Page<ScheduledTimeView>, Error> {
        let request = Request::write(Method::POST, "/v1/backfills").query("dry_run", &true);
        self.view(request.fields(options, times)).await
    }

    /// Lists all retained backfills, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfills(&self) -> Result<Page<BackfillView>, Error> {
        self.all(self.read("/v1/backfills")).await.map(Page::whole)
    }

    /// Gets a backfill.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn get_backfill(&self, id: BackfillId) -> Result<BackfillView, Error> {
        self.view(self.read(format!("/v1/backfills/{}", id.0))).await
    }

    /// Pauses, resumes or cancels a backfill. `verb` is `pause`, `resume` or `cancel`.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the backfill has finished.
    pub async fn control_backfill(
        &self,
        id: BackfillId,
        verb: &str,
        attribution: &Attribution,
    ) -> Result<BackfillAccepted, Error> {
        let request = Request::write(Method::POST, format!("/v1/backfills/{}/{verb}", id.0));
        self.view(request.json(attribution)).await
    }
}
