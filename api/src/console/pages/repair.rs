//! The repair page: shows the plan for a range or for cells of the grid, and starts it.

use askama::Template;
use axum::http::Method;
use quorate_expression::Zone;
use quorate_model::Name;
use quorate_wire::error::{Problem, ValidationIssue};
use quorate_wire::view::{BackfillAccepted, RepairDateView, RepairPlan, WorkflowView};
use serde_json::{Value, json};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{self, Action, Field, Form, KEEP_RESULTS, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::{self, Topic, t, term};
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "repair.html")]
struct RepairPage<'a> {
    context: &'a PageContext,
    workflow: WorkflowView,
    plan: Option<RepairPlan>,
    problem: Option<Box<Problem>>,
}

impl RepairPage<'_> {
    fn repeats_success(&self) -> bool {
        self.plan.iter().flat_map(|plan| &plan.named_warnings).any(ValidationIssue::repeats_success)
    }

    /// Returns the start of the range. By default, it is the oldest overdue date.
    fn first(&self) -> String {
        let zone = Zone::named(&self.workflow.timezone).unwrap_or_default();
        let overdue = self.workflow.overdue.as_ref().map(|it| zone.date_time(it.logical_time.0.0));
        self.context.params("from").next().map(str::to_owned).or(overdue).unwrap_or_default()
    }

    fn form(&self, plan: &RepairPlan) -> Action<'_> {
        let form = Action::confirm("Repair", self.context).only("digest", &plan.digest);
        let form = form.says(t!("Repair {repairable} date{s}", plan.repairable()));
        form.signed(Field::text("reason", "Reason"))
    }

    /// Formats a date of the plan. That of a downstream workflow has its own UTC offset.
    fn local(&self, date: &RepairDateView) -> String {
        if date.workflow != self.workflow.name {
            return date.local.clone();
        }
        self.context.now.for_dates(Some(&self.workflow.timezone)).logical(&date.logical_time)
    }

    fn changes(version: &quorate_wire::view::ReusedVersion) -> String {
        version.changes(|text| term(text).to_owned())
    }

    /// Translates [`RepairDateView::work`], and leaves the names of tasks as they are.
    fn work(date: &RepairDateView) -> String {
        if date.detail.is_some() || date.tasks.is_empty() {
            return language::sentence(Topic::Error, &date.work());
        }
        let tasks = date.tasks.iter().map(|task| task.describe(|text| term(text).to_owned()));
        tasks.collect::<Vec<_>>().join(", ")
    }
}

/// `GET /workflows/{name}/repair`. Select with `from` and `to`, or with `cell=DATE[/TASK]`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let has_selection = !context.param("from").is_empty() || !context.param("cell").is_empty();
    let (mut plan, mut problem) = (None, None);
    if has_selection && context.may(&context.path) {
        let mut body = selection(&context);
        body["dry_run"] = true.into();
        let route = format!("/v1/workflows/{name}/repairs");
        match context.console.api.send(Method::POST, &route, &[], &body).await {
            Ok(found) => plan = Some(found),
            Err(PageError(found)) => problem = Some(found),
        }
    }
    render(&RepairPage { context: &context, workflow, plan, problem })
}

/// `POST /workflows/{name}/repair`: starts the plan that the page showed for the same query.
pub(crate) async fn start(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let mut request = form.request(&context)?;
    request.body = selection(&context);
    for field in ["digest", "by", "reason"] {
        request.body[field] = form.one(field).into();
    }
    request.send::<BackfillAccepted>().await?;
    Ok(back_to(&format!("/workflows/{name}")))
}

fn selection(context: &PageContext) -> Value {
    let cell = |text: &str| match text.split_once('/') {
        Some((date, task)) => json!({ "date": date, "task": task }),
        None => json!({ "date": text }),
    };
    json!({
        "from": context.params("from").next(),
        "to": context.params("to").next(),
        "cells": context.params("cell").map(cell).collect::<Vec<_>>(),
        "tasks": context.params("task").collect::<Vec<_>>(),
        "downstream": context.param("downstream") == "true",
        KEEP_RESULTS: !context.param(KEEP_RESULTS).is_empty(),
    })
}
