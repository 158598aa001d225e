//! Tells when an ephemeral worker should leave by itself.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{ABSENCE_MAX, WorkerHandle};

/// The least time that an idle worker waits for a leader. It covers several elections.
const ABSENCE_MIN: Duration = Duration::from_secs(15);

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Why an ephemeral worker leaves by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unneeded {
    /// It has had nothing to do for its idle timeout.
    Idle,
    /// It runs no task, and no leader has answered for this long.
    NoCluster(Duration),
}

impl WorkerHandle {
    /// Waits until the worker is not needed. A worker that is not ephemeral always is.
    pub async fn unneeded(&self, idle_timeout: Option<Duration>) -> Unneeded {
        if !self.is_ephemeral {
            return std::future::pending().await;
        }
        let (mut answered_at, mut worked_at) = (Instant::now(), None);
        let mut started = self.probe.counters.started_total();
        loop {
            sleep(LOOK_EVERY).await;
            let (now, is_answered) = (Instant::now(), self.probe.lease_handle.is_answered());
            let total = self.probe.counters.started_total();
            let has_tasks =
                std::mem::replace(&mut started, total) != total || !self.starts.is_empty();
            let is_idle = !has_tasks && self.has_delivered_all();
            // The timer starts with the registration, however long that takes.
            if !is_idle || is_answered && worked_at.is_none() {
                worked_at = Some(now);
            }
            let timeout = idle_timeout.filter(|_| is_idle);
            if is_answered {
                answered_at = now;
                if worked_at.zip(timeout).is_some_and(|(at, timeout)| now - at >= timeout) {
                    return Unneeded::Idle;
                }
            }
            let absence = timeout.map_or(ABSENCE_MAX, |it| it.clamp(ABSENCE_MIN, ABSENCE_MAX));
            if self.probe.counters.running() == 0 && now - answered_at >= absence {
                return Unneeded::NoCluster(absence);
            }
        }
    }
}
