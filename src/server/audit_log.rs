//! Copies the audit trail to the server's log, for `--log-audit`.
//!
//! A file holds the number of the last copied record, so a restart leaves no gap. After a crash a
//! record can appear twice, with the same number.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::view::AuditRecordView;
use quorate_model::State;
use quorate_raft::Node;
use quorate_runtime::logging;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// The interval between checks for new records.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Records per read.
const BATCH: u16 = 500;

/// Copies new records until `stop` is cancelled.
pub(crate) async fn run(node: Node, file: PathBuf, stop: CancellationToken) {
    let stored = tokio::fs::read_to_string(&file).await.unwrap_or_default();
    let mut last: u64 = stored.trim().parse().unwrap_or(0);
    loop {
        let (node, file) = (node.clone(), file.clone());
        let copied = tokio::task::spawn_blocking(move || copy(&node, &file, last)).await;
        let position = copied.unwrap_or(last);
        let pause = if position > last { Duration::ZERO } else { CHECK_EVERY };
        last = position;
        if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
    }
}

/// Copies one batch of the records after `last`, and returns the new position.
fn copy(node: &Node, file: &Path, last: u64) -> u64 {
    let count = node.with_state(State::audit_count);
    let end = count.min(last + u64::from(BATCH));
    if end <= last {
        return last;
    }
    // A history that is being repaired is read again later.
    let Ok(records) = node.history().audit_records(Some(end + 1), BATCH.into()) else {
        return last;
    };
    // Retention removes the oldest records, and the newest may not be in the history yet.
    let mut position = if end < count { end } else { last };
    for record in records.into_iter().rev().filter(|record| record.number > last) {
        position = position.max(record.number);
        let mut line = serde_json::json!(AuditRecordView::from(record));
        // A restore makes a new cluster, which uses the numbers after its backup again.
        line["cluster"] = node.cluster().to_string().into();
        logging::write_record("audit", &line);
    }
    if position > last
        && let Err(error) = std::fs::write(file, format!("{position}\n"))
    {
        warn!(%error, file = %file.display(), "audit records will be logged again after a restart");
    }
    position
}
