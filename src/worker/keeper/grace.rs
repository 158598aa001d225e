//! The time limits of a lasting keeper's tasks that have a `disconnect_grace` (R14).
//!
//! A grace counts from the worker's last renewal under any registration. The keeper stops each task
//! itself. Its kernel timer is set to the earliest limit, and fires only if the keeper is stalled.

use std::collections::BTreeMap;

use quorate_model::{DurationMs, WorkerId};
use quorate_runtime::protocol::lease::GRACE_OVERRUN;

use super::sandboxes::Sandboxes;
use super::wire::{Key, LeaseGrant};
use crate::lease::{RENEWAL_INTERVAL, WARNING_MAX};
use crate::sys::BootNs;

/// How long after its grace a task gets SIGTERM. The outage may have begun this long after the last
/// renewal.
const STOP_AFTER: DurationMs = RENEWAL_INTERVAL;

/// How long after its grace the keeper kills a task. It is well before the kernel timer, which
/// would also end the tasks with a longer grace.
const KILL_AFTER: DurationMs = DurationMs(4_500);

const _: () =
    assert!(KILL_AFTER.0 < GRACE_OVERRUN.0 && KILL_AFTER.0 - STOP_AFTER.0 < WARNING_MAX.0);

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Graces(BTreeMap<Key, Grace>);

#[derive(Debug)]
struct Grace {
    worker: WorkerId,
    span: DurationMs,
    ends_at: BootNs,
    is_stopping: bool,
}

fn end_of(span: DurationMs, term: &LeaseGrant) -> BootNs {
    term.deadline.before(term.span).after(span)
}

impl Graces {
    /// Adds a task that is about to start under `term`.
    pub(super) fn begin(&mut self, key: Key, span: DurationMs, term: &LeaseGrant) {
        let ends_at = end_of(span, term);
        self.0.insert(key, Grace { worker: term.worker, span, ends_at, is_stopping: false });
    }

    /// Restarts the graces after a renewal.
    pub(super) fn renew(&mut self, term: &LeaseGrant) {
        for grace in self.0.values_mut().filter(|grace| grace.worker == term.worker) {
            grace.ends_at = grace.ends_at.max(end_of(grace.span, term));
        }
    }

    /// Ends every grace early.
    pub(super) fn end(&mut self, now: BootNs) {
        self.0.values_mut().for_each(|grace| grace.ends_at = grace.ends_at.min(now));
    }

    /// Stops the tasks whose grace has passed, and drops those that can run no more code.
    pub(super) fn tick(&mut self, sandboxes: &mut Sandboxes, now: BootNs) {
        if self.0.is_empty() {
            return;
        }
        let alive = sandboxes.alive();
        self.0.retain(|key, _| alive.contains(key));
        for (&key, grace) in &mut self.0 {
            if !grace.is_stopping && grace.ends_at.after(STOP_AFTER) <= now {
                tracing::warn!(
                    grace_ms = grace.span.0,
                    "a disconnect grace has ended; stopping its task"
                );
                grace.is_stopping = true;
                sandboxes.expire(key, grace.ends_at.after(KILL_AFTER));
            }
        }
    }

    /// When [`tick`](Self::tick) has a task to stop.
    pub(super) fn due(&self) -> Option<BootNs> {
        let running = self.0.values().filter(|grace| !grace.is_stopping);
        running.map(|grace| grace.ends_at.after(STOP_AFTER)).min()
    }

    /// When the kernel must kill the keeper.
    pub(super) fn deadline(&self) -> Option<BootNs> {
        self.0.values().map(|grace| grace.ends_at.after(GRACE_OVERRUN)).min()
    }
}
