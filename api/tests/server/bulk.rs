//! Bulk actions on runs, through the API, the client and the console's forms.

use axum::http::Method;
use quorate_api::backend::ProposeError;
use quorate_api::client::{Bulk, BulkAction, Client};
use quorate_api::request::{BULK_RUNS_MAX, BulkRetryOptions};
use quorate_model::command::{CancelRun, StartRun, WorkflowSource};
use quorate_model::{Command, DurationMs, Outcome, Role, RunId, TaskId};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::access::{self, OWN};
use crate::site::{Answer, ONE, SOON, Site};

const RETRY: &str = "/v1/bulk/runs/retry";
const CANCEL: &str = "/v1/bulk/runs/cancel";
const DELETE: &str = "/v1/bulk/runs/delete";

/// The failed runs from Monday 9 to Sunday 15 November 2026.
const WEEK: &str =
    "state=failed&logical_after=2026-11-09T00:00:00Z&logical_before=2026-11-16T00:00:00Z";

/// Long enough for finished runs to move to the history.
const ARCHIVED: DurationMs = DurationMs(60_000);

fn id(value: &Value) -> RunId {
    value.as_str().unwrap().parse().unwrap()
}

/// Starts a run with a logical date in November 2026. An open site ignores the token.
async fn start(site: &Site, workflow: &str, day: u32) -> RunId {
    let source = format!("{{name: {workflow}, tasks: [{{id: only, run: x}}]}}");
    let body = json!({"workflow": source, "logical_time": format!("2026-11-{day:02}")});
    id(&site.with(OWN, Method::POST, "/v1/runs", &body).await.is(201)["id"])
}

fn fail(site: &Site, run: RunId) -> RunId {
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    site.bare.report(worker, task, site.bare.assign(worker, task), Outcome::Exited { code: 1 });
    run
}

async fn failed(site: &Site, day: u32) -> RunId {
    fail(site, start(site, "etl", day).await)
}

async fn with_key(site: &Site, key: &str, path: &str, body: &Value) -> Value {
    let headers = [("content-type", "application/json"), ("idempotency-key", key)];
    site.send(Method::POST, path, &headers, body.to_string()).await.is(200)
}

/// Returns each run of a report with its error code, or else its outcome.
fn results(report: &Value) -> Vec<(RunId, &str)> {
    let items = report["items"].as_array().unwrap().iter();
    items
        .map(|item| {
            (
                id(&item["id"]),
                item.get("code").unwrap_or_else(|| &item["outcome"]).as_str().unwrap(),
            )
        })
        .collect()
}

/// Returns the original of every rerun, in the order in which the reruns were created.
async fn rerun_originals(site: &Site) -> Vec<RunId> {
    let page = site.with(OWN, Method::GET, "/v1/runs?trigger=retry", &Value::Null).await.is(200);
    let mut runs = page["items"].as_array().unwrap().clone();
    runs.sort_by_key(|run| run["created_index"].as_u64());
    runs.iter().map(|run| id(&run["retry"]["of"])).collect()
}

#[tokio::test]
async fn filter_previews_the_runs_and_ids_rerun_them_in_date_order() {
    let site = Site::new();
    let (sunday, monday) = (failed(&site, 15).await, failed(&site, 9).await);
    site.bare.pass(ARCHIVED);
    let friday = failed(&site, 13).await;
    for outside in [8, 16] {
        failed(&site, outside).await;
    }
    let good = start(&site, "etl", 10).await;
    site.bare.succeed(site.bare.worker(), good, 0, "{}");

    let (path, index) = (format!("{RETRY}?{WEEK}"), site.bare.applied());
    let preview = site.post(&path, &json!({"dry_run": true})).await.is(200);
    let week = [monday, friday, sunday];
    assert_eq!(results(&preview), week.map(|run| (run, "selected")));
    assert_eq!((&preview["selected"], site.bare.applied()), (&json!(3), index));

    let body = json!({"runs": week, "by": "ann", "reason": "fixed"});
    let report = site.post(RETRY, &body).await.is(200);
    assert_eq!(results(&report), week.map(|run| (run, "done")));
    assert_eq!(rerun_originals(&site).await, week);
    let new = site.get(&format!("/v1/runs/{}", id(&report["items"][0]["rerun"]))).await.is(200);
    assert_eq!(new["retry"], json!({"of": monday, "by": "ann", "reason": "fixed"}));
    assert_eq!(new["logical_time"], preview["items"][0]["logical_time"]);
}

