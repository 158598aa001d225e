//! Channels.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::AlertKind;
use quorate_wire::view::{ChannelTested, ChannelView, Put};
use reqwest::Method;
use serde_json::json;

use crate::Client;
use crate::ask::{Ask, segment};
use crate::error::Error;

impl Client {
    /// Every channel, by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn channels(&self) -> Result<Vec<ChannelView>, Error> {
        self.all(self.read("/v1/channels")).await
    }

    /// A channel.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn channel(&self, name: &str) -> Result<ChannelView, Error> {
        self.view(self.read(format!("/v1/channels/{}", segment(name)))).await
    }

    /// Makes a channel, or another of it. Without `when` it is told of all trouble; without
    /// `every`, at most once a minute.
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

    /// Has a node tell something on a channel.
    ///
    /// # Errors
    ///
    /// See [`Error`]; also if the channel does not take it.
    pub async fn test_channel(&self, name: &str) -> Result<ChannelTested, Error> {
        let path = format!("/v1/channels/{}/test", segment(name));
        self.view(Ask::write(Method::POST, path)).await
    }
}
