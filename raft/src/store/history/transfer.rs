//! What of the history goes to other nodes, and comes from them: all at once with a snapshot, or
//! page by page where it was lost.

use std::collections::BTreeSet;
use std::io;

use quorate_model::workflow::DefinitionId;
use quorate_model::{LogIndex, Run, RunId};
use serde::{Deserialize, Serialize};

use super::index::{self, run_key};
use super::store::ALL;
use super::{DURABLE, History, MISSING, deeds, trees};
use crate::codec;
use crate::error::HistoryError;

/// The largest record that is sent by itself: what a frame holds, and a page before it.
const RECORD_BYTES_MAX: usize = codec::FRAME_BYTES_MAX - 2 * 1024 * 1024;

/// A run, a definition or a deed on its way to another node, as sled holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Record {
    Run { id: RunId, value: Vec<u8> },
    Definition { id: DefinitionId, value: Vec<u8> },
    Deed { number: u64, value: Vec<u8> },
}

/// Where a record stands in the order of [`History::page`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RecordId {
    Run(RunId),
    Definition(DefinitionId),
    Deed(u64),
}

impl Record {
    pub(crate) fn id(&self) -> RecordId {
        match self {
            Self::Run { id, .. } => RecordId::Run(*id),
            Self::Definition { id, .. } => RecordId::Definition(*id),
            Self::Deed { number, .. } => RecordId::Deed(*number),
        }
    }

    /// Without its value if that is too large for a frame. Such a run is had by snapshot only.
    pub(crate) fn fit_for_a_frame(self) -> Self {
        match self {
            Self::Run { id, value } if value.len() > RECORD_BYTES_MAX => {
                tracing::warn!(run = %id, bytes = value.len(), "run is too large to send for history repair");
                Self::Run { id, value: Vec::new() }
            }
            Self::Run { .. } | Self::Definition { .. } | Self::Deed { .. } => self,
        }
    }

    /// The run in it, if it is one.
    pub(crate) fn run(&self) -> Result<Option<(RunId, Run)>, HistoryError> {
        match self {
            Self::Run { id, value } => trees::unpack(value).map(|run| Some((*id, run))),
            Self::Definition { .. } | Self::Deed { .. } => Ok(None),
        }
    }

    fn value(&self) -> &[u8] {
        match self {
            Self::Run { value, .. } | Self::Definition { value, .. } | Self::Deed { value, .. } => {
                value
            }
        }
    }
}

/// Some of the history, in its own order.
#[derive(Debug)]
pub(crate) struct Page {
    /// None at the end.
    pub(crate) records: Vec<Record>,
    /// Runs were missing while it was read: there may be more than these.
    pub(crate) has_gaps: bool,
}

impl History {
    /// What comes after `after`, for another node: about `bytes_max` bytes, nothing at the end.
    /// Runs first, so that the definition of each comes after it, whatever is added meanwhile.
    pub(crate) fn page(
        &self,
        after: Option<RecordId>,
        bytes_max: usize,
    ) -> Result<Page, HistoryError> {
        let (trees, had_gaps) = (self.trees()?, self.is_missing_runs()?);
        let (runs, definitions, deeds) = match after {
            None => (Some(ALL), Some(ALL), ALL),
            Some(RecordId::Run(id)) => (Some(index::after(run_key(id))), Some(ALL), ALL),
            Some(RecordId::Definition(id)) => (None, Some(index::after(id.0.to_be_bytes())), ALL),
            Some(RecordId::Deed(number)) => (None, None, index::after(deeds::key(number))),
        };
        let runs = runs.into_iter().flat_map(|range| trees.runs.range(range));
        let runs = runs.map(|item| item.map(|(key, value)| index::run_record(&key, &value)));
        let definitions = definitions.into_iter().flat_map(|range| trees.definitions.range(range));
        let definitions =
            definitions.map(|item| item.map(|(key, value)| index::definition_record(&key, &value)));
        let deeds = trees.deeds.range(deeds);
        let deeds = deeds.map(|item| item.map(|(key, value)| deeds::record(&key, value)));
        let mut bytes = 0;
        let mut page = Vec::new();
        for record in runs.chain(definitions).chain(deeds) {
            let Some(record) = record? else { continue };
            bytes += record.value().len();
            page.push(record);
            if bytes >= bytes_max {
                break;
            }
        }
        // Asked twice: a snapshot may have begun to take its place meanwhile, or have ended.
        Ok(Page { records: page, has_gaps: had_gaps || self.is_missing_runs()? })
    }

    /// Replaces everything by what another node exported when it had applied at least
    /// `index`. Of its runs, those that are `live` at `index` are left to the log.
    pub(crate) fn replace(
        &self,
        records: impl FnMut() -> io::Result<Option<Record>>,
        live: &BTreeSet<RunId>,
        index: LogIndex,
    ) -> Result<(), HistoryError> {
        let (trees, mut refill) = (self.trees()?, self.pruned());
        *refill = None;
        // Until it is through, neither another node nor the next start may take it for whole.
        trees.meta.insert(MISSING, Vec::new())?;
        trees.meta.remove(DURABLE)?;
        trees.sync()?;
        self.staged().clear();
        trees.clear()?;
        self.take_in(records, live)?;
        trees.meta.remove(MISSING)?;
        self.checkpoint(index)
    }

