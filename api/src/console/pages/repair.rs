//! The repair page: shows the plan for a range or for cells of the grid, and starts it.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, Role};
use quorate_wire::error::{Problem, ValidationIssue};
use quorate_wire::header::IDEMPOTENCY_KEY;
use quorate_wire::view::{BackfillAccepted, RepairDateView, RepairPlan, WorkflowView};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::console::actions::KEEP_RESULTS;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::{self, Topic, term};
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "repair.html")]
struct RepairPage<'a> {
    context: &'a PageContext,
    workflow: WorkflowView,
    plan: Option<RepairPlan>,
    /// The idempotency key, so that a double click starts only one repair.
    key: Uuid,
    problem: Option<Box<Problem>>,
}

impl RepairPage<'_> {
    fn repeats_success(&self) -> bool {
        self.plan.iter().flat_map(|plan| &plan.named_warnings).any(ValidationIssue::repeats_success)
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
    show(&context, &name, None).await
}

/// `POST /workflows/{name}/repair`: starts the plan that the page showed for the same query.
pub(crate) async fn start(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let mut body = selection(&context);
    for field in ["digest", "by", "reason"] {
        body[field] = form.one(field).into();
    }
    let key = [(IDEMPOTENCY_KEY, form.one("key"))];
    let key = if form.one("key").is_empty() { &key[..0] } else { &key[..] };
    match context
        .console
        .api
        .send::<BackfillAccepted>(Method::POST, &route(&name), key, &body)
        .await
    {
        Ok(_) => Ok(back_to(&format!("/workflows/{name}"))),
        // The dates have changed since the preview, so show the new plan.
        Err(PageError(problem)) if problem.status == 409 => {
            show(&context, &name, Some(problem)).await
        }
        Err(error) => Err(error),
    }
}

async fn show(context: &PageContext, name: &Name, mut problem: Option<Box<Problem>>) -> PageResult {
    let workflow = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let has_selection = !context.param("from").is_empty() || !context.param("cell").is_empty();
    let mut plan = None;
    if has_selection && context.role > Role::Viewer {
        let mut body = selection(context);
        body["dry_run"] = true.into();
        match context.console.api.send(Method::POST, &route(name), &[], &body).await {
            Ok(found) => plan = Some(found),
            Err(PageError(found)) => problem = Some(found),
        }
    }
    render(&RepairPage { context, workflow, plan, key: Uuid::now_v7(), problem })
}

fn route(name: &Name) -> String {
    format!("/v1/workflows/{name}/repairs")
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
