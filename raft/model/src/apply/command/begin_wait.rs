//! Start a task's wait.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::wait;
use crate::state::State;
use crate::types::id::{LogIndex, TaskId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::wait::{DEPENDENCY_WINDOWS_MAX, DependencyWindow, Progress};
use crate::types::workflow::{Term, Wait};

/// Makes a task wait for a time, for runs of other workflows, or for sensors. Proposed by the
/// planner, which interprets the condition and searches the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginWait {
    /// Must be a wait task that is waiting for a decision.
    pub task: TaskId,
    /// A log index up to which the planner has searched the history. No run of an awaited workflow
    /// may have moved to the history since.
    pub as_of: LogIndex,
    /// The initial progress of each term, in order, including runs found in the history.
    pub terms: Vec<Progress>,
}

impl BeginWait {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, as_of, terms } = self;
        let Some(spec) = state.deciding_task(task)?.wait() else {
            return Err(Rejection::NoSuchBranch { task });
        };
        if !fits(spec, &terms) {
            return Err(Rejection::NoSuchBranch { task });
        }
        state.check_task_grants(task)?;
        for wanted in spec.dependencies() {
            let workflow = wanted.workflow.clone();
            match state.workflows.get(&workflow) {
                None => return Err(Rejection::NoSuchWorkflow { workflow }),
                Some(found) if found.left > as_of => {
                    return Err(Rejection::RunsMovedOn { workflow });
                }
                Some(_) => {}
            }
        }

        state.dequeue(task);
        wait::begin(state, output, task, terms);
        Ok(Reply::Done)
    }
}

fn fits(spec: &Wait, terms: &[Progress]) -> bool {
    let fits = |(term, progress): (&Term, &Progress)| match (term, progress) {
        (Term::For(_) | Term::Until(_), Progress::Time(_))
        | (Term::Look { .. }, Progress::Look) => true,
        (Term::Runs(_), Progress::Runs(windows)) => are_disjoint(windows),
        (Term::For(_) | Term::Until(_) | Term::Runs(_) | Term::Look { .. }, _) => false,
    };
    spec.terms().count() == terms.len() && spec.terms().zip(terms).all(fits)
}

/// Whether the windows are non-empty, sorted and disjoint, so that a run matches at most one.
fn are_disjoint(windows: &[DependencyWindow]) -> bool {
    let are_whole = windows.iter().all(|window| window.from < window.to);
    let in_order = windows.windows(2).all(|pair| pair[0].to <= pair[1].from);
    (1..=DEPENDENCY_WINDOWS_MAX).contains(&windows.len()) && are_whole && in_order
}
