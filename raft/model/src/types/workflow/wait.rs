//! Definitions of wait conditions and sensors.
//!
//! A [`Wait`] covers what the cluster itself knows: the time, and the results of other workflows'
//! runs. A [`Poll`] makes a task a sensor, which a worker repeats until it succeeds. A compound
//! [`Wait`] may include sensors among its terms.

use serde::{Deserialize, Serialize};

use super::validate::{CONDITION_BYTES_MAX, DefinitionError, PERIOD_MIN};
use super::{Action, TaskDefinition};
use crate::format::Since;
use crate::types::id::{DurationMs, Json, Name};
use crate::types::reason::Reason;
use crate::types::task::TaskEnd;

/// Maximum number of terms in a wait condition. Far more than a person can read.
pub const TERMS_MAX: usize = 100;

/// The task kind that checks several sensors at once.
pub const SENSOR_KIND: &str = "look";

/// A condition that completes a task. It needs a worker only for its sensors.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wait {
    /// The condition tree in postfix order. It is flat so that decoding needs no recursion.
    pub condition: Vec<Node>,
    /// The maximum time to wait. Required if the condition includes runs or sensors, because those
    /// may never be satisfied.
    pub timeout: Option<DurationMs>,
    /// What happens to the task at the timeout.
    pub on_timeout: OnWaitTimeout,
    /// Whether to keep waiting after a run ends with the wrong result, since it may be rerun.
    pub is_patient: bool,
}

/// A node of a condition tree.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Node {
    /// A single term.
    Term(Term),
    /// True when all of the given number of preceding subtrees are true.
    All(u32),
    /// True when any of the given number of preceding subtrees is true.
    Any(u32),
}

/// A single term of a wait condition.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Term {
    /// A duration, counted from when the task became ready.
    For(DurationMs),
    /// A point in time, or a time of day on the run's logical date. May be a template.
    Until(String),
    /// The results of another workflow's runs.
    Runs(Dependency),
    /// A sensor, checked by a worker. The task's [`Poll`] sets the interval.
    Look {
        /// The task kind that performs the check.
        kind: Name,
        /// The parameters for the task kind. Strings may be templates.
        params: Json,
    },
}

/// A dependency on the runs of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Dependency {
    /// The upstream workflow.
    pub workflow: Name,
    /// If set, only the result of this task counts.
    pub task: Option<Name>,
    /// The expected result.
    pub wanted: ExpectedResult,
    /// The logical dates of the upstream runs, relative to this run's, such as `same_day`. For each
    /// hour or day in the window, the most recently started run counts.
    pub window: String,
    /// Whether the window requires every scheduled time of the upstream workflow instead. Such a
    /// dependency also ignores runs with other variables, and no partial run may bypass it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub every_time: Since<3, bool>,
    /// Whether the whole date or only its last run decides the dependency.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub decided_by: Since<4, DecidedBy>,
    /// The asset whose producer `workflow` and `task` name; see [`AssetRead`](super::AssetRead).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub asset: Since<6, Option<String>>,
}

/// The source of the result that decides a [`Dependency`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DecidedBy {
    /// All runs of a date together.
    #[default]
    Date,
    /// The run that ended last, even if it left out tasks.
    LastRun,
    /// The same, among the runs that reached the awaited task.
    LastRunOfTask,
}

/// The expected result of a run or task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExpectedResult {
    /// Success.
    #[default]
    Succeeded,
    /// Any result other than success.
    Failed,
    /// Any result.
    Ended,
}

/// What happens to a waiting task at its timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum OnWaitTimeout {
    /// The task times out, which counts as a failure.
    #[default]
    Fail,
    /// The task is skipped. So are its downstream tasks, unless their trigger rules allow it.
    Skip,
}

/// The polling settings of a sensor: a task that is repeated until it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Poll {
    /// The interval between checks; at least one second.
    pub every: DurationMs,
    /// The maximum time to poll, counted from when the task became ready.
    pub timeout: DurationMs,
    /// What happens to the task at the timeout.
    pub on_timeout: OnWaitTimeout,
}

impl Wait {
    /// Returns the terms in file order.
    pub fn terms(&self) -> impl Iterator<Item = &Term> {
        self.condition.iter().filter_map(|node| match node {
            Node::Term(term) => Some(term),
            Node::All(_) | Node::Any(_) => None,
        })
    }

    /// Returns the dependencies on other runs.
    pub fn dependencies(&self) -> impl Iterator<Item = &Dependency> {
        self.terms().filter_map(|term| match term {
            Term::Runs(dependency) => Some(dependency),
            Term::For(_) | Term::Until(_) | Term::Look { .. } => None,
        })
    }

    /// Returns the number of sensor terms.
    #[must_use]
    pub fn sensor_count(&self) -> usize {
        self.terms().filter(|term| matches!(term, Term::Look { .. })).count()
    }

