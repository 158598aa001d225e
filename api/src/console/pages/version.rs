//! The versions page: a workflow's versions and the diff between two of them.

use askama::Template;
use quorate_model::Name;
use quorate_wire::diff::{Change, diff_with_files};
use quorate_wire::page::Page;
use quorate_wire::view::{BundleFileView, VersionSummary, WorkflowView};

use crate::console::actions::Action;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::widgets;
use crate::server::request::Path;

/// Maximum changes shown.
const CHANGES_MAX: usize = 500;

#[derive(Template)]
#[template(path = "versions.html")]
struct VersionsPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    versions: Page<VersionSummary>,
    /// The selected version, and the version that it is compared with.
    shown: &'a WorkflowView,
    before: Option<&'a WorkflowView>,
    changes: Vec<Change>,
    /// The number of changes that are not shown.
    omitted: usize,
}

/// `GET /workflows/{name}/versions?version=3&before=1`. By default, compares the latest version
/// with the previous one.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let path = format!("/v1/workflows/{name}");
    let workflow: WorkflowView = context.get(&path, &[]).await?;
    let versions = context.get_page(&format!("{path}/versions"), &[]).await?;
    let version = |number: u32| format!("{path}/versions/{number}");
    let shown: WorkflowView = match context.param("version").parse() {
        Ok(number) => context.get(&version(number), &[]).await?,
        Err(_) => workflow.clone(),
    };
    let before =
        context.param("before").parse().unwrap_or_else(|_| shown.version.saturating_sub(1));
    let before: Option<WorkflowView> =
        if before > 0 { Some(context.get(&version(before), &[]).await?) } else { None };
    let mut changes = match &before {
        Some(before) if before.bundle == shown.bundle => diff_with_files(before, &shown, &[], &[]),
        Some(before) => {
            let (old, new) = (files(&context, before).await?, files(&context, &shown).await?);
            diff_with_files(before, &shown, &old, &new)
        }
        None => Vec::new(),
    };
    let omitted = changes.len().saturating_sub(CHANGES_MAX);
    changes.truncate(CHANGES_MAX);
    let (context, workflow, shown, before) = (&context, &workflow, &shown, before.as_ref());
    render(&VersionsPage { context, workflow, versions, shown, before, changes, omitted })
}

/// Lists all project files of a version.
async fn files(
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
