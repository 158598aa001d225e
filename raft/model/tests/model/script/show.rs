//! The verbs that inspect the state.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;

use quorate_model::command::{BeginWait, ChildWork, StartChild, TakeOutputs};
use quorate_model::{
    ArchivedRun, AttemptRecord, Backfill, BackfillId, Child, Command, Containment, Decision,
    DependencyWindow, Intervention, Json, Name, Next, ObservedRun, Outcome as Ended, Pause,
    PauseScope, Progress, Run, RunId, RunRecord, RunStatus, RunStop, ScheduleId, SkipReason, State,
    Task, TaskStatus, Tick, TickCounts, TickEnd, Trigger, UnixMs, Upcoming, WorkerId, WorkerStatus,
    plan,
};

use super::{Outcome, Script, names};

/// Only the runs, without the records of their dates.
impl plan::DateSource for Script {
    fn with_state(&self, read: &mut dyn FnMut(&State)) {
        read(self.state());
    }

    fn archived(&self, _: &Name, _: Range<UnixMs>, _: usize) -> Result<Vec<RunRecord>, String> {
        Ok(Vec::new())
    }

    fn run(&self, id: RunId) -> Result<Option<ArchivedRun>, String> {
        Ok(self.ended(id))
    }
}

impl Script {
    fn state(&self) -> &State {
        &self.replicas.state
    }

    pub(super) fn show(&self, run: Option<&str>) -> Outcome<String> {
        let only = run.map(names::run).transpose()?;
        let mut out = String::new();
        for (id, run) in self.state().runs() {
            if only.is_none_or(|only| only == *id) {
                self.show_run(&mut out, *id, run)?;
            }
        }
        Ok(if out.is_empty() { "no runs\n".to_owned() } else { out })
    }

    fn show_run(&self, out: &mut String, id: RunId, run: &Run) -> Outcome<()> {
        let Run { workflow, version, status, .. } = run;
        let stop = match status {
            RunStatus::Stopping(stop)
            | RunStatus::Ending { stop: Some(stop), .. }
            | RunStatus::Ended { stop: Some(stop), .. } => match stop {
                RunStop::Cancelled { reason } => format!(" (cancelled: {reason:?})"),
                RunStop::TimedOut => " (timed out)".to_owned(),
                RunStop::Failed { task } => format!(" ({task} failed)"),
                RunStop::Replaced { by } => format!(" (replaced by {by})"),
            },
            RunStatus::Queued
            | RunStatus::Running
            | RunStatus::Ending { stop: None, .. }
            | RunStatus::Ended { stop: None, .. } => String::new(),
        };
        let pause = pause(run.pause.as_ref());
        let preemption = run.preemption().map_or("", |found| match found.is_quiet {
            true => ", preempted",
            false => ", yielding",
        });
        let late = run.late.map(|mark| format!(", late at {}", mark.at)).unwrap_or_default();
        let again = match &run.trigger {
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Import { .. }
            | Trigger::Schedule { .. }
            | Trigger::Backfill { .. }
            | Trigger::Task { .. } => String::new(),
            Trigger::Event { trigger, event, .. } => format!(", by {trigger}: {event}"),
            Trigger::Retry { of, .. } => format!(", {of} again"),
        };
        let of = run.parent.as_ref().map(|parent| format!(" for {}", parent.task));
        let of = of.unwrap_or_default();
        writeln!(
            out,
            "{id} {workflow}@{version}{of} {status}{stop}{pause}{preemption}{late}{again}"
        )?;
        let definition = self.state().definition(run.definition);
        for (task, task_definition) in run.tasks.iter().zip(&definition.tasks) {
            writeln!(out, "  {}: {}", task_definition.id, task_line(task))?;
        }
        Ok(())
    }

    pub(super) fn show_workers(&self) -> String {
        let line = |(id, worker): (&WorkerId, &quorate_model::Worker)| {
            let running: Vec<String> = worker.running.iter().map(ToString::to_string).collect();
            let status = match worker.status {
                WorkerStatus::Live => format!("{} free", worker.slots_free()),
                WorkerStatus::Gone { mark, cause } => format!("gone at {}: {cause:?}", mark.at),
            };
            // Omit the scripts' default.
            let containment = match worker.containment {
                Containment::Pidns => "",
                Containment::Cgroup => " cgroup",
                Containment::Pgroup => " pgroup",
            };
            let bars = ineligibility(worker);
            format!("{id}/{} {status} [{}]{containment}{bars}\n", worker.epoch, running.join(" "))
        };
        self.state().workers().iter().map(line).collect()
    }

