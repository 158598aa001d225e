//! A model of exactly-once schedule firing, small enough to check exhaustively.
//!
//! A tick is one scheduled time. The current leader proposes to fire or skip the next due tick.
//! Proposals are committed late, twice or never, under this leader or a later one. A new leader may
//! start from a snapshot. The schedule can be edited while a tick is due. Runs finish and are
//! pruned. An operator may restore an older backup. External systems deduplicate a run's side
//! effects by its run id.

use std::collections::BTreeSet;

use stateright::{Model, Property};

/// The number of scheduled times.
const TICKS: u8 = 2;

/// The rules that make each tick fire exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Apply checks that the tick is the next one, because the leader's view may be stale.
    CursorInApply,
    /// A run starts only after its entry is committed.
    CommitBeforeAct,
    /// A single entry both advances the cursor and creates the run.
    OneEntry,
    /// The run id is derived from the schedule, its version and the tick.
    IdFromTick,
    /// A new version of the schedule keeps the cursor.
    CursorOutlivesVersion,
    /// The cursor is in the snapshot.
    CursorInSnapshot,
}

/// The limits of the state space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// Successive leaders.
    pub(crate) terms: u8,
    /// Versions of the schedule.
    pub(crate) versions: u8,
    /// Restores from a backup.
    pub(crate) restores: u8,
    /// Proposals in flight at once.
    pub(crate) proposals: usize,
}

/// The id of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RunId {
    tick: u8,
    version: u8,
    /// Unique per proposal if ids are random, and 0 if they are derived.
    minted: u8,
}

/// A proposed log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Proposal {
    /// The tick fires.
    Fire(RunId),
    /// The tick is skipped, because of an overlap for example.
    Skip { tick: u8 },
    /// The first of two entries, without [`Rule::OneEntry`].
    Advance { tick: u8 },
    /// The second of those entries.
    Create(RunId),
}

/// The committed state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Facts {
    version: u8,
    /// The last decided tick.
    cursor: u8,
    /// Runs that have not been pruned.
    live: BTreeSet<RunId>,
    /// How often each tick was decided, and how often fired.
    decided: [u8; TICKS as usize],
    fired: [u8; TICKS as usize],
}

/// The global state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    facts: Facts,
    /// The number of ticks that are due.
    due: u8,
    term: u8,
    /// The cursor as seen by the previous leader, which may not know that it is deposed.
    deposed_cursor: Option<u8>,
    proposals: BTreeSet<Proposal>,
    minted: u8,
    /// Runs that have had external side effects.
    begun: BTreeSet<RunId>,
    copy: Option<Facts>,
    restores: u8,
}

/// A state transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The next tick becomes due.
    Tick,
    /// The current or the deposed leader decides the next tick.
    Propose { fires: bool, is_deposed: bool },
    /// A proposal is committed, and perhaps once more later.
    Commit { proposal: Proposal, again: bool },
    /// A proposal is lost.
    Lose(Proposal),
    /// A committed run starts its side effects.
    Begin(RunId),
    /// A run finishes and is pruned.
    Forget(RunId),
    /// A new leader is elected, possibly one that started from a snapshot.
    Elect { from_snapshot: bool },
    /// A user edits the schedule.
    Edit,
    /// An operator takes a backup.
    Copy,
    /// An operator restores the backup. Proposals in flight are lost.
    Restore,
}

/// See the [module](self).
pub(crate) struct FireModel {
    pub(crate) bounds: Bounds,
    pub(crate) without: &'static [Rule],
}

impl FireModel {
    fn has(&self, rule: Rule) -> bool {
        !self.without.contains(&rule)
    }

    fn propose(&self, state: &mut State, fires: bool, is_deposed: bool) -> Option<()> {
        let cursor = if is_deposed { state.deposed_cursor? } else { state.facts.cursor };
        let (tick, version) = (cursor + 1, state.facts.version);
        if !fires {
            state.proposals.insert(Proposal::Skip { tick });
            return Some(());
        }
        if !self.has(Rule::IdFromTick) {
            state.minted += 1;
        }
        let run = RunId { tick, version, minted: state.minted };
        if !self.has(Rule::CommitBeforeAct) {
            state.begun.insert(run);
        }
        if is_deposed {
            // A deposed leader cannot commit anything.
        } else if self.has(Rule::OneEntry) {
            state.proposals.insert(Proposal::Fire(run));
        } else {
            state.proposals.extend([Proposal::Advance { tick }, Proposal::Create(run)]);
        }
        Some(())
    }

    fn apply(&self, facts: &mut Facts, proposal: Proposal) {
        let comes_next =
            |facts: &Facts, tick| !self.has(Rule::CursorInApply) || tick == facts.cursor + 1;
        match proposal {
            Proposal::Fire(run) if comes_next(facts, run.tick) => {
                if facts.create(run) {
                    facts.cursor = run.tick;
                }
            }
            Proposal::Skip { tick } if comes_next(facts, tick) => {
                facts.cursor = tick;
                facts.decided[usize::from(tick) - 1] += 1;
            }
            Proposal::Advance { tick } if comes_next(facts, tick) => facts.cursor = tick,
            Proposal::Create(run) => {
                facts.create(run);
            }
            Proposal::Fire(_) | Proposal::Skip { .. } | Proposal::Advance { .. } => {}
        }
    }
}

impl Facts {
    /// Creates a run unless its id exists. Returns whether it was created.
    fn create(&mut self, run: RunId) -> bool {
        let is_new = self.live.insert(run);
        if is_new {
            self.decided[usize::from(run.tick) - 1] += 1;
            self.fired[usize::from(run.tick) - 1] += 1;
        }
        is_new
    }

