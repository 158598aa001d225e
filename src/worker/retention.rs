//! Removes the worker's old logs and artifacts, as the cluster advises.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use quorate_model::{Containment, RunId};
use quorate_raft::{ClusterId, platform};
use quorate_runtime::output::replicas::{FileRequest, ask};
use quorate_runtime::output::retention::{
    Advisor, FixedLimits, Verdict, Verdicts, enforce_retention,
};
use tokio::sync::watch;

use super::lease_handle::LeaseHandle;
use super::logs::Logs;
use crate::servers::Servers;

/// The response timeout. A node reads each run from its history, for one worker at a time.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// The file that names the cluster of the last verdicts. If an earlier cluster gave verdicts too,
/// the id is followed by the time of the change, in Unix milliseconds.
const CLUSTER_FILE: &str = "retention-cluster";

const SESSION_LOOK_EVERY: Duration = Duration::from_millis(250);

/// Asks the first server that answers.
pub(super) struct ServerAdvisor {
    servers: Arc<dyn Servers>,
    cluster_file: PathBuf,
    lease: Arc<LeaseHandle>,
}

impl ServerAdvisor {
    /// Creates the advisor of the worker in `dir`.
    pub(super) fn shared(
        servers: &Arc<dyn Servers>,
        dir: &Path,
        lease: &Arc<LeaseHandle>,
    ) -> Arc<dyn Advisor> {
        let (servers, lease) = (Arc::clone(servers), Arc::clone(lease));
        Arc::new(Self { servers, cluster_file: dir.join(CLUSTER_FILE), lease })
    }

    async fn ask_one(&self, address: &str, runs: &[RunId]) -> Result<Verdicts, String> {
        let mut connection = self.servers.files(address).await.map_err(|it| it.to_string())?;
        let request = FileRequest::Retention(runs.to_vec());
        let answer = ask::<Result<Verdicts, String>>(&mut connection, &request, ANSWER_MAX).await;
        let mut verdicts = answer.map_err(|error| error.to_string())??;
        let (file, cluster) = (self.cluster_file.clone(), connection.cluster);
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let checked = platform::blocking(move || {
            keep_unknown_runs(&mut verdicts.runs, &file, cluster, now);
            verdicts
        });
        checked.await.map_err(|error| error.to_string())
    }
}

/// Keeps the files of runs that `cluster` does not know, if they may belong to an earlier cluster.
///
/// After a restore, or with a wrong address, an unknown run is not a deleted one. Its files get the
/// default age limit, and the worker trusts deletions again once that much time has passed.
fn keep_unknown_runs(verdicts: &mut [Verdict], file: &Path, cluster: ClusterId, now: Duration) {
    if is_settled(file, cluster, now) {
        return;
    }
    for verdict in verdicts.iter_mut().filter(|verdict| **verdict == Verdict::Deleted) {
        *verdict = FixedLimits::default().verdict();
    }
}

/// Whether everything that `cluster` does not know was deleted there. Blocks.
pub(crate) fn trusts_deletions(dir: &Path, cluster: ClusterId) -> bool {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    is_settled(&dir.join(CLUSTER_FILE), cluster, now)
}

fn is_settled(file: &Path, cluster: ClusterId, now: Duration) -> bool {
    let age_max = u128::from(FixedLimits::default().age_max.0);
    let changed = last_change(file, cluster, now).inspect_err(|error| {
        tracing::warn!(file = %file.display(), %error, "cannot record the cluster");
    });
    changed.is_ok_and(|changed| changed.is_none_or(|at| now.as_millis() > at + age_max))
}

/// Records `cluster` in `file`, and returns when the worker last changed its cluster, if ever.
fn last_change(file: &Path, cluster: ClusterId, now: Duration) -> io::Result<Option<u128>> {
    let (id, now) = (cluster.to_string(), now.as_millis());
    let text = match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return fs::write(file, id).map(|()| None);
        }
        read => String::from_utf8_lossy(&read?).into_owned(),
    };
    match text.strip_prefix(&id).map(|rest| (rest, rest.trim().parse::<u64>())) {
        Some(("", _)) => Ok(None),
        Some((_, Ok(changed))) => Ok(Some(changed.into())),
        // A damaged file counts as a change too.
        Some(_) | None => fs::write(file, format!("{id} {now}")).map(|()| Some(now)),
    }
}

#[async_trait]
impl Advisor for ServerAdvisor {
    async fn verdicts(&self, runs: Vec<RunId>) -> Result<Verdicts, String> {
        // A cluster learns that it was rolled back only when this worker asks for a session.
        while !self.lease.is_answered() {
            tokio::time::sleep(SESSION_LOOK_EVERY).await;
        }
        let mut reason = "no server address is known".to_owned();
        for address in self.servers.addresses() {
            match self.ask_one(&address, &runs).await {
                Ok(verdicts) => return Ok(verdicts),
                Err(error) => reason = format!("{address}: {error}"),
            }
        }
        Err(reason)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_cluster_cannot_delete_files_before_the_default_age() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(CLUSTER_FILE);
        let deletes = |cluster: u128, day: u64| {
            let (mut verdicts, now) = ([Verdict::Deleted], Duration::from_secs(day * 86_400));
            keep_unknown_runs(&mut verdicts, &file, ClusterId(cluster), now);
            verdicts == [Verdict::Deleted]
        };
        assert_eq!([deletes(1, 0), deletes(1, 1)], [true, true]);
        assert_eq!([deletes(2, 10), deletes(2, 80), deletes(2, 81)], [false, false, true]);
        assert!(!deletes(1, 82));
        fs::write(&file, "").unwrap();
        assert!(!deletes(1, 500));
    }
}
