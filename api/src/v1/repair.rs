//! Repairs of a workflow's dates.

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use quorate_model::{Name, Reply};
use quorate_wire::error::Code;
use quorate_wire::request::{Attribution, RepairRequest};
use quorate_wire::view::{AssetTask, BackfillAccepted};

use crate::backend::StoreError;
use crate::planning::repair::{Planned, plan};
use crate::resource::asset::Catalog;
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::{Path, RequestContext, WriteRequest};
use crate::server::response::ApiResult;

pub(super) async fn create(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    repair(Some(name), write).await
}

pub(super) async fn of_namespace(write: WriteRequest) -> ApiResult {
    repair(None, write).await
}

async fn repair(name: Option<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (request, attribution): (RepairRequest, Attribution) = write.fields()?;
    let (is_dry, context) = (request.dry_run, write.context.clone());
    context.app.backend.catch_up().await?;
    let producers = producers(&context, name.as_ref(), &request).await?;
    let planned = tokio::task::spawn_blocking(move || {
        plan(&context, (name.as_ref(), &producers), &request, attribution)
    });
    let planned = planned.await.map_err(|error| StoreError(error.to_string()))?;
    if is_dry {
        let Planned { plan, keeps, start } = planned?;
        for command in keeps.iter().chain(&start) {
            write.context.caller.check_scope(&write.context.app, command).await?;
        }
        return Ok(Json(plan).into_response());
    }
    let mut unkeyed = write.clone();
    unkeyed.key = None;
    for keep in planned.iter().flat_map(|it| &it.keeps) {
        unkeyed.commit(Ok(keep.clone())).await?;
    }
    if let Ok(Planned { plan, start: None, .. }) = &planned
        && plan.kept_dates > 0
    {
        return Ok(Json(plan).into_response());
    }
    let detail = "no selected date can be repaired; see the plan, or name a task to rerun";
    let nothing = || ApiError::new(Code::NothingFailed, detail);
    let done = write.commit(planned.and_then(|it| it.start.ok_or_else(nothing))).await?;
    let Reply::BackfillStarted { backfill } = done.reply else { return Err(done.unexpected()) };
    Ok(done
        .on((StatusCode::CREATED, Json(BackfillAccepted { id: backfill, warnings: Vec::new() }))))
}

/// Returns the producers of the asset that a request names, if it names one.
async fn producers(
    context: &RequestContext,
    workflow: Option<&Name>,
    request: &RepairRequest,
) -> Result<Vec<AssetTask>, ApiError> {
    let has_own =
        request.made_by.is_some() || !request.cells.is_empty() || !request.tasks.is_empty();
    if has_own && (request.stale || request.asset.is_some())
        || workflow.is_some() && request.asset.is_some()
    {
        return Err(invalid("stale", "stale and asset select their own tasks and workflows"));
    }
    let Some(name) = &request.asset else { return Ok(Vec::new()) };
    let catalog = Catalog::read(&context.app).await?;
    let asset = &catalog.assets[catalog.find(&context.caller, name)?];
    let producers = Vec::from_iter(asset.producers_for(&context.caller).cloned());
    if producers.is_empty() {
        return Err(invalid("asset", format!("no task produces {name}, so it has no dates")));
    }
    Ok(producers)
}
