//! History transfer between nodes: complete with a snapshot, or page by page to repair a lost
//! history.

use std::collections::BTreeSet;
use std::io;

use quorate_model::workflow::DefinitionId;
use quorate_model::{AuditRecord, LogIndex, Run, RunId, RunRecord};
use serde::{Deserialize, Serialize};

use super::index::{self, run_key};
use super::{DURABLE, History, audit_log, dates, trees};
use crate::codec;
use crate::error::HistoryError;
use crate::platform::damage::TreeSet;
use crate::platform::kv::ALL;

/// The largest record sent in a repair page. It must fit in one frame with the rest of the page.
const RECORD_BYTES_MAX: usize = codec::FRAME_BYTES_MAX - 2 * 1024 * 1024;

/// A run, definition or audit record in transfer, with its value as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Record {
    Run { id: RunId, value: Vec<u8> },
    Definition { id: DefinitionId, value: Vec<u8> },
    Deed { number: u64, value: Vec<u8> },
    // Exists only from cluster version 3, so no older release receives it.
    Expired { key: Vec<u8>, value: Vec<u8> },
}

/// A cursor for [`History::page`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RecordId {
    Run(RunId),
    Definition(DefinitionId),
    Deed(u64),
    Expired(Vec<u8>),
}

impl Record {
    pub(crate) fn audit(record: &AuditRecord) -> Self {
        Self::Deed { number: record.number, value: trees::pack(record) }
    }

    pub(crate) fn id(&self) -> RecordId {
        match self {
            Self::Run { id, .. } => RecordId::Run(*id),
            Self::Definition { id, .. } => RecordId::Definition(*id),
            Self::Deed { number, .. } => RecordId::Deed(*number),
            Self::Expired { key, .. } => RecordId::Expired(key.clone()),
        }
    }

    /// Drops the value if it is too large for a frame. Only a snapshot can transfer such a run.
    pub(crate) fn fit_to_frame(self) -> Self {
        match self {
            Self::Run { id, value } if value.len() > RECORD_BYTES_MAX => {
                tracing::warn!(
                    run = %id,
                    bytes = value.len(),
                    "run is too large to send for history repair"
                );
                Self::Run { id, value: Vec::new() }
            }
            Self::Run { .. }
            | Self::Definition { .. }
            | Self::Deed { .. }
            | Self::Expired { .. } => self,
        }
    }

    /// Decodes the record if it is a run.
    pub(crate) fn run(&self) -> Result<Option<(RunId, Run)>, HistoryError> {
        match self {
            Self::Run { id, value } => trees::unpack(value).map(|run| Some((*id, run))),
            Self::Definition { .. } | Self::Deed { .. } | Self::Expired { .. } => Ok(None),
        }
    }

    /// Decodes the record if it stands for a pruned run.
    pub(crate) fn expired(&self) -> Result<Option<RunRecord>, HistoryError> {
        let Self::Expired { value, .. } = self else { return Ok(None) };
        dates::Decoder::default().decode(value).map(Some)
    }

    pub(super) fn value(&self) -> &[u8] {
        match self {
            Self::Run { value, .. }
            | Self::Definition { value, .. }
            | Self::Deed { value, .. }
            | Self::Expired { value, .. } => value,
        }
    }
}

/// A page of history records, in transfer order.
#[derive(Debug)]
pub(crate) struct Page {
    /// Empty after the last page.
    pub(crate) records: Vec<Record>,
    /// The source was itself missing runs, so the transfer may be incomplete.
    pub(crate) has_gaps: bool,
}

impl History {
    /// Exports about `bytes_max` bytes of records after the cursor. The page is empty at the end.
    ///
    /// Runs come first, so that each run's definition follows it even if runs are added
    /// concurrently. Expired records come last, so that they include a run that is pruned meanwhile.
    pub(crate) fn page(
        &self,
        after: Option<RecordId>,
        bytes_max: usize,
    ) -> Result<Page, HistoryError> {
        let (trees, before) = (self.trees()?, self.damage.findings());
        let (first, rest) = match after {
            None => (0, ALL),
            Some(RecordId::Run(id)) => (0, index::after(run_key(id))),
            Some(RecordId::Definition(id)) => (1, index::after(id.0.to_be_bytes())),
            Some(RecordId::Deed(number)) => (2, index::after(audit_log::key(number))),
            Some(RecordId::Expired(key)) => (3, index::after(key)),
        };
        let [runs, definitions, deeds, expired] = [0, 1, 2, 3]
            .map(|tree| (tree >= first).then(|| if tree == first { rest.clone() } else { ALL }));
        let runs = runs.into_iter().flat_map(|range| trees.runs.range(range));
        let runs = runs.map(|item| item.map(|(key, value)| index::run_record(&key, &value)));
        let definitions = definitions.into_iter().flat_map(|range| trees.definitions.range(range));
        let definitions =
            definitions.map(|item| item.map(|(key, value)| index::definition_record(&key, &value)));
        let deeds = deeds.into_iter().flat_map(|range| trees.deeds.range(range));
        let deeds = deeds.map(|item| item.map(|(key, value)| audit_log::record(&key, value)));
        let expired = expired.into_iter().flat_map(|range| trees.expired.range(range));
        let expired =
            expired.map(|item| item.map(|(key, value)| Some(Record::Expired { key, value })));
        let mut bytes = 0;
        let mut page = Vec::new();
        for record in runs.chain(definitions).chain(deeds).chain(expired) {
            let Some(record) = record? else { continue };
            bytes += record.value().len();
            page.push(record);
            if bytes >= bytes_max {
                break;
            }
        }
        // The read may have skipped a block, or a snapshot may have been installed meanwhile.
        let has_gaps = !before.trees.is_empty() || self.damage.findings() != before;
        Ok(Page { records: page, has_gaps })
    }

