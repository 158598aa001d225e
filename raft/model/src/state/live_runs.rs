//! The live runs, with an index that lists and counts them without a scan.
//!
//! The index is derived data. It is not serialized, hashed or compared, and apply never reads it.
//! Changing a run marks it as stale, and the end of each log entry files the stale runs again.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::hash::{Hash, Hasher};
use std::ops::{Bound, Deref};
use std::sync::Arc;
use std::{fmt, iter};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::state::State;
use crate::types::id::{Name, RunId, UnixMs};
use crate::types::run::{Run, RunEnd};
use crate::types::task::TaskStatus;

/// A run's position in lists: its creation time, then its id. It never changes.
pub type RunKey = (UnixMs, RunId);

/// The state of a run as users see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunPhase {
    /// Waiting on the concurrency limit.
    Queued,
    /// Started, and neither paused nor finished.
    Running,
    /// Paused by a user.
    Paused,
    /// Finished.
    Ended(RunEnd),
}

impl RunPhase {
    /// Returns the phase of a run.
    #[must_use]
    pub fn of(run: &Run) -> Self {
        match run.end() {
            Some(end) => Self::Ended(end),
            None if run.pause.is_some() => Self::Paused,
            None if run.is_queued() => Self::Queued,
            None => Self::Running,
        }
    }
}

/// The filters on live runs that the index applies.
#[derive(Clone, Debug, Default)]
pub struct RunSelection {
    /// Only runs of these workflows. `None` selects all workflows.
    pub workflows: Option<BTreeSet<Name>>,
    /// Only runs in one of these phases. An empty list selects all phases.
    pub phases: Vec<RunPhase>,
    /// Include the child runs that a task of another run waits for.
    pub children: bool,
    /// Only runs with a task that waits for approval or a manual decision.
    pub asking: bool,
}

/// The properties by which the index groups runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    phase: RunPhase,
    is_awaited: bool,
    is_asking: bool,
}

impl Class {
    fn of(run: &Run, is_asking: bool) -> Self {
        Self { phase: RunPhase::of(run), is_awaited: run.is_part_of_parent(), is_asking }
    }

    fn is_in(self, selection: &RunSelection) -> bool {
        (selection.phases.is_empty() || selection.phases.contains(&self.phase))
            && (selection.children || !self.is_awaited)
            && (!selection.asking || self.is_asking)
    }
}

/// Runs by class. No set is empty.
type Classes = BTreeMap<Class, BTreeSet<RunKey>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Index {
    all: Classes,
    by_workflow: BTreeMap<Name, Classes>,
    /// The runs that may have a task that waits for a person. Only their tasks are searched when
    /// they change, so the cost of an entry does not grow with the size of other runs.
    asking: BTreeSet<RunId>,
}

impl Index {
    fn of(runs: &BTreeMap<RunId, Arc<Run>>) -> Self {
        let mut index = Self::default();
        for (&id, run) in runs {
            index.asking.insert(id);
            let class = index.classify(id, run);
            index.add(id, run, class);
        }
        index
    }

    fn classify(&mut self, id: RunId, run: &Run) -> Class {
        let is_asking = self.asking.contains(&id) && has_question(run);
        if !is_asking {
            self.asking.remove(&id);
        }
        Class::of(run, is_asking)
    }

    fn add(&mut self, id: RunId, run: &Run, class: Class) {
        let key = (run.created.at, id);
        self.all.entry(class).or_default().insert(key);
        if let Some(classes) = self.by_workflow.get_mut(&run.workflow) {
            classes.entry(class).or_default().insert(key);
        } else {
            self.by_workflow.insert(run.workflow.clone(), [(class, [key].into())].into());
        }
    }

    fn remove(&mut self, id: RunId, run: &Run, class: Class) {
        let key = (run.created.at, id);
        remove_key(&mut self.all, class, key);
        let Some(classes) = self.by_workflow.get_mut(&run.workflow) else { return };
        remove_key(classes, class, key);
        if classes.is_empty() {
            self.by_workflow.remove(&run.workflow);
        }
    }

    fn selected(&self, selection: &RunSelection) -> Vec<&BTreeSet<RunKey>> {
        let groups = selection.workflows.as_ref().map_or_else(
            || vec![&self.all],
            |names| names.iter().filter_map(|name| self.by_workflow.get(name)).collect(),
        );
        let classes = groups.into_iter().flatten();
        classes.filter(|(class, _)| class.is_in(selection)).map(|(_, keys)| keys).collect()
    }
}

fn has_question(run: &Run) -> bool {
    run.tasks.iter().any(|task| matches!(task.status, TaskStatus::Asking { .. } | TaskStatus::Held))
}

fn remove_key(classes: &mut Classes, class: Class, key: RunKey) {
    if let Entry::Occupied(mut keys) = classes.entry(class) {
        keys.get_mut().remove(&key);
        if keys.get().is_empty() {
            keys.remove();
        }
    }
}

