//! Schedules.

use quorate_model::ScheduleId;
use quorate_wire::page::Page;
use quorate_wire::request::Words;
use quorate_wire::time::Time;
use quorate_wire::view::{InstantView, ScheduleAccepted, ScheduleView, Started, TickView};
use reqwest::Method;
use serde_json::json;

use crate::Client;
use crate::ask::{Ask, segment};
use crate::error::Error;

impl Client {
    /// Every schedule, or those of one workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn schedules(&self, workflow: Option<&str>) -> Result<Vec<ScheduleView>, Error> {
        self.all(self.read("/v1/schedules").query_if("workflow", workflow)).await
    }

    /// A schedule; of one that is paused with what it would make up for.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn schedule(&self, id: &ScheduleId) -> Result<ScheduleView, Error> {
        self.view(self.read(path(id))).await
    }

    /// The next instants of a schedule, from now on or from an instant.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn next_instants(
        &self,
        id: &ScheduleId,
        from: Option<Time>,
        count: usize,
    ) -> Result<Page<InstantView>, Error> {
        let ask = self.read(format!("{}/next", path(id))).query("count", &count);
        self.view(ask.query_if("from", from)).await
    }

    /// What became of the instants of a schedule, the latest first, as far as it is remembered.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn ticks(&self, id: &ScheduleId) -> Result<Page<TickView>, Error> {
        self.view(self.read(format!("{}/history", path(id)))).await
    }

    /// What became of one instant, written in the time of the schedule or with an offset.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `no-such-instant` if the schedule does not come then.
    pub async fn tick(&self, id: &ScheduleId, instant: &str) -> Result<TickView, Error> {
        self.view(self.read(format!("{}/instants/{}", path(id), segment(instant)))).await
    }

    /// Has a schedule start nothing until it is resumed.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pause_schedule(
        &self,
        id: &ScheduleId,
        words: &Words,
    ) -> Result<ScheduleAccepted, Error> {
        let ask = Ask::write(Method::POST, format!("{}/pause", path(id)));
        self.view(ask.json(words)).await
    }

    /// Has a schedule go on.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn resume_schedule(&self, id: &ScheduleId) -> Result<ScheduleAccepted, Error> {
        let ask = Ask::write(Method::POST, format!("{}/resume", path(id)));
        self.view(ask.json(&json!({}))).await
    }

    /// Starts a run as a schedule does, about now.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn trigger_schedule(&self, id: &ScheduleId) -> Result<Started, Error> {
        let ask = Ask::write(Method::POST, format!("{}/trigger", path(id)));
        self.view(ask.json(&json!({}))).await
    }
}

fn path(id: &ScheduleId) -> String {
    format!("/v1/schedules/{}", segment(&id.to_string()))
}
