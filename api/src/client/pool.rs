//! The queue and the pools.

use reqwest::Method;
use serde_json::json;

use super::ask::{Ask, segment};
use super::{Client, Error};
use crate::page::Page;
use crate::view::{PoolAccepted, PoolView, QueuedView};

impl Client {
    /// Lists the first `limit` queued tasks, in dispatch order.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn queue(&self, limit: usize) -> Result<Page<QueuedView>, Error> {
        self.view(self.read("/v1/queue").query("limit", &limit)).await
    }

    /// Lists the pools, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pools(&self) -> Result<Vec<PoolView>, Error> {
        self.all(self.read("/v1/pools")).await
    }

    /// Gets a pool and the tasks that hold its slots.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn pool(&self, name: &str) -> Result<PoolView, Error> {
        self.view(self.read(path(name))).await
    }

    /// Creates a pool or changes its number of slots.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn set_pool(&self, name: &str, slots: u32) -> Result<PoolAccepted, Error> {
        self.view(Ask::write(Method::PUT, path(name)).json(&json!({ "slots": slots }))).await
    }

    /// Deletes an idle pool.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `pool-in-use` if a task is running in the pool.
    pub async fn delete_pool(&self, name: &str) -> Result<(), Error> {
        self.line.bytes(Ask::write(Method::DELETE, path(name)), self.deadline).await.map(drop)
    }
}

fn path(name: &str) -> String {
    format!("/v1/pools/{}", segment(name))
}
