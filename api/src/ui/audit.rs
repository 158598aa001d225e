//! The audit trail.

use askama::Template;
use quorate_model::RunId;

use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use crate::page::Page;
use crate::view::DeedView;

/// The query parameter and label of each filter.
const FILTERS: [(&str, &str); 3] =
    [("who", "Token"), ("subject", "Resource (run/ID, secret)"), ("workflow", "Workflow")];

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage<'a> {
    visit: &'a Visit,
    filters: &'static [(&'static str, &'static str)],
    deeds: Page<DeedView>,
}

/// `GET /audit`.
pub(super) async fn page(visit: Visit) -> Drawn {
    let names = FILTERS.iter().map(|(name, _)| *name).chain(["page_token"]);
    let filters = names.map(|name| (name, visit.asked(name)));
    let query: Vec<_> = filters.filter(|(_, value)| !value.is_empty()).collect();
    let deeds = visit.get("/v1/audit", &query).await?;
    draw(&AuditPage { visit: &visit, filters: &FILTERS, deeds })
}

impl AuditPage<'_> {
    /// Shortens the run IDs in a subject to their distinctive last digits.
    fn short(subject: &str) -> String {
        let part = |part: &str| match part.parse::<RunId>() {
            Ok(id) => mark::short(&id),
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
