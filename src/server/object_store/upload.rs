//! Uploads the parts of a run from verified copies. An interrupted upload resumes on any node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_api::backend::ReadError;
use quorate_model::{Run, RunId, WorkerId};
use quorate_raft::{HistoryError, Node, platform};
use quorate_runtime::bucket::{Bucket, SEGMENT_BYTES, segment_key, segments};
use quorate_runtime::http::failure::Failure;
use quorate_runtime::output::manifest::Manifest;
use quorate_runtime::output::retention::Part;
use tokio::sync::Semaphore;

use super::layout;
use crate::copies::{Copies, RANGE_BYTES_MAX, Stored, parts_of};
use crate::retention::Retainer;

/// The most bytes that all uploads hold in memory.
const BUFFERED_BYTES_MAX: usize = 16 << 20;

/// Each request counts as at least this many bytes, which limits the number of connections.
const REQUEST_BYTES_MIN: u32 = 256 << 10;

/// How many parts of a run, and how many segments of a part, are uploaded at a time.
const PARTS_MAX: usize = 8;
const SEGMENTS_MAX: usize = 2;

/// The knowledge that one upload of a run passes to the next.
#[derive(Default)]
pub(super) struct Memo {
    pub(super) is_live: bool,
    /// The kinds that may have objects.
    pub(super) kinds: BTreeSet<Part>,
    /// The workers that wrote parts which no place has now.
    pub(super) absent: BTreeSet<WorkerId>,
    /// The fingerprints of the uploaded parts.
    done: BTreeSet<u64>,
    /// Whether `done` covers everything in the store, so that no listing is needed.
    is_exact: bool,
}

enum Fault {
    Source(ReadError),
    Store(Failure),
}

pub(super) struct Uploader {
    pub(super) bucket: Bucket,
    pub(super) cluster: String,
    pub(super) retainer: Retainer,
    copies: Arc<Copies>,
    buffers: Semaphore,
}

/// Returns the parts of a run, and whether it is live. A deleted run has no parts. Blocks.
pub(super) fn load(node: &Node, id: RunId) -> Result<(Vec<Stored>, bool), HistoryError> {
    let describe = |run: &Arc<Run>| (parts_of(id, run).collect(), run.ended_at().is_none());
    match node.with_state(|state| state.runs().get(&id).map(describe)) {
        Some(found) => Ok(found),
        None => Ok(node.history().run(id)?.as_ref().map(describe).unwrap_or_default()),
    }
}

impl Uploader {
    pub(super) fn new(bucket: Bucket, copies: Arc<Copies>, retainer: Retainer) -> Self {
        let cluster = retainer.node().cluster().to_string();
        Self { bucket, cluster, retainer, copies, buffers: Semaphore::new(BUFFERED_BYTES_MAX) }
    }

    /// Runs a function that reads the history.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, String> {
        let node = self.retainer.node().clone();
        let result = platform::blocking(move || read(&node)).await;
        result.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    /// Uploads the parts that the store lacks. After an error, the caller must try again.
    pub(super) async fn upload(&self, run: RunId, memo: &mut Memo) -> Result<(), String> {
        let (mut parts, is_live) = self.on_disk(move |node| load(node, run)).await?;
        memo.is_live = is_live;
        parts.retain(|part| !memo.done.contains(&self.fingerprint(part)));
        for kind in Part::ALL {
            let may_expire = !is_live && parts.iter().any(|part| part.id.part == kind);
            if may_expire && self.retainer.expiry(run, kind).await.is_some() {
                parts.retain(|part| part.id.part != kind);
            }
        }
        if parts.is_empty() {
            return Ok(());
        }
        memo.kinds.extend(parts.iter().map(|part| part.id.part));
        let mut listed = BTreeMap::new();
        if !std::mem::take(&mut memo.is_exact) {
            let found = self.bucket.sizes(&layout::run(&self.cluster, run)).await;
            listed = found.map_err(|failure| failure.message().to_owned())?;
        }
        let listed = &listed;
        let upload = |part: Stored| async move { (part, self.upload_part(&part, listed).await) };
        let mut uploads = stream::iter(parts).map(upload).buffer_unordered(PARTS_MAX);
        let mut result = Ok(());
        while let Some((part, uploaded)) = uploads.next().await {
            match uploaded {
                Ok(()) => memo.done.extend([self.fingerprint(&part)]),
                // The count of copies reports a real loss.
                Err(Fault::Source(ReadError::NotFound(_))) => memo.absent.extend([part.worker]),
                Err(Fault::Source(ReadError::Unavailable(reason))) => result = Err(reason),
                Err(Fault::Store(failure)) => return Err(failure.message().to_owned()),
            }
        }
        memo.is_exact = result.is_ok();
        result
    }

