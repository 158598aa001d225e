//! Retry policies and backoff.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{TaskDefinition, WorkKind};
use crate::format::{Feature, FormatVersion};
use crate::types::id::{DurationMs, TaskId};
use crate::types::task::{Outcome, TaskEnd};

/// A shell adds this to the number of the signal that killed a program.
const SIGNAL_BASE: i32 = 128;

/// The exit codes that stand for the standard signals.
const SIGNAL_CODES: std::ops::RangeInclusive<i32> = SIGNAL_BASE + 1..=SIGNAL_BASE + 31;

/// The retry policy for attempts that fail or time out.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Retry {
    /// The number of retries after the first attempt.
    pub limit: u32,
    /// The delay before the first retry.
    pub delay: DurationMs,
    /// The factor applied to the delay after each retry, in thousandths.
    pub backoff_permille: u32,
    /// The maximum delay.
    pub max_delay: DurationMs,
    /// The maximum fraction by which the delay varies in either direction, in thousandths; at most
    /// 1,000. Keeps tasks that failed together from retrying together.
    pub jitter_permille: u32,
    /// The failures to retry. If empty, all failures are retried.
    pub on: Vec<RetryCause>,
}

/// A kind of failure that can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetryCause {
    /// The process exited with this code.
    ExitCode(i32),
    /// The process exited with any non-zero code.
    Exit,
    /// The process was killed by a signal.
    Signal,
    /// The attempt timed out.
    Timeout,
    /// The worker was lost. The compiler turns this into [`OnLost::Retry`](super::OnLost::Retry).
    WorkerLost,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            limit: 0,
            delay: DurationMs(1_000),
            backoff_permille: 1_000,
            max_delay: DurationMs(3_600_000),
            jitter_permille: 0,
            on: Vec::new(),
        }
    }
}

/// The exit code of an `http` task that fails after the server has accepted its request.
pub const ACCEPTED_EXIT: u8 = 76;

impl TaskDefinition {
    /// Whether a failed attempt has had its effect, so that no retry may follow.
    pub(crate) fn is_spent_by(&self, outcome: Option<&Outcome>, version: FormatVersion) -> bool {
        let is_accepted = outcome == Some(&Outcome::Exited { code: ACCEPTED_EXIT.into() })
            && WorkKind::Http.is(self.action.kind());
        // A retry of an unfinished script would repeat its work, and lose the same jobs again.
        version.has(Feature::Completion) && (is_accepted || outcome == Some(&Outcome::unfinished()))
    }

    /// Whether `retry` applies to this failure.
    pub(crate) fn retries(
        &self,
        end: TaskEnd,
        outcome: Option<&Outcome>,
        version: FormatVersion,
    ) -> bool {
        self.retry.covers(end, outcome, version) && !self.is_spent_by(outcome, version)
    }
}

impl Retry {
    /// Whether the policy allows a repeat of an attempt whose outcome is unknown.
    #[must_use]
    pub fn covers_loss(&self) -> bool {
        self.limit > 0 && (self.on.is_empty() || self.on.contains(&RetryCause::WorkerLost))
    }

    /// Returns the delay after failure number `failures`, counted from 1.
    #[must_use]
    pub fn delay_after(&self, failures: u32) -> DurationMs {
        let mut delay = self.delay.0.min(self.max_delay.0);
        for _ in 1..failures {
            let next = u128::from(delay) * u128::from(self.backoff_permille) / 1_000;
            let next = u64::try_from(next).unwrap_or(u64::MAX).min(self.max_delay.0);
            if next == delay {
                break;
            }
            delay = next;
        }
        DurationMs(delay)
    }

    /// Returns the task's delay after failure number `failures`, including jitter.
    ///
    /// The jitter is a hash of the task and the failure count instead of a random number, so that
    /// every node computes the same delay.
    pub(crate) fn wait(&self, task: TaskId, failures: u32) -> DurationMs {
        let delay = u128::from(self.delay_after(failures).0);
        let mut seed = task.run.0.as_bytes().to_vec();
        seed.extend_from_slice(&task.index.to_le_bytes());
        seed.extend_from_slice(&failures.to_le_bytes());
        let spread = delay * u128::from(self.jitter_permille.min(1_000)) / 1_000;
        let shift = spread * u128::from(xxh3_64(&seed) % 2_001) / 1_000;
        DurationMs(u64::try_from(delay - spread + shift).unwrap_or(u64::MAX))
    }