    /// As [`replace`](Self::replace), from a node that has lost runs: what is here stays, as it may
    /// be the last copy, and the rest is missing here, too.
    pub(crate) fn merge(
        &self,
        records: impl FnMut() -> io::Result<Option<Record>>,
        live: &BTreeSet<RunId>,
        index: LogIndex,
    ) -> Result<(), HistoryError> {
        let mut refill = self.pruned();
        // One that is under way has asked for less than is missing now.
        *refill = None;
        self.trees()?.meta.insert(MISSING, Vec::new())?;
        self.take_in(records, live)?;
        self.checkpoint(index)
    }

    fn take_in(
        &self,
        mut records: impl FnMut() -> io::Result<Option<Record>>,
        live: &BTreeSet<RunId>,
    ) -> Result<(), HistoryError> {
        let trees = self.trees()?;
        while let Some(record) = records().map_err(|error| HistoryError(error.to_string()))? {
            trees.take_in(record, live)?;
        }
        trees.drop_undefined_runs()
    }

    /// Begins to take in what another node has, if anything is missing. That node must have applied
    /// as much as this. Waits for a snapshot that is being installed, as the two that follow do.
    pub(crate) fn begin_refill(&self) -> Result<bool, HistoryError> {
        let mut refill = self.pruned();
        *refill = self.is_missing_runs()?.then(BTreeSet::new);
        Ok(refill.is_some())
    }

    /// Adds what another node has, except what is `live` here or was pruned meanwhile. `false` where
    /// a snapshot has come in between: that is the end of this refill.
    pub(crate) fn refill(
        &self,
        records: Vec<Record>,
        live: &BTreeSet<RunId>,
    ) -> Result<bool, HistoryError> {
        let (trees, refill) = (self.trees()?, self.pruned());
        let Some(pruned) = &*refill else { return Ok(false) };
        for record in records {
            let is_pruned = matches!(&record, Record::Run { id, .. } if pruned.contains(id));
            if !is_pruned {
                trees.take_in(record, live)?;
            }
        }
        Ok(true)
    }

    /// Ends a refill: nothing is missing any more. `false` where a snapshot has come in between.
    pub(crate) fn end_refill(&self) -> Result<bool, HistoryError> {
        let (trees, mut refill) = (self.trees()?, self.pruned());
        if refill.take().is_none() {
            return Ok(false);
        }
        trees.drop_undefined_runs()?;
        trees.meta.remove(MISSING)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use quorate_model::command::{AdvanceClock, StartRun, WorkflowSource};
    use quorate_model::workflow::{Action, Definition, TaskDefinition};
    use quorate_model::{Command, Entry, Retired, State, UnixMs};
    use tempfile::TempDir;

    use super::*;

    const RUN: RunId = RunId(uuid::Uuid::from_u128(1));
    const INDEX: LogIndex = LogIndex(2);
    const NONE: &BTreeSet<RunId> = &BTreeSet::new();

    /// Far longer than a thread takes that nothing holds back.
    const HEAD_START: Duration = Duration::from_millis(200);

    fn retired() -> Vec<Retired> {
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

    /// A history that was lost, and that another node has begun to refill.
    fn refilling() -> (History, TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let history = History::open_or_set_aside(&dir.path().join("history"), INDEX).unwrap();
        assert!(history.begin_refill().unwrap());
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

    /// Replaces the history, and does something between the run and its definition.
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
    fn the_end_of_a_refill_takes_nothing_from_a_snapshot_that_is_coming_in() {
        let (history, _dir) = refilling();
        thread::scope(|scope| {
            replace(&history, || {
                scope.spawn(|| history.end_refill().unwrap());
                thread::sleep(HEAD_START);
            });
        });
        assert!(history.get(RUN).unwrap().is_some());
    }

    #[test]
    fn half_of_a_snapshot_is_not_handed_on_for_all_there_is() {
        let (history, _dir) = refilling();
        history.end_refill().unwrap();
        replace(&history, || assert!(history.page(None, usize::MAX).unwrap().has_gaps));
        assert!(!history.page(None, usize::MAX).unwrap().has_gaps);
    }

    #[test]
    fn a_refill_that_a_snapshot_has_overtaken_brings_back_nothing_that_was_pruned() {
        let (history, _dir) = refilling();
        replace(&history, || ());
        history.prune(&[RUN]).unwrap();
        assert!(!history.refill(records(), NONE).unwrap());
        assert_eq!(history.get(RUN).unwrap(), None);
        assert!(!history.begin_refill().unwrap(), "nothing is missing");
    }

    #[test]
    fn apply_waits_with_a_run_while_a_refill_tidies_up() {
        let (history, _dir) = refilling();
        history.stage(&retired());
        thread::scope(|scope| {
            let _tidying = history.pruned();
            scope.spawn(|| history.store_staged().unwrap());
            thread::sleep(HEAD_START);
            assert_eq!(history.page(None, usize::MAX).unwrap().records, []);
        });
        assert_eq!(history.page(None, usize::MAX).unwrap().records, records());
    }
}
