//! The queue and the pools.

use quorate_wire::page::Page;
use quorate_wire::view::{PoolAccepted, PoolView, QueuedView};
use reqwest::Method;
use serde_json::json;

use crate::Client;
use crate::ask::{Ask, segment};
use crate::error::Error;

impl Client {
    /// The tasks that wait for a worker, at most `limit`: those that come first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn queue(&self, limit: usize) -> Result<Page<QueuedView>, Error> {
        self.view(self.read("/v1/queue").query("limit", &limit)).await
    }

    /// The pools, by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pools(&self) -> Result<Vec<PoolView>, Error> {
        self.all(self.read("/v1/pools")).await
    }

    /// A pool, and the tasks that run on it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pool(&self, name: &str) -> Result<PoolView, Error> {
        self.view(self.read(path(name))).await
    }

    /// Makes a pool, or changes how many slots it has.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn set_pool(&self, name: &str, slots: u32) -> Result<PoolAccepted, Error> {
        self.view(Ask::write(Method::PUT, path(name)).json(&json!({ "slots": slots }))).await
    }

    /// Deletes a pool that nothing runs on.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `pool-in-use` if something does.
    pub async fn delete_pool(&self, name: &str) -> Result<(), Error> {
        self.line.bytes(Ask::write(Method::DELETE, path(name)), self.deadline).await.map(drop)
    }
}

fn path(name: &str) -> String {
    format!("/v1/pools/{}", segment(name))
}