    pub(super) fn show_pools(&self) -> String {
        let line = |(name, pool): (&quorate_model::Name, &quorate_model::Pool)| {
            let held = pool.held.iter().map(|(task, slots)| format!(" {task}:{slots}"));
            format!("{name} {} of {} taken{}\n", pool.taken, pool.slots, held.collect::<String>())
        };
        self.state().pools().iter().map(line).collect()
    }

    pub(super) fn show_obstacle(&self, task: Option<&str>) -> Outcome<String> {
        let task = self.names.task(task.ok_or("which task?")?)?;
        let obstacle = self.state().blocked_reason(task).ok_or("there is no such task")?;
        Ok(format!("{obstacle}\n"))
    }

    pub(super) fn show_workflows(&self) -> String {
        let line =
            |(name, workflow): (&quorate_model::Name, &quorate_model::workflow::Workflow)| {
                let (first, latest) = (workflow.versions.keys().next(), workflow.latest().0);
                let (first, pause) = (
                    first.copied().unwrap_or_default(),
                    pause(workflow.pause.as_ref()).replace(" with its workflow", ""),
                );
                let refusals = workflow.triggers.iter().filter_map(|(name, trigger)| {
                    Some(format!(", {name} refused: {}", trigger.refusal.as_ref()?.reason))
                });
                let refusals: String = refusals.collect();
                format!("{name} versions {first} to {latest}{pause}{refusals}\n")
            };
        self.state().workflows().iter().map(line).collect()
    }

    pub(super) fn show_schedules(&self) -> String {
        let mut out = String::new();
        for (workflow, found) in self.state().workflows() {
            for (name, schedule) in &found.schedules {
                let id = ScheduleId { workflow: workflow.clone(), name: name.clone() };
                let next = match schedule.next {
                    Next::Unknown => "not yet planned".to_owned(),
                    Next::Never => "no further times".to_owned(),
                    Next::At(Upcoming { at, due }) if at == due => format!("next {at}"),
                    Next::At(Upcoming { at, due }) => format!("next {at} at {due}"),
                };
                let TickCounts { fired, skipped, missed } = schedule.counts;
                let counts = format!("{fired} fired, {skipped} skipped, {missed} missed");
                let pause = pause(schedule.pause.as_ref());
                let _ = writeln!(out, "{id} after {}: {next}; {counts}{pause}", schedule.cursor);
                out.extend(schedule.ticks.iter().map(tick_line));
            }
        }
        if out.is_empty() { "no schedules\n".to_owned() } else { out }
    }

    pub(super) fn show_backfills(&self) -> String {
        let line = |(id, found): (&BackfillId, &Arc<Backfill>)| {
            let (total, live, failed) = (found.instants.len(), found.live.len(), &found.failed);
            let over = if found.is_finished() { ", over" } else { "" };
            let after = found.after.map(|after| format!(" after {after}")).unwrap_or_default();
            let refusal = found.refusal.as_ref().map(|why| format!("; {why}")).unwrap_or_default();
            format!(
                "{id} of {}: {}{after}{over}, {} of {total} begun, {live} live, {} succeeded, not \
                 {failed:?}{refusal}\n",
                found.schedule,
                found.status,
                found.begun,
                found.succeeded(),
            )
        };
        self.state().backfills().iter().map(line).collect()
    }

    pub(super) fn show_due_triggers(&self) -> String {
        let due =
            plan::due_triggers(self.state()).into_iter().map(|(run, (workflow, name), found)| {
                let gone = if found.is_none() { ", which is gone" } else { "" };
                format!("{name} of {workflow}{gone}, by {run}\n")
            });
        let lines: String = due.collect();
        if lines.is_empty() { "nothing\n".to_owned() } else { lines }
    }

    pub(super) fn show_timers(&self) -> String {
        match self.state().next_deadline() {
            Some(at) => format!("next at {at}\n"),
            None => "no timers\n".to_owned(),
        }
    }

    pub(super) fn show_outstanding(&self, worker: Option<&str>) -> Outcome<String> {
        let effects = match worker {
            Some(worker) => self.state().outstanding_of(worker.parse()?),
            None => self.state().outstanding(),
        };
        let lines: String = effects.iter().map(|effect| format!("{effect}\n")).collect();
        Ok(if lines.is_empty() { "nothing\n".to_owned() } else { lines })
    }

    pub(super) fn show_outputs(&self, run: Option<&str>) -> Outcome<String> {
        let id = names::run(run.ok_or("which run?")?)?;
        let run = self.state().runs().get(&id).ok_or("not live")?;
        let definition = self.state().definition(run.definition);
        Ok(format!("{}\n", plan::render_outputs(definition, id, run)))
    }

