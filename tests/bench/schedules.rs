//! S1: many schedules that are due on whole seconds.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::{Client, RunQuery};
use quorate_model::UnixMs;
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::time::Time;
use quorate_wire::view::RunView;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep, sleep_until};

use crate::report::{Figure, median, percentile, ratio};
use crate::servers::Servers;
use crate::works::{Result, Scale, text};

/// The interval of each schedule in seconds. A tenth of the schedules is due each second.
const PERIOD: u64 = 10;

/// The interval between leader kills, and the downtime after each.
const KILL_EVERY: Duration = Duration::from_secs(10);
const AWAY: Duration = Duration::from_secs(2);

/// The target for how late a scheduled run may start, in milliseconds.
const LATE_MS_MAX: f64 = 250.0;

/// Concurrent workflow PUTs, and the time budgeted for each.
const PUTS_AT_ONCE: usize = 64;

/// Timeout for all due runs to finish, including their time in the queue.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);

/// How often to check for that.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// S1: schedules that fire every ten seconds while leaders are killed. Fails unless each scheduled
/// time starts exactly one run.
pub(crate) async fn fires(nodes: usize, scale: Scale) -> Result<Vec<Figure>> {
    let mut servers = Servers::start(nodes, &["--no-worker"]).await?;
    let client = servers.client()?;
    let pattern = |at: u64| format!("{}-59/{PERIOD} * * * * *", at % PERIOD);
    let source =
        |at| format!("schedule: '{}'\ntasks: [{{id: nothing, noop: true}}]\n", pattern(at));
    put(&client, scale.schedules, source).await?;

    let from = second_after(0);
    let to = UnixMs(from.0 + scale.seconds * 1_000);
    let end = Instant::now() + Duration::from_millis(to.since(now()).0);
    if nodes > 1 {
        let mut due = interval_at(Instant::now() + AWAY, KILL_EVERY);
        for _ in 0..scale.seconds.div_ceil(KILL_EVERY.as_secs()) {
            due.tick().await;
            let (leader, _) = servers.leader().await?;
            servers.crash(leader, AWAY).await?;
        }
    }
    sleep_until(end).await;
    decided(&client, UnixMs(to.0 - PERIOD * 1_000)).await?;

    let mut runs = runs_since(&client, from).await?;
    runs.retain(|run| (from..to).contains(&run.logical_time.0));
    let once: BTreeSet<_> = runs.iter().map(|run| (&run.workflow, run.logical_time)).collect();
    let wanted = scale.schedules * scale.seconds / PERIOD;
    if (once.len() as u64, runs.len() as u64) != (wanted, wanted) {
        let (once, runs) = (once.len(), runs.len());
        return Err(format!("{wanted} scheduled times started {runs} runs, {once} distinct"));
    }
    let mut late: Vec<f64> = runs.iter().map(|run| ms(run.created_at, run.logical_time)).collect();
    let rate = ratio(wanted, Duration::from_secs(scale.seconds));
    let killed = if nodes > 1 { ", leaders killed" } else { "" };
    let measure = format!("{} schedules{killed}: runs started", scale.schedules);
    Ok(vec![
        Figure::new("S1", nodes, &measure, rate, "1/s"),
        Figure::new("S1", nodes, "late by, p50", median(&mut late), "ms"),
        Figure::new("S1", nodes, "late by, p99", percentile(&mut late, 99), "ms")
            .against("target", Some(LATE_MS_MAX)),
        Figure::new("S1", nodes, "late by, worst", percentile(&mut late, 100), "ms"),
    ])
}

/// Creates `count` workflows with distinct definitions.
async fn put(client: &Client, count: u64, source: impl Fn(u64) -> String) -> Result<()> {
    let mut puts = JoinSet::new();
    for at in 0..count {
        if puts.len() >= PUTS_AT_ONCE {
            puts.join_next().await.ok_or("no request is in flight")?.map_err(text)??;
        }
        let (client, name) = (client.clone(), format!("w{at}"));
        let source = format!("labels: {{number: '{at}'}}\n{}", source(at));
        puts.spawn(async move {
            client.put_workflow(&name, &source, None, None).await.map(drop).map_err(text)
        });
    }
    puts.join_all().await.into_iter().collect()
}

/// Waits until every schedule has decided all scheduled times up to `upto`.
async fn decided(client: &Client, upto: UnixMs) -> Result<()> {
    let deadline = Instant::now() + FINISH_TIMEOUT;
    loop {
        let schedules = client.schedules(None).await.map_err(text)?;
        if let Some(odd) = schedules.iter().find(|one| one.missed + one.skipped > 0) {
            return Err(format!("{} skipped or missed {} times", odd.id, odd.missed + odd.skipped));
        }
        let behind = schedules.iter().filter(|one| one.decided_to.0 < upto).count();
        if behind == 0 {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("{behind} schedules are behind"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// All runs created since `from`.
async fn runs_since(client: &Client, from: UnixMs) -> Result<Vec<RunView>> {
    let created_after = Some(Time(from));
    let mut query = RunQuery { created_after, limit: PAGE_LIMIT_MAX, ..RunQuery::default() };
    let mut runs = Vec::new();
    loop {
        let page = client.runs(&query).await.map_err(text)?;
        runs.extend(page.items);
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            return Ok(runs);
        }
    }
}

fn now() -> UnixMs {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(u64::try_from(now.as_millis()).unwrap_or_default())
}

/// The first whole second at least `ms` milliseconds from now.
fn second_after(ms: u64) -> UnixMs {
    UnixMs((now().0 + ms).div_ceil(1_000) * 1_000)
}

/// The milliseconds between two times.
#[expect(clippy::cast_precision_loss, reason = "minutes in milliseconds are far below 2^53")]
fn ms(later: Time, earlier: Time) -> f64 {
    later.since(earlier).0.0 as f64
}
