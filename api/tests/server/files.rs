//! Logs and artifacts.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::http::Method;
use quorate_model::command::DecideTask;
use quorate_model::{Command, ManualAction, Outcome, RunId, TaskId};
use serde_json::{Value, json};

use crate::site::{CHAIN, Site};

const LOG: &str = "\
2026-11-20T09:30:00.1Z stdout F one
2026-11-20T09:30:00.2Z stderr F oops
2026-11-20T09:30:00.3Z stdout P tw
2026-11-20T09:30:00.4Z stdout F o
";

async fn logged(site: &Site, complete: bool) -> (RunId, String) {
    let run = site.start(CHAIN).await;
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    site.bare.assign(worker, task);
    site.bare.write(task, None, LOG, complete);
    (run, format!("/v1/runs/{run}/tasks/first/attempts/1/log"))
}

#[tokio::test]
async fn shows_a_log_as_the_task_wrote_it() {
    let site = Site::new();
    let (_, path) = logged(&site, true).await;
    let log = site.get(&path).await;
    assert_eq!(log.text, "one\noops\ntwo\n");
    assert_eq!(log.header("content-type"), Some("text/plain; charset=utf-8"));
    assert_eq!(log.header("quorate-log-offset"), Some("0"));
    assert_eq!(site.get(&format!("{path}?stream=stderr")).await.text, "oops\n");
    let tail = site.get(&format!("{path}?tail=2")).await;
    assert_eq!(tail.text, "two\n");
    let offset = tail.header("quorate-log-offset").unwrap();
    assert_eq!(site.get(&format!("{path}?offset={offset}")).await.text, "two\n");
    assert_eq!(site.get(&format!("{path}?offset=99999")).await.text, "");
    assert_eq!(site.get(&path.replace("/1/", "/latest/")).await.text, "one\noops\ntwo\n");
    site.get(&format!("{path}?tail=1&offset=1")).await.refused(400, "bad-query");
    site.get(&path.replace("/1/", "/2/")).await.refused(404, "no-such-attempt");
    site.get(&path.replace("first", "second")).await.refused(404, "no-such-attempt");
}

#[tokio::test]
async fn log_lines_have_time_stream_and_next_offset() {
    let site = Site::new();
    let (_, path) = logged(&site, true).await;
    let ndjson = [("accept", "application/x-ndjson")];
    let log = site.send(Method::GET, &path, &ndjson, Body::empty()).await;
    let lines: Vec<Value> = log.text.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
    assert_eq!(
        lines[1],
        json!({ "ts": "2026-11-20T09:30:00.2Z", "stream": "stderr", "line": "oops", "next": 73 })
    );
    assert_eq!(lines[2]["partial"], true);
    let on = site.get(&format!("{path}?offset=73")).await;
    assert_eq!(on.text, "two\n");
    let sse = [("accept", "text/event-stream")];
    let log = site.send(Method::GET, &path, &sse, Body::empty()).await;
    assert!(log.text.starts_with("id: 36\nevent: log\ndata: {\"ts\":"), "{}", log.text);
    let range = [("range", "bytes=0-9")];
    let raw = site.send(Method::GET, &format!("{path}?format=raw"), &range, Body::empty()).await;
    assert_eq!((raw.status.as_u16(), raw.text.as_str()), (206, "2026-11-20"));
}

