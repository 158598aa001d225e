//! Evaluates wait conditions against the state.

use crate::format::Feature;
use crate::state::State;
use crate::types::id::{RunId, TaskId, UnixMs};
use crate::types::reason::Reason;
use crate::types::wait::{DependencyWindow, Lookup, ObservedRun, Progress, WaitState};
use crate::types::workflow::{Dependency, ExpectedResult, Term, Wait};

/// The state of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConditionState {
    Open,
    Holds,
    /// The condition can never become true, for this reason.
    Fails(Reason),
}

/// Combines the states of subconditions. A failure counts only once no other operand can offset it.
fn combine(needs_all: bool, parts: Vec<ConditionState>) -> ConditionState {
    let is_open = parts.contains(&ConditionState::Open);
    let holds = parts.contains(&ConditionState::Holds);
    let why = parts.into_iter().find(|part| matches!(part, ConditionState::Fails(_)));
    match why {
        Some(why) if needs_all || !(is_open || holds) => why,
        Some(_) | None if holds && !(needs_all && is_open) => ConditionState::Holds,
        Some(_) | None => ConditionState::Open,
    }
}

fn explain_failure(dependency: &Dependency, run: RunId) -> Reason {
    let Dependency { workflow, task, wanted, .. } = dependency;
    match (task, wanted) {
        (None, ExpectedResult::Succeeded) => Reason::awaited_run_did_not_succeed(&run, workflow),
        (None, ExpectedResult::Failed) => Reason::awaited_run_did_not_fail(&run, workflow),
        (None, ExpectedResult::Ended) => Reason::awaited_run_did_not_end(&run, workflow),
        (Some(task), ExpectedResult::Succeeded) => {
            Reason::awaited_task_did_not_succeed(task, &run, workflow)
        }
        (Some(task), ExpectedResult::Failed) => {
            Reason::awaited_task_did_not_fail(task, &run, workflow)
        }
        (Some(task), ExpectedResult::Ended) => {
            Reason::awaited_task_did_not_end(task, &run, workflow)
        }
    }
}

impl State {
    /// Returns when a wait misses its deadline, from its start until it ends. The items of a
    /// `for_each` task have their own deadlines.
    pub(crate) fn wait_deadline_at(&self, id: TaskId) -> Option<UnixMs> {
        let spec = self.task_definition(id).ok().filter(|spec| spec.for_each.is_none())?;
        let deadline = spec.wait_deadline.0?;
        let task = self.task(id).ok().filter(|task| task.end().is_none())?;
        Some(task.ready?.at.after(deadline))
    }

    /// Explains a term that was true from the start, whatever happened elsewhere.
    pub(crate) fn why_nothing_was_awaited(
        &self,
        task: TaskId,
        wait: &Wait,
        awaited: &WaitState,
    ) -> Option<Reason> {
        let run = self.runs.get(&task.run).filter(|_| self.has(Feature::EmptyWaitReason))?;
        let is_empty = |window: &DependencyWindow| *window.lookup == Lookup::Empty;
        wait.terms().zip(&awaited.terms).find_map(|pair| match pair {
            (Term::Until(_), Progress::Time(at)) if *at < run.logical_time => {
                Some(Reason::wait_time_before_date())
            }
            // The first date of a workflow has no earlier one to wait for.
            (Term::Runs(Dependency { workflow, window, .. }), Progress::Runs(windows))
                if *workflow != run.workflow && windows.iter().all(is_empty) =>
            {
                Some(Reason::wait_required_no_run(workflow, window))
            }
            _ => None,
        })
    }

    /// Evaluates a condition, assuming `sensor_state` for every sensor.
    pub(crate) fn evaluate_condition(
        &self,
        wait: &Wait,
        awaited: &WaitState,
        sensor_state: &ConditionState,
    ) -> ConditionState {
        let states = wait.terms().zip(&awaited.terms).map(|(term, progress)| match progress {
            Progress::Look => sensor_state.clone(),
            Progress::Time(_) | Progress::Runs(_) => self.evaluate_term(wait, term, progress),
        });
        wait.fold(states, combine).unwrap_or(ConditionState::Open)
    }

    /// Evaluates one term of a condition.
    pub(crate) fn evaluate_term(
        &self,
        wait: &Wait,
        term: &Term,
        progress: &Progress,
    ) -> ConditionState {
        let (wanted, windows) = match (term, progress) {
            (Term::Runs(wanted), Progress::Runs(windows)) => (wanted, windows),
            (_, Progress::Time(at)) if *at <= self.now() => return ConditionState::Holds,
            (_, Progress::Time(_) | Progress::Runs(_) | Progress::Look) => {
                return ConditionState::Open;
            }
        };
        if windows.iter().all(|window| window.holds() == Some(true)) {
            return ConditionState::Holds;
        }
        let Dependency { workflow, .. } = wanted;
        let is_gone = !self.workflows.contains_key(workflow);
        let is_running = windows.iter().any(DependencyWindow::is_in_progress);
        let failed = windows.iter().find(|window| window.holds() == Some(false));
        match failed.and_then(|window| window.latest) {
            Some(ObservedRun { run, .. }) if !wait.is_patient || is_gone => {
                ConditionState::Fails(explain_failure(wanted, run))
            }
            Some(_) | None if is_gone && !is_running => {
                ConditionState::Fails(Reason::awaited_workflow_deleted(workflow))
            }
            Some(_) | None => ConditionState::Open,
        }
    }
}
