//! Carries the steward's reports to the leader.

use quorate_runtime::protocol::allowance::Allowances;
use quorate_runtime::protocol::messages::FromWorker;
use quorate_wire::view::MachineView;
use tokio::sync::{mpsc, watch};

/// The session's ends of the steward's channels.
pub(crate) struct MachineLink {
    pub(crate) report: watch::Receiver<Option<MachineView>>,
    pub(crate) allow: watch::Sender<Option<Allowances>>,
}

impl MachineLink {
    /// Sends the current report and each later one. Never completes.
    pub(super) async fn send_reports(&self, to: mpsc::Sender<FromWorker>) {
        let mut reports = self.report.clone();
        reports.mark_changed();
        while reports.changed().await.is_ok() {
            if let Some(report) = reports.borrow_and_update().clone() {
                // The next report replaces one that finds no room.
                let _ = to.try_send(FromWorker::Machine(Box::new(report)));
            }
        }
        std::future::pending().await
    }
}
