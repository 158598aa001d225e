//! Performance budgets of console pages: transfer size and server time.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use axum::body::{Bytes, to_bytes};
use axum::http::Method;
use quorate_model::TaskId;

use crate::site::{ONE, Site};

/// The header that every browser sends.
const PACKED: (&str, &str) = ("accept-encoding", "gzip, deflate, br, zstd");

impl Site {
    /// Fetches a body as a browser would. It must be compressed unless it is short.
    async fn compressed(&self, path: &str) -> Bytes {
        let response = self.open(Method::GET, path, &[PACKED], "").await;
        let is_packed = response.headers().contains_key("content-encoding");
        let bytes = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(is_packed || bytes.len() < 1_024, "{path}: {} bytes", bytes.len());
        bytes
    }
}

/// Decompresses a gzip body.
pub(crate) fn unpacked(bytes: &Bytes) -> String {
    let mut gzip = Command::new("gzip");
    let mut gzip = gzip.arg("-d").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut stdin, bytes) = (gzip.stdin.take().unwrap(), bytes.clone());
    let writing = std::thread::spawn(move || stdin.write_all(&bytes));
    let output = gzip.wait_with_output().unwrap();
    writing.join().unwrap().unwrap();
    assert!(output.status.success(), "the body is not valid gzip");
    String::from_utf8(output.stdout).unwrap()
}

/// Builds a workflow shaped like a binary tree.
fn tree(tasks: usize) -> String {
    let task = |at| format!("  - {{id: task-{at}, needs: task-{}, run: echo {at}}}\n", at / 2);
    let tasks: String = (1..tasks).map(task).collect();
    format!("name: large\ntasks:\n  - {{id: task-0, run: echo 0}}\n{tasks}")
}

#[tokio::test]
async fn pages_stay_within_their_budgets() {
    let site = Site::new();
    let run = site.start(&tree(100)).await;
    site.bare.succeed(site.bare.worker(), run, 0, "{}");
    let page = site.compressed(&format!("/runs/{run}")).await.len();
    assert!(page <= 30 * 1_024, "the page of a run of 100 tasks takes {page} bytes");
    let style = site.compressed("/assets/style.css").await.len();
    assert!(style <= 14 * 1_024, "the stylesheet takes {style} bytes");
    let mut scripts = 0;
    for name in ["live.js", "keys.js", "stream.js", "picture.js", "log.js", "language.mjs"] {
        scripts += site.compressed(&format!("/assets/{name}")).await.len();
    }
    assert!(scripts <= 12 * 1_024, "the scripts take {scripts} bytes");
}

/// Little of a large run changes at once, and only that part is sent.
#[tokio::test]
async fn page_refresh_sends_only_changed_fragments() {
    let site = Site::new();
    let run = site.start(&tree(200)).await;
    let path = format!("/runs/{run}");
    let fetch = async |known: &str| {
        let headers = [PACKED, ("quorate-drawn", known)];
        let response = site.open(Method::GET, &path, &headers, "").await;
        let drawn = response.headers()["quorate-drawn"].to_str().unwrap().to_owned();
        (drawn, to_bytes(response.into_body(), usize::MAX).await.unwrap())
    };
    let (drawn, whole) = fetch("").await;
    assert!(!unpacked(&whole).contains("data-same"), "the first response is the full page");
    site.bare.succeed(site.bare.worker(), run, 0, "{}");
    let (_, update) = fetch(&drawn).await;
    let page = unpacked(&update);
    for (task, is_same) in [("task-0", false), ("task-1", false), ("task-99", true)] {
        for piece in [format!("<tr id=\"row-{task}\""), format!("<a id=\"node-{task}\"")] {
            assert!(page.contains(&piece), "{piece} is missing: {page}");
            assert_eq!(page.contains(&format!("{piece} data-same>")), is_same, "{piece}: {page}");
        }
    }
    assert!(update.len() <= 10 * 1_024, "of {} bytes, {} were resent", whole.len(), update.len());
}

/// Allowed slowdown compared with an optimized build.
const SLOWER: u32 = if cfg!(debug_assertions) { 8 } else { 1 };

/// Returns this thread's CPU time, which other load on the machine does not affect.
fn cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(text.split(' ').next().unwrap().parse().unwrap())
}

#[tokio::test]
async fn pages_render_within_their_time_budgets() {
    let site = Site::new();
    for _ in 0..200 {
        site.finish(ONE).await;
    }
    let graph = site.start(&tree(300)).await;
    let run = site.finish(ONE).await;
    let line = "2026-11-20T09:30:00.1Z stdout F a line of a log that is longer than most\n";
    site.bare.write(TaskId::new(run, 0), None, &line.repeat(100_000), true);
    let budgets = [
        ("/".to_owned(), 10),
        (format!("/runs/{graph}"), 50),
        (format!("/runs/{run}/tasks/only"), 300),
    ];
    for (path, most_ms) in budgets {
        site.page(&path).await;
        let begun = cpu_time();
        site.get(&path).await;
        let took = cpu_time() - begun;
        assert!(took <= SLOWER * Duration::from_millis(most_ms), "{path} takes {took:?}");
    }
}

/// Streams are not compressed, so that each chunk arrives immediately.
#[tokio::test]
async fn complete_bodies_are_compressed_on_request() {
    let site = Site::new();
    let run = site.start(ONE).await;
    for _ in 0..20 {
        site.finish(ONE).await;
    }
    for path in ["/runs", "/v1/runs"] {
        let plain = site.get(path).await;
        assert_eq!(plain.header("content-encoding"), None, "{path}");
        let packed = site.compressed(path).await;
        assert!(packed.len() * 3 < plain.text.len(), "{path}: {} bytes", packed.len());
        let length = unpacked(&packed).len();
        assert!(length.abs_diff(plain.text.len()) < 100, "{path}: only timestamps may differ");
    }
    for path in [
        format!("/v1/runs/{run}"),
        format!("/v1/events?topics=run:{run}"),
        format!("/bell?topic=run:{run}"),
    ] {
        let response = site.open(Method::GET, &path, &[PACKED], "").await;
        assert!(response.status().is_success(), "{path}");
        assert!(!response.headers().contains_key("content-encoding"), "{path}");
    }
}
