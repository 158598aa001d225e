//! The newest runs of each workflow in a list, reduced to their state and duration.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::{Name, Run, RunId, RunKey, RunSelection};
use quorate_wire::error::Code;
use quorate_wire::view::{RecentRun, WorkflowSummary};

use crate::backend::FinishedQuery;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::{Query, bad_query};

/// Maximum recent runs in one response, over all of its workflows.
const TOTAL_MAX: usize = 2_000;

/// Parses the `recent_runs` parameter of a list with `limit` workflows per page.
pub(super) fn wanted(query: Query<'_>, limit: usize) -> Result<usize, ApiError> {
    let count: usize = query.parsed("recent_runs")?.unwrap_or(0);
    if count.saturating_mul(limit) > TOTAL_MAX {
        let why = format!(
            "{count} runs for each of {limit} workflows exceed the maximum of {TOTAL_MAX} per \
             page; lower recent_runs or limit"
        );
        return Err(bad_query("recent_runs", why));
    }
    Ok(count)
}

/// Adds up to `count` recent runs to each workflow.
pub(super) async fn add(
    app: &Arc<AppState>,
    mut workflows: Vec<WorkflowSummary>,
    count: usize,
) -> Result<Vec<WorkflowSummary>, ApiError> {
    if count == 0 {
        return Ok(workflows);
    }
    let app = Arc::clone(app);
    let read = move || {
        for workflow in &mut workflows {
            workflow.recent_runs = of_workflow(&app, &workflow.name, count)?;
        }
        Ok::<_, ApiError>(workflows)
    };
    let broken = |error| ApiError::new(Code::Internal, format!("cannot list runs: {error}"));
    tokio::task::spawn_blocking(read).await.map_err(broken)?
}

/// Returns the saved runs among the `count` newest of a workflow, newest first.
fn of_workflow(app: &AppState, name: &Name, count: usize) -> Result<Vec<RecentRun>, ApiError> {
    let entry = |id: RunId, run: &Run| {
        ((run.created.at, id), (!run.is_unsaved()).then(|| RecentRun::of(id, run)))
    };
    let selection = RunSelection { workflows: Some([name.clone()].into()), ..Default::default() };
    // Read live runs first. A run archived in between then appears in both, not in neither.
    let mut runs: BTreeMap<RunKey, Option<RecentRun>> = app.with_state(|state| {
        let newest = state.newest_runs(&selection, None).take(count);
        newest.map(|(_, id)| entry(id, &state.runs()[&id])).collect()
    });
    let query = FinishedQuery {
        before: None,
        workflows: vec![name.to_string()],
        ends: Vec::new(),
        children: false,
        limit: count,
    };
    runs.extend(app.backend.finished_runs(&query)?.iter().map(|found| entry(found.id, &found.run)));
    Ok(runs.into_values().rev().take(count).flatten().collect())
}
