//! What a task waits for.
//!
//! What the cluster knows by itself is a [`Wait`]: time, and what runs of other workflows come
//! to. For what only a worker can see, work is done again and again until it succeeds: a
//! [`Poll`]. Where a [`Wait`] joins several things, some of them may be such work.

use serde::{Deserialize, Serialize};

use super::validate::{CONDITION_BYTES_MAX, DefinitionError, PERIOD_MIN};
use super::{Action, TaskDefinition};
use crate::{DurationMs, Json, Name};

/// Terms of one wait: far beyond what a person can follow.
pub const TERMS_MAX: usize = 100;

/// The task kind that looks for several things at once.
pub const LOOK: &str = "look";

/// A condition on which a task ends by itself; without a worker, but for what only one can see.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wait {
    /// A tree, each node behind those that it joins. Flat, so that none is too deep to be read.
    pub condition: Vec<Node>,
    /// How long it waits at the most. It must say so if it waits for what may never come: runs, or
    /// what a worker looks for.
    pub timeout: Option<DurationMs>,
    /// What becomes of it then.
    pub on_timeout: OnOverdue,
    /// Whether it goes on waiting where a run did not come to what is wanted: somebody may have
    /// it done again.
    pub is_patient: bool,
}

/// A part of a condition.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Node {
    /// One thing to wait for.
    Term(Term),
    /// Holds when so many before it do.
    All(u32),
    /// Holds when one of so many before it does.
    Any(u32),
}

/// One thing to wait for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Term {
    /// So much time from when its turn came.
    For(DurationMs),
    /// A point in time, or a time of day on the day that the run is about. May be a template.
    Until(String),
    /// What runs of a workflow come to.
    Runs(Dependency),
    /// What only a worker can see. How often it looks is for the [`Poll`] of the task.
    Look {
        /// The task kind that succeeds once it is there.
        kind: Name,
        /// What the kind is told. Strings in it may be templates.
        params: Json,
    },
}

/// What runs of a workflow are to come to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Dependency {
    /// Whose runs.
    pub workflow: Name,
    /// Only what this task of them comes to.
    pub task: Option<Name>,
    /// What it is to come to.
    pub wanted: Wanted,
    /// What the runs are about, seen from what this one is about: `same_day`. Of each hour or
    /// day that the word means, the run counts that was started last.
    pub window: String,
}

/// What a run or a task is to come to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    /// A success.
    #[default]
    Succeeded,
    /// Anything else.
    Failed,
    /// An end, whichever.
    Ended,
}

/// What becomes of a task that has waited too long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnOverdue {
    /// It has timed out, which is a failure.
    #[default]
    Fail,
    /// It is skipped, and so is what needs it, unless its rule says otherwise.
    Skip,
}

/// Work that looks for something, and is done again until it has found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Poll {
    /// How long after a look the next one comes; a second at the least.
    pub every: DurationMs,
    /// How long it looks at the most, from when its turn came.
    pub timeout: DurationMs,
    /// What becomes of it then.
    pub on_timeout: OnOverdue,
}

impl Wait {
    /// What it waits for, in the order of the file.
    pub fn terms(&self) -> impl Iterator<Item = &Term> {
        self.condition.iter().filter_map(|node| match node {
            Node::Term(term) => Some(term),
            Node::All(_) | Node::Any(_) => None,
        })
    }

    /// The runs that it waits for.
    pub fn dependencies(&self) -> impl Iterator<Item = &Dependency> {
        self.terms().filter_map(|term| match term {
            Term::Runs(dependency) => Some(dependency),
            Term::For(_) | Term::Until(_) | Term::Look { .. } => None,
        })
    }

    /// How many things a worker has to look for.
    #[must_use]
    pub fn looks(&self) -> usize {
        self.terms().filter(|term| matches!(term, Term::Look { .. })).count()
    }

    /// Joins what its terms have come to, as its tree says; `join` is told whether all must hold.
    /// `None` if it is no tree.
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

/// Checks what a task says of waiting.
pub(super) fn check(task: &TaskDefinition) -> Result<(), DefinitionError> {
    let broken = |why: &str| {
        let (id, why) = (task.id.clone(), why.to_owned());
        Err(DefinitionError::BadWait { id, why })
    };
    let looks = task.action.wait().map_or(0, Wait::looks);
    if let Some(poll) = task.poll {
        if looks == 0 && !matches!(task.action, Action::Work { .. }) {
            return broken("no worker carries it out, so it cannot look again");
        }
        if poll.every < PERIOD_MIN {
            return broken("a second is the shortest time from one look to the next");
        }
    }
    let Action::Wait(wait) = &task.action else { return Ok(()) };
    let count = wait.terms().count();
    if count > TERMS_MAX || wait.fold(vec![(); count], |_, _| ()).is_none() {
        return broken("its condition is not whole, or has more than 100 terms");
    }
    if looks > 0 && task.poll.is_none() {
        return broken("a worker has to look for something, and it does not say how often");
    }
    if wait.timeout.is_none() && (looks > 0 || wait.dependencies().next().is_some()) {
        return broken("it waits for what may never come, and has no timeout");
    }
    let is_long = |term: &Term| match term {
        Term::Until(text) => text.len() > CONDITION_BYTES_MAX,
        Term::Runs(dependency) => dependency.window.len() > CONDITION_BYTES_MAX,
        Term::For(_) | Term::Look { .. } => false,
    };
    if wait.terms().any(is_long) { broken("one of its texts is too long") } else { Ok(()) }
}
