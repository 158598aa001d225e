//! Tracks the parts of a message across delivery attempts.
//!
//! A message can take several requests, or have several recipients. A retry covers only the parts
//! that are still missing. The record is in memory, so a new leader sends every part again.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::channel::Retry;

/// The longest `Retry-After` that is honoured. It equals the longest backoff.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Why a part of a message was not delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SendError {
    pub(super) reason: String,
    pub(super) retry: Retry,
    /// How long the receiver asked us to wait.
    pub(super) wait: Duration,
}

impl SendError {
    pub(super) fn new(reason: impl Into<String>, retry: Retry) -> Self {
        Self { reason: reason.into(), retry, wait: Duration::ZERO }
    }

    /// Creates an error that has nothing to do with the message, such as a network failure.
    pub(super) fn outage(reason: impl Into<String>) -> Self {
        Self::new(reason, Retry::Forever)
    }
}

/// The name of a part, and the result of sending it.
pub(super) type Part = (String, Result<(), SendError>);

/// The result of a delivery attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Every part was accepted.
    Delivered,
    /// Some parts need another attempt, not before `wait` has passed.
    Failed { reason: String, wait: Duration },
    /// Some parts can never be delivered. The others were accepted.
    Dropped { reason: String },
}

/// The delivery progress of one message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// The parts that were accepted or given up.
    finished: BTreeSet<String>,
    /// Why parts were given up.
    rejections: Vec<String>,
    /// The number of attempts in which the receiver refused a part. Outages do not count.
    refusals: u32,
    /// The errors of the current attempt that call for a retry.
    errors: Vec<SendError>,
}

impl Progress {
    pub(super) fn is_finished(&self, part: &str) -> bool {
        self.finished.contains(part)
    }

    /// Records the result of a part. Returns how often it is tried, if it needs another attempt.
    pub(super) fn record(&mut self, (part, result): Part) -> Option<Retry> {
        if let Err(error) = result {
            let retry = error.retry;
            if !matches!(retry, Retry::Tries(tries) if self.refusals + 1 >= tries) {
                self.errors.push(error);
                return Some(retry);
            }
            self.rejections.push(error.reason);
        }
        self.finished.insert(part);
        None
    }

    /// Ends the current attempt.
    pub(super) fn end_attempt(&mut self) -> Outcome {
        let errors = std::mem::take(&mut self.errors);
        self.refusals += u32::from(errors.iter().any(|error| error.retry != Retry::Forever));
        let wait = errors.iter().map(|error| error.wait).max().unwrap_or_default().min(WAIT_MAX);
        match (errors.into_iter().next(), &self.rejections[..]) {
            (Some(SendError { reason, .. }), _) => Outcome::Failed { reason, wait },
            (None, []) => Outcome::Delivered,
            (None, [one]) => Outcome::Dropped { reason: one.clone() },
            (None, [first, others @ ..]) => {
                Outcome::Dropped { reason: format!("{first} (and {} more errors)", others.len()) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_part_is_given_up_after_its_tries_and_outages_do_not_count() {
        let mut progress = Progress::default();
        let mut attempt = |retry| {
            let error = SendError { wait: Duration::MAX, ..SendError::new("no", retry) };
            progress.record(("a".to_owned(), Err(error)));
            progress.end_attempt()
        };
        let failed = Outcome::Failed { reason: "no".to_owned(), wait: WAIT_MAX };
        for _ in 0..1_000 {
            assert_eq!(attempt(Retry::Forever), failed);
        }
        assert_eq!(attempt(Retry::Tries(2)), failed);
        assert_eq!(attempt(Retry::Tries(2)), Outcome::Dropped { reason: "no".to_owned() });
    }
}
