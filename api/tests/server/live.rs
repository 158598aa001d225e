//! The streams that keep console pages and logs current.

use quorate_model::TaskId;

use crate::site::{ONE, Site};

#[tokio::test]
async fn live_reload_fires_on_run_change_and_leader_loss() {
    let site = Site::new();
    let run = site.start(ONE).await;
    let mut changes = site.stream(&format!("/bell?topic=run:{run}"), &[]).await;
    changes.until("\n").await;
    site.bare.succeed(site.bare.worker(), run, 0, "{}");
    assert_eq!(changes.until("changed\n").await, "changed\n");
    site.bare.cluster_becomes(|cluster| cluster.leader = None);
    changes.until("changed\n").await;
}

#[tokio::test]
async fn a_log_is_followed_line_by_line() {
    let site = Site::new();
    let run = site.start(ONE).await;
    let task = TaskId::new(run, 0);
    site.bare.assign(site.bare.worker(), task);
    site.bare.write(task, None, "2026-11-20T09:30:00.1Z stdout F one\n", false);
    let page = site.page(&format!("/runs/{run}/tasks/only")).await;
    let (_, path) = page.split_once("data-follow=\"").unwrap();
    let path = path.split('"').next().unwrap().replace("&amp;", "&").replace("&#38;", "&");
    let mut log = site.stream(&path, &[]).await;
    site.bare.write(task, None, "2026-11-20T09:30:00.2Z stderr F <two>\n", true);
    let line = log.until("</li>\n").await;
    assert!(line.contains("<li id=\"b36\" class=\"stderr\">"), "{line}");
    assert!(line.contains("&lt;two&gt;") && !line.contains("one"), "{line}");
}