    /// The ticks and how often each was decided.
    fn decisions(&self) -> impl Iterator<Item = (u8, u8)> + '_ {
        (1..).zip(self.decided)
    }
}

impl State {
    fn has_begun(&self, tick: u8) -> bool {
        self.begun.iter().any(|run| run.tick == tick)
    }
}

impl Model for FireModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let facts = Facts {
            version: 1,
            cursor: 0,
            live: BTreeSet::new(),
            decided: [0; TICKS as usize],
            fired: [0; TICKS as usize],
        };
        let state = State {
            facts,
            due: 0,
            term: 1,
            deposed_cursor: None,
            proposals: BTreeSet::new(),
            minted: 0,
            begun: BTreeSet::new(),
            copy: None,
            restores: 0,
        };
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let State { facts, due, .. } = state;
        if *due < TICKS {
            actions.push(Action::Tick);
        }
        let has_room = state.proposals.len() < self.bounds.proposals;
        for fires in [true, false] {
            if facts.cursor < *due && has_room {
                actions.push(Action::Propose { fires, is_deposed: false });
            }
            if state.deposed_cursor.is_some_and(|cursor| cursor < *due) && fires {
                actions.push(Action::Propose { fires, is_deposed: true });
            }
        }
        for &proposal in &state.proposals {
            let commit = |again| Action::Commit { proposal, again };
            actions.extend([commit(false), commit(true), Action::Lose(proposal)]);
        }
        for &run in &facts.live {
            actions.extend([Action::Begin(run), Action::Forget(run)]);
        }
        if state.term < self.bounds.terms {
            let elect = |from_snapshot| Action::Elect { from_snapshot };
            actions.extend([elect(false), elect(true)]);
        }
        if facts.version < self.bounds.versions {
            actions.push(Action::Edit);
        }
        if state.restores < self.bounds.restores {
            actions.push(if state.copy.is_none() { Action::Copy } else { Action::Restore });
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Tick => state.due += 1,
            Action::Propose { fires, is_deposed } => self.propose(&mut state, fires, is_deposed)?,
            Action::Commit { proposal, again } => {
                if !again {
                    state.proposals.remove(&proposal);
                }
                self.apply(&mut state.facts, proposal);
            }
            Action::Lose(proposal) => {
                state.proposals.remove(&proposal);
            }
            Action::Begin(run) => {
                state.begun.insert(run);
            }
            Action::Forget(run) => {
                state.facts.live.remove(&run);
            }
            Action::Elect { from_snapshot } => {
                state.deposed_cursor = Some(state.facts.cursor);
                state.term += 1;
                if from_snapshot && !self.has(Rule::CursorInSnapshot) {
                    state.facts.cursor = 0;
                }
            }
            Action::Edit => {
                state.facts.version += 1;
                if !self.has(Rule::CursorOutlivesVersion) {
                    state.facts.cursor = 0;
                }
            }
            Action::Copy => state.copy = Some(state.facts.clone()),
            Action::Restore => {
                state.facts = state.copy.take()?;
                state.proposals.clear();
                state.restores += 1;
            }
        }
        (state != *last).then_some(state)
    }

    /// Stops exploring states that are well past a duplicate decision.
    fn within_boundary(&self, state: &State) -> bool {
        state.facts.decided.iter().all(|count| *count <= 2) && state.minted <= 4
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(DECIDED_ONCE, |_, state: &State| {
                state.facts.decisions().all(|(_, count)| count <= 1)
            }),
            Property::always(NONE_PASSED_OVER, |model: &Self, state: &State| {
                let cursor = state.facts.cursor;
                let is_in_flight = |tick| {
                    let of = |p: &Proposal| matches!(p, Proposal::Create(run) if run.tick == tick);
                    !model.has(Rule::OneEntry) && state.proposals.iter().any(of)
                };
                state
                    .facts
                    .decisions()
                    .all(|(tick, count)| (count > 0) == (tick <= cursor) || is_in_flight(tick))
            }),
            Property::always(COMMITTED_FIRST, |_, state: &State| {
                let fired = (1..).zip(state.facts.fired);
                state.restores > 0
                    || fired.into_iter().all(|(tick, fired)| fired > 0 || !state.has_begun(tick))
            }),
            Property::always(ONE_EFFECT, |_, state: &State| {
                let of = |tick| state.begun.iter().filter(|run| run.tick == tick).count();
                (1..=TICKS).all(|tick| of(tick) <= 1)
            }),
            Property::sometimes("every tick has fired and begun", |_, state: &State| {
                state.begun.len() == usize::from(TICKS)
            }),
            Property::sometimes("a tick is skipped", |_, state: &State| {
                state.facts.decided[0] > 0 && state.facts.fired[0] == 0
            }),
            Property::sometimes(
                "a later leader commits what an earlier one proposed",
                |_, state: &State| {
                    state.term > 1 && state.facts.cursor > state.deposed_cursor.unwrap_or(TICKS)
                },
            ),
            Property::sometimes("a proposal is repeated after its tick", |_, state: &State| {
                let is_stale = |proposal: &Proposal| match proposal {
                    Proposal::Fire(run) | Proposal::Create(run) => run.tick <= state.facts.cursor,
                    Proposal::Skip { tick } | Proposal::Advance { tick } => {
                        *tick <= state.facts.cursor
                    }
                };
                state.proposals.iter().any(is_stale)
            }),
        ]
    }
}

/// I10.
pub(crate) const DECIDED_ONCE: &str = "a tick is decided once";

/// I10.
pub(crate) const NONE_PASSED_OVER: &str = "exactly the ticks up to the cursor are decided";

/// I2.
pub(crate) const COMMITTED_FIRST: &str = "a started run was fired by a committed entry";

/// External systems see at most one run id per tick.
pub(crate) const ONE_EFFECT: &str = "a tick has side effects under one run id";
