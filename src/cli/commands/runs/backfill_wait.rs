//! Waits for a backfill or a repair, including its dependent backfills.

use std::time::Duration;

use quorate_client::Client;
use quorate_model::BackfillId;
use quorate_runtime::escape;
use quorate_wire::view::BackfillView;

use crate::render::local_time;
use crate::render::stdio::eprint_line;
use crate::session::exit::{Exit, Failure};
use crate::session::namespace;
use crate::session::options::Global;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Reports the progress on stderr, and returns the exit code for the result.
pub(super) async fn wait(global: &Global, client: &Client, id: BackfillId) -> anyhow::Result<Exit> {
    let time = global.timeout.unwrap_or(Duration::MAX);
    tokio::time::timeout(time, follow_all(client, id)).await.map_err(|_| {
        Failure::new(Exit::TimedOut, format!("timed out waiting for backfill {id}"))
            .hint("it continues; see its progress with `quorate backfill ls`")
    })?
}

async fn follow_all(client: &Client, first: BackfillId) -> anyhow::Result<Exit> {
    let client = &namespace::owner(client, &client.get_backfill(first).await?.schedule.workflow);
    let (mut exit, mut next) = (Exit::Done, Some(first));
    while let Some(id) = next {
        let view = follow(client, id).await?;
        if view.state == "cancelled" {
            return Ok(Exit::RunCancelled);
        }
        if view.state == "failed" {
            report_failed_dates(client, &view).await;
            if let Some(refusal) = &view.refusal {
                eprint_line(format_args!("last error: {}", escape::line(refusal)));
            }
            exit = Exit::RunFailed;
        }
        next = view.next;
    }
    Ok(exit)
}

async fn follow(client: &Client, id: BackfillId) -> anyhow::Result<BackfillView> {
    let mut shown = String::new();
    loop {
        let view = client.get_backfill(id).await?;
        let BackfillView { schedule, state, succeeded, failed, instants, .. } = &view;
        let line =
            format!("{schedule} {state}: {succeeded} of {instants} succeeded, {failed} failed");
        if line != shown {
            eprint_line(&line);
            shown = line;
        }
        if matches!(state.as_str(), "succeeded" | "failed" | "cancelled") {
            return Ok(view);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the time zone of a backfill's workflow, unless it cannot be read.
pub(super) async fn zone(client: &Client, view: &BackfillView) -> Option<String> {
    let workflow = client.workflow(view.schedule.workflow.as_str()).await.ok()?;
    Some(workflow.timezone)
}

pub(super) async fn report_failed_dates(client: &Client, view: &BackfillView) {
    let zone = zone(client, view).await;
    for &date in &view.failed_instants {
        let date = local_time::logical(date, zone.as_deref());
        eprint_line(format_args!("failed logical date: {date}"));
    }
    // The API returns only the first few.
    if let more @ 1.. = view.failed.saturating_sub(view.failed_instants.len()) {
        eprint_line(format_args!("and {more} more"));
    }
}