#[tokio::test]
async fn log_can_start_at_a_timestamp() {
    let site = Site::new();
    let run = site.start(CHAIN).await;
    let task = TaskId::new(run, 0);
    site.bare.assign(site.bare.worker(), task);
    let line = |at: u32| {
        let (hour, minute, second) = (at / 3_600, at / 60 % 60, at % 60);
        format!("2026-11-20T{hour:02}:{minute:02}:{second:02}Z stdout F {at}\n")
    };
    let log: String = (0..20_000).map(line).collect();
    site.bare.write(task, None, &log, true);
    let path = format!("/v1/runs/{run}/tasks/first/attempts/1/log");
    let since = async |instant: &str| site.get(&format!("{path}?since={instant}")).await;
    let late = since("2026-11-20T05:00:01Z").await;
    assert_eq!(late.text.lines().next(), Some("18001"));
    assert_eq!(late.text.lines().count(), 1_999);
    let offset: usize = late.header("quorate-log-offset").unwrap().parse().unwrap();
    assert!(offset > log.len() / 2, "earlier hours must be skipped, but it starts at {offset}");
    assert_eq!(since("2026-11-20T00:00:00Z").await.text.lines().count(), 20_000);
    assert_eq!(since("2100-01-01T00:00:00Z").await.text, "");
    since("soon").await.refused(400, "bad-query");
}

#[tokio::test]
async fn follows_a_log_until_the_attempt_has_ended() {
    let site = Site::new();
    let (run, path) = logged(&site, false).await;
    let mut stream = site.stream(&format!("{path}?follow=true"), &[]).await;
    assert_eq!(stream.until("two\n").await, "one\noops\ntwo\n");
    let task = TaskId::new(run, 0);
    site.bare.write(task, None, "2026-11-20T09:30:01Z stdout F three\n", false);
    assert_eq!(stream.until("\n").await, "three\n");
    // The worker is briefly unreachable, as during an election.
    site.bare.workers_are_unreachable(true);
    site.bare.write(task, None, "2026-11-20T09:30:02Z stdout F fo", false);
    site.bare.workers_are_unreachable(false);
    site.bare.write(task, None, "ur\n2026-11-20T09:30:03Z stdout F end", true);
    assert_eq!(stream.rest().await, "four\nend\n");
    site.bare.workers_are_unreachable(true);
    site.get(&path).await.refused(503, "worker-unreachable");
}

#[tokio::test]
async fn does_not_wait_for_a_log_that_is_not_followed() {
    let site = Site::new();
    let (_, path) = logged(&site, false).await;
    assert_eq!(site.get(&path).await.text, "one\noops\ntwo\n");
}

#[tokio::test]
async fn log_that_ends_during_the_response_shows_no_half_line() {
    let site = Site::new();
    let (run, path) = logged(&site, false).await;
    let (task, lines) = (TaskId::new(run, 0), "2026-11-20T09:30:01Z stdout F x\n".repeat(10_000));
    site.bare.write(task, None, &lines, false);
    let stream = site.stream(&path, &[]).await;
    site.bare.write(task, None, &lines, true);
    assert_eq!(stream.rest().await.replace("x\n", ""), "one\noops\ntwo\n");
}

#[tokio::test]
async fn serves_artifacts_whole_or_in_ranges() {
    let site = Site::new();
    let run = site.start(CHAIN).await;
    let worker = site.bare.worker();
    let base = format!("/v1/runs/{run}/artifacts");
    assert_eq!(site.get(&base).await.is(200), json!({ "items": [] }));
    site.bare.succeed(worker, run, 0, "{}");
    let text = "# Report\n".repeat(40_000);
    site.bare.write(TaskId::new(run, 1), Some("report.md"), &text, true);
    site.bare.succeed(worker, run, 1, "{}");
    let expected = json!({ "items": [
        { "path": "report.md", "task": "second", "attempt": 1, "size": text.len() }
    ] });
    assert_eq!(site.get(&base).await.is(200), expected);
    let path = format!("{base}/report.md");
    let whole = site.get(&path).await;
    assert_eq!(whole.text, text, "the file spans several reads");
    assert_eq!(whole.header("content-length"), Some(text.len().to_string().as_str()));
    assert_eq!(whole.header("content-type"), Some("text/markdown; charset=utf-8"));
    let part = |range| site.send(Method::GET, &path, range, Body::empty());
    let some = part(&[("range", "bytes=2-7")]).await;
    assert_eq!((some.status.as_u16(), some.text.as_str()), (206, "Report"));
    let shown = format!("bytes 2-7/{}", text.len());
    assert_eq!(some.header("content-range"), Some(shown.as_str()));
    part(&[("range", "bytes=9999999-")]).await.refused(416, "bad-range");
    site.get(&format!("{base}/none.md")).await.refused(404, "no-such-file");
    site.get(&format!("{path}?task=first")).await.refused(404, "no-such-file");
    site.bare.workers_are_unreachable(true);
    assert_eq!(site.get(&base).await.is(200)["items"][0].get("size"), None);
    site.get(&path).await.refused(503, "worker-unreachable");
}

