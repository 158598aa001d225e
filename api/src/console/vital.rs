//! How this node did lately, as pictures.

use quorate_wire::page::Page;
use quorate_wire::view::VitalView;

use super::api::Trouble;
use super::chart::{Chart, Column};
use super::mark;
use super::visit::Visit;

/// What of it is shown.
#[derive(Clone, Copy, Debug)]
pub(super) enum Vital {
    /// Syncs of the log, and who led.
    Log,
    /// How long tasks waited for a worker.
    Queue,
    /// How late schedules were.
    Schedules,
    /// What was left of the leases of workers.
    Leases,
}

/// The last half day; `None` where nothing is remembered, or nothing was.
pub(super) async fn picture(visit: &Visit, shown: Vital) -> Result<Option<Chart>, Trouble> {
    let vitals: Page<VitalView> = visit.get("/v1/cluster/vitals", &[]).await?;
    let mut vitals = vitals.items;
    // A node that has just begun knows no quorum yet, which is no news.
    vitals.drain(..vitals.iter().position(|one| one.quorate).unwrap_or(0));
    let knows = |one: &VitalView| !matches!(shown, Vital::Leases) || one.lease_min_ms.is_some();
    if !vitals.iter().any(knows) {
        return Ok(None);
    }
    let terms = vitals
        .iter()
        .scan(vitals[0].term, |last, one| Some(std::mem::replace(last, one.term) != one.term));
    let columns = vitals.iter().zip(terms).map(|(one, is_new)| column(one, is_new, shown));
    let columns: Vec<Column> = columns.collect();
    let is_quiet = match shown {
        Vital::Log => columns.iter().all(|one| one.most == 0 && one.state == "running"),
        Vital::Queue | Vital::Schedules => columns.iter().all(|one| one.most == 0),
        // Nothing left is the worst of all.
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

fn column(one: &VitalView, is_new_term: bool, shown: Vital) -> Column {
    let value = match shown {
        Vital::Log => one.sync_max_ms,
        Vital::Queue => one.wait_max_ms,
        Vital::Schedules => one.late_max_ms,
        Vital::Leases => one.lease_min_ms.unwrap_or(0),
    };
    let state = match (one.quorate, is_new_term) {
        (false, _) => "failed",
        (true, true) if matches!(shown, Vital::Log) => "asking",
        (true, _) => "running",
    };
    let mut cells = vec![mark::exact(one.at), mark::span(&value)];
    if let Vital::Log = shown {
        let leader =
            one.leader.map_or_else(|| "none".to_owned(), |leader| format!("node {leader}"));
        cells.extend([leader, format!("term {}", one.term)]);
    }
    cells.push(if one.quorate { "quorum OK" } else { "no quorum" }.to_owned());
    Column { most: value, usual: value, state, cells }
}
