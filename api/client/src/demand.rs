//! The demand for ephemeral workers.

use quorate_wire::view::DemandView;

use crate::request::Request;
use crate::{Client, Error};

/// Describes one ephemeral worker. The server has a default for each field that is not set.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WorkerDescription {
    /// The worker's group.
    pub group: Option<String>,
    /// Its labels, each written as `NAME=VALUE`.
    pub labels: Vec<String>,
    /// Its slots.
    pub slots: Option<u32>,
    /// Its CPU, such as `4` or `500m`.
    pub cpu: Option<String>,
    /// Its memory, such as `8Gi`.
    pub memory: Option<String>,
    /// The kinds of remote jobs that it can run, or `none`.
    pub kinds: Vec<String>,
    /// Its remote slots.
    pub remote_slots: Option<u32>,
    /// The namespaces for which its credential reserves it.
    pub namespaces: Vec<String>,
    /// The most such workers to ask for.
    pub max: Option<u32>,
}

impl Client {
    /// Counts the ephemeral workers of one description that the cluster can use.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn demand(&self, worker: &WorkerDescription) -> Result<DemandView, Error> {
        let mut request = Request::get("/v1/demand")
            .query_if("group", worker.group.as_ref())
            .query_if("slots", worker.slots)
            .query_if("cpu", worker.cpu.as_ref())
            .query_if("memory", worker.memory.as_ref())
            .query_if("remote_slots", worker.remote_slots)
            .query_if("max", worker.max);
        let WorkerDescription { labels, kinds, namespaces, .. } = worker;
        for (name, values) in [("label", labels), ("kinds", kinds), ("namespaces", namespaces)] {
            request = values.iter().fold(request, |request, value| request.query(name, value));
        }
        self.view(request).await
    }
}