#[tokio::test]
async fn unclear_selection_changes_nothing() {
    let site = Site::new();
    let run = failed(&site, 9).await;
    let index = site.bare.applied();
    for path in [RETRY, CANCEL, DELETE] {
        for query in ["", "?state=failed"] {
            let answer = site.post(&format!("{path}{query}"), &json!({})).await;
            assert!(answer.refused(422, "validation")["detail"].to_string().contains("dry_run"));
        }
        let both = site.post(&format!("{path}?workflow=other"), &json!({"runs": [run]})).await;
        both.refused(400, "bad-query");
        let typo = site.post(&format!("{path}?stat=failed"), &json!({"dry_run": true})).await;
        typo.refused(400, "unknown-parameter");
        assert_eq!(site.post(path, &json!({"runs": []})).await.is(200)["items"], json!([]));
        let many = site.post(path, &json!({"runs": vec![run; BULK_RUNS_MAX + 1]})).await;
        assert!(many.refused(422, "validation")["detail"].to_string().contains("limit of 500"));
    }
    assert_eq!(site.bare.applied(), index);
}

#[tokio::test]
async fn each_run_gets_its_own_result() {
    let site = Site::new();
    let (bad, good, active) =
        (failed(&site, 9).await, site.finish(ONE).await, site.start(ONE).await);
    let missing = RunId(Uuid::from_u128(7));
    let body = json!({"runs": [bad, good, active, missing, bad]});
    for (path, expected) in [
        (RETRY, ["done", "nothing-failed", "run-goes-on", "no-such-run"]),
        (DELETE, ["done", "done", "run-goes-on", "no-such-run"]),
        (CANCEL, ["no-such-run", "no-such-run", "done", "no-such-run"]),
    ] {
        let report = site.post(path, &body).await.is(200);
        let expected: Vec<_> = [bad, good, active, missing].into_iter().zip(expected).collect();
        assert_eq!(results(&report), expected, "{path}");
    }
    let report = site.post(CANCEL, &json!({"runs": [active, missing]})).await.is(200);
    assert_eq!(results(&report)[0], (active, "run-ended"));
    assert_eq!([&report["done"], &report["skipped"], &report["failed"]], [0, 1, 1]);
    site.get(&format!("/v1/runs/{good}")).await.refused(404, "no-such-run");
}

#[tokio::test]
async fn filter_without_a_state_selects_the_states_that_the_action_can_change() {
    let site = Site::new();
    let (bad, good, active) =
        (failed(&site, 1).await, site.finish(ONE).await, site.start(ONE).await);
    for (path, body, mut expected) in [
        (RETRY, json!({"dry_run": true}), vec![bad]),
        (RETRY, json!({"dry_run": true, "scope": "all"}), vec![bad, good]),
        (CANCEL, json!({"dry_run": true}), vec![active]),
        (DELETE, json!({"dry_run": true}), vec![bad, good]),
    ] {
        let preview = site.post(path, &body).await.is(200);
        let mut runs: Vec<_> = results(&preview).into_iter().map(|(run, _)| run).collect();
        runs.sort();
        expected.sort();
        assert_eq!(runs, expected, "{path} {body}");
    }
}

#[tokio::test]
async fn run_that_has_a_rerun_is_skipped_unless_asked_again() {
    let site = Site::new();
    let (first, same_day) = (failed(&site, 9).await, failed(&site, 9).await);
    let rerun = id(&site.post(&format!("/v1/runs/{first}/retry"), &json!({})).await.is(201)["id"]);
    let skips = async |other: &str| {
        let body = json!({"runs": [first, same_day], "dry_run": true});
        let preview = site.post(RETRY, &body).await.is(200);
        assert_eq!(results(&preview), [(first, "already-rerun"), (same_day, other)]);
        let report = site.post(RETRY, &json!({"runs": [first]})).await.is(200);
        assert_eq!((&report["skipped"], id(&report["items"][0]["rerun"])), (&json!(1), rerun));
    };
    // While the rerun is active, it does the work of the whole date.
    skips("already-rerun").await;
    fail(&site, rerun);
    site.bare.pass(ARCHIVED);
    skips("selected").await;
    site.post(RETRY, &json!({"runs": [first], "again": true})).await.is(200);
    assert_eq!(rerun_originals(&site).await, [first, first]);
}

