//! Asks every node which parts it has, and orders the copies that are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, future, stream};
use quorate_api::backend::ReadError;
use quorate_model::RunId;
use quorate_runtime::output::copies::{Condition, CopyRequest, Holding, rank};
use quorate_runtime::output::replicas::{FileRequest, Peer};
use quorate_runtime::output::retention::{Advisor as _, Part, Verdict};

use super::{Copies, Stored};
use crate::retention::Retainer;

/// How many nodes must have each part, if the cluster has that many.
const COPIES: usize = 2;

/// The most parts in one request.
const PARTS_MAX: usize = 512;

/// The most repairs at a time, in the whole cluster.
const REPAIRS_MAX: usize = 4;

/// Timeout of an inspection. A repair also gets a second for each mebibyte.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The size that is assumed for a part without a checksum.
const UNKNOWN_BYTES: u64 = 1 << 30;

/// The parts of one run that have too few copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) under_replicated: u64,
    pub(super) lost: u64,
}

/// The result of a survey.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Only the runs that have a problem.
    pub(super) runs: BTreeMap<RunId, Tally>,
    /// Why the last repair failed.
    pub(super) problem: Option<String>,
}

/// See the [module](self).
pub(super) struct Survey<'a> {
    pub(super) copies: &'a Copies,
    pub(super) retainer: &'a Retainer,
    /// The members that respond.
    pub(super) nodes: Vec<Peer>,
    pub(super) members: usize,
    /// A member that stopped responding recently. It probably returns with its files.
    pub(super) awaited: Option<u64>,
    /// Whether to repair, or only to count.
    pub(super) repairs: bool,
}

/// A part, and its state on each responding node.
type Row = (Stored, Vec<Holding>);

enum Shortfall {
    UnderReplicated(Option<String>),
    Lost,
}

