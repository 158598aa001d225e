//! Tells a page that what it shows may have changed; it asks for itself again then.
//!
//! So a page is drawn in one place, whoever it is for, and what happens a thousand times a
//! second costs a browser no more than what it can show.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::stream;
use quorate_wire::error::Code;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Console;
use super::dress::Drawn;
use super::visit::Visit;
use crate::server::context::Edge;
use crate::server::error::Failure;
use crate::server::feed::Topic;

/// How often a bell shows that it hangs; a page takes three times as much for a broken line.
const SIGN_EVERY: Duration = Duration::from_secs(5);

/// How often it looks who leads and who votes, which no event tells.
const LEADER_EVERY: Duration = Duration::from_millis(250);

/// Between two rings: a page is not drawn more often than the eye can follow.
const REST: Duration = Duration::from_millis(50);

/// `GET /bell?topic=run:ID`, also `runs`, `workflows`, `schedules`, `workers`, `settings`,
/// `quorum`, `cluster` and `all`: a line with a word on it for each change, an empty one now and
/// then.
pub(super) async fn ring(State(console): State<Console>, visit: Visit) -> Drawn {
    let topic = match visit.asked("topic").split_once(':') {
        Some(("run", id)) => {
            let id =
                id.parse().map_err(|_| Failure::new(Code::BadQuery, "topic: invalid run id"))?;
            Topic::Run(id)
        }
        _ => match visit.asked("topic") {
            "runs" => Topic::Runs,
            "workflows" => Topic::Workflows,
            "schedules" => Topic::Schedules,
            "workers" => Topic::Workers,
            // Who fills in a form wants to know whether it can be sent, and of little else.
            "settings" | "quorum" => Topic::Settings,
            _ => Topic::All,
        },
    };
    let edge = console.edge;
    let bell = Bell {
        changes: edge.feed.watch(topic),
        topic,
        // No event tells who falls silent.
        sign: if visit.asked("topic") == "cluster" { "changed\n" } else { "\n" },
        cluster: cluster(&edge),
        sign_at: Instant::now(),
        rests_until: Instant::now(),
        _permit: edge.open_stream()?,
        edge,
    };
    let body = Body::from_stream(stream::unfold(bell, Bell::next));
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response())
}

struct Bell {
    edge: Arc<Edge>,
    topic: Topic,
    /// Shows that it hangs.
    sign: &'static str,
    changes: watch::Receiver<()>,
    cluster: (Option<u64>, bool, usize),
    /// When to show that it hangs.
    sign_at: Instant,
    /// It does not ring before.
    rests_until: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Bell {
    async fn next(mut self) -> Option<(io::Result<Bytes>, Self)> {
        loop {
            if Instant::now() >= self.sign_at {
                self.sign_at = Instant::now() + SIGN_EVERY;
                return Some((Ok(Bytes::from_static(self.sign.as_bytes())), self));
            }
            let until = self.sign_at.min(Instant::now() + LEADER_EVERY);
            let has_changed = match timeout_at(until, self.changes.changed()).await {
                Ok(Ok(())) => true,
                Ok(Err(_)) => {
                    self.changes = self.edge.feed.watch(self.topic);
                    false
                }
                Err(_) => false,
            };
            let cluster = cluster(&self.edge);
            if has_changed || cluster != self.cluster {
                self.cluster = cluster;
                sleep_until(self.rests_until).await;
                self.rests_until = Instant::now() + REST;
                self.changes.mark_unchanged();
                return Some((Ok(Bytes::from_static(b"changed\n")), self));
            }
        }
    }
}

/// Who leads, whether they can, and how many vote.
fn cluster(edge: &Edge) -> (Option<u64>, bool, usize) {
    let cluster = edge.backend.cluster();
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    (cluster.leader, cluster.quorate, voters)
}
