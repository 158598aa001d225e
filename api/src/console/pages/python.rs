//! The source of a workflow that is written in Python. It is read-only, because only a client can
//! compile it.

use askama::Template;
use quorate_wire::view::WorkflowView;

use super::files::{self, Preview};
use crate::console::actions::Action;
use crate::console::api::PageError;
use crate::console::context::PageContext;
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

/// Reads the Python file from which a version was compiled, if it has one.
pub(super) async fn source(
    context: &PageContext,
    version: &WorkflowView,
) -> Result<Option<Preview>, PageError> {
    let Some((name, bundle)) = version.python_file().zip(version.bundle) else { return Ok(None) };
    let paths = files::all(context, version).await?.into_iter().map(|file| file.path);
    let named = paths.filter(|path| path.rsplit('/').next() == Some(name));
    let Some(path) = named.min_by_key(String::len) else { return Ok(None) };
    Preview::of(context, bundle, &path).await.map(Some)
}

/// Renders the page that takes the place of the editor.
pub(super) fn page(context: &PageContext, workflow: &WorkflowView, python: Preview) -> PageResult {
    render(&PythonPage { context, workflow, python })
}
