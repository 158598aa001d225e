//! The versions page: a workflow's versions and the diff between two of them.

use askama::Template;
use quorate_model::Name;

use super::act::Act;
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use crate::answer::At;
use crate::diff::{Change, diff};
use crate::page::Page;
use crate::view::{VersionSummary, WorkflowView};

#[derive(Template)]
#[template(path = "versions.html")]
struct VersionsPage<'a> {
    visit: &'a Visit,
    workflow: &'a WorkflowView,
    versions: Page<VersionSummary>,
    /// The selected version, and the version that it is compared with.
    shown: &'a WorkflowView,
    before: Option<&'a WorkflowView>,
    changes: Vec<Change>,
}

/// `GET /workflows/{name}/versions?version=3&before=1`. By default, compares the latest version
/// with the previous one.
pub(super) async fn page(At(name): At<Name>, visit: Visit) -> Drawn {
    let path = format!("/v1/workflows/{name}");
    let workflow: WorkflowView = visit.get(&path, &[]).await?;
    let versions = visit.get_page(&format!("{path}/versions"), &[]).await?;
    let version = |number: u32| format!("{path}/versions/{number}");
    let shown: WorkflowView = match visit.asked("version").parse() {
        Ok(number) => visit.get(&version(number), &[]).await?,
        Err(_) => workflow.clone(),
    };
    let before = visit.asked("before").parse().unwrap_or_else(|_| shown.version.saturating_sub(1));
    let before: Option<WorkflowView> =
        if before > 0 { Some(visit.get(&version(before), &[]).await?) } else { None };
    let changes = before.as_ref().map(|before| diff(before, &shown)).unwrap_or_default();
    let (visit, workflow, shown, before) = (&visit, &workflow, &shown, before.as_ref());
    draw(&VersionsPage { visit, workflow, versions, shown, before, changes })
}
