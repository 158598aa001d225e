//! Reruns of finished runs.

use quorate_model::RunId;
use quorate_wire::request::{RetryOptions, RetryRunRequest};

use crate::planning::rerun::checked_rerun;
use crate::planning::start;
use crate::resource::run;
use crate::server::body::read_three;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

pub(super) async fn retry(Path(id): Path<RunId>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (body, attribution, options): (RetryRunRequest, _, RetryOptions) =
        read_three(write.text()?.as_bytes())?;
    let is_dry = body.dry_run;
    write.context.app.backend.catch_up().await?;
    let earlier = run::find(&write.context.app, id)?;
    let workflow = earlier.run.workflow.clone();
    let (start, warnings) =
        match checked_rerun(&write.context, body, &options, attribution, &earlier) {
            Ok((start, warnings)) => (Ok(start), warnings),
            Err(failure) => (Err(failure), Vec::new()),
        };
    start::begin(&write, start, is_dry, workflow, warnings).await
}
