//! Tracks the responses that clients received and checks the state against them.
//!
//! A write that definitely failed never takes effect. A write that timed out may take effect at any
//! time. An acknowledged write is permanent, and retrying it returns the same response.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::command::{CancelRun, StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::workflow::{
    Action, ActiveLimits, Definition, JobKind, OnLost, OnMasterLoss, PRIORITY_MAX, PoolShare,
    Requirements, Retry, SlotKind, TaskDefinition, TriggerRule,
};
use quorate_model::{
    Command, DurationMs, IdempotencyKey, Json, LogIndex, Name, Request, Run, RunId, State, TaskId,
};
use quorate_raft::{Committed, ProposeError};
use serde_json::json;
use uuid::Uuid;

use crate::background::{is_metronome, pool};
use crate::engine::{self, Params, Style};
use crate::rng::Rng;

/// The number of tasks in a run.
const TASKS: std::ops::RangeInclusive<u64> = 1..=4;

/// The limit on submitted runs. A single worker with two slots may have to finish them all.
const RUNS_MAX: usize = 30;

/// Possible task durations in milliseconds. Some exceed the lease.
const TASK_MS: [u64; 6] = [1, 20, 200, 900, 2_500, 6_000];

/// The clients' combined knowledge. Clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct Oracle(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    rng: Rng,
    runs: BTreeMap<RunId, Known>,
    violations: Vec<String>,
    counts: Counts,
}

/// Counts of submissions, by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) acknowledged: u64,
    pub(super) unknown: u64,
    pub(super) refused: u64,
    pub(super) replayed: u64,
    pub(super) cancels: u64,
}

#[derive(Clone, Debug)]
struct Known {
    request: Request,
    /// The number of clients that are waiting for a response.
    asking: u64,
    /// A submission had an unknown outcome, so the run may exist.
    is_in_doubt: bool,
    acknowledged: Option<LogIndex>,
    /// A response reported the run as new. That response may arrive after the one to a retry.
    was_new: bool,
}

/// A submission in flight. Dropping it without a response makes its outcome permanently unknown.
#[derive(Debug)]
pub(super) struct PendingRequest {
    oracle: Oracle,
    run: RunId,
    pub(super) request: Request,
    is_answered: bool,
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if !self.is_answered {
            self.oracle.settle(self.run, |known| known.is_in_doubt = true);
        }
    }
}

