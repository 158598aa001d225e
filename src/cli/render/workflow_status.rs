//! `ls workflows -o wide`: adds each workflow's last run and next scheduled time.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_client::{Client, Error, RunQuery};
use quorate_model::Name;
use quorate_wire::page::Page;
use quorate_wire::view::{RunView, ScheduledTimeView, WorkflowSummary};
use serde::Serialize;

use super::local_time;
use super::output::{Cell, Item};
use super::rows::age;

/// Maximum number of concurrent requests for last runs.
const AT_ONCE: usize = 8;

/// A workflow with its last run and next scheduled time.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct WorkflowStatus {
    workflow: WorkflowSummary,
    last: Option<RunView>,
    next: Option<ScheduledTimeView>,
}

/// Fetches the first `limit` workflows.
///
/// # Errors
///
/// If the cluster is unreachable.
pub(crate) async fn fetch(client: &Client, limit: usize) -> Result<Page<WorkflowStatus>, Error> {
    let Page { items, next_page_token, total } = client.workflows_with_dates(limit).await?;
    let mut upcoming = BTreeMap::<Name, ScheduledTimeView>::new();
    for schedule in client.schedules(None).await? {
        let Some(next) = schedule.next else { continue };
        let soonest = upcoming.entry(schedule.workflow).or_insert_with(|| next.clone());
        if next.at < soonest.at {
            *soonest = next;
        }
    }
    let of = async |workflow: WorkflowSummary| {
        let workflows = vec![workflow.name.to_string()];
        let query = RunQuery { workflows, children: true, limit: 1, ..RunQuery::default() };
        let last = client.runs(&query).await?.items.pop();
        Ok::<_, Error>(WorkflowStatus {
            last,
            next: upcoming.get(&workflow.name).cloned(),
            workflow,
        })
    };
    let items = stream::iter(items).map(of).buffered(AT_ONCE).try_collect().await?;
    Ok(Page { items, next_page_token, total })
}

impl Item for WorkflowStatus {
    const KIND: &'static str = WorkflowSummary::KIND;
    const HEADINGS: &'static [&'static str] = &[
        "WORKFLOW",
        "VERSION",
        "TASKS",
        "STATE",
        "UPDATED",
        "DESCRIPTION",
        "LABELS",
        "LAST RUN",
        "RUN AGE",
        "NEXT",
    ];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.workflow.id()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let Self { workflow, last, next } = self;
        let mut cells = workflow.cells(now_ms);
        let nothing = || Cell::maybe(None::<&str>);
        cells.extend([
            last.as_ref().map_or_else(nothing, |run| Cell::state(run.state.text())),
            last.as_ref().map_or_else(nothing, |run| age(run.created_at, now_ms)),
            Cell::maybe(next.as_ref().map(|next| local_time::show(next.at))),
        ]);
        cells
    }
}
