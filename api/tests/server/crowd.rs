//! Console pages for very large runs and for queued runs.

use quorate_model::command::RequestApproval;
use quorate_model::{Command as Proposed, TaskId};
use serde_json::json;

use crate::site::Site;

/// A page reads only the first 1,000 tasks of a run, but must show approvals at any position.
#[tokio::test]
async fn approval_after_a_thousand_tasks_is_shown() {
    let site = Site::new();
    let tasks: String = (0..1_000).map(|at| format!("  - {{id: n{at}, run: ls}}\n")).collect();
    let text = format!("name: large\ntasks:\n{tasks}  - {{id: last, approval: Ship it?}}\n");
    let run = site.start(&text).await;
    let (task, question) = (TaskId::new(run, 1_000), "Ship it?".to_owned());
    site.bare.commit(Proposed::AskPerson(RequestApproval { task, question }));
    for path in ["/approvals".to_owned(), format!("/runs/{run}")] {
        assert!(site.page(&path).await.contains("Ship it?"), "{path}");
    }
    assert!(site.page(&format!("/runs/{run}")).await.contains("id=\"row-last\""));
    let of_state =
        async |state| site.get(&format!("/v1/runs/{run}/tasks?limit=2&state={state}")).await;
    assert_eq!(of_state("asking&state=failed").await.is(200)["items"][0]["id"], "last");
    assert_eq!(of_state("queued").await.is(200)["items"].as_array().unwrap().len(), 2);
    of_state("done").await.refused(400, "bad-query");
    let asking = site.get(&format!("/v1/runs/{run}/tasks?asking=true&count=true")).await.is(200);
    assert_eq!((&asking["total"], &asking["items"][0]["id"]), (&json!(1), &json!("last")));
}

#[tokio::test]
async fn all_tasks_of_a_large_run_are_listed_page_by_page() {
    let site = Site::new();
    let tasks: String = (0..250).map(|at| format!("  - {{id: n{at}, run: ls}}\n")).collect();
    let path = format!("/runs/{}", site.start(&format!("name: large\ntasks:\n{tasks}")).await);
    let (row, list) = ("<tr id=\"row-", format!("{path}?tasks=all"));
    let page = site.page(&path).await;
    assert_eq!(page.matches(row).count(), 200);
    assert!(page.contains(&format!("href=\"{list}\"")), "{page}");
    let first = site.page(&list).await;
    let next = first.split("href=\"").find(|link| link.contains("page_token=")).unwrap();
    let next = next.split('"').next().unwrap().replace("&#38;", "&");
    let second = site.page(&next).await;
    assert_eq!([&first, &second].map(|page| page.matches(row).count()), [200, 50]);
    assert!(first.contains("row-n0\"") && second.contains("row-n249\""));
}

#[tokio::test]
async fn queued_runs_show_what_they_wait_for() {
    let site = Site::new();
    let one = "{name: one, concurrency: 1, tasks: [{id: a, run: ls}]}";
    let (_, second) = (site.start(one).await, site.start(one).await);
    for path in ["/pools", "/runs?state=queued"] {
        let page = site.page(path).await;
        let (_, row) = page.split_once(&format!("<tr id=\"run-{second}\">")).unwrap();
        assert!(
            row.split_once("</tr>").unwrap().0.contains("<small>waiting for "),
            "{path}: {row}"
        );
    }
}
