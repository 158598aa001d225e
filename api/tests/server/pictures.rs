//! The task graph and the charts of the console.

use crate::console::failed;
use crate::site::Site;

/// Returns the text from `begin` up to the next `end`.
fn between<'a>(page: &'a str, begin: &str, end: &str) -> &'a str {
    let (_, rest) = page.split_once(begin).unwrap_or_else(|| panic!("no {begin}: {page}"));
    rest.split(end).next().unwrap()
}

#[tokio::test]
async fn every_edge_of_a_task_has_an_arrowhead() {
    let site = Site::new();
    let tasks = "[{id: a, run: x}, {id: b, needs: a, run: x}, {id: c, needs: a, run: x}]";
    let run = site.start(&format!("{{name: fork, tasks: {tasks}}}")).await;
    for path in [format!("/runs/{run}"), "/workflows/fork".to_owned()] {
        let page = site.page(&path).await;
        let edges = between(&page, "<path id=\"from-a\" d=\"", "\"");
        assert_eq!(
            (edges.matches('M').count(), edges.matches("l4 5 4-5").count()),
            (2, 2),
            "{edges}"
        );
    }
}

#[tokio::test]
async fn failed_and_upstream_failed_tasks_differ_in_words() {
    let site = Site::new();
    let page = site.page(&format!("/runs/{}", failed(&site).await)).await;
    for (task, caption) in [("first", ">failed</text>"), ("second", ">not run</text>")] {
        let node = between(&page, &format!("<a id=\"node-{task}\""), "</a>");
        assert!(node.ends_with(caption), "{node}");
    }
}

#[tokio::test]
async fn charts_label_both_axes() {
    let site = Site::new();
    let run = failed(&site).await;
    assert!(site.page(&format!("/runs/{run}")).await.contains(">Time since creation<"));
    let trend = site.get("/v1/workflows/chain/trend").await.is(200);
    let created = trend["stretches"][0]["from"].as_str().unwrap();
    let (day, time) = (&created[..10], &created[11..19]);
    let page = site.page("/workflows/chain/trend").await;
    let chart = between(&page, "<figure", "<details");
    for label in
        [">Duration</p>", &format!(">Creation time ({day}, UTC)</p>"), &format!(">{time}</text>")]
    {
        assert!(chart.contains(label), "{label}: {chart}");
    }
    let page = site.page("/workflows/chain/trend?tz=Asia/Tokyo").await;
    assert!(page.contains(", JST)</p>"), "the axis ignores the chosen time zone: {page}");
}
