//! Secondary indexes of the history: keys that sort newest first, and a merge over index ranges.

use std::collections::BTreeSet;
use std::ops::Bound;

use quorate_model::plan::{Finished, HistoryEntry};
use quorate_model::workflow::DefinitionId;
use quorate_model::{
    ArchivedRun, DurationMs, Name, Run, RunEnd, RunId, RunOutline, RunSummary, UnixMs,
};
use uuid::Uuid;

use super::trees::unpack;
use super::{HistoryQuery, Record, Trees};
use crate::error::HistoryError;
use crate::platform::kv::{ALL, Pair, Range, Tree, scan};

/// Length of a sort key: the creation time and the run id, both bitwise inverted.
const PLACE_BYTES: usize = 24;

/// Every way a run can end.
const ENDS: [RunEnd; 4] = [RunEnd::Succeeded, RunEnd::Failed, RunEnd::Cancelled, RunEnd::TimedOut];

/// Flag in the end byte of an awaited child run. Such runs are listed separately and pruned with
/// their parent. Part of the on-disk format.
const OF_CHILD: u8 = 0x80;

/// Flags in the value of an index entry. Part of the on-disk format.
const UNSAVED: u8 = 1;
const RETRY: u8 = 2;
const FOR_EACH: u8 = 4;

/// A run's position in the indexes. Sorts newest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    place: [u8; PLACE_BYTES],
    end: u8,
}

impl Position {
    /// Returns `None` for an unfinished run, which is never archived.
    pub(super) fn of_run(id: RunId, run: &Run) -> Option<Self> {
        let of_child = if run.is_part_of_parent() { OF_CHILD } else { 0 };
        Some(Self { place: place(run.created.at, id), end: end_byte(run.end()?) | of_child })
    }

    pub(super) fn of(retired: &ArchivedRun) -> Option<Self> {
        Self::of_run(retired.id, &retired.run)
    }

    pub(super) fn by_end(self) -> Vec<u8> {
        [&[self.end][..], &self.place].concat()
    }

    pub(super) fn by_workflow(self, workflow: &str) -> Vec<u8> {
        [workflow.as_bytes(), &[0, self.end], &self.place].concat()
    }
}

/// An entry of an index.
pub(super) struct Listed {
    position: Position,
    value: Vec<u8>,
}

impl Listed {
    pub(super) fn run(&self) -> RunId {
        run_at(&self.position.place)
    }

    /// Whether this is the child run of a `for_each` task. Always false if 0.1.0 wrote the entry.
    pub(super) fn is_for_each(&self) -> bool {
        self.has_flag(FOR_EACH)
    }

    fn has_flag(&self, flag: u8) -> bool {
        decode_summary(&self.value).is_some_and(|(_, _, flags)| flags & flag != 0)
    }

    /// Reads the run itself only if an older version stored an empty index value.
    pub(super) fn summary(&self, trees: &Trees) -> Result<Option<RunSummary>, HistoryError> {
        let (run, created_at) = (self.run(), created_at(&self.position.place));
        let end = ENDS.into_iter().find(|&end| end_byte(end) == self.position.end & !OF_CHILD);
        if let Some((end, (logical_time, took, _))) = end.zip(decode_summary(&self.value)) {
            return Ok(Some(RunSummary { run, created_at, logical_time, end, took }));
        }
        let Some(value) = trees.runs.get(&run_key(run))? else { return Ok(None) };
        Ok(RunSummary::of(run, &unpack(&value)?))
    }

    /// Reads the run itself if it is a child run, because 0.1.0 did not flag those of `for_each`
    /// tasks. That release had no unsaved runs.
    pub(super) fn outline(&self, trees: &Trees) -> Result<Option<RunOutline>, HistoryError> {
        if self.position.end & OF_CHILD != 0 {
            return Ok(trees.run(self.run())?.and_then(|run| RunOutline::of(self.run(), &run)));
        }
        let is_unsaved = self.has_flag(UNSAVED);
        let outline = |summary| RunOutline { summary, is_unsaved, is_for_each: self.is_for_each() };
        Ok(self.summary(trees)?.map(outline))
    }

