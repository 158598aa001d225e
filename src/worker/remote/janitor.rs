//! The janitor: removes jobs and workspaces that no task uses any more.
//!
//! An acknowledged report may have been refused, so the janitor always asks the leader which names
//! are unused. A name is never used again, so that answer cannot become wrong.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use quorate_raft::platform;
use quorate_runtime::protocol::job::JOB_NAMES_MAX;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Engine, Handle, Job, Requests};
use crate::outbox::Outbox;
use crate::workspace::{Workspaces, remove_all};

/// The subdirectory of the worker directory with an empty file for each kind that it has run.
/// Other engines are never contacted.
const USED: &str = "engines";

/// The time from the start, or from the first job of a kind, until a sweep.
const FIRST_SWEEP: Duration = Duration::from_secs(2);

/// The time between sweeps.
const SWEEP_EVERY: Duration = Duration::from_secs(300);

/// How long finished jobs are collected before the leader is asked about them.
const BATCH_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of concurrent removals.
const REMOVALS_MAX: usize = 8;

/// The time limit of one call to an engine. The next sweep tries again.
const CALL_MAX: Duration = Duration::from_secs(60);

/// Maximum number of queued chores. A sweep makes up for a dropped one.
const CHORES_MAX: usize = 16_384;

/// A job whose attempt has reported that it is over.
pub(crate) struct Leftover {
    pub(crate) name: String,
    /// The sequence number of the report in the outbox.
    pub(crate) sequence: u64,
    /// `None` if the job never existed.
    pub(crate) job: Option<(Box<dyn Job>, Handle)>,
}

/// A request to the janitor.
pub(crate) enum Chore {
    /// This worker runs a job of the kind.
    Used(&'static str),
    Remove(Leftover),
    /// Answer once all earlier removals are done.
    Flush(oneshot::Sender<()>),
}

/// Sends chores to the janitor.
pub(crate) type JanitorHandle = mpsc::Sender<Chore>;

/// See the [module](self).
pub(crate) struct Janitor {
    pub(crate) dir: PathBuf,
    pub(crate) engines: Vec<Arc<dyn Engine>>,
    pub(crate) workspaces: Arc<Workspaces>,
    pub(crate) requests: Arc<Requests>,
    pub(crate) outbox: Arc<Outbox>,
    /// Receives the names of unused jobs that have a workspace. An attempt may still follow one, if
    /// the message that abandoned it was lost.
    pub(crate) unused: mpsc::UnboundedSender<String>,
}

impl Janitor {
    /// Creates the queue of chores.
    pub(crate) fn channel() -> (JanitorHandle, mpsc::Receiver<Chore>) {
        mpsc::channel(CHORES_MAX)
    }

    /// Runs until the queue is closed.
    pub(crate) async fn run(self, chores: mpsc::Receiver<Chore>) {
        let (first_use, first_uses) = mpsc::channel(1);
        tokio::select! {
            () = self.serve(chores, first_use) => {}
            () = self.sweep_regularly(first_uses) => {}
        }
    }

    async fn serve(&self, mut chores: mpsc::Receiver<Chore>, first_use: mpsc::Sender<()>) {
        let (mut leftovers, mut flushes, mut batch) = (Vec::new(), Vec::new(), Vec::new());
        let mut used = BTreeSet::new();
        loop {
            if leftovers.is_empty() {
                for flush in flushes.drain(..) {
                    // The receiver may have given up.
                    let _ = oneshot::Sender::send(flush, ());
                }
                if chores.recv_many(&mut batch, CHORES_MAX).await == 0 {
                    return;
                }
            }
            batch.extend(std::iter::from_fn(|| chores.try_recv().ok()));
            for chore in batch.drain(..) {
                match chore {
                    Chore::Used(kind) if used.insert(kind) => {
                        self.note_use(kind);
                        let _ = first_use.try_send(());
                    }
                    Chore::Used(_) => {}
                    Chore::Remove(leftover) => leftovers.push(leftover),
                    Chore::Flush(done) => flushes.push(done),
                }
            }
            if !leftovers.is_empty() {
                sleep(BATCH_PAUSE).await;
                let is_recorded = |it: &mut Leftover| !self.outbox.is_pending(it.sequence);
                self.remove(leftovers.extract_if(.., is_recorded).collect()).await;
            }
        }
    }

