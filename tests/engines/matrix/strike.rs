//! Leads the cells of one fault to their gates, injects the fault, and collects the outcomes.
//!
//! A cell that misses a gate fails, because the fault has not struck it in its phase.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::{Value, json};

use super::backend::{self, Backend};
use super::oracle::{self, Outcome};
use super::relay::Flow;
use super::stage::{LEASE, Stage};
use super::table::{Cell, Fate, Fault, Phase, System};
use super::trial::{self, Trial};

const POLL: Duration = Duration::from_millis(200);

/// How long cells may take to reach a gate.
const PATIENCE: Duration = Duration::from_secs(60);

/// The same, while the workers' leases are running out.
const HASTE: Duration = Duration::from_secs(7);

/// Exceeds the time that the leader adds to a lease.
const MARGIN: Duration = Duration::from_secs(4);

pub(super) struct Strike {
    fault: Fault,
    trials: Vec<Trial>,
    /// As of the current poll.
    processes: Vec<String>,
    /// Whether polls look for runs that have ended. They cannot while the cluster is down.
    is_watching: bool,
    /// The time that each gate took.
    timeline: Vec<String>,
    backends: BTreeMap<System, Box<dyn Backend>>,
    stage: Stage,
}

impl Strike {
    /// Starts the cluster and the engines. Returns `None` if an engine is not installed.
    pub(super) fn prepare(fault: Fault, cells: &[Cell]) -> Option<Self> {
        let mut stage = Stage::start(if fault == Fault::QuorumLost { 3 } else { 1 });
        let mut backends = BTreeMap::new();
        for system in BTreeSet::from_iter(cells.iter().map(|cell| cell.variant.system)) {
            backends.insert(system, backend::start(system, &stage.rig)?);
        }
        backends.iter().for_each(|(&system, it)| stage.add_victim(system, &it.worker_flags()));
        stage.rig.until("workers join", || (stage.live_victims() == backends.len()).then_some(()));
        let trials = cells.iter().map(|&cell| Trial::new(cell, &stage.rig)).collect();
        let (processes, timeline) = (Vec::new(), Vec::new());
        Some(Self { fault, trials, processes, is_watching: false, timeline, backends, stage })
    }

    /// Returns a line for each cell that fails, and leaves its records in `folder`.
    pub(super) fn run(mut self, folder: &Path) -> Vec<String> {
        // A poll times out after a minute, so the sensors start last.
        self.start_work(|cell| cell.variant.kind() != "wait");
        self.start_work(|cell| cell.variant.kind() == "wait");
        let last_renewal = Instant::now();
        self.hold_reports();
        self.inject();
        self.finish_work(Phase::Finishing);
        if last_renewal.elapsed() > LEASE - MARGIN {
            for trial in &mut self.trials {
                trial.missed.get_or_insert("all cells are in their phases, within one lease");
            }
        }
        self.outlast_lease();
        self.heal();
        self.settle();
        let failures = self.judge(folder);
        self.stage.stop_workers();
        failures
    }

    fn backend(&self, trial: &Trial) -> &dyn Backend {
        self.backends[&trial.cell.variant.system].as_ref()
    }

    /// Returns the path of the tasks of the run that does the work, which may be a child run.
    fn tasks_path(&self, trial: &Trial) -> Option<String> {
        if trial.cell.variant.kind() != "workflow" {
            return Some(format!("/v1/runs/{}/tasks", trial.run));
        }
        let runs = self.stage.get(&format!("/v1/runs?children=true&workflow={}_child", trial.name));
        Some(format!("/v1/runs/{}/tasks", runs["items"][0]["id"].as_str()?))
    }

    fn task(&self, trial: &Trial) -> Value {
        self.tasks_path(trial).map_or(Value::Null, |path| self.stage.get(&format!("{path}/job")))
    }

