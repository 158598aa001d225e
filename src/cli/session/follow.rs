//! Follows a run until it finishes, even if the node that was contacted first fails.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use quorate_client::{Client, Error, Watch};
use quorate_model::{RunId, WorkerId};
use quorate_wire::view::{ChangeView, RunView, TaskView};

use super::connect::now_ms;
use crate::render::display::Display;
use crate::render::progress::{Progress, TaskNow};
use crate::render::worker_names::WorkerNames;

/// The long-poll timeout, used when streaming does not work.
const POLL_WAIT: Duration = Duration::from_secs(10);

/// After this long without an event, fetch the run again: the stream may come from a partitioned
/// node.
const QUIET_MAX: Duration = Duration::from_secs(10);

type Changes = Pin<Box<dyn Stream<Item = Result<ChangeView, Error>> + Send>>;

/// A run that is being followed.
pub struct Follow {
    client: Client,
    workers: BTreeMap<WorkerId, String>,
    /// `None` after streaming has failed; the run is then polled.
    changes: Option<Changes>,
    run: RunView,
    progress: Progress,
    /// The cached state may be outdated and must be refreshed first.
    stale: bool,
}

impl Follow {
    /// Starts following a run and displays its current state.
    ///
    /// # Errors
    ///
    /// Fails if the run does not exist or the cluster is unreachable.
    pub async fn begin(client: &Client, id: RunId, display: &mut Display) -> Result<Self, Error> {
        let run = client.run(id).await?;
        let watch = Watch { runs: vec![id], index: Some(run.index), ..Watch::default() };
        let changes: Changes = Box::pin(client.changes(watch));
        let mut follow = Self {
            client: client.clone(),
            workers: BTreeMap::new(),
            changes: Some(changes),
            run: RunView { waits_for: None, ..run },
            progress: Progress::default(),
            stale: true,
        };
        follow.reload(display).await?;
        Ok(follow)
    }

    /// Returns the last known state of the run. Once the run has finished, this includes its
    /// outputs.
    pub fn run(&self) -> &RunView {
        &self.run
    }

    /// Returns the progress displayed so far.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns whether the run has finished.
    pub fn has_ended(&self) -> bool {
        self.run.state.is_final()
    }

    /// Waits for the next change and displays it. Cancel-safe.
    ///
    /// # Errors
    ///
    /// Fails if the cluster stays unreachable past the client's timeout.
    pub async fn step(&mut self, display: &mut Display) -> Result<(), Error> {
        if self.stale {
            return self.reload(display).await;
        }
        let Some(changes) = &mut self.changes else {
            self.client.run_after(self.run.id, self.run.index, POLL_WAIT).await?;
            self.stale = true;
            return Ok(());
        };
        match tokio::time::timeout(QUIET_MAX, changes.next()).await {
            Ok(Some(Ok(change))) => self.take(change, display),
            Ok(Some(Err(_)) | None) => {
                self.changes = None;
                self.stale = true;
            }
            Err(_) => self.stale = true,
        }
        Ok(())
    }

    fn take(&mut self, change: ChangeView, display: &mut Display) {
        match change {
            ChangeView::Task { run, task, .. } if run == self.run.id => {
                if self.knows_worker(&task) {
                    if let Some(now) = self.update(&task) {
                        display.print_change(&now, &self.progress);
                    }
                    display.show(&self.progress);
                } else {
                    self.stale = true;
                }
            }
            ChangeView::Run { run, .. } if run.id == self.run.id => {
                // Fetch the final state, because streamed events omit some fields.
                self.stale |= run.state.is_final();
                self.run = RunView { state: self.run.state, ..*run };
            }
            ChangeView::Reset { .. } => self.stale = true,
            ChangeView::Task { .. }
            | ChangeView::Run { .. }
            | ChangeView::Workflow { .. }
            | ChangeView::Schedules { .. }
            | ChangeView::Settings { .. }
            | ChangeView::Worker { .. }
            | ChangeView::Leader { .. } => {}
        }
    }

    async fn reload(&mut self, display: &mut Display) -> Result<(), Error> {
        // Read the run first. Its tasks are then at least as recent, so a finished run has only
        // finished tasks.
        let run = self.client.run(self.run.id).await?;
        let tasks = self.client.tasks(run.id).await?;
        if !tasks.iter().all(|task| self.knows_worker(task)) {
            self.learn_workers(&tasks).await;
        }
        let news: Vec<_> = tasks.iter().filter_map(|task| self.update(task)).collect();
        for task in &news {
            display.print_change(task, &self.progress);
        }
        if let Some(what) = run.waits_for.as_ref().filter(|_| run.waits_for != self.run.waits_for) {
            display.note(&format!("queued; waiting for {what}"));
        }
        self.run = run;
        self.stale = false;
        display.show(&self.progress);
        Ok(())
    }

    /// Records a task's state, and returns it if the change is worth displaying.
    fn update(&mut self, task: &TaskView) -> Option<TaskNow> {
        let now = TaskNow::new(task, &self.workers, now_ms());
        self.progress.update(task.position, now.clone()).then_some(now)
    }

    fn knows_worker(&self, task: &TaskView) -> bool {
        task.attempts.last().is_none_or(|latest| self.workers.contains_key(&latest.worker))
    }

    /// Fetches worker names. Falls back to worker ids if the request fails.
    async fn learn_workers(&mut self, tasks: &[TaskView]) {
        self.workers.extend(WorkerNames::fetch(&self.client).await);
        for attempt in tasks.iter().flat_map(|task| &task.attempts) {
            self.workers.entry(attempt.worker).or_insert_with(|| attempt.worker.to_string());
        }
    }
}
