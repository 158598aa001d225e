//! Notification channels.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::AlertKind;
use reqwest::Method;
use serde_json::json;

use super::ask::{Ask, segment};
use super::{Client, Error};
use crate::view::{ChannelTested, ChannelView, Put};

impl Client {
    /// Lists all channels, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn channels(&self) -> Result<Vec<ChannelView>, Error> {
        self.all(self.read("/v1/channels")).await
    }

    /// Gets a channel.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn channel(&self, name: &str) -> Result<ChannelView, Error> {
        self.view(self.read(format!("/v1/channels/{}", segment(name)))).await
    }

    /// Creates or replaces a channel. Without `when`, it receives all problem alerts. Without
    /// `every`, it is notified at most once a minute.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_channel(
        &self,
        name: &str,
        kind: &str,
        options: &BTreeMap<String, String>,
        when: Option<&BTreeSet<AlertKind>>,
        every: Option<&str>,
    ) -> Result<Put, Error> {
        let body = json!({"kind": kind, "options": options, "when": when, "every": every});
        let path = format!("/v1/channels/{}", segment(name));
        self.view(Ask::write(Method::PUT, path).json(&body)).await
    }

    /// Sends a test notification to a channel.
    ///
    /// # Errors
    ///
    /// See [`Error`]. A failed delivery is also an error.
    pub async fn test_channel(&self, name: &str) -> Result<ChannelTested, Error> {
        let path = format!("/v1/channels/{}/test", segment(name));
        self.view(Ask::write(Method::POST, path)).await
    }
}
