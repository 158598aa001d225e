//! Variables, environments, secrets and calendars.

use std::collections::BTreeMap;

use quorate_model::VersionTag;
use reqwest::Method;
use serde_json::{Value, json};

use super::ask::{Ask, segment};
use super::workflow::expecting;
use super::{Client, Error};
use crate::view::{
    Calendar, Content, Environment, Put, Secret, SecretKeyView, SettingView, Variable,
};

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
        self.put::<Variable>(name, &json!({ "value": value }), expected).await
    }

    /// Creates or replaces an environment. `expected` works as for variables.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_environment(
        &self,
        name: &str,
        env: &BTreeMap<String, String>,
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        self.put::<Environment>(name, &json!({ "env": env }), expected).await
    }

    /// Creates or replaces a calendar.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_calendar(&self, name: &str, calendar: &Calendar) -> Result<Put, Error> {
        self.put::<Calendar>(name, &json!(calendar), None).await
    }

    /// Sets a secret. `expected` works as for variables.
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
        self.put::<Secret>(name, &json!({ "value": value }), expected).await
    }

    /// Re-encrypts all secrets with the responding node's newest key.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn rotate_secret_key(&self) -> Result<SecretKeyView, Error> {
        self.view(Ask::write(Method::POST, "/v1/cluster/secret-key")).await
    }

    async fn put<T: Content>(
        &self,
        name: &str,
        body: &Value,
        expected: Option<VersionTag>,
    ) -> Result<Put, Error> {
        let request = Ask::write(Method::PUT, path::<T>(name)).json(body);
        self.view(expecting(request, expected)).await
    }

    /// Deletes a setting.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn delete_setting<T: Content>(&self, name: &str) -> Result<(), Error> {
        let request = Ask::write(Method::DELETE, path::<T>(name));
        self.line.bytes(request, self.deadline).await.map(drop)
    }
}

fn path<T: Content>(name: &str) -> String {
    format!("/v1/{}/{}", T::PATH, segment(name))
}
