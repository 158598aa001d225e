//! The files that a trigger has refused: when they are tried again, and in which order.
//!
//! Nothing is stored. After a restart, the files have no run, so they are found and refused again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_model::{TriggerState, UnixMs};
use tokio::time::Instant;

use super::{AGE_MAX_UNKNOWN, Arrival};

/// Each refused file delays the next try by this long, which bounds the work for a large backlog.
const PAUSE_PER_FILE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Refused {
    /// The reported reason of each event. `None` once the event only waits for room.
    reasons: BTreeMap<String, Option<String>>,
    /// The time of the last try, and the workflow's version then.
    tried: Option<(Instant, u32)>,
    polled: Option<UnixMs>,
    /// The files that changed before this time may have been refused before this server looked.
    inherited: Option<UnixMs>,
}

impl Refused {
    /// Begins a poll, and forgets the files that are gone.
    pub(super) fn keep_only(&mut self, files: &[Arrival], known: &TriggerState, now: UnixMs) {
        // After a long gap, another server may have started runs of which no record is left.
        if self.polled.replace(now).is_none_or(|last| now.since(last) > AGE_MAX_UNKNOWN) {
            self.reasons.clear();
            self.inherited = known.refusal.as_ref().map(|_| now);
        }
        if !self.reasons.is_empty() {
            let present: BTreeSet<_> = files.iter().map(|it| &it.name).collect();
            self.reasons.retain(|name, _| present.contains(name));
        }
    }

    /// Returns the files to try now: the refused ones in the order of their arrival, and then the
    /// others. No file is tried without the refused ones, because it would overtake them.
    pub(super) fn turn(&mut self, mut ready: Vec<Arrival>, version: u32) -> Vec<Arrival> {
        let pause = PAUSE_PER_FILE.saturating_mul(ready.len().try_into().unwrap_or(u32::MAX));
        let is_paused = self.tried.is_some_and(|(at, old)| old == version && at.elapsed() < pause);
        let is_refused = |it: &Arrival| self.reasons.get(&it.name).is_some_and(Option::is_some);
        if is_paused && ready.iter().all(is_refused) {
            return Vec::new();
        }
        self.tried = Some((Instant::now(), version));
        ready.sort_by_key(|it| {
            let is_inherited = self.inherited.is_some_and(|end| it.changed < end);
            if is_inherited || self.contains(&it.name) { it.changed } else { UnixMs(u64::MAX) }
        });
        ready
    }

    pub(super) fn contains(&self, event: &str) -> bool {
        self.reasons.contains_key(event)
    }

    pub(super) fn has_reason(&self, event: &str, reason: &str) -> bool {
        self.reasons.get(event).is_some_and(|known| known.as_deref() == Some(reason))
    }

    pub(super) fn note(&mut self, event: String, reason: String) {
        self.reasons.insert(event, Some(reason));
    }

    pub(super) fn note_blocked(&mut self, event: &str) {
        if let Some(reason) = self.reasons.get_mut(event) {
            *reason = None;
        }
    }

    pub(super) fn remove(&mut self, event: &str) {
        self.reasons.remove(event);
    }
}