    pub(super) fn show_interventions(&self, run: Option<&str>) -> Outcome<String> {
        let id = names::run(run.ok_or("which run?")?)?;
        let run = self.state().runs().get(&id).ok_or("not live")?;
        let line = |Intervention { act, by, reason, mark }: &Intervention| {
            format!("{} {by}: {act} {reason:?}\n", mark.index)
        };
        Ok(run.interventions.iter().map(line).collect())
    }

    pub(super) fn planned(&self, connected: &BTreeSet<WorkerId>) -> Vec<Command> {
        let mut commands = plan::decisions(self.state(), connected);
        for command in &mut commands {
            if let Command::StartChild(start) = command {
                if let Some(begun) = plan::Resumption::find(self.state(), start) {
                    begun.apply(&mut start.work, self).expect("it reads no disk");
                }
                start.run = names::child(start.task, start.attempt.0);
            }
            if let Command::BeginWait(begin) = command {
                self.with_dates(|dates| dates.complete_wait(begin)).expect("it reads no disk");
            }
        }
        commands
    }

    pub(super) fn show_plan(&self, connected: &BTreeSet<WorkerId>) -> String {
        let mut planned = self.planned(connected);
        planned.retain(|command| !matches!(command, Command::RecordSettings(_)));
        let lines: String = planned.iter().map(plan_line).collect();
        if lines.is_empty() { "nothing\n".to_owned() } else { lines }
    }

    /// Checks that replicas agree. The hash is not printed, since it may change with the compiler.
    pub(super) fn compare_hashes(&self) -> String {
        self.replicas.agree();
        "the same\n".to_owned()
    }
}

fn pause(pause: Option<&Pause>) -> String {
    let line = |Pause { scope, by, reason, .. }: &Pause| match scope {
        PauseScope::Run | PauseScope::Schedule => format!(", paused by {by}: {reason:?}"),
        PauseScope::Workflow => format!(", paused with its workflow by {by}: {reason:?}"),
        PauseScope::Parent => format!(", paused with its parent by {by}: {reason:?}"),
    };
    pause.map(line).unwrap_or_default()
}

fn tick_line(tick: &Tick) -> String {
    let Tick { first, last, count, end, mark, .. } = tick;
    let end = match end {
        TickEnd::Fired { run } => format!("fired {run}"),
        TickEnd::Passed(SkipReason::Refused { reason }) => format!("refused: {reason}"),
        TickEnd::Passed(why) => format!("{why:?}"),
    };
    let span =
        if first == last { format!("{first}") } else { format!("{count} from {first} to {last}") };
    format!("  {span}: {end}, by {}\n", mark.index)
}

/// Lists the reasons why a worker is ineligible for tasks, and the extension of its lease.
fn ineligibility(worker: &quorate_model::Worker) -> String {
    let drain = worker.drain.as_ref();
    let drain = drain.map(|drain| format!(", drained by {}: {:?}", drain.by, drain.reason));
    let leaving = worker.leaving.map(|_| ", leaving".to_owned());
    let quarantine = worker.quarantine.map(|found| format!(", drifts {} ppm", found.drift_ppm));
    let extension = worker.extension.map(|index| format!(", extended by @{}", index.0));
    [drain, leaving, quarantine, extension].into_iter().flatten().collect()
}

fn assign_line(assign: &quorate_model::command::AssignTask) -> String {
    let rendered = assign.rendered.as_ref();
    let details = rendered.map(|details| {
        let secrets = details
            .secrets
            .iter()
            .map(|slot| format!(" {} in {:?} at {}", slot.secret, slot.place, slot.at));
        let setup = details.setup.iter().map(|setup| format!(" after {setup:?}"));
        let extras: String = secrets.chain(setup).collect();
        format!(": {} {:?}{extras}", details.params, details.env)
    });
    format!("assign {} to {}{}\n", assign.task, assign.worker, details.unwrap_or_default())
}