/// The live runs by id. Serialized, hashed and compared as the plain map.
#[derive(Clone, Default)]
pub(crate) struct LiveRuns {
    by_id: BTreeMap<RunId, Arc<Run>>,
    index: Index,
    /// The runs that the current entry changed, each with the class under which it is filed. A new
    /// run is not filed yet.
    stale: BTreeMap<RunId, Option<Class>>,
}

impl LiveRuns {
    /// Creates a copy for reading by id. Its index is empty.
    pub(crate) fn without_index(by_id: BTreeMap<RunId, Arc<Run>>) -> Self {
        Self { by_id, ..Self::default() }
    }

    pub(crate) fn insert(&mut self, id: RunId, run: Arc<Run>) {
        self.remove(&id);
        self.by_id.insert(id, run);
        self.index.asking.insert(id);
        self.stale.insert(id, None);
    }

    pub(crate) fn remove(&mut self, id: &RunId) -> Option<Arc<Run>> {
        let run = self.by_id.remove(id)?;
        let is_asking = self.index.asking.remove(id);
        let filed = self.stale.remove(id).unwrap_or_else(|| Some(Class::of(&run, is_asking)));
        if let Some(class) = filed {
            self.index.remove(*id, &run, class);
        }
        Some(run)
    }

    pub(crate) fn get_mut(&mut self, id: &RunId) -> Option<&mut Arc<Run>> {
        let run = self.by_id.get_mut(id)?;
        let filed = || Some(Class::of(run, self.index.asking.contains(id)));
        self.stale.entry(*id).or_insert_with(filed);
        Some(run)
    }

    /// Must be called whenever a task of the run starts to wait for approval or a manual decision.
    pub(crate) fn note_question(&mut self, id: RunId) {
        if self.get_mut(&id).is_some() {
            self.index.asking.insert(id);
        }
    }

    /// Files the runs that changed under their current class.
    pub(crate) fn update_index(&mut self) {
        while let Some((id, filed)) = self.stale.pop_first() {
            let Some(run) = self.by_id.get(&id) else { continue };
            let class = self.index.classify(id, run);
            if filed == Some(class) {
                continue;
            }
            self.index.add(id, run, class);
            if let Some(old) = filed {
                self.index.remove(id, run, old);
            }
        }
    }

    /// The index equals one that is built from scratch.
    pub(super) fn check(&self) -> Result<(), String> {
        let expected = Index::of(&self.by_id);
        if self.index == expected && self.stale.is_empty() {
            return Ok(());
        }
        let Self { index, stale, .. } = self;
        Err(format!("the live run index should be {expected:?}, not {index:?} with {stale:?}"))
    }
}

impl Deref for LiveRuns {
    type Target = BTreeMap<RunId, Arc<Run>>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl fmt::Debug for LiveRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.by_id.fmt(f)
    }
}

impl PartialEq for LiveRuns {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl Eq for LiveRuns {}

impl Hash for LiveRuns {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.by_id.hash(hasher);
    }
}

impl Serialize for LiveRuns {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.by_id.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LiveRuns {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let by_id = BTreeMap::deserialize(deserializer)?;
        Ok(Self { index: Index::of(&by_id), by_id, stale: BTreeMap::new() })
    }
}

impl State {
    /// Returns the selected live runs that sort before `before`, newest first. The cost depends on
    /// the number of selected workflows and of runs taken, not on the number of live runs.
    pub fn newest_runs<'a>(
        &'a self,
        selection: &RunSelection,
        before: Option<RunKey>,
    ) -> impl Iterator<Item = RunKey> + use<'a> {
        let range = (Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded));
        let sets = self.runs.index.selected(selection).into_iter();
        let mut rests: Vec<_> = sets.map(|keys| keys.range::<RunKey, _>(range)).collect();
        let heads = rests.iter_mut().enumerate();
        let mut heads: BinaryHeap<(RunKey, usize)> =
            heads.filter_map(|(at, rest)| Some((*rest.next_back()?, at))).collect();
        iter::from_fn(move || {
            let (key, at) = heads.pop()?;
            heads.extend(rests[at].next_back().map(|&next| (next, at)));
            Some(key)
        })
    }

    /// Returns the number of selected live runs, without visiting them.
    #[must_use]
    pub fn count_runs(&self, selection: &RunSelection) -> usize {
        self.runs.index.selected(selection).into_iter().map(BTreeSet::len).sum()
    }

    /// Returns the number of unfinished runs, including child runs, without visiting them.
    #[must_use]
    pub fn unfinished_count(&self) -> usize {
        let classes = self.runs.index.all.iter();
        let unfinished = classes.filter(|(class, _)| !matches!(class.phase, RunPhase::Ended(_)));
        unfinished.map(|(_, keys)| keys.len()).sum()
    }

    /// Returns the names of the workflows that have a live run.
    pub fn live_workflows(&self) -> impl Iterator<Item = &Name> {
        self.runs_of.keys()
    }
}
