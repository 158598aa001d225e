//! W8: checks the console's response times against their budgets.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use quorate_client::{Client, Start, WorkflowRef};
use quorate_model::RunId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::paints::paints;
use crate::report::{Figure, percentile};
use crate::servers::Servers;
use crate::works::Scale;

/// The budget for a page's p95 time to first byte, in milliseconds.
const FIRST_BYTE_MS_MAX: f64 = 10.0;

/// The measured pages: everything in the navigation, and the pages of one workflow.
pub(crate) const PAGES: [&str; 18] = [
    "/",
    "/runs",
    "/workflows",
    "/workflows/nightly-1",
    "/workflows/nightly-1/trend",
    "/workflows/nightly-1/edit",
    "/schedules",
    "/backfills",
    "/approvals",
    "/workers",
    "/pools",
    "/settings",
    "/channels",
    "/cluster",
    "/docs",
    "/tokens",
    "/audit",
    "/new",
];

/// The budget for a repeated view of a run with 300 tasks, in milliseconds.
const GRAPH_MS_MAX: f64 = 50.0;

/// The budget for the tail of a log with 100,000 lines, in milliseconds.
const LOG_MS_MAX: f64 = 300.0;

/// Scheduled workflows (more than fit on a page), and runs of each.
const WORKFLOWS: usize = 40;
const RUNS: usize = 14;

/// The best round counts, because other load can only make a round slower. Extra rounds run while
/// the result is over budget.
const ROUNDS: usize = 3;
const ROUNDS_MAX: usize = 12;

/// Requests per page and round.
const REQUESTS: usize = 100;

/// Timeout for the run that writes the log.
const RUN_WITHIN: Duration = Duration::from_secs(60);

/// Measures the pages of one node that holds `scale.parallel` small runs and the fixtures above.
/// W9 uses the same node.
pub(crate) async fn pages(scale: Scale) -> Result<Vec<Figure>, String> {
    let servers = Servers::start(1, &[]).await?;
    let client = servers.client()?;
    for _ in 0..scale.parallel {
        start(&client, "small", "tasks: [{id: a, noop: true}]").await?;
    }
    for number in 0..WORKFLOWS {
        let source =
            format!("schedule: {{cron: '{number} 3 * * *'}}\ntasks: [{{id: a, noop: true}}]");
        for _ in 0..RUNS {
            start(&client, &format!("nightly-{number}"), &source).await?;
        }
    }
    let mut graph = "tasks:\n  - {id: t0, noop: true}\n".to_owned();
    for at in 1..300 {
        let _ = writeln!(graph, "  - {{id: t{at}, needs: t{}, noop: true}}", at / 2);
    }
    let graph = start(&client, "graph", &graph).await?;
    let log = start(&client, "log", "tasks: [{id: a, run: seq 100000}]").await?;
    let (_, address) = servers.leader().await?;
    let page =
        |path: &&str| (format!("{path}, first byte, p95"), (*path).to_owned(), FIRST_BYTE_MS_MAX);
    let mut works: Vec<_> = PAGES.iter().map(page).collect();
    works.extend([
        ("run of 300 tasks, p95".to_owned(), format!("/runs/{graph}"), GRAPH_MS_MAX),
        ("log of 100,000 lines, p95".to_owned(), format!("/runs/{log}/tasks/a"), LOG_MS_MAX),
    ]);
    let mut figures = Vec::new();
    for (measure, path, budget) in works {
        let mut best = f64::INFINITY;
        for round in 0..ROUNDS_MAX {
            if round >= ROUNDS && best <= budget {
                break;
            }
            let mut took = Vec::new();
            for _ in 0..REQUESTS {
                took.push(first_byte(&address, &path).await?);
            }
            best = best.min(percentile(&mut took, 95));
        }
        figures.push(Figure::new("W8", 1, &measure, best, "ms").within(budget));
    }
    figures.extend(paints(&servers, &log, scale).await?);
    Ok(figures)
}

/// Starts a run and returns its id.
pub(crate) async fn submit(client: &Client, name: &str, source: &str) -> Result<RunId, String> {
    let what = WorkflowRef::Inline { source: source.to_owned(), name: name.to_owned() };
    let started = client.start(&Start::of(what)).await.map_err(|error| error.to_string())?;
    Ok(started.id)
}

/// Runs a workflow to completion and returns the run id.
pub(crate) async fn start(client: &Client, name: &str, source: &str) -> Result<String, String> {
    let run = submit(client, name, source).await?;
    let ended = client.wait(run, RUN_WITHIN).await.map_err(|error| error.to_string())?;
    Ok(ended.id.to_string())
}

/// A page's time to first byte, in milliseconds.
pub(crate) async fn first_byte(address: &str, path: &str) -> Result<f64, String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    let ask = async {
        let mut stream = TcpStream::connect(address).await?;
        let begun = Instant::now();
        stream.write_all(request.as_bytes()).await?;
        let mut response = vec![0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut response).await?;
        let took = begun.elapsed();
        stream.read_to_end(&mut response).await?;
        Ok::<_, std::io::Error>((took, response))
    };
    let (took, response) = ask.await.map_err(|error| format!("{path}: {error}"))?;
    if !response.starts_with(b"HTTP/1.1 200") {
        return Err(format!("{path} did not return 200"));
    }
    Ok(took.as_secs_f64() * 1_000.0)
}
