//! Looks up finished runs for tasks that wait on other workflows.
//!
//! The plan determines the time windows that a task waits for, and apply sees only live runs.
//! This module searches the history for the rest before the command enters the log.

use quorate_model::workflow::{Action, Dependency, Term, Wait};
use quorate_model::{Command, Progress, State};
use quorate_raft::{HistoryError, HistoryQuery, Node, platform};
use tracing::warn;

/// The page size of history queries.
const PAGE_RUNS: usize = 50;

/// The limit on runs read in one planning pass. Remaining wait tasks are left to the next pass.
const SEARCH_RUNS_MAX: usize = 2_000;

/// A command, with its wait condition if it starts a wait for other runs.
pub(super) type Planned = (Command, Option<Wait>);

/// Pairs a command with the condition to search the history for.
pub(super) fn with_condition(state: &State, command: Command) -> Planned {
    let Command::BeginWait(begin) = &command else { return (command, None) };
    let definition = state.task_definition(begin.task).ok().map(|definition| &definition.action);
    let wait = match definition {
        Some(Action::Wait(wait)) if wait.dependencies().next().is_some() => Some(wait.clone()),
        Some(_) | None => None,
    };
    (command, wait)
}

/// Adds matching runs from the history. A command whose lookup fails is left for a later pass.
pub(super) async fn add_history(node: &Node, planned: Vec<Planned>) -> Vec<Command> {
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
    let completed = platform::blocking(move || planned.into_iter().filter_map(complete).collect());
    completed.await.unwrap_or_default()
}

/// Scans a workflow's runs, newest first, until each time window has its latest run. Returns the
/// number of runs read.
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
            progress.observe_run(wanted, retired.id, &retired.run, &retired.definition);
        }
        let Progress::Runs(windows) = progress else { return Ok(read) };
        let is_seen = windows.iter().all(|window| window.latest.is_some());
        // A run is never created before its logical date, so older runs cannot match.
        let first = windows.first().map(|window| window.from);
        match found.last().filter(|_| !is_seen && found.len() == PAGE_RUNS) {
            Some(last) if Some(last.run.created.at) >= first => {
                before = Some((last.run.created.at, last.id));
            }
            Some(_) | None => return Ok(read),
        }
    }
}
