//! The workflow, worker and approval lists, and the indexed reads behind the home page.

use axum::body::Body;
use axum::http::Method;
use quorate_api::AuthMode;
use quorate_model::{DurationMs, Role, RunId, TokenDigest};
use quorate_wire::time::{Time, now};
use serde_json::{Value, json};

use crate::console::{asking, failed};
use crate::site::{ONE, Site};

fn column<'a>(items: &'a Value, field: &str) -> Vec<&'a str> {
    items.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}

#[tokio::test]
async fn recent_runs_merge_live_and_archived_runs() {
    let site = Site::new();
    let mut runs: Vec<RunId> = Vec::new();
    for _ in 0..3 {
        runs.push(site.finish(ONE).await);
        site.bare.pass(DurationMs(60_000));
    }
    runs.push(site.start(ONE).await);
    assert_eq!(site.bare.live_runs(), 1);
    let page = site.get("/v1/workflows?recent_runs=3").await.is(200);
    let recent = &page["items"][0]["recent_runs"];
    assert_eq!(column(recent, "id"), [3, 2, 1].map(|at| runs[at].to_string()));
    assert_eq!(column(recent, "state"), ["running", "succeeded", "succeeded"]);
    assert!(recent[0]["duration_ms"].is_null() && recent[1]["duration_ms"].is_u64(), "{recent}");
    assert!(site.get("/v1/workflows").await.is(200)["items"][0].get("recent_runs").is_none());
    let refused = site.get("/v1/workflows?recent_runs=3&limit=1000").await;
    assert_eq!(refused.status, 400);
    assert!(refused.text.contains("lower recent_runs or limit"), "{}", refused.text);
}

#[tokio::test]
async fn counts_follow_runs_through_their_states() {
    let site = Site::new();
    let counts = async || {
        let mut counts = Vec::new();
        for filter in ["state=queued", "state=running", "state=paused", "asking=true"] {
            let page = site.get(&format!("/v1/runs?{filter}&count=true")).await.is(200);
            assert_eq!(page["total"], column(&page["items"], "id").len(), "{filter}");
            counts.push(page["total"].as_u64().unwrap());
        }
        counts.push(site.get("/v1/cluster").await.is(200)["runs_live"].as_u64().unwrap());
        counts
    };
    let limited = "{name: limited, concurrency: 1, tasks: [{id: only, run: ls}]}";
    let first = site.start(limited).await;
    site.start(limited).await;
    failed(&site).await;
    let asks = asking(&site).await;
    assert_eq!(counts().await, [1, 2, 0, 1, 3]);
    site.post(&format!("/v1/runs/{asks}/tasks/sign_off/approve"), &json!({})).await.is(200);
    assert_eq!(counts().await, [1, 1, 0, 0, 2]);
    assert!(site.post(&format!("/v1/runs/{first}/pause"), &json!({})).await.status.is_success());
    assert_eq!(counts().await, [1, 0, 1, 0, 2]);
    assert!(site.post(&format!("/v1/runs/{first}/cancel"), &json!({})).await.status.is_success());
    site.bare.pass(DurationMs(60_000));
    assert_eq!(counts().await, [0, 1, 0, 0, 1]);
}

#[tokio::test]
async fn queue_pages_merge_tasks_with_different_requirements_in_dispatch_order() {
    let site = Site::new();
    let task = |at: usize| json!({"id": format!("t{at}"), "run": "ls", "runs_on": {"disk": format!("d{}", at % 3)}});
    let workflow = json!({"name": "wide", "tasks": (0..7).map(task).collect::<Vec<_>>()});
    site.start(&workflow.to_string()).await;
    let (mut seen, mut next) = (Vec::new(), Some(String::new()));
    while let Some(token) = next {
        let page = site.get(&format!("/v1/queue?limit=2&count=true{token}")).await.is(200);
        assert_eq!(page["total"], 7);
        seen.extend(column(&page["items"], "task").into_iter().map(str::to_owned));
        next = page["next_page_token"].as_str().map(|token| format!("&page_token={token}"));
    }
    assert_eq!(seen, ["t0", "t1", "t2", "t3", "t4", "t5", "t6"]);
}

