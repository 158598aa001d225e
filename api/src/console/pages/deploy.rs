//! The list of deploys, and the changes of one.

use askama::Template;
use quorate_wire::diff::Change;
use quorate_wire::page::Page;
use quorate_wire::view::{ChangedWorkflowView, DeployView, SettingChangeView, WorkflowView};

use super::version::{Row, compare};
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::request::Path;

/// The most workflows whose diff a page shows. The others link to theirs.
const DIFFS_MAX: usize = 10;

/// The most workflows that a page lists.
const WORKFLOWS_MAX: usize = 1_000;

#[derive(Template)]
#[template(path = "deploys.html")]
struct DeploysPage<'a> {
    context: &'a PageContext,
    deploys: Page<DeployView>,
}

/// A workflow of a deploy.
struct Section<'a> {
    workflow: &'a ChangedWorkflowView,
    changes: Vec<Row>,
    /// The number of changes that are not shown.
    omitted: usize,
}

#[derive(Template)]
#[template(path = "deploy.html")]
struct DeployPage<'a> {
    context: &'a PageContext,
    deploy: &'a DeployView,
    settings: Vec<Row>,
    sections: Vec<Section<'a>>,
}

/// `GET /deploys`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let deploys = context.get_page("/v1/deploys", &[]).await?;
    render(&DeploysPage { context: &context, deploys })
}

/// `GET /deploys/{deploy}`.
pub(crate) async fn page(Path(id): Path<u64>, context: PageContext) -> PageResult {
    let deploy: DeployView = context.get(&format!("/v1/deploys/{id}"), &[]).await?;
    let mut sections = Vec::new();
    for (at, workflow) in deploy.workflows.iter().take(WORKFLOWS_MAX).enumerate() {
        let (mut changes, mut omitted) = (Vec::new(), 0);
        if let Some(numbers) = workflow.before.zip(workflow.after).filter(|_| at < DIFFS_MAX) {
            let [before, after] = <[u32; 2]>::from(numbers)
                .map(|it| format!("/v1/workflows/{}/versions/{it}", workflow.name));
            // The workflow may have been deleted since, or have dropped these versions.
            if let Ok(before) = context.get::<WorkflowView>(&before, &[]).await
                && let Ok(after) = context.get(&after, &[]).await
            {
                (changes, omitted) = compare(&context, &before, &after).await?;
            }
        }
        sections.push(Section { workflow, changes, omitted });
    }
    let row = |SettingChangeView { path, before, after }| Row {
        change: Change { path, before, after },
        patch: None,
    };
    let settings = deploy.settings.iter().cloned().map(row).collect();
    render(&DeployPage { context: &context, deploy: &deploy, settings, sections })
}
