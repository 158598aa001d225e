//! The background work: seals full buffers, merges segments and converts the plain store.
//!
//! One thread does all three. A long merge pauses regularly to seal buffers and to merge the
//! segments that are newer than its own, so a writer never waits for it to end.

use std::cell::Cell;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use super::layers::{Cursor, END, Layers, merge};
use super::segment::{self, Segment, SegmentWriter};
use super::{Shared, State, Worker};
use crate::store::health::{POLL_INTERVAL, is_full};

/// A segment is merged with all newer ones when they are this many times as large. The number of
/// segments, and of rewrites of a record, then grows with the logarithm of the store's size.
const NEWER_RATIO: u64 = 3;

/// All segments are merged when one part in this many is deleted.
const GARBAGE_RATIO: u64 = 4;

/// How long a merge that lacked disk space is postponed.
const MERGE_RETRY: Duration = Duration::from_secs(60);

impl Shared {
    /// The body of the thread.
    pub(super) fn work(&self) {
        let mut merge_from = Instant::now();
        loop {
            let may_merge = Instant::now() >= merge_from;
            let step = || if may_merge { self.compact() } else { self.seal() };
            // Sled often panics on corrupt files instead of returning an error.
            let done = std::panic::catch_unwind(AssertUnwindSafe(step));
            match done.unwrap_or_else(|_| Err(io::Error::other("compaction panicked"))) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if is_full(&error) => merge_from = Instant::now() + MERGE_RETRY,
                Err(error) => return drop(self.fail(&error)),
            }
            let state = self.state();
            let pause = if state.is_stalled { POLL_INTERVAL } else { MERGE_RETRY };
            let is_idle = |state: &mut State| {
                !matches!(state.worker, Worker::Stopped)
                    && !std::mem::take(&mut state.wants_rewrite)
                    && (state.is_stalled || !self.is_due(state))
            };
            let woken = self.changed.wait_timeout_while(state, pause, is_idle);
            if matches!(woken.unwrap_or_else(PoisonError::into_inner).0.worker, Worker::Stopped) {
                return;
            }
        }
    }

    /// Does all the work that is due.
    pub(super) fn compact(&self) -> io::Result<()> {
        self.seal()?;
        self.convert()?;
        while self.merge_above(0)? {
            self.seal()?;
        }
        Ok(())
    }

    /// Turns the write buffer into a segment if it is full.
    fn seal(&self) -> io::Result<()> {
        let Some(frozen) = ({
            let mut state = self.state();
            if state.layers.frozen.is_none() && self.is_due(&state) {
                let frozen = Arc::new(state.active.take());
                Arc::make_mut(&mut state.layers).frozen = Some(frozen);
                self.changed.notify_all();
            }
            state.layers.frozen.clone()
        }) else {
            return Ok(());
        };
        let written = self.create_segment().and_then(|mut writer| {
            frozen.since(0).try_for_each(|(key, change)| writer.push(key, change))?;
            writer.finish(&self.damage)
        });
        let is_stalled = written.as_ref().is_err_and(is_full);
        if !std::mem::replace(&mut self.state().is_stalled, is_stalled) && is_stalled {
            tracing::warn!("the disk is full; new history records stay in memory and in the log");
            self.changed.notify_all();
        }
        let segment = written?;
        self.commit(frozen.sequence, |layers| {
            layers.frozen = None;
            layers.segments.extend(segment);
        })
    }

    /// Does one merge among the segments from position `floor`. Returns whether one was due.
    fn merge_above(&self, floor: usize) -> io::Result<bool> {
        let layers = self.layers();
        let (segments, is_all) = (&layers.segments, layers.plain.is_none());
        let Some(first) = (floor..segments.len()).find(|&first| {
            let bytes = merged_bytes(&segments[first..], is_all && first == 0);
            !self.awaits_repair(&segments[first..])
                && bytes.is_some_and(|bytes| self.folder.has_room(bytes))
        }) else {
            return Ok(false);
        };
        let (inputs, end) = (segments[first..].to_vec(), segments.len());
        drop(layers);
        let cursors = inputs.iter().rev().map(|input| Cursor::new(input.blocks(&[], None), &[]));
        let merged =
            self.rewrite(cursors.collect::<io::Result<_>>()?, is_all && first == 0, end)?;
        let disk = self.disk()?;
        if self.awaits_repair(&inputs) {
            merged.iter().for_each(|merged| segment::delete(&*disk, merged.id.number));
            return Ok(true);
        }
        self.commit(0, |layers| drop(layers.segments.splice(first..end, merged)))?;
        inputs.iter().for_each(|input| segment::delete(&*disk, input.id.number));
        Ok(true)
    }

    /// Whether merging these segments would erase the evidence of an unrepaired loss.
    fn awaits_repair(&self, segments: &[Arc<Segment>]) -> bool {
        self.damage.exists() && segments.iter().any(|segment| segment.fault().is_some())
    }

    /// Rewrites the plain store as the oldest segment, and deletes it.
    fn convert(&self) -> io::Result<()> {
        let Some(plain) = self.layers().plain.clone() else { return Ok(()) };
        if self.is_unconvertible.load(Ordering::Relaxed)
            || !self.folder.has_room(self.folder.converted_bytes())
        {
            return Ok(());
        }
        let is_unreadable = Cell::new(false);
        let blocks = plain.all().inspect(|block| is_unreadable.set(block.is_err()));
        let written = Cursor::new(blocks, &[]).and_then(|all| self.rewrite(vec![all], true, 0));
        let segment = match written {
            // The node worked with this damage before the upgrade, so it must not stop now.
            Err(error) if is_unreadable.get() => {
                tracing::error!(%error, "could not convert the history; it stays in the old format");
                self.is_unconvertible.store(true, Ordering::Relaxed);
                return Ok(());
            }
            written => written?,
        };
        self.commit(0, |layers| {
            layers.plain = None;
            drop(layers.segments.splice(..0, segment));
        })?;
        self.delete_plain(Some(plain));
        tracing::info!("converted the history to compressed segments");
        Ok(())
    }

    /// Merges `cursors` into a new segment, and meanwhile looks after the segments from position
    /// `floor`. Tombstones are dropped if the cursors include the oldest layer.
    fn rewrite(
        &self,
        cursors: Vec<Cursor<'_>>,
        has_oldest: bool,
        floor: usize,
    ) -> io::Result<Option<Arc<Segment>>> {
        let (mut writer, mut bytes) = (self.create_segment()?, 0);
        merge(cursors, END, |key, change| {
            if change.value().is_some() || !has_oldest {
                writer.push(key, change)?;
            }
            bytes += key.len() + change.value().map_or(0, <[u8]>::len);
            if bytes >= self.sizes.buffer / 4 {
                bytes = 0;
                self.pause(floor)?;
            }
            Ok(true)
        })?;
        writer.finish(&self.damage)
    }

    fn pause(&self, floor: usize) -> io::Result<()> {
        if matches!(self.state().worker, Worker::Stopped) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        // Other writers may have taken the space since the merge began.
        if !self.folder.has_room(0) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.seal()?;
        self.merge_above(floor).map(drop)
    }

    fn create_segment(&self) -> io::Result<SegmentWriter> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        SegmentWriter::create(self.disk()?, number, self.sizes.block)
    }

    /// Changes the layers durably, and then for readers. The changes up to number `sealed` are in
    /// segments afterwards.
    fn commit(&self, sealed: u64, change: impl FnOnce(&mut Layers)) -> io::Result<()> {
        let mut durable = self.durable();
        self.state().check().map_err(super::journal::failed)?;
        let journal = &mut durable.as_mut().ok_or(io::ErrorKind::NotFound)?.journal;
        let mut layers = Layers::clone(&self.layers());
        change(&mut layers);
        journal.release(sealed);
        // Record a failure under the lock, so that no sync retries the fsync.
        journal
            .commit(&*self.folder, &layers.catalog())
            .inspect_err(|error| drop(self.fail(error)))?;
        self.state().layers = Arc::new(layers);
        Ok(())
    }
}

/// Returns the expected size of the result if these segments, oldest first, are due for a merge.
/// `is_all` means that there is no older layer.
fn merged_bytes(segments: &[Arc<Segment>], is_all: bool) -> Option<u64> {
    let sum = |size: fn(&Segment) -> u64| segments.iter().map(|it| size(it)).sum::<u64>();
    let (raw, stored) = (sum(|it| it.raw_bytes), sum(|it| it.id.length));
    let garbage = if is_all { sum(|it| it.garbage).min(raw) } else { 0 };
    if segments.first()?.fault().is_some() {
        return Some(stored);
    }
    let oldest = segments.first()?.raw_bytes;
    // The half allows for buffers of slightly different sizes.
    let is_due =
        2 * (raw - oldest) > (2 * NEWER_RATIO - 1) * oldest || garbage * GARBAGE_RATIO >= raw;
    is_due.then(|| stored / 100 * (100 - 100 * garbage / raw))
}
