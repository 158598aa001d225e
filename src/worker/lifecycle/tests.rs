//! Tries every short order of events on two attempts of one task, with a crash between any two
//! actions. A model of the keeper, the outbox file and the leader judges the result.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::format::Since;
use quorate_model::{Attempt, Epoch, RunId, Usage, WorkerId};
use uuid::Uuid;

use super::*;
use crate::keeper::{Cause, Exit, Status, Termination};
use crate::outbox::is_saved_first;

const OF: OnMasterLoss = OnMasterLoss::Stop;

fn success(Dispatch { task, attempt, token, worker, epoch }: Dispatch) -> ReportTask {
    let (outcome, usage) = (Outcome::Succeeded { outputs: None }, Usage::default());
    let (is_job_over, error, files) = (Since(false), Since(None), Since(None));
    ReportTask {
        task,
        attempt,
        token,
        worker,
        epoch,
        outcome,
        usage,
        is_job_over,
        error,
        files,
        calls: Since::default(),
    }
}

fn attempt(number: u32) -> Dispatch {
    let (task, token) = (TaskId::new(RunId(Uuid::nil()), 0), FencingToken(number.into()));
    Dispatch { task, attempt: Attempt(number), token, worker: WorkerId(1), epoch: Epoch(1) }
}

fn order(dispatch: Dispatch) -> Order {
    Order {
        dispatch,
        lease: Ok(()),
        is_lasting: false,
        is_withdrawn: false,
        is_job: false,
        lent_slots: 0,
    }
}

#[derive(Clone, Copy, Debug)]
enum Move {
    Start(u32),
    Stop(u32),
    /// The wait of an unstarted attempt ends, and it goes to the keeper.
    Launch,
    /// That wait takes too long.
    GiveUp,
    Exit,
    Finish,
    Commit,
    Sync,
    Drain,
    Restart,
}

const MOVES: [Move; 11] = [
    Move::Start(1),
    Move::Start(2),
    Move::Stop(1),
    Move::Launch,
    Move::GiveUp,
    Move::Exit,
    Move::Finish,
    Move::Commit,
    Move::Sync,
    Move::Drain,
    Move::Restart,
];

#[derive(Clone, Debug, Default)]
struct World {
    table: Table,
    /// The agent's memory.
    unstarted: Vec<Dispatch>,
    concluding: Vec<Dispatch>,
    /// The keeper's attempts, and whether each has exited.
    keeper: BTreeMap<Key, (Dispatch, bool)>,
    file: BTreeSet<Dispatch>,
    sent: BTreeMap<Dispatch, Outcome>,
    committed: BTreeSet<Dispatch>,
    begun: BTreeSet<Dispatch>,
    /// The agent dies after this many more effects.
    lives_for: Option<usize>,
    has_died: bool,
}

impl World {
    /// Returns whether the move was possible.
    fn play(&mut self, played: Move) -> bool {
        match played {
            // A leader assigns the second attempt only when the first has a result.
            Move::Start(2) if !self.committed.contains(&attempt(1)) => return false,
            Move::Start(number) => {
                if self.apply(Event::Start(order(attempt(number)))).is_some() {
                    self.unstarted.push(attempt(number));
                }
            }
            Move::Stop(number) => {
                let (dispatch, grace) = (attempt(number), DurationMs(1));
                self.apply(Event::Stop { dispatch, grace, lease: Ok(()) });
            }
            Move::Launch => return self.unstarted.pop().map(|it| self.launch(it)).is_some(),
            Move::GiveUp => {
                let Some(&dispatch) = self.unstarted.last() else { return false };
                self.apply(Event::Refuse(dispatch, Outcome::Returned));
            }
            Move::Exit => {
                let Some((&key, held)) = self.keeper.iter_mut().find(|it| !it.1.1) else {
                    return false;
                };
                held.1 = true;
                self.announce_exit(key);
            }
            Move::Finish => return self.concluding.pop().map(|it| self.finish(it)).is_some(),
            Move::Commit if self.committed.len() == self.sent.len() => return false,
            Move::Commit => self.committed.extend(self.sent.keys()),
            Move::Sync if self.table.settled.is_empty() => return false,
            Move::Sync => drop(self.apply(Event::Saved)),
            Move::Drain if self.table.is_draining => return false,
            Move::Drain => drop(self.apply(Event::Drain)),
            Move::Restart => self.restart(),
        }
        true
    }

    fn launch(&mut self, dispatch: Dispatch) {
        if self.apply(Event::Retry(order(dispatch))).is_none() {
            return;
        }
        let key = self.table.new_key();
        let spawn = self.apply(Event::Launch { dispatch, key, of: OF });
        if let Some(Begin::Spawn { forget }) = spawn.filter(|_| self.survives()) {
            self.forget(&forget);
            assert!(self.begun.insert(dispatch), "{dispatch} starts twice");
            assert!(!self.sent.contains_key(&dispatch), "{dispatch} starts after its report");
            assert!(self.keeper.values().all(|it| it.1), "{dispatch} overlaps another attempt");
            assert!(self.keeper.insert(key, (dispatch, false)).is_none(), "a key is reused");
        }
    }

    fn announce_exit(&mut self, key: Key) {
        let (status, usage, killed_names) = (Status::Code(0), Usage::default(), Since::default());
        let exit = Exit {
            key,
            status,
            cause: Cause::Itself,
            usage,
            killed_names,
            has_killed_job: Since(false),
        };
        self.apply(Event::Gone { of: OF, key, termination: Termination::Exited(exit) });
    }