    pub(super) fn entry(&self, workflow: Name) -> HistoryEntry {
        let created_at = created_at(&self.position.place);
        let (logical_time, took, flags) =
            decode_summary(&self.value).unwrap_or((created_at, DurationMs(0), 0));
        HistoryEntry {
            run: self.run(),
            workflow,
            created_at,
            ended_at: created_at.after(took),
            logical_time,
            is_unsaved: flags & UNSAVED != 0,
            is_retry: flags & RETRY != 0,
        }
    }

    /// Both indexes end their keys with the end byte and the place.
    fn of(key: &[u8], value: Vec<u8>) -> Option<Self> {
        let (head, &place) = key.split_last_chunk::<PLACE_BYTES>()?;
        Some(Self { position: Position { place, end: *head.last()? }, value })
    }
}

/// The runs that match a query, newest first. Ignores its limit.
pub(super) fn newest(
    trees: &Trees,
    query: &HistoryQuery,
) -> Result<impl Iterator<Item = Result<Listed, HistoryError>> + use<>, HistoryError> {
    let mut sources = Vec::new();
    for prefix in prefixes(query, &workflow_names(trees, &query.workflows)?) {
        let tree = if query.workflows.is_empty() { &trees.by_end } else { &trees.by_workflow };
        let source = Source::open(&**tree, prefix, query.before)?;
        if source.head.is_some() {
            sources.push(source);
        }
    }
    Ok(std::iter::from_fn(move || {
        let next = sources.iter_mut().filter(|source| source.head.is_some());
        let next = next.min_by_key(|source| source.head.as_ref().map(|head| head.position))?;
        next.advance().transpose()
    }))
}

/// Whether a run matches the query.
pub(super) fn matches(query: &HistoryQuery, retired: &ArchivedRun) -> bool {
    let HistoryQuery { before, workflows, ends, children, limit: _ } = query;
    let run = &retired.run;
    let named = |pattern: &String| covers(pattern, run.workflow.as_str());
    (workflows.is_empty() || workflows.iter().any(named))
        && (*children || !run.is_part_of_parent())
        && (ends.is_empty() || run.end().is_some_and(|end| ends.contains(&end)))
        && before.is_none_or(|(at, id)| (run.created.at, retired.id) < (at, id))
}

/// The prefix of a pattern for the namespace whose stored names are bare.
const IN_DEFAULT: &str = "default::";

/// Like `WorkflowPattern::covers`, except that `*` matches in all namespaces.
pub(super) fn covers(pattern: &str, name: &str) -> bool {
    let stored = pattern.strip_prefix(IN_DEFAULT).unwrap_or(pattern);
    let Some(start) = stored.strip_suffix('*') else { return stored == name };
    pattern == "*" || name.strip_prefix(start).is_some_and(|rest| !rest.contains(':'))
}

pub(super) fn parse_name(bytes: &[u8]) -> Option<Name> {
    Name::parse_full(std::str::from_utf8(bytes).ok()?).ok()
}

/// The workflows that have runs.
pub(super) fn workflows(trees: &Trees) -> Result<Vec<Name>, HistoryError> {
    let names = workflow_names(trees, &["*".to_owned()])?;
    Ok(names.iter().filter_map(|name| parse_name(name)).collect())
}

/// Expands each pattern such as `sales-*` to the matching names in the index, with one seek per name.
fn workflow_names(trees: &Trees, wanted: &[String]) -> Result<BTreeSet<Vec<u8>>, HistoryError> {
    let mut names = BTreeSet::new();
    for pattern in wanted {
        let one = pattern.strip_prefix(IN_DEFAULT).unwrap_or(pattern);
        let Some(start) = one.strip_suffix('*').map(str::as_bytes) else {
            names.insert(one.as_bytes().to_vec());
            continue;
        };
        let mut from = start.to_vec();
        while let Some(pair) =
            trees.by_workflow.range((Bound::Included(from), Bound::Unbounded)).next()
        {
            let (key, _) = pair?;
            let name = key.split(|&byte| byte == 0).next().unwrap_or_default();
            if !name.starts_with(start) {
                break;
            }
            from = [name, &[1]].concat();
            if covers(pattern, &String::from_utf8_lossy(name)) {
                names.insert(name.to_vec());
            }
        }
    }
    Ok(names)
}

