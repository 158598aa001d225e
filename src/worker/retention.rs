//! Removes the worker's old logs and artifacts, as the cluster advises.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::{Containment, FormatVersion, RunId};
use quorate_raft::platform;
use tokio::sync::watch;

use super::logs::Logs;
use super::session::Servers;
use crate::output::replicas::{FileRequest, ask};
use crate::output::retention::{Advisor, FixedLimits, Verdicts, enforce_retention};

/// The response timeout. A node reads each run from its history, for one worker at a time.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// Asks the first server that answers.
pub(super) struct ServerAdvisor(pub(super) Arc<dyn Servers>);

impl ServerAdvisor {
    /// Returns `None` if the server is too old for the request.
    async fn ask_one(&self, address: &str, runs: &[RunId]) -> Result<Option<Verdicts>, String> {
        let mut connection = self.0.files(address).await.map_err(|error| error.to_string())?;
        if connection.format() < FormatVersion::V2 {
            return Ok(None);
        }
        let request = FileRequest::Retention(runs.to_vec());
        let answer = ask::<Result<Verdicts, String>>(&mut connection, &request, ANSWER_MAX).await;
        answer.map_err(|error| error.to_string())?.map(Some)
    }
}

#[async_trait]
impl Advisor for ServerAdvisor {
    async fn verdicts(&self, runs: Vec<RunId>) -> Result<Verdicts, String> {
        let (mut reason, mut is_old) = ("no server address is known".to_owned(), false);
        for address in self.0.file_addresses() {
            match self.ask_one(&address, &runs).await {
                Ok(Some(verdicts)) => return Ok(verdicts),
                Ok(None) => is_old = true,
                Err(error) => reason = format!("{address}: {error}"),
            }
        }
        // A cluster with an old member has neither recorded retention settings nor inputs.
        if is_old { FixedLimits::default().verdicts(runs).await } else { Err(reason) }
    }
}

/// Applies retention once the keeper is ready. Until the keeper has listed the running tasks, the
/// log of a quiet task looks like an old log.
pub(super) async fn prune_logs(
    logs: Weak<Logs>,
    advisor: Arc<dyn Advisor>,
    mut containment: watch::Receiver<Option<Containment>>,
) {
    // Simulated tasks write no files, and simulated servers have no file service.
    if platform::simulated().is_none() && containment.wait_for(Option::is_some).await.is_ok() {
        enforce_retention(logs, &*advisor).await;
    }
}
