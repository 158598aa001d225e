//! The versions page: a workflow's versions and the diff between two of them.

use askama::Template;
use quorate_model::{BundleId, Name};
use quorate_wire::diff::{Change, diff_with_files};
use quorate_wire::page::Page;
use quorate_wire::view::{VersionSummary, WorkflowView};
use serde_json::Value;
use tokio::task::spawn_blocking;

use super::files::{self, Preview};
use super::python;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::patch::Patch;
use crate::server::request::Path;

/// Maximum changes shown.
const CHANGES_MAX: usize = 500;

/// Maximum scripts and files that are compared line by line.
const PATCHES_MAX: usize = 20;

pub(super) struct Row {
    pub(super) change: Change,
    pub(super) patch: Option<Patch>,
}

#[derive(Template)]
#[template(path = "versions.html")]
struct VersionsPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    versions: Page<VersionSummary>,
    /// The selected version, and the version that it is compared with.
    shown: &'a WorkflowView,
    before: Option<&'a WorkflowView>,
    changes: Vec<Row>,
    python: Option<Preview>,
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
    let (changes, omitted) = match &before {
        Some(before) => compare(&context, before, &shown).await?,
        None => (Vec::new(), 0),
    };
    let python = python::source(&context, &shown).await?;
    let (context, workflow, shown, before) = (&context, &workflow, &shown, before.as_ref());
    render(&VersionsPage { context, workflow, versions, shown, before, changes, python, omitted })
}

/// Returns the changes between two versions, and the number of those that are left out.
pub(super) async fn compare(
    context: &PageContext,
    before: &WorkflowView,
    shown: &WorkflowView,
) -> Result<(Vec<Row>, usize), PageError> {
    let mut changes = if before.bundle == shown.bundle {
        diff_with_files(before, shown, &[], &[])
    } else {
        let (old, new) = (files::all(context, before).await?, files::all(context, shown).await?);
        diff_with_files(before, shown, &old, &new)
    };
    changes.retain(|change| !change.path.strip_prefix("files.").is_some_and(files::is_runtime));
    if let Some(own) = shown.python_file() {
        // The Python file comes first, because the other changes are generated from it.
        changes.sort_by_key(|change| change.path.strip_prefix("files.") != Some(own.as_str()));
    } else if before.python_file().is_none() {
        // The workflow's own file shows all other changes as their author has written them.
        changes.retain(|change| change.path.starts_with("files."));
        let [old, new] =
            [before, shown].map(|it| Some(format!("{}\n", it.source.trim_end()).into()));
        if old != new {
            changes.insert(0, Change { path: String::new(), before: old, after: new });
        }
    }
    let omitted = changes.len().saturating_sub(CHANGES_MAX);
    changes.truncate(CHANGES_MAX);
    Ok((with_patches(context, changes, [before.bundle, shown.bundle]).await?, omitted))
}

/// Adds a line diff to each change of a project file, or of a script in the workflow file.
async fn with_patches(
    context: &PageContext,
    changes: Vec<Change>,
    [old_bundle, new_bundle]: [Option<BundleId>; 2],
) -> Result<Vec<Row>, PageError> {
    let (mut rows, mut compared) = (Vec::new(), 0);
    for change in changes {
        let Change { path, before, after } = &change;
        let texts = if compared == PATCHES_MAX {
            None
        } else if let Some(file) = path.strip_prefix("files.") {
            compared += 1;
            let old = text(context, before.as_ref().and(old_bundle), file).await?;
            old.zip(text(context, after.as_ref().and(new_bundle), file).await?)
        } else if let (Some(Value::String(old)), Some(Value::String(new))) = (before, after)
            && (path.is_empty() || [old, new].iter().any(|text| text.trim_end().contains('\n')))
        {
            compared += 1;
            Some((old.clone(), new.clone()))
        } else {
            None
        };
        let mut patch = None;
        if let Some((old, new)) = texts {
            patch = spawn_blocking(move || Patch::between(&old, &new)).await.ok().flatten();
        }
        rows.push(Row { change, patch });
    }
    Ok(rows)
}

/// Reads a project file, which is empty without a bundle. Returns `None` if it is binary, large or
/// only for authors.
async fn text(
    context: &PageContext,
    bundle: Option<BundleId>,
    path: &str,
) -> Result<Option<String>, PageError> {
    let Some(bundle) = bundle else { return Ok(Some(String::new())) };
    match Preview::of(context, bundle, path).await {
        Ok(Preview { text, is_truncated, .. }) => Ok(text.filter(|_| !is_truncated)),
        Err(PageError(problem)) if problem.status == 403 => Ok(None),
        Err(other) => Err(other),
    }
}
