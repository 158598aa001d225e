//! The table of a flow's calls.

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::RunId;
use quorate_wire::page::Page;
use quorate_wire::view::{CallView, TaskView};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::translate::Translate;
use crate::console::widgets;

const PAGE_SIZE: &str = "200";

#[derive(Template)]
#[template(path = "calls.html")]
pub(super) struct Calls<'a> {
    context: &'a PageContext,
    /// The path of the task's page.
    path: String,
    rows: Vec<CallView>,
    /// The number of all calls, if the table is a selection.
    total: Option<u64>,
    next: Option<String>,
}

impl HtmlSafe for Calls<'_> {}

impl<'a> Calls<'a> {
    /// The notable calls of a task, if it is a flow.
    pub(super) fn of(context: &'a PageContext, run: RunId, task: &TaskView) -> Option<Self> {
        let calls = task.calls.as_ref().filter(|calls| calls.total > 0)?;
        let total = Some(calls.total).filter(|&total| total > calls.shown.len() as u64);
        let path = format!("/runs/{run}/tasks/{}", task.id);
        Some(Self { context, path, rows: calls.shown.clone(), total, next: None })
    }

    /// Like [`Self::of`]. With `calls=all` in the query, reads a page of all calls.
    pub(super) async fn read(
        context: &'a PageContext,
        run: RunId,
        task: &TaskView,
    ) -> Result<Option<Self>, PageError> {
        let summary = Self::of(context, run, task);
        if context.param("calls").is_empty() {
            return Ok(summary);
        }
        let Some(summary) = summary else { return Ok(None) };
        let route = format!("/v1{}/calls", summary.path);
        let page: Page<CallView> = context.get_page(&route, &[("limit", PAGE_SIZE)]).await?;
        Ok(Some(Self { rows: page.items, total: None, next: page.next_page_token, ..summary }))
    }
}