#[tokio::test]
async fn ambiguous_artifact_needs_a_task() {
    let site = Site::new();
    let both = "{name: both, tasks: [\
        {id: a, run: echo, artifacts: [x/out.csv]}, {id: b, run: echo, artifacts: [x/out.csv]}]}";
    let run = site.start(both).await;
    let worker = site.bare.worker();
    for (position, text) in ["a,1\n", "b,2\n"].into_iter().enumerate() {
        site.bare.write(TaskId::new(run, position), Some("x/out.csv"), text, true);
        site.bare.succeed(worker, run, position, "{}");
    }
    let path = format!("/v1/runs/{run}/artifacts/x/out.csv");
    site.get(&path).await.refused(409, "ambiguous-file");
    assert_eq!(site.get(&format!("{path}?task=b")).await.text, "b,2\n");
}

#[tokio::test]
async fn page_of_artifacts_does_not_look_up_the_earlier_pages() {
    let site = Site::new();
    let task = |at| json!({"id": format!("t{at}"), "run": "x", "artifacts": ["a", "b", "c"]});
    let tasks: Vec<_> = (0..100).map(task).collect();
    let run = site.start(&json!({"name": "many", "tasks": tasks}).to_string()).await;
    let (worker, mut expected) = (site.bare.worker(), Vec::new());
    for at in 0..tasks.len() {
        for path in ["a", "b", "c"] {
            site.bare.write(TaskId::new(run, at), Some(path), "1", true);
            expected.push(json!({"path": path, "task": format!("t{at}"), "attempt": 1, "size": 1}));
        }
        site.bare.succeed(worker, run, at, "{}");
    }
    for total in [None, Some(300)] {
        let first = format!("/v1/runs/{run}/artifacts?limit=20&count={}", total.is_some());
        let (mut next, mut listed) = (Some(first.clone()), Vec::new());
        while let Some(path) = next {
            let page = site.get(&path).await.is(200);
            let reads = site.bare.file_reads.swap(0, Ordering::Relaxed);
            assert!(total.is_some() || reads < 60, "a page took {reads} reads");
            assert_eq!(page["total"].as_u64(), total);
            listed.extend_from_slice(page["items"].as_array().unwrap());
            next = page["next_page_token"].as_str().map(|it| format!("{first}&page_token={it}"));
        }
        assert_eq!(listed, expected);
    }
}

#[tokio::test]
async fn glob_matches_are_served_by_their_own_names() {
    let site = Site::new();
    let run = site.start("{name: many, tasks: [{id: a, run: echo, artifacts: [out/*.csv]}]}").await;
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    // The worker stores the list of matching files under the pattern's name.
    site.bare.write(task, Some("out/*.csv"), "out/x.csv\nout/y.csv", true);
    site.bare.write(task, Some("out/x.csv"), "1\n", true);
    site.bare.write(task, Some("out/y.csv"), "22\n", true);
    site.bare.succeed(worker, run, 0, "{}");
    let base = format!("/v1/runs/{run}/artifacts");
    let expected = json!({ "items": [
        { "path": "out/x.csv", "task": "a", "attempt": 1, "size": 2 },
        { "path": "out/y.csv", "task": "a", "attempt": 1, "size": 3 },
    ] });
    assert_eq!(site.get(&base).await.is(200), expected);
    assert_eq!(site.get(&format!("{base}/out/y.csv")).await.text, "22\n");
    site.get(&format!("{base}/out/z.csv")).await.refused(404, "no-such-file");
}

