//! Backfills of workflows that have no schedule.

use quorate_model::{Outcome, TaskId};
use serde_json::{Value, json};

use crate::site::{Answer, Site};

async fn site() -> Site {
    let site = Site::new();
    let source = "timezone: Europe/Paris\nrun: 'true'\n";
    site.put_yaml("/v1/workflows/plain", &[], source).await.is(201);
    site
}

async fn plan(site: &Site, mut body: Value) -> Answer {
    body["schedule"] = json!("plain");
    site.post("/v1/backfills?dry_run=true", &body).await
}

async fn local_times(site: &Site, body: Value) -> Vec<String> {
    let page = plan(site, body).await.is(200);
    let items = page["items"].as_array().unwrap().iter();
    items.map(|item| item["local"].as_str().unwrap()[5..].to_owned()).collect()
}

#[tokio::test]
async fn daily_interval_keeps_midnight_across_a_clock_change() {
    let site = site().await;
    let days = local_times(&site, json!({"from": "2024-03-30", "to": "2024-04-01", "every": "1d"}));
    let expected = ["03-30T00:00:00+01:00", "03-31T00:00:00+01:00", "04-01T00:00:00+02:00"];
    assert_eq!(days.await, expected);
    let hours = json!({"from": "2024-03-31", "to": "2024-03-31", "every": "12h"});
    assert_eq!(local_times(&site, hours).await, ["03-31T00:00:00+01:00", "03-31T13:00:00+02:00"]);
}

#[tokio::test]
async fn dates_are_sorted_and_run_once_each() {
    let site = site().await;
    let dates = json!(["2024-01-05T09:30", "2024-01-02", "2024-01-02T00:00"]);
    for field in ["dates", "instants"] {
        let times = local_times(&site, json!({ field: dates })).await;
        assert_eq!(times, ["01-02T00:00:00+01:00", "01-05T09:30:00+01:00"]);
    }
}

#[tokio::test]
async fn unclear_selections_are_refused() {
    let site = site().await;
    let bare = plan(&site, json!({"from": "2024-01-01"})).await.refused(404, "no-such-schedule");
    assert!(bare["detail"].as_str().unwrap().contains("--every 1d"), "{bare}");
    for body in [
        json!({"every": "1d"}),
        json!({"from": "2024-01-01", "every": "0s"}),
        json!({"from": "2024-01-01", "every": "daily"}),
        json!({"from": "2024-01-01", "every": "1s"}),
        json!({"from": "2024-01-01", "dates": ["2024-01-01"]}),
        json!({"every": "1d", "dates": ["2024-01-01"]}),
        json!({"dates": ["2999-01-01"]}),
        json!({"dates": ["soon"]}),
    ] {
        plan(&site, body).await.refused(422, "validation");
    }
    let scheduled = "schedule: 0 3 * * *\nshare_intervals: false\nrun: 'true'";
    site.put_yaml("/v1/workflows/plain", &[], scheduled).await.is(200);
    plan(&site, json!({"from": "2024-01-01", "every": "1d"})).await.refused(422, "validation");
}

#[tokio::test]
async fn failed_dates_can_be_backfilled_again() {
    let site = site().await;
    let body = json!({"schedule": "plain", "dates": ["2024-01-02"]});
    let id = site.post("/v1/backfills", &body).await.is(201)["id"].clone();
    site.bare.lead();
    let run = site.get("/v1/runs").await.is(200)["items"][0].clone();
    assert_eq!(run["logical_time"], "2024-01-01T23:00:00.000Z");
    let task = TaskId::new(run["id"].as_str().unwrap().parse().unwrap(), 0);
    let worker = site.bare.worker();
    site.bare.report(worker, task, site.bare.assign(worker, task), Outcome::Exited { code: 1 });
    assert_eq!(local_times(&site, json!({"failed_of": id})).await, ["01-02T00:00:00+01:00"]);
    site.page("/backfills").await;
}
