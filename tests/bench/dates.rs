//! H2: the time to list a year of dates, and memory as past dates accumulate.

use std::ops::Range;
use std::time::Duration;

use quorate_client::{Client, DateQuery};
use quorate_model::{DateState, UnixMs};
use quorate_wire::time::Time;

use crate::http::{call, get_ms};
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::usage::Memory;
use crate::works::{Result, Scale, text};

const TASKS: usize = 100;
const YEAR: u64 = 365;
const DAY_MS: u64 = 24 * 3_600_000;

/// The target for a year of dates, relative to the runs page.
const TIME_FACTOR_MAX: f64 = 2.0;

/// The target for memory with four times as many dates.
const MEMORY_FACTOR_MAX: f64 = 1.1;

pub(crate) async fn dates(scale: Scale) -> Result<Vec<Figure>> {
    let servers = Servers::start(1, &[]).await?;
    let (address, client) = (servers.address(0), servers.client()?);
    let task = |at: usize| format!(r#"{{"id": "t{at}", "needs": "t{}", "noop": true}}"#, at / 2);
    let tasks = (1..TASKS).map(task).collect::<Vec<_>>().join(",");
    let source =
        format!(r#"{{"schedule": "0 0 * * *", "tasks": [{{"id": "t0", "noop": true}}, {tasks}]}}"#);
    call(address, "PUT", "/v1/workflows/daily", &source).await?;

    // The first step is large enough to fill the caches and buffers, whose sizes are fixed.
    let step = if scale.is_smoke { YEAR } else { 6 * YEAR };
    let (mut resident, mut figures) = (Vec::new(), Vec::new());
    for round in 0..4 {
        add_dates(address, &client, round * step..(round + 1) * step).await?;
        check_dates(&client, (round + 1) * step).await?;
        if round == 0 {
            figures = times(address, scale).await?;
        }
        tokio::time::sleep(scale.rest).await;
        resident.push(Memory::of(servers.pids()[0])?.resident);
    }
    let memory = Figure::new("H2", 1, &format!("memory, {} dates", 4 * step), resident[3], "MiB");
    let memory = memory.against(&format!("{step} dates"), Some(resident[0]));
    figures.push(memory.aiming(Goal::TimesYardstick(MEMORY_FACTOR_MAX)));
    Ok(figures)
}

async fn times(address: &str, scale: Scale) -> Result<Vec<Figure>> {
    let year = format!("/v1/workflows/daily/dates?from={}&to={}&limit=366", day(0), day(YEAR - 1));
    let paths = ["/runs", &year, "/workflows/daily"];
    let mut took = [Vec::new(), Vec::new(), Vec::new()];
    for _ in 0..scale.calls {
        for (path, took) in paths.iter().zip(&mut took) {
            took.push(get_ms(address, path, 1).await?);
        }
    }
    let [runs, year, grid] = took.map(|mut took| median(&mut took));
    let new = |what, ms| Figure::new("H2", 1, what, ms, "ms").against("runs page", Some(runs));
    Ok(vec![
        new("a year of dates, 100 tasks", year).aiming(Goal::TimesYardstick(TIME_FACTOR_MAX)),
        new("workflow page with the grid", grid),
    ])
}

/// Counts days from 1990.
fn day(number: u64) -> Time {
    Time(UnixMs((7_305 + number) * DAY_MS))
}

/// Runs some days, and waits until the runs have moved to the history.
async fn add_dates(address: &str, client: &Client, days: Range<u64>) -> Result<()> {
    for number in days {
        let body = format!(r#"{{"logical_time": "{}"}}"#, day(number));
        call(address, "POST", "/v1/workflows/daily/runs", &body).await?;
    }
    // A finished run stays live for 10 s.
    tokio::time::sleep(Duration::from_secs(12)).await;
    let live = client.cluster().await.map_err(text)?.runs_live;
    if live == 0 { Ok(()) } else { Err(format!("{live} runs are still live")) }
}

/// Reads every date, and checks that all have succeeded.
async fn check_dates(client: &Client, count: u64) -> Result<()> {
    let (from, to) = (Some(day(0).to_string()), Some(day(count - 1).to_string()));
    let (mut query, mut good) = (DateQuery { from, to, limit: Some(366), ..Default::default() }, 0);
    loop {
        let page = client.dates("daily", &query).await.map_err(text)?;
        good += page.items.iter().filter(|date| date.state == DateState::Succeeded).count() as u64;
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            break;
        }
    }
    if good == count { Ok(()) } else { Err(format!("{good} of {count} dates have succeeded")) }
}
