//! The audit trail.

use askama::Template;
use quorate_model::{Name, RunId, WorkerId};
use quorate_wire::page::Page;
use quorate_wire::view::AuditRecordView;

use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    context: &'a PageContext,
    deeds: Page<AuditRecordView>,
}

/// `GET /audit`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let query = Vec::from_iter(context.params("q").map(|text| ("q", text.trim())));
    render(&AuditPage { deeds: context.get_page("/v1/audit", &query).await?, context: &context })
}

impl AuditPage<'_> {
    /// Shortens the run IDs in a subject to their distinctive last digits.
    fn short(subject: &str) -> String {
        let part = |part: &str| match part.parse::<RunId>() {
            Ok(id) => widgets::short(&id),
            Err(_) => part.to_owned(),
        };
        subject.split('/').map(part).collect::<Vec<_>>().join("/")
    }

    /// Returns the console path of a subject, if it still has a page.
    fn path(&self, subject: &str) -> Option<String> {
        let (kind, id) = subject.split_once('/')?;
        let (app, (first, task)) =
            (&self.context.console.app, id.split_once('/').unwrap_or((id, "")));
        if ["run", "task"].contains(&kind) {
            app.run(first.parse().ok()?).ok()??;
            return Some(if task.is_empty() {
                format!("/runs/{id}")
            } else {
                format!("/runs/{first}/tasks/{task}")
            });
        }
        app.with_state(|state| {
            let exists = match kind {
                "worker" => {
                    let worker: WorkerId = id.parse().ok()?;
                    return state.workers().get(&worker).map(|_| format!("/workers/{}", worker.0));
                }
                "workflow" => state.workflows().contains_key(&Name::parse_full(id).ok()?),
                "pool" => state.pools().contains_key(&Name::parse_full(id).ok()?),
                "schedule" => state.schedule(&id.parse().ok()?).is_some(),
                _ => false,
            };
            exists.then(|| format!("/{kind}s/{id}"))
        })
    }
}
