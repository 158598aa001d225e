//! What goes on in every cluster whoever asks: a schedule that comes each second, and a pool with a
//! single slot.

use std::time::Duration;

use quorate_model::command::{PutWorkflow, SetPool};
use quorate_model::workflow::{Action, Definition, ScheduleDefinition, TaskDefinition, Timing};
use quorate_model::{Command, DurationMs, Name, Request, State};

/// The workflow with the schedule.
const METRONOME: &str = "metronome";

/// From one instant to the next.
const PERIOD: DurationMs = DurationMs(1_000);

/// The pool.
const POOL: &str = "narrow";

pub(super) fn pool() -> Name {
    POOL.parse().expect("this is a name")
}

pub(super) fn is_metronome(workflow: &Name) -> bool {
    workflow.as_str() == METRONOME
}

/// What of it is not there yet.
pub(super) fn missing(state: &State) -> Vec<Request> {
    let mut missing = Vec::new();
    if !state.workflows().keys().any(is_metronome) {
        let (name, definition) = (METRONOME.parse().expect("this is a name"), metronome());
        missing.push(Command::PutWorkflow(PutWorkflow { name, definition, expected: None }));
    }
    if !state.pools().contains_key(&pool()) {
        missing.push(Command::SetPool(SetPool { name: pool(), slots: 1, expected: None }));
    }
    missing.into_iter().map(Request::from).collect()
}

fn metronome() -> Definition {
    let main = "main".parse().expect("this is a name");
    let schedule = ScheduleDefinition::new(main, Timing::Every { period: PERIOD });
    let task = TaskDefinition::new("beat".parse().expect("this is a name"), Action::Noop);
    Definition { tasks: vec![task], schedules: vec![schedule], ..Definition::default() }
}

/// How many instants had come when the schedule began, if it has, and how many are decided since.
/// The first stays the same as long as each instant has come to one decision.
pub(super) fn instants(state: &State) -> Option<(u64, u64)> {
    let schedule = state.schedule(&METRONOME.parse().expect("this is a name"))?;
    let counts = schedule.counts;
    let decided = counts.fired + counts.skipped + counts.missed;
    Some(((schedule.cursor.0 / PERIOD.0).wrapping_sub(decided), decided))
}

/// Whether every instant is decided that has come by a time since the Unix epoch.
pub(super) fn is_up_to(state: &State, due: Duration) -> bool {
    let schedule = state.schedule(&METRONOME.parse().expect("this is a name"));
    schedule.is_none_or(|schedule| Duration::from_millis(schedule.cursor.after(PERIOD).0) > due)
}
