//! Definitions of event triggers, which start runs independently of schedules.

use serde::{Deserialize, Serialize};

use super::ExpectedResult;
use crate::format::Since;
use crate::types::id::{DurationMs, Json, Name};

/// A trigger that starts a run for each event.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TriggerDefinition {
    /// The name, unique within the workflow.
    pub name: Name,
    /// The source of the events.
    pub source: EventSource,
    /// The parameters of the runs, as a JSON object. Strings may be templates that use `event`.
    pub params: Json,
    /// A condition on `event`. An event for which it is false starts no run.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub when: Since<2, Option<String>>,
    /// Whether a template reads `event.headers`. Nodes of format 1 do not provide the headers, so
    /// this keeps the trigger out of a cluster that may still have such nodes.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub reads_headers: Since<2, bool>,
    /// Whether a run that overrides variables leaves the trigger alone.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub ignores_overrides: Since<3, bool>,
    /// The endpoint and the keys for an `s3://` path, as a JSON object. Each value is plain text or
    /// one reference to a secret.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub s3: Since<3, Option<Json>>,
    /// For [`EventSource::Runs`]: the upstream task whose success fires the trigger, in the place of
    /// the end of its run.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub task: Since<5, Option<Name>>,
    /// The asset whose producer `source` and `task` name; see [`AssetRead`](super::AssetRead).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub asset: Since<6, Option<String>>,
}

impl TriggerDefinition {
    /// Creates a trigger that starts a run without parameters for every event.
    #[must_use]
    pub fn new(name: Name, source: EventSource) -> Self {
        let params = Json::new(&serde_json::json!({}));
        Self {
            name,
            source,
            params,
            when: Since(None),
            reads_headers: Since(false),
            ignores_overrides: Since(false),
            s3: Since(None),
            task: Since(None),
            asset: Since(None),
        }
    }
}

/// The source of a trigger's events.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EventSource {
    /// A signed HTTP request.
    Webhook {
        /// The secret used to verify the signature.
        secret: Name,
    },
    /// The end of a run of another workflow.
    Runs {
        /// The upstream workflow.
        workflow: Name,
        /// The result that fires the trigger.
        wanted: ExpectedResult,
    },
    /// A new file on a server's file system, or in a bucket.
    File {
        /// An absolute path or glob pattern.
        path: String,
        /// How long the file must stay unmodified.
        unchanged_for: DurationMs,
        /// The polling interval.
        every: DurationMs,
    },
    /// The success of several workflows for one date.
    AllRuns {
        /// The upstream workflows; at most [`TERMS_MAX`](super::TERMS_MAX).
        #[serde(serialize_with = "crate::format::since::<3, _, _>")]
        workflows: Vec<Name>,
        /// The logical dates that belong together: `same`, `same_hour` or `same_day`.
        window: String,
    },
}

impl EventSource {
    /// Returns the workflows whose runs fire the trigger.
    #[must_use]
    pub fn upstreams(&self) -> &[Name] {
        match self {
            Self::Runs { workflow, .. } => std::slice::from_ref(workflow),
            Self::AllRuns { workflows, .. } => workflows,
            Self::Webhook { .. } | Self::File { .. } => &[],
        }
    }

    /// Whether both sources watch for the same events.
    pub(crate) fn watches_same_events(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File { path, .. }, Self::File { path: other, .. }) => path == other,
            (
                Self::Webhook { .. } | Self::Runs { .. } | Self::File { .. } | Self::AllRuns { .. },
                _,
            ) => self == other,
        }
    }
}
