//! Requests to the file services of nodes, and to workers through the leader.

use std::time::Duration;

use quorate_api::backend::{Chunk, Read, ReadError};
use quorate_model::WorkerId;
use quorate_raft::codec::FrameError;
use quorate_runtime::output::replicas::{self, FileConnection, FileRequest, Peer};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{Copies, lock};

/// Extra time allowed for a read through the leader, on top of the read's own wait.
const READ_MARGIN: Duration = Duration::from_secs(7);

/// The most idle connections.
const IDLE_MAX: usize = 32;

/// How long a connection is reused. A new one proves the current cluster key again.
const REUSE_FOR: Duration = Duration::from_secs(60);

/// Idle connections, with their addresses and opening times.
#[derive(Default)]
pub(super) struct Pool(Vec<(String, Instant, FileConnection)>);

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pool({})", self.0.len())
    }
}

impl Pool {
    fn take(&mut self, address: &str) -> Option<(String, Instant, FileConnection)> {
        self.0.retain(|(_, opened, _)| opened.elapsed() < REUSE_FOR);
        self.0.iter().rposition(|(to, ..)| to == address).map(|at| self.0.remove(at))
    }

    fn put(&mut self, idle: (String, Instant, FileConnection)) {
        self.0.push(idle);
        if self.0.len() > IDLE_MAX {
            self.0.remove(0);
        }
    }
}

impl Copies {
    /// Lists all members, including this node.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        let members = self.node.status().members.into_iter();
        members.map(|member| Peer { node: member.id, address: member.address }).collect()
    }

    /// Sends a request that is safe to repeat. Cancel-safe.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        address: &str,
        request: &FileRequest,
        timeout: Duration,
    ) -> Result<T, FrameError> {
        let mut idle = lock(&self.connections).take(address);
        loop {
            let is_reused = idle.is_some();
            let (address, opened, mut connection) = match idle.take() {
                Some(idle) => idle,
                None => {
                    let connect = Box::pin(replicas::connect(address, self.node.endpoint()));
                    (address.to_owned(), Instant::now(), connect.await?)
                }
            };
            match replicas::ask(&mut connection, request, timeout).await {
                Ok(response) => {
                    lock(&self.connections).put((address, opened, connection));
                    return Ok(response);
                }
                // The node may have restarted since the last request.
                Err(error) if is_reused && !matches!(error, FrameError::Late(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads from a worker through the leader, which holds the worker sessions.
    pub(crate) async fn ask_worker(
        &self,
        worker: WorkerId,
        read: Read,
    ) -> Result<Chunk, ReadError> {
        let leadership = self.node.leadership().borrow().clone();
        if leadership.leads {
            return self.sessions.read(worker, read).await;
        }
        let Some((_, leader)) = leadership.leader else {
            return Err(ReadError::Unavailable("no leader is known; try again".to_owned()));
        };
        let timeout = Duration::from_millis(read.wait.0) + READ_MARGIN;
        let answer = self.ask(&leader, &FileRequest::Original { worker, read }, timeout).await;
        let reason = |error| format!("the leader did not respond: {error}");
        answer.unwrap_or_else(|error| Err(ReadError::Unavailable(reason(error))))
    }
}
