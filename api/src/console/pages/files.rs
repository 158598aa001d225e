//! The files page: the project files of a workflow version, and the text of one of them.

use askama::Template;
use axum::http::header;
use futures_util::StreamExt as _;
use quorate_model::{BundleId, Name};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::view::{BundleFileView, WorkflowView};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::error::ApiError;
use crate::server::request::Path;

/// Files per page.
const LIMIT: &str = "200";

/// The folder of Quorate's own Python package in a bundle.
const RUNTIME: &str = "_quorate";

/// Whether a file of a bundle is Quorate's own, and not the user's.
pub(super) fn is_runtime(path: &str) -> bool {
    path.split('/').any(|folder| folder == RUNTIME)
}

/// Maximum bytes shown of a file.
const SHOWN_BYTES_MAX: usize = 256 * 1024;

#[derive(Template)]
#[template(path = "files.html")]
struct FilesPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    /// The selected version.
    shown: &'a WorkflowView,
    files: Page<BundleFileView>,
    preview: Option<Preview>,
}

impl FilesPage<'_> {
    /// Links to a file of the same version, on the same page of the list.
    fn link(&self, file: &BundleFileView) -> String {
        let link = format!("?version={}&file={}", self.shown.version, percent_encode(&file.path));
        match self.context.param("page_token") {
            "" => link,
            token => format!("{link}&page_token={}", percent_encode(token)),
        }
    }
}

/// The start of a file.
pub(super) struct Preview {
    pub(super) path: String,
    /// The API path that downloads the file.
    link: String,
    size: u64,
    /// `None` for a binary file.
    pub(super) text: Option<String>,
    pub(super) is_truncated: bool,
}

impl Preview {
    pub(super) async fn of(
        context: &PageContext,
        bundle: BundleId,
        path: &str,
    ) -> Result<Self, PageError> {
        let link = format!("/v1/bundles/{bundle}/files/{}", percent_encode(path));
        let response = context.console.api.open(&link, &[("stale", "true")]).await?;
        let size = response.headers().get(header::CONTENT_LENGTH);
        let size = size.and_then(|size| size.to_str().ok()?.parse().ok()).unwrap_or(0);
        let (mut chunks, mut bytes) = (response.into_body().into_data_stream(), Vec::new());
        while bytes.len() <= SHOWN_BYTES_MAX
            && let Some(chunk) = chunks.next().await
        {
            let failed =
                |error| ApiError::new(Code::Internal, format!("cannot read {path}: {error}"));
            bytes.extend_from_slice(&chunk.map_err(failed)?);
        }
        let is_truncated = bytes.len() > SHOWN_BYTES_MAX;
        bytes.truncate(SHOWN_BYTES_MAX);
        let text = (!bytes.contains(&0)).then(|| String::from_utf8_lossy(&bytes).into_owned());
        Ok(Self { path: path.to_owned(), link, size, text, is_truncated })
    }
}

/// `GET /workflows/{name}/files?version=3&file=scripts/load.py`. Default: the latest version.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let path = format!("/v1/workflows/{name}");
    let workflow: WorkflowView = context.get(&path, &[]).await?;
    let shown: WorkflowView = match context.param("version").parse::<u32>() {
        Ok(number) => context.get(&format!("{path}/versions/{number}"), &[]).await?,
        Err(_) => workflow.clone(),
    };
    let (mut files, mut preview) = (Page::whole(Vec::new()), None);
    if let Some(bundle) = shown.bundle {
        files =
            context.get_page(&format!("/v1/bundles/{bundle}/files"), &[("limit", LIMIT)]).await?;
        files.items.retain(|file: &BundleFileView| !is_runtime(&file.path));
        if !context.param("file").is_empty() {
            preview = Some(Preview::of(&context, bundle, context.param("file")).await?);
        }
    }
    render(&FilesPage { context: &context, workflow: &workflow, shown: &shown, files, preview })
}

/// Lists all project files of a version.
pub(super) async fn all(
    context: &PageContext,
    version: &WorkflowView,
) -> Result<Vec<BundleFileView>, PageError> {
    let Some(bundle) = version.bundle else { return Ok(Vec::new()) };
    let path = format!("/v1/bundles/{bundle}/files");
    let mut page: Page<BundleFileView> = context.get(&path, &[("limit", "1000")]).await?;
    let mut files = page.items;
    while let Some(token) = page.next_page_token {
        page = context.get(&path, &[("limit", "1000"), ("page_token", &token)]).await?;
        files.append(&mut page.items);
    }
    Ok(files)
}
