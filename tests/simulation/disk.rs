//! An in-memory disk that, like a real one, can lose unsynced writes on power failure.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_raft::platform::disk::{Disk, DiskFile};

use crate::rng::Rng;

/// The unit of atomic writes. It is small so that even small frames get torn.
const SECTOR_BYTES: usize = 64;

/// How long a sync takes, in microseconds.
const SYNC_US: std::ops::RangeInclusive<u64> = 100..=3_000;

/// The OS error code of a failed disk.
const EIO: i32 = 5;

/// A simulated disk. Clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct SimDisk(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    rng: Rng,
    files: BTreeMap<String, Arc<Mutex<Bytes>>>,
    /// Unsynced directory changes, in order: each name with the file that it referred to before.
    unsynced: Vec<(String, Option<Arc<Mutex<Bytes>>>)>,
    /// Added to every sync.
    slowness: Duration,
    /// The longest time that the hardware adds to a sync. The shortest is half of it.
    hardware: Duration,
    /// The number of syncs left before they start to fail.
    fails_in: Option<u64>,
}

/// A file's current and durable contents.
#[derive(Clone, Debug, Default)]
struct Bytes {
    now: Vec<u8>,
    durable: Vec<u8>,
    /// Sector writes and truncations since the last sync.
    pending: Vec<Change>,
    /// The offset of the last write other than preallocation, and of the last such synced write.
    written_at: usize,
    synced_at: usize,
}

/// A copy of all files of a disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Image(BTreeMap<String, Bytes>);

#[derive(Clone, Debug)]
enum Change {
    Write(usize, Vec<u8>),
    Cut(usize),
}

impl Change {
    fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Self::Write(offset, bytes) => {
                let end = offset + bytes.len();
                to.resize(to.len().max(end), 0);
                to[*offset..end].copy_from_slice(bytes);
            }
            Self::Cut(length) => to.truncate(*length),
        }
    }
}

impl SimDisk {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            rng: Rng::new(seed),
            files: BTreeMap::new(),
            unsynced: Vec::new(),
            slowness: Duration::ZERO,
            hardware: Duration::ZERO,
            fails_in: None,
        })))
    }

    /// Makes this a disk whose syncs always take up to `sync_time`.
    pub(super) fn with_sync_time(self, sync_time: Duration) -> Self {
        self.lock().hardware = sync_time;
        self
    }

    /// Adds a delay to every sync.
    pub(super) fn slow_down(&self, by: Duration) {
        self.lock().slowness = by;
    }

    /// Makes all syncs fail after `syncs` more have succeeded, until the machine restarts.
    pub(super) fn fail_after(&self, syncs: u64) {
        self.lock().fails_in = Some(syncs);
    }

    /// Stops syncs from failing.
    pub(super) fn repair(&self) {
        self.lock().fails_in = None;
    }

    /// Returns whether the disk has failed or is about to.
    pub(super) fn is_failing(&self) -> bool {
        self.lock().fails_in.is_some()
    }

    /// Returns whether syncs now fail. The node may already have noticed.
    pub(super) fn is_broken(&self) -> bool {
        self.lock().fails_in == Some(0)
    }

    /// Simulates a power failure, losing a random part of the unsynced data. No file may be open.
    pub(super) fn cut_power(&self) {
        let mut inner = self.lock();
        let Inner { rng, files, unsynced, fails_in, .. } = &mut *inner;
        *fails_in = None;
        // File systems keep directory changes in order, so only a suffix is lost.
        let kept = rng.index(unsynced.len() + 1);
        for (name, before) in unsynced.drain(..).skip(kept).rev() {
            let undone = match before {
                Some(bytes) => files.insert(name, bytes),
                None => files.remove(&name),
            };
            drop(undone);
        }
        for bytes in files.values() {
            bytes.lock().unwrap_or_else(PoisonError::into_inner).tear(rng);
        }
    }

    pub(super) fn image(&self) -> Image {
        let copy =
            |bytes: &Mutex<Bytes>| bytes.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Image(self.lock().files.iter().map(|(name, bytes)| (name.clone(), copy(bytes))).collect())
    }

    /// Replaces all files with those of an image. No file may be open.
    pub(super) fn restore(&self, image: Image) {
        let mut inner = self.lock();
        let files = image.0.into_iter().map(|(name, bytes)| (name, Arc::new(Mutex::new(bytes))));
        (inner.files, inner.unsynced) = (files.collect(), Vec::new());
    }

    /// Flips a bit and returns a function that restores it. Spares a file's last write, where
    /// corruption is indistinguishable from a torn write.
    pub(super) fn flip(&self, rng: &mut Rng) -> Option<impl Fn() + use<>> {
        let inner = self.lock();
        let file = Arc::clone(inner.files.values().nth(rng.index(inner.files.len()))?);
        let settled = file.lock().unwrap_or_else(PoisonError::into_inner).synced_at;
        let (at, bit) = ((settled > 0).then(|| rng.index(settled))?, 1 << rng.index(8));
        let flip = move || {
            let mut bytes = file.lock().unwrap_or_else(PoisonError::into_inner);
            bytes.now[at] ^= bit;
            bytes.durable[at] ^= bit;
        };
        flip();
        Some(flip)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open_file(&self, bytes: &Arc<Mutex<Bytes>>) -> Arc<dyn DiskFile> {
        Arc::new(SimFile { disk: self.clone(), bytes: Arc::clone(bytes) })
    }
}