    fn note_use(&self, kind: &str) {
        let folder = self.dir.join(USED);
        let noted = fs::create_dir_all(&folder).and_then(|()| fs::write(folder.join(kind), ""));
        if let Err(error) = noted {
            tracing::warn!(kind, %error, "cannot record the use of an engine; jobs may be left");
        }
    }

    async fn remove(&self, mut leftovers: Vec<Leftover>) {
        let names: Vec<String> = leftovers.iter().map(|leftover| leftover.name.clone()).collect();
        let unused = self.find_unused(&names).await;
        leftovers.retain(|leftover| unused.contains(&leftover.name));
        let removals =
            stream::iter(leftovers).for_each_concurrent(REMOVALS_MAX, |leftover| async {
                let Leftover { name, job, .. } = leftover;
                if let Some((mut job, handle)) = job {
                    warn_if_failed(&name, limited(job.remove(&handle)).await);
                }
                self.remove_workspace(&name).await;
            });
        removals.await;
    }

    async fn remove_workspace(&self, name: &str) {
        let workspace = self.workspaces.of_job(name);
        let removed = platform::blocking(move || remove_all(workspace.directory())).await;
        if let Ok(Err(error)) = removed {
            tracing::warn!(job = name, %error, "cannot remove the workspace of a job");
        }
    }

    async fn sweep_regularly(&self, mut first_uses: mpsc::Receiver<()>) {
        let mut due = Instant::now() + FIRST_SWEEP;
        loop {
            tokio::select! {
                Some(()) = first_uses.recv() => due = due.min(Instant::now() + FIRST_SWEEP),
                () = sleep_until(due) => {
                    self.sweep().await;
                    due = Instant::now() + SWEEP_EVERY;
                }
            }
        }
    }

    /// Removes the jobs and workspaces that were left by a crash, a hand-over or a failed removal.
    async fn sweep(&self) {
        let is_used = |engine: &&Arc<dyn Engine>| self.dir.join(USED).join(engine.kind()).exists();
        let engines: Vec<_> = self.engines.iter().filter(is_used).cloned().collect();
        if engines.is_empty() {
            return;
        }
        let (cluster, _) = self.ask(Vec::new()).await;
        let abandoned = self.find_unused(&self.workspaces.job_names()).await;
        for name in &abandoned {
            // The agent may have exited.
            let _ = self.unused.send(name.clone());
        }
        let mut listings = Vec::new();
        for engine in engines {
            match limited(engine.list(&cluster)).await {
                Ok(listed) => {
                    let names: Vec<String> = listed.iter().map(|job| job.name.clone()).collect();
                    listings.push((engine, listed, self.find_unused(&names).await));
                }
                Err(error) => tracing::warn!(kind = engine.kind(), error, "cannot list old jobs"),
            }
        }
        // Attempts that have just finished remove their own jobs, and need their workspaces.
        sleep(FIRST_SWEEP).await;
        for (engine, listed, unused) in listings {
            for job in listed.iter().filter(|job| unused.contains(&job.name)) {
                warn_if_failed(&job.name, limited(engine.remove_listed(job)).await);
            }
        }
        for name in &abandoned {
            self.remove_workspace(name).await;
        }
    }

    async fn find_unused(&self, names: &[String]) -> BTreeSet<String> {
        let mut unused = BTreeSet::new();
        for names in names.chunks(JOB_NAMES_MAX) {
            unused.extend(self.ask(names.to_vec()).await.1);
        }
        unused
    }

    /// Returns the cluster's id, and those of the names that no task uses.
    async fn ask(&self, names: Vec<String>) -> (String, Vec<String>) {
        loop {
            let names = names.clone();
            let asked = self.requests.ask(|request| FromWorker::FindUnusedJobs { request, names });
            if let ToWorker::UnusedJobs { cluster, names, .. } = asked.await {
                return (cluster.to_string(), names);
            }
        }
    }
}

async fn limited<T>(call: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout(CALL_MAX, call).await.unwrap_or_else(|_| Err("the engine did not answer".to_owned()))
}

fn warn_if_failed(job: &str, removed: Result<(), String>) {
    if let Err(error) = removed {
        tracing::warn!(job, error, "cannot remove a finished job");
    }
}
