//! The console's account of how runs start: as sub-workflows, and through triggers.

use axum::body::Body;
use axum::http::Method;
use quorate_api::AuthMode;
use quorate_api::backend::Backend;
use quorate_api::spec::{Event, run_of_event};
use quorate_model::plan::ResolvedTrigger;
use quorate_model::{Command, DurationMs, RunId, TokenDigest, UnixMs};
use serde_json::{Value, json};

use crate::access::OWN;
use crate::site::{ONE, Site};

const REPORT: &str = "\
name: report
triggers:
  - {name: after, workflow: one}
  - {name: hook, webhook: HOOK}
run: echo
";

fn id(value: &Value) -> RunId {
    value.as_str().unwrap().parse().unwrap()
}

/// Starts a run of `report`, as the leader does for an event.
fn fire(site: &Site, trigger: &str, event: RunId) -> RunId {
    let (workflow, trigger, mut found) =
        ("report".parse().unwrap(), trigger.parse().unwrap(), None);
    site.bare.with_state(&mut |state| found = ResolvedTrigger::find(state, &workflow, &trigger));
    let (id, at) = (event.to_string(), UnixMs(1_795_159_800_000));
    let event = Event { id, about: json!({}), logical_time: at, since: at, depth: 0 };
    let run = RunId(uuid::Uuid::now_v7());
    let start = run_of_event(&found.unwrap(), run, event, &quorate_model::Settings::default());
    site.bare.commit(Command::StartRun(Box::new(start.unwrap())));
    run
}

/// Starts the child run of a task, and returns its ID.
async fn child(site: &Site, run: RunId, task: &str) -> RunId {
    site.bare.decide();
    id(&site.get(&format!("/v1/runs/{run}/tasks/{task}")).await.is(200)["runs"][0]["run"])
}

#[tokio::test]
async fn workflow_pages_show_sub_workflow_runs_but_not_for_each_runs() {
    let (site, each) = (Site::new(), "{tasks: [{id: each, for_each: [a], run: echo}]}");
    site.put_yaml("/v1/workflows/inner", &[], each).await.is(201);
    let outer = site.start("{name: outer, tasks: [{id: call, workflow: inner}]}").await;
    let inner = child(&site, outer, "call").await;
    site.bare.pass(DurationMs(1));
    let items = child(&site, inner, "each").await;
    site.bare.succeed(site.bare.worker(), items, 0, "{}");
    // Check the runs while they are live, and again after they move to the history.
    for _ in 0..2 {
        for path in ["/workflows?q=inner", "/workflows/inner"] {
            let page = site.page(path).await;
            assert!(page.contains(&format!("href=\"/runs/{inner}\"")), "{path}: {page}");
            assert!(!page.contains(&items.to_string()), "{path}: {page}");
            assert!(!page.to_lowercase().contains("no runs"), "{path}: {page}");
        }
        let list = site.get("/v1/workflows?q=inner&recent_runs=1").await.is(200);
        assert_eq!(id(&list["items"][0]["recent_runs"][0]["id"]), inner);
        site.bare.pass(DurationMs(60_000));
    }
    assert_eq!(site.bare.live_runs(), 0);
    assert!(site.page("/runs?workflow=inner").await.contains("leaves out sub-workflow runs"));
}

#[tokio::test]
async fn for_each_runs_do_not_hide_their_parent() {
    let site = Site::new();
    let task = |at: usize| json!({"id": format!("t{at}"), "for_each": ["a"], "run": "ls"});
    let workflow = json!({"name": "wide", "tasks": (0..35).map(task).collect::<Vec<_>>()});
    let run = site.start(&workflow.to_string()).await;
    site.bare.pass(DurationMs(1));
    site.bare.decide();
    assert_eq!(site.bare.live_runs(), 36);
    for path in ["/workflows", "/workflows/wide"] {
        let page = site.page(path).await;
        assert!(page.contains(&format!("href=\"/runs/{run}\"")), "{path}: {page}");
    }
}

#[tokio::test]
async fn workflow_list_shows_triggers() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/report", &[], REPORT).await.is(201);
    let page = site.page("/workflows").await;
    assert!(page.contains("Triggered by a run of one (expected to succeed)"), "{page}");
    assert!(page.contains("Triggered by a webhook") && !page.contains("No schedule"), "{page}");

    let trigger = |at: usize| json!({"name": format!("t{at}"), "workflow": format!("up{at}")});
    let triggers: Vec<_> = (0..5).map(trigger).collect();
    let many = json!({"schedule": "0 3 * * *", "triggers": triggers, "run": "ls"});
    site.put_yaml("/v1/workflows/many", &[], &many.to_string()).await.is(201);
    let page = site.page("/workflows?q=many").await;
    assert_eq!(page.matches("Triggered by").count(), 3, "{page}");
    assert!(page.contains("Every day at 03:00") && page.contains("and 2 more"), "{page}");
}

#[tokio::test]
async fn triggered_run_links_to_its_upstream_run_only_for_those_who_may_read_it() {
    let site = Site::new();
    let upstream = site.finish(ONE).await;
    site.put_yaml("/v1/workflows/report", &[], REPORT).await.is(201);
    let path = format!("/runs/{}", fire(&site, "after", upstream));
    let links = [format!("href=\"/runs/{upstream}\""), "<a href=\"/workflows/one\">one</a>".into()];
    let page = site.page(&path).await;
    assert!(links.iter().all(|link| page.contains(link)), "{page}");

    // The sender of a webhook chooses the event ID, which may look like the ID of a run.
    let page = site.page(&format!("/runs/{}", fire(&site, "hook", upstream))).await;
    assert!(page.contains(&format!("triggered by hook: {upstream}<")), "{page}");

    let mode = AuthMode::Tokens(TokenDigest::of(OWN));
    let router = quorate_api::router(std::sync::Arc::clone(&site.bare) as _, mode);
    let strict = Site { router, ..site };
    let limited = json!({"name": "ann", "role": "viewer", "readable": ["report"]});
    let made = strict.with(OWN, Method::POST, "/v1/tokens", &limited).await.is(201);
    let cookie = format!("quorate_token={}", made["token"].as_str().unwrap());
    let page = strict.send(Method::GET, &path, &[("cookie", &cookie)], Body::empty()).await.text;
    assert!(page.contains("triggered by a run of one (no access)"), "{page}");
    assert!(!links.iter().any(|link| page.contains(link)), "{page}");
}
