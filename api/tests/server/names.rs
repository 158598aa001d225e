//! Names outside ASCII, bare schedule names, and the workflows that depend on a name.

use axum::http::Method;
use quorate_api::client::Client;
use quorate_api::encoding::percent_encode;
use serde_json::json;

use crate::site::{SOON, Site};

const CHINESE: &str = "\
name: 日报
schedule: '0 3 * * *'
params: {日期: today}
tasks:
  - {id: 抽取, run: 'true'}
  - {id: 加载, needs: 抽取, run: 'true'}
";

const PATH: &str = "/workflows/%E6%97%A5%E6%8A%A5";

#[tokio::test]
async fn chinese_names_work_in_urls_headers_and_page_tokens() {
    let site = Site::new();
    let client = Client::new([site.listen().await.to_string()]).unwrap().with_deadline(SOON);
    let created = site.send(Method::POST, "/v1/workflows", &[], CHINESE).await;
    assert_eq!(created.header("location"), Some(&*format!("/v1{PATH}")), "{}", created.text);
    client.put_workflow("月报", "run: 'true'", None, None).await.unwrap();
    let first = client.workflows(None, 1).await.unwrap();
    let second = client.workflows(first.next_page_token.as_deref(), 1).await.unwrap();
    assert_eq!([first.items[0].name.as_str(), second.items[0].name.as_str()], ["日报", "月报"]);

    let run = client.trigger_schedule(&"日报".parse().unwrap()).await.unwrap().id;
    assert_eq!(client.task(run, "抽取").await.unwrap().id.as_str(), "抽取");
    for format in ["svg", "dot", "mermaid"] {
        let graph = site.get(&format!("/v1{PATH}/graph?format={format}")).await;
        assert!(graph.text.contains("加载"), "{}", graph.text);
    }
    for page in ["", "/versions", "/edit", "/run", "/trend", "/files"] {
        assert!(site.page(&format!("{PATH}{page}")).await.contains("日报"), "{page}");
    }
    site.page(&format!("/runs/{run}/tasks/{}", percent_encode("抽取"))).await;
    let form = format!("back=/workflows/{}", percent_encode("日报"));
    let paused = site.send(Method::POST, &format!("{PATH}/pause"), &[], form).await;
    assert_eq!(paused.header("location"), Some(PATH), "{}", paused.text);
}

#[tokio::test]
async fn console_lists_a_full_page_of_the_longest_names() {
    let site = Site::new();
    for number in 10..40 {
        let name = percent_encode(&format!("{}{number}", "报".repeat(79)));
        site.put_yaml(&format!("/v1/workflows/{name}"), &[], "run: 'true'").await.is(201);
    }
    assert!(site.page("/workflows").await.contains("报34"));
}

#[tokio::test]
async fn workflow_name_selects_its_only_schedule() {
    let site = Site::new();
    let one = "schedule: [{name: nightly, cron: '30 2 * * *'}]\nrun: 'true'\n";
    site.put_yaml("/v1/workflows/sales", &[], one).await.is(201);
    assert_eq!(site.get("/v1/schedules/sales").await.is(200)["id"], "sales:nightly");
    for verb in ["pause", "resume"] {
        let done = site.post(&format!("/v1/schedules/sales/{verb}"), &json!({})).await.is(200);
        assert_eq!(done["id"], "sales:nightly");
    }
    site.post("/v1/schedules/sales/trigger", &json!({})).await.is(201);
    let range = json!({"schedule": "sales", "from": "2024-01-01", "to": "2024-01-02"});
    let planned = site.post("/v1/backfills?dry_run=true", &range).await.is(200);
    assert_eq!(planned["items"][1]["at"], "2024-01-02T02:30:00.000Z");
    site.get("/v1/schedules/sales:daily").await.refused(404, "no-such-schedule");

    let two = one.replace("}]", "}, {name: noon, cron: '0 12 * * *'}]");
    let two = format!("share_intervals: false\n{two}");
    site.put_yaml("/v1/workflows/sales", &[], &two).await.is(200);
    for answer in [
        site.get("/v1/schedules/sales").await,
        site.post("/v1/schedules/sales/pause", &json!({})).await,
        site.post("/v1/schedules/sales/trigger", &json!({})).await,
        site.post("/v1/backfills", &range).await,
    ] {
        let detail = &answer.refused(404, "no-such-schedule")["detail"];
        assert_eq!(detail, "schedule sales not found; use sales:nightly or sales:noon");
    }
}

#[tokio::test]
async fn deleting_a_workflow_names_its_dependents() {
    let site = Site::new();
    let client = Client::new([site.listen().await.to_string()]).unwrap().with_deadline(SOON);
    let caller = "tasks: [{id: call, workflow: child}]";
    for (name, source) in [("child", "run: 'true'"), ("parent", caller), ("父", caller)] {
        client.put_workflow(name, source, None, None).await.unwrap();
    }
    let dependents = client.workflow_dependents("child").await.unwrap();
    let clauses: Vec<String> = dependents.iter().map(ToString::to_string).collect();
    assert_eq!(clauses, ["parent calls it", "父 calls it"]);
    for (name, expected) in [("child", Some("parent,%E7%88%B6")), ("parent", None)] {
        let deleted = site.send(Method::DELETE, &format!("/v1/workflows/{name}"), &[], "").await;
        deleted.is(204);
        assert_eq!(deleted.header("quorate-dependents"), expected);
    }
}
