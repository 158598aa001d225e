//! Assets: named data that tasks update, and on which a schedule can start runs.
//!
//! Unlike a trigger, a schedule on assets knows no dates. It collects events until its condition
//! holds, and one run then takes them all.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::types::id::{Json, Name, RunId, UnixMs};

/// The most assets in one condition, and the most outlets of a task.
pub const ASSETS_MAX: usize = 1_000;

/// The longest name of an asset, in bytes.
pub const ASSET_BYTES_MAX: usize = 1_500;

/// The size of the events that one queue keeps. They must fit into the parameters of a run.
pub const ASSET_EVENTS_BYTES_MAX: usize = 192 * 1024;

/// The task output that maps assets to the extra data of their events, and the parameter in which a
/// run gets its events.
pub const ASSET_EVENTS: &str = "asset_events";

/// A part of an [`AssetCondition`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AssetTerm {
    /// The asset has a pending event.
    Asset(String),
    /// All of the preceding terms, of which there are this many.
    All(u32),
    /// Any of them.
    Any(u32),
}

/// A condition on assets, in postfix order so that nothing recurses over it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AssetCondition(pub Vec<AssetTerm>);

impl AssetCondition {
    /// Returns the assets, in the order of the file.
    pub fn assets(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|term| match term {
            AssetTerm::Asset(name) => Some(name.as_str()),
            AssetTerm::All(_) | AssetTerm::Any(_) => None,
        })
    }

    /// Evaluates the condition. `join` learns whether all parts are needed. Returns `None` if the
    /// terms do not form one condition.
    pub fn fold<T>(&self, leaf: impl Fn(&str) -> T, join: impl Fn(bool, Vec<T>) -> T) -> Option<T> {
        let mut stack = Vec::new();
        for term in &self.0 {
            let value = match *term {
                AssetTerm::Asset(ref name) => leaf(name),
                AssetTerm::All(0) | AssetTerm::Any(0) => return None,
                AssetTerm::All(count) | AssetTerm::Any(count) => {
                    let parts = stack.split_off(stack.len().checked_sub(count as usize)?);
                    join(matches!(term, AssetTerm::All(_)), parts)
                }
            };
            stack.push(value);
        }
        stack.pop().filter(|_| stack.is_empty())
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.0.len() <= 2 * ASSETS_MAX
            && self.assets().all(|name| name.len() <= ASSET_BYTES_MAX)
            && self.fold(|_| (), |_, _| ()).is_some()
    }
}

impl fmt::Display for AssetCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |needs_all, mut parts: Vec<(String, bool)>| {
            if parts.len() == 1 {
                return parts.remove(0);
            }
            let wrap = |(text, is_group)| if is_group { format!("({text})") } else { text };
            let parts: Vec<String> = parts.into_iter().map(wrap).collect();
            (parts.join(if needs_all { " & " } else { " | " }), true)
        };
        f.write_str(&self.fold(|name| (name.to_owned(), false), join).unwrap_or_default().0)
    }
}

/// One update of an asset.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AssetEvent {
    /// The asset.
    pub asset: String,
    /// When the task succeeded.
    pub at: UnixMs,
    /// `None` for an event that was imported from another scheduler.
    pub source: Option<AssetSource>,
    /// The task's data about the update.
    pub extra: Option<Json>,
}

/// The task that has updated an asset.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AssetSource {
    /// Its workflow, without the namespace.
    pub workflow: Name,
    /// Its run. For an item, this is the run that has the loop.
    pub run: RunId,
    /// Its id.
    pub task: Name,
    /// The index of the item.
    pub item: Option<u32>,
}

impl AssetEvent {
    /// Returns the form in which a run gets the event.
    #[must_use]
    pub fn value(&self) -> Value {
        let Self { asset, at, source, extra } = self;
        let mut value = json!({"asset": asset, "time": at.0});
        if let Some(extra) = extra {
            value["extra"] = extra.value();
        }
        if let Some(AssetSource { workflow, run, task, item }) = source {
            (value["workflow"], value["task"]) = (workflow.as_str().into(), task.as_str().into());
            value["run"] = run.to_string().into();
            if let Some(item) = item {
                value["item"] = (*item).into();
            }
        }
        value
    }

    /// An upper bound for the size of [`Self::value`]. JSON doubles a quote in a name.
    fn bytes(&self) -> usize {
        let names = |it: &AssetSource| it.workflow.as_str().len() + it.task.as_str().len() + 84;
        let extra = self.extra.as_ref().map_or(0, |it| it.as_str().len() + 9);
        let escapes = self.asset.matches(['"', '\\']).count();
        self.asset.len() + escapes + 36 + extra + self.source.as_ref().map_or(0, names)
    }
}

/// The events that the next run of a schedule will take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AssetQueue {
    /// The events with their numbers, oldest first.
    pub events: VecDeque<(u64, AssetEvent)>,
    /// For each asset of the condition, the number of its last event that counts, or zero.
    pub pending: BTreeMap<String, u64>,
    /// The number of the last event.
    pub last: u64,
    /// The number of the last event that a run has taken.
    pub consumed: u64,
    /// How many of the oldest events did not fit. They still count for the condition.
    pub dropped: u64,
    /// Whether the condition holds.
    pub is_met: bool,
    /// The start of a pause during which events count, because it only serves a cut-over.
    pub cut_over: Option<UnixMs>,
}

impl AssetQueue {
    pub(crate) fn push(&mut self, event: AssetEvent, counts: bool) {
        let Some(pending) = self.pending.get_mut(&event.asset) else { return };
        self.last += 1;
        if counts {
            *pending = self.last;
        }
        self.events.push_back((self.last, event));
        let mut bytes: usize = self.events.iter().map(|(_, it)| it.bytes()).sum();
        while bytes > ASSET_EVENTS_BYTES_MAX
            && let Some((_, oldest)) = self.events.pop_front()
        {
            bytes -= oldest.bytes();
            self.dropped += 1;
        }
    }

    pub(crate) fn consume(&mut self, through: u64) {
        self.events.retain(|(number, _)| *number > through);
        self.pending.values_mut().filter(|number| **number <= through).for_each(|it| *it = 0);
        (self.consumed, self.dropped) = (through, 0);
    }

    /// Follows the condition of the latest version, and evaluates it.
    pub(crate) fn settle(&mut self, condition: &AssetCondition) {
        let known = |name: &str| (name.to_owned(), self.pending.get(name).copied().unwrap_or(0));
        self.pending = condition.assets().map(known).collect();
        self.events.retain(|(_, event)| self.pending.contains_key(&event.asset));
        let join = |needs_all: bool, parts: Vec<bool>| parts.contains(&!needs_all) != needs_all;
        self.is_met = condition.fold(|name| self.pending[name] > 0, join) == Some(true);
    }

    /// Returns the assets that have an event which counts.
    pub fn pending_assets(&self) -> impl Iterator<Item = &str> {
        self.pending.iter().filter(|(_, number)| **number > 0).map(|(name, _)| name.as_str())
    }
}
