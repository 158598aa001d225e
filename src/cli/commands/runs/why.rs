//! `why`: explains in one screen why a task did or did not start, or why a run is blocked.
//!
//! Nothing is guessed: every line comes from the log or from the inputs of the next decision.

use std::collections::BTreeSet;
use std::io::{self, Write};

use quorate_client::Client;
use quorate_model::workflow::{OnLost, OnMasterLoss};
use quorate_runtime::escape;
use quorate_wire::view::{
    ClusterView, JobState, RunState, RunView, TaskState, TaskView, Transition, TransitionView,
    WorkerState, WorkerView,
};
use serde::Serialize;

use super::availability::Demand;
use super::{calls, cause};
use crate::commands::workflows::schedule;
use crate::render::local_time;
use crate::render::output::{
    BOLD, Cell, Item, OutputArgs, PLAIN, ROWS_MAX, print_list, print_one, print_section,
};
use crate::render::progress::{approval_question, held, why as why_ended};
use crate::render::stdio::stdout;
use crate::render::worker_names::WorkerNames;
use crate::session::connect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Arguments of `quorate why`.
#[derive(Clone, Debug, clap::Args)]
pub struct WhyArgs {
    /// Run ID (or a unique part of it) or @last, optionally with a task; or SCHEDULE@TIME, such as
    /// etl@2026-12-24T18:00
    #[arg(value_name = "RUN[/TASK]", default_value = "@last")]
    what: String,
    /// Task to explain; same as RUN/TASK
    task: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// A run, and the cluster state that affects it.
struct RunContext {
    run: RunView,
    tasks: Vec<TaskView>,
    transitions: Vec<TransitionView>,
    workers: Vec<WorkerView>,
    cluster: ClusterView,
    /// Whether the run's namespace uses only its reserved workers.
    is_confined: bool,
}

/// The machine-readable explanation of a task's state.
#[derive(Debug, Serialize)]
struct TaskExplanation<'a> {
    task: &'a str,
    state: TaskState,
    /// The reason shown in the table; empty if there is nothing to explain.
    why: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    needs: Vec<Self>,
}

impl Item for TaskExplanation<'_> {
    const KIND: &'static str = "task";
    const HEADINGS: &'static [&'static str] = &["TASK", "STATE", "REASON"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.task.to_owned()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![self.id().into(), Cell::state(self.state.text()), self.why.as_str().into()]
    }
}

