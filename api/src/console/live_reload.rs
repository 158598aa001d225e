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
use quorate_wire::error::Code;
use quorate_wire::view::CallerView;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Console;
use super::context::PageContext;
use super::render::PageResult;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;

/// Heartbeat interval. A page treats three times this much silence as a lost connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// How often to poll the leader and the voters, whose changes produce no events.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum time between notifications. Faster updates would be unreadable.
const NOTIFY_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// `GET /bell?topic=run:ID`. The other topics are `runs`, `workflows`, `schedules`, `workers`,
/// `settings`, `quorum`, `cluster` and `all`. Streams the line `changed` for each change, and an
/// empty line as a heartbeat.
pub(crate) async fn subscribe(State(console): State<Console>, context: PageContext) -> PageResult {
    let topic = match context.param("topic").split_once(':') {
        Some(("run", id)) => {
            let id =
                id.parse().map_err(|_| ApiError::new(Code::BadQuery, "topic: invalid run id"))?;
            Topic::Run(id)
        }
        _ => match context.param("topic") {
            "runs" => Topic::Runs,
            "workflows" => Topic::Workflows,
            "schedules" => Topic::Schedules,
            "workers" => Topic::Workers,
            // Pages with forms need only quorum changes, so they use a quiet topic.
            "settings" | "quorum" => Topic::Settings,
            _ => Topic::All,
        },
    };
    let app = console.app;
    let bell = Subscription {
        changes: app.feed.watch(topic),
        topic,
        // No event reports an unresponsive member, so the cluster page reloads on every heartbeat.
        sign: if context.param("topic") == "cluster" { "changed\n" } else { "\n" },
        cluster: cluster(&app),
        sign_at: Instant::now(),
        rests_until: Instant::now(),
        _permit: app.open_stream()?,
        app,
        context,
    };
    let body = Body::from_stream(stream::unfold(bell, Subscription::next));
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response())
}

struct Subscription {
    app: Arc<AppState>,
    context: PageContext,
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

impl Subscription {
    async fn next(mut self) -> Option<(io::Result<Bytes>, Self)> {
        loop {
            if Instant::now() >= self.sign_at {
                // Ends the stream once the session or token has expired or was revoked.
                self.context.console.api.get::<CallerView>("/v1/auth/me", &[]).await.ok()?;
                self.sign_at = Instant::now() + HEARTBEAT_INTERVAL;
                return Some((Ok(Bytes::from_static(self.sign.as_bytes())), self));
            }
            let until = self.sign_at.min(Instant::now() + LEADER_POLL_INTERVAL);
            let has_changed = match timeout_at(until, self.changes.changed()).await {
                Ok(Ok(())) => true,
                Ok(Err(_)) => {
                    self.changes = self.app.feed.watch(self.topic);
                    false
                }
                Err(_) => false,
            };
            let cluster = cluster(&self.app);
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
fn cluster(app: &AppState) -> (Option<u64>, bool, usize) {
    let cluster = app.backend.cluster();
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    (cluster.leader, cluster.quorate, voters)
}
