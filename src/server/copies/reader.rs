//! Reads ranges of finished logs and artifacts, and verifies every block.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::backend::{Chunk, READ_BYTES_MAX, Read, ReadError, ReadFrom};
use quorate_api::time::Time;
use quorate_model::AttemptRecord;
use quorate_runtime::output::copies::FileRange;
use quorate_runtime::output::manifest::{
    BLOCK_BYTES, ListedFile, MANIFEST_BYTES_MAX, Manifest, PartId,
};
use quorate_runtime::output::retention::Part;
use quorate_runtime::protocol::project::FilePart;

use super::{Copies, SearchError, Stored, lock};

/// The most bytes in one read.
pub(crate) const RANGE_BYTES_MAX: u32 = 1 << 20;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// The limits of the cache. The newest manifest stays, whatever its size.
const CACHED_MAX: usize = 256;
const CACHED_BYTES_MAX: usize = 4 << 20;

/// The last line of a log that its worker could not complete.
const INCOMPLETE: &str = "quorate: warning: this log is incomplete, because the worker could not \
                          write all of it; check the worker's disk";

/// Verified manifests with their encoded sizes, oldest first.
#[derive(Debug, Default)]
pub(super) struct ManifestCache(VecDeque<(PartId, Arc<Manifest>, usize)>);

impl ManifestCache {
    fn get(&self, id: PartId) -> Option<Arc<Manifest>> {
        self.0.iter().rfind(|(known, ..)| *known == id).map(|(_, found, _)| Arc::clone(found))
    }

    fn insert(&mut self, id: PartId, manifest: Arc<Manifest>, bytes: usize) {
        while self.0.len() >= CACHED_MAX
            || self.0.iter().map(|(.., bytes)| bytes).sum::<usize>() > CACHED_BYTES_MAX
        {
            self.0.pop_front();
        }
        self.0.push_back((id, manifest, bytes));
    }
}

/// A file as a client sees it: the stored bytes, if any, and then a notice, if any.
struct Content {
    stored: Option<(Stored, ListedFile)>,
    notice: Vec<u8>,
}

impl Content {
    fn stored_size(&self) -> u64 {
        self.stored.as_ref().map_or(0, |(_, file)| file.size)
    }

    fn size(&self) -> u64 {
        self.stored_size() + self.notice.len() as u64
    }
}

impl Copies {
    /// Gets the manifest of a part. Without a committed checksum, the first copy is trusted.
    pub async fn manifest(&self, stored: &Stored) -> Result<Arc<Manifest>, SearchError> {
        let Stored { id, checksum, .. } = *stored;
        let implied = checksum.and_then(|it| Manifest::implied(id.part, it)).map(Arc::new);
        if let Some(known) = implied.or_else(|| lock(&self.manifests).get(id)) {
            return Ok(known);
        }
        let path = Some(Manifest::path(id.part).to_owned());
        let range = FileRange { id, path, offset: 0, length: length(MANIFEST_BYTES_MAX as u64) };
        let accept = |FilePart { bytes, .. }| {
            let manifest = Manifest::decode(&bytes)?;
            (checksum.is_none() || manifest.checksum() == checksum)
                .then(|| (Arc::new(manifest), bytes.len()))
        };
        let (manifest, bytes) = self.search(stored, &range, &accept).await?;
        if checksum.is_some() {
            lock(&self.manifests).insert(id, Arc::clone(&manifest), bytes);
        }
        Ok(manifest)
    }

    /// Reads a range of a file in a part's manifest. The result is short only at the end of the file.
    pub async fn read(
        &self,
        stored: &Stored,
        file: &ListedFile,
        offset: u64,
        bytes_max: u32,
    ) -> Result<Bytes, SearchError> {
        let end = offset.saturating_add(bytes_max.into()).min(file.size);
        let mut all = Vec::new();
        while offset + (all.len() as u64) < end {
            let some = self.read_some(stored, file, offset + all.len() as u64, end).await?;
            if some.len() as u64 == end - offset {
                return Ok(some);
            }
            all.extend_from_slice(&some);
        }
        Ok(all.into())
    }

