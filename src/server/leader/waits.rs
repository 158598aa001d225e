//! What runs that are over came to, for tasks that wait for them.
//!
//! The plan says which hours and days a task waits for, and apply knows the runs that are live.
//! What has left for the history is looked up here, before the command stands in the log.

use quorate_model::workflow::{Action, Dependency, Term, Wait};
use quorate_model::{Command, Progress, State};
use quorate_raft::{HistoryError, HistoryQuery, Node, machine};
use tracing::warn;

/// Runs read at once.
const PAGE_RUNS: usize = 50;

/// Runs read for tasks that begin to wait before other work goes on: the rest of them are next.
const SEARCH_RUNS_MAX: usize = 2_000;

/// A command with the condition of the task that it has wait, if that is for runs.
pub(super) type Planned = (Command, Option<Wait>);

/// Looks up what the history is to be searched for.
pub(super) fn with_condition(state: &State, command: Command) -> Planned {
    let Command::BeginWait(begin) = &command else { return (command, None) };
    let said = state.task_definition(begin.task).ok().map(|said| &said.action);
    let wait = match said {
        Some(Action::Wait(wait)) if wait.dependencies().next().is_some() => Some(wait.clone()),
        Some(_) | None => None,
    };
    (command, wait)
}

/// Adds what the history knows. A command for which that cannot be read is left for later.
pub(super) async fn look_back(node: &Node, planned: Vec<Planned>) -> Vec<Command> {
    if planned.iter().all(|(_, wait)| wait.is_none()) {
        return planned.into_iter().map(|(command, _)| command).collect();
    }
    let (node, mut read) = (node.clone(), 0);
    let complete = move |(mut command, wait): Planned| {
        let (Command::BeginWait(begin), Some(wait)) = (&mut command, &wait) else {
            return Some(command);
        };
        if read >= SEARCH_RUNS_MAX {
            return None;
        }
        for (term, progress) in wait.terms().zip(&mut begin.terms) {
            let Term::Runs(wanted) = term else { continue };
            match search(&node, wanted, progress) {
                Ok(runs) => read += runs,
                Err(error) => {
                    warn!(%error, "could not look up earlier runs for a waiting task");
                    return None;
                }
            }
        }
        Some(command)
    };
    let looked = machine::blocking(move || planned.into_iter().filter_map(complete).collect());
    looked.await.unwrap_or_default()
}

/// Goes back through the runs of a workflow until each stretch of time has its last one. How many
/// it has read.
fn search(
    node: &Node,
    wanted: &Dependency,
    progress: &mut Progress,
) -> Result<usize, HistoryError> {
    let (mut before, mut read) = (None, 0);
    loop {
        let found = node.history().list(&HistoryQuery {
            before,
            workflows: vec![wanted.workflow.to_string()],
            ends: Vec::new(),
            children: true,
            limit: PAGE_RUNS,
        })?;
        read += found.len();
        for retired in &found {
            progress.take_in(wanted, retired.id, &retired.run, &retired.definition);
        }
        let Progress::Runs(stretches) = progress else { return Ok(read) };
        let is_seen = stretches.iter().all(|stretch| stretch.latest.is_some());
        // A run begins when what it is about has come, or later.
        let first = stretches.first().map(|stretch| stretch.from);
        match found.last().filter(|_| !is_seen && found.len() == PAGE_RUNS) {
            Some(last) if Some(last.run.created.at) >= first => {
                before = Some((last.run.created.at, last.id));
            }
            Some(_) | None => return Ok(read),
        }
    }
}
