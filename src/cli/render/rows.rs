//! Table columns for runs, tasks, workflows, workers and cluster members.

use std::collections::BTreeMap;
use std::fmt::Display;

use quorate_model::UNSAVED_VERSION;
use quorate_wire::time::Time;
use quorate_wire::view::{
    ArtifactView, HolderView, MemberView, PauseView, PoolView, Put, QueuedView, RunView, TaskState,
    TaskView, WorkerState, WorkerView, WorkflowSummary, WorkflowView,
};
use serde::Serialize;

use super::output::{Cell, Item};
use super::progress::{approval_question, held, stuck, why};
use super::worker_names::WorkerNames;
use super::{duration, local_time};

impl Item for RunView {
    const KIND: &'static str = "run";
    const HEADINGS: &'static [&'static str] = &[
        "RUN",
        "WORKFLOW",
        "STATE",
        "TASKS",
        "AGE",
        "DURATION",
        "LOGICAL DATE",
        "VERSION",
        "TRIGGER",
        "CREATED",
        "LABELS",
    ];
    const WIDE: usize = 4;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let within = self.parent.as_ref().filter(|parent| parent.wait);
        let of_task = within.map(|parent| format!(" for {}", parent.task)).unwrap_or_default();
        let tally = self.task_tally();
        vec![
            self.id().into(),
            format!("{}{of_task}", self.workflow).into(),
            Cell::state(match self.ending {
                Some(_) => "ending",
                None if self.stopping => "stopping",
                None => self.state.text(),
            }),
            format!("{}/{}", tally.succeeded, tally.total).into(),
            age(self.created_at, now_ms),
            took(self.duration_ms, Some(self.created_at), now_ms),
            local_time::logical(self.logical_time, self.timezone.as_deref()).into(),
            Cell::maybe((self.version != UNSAVED_VERSION).then(|| format!("v{}", self.version))),
            self.trigger.clone().into(),
            local_time::show(self.created_at).into(),
            labels(&self.labels),
        ]
    }
}

/// A task with the display name of its latest worker. Serializes as the task alone.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct TaskRow {
    task: TaskView,
    #[serde(skip)]
    worker: Option<String>,
}

impl TaskRow {
    pub(crate) fn new(task: TaskView, names: &WorkerNames) -> Self {
        Self { worker: task.attempts.last().map(|attempt| names.of(attempt.worker)), task }
    }

    pub(crate) fn all(tasks: &[TaskView], names: &WorkerNames) -> Vec<Self> {
        tasks.iter().map(|task| Self::new(task.clone(), names)).collect()
    }
}

impl Item for TaskRow {
    const KIND: &'static str = "task";
    const HEADINGS: &'static [&'static str] =
        &["TASK", "STATE", "ATTEMPTS", "DURATION", "WORKER", "NOTE", "KIND", "NEEDS", "TOKEN"];
    const WIDE: usize = 3;

    fn id(&self) -> String {
        self.task.id.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let Self { task, worker } = self;
        let latest = task.attempts.last();
        // A waiting sensor has failed polls. They are normal, so do not show them.
        let failure = latest.filter(|_| task.state != TaskState::Waiting).and_then(why);
        let note = task
            .note
            .clone()
            .or_else(|| approval_question(task))
            .or_else(|| held(task))
            .or_else(|| stuck(task))
            .or(failure);
        let late = || task.late_at.map(|at| format!("late since {}", local_time::show(at)));
        let note = note.or_else(|| task.ran_twice.then(|| "ran twice".to_owned())).or_else(late);
        let note =
            if task.is_handled { note.map(|note| format!("{note} (handled)")) } else { note };
        let waiting = || task.waits_for.as_ref().map(|what| format!("waiting for {what}"));
        vec![
            self.id().into(),
            Cell::state(match task.state.text() {
                _ if task.unreachable => "unreachable",
                _ if task.stopping => "stopping",
                state => state,
            }),
            task.attempts_begun.to_string().into(),
            took(task.duration_ms, task.started_at, now_ms),
            Cell::maybe(worker.as_ref()),
            note.or_else(waiting).unwrap_or_default().into(),
            task.kind.to_string().into(),
            join(&task.needs).into(),
            Cell::maybe(latest.map(|attempt| attempt.token)),
        ]
    }
}

