//! Charts of this node's recent health samples.

use super::api::Trouble;
use super::chart::{Chart, Column};
use super::mark;
use super::visit::Visit;
use crate::page::Page;
use crate::view::VitalView;

/// The metric to chart.
#[derive(Clone, Copy, Debug)]
pub(super) enum Vital {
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
pub(super) async fn picture(visit: &Visit, shown: Vital) -> Result<Option<Chart>, Trouble> {
    let vitals: Page<VitalView> = visit.get("/v1/cluster/vitals", &[]).await?;
    let mut vitals = vitals.items;
    // Skip the samples from startup, when having no quorum is normal.
    vitals.drain(..vitals.iter().position(|sample| sample.quorate).unwrap_or(0));
    let has_value =
        |sample: &VitalView| !matches!(shown, Vital::Leases) || sample.lease_min_ms.is_some();
    if !vitals.iter().any(has_value) {
        return Ok(None);
    }
    let terms = vitals.iter().scan(vitals[0].term, |last, sample| {
        Some(std::mem::replace(last, sample.term) != sample.term)
    });
    let columns = vitals.iter().zip(terms).map(|(sample, is_new)| column(sample, is_new, shown));
    let columns: Vec<Column> = columns.collect();
    let is_quiet = match shown {
        Vital::Log => columns.iter().all(|sample| sample.most == 0 && sample.state == "running"),
        Vital::Queue | Vital::Schedules => columns.iter().all(|sample| sample.most == 0),
        // For leases, zero is the worst value.
        Vital::Leases => false,
    };
    if is_quiet {
        return Ok(None);
    }
    let (title, legend, heads): (_, _, &[&str]) = match shown {
        Vital::Log => (
            "Slowest log sync",
            "yellow: leader election; red: no quorum",
            &["Time", "Slowest sync", "Leader", "Term", "Quorum"],
        ),
        Vital::Queue => ("Longest queue wait", "", &["Time", "Longest wait", "Quorum"]),
        Vital::Schedules => {
            ("Schedule delay", "how long a schedule was overdue", &["Time", "Delay", "Quorum"])
        }
        Vital::Leases => (
            "Shortest remaining lease",
            "workers renew leases continuously; at zero, their tasks are reassigned",
            &["Time", "Remaining", "Quorum"],
        ),
    };
    Ok(Some(Chart::new(title, legend, heads, columns)))
}

fn column(sample: &VitalView, is_new_term: bool, shown: Vital) -> Column {
    let value = match shown {
        Vital::Log => sample.sync_max_ms,
        Vital::Queue => sample.wait_max_ms,
        Vital::Schedules => sample.late_max_ms,
        Vital::Leases => sample.lease_min_ms.unwrap_or(0),
    };
    let state = match (sample.quorate, is_new_term) {
        (false, _) => "failed",
        (true, true) if matches!(shown, Vital::Log) => "asking",
        (true, _) => "running",
    };
    let mut cells = vec![mark::exact(sample.at), mark::span(&value)];
    if let Vital::Log = shown {
        let leader =
            sample.leader.map_or_else(|| "none".to_owned(), |leader| format!("node {leader}"));
        cells.extend([leader, format!("term {}", sample.term)]);
    }
    cells.push(if sample.quorate { "quorum OK" } else { "no quorum" }.to_owned());
    Column { most: value, usual: value, state, cells }
}
