//! The results on a task's page: tables, JSON, Markdown and images.

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::{Name, RunId};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Problem;
use quorate_wire::view::{PreviewKind, PreviewView, PreviewsView, TaskView};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::plot::grouped;
use crate::language::t;

/// Later previews start folded, so that the log stays near.
const OPEN_MAX: usize = 4;

#[derive(Template)]
#[template(path = "previews.html")]
pub(super) struct Previews {
    /// The run that has the artifacts.
    run: RunId,
    task: Name,
    found: PreviewsView,
    /// Set if the previews have expired or cannot be reached.
    problem: Option<Box<Problem>>,
    open: usize,
}

impl HtmlSafe for Previews {}

impl Previews {
    /// Returns `None` for a task that has not finished.
    pub(super) async fn read(context: &PageContext, run: RunId, task: &TaskView) -> Option<Self> {
        if !task.state.is_final() || task.attempts.is_empty() && task.done_by.is_none() {
            return None;
        }
        let path = format!("/v1/runs/{run}/tasks/{}/previews", task.id);
        let (found, problem) = match context.get::<PreviewsView>(&path, &[]).await {
            Ok(found) => (found, None),
            Err(PageError(problem)) => (PreviewsView::default(), Some(problem)),
        };
        // The reader of a failure wants the log first.
        let open = if task.state.is_failure() { 0 } else { OPEN_MAX };
        Some(Self { run: found.run.unwrap_or(run), task: task.id.clone(), found, problem, open })
    }

    pub(super) fn has_models(&self) -> bool {
        self.found.has_models
    }

    fn download(&self, preview: &PreviewView) -> String {
        let path: Vec<_> = preview.name.split('/').map(percent_encode).collect();
        let task = percent_encode(self.task.as_str());
        format!("/v1/runs/{}/artifacts/{}?task={task}", self.run, path.join("/"))
    }
}

/// Describes the whole result, such as `1,200 rows · 4 columns · 50 KiB`.
fn facts(preview: &PreviewView) -> String {
    let facts = [
        preview.row_count.map(|count| t!("{count} row{s}", grouped(count))),
        preview.column_count.map(|count| t!("{count} column{s}", count)),
        preview.size.as_ref().map(widgets::bytes),
    ];
    facts.into_iter().flatten().collect::<Vec<_>>().join(" · ")
}

/// Says which part of the result the preview has, unless that is all.
fn extent(preview: &PreviewView) -> Option<String> {
    let (rows, columns) = (preview.rows.len() as u64, preview.columns.len() as u64);
    if preview.kind != PreviewKind::Table {
        preview.truncated.then(|| t!("Only the start of this file is shown."))
    } else if preview.column_count > Some(columns) {
        Some(t!("Rows shown: {rows}. Columns shown: {columns}.", rows, columns))
    } else {
        (preview.row_count != Some(rows)).then(|| t!("Rows shown: {rows}.", rows))
    }
}
