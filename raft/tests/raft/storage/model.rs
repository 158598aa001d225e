//! A reference model of the log, and steps that apply to both the model and the real log.

use std::collections::BTreeMap;
use std::sync::mpsc;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_raft::store::wal::record::{Ballot, Entry, EntryKind, Position};
use quorate_raft::store::wal::{Wal, WalError};

/// An operation on the log.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Appends entries with these payload sizes in bytes.
    Append(Vec<usize>),
    /// Votes in the next term.
    Vote,
    /// Removes up to this many entries from the end, except purged or committed ones.
    Truncate(u64),
    /// Purges this many more entries, even past the end of the log.
    Purge(u64),
    /// Commits all entries.
    Commit,
}

pub(crate) fn steps(range: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => prop::collection::vec(0..120_usize, 1..4).prop_map(Step::Append),
        2 => Just(Step::Vote),
        1 => (0..4_u64).prop_map(Step::Truncate),
        1 => (1..8_u64).prop_map(Step::Purge),
        2 => Just(Step::Commit),
    ];
    prop::collection::vec(step, range)
}

/// The expected contents of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Model {
    term: u64,
    /// One past the last committed entry.
    committed: u64,
    pub(crate) ballot: Option<Ballot>,
    pub(crate) purged: Option<Position>,
    pub(crate) last: Option<Position>,
    pub(crate) entries: BTreeMap<u64, Entry>,
}

/// Receives the acknowledgement of a step.
pub(crate) type Ended = mpsc::Receiver<Result<(), WalError>>;

impl Model {
    /// Reads the contents of `wal`.
    pub(crate) fn of(wal: &Wal) -> Self {
        let entries = wal.read(0..u64::MAX, usize::MAX).unwrap();
        Self {
            term: 0,
            committed: 0,
            ballot: wal.ballot(),
            purged: wal.purged(),
            last: wal.last(),
            entries: entries.into_iter().map(|entry| (entry.position.index, entry)).collect(),
        }
    }

    /// This model without the fields that cannot be read back from a log.
    pub(crate) fn visible(&self) -> Self {
        Self { term: 0, committed: 0, ..self.clone() }
    }

    fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    /// The entries that `Step::Append` creates for these sizes.
    fn new_entries(&self, sizes: &[usize]) -> Vec<Entry> {
        let entry = |(index, size): (u64, &usize)| Entry {
            position: Position { term: self.term, node: 1, index },
            kind: EntryKind::Normal,
            payload: Bytes::from(vec![u8::try_from(index % 251).unwrap() | 1; *size]),
        };
        (self.next()..).zip(sizes).map(entry).collect()
    }

    /// Applies the step to the model and to `wal`. Returns the receiver for its acknowledgement, or
    /// `None` if the step has none. A failed log may just disconnect the receiver.
    pub(crate) fn step(&mut self, step: &Step, wal: &Wal) -> impl Future<Output = Option<Ended>> {
        let (sender, ack) = mpsc::channel();
        let wal = wal.clone();
        let done = move |result| sender.send(result).unwrap_or_default();
        let change = self.change(step);
        async move {
            match change {
                Change::Append(entries) => drop(wal.append(entries, done).await),
                Change::Ballot(ballot) => done(wal.save_ballot(ballot).await),
                Change::Truncate(after) => done(wal.truncate(after).await),
                Change::Purge(upto) => done(wal.purge(upto).await),
                Change::Commit(upto) => {
                    return wal.save_committed(upto).await.is_err().then_some(ack);
                }
                Change::Nothing => return None,
            }
            Some(ack)
        }
    }

    fn change(&mut self, step: &Step) -> Change {
        match step {
            Step::Append(sizes) => {
                let entries = self.new_entries(sizes);
                self.last = entries.last().map(|entry| entry.position);
                let indexed = entries.iter().map(|entry| (entry.position.index, entry.clone()));
                self.entries.extend(indexed);
                Change::Append(entries)
            }
            Step::Vote => {
                self.term += 1;
                let ballot =
                    Ballot { term: self.term, node: 1, committed: self.term.is_multiple_of(2) };
                self.ballot = Some(ballot);
                Change::Ballot(ballot)
            }
            Step::Truncate(count) => {
                let uncommitted = self.entries.range(self.committed..).count() as u64;
                let next = self.next() - uncommitted.min(*count);
                self.entries.split_off(&next);
                let last = self.entries.values().next_back().map(|entry| entry.position);
                self.last = last.or(self.purged);
                Change::Truncate(next.checked_sub(1))
            }
            Step::Purge(count) => {
                let index = self.purged.map_or(0, |purged| purged.index + 1) + count - 1;
                let new = Position { term: self.term, node: 1, index };
                let upto = self.entries.get(&index).map_or(new, |entry| entry.position);
                self.entries = self.entries.split_off(&(index + 1));
                self.purged = Some(upto);
                if self.last.is_none_or(|last| last.index < index) {
                    self.last = Some(upto);
                }
                Change::Purge(upto)
            }
            Step::Commit => {
                self.committed = self.next();
                self.last.map_or(Change::Nothing, Change::Commit)
            }
        }
    }
}

enum Change {
    Append(Vec<Entry>),
    Ballot(Ballot),
    Truncate(Option<u64>),
    Purge(Position),
    Commit(Position),
    Nothing,
}
