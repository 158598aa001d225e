//! Charts of this node's recent health samples.

use quorate_wire::page::Page;
use quorate_wire::view::MetricsSampleView;

use super::chart::{Chart, Column};
use crate::console::api::PageError;
use crate::console::clock::Clock;
use crate::console::context::PageContext;
use crate::console::widgets;
use crate::language::t;

/// The metric to chart.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Metric {
    /// Log fsync latency and leader changes.
    Log,
    /// How long tasks waited for a worker.
    Queue,
    /// How late schedules were.
    Schedules,
    /// The shortest remaining worker lease.
    Leases,
}

/// Charts the last 12 hours. Returns `None` if there are no samples or nothing notable happened.
pub(crate) async fn picture(
    context: &PageContext,
    shown: Metric,
) -> Result<Option<Chart>, PageError> {
    let vitals: Page<MetricsSampleView> = context.get("/v1/cluster/vitals", &[]).await?;
    let mut vitals = vitals.items;
    // Skip the samples from startup, when having no quorum is normal.
    vitals.drain(..vitals.iter().position(|sample| sample.quorate).unwrap_or(0));
    let has_value = |sample: &MetricsSampleView| {
        !matches!(shown, Metric::Leases) || sample.lease_min_ms.is_some()
    };
    if !vitals.iter().any(has_value) {
        return Ok(None);
    }
    let terms = vitals.iter().scan(vitals[0].term, |last, sample| {
        Some(std::mem::replace(last, sample.term) != sample.term)
    });
    let columns = vitals
        .iter()
        .zip(terms)
        .map(|(sample, is_new)| column(sample, is_new, shown, &context.now));
    let columns: Vec<Column> = columns.collect();
    let is_quiet = match shown {
        Metric::Log => columns.iter().all(|sample| sample.most == 0 && sample.state == "running"),
        Metric::Queue | Metric::Schedules => columns.iter().all(|sample| sample.most == 0),
        // For leases, zero is the worst value.
        Metric::Leases => false,
    };
    if is_quiet {
        return Ok(None);
    }
    let (title, legend, heads): (_, _, &[&str]) = match shown {
        Metric::Log => (
            "Slowest log sync",
            "yellow: leader election; red: no quorum",
            &["Time", "Slowest sync", "Leader", "Term", "Quorum"],
        ),
        Metric::Queue => ("Longest queue wait", "", &["Time", "Longest wait", "Quorum"]),
        Metric::Schedules => {
            ("Schedule delay", "how long a schedule was overdue", &["Time", "Delay", "Quorum"])
        }
        Metric::Leases => (
            "Shortest remaining lease",
            "workers renew leases continuously; at zero, their tasks are reassigned",
            &["Time", "Remaining", "Quorum"],
        ),
    };
    Ok(Some(Chart::new(title, legend, heads, columns)))
}

fn column(sample: &MetricsSampleView, is_new_term: bool, shown: Metric, clock: &Clock) -> Column {
    let value = match shown {
        Metric::Log => sample.sync_max_ms,
        Metric::Queue => sample.wait_max_ms,
        Metric::Schedules => sample.late_max_ms,
        Metric::Leases => sample.lease_min_ms.unwrap_or(0),
    };
    let state = match (sample.quorate, is_new_term) {
        (false, _) => "failed",
        (true, true) if matches!(shown, Metric::Log) => "asking",
        (true, _) => "running",
    };
    let mut cells = vec![clock.exact(&sample.at), widgets::span(&value)];
    if let Metric::Log = shown {
        let leader = sample.leader.map_or_else(|| t!("none"), |leader| t!("node {id}", leader));
        cells.extend([leader, t!("term {term}", sample.term)]);
    }
    cells.push(if sample.quorate { t!("quorum OK") } else { t!("no quorum") });
    Column { most: value, usual: value, state, cells }
}