impl Item for WorkflowSummary {
    const KIND: &'static str = "workflow";
    const HEADINGS: &'static [&'static str] =
        &["WORKFLOW", "VERSION", "TASKS", "STATE", "UPDATED", "DESCRIPTION", "LABELS"];
    const WIDE: usize = 1;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        vec![
            self.id().into(),
            format!("v{}", self.version).into(),
            self.tasks.to_string().into(),
            match self.dates.as_ref().map_or(0, |it| it.stale) {
                0 => activity(self.pause.as_ref()),
                stale => {
                    let state = if self.pause.is_some() { "paused" } else { "active" };
                    format!("{state}, {stale} stale").into()
                }
            },
            age(self.updated_at, now_ms),
            first_line(&self.description),
            labels(&self.labels),
        ]
    }
}

impl Item for WorkflowView {
    const KIND: &'static str = WorkflowSummary::KIND;
    const HEADINGS: &'static [&'static str] = WorkflowSummary::HEADINGS;
    const WIDE: usize = WorkflowSummary::WIDE;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        vec![
            self.id().into(),
            format!("v{}", self.version).into(),
            self.tasks.len().to_string().into(),
            activity(self.pause.as_ref()),
            age(self.created_at, now_ms),
            first_line(&self.description),
            labels(&self.labels),
        ]
    }
}

impl Item for Put {
    const KIND: &'static str = WorkflowSummary::KIND;
    const HEADINGS: &'static [&'static str] = &["WORKFLOW", "VERSION", "CHANGED"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let changed = if self.changed { "yes" } else { "no" };
        vec![self.id().into(), format!("v{}", self.version).into(), changed.into()]
    }
}

impl Item for WorkerView {
    const KIND: &'static str = "worker";
    const HEADINGS: &'static [&'static str] = &[
        "WORKER",
        "ID",
        "STATE",
        "RUNNING",
        "SLOTS",
        "SINCE",
        "CONTAINMENT",
        "ISOLATION",
        "LABELS",
        "KINDS",
        "LEASE",
        "EPOCH",
        "NOTE",
    ];
    const WIDE: usize = 3;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        vec![
            self.name.to_string().into(),
            self.id().into(),
            Cell::state(state_of(self)),
            self.running.to_string().into(),
            self.slots.to_string().into(),
            age(self.gone_at.unwrap_or(self.registered_at), now_ms),
            self.containment.text().into(),
            Cell::maybe(self.isolation.map(|mode| mode.text())),
            labels(&self.labels),
            Cell::maybe(Some(self.kinds_text()).filter(|kinds| !kinds.is_empty())),
            self.lease.clone().into(),
            self.epoch.to_string().into(),
            Cell::maybe(self.ineligible.as_ref()),
        ]
    }
}

/// Returns a worker's status as one word.
pub(crate) fn state_of(worker: &WorkerView) -> &'static str {
    match worker.state {
        WorkerState::Live if worker.quarantine.is_some() => "quarantined",
        WorkerState::Live if worker.eligible => "live",
        WorkerState::Live if worker.drain.is_none() && worker.leaving_since.is_none() => "blocked",
        WorkerState::Live if worker.running > 0 => "draining",
        WorkerState::Live => "drained",
        WorkerState::Gone => "gone",
    }
}

impl Item for MemberView {
    const KIND: &'static str = "member";
    const HEADINGS: &'static [&'static str] = &["NODE", "ADDRESS", "ROLE", "MATCHED"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let role = match (self.leader, self.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        vec![
            self.id().into(),
            self.address.clone().into(),
            role.into(),
            Cell::maybe(self.matched_index.map(|index| format!("@{index}"))),
        ]
    }
}

impl Item for PoolView {
    const KIND: &'static str = "pool";
    const HEADINGS: &'static [&'static str] = &["POOL", "SLOTS", "USED", "UPDATED"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let (slots, taken) = (self.slots.to_string(), self.taken.to_string());
        vec![self.id().into(), slots.into(), taken.into(), age(self.updated_at, now_ms)]
    }
}

impl Item for QueuedView {
    const KIND: &'static str = "task";
    const HEADINGS: &'static [&'static str] = &["TASK", "WORKFLOW", "RUN", "AGE", "WAITING FOR"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        format!("{}/{}", self.run, self.task)
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        vec![
            self.task.to_string().into(),
            self.workflow.to_string().into(),
            self.run.to_string().into(),
            age(self.queued_at, now_ms),
            self.waits_for.clone().into(),
        ]
    }
}

