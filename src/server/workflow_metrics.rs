//! Metrics with a `workflow` label, for stored workflows.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use quorate_model::plan::Dates;
use quorate_model::{ArchivedRun, DurationMs, LogIndex, Name, Run, RunEnd, State, UnixMs};
use quorate_raft::{HistoryQuery, Node};

use crate::dates::NodeDates;

/// The most workflows that get series.
const WORKFLOWS_MAX: usize = 1_000;

/// How many successful runs are read at start-up to find one that completed its date.
const SUCCESSES_READ_MAX: usize = 20;

#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    runs: u64,
    failures: u64,
    /// The end and the duration of the last run that left its date complete.
    success: (UnixMs, DurationMs),
    /// The entry that created the first run in these figures.
    since: LogIndex,
    /// Set for a scrape, from the state.
    overdue: u64,
}

impl Figures {
    /// Whether the figures are not those of a deleted namespace with the same name.
    fn is_current(&self, state: &State, workflow: &Name) -> bool {
        state.namespace(workflow.namespace_str()).is_some_and(|it| it.created.index <= self.since)
    }
}

/// The figures of every workflow. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkflowMetrics(Arc<Mutex<BTreeMap<Name, Figures>>>);

impl WorkflowMetrics {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Name, Figures>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, node: &Node, run: &Run, change: impl FnOnce(&mut Figures)) {
        let empty = Figures { since: run.created.index, ..Figures::default() };
        node.with_state(|state| {
            let mut all = self.lock();
            let figures = all.entry(run.workflow.clone()).or_insert(empty);
            if !figures.is_current(state, &run.workflow) && empty.is_current(state, &run.workflow) {
                *figures = empty;
            }
            change(figures);
        });
    }

    /// Reads the last success of each workflow from the history. Blocks.
    pub(crate) fn restore(&self, node: &Node) {
        for workflow in node.history().workflows().unwrap_or_default() {
            let (workflows, ends) = (vec![workflow.to_string()], vec![RunEnd::Succeeded]);
            let mut query =
                HistoryQuery { before: None, workflows, ends, children: true, limit: 1 };
            for _ in 0..SUCCESSES_READ_MAX {
                let next = node.history().list_skipping_for_each(&query).unwrap_or_default().pop();
                let Some(found) = next.filter(|found| !self.record_success(node, found)) else {
                    break;
                };
                query.before = Some((found.run.created.at, found.id));
            }
        }
    }

    /// Records archived runs. Those that ended before `begun` were counted by an earlier process.
    /// Blocks.
    pub(crate) fn record(&self, node: &Node, runs: &[ArchivedRun], begun: UnixMs) {
        for found in runs.iter().filter(|found| is_counted(found)) {
            self.record_success(node, found);
            if found.run.ended_at() >= Some(begun) {
                let has_failed = matches!(found.run.end(), Some(RunEnd::Failed | RunEnd::TimedOut));
                self.update(node, &found.run, |figures| {
                    figures.runs += 1;
                    figures.failures += u64::from(has_failed);
                });
            }
        }
        node.with_state(|state| {
            let mut all = self.lock();
            // While the log is replayed, the state may lack workflows that the history has.
            if state.now() >= begun && all.len() > state.workflows().len() {
                all.retain(|name, _| state.workflows().contains_key(name));
            }
        });
    }

    /// Returns whether the run is a success that left its date complete.
    fn record_success(&self, node: &Node, found: &ArchivedRun) -> bool {
        let ArchivedRun { run, definition, .. } = found;
        let is_success = is_counted(found)
            && run.end() == Some(RunEnd::Succeeded)
            && (!run.leaves_out_tasks(definition)
                || Dates::new(&NodeDates(node)).releases(found) == Ok(true));
        if let Some(at) = run.ended_at().filter(|_| is_success) {
            self.update(node, run, |it| {
                it.success = it.success.max((at, at.since(run.timed_from)))
            });
        }
        is_success
    }

    /// Selects the series to export. Workflows that start by themselves come first, because nobody
    /// watches their runs. Namespaces take turns, so that none can use up the limit.
    pub(crate) fn series(&self, state: &State) -> Series {
        let all = self.lock();
        let names = [false, true].into_iter().flat_map(|is_manual| {
            let workflows = state.workflows().iter();
            workflows.filter(move |(_, one)| {
                is_manual == (one.schedules.is_empty() && one.triggers.is_empty())
            })
        });
        let (mut taken, mut turns) = (BTreeMap::<&str, usize>::new(), Vec::new());
        for (name, _) in names {
            let turn = taken.entry(name.namespace_str()).or_default();
            turns.push((*turn, name));
            *turn += 1;
        }
        turns.sort_unstable();
        let figures = turns.into_iter().map(|(_, name)| {
            let known = all.get(name).copied().filter(|it| it.is_current(state, name));
            let overdue = state.overdue(name).map_or(0, |it| it.count);
            (name.clone(), Figures { overdue, ..known.unwrap_or_default() })
        });
        let omitted = state.workflows().len().saturating_sub(WORKFLOWS_MAX);
        let watched = state.watchlist().workflows.values();
        let overdue = watched.filter(|it| it.overdue.is_some()).count();
        Series { workflows: figures.take(WORKFLOWS_MAX).collect(), omitted, overdue }
    }
}