    fn finish(&mut self, dispatch: Dispatch) {
        let success = success(dispatch);
        self.apply(Event::Finished(dispatch, Some(Box::new(success))));
    }

    fn restart(&mut self) {
        (self.lives_for, self.has_died) = (None, false);
        (self.unstarted, self.concluding) = Default::default();
        self.table = Table::new(1, self.file.clone());
        self.apply(Event::Welcome(OF));
        for (key, (dispatch, has_exited)) in self.keeper.clone() {
            self.apply(Event::Held { of: OF, key, dispatch: Some(dispatch) });
            if has_exited {
                self.announce_exit(key);
            }
        }
        self.apply(Event::Listed(OF));
    }

    fn survives(&mut self) -> bool {
        self.has_died |= self.lives_for == Some(0);
        self.lives_for = self.lives_for.map(|effects| effects.saturating_sub(1));
        !self.has_died
    }

    fn apply(&mut self, event: Event) -> Option<Begin> {
        for action in self.table.step(event) {
            match action {
                Action::Begin(begin) => return Some(begin),
                Action::Cancel(dispatch) => self.unstarted.retain(|it| *it != dispatch),
                Action::Conclude(dispatch, _) => self.concluding.push(dispatch),
                Action::Report(dispatch, Report::Unstarted(it)) => self.report(dispatch, &it),
                Action::Report(dispatch, Report::Result(it)) => self.report(dispatch, &it.outcome),
                // The leader ignores a second report.
                Action::Disown(it) if !self.file.contains(&it) => self.report(it, &Outcome::Lost),
                Action::Forget(_, keys) if self.survives() => self.forget(&keys),
                Action::Kill { .. }
                | Action::KillAll(_)
                | Action::CancelJob(..)
                | Action::Interrupt(_)
                | Action::Resend(_)
                | Action::Disown(_)
                | Action::Forget(..)
                | Action::Release(_) => {}
            }
        }
        None
    }

    fn report(&mut self, dispatch: Dispatch, outcome: &Outcome) {
        for is_saving in [is_saved_first(outcome), !is_saved_first(outcome)] {
            if !self.survives() {
                return;
            }
            if is_saving {
                self.file.insert(dispatch);
                continue;
            }
            let has_succeeded = matches!(outcome, Outcome::Succeeded { .. });
            assert_eq!(has_succeeded, self.begun.contains(&dispatch), "{outcome:?} is not true");
            assert_eq!(self.sent.entry(dispatch).or_insert_with(|| outcome.clone()), outcome);
        }
    }

    fn forget(&mut self, keys: &[Key]) {
        for (dispatch, has_exited) in keys.iter().filter_map(|key| self.keeper.remove(key)) {
            assert!(has_exited && self.file.contains(&dispatch), "{dispatch} is forgotten early");
        }
    }

    /// Checks that every attempt that began gets a report, if nothing else goes wrong.
    fn check_results(mut self) {
        while self.play(Move::Exit) || self.play(Move::Finish) {}
        assert!(self.begun.is_subset(&self.file), "a result is lost");
    }
}

/// Prints the moves that led to a panic.
struct Trail(Vec<(Move, Option<usize>)>);

impl Drop for Trail {
    #[expect(clippy::print_stderr, reason = "the test runner shows it with the failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("moves, each with the effects before a crash: {:?}", self.0);
        }
    }
}

/// Returns the largest number of attempts that began in any order of events.
fn explore(world: &World, depth: usize, trail: &mut Trail) -> usize {
    world.clone().check_results();
    let mut begun = world.begun.len();
    for played in MOVES.into_iter().filter(|_| depth > 0) {
        // A crash follows 0, 1, 2, ... effects, until the move completes without one.
        for effects in 0.. {
            let mut next = World { lives_for: Some(effects), ..world.clone() };
            trail.0.push((played, Some(effects)));
            let (was_possible, has_died) = (next.play(played), next.has_died);
            next.lives_for = None;
            if has_died {
                next.restart();
            }
            if was_possible {
                begun = begun.max(explore(&next, depth - 1, trail));
            }
            trail.0.pop();
            if !has_died {
                break;
            }
        }
    }
    begun
}

#[test]
fn no_order_of_events_repeats_an_attempt_or_loses_a_result() {
    let depth = 6;
    let mut world = World { table: Table::new(1, []), ..World::default() };
    assert_eq!(explore(&world, depth, &mut Trail(Vec::new())), 1);
    // The second half of an attempt's life, and the first half of the next one's.
    assert!([Move::Start(1), Move::Launch, Move::Exit].into_iter().all(|it| world.play(it)));
    assert_eq!(explore(&world, depth, &mut Trail(Vec::new())), 2);
}

#[test]
fn order_of_a_replaced_registration_is_returned_only_if_it_never_began() {
    use crate::lease::Refusal;
    let late = |table: &mut Table, refusal| {
        let order = Order { lease: Err(refusal), is_lasting: true, ..order(attempt(1)) };
        table.step(Event::Start(order)).remove(0)
    };
    let mut table = Table::new(1, []);
    let first = late(&mut table, Refusal::Replaced);
    assert!(matches!(first, Action::Report(_, Report::Unstarted(Outcome::Returned))));
    assert!(matches!(late(&mut Table::new(1, [attempt(1)]), Refusal::Replaced), Action::Disown(_)));
    assert!(matches!(late(&mut Table::new(1, []), Refusal::Earlier), Action::Disown(_)));
}
