//! The state of dates in the API, in bulk actions and in the console.

use quorate_api::backend::Backend as _;
use quorate_model::{DurationMs, Outcome, RunId, TaskId};
use quorate_wire::time::now;
use serde_json::{Value, json};

use crate::site::Site;

const DAILY: &str = "{timezone: Europe/Paris, schedule: '0 2 * * *', tasks: [{id: load, run: x}]}";
const DATES: &str = "/v1/workflows/daily/dates?from=2024-01-01&to=2024-01-04";

async fn run(site: &Site, day: u32, succeeds: bool) -> RunId {
    let body = json!({"logical_time": format!("2024-01-0{day}T01:00:00Z")});
    let started = site.post("/v1/workflows/daily/runs", &body).await.is(201);
    let run = started["id"].as_str().unwrap().parse().unwrap();
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    let end =
        if succeeds { Outcome::Succeeded { outputs: None } } else { Outcome::Exited { code: 1 } };
    site.bare.report(worker, task, site.bare.assign(worker, task), end);
    run
}

/// Day 1 is repaired, day 2 has failed, and days 3 and 4 are missing. Returns the failed runs.
async fn history(site: &Site) -> [RunId; 2] {
    // The home page shows only recent failures.
    site.bare.pass(DurationMs(0));
    let mut behind = DurationMs(0);
    site.bare.with_state(&mut |it| behind = now().since(it.now()));
    site.bare.pass(behind);
    site.put_yaml("/v1/workflows/daily", &[], DAILY).await.is(201);
    let failed = [run(site, 1, false).await, run(site, 2, false).await];
    site.bare.pass(DurationMs(60_000));
    run(site, 1, true).await;
    failed
}

fn states(page: &Value) -> Vec<String> {
    let dates = page["items"].as_array().unwrap().iter();
    dates.map(|date| date["state"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn pages_and_filters_cover_each_date_once() {
    let site = Site::new();
    history(&site).await;
    for (filter, expected) in [
        ("", &["missing", "missing", "failed", "succeeded"][..]),
        ("&state=missing&state=succeeded", &["missing", "missing", "succeeded"]),
        ("&state=stale", &[]),
    ] {
        for limit in 1..=5 {
            let (mut found, mut token) = (Vec::new(), Some(String::new()));
            while let Some(next) = token {
                let page = site.get(&format!("{DATES}{filter}&limit={limit}{next}")).await.is(200);
                found.extend(states(&page));
                token = page["next_page_token"].as_str().map(|it| format!("&page_token={it}"));
            }
            assert_eq!(found, expected, "{filter} {limit}");
        }
    }
    for query in ["from=soon", "from=2024-02-01&to=2024-01-01", "state=good", "limit=0"] {
        site.get(&format!("/v1/workflows/daily/dates?{query}")).await.refused(400, "bad-query");
    }
    site.get("/v1/workflows/none/dates").await.refused(404, "no-such-workflow");
}

#[tokio::test]
async fn bulk_retry_skips_a_repaired_date() {
    let site = Site::new();
    let runs = history(&site).await;
    let report = site.post("/v1/bulk/runs/retry", &json!({"runs": runs})).await.is(200);
    assert_eq!(states(&site.get(DATES).await.is(200))[2..], ["running", "succeeded"], "{report}");
}

#[tokio::test]
async fn grid_calendar_and_home_page_show_a_repaired_date_as_succeeded() {
    let site = Site::new();
    history(&site).await;
    let grid = site.page("/workflows/daily?from=2024-01-01&to=2024-01-04").await;
    assert_eq!(grid.matches("data-date=").count(), 4, "{grid}");
    assert!(grid.contains(": succeeded, 2 runs") && grid.contains(": missing"), "{grid}");
    let calendar = site.page("/workflows/daily/trend").await;
    for day in ["title=\"1 succeeded\">1<", "title=\"1 failed\">2<"] {
        assert!(calendar.contains(day), "{calendar}");
    }
    assert!(site.page("/").await.contains("1 run failed recently"));
}

#[tokio::test]
async fn imported_failure_is_no_recent_failure() {
    let site = Site::new();
    history(&site).await;
    let failures = async || {
        let page = site.page("/").await;
        page.split("Failed in 24 hours").nth(1).unwrap().split("</dd>").next().unwrap().to_owned()
    };
    let before = failures().await;
    let result = json!({"logical_time": "2024-01-04T01:00:00Z", "succeeded": false});
    let id = site.post("/v1/workflows/daily/dates", &result).await.is(201)["id"].to_string();
    assert!(site.get("/v1/runs?state=failed").await.text.contains(&id));
    assert!(!site.get("/v1/runs?state=failed&skip_imported=true").await.text.contains(&id));
    assert_eq!(failures().await, before);
}

#[tokio::test]
async fn imported_result_fills_a_date_but_never_replaces_a_run() {
    let (site, path) = (Site::new(), "/v1/workflows/daily/dates");
    history(&site).await;
    let result = |day: &str, task: &str| json!({"logical_time": format!("{day}T01:00:00Z"), "succeeded": true, "succeeded_tasks": [task]});
    site.post(path, &result("2024-01-02", "load")).await.refused(409, "conflict");
    site.post(path, &result("2100-01-01", "load")).await.refused(422, "validation");
    site.post(path, &result("2024-01-03", "lode")).await.refused(422, "validation");
    site.post(path, &result("2024-01-03", "load")).await.is(201);
    site.post(path, &json!({"logical_time": "2024-01-04T01:00:00Z", "succeeded": false}))
        .await
        .is(201);
    // The runs move to the history.
    site.bare.pass(DurationMs(60_000));
    assert_eq!(
        states(&site.get(DATES).await.is(200)),
        ["failed", "succeeded", "failed", "succeeded"]
    );
}