/// The key prefixes to merge. An index is sorted by time only within one run result.
fn prefixes(query: &HistoryQuery, workflows: &BTreeSet<Vec<u8>>) -> Vec<Vec<u8>> {
    let ends: BTreeSet<u8> = if query.ends.is_empty() { &ENDS[..] } else { &query.ends }
        .iter()
        .copied()
        .map(end_byte)
        .flat_map(|end| [Some(end), query.children.then_some(end | OF_CHILD)])
        .flatten()
        .collect();
    if query.workflows.is_empty() {
        return ends.iter().map(|&end| vec![end]).collect();
    }
    let prefix = |workflow: &[u8], end: u8| [workflow, &[0, end]].concat();
    workflows.iter().flat_map(|name| ends.iter().map(move |&end| prefix(name, end))).collect()
}

/// A cursor over one index range.
struct Source {
    rest: Box<dyn Iterator<Item = Pair> + Send>,
    head: Option<Listed>,
}

impl Source {
    fn open(
        tree: &dyn Tree,
        prefix: Vec<u8>,
        before: Option<(UnixMs, RunId)>,
    ) -> Result<Self, HistoryError> {
        let mut last = prefix.clone();
        last.extend_from_slice(&[u8::MAX; PLACE_BYTES]);
        let mut first = prefix;
        let rest = if let Some((at, id)) = before {
            first.extend_from_slice(&place(at, id));
            tree.range((Bound::Excluded(first), Bound::Included(last)))
        } else {
            tree.range((Bound::Included(first), Bound::Included(last)))
        };
        let mut source = Self { rest, head: None };
        source.advance()?;
        Ok(source)
    }

    /// Returns the current entry and reads the next.
    fn advance(&mut self) -> Result<Option<Listed>, HistoryError> {
        let taken = self.head.take();
        if let Some(item) = self.rest.next() {
            let (key, value) = item?;
            self.head = Listed::of(&key, value);
        }
        Ok(taken)
    }
}

/// The value stored in both indexes: the run's logical date, its duration, and a byte of flags if
/// any is set. Release 0.1.0 reads the run itself when it finds that byte.
pub(super) fn encode_summary(run: &Run) -> Vec<u8> {
    let took = run.ended_at().unwrap_or_default().since(run.created.at);
    let mut value = [run.logical_time.0.to_be_bytes(), took.0.to_be_bytes()].concat();
    let unsaved = if run.is_unsaved() { UNSAVED } else { 0 };
    let retry = if run.may_reuse_results() { RETRY } else { 0 };
    let for_each = if run.items().is_some() { FOR_EACH } else { 0 };
    value.extend(Some(unsaved | retry | for_each).filter(|&flags| flags != 0));
    value
}

/// Returns `None` for the empty value that older versions stored.
fn decode_summary(value: &[u8]) -> Option<(UnixMs, DurationMs, u8)> {
    let (logical_time, rest) = value.split_first_chunk()?;
    let (took, flags) = rest.split_first_chunk()?;
    let (logical_time, took) = (u64::from_be_bytes(*logical_time), u64::from_be_bytes(*took));
    Some((UnixMs(logical_time), DurationMs(took), flags.first().copied().unwrap_or(0)))
}

/// Summarizes a workflow's runs created at or after `since`, excluding awaited child runs.
pub(super) fn run_summaries(
    trees: &Trees,
    workflow: &str,
    since: UnixMs,
) -> Result<Vec<RunSummary>, HistoryError> {
    let mut summaries = Vec::new();
    for end in ENDS {
        for pair in scan(&*trees.by_workflow, &[workflow.as_bytes(), &[0, end_byte(end)]].concat())
        {
            let (key, value) = pair?;
            let Some(listed) = Listed::of(&key, value) else { continue };
            if created_at(&listed.position.place) < since {
                break;
            }
            summaries.extend(listed.summary(trees)?);
        }
    }
    Ok(summaries)
}

