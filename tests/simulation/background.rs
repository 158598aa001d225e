//! The background workload of every simulated cluster: a schedule that fires each second, and a
//! pool with a single slot.

use std::time::Duration;

use quorate_model::command::{PutWorkflow, SetPool};
use quorate_model::workflow::{Action, Definition, ScheduleDefinition, TaskDefinition, Timing};
use quorate_model::{Command, DurationMs, Name, Request, State};

/// The workflow with the schedule.
const METRONOME: &str = "metronome";

/// The schedule's interval.
const PERIOD: DurationMs = DurationMs(1_000);

/// The pool's name.
const POOL: &str = "narrow";

pub(super) fn pool() -> Name {
    POOL.parse().expect("the name is valid")
}

pub(super) fn is_metronome(workflow: &Name) -> bool {
    workflow.as_str() == METRONOME
}

/// Returns the requests that create the workflow and the pool, if they are missing.
pub(super) fn missing(state: &State) -> Vec<Request> {
    let mut missing = Vec::new();
    if !state.workflows().keys().any(is_metronome) {
        let (name, definition) = (METRONOME.parse().expect("the name is valid"), metronome());
        missing.push(Command::PutWorkflow(PutWorkflow {
            name,
            definition,
            expected: None,
            commit: Default::default(),
        }));
    }
    if !state.pools().contains_key(&pool()) {
        missing.push(Command::SetPool(SetPool { name: pool(), slots: 1, expected: None }));
    }
    missing.into_iter().map(Request::from).collect()
}

fn metronome() -> Definition {
    let main = "main".parse().expect("the name is valid");
    let schedule = ScheduleDefinition::new(main, Timing::Every { period: PERIOD });
    let task = TaskDefinition::new("beat".parse().expect("the name is valid"), Action::Noop);
    Definition { tasks: vec![task], schedules: vec![schedule], ..Definition::default() }
}

/// Returns the schedule's starting position, in periods, and the number of scheduled times decided
/// since. The first value is constant as long as each scheduled time is decided exactly once.
pub(super) fn instants(state: &State) -> Option<(u64, u64)> {
    let schedule = state.schedule(&METRONOME.parse().expect("the name is valid"))?;
    let counts = schedule.counts;
    let decided = counts.fired + counts.skipped + counts.missed;
    Some(((schedule.cursor.0 / PERIOD.0).wrapping_sub(decided), decided))
}

/// Returns whether all scheduled times up to `due`, measured from the Unix epoch, are decided.
pub(super) fn is_up_to(state: &State, due: Duration) -> bool {
    let schedule = state.schedule(&METRONOME.parse().expect("the name is valid"));
    schedule.is_none_or(|schedule| Duration::from_millis(schedule.cursor.after(PERIOD).0) > due)
}