    fn fingerprint(&self, part: &Stored) -> u64 {
        layout::fingerprint(&layout::part(&self.cluster, part), None)
    }

    async fn upload_part(
        &self,
        part: &Stored,
        listed: &BTreeMap<String, u64>,
    ) -> Result<(), Fault> {
        if layout::is_whole(&self.cluster, part, listed) {
            return Ok(());
        }
        let folder = &layout::part(&self.cluster, part);
        let manifest =
            &*Box::pin(self.copies.manifest(part)).await.map_err(|it| Fault::Source(it.into()))?;
        let Some(total) = manifest.checksum() else { return Ok(()) };
        if layout::implied(part).is_none() {
            let (encoded, step) = (manifest.encode(), length(&(0..SEGMENT_BYTES)) as usize);
            for (at, piece) in encoded.chunks(step).enumerate().rev() {
                let key = segment_key(&layout::sums(folder), at as u64);
                self.put(&key, Bytes::copy_from_slice(piece)).await?;
            }
        }
        let upload = |(at, range): (u64, Range<u64>)| async move {
            let key = segment_key(folder, at);
            // Only a checksum in the key proves that an earlier upload had the same content.
            if part.checksum.is_some() && listed.get(&key) == Some(&(range.end - range.start)) {
                return Ok(());
            }
            let _buffer = self.buffers.acquire_many(length(&range).max(REQUEST_BYTES_MIN)).await;
            let content = Box::pin(self.gather(part, manifest, range)).await;
            self.put(&key, content.map_err(Fault::Source)?).await
        };
        let (last, others): (Vec<_>, Vec<_>) = segments(total.bytes).partition(|(at, _)| *at == 0);
        for batch in [others, last] {
            stream::iter(batch)
                .map(upload)
                .buffer_unordered(SEGMENTS_MAX)
                .try_collect::<()>()
                .await?;
        }
        Ok(())
    }

    /// Reads a range of the concatenated files of a part.
    async fn gather(
        &self,
        part: &Stored,
        manifest: &Manifest,
        range: Range<u64>,
    ) -> Result<Bytes, ReadError> {
        let (mut content, mut base) = (Vec::with_capacity(length(&range) as usize), 0);
        for file in manifest.files() {
            let end = range.end.saturating_sub(base).min(file.size);
            for offset in (range.start.saturating_sub(base)..end).step_by(RANGE_BYTES_MAX as usize)
            {
                let wanted = length(&(offset..end)).min(RANGE_BYTES_MAX);
                content.extend_from_slice(&self.copies.read(part, file, offset, wanted).await?);
            }
            base += file.size;
        }
        Ok(content.into())
    }

    async fn put(&self, key: &str, content: Bytes) -> Result<(), Fault> {
        let bytes = content.len() as u64;
        self.bucket.put(key, content).await.map_err(Fault::Store)?;
        self.retainer.uploads.update(|report| report.bytes += bytes);
        Ok(())
    }
}

fn length(range: &Range<u64>) -> u32 {
    u32::try_from(range.end - range.start).unwrap_or(u32::MAX)
}