#[tokio::test]
async fn only_the_newest_run_of_a_family_of_reruns_is_selected() {
    let site = Site::new();
    let rerun = async |run: RunId| {
        let started = site.post(&format!("/v1/runs/{run}/retry"), &json!({})).await.is(201);
        let run = fail(&site, id(&started["id"]));
        site.bare.pass(ARCHIVED);
        run
    };
    let original = failed(&site, 9).await;
    let first = rerun(original).await;
    let second = rerun(first).await;
    let newest = rerun(original).await;
    let preview = site.post(RETRY, &json!({"dry_run": true})).await.is(200);
    assert_eq!([&preview["selected"], &preview["skipped"]], [1, 3]);
    assert!(results(&preview).contains(&(newest, "selected")), "{preview}");
    let alone = site.post(RETRY, &json!({"runs": [second]})).await.is(200);
    assert_eq!((&alone["skipped"], id(&alone["items"][0]["rerun"])), (&json!(1), newest));
}

#[tokio::test]
async fn queued_runs_are_cancelled_before_the_run_that_holds_their_slot() {
    let site = Site::new();
    let source = "{name: serial, concurrency: 1, tasks: [{id: only, run: x}]}";
    let (running, queued) = (site.start(source).await, site.start(source).await);
    let get = async |run: RunId| site.get(&format!("/v1/runs/{run}")).await.is(200);
    assert_eq!(get(queued).await["state"], "queued");
    let report = site.post(CANCEL, &json!({"runs": [running, queued]})).await.is(200);
    assert_eq!(results(&report), [(running, "done"), (queued, "done")]);
    assert!(get(queued).await["index"].as_u64() < get(running).await["index"].as_u64());
}

#[tokio::test]
async fn sub_workflow_is_not_rerun_beside_its_parent() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/one", &[], ONE).await.is(201);
    let parent = site.start("{name: around, tasks: [{id: call, workflow: one}]}").await;
    site.bare.decide();
    let task = site.get(&format!("/v1/runs/{parent}/tasks/call")).await.is(200);
    let child = fail(&site, id(&task["runs"][0]["run"]));
    site.bare.decide();
    let report = site.post(RETRY, &json!({"runs": [child, parent]})).await.is(200);
    assert_eq!(results(&report), [(child, "already-rerun"), (parent, "done")]);
}

#[tokio::test]
async fn repeated_request_gets_the_first_results() {
    let site = Site::new();
    let runs = [failed(&site, 9).await, failed(&site, 10).await];
    // With `again`, only the key prevents a second rerun.
    let body = json!({"runs": runs, "again": true});
    let send = async || with_key(&site, "k", RETRY, &body).await;
    let (first, second) = tokio::join!(send(), send());
    assert_eq!((&first["done"], &first), (&json!(2), &second));
    assert_eq!(rerun_originals(&site).await, runs);

    let rerun = fail(&site, id(&first["items"][0]["rerun"]));
    let preview = with_key(&site, "k", RETRY, &json!({"dry_run": true, "again": true})).await;
    assert!(results(&preview).contains(&(rerun, "already-rerun")), "{preview}");

    let other = with_key(&site, "k", DELETE, &json!({"runs": runs})).await;
    assert_eq!(results(&other), runs.map(|run| (run, "idempotency-key-reused")));
    for _ in 0..2 {
        let deleted = with_key(&site, "d", DELETE, &json!({"runs": runs})).await;
        assert_eq!(results(&deleted), runs.map(|run| (run, "done")));
    }
}