    /// Replaces the history with the export of a node that had applied at least `index`. Skips runs
    /// that are `live` at `index`, because the log will archive them.
    pub(crate) fn replace(
        &self,
        records: impl FnMut() -> io::Result<Option<Record>>,
        live: &BTreeSet<RunId>,
        index: LogIndex,
    ) -> Result<(), HistoryError> {
        let (trees, mut refill) = (self.trees()?, self.pruned());
        *refill = None;
        // Until this finishes, neither a peer nor a restart may treat the history as complete.
        self.damage.report(TreeSet::ALL);
        trees.save_damage()?;
        trees.meta.remove(DURABLE)?;
        trees.sync()?;
        self.staged().clear();
        trees.clear()?;
        let replaced = self.damage.findings();
        self.import(records, live)?;
        trees.drop_undefined_runs()?;
        trees.clear_damage(replaced)?;
        drop(refill);
        self.checkpoint(index)
    }

    /// Like [`replace`](Self::replace), for an export from a node that has lost runs. Keeps the
    /// local records, which may be the last copy, and marks this history as incomplete too.
    pub(crate) fn merge(
        &self,
        records: impl FnMut() -> io::Result<Option<Record>>,
        live: &BTreeSet<RunId>,
        index: LogIndex,
    ) -> Result<(), HistoryError> {
        let mut refill = self.pruned();
        // Abort any repair in progress: it covers less than is missing now.
        *refill = None;
        self.damage.report(TreeSet::ALL);
        self.trees()?.save_damage()?;
        self.import(records, live)?;
        drop(refill);
        self.checkpoint(index)
    }

    fn import(
        &self,
        mut records: impl FnMut() -> io::Result<Option<Record>>,
        live: &BTreeSet<RunId>,
    ) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        while let Some(record) = records().map_err(|error| HistoryError(error.to_string()))? {
            trees.import(record, live)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use quorate_model::command::{AdvanceClock, StartRun, WorkflowSource};
    use quorate_model::workflow::{Action, Definition, TaskDefinition};
    use quorate_model::{ArchivedRun, Command, Entry, State, UnixMs};
    use tempfile::TempDir;

    use super::super::Ending;
    use super::*;

    const RUN: RunId = RunId(uuid::Uuid::from_u128(1));
    const INDEX: LogIndex = LogIndex(2);
    const NONE: &BTreeSet<RunId> = &BTreeSet::new();

    /// Much longer than an unblocked thread needs.
    const HEAD_START: Duration = Duration::from_millis(200);

    fn retired() -> Vec<ArchivedRun> {
        let task = TaskDefinition::new("a".parse().unwrap(), Action::Noop);
        let definition = Definition { tasks: vec![task], ..Definition::default() };
        let source = WorkflowSource::Inline { name: "w".parse().unwrap(), definition };
        let entry = |at, command: Command| Entry {
            proposed_at: UnixMs(at),
            requests: vec![command.into()],
        };
        let mut state = State::default();
        state.apply(LogIndex(1), entry(1, Command::StartRun(Box::new(StartRun::new(RUN, source)))));
        state.apply(INDEX, entry(60_000, Command::AdvanceClock(AdvanceClock {}))).retired
    }

    /// A lost history whose repair has begun.
    fn refilling() -> (History, TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let history = History::open_or_set_aside(&dir.path().join("history"), INDEX).unwrap();
        assert!(history.begin_repair());
        (history, dir)
    }

    /// One run, and then its definition.
    fn records() -> Vec<Record> {
        let (history, _dir) = refilling();
        history.stage(&retired());
        history.store_staged().unwrap();
        let records = history.page(None, usize::MAX).unwrap().records;
        assert!(matches!(records[..], [Record::Run { .. }, Record::Definition { .. }]));
        records
    }

    /// Replaces the history, calling `meanwhile` between the run and its definition.
    fn replace(history: &History, mut meanwhile: impl FnMut()) {
        let mut records = records().into_iter();
        let next = || {
            if records.len() == 1 {
                meanwhile();
            }
            Ok(records.next())
        };
        history.replace(next, NONE, INDEX).unwrap();
    }

    #[test]
    fn ending_repair_does_not_drop_runs_of_incoming_snapshot() {
        let (history, _dir) = refilling();
        thread::scope(|scope| {
            replace(&history, || {
                scope.spawn(|| history.end_repair(Ending::Copied).unwrap_err());
                thread::sleep(HEAD_START);
            });
        });
        assert!(history.get(RUN).unwrap().is_some());
    }

    #[test]
    fn partly_installed_snapshot_is_exported_as_incomplete() {
        let (history, _dir) = refilling();
        history.end_repair(Ending::Copied).unwrap();
        replace(&history, || assert!(history.page(None, usize::MAX).unwrap().has_gaps));
        assert!(!history.page(None, usize::MAX).unwrap().has_gaps);
    }

    #[test]
    fn repair_aborted_by_snapshot_does_not_restore_pruned_runs() {
        let (history, _dir) = refilling();
        replace(&history, || ());
        history.prune(&[RUN]).unwrap();
        assert!(history.repair(records(), NONE, true).is_err());
        assert_eq!(history.get(RUN).unwrap(), None);
        assert!(!history.begin_repair(), "nothing is missing");
    }

    #[test]
    fn storing_a_run_waits_for_repair_cleanup() {
        let (history, _dir) = refilling();
        history.stage(&retired());
        thread::scope(|scope| {
            let _guard = history.pruned();
            scope.spawn(|| history.store_staged().unwrap());
            thread::sleep(HEAD_START);
            assert_eq!(history.page(None, usize::MAX).unwrap().records, []);
        });
        assert_eq!(history.page(None, usize::MAX).unwrap().records, records());
    }
}