    /// Waits until each chosen trial has met a condition once.
    fn gate(
        &mut self,
        (what, limit): (&'static str, Duration),
        is_chosen: impl Fn(Cell) -> bool,
        is_met: impl Fn(&Self, &Trial) -> bool,
    ) {
        let (began, mut waiting) = (Instant::now(), Vec::from_iter(0..self.trials.len()));
        waiting.retain(|&at| is_chosen(self.trials[at].cell) && self.trials[at].missed.is_none());
        loop {
            let is_last = began.elapsed() > limit;
            self.poll();
            waiting.retain(|&at| !is_met(self, &self.trials[at]));
            if waiting.is_empty() || is_last {
                break;
            }
            thread::sleep(POLL);
        }
        self.timeline.push(format!("{:.1?} until {what}", began.elapsed()));
        waiting.into_iter().for_each(|at| self.trials[at].missed = Some(what));
    }

    /// Releases the work of each run that has ended, so that work which has survived will land.
    fn poll(&mut self) {
        self.backends.values().for_each(|backend| backend.tend());
        let runs = if self.is_watching { self.stage.list("runs") } else { Vec::new() };
        for trial in self.trials.iter_mut().filter(|trial| trial.at_end.is_none()) {
            if runs.iter().any(|run| run["id"] == trial.run && run["ended_at"].is_string()) {
                trial.at_end = Some(self.backends[&trial.cell.variant.system].effects(trial));
                trial.ledger.release();
            }
        }
        self.processes = trial::processes();
    }

    fn submit(&mut self, is_chosen: impl Fn(Cell) -> bool) {
        for trial in self.trials.iter_mut().filter(|trial| is_chosen(trial.cell)) {
            let task = self.backends[&trial.cell.variant.system].task(trial);
            trial.run = backend::submit(&self.stage.rig, trial, task);
        }
    }

    fn start_work(&mut self, is_chosen: fn(Cell) -> bool) {
        let is_running = |cell: Cell| is_chosen(cell) && cell.phase != Phase::Submitting;
        let is_held = |cell: Cell| is_chosen(cell) && cell.phase == Phase::Submitting;
        self.submit(is_running);
        self.gate(("the work starts", PATIENCE), is_running, |this, trial| {
            this.backend(trial).is_at_work(trial)
                && trial.is_among(&this.processes)
                && is_followed(trial.cell, &this.task(trial))
        });
        self.backends.values().for_each(|backend| backend.hold_submissions(true));
        self.submit(is_held);
        let is_remote = |cell: Cell| is_held(cell) && cell.variant.system != System::Worker;
        self.gate(("the submission is held", PATIENCE), is_remote, |this, trial| {
            this.backend(trial).holds_submission(trial)
        });
        self.check_phases(PATIENCE, |cell| is_chosen(cell) && !moves_last(cell));
    }

    fn check_phases(&mut self, limit: Duration, is_chosen: impl Fn(Cell) -> bool) {
        self.gate(("the first attempt is in its phase", limit), is_chosen, |this, trial| {
            let (task, effects) = (this.task(trial), this.backend(trial).effects(trial));
            let phase = trial.cell.phase;
            task["attempts"][0]["state"] == "running"
                && effects.starts == usize::from(phase != Phase::Submitting)
                && effects.ends == usize::from(phase == Phase::Exited)
        });
    }

    /// Separates the workers from the leader, and moves the remaining cells into their phases.
    fn hold_reports(&mut self) {
        self.stage.link.set(Flow::Held);
        let is_local =
            |cell: Cell| (cell.phase, cell.variant.system) == (Phase::Submitting, System::Worker);
        self.gate(("the start is approved", HASTE), is_local, |this, trial| {
            this.tasks_path(trial).is_some_and(|it| this.stage.post(&format!("{it}/go/approve")))
        });
        self.finish_work(Phase::Exited);
        self.check_phases(HASTE, moves_last);
        let is_cancelled = |cell: Cell| cell.is_cancelled;
        self.gate(("the cancel is committed", HASTE), is_cancelled, |this, trial| {
            this.stage.post(&format!("/v1/runs/{}/cancel", trial.run))
        });
    }

    fn finish_work(&mut self, phase: Phase) {
        for trial in self.trials.iter().filter(|trial| trial.cell.phase == phase) {
            self.backend(trial).release(trial);
        }
        let is_chosen = |cell: Cell| cell.phase == phase;
        self.gate(("the work finishes", HASTE), is_chosen, |this, trial| {
            let (backend, cell) = (this.backend(trial), trial.cell);
            let has_exited = !trial.is_among(&this.processes);
            if phase == Phase::Exited {
                has_exited && !backend.is_busy(trial)
            } else if cell.variant.asks_before_commit() {
                !backend.is_busy(trial)
            } else if cell.fault == Fault::Restarted && cell.is_cancelled {
                // The stopping agent may still have received the cancel.
                has_exited
            } else {
                (has_exited || cell.fault == Fault::EngineRestarted)
                    && backend.effects(trial).ends == 1
            }
        });
    }

    fn inject(&mut self) {
        let Stage { victims, followers, rig, .. } = &mut self.stage;
        match self.fault {
            Fault::Killed(_) => victims.iter_mut().for_each(|worker| worker.kill()),
            Fault::Frozen(_) => victims.iter().for_each(|worker| worker.signal("STOP")),
            Fault::CutOff(_) => {}
            Fault::QuorumLost => followers.clear(),
            Fault::ServerDown => drop((rig.server.child.kill(), rig.server.child.wait())),
            Fault::Restarted => {
                victims.iter().for_each(|worker| worker.signal("TERM"));
                // An agent that stops needs the leader and the engine to finish its submissions.
                self.stage.link.set(Flow::Open);
                self.open_submissions();
                for worker in &mut self.stage.victims {
                    worker.await_exit(&self.stage.rig);
                }
            }
            Fault::EngineRestarted => {
                self.backends.values_mut().for_each(|backend| backend.stop());
                self.set_relays(Flow::Down);
                let is_hit = |cell: Cell| cell.engine_ends_work() && !cell.variant.has_database();
                self.gate(("the engine ends the work", HASTE), is_hit, |this, trial| {
                    !trial.is_among(&this.processes)
                });
            }
        }
    }

    fn set_relays(&self, flow: Flow) {
        self.trials.iter().flat_map(|trial| &trial.relay).for_each(|relay| relay.set(flow));
    }

    fn open_submissions(&self) {
        self.set_relays(Flow::Open);
        for backend in self.backends.values() {
            backend.hold_submissions(false);
            backend.tend();
        }
    }

    /// Keeps the fault up until the leases are over, and the spare workers have done what they can.
    fn outlast_lease(&mut self) {
        if matches!(self.fault, Fault::QuorumLost | Fault::ServerDown) {
            // The reports reach a leader that cannot commit them.
            self.stage.link.set(Flow::Open);
            let end = Instant::now() + LEASE + MARGIN;
            while Instant::now() < end {
                assert_eq!(self.stage.try_get("/v1/workers"), None, "the cluster has a quorum");
                thread::sleep(POLL);
            }
        } else if self.fault.outlasts_lease() {
            for (&system, backend) in self.backends.iter().filter(|_| self.fault.has_spare()) {
                self.stage.add_spare(system, &backend.worker_flags());
            }
            self.stage.rig.until("leases end", || (self.stage.live_victims() == 0).then_some(()));
            self.is_watching = true;
            let can_move = |cell: Cell| {
                cell.fault.has_spare() && !matches!(cell.variant.fate, Fate::Pinned | Fate::Kept)
            };
            self.gate(("the spare worker takes over", PATIENCE), can_move, |this, trial| {
                let Cell { phase, is_cancelled, .. } = trial.cell;
                let can_end = phase.is_late() || phase == Phase::Working && is_cancelled;
                trial.at_end.is_some() || !can_end && this.task(trial)["attempts"][1].is_object()
            });
            self.stage.link.set(Flow::Down);
        }
    }

    fn heal(&mut self) {
        self.stage.link.set(Flow::Open);
        let victims = self.stage.victims.iter_mut();
        match self.fault {
            Fault::Killed(_) | Fault::Restarted => victims.for_each(|worker| worker.restart()),
            Fault::Frozen(_) => victims.for_each(|worker| worker.signal("CONT")),
            Fault::CutOff(_) => {}
            Fault::QuorumLost => self.stage.start_followers(),
            Fault::ServerDown => self.stage.start_leader(),
            Fault::EngineRestarted => self.backends.values_mut().for_each(|it| it.start_again()),
        }
        self.open_submissions();
        self.is_watching = true;
    }

    fn settle(&mut self) {
        let is_back = || (self.stage.live_victims() == self.backends.len()).then_some(());
        self.stage.rig.until("the workers are back", is_back);
        self.gate(("the run ends", PATIENCE), every, |this, trial| {
            if trial.at_end.is_some() {
                return true;
            }
            let (cell, task) = (trial.cell, this.task(trial));
            // The work lasts until the next attempt, so that an overlap with it would show.
            let moves = cell.fault.outlasts_lease() && cell.variant.fate != Fate::Kept;
            let has_moved = task["attempts"][1].is_object() && is_followed(cell, &task);
            if !cell.is_cancelled && (cell.phase != Phase::Working || !moves || has_moved) {
                trial.ledger.release();
            }
            oracle::may_need_operator(cell) && task.to_string().contains("may still appear")
        });
        self.gate(("no work is left", PATIENCE), every, |this, trial| {
            !trial.is_among(&this.processes) && !this.backend(trial).is_busy(trial)
        });
    }

    fn outcome(&self, trial: &Trial) -> Outcome {
        let (effects, task) = (self.backend(trial).effects(trial), self.task(trial));
        Outcome { effects, at_end: trial.at_end, downstream: trial.downstream.text(), task }
    }

    fn judge(&self, folder: &Path) -> Vec<String> {
        fs::create_dir_all(folder).unwrap();
        let (rig, mut failures) = (&self.stage.rig, Vec::new());
        for trial in &self.trials {
            let outcome = self.outcome(trial);
            let missed = trial.missed.map(|gate| format!("timed out waiting until {gate}"));
            let broken = oracle::broken_promise(trial.cell, &outcome).map(str::to_owned);
            let Some(problem) = missed.or(broken) else { continue };
            failures.push(format!("{}: {problem} ({outcome})", trial.cell));
            let record = json!({"task": outcome.task, "log": rig.logs(&trial.run, "job")});
            fs::write(folder.join(format!("{}.json", trial.name)), format!("{record:#}")).unwrap();
        }
        fs::copy(rig.user.home.path().join("workers.log"), folder.join("workers.log")).unwrap();
        fs::write(folder.join("timeline"), self.timeline.join("\n") + "\n").unwrap();
        failures
    }
}

/// Whether the cell enters its phase only when the link is held, and time is short.
fn moves_last(cell: Cell) -> bool {
    cell.phase == Phase::Exited
        || (cell.phase, cell.variant.system) == (Phase::Submitting, System::Worker)
}

fn every(_: Cell) -> bool {
    true
}

/// Whether the last attempt runs, and has committed the id of its job if it has one.
fn is_followed(cell: Cell, task: &Value) -> bool {
    let last = oracle::last_attempt(task);
    let is_local = cell.variant.system == System::Worker || last["job"].is_null();
    last["state"] == "running" && (is_local || last["job"]["state"] == "submitted")
}
