//! Repairs of dates.

use std::time::Duration;

use quorate_model::Name;
use quorate_wire::request::{Attribution, RepairRequest};
use quorate_wire::view::{BackfillAccepted, RepairPlan};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::Request;

/// Extends the timeout, because a plan reads the runs and checks the artifacts of every date.
const PLANNING_TIME: Duration = Duration::from_secs(60);

impl Client {
    /// Returns the plan of a repair without starting it. With `made_by`, the workflow is optional.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn plan_repair(
        &self,
        workflow: Option<&Name>,
        options: &RepairRequest,
    ) -> Result<RepairPlan, Error> {
        self.view(request(workflow, options, &Attribution::default(), true)).await
    }

    /// Starts a repair. Returns the first of its backfills, or `None` if it only keeps results.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the plan has changed or is empty.
    pub async fn repair(
        &self,
        workflow: Option<&Name>,
        options: &RepairRequest,
        attribution: &Attribution,
    ) -> Result<Option<BackfillAccepted>, Error> {
        let answer: serde_json::Value =
            self.view(request(workflow, options, attribution, false)).await?;
        Ok(serde_json::from_value(answer).ok())
    }
}

fn request(
    workflow: Option<&Name>,
    options: &RepairRequest,
    by: &Attribution,
    is_dry: bool,
) -> Request {
    let mut body = options.clone();
    body.dry_run = is_dry;
    let path = workflow
        .map_or_else(|| "/v1/repairs".to_owned(), |it| format!("/v1/workflows/{it}/repairs"));
    let request = Request::write(Method::POST, path);
    request.fields(&body, by).long_poll(PLANNING_TIME)
}
