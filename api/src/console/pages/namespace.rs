//! The list of namespaces, and the limits, members and grants of the selected one.

use askama::Template;
use quorate_model::{Member, NamespaceGrant};
use quorate_wire::page::Page;
use quorate_wire::view::{NamespaceView, ShareView};
use serde_json::json;

use crate::console::context::PageContext;
use crate::console::form::{Action, Field};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::{t, term};

/// The API field and the label of each quota.
const QUOTAS: [(&str, &str); 4] = [
    ("slots", "Slots"),
    ("live_runs", "Live runs"),
    ("backfills", "Backfills"),
    ("stored_bytes", "Stored bytes"),
];

#[derive(Template)]
#[template(path = "namespaces.html")]
struct NamespacesPage<'a> {
    context: &'a PageContext,
    all: Page<NamespaceView>,
    selected: NamespaceView,
    shares: Page<ShareView>,
}

impl NamespacesPage<'_> {
    /// Returns the field, the label and the limit of each quota. No limit is an empty string.
    fn quotas(&self) -> [(&'static str, &'static str, String); 4] {
        let set = json!(self.selected.quotas);
        let limit = |field: &str| set[field].as_u64().map(|it| it.to_string()).unwrap_or_default();
        QUOTAS.map(|(field, label)| (field, label, limit(field)))
    }

    fn limit(&self) -> Action<'_> {
        let quotas = self.quotas().map(|(field, label, limit)| {
            Field::number(&format!("quotas.{field}"), label)
                .value(limit)
                .hint("Empty means no limit.")
        });
        let weight = Field::number("weight", "Weight").value(self.selected.weight).required();
        Action::line("Save", self.context, "/namespaces/limit").field(weight).fields(quotas)
    }

    fn add(&self) -> Action<'_> {
        let who =
            Field::text("who", "Member").required().hint("For example, group:sales or user:ann");
        Action::line("Save", self.context, "/namespaces/add")
            .fields([who, Field::role(false, None)])
    }

    fn remove(&self, who: &Member) -> Action<'_> {
        let effect = t!("{who} loses this role in {namespace} at once.", who, self.selected.name);
        let form = Action::button("Remove", self.context, "/namespaces/remove").warns(who, effect);
        form.in_row(who).only("who", who)
    }

    fn grant(&self) -> Action<'_> {
        let ways = ["wait", "call"].map(|way| (way.to_owned(), term(way).to_owned()));
        Action::line("Grant", self.context, "/namespaces/grant").fields([
            Field::text("to", "To namespace").required(),
            Field::choice("access", "Access", ways.into()).value("wait"),
            Field::text("workflows", "Workflows").hint("For example, orders-*. Empty means all."),
        ])
    }

    fn revoke(&self, NamespaceGrant { to, access, workflows, .. }: &NamespaceGrant) -> Action<'_> {
        let effect = t!("The workflows of {to} lose this access to {workflows}.", to, workflows);
        let form = Action::button("Revoke", self.context, "/namespaces/revoke").warns(to, effect);
        let form = form.in_row(format!("{to}:{access}:{workflows}"));
        form.only("to", to).only("access", access).only("workflows", workflows)
    }
}

/// `GET /namespaces`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let all = context.get("/v1/namespaces", &[("limit", "1000")]).await?;
    let selected = context.get(&format!("/v1/namespaces/{}", context.namespace), &[]).await?;
    let shares = context.get("/v1/shares", &[("limit", "1000")]).await?;
    render(&NamespacesPage { context: &context, all, selected, shares })
}