impl Item for HolderView {
    const KIND: &'static str = "task";
    const HEADINGS: &'static [&'static str] = &["HELD BY", "RUN", "SLOTS"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        format!("{}/{}", self.run, self.task)
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![
            self.task.to_string().into(),
            self.run.to_string().into(),
            self.slots.to_string().into(),
        ]
    }
}

impl Item for ArtifactView {
    const KIND: &'static str = "artifact";
    const HEADINGS: &'static [&'static str] = &["ARTIFACT", "TASK", "SIZE"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.path.clone()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let size = self.size.map(|bytes| format!("{bytes} B"));
        vec![self.id().into(), self.task.to_string().into(), Cell::maybe(size)]
    }
}

pub(crate) fn age(since: Time, now_ms: u64) -> Cell {
    duration::show(now_ms.saturating_sub(since.0.0)).into()
}

/// The final duration, or the elapsed time if still running.
fn took(ended_ms: Option<u64>, started_at: Option<Time>, now_ms: u64) -> Cell {
    let so_far = started_at.map(|started_at| now_ms.saturating_sub(started_at.0.0));
    Cell::maybe(ended_ms.or(so_far).map(duration::show))
}

/// Counts the dates that need a repair, as in `2 failed, 1 stale`.
pub(crate) fn open_dates(dates: &quorate_wire::view::OpenDates) -> String {
    Vec::from_iter(dates.counts().map(|(state, count)| format!("{count} {state}"))).join(", ")
}

fn activity(pause: Option<&PauseView>) -> Cell {
    Cell::state(if pause.is_some() { "paused" } else { "active" })
}

fn first_line(text: &str) -> Cell {
    text.lines().next().unwrap_or_default().into()
}

fn labels(labels: &BTreeMap<impl Display, String>) -> Cell {
    if labels.is_empty() {
        return "-".into();
    }
    let all: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    all.join(",").into()
}

fn join(names: &[impl Display]) -> String {
    let all: Vec<_> = names.iter().map(ToString::to_string).collect();
    if all.is_empty() { "-".to_owned() } else { all.join(",") }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use super::super::output::{Format, OutputArgs, print_list};
    use super::*;

    /// Sample API responses.
    const VIEWS: &str = include_str!("../../../tests/cli/views.json");

    /// The current time for ages: shortly after the last timestamp in the samples.
    const NOW: &str = "2026-11-23T12:00:00Z";

    fn items<T: DeserializeOwned>(views: &Value, of: &str) -> Vec<T> {
        serde_json::from_value(views[of].clone()).unwrap()
    }

    fn transcript<T: Item + Serialize + DeserializeOwned>(views: &Value, of: &str) -> String {
        tables(&items::<T>(views, of), of)
    }

    fn tables<T: Item + Serialize>(items: &[T], of: &str) -> String {
        let now_ms = NOW.parse::<Time>().unwrap().0.0;
        let mut out = Vec::new();
        for format in [Format::Table, Format::Wide, Format::Name] {
            out.extend(format!("# {of}, {format:?}\n").bytes());
            let args = OutputArgs { format, ..OutputArgs::default() };
            print_list(&mut out, &args, items, &items, now_ms).unwrap();
        }
        let plain = anstream::adapter::strip_bytes(&out).into_vec();
        String::from_utf8(plain).unwrap() + "\n"
    }

    #[test]
    fn tables_match_the_golden_file() {
        let views: Value = serde_json::from_str(VIEWS).unwrap();
        let names = WorkerNames::new(&items(&views, "workers"));
        let shown = [
            transcript::<RunView>(&views, "runs"),
            tables(&TaskRow::all(&items(&views, "tasks"), &names), "tasks"),
            transcript::<WorkflowSummary>(&views, "workflows"),
            transcript::<Put>(&views, "put"),
            transcript::<WorkerView>(&views, "workers"),
            transcript::<MemberView>(&views, "members"),
            transcript::<ArtifactView>(&views, "artifacts"),
        ]
        .concat();
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/cli/tables.golden");
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(golden, &shown).unwrap();
        }
        assert_eq!(shown, std::fs::read_to_string(golden).unwrap());
    }
}