pub(super) fn plan_line(command: &Command) -> String {
    match command {
        Command::AssignTask(assign) => assign_line(assign),
        Command::PassTask(pass) => format!("pass {}\n", pass.task),
        Command::SkipTask(skip) => format!("skip {}: {}\n", skip.task, skip.because),
        Command::AskPerson(ask) => format!("ask {}: {}\n", ask.task, ask.question),
        Command::TakeBranch(take) => format!("branch {} {}\n", take.task, take.arm),
        Command::FailTask(fail) => format!("fail {}: {}\n", fail.task, fail.reason),
        Command::PreemptTask(preempt) => format!("preempt {}\n", preempt.task),
        Command::TakeOverJob(take) => format!("take-over {} on {}\n", take.task, take.worker),
        Command::StartChild(child) => child_line(child),
        Command::TakeOutputs(TakeOutputs { task, outputs }) => format!("take {task}: {outputs}\n"),
        Command::BeginWait(begin) => wait_line(begin),
        Command::PutWorkflow(_)
        | Command::DeleteWorkflow(_)
        | Command::Deploy(_)
        | Command::KeepResults(_)
        | Command::ResetCursor(_)
        | Command::StartRun(_)
        | Command::CancelRun(_)
        | Command::ReportTask(_)
        | Command::RegisterWorker(_)
        | Command::CreateWorkerCredential(_)
        | Command::RevokeWorkerCredential(_)
        | Command::RegisterWithCredential(_)
        | Command::EndLease(_)
        | Command::AdvanceClock(_)
        | Command::PruneHistory(_)
        | Command::ExpireRuns(_)
        | Command::ForgetNamespace(_)
        | Command::RefreshWait(_)
        | Command::CheckGate(_)
        | Command::RecordSettings(_)
        | Command::RecordRollback(_)
        | Command::RecordLineage(_)
        | Command::RecordOverdue(_)
        | Command::SetWorkerProfile(_)
        | Command::MintNodeId(_)
        | Command::ResetClock(_)
        | Command::UpgradeCluster(_)
        | Command::PutBundle(_)
        | Command::SetBundle(_)
        | Command::DeleteBundles(_)
        | Command::SetRetention(_)
        | Command::SetWorkerKinds(_)
        | Command::SetWorkerOutdated(_)
        | Command::AdjustLease(_)
        | Command::UpdateJob(_)
        | Command::RecordCalls(_)
        | Command::StartStep(_)
        | Command::DeferTask(_)
        | Command::RecordCondition(_)
        | Command::ExchangeToken(_)
        | Command::AbandonJob(_)
        | Command::DecideTask(_)
        | Command::SetEligibility(_)
        | Command::WithdrawWorker(_)
        | Command::JudgeClock(_)
        | Command::PauseRun(_)
        | Command::ResumeRun(_)
        | Command::PauseWorkflow(_)
        | Command::ResumeWorkflow(_)
        | Command::SetPool(_)
        | Command::DeletePool(_)
        | Command::AdvanceSchedule(_)
        | Command::StartBackfill(_)
        | Command::AdvanceBackfill(_)
        | Command::SteerBackfill(_)
        | Command::PauseSchedule(_)
        | Command::ResumeSchedule(_)
        | Command::PutSetting(_)
        | Command::DeleteSetting(_)
        | Command::RewrapSecrets(_)
        | Command::RaiseAlert(_)
        | Command::RecordDelivery(_)
        | Command::DropMessage(_)
        | Command::ResolveDate(_)
        | Command::ChangeNamespace(_)
        | Command::ShareSetting(_)
        | Command::CreateUser(_)
        | Command::UpdateUser(_)
        | Command::SetPassword(_)
        | Command::DeleteUser(_)
        | Command::CreateSession(_)
        | Command::RevokeSession(_)
        | Command::CreateToken(_)
        | Command::RevokeToken(_)
        | Command::NoteTokenUse(_)
        | Command::NoteDeed(_)
        | Command::BeginDeed(_)
        | Command::EndDeed(_)
        | Command::FireTrigger(_)
        | Command::ConsumeAssets(_)
        | Command::ImportAssets(_)
        | Command::AmendRun(_)
        | Command::DeleteRun(_)
        | Command::RefuseEvent(_)
        | Command::ReturnWorker(_)
        | Command::ForgetWorker(_) => unreachable!("the planner proposes nothing else"),
    }
}

fn wait_line(BeginWait { task, terms, .. }: &BeginWait) -> String {
    format!("await {task}: {}\n", Vec::from_iter(terms.iter().map(progress)).join("; "))
}

/// Formats the start of a child run.
fn child_line(StartChild { task, run, work, .. }: &StartChild) -> String {
    match work {
        ChildWork::Workflow { version, params, env, head_start, .. } => {
            let env = if env.is_empty() { String::new() } else { format!(", in {env:?}") };
            let ended: Vec<u32> = head_start.ended.iter().map(|done| done.task).collect();
            let rest = if ended.is_empty() { String::new() } else { format!(" without {ended:?}") };
            format!("child {task} {run}: version {version} with {params}{env}{rest}\n")
        }
        ChildWork::Items(items) => format!("child {task} {run}: {}\n", Json::list(items)),
        ChildWork::Rest { items, ended } => {
            let ended = ended.iter().filter(|done| done.end != quorate_model::TaskEnd::Cancelled);
            let ended: Vec<u32> = ended.map(|done| done.task).collect();
            format!("child {task} {run}: {} without {ended:?}\n", Json::list(items))
        }
    }
}

