//! Wire types for retention.

use quorate_model::plan::{RetentionLimits, RetentionPolicy};
use quorate_model::workflow::{RetentionSettings, RetentionSpec};
use quorate_model::{DurationMs, Name};
use serde::{Deserialize, Serialize};

use crate::time::{Span, Time};

/// The retention limits in force, for the cluster or for one workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RetentionView {
    /// Workflow name. Absent for the limits of workflows that set none of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<Name>,
    /// How long a run is kept after it ends.
    pub age: String,
    /// `age` in milliseconds.
    pub age_ms: u64,
    /// Maximum number of finished runs of a workflow.
    pub runs: usize,
    /// Number of newest runs to which `newest_age` applies instead of `age`.
    pub newest_runs: usize,
    /// How long the newest runs are kept. It equals `age` once an age is configured.
    pub newest_age: String,
    /// `newest_age` in milliseconds.
    pub newest_age_ms: u64,
    /// How long logs are kept, unless their run is deleted first.
    pub log_age: String,
    /// `log_age` in milliseconds.
    pub log_age_ms: u64,
    /// How long artifacts are kept, unless their run is deleted first.
    pub artifact_age: String,
    /// `artifact_age` in milliseconds.
    pub artifact_age_ms: u64,
    /// Maximum size of this workflow's logs and artifacts on one worker or node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow_bytes: Option<u64>,
    /// Maximum size of all logs and artifacts on one worker or node.
    pub disk_bytes: u64,
    /// Until this time, higher limits of an earlier version stay in force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_until: Option<Time>,
    /// The workflow's own `retention`. The cluster may cap it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested: Option<RetentionSpecView>,
    /// Settings of each node. Where they differ, the highest limit is in force.
    pub nodes: Vec<NodeRetentionView>,
}

impl RetentionView {
    /// Builds the view of `limits`, which `policy` computed from `requested`.
    #[must_use]
    pub fn of(
        policy: &RetentionPolicy,
        workflow: Option<Name>,
        requested: RetentionSpec,
        limits: RetentionLimits,
    ) -> Self {
        let RetentionLimits { runs, log_age, artifact_age, workflow_bytes, disk_bytes, held_until } =
            limits;
        let node =
            |&(node, settings): &(u64, RetentionSettings)| NodeRetentionView::of(node, settings);
        Self {
            workflow,
            age: age_text(runs.keep_age),
            age_ms: runs.keep_age.0,
            runs: runs.keep_count,
            newest_runs: runs.few_count.min(runs.keep_count),
            newest_age: age_text(runs.few_age),
            newest_age_ms: runs.few_age.0,
            log_age: age_text(log_age),
            log_age_ms: log_age.0,
            artifact_age: age_text(artifact_age),
            artifact_age_ms: artifact_age.0,
            workflow_bytes,
            disk_bytes,
            held_until: held_until.map(Time),
            requested: RetentionSpecView::of(requested),
            nodes: policy.nodes().iter().map(node).collect(),
        }
    }
}

/// The retention settings that a node started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRetentionView {
    /// Node ID.
    pub node: u64,
    /// Limits for workflows that set none of their own. Absent if the node sets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defaults: Option<RetentionSpecView>,
    /// Longest age that a workflow can set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age: Option<String>,
    /// `max_age` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_ms: Option<u64>,
    /// Highest number of runs that a workflow can set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_runs: Option<u32>,
}

impl NodeRetentionView {
    /// Builds the view of a node's settings.
    #[must_use]
    pub fn of(node: u64, settings: RetentionSettings) -> Self {
        let RetentionSettings { defaults, age_max, runs_max } = settings;
        Self {
            node,
            defaults: RetentionSpecView::of(defaults),
            max_age: age_max.map(age_text),
            max_age_ms: age_max.map(|age| age.0),
            max_runs: runs_max,
        }
    }

    /// Lists the settings as in a configuration file, or returns `defaults`.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut all = self.defaults.as_ref().map(RetentionSpecView::entries).unwrap_or_default();
        all.extend(self.max_age.clone().map(|age| ("max_age", age)));
        all.extend(self.max_runs.map(|runs| ("max_runs", runs.to_string())));
        let all: Vec<_> =
            all.iter().map(|(key, value)| format!("retention_{key}={value}")).collect();
        if all.is_empty() { "defaults".to_owned() } else { all.join(" ") }
    }
}

/// Retention limits as a workflow file or a node's settings give them. Absent means inherited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RetentionSpecView {
    /// How long a run is kept after it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age: Option<String>,
    /// `age` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Maximum number of finished runs of a workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<u32>,
    /// How long logs are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_age: Option<String>,
    /// `log_age` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_age_ms: Option<u64>,
    /// How long artifacts are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_age: Option<String>,
    /// `artifact_age` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_age_ms: Option<u64>,
    /// Maximum size of logs and artifacts on one worker or node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

impl RetentionSpecView {
    /// Builds the view, or returns `None` if no limit is set.
    #[must_use]
    pub fn of(spec: RetentionSpec) -> Option<Self> {
        let RetentionSpec { age, runs, log_age, artifact_age, bytes } = spec;
        (spec != RetentionSpec::default()).then(|| Self {
            age: age.map(age_text),
            age_ms: age.map(|age| age.0),
            runs,
            log_age: log_age.map(age_text),
            log_age_ms: log_age.map(|age| age.0),
            artifact_age: artifact_age.map(age_text),
            artifact_age_ms: artifact_age.map(|age| age.0),
            size_bytes: bytes,
        })
    }

    /// Returns the limits that are set, by their keys in a workflow file.
    #[must_use]
    pub fn entries(&self) -> Vec<(&'static str, String)> {
        let all = [
            ("age", self.age.clone()),
            ("runs", self.runs.map(|runs| runs.to_string())),
            ("log_age", self.log_age.clone()),
            ("artifact_age", self.artifact_age.clone()),
            ("size", self.size_bytes.map(size_text)),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }
}

/// Formats an age in days if it is a whole number of them.
fn age_text(age: DurationMs) -> String {
    const DAY_MS: u64 = 24 * 3_600_000;
    if age.0.is_multiple_of(DAY_MS) {
        format!("{}d", age.0 / DAY_MS)
    } else if age.0 < 3_600_000 && age.0.is_multiple_of(60_000) {
        // A retention age must not use the unit `m`, which could be read as months.
        format!("{}min", age.0 / 60_000)
    } else {
        Span(age).to_string()
    }
}

/// Formats a size exactly, in the largest unit that divides it, such as `10 GiB` or `500 MB`.
#[must_use]
pub fn size_text(bytes: u64) -> String {
    const UNITS: [(&str, u64); 8] = [
        ("TiB", 1 << 40),
        ("TB", 1_000_000_000_000),
        ("GiB", 1 << 30),
        ("GB", 1_000_000_000),
        ("MiB", 1 << 20),
        ("MB", 1_000_000),
        ("KiB", 1 << 10),
        ("kB", 1_000),
    ];
    let (unit, size) =
        UNITS.into_iter().find(|(_, size)| bytes.is_multiple_of(*size)).unwrap_or(("B", 1));
    format!("{} {unit}", bytes / size)
}
