//! H5: the page of a task with a 500 MB data frame, and the plots of a year's numbers.

use std::fs;
use std::process::Command;
use std::time::Duration;

use quorate_client::{Client, Start, WorkflowRef};
use quorate_model::UnixMs;
use quorate_wire::time::Time;

use crate::compare;
use crate::http::{call, get, get_ms};
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::usage::Memory;
use crate::works::{RUN_WITHIN, Result, Scale, text};

/// The target for a repeated view, relative to the runs page.
const FACTOR_MAX: f64 = 3.0;
const GROWTH_MIB_MAX: f64 = 20.0;

const YEAR: u64 = 365;
const DAY_MS: u64 = 24 * 3_600_000;

/// A finished run moves to the history after 10 s, and is then slower to read.
const ARCHIVED_AFTER: Duration = Duration::from_secs(12);

/// Has a row count and a numeric output.
const DAILY: &str = r#"{"tasks": [{"id": "load", "artifacts": "a.csv",
    "run": "seq $((1000 + RANDOM % 200)) > a.csv; echo ::output revenue=$RANDOM"}]}"#;

pub(crate) async fn results(scale: Scale) -> Result<Vec<Figure>> {
    let servers = Servers::start(1, &[]).await?;
    let (address, client) = (servers.address(0), servers.client()?);
    call(address, "PUT", "/v1/workflows/daily", DAILY).await?;
    for day in 0..YEAR {
        let body = format!(r#"{{"logical_time": "{}"}}"#, Time(UnixMs((19_000 + day) * DAY_MS)));
        call(address, "POST", "/v1/workflows/daily/runs", &body).await?;
    }
    while client.cluster().await.map_err(text)?.runs_live > 0 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    get_ms(address, "/runs", scale.calls).await?;
    let memory = || Memory::of(servers.pids()[0]).map(|memory| memory.anonymous);

    let (before, path) = (memory()?, "/workflows/daily/numbers");
    let mut figures = view(address, "a year of two plots", path, ("<circle", 730), scale).await?;
    figures.push(growth("a year of two plots", memory()? - before));

    // The server's own worker runs the task, so the making of the preview counts too.
    let before = memory()?;
    let megabytes = if scale.is_smoke { 1 } else { 500 };
    if let Some(path) = frame(&servers, &client, megabytes).await? {
        let what = format!("page of a {megabytes} MB frame");
        figures.extend(view(address, &what, &path, ("<td><span>", 200), scale).await?);
        figures.push(growth(&what, memory()? - before));
    }
    Ok(figures)
}

fn growth(what: &str, mib: f64) -> Figure {
    Figure::new("H5", 1, &format!("{what}, memory growth"), mib, "MiB")
        .aiming(Goal::AtMost(GROWTH_MIB_MAX))
}

/// Times a page, which must have the text `proof` this many times.
async fn view(
    address: &str,
    what: &str,
    path: &str,
    (proof, count): (&str, usize),
    scale: Scale,
) -> Result<Vec<Figure>> {
    let first = get_ms(address, path, 1).await?;
    if get(address, path).await?.matches(proof).count() < count {
        return Err(format!("{path} does not show {proof:?} {count} times"));
    }
    let (mut own, mut runs) = (Vec::new(), Vec::new());
    for _ in 0..scale.calls {
        own.push(get_ms(address, path, 1).await?);
        runs.push(get_ms(address, "/runs", 1).await?);
    }
    let runs = Some(median(&mut runs));
    let new = |what: &str, ms| Figure::new("H5", 1, what, ms, "ms").against("runs page", runs);
    let repeated = new(what, median(&mut own)).aiming(Goal::TimesYardstick(FACTOR_MAX));
    Ok(vec![repeated, new(&format!("{what}, first view"), first)])
}

/// Runs a task that stores a pandas frame, and returns the path of its page.
async fn frame(servers: &Servers, client: &Client, megabytes: u32) -> Result<Option<String>> {
    let Ok(python) = std::env::var("QUORATE_TEST_DATA_PYTHON") else {
        println!("H5 shows no data frame, because QUORATE_TEST_DATA_PYTHON is not set");
        return Ok(None);
    };
    let source = format!(
        "import numpy as np, pandas as pd\nfrom quorate import task, workflow\n\
         @task(shell={python:?})\n\
         def make() -> pd.DataFrame: return pd.DataFrame(np.ones(({megabytes} * 12_500, 10)))\n\
         @task(shell={python:?})\ndef take(frame: pd.DataFrame): pass\n\
         @workflow\ndef frames(): take(make())\n"
    );
    let file = servers.folder().join("frames.quorate.py");
    fs::write(&file, source).map_err(text)?;
    let mut apply = Command::new(compare::subject());
    apply.arg("apply").arg(&file).env_clear().env("QUORATE_PYTHON", &python);
    apply.env("HOME", servers.folder()).env("QUORATE_ADDR", servers.address(0));
    let applied = apply.output().map_err(text)?;
    if !applied.status.success() {
        return Err(format!("{apply:?} failed: {}", String::from_utf8_lossy(&applied.stderr)));
    }
    let start = Start::of(WorkflowRef::Stored { name: "frames".to_owned(), version: None });
    let run = client.start(&start).await.map_err(text)?.id;
    client.wait(run, RUN_WITHIN).await.map_err(text)?;
    tokio::time::sleep(ARCHIVED_AFTER).await;
    Ok(Some(format!("/runs/{run}/tasks/make")))
}
