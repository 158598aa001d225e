//! Bundles: the project files of workflows.

use std::fs::File;
use std::io;
use std::ops::Bound;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::stream;
use quorate_model::BundleId;
use quorate_wire::bundle::{BundleFile, MEDIA_TYPE};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::view::{BundleFileView, BundleView, WorkflowView};
use tokio::io::AsyncReadExt as _;

use crate::backend::BundleError;
use crate::resource::upload;
use crate::server::bundle::{find, read_blocking, seek_verified};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::{Path, RequestContext};
use crate::server::response::{ApiResult, found};

/// Size of the chunks of a download.
const CHUNK_BYTES: usize = 128 * 1024;

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let query = context.query(&["limit", "page_token", "count", "stale"])?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let after = position.and_then(|position| position.try_into().ok()).map(BundleId);
    let after = after.map_or(Bound::Unbounded, Bound::Excluded);
    context.refresh(query).await?;
    let (index, page) = context.app.with_state(|state| {
        let readable = context.caller.listed_bundles(state);
        let is_readable = |id: &BundleId| readable.contains(id);
        let mut rest =
            state.bundles().range((after, Bound::Unbounded)).filter(|(id, _)| is_readable(id));
        let items = rest.by_ref().take(limit).map(|(&id, bundle)| BundleView::of(id, bundle));
        let items: Vec<_> = items.collect();
        let end = items.last().filter(|_| rest.next().is_some()).map(|last| last.id.0);
        let total = query.total(|| state.bundles().keys().filter(|id| is_readable(id)).count())?;
        let page = query.page(items, end.as_ref().map(|end| &end[..]));
        Ok::<_, ApiError>((state.applied(), Page { total, ..page }))
    })?;
    Ok(found(index, &page))
}

pub(super) async fn get(Path(id): Path<BundleId>, context: RequestContext) -> ApiResult {
    context.refresh(context.query(&["stale"])?).await?;
    let bundle = find(&*context.app.backend, id)?;
    // If every node has lost the archive, clients must upload it again.
    if let Err(lost @ BundleError::NotFound(_)) = context.app.backend.open_bundle(id).await {
        return Err(lost.into());
    }
    Ok(found(context.app.applied(), &BundleView::of(id, &bundle)))
}

pub(super) async fn put(
    Path(id): Path<BundleId>,
    context: RequestContext,
    body: Body,
) -> ApiResult {
    upload::put(id, context, body).await
}

pub(super) async fn archive(Path(id): Path<BundleId>, context: RequestContext) -> ApiResult {
    context.refresh(context.query(&["stale"])?).await?;
    check_author(&context, id).await?;
    let size = find(&*context.app.backend, id)?.bytes;
    let archive = context.app.backend.open_bundle(id).await?;
    let path = format!("{id}.tar");
    let whole = BundleFile { path, size, executable: false, sha256: id.0, offset: 0 };
    download(&context.app, id, archive, whole, MEDIA_TYPE).await
}

pub(super) async fn files(Path(id): Path<BundleId>, context: RequestContext) -> ApiResult {
    let query = context.query(&["limit", "page_token", "count", "stale"])?;
    let (limit, after) = (query.limit()?, query.page_position()?.unwrap_or_default());
    context.refresh(query).await?;
    let files = context.app.bundles.open(&*context.app.backend, id).await?.files;
    let rest = &files[files.partition_point(|file| file.path.as_bytes() <= after.as_slice())..];
    let items = rest.iter().take(limit).map(BundleFileView::from).collect();
    let end = (rest.len() > limit).then(|| rest[limit - 1].path.as_bytes());
    let total = query.total(|| files.len())?;
    Ok(found(context.app.applied(), &Page { total, ..query.page(items, end) }))
}

pub(super) async fn file(
    Path((id, path)): Path<(BundleId, String)>,
    context: RequestContext,
) -> ApiResult {
    context.refresh(context.query(&["stale"])?).await?;
    let bundle = context.app.bundles.open(&*context.app.backend, id).await?;
    let missing = || ApiError::new(Code::NoSuchFile, format!("bundle {id} has no file {path}"));
    let file = bundle.file(&path).ok_or_else(missing)?.clone();
    if let Err(refusal) = check_author(&context, id).await
        && !is_source(&context, id, &path)
    {
        return Err(refusal);
    }
    download(&context.app, id, bundle.archive, file, "application/octet-stream").await
}

/// Project files may hold credentials, which an author of their namespace could get anyway.
async fn check_author(context: &RequestContext, id: BundleId) -> Result<(), ApiError> {
    let detail = "reading project files requires the author role";
    let checked = context.caller.as_author().check_bundle(&context.app, id, true).await;
    checked.map_err(|_| ApiError::new(Code::Forbidden, detail))
}

/// Whether a file is the Python source of a workflow that the caller may read.
fn is_source(context: &RequestContext, id: BundleId, path: &str) -> bool {
    let caller = context.caller.everywhere();
    context.app.with_state(|state| {
        state.workflows().keys().filter(|name| caller.lists(name)).any(|name| {
            let versions = state.version_outlines(name).filter(|it| it.bundle == Some(id));
            versions.filter_map(|it| state.version_definition(name, it.number)).any(|it| {
                WorkflowView::python_file_of(&it.source, it.folder.as_deref()).as_deref()
                    == Some(path)
            })
        })
    })
}

/// Streams a range of the archive as an attachment.
async fn download(
    app: &AppState,
    id: BundleId,
    mut archive: File,
    file: BundleFile,
    media: &'static str,
) -> ApiResult {
    let permit = app.open_stream()?;
    let BundleFile { path, size, sha256, offset, .. } = file;
    let verify = move || seek_verified(&mut archive, offset, size, sha256).map(|()| archive);
    let content = tokio::fs::File::from_std(read_blocking(id, verify).await?).take(size);
    let chunks = stream::try_unfold((content, permit), |(mut content, permit)| async move {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = content.read_buf(&mut chunk).await?;
        Ok::<_, io::Error>((read > 0).then(|| (Bytes::from(chunk), (content, permit))))
    });
    let name = percent_encode(path.rsplit('/').next().unwrap_or_default());
    let disposition = HeaderValue::try_from(format!("attachment; filename*=UTF-8''{name}"));
    // Project files are untrusted. A browser must never run them as part of this site.
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(media)),
        (header::CONTENT_LENGTH, HeaderValue::from(size)),
        (header::CONTENT_DISPOSITION, disposition.expect("the name is percent-encoded")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox")),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
