//! Decides which namespace gets a worker's free slot.
//!
//! Namespaces take turns in proportion to their weights (stride scheduling), which works even with
//! one slot. Turns are kept per worker, so that work elsewhere costs no turn on a scarce worker.
//!
//! With turns alone, long tasks would end up in every slot. A namespace is therefore passed over
//! while it holds as many slots, by weight, as a rival would hold with one more.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use crate::state::State;
use crate::state::share::{Share, take_turn};
use crate::types::id::WorkerId;
use crate::types::job::SlotKind;
use crate::types::workflow::Requirements;

/// A namespace's counts, including the changes that a plan will make.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contender<'s> {
    pub(crate) share: &'s Share,
    pub(crate) running: u64,
    pub(crate) last_start: u64,
    held: [u32; 2],
}

impl<'s> Contender<'s> {
    pub(crate) fn new(share: &'s Share) -> Self {
        Self { share, running: share.running, last_start: share.last_start, held: share.held }
    }

    pub(crate) fn quota_left(&self) -> u64 {
        self.share.quota_left(self.running)
    }

    /// Counts a slot. A new attempt also counts in `running`, but a take-over does not.
    pub(crate) fn take_slot(&mut self, slot: SlotKind) {
        self.held[slot as usize] += 1;
    }

    pub(crate) fn end_attempt(&mut self, slot: SlotKind) {
        self.held[slot as usize] = self.held[slot as usize].saturating_sub(1);
        self.running = self.running.saturating_sub(1);
    }

    /// Returns the weighted number of slots after one more start.
    pub(crate) fn next_usage(&self, slot: SlotKind) -> u64 {
        self.share.weighted(self.held[slot as usize].saturating_add(1))
    }

    /// Whether this namespace holds at least as much as `rival` would after starting a task. Slots
    /// that the task could not use do not count.
    pub(crate) fn exceeds(&self, state: &State, rival: &Self, demand: &Requirements) -> bool {
        let (slot, limit) = (demand.slot() as usize, rival.next_usage(demand.slot()));
        let is_usable = |id: &WorkerId| {
            state.workers.get(id).is_some_and(|worker| {
                worker.matches(demand) && state.scope_of(worker).includes(&rival.share.namespace)
            })
        };
        let held = self.share.workers.iter().map(|(id, there)| (id, there.held[slot]));
        let unusable = held.filter(|(id, count)| *count > 0 && !is_usable(id)).map(|it| it.1);
        self.share.weighted(self.held[slot]) >= limit
            && self.share.weighted(self.held[slot].saturating_sub(unusable.sum())) >= limit
    }
}

/// Returns the requirements of a task that the contender at a position could start in the slot.
pub(crate) type Wants<'a, 's> = &'a dyn Fn(usize) -> Option<&'s Requirements>;

/// A contender's next turn, its latest start as a tie-breaker, and its position.
type Turn = Reverse<(u64, u64, usize)>;

/// The order of the contenders for one kind of slot on one worker. The keys of both heaps only
/// grow, so an entry is refreshed when it reaches the top.
#[derive(Debug)]
pub(crate) struct Contest {
    slot: SlotKind,
    clock: u64,
    next: Vec<u64>,
    by_turn: BinaryHeap<Turn>,
    by_usage: BinaryHeap<Reverse<(u64, usize)>>,
    /// The contenders that are passed over while the lowest usage is `passed_at`.
    passed: Vec<Turn>,
    passed_at: u64,
}

impl Contest {
    pub(crate) fn new(state: &State, all: &[Contender<'_>], on: (WorkerId, SlotKind)) -> Self {
        let (worker, slot) = on;
        let turn = |one: &Contender<'_>| one.share.next_turns(worker).slots[slot as usize];
        let (next, numbered) = (Vec::from_iter(all.iter().map(turn)), || all.iter().enumerate());
        Self {
            slot,
            clock: state.shares.clocks.get(&worker).map_or(0, |it| it.slots[slot as usize]),
            by_turn: numbered().map(|(at, one)| Reverse((next[at], one.last_start, at))).collect(),
            by_usage: numbered().map(|(at, one)| Reverse((one.next_usage(slot), at))).collect(),
            next,
            passed: Vec::new(),
            passed_at: 0,
        }
    }

    /// Returns the position of the contender that gets the next slot. A contender that wants
    /// nothing leaves the contest.
    pub(crate) fn winner(
        &mut self,
        state: &State,
        all: &[Contender<'_>],
        wants: Wants<'_, '_>,
    ) -> Option<usize> {
        let slot = self.slot;
        if !self.passed.is_empty()
            && all[self.lowest_usage(all, wants)?.0].next_usage(slot) != self.passed_at
        {
            self.by_turn.extend(self.passed.drain(..));
        }
        loop {
            let at = self.first_turn(all, wants)?;
            let usage = all[at].share.weighted(all[at].held[slot as usize]);
            if self.by_usage.peek().is_none_or(|Reverse((lowest, _))| usage < *lowest) {
                return Some(at);
            }
            let (rival, demand) = self.lowest_usage(all, wants)?;
            if !all[at].exceeds(state, &all[rival], demand) {
                return Some(at);
            }
            self.passed_at = all[rival].next_usage(slot);
            self.passed.extend(self.by_turn.pop());
        }
    }

    /// Uses up a contender's turn.
    pub(crate) fn charge(&mut self, at: usize, share: &Share) {
        take_turn(&mut self.clock, &mut self.next[at], share.weighted(1));
    }

    fn first_turn(&mut self, all: &[Contender<'_>], wants: Wants<'_, '_>) -> Option<usize> {
        loop {
            let mut top = self.by_turn.peek_mut()?;
            let Reverse((_, _, at)) = *top;
            let current = Reverse((self.next[at], all[at].last_start, at));
            if *top != current {
                *top = current;
            } else if wants(at).is_some() {
                return Some(at);
            } else {
                PeekMut::pop(top);
            }
        }
    }

    fn lowest_usage<'s>(
        &mut self,
        all: &[Contender<'_>],
        wants: Wants<'_, 's>,
    ) -> Option<(usize, &'s Requirements)> {
        loop {
            let mut top = self.by_usage.peek_mut()?;
            let Reverse((_, at)) = *top;
            let current = Reverse((all[at].next_usage(self.slot), at));
            if *top != current {
                *top = current;
            } else if let Some(demand) = wants(at) {
                return Some((at, demand));
            } else {
                PeekMut::pop(top);
            }
        }
    }
}