    /// Reads at least one byte of a range that lies inside the file.
    async fn read_some(
        &self,
        stored: &Stored,
        file: &ListedFile,
        from: u64,
        end: u64,
    ) -> Result<Bytes, SearchError> {
        let offset = from - from % BLOCK;
        let blocks = length(end.next_multiple_of(BLOCK) - offset);
        let range = FileRange { id: stored.id, path: file.path.clone(), offset, length: blocks };
        let (skipped, wanted) = (length(from - offset) as usize, length(end - offset) as usize);
        let is_verifiable = stored.checksum.is_some() || !file.blocks.is_empty();
        let accept = |FilePart { bytes, .. }| {
            let good =
                if is_verifiable { file.verified_length(offset, &bytes) } else { bytes.len() };
            (good > skipped).then(|| bytes.slice(skipped..good.min(wanted)))
        };
        self.search(stored, &range, &accept).await
    }

    /// Looks up a file. Without a committed checksum, only its size is known.
    pub(crate) async fn open(
        &self,
        stored: &Stored,
        path: Option<&str>,
    ) -> Result<ListedFile, SearchError> {
        if stored.checksum.is_some() {
            return self.manifest(stored).await?.find(path).cloned().ok_or_else(|| no_such(path));
        }
        let path = path.map(str::to_owned);
        let range = FileRange { id: stored.id, path: path.clone(), offset: 0, length: 0 };
        let size = self.search(stored, &range, &|part| Some(part.size)).await?;
        Ok(ListedFile { path, size, blocks: Vec::new() })
    }

    /// Serves a client's read of a finished attempt.
    pub(crate) async fn chunk(
        &self,
        record: &AttemptRecord,
        read: &Read,
    ) -> Result<Chunk, SearchError> {
        let path = read.artifact.as_deref();
        let stored = match Stored::of(read.task, record, Part::of(path)) {
            Some(stored) => Some((stored, self.open(&stored, path).await?)),
            None if path.is_some() => return Err(no_such(path)),
            None => None,
        };
        let mut content = Content { stored, notice: Vec::new() };
        if path.is_none() && record.files.is_some_and(|files| files.is_log_incomplete) {
            content.notice = format!("{} stderr F {INCOMPLETE}\n", Time(record.ended.at)).into();
        }
        let offset = match read.from {
            ReadFrom::Offset(offset) => offset,
            ReadFrom::Tail(lines) => self.last_lines(&content, lines).await?,
        };
        let bytes_max = read.bytes_max.min(READ_BYTES_MAX);
        let bytes = match &content.stored {
            // A caller that asks for the size also wants to know that the file still exists.
            Some((stored, file)) if bytes_max == 0 => {
                let range =
                    FileRange { id: stored.id, path: file.path.clone(), offset: 0, length: 0 };
                self.search(stored, &range, &|_| Some(Vec::new())).await?
            }
            Some(_) | None => self.slice(&content, offset, bytes_max).await?,
        };
        Ok(Chunk { offset, bytes, size: content.size(), complete: true })
    }

    async fn slice(
        &self,
        content: &Content,
        offset: u64,
        bytes_max: u32,
    ) -> Result<Vec<u8>, SearchError> {
        let mut bytes = match &content.stored {
            Some((stored, file)) => self.read(stored, file, offset, bytes_max).await?.into(),
            None => Vec::new(),
        };
        let skipped = length(offset.saturating_sub(content.stored_size())) as usize;
        let room = bytes_max as usize - bytes.len();
        bytes.extend(content.notice.iter().skip(skipped).take(room));
        Ok(bytes)
    }

    /// Returns the offset of the last `lines` lines.
    async fn last_lines(&self, content: &Content, lines: u64) -> Result<u64, SearchError> {
        let (mut end, mut left) = (content.size(), lines);
        while end > 0 && lines > 0 {
            let begin = (end - 1) / BLOCK * BLOCK;
            let block = self.slice(content, begin, length(end - begin)).await?;
            // The final newline ends the last line, so it takes one more newline than `lines`.
            for (at, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
                let Some(fewer) = left.checked_sub(1) else { return Ok(begin + at as u64 + 1) };
                left = fewer;
            }
            end = begin;
        }
        Ok(end)
    }
}

fn length(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

fn no_such(path: Option<&str>) -> SearchError {
    ReadError::NotFound(format!("artifact {:?} does not exist", path.unwrap_or_default())).into()
}