    /// Whether the policy retries this failure.
    ///
    /// A shell exits with 128 plus the signal that killed a program, unless it has replaced itself
    /// with that program. From format 4, a cause matches both forms.
    fn covers(&self, end: TaskEnd, outcome: Option<&Outcome>, version: FormatVersion) -> bool {
        let is_timeout = end == TaskEnd::TimedOut;
        let has_both_forms = version.has(Feature::SignalExitCodes);
        let applies = |cause: &RetryCause| match (cause, outcome) {
            (RetryCause::Timeout, _) => is_timeout,
            _ if is_timeout => false,
            (RetryCause::ExitCode(wanted), Some(Outcome::Exited { code })) => wanted == code,
            (RetryCause::ExitCode(wanted), Some(Outcome::Signalled { signal })) => {
                has_both_forms && wanted.checked_sub(SIGNAL_BASE) == Some(*signal)
            }
            (RetryCause::Signal, Some(Outcome::Exited { code })) => {
                has_both_forms && SIGNAL_CODES.contains(code)
            }
            (RetryCause::Exit, Some(Outcome::Exited { .. }))
            | (RetryCause::Signal, Some(Outcome::Signalled { .. })) => true,
            (
                RetryCause::ExitCode(_)
                | RetryCause::Exit
                | RetryCause::Signal
                | RetryCause::WorkerLost,
                _,
            ) => false,
        };
        self.on.is_empty() || self.on.iter().any(applies)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::types::id::RunId;

    fn retry(delay: u64, backoff_permille: u32, max_delay: u64) -> Retry {
        let (delay, max_delay) = (DurationMs(delay), DurationMs(max_delay));
        Retry { limit: 9, delay, backoff_permille, max_delay, ..Retry::default() }
    }

    fn delays(retry: &Retry) -> Vec<u64> {
        (1..=5).map(|failures| retry.delay_after(failures).0).collect()
    }

    #[test]
    fn delay_grows_by_the_backoff_up_to_the_maximum() {
        assert_eq!(delays(&retry(100, 2_000, 500)), [100, 200, 400, 500, 500]);
        assert_eq!(delays(&retry(100, 1_500, 10_000)), [100, 150, 225, 337, 505]);
        assert_eq!(delays(&retry(100, 1_000, 10_000)), [100; 5]);
        assert_eq!(delays(&retry(900, 2_000, 500)), [500; 5]);
    }

    #[test]
    fn delay_can_shrink_to_zero() {
        assert_eq!(delays(&retry(100, 500, 10_000)), [100, 50, 25, 12, 6]);
        assert_eq!(delays(&retry(100, 0, 10_000)), [100, 0, 0, 0, 0]);
        assert_eq!(delays(&retry(0, 2_000, 10_000)), [0; 5]);
    }

    #[test]
    fn delay_saturates_instead_of_overflowing() {
        assert_eq!(delays(&retry(u64::MAX, u32::MAX, u64::MAX)), [u64::MAX; 5]);
        assert_eq!(retry(1, 2_000, u64::MAX).delay_after(u32::MAX).0, u64::MAX);
        assert_eq!(retry(7, 2_000, u64::MAX).delay_after(0).0, 7);
    }

    #[test]
    fn jitter_stays_within_its_bounds_and_differs_from_task_to_task() {
        let retry = Retry { jitter_permille: 200, ..retry(1_000, 1_000, 10_000) };
        let waits: Vec<u64> = (0..200)
            .map(|index| retry.wait(TaskId { run: RunId(Uuid::from_u128(7)), index }, 1).0)
            .collect();
        assert!(waits.iter().all(|wait| (800..=1_200).contains(wait)), "{waits:?}");
        let (shorter, longer) = (waits.iter().min().unwrap(), waits.iter().max().unwrap());
        assert!(*shorter < 850 && *longer > 1_150, "{shorter} to {longer}");
        let task = TaskId { run: RunId(Uuid::from_u128(7)), index: 3 };
        // The value is pinned, because nodes of all releases must agree on it.
        assert_eq!(retry.wait(task, 1), DurationMs(1157));
        assert_ne!(retry.wait(task, 1), retry.wait(task, 2));
    }

    #[test]
    fn only_listed_failures_are_retried() {
        let exited = |code| Outcome::Exited { code };
        let covers = |on: &[RetryCause], end, outcome: &Outcome| {
            Retry { on: on.to_vec(), ..Retry::default() }.covers(
                end,
                Some(outcome),
                FormatVersion::V4,
            )
        };
        let failed = TaskEnd::Failed;
        assert!(covers(&[], failed, &exited(1)));
        assert!(covers(&[RetryCause::ExitCode(75)], failed, &exited(75)));
        assert!(!covers(&[RetryCause::ExitCode(75)], failed, &exited(1)));
        assert!(covers(&[RetryCause::Exit], failed, &exited(1)));
        assert!(covers(&[RetryCause::Signal], failed, &Outcome::Signalled { signal: 9 }));
        assert!(!covers(&[RetryCause::Exit], failed, &Outcome::Signalled { signal: 9 }));
        // A process that is killed at its timeout may still exit with its own code.
        assert!(covers(&[RetryCause::ExitCode(137)], failed, &Outcome::Signalled { signal: 9 }));
        assert!(!covers(&[RetryCause::ExitCode(137)], failed, &Outcome::Signalled { signal: 15 }));
        assert!(covers(&[RetryCause::Signal], failed, &exited(137)));
        assert!(!covers(&[RetryCause::Signal], failed, &exited(255)));
        assert!(covers(&[RetryCause::Timeout], TaskEnd::TimedOut, &exited(75)));
        assert!(!covers(&[RetryCause::ExitCode(75)], TaskEnd::TimedOut, &exited(75)));
        assert!(!covers(&[RetryCause::WorkerLost], failed, &exited(1)));
    }
}
