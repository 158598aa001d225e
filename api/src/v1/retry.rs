//! Reruns of finished runs.

use quorate_model::RunId;
use quorate_wire::request::{RetryOptions, RetryRunRequest};

use crate::planning::rerun::checked_rerun;
use crate::planning::{date_check, repeats, start};
use crate::resource::run;
use crate::server::body::read_three;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

pub(super) async fn retry(Path(id): Path<RunId>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (body, attribution, RetryOptions { version, keep_results, replace, ignore_upstream, .. }): (
        RetryRunRequest,
        _,
        _,
    ) = read_three(write.text()?.as_bytes())?;
    let is_dry = body.dry_run;
    write.context.app.backend.catch_up().await?;
    let earlier = run::find(&write.context.app, id)?;
    let workflow = earlier.run.workflow.clone();
    let planned =
        checked_rerun(&write.context, body, (version, keep_results), attribution, &earlier);
    let (start, warnings) = match planned {
        Ok((mut start, warnings)) => {
            (start.options.0.replaces, start.options.0.ignores_upstream) =
                (replace, ignore_upstream);
            let mut checked = Ok(());
            if keep_results {
                // `begin` reports a refusal by the date.
                let of_date = date_check::check(&write.context, &start).await.unwrap_or_default();
                checked =
                    repeats::check_none(&warnings).and_then(|()| repeats::check_none(&of_date));
            }
            (checked.map(|()| start), warnings)
        }
        Err(failure) => (Err(failure), Vec::new()),
    };
    start::begin(&write, start, is_dry, workflow, warnings).await
}
