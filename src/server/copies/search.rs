//! Finds a place that delivers the right bytes, or explains why there is none.
//!
//! Places are tried in order. A slow place keeps its chance while the next one starts, so a dead
//! node or worker delays a reader only briefly.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_api::backend::{Read, ReadError, ReadFrom};
use quorate_model::{DurationMs, RunId, State, TaskId, WorkerId, WorkerStatus};
use quorate_runtime::output::copies::{CopyRequest, FileRange, Form, Miss};
use quorate_runtime::output::manifest::{Manifest, PartId};
use quorate_runtime::output::replicas::{FileRequest, PROJECT_ANSWER_MAX, Peer};
use quorate_runtime::output::retention::Part;
use quorate_runtime::protocol::project::FilePart;

use super::{Copies, RANGE_BYTES_MAX, Stored, lock};

/// How long a place is tried alone.
const HEAD_START: Duration = Duration::from_millis(250);

/// Timeout of a read from a node, and of a linearizable read.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The most remembered places.
const HINTS_MAX: usize = 1_024;

/// The place that last delivered a file which a worker wrote for a run.
pub(super) type Hints = BTreeMap<(RunId, WorkerId), Place>;

/// A place that may have a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Node(Peer, Form),
    /// After the nodes, because its session also carries the renewals of its lease.
    Worker(WorkerId),
    External,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(peer, _) => write!(f, "node {}", peer.node),
            Self::Worker(worker) => write!(f, "worker {worker}"),
            Self::External => f.write_str("the object store"),
        }
    }
}

/// A failed read of a stored file.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// Retention has removed the file.
    #[error("{0}")]
    Evicted(String),
    /// Any other failure.
    #[error(transparent)]
    Other(#[from] ReadError),
}

impl From<SearchError> for ReadError {
    fn from(error: SearchError) -> Self {
        match error {
            SearchError::Evicted(text) => Self::NotFound(text),
            SearchError::Other(error) => error,
        }
    }
}

impl Copies {
    /// Returns the first result of `accept`, which gets each place's version of the range.
    ///
    /// # Errors
    ///
    /// `NotFound` only if every place that could have the file has answered.
    pub(super) async fn search<T: Send>(
        &self,
        stored: &Stored,
        range: &FileRange,
        accept: &(dyn Fn(FilePart) -> Option<T> + Sync),
    ) -> Result<T, SearchError> {
        let members = self.peers();
        let mut places = self.places(stored, &members).into_iter();
        let (mut running, mut misses) = (FuturesUnordered::new(), Vec::new());
        loop {
            if let Some(place) = places.next() {
                running.push(async move { (self.fetch(&place, stored, range).await, place) });
            }
            let Ok(next) = tokio::time::timeout(HEAD_START, running.next()).await else { continue };
            let Some((fetched, place)) = next else { break };
            // A worker answers with an empty log if the file does not exist.
            let fetched = fetched.and_then(|part| match (part.size, &range.path) {
                (0, None) => Err(Miss::Absent),
                _ => accept(part).ok_or(Miss::Damaged),
            });
            match fetched {
                Ok(found) => {
                    self.remember(stored, place);
                    return Ok(found);
                }
                Err(miss) => {
                    if miss == Miss::Damaged && stored.checksum.is_some() {
                        Box::pin(self.report_damage(&place, stored.id)).await;
                    }
                    misses.push((place, miss));
                }
            }
        }
        // A node that is behind the log may not know the worker, or the member that has the copy.
        if Box::pin(self.node.catch_up(ANSWER_MAX)).await.is_err() || self.peers() != members {
            let reason = "found no intact copy, and cannot confirm the list of nodes; try again";
            return Err(ReadError::Unavailable(reason.to_owned()).into());
        }
        let is_gone = self.node.with_state(|state| is_gone(state, stored.worker, stored.id.task));
        Err(explain(stored, range, &misses, is_gone))
    }

    fn places(&self, stored: &Stored, members: &[Peer]) -> Vec<Place> {
        let nodes = |form| members.iter().map(move |peer| Place::Node(peer.clone(), form));
        let mut places: Vec<Place> = Form::ALL.into_iter().flat_map(nodes).collect();
        places.push(Place::Worker(stored.worker));
        places.extend(self.external.get().map(|_| Place::External));
        // Without a committed checksum, packs stay first, because they have checksums of their own.
        if stored.checksum.is_some() {
            let hint = lock(&self.hints).get(&(stored.id.task.run, stored.worker)).cloned();
            places.sort_by_key(|place| {
                let is_own = matches!(place, Place::Node(peer, _) if peer.node == self.node.id());
                let is_hinted = Some(place) == hint.as_ref();
                (!is_own, !is_hinted)
            });
        }
        places
    }

    fn remember(&self, stored: &Stored, place: Place) {
        let mut hints = lock(&self.hints);
        if hints.len() >= HINTS_MAX {
            hints.pop_first();
        }
        hints.insert((stored.id.task.run, stored.worker), place);
    }

    async fn report_damage(&self, place: &Place, id: PartId) {
        match place {
            Place::Node(peer, form) if peer.node == self.node.id() => {
                self.holdings.mark_damaged(id, *form);
            }
            Place::Node(peer, form) => {
                let request = FileRequest::Copies(CopyRequest::MarkDamaged(id, *form));
                // Otherwise the node's scrub finds the damage.
                let _ = self.ask::<bool>(&peer.address, &request, ANSWER_MAX).await;
            }
            Place::Worker(_) | Place::External => {
                tracing::warn!(task = %id.task, %place, "found a damaged copy of task output");
            }
        }
    }