/// Lists all runs except awaited child runs. Uses only index keys.
pub(super) fn finished(trees: &Trees) -> impl Iterator<Item = Result<Finished, HistoryError>> {
    trees.by_workflow.range(ALL).filter_map(|pair| match pair {
        Ok((key, _)) => finished_at(&key).map(Ok),
        Err(error) => Some(Err(error)),
    })
}

/// Like [`finished`], with the facts in the index values.
pub(super) fn entries(trees: &Trees) -> Result<Vec<HistoryEntry>, HistoryError> {
    let mut entries = Vec::new();
    for pair in trees.by_workflow.range(ALL) {
        let (key, value) = pair?;
        let found = finished_at(&key).zip(Listed::of(&key, value));
        entries.extend(found.map(|(finished, listed)| listed.entry(finished.workflow)));
    }
    Ok(entries)
}

fn finished_at(key: &[u8]) -> Option<Finished> {
    let (head, place) = key.split_last_chunk::<PLACE_BYTES>()?;
    // The name is followed by a zero byte and the end byte.
    let (&end, head) = head.split_last()?;
    if end & OF_CHILD != 0 {
        return None;
    }
    let name = head.get(..head.len().checked_sub(1)?)?;
    let workflow = parse_name(name)?;
    Some(Finished { run: run_at(place), workflow, created_at: created_at(place) })
}

fn place(at: UnixMs, id: RunId) -> [u8; PLACE_BYTES] {
    let mut place = [0; PLACE_BYTES];
    place[..8].copy_from_slice(&(!at.0).to_be_bytes());
    place[8..].copy_from_slice(&(!id.0.as_u128()).to_be_bytes());
    place
}

fn created_at(place: &[u8; PLACE_BYTES]) -> UnixMs {
    let mut at = [0; 8];
    at.copy_from_slice(&place[..8]);
    UnixMs(!u64::from_be_bytes(at))
}

fn run_at(place: &[u8; PLACE_BYTES]) -> RunId {
    let mut id = [0; 16];
    id.copy_from_slice(&place[8..]);
    RunId(Uuid::from_u128(!u128::from_be_bytes(id)))
}

/// Part of the on-disk format: never change these values.
fn end_byte(end: RunEnd) -> u8 {
    match end {
        RunEnd::Succeeded => 0,
        RunEnd::Failed => 1,
        RunEnd::Cancelled => 2,
        RunEnd::TimedOut => 3,
    }
}

/// The run of a key in `by_end` or `by_workflow`.
pub(super) fn listed_run(key: &[u8]) -> Option<RunId> {
    key.last_chunk().map(run_at)
}

pub(super) fn run_key(id: RunId) -> [u8; 16] {
    *id.0.as_bytes()
}

pub(super) fn parse_run_key(key: &[u8]) -> Option<RunId> {
    Some(RunId(Uuid::from_bytes(key.try_into().ok()?)))
}

pub(super) fn use_key(definition: DefinitionId, run: RunId) -> Vec<u8> {
    [definition.0.to_be_bytes(), run_key(run)].concat()
}

pub(super) fn parse_use_key(key: &[u8]) -> Option<(DefinitionId, RunId)> {
    let (definition, run) = key.split_first_chunk::<16>()?;
    Some((DefinitionId(u128::from_be_bytes(*definition)), parse_run_key(run)?))
}

/// The range of all keys after `key`.
pub(super) fn after(key: impl AsRef<[u8]>) -> Range {
    (Bound::Excluded(key.as_ref().to_vec()), Bound::Unbounded)
}

pub(super) fn run_record(key: &[u8], value: &[u8]) -> Option<Record> {
    Some(Record::Run { id: parse_run_key(key)?, value: value.to_vec() })
}

pub(super) fn definition_record(key: &[u8], value: &[u8]) -> Option<Record> {
    let id = DefinitionId(u128::from_be_bytes(key.try_into().ok()?));
    Some(Record::Definition { id, value: value.to_vec() })
}