#[tokio::test]
async fn listing_pages_through_folders_and_shows_unreachable_entries() {
    let site = Site::new();
    let run = site.start("{name: w, run: x, artifacts: [out, '*', '*/b']}").await;
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    let files: Vec<String> = (10..70).map(|at| format!("out/{at}")).collect();
    site.bare.write(task, Some("out/.quorate-files"), &files.join("\n"), true);
    site.bare.write(task, Some("*"), "a\nx/b", true);
    site.bare.succeed(worker, run, 0, "{}");
    let base = format!("/v1/runs/{run}/artifacts");
    assert_eq!(site.get(&format!("{base}?count=true")).await.is(200)["total"], 62);
    let first = site.get(&format!("/runs/{run}/data")).await.text;
    let token = first.split_once("page_token=").unwrap().1.split('"').next().unwrap();
    let second = site.get(&format!("/runs/{run}/data?page_token={token}")).await.text;
    assert!(first.contains(">out/59<") && second.contains(">out/60<") && second.contains(">x/b<"));
    site.bare.workers_are_unreachable(true);
    let entry = &site.get(&base).await.is(200)["items"][1];
    assert_eq!(
        *entry,
        json!({"path": "*", "task": "main", "attempt": 1, "unavailable": "the worker is out of reach"})
    );
    site.get(&format!("{base}/out/10")).await.refused(503, "worker-unreachable");
}

#[tokio::test]
async fn failed_task_keeps_the_artifacts_it_wrote() {
    let site = Site::new();
    let run = site.start("{name: w, tasks: [{id: a, run: x, artifacts: [trace, report]}]}").await;
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    let attempt = site.bare.assign(worker, task);
    site.bare.write(task, Some("trace"), "why", true);
    site.bare.report(worker, task, attempt, Outcome::Exited { code: 3 });
    let base = format!("/v1/runs/{run}/artifacts");
    let expected = json!({ "items": [{ "path": "trace", "task": "a", "attempt": 1, "size": 3 }] });
    assert_eq!(site.get(&base).await.is(200), expected);
    assert_eq!(site.get(&format!("{base}/trace")).await.text, "why");
    site.get(&format!("{base}/report")).await.refused(404, "no-such-file");
}

#[tokio::test]
async fn task_marked_successful_has_no_artifacts() {
    let site = Site::new();
    let run = site.start("{name: w, tasks: [{id: a, run: echo, artifacts: [out.csv]}]}").await;
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    let attempt = site.bare.assign(worker, task);
    site.bare.commit(Command::DecideTask(DecideTask {
        task,
        verdict: ManualAction::Succeeded,
        only_held: false,
        outputs: None,
        by: String::new(),
        comment: String::new(),
    }));
    site.bare.report(worker, task, attempt, Outcome::Stopped);
    let left = site.get(&format!("/v1/runs/{run}/artifacts")).await.is(200);
    assert_eq!(left, json!({ "items": [] }));
}

#[tokio::test]
async fn log_search_joins_pieces_reports_missing_logs_and_escapes_its_page() {
    let site = Site::new();
    let (run, _) = logged(&site, false).await;
    site.bare.write(TaskId::new(run, 0), None, "2026-11-20T09:30:01Z stdout P <b>Two\n", false);
    let without_log = site.start(CHAIN).await;
    site.bare.assign(site.bare.worker(), TaskId::new(without_log, 0));
    let found = site.get("/v1/workflows/chain/logs?text=two").await.is(200);
    assert_eq!((&found["runs"], &found["items"][0]["line"]), (&json!(2), &json!("two")));
    assert_eq!(found["incomplete"][0]["run"], json!(without_log));
    site.get("/v1/workflows/chain/logs").await.refused(400, "bad-query");
    let page = site.page("/workflows/chain/logs?text=two").await;
    assert!(page.contains("Matching lines: 2.") && !page.contains("<b>Two"), "{page}");
    assert!(page.contains(&format!("/runs/{run}/tasks/first?attempt=1")), "{page}");
}