/// Formats the progress of one term of a wait.
fn progress(progress: &Progress) -> String {
    let seen = |latest: ObservedRun| {
        let holds = match latest.holds {
            Some(true) => "did",
            Some(false) => "did not",
            None => "goes on",
        };
        format!(" {} {holds}", latest.run)
    };
    match progress {
        Progress::Time(at) => format!("until {at}"),
        Progress::Look => "a look".to_owned(),
        Progress::Runs(stretches) => {
            let stretches =
                stretches.iter().map(|DependencyWindow { from, to, latest, lookup }| {
                    let is_plain = **lookup == quorate_model::Lookup::None;
                    let lookup =
                        if is_plain { String::new() } else { format!(" ({:?})", **lookup) };
                    format!("{from} to {to}{}{lookup}", latest.map(seen).unwrap_or_default())
                });
            stretches.collect::<Vec<_>>().join(", ")
        }
    }
}

pub(super) fn task_line(task: &Task) -> String {
    let mut out = task.status.to_string();
    if let Some(awaited) = &task.awaited {
        let terms: Vec<String> = awaited.terms.iter().map(progress).collect();
        let _ = write!(out, " {}", terms.join("; "));
    }
    if let TaskStatus::Waiting(tally) = task.status {
        let (s, f, k) = (tally.succeeded, tally.failed, tally.skipped);
        let _ = write!(out, " ({s} succeeded, {f} failed, {k} skipped)");
        if tally.taken > 0 {
            let _ = write!(out, ", taken by {}", tally.taken);
        }
        if tally.untaken > 0 {
            let _ = write!(out, ", {} of them untaken", tally.untaken);
        }
    }
    out.extend(task.job().map(super::job::job_line));
    if let Some(why) = task.running_attempt().and_then(|flight| flight.stop) {
        let _ = write!(out, ", stopping: {why:?}");
    }
    if let Some(ruling) = task.running_attempt().and_then(|flight| flight.ruling.as_ref()) {
        let _ = write!(out, ", then {}", ruling.end);
    }
    for Child { attempt, run, ended, .. } in &task.children {
        let ended = ended.map(|(end, _)| format!(" {end}")).unwrap_or_default();
        let _ = write!(out, ", {attempt} is {run}{ended}");
    }
    if !task.attempts.is_empty() {
        let records: Vec<String> = task.attempts.iter().map(record).collect();
        let _ = write!(out, " after {}", records.join(", "));
    }
    if let Some(Decision { verdict, by, comment, .. }) = &task.decision {
        let _ = write!(out, "; {by} decided {verdict} {comment:?}");
    }
    if let Some(mark) = task.late {
        let _ = write!(out, "; late at {}", mark.at);
    }
    if let Some(question) = &task.question {
        let _ = write!(out, "; {question:?}");
    }
    if let Some(arm) = task.branch {
        let _ = write!(out, "; took arm {arm}");
    }
    if let Some(note) = &task.note {
        let _ = write!(out, "; {note}");
    }
    if let Some(outputs) = &task.outputs {
        let _ = write!(out, "; outputs {outputs}");
    }
    if let Some(origin) = task.reused_from() {
        let _ = write!(out, "; done by {}", origin.run);
    }
    if let Some(saved) = task.saved_state.as_ref() {
        out.push_str("; state ");
        out.push_str(saved);
    }
    out
}

fn record(past: &AttemptRecord) -> String {
    let outcome = match &past.outcome {
        Ended::Succeeded { .. } => "succeeded".to_owned(),
        Ended::Exited { code } => format!("exited {code}"),
        Ended::Signalled { signal } => format!("signal {signal}"),
        Ended::Broken { reason } => format!("broken ({reason})"),
        Ended::Stopped => "stopped".to_owned(),
        Ended::Skipped(code) => format!("skipped {code}"),
        Ended::Rescheduled(request) => format!("rescheduled {}", request.after),
        Ended::Returned => "returned".to_owned(),
        Ended::Lost => "lost".to_owned(),
        Ended::Preempted => "preempted".to_owned(),
    };
    let late = if past.late { " late" } else { "" };
    let job = past.job.as_deref().map(super::job::record_line).unwrap_or_default();
    let real = past.late_result.as_ref().map(|real| format!(" (in fact {:?})", real.outcome));
    let real = real.unwrap_or_default();
    format!("{} {outcome}{late}{real}{job}", past.attempt)
}
