//! A reference model that computes a run's result from the documented rules alone.

use quorate_model::TaskEnd;

/// A trigger rule.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    AllSuccess,
    AllDone,
    OneSuccess,
    OneFailed,
    AllFailed,
    NoneFailed,
    NoneFailedMinOneSuccess,
    Always,
}

/// The kind of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskKind {
    /// Runs attempts with predetermined outcomes.
    Work,
    Nothing,
    /// Waits for a while.
    Rest,
    /// A switch that takes either its first arm or its default.
    Choose {
        takes_first: bool,
    },
    Ask(Answer),
}

/// The outcome of an approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Yes,
    No,
    /// A timeout, which approves or rejects.
    Silence {
        means_yes: bool,
    },
}

/// How a task's work is executed. This must not affect the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Executor {
    Worker,
    /// A `for_each` child run with one item.
    ForItem,
    /// A single-task sub-workflow run for each attempt.
    Workflow,
}

/// A task's properties other than its trigger rule.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskOptions {
    pub(super) kind: TaskKind,
    pub(super) executor: Executor,
    /// The value of its condition, if it has one.
    pub(super) condition: Option<bool>,
    pub(super) is_disabled: bool,
    pub(super) continues_on_failure: bool,
    /// Whether its condition inspects the state of its upstream tasks.
    pub(super) judges: bool,
    /// Its start delay, which must affect only timing.
    pub(super) delay_ms: u64,
}

/// A task, with its dependencies and the outcome of each attempt.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Its upstream tasks.
    pub(super) needs: Vec<usize>,
    pub(super) rule: Rule,
    pub(super) retries: u32,
    /// Whether each attempt succeeds.
    pub(super) tries: Vec<bool>,
    pub(super) options: TaskOptions,
    /// A result forced by an operator.
    pub(super) told: Option<TaskEnd>,
}

/// The expected result of a run.
#[derive(Debug)]
pub(super) struct Reference {
    pub(super) ends: Vec<TaskEnd>,
    /// How often each task starts.
    pub(super) starts: Vec<usize>,
    pub(super) succeeds: bool,
}

/// An upstream task's result, as seen by one downstream task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    Success,
    Failure,
    Skip,
    /// A switch chose other tasks.
    Passed,
    /// A switch chose this task.
    Chosen,
}

fn is_failure(end: TaskEnd) -> bool {
    is_own_failure(end) || end == TaskEnd::UpstreamFailed
}

fn is_own_failure(end: TaskEnd) -> bool {
    matches!(end, TaskEnd::Failed | TaskEnd::TimedOut | TaskEnd::Lost | TaskEnd::Cancelled)
}

impl Rule {
    pub(super) const ALL: [Self; 8] = [
        Self::AllSuccess,
        Self::AllDone,
        Self::OneSuccess,
        Self::OneFailed,
        Self::AllFailed,
        Self::NoneFailed,
        Self::NoneFailedMinOneSuccess,
        Self::Always,
    ];

    /// Returns whether a task may start, given its upstream results so far.
    pub(super) fn is_met(self, needs: &[Option<Observation>]) -> bool {
        let has = |seen: Observation| needs.contains(&Some(seen));
        let have_ended = needs.iter().all(Option::is_some);
        let is_left_out = has(Observation::Passed)
            && ![Observation::Success, Observation::Failure, Observation::Chosen]
                .into_iter()
                .any(has);
        let workers = || needs.iter().filter(|need| **need != Some(Observation::Chosen));
        let are = |seen: Observation| workers().all(|need| *need == Some(seen));
        workers().next().is_none()
            || match self {
                Self::AllSuccess => are(Observation::Success),
                Self::AllDone => have_ended && !is_left_out,
                Self::OneSuccess => has(Observation::Success),
                Self::OneFailed => has(Observation::Failure),
                Self::AllFailed => are(Observation::Failure),
                Self::NoneFailed => have_ended && !has(Observation::Failure) && !is_left_out,
                Self::NoneFailedMinOneSuccess => {
                    have_ended && !has(Observation::Failure) && has(Observation::Success)
                }
                Self::Always => true,
            }
    }

    /// Returns the result of a task whose rule is unmet after all upstream tasks have ended.
    fn otherwise(self, a_need_failed: bool) -> TaskEnd {
        match self {
            Self::AllSuccess
            | Self::OneSuccess
            | Self::NoneFailed
            | Self::NoneFailedMinOneSuccess
                if a_need_failed =>
            {
                TaskEnd::UpstreamFailed
            }
            Self::Always => unreachable!("it starts"),
            Self::AllSuccess
            | Self::AllDone
            | Self::OneSuccess
            | Self::OneFailed
            | Self::AllFailed
            | Self::NoneFailed
            | Self::NoneFailedMinOneSuccess => TaskEnd::Skipped,
        }
    }

    fn handles_failures(self, judges: bool) -> bool {
        match self {
            Self::OneFailed | Self::AllFailed => true,
            Self::AllDone | Self::Always => judges,
            Self::AllSuccess
            | Self::OneSuccess
            | Self::NoneFailed
            | Self::NoneFailedMinOneSuccess => false,
        }
    }
}

