//! The cluster, its members and its workers.

use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use quorate_model::WorkerId;
use quorate_wire::page::Page;
use quorate_wire::request::{
    Actor, AddMemberRequest, Attribution, Empty, TransferLeadershipRequest,
};
use quorate_wire::view::{
    ClusterView, CopiesView, EntryView, JoinedView, MemberView, VersionView, WorkerAccepted,
    WorkerView,
};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::Request;

/// Extra time allowed for a membership change, because a joining node must catch up first.
const MEMBERSHIP_PATIENCE: Duration = Duration::from_secs(20);

impl Client {
    /// Gets the count of logs and artifacts that have too few copies. If it is older than
    /// `max_age`, the leader starts a new count.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn copies(&self, max_age: Option<Duration>) -> Result<CopiesView, Error> {
        let max_age = max_age.map(|age| format!("{}ms", age.as_millis()));
        self.view(Request::get("/v1/cluster/copies").query_if("max_age", max_age)).await
    }

    /// Lists the workers, sorted by ID.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn workers(&self) -> Result<Vec<WorkerView>, Error> {
        self.all(self.read("/v1/workers")).await
    }

    /// Gets a worker.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn worker(&self, id: WorkerId) -> Result<WorkerView, Error> {
        self.view(self.read(format!("/v1/workers/{}", id.0))).await
    }

    /// Drains a worker: it gets no new tasks, and its running tasks continue.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn drain(
        &self,
        id: WorkerId,
        by: &str,
        reason: &str,
    ) -> Result<WorkerAccepted, Error> {
        let request = Request::write(Method::POST, format!("/v1/workers/{}/drain", id.0));
        self.view(request.json(&Attribution { by: by.to_owned(), reason: reason.to_owned() })).await
    }

    /// Makes a drained worker eligible for tasks again.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn make_eligible(&self, id: WorkerId, by: &str) -> Result<WorkerAccepted, Error> {
        let request = Request::write(Method::POST, format!("/v1/workers/{}/eligible", id.0));
        self.view(request.json(&Actor { by: by.to_owned() })).await
    }

    /// Removes the record of a worker that is gone.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the worker is not gone.
    pub async fn forget(&self, id: WorkerId) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, format!("/v1/workers/{}", id.0));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Gets the cluster status from the first node that responds. Does not wait for a leader.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn cluster(&self) -> Result<ClusterView, Error> {
        self.view(Request::get("/v1/cluster")).await
    }

    /// Gets the cluster status with the state hash. Hashing blocks the node briefly.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn cluster_hash(&self) -> Result<ClusterView, Error> {
        self.view(Request::get("/v1/cluster").query("hash", &true)).await
    }

    /// Lists the members, sorted by ID.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn members(&self) -> Result<Vec<MemberView>, Error> {
        let page: Page<MemberView> = self.view(Request::get("/v1/cluster/members")).await?;
        Ok(page.items)
    }

    /// Adds the node at `address` to the cluster.
    ///
    /// # Errors
    ///
    /// See [`Error`]. After [`Error::Unknown`], check the member list before retrying.
    pub async fn add_member(&self, address: &str, voter: bool) -> Result<JoinedView, Error> {
        let request = Request::write(Method::POST, "/v1/cluster/members")
            .once()
            .long_poll(MEMBERSHIP_PATIENCE);
        self.view(
            request.json(&AddMemberRequest { address: address.to_owned(), voter: Some(voter) }),
        )
        .await
    }

    /// Promotes a learner to a voter once it has caught up.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn promote_member(&self, id: u64) -> Result<(), Error> {
        let request = Request::write(Method::POST, format!("/v1/cluster/members/{id}/promote"))
            .long_poll(MEMBERSHIP_PATIENCE);
        self.endpoints.bytes(request.json(&Empty {}), self.deadline).await.map(drop)
    }

    /// Continues without the history records that no node has.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn accept_history_loss(&self) -> Result<(), Error> {
        let request =
            Request::write(Method::POST, "/v1/cluster/accept-loss").long_poll(MEMBERSHIP_PATIENCE);
        self.endpoints.bytes(request.json(&Empty {}), self.deadline).await.map(drop)
    }

    /// Sets the log's time back to the voters' clocks, if it is ahead of them. That needs `force`
    /// unless the log's time jumped in the last day.
    ///
    /// # Errors
    ///
    /// See [`Error`]: `conflict` if the clocks disagree, or may be behind.
    pub async fn reset_clock(&self, force: bool) -> Result<(), Error> {
        let request = Request::write(Method::POST, "/v1/cluster/reset-clock")
            .query_if("force", force.then_some(true))
            .json(&Empty {});
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Removes a node permanently.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn remove_member(&self, id: u64) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, format!("/v1/cluster/members/{id}"))
            .once()
            .long_poll(MEMBERSHIP_PATIENCE);
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Transfers leadership to the voter `to`, or to any other voter if `None`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), Error> {
        let request = Request::write(Method::POST, "/v1/cluster/leader")
            .once()
            .long_poll(MEMBERSHIP_PATIENCE);
        self.endpoints
            .bytes(request.json(&TransferLeadershipRequest { to }), self.deadline)
            .await
            .map(drop)
    }

    /// Lists up to `limit` log entries, starting at `from`. Without `from`, lists the latest.
    ///
    /// # Errors
    ///
    /// `no-such-entry` if the node no longer has the entry; see [`Error`].
    pub async fn entries(&self, from: Option<u64>, limit: usize) -> Result<Page<EntryView>, Error> {
        self.view(Request::get("/v1/cluster/log").query_if("from", from).query("limit", &limit))
            .await
    }

    /// Streams a backup of the current state, or of the state after entry `at`. The stream ends
    /// with an error if the connection to the node is lost.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backup(
        &self,
        at: Option<u64>,
    ) -> Result<impl Stream<Item = Result<Bytes, Error>> + Send + use<>, Error> {
        self.endpoints
            .chunks(Request::get("/v1/cluster/snapshot").query_if("at", at), self.deadline)
            .await
    }

    /// Gets the version of the responding server.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn version(&self) -> Result<VersionView, Error> {
        self.view(Request::get("/v1/version")).await
    }

    /// Waits until a node is ready for requests.
    ///
    /// # Errors
    ///
    /// `not-ready` if no node is ready within the deadline; see [`Error`].
    pub async fn ready(&self) -> Result<(), Error> {
        self.endpoints.bytes(Request::get("/readyz"), self.deadline).await.map(drop)
    }

    /// Gets the metrics of the first node that responds, in the OpenMetrics text format.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn metrics(&self) -> Result<String, Error> {
        let bytes = self.endpoints.bytes(Request::get("/metrics"), self.deadline).await?;
        let unexpected =
            |error: std::string::FromUtf8Error| Error::Unexpected { reason: error.to_string() };
        String::from_utf8(bytes.into()).map_err(unexpected)
    }
}
