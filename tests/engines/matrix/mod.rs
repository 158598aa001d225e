//! The fault matrix: crosses each task kind with each fault, in each phase of an attempt, with and
//! without a cancel.
//!
//! `table` lists the cells. Many cells of one fault share a cluster, where `strike` holds each at the
//! gate of its phase and then injects the fault once. `oracle` judges what the work has written.

pub(crate) mod backend;
mod oracle;
mod relay;
mod stage;
mod strike;
mod table;
mod trial;

use std::io::Write as _;
use std::time::Instant;

use quorate_test_support::skip::skipped;

use self::strike::Strike;
use self::table::{Cell, Fault};

/// Selects cells, as [`table::select`] describes. An empty value selects all.
const SELECTION: &str = "QUORATE_TEST_MATRIX";

/// The default selection: every variant with one fault, and a few with two more.
const SAMPLE: &str =
    "killed-spare run-plain,sql-postgres,ssh-plain,uses-hooks/restarted,quorum-lost";

/// The most cells on one cluster. Each starts five processes a second while it waits, and with the
/// CPUs saturated, the cells cannot all reach their phases within a lease.
const CELLS_MAX: usize = 96;

/// Writes to stderr directly, because the test runner hides the output of a passing test.
fn report(line: &str) {
    drop(std::io::stderr().write_all(format!("{line}\n").as_bytes()));
}

#[test]
fn finished_work_is_not_repeated_and_cancelled_work_does_not_land() {
    let selection = std::env::var(SELECTION).unwrap_or_else(|_| SAMPLE.to_owned());
    let cells = table::select(&selection).unwrap_or_else(|error| panic!("{SELECTION}: {error}"));
    let mut failed = 0;
    for fault in Fault::ALL {
        let cells: Vec<Cell> = cells.iter().copied().filter(|cell| cell.fault == fault).collect();
        if cells.is_empty() {
            continue;
        }
        let (began, mut failures) = (Instant::now(), Vec::new());
        let folder = stage::evidence().join(fault.name());
        drop(std::fs::remove_dir_all(&folder));
        for (number, batch) in cells.chunks(CELLS_MAX).enumerate() {
            let Some(strike) = Strike::prepare(fault, batch) else { return skipped() };
            failures.extend(strike.run(&folder.join(number.to_string())));
        }
        failures.iter().for_each(|failure| report(failure));
        failed += failures.len();
        let (name, passed) = (fault.name(), cells.len() - failures.len());
        report(&format!("{name}: {passed} of {} cells pass, {:.0?}", cells.len(), began.elapsed()));
    }
    let evidence = stage::evidence();
    assert!(failed == 0, "{failed} of {} cells failed; see {}", cells.len(), evidence.display());
}
