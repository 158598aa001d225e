//! Assets and their lineage.

use std::time::Duration;

use quorate_wire::page::Page;
use quorate_wire::view::{AssetDetails, AssetView, MissingWait, WorkflowSummary};

use crate::Client;
use crate::error::Error;
use crate::request::segment;

/// A node that has just started may have to read the dates of every workflow.
const READING_TIME: Duration = Duration::from_secs(120);

impl Client {
    /// Lists the assets whose name contains `piece`, and that are in one of `states` if there are any.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn assets(
        &self,
        piece: Option<&str>,
        states: &[&str],
        limit: usize,
    ) -> Result<Page<AssetView>, Error> {
        let request = self.read("/v1/assets").query("limit", &limit).query_if("q", piece);
        let request = states.iter().fold(request, |request, state| request.query("state", state));
        self.view(request.long_poll(READING_TIME)).await
    }

    /// Gets an asset with up to `limit` assets of its lineage.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn asset(&self, name: &str, limit: usize) -> Result<AssetDetails, Error> {
        let request = self.read(format!("/v1/assets/{}", segment(name))).query("limit", &limit);
        self.view(request.long_poll(READING_TIME)).await
    }

    /// Lists the tasks that have read a table before its producer had written it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn missing_waits(&self) -> Result<Page<MissingWait>, Error> {
        self.view(self.read("/v1/missing-waits").long_poll(READING_TIME)).await
    }

    /// Lists workflows with their dates that need a repair. A server of 0.5.0 does not count those.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn workflows_with_dates(&self, limit: usize) -> Result<Page<WorkflowSummary>, Error> {
        let request = self.read("/v1/workflows").query("limit", &limit).query("dates", &true);
        match self.view(request).await {
            Err(error) if error.status() == Some(400) => self.workflows(None, limit).await,
            other => other,
        }
    }
}
