//! Jumps of the log time: their effect on retention, and the reset that undoes one.

use quorate_model::command::{ResetClock, UpgradeCluster};
use quorate_model::{
    CLOCK_TICK, Command, DurationMs, Entry, FormatVersion, LogIndex, RETENTION_WAIT, Request,
    State, UnixMs,
};

use crate::random_commands::RandomCommands;
use crate::rng::Rng;

const START: UnixMs = UnixMs(1_000);
const YEAR: DurationMs = DurationMs(365 * 24 * 3_600_000);

fn apply(state: &mut State, at: UnixMs, requests: Vec<Request>) -> quorate_model::Applied {
    state.apply(LogIndex(state.applied().0 + 1), Entry { proposed_at: at, requests })
}

fn cluster() -> State {
    let mut state = State::default();
    let upgrade = UpgradeCluster { to: FormatVersion::V4, release_hold: false };
    apply(&mut state, START, vec![Command::UpgradeCluster(upgrade).into()]);
    state
}

/// Lets the cluster run idle for `span`.
fn idle(state: &mut State, span: DurationMs) {
    for _ in 0..span.0 / CLOCK_TICK.0 {
        apply(state, state.now().after(CLOCK_TICK), Vec::new());
    }
}

#[test]
fn an_idle_cluster_has_no_jumps() {
    let mut state = cluster();
    idle(&mut state, RETENTION_WAIT);
    let now = state.now().after(CLOCK_TICK);
    assert_eq!((state.retention_time(now), state.retention_waits_until()), (now, None));
}

#[test]
fn retention_counts_a_jump_after_the_cluster_has_run_for_a_day() {
    let (mut state, later) = (cluster(), START.after(YEAR));
    assert_eq!(state.retention_time(later), START, "no entry has the new time yet");
    apply(&mut state, later, Vec::new());
    assert_eq!(state.retention_time(later), START);

    // A second outage does not use up the wait.
    apply(&mut state, later.after(YEAR), Vec::new());
    let almost = DurationMs(RETENTION_WAIT.0 - CLOCK_TICK.0);
    idle(&mut state, almost);
    assert_eq!(state.retention_time(state.now()), START.after(almost));
    idle(&mut state, CLOCK_TICK);
    assert_eq!(state.retention_time(state.now()), state.now());
}

#[test]
fn a_reset_keeps_any_state_valid_and_leaves_no_work_in_the_future() {
    for seed in 0..100 {
        let (mut state, mut commands) = (cluster(), RandomCommands::new(Rng::new(seed)));
        let mut to = START;
        for step in 0..150 {
            let (at, requests) = commands.entry(&state);
            let error = if (50..100).contains(&step) { 100 * YEAR.0 } else { 0 };
            commands.remember(apply(&mut state, UnixMs(at + error), requests).effects);
            to = to.max(UnixMs(at));
            if step == 99 {
                apply(&mut state, to, vec![Command::ResetClock(ResetClock { to }).into()]);
                assert_eq!(state.now(), to);
                let schedules = state.workflows().values().flat_map(|it| it.schedules.values());
                let mut times = schedules.map(|schedule| schedule.cursor);
                assert!(times.all(|cursor| cursor <= to), "seed {seed}");
                assert!(state.runs().values().all(|run| run.created.at <= to), "seed {seed}");
            }
            if step >= 99 {
                assert_eq!(state.check(), Ok(()), "seed {seed}, step {step}");
            }
        }
    }
}