#[tokio::test]
async fn outage_stops_the_batch_and_a_repeat_completes_it() {
    let site = Site::new();
    let runs = [failed(&site, 9).await, failed(&site, 10).await];
    let body = json!({"runs": runs});
    site.bare.lose_next(ProposeError::Unknown);
    let report = with_key(&site, "k", RETRY, &body).await;
    assert_eq!(results(&report), runs.map(|run| (run, "commit-unknown")));
    assert_eq!(report["items"][1]["retryable"], true);
    assert_eq!(rerun_originals(&site).await, runs[..1]);
    assert_eq!(with_key(&site, "k", RETRY, &body).await["done"], 2);
    assert_eq!(rerun_originals(&site).await, runs);
}

#[tokio::test]
async fn client_repeats_a_batch_after_a_lost_commit() {
    let site = Site::new();
    let runs = [failed(&site, 9).await, failed(&site, 10).await];
    let client = Client::new([site.listen().await.to_string()]).unwrap().with_deadline(SOON);
    let bulk = Bulk::new(BulkAction::Retry(BulkRetryOptions::default()));
    let preview = client.preview_bulk_search(&bulk, &Default::default()).await.unwrap();
    site.bare.lose_next(ProposeError::Unknown);
    let report = client.apply_bulk(&bulk, &preview.selected_runs()).await.unwrap();
    assert_eq!((report.done, report.failed), (2, 0));
    assert_eq!(rerun_originals(&site).await, runs);
}

#[tokio::test]
async fn team_limits_and_audit_records_apply_to_each_run() {
    let site = access::site();
    let mut runs = Vec::new();
    for (day, workflow) in (1..).zip(["ours", "readable", "hidden"]) {
        runs.push(fail(&site, start(&site, workflow, day).await));
    }
    site.bare.pass(ARCHIVED);
    let grant =
        json!({"name": "ann", "role": "author", "workflows": ["ours"], "readable": ["readable"]});
    let token = site.with(OWN, Method::POST, "/v1/tokens", &grant).await.is(201)["token"].take();
    let post = async |path, body: Value| {
        let answer = site.with(token.as_str().unwrap(), Method::POST, path, &body).await;
        assert!(!answer.text.contains("hidden"), "{}", answer.text);
        answer.is(200)
    };
    let preview = post(RETRY, json!({"dry_run": true})).await;
    assert_eq!(results(&preview), [(runs[0], "selected"), (runs[1], "forbidden")]);
    assert_eq!(results(&post(CANCEL, json!({"runs": runs})).await)[2], (runs[2], "no-such-run"));
    for path in [RETRY, DELETE] {
        let expected = [(runs[0], "done"), (runs[1], "forbidden"), (runs[2], "no-such-run")];
        assert_eq!(results(&post(path, json!({"runs": runs})).await), expected);
    }
    let audit = site.with(OWN, Method::GET, "/v1/audit?who=ann&subject=run", &Value::Null).await;
    let records = audit.is(200)["items"].take();
    let records = records.as_array().unwrap();
    assert!(records.iter().all(|record| record["workflow"] == "ours"), "{records:?}");
    assert_eq!((records.len(), &records[0]["subject"]), (2, &json!(format!("run/{}", runs[0]))));
}

#[tokio::test]
async fn rerun_cannot_bypass_an_approval_that_was_added_later() {
    let site = access::site();
    let (gated, free) = (failed(&site, 9).await, fail(&site, start(&site, "free", 10).await));
    let source = json!({"tasks": [
        {"id": "ok", "approval": {"message": "Go", "approvers": ["ann"]}},
        {"id": "only", "needs": "ok", "run": "x"},
    ]});
    site.with(OWN, Method::PUT, "/v1/workflows/etl", &source).await.is(200);
    let bob = site.token("bob", Role::Operator, None);
    let report =
        site.with(&bob, Method::POST, RETRY, &json!({"runs": [gated, free]})).await.is(200);
    assert_eq!(results(&report), [(gated, "forbidden"), (free, "done")]);
    assert!(report["items"][0]["detail"].to_string().contains("bypass the approval"), "{report}");
}

/// Returns the values of a page's hidden fields with this name.
fn hidden<'a>(page: &'a str, name: &str) -> Vec<&'a str> {
    let start = format!("<input type=\"hidden\" name=\"{name}\" value=\"");
    page.split(&start).skip(1).map(|rest| rest.split('"').next().unwrap()).collect()
}