    /// Combines the values of the terms according to the tree. The first argument of `join` says
    /// whether all operands must be true. Returns `None` if the tree is malformed.
    pub fn fold<T>(
        &self,
        terms: impl IntoIterator<Item = T>,
        join: impl Fn(bool, Vec<T>) -> T,
    ) -> Option<T> {
        let mut terms = terms.into_iter();
        let mut found: Vec<T> = Vec::new();
        for node in &self.condition {
            let (needs_all, count) = match *node {
                Node::Term(_) => {
                    found.push(terms.next()?);
                    continue;
                }
                Node::All(count) => (true, count),
                Node::Any(count) => (false, count),
            };
            let first = found.len().checked_sub(count as usize).filter(|_| count > 0)?;
            let joined = found.split_off(first);
            found.push(join(needs_all, joined));
        }
        let whole = found.pop()?;
        found.is_empty().then_some(whole)
    }

    /// Like [`fold`](Self::fold), for a `join` that builds a tree.
    ///
    /// A stored condition can wrap one part in any number of `all` and `any`. Beyond a depth that
    /// no valid file reaches, such wrappers are skipped: they do not change the meaning, and the
    /// tree would be too deep to serialize or drop.
    pub fn fold_shallow<T>(
        &self,
        terms: impl IntoIterator<Item = T>,
        join: impl Fn(bool, Vec<T>) -> T,
    ) -> Option<T> {
        const WRAPPERS_MAX: usize = 32;
        let join = |needs_all, parts: Vec<(T, usize)>| {
            let depth = parts.iter().map(|(_, depth)| *depth).max().unwrap_or(0);
            let mut parts: Vec<T> = parts.into_iter().map(|(part, _)| part).collect();
            if parts.len() == 1 && depth >= WRAPPERS_MAX {
                return (parts.remove(0), depth);
            }
            (join(needs_all, parts), depth + 1)
        };
        self.fold(terms.into_iter().map(|term| (term, 0)), join).map(|(whole, _)| whole)
    }
}

impl TaskDefinition {
    /// Whether the task waits for the runs of a workflow, or calls a workflow that might.
    #[must_use]
    pub fn may_await_runs(&self) -> bool {
        matches!(self.action, Action::Workflow(_))
            || self.wait().is_some_and(|wait| wait.dependencies().next().is_some())
    }
}

/// Validates the wait and polling settings of a task.
pub(super) fn check(task: &TaskDefinition) -> Result<(), DefinitionError> {
    let broken = |why: Reason| {
        let (id, why) = (task.id.clone(), why.stored_text());
        Err(DefinitionError::BadWait { id, why })
    };
    let looks = task.action.wait().map_or(0, Wait::sensor_count);
    if let Some(poll) = task.poll {
        if looks == 0 && !matches!(task.action, Action::Work { .. }) {
            return broken(Reason::poll_without_worker());
        }
        if poll.every < PERIOD_MIN {
            return broken(Reason::poll_too_frequent());
        }
    }
    let Some(wait) = task.wait() else { return Ok(()) };
    let is_plain = task.poll.is_none() && task.hook.is_none() && task.action.wait().is_none();
    if task.past.is_some() && !(is_plain && wait.sensor_count() == 0) {
        return broken(Reason::wait_malformed(TERMS_MAX as u64));
    }
    let count = wait.terms().count();
    if count > TERMS_MAX || wait.fold(vec![(); count], |_, _| ()).is_none() {
        return broken(Reason::wait_malformed(TERMS_MAX as u64));
    }
    if looks > 0 && task.poll.is_none() {
        return broken(Reason::sensor_without_interval());
    }
    if wait.timeout.is_none() && (looks > 0 || wait.dependencies().next().is_some()) {
        return broken(Reason::wait_without_timeout());
    }
    let is_long = |term: &Term| match term {
        Term::Until(text) => text.len() > CONDITION_BYTES_MAX,
        Term::Runs(dependency) => dependency.window.len() > CONDITION_BYTES_MAX,
        Term::For(_) | Term::Look { .. } => false,
    };
    if wait.terms().any(is_long) { broken(Reason::wait_expression_too_long()) } else { Ok(()) }
}

impl ExpectedResult {
    pub(crate) fn is_met(self, is_success: bool) -> bool {
        match self {
            Self::Succeeded => is_success,
            Self::Failed => !is_success,
            Self::Ended => true,
        }
    }

    /// Returns the expected result as a verb.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Self::Succeeded => "succeed",
            Self::Failed => "fail",
            Self::Ended => "end",
        }
    }
}

impl OnWaitTimeout {
    pub(crate) fn end(self) -> TaskEnd {
        match self {
            Self::Fail => TaskEnd::TimedOut,
            Self::Skip => TaskEnd::Skipped,
        }
    }
}