fn is_counted(found: &ArchivedRun) -> bool {
    found.run.standing().has_date()
}

/// The series of one scrape.
#[derive(Debug)]
pub(crate) struct Series {
    workflows: Vec<(Name, Figures)>,
    omitted: usize,
    /// The number of workflows with overdue dates, including omitted ones.
    overdue: usize,
}

/// A metric's name, help and type, and its value: a count, or for a gauge, milliseconds.
type Metric = (&'static str, &'static str, MetricType, fn(&Figures) -> u64);

const METRICS: [Metric; 4] = [
    ("workflow_runs_ended", "Finished runs, by workflow", MetricType::Counter, |one| one.runs),
    (
        "workflow_failures",
        "Runs that failed or timed out, by workflow",
        MetricType::Counter,
        |one| one.failures,
    ),
    (
        "workflow_last_success_timestamp_seconds",
        "When a run last left its date complete, by workflow; 0 if none is known",
        MetricType::Gauge,
        |one| one.success.0.0,
    ),
    (
        "workflow_last_success_duration_seconds",
        "Duration of the last successful run without time queued or paused, by workflow",
        MetricType::Gauge,
        |one| one.success.1.0,
    ),
];

impl Collector for Series {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, help, kind, value) in METRICS {
            let mut metric = encoder.encode_descriptor(name, help, None, kind)?;
            for (workflow, figures) in &self.workflows {
                let labels = [("workflow", workflow.as_str())];
                let mut series = metric.encode_family(&labels)?;
                if matches!(kind, MetricType::Counter) {
                    series.encode_counter::<NoLabelSet, _, u64>(&value(figures), None)?;
                } else {
                    series.encode_gauge(&Duration::from_millis(value(figures)).as_secs_f64())?;
                }
            }
        }
        let help = "Dates that are incomplete or stale for longer than fresh_within, by workflow";
        let mut metric =
            encoder.encode_descriptor("workflow_overdue_dates", help, None, MetricType::Gauge)?;
        for (workflow, figures) in &self.workflows {
            let labels = [("workflow", workflow.as_str())];
            metric.encode_family(&labels)?.encode_gauge(&figures.overdue)?;
        }
        let help = "Workflows that have an overdue date";
        let mut metric =
            encoder.encode_descriptor("workflows_overdue", help, None, MetricType::Gauge)?;
        metric.encode_gauge(&i64::try_from(self.overdue).unwrap_or(i64::MAX))?;
        let help = "Workflows without series of their own, because of the cap of 1,000";
        let mut metric =
            encoder.encode_descriptor("workflow_metrics_omitted", help, None, MetricType::Gauge)?;
        metric.encode_gauge(&i64::try_from(self.omitted).unwrap_or(i64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::command::PutWorkflow;
    use quorate_model::{Command, Entry, LogIndex};

    use super::*;

    #[test]
    fn cap_keeps_scheduled_workflows_and_counts_the_rest() {
        let put = |name: String, text: &str| {
            let parsed = quorate_api::spec::parse(text, Some(&name)).unwrap();
            let (name, definition) = (parsed.name, parsed.definition);
            Command::PutWorkflow(PutWorkflow {
                name,
                definition,
                expected: None,
                commit: Default::default(),
            })
            .into()
        };
        let manual = (0..=WORKFLOWS_MAX).map(|number| put(format!("a{number}"), "run: x"));
        let requests = manual.chain([put("z".to_owned(), "schedule: 0 2 * * *\nrun: x")]).collect();
        let mut state = State::default();
        state.apply(LogIndex(1), Entry { proposed_at: UnixMs(1), requests });
        let Series { workflows, omitted, .. } = WorkflowMetrics::default().series(&state);
        assert_eq!((workflows.len(), workflows[0].0.as_str(), omitted), (WORKFLOWS_MAX, "z", 2));
    }
}