/// Submits the form of a preview page, as a browser without scripts does.
async fn confirm(site: &Site, path: &str, page: &str) -> Answer {
    let mut form = form_urlencoded::Serializer::new(String::new());
    for name in ["key", "next", "run"] {
        form.extend_pairs(hidden(page, name).into_iter().map(|value| (name, value)));
    }
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let answer = site.send(Method::POST, path, &headers, form.finish()).await;
    assert_eq!(answer.status, 200, "{}", answer.text);
    answer
}

#[tokio::test]
async fn console_reruns_only_the_previewed_runs_and_only_once() {
    let site = Site::new();
    let week = [failed(&site, 9).await, failed(&site, 15).await];
    failed(&site, 16).await;
    let list = site.page("/runs?state=failed&from=2026-11-09&to=2026-11-15").await;
    assert_eq!(list.matches("form=\"bulk\"").count(), 2);
    assert!(hidden(&list, "to").contains(&"2026-11-15"), "{list}");

    let path = "/runs/bulk?state=failed&from=2026-11-09&to=2026-11-15&of=filter&action=retry";
    let preview = site.page(path).await;
    assert!(preview.contains("<h1>Rerun 2 runs</h1>"), "{preview}");
    failed(&site, 12).await;
    for _ in 0..2 {
        let result = confirm(&site, path, &preview).await.text;
        assert!(result.contains("<h1>Reran 2 runs</h1>"), "{result}");
        assert_eq!(result.matches("\">etl</a>").count(), 2, "{result}");
        assert_eq!(rerun_originals(&site).await, week);
    }
    let later = site.page(path).await;
    assert!(later.contains("<h1>Rerun 1 run</h1>") && later.contains("2 skipped"), "{later}");
}

#[tokio::test]
async fn console_never_widens_an_empty_selection() {
    let site = Site::new();
    failed(&site, 9).await;
    let page = site.page("/runs/bulk?state=failed&of=selected&action=delete").await;
    assert!(page.contains("No runs are selected") && hidden(&page, "key").is_empty(), "{page}");
    assert!(!page.contains(">selected runs<"), "{page}");
    let page = site.page("/runs/bulk?workflow=&workflow=other&of=filter&action=delete").await;
    assert!(page.contains("<h1>No runs to delete</h1>"), "{page}");
    assert_eq!(site.get("/runs/bulk?action=purge&of=filter").await.status, 400);
    assert_eq!(site.get("/runs/bulk").await.header("location"), Some("/runs"));
}

#[tokio::test]
async fn console_continues_after_the_limit_of_a_batch() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/one", &[], ONE).await.is(201);
    for number in 1..=BULK_RUNS_MAX as u128 + 1 {
        let run = RunId(Uuid::from_u128(number));
        let source = WorkflowSource::Stored { name: "one".parse().unwrap(), version: 1 };
        site.bare.commit(Command::StartRun(Box::new(StartRun::new(run, source))));
        let (reason, by) = Default::default();
        site.bare.commit(Command::CancelRun(CancelRun {
            run,
            reason,
            by,
            grace: None,
            is_bulk: Default::default(),
        }));
        // Many runs share a creation time, including those on both sides of the limit.
        if number % 20 == 0 {
            site.bare.pass(ARCHIVED);
        }
    }
    let path = "/runs/bulk?of=filter&action=delete";
    let preview = site.page(path).await;
    assert!(
        preview.contains("<h1>Delete 500 runs</h1>") && preview.contains("More runs may match")
    );
    let result = confirm(&site, path, &preview).await.text;
    let (before, _) = result.split_once("\">Preview the older runs").unwrap();
    let next = before.rsplit('"').next().unwrap().replace("&#38;", "&").replace("&amp;", "&");
    let rest = site.page(&next).await;
    assert_eq!(hidden(&rest, "run"), [RunId(Uuid::from_u128(1)).to_string()]);
    assert!(!confirm(&site, &next, &rest).await.text.contains("More runs may match"));
    assert_eq!(site.get("/v1/runs").await.is(200)["items"], json!([]));
}
