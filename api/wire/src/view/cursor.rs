//! The cursors of a workflow's tasks.

use quorate_model::{Name, State};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::time::Time;

/// The position of a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CursorView {
    /// Task ID.
    pub task: Name,
    /// Parameters that select this cursor, where they differ from their defaults.
    pub params: Value,
    /// Position at which the next run starts. Null for the beginning.
    pub value: Value,
    /// Logical date of the run that moved the cursor last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical_time: Option<Time>,
}

impl CursorView {
    /// Lists the cursors of a workflow. Returns `None` if it does not exist.
    #[must_use]
    pub fn all(state: &State, workflow: &Name) -> Option<Vec<Self>> {
        let mut all = Vec::new();
        for task in &state.latest_definition(workflow)?.tasks {
            let Some(spec) = task.cursor.as_ref() else { continue };
            let progress = state.progress(workflow, &task.id);
            let marks = progress.map(|it| it.cursors()).unwrap_or_default();
            let view = |params, value, logical_time| Self {
                task: task.id.clone(),
                params,
                value,
                logical_time,
            };
            if marks.is_empty() {
                let start = progress.and_then(|it| it.reset.as_ref()).map(|it| it.value.value());
                all.push(view(serde_json::json!({}), start.into(), None));
            }
            for mark in marks {
                let value = mark.value.value();
                let value = if spec.is_in_target { value["to"].clone() } else { value };
                all.push(view(mark.params.value(), value, Some(Time(mark.at))));
            }
        }
        Some(all)
    }
}
