//! Bulk actions on the run list: a preview page, and a result page.
//!
//! The preview has the query of the run list, plus [`OWN_PARAMETERS`]. Its form holds the IDs of
//! the previewed runs and an idempotency key, so confirming twice changes nothing more.

use askama::Template;
use axum::http::Method;
use quorate_wire::error::Code;
use quorate_wire::header::IDEMPOTENCY_KEY;
use quorate_wire::view::{BulkItem, BulkOutcome, BulkReport};
use serde_json::{Value, json};

use crate::console::context::PageContext;
use crate::console::form::{Action, Field, Form, KEEP_RESULTS, KEY, REPEAT_SUCCESSES, back_to};
use crate::console::render::{PageResult, render};
use crate::console::run_filter::{FILTERS, UNDER_WAY, api_filters};
use crate::console::translate::Translate;
use crate::console::widgets::{self, Markup};
use crate::language::{t, term};
use crate::server::error::ApiError;

/// The query parameters of these pages that the run list does not have. `of=filter` selects the
/// whole filter instead of each `run`, and `after` continues past the limit of a batch.
const OWN_PARAMETERS: [&str; 8] =
    ["action", "of", "run", "scope", "again", "version", KEEP_RESULTS, "after"];

/// The texts of an action.
#[derive(Clone, Copy, Debug)]
struct Verb {
    /// The last segment of the API route.
    route: &'static str,
    label: &'static str,
    past: &'static str,
    /// The result of one run.
    done: &'static str,
    explanation: &'static str,
}

const VERBS: [Verb; 3] = [
    Verb {
        route: "retry",
        label: "Rerun",
        past: "Reran",
        done: "started",
        explanation: "Each run gets a new run with the same version and logical date. The oldest \
                      date goes first.",
    },
    Verb {
        route: "cancel",
        label: "run|Cancel",
        past: "Cancelled",
        done: "cancelled",
        explanation: "Stops running tasks and starts no new ones. This cannot be undone.",
    },
    Verb {
        route: "delete",
        label: "Delete",
        past: "Deleted",
        done: "deleted",
        explanation: "Deletes the runs with their logs, artifacts and sub-workflow runs. This \
                      cannot be undone.",
    },
];

impl Verb {
    fn of(context: &PageContext) -> Result<Self, ApiError> {
        let action = context.param("action");
        VERBS.into_iter().find(|verb| verb.route == action).ok_or_else(|| {
            let detail = format!("unknown action {action:?}; use retry, cancel or delete");
            ApiError::new(Code::BadQuery, detail)
        })
    }

    /// Returns the request body, with the options in the page's query.
    fn body(self, context: &PageContext) -> Value {
        if self.route != "retry" {
            return json!({});
        }
        let scope = Some(context.param("scope")).filter(|scope| !scope.is_empty());
        let version = context.params("version").next();
        let again = context.param("again") == "true";
        let keeps = !context.param(KEEP_RESULTS).is_empty();
        json!({ "scope": scope, "version": version, "again": again, KEEP_RESULTS: keeps })
    }
}

#[derive(Template)]
#[template(path = "bulk.html")]
struct BulkPage<'a> {
    context: &'a PageContext,
    verb: Verb,
    report: BulkReport,
    /// Whether this is the preview, and not the result.
    is_preview: bool,
    /// The page token of the next batch. Empty if no more runs match.
    next: String,
    /// The form that the result answers. A repeat must send its key, name and reason unchanged.
    sent: &'a Form,
}

impl BulkPage<'_> {
    fn title(&self) -> String {
        let BulkReport { selected, done, .. } = self.report;
        match (self.is_preview, selected) {
            (true, 0) => t!("No runs to {verb}", term(self.verb.label).to_lowercase()),
            (true, _) => format!("{} {}", term(self.verb.label), counted(selected)),
            (false, _) => format!("{} {}", term(self.verb.past), counted(done)),
        }
    }

    /// Returns the address of the run list that the user came from.
    fn list(&self) -> String {
        with_query("/runs", list_query(self.context))
    }

    /// Returns the filters of the list, to show which runs the action covers.
    fn filters(&self) -> Vec<(String, String)> {
        let mut filters = list_query(self.context);
        filters.retain(|(name, _)| FILTERS.contains(&name.as_str()));
        for (name, value) in &mut filters {
            if name == "state" && value == UNDER_WAY {
                *value = t!("runs|active");
            } else if (name == "state" || name == "trigger") && !value.contains('|') {
                *value = term(value).to_owned();
            }
        }
        filters
    }

    /// Returns the items, with the runs that need attention first.
    fn items(&self) -> Vec<&BulkItem> {
        let mut items: Vec<_> = self.report.items.iter().collect();
        items.sort_by_key(|item| match item.outcome {
            BulkOutcome::Failed => 0,
            BulkOutcome::Selected | BulkOutcome::Done => 1,
            BulkOutcome::Skipped => 2,
        });
        items
    }

    /// Whether the page has a form: to confirm the preview, or to repeat after a temporary error.
    fn has_form(&self) -> bool {
        self.report.selected > 0 || (!self.is_preview && self.has_temporary_error())
    }

    fn form(&self) -> Action<'_> {
        let runs = self.report.items.iter().filter(|item| self.is_sent(item));
        let form = Action::confirm("Try again", self.context).only("next", &self.next);
        let mut form = runs.fold(form, |form, item| form.only("run", item.id));
        if self.repeats_success() {
            form = form.only(REPEAT_SUCCESSES, true);
        }
        if !self.is_preview {
            let form = form.only(BATCH, batch_key(self.sent));
            return ["by", "reason"]
                .into_iter()
                .fold(form, |form, it| form.only(it, self.sent.one(it)));
        }
        form = form.says(self.title()).or_back_to(self.list());
        if self.verb.route != "retry" {
            form = form.destructive("");
        }
        if self.verb.route == "delete" {
            form
        } else {
            form.signed(Field::text("reason", "Reason"))
        }
    }

    fn has_temporary_error(&self) -> bool {
        self.report.items.iter().any(|item| item.retryable)
    }

    /// Whether the form sends this run.
    fn is_sent(&self, item: &BulkItem) -> bool {
        !self.is_preview || item.outcome == BulkOutcome::Selected
    }

    fn has_page(&self, item: &BulkItem) -> bool {
        let is_deleted = self.verb.route == "delete" && item.outcome == BulkOutcome::Done;
        item.workflow.is_some() && !is_deleted
    }

    fn repeats_success(&self) -> bool {
        self.report.repeating() > 0
    }

    fn skips_reruns(&self) -> bool {
        self.is_preview && self.report.items.iter().any(|item| item.rerun.is_some())
    }

    fn outcome(&self, item: &BulkItem) -> Markup {
        match item.outcome {
            BulkOutcome::Selected => {
                widgets::state("queued", &t!("will {verb}", term(self.verb.label).to_lowercase()))
            }
            BulkOutcome::Done => widgets::state("succeeded", self.verb.done),
            BulkOutcome::Skipped => widgets::state("skipped", "skipped"),
            BulkOutcome::Failed => widgets::state("failed", "error"),
        }
    }
}

