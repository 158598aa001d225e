//! The items of a loop, or the tasks of a sub-workflow, on the page of the task that ran them.

use std::sync::Arc;

use askama::Template;
use askama::filters::HtmlSafe;
use futures_util::future::join_all;
use quorate_model::RunId;
use quorate_wire::page::Page;
use quorate_wire::view::TaskState::{
    Asking, Cancelled, Failed, Lost, Queued, Retrying, Running, Skipped, Succeeded, TimedOut,
    UpstreamFailed, Waiting,
};
use quorate_wire::view::{RunView, TaskState, TaskView};

use super::cause::{self, Cause, Lineage};
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::memo::Memo;
use crate::console::translate::Translate;
use crate::console::widgets;

const ROWS_MAX: usize = 50;

/// The states in the order of the list.
const GROUPS: [&[TaskState]; 3] = [
    &[Failed, TimedOut, Lost],
    &[Running, Retrying, Asking],
    &[Waiting, Queued, Succeeded, Skipped, UpstreamFailed, Cancelled],
];

/// The query parameter with the start of a page: a group, a dot, and a page token of that group.
const CURSOR: &str = "items";

/// Each label costs a read of a log, so the others are read only if one of this many exists.
const LABEL_PROBES: usize = 3;

/// Pages of finished loops. Every read from the history decodes all items of a loop.
pub(crate) type Slices = Memo<(RunId, String), Slice, 32>;

/// One page of the tasks of a child run.
#[derive(Debug)]
pub(crate) struct Slice {
    run: RunView,
    tasks: Vec<TaskView>,
    next: Option<String>,
}

impl Slice {
    async fn read(context: &PageContext, id: RunId) -> Result<Self, PageError> {
        let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
        let (first, mut token) = context.param(CURSOR).split_once('.').unwrap_or_default();
        let (mut tasks, mut next) = (Vec::<TaskView>::new(), None);
        let counts = &run.tasks;
        let failed = counts.failed + counts.timed_out + counts.lost;
        let active = counts.running + counts.retrying + counts.asking;
        let sizes = [failed, active, counts.total - failed - active];
        let groups = (first.parse().unwrap_or(0)..GROUPS.len()).filter(|&group| sizes[group] > 0);
        for group in groups {
            if tasks.len() == ROWS_MAX {
                next = Some(format!("{group}."));
                break;
            }
            let limit = (ROWS_MAX - tasks.len()).to_string();
            let mut query: Vec<_> = GROUPS[group].iter().map(|it| ("state", it.text())).collect();
            query.push(("limit", &limit));
            if !token.is_empty() && first == group.to_string() {
                query.push(("page_token", std::mem::take(&mut token)));
            }
            let page: Page<TaskView> = context.get(&format!("/v1/runs/{id}/tasks"), &query).await?;
            // A task of an active run may have moved to this group since the last read.
            tasks.retain(|known| page.items.iter().all(|task| task.id != known.id));
            tasks.extend(page.items.into_iter().map(|task| TaskView { outputs: None, ..task }));
            if let Some(token) = page.next_page_token {
                next = Some(format!("{group}.{token}"));
                break;
            }
        }
        Ok(Self { run: RunView { outputs: None, ..run }, tasks, next })
    }
}

struct Row {
    task: TaskView,
    title: String,
    cause: Option<Cause>,
}

#[derive(Template)]
#[template(path = "nested.html")]
pub(super) struct Nested<'a> {
    context: &'a PageContext,
    /// The child run and its parents.
    lineage: Lineage,
    is_loop: bool,
    rows: Vec<Row>,
    next: Option<String>,
}

impl HtmlSafe for Nested<'_> {}

impl<'a> Nested<'a> {
    /// Reads the latest child run of a task. Returns `None` if the user cannot see one.
    pub(super) async fn read(
        context: &'a PageContext,
        parents: &Lineage,
        task: &TaskView,
    ) -> Result<Option<Self>, PageError> {
        let Some(child) = task.runs.last() else { return Ok(None) };
        let (slices, workflow) = (&context.console.memos.slices, &parents.0[0].workflow);
        let key = (child.run, context.param(CURSOR).to_owned());
        let slice = match slices.get(&key) {
            Some(known) => known,
            None => match Slice::read(context, child.run).await {
                // Every reader of the task may also read a child run of the same workflow.
                Ok(it) if it.run.state.is_final() && it.run.workflow == *workflow => {
                    slices.put(key, it)
                }
                Ok(slice) => Arc::new(slice),
                Err(PageError(problem)) if [403, 404].contains(&problem.status) => return Ok(None),
                Err(error) => return Err(error),
            },
        };
        let probes = slice.tasks.iter().filter(|it| cause::may_have_label(it)).take(LABEL_PROBES);
        let probes = join_all(probes.map(|it| cause::label(context, child.run, it))).await;
        let has_labels = probes.iter().any(Option::is_some);
        let rows = slice.tasks.iter().map(|it| Row::of(context, child.run, it, has_labels));
        let is_awaited = slice.run.parent.as_ref().is_some_and(|parent| parent.wait);
        let above = parents.0.iter().filter(|_| is_awaited);
        Ok(Some(Self {
            context,
            lineage: Lineage([&slice.run].into_iter().chain(above).cloned().collect()),
            is_loop: slice.tasks.iter().any(|task| task.item.is_some()),
            rows: join_all(rows).await,
            next: slice.next.clone(),
        }))
    }

    fn run(&self) -> &RunView {
        &self.lineage.0[0]
    }

    fn failed(&self) -> u32 {
        let counts = &self.run().tasks;
        counts.failed + counts.timed_out + counts.lost
    }

    fn retry(&self, row: &Row) -> Action<'a> {
        self.lineage.retry(self.context, &row.task.id).in_row(&row.task.id)
    }
}

impl Row {
    async fn of(context: &PageContext, run: RunId, task: &TaskView, has_label: bool) -> Self {
        let label = if has_label { cause::label(context, run, task).await } else { None };
        let cause =
            if cause::has_failed(task) { Some(Cause::of(context, run, task).await) } else { None };
        Self { task: task.clone(), title: cause::title(task, label), cause }
    }
}