impl Survey<'_> {
    /// Fails if a node stops responding, or the history cannot be read.
    pub(super) async fn check(&self, parts: &[Stored]) -> Result<Findings, String> {
        let mut findings = Findings::default();
        for batch in parts.chunks(PARTS_MAX) {
            let mut rows = self.inspect(batch).await?;
            self.share_tombstones(&rows).await;
            rows.retain(|row| self.needs_repair(row));
            self.drop_expired(&mut rows).await?;
            let repairs: Vec<_> = rows.iter().map(|row| self.settle(row)).collect();
            let results: Vec<_> = stream::iter(repairs).buffered(REPAIRS_MAX).collect().await;
            for ((stored, _), shortfall) in rows.iter().zip(results) {
                let Some(shortfall) = shortfall else { continue };
                let tally = findings.runs.entry(stored.id.task.run).or_default();
                if let Shortfall::UnderReplicated(problem) = shortfall {
                    tally.under_replicated += 1;
                    findings.problem = problem.or(findings.problem);
                } else {
                    tally.lost += 1;
                }
            }
        }
        Ok(findings)
    }

    async fn inspect(&self, parts: &[Stored]) -> Result<Vec<Row>, String> {
        let request = FileRequest::Copies(CopyRequest::Inspect(parts.to_vec()));
        let asked = self.nodes.iter().map(|it| self.copies.ask(&it.address, &request, ANSWER_MAX));
        let answers = future::join_all(asked).await;
        let mut rows: Vec<Row> = parts.iter().map(|&stored| (stored, Vec::new())).collect();
        for (Peer { node, .. }, answer) in self.nodes.iter().zip(answers) {
            let (id, holdings): (u64, Vec<Holding>) =
                answer.map_err(|error| format!("node {node} does not respond: {error}"))?;
            if id != *node || holdings.len() != rows.len() {
                return Err(format!("node {node} has stopped"));
            }
            rows.iter_mut().zip(holdings).for_each(|((_, row), holding)| row.push(holding));
        }
        Ok(rows)
    }

    /// Evicted files must not count as lost once the nodes that evicted them are replaced.
    async fn share_tombstones(&self, rows: &[Row]) {
        for (at, peer) in self.nodes.iter().enumerate() {
            let mut runs = Vec::new();
            for (stored, row) in rows {
                let is_new = !row[at].has_tombstone && row.iter().any(|it| it.has_tombstone);
                runs.extend(is_new.then_some(stored.id.task.run));
            }
            runs.dedup();
            if !runs.is_empty() {
                let request = FileRequest::Copies(CopyRequest::AddTombstones(runs));
                // The next count repeats this.
                let _ = self.copies.ask::<bool>(&peer.address, &request, ANSWER_MAX).await;
            }
        }
    }

    fn target(&self) -> usize {
        COPIES.min(self.members)
    }

    fn needs_repair(&self, (stored, row): &Row) -> bool {
        let exists = stored.checksum.is_some() || count(row, Condition::Absent) < row.len();
        exists
            && !row.iter().any(|holding| holding.is_expired || holding.has_tombstone)
            && (count(row, Condition::Intact) < self.target() || count(row, Condition::Damaged) > 0)
    }

    async fn drop_expired(&self, rows: &mut Vec<Row>) -> Result<(), String> {
        let runs: BTreeSet<RunId> = rows.iter().map(|(stored, _)| stored.id.task.run).collect();
        if runs.is_empty() {
            return Ok(());
        }
        let verdicts = self.retainer.verdicts(runs.iter().copied().collect()).await?;
        let verdicts: BTreeMap<RunId, Verdict> = runs.into_iter().zip(verdicts.runs).collect();
        rows.retain(|(Stored { id, .. }, _)| match (verdicts.get(&id.task.run), id.part) {
            (Some(Verdict::Finished(it)), Part::Logs) => it.age <= Some(it.log_age),
            (Some(Verdict::Finished(it)), Part::Artifacts) => it.age <= Some(it.artifact_age),
            (verdict, _) => verdict != Some(&Verdict::Deleted),
        });
        Ok(())
    }

    /// Repairs a part if that is allowed, and returns the problem that remains.
    async fn settle(&self, (stored, row): &Row) -> Option<Shortfall> {
        if let Some(store) = self.copies.external.get()
            && store.has(stored).await == Ok(true)
        {
            return None;
        }
        if !self.repairs || count(row, Condition::Arriving) > 0 {
            return Some(Shortfall::UnderReplicated(None));
        }
        let mut intact = count(row, Condition::Intact);
        let mut candidates: Vec<(&Peer, bool)> = (self.nodes.iter().zip(row))
            .filter(|(_, holding)| holding.condition != Condition::Intact)
            .map(|(peer, holding)| (peer, holding.condition == Condition::Damaged))
            .collect();
        candidates.sort_by_key(|(it, is_damaged)| (!is_damaged, rank(stored.id.task.run, it.node)));
        let mut problem = match self.awaited {
            Some(node) => format!("node {node} does not respond"),
            None => "too few nodes respond".to_owned(),
        };
        let bytes = stored.checksum.map_or(UNKNOWN_BYTES, |checksum| checksum.bytes);
        let timeout = ANSWER_MAX + Duration::from_secs(bytes >> 20);
        let request = FileRequest::Copies(CopyRequest::Repair(*stored));
        for (peer, is_damaged) in candidates {
            if !is_damaged && intact + usize::from(self.awaited.is_some()) >= self.target() {
                break;
            }
            let answer = self.copies.ask(&peer.address, &request, timeout).await;
            match answer.unwrap_or_else(|error| Err(ReadError::Unavailable(error.to_string()))) {
                Ok(()) => intact += 1,
                Err(ReadError::NotFound(_)) => return Some(Shortfall::Lost),
                Err(ReadError::Unavailable(why)) => problem = format!("node {}: {why}", peer.node),
            }
        }
        (intact < self.target()).then_some(Shortfall::UnderReplicated(Some(problem)))
    }
}

fn count(row: &[Holding], condition: Condition) -> usize {
    row.iter().filter(|holding| holding.condition == condition).count()
}
