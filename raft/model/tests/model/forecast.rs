//! Compares early assignments with those that the planner makes after the report.

use std::collections::BTreeSet;

use quorate_model::command::{AssignTask, ReportTask};
use quorate_model::plan::{self, Draft, Forecast};
use quorate_model::{Answer, Command, Entry, LogIndex, Request, State, WorkerId};

/// Returns the assignments that share the report's flush. The planner must have picked every one
/// that apply accepts, and with the same values.
pub(crate) fn checked(
    state: &State,
    connected: &BTreeSet<WorkerId>,
    report: &ReportTask,
) -> Vec<Command> {
    let draft = Forecast::of(state, report).and_then(|it| Draft::after(&it, connected));
    let Some(draft) = draft else { return Vec::new() };
    let early: Vec<_> = draft.evaluate(|_, it| (it, ())).into_iter().map(|it| it.0).collect();
    let mut next = state.clone();
    apply(&mut next, &[Command::ReportTask(report.clone())]);
    let late = plan::decisions(&next, connected);
    for (command, answer) in early.iter().zip(apply(&mut next, &early)) {
        let Command::AssignTask(assign) = command else { panic!("{command:?} has no condition") };
        let plain = Command::AssignTask(AssignTask { after: Default::default(), ..assign.clone() });
        assert!(answer.reply.is_err() || late.contains(&plain), "{plain:?} is not in {late:?}");
    }
    early
}

fn apply(state: &mut State, commands: &[Command]) -> Vec<Answer> {
    let requests = commands.iter().cloned().map(Request::from).collect();
    state
        .apply(LogIndex(state.applied().0 + 1), Entry { proposed_at: state.now(), requests })
        .answers
}
