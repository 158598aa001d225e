//! Verifies that each scheduled time is decided exactly once, across leader changes.

use std::collections::BTreeMap;

use quorate_model::command::{AdvanceSchedule, TickDecision};
use quorate_model::{Command, Next, ScheduleId, State, UnixMs};

/// Tracks the scheduled times that the replay has seen decided.
#[derive(Debug, Default)]
pub(super) struct ScheduledTimes {
    /// The last decided time of each schedule.
    decided: BTreeMap<ScheduleId, UnixMs>,
    /// The next expected time of each schedule that the current entry advances.
    next: BTreeMap<ScheduleId, UnixMs>,
}

impl ScheduledTimes {
    /// Records the next scheduled times. Call before applying the entry that decides them.
    pub(super) fn expect(&mut self, state: &State, commands: &[Command]) {
        self.next.clear();
        for command in commands {
            if let Command::AdvanceSchedule(advance) = command
                && let Some(schedule) = state.schedule(&advance.schedule)
            {
                if let Next::At(next) = schedule.next {
                    self.next.insert(advance.schedule.clone(), next.at);
                }
                // A new schedule that starts in the past may have the name of a deleted one.
                if *schedule.generation != 0 && schedule.ticks.is_empty() {
                    self.decided.remove(&advance.schedule);
                }
            }
        }
    }

    /// Records an accepted decision. Returns the number of scheduled times it covers and the
    /// violation, if any.
    pub(super) fn decide(&mut self, advance: &AdvanceSchedule) -> (u64, Option<String>) {
        let schedule = &advance.schedule;
        let expected = self.next.remove(schedule);
        if let Some(next) = advance.next {
            self.next.insert(schedule.clone(), next.at);
        }
        let (first, last, count) = match &advance.turn {
            TickDecision::Wait => return (0, None),
            TickDecision::Fire { at, .. } => (*at, *at, 1),
            TickDecision::Pass { first, last, count, .. } => (*first, *last, *count),
        };
        let before = self.decided.insert(schedule.clone(), last);
        let twice = before.filter(|&before| before >= first).map(|before| {
            format!(
                "schedule {schedule} was decided at {first}, but was already decided up to {before}"
            )
        });
        let gap = || {
            let missed = expected.filter(|&expected| expected < first)?;
            Some(format!(
                "schedule {schedule} was decided at {first}, but has no decision for {missed}"
            ))
        };
        (count, twice.or_else(gap))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{DurationMs, Json, SkipReason, Upcoming};

    use super::*;

    fn advance(schedule: &str, turn: TickDecision) -> AdvanceSchedule {
        let (after, late) = (UnixMs(0), DurationMs(0));
        let schedule = schedule.parse().expect("valid name");
        AdvanceSchedule { schedule, version: 1, after, late, turn, next: None }
    }

    fn fire(at: u64) -> TickDecision {
        TickDecision::Fire {
            at: UnixMs(at),
            since: UnixMs(0),
            given: Json::new(&serde_json::Value::Null).into(),
        }
    }

    #[test]
    fn detects_scheduled_time_decided_twice() {
        let mut instants = ScheduledTimes::default();
        let passed = TickDecision::Pass {
            first: UnixMs(20),
            last: UnixMs(40),
            count: 3,
            why: SkipReason::Missed,
        };
        for (turn, count) in
            [(fire(10), 1), (TickDecision::Wait, 0), (passed.clone(), 3), (fire(50), 1)]
        {
            assert_eq!(instants.decide(&advance("a", turn)), (count, None));
        }
        assert_eq!(instants.decide(&advance("b", fire(10))), (1, None));
        for turn in [fire(50), fire(30), passed] {
            assert!(instants.decide(&advance("a", turn)).1.is_some());
        }
    }
    #[test]
    fn detects_scheduled_time_without_decision() {
        let mut instants = ScheduledTimes::default();
        let then = |turn, next| {
            let next = Some(Upcoming { at: UnixMs(next), due: UnixMs(next) });
            AdvanceSchedule { next, ..advance("a", turn) }
        };
        assert_eq!(instants.decide(&then(fire(10), 20)).1, None);
        assert_eq!(instants.decide(&then(fire(20), 30)).1, None);
        let fault = instants.decide(&then(fire(40), 50)).1.expect("30 was never decided");
        assert!(fault.ends_with("has no decision for 30"), "{fault}");
    }
}
