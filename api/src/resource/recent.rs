//! The newest runs of each workflow in a list, reduced to their state and duration.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::{Name, Run, RunId, RunKey, RunOutline, RunSelection, RunSummary};
use quorate_wire::error::Code;
use quorate_wire::time::Time;
use quorate_wire::view::{RecentRun, WorkflowSummary};

use crate::backend::FinishedQuery;
use crate::server::context::AppState;
use crate::server::error::{ApiError, bad_query};
use crate::server::request::Query;

/// Maximum recent runs in one response, over all of its workflows.
const TOTAL_MAX: usize = 2_000;

/// The search of a workflow's history ends after reading this many child runs of `for_each` tasks.
const SKIPPED_MAX: usize = 1_000;

/// Parses the `recent_runs` parameter of a list with `limit` workflows per page.
pub(crate) fn wanted(query: Query<'_>, limit: usize) -> Result<usize, ApiError> {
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
pub(crate) async fn add(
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

/// Returns the saved runs among the `count` newest of a workflow, newest first. Sub-workflow runs
/// count. The child run of a `for_each` task does not, because it is a part of its parent.
fn of_workflow(app: &AppState, name: &Name, count: usize) -> Result<Vec<RecentRun>, ApiError> {
    let entry = |id: RunId, run: &Run| {
        let shown = (!run.is_unsaved()).then(|| RecentRun::of(id, run));
        run.items().is_none().then_some(((run.created.at, id), shown))
    };
    let workflows = Some([name.clone()].into());
    let selection = RunSelection { workflows, children: true, ..RunSelection::default() };
    // Read live runs first. A run archived in between then appears in both, not in neither.
    let mut runs: BTreeMap<RunKey, Option<RecentRun>> = app.with_state(|state| {
        let newest = state.newest_runs(&selection, None);
        newest.filter_map(|(_, id)| entry(id, &state.runs()[&id])).take(count).collect()
    });
    let workflows = vec![name.to_string()];
    let mut query = FinishedQuery { workflows, children: true, ..FinishedQuery::default() };
    let (mut finished, mut skipped) = (Vec::new(), 0);
    while finished.len() < count && skipped < SKIPPED_MAX {
        // Reads grow with the skipped runs, so that many `for_each` tasks take few reads.
        query.limit = (count - finished.len()).max(skipped.min(SKIPPED_MAX - skipped));
        let batch = app.backend.finished_outlines(&query)?;
        skipped += batch.iter().filter(|found| found.is_for_each).count();
        finished.extend(batch.iter().filter(|found| !found.is_for_each).map(finished_entry));
        if batch.len() < query.limit {
            break;
        }
        query.before = batch.last().map(|found| (found.summary.created_at, found.summary.run));
    }
    runs.extend(finished);
    Ok(runs.into_values().rev().take(count).flatten().collect())
}

fn finished_entry(outline: &RunOutline) -> (RunKey, Option<RecentRun>) {
    let RunSummary { run: id, created_at, end, took, .. } = outline.summary;
    let (state, duration_ms) = (end.into(), Some(took.0));
    let run = RecentRun { id, state, created_at: Time(created_at), duration_ms };
    ((created_at, id), (!outline.is_unsaved).then_some(run))
}
