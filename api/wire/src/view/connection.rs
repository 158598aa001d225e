//! Named connections on the wire.

use std::collections::BTreeMap;

use quorate_model::{Endpoint, Name, SettingKind, SettingValue};
use serde::{Deserialize, Serialize};

use super::setting::{Content, SettingView};

/// The settings of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "ConnectionDefinition"))]
pub struct Connection {
    /// URL of the database or service. In a response it has no user and no password, and `***`
    /// replaces any other credential.
    pub url: String,
    /// User name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Name of the secret that holds the password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Files or folders of a JDBC driver. A relative path starts at the project files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jars: Vec<String>,
    /// Class of a JDBC driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// Settings that the URL cannot express, such as `known_hosts`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

impl From<&quorate_model::Connection> for Connection {
    fn from(stored: &quorate_model::Connection) -> Self {
        let Endpoint { url, user, driver, jars, options } = stored.endpoint.clone();
        Self {
            url,
            user,
            secret: stored.secret.as_ref().map(Name::to_string),
            jars,
            driver,
            options,
        }
    }
}

impl Content for Connection {
    const KIND: SettingKind = SettingKind::Connection;
    const PATH: &'static str = "connections";

    fn of(value: &SettingValue) -> Option<Self> {
        value.connection().map(Self::from)
    }
}

/// A connection and the workflows that use it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectionView {
    /// The connection.
    #[serde(flatten)]
    pub connection: SettingView<Connection>,
    /// Whether the connection stores credentials of its own.
    pub has_credentials: bool,
    /// The first 100 workflows whose latest version names the connection, of those that the caller
    /// may read. A name in a template does not count.
    pub used_by: Vec<Name>,
    /// Number of all workflows that name the connection.
    pub used_by_total: usize,
    /// Present only for a task that asks with `reveal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialsView>,
}

/// The decrypted parts of a connection.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CredentialsView {
    /// URL with the options that are otherwise shown as `***`.
    pub url: String,
    /// Password, token or private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Further settings as free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<String>,
}

impl std::fmt::Debug for CredentialsView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialsView").finish_non_exhaustive()
    }
}

impl ConnectionView {
    /// Says where the password is kept.
    #[must_use]
    pub fn password_source(&self) -> String {
        match &self.connection.content.secret {
            Some(secret) => format!("secret {secret}"),
            None if self.has_credentials => "stored".to_owned(),
            None => "none".to_owned(),
        }
    }

    /// Names up to `count_max` of the workflows, and counts the others.
    #[must_use]
    pub fn users(&self, count_max: usize) -> String {
        let names: Vec<&str> = self.used_by.iter().take(count_max).map(Name::as_str).collect();
        match (names.join(", "), self.used_by_total.saturating_sub(names.len())) {
            (shown, 0) => shown,
            (shown, 1) if shown.is_empty() => "1 workflow".to_owned(),
            (shown, more) if shown.is_empty() => format!("{more} workflows"),
            (shown, more) => format!("{shown} and {more} more"),
        }
    }
}