    /// Reads the start of a range from one place. A manifest is verified whole, so all of it is read.
    async fn fetch(
        &self,
        place: &Place,
        stored: &Stored,
        range: &FileRange,
    ) -> Result<FilePart, Miss> {
        let at = |offset| FileRange {
            offset,
            length: range.length.min(RANGE_BYTES_MAX),
            ..range.clone()
        };
        if Manifest::named(range.path.as_deref()).is_none() {
            return self.fetch_once(place, stored, at(range.offset), ANSWER_MAX).await;
        }
        // A copy from an earlier release has no manifest, so its node reads all its files.
        let timeout = if stored.checksum.is_some() { ANSWER_MAX } else { PROJECT_ANSWER_MAX };
        let mut all = Vec::new();
        loop {
            let FilePart { bytes, size } =
                self.fetch_once(place, stored, at(all.len() as u64), timeout).await?;
            all.extend_from_slice(&bytes);
            if bytes.is_empty() || all.len() as u64 >= size.min(range.length.into()) {
                return Ok(FilePart { bytes: all.into(), size });
            }
        }
    }

    async fn fetch_once(
        &self,
        place: &Place,
        stored: &Stored,
        range: FileRange,
        timeout: Duration,
    ) -> Result<FilePart, Miss> {
        match place {
            Place::Node(peer, form) if peer.node == self.node.id() => {
                self.read_own(*form, range).await
            }
            Place::Node(peer, form) => {
                let request = FileRequest::Copies(CopyRequest::Read(*form, range));
                let answer = self.ask(&peer.address, &request, timeout).await;
                answer.unwrap_or_else(|error| Err(Miss::Unavailable(error.to_string())))
            }
            Place::Worker(worker) => {
                let FileRange { id: PartId { task, attempt, .. }, path, offset, length } = range;
                let (from, wait) = (ReadFrom::Offset(offset), DurationMs(0));
                let read = Read {
                    task,
                    attempt,
                    artifact: path,
                    from,
                    bytes_max: length,
                    wait,
                    fetched: Default::default(),
                };
                match self.ask_worker(*worker, read).await {
                    Ok(chunk) => Ok(FilePart { bytes: chunk.bytes.into(), size: chunk.size }),
                    Err(ReadError::NotFound(_)) => Err(Miss::Absent),
                    Err(ReadError::Unavailable(reason)) => Err(Miss::Unavailable(reason)),
                }
            }
            Place::External => {
                let store = self.external.get().ok_or(Miss::Absent)?;
                let read = store.read(stored, range.path.as_deref(), range.offset, range.length);
                read.await.map_err(Miss::Unavailable)?.ok_or(Miss::Absent)
            }
        }
    }
}

/// Whether the worker that ran an attempt of `task` is not expected back. A worker that has
/// delivered a result after its lease ended is about to register again.
pub(crate) fn is_gone(state: &State, worker: WorkerId, task: TaskId) -> bool {
    let Some(worker) = state.workers().get(&worker) else { return true };
    let WorkerStatus::Gone { mark, .. } = &worker.status else { return false };
    let mut attempts = state.task(task).into_iter().flat_map(|task| &task.attempts);
    !attempts.any(|past| past.late || past.ended.index >= mark.index)
}

fn explain(
    stored: &Stored,
    range: &FileRange,
    misses: &[(Place, Miss)],
    is_gone: bool,
) -> SearchError {
    let (kind, file, is) = match (stored.id.part, range.path.as_deref()) {
        (Part::Logs, _) => ("logs", "the log".to_owned(), "is"),
        (Part::Artifacts, Some(path)) if Manifest::named(Some(path)).is_none() => {
            ("artifacts", format!("artifact {path:?}"), "is")
        }
        (Part::Artifacts, _) => ("artifacts", "the artifacts".to_owned(), "are"),
    };
    let mut damaged = Vec::new();
    for (place, miss) in misses {
        match miss {
            Miss::Unavailable(_) if is_gone && matches!(place, Place::Worker(_)) => {}
            Miss::Unavailable(reason) => {
                return ReadError::Unavailable(format!(
                    "cannot read {file}: {place} may have a copy, but does not respond: {reason}"
                ))
                .into();
            }
            Miss::Damaged => damaged.push(place.to_string()),
            Miss::Absent | Miss::Removed => {}
        }
    }
    damaged.sort_unstable();
    damaged.dedup();
    let reason = if !damaged.is_empty() {
        let (places, offset) = (damaged.join(" and "), range.offset);
        let from = if offset > 0 { format!(" after byte {offset}") } else { String::new() };
        format!("the copy on {places} is damaged{from}, and there is no other copy")
    } else if misses.iter().any(|(_, miss)| *miss == Miss::Removed) {
        return SearchError::Evicted(format!(
            "the cluster no longer has the {kind} of this run; they expire by age and by total \
             size, as `quorate retention` shows"
        ));
    } else if is_gone {
        let worker = stored.worker;
        format!("worker {worker}, which had the file, is gone, and no reachable node has a copy")
    } else {
        format!("neither worker {} nor any node has a copy", stored.worker)
    };
    ReadError::NotFound(format!("{file} {is} lost: {reason}")).into()
}
