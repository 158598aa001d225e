//! Variables, environments, secrets and calendars.

use quorate_model::{VersionTag, WorkflowPattern};
use quorate_wire::request::{Empty, SecretReference, SecretScope, SecretValue};
use quorate_wire::view::{
    Calendar, Content, EnvironmentDefinition, Put, Secret, SecretKeyView, SecretTested,
    SettingView, Variable,
};
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, segment};
use crate::workflow::expecting;

impl Client {
    /// Lists all settings of one kind, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn settings<T: Content>(&self) -> Result<Vec<SettingView<T>>, Error> {
        self.all(self.read(format!("/v1/{}", T::PATH))).await
    }

    /// Gets a setting.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn setting<T: Content>(&self, name: &str) -> Result<SettingView<T>, Error> {
        self.view(self.read(path::<T>(name))).await
    }

    /// Sets a variable. `expected` is the required current version; 0 means it must not exist.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_variable(
        &self,
        name: &str,
        value: &Value,
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        self.put::<Variable>(name, &Variable { value: value.clone() }, expected).await
    }

    /// Creates or replaces an environment. `expected` works as for variables.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_environment(
        &self,
        name: &str,
        environment: &EnvironmentDefinition,
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        self.put::<EnvironmentDefinition>(name, environment, expected).await
    }

    /// Creates or replaces a calendar.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_calendar(&self, name: &str, calendar: &Calendar) -> Result<Put, Error> {
        self.put::<Calendar>(name, calendar, None).await
    }

    /// Sets a secret and keeps its workflow limit. `expected` works as for variables.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_secret(
        &self,
        name: &str,
        value: &str,
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        self.put::<Secret>(name, &SecretValue { value: value.to_owned() }, expected).await
    }

    /// Sets a secret that only the matching workflows may use. An empty list means all workflows.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_limited_secret(
        &self,
        name: &str,
        value: &str,
        workflows: &[WorkflowPattern],
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        let value = SecretValue { value: value.to_owned() };
        let scope = SecretScope { workflows: Some(workflows.to_vec()) };
        let request = Request::write(Method::PUT, path::<Secret>(name)).fields(&value, &scope);
        self.view(expecting(request, expected)).await
    }

    /// Makes a secret read its value from a source. `None` keeps its limit to some workflows.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_secret_source(
        &self,
        name: &str,
        source: &quorate_model::SecretSource,
        workflows: Option<&[WorkflowPattern]>,
    ) -> Result<Put, Error> {
        let reference = SecretReference { from: source.to_string() };
        let scope = SecretScope { workflows: workflows.map(<[_]>::to_vec) };
        let request = Request::write(Method::PUT, format!("{}/source", path::<Secret>(name)));
        self.view(request.fields(&reference, &scope)).await
    }

    /// Checks that the responding node can read a secret.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn test_secret(&self, name: &str) -> Result<SecretTested, Error> {
        self.view(Request::write(Method::POST, format!("{}/test", path::<Secret>(name)))).await
    }

    /// Re-encrypts all secrets with the responding node's newest key.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn rotate_secret_key(&self) -> Result<SecretKeyView, Error> {
        self.view(Request::write(Method::POST, "/v1/cluster/secret-key")).await
    }

    /// Like [`rotate_secret_key`](Self::rotate_secret_key), even if a member does not report its keys.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn force_secret_key_rotation(&self) -> Result<SecretKeyView, Error> {
        let request = Request::write(Method::POST, "/v1/cluster/secret-key");
        self.view(request.query_if("force", Some("true"))).await
    }

    async fn put<T: Content>(
        &self,
        name: &str,
        body: &(impl Serialize + Sync),
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        let request = Request::write(Method::PUT, path::<T>(name)).fields(body, &Empty {});
        self.view(expecting(request, expected)).await
    }

    /// Deletes a setting. `force` deletes a variable, an environment or a secret that is in use.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn delete_setting<T: Content>(&self, name: &str, force: bool) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, path::<T>(name));
        let request = request.query_if("force", force.then_some("true"));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }
}

fn path<T: Content>(name: &str) -> String {
    format!("/v1/{}/{}", T::PATH, segment(name))
}