/// The field with the key of the first try.
const BATCH: &str = "batch";

/// Unlike that of other forms, this key does not depend on the runs. The API applies it to each.
fn batch_key(form: &Form) -> &str {
    form.all(BATCH).next().unwrap_or_else(|| form.one(KEY))
}

fn counted(runs: usize) -> String {
    t!("{count} run{s}", runs)
}

/// Returns the query of this page, without empty values and pagination.
fn pairs(context: &PageContext) -> Vec<(String, String)> {
    let address = context.with("page_token", "");
    let (_, query) = address.split_once('?').unwrap_or_default();
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

/// Returns the parameters that belong to the run list.
pub(crate) fn list_query(context: &PageContext) -> Vec<(String, String)> {
    let mut pairs = pairs(context);
    pairs.retain(|(name, _)| !OWN_PARAMETERS.contains(&name.as_str()));
    pairs
}

fn with_query<N: AsRef<str>>(path: &str, pairs: Vec<(N, String)>) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

fn runs_in(pairs: &[(String, String)]) -> Value {
    pairs.iter().filter(|(name, _)| name == "run").map(|(_, id)| id.as_str()).collect()
}

/// `GET /runs/bulk`: the preview.
pub(crate) async fn preview(context: PageContext) -> PageResult {
    if context.param("action").is_empty() {
        return Ok(back_to("/runs"));
    }
    let verb = Verb::of(&context)?;
    let (mut body, mut query) = (verb.body(&context), Vec::new());
    body["dry_run"] = json!(true);
    if context.param("of") == "filter" {
        query = api_filters(&context).await?;
        let after = Some(context.param("after")).filter(|after| !after.is_empty());
        query.extend(after.map(|after| ("page_token", after.to_owned())));
    } else {
        body["runs"] = runs_in(&pairs(&context));
    }
    let path = with_query(&format!("/v1/bulk/runs/{}", verb.route), query);
    let mut report: BulkReport = context.console.api.send(Method::POST, &path, &[], &body).await?;
    let (next, sent) = (report.next_page_token.take().unwrap_or_default(), &Form::default());
    render(&BulkPage { context: &context, verb, report, is_preview: true, next, sent })
}

/// `POST /runs/bulk`: applies the action to the runs in the form, and shows each result.
pub(crate) async fn submit(context: PageContext, form: Form) -> PageResult {
    let verb = Verb::of(&context)?;
    let mut body = verb.body(&context);
    body["runs"] = runs_in(&form.0);
    if !form.one(REPEAT_SUCCESSES).is_empty() {
        body[REPEAT_SUCCESSES] = true.into();
    }
    for field in ["by", "reason"].into_iter().filter(|field| !form.one(field).is_empty()) {
        body[field] = json!(form.one(field));
    }
    let (path, key) = (format!("/v1/bulk/runs/{}", verb.route), batch_key(&form));
    let headers = [(IDEMPOTENCY_KEY, key)];
    // Only a dry run describes the runs, and a deleted run can no longer be described.
    let (api, mut dry) = (&context.console.api, body.clone());
    dry["dry_run"] = json!(true);
    let before: BulkReport = api.send(Method::POST, &path, &[], &dry).await?;
    let mut report: BulkReport = api.send(Method::POST, &path, &headers, &body).await?;
    for item in &mut report.items {
        if let Some(preview) = before.items.iter().find(|preview| preview.id == item.id) {
            item.describe_as(preview);
        }
    }
    let next = form.one("next").to_owned();
    render(&BulkPage { context: &context, verb, report, is_preview: false, next, sent: &form })
}