#[tokio::test]
async fn workflow_list_shows_schedules_in_words_or_as_written() {
    let site = Site::new();
    for (name, schedule, expected) in [
        ("a", "'30 2 * * MON-FRI'", ">Monday to Friday at 02:30</span> <small>Europe/Paris<"),
        ("b", "{cron: '0 0 9 ? * 1', dialect: quartz}", ">Every Sunday at 09:00<"),
        ("c", "{every: 90m}", ">Every 90 minutes<"),
        ("d", "'*/7 * * * *'", "<code>*/7 * * * *</code>"),
    ] {
        let text = format!("{{timezone: Europe/Paris, schedule: {schedule}, run: ls}}");
        site.put_yaml(&format!("/v1/workflows/{name}"), &[], &text).await.is(201);
        let page = site.page(&format!("/workflows?q={name}")).await;
        assert!(page.contains(expected), "{expected}: {page}");
    }
}

#[tokio::test]
async fn approval_asks_for_a_name_only_without_sign_in() {
    let open = Site::new();
    asking(&open).await;
    assert!(open.page("/approvals").await.contains("Your name"));

    let mode = AuthMode::Tokens(TokenDigest::of("own"));
    let router = quorate_api::router(std::sync::Arc::clone(&open.bare) as _, mode);
    let strict = Site { router, ..open };
    let cookie = [("cookie", "quorate_token=own; by=mallory")];
    let page = strict.send(Method::GET, "/approvals", &cookie, Body::empty()).await.text;
    assert!(page.contains(">Approve</button>"), "{page}");
    assert!(!page.contains("Your name") && !page.contains("mallory"), "{page}");
}

#[tokio::test]
async fn actions_ask_for_a_name_only_without_sign_in() {
    let open = Site::new();
    let (run, worker) = (open.start(ONE).await, open.bare.worker());
    let paths = [
        format!("/runs/{run}"),
        format!("/runs/bulk?action=cancel&run={run}"),
        format!("/workers/{}", worker.0.0),
        "/workflows/one".to_owned(),
    ];
    for path in &paths {
        assert!(open.page(path).await.contains("Your name"), "{path}");
    }

    let mode = AuthMode::Tokens(TokenDigest::of("own"));
    let router = quorate_api::router(std::sync::Arc::clone(&open.bare) as _, mode);
    let strict = Site { router, ..open };
    let cookie = format!("quorate_token={}; by=mallory", strict.token("ann", Role::Admin, None));
    for path in &paths {
        let page = strict.send(Method::GET, path, &[("cookie", &cookie)], Body::empty()).await.text;
        assert!(page.contains("<input type=\"hidden\" name=\"by\" value=\"ann\">"), "{page}");
        assert!(!page.contains("Your name") && !page.contains("mallory"), "{page}");
    }
}

#[tokio::test]
async fn home_page_labels_logical_dates_and_further_failures() {
    let site = Site::new();
    // The page selects recent failures by the real clock, and the backend's clock starts earlier.
    let first = site.finish(ONE).await;
    let created = site.get(&format!("/v1/runs/{first}")).await.is(200)["created_at"].take();
    let created: Time = serde_json::from_value(created).unwrap();
    site.bare.pass(DurationMs(now().0.saturating_sub(created.0.0)));
    failed(&site).await;
    site.start(ONE).await;
    let page = site.page("/").await;
    assert_eq!(page.matches(">Logical date</th>").count(), 2, "{page}");
    assert!(!page.contains("more failed run"), "{page}");
    for words in [">1 more failed run of this workflow<", ">2 more failed runs of this workflow<"] {
        failed(&site).await;
        assert!(site.page("/").await.contains(words), "{words}");
    }
}
