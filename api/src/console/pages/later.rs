//! The banner on the pages of a failed run whose date a later run has repaired.

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_expression::Zone;
use quorate_model::{RunId, UNSAVED_VERSION};
use quorate_wire::page::Page;
use quorate_wire::view::{DateView, RunState, RunView};
use serde_json::Value;

use super::cause::Lineage;
use crate::console::context::PageContext;
use crate::console::translate::Translate;
use crate::console::widgets;

/// The run that has done the work of a failed run, or is doing it.
#[derive(Template)]
#[template(path = "later.html")]
pub(super) struct LaterRun {
    pub(super) id: RunId,
    is_active: bool,
    /// The parameters with other values. A date does not compare them across versions, so the
    /// later run may have done other work.
    other_params: Vec<String>,
    /// The later run's name for the date, if its time zone gives another one.
    other_date: Option<String>,
}

impl HtmlSafe for LaterRun {}

impl LaterRun {
    /// Looks at the date of the outermost run. Returns `None` if that date cannot be read.
    pub(super) async fn of(context: &PageContext, run: &RunView) -> Option<Self> {
        if !has_failed(run) {
            return None;
        }
        let lineage = Lineage::of(context, run.clone()).await;
        let root = lineage.root();
        if !has_failed(root) || root.version == UNSAVED_VERSION {
            return None;
        }
        let (path, at) =
            (format!("/v1/workflows/{}/dates", root.workflow), root.logical_time.to_string());
        let query = [("from", &*at), ("to", &*at), ("skip_upstream", "true")];
        let dates: Page<DateView> = context.get(&path, &query).await.ok()?;
        let id = dates.items.first()?.runs.iter().find(|run| run.id == root.id)?.superseded_by?;
        let later: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await.ok()?;
        let own = root.params.as_ref().and_then(Value::as_object).into_iter().flatten();
        let other = own.filter(|(name, value)| {
            later
                .params
                .as_ref()
                .and_then(|all| all.get(name.as_str()))
                .is_some_and(|it| it != *value)
        });
        let other_params = other.map(|(name, _)| name.clone()).collect();
        let other_date = Some(local_date(&later)).filter(|date| *date != local_date(root));
        Some(Self { id, is_active: !later.state.is_final(), other_params, other_date })
    }
}

/// Returns the logical date as the run's tasks got it.
pub(super) fn local_date(run: &RunView) -> String {
    let zone = run.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    zone.date_time(run.logical_time.0.0)
}

fn has_failed(run: &RunView) -> bool {
    run.state.is_final() && run.state != RunState::Succeeded
}
