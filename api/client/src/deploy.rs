//! Deploys of many workflows.

use quorate_model::{BundleId, Name};
use quorate_wire::page::Page;
use quorate_wire::request::{
    BundlePatch, DeclaredSetting, DeployRequest, GetWorkflowsRequest, NextVersion,
    PutWorkflowsRequest, RollbackRequest,
};
use quorate_wire::view::{BundleView, DeployResult, DeployView, DeployedWorkflow, Put};
use reqwest::Method;
use uuid::Uuid;

use crate::Client;
use crate::bundle::OPEN_TIMEOUT;
use crate::error::Error;
use crate::request::Request;

impl Client {
    /// Returns the ID for a new deploy or rollback.
    #[must_use]
    pub fn new_draft() -> Uuid {
        Uuid::now_v7()
    }

    /// Sends a deploy, or one part of it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn deploy(&self, part: &DeployRequest) -> Result<DeployResult, Error> {
        // The draft makes a retry safe.
        let request = Request::new(Method::POST, "/v1/deploys".to_owned());
        self.view(request.json(part).long_poll(OPEN_TIMEOUT)).await
    }

    /// Stores one setting of a deploy by itself.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_declared(
        &self,
        DeclaredSetting { kind, name, value }: &DeclaredSetting,
    ) -> Result<(), Error> {
        let request = Request::write(Method::PUT, format!("/v1/{kind}s/{name}"));
        self.view::<serde_json::Value>(request.json(value)).await.map(drop)
    }

    /// Undoes a deploy.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn roll_back(
        &self,
        id: u64,
        options: &RollbackRequest,
    ) -> Result<DeployResult, Error> {
        let request = Request::new(Method::POST, format!("/v1/deploys/{id}/rollback"));
        self.view(request.json(options).long_poll(OPEN_TIMEOUT)).await
    }

    /// Lists deploys, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn deploys(&self, limit: usize) -> Result<Page<DeployView>, Error> {
        self.view(self.read("/v1/deploys").query("limit", &limit)).await
    }

    /// Gets a deploy with all its changes.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn get_deploy(&self, id: u64) -> Result<DeployView, Error> {
        self.view(self.read(format!("/v1/deploys/{id}"))).await
    }

    /// Gets the digests of up to 100 workflows. Workflows that do not exist are left out.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn deployed_workflows(
        &self,
        names: Vec<Name>,
    ) -> Result<Vec<DeployedWorkflow>, Error> {
        let request = Request::lookup("/v1/bulk/workflows/get");
        let page: Page<_> = self.view(request.json(&GetWorkflowsRequest { names })).await?;
        Ok(page.items)
    }

    /// Stores up to 100 workflows, and returns their results in the same order.
    ///
    /// # Errors
    ///
    /// See [`Error`]. `version-mismatch` can also
    /// mean that an earlier try succeeded and its response was lost.
    pub async fn put_workflows(&self, workflows: Vec<NextVersion>) -> Result<Vec<Put>, Error> {
        // The expected versions make a retry safe. An idempotency key would stay in the memory of
        // every node for a day, once for each workflow.
        let mut request = Request::new(Method::POST, "/v1/bulk/workflows/put".to_owned());
        if workflows.iter().any(|next| next.bundle.is_some()) {
            request = request.long_poll(OPEN_TIMEOUT);
        }
        let page: Page<_> = self.view(request.json(&PutWorkflowsRequest { workflows })).await?;
        Ok(page.items)
    }

    /// Stores the bundle `id`, which the server builds from another bundle and a patch.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn patch_bundle(
        &self,
        id: BundleId,
        patch: &BundlePatch,
    ) -> Result<BundleView, Error> {
        let request = Request::write(Method::POST, format!("/v1/bundles/{id}/patch"));
        self.view(request.json(patch).long_poll(OPEN_TIMEOUT)).await
    }
}
