//! W10: checks the latency of reading a part of a very large task log.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::pages::start;
use crate::report::{Figure, median};
use crate::servers::Servers;
use crate::works::Scale;

const LOG_BYTES: u64 = 1 << 30;
const RANGE_BYTES: u64 = 64 * 1024;

/// The budget for the median request, in milliseconds.
const READ_MS_MAX: f64 = 50.0;

/// Requests per measurement.
const REQUESTS: u64 = 40;

const LINE_BYTES: usize = 500;

/// Measures byte ranges and the tail of a 1 GiB log.
pub(crate) async fn ranges(scale: Scale) -> Result<Vec<Figure>, String> {
    let servers = Servers::start(1, &["--task-log-max-size", "1Gi"]).await?;
    let tasks = format!(
        "tasks: [{{id: a, run: '(yes {} || true) | head -c {LOG_BYTES}'}}]",
        "x".repeat(LINE_BYTES)
    );
    let run = start(&servers.client()?, "log", &tasks).await?;
    let (_, address) = servers.leader().await?;
    let path = format!("/v1/runs/{run}/tasks/a/attempts/1/log");
    let (mut ranges, mut tails) = (Vec::new(), Vec::new());
    for number in 0..REQUESTS {
        let from = number * (LOG_BYTES / REQUESTS);
        let range = format!("range: bytes={from}-{}\r\n", from + RANGE_BYTES - 1);
        ranges.push(time_get(&address, &format!("{path}?format=raw"), &range)?);
        tails.push(time_get(&address, &format!("{path}?tail=100"), "")?);
    }
    let budget = READ_MS_MAX * scale.limit_factor;
    Ok(vec![
        Figure::new("W10", 1, "64 KiB of a 1 GiB log, p50", median(&mut ranges), "ms")
            .within(budget),
        Figure::new("W10", 1, "its last 100 lines, p50", median(&mut tails), "ms").within(budget),
    ])
}

/// Finds a task log under a directory.
pub(crate) fn find_log(folder: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(folder).ok()?.flatten().map(|entry| entry.path());
    let (folders, files): (Vec<_>, Vec<_>) = entries.partition(|path| path.is_dir());
    let is_log = |path: &PathBuf| path.file_name().is_some_and(|name| name == "log");
    files.into_iter().find(is_log).or_else(|| folders.iter().find_map(|folder| find_log(folder)))
}

/// The milliseconds until a successful response is complete. Each header ends with CRLF.
fn time_get(address: &str, path: &str, headers: &str) -> Result<f64, String> {
    let request =
        format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n{headers}connection: close\r\n\r\n");
    let (begun, mut response) = (Instant::now(), Vec::new());
    let read = TcpStream::connect(address).and_then(|mut stream| {
        stream.write_all(request.as_bytes())?;
        stream.read_to_end(&mut response)
    });
    read.map_err(|error| format!("{path}: {error}"))?;
    if !response.starts_with(b"HTTP/1.1 2") {
        return Err(format!("{path} did not return a success status"));
    }
    Ok(begun.elapsed().as_secs_f64() * 1_000.0)
}
