//! Blocking queries: `?index=N&wait=30s` and `/wait`.

use std::time::Duration;

use quorate_model::LogIndex;
use tokio::time::{Instant, timeout_at};

use crate::edge::{Edge, WAIT_DEFAULT, WAIT_MAX};
use crate::error::Failure;
use crate::feed::Topic;
use crate::request::{Call, Query};

/// Parameters that every read takes.
pub(crate) const READ: [&str; 3] = ["stale", "index", "wait"];

impl Call {
    /// Catches up with the leader, unless the query allows a stale read.
    pub(crate) async fn refresh(&self, query: Query<'_>) -> Result<(), Failure> {
        if !query.flag("stale")? {
            self.edge.backend.catch_up().await?;
        }
        Ok(())
    }

    /// Like `read`, for a list. Returns the index of the topic's last change.
    pub(crate) async fn refresh_list(
        &self,
        query: Query<'_>,
        topic: Topic,
    ) -> Result<LogIndex, Failure> {
        let edge = &self.edge;
        self.read(query, topic, || Ok((edge.feed.changed(topic), ())))
            .await
            .map(|(index, ())| index)
    }

    /// Catches up and reads a resource. With `?index=N`, blocks until the resource has changed
    /// after N or the wait time is over. `read` returns the resource and the index of its last
    /// change.
    pub(crate) async fn read<T>(
        &self,
        query: Query<'_>,
        topic: Topic,
        read: impl Fn() -> Result<(LogIndex, T), Failure>,
    ) -> Result<(LogIndex, T), Failure> {
        let after: Option<u64> = query.parsed("index")?;
        let wait = with_jitter(query.span("wait", WAIT_DEFAULT, WAIT_MAX)?);
        self.refresh(query).await?;
        match after {
            None => read(),
            Some(after) => {
                until(&self.edge, topic, wait, read, |&(LogIndex(index), _)| index > after).await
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
    edge: &Edge,
    topic: Topic,
    wait: Duration,
    read: impl Fn() -> Result<T, Failure>,
    is_wanted: impl Fn(&T) -> bool,
) -> Result<T, Failure> {
    let deadline = Instant::now() + wait;
    // Subscribe before the first read, so that no change is missed.
    let mut changes = edge.feed.watch(topic);
    let mut permit = None;
    loop {
        let value = read()?;
        if is_wanted(&value) || Instant::now() >= deadline {
            return Ok(value);
        }
        if permit.is_none() {
            permit = Some(edge.open_wait()?);
        }
        if let Ok(Err(_)) = timeout_at(deadline, changes.changed()).await {
            changes = edge.feed.watch(topic);
        }
    }
}
