//! The previews that a worker has made of a task's results.

use quorate_model::{ArchivedRun, DurationMs, Name, RunId, TaskId};
use quorate_wire::error::Code;
use quorate_wire::previews::{FOLDER, INDEX};
use quorate_wire::view::PreviewsView;

use crate::backend::{READ_BYTES_MAX, ReadError, ReadFrom};
use crate::resource::file::Source;
use crate::resource::run;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::{Path, RequestContext};
use crate::server::response::{ApiResult, found};

pub(super) async fn get(
    Path((id, name)): Path<(RunId, Name)>,
    context: RequestContext,
) -> ApiResult {
    context.refresh(context.query(&["stale"])?).await?;
    let (index, mut run) = run::find_indexed(&context.app, id)?;
    if let Some(origin) = run.run.tasks[position(&run, &name)?].reused_from() {
        run = run::find(&context.app, origin.run)?;
    }
    let mut view = read(&context.app, &run, position(&run, &name)?).await?;
    view.run = Some(run.id);
    Ok(found(index, &view))
}

fn position(run: &ArchivedRun, task: &Name) -> Result<usize, ApiError> {
    run.definition.position(task.as_str()).ok_or_else(|| {
        ApiError::new(Code::NoSuchTask, format!("run {} has no task {task}", run.id)).of_run(run.id)
    })
}

async fn read(
    app: &AppState,
    run: &ArchivedRun,
    position: usize,
) -> Result<PreviewsView, ApiError> {
    let last = run.run.tasks[position].attempts.last();
    let Some(last) = last.filter(|it| it.files.is_some_and(|files| files.artifacts.is_some()))
    else {
        return Ok(PreviewsView::default());
    };
    let (task, artifact) = (TaskId::new(run.id, position), Some(format!("{FOLDER}/{INDEX}")));
    let source = Source { task, attempt: last.attempt, artifact };
    match source.read(app, ReadFrom::Offset(0), READ_BYTES_MAX, DurationMs(0)).await {
        // A task's own file of this name is no preview.
        Ok(chunk) => Ok(serde_json::from_slice(&chunk.bytes).unwrap_or_default()),
        Err(ReadError::NotFound(_)) => Ok(PreviewsView::default()),
        Err(error) => Err(error.into()),
    }
}
