//! The audit trail.

use askama::Template;
use quorate_model::RunId;
use quorate_wire::page::Page;
use quorate_wire::view::AuditRecordView;

use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;

/// The query parameter and label of each filter.
const FILTERS: [(&str, &str); 3] =
    [("who", "Token"), ("subject", "Resource (run/ID, secret)"), ("workflow", "Workflow")];

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    context: &'a PageContext,
    filters: &'static [(&'static str, &'static str)],
    deeds: Page<AuditRecordView>,
}

/// `GET /audit`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let names = FILTERS.iter().map(|(name, _)| *name).chain(["page_token"]);
    let filters = names.map(|name| (name, context.param(name)));
    let query: Vec<_> = filters.filter(|(_, value)| !value.is_empty()).collect();
    let deeds = context.get("/v1/audit", &query).await?;
    render(&AuditPage { context: &context, filters: &FILTERS, deeds })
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

    /// Returns the console path of a subject, if it has a page.
    fn path(subject: &str) -> Option<String> {
        let (kind, id) = subject.split_once('/')?;
        match kind {
            "run" | "workflow" | "schedule" | "pool" | "worker" => Some(format!("/{kind}s/{id}")),
            "task" => id.split_once('/').map(|(run, task)| format!("/runs/{run}/tasks/{task}")),
            _ => None,
        }
    }
}
