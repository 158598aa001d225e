//! The pause between the rounds of a polling task, which is longer on an idle node.

use std::time::Duration;

use quorate_model::LogIndex;
use tokio::sync::watch;

/// How many rounds without a new entry make a node idle.
const IDLE_ROUNDS: u32 = 50;

/// How many times longer an idle node pauses.
const IDLE_FACTOR: u32 = 10;

/// Paces one task.
#[derive(Debug)]
pub(super) struct Pace {
    interval: Duration,
    applied: watch::Receiver<LogIndex>,
    quiet_rounds: u32,
}

impl Pace {
    pub(super) fn new(interval: Duration, applied: watch::Receiver<LogIndex>) -> Self {
        Self { interval, applied, quiet_rounds: 0 }
    }

    /// Keeps the short pause, because the task is waiting for something other than an entry.
    pub(super) fn stay_alert(&mut self) {
        self.quiet_rounds = 0;
    }

    /// Waits for the next round. An applied entry ends a long pause at once.
    pub(super) async fn pause(&mut self) {
        if self.quiet_rounds < IDLE_ROUNDS {
            tokio::time::sleep(self.interval).await;
            if !self.applied.has_changed().unwrap_or(true) {
                self.quiet_rounds += 1;
                return;
            }
        } else {
            let pause = self.interval * IDLE_FACTOR;
            if tokio::time::timeout(pause, self.applied.changed()).await.is_err() {
                return;
            }
        }
        self.applied.mark_unchanged();
        self.quiet_rounds = 0;
    }
}