impl Bytes {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.now);
        self.pending.push(change);
    }

    fn tear(&mut self, rng: &mut Rng) {
        let survival_percent = rng.pick(&[0, 50, 90, 100]);
        for change in std::mem::take(&mut self.pending) {
            if rng.percent(survival_percent) {
                change.apply(&mut self.durable);
            }
        }
        self.now = self.durable.clone();
        self.written_at = self.synced_at;
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    bytes: Arc<Mutex<Bytes>>,
}

impl SimFile {
    fn lock(&self) -> MutexGuard<'_, Bytes> {
        self.bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.lock().files.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut inner = self.lock();
        if inner.files.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let bytes = Arc::default();
        inner.files.insert(name.to_owned(), Arc::clone(&bytes));
        inner.unsynced.push((name.to_owned(), None));
        Ok(self.open_file(&bytes))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.lock();
        let bytes = inner.files.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(self.open_file(bytes))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.lock();
        let bytes = inner.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        let replaced = inner.files.insert(to.to_owned(), Arc::clone(&bytes));
        inner.unsynced.push((from.to_owned(), Some(bytes)));
        inner.unsynced.push((to.to_owned(), replaced));
        Ok(())
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let mut inner = self.lock();
        let bytes = inner.files.remove(name).ok_or(io::ErrorKind::NotFound)?;
        inner.unsynced.push((name.to_owned(), Some(bytes)));
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.lock().unsynced.clear();
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("disk").join(name)
    }

    fn sync_time(&self) -> Option<Duration> {
        let mut inner = self.lock();
        let usual = Duration::from_micros(inner.rng.within(SYNC_US));
        let percent = u32::try_from(inner.rng.within(50..=100)).unwrap();
        Some(usual.max(inner.hardware * percent / 100) + inner.slowness)
    }
}

impl DiskFile for SimFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.lock().now.len() as u64)
    }

    fn read_all(&self) -> io::Result<Vec<u8>> {
        Ok(self.lock().now.clone())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let bytes = self.lock();
        let found = bytes.now.get(offset..offset + buffer.len());
        buffer.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut offset = usize::try_from(offset).map_err(io::Error::other)?;
        let mut file = self.lock();
        if bytes.iter().any(|&byte| byte != 0) {
            file.written_at = offset;
        }
        let mut rest = bytes;
        while !rest.is_empty() {
            // Long writes are preallocated zeros, which are not worth tearing finely.
            let sector =
                if rest.len() > 64 * SECTOR_BYTES { 64 * SECTOR_BYTES } else { SECTOR_BYTES };
            let length = (sector - offset % sector).min(rest.len());
            file.change(Change::Write(offset, rest[..length].to_vec()));
            (offset, rest) = (offset + length, &rest[length..]);
        }
        Ok(())
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).map_err(io::Error::other)?;
        self.lock().change(Change::Cut(length));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        match &mut self.disk.lock().fails_in {
            Some(0) => return Err(io::Error::from_raw_os_error(EIO)),
            Some(left) => *left -= 1,
            None => {}
        }
        let mut bytes = self.lock();
        bytes.synced_at = bytes.written_at;
        let Bytes { durable, pending, .. } = &mut *bytes;
        pending.drain(..).for_each(|change| change.apply(durable));
        Ok(())
    }
}
