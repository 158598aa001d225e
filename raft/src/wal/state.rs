//! Log metadata: the vote, the log's bounds and the incarnation.

use super::record::{Ballot, Position, Record};

/// The result of applying all records so far, without the entries themselves. Each segment starts
/// with a copy, so that earlier segments can be deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LogState {
    pub(super) ballot: Option<Ballot>,
    /// Entries up to this position may have been deleted.
    pub(super) purged: Option<Position>,
    pub(super) committed: Option<Position>,
    /// The last entry, even if it has been purged.
    pub(super) last: Option<Position>,
    pub(super) incarnation: u64,
}

impl LogState {
    /// The records that reproduce this state.
    pub(super) fn records(&self) -> Vec<Record> {
        let mut records = vec![Record::Incarnation(self.incarnation)];
        records.extend(self.ballot.map(Record::Ballot));
        records.extend(self.purged.map(Record::Purge));
        records.extend(self.last.map(Record::Last));
        records.extend(self.committed.map(Record::Committed));
        records
    }

    /// Applies a record.
    pub(super) fn note(&mut self, record: &Record) {
        match record {
            Record::Ballot(ballot) => self.ballot = Some(*ballot),
            Record::Entry(entry) => self.last = Some(entry.position),
            Record::Truncate(last) => self.last = *last,
            Record::Purge(upto) => {
                self.purged = Some(*upto);
                if self.last.is_none_or(|last| last.index < upto.index) {
                    self.last = Some(*upto);
                }
            }
            Record::Committed(upto) => self.committed = Some(*upto),
            Record::Incarnation(number) => self.incarnation = *number,
            Record::Last(position) => self.last = Some(*position),
        }
    }

    /// The last local entry known to be committed. No leader may truncate it, so a log that later
    /// ends before it has lost data.
    pub(super) fn floor(&self) -> Option<u64> {
        let last = self.last.map(|last| last.index);
        let committed = self.committed.map(|committed| committed.index).min(last);
        self.purged.map(|purged| purged.index).max(committed)
    }
}
