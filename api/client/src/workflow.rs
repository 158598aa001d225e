//! Workflows.

use quorate_model::{BundleId, VersionTag};
use quorate_wire::page::Page;
use quorate_wire::request::RestoreRequest;
use quorate_wire::view::{
    DependentView, Put, RetentionView, ValidationResult, VersionSummary, WorkflowSummary,
    WorkflowView,
};
use reqwest::Method;
use reqwest::header::{IF_MATCH, IF_NONE_MATCH};

use crate::Client;
use crate::bundle::with_bundle;
use crate::error::Error;
use crate::request::{Request, segment};

const YAML: &str = "application/yaml";

impl Client {
    /// Lists a page of workflows, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn workflows(
        &self,
        token: Option<&str>,
        limit: usize,
    ) -> Result<Page<WorkflowSummary>, Error> {
        let request = self.read("/v1/workflows").query("limit", &limit);
        self.view(request.query_if("page_token", token)).await
    }

    /// Gets the latest version of a workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn workflow(&self, name: &str) -> Result<WorkflowView, Error> {
        self.view(self.read(path(name))).await
    }

    /// Stores a new version of a workflow, unless it equals the latest. `bundle` has its uploaded
    /// project files. `expected` is the required latest version; 0 means that the workflow must not
    /// exist.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_workflow(
        &self,
        name: &str,
        source: &str,
        bundle: Option<BundleId>,
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        let request = Request::write(Method::PUT, path(name)).body(YAML, source.to_owned());
        self.view(expecting(with_bundle(request, bundle), expected)).await
    }

    /// Restores an earlier version as the latest.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn restore_workflow(
        &self,
        name: &str,
        version: u32,
        options: &RestoreRequest,
    ) -> Result<Put, Error> {
        let path = format!("{}/versions/{version}/restore", path(name));
        self.view(Request::write(Method::POST, path).json(options)).await
    }

    /// Deletes a workflow and all its versions. Its runs continue and are kept.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn delete_workflow(
        &self,
        name: &str,
        expected: Option<VersionTag>,
    ) -> Result<(), Error> {
        let request = expecting(Request::write(Method::DELETE, path(name)), expected);
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Lists the workflows that call a workflow, wait for it or are triggered by it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn workflow_dependents(&self, name: &str) -> Result<Vec<DependentView>, Error> {
        let request = self.read(format!("{}/dependents", path(name)));
        self.view(request).await.map(|page: Page<DependentView>| page.items)
    }

    /// Gets the retention limits in force for a workflow, or for workflows that set none.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn retention(&self, workflow: Option<&str>) -> Result<RetentionView, Error> {
        let owner = workflow.map_or_else(|| "/v1/cluster".to_owned(), path);
        self.view(self.read(format!("{owner}/retention"))).await
    }

    /// Lists a page of a workflow's versions, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn versions(
        &self,
        name: &str,
        token: Option<&str>,
        limit: usize,
    ) -> Result<Page<VersionSummary>, Error> {
        let request = self.read(format!("{}/versions", path(name))).query("limit", &limit);
        self.view(request.query_if("page_token", token)).await
    }

    /// Gets one version of a workflow.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn workflow_version(&self, name: &str, number: u32) -> Result<WorkflowView, Error> {
        self.view(self.read(format!("{}/versions/{number}", path(name)))).await
    }

    /// Validates a workflow file, which gets `name` if it has none. An invalid file is reported in
    /// the result, not as an error.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn validate(&self, name: &str, source: &str) -> Result<ValidationResult, Error> {
        let request = Request::write(Method::POST, "/v1/workflows/validate").query("name", &name);
        self.view(request.body(YAML, source.to_owned())).await
    }
}

pub(crate) fn path(name: &str) -> String {
    format!("/v1/workflows/{}", segment(name))
}

pub(crate) fn expecting(request: Request, expected: Option<VersionTag>) -> Request {
    match expected {
        None => request,
        Some(VersionTag { version: 0, .. }) => request.header(IF_NONE_MATCH, "*"),
        Some(tag) => request.header(IF_MATCH, format!("\"{tag}\"")),
    }
}
