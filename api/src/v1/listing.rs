//! Lists of runs.

use quorate_model::Name;

use crate::resource::listing::{FILTER_PARAMETERS, list};
use crate::server::request::{Path, RequestContext};
use crate::server::response::ApiResult;

pub(super) async fn all(context: RequestContext) -> ApiResult {
    list(&context, &FILTER_PARAMETERS, None).await
}

pub(super) async fn of_workflow(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    list(&context, &FILTER_PARAMETERS[1..], Some(name)).await
}