/// Explains a run or a task.
///
/// # Errors
///
/// If the run or task does not exist, the cluster is unreachable, or stdout cannot be written.
pub(crate) async fn why(global: &Global, mut args: WhyArgs) -> anyhow::Result<Exit> {
    if let Some(task) = &args.task {
        args.what = format!("{}/{task}", args.what);
    }
    // `SCHEDULE@TIME`, as opposed to `@last`.
    if args.what.find('@').is_some_and(|at| at > 0) {
        return schedule::why(global, &args.what, &args.output).await;
    }
    let client = connect::client(global).await?;
    // Accept the output of `-o name`.
    let what = args.what.strip_prefix("run/").unwrap_or(&args.what);
    let (run, task) = match what.split_once('/') {
        Some((run, task)) => (run, Some(task)),
        None => (what, None),
    };
    let id = connect::find_run(&client, run).await?;
    let known = RunContext::of(&client, id).await?;
    let (mut out, output) = (stdout(), &args.output);
    let task = task.map(|name| known.task(name)).transpose()?;
    match task {
        None if output.is_human_readable() => known.explain_run(&mut out)?,
        Some(task) if output.is_human_readable() => known.explain_task(&mut out, task)?,
        None => {
            let open: Vec<_> = known.open().into_iter().map(|task| known.explained(task)).collect();
            print_list(&mut out, output, &open, &open, connect::now_ms())?;
        }
        Some(task) => {
            let needs = known.tasks.iter().filter(|other| task.needs.contains(&other.id));
            let needs = needs.map(|other| known.explained(other)).collect();
            let explained = TaskExplanation { needs, ..known.explained(task) };
            print_one(&mut out, output, &explained, connect::now_ms())?;
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

impl RunContext {
    async fn of(client: &Client, id: quorate_model::RunId) -> anyhow::Result<Self> {
        let run = client.run(id).await?;
        let namespace = client.get_namespace(&run.workflow.namespace()).await;
        let mut tasks = client.tasks(id).await?;
        cause::add_to_notes(client, &mut tasks).await;
        Ok(Self {
            run,
            is_confined: namespace.is_ok_and(|namespace| namespace.reserved_only),
            tasks,
            transitions: client.transitions(id).await?,
            workers: client.workers().await?,
            cluster: client.cluster().await?,
        })
    }

    fn task(&self, name: &str) -> Result<&TaskView, Failure> {
        let id = self.run.id;
        self.tasks.iter().find(|task| task.id.as_str() == name).ok_or_else(|| {
            let failure = Failure::new(Exit::NotFound, format!("run {id} has no task {name}"));
            failure.hint(format!("list tasks with `quorate ls tasks {id}`"))
        })
    }

    fn demand<'a>(&self, task: &'a TaskView) -> Demand<'a> {
        Demand { task, namespace: self.run.workflow.namespace(), is_confined: self.is_confined }
    }

    fn explained<'a>(&'a self, task: &'a TaskView) -> TaskExplanation<'a> {
        let why = Some(self.reason(task)).filter(|why| !why.is_empty());
        let why = why.or_else(|| self.provision(task)).unwrap_or_default();
        TaskExplanation { task: task.id.as_str(), state: task.state, why, needs: Vec::new() }
    }

    /// Returns the tasks that have not succeeded and are not running normally, root causes first.
    fn open(&self) -> Vec<&TaskView> {
        let is_open = |task: &&TaskView| {
            task.waits_for.is_some()
                || !matches!(task.state, TaskState::Succeeded | TaskState::Running)
        };
        let mut open: Vec<&TaskView> = self.tasks.iter().filter(is_open).collect();
        open.sort_by_key(|task| (rank(task.state), task.position));
        open
    }

    /// Prints every open task with its reason.
    fn explain_run(&self, out: &mut dyn Write) -> io::Result<()> {
        let RunView { id, workflow, version, state, reason, .. } = &self.run;
        let reason =
            reason.as_ref().map(|reason| format!(": {}", escape::line(reason))).unwrap_or_default();
        let predicate = match state {
            RunState::Queued => "is queued",
            RunState::Running => "is running",
            RunState::Paused => "is paused",
            RunState::Succeeded => "succeeded",
            RunState::Failed => "failed",
            RunState::Cancelled => "was cancelled",
            RunState::TimedOut => "timed out",
        };
        writeln!(out, "{BOLD}{workflow} v{version} {predicate}{reason}{PLAIN}")?;
        let open = self.open();
        let rows = open.iter().map(|task| {
            vec![
                task.id.to_string().into(),
                Cell::state(task.state.text()),
                self.reason(task).into(),
            ]
        });
        print_section(out, TaskExplanation::HEADINGS, rows)?;
        calls::print(out, &self.tasks)?;
        self.print_history(out, None)?;
        if let Some(task) = open.first() {
            writeln!(out, "\nfor details on a task: quorate why {id}/{}", task.id)?;
        }
        self.print_leader(out)
    }

    fn explain_task(&self, out: &mut dyn Write, task: &TaskView) -> io::Result<()> {
        let (id, reason) = (&task.id, self.reason(task));
        let reason =
            if reason.is_empty() { reason } else { format!(": {}", escape::line(&reason)) };
        let never = task.state == TaskState::UpstreamFailed;
        let state = if never { "never started".to_owned() } else { words(task.state.text()) };
        writeln!(out, "{BOLD}{id} {state}{reason}{PLAIN}")?;
        let needs = self.tasks.iter().filter(|other| task.needs.contains(&other.id));
        let needs = needs.map(|other| {
            let entry = self.entry_of(other, Transition::TaskEnded);
            vec![
                other.id.to_string().into(),
                Cell::state(other.state.text()),
                Cell::maybe(entry.map(|index| format!("@{index}"))),
                self.reason(other).into(),
            ]
        });
        print_section(out, &["NEEDS", "STATE", "ENTRY", "REASON"], needs)?;
        if !task.needs.is_empty() {
            writeln!(out, "trigger rule: {}", text_of(task.trigger_rule))?;
        }
        calls::print(out, [task])?;
        self.print_history(out, Some(task))?;
        if task.state == TaskState::Queued {
            let names = WorkerNames::new(&self.workers);
            let live = self.workers.iter().filter(|worker| worker.state == WorkerState::Live);
            let rows = live.map(|worker| {
                let refusal = self.demand(task).refusal(worker);
                let refusal = refusal.unwrap_or_else(|| "available".to_owned());
                vec![names.of(worker.id).into(), refusal.into()]
            });
            if rows.clone().next().is_none() {
                let command = "quorate worker --server HOST:PORT";
                writeln!(out, "\nno live workers; start one with `{command}`")?;
            }
            print_section(out, &["WORKER", "AVAILABILITY"], rows)?;
        }
        if let Some(provision) = self.provision(task) {
            writeln!(out, "\n{provision}")?;
        }
        self.print_job(out, task)?;
        if task.ended_at.is_some() {
            return Ok(());
        }
        self.print_leader(out)
    }

    /// Prints the task's remote job, and how to abandon it if it blocks the task.
    fn print_job(&self, out: &mut dyn Write, task: &TaskView) -> io::Result<()> {
        let Some(job) = task.job() else { return Ok(()) };
        writeln!(out, "\njob: {} ({})", job.name, words(job.state.text()))?;
        for (name, value) in [("id", &job.id), ("link", &job.link)] {
            if let Some(value) = value {
                writeln!(out, "{name}: {}", escape::line(value))?;
            }
        }
        if task.stopping && job.can_be_abandoned() {
            writeln!(out, "the task ends when the engine confirms that the job has stopped")?;
        }
        if job.can_be_abandoned() && task.waits_for.is_some() {
            let command = format!("quorate abandon {} {}", self.run.id, task.id);
            writeln!(
                out,
                "if the job no longer exists, or you have stopped it yourself: {command}"
            )?;
        }
        Ok(())
    }

    /// Describes what happens to a running task if its worker is lost. Until the lease expires,
    /// nothing else explains why the task makes no progress.
    fn provision(&self, task: &TaskView) -> Option<String> {
        let runs = task.state == TaskState::Running && !task.stuck && !task.unreachable;
        let latest = task.attempts.last().filter(|_| runs)?;
        if latest.job.as_ref().is_some_and(|job| job.state == JobState::Orphaned) {
            return None;
        }
        let job = latest.job.as_ref().filter(|job| job.can_be_abandoned());
        let worker = self.workers.iter().find(|worker| worker.id == latest.worker)?;
        let then = match (task.on_master_loss, task.on_lost) {
            (OnMasterLoss::Continue, _) => "the task continues there and starts nowhere else",
            _ if job.is_some_and(|job| job.pinned) => {
                "the task waits for it and starts nowhere else"
            }
            _ if job.is_some() => "another worker takes the job over",
            (OnMasterLoss::Stop, OnLost::Retry) if task.calls.is_some() => {
                "the flow resumes elsewhere or is held, as its calls declare"
            }
            (OnMasterLoss::Stop, OnLost::Retry) => "the task is retried elsewhere",
            (OnMasterLoss::Stop, OnLost::Fail) => "the task ends as lost",
            (OnMasterLoss::Stop, OnLost::Hold) => "the task is held for a manual decision",
        };
        let grace = task.disconnect_grace.as_ref().filter(|_| task.worker_kind.is_none());
        let (name, lease) =
            (WorkerNames::new(&self.workers).of(worker.id), grace.unwrap_or(&worker.lease));
        if worker.stalled {
            return Some(format!("running on {name}, whose disk is stalled; check that machine"));
        }
        Some(format!("running on {name}; if that worker is unreachable for {lease}, {then}"))
    }

    /// Explains a task's state briefly. Empty if there is nothing to explain.
    fn reason(&self, task: &TaskView) -> String {
        if task.state == TaskState::UpstreamFailed {
            let causes: Vec<String> = self.causes(task).into_iter().collect();
            return causes.join("; ");
        }
        let waits = self.demand(task).shortage(&self.workers).or_else(|| task.waits_for.clone());
        let waits = waits.map(|what| format!("waiting for {what}"));
        let ended = || {
            let last = task.attempts.last().filter(|_| task.state != TaskState::Succeeded);
            last.and_then(why_ended)
        };
        let note = task.note.clone().or_else(|| approval_question(task)).or_else(|| held(task));
        let note = note.map(|note| match task.held && task.calls.is_some() {
            true => {
                format!("{note}; `quorate decide {} {}` ends the hold", self.run.id, task.id)
            }
            false => note,
        });
        note.or(waits).or_else(ended).unwrap_or_default()
    }

    /// Finds the upstream failures that kept a task from starting.
    fn causes(&self, task: &TaskView) -> BTreeSet<String> {
        let (mut causes, mut seen) = (BTreeSet::new(), BTreeSet::new());
        let mut open = vec![task];
        while let Some(task) = open.pop() {
            let needs = self.tasks.iter().filter(|other| task.needs.contains(&other.id));
            for other in needs.filter(|other| seen.insert(other.position)) {
                if other.state == TaskState::UpstreamFailed {
                    open.push(other);
                } else if rank(other.state) == 0 || other.state == TaskState::Cancelled {
                    let state = words(other.state.text());
                    causes.insert(format!("{} {state}: {}", other.id, self.reason(other)));
                }
            }
        }
        causes
    }

    /// Returns the log index of a task's latest `event`.
    fn entry_of(&self, task: &TaskView, event: Transition) -> Option<u64> {
        let of_task = |one: &&TransitionView| one.task.as_ref() == Some(&task.id);
        let last = self.transitions.iter().rev().filter(of_task).find(|one| one.event == event);
        last.map(|one| one.index)
    }

    /// Returns the latest transitions of the run, oldest first. With a task, returns the task's
    /// transitions and those of the run until the task ended.
    fn latest(&self, task: Option<&TaskView>) -> Vec<&TransitionView> {
        let concerns = |one: &&TransitionView| match (&one.task, task) {
            (Some(id), Some(task)) => *id == task.id,
            (Some(_), None) => false,
            (None, task) => {
                let ended = task.and_then(|task| task.ended_at);
                ended.is_none_or(|ended| one.at.0 <= ended.0)
            }
        };
        let all: Vec<&TransitionView> = self.transitions.iter().filter(concerns).collect();
        all[all.len().saturating_sub(ROWS_MAX)..].to_vec()
    }

    fn print_history(&self, out: &mut dyn Write, task: Option<&TaskView>) -> io::Result<()> {
        let names = WorkerNames::new(&self.workers);
        let rows = self.latest(task).into_iter().map(|one| {
            let leader = one.leader.map(|leader| format!("node {leader}"));
            let (at, event) = (local_time::precise(one.at), describe_transition(one, &names));
            vec![format!("@{}", one.index).into(), at.into(), Cell::maybe(leader), event.into()]
        });
        print_section(out, &["ENTRY", "TIME", "LEADER", "EVENT"], rows)
    }

    /// Prints the leader, which an active run depends on.
    fn print_leader(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.run.state.is_final() {
            return Ok(());
        }
        if let Some(rollback) = &self.cluster.rollback {
            let advice = "no task can start; check `quorate cluster health`";
            return writeln!(out, "\nthe cluster was {rollback}; {advice}");
        }
        let ClusterView { leader, term, quorate, applied_index, .. } = &self.cluster;
        match leader {
            Some(leader) if *quorate => {
                writeln!(out, "\nleader: node {leader} (term {term}), as of entry @{applied_index}")
            }
            Some(_) | None => writeln!(
                out,
                "\nno leader has a quorum, so no task can start; check `quorate cluster status`"
            ),
        }
    }
}

/// Orders failures first, then tasks with their own blocker, then tasks waiting for other tasks.
fn rank(state: TaskState) -> u8 {
    match state {
        TaskState::Failed | TaskState::TimedOut | TaskState::Lost => 0,
        TaskState::Asking | TaskState::Retrying | TaskState::Queued => 1,
        TaskState::Waiting | TaskState::UpstreamFailed => 2,
        TaskState::Cancelled | TaskState::Skipped | TaskState::Running | TaskState::Succeeded => 3,
    }
}

/// Describes a transition.
fn describe_transition(one: &TransitionView, names: &WorkerNames) -> String {
    let state = words(one.state.as_deref().unwrap_or_default());
    let attempt = one.attempt.unwrap_or_default();
    let by = one.by.as_deref().filter(|by| !by.is_empty()).unwrap_or("someone");
    let comment = one.comment.as_deref().filter(|comment| !comment.is_empty());
    let comment = comment.map(|comment| format!(": {comment}")).unwrap_or_default();
    let child = one.child.map(|child| child.to_string()).unwrap_or_default();
    match one.event {
        Transition::RunCreated if one.by.is_some() => {
            format!("{by} retried an earlier run{comment}")
        }
        Transition::RunCreated => "run submitted".to_owned(),
        Transition::AttemptAssigned => {
            let worker = one.worker.map(|worker| names.of(worker)).unwrap_or_default();
            format!("attempt #{attempt} assigned to {worker}")
        }
        Transition::AttemptEnded => format!("attempt #{attempt} {state}"),
        Transition::ChildStarted => format!("attempt #{attempt} started run {child}"),
        Transition::ChildEnded => format!("run {child} {state}"),
        Transition::TaskLate => "task missed its deadline".to_owned(),
        Transition::TaskHeld => "task held for a manual decision".to_owned(),
        Transition::TaskDecided => format!("{by} decided: {state}{comment}"),
        Transition::RunPaused => format!("{by} paused the run{comment}"),
        Transition::RunResumed => format!("{by} resumed the run{comment}"),
        Transition::RunCancelled => format!("{by} cancelled the run{comment}"),
        Transition::RunAmended => format!("{by} amended the run{comment}"),
        Transition::TaskEnded => format!("task finished: {state}"),
        Transition::TaskReady => "task ready".to_owned(),
        Transition::RunLate => "run missed its deadline".to_owned(),
        Transition::RunEnded => format!("run finished: {state}"),
    }
}

/// Turns an API value such as `timed_out` into words.
fn words(text: &str) -> String {
    text.replace('_', " ")
}

fn text_of(value: impl serde::Serialize) -> String {
    let value = serde_json::to_value(value).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Sample API responses for one run.
    const KNOWN: &str = include_str!("../../../../tests/cli/why.json");

    fn known() -> RunContext {
        fn part<T: serde::de::DeserializeOwned>(known: &Value, name: &str) -> T {
            serde_json::from_value(known[name].clone()).unwrap_or_else(|e| panic!("{name}: {e}"))
        }
        let known = serde_json::from_str(KNOWN).unwrap();
        RunContext {
            run: part(&known, "run"),
            tasks: part(&known, "tasks"),
            transitions: part(&known, "transitions"),
            workers: part(&known, "workers"),
            cluster: part(&known, "cluster"),
            is_confined: false,
        }
    }

    #[test]
    fn blocked_job_shows_its_id_and_the_way_out() {
        let mut known = known();
        let position =
            known.tasks.iter().position(|task| task.state == TaskState::Running).unwrap();
        let task = &mut known.tasks[position];
        let job = serde_json::json!({"name": "q-1", "state": "submitted", "id": "app\n1"});
        task.attempts.last_mut().unwrap().job = serde_json::from_value(job).unwrap();
        (task.waits_for, task.stuck) = (None, false);
        let explain = |known: &RunContext| {
            let mut out = Vec::new();
            known.explain_task(&mut out, &known.tasks[position]).unwrap();
            String::from_utf8(out).unwrap()
        };
        let healthy = explain(&known);
        assert!(healthy.contains("job: q-1 (submitted)\nid: app") && !healthy.contains("app\n1"));
        assert!(!healthy.contains("abandon"), "{healthy}");

        known.tasks[position].waits_for = Some("its job: no answer".to_owned());
        let (blocked, id) = (explain(&known), &known.tasks[position].id);
        assert!(blocked.contains("waiting for its job: no answer"), "{blocked}");
        assert!(blocked.contains(&format!("quorate abandon {} {id}", known.run.id)), "{blocked}");
        assert!(known.open().iter().any(|task| task.id == *id));
    }

    #[test]
    fn explains_each_waiting_or_failed_task() {
        let mut known = known();
        let mut out = b"# the run\n".to_vec();
        known.explain_run(&mut out).unwrap();
        for task in &known.tasks {
            writeln!(out, "\n# {}", task.id).unwrap();
            known.explain_task(&mut out, task).unwrap();
        }
        known.cluster.quorate = false;
        writeln!(out, "\n# without a quorum").unwrap();
        known.print_leader(&mut out).unwrap();
        let shown = String::from_utf8(anstream::adapter::strip_bytes(&out).into_vec()).unwrap();
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/cli/why.golden");
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(golden, &shown).unwrap();
        }
        assert_eq!(shown, std::fs::read_to_string(golden).unwrap());
    }
}
