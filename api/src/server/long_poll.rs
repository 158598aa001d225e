//! Blocking queries: `?index=N&wait=30s` and `/wait`.

use std::time::Duration;

use quorate_model::LogIndex;
use quorate_wire::request::{WAIT_DEFAULT, WAIT_MAX};
use tokio::time::{Instant, timeout_at};

use super::context::AppState;
use super::error::ApiError;
use super::feed::Topic;
use super::request::{Query, RequestContext};

/// Parameters that every read takes.
pub(crate) const READ_PARAMETERS: [&str; 3] = ["stale", "index", "wait"];

impl RequestContext {
    /// Catches up with the leader, unless the query allows a stale read.
    pub(crate) async fn refresh(&self, query: Query<'_>) -> Result<(), ApiError> {
        if !query.flag("stale")? {
            self.app.backend.catch_up().await?;
        }
        Ok(())
    }

    /// Like `read`, for a list. Returns the index of the topic's last change.
    pub(crate) async fn refresh_list(
        &self,
        query: Query<'_>,
        topic: Topic,
    ) -> Result<LogIndex, ApiError> {
        let app = &self.app;
        self.read(query, topic, || Ok((app.feed.changed(topic), ()))).await.map(|(index, ())| index)
    }

    /// Catches up and reads a resource. With `?index=N`, blocks until the resource has changed
    /// after N or the wait time is over. `read` returns the resource and the index of its last
    /// change.
    pub(crate) async fn read<T>(
        &self,
        query: Query<'_>,
        topic: Topic,
        read: impl Fn() -> Result<(LogIndex, T), ApiError>,
    ) -> Result<(LogIndex, T), ApiError> {
        let after: Option<u64> = query.parsed("index")?;
        let wait = with_jitter(query.span("wait", WAIT_DEFAULT, WAIT_MAX)?);
        self.refresh(query).await?;
        match after {
            None => read(),
            Some(after) => {
                until(&self.app, topic, wait, read, |&(LogIndex(index), _)| index > after).await
            }
        }
    }
}

/// Shortens a wait by a random amount of up to 1/16, so that clients that started together (for
/// example after a restart) do not stay synchronized. It never lengthens the wait, because clients
/// may rely on the deadline.
fn with_jitter(wait: Duration) -> Duration {
    let mut chance = [0];
    // On failure there is no jitter, which is harmless.
    let _ = getrandom::fill(&mut chance);
    wait - wait / 16 * u32::from(chance[0]) / 256
}

/// Calls `read` after every change until `is_wanted` holds or the wait time is over.
pub(crate) async fn until<T>(
    app: &AppState,
    topic: Topic,
    wait: Duration,
    read: impl Fn() -> Result<T, ApiError>,
    is_wanted: impl Fn(&T) -> bool,
) -> Result<T, ApiError> {
    let deadline = Instant::now() + wait;
    // Subscribe before the first read, so that no change is missed.
    let mut changes = app.feed.watch(topic);
    let mut permit = None;
    loop {
        let value = read()?;
        if is_wanted(&value) || Instant::now() >= deadline {
            return Ok(value);
        }
        // While a reader holds a run, apply must copy all its tasks to change one.
        drop(value);
        if permit.is_none() {
            permit = Some(app.open_wait()?);
        }
        if let Ok(Err(_)) = timeout_at(deadline, changes.changed()).await {
            changes = app.feed.watch(topic);
        }
    }
}
