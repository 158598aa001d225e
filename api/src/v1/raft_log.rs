//! Backups and Raft log reads.

use axum::Json;
use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use futures_util::stream;
use quorate_model::command::RecordAudit;
use quorate_model::{AuditAction, Command, LogIndex, Request};
use quorate_wire::page::Page;
use quorate_wire::view::EntryView;

use crate::backend::ProposeError;
use crate::server::request::RequestContext;
use crate::server::response::ApiResult;

pub(super) async fn snapshot(context: RequestContext) -> ApiResult {
    let at: Option<u64> = context.query(&["at"])?.parsed("at")?;
    let permit = context.app.open_stream()?;
    let pieces = context.app.backend.backup(at.map(LogIndex)).await?;
    let entry = at.map_or_else(|| "latest".to_owned(), |at| at.to_string());
    let note =
        Command::NoteDeed(RecordAudit { gist: AuditAction::new("download", "backup", &entry) });
    let actor = &context.caller.asker;
    match context.app.backend.propose(Request { asker: Some(actor.clone()), ..note.into() }).await {
        Ok(_) => {}
        // A cluster with full disks needs a backup most.
        Err(ProposeError::DiskFull(_)) => {
            tracing::warn!(?actor, "the disk is full, so the audit log omits this backup download");
        }
        Err(error) => return Err(error.into()),
    }
    let pieces = stream::unfold((pieces, permit), |(mut pieces, permit)| async {
        Some((pieces.recv().await?, (pieces, permit)))
    });
    let name = HeaderValue::from_static("attachment; filename=\"quorate.snapshot\"");
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
        (CONTENT_DISPOSITION, name),
    ];
    Ok((headers, Body::from_stream(pieces)).into_response())
}

pub(super) async fn log(context: RequestContext) -> ApiResult {
    let query = context.query(&["from", "limit"])?;
    let from: Option<u64> = query.parsed("from")?;
    let entries = context.app.backend.entries(from.map(LogIndex), query.limit()?).await?;
    let entries = entries.into_iter().map(EntryView::from).collect();
    Ok(Json(Page::whole(entries)).into_response())
}
