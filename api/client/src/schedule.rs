//! Schedules.

use quorate_model::ScheduleId;
use quorate_wire::page::Page;
use quorate_wire::request::{Attribution, Empty};
use quorate_wire::time::Time;
use quorate_wire::view::{
    ScheduleAccepted, ScheduleOutcomeView, ScheduleView, ScheduledTimeView, Started,
};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, segment};

impl Client {
    /// Lists all schedules, or those of one workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn schedules(&self, workflow: Option<&str>) -> Result<Vec<ScheduleView>, Error> {
        self.all(self.read("/v1/schedules").query_if("workflow", workflow)).await
    }

    /// Gets a schedule. For a paused schedule, this includes the catch-up that is pending.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn schedule(&self, id: &ScheduleId) -> Result<ScheduleView, Error> {
        self.view(self.read(path(id))).await
    }

    /// Lists the next scheduled times, starting at `from` or now.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn next_instants(
        &self,
        id: &ScheduleId,
        from: Option<Time>,
        count: usize,
    ) -> Result<Page<ScheduledTimeView>, Error> {
        let request = self.read(format!("{}/next", path(id))).query("count", &count);
        self.view(request.query_if("from", from)).await
    }

    /// Lists the outcomes of the retained past scheduled times, latest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn ticks(&self, id: &ScheduleId) -> Result<Page<ScheduleOutcomeView>, Error> {
        self.view(self.read(format!("{}/history", path(id)))).await
    }

    /// Gets the outcome of a scheduled time, given in the schedule's time zone or with an offset.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `no-such-instant` if the schedule does not fire at that time.
    pub async fn tick(&self, id: &ScheduleId, instant: &str) -> Result<ScheduleOutcomeView, Error> {
        self.view(self.read(format!("{}/instants/{}", path(id), segment(instant)))).await
    }

    /// Pauses a schedule.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pause_schedule(
        &self,
        id: &ScheduleId,
        attribution: &Attribution,
    ) -> Result<ScheduleAccepted, Error> {
        let request = Request::write(Method::POST, format!("{}/pause", path(id)));
        self.view(request.json(attribution)).await
    }

    /// Resumes a schedule.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn resume_schedule(&self, id: &ScheduleId) -> Result<ScheduleAccepted, Error> {
        let request = Request::write(Method::POST, format!("{}/resume", path(id)));
        self.view(request.json(&Empty {})).await
    }

    /// Gives a paused schedule on assets the events that another scheduler had pending.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn import_asset_events(
        &self,
        id: &ScheduleId,
        body: &quorate_wire::request::ImportAssetEventsRequest,
    ) -> Result<ScheduleAccepted, Error> {
        let request = Request::write(Method::PUT, format!("{}/asset-events", path(id)));
        self.view(request.json(body)).await
    }

    /// Like [`schedule`](Self::schedule), with the catch-up of a resume that skips the times before
    /// `from`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn schedule_from(&self, id: &ScheduleId, from: &str) -> Result<ScheduleView, Error> {
        self.view(self.read(path(id)).query("resume_from", &from)).await
    }

    /// Resumes a schedule with options.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn resume_schedule_with(
        &self,
        id: &ScheduleId,
        options: &quorate_wire::request::ResumeScheduleRequest,
    ) -> Result<ScheduleAccepted, Error> {
        self.view(Request::write(Method::POST, format!("{}/resume", path(id))).json(options)).await
    }

    /// Triggers a run of a schedule, with the current time as its logical date.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn trigger_schedule(&self, id: &ScheduleId) -> Result<Started, Error> {
        let request = Request::write(Method::POST, format!("{}/trigger", path(id)));
        self.view(request.json(&Empty {})).await
    }
}

fn path(id: &ScheduleId) -> String {
    format!("/v1/schedules/{}", segment(&id.to_string()))
}
