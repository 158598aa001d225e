//! Wire types for the results of bulk actions.

use quorate_model::{ArchivedRun, Name, RunId};
use serde::{Deserialize, Serialize};

use super::RunState;
use crate::error::ValidationIssue;
use crate::time::Time;

/// The result or the preview of a bulk action. A run that fails does not fail the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BulkReport {
    /// Number of runs that the action would change. Zero except in a dry run.
    pub selected: usize,
    /// Number of runs that were changed.
    pub done: usize,
    /// Number of runs to which the action does not apply.
    pub skipped: usize,
    /// Number of runs for which the action failed, or would fail.
    pub failed: usize,
    /// One item per run, in the order of the request. A dry run sorts them by logical date, oldest
    /// first.
    pub items: Vec<BulkItem>,
    /// In a dry run with filters, pass this as `page_token` to preview older runs. Absent if no
    /// more runs match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

impl BulkReport {
    /// Counts the outcomes of `items`.
    #[must_use]
    pub fn of(items: Vec<BulkItem>) -> Self {
        let count = |outcome| items.iter().filter(|item| item.outcome == outcome).count();
        Self {
            selected: count(BulkOutcome::Selected),
            done: count(BulkOutcome::Done),
            skipped: count(BulkOutcome::Skipped),
            failed: count(BulkOutcome::Failed),
            items,
            next_page_token: None,
        }
    }

    /// Builds a preview, oldest logical date first. Reruns that wait for a concurrency limit start
    /// in the order of their creation, so this is the order in which to send them.
    #[must_use]
    pub fn sorted(mut items: Vec<BulkItem>) -> Self {
        items.sort_by_key(|item| (item.logical_time, item.id));
        Self::of(items)
    }

    /// Returns the number of selected runs whose workflow has a newer version.
    #[must_use]
    pub fn outdated(&self) -> usize {
        let selected = self.items.iter().filter(|item| item.outcome == BulkOutcome::Selected);
        selected.filter(|item| item.newer_version.is_some()).count()
    }

    /// Returns the number of runs whose rerun repeats work that has succeeded.
    #[must_use]
    pub fn repeating(&self) -> usize {
        let repeats = |item: &&BulkItem| item.warnings.iter().any(ValidationIssue::repeats_success);
        self.items.iter().filter(repeats).count()
    }

    /// Returns the runs that the previewed action would change.
    #[must_use]
    pub fn selected_runs(&self) -> Vec<RunId> {
        let selected = self.items.iter().filter(|item| item.outcome == BulkOutcome::Selected);
        selected.map(|item| item.id).collect()
    }
}

/// The effect of a bulk action on one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BulkOutcome {
    /// In a dry run: the action would change the run.
    Selected,
    /// The run was rerun, cancelled or deleted.
    Done,
    /// The action does not apply, for example because a run to cancel has finished.
    Skipped,
    /// The action was refused, or could not be completed.
    Failed,
}

impl BulkOutcome {
    /// The outcome on the wire.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Selected => "selected",
            Self::Done => "done",
            Self::Skipped => "skipped",
            Self::Failed => "failed",
        }
    }
}

/// The result of a bulk action for one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BulkItem {
    /// Run ID.
    pub id: RunId,
    /// The effect on the run.
    pub outcome: BulkOutcome,
    /// Workflow name. Only in a dry run, and only if the run was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<Name>,
    /// State of the run. Only in a dry run, and only if the run was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// Logical date of the run. Only in a dry run, and only if the run was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical_time: Option<Time>,
    /// IANA time zone of the run's workflow, if it sets one. Only in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// The workflow's latest version, if the run has an older one. Only in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_version: Option<u32>,
    /// ID of the new run, or of the earlier rerun because of which this run was skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rerun: Option<RunId>,
    /// For a skipped or failed run, the machine-readable error code, such as `forbidden`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// For a skipped or failed run, the human-readable reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Whether the same request, with the same idempotency key, may succeed for this run later.
    pub retryable: bool,
    /// For a rerun, the work that it repeats, and the results that it keeps despite a change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ValidationIssue>,
}

impl BulkItem {
    /// Copies the description of the run from its preview. A result has none, because it must stay
    /// the same when the request is repeated.
    pub fn describe_as(&mut self, preview: &Self) {
        self.workflow.clone_from(&preview.workflow);
        self.timezone.clone_from(&preview.timezone);
        (self.state, self.logical_time) = (preview.state, preview.logical_time);
    }

    /// Creates the item of a selected run, with a description if `found` is given.
    #[must_use]
    pub fn new(id: RunId, found: Option<&ArchivedRun>) -> Self {
        let run = found.map(|found| &*found.run);
        Self {
            id,
            outcome: BulkOutcome::Selected,
            workflow: run.map(|run| run.workflow.clone()),
            state: run.map(RunState::from),
            logical_time: run.map(|run| Time(run.logical_time)),
            timezone: found.and_then(|found| found.definition.timezone.clone()),
            newer_version: None,
            rerun: None,
            code: None,
            detail: None,
            retryable: false,
            warnings: Vec::new(),
        }
    }
}
