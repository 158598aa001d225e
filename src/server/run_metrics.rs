//! Metrics of finished runs and their tasks.
//!
//! A run is counted once, when it moves to the history a few seconds after it finishes and its
//! record is complete. Every node counts the same runs.

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use quorate_model::{ArchivedRun, Run, RunEnd, TaskEnd, Trigger, UnixMs};
use quorate_raft::{Node, platform};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::workflow_metrics::WorkflowMetrics;

/// Counters labelled by final state.
type CountersByState = Family<[(&'static str, &'static str); 1], Counter>;

const RUN_ENDS: [RunEnd; 4] =
    [RunEnd::Succeeded, RunEnd::Failed, RunEnd::Cancelled, RunEnd::TimedOut];

const TASK_ENDS: [TaskEnd; 8] = [
    TaskEnd::Succeeded,
    TaskEnd::Failed,
    TaskEnd::TimedOut,
    TaskEnd::Skipped,
    TaskEnd::Disabled,
    TaskEnd::UpstreamFailed,
    TaskEnd::Cancelled,
    TaskEnd::Lost,
];

/// Counters since this process started. Clones share the same counters.
#[derive(Clone, Debug)]
pub(crate) struct RunMetrics {
    runs: CountersByState,
    tasks: CountersByState,
    waits: Histogram,
    lateness: Histogram,
    pub(crate) workflows: WorkflowMetrics,
    /// Runs that finished before this time are log replay; the previous process counted them.
    begun: UnixMs,
}

impl RunMetrics {
    /// Starts counting a node's finished runs, until the node stops.
    pub(crate) fn begin(node: &Node) -> Self {
        let run_metrics = Self::new(UnixMs(millis(platform::wall_clock().as_millis())));
        tokio::spawn(run_metrics.clone().count(node.clone(), node.archived_runs()));
        run_metrics
    }

    fn new(begun: UnixMs) -> Self {
        // From a millisecond to 17 minutes.
        let seconds = || Histogram::new(exponential_buckets(0.001, 4.0, 11));
        let (runs, tasks) = (CountersByState::default(), CountersByState::default());
        // Create every label up front, so that each series is exported from the start.
        RUN_ENDS.iter().for_each(|&end| drop(runs.get_or_create(&[("end", run_label(end))])));
        TASK_ENDS.iter().for_each(|&end| drop(tasks.get_or_create(&[("end", task_label(end))])));
        Self {
            runs,
            tasks,
            waits: seconds(),
            lateness: seconds(),
            workflows: WorkflowMetrics::default(),
            begun,
        }
    }

    async fn count(self, node: Node, mut retired: Receiver<Arc<Vec<ArchivedRun>>>) {
        while node.history().condition() == quorate_raft::HistoryCondition::Repairing {
            if tokio::time::timeout(std::time::Duration::from_secs(1), node.stopped()).await.is_ok()
            {
                return;
            }
        }
        let (workflows, reader) = (self.workflows.clone(), node.clone());
        let _ = platform::blocking(move || workflows.restore(&reader)).await;
        loop {
            // This task holds the node, so the channel does not close by itself.
            let received = tokio::select! {
                _ = node.stopped() => return,
                received = retired.recv() => received,
            };
            match received {
                Ok(runs) => {
                    runs.iter().for_each(|retired| self.record(&retired.run));
                    let (workflows, node, begun) =
                        (self.workflows.clone(), node.clone(), self.begun);
                    let _ = platform::blocking(move || workflows.record(&node, &runs, begun)).await;
                }
                Err(RecvError::Lagged(missed)) => {
                    tracing::debug!(missed, "run metrics fell behind and skipped some runs")
                }
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn record(&self, run: &Run) {
        let Some(end) = run.end().filter(|_| run.ended_at() >= Some(self.begun)) else { return };
        self.runs.get_or_create(&[("end", run_label(end))]).inc();
        if let Trigger::Schedule { .. } = run.trigger {
            self.lateness.observe(seconds(run.logical_time, run.created.at));
        }
        for task in &run.tasks {
            if let Some(end) = task.end() {
                self.tasks.get_or_create(&[("end", task_label(end))]).inc();
            }
            // The queue wait of the last attempt, from ready to assigned.
            if let (Some(ready), Some(last)) = (task.ready, task.attempts.last())
                && last.assigned_at >= ready.at
            {
                self.waits.observe(seconds(ready.at, last.assigned_at));
            }
        }
    }

    /// Adds these metrics to a registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("runs_ended", "Finished runs, by final state", self.runs.clone());
        registry.register(
            "tasks_ended",
            "Tasks of finished runs, by final state",
            self.tasks.clone(),
        );
        let help = "Time from ready to assigned to a worker, for tasks of finished runs";
        registry.register("task_wait_seconds", help, self.waits.clone());
        let help = "Delay from the scheduled time to the start of a run, including jitter";
        registry.register("schedule_lateness_seconds", help, self.lateness.clone());
    }
}

fn seconds(from: UnixMs, to: UnixMs) -> f64 {
    std::time::Duration::from_millis(to.since(from).0).as_secs_f64()
}

fn millis(time: u128) -> u64 {
    u64::try_from(time).unwrap_or(u64::MAX)
}

fn run_label(end: RunEnd) -> &'static str {
    match end {
        RunEnd::Succeeded => "succeeded",
        RunEnd::Failed => "failed",
        RunEnd::Cancelled => "cancelled",
        RunEnd::TimedOut => "timed_out",
    }
}

fn task_label(end: TaskEnd) -> &'static str {
    match end {
        TaskEnd::Succeeded => "succeeded",
        TaskEnd::Failed => "failed",
        TaskEnd::TimedOut => "timed_out",
        TaskEnd::Skipped => "skipped",
        TaskEnd::Disabled => "disabled",
        TaskEnd::UpstreamFailed => "upstream_failed",
        TaskEnd::Cancelled => "cancelled",
        TaskEnd::Lost => "lost",
    }
}
