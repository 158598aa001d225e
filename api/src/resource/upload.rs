//! Receives and stores the archive of a bundle.

use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::header;
use bytes::Bytes;
use futures_util::StreamExt as _;
use quorate_model::command::PutBundle;
use quorate_model::format::Since;
use quorate_model::{BundleId, Command};
use quorate_wire::bundle::Summary;
use quorate_wire::error::Code;
use quorate_wire::time::Span;
use quorate_wire::view::BundleView;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::upload_limit::Limit;
use crate::server::bundle::find;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::{RequestContext, WriteRequest, read_body_with_timeout};
use crate::server::response::ApiResult;
use crate::server::roles::creation_of;

/// An upload fails if no data arrives for this long. Its total time is not limited.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Chunks of an upload that may wait for the disk.
const QUEUED_CHUNKS_MAX: usize = 4;

pub(crate) async fn put(id: BundleId, context: RequestContext, body: Body) -> ApiResult {
    let limit = Limit::of(&context, id).await?;
    if let Err(error) = check_upload(&context, &limit) {
        // Many clients do not read the response until they have sent everything.
        drop(read_body_with_timeout(body).await);
        return Err(error);
    }
    let stored = store(&context.app, id, body, &limit).await?;
    limit.check_stored(&context.app, &stored).await?;
    let Summary { bytes, files, .. } = stored;
    // The path identifies the content, so the idempotency key need not cover the body.
    let write = WriteRequest::new(context, Bytes::new()).await?;
    let owner = write.context.caller.home();
    let uploader = Since(write.context.app.with_state(|state| creation_of(state, owner)));
    let done =
        write.commit(Ok(Command::PutBundle(PutBundle { id, bytes, files, uploader }))).await?;
    done.check_visible(&write.context.app)?;
    let bundle = find(&*write.context.app.backend, id)?;
    Ok(done.on(Json(BundleView::of(id, &bundle))))
}

/// Refuses an upload that cannot succeed, before anything is written.
fn check_upload(context: &RequestContext, limit: &Limit) -> Result<(), ApiError> {
    context.query(&[])?;
    let length = context.header(&header::CONTENT_LENGTH)?.and_then(|text| text.parse::<u64>().ok());
    limit.check(length.unwrap_or(0))
}

/// Streams the body to the backend.
async fn store(
    app: &AppState,
    id: BundleId,
    body: Body,
    limit: &Limit,
) -> Result<Summary, ApiError> {
    let _permit = app.open_upload()?;
    let (sender, archive) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let receive = async move {
        let received = forward(body, &sender, limit).await;
        if let Err(error) = &received {
            // The backend may have given up already.
            drop(sender.send(Err(io::Error::other(error.detail.clone()))).await);
        }
        received
    };
    let (received, stored) =
        tokio::join!(receive, app.backend.put_bundle_within(id, archive, limit.quota()));
    received?;
    stored?.ok_or_else(|| limit.no_room())
}

/// Passes the body on until it ends. If the backend gives up, the rest is read and discarded, so
/// that the client gets to see the backend's error.
async fn forward(
    body: Body,
    sender: &mpsc::Sender<io::Result<Bytes>>,
    limit: &Limit,
) -> Result<(), ApiError> {
    let (mut chunks, mut bytes) = (body.into_data_stream(), 0);
    loop {
        let chunk = timeout(IDLE_TIMEOUT, chunks.next()).await.map_err(|_| {
            let detail = format!("the upload sent no data for {}", Span::from(IDLE_TIMEOUT));
            ApiError::new(Code::BodyTimeout, detail)
        })?;
        let Some(chunk) = chunk else { return Ok(()) };
        let chunk = chunk.map_err(|error| {
            ApiError::new(Code::Syntax, format!("cannot read the request body: {error}"))
        })?;
        bytes += chunk.len() as u64;
        limit.check(bytes)?;
        drop(sender.send(Ok(chunk)).await);
    }
}
