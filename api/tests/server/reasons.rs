//! Reason codes, and free text that resembles one of Quorate's own messages.

use quorate_model::command::UpgradeCluster;
use quorate_model::{Command, DurationMs, FormatVersion, Outcome, Reason, TaskId};
use serde_json::{Value, json};

use crate::site::{CHAIN, Site};

/// Formats 1 and 2 store this sentence for a missing workflow named `needed`.
const LOOKALIKE: &str = "no workflow needed";

/// Returns a site at each cluster version.
fn sites() -> impl Iterator<Item = Site> {
    FormatVersion::V1.and_newer().map(|to| {
        let site = Site::new();
        site.bare.commit(Command::UpgradeCluster(UpgradeCluster { to, release_hold: false }));
        site
    })
}

#[tokio::test]
async fn free_text_is_unchanged_in_live_and_archived_runs() {
    for site in sites() {
        let (run, worker) =
            (site.start("tasks: [{id: a, run: x}, {id: b, run: x}]").await, site.bare.worker());
        let task = TaskId::new(run, 0);
        let broken = Outcome::Broken { reason: LOOKALIKE.to_owned() };
        site.bare.report(worker, task, site.bare.assign(worker, task), broken);
        site.post(&format!("/v1/runs/{run}/cancel"), &json!({"reason": LOOKALIKE})).await.is(202);
        for live_runs in [1, 0] {
            assert_eq!(site.bare.live_runs(), live_runs);
            let task = site.get(&format!("/v1/runs/{run}/tasks/a")).await.is(200);
            for view in [&site.get(&format!("/v1/runs/{run}")).await.is(200), &task["attempts"][0]]
            {
                assert_eq!(
                    (&view["reason"], &view["reason_code"]),
                    (&json!(LOOKALIKE), &Value::Null)
                );
            }
            site.bare.pass(DurationMs(60_000));
        }
    }
}

#[tokio::test]
async fn own_messages_have_a_code_at_every_cluster_version() {
    for site in sites() {
        let (run, worker) = (site.start(CHAIN).await, site.bare.worker());
        site.bare.succeed(worker, run, 0, &json!({"a": "x".repeat(69_992)}).to_string());
        let task = site.get(&format!("/v1/runs/{run}/tasks/first")).await.is(200);
        let attempt = &task["attempts"][0];
        assert_eq!(attempt["reason"], "the outputs are 70000 bytes, over the limit of 65536");
        let args = json!({"bytes": 70_000, "limit": 65_536});
        assert_eq!(attempt["reason_code"], json!({"code": "outputs_too_large", "args": args}));
    }
}

#[tokio::test]
async fn task_actions_take_a_reason_or_a_comment_but_not_both() {
    let site = Site::new();
    for action in ["skip", "kill", "mark-success", "mark-failed", "approve", "reject"] {
        let run = site.start("tasks: [{id: a, approval: {message: go}}]").await;
        site.bare.decide();
        let task = format!("/v1/runs/{run}/tasks/a");
        let path = format!("{task}/{action}");
        site.post(&path, &json!({"reason": "a", "comment": "b"})).await.is(422);
        site.post(&path, &json!({"by": "ann", "reason": LOOKALIKE})).await.is(200);
        let task = site.get(&task).await.is(200);
        assert_eq!(task["decision"]["comment"], LOOKALIKE);
        assert_eq!(task["note"], format!("by ann: {LOOKALIKE}"));
        assert_eq!(task["note_code"]["args"], json!({"by": "ann", "comment": LOOKALIKE}));
    }
}

#[test]
fn reference_lists_every_code() {
    const HEAD: &str = "| Code | Message |\n|---|---|\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/reasons.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (prose, listed) = page.split_once(HEAD).unwrap();
    let row = |(code, template)| format!("| `{code}` | {template} |\n");
    let rows: String = Reason::templates().map(row).collect();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return std::fs::write(path, [prose, HEAD, &rows].concat()).unwrap();
    }
    assert_eq!(listed, rows, "run with UPDATE_GOLDENFILES=1");
}
