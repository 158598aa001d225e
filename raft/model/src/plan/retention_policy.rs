//! Computes the retention limits in force from the settings of all nodes and from a workflow.
//!
//! Deletion cannot be undone, so whenever two sources disagree, the one that keeps more wins.

use super::retention::Retention;
use crate::state::State;
use crate::types::id::{DurationMs, Name, UnixMs};
use crate::types::workflow::{RETAINED_RUNS_MAX, RetentionSettings, RetentionSpec};

/// The default limit on the logs and artifacts of one worker or node.
const DISK_BYTES_DEFAULT: u64 = 10 << 30;

/// How long a limit above the cluster's stays in force after a new version lowers or removes it.
/// Submitting an outdated file must not delete a long history within a minute.
const LOWERING_DELAY: DurationMs = DurationMs(24 * 3_600_000);

/// The retention limits of one workflow, with every default filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionLimits {
    /// The limits on finished runs.
    pub runs: Retention,
    /// How long logs are kept, unless their run is deleted first.
    pub log_age: DurationMs,
    /// How long artifacts are kept, unless their run is deleted first.
    pub artifact_age: DurationMs,
    /// The most bytes of this workflow's logs and artifacts on one worker or node.
    pub workflow_bytes: Option<u64>,
    /// The most bytes of all logs and artifacts on one worker or node.
    pub disk_bytes: u64,
    /// If an earlier version raises a limit: when the last such version stops counting.
    pub held_until: Option<UnixMs>,
}

impl RetentionLimits {
    /// Applies a workflow's `retention` to the settings of one node.
    fn of(settings: &RetentionSettings, own: RetentionSpec) -> Self {
        let (defaults, built_in) = (settings.defaults, Retention::default());
        let capped = |age: Option<DurationMs>| age.map(|age| lowest(age, settings.age_max));
        let age = capped(own.age).or(defaults.age);
        let count = own.runs.map(|runs| lowest(runs, settings.runs_max)).or(defaults.runs);
        // The built-in count must not cut short an age that somebody has asked for.
        let count = count.or_else(|| age.map(|_| lowest(RETAINED_RUNS_MAX, settings.runs_max)));
        let keep_age = age.unwrap_or(built_in.keep_age);
        Self {
            runs: Retention {
                keep_count: count.map_or(built_in.keep_count, |count| count as usize),
                keep_age,
                few_count: built_in.few_count,
                few_age: age.unwrap_or(built_in.few_age),
            },
            log_age: capped(own.log_age).or(defaults.log_age).unwrap_or(keep_age),
            artifact_age: capped(own.artifact_age).or(defaults.artifact_age).unwrap_or(keep_age),
            workflow_bytes: own.bytes,
            disk_bytes: defaults.bytes.unwrap_or(DISK_BYTES_DEFAULT),
            held_until: None,
        }
    }

    /// Raises each limit to the one in `other`, if that one is also above the one in `floor`.
    fn raised(self, other: &Self, floor: &Self) -> Self {
        let age = |of: fn(&Self) -> DurationMs| raise(of(&self), of(other), of(floor));
        let count = |limits: &Self| limits.runs.keep_count;
        Self {
            runs: Retention {
                keep_count: raise(count(&self), count(other), count(floor)),
                keep_age: age(|limits| limits.runs.keep_age),
                few_age: age(|limits| limits.runs.few_age),
                ..self.runs
            },
            log_age: age(|limits| limits.log_age),
            artifact_age: age(|limits| limits.artifact_age),
            disk_bytes: raise(self.disk_bytes, other.disk_bytes, floor.disk_bytes),
            ..self
        }
    }
}

fn lowest<T: Ord + Copy>(value: T, cap: Option<T>) -> T {
    cap.map_or(value, |cap| value.min(cap))
}

fn raise<T: Ord + Copy>(own: T, other: T, floor: T) -> T {
    if other > floor { own.max(other) } else { own }
}

/// The retention settings of all members of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    nodes: Vec<(u64, RetentionSettings)>,
}

impl RetentionPolicy {
    /// Reads the recorded settings of these members. A member without a record has the defaults.
    #[must_use]
    pub fn of(state: &State, members: impl IntoIterator<Item = u64>) -> Self {
        let recorded = |node| (node, state.retention().get(&node).copied().unwrap_or_default());
        Self { nodes: members.into_iter().map(recorded).collect() }
    }

    /// Adds settings that a node may not have recorded yet.
    #[must_use]
    pub fn with(mut self, node: u64, settings: RetentionSettings) -> Self {
        self.nodes.push((node, settings));
        self
    }

    /// Returns the ids of the nodes, each with its settings.
    #[must_use]
    pub fn nodes(&self) -> &[(u64, RetentionSettings)] {
        &self.nodes
    }

    /// Returns the limits for a workflow with this `retention`: the highest that any node allows.
    #[must_use]
    pub fn limits(&self, own: RetentionSpec) -> RetentionLimits {
        let each = self.nodes.iter().map(|(_, settings)| RetentionLimits::of(settings, own));
        let highest = each.reduce(|all, next| all.raised(&next, &all));
        highest.unwrap_or_else(|| RetentionLimits::of(&RetentionSettings::default(), own))
    }

    /// Returns the limits of a stored workflow, or `None` if it does not exist. The latest version
    /// decides for the runs of all versions, and an unsaved run decides nothing.
    #[must_use]
    pub fn of_workflow(&self, state: &State, name: &Name, now: UnixMs) -> Option<RetentionLimits> {
        let mut versions = state.version_outlines(name);
        let mut successor = versions.next()?;
        let mut in_force = self.limits(successor.retention);
        for earlier in versions {
            let until = successor.version.created_at.after(LOWERING_DELAY);
            if until <= now {
                break;
            }
            let cluster = self.limits(RetentionSpec::default());
            let raised = in_force.raised(&self.limits(earlier.retention), &cluster);
            if raised != in_force {
                in_force =
                    RetentionLimits { held_until: in_force.held_until.or(Some(until)), ..raised };
            }
            successor = earlier;
        }
        Some(in_force)
    }
}