impl Oracle {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            rng: Rng::new(seed),
            runs: BTreeMap::new(),
            violations: Vec::new(),
            counts: Counts::default(),
        })))
    }

    /// Returns a client's next submission: usually a new run, and sometimes a retry.
    pub(super) fn ask(&self) -> PendingRequest {
        let mut inner = self.lock();
        let Inner { rng, runs, .. } = &mut *inner;
        let doubtful = |known: &Known| known.acknowledged.is_none() && known.asking == 0;
        let retryable: Vec<RunId> = if runs.len() >= RUNS_MAX {
            runs.keys().copied().collect()
        } else if rng.percent(50) {
            runs.iter().filter(|(_, known)| doubtful(known)).map(|(&run, _)| run).collect()
        } else if rng.percent(20) {
            runs.keys().copied().collect()
        } else {
            Vec::new()
        };
        let run = if retryable.is_empty() {
            let bits = u128::from(rng.roll()) << 64 | u128::from(rng.roll());
            let run = RunId(Uuid::from_u128(bits));
            let request = start_run(run, rng);
            let known = Known {
                request,
                asking: 0,
                is_in_doubt: false,
                acknowledged: None,
                was_new: false,
            };
            runs.insert(run, known);
            run
        } else {
            rng.pick(&retryable)
        };
        let known = runs.get_mut(&run).expect("the run is known");
        known.asking += 1;
        let request = known.request.clone();
        PendingRequest { oracle: self.clone(), run, request, is_answered: false }
    }

    /// Occasionally returns a request to cancel an acknowledged run.
    pub(super) fn cancel(&self) -> Option<Request> {
        let mut inner = self.lock();
        let Inner { rng, runs, counts, .. } = &mut *inner;
        let known = runs.iter().filter(|(_, known)| known.acknowledged.is_some());
        let known: Vec<RunId> = known.map(|(&run, _)| run).rev().take(20).collect();
        if known.is_empty() || !rng.percent(10) {
            return None;
        }
        counts.cancels += 1;
        let run = rng.pick(&known);
        Some(
            Command::CancelRun(CancelRun {
                run,
                reason: String::new(),
                by: String::new(),
                grace: None,
                is_bulk: Default::default(),
            })
            .into(),
        )
    }

    /// Returns the acknowledged runs, which must never be lost.
    pub(super) fn acknowledged(&self) -> Vec<RunId> {
        let inner = self.lock();
        let known = inner.runs.iter().filter(|(_, known)| known.acknowledged.is_some());
        known.map(|(&run, _)| run).collect()
    }

    /// Checks that the state contains no run whose submission definitely failed.
    pub(super) fn check(&self, state: &State) -> Result<(), String> {
        let inner = self.lock();
        let is_submitted = |run: &Run| !is_metronome(&run.workflow);
        for (run, _) in state.runs().iter().filter(|(_, run)| is_submitted(run)) {
            let possible = inner.runs.get(run).is_some_and(|known| {
                known.asking > 0 || known.is_in_doubt || known.acknowledged.is_some()
            });
            if !possible {
                return Err(format!("{run} exists, although its submission definitely failed"));
            }
        }
        Ok(())
    }

    /// Returns whether a task must start at most once, even if its worker is lost.
    pub(super) fn begins_once(&self, task: TaskId) -> bool {
        self.task_matches(task, |definition| {
            definition.on_lost == OnLost::Fail && definition.retry.limit == 0
        }) || self.is_plain(task)
    }

    /// Whether a task has no keys. The operator never retries such a task.
    pub(super) fn is_plain(&self, task: TaskId) -> bool {
        self.task_matches(task, |definition| *definition.conduct.holds_by_default)
    }

    /// Whether a task shares the only slot of a pool.
    pub(super) fn shares_slot(&self, task: TaskId) -> bool {
        self.task_matches(task, |definition| definition.demand.pool.is_some())
    }

    /// Whether a task's run allows only one active task.
    pub(super) fn runs_alone(&self, task: TaskId) -> bool {
        self.task_matches(task, |definition| definition.active_limits.per_run == Some(1))
    }

    fn task_matches(&self, task: TaskId, predicate: impl FnOnce(&TaskDefinition) -> bool) -> bool {
        let inner = self.lock();
        let command = inner.runs.get(&task.run).map(|known| &known.request.command);
        let Some(Command::StartRun(start)) = command else { return false };
        let WorkflowSource::Inline { definition, .. } = &start.source else { return false };
        definition.tasks.get(task.index as usize).is_some_and(predicate)
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    pub(super) fn counts(&self) -> Counts {
        self.lock().counts
    }

    fn settle(&self, run: RunId, learn: impl FnOnce(&mut Known)) {
        let mut inner = self.lock();
        let known = inner.runs.get_mut(&run).expect("the run was submitted");
        known.asking -= 1;
        learn(known);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingRequest {
    /// Records the response.
    pub(super) fn answered(mut self, answer: Result<Committed, ProposeError>) {
        self.is_answered = true;
        let (oracle, run) = (self.oracle.clone(), self.run);
        let mut violation = None;
        oracle.settle(run, |known| match &answer {
            Ok(Committed { index, answer }) => {
                if let Err(rejection) = &answer.reply {
                    violation = Some(format!("{run} was refused: {rejection}"));
                }
                if known.was_new && !answer.replayed {
                    violation = Some(format!("{run} was acknowledged twice, as new"));
                }
                known.was_new |= !answer.replayed;
                known.acknowledged.get_or_insert(*index);
            }
            Err(ProposeError::Unknown) => known.is_in_doubt = true,
            Err(_) => {}
        });
        let mut inner = oracle.lock();
        inner.violations.extend(violation);
        match answer {
            Ok(Committed { answer, .. }) if answer.replayed => inner.counts.replayed += 1,
            Ok(_) => inner.counts.acknowledged += 1,
            Err(ProposeError::Unknown) => inner.counts.unknown += 1,
            Err(_) => inner.counts.refused += 1,
        }
    }
}

/// Builds a request that starts a random inline workflow.
fn start_run(run: RunId, rng: &mut Rng) -> Request {
    let name = "simulated".parse().expect("the name is valid");
    let count = u32::try_from(rng.within(TASKS)).expect("the count fits");
    let active_limits =
        Since(ActiveLimits { per_run: rng.percent(15).then_some(1), per_task: None });
    let tasks = (0..count).map(|at| TaskDefinition { active_limits, ..task(at, rng) }).collect();
    let takes_turns = run.0.as_u128().is_multiple_of(8);
    let definition = Definition {
        has_safe_defaults: Since(takes_turns),
        timeout: rng.percent(5).then(|| DurationMs(rng.within(2_000..=20_000))),
        decides_early: Since(rng.percent(30)),
        tasks,
        ..Definition::default()
    };
    let definition = if rng.percent(20) { plain(&definition) } else { definition };
    let source = WorkflowSource::Inline { name, definition };
    // Some runs are preemptible.
    let priority = rng.percent(25).then_some(-PRIORITY_MAX);
    let mut start = StartRun { priority, ..StartRun::new(run, source) };
    if takes_turns {
        let (schedule, since) = ("main".parse().expect("the name is valid"), start.logical_time);
        start.logical_time.0 = run.0.as_u64_pair().0 >> 32;
        start.trigger = quorate_model::Trigger::Schedule { schedule, since };
    }
    let key = IdempotencyKey { key: run.to_string(), request_hash: 1 };
    Request { key: Some(key), ..Command::StartRun(Box::new(start)).into() }
}

/// Compiles the same work from a file without keys, so that it has today's defaults.
fn plain(drawn: &Definition) -> Definition {
    let files = drawn.tasks.iter().map(|task| json!({"id": task.id, "run": "true"}));
    let text = json!({"tasks": files.collect::<Vec<_>>()}).to_string();
    let parsed = quorate_spec::parse(&text, Some("simulated")).expect("the file is valid");
    let mut definition = parsed.definition;
    for (task, drawn) in definition.tasks.iter_mut().zip(&drawn.tasks) {
        (task.needs, task.env) = (drawn.needs.clone(), drawn.env.clone());
        (task.action, task.demand.job) = (drawn.action.clone(), drawn.demand.job.clone());
    }
    definition
}

fn task(index: u32, rng: &mut Rng) -> TaskDefinition {
    let needs: Vec<u32> = (0..index).filter(|_| rng.percent(40)).collect();
    // The task's duration, its number of failing attempts, and whether it exits when asked to.
    let fails: u64 = rng.pick(&[0, 0, 0, 1, 9]);
    let polite: u64 = rng.within(0..=1);
    let ms = rng.pick(&TASK_MS);
    let env = [("MS", ms), ("FAILS", fails), ("POLITE", polite)];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_string()));
    let limit = u32::try_from(rng.within(0..=3)).expect("the value fits");
    let style = rng.percent(25).then(|| rng.pick(&[Style::Unique, Style::Pinned, Style::Eager]));
    let (kind, params) = match style {
        Some(style) => (engine::KIND, json!(Params { style, ms, fails })),
        None => ("run", json!({ "run": "true" })),
    };
    let kind: Name = kind.parse().expect("the name is valid");
    let job = style.map(|style| {
        let slot = if style == Style::Pinned { SlotKind::Local } else { SlotKind::Remote };
        JobKind { kind: kind.clone(), slot }
    });
    let action = Action::Work { kind, params: Json::new(&params) };
    let id = format!("t{index}").parse().expect("the name is valid");
    let pool = rng.percent(15).then(|| PoolShare { name: pool(), slots: 1 });
    TaskDefinition {
        demand: Requirements { pool, job: Since(job), ..Requirements::default() },
        needs,
        trigger_rule: rng.pick(&[TriggerRule::AllSuccess, TriggerRule::AllDone]),
        env: BTreeMap::from(env),
        retry: Retry { limit, delay: DurationMs(rng.within(0..=2_000)), ..Retry::default() },
        on_lost: rng.pick(&[OnLost::Retry, OnLost::Retry, OnLost::Fail, OnLost::Hold]),
        on_master_loss: if rng.percent(20) { OnMasterLoss::Continue } else { OnMasterLoss::Stop },
        disconnect_grace: Since(rng.percent(20).then(|| DurationMs(rng.within(1..=8_000)))),
        timeout: rng.percent(10).then(|| DurationMs(rng.within(500..=8_000))),
        ..TaskDefinition::new(id, action)
    }
}
