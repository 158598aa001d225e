//! Live reload: notifies a page that its content may have changed, so that it fetches itself again.
//!
//! All rendering therefore stays on the server, and a thousand events per second cost a browser no
//! more than the updates it can display.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Console;
use super::dress::Drawn;
use super::visit::Visit;
use crate::edge::Edge;
use crate::error::{Code, Failure};
use crate::feed::Topic;

/// Heartbeat interval. A page treats three times this much silence as a lost connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// How often to poll the leader and the voters, whose changes produce no events.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum time between notifications. Faster updates would be unreadable.
const NOTIFY_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// `GET /bell?topic=run:ID`. The other topics are `runs`, `workflows`, `schedules`, `workers`,
/// `settings`, `quorum`, `cluster` and `all`. Streams the line `changed` for each change, and an
/// empty line as a heartbeat.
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
            // Pages with forms need only quorum changes, so they use a quiet topic.
            "settings" | "quorum" => Topic::Settings,
            _ => Topic::All,
        },
    };
    let edge = console.edge;
    let bell = Bell {
        changes: edge.feed.watch(topic),
        topic,
        // No event reports an unresponsive member, so the cluster page reloads on every heartbeat.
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
    /// The heartbeat line.
    sign: &'static str,
    changes: watch::Receiver<()>,
    cluster: (Option<u64>, bool, usize),
    /// When the next heartbeat is due.
    sign_at: Instant,
    /// The earliest time for the next notification.
    rests_until: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Bell {
    async fn next(mut self) -> Option<(io::Result<Bytes>, Self)> {
        loop {
            if Instant::now() >= self.sign_at {
                self.sign_at = Instant::now() + HEARTBEAT_INTERVAL;
                return Some((Ok(Bytes::from_static(self.sign.as_bytes())), self));
            }
            let until = self.sign_at.min(Instant::now() + LEADER_POLL_INTERVAL);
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
                self.rests_until = Instant::now() + NOTIFY_INTERVAL_MIN;
                self.changes.mark_unchanged();
                return Some((Ok(Bytes::from_static(b"changed\n")), self));
            }
        }
    }
}

/// Returns the leader, whether there is a quorum, and the number of voters.
fn cluster(edge: &Edge) -> (Option<u64>, bool, usize) {
    let cluster = edge.backend.cluster();
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    (cluster.leader, cluster.quorate, voters)
}
