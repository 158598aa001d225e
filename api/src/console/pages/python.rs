//! The source of a workflow that is written in Python. It is read-only, because only a client can
//! compile it.

use askama::Template;
use quorate_wire::view::WorkflowView;

use super::files::Preview;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;

#[derive(Template)]
#[template(path = "python.html")]
struct PythonPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    python: Preview,
}

impl PythonPage<'_> {
    fn is_dag(&self) -> bool {
        self.workflow.source.starts_with("# Generated from the Airflow DAG ")
    }
}

/// Reads the Python file from which a version was compiled, if it has one.
pub(super) async fn source(
    context: &PageContext,
    version: &WorkflowView,
) -> Result<Option<Preview>, PageError> {
    let Some((path, bundle)) = version.python_file().zip(version.bundle) else { return Ok(None) };
    match Preview::of(context, bundle, &path).await {
        // Somebody kept the header in a copy of the generated YAML.
        Err(PageError(problem)) if problem.status == 404 => Ok(None),
        found => found.map(Some),
    }
}

/// Renders the page that takes the place of the editor.
pub(super) fn page(context: &PageContext, workflow: &WorkflowView, python: Preview) -> PageResult {
    render(&PythonPage { context, workflow, python })
}