/// Returns whether the switch at `before` skips its target at `after`. The targets alternate
/// between the first arm and the default.
fn is_passed_over(plans: &[Plan], before: usize, after: usize, takes_first: bool) -> bool {
    targets(plans, before).iter().position(|&target| target == after).is_some_and(|at| {
        let is_of_first = at % 2 == 0;
        is_of_first != takes_first
    })
}

/// The tasks among which a switch chooses.
pub(super) fn targets(plans: &[Plan], switch: usize) -> Vec<usize> {
    let waits = |plan: &Plan| plan.needs.contains(&switch) && !matches!(plan.rule, Rule::Always);
    (0..plans.len()).filter(|&at| waits(&plans[at])).collect()
}

/// Returns how the task at `after` sees the result of the task at `before`.
pub(super) fn seen(plans: &[Plan], before: usize, after: usize, end: TaskEnd) -> Observation {
    let options = plans[before].options;
    match (end, options.kind) {
        (TaskEnd::Succeeded, TaskKind::Choose { takes_first })
            if plans[before].told.is_none()
                && is_passed_over(plans, before, after, takes_first) =>
        {
            Observation::Passed
        }
        (TaskEnd::Succeeded | TaskEnd::Disabled, TaskKind::Choose { .. })
            if targets(plans, before).contains(&after) =>
        {
            Observation::Chosen
        }
        (end, _) if is_own_failure(end) && options.continues_on_failure => Observation::Success,
        (TaskEnd::Succeeded | TaskEnd::Disabled, _) => Observation::Success,
        (end, _) if is_failure(end) => Observation::Failure,
        _ => Observation::Skip,
    }
}

impl Reference {
    /// Computes the expected result. `plans` must be in topological order.
    pub(super) fn of(plans: &[Plan]) -> Self {
        let (mut ends, mut starts) = (Vec::new(), Vec::new());
        for (at, plan) in plans.iter().enumerate() {
            let needs: Vec<Option<Observation>> =
                plan.needs.iter().map(|&need| Some(seen(plans, need, at, ends[need]))).collect();
            let (end, started) = if let Some(end) = plan.told {
                (end, 0)
            } else if plan.rule.is_met(&needs) {
                plan.result_when_ready()
            } else {
                (plan.rule.otherwise(needs.contains(&Some(Observation::Failure))), 0)
            };
            ends.push(end);
            starts.push(started);
        }
        let fails = |at: usize| is_failure(ends[at]) && !is_handled(plans, at, &ends);
        let succeeds = !(0..plans.len()).any(fails);
        Self { ends, starts, succeeds }
    }
}

/// Returns whether a rerun of failed tasks includes a task: it failed, or is downstream of one.
pub(super) fn is_redone(plans: &[Plan], ends: &[TaskEnd], at: usize) -> bool {
    let failed = is_failure(ends[at]) && !is_handled(plans, at, ends);
    failed || plans[at].needs.iter().any(|&need| is_redone(plans, ends, need))
}

/// Returns whether no downstream task reacts to failures, so that this task's failure starts
/// nothing extra.
pub(super) fn is_waited_for(plans: &[Plan], at: usize) -> bool {
    let mut after = (0..plans.len()).filter(|&after| plans[after].needs.contains(&at));
    after.all(|after| {
        let reacts_to_failures =
            matches!(plans[after].rule, Rule::AllDone | Rule::OneFailed | Rule::AllFailed);
        !reacts_to_failures && is_waited_for(plans, after)
    })
}

/// Returns whether a task's failure is handled, and so does not fail the run.
fn is_handled(plans: &[Plan], at: usize, ends: &[TaskEnd]) -> bool {
    let after = || plans.iter().zip(ends).filter(|(plan, _)| plan.needs.contains(&at));
    let continues_on_failure = is_own_failure(ends[at]) && plans[at].options.continues_on_failure;
    let all_handle_it = after().all(|(plan, _)| {
        !plan.options.is_disabled && plan.rule.handles_failures(plan.options.judges)
    });
    continues_on_failure || (all_handle_it && after().any(|(_, end)| *end != TaskEnd::Skipped))
}

impl Plan {
    /// Returns the task's result and its number of starts, given that its trigger rule is met.
    fn result_when_ready(&self) -> (TaskEnd, usize) {
        if self.options.is_disabled {
            return (TaskEnd::Disabled, 0);
        }
        if self.options.condition == Some(false) {
            return (TaskEnd::Skipped, 0);
        }
        match self.options.kind {
            TaskKind::Work => {}
            TaskKind::Ask(Answer::No) => return (TaskEnd::Failed, 0),
            TaskKind::Ask(Answer::Silence { means_yes: false }) => {
                return (TaskEnd::TimedOut, 0);
            }
            TaskKind::Nothing | TaskKind::Rest | TaskKind::Choose { .. } | TaskKind::Ask(_) => {
                return (TaskEnd::Succeeded, 0);
            }
        }
        let allowed = usize::try_from(self.retries).unwrap_or(usize::MAX) + 1;
        let success = self.tries.iter().take(allowed).position(|succeeds| *succeeds);
        let end = if success.is_some() { TaskEnd::Succeeded } else { TaskEnd::Failed };
        (end, success.map_or(allowed, |at| at + 1))
    }
}
