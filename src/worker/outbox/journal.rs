//! The append-only file behind the outbox. After an 8-byte magic, each record is
//! `length u32 | CRC32C u32 | bincode`, little-endian.
//!
//! Opening the file drops a torn tail and everything after a corrupt record. A power failure
//! between two fsyncs can damage any unsynced record, and none was promised to be durable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::Dispatch;
use quorate_model::command::ReportTask;
use quorate_raft::platform;
use quorate_raft::platform::disk::{Disk, DiskFile};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Outbox, is_saved_first, reported_dispatch};
use crate::disk_fault::is_of_disk;
use crate::local_format;

const FILE: &str = "outbox";
const TEMPORARY: &str = "outbox.new";
pub(super) const MAGIC: &[u8; 8] = b"QOUTBOX1";
const HEAD_BYTES: usize = 8;

/// The file is truncated once it exceeds this size and no report is pending. A lower limit would
/// truncate after almost every task, and a higher one would slow down restarts.
const KEEP_BYTES_MAX: u64 = 64 * 1024;

/// How long a report may be pending before the file is fsynced. This covers several quorum round
/// trips, so a healthy cluster causes no fsyncs.
const SYNC_AFTER: Duration = Duration::from_millis(25);

#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a record exists only while it is encoded or decoded")]
pub enum Record {
    Added { sequence: u64, report: ReportTask },
    Recorded { sequence: u64 },
}

/// The outbox file. Owned by the agent thread, which may block on the disk.
#[derive(Debug)]
pub(crate) struct Journal {
    file: Arc<dyn DiskFile>,
    bytes: u64,
    /// Reports in the file that have no later `Recorded` entry.
    held: BTreeSet<u64>,
    /// A report could not be written and is only in memory.
    is_behind: bool,
    /// When the next fsync is due.
    sync_due: Option<Instant>,
    /// The attempts that earlier agents reported, including those whose reports are committed.
    pub(crate) inherited: Vec<Dispatch>,
}

impl Journal {
    /// Opens the file in `dir` and returns its pending reports.
    pub(super) fn open(dir: &Path) -> io::Result<(Self, BTreeMap<u64, ReportTask>)> {
        let disk = platform::disk(dir)?;
        let found = match contents(&*disk) {
            Ok(bytes) if is_newer(&bytes) => {
                return Err(io::Error::other(format!(
                    "{} was written by a newer release and was not changed; start the worker \
                     with that release",
                    disk.path(FILE).display()
                )));
            }
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        let (pending, inherited) = (read(&found), attempts(&found));
        let (file, bytes) = match rewrite(&*disk, &pending) {
            // A worker must adopt its tasks on a full disk too.
            Err(error) if is_of_disk(&error) && found.starts_with(MAGIC) => reuse(&*disk, &found)?,
            rewritten => rewritten?,
        };
        let held = pending.keys().copied().collect();
        Ok((Self { file, bytes, held, is_behind: false, sync_due: None, inherited }, pending))
    }

    /// Saves a report and adds it to the outbox. Returns its sequence number.
    pub(crate) fn report(&mut self, outbox: &Outbox, report: &ReportTask) -> u64 {
        let may_be_unstarted = is_saved_first(&report.outcome);
        let sequence = outbox.next_sequence();
        if !may_be_unstarted {
            outbox.add(report.clone());
        }
        if let Err(error) = self.append(sequence, report, outbox) {
            tracing::warn!(%error, "cannot save a report to disk; keeping it in memory");
        }
        if may_be_unstarted {
            outbox.add(report.clone());
        }
        sequence
    }

    /// Appends a report, and marks the reports that have been committed since the last write.
    ///
    /// # Errors
    ///
    /// If the file cannot be written. The report is then only in memory.
    fn append(&mut self, sequence: u64, report: &ReportTask, outbox: &Outbox) -> io::Result<()> {
        let written = self.write(sequence, report, outbox);
        self.is_behind |= written.is_err();
        written
    }

    fn write(&mut self, sequence: u64, report: &ReportTask, outbox: &Outbox) -> io::Result<()> {
        let recorded: Vec<_> =
            self.held.iter().copied().filter(|&held| !outbox.is_pending(held)).collect();
        if recorded.len() == self.held.len() && self.bytes > KEEP_BYTES_MAX {
            self.clear()?;
        }
        let mut bytes = Vec::new();
        for sequence in recorded {
            if self.held.remove(&sequence) {
                encode(&Record::Recorded { sequence }, &mut bytes)?;
            }
        }
        encode(&Record::Added { sequence, report: report.clone() }, &mut bytes)?;
        self.file.write_at(self.bytes, &bytes)?;
        self.bytes += bytes.len() as u64;
        self.held.insert(sequence);
        self.sync_due.get_or_insert_with(|| Instant::now() + SYNC_AFTER);
        Ok(())
    }

    /// Returns whether any report is only in memory.
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Writes every report whose first write failed.
    ///
    /// # Errors
    ///
    /// If writing still fails. The remaining reports are only in memory.
    pub(crate) fn catch_up(&mut self, outbox: &Outbox) -> io::Result<()> {
        if !self.is_behind {
            return Ok(());
        }
        for (sequence, report) in outbox.pending() {
            if !self.held.contains(&sequence) {
                self.write(sequence, &report, outbox)?;
            }
        }
        self.is_behind = false;
        Ok(())
    }

    /// When to call [`take_unsynced`](Self::take_unsynced).
    pub(crate) fn sync_due(&self) -> Option<Instant> {
        self.sync_due
    }

    /// Returns a handle to the file if it still needs an fsync. Sync it on a thread that may block.
    pub(crate) fn take_unsynced(&mut self, outbox: &Outbox) -> Option<Arc<dyn DiskFile>> {
        self.sync_due = None;
        let waits = self.held.iter().any(|&held| outbox.is_pending(held));
        waits.then(|| Arc::clone(&self.file))
    }

    /// Closes the file on shutdown: truncates it if nothing is pending, and otherwise writes and
    /// fsyncs all pending reports.
    ///
    /// # Errors
    ///
    /// If the file cannot be written. Some reports are then lost, or resent and rejected.
    pub(crate) fn close(mut self, outbox: &Outbox) -> io::Result<()> {
        if outbox.len() == 0 {
            return self.clear();
        }
        self.catch_up(outbox)?;
        self.file.sync()
    }

    fn clear(&mut self) -> io::Result<()> {
        self.file.truncate(MAGIC.len() as u64)?;
        self.bytes = MAGIC.len() as u64;
        self.held.clear();
        Ok(())
    }
}

/// Replaces the file with one that contains only the pending reports.
fn rewrite(
    disk: &dyn Disk,
    pending: &BTreeMap<u64, ReportTask>,
) -> io::Result<(Arc<dyn DiskFile>, u64)> {
    let mut bytes = MAGIC.to_vec();
    for (&sequence, report) in pending {
        encode(&Record::Added { sequence, report: report.clone() }, &mut bytes)?;
    }
    let file = match disk.create(TEMPORARY) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(TEMPORARY)?,
        created => created?,
    };
    file.write_at(0, &bytes)?;
    file.truncate(bytes.len() as u64)?;
    if !pending.is_empty() {
        file.sync()?;
    }
    disk.rename(TEMPORARY, FILE)?;
    if !pending.is_empty() {
        disk.sync_directory()?;
    }
    Ok((file, bytes.len() as u64))
}

/// Continues the file, whose contents are `bytes`, after its last intact record.
fn reuse(disk: &dyn Disk, bytes: &[u8]) -> io::Result<(Arc<dyn DiskFile>, u64)> {
    let mut rest = &bytes[MAGIC.len()..];
    while let Some((_, after)) = decode(rest) {
        rest = after;
    }
    let (file, intact) = (disk.open(FILE)?, bytes.len() - rest.len());
    file.truncate(intact as u64)?;
    file.sync()?;
    Ok((file, intact as u64))
}

pub(super) fn encode(record: &Record, into: &mut Vec<u8>) -> io::Result<()> {
    let payload = local_format::encode(record).map_err(io::Error::other)?;
    let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
    into.extend_from_slice(&length.to_le_bytes());
    into.extend_from_slice(&crc32c::crc32c(&payload).to_le_bytes());
    into.extend_from_slice(&payload);
    Ok(())
}

/// Returns the pending reports in the intact prefix of the file.
pub(super) fn read(bytes: &[u8]) -> BTreeMap<u64, ReportTask> {
    let mut pending = BTreeMap::new();
    let mut rest = bytes.strip_prefix(MAGIC).unwrap_or_default();
    while let Some((record, after)) = decode(rest) {
        match record {
            Record::Added { sequence, report } => drop(pending.insert(sequence, report)),
            Record::Recorded { sequence } => drop(pending.remove(&sequence)),
        }
        rest = after;
    }
    if !rest.is_empty() {
        tracing::warn!(
            bytes = rest.len(),
            "dropped an incomplete record at the end of the outbox file"
        );
    }
    pending
}

/// Returns the attempt of every report in the intact prefix of the file.
fn attempts(bytes: &[u8]) -> Vec<Dispatch> {
    let (mut all, mut rest) = (Vec::new(), bytes.strip_prefix(MAGIC).unwrap_or_default());
    while let Some((record, after)) = decode(rest) {
        if let Record::Added { report, .. } = record {
            all.push(reported_dispatch(&report));
        }
        rest = after;
    }
    all
}

/// Returns whether an agent has reported the attempt, and if so makes that report durable.
pub(crate) fn keep_if_reported(dir: &Path, dispatch: &Dispatch) -> io::Result<bool> {
    let is_reported = attempts(&contents(&*existing_disk(dir)?)?).contains(dispatch);
    if is_reported {
        sync(dir)?;
    }
    Ok(is_reported)
}

/// Makes the journal in `dir` durable.
pub(super) fn sync(dir: &Path) -> io::Result<()> {
    let disk = existing_disk(dir)?;
    disk.open(FILE)?.sync()?;
    disk.sync_directory()
}

/// A keeper can outlive its worker's folder, and must not create it again.
fn existing_disk(dir: &Path) -> io::Result<Arc<dyn Disk>> {
    dir.metadata()?;
    platform::disk(dir)
}

fn contents(disk: &dyn Disk) -> io::Result<Vec<u8>> {
    disk.open(FILE)?.read_all()
}

/// Returns the attempts whose reports the next agent would find on this disk.
pub fn pending_attempts(disk: &dyn Disk) -> Vec<Dispatch> {
    read(&contents(disk).unwrap_or_default()).values().map(reported_dispatch).collect()
}

/// Whether the magic has a later version digit. Rewriting such a file would lose its reports.
fn is_newer(bytes: &[u8]) -> bool {
    let [name @ .., ours] = MAGIC;
    let version = bytes.strip_prefix(name).and_then(<[u8]>::first);
    version.is_some_and(|version| version.is_ascii_digit() && version > ours)
}

fn decode(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (head, rest) = bytes.split_at_checked(HEAD_BYTES)?;
    let (length, crc) = head.split_at(4);
    let length = u32::from_le_bytes(length.try_into().ok()?);
    let crc = u32::from_le_bytes(crc.try_into().ok()?);
    let (payload, rest) = rest.split_at_checked(length as usize)?;
    if crc32c::crc32c(payload) != crc {
        return None;
    }
    let record = local_format::decode(payload, bincode::config::standard()).ok()?;
    Some((record, rest))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::path::PathBuf;
    use std::pin::pin;
    use std::sync::OnceLock;
    use std::task::{Context, Wake, Waker};

    use quorate_model::{Attempt, Epoch, FencingToken, TaskId, Usage, WorkerId};

    use quorate_model::Outcome;

    use super::*;

    fn report(token: u64) -> ReportTask {
        ReportTask {
            task: TaskId::default(),
            attempt: Attempt(1),
            token: FencingToken(token),
            worker: WorkerId(1),
            epoch: Epoch(1),
            outcome: Outcome::Exited { code: 3 },
            usage: Usage::default(),
            is_job_over: Default::default(),
            error: Default::default(),
            files: Default::default(),
            calls: Default::default(),
        }
    }

    fn add(outbox: &Outbox, journal: &mut Journal, token: u64) -> u64 {
        let sequence = outbox.add(report(token));
        journal.append(sequence, &report(token), outbox).unwrap();
        sequence
    }

    fn tokens(outbox: &Outbox) -> Vec<u64> {
        outbox.send_all_again();
        std::iter::from_fn(|| outbox.next_to_send()).map(|(_, report)| report.token.0).collect()
    }

    #[test]
    fn killed_processes_are_stored_in_bytes_that_older_releases_ignore() {
        let mut killed = report(1);
        killed.usage.killed_processes.0 = 2;
        let mut bytes = MAGIC.to_vec();
        encode(&Record::Added { sequence: 1, report: killed.clone() }, &mut bytes).unwrap();
        encode(&Record::Added { sequence: 2, report: report(2) }, &mut bytes).unwrap();
        assert_eq!(read(&bytes), BTreeMap::from([(1, killed), (2, report(2))]));

        let first = &bytes[MAGIC.len() + HEAD_BYTES..];
        let (old, _): (Record, _) =
            bincode::serde::decode_from_slice(first, bincode::config::standard()).unwrap();
        assert!(matches!(old, Record::Added { report: old, .. } if old == report(1)));
    }

    #[test]
    fn outbox_of_a_newer_release_is_refused_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), b"QOUTBOX2 reports").unwrap();
        let error = Journal::open(dir.path()).unwrap_err();
        assert!(error.to_string().contains("newer release"), "{error}");
        assert_eq!(fs::read(dir.path().join(FILE)).unwrap(), b"QOUTBOX2 reports");
    }

    #[test]
    fn pending_reports_survive_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        let first = add(&outbox, &mut journal, 1);
        add(&outbox, &mut journal, 2);
        outbox.recorded(first);
        let third = add(&outbox, &mut journal, 3);
        drop((outbox, journal));

        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        assert_eq!(tokens(&outbox), [2, 3]);
        assert!(add(&outbox, &mut journal, 4) > third, "numbers are never used twice");
    }

    /// Notes how many reports the file has when the session is woken.
    struct Session(PathBuf, OnceLock<usize>);

    impl Wake for Session {
        fn wake(self: Arc<Self>) {
            self.1.get_or_init(|| read(&fs::read(&self.0).unwrap()).len());
        }
    }

    #[test]
    fn only_the_report_of_a_process_is_sent_before_it_is_saved() {
        for (outcome, saved) in [(Outcome::Returned, 1), (Outcome::Exited { code: 3 }, 0)] {
            let dir = tempfile::tempdir().unwrap();
            let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
            let session = Arc::new(Session(dir.path().join(FILE), OnceLock::new()));
            let (waker, news) = (Waker::from(Arc::clone(&session)), pin!(outbox.news()));
            assert!(news.poll(&mut Context::from_waker(&waker)).is_pending());
            journal.report(&outbox, &ReportTask { outcome, ..report(1) });
            assert_eq!(session.1.get(), Some(&saved));
            assert_eq!(read(&fs::read(&session.0).unwrap()).len(), 1);
        }
    }

    #[test]
    fn retries_a_failed_write() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        add(&outbox, &mut journal, 1);
        // A read-only handle makes writes fail, like a full disk.
        let sound = std::mem::replace(
            &mut journal.file,
            Arc::new(File::open(dir.path().join(FILE)).unwrap()),
        );
        let sequence = outbox.add(report(2));
        assert!(journal.append(sequence, &report(2), &outbox).is_err());
        assert!(journal.catch_up(&outbox).is_err());
        journal.file = sound;
        journal.catch_up(&outbox).unwrap();
        assert_eq!(tokens(&outbox), [1, 2], "all reports are still sent");
        drop((outbox, journal));
        let (outbox, _) = Outbox::open(dir.path()).unwrap();
        assert_eq!(tokens(&outbox), [1, 2]);
    }

    #[test]
    fn opens_on_a_full_disk_and_drops_a_torn_tail() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        add(&outbox, &mut journal, 1);
        journal.file.write_at(journal.bytes, b"torn").unwrap();
        std::os::unix::fs::symlink("/dev/full", dir.path().join("outbox.new")).unwrap();
        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        add(&outbox, &mut journal, 2);
        assert_eq!(tokens(&Outbox::open(dir.path()).unwrap().0), [1, 2]);
    }

    #[test]
    fn every_torn_tail_leaves_the_records_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        add(&outbox, &mut journal, 1);
        let whole = journal.bytes;
        add(&outbox, &mut journal, 2);
        let bytes = fs::read(dir.path().join(FILE)).unwrap();
        for cut in 0..bytes.len() {
            let kept = read(&bytes[..cut]).len();
            assert_eq!(kept, usize::from(cut as u64 >= whole), "cut at {cut}");
        }
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(read(&flipped).len() < 2, "a flipped bit at {at} was not detected");
        }
    }

    #[test]
    fn gives_space_back_once_nothing_is_pending() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        for token in 0..2_000 {
            let sequence = add(&outbox, &mut journal, token);
            outbox.recorded(sequence);
        }
        assert!(journal.bytes < 2 * KEEP_BYTES_MAX, "{} bytes", journal.bytes);
        journal.close(&outbox).unwrap();
        assert_eq!(fs::metadata(dir.path().join(FILE)).unwrap().len(), MAGIC.len() as u64);
    }

    #[test]
    fn asks_for_a_sync_only_while_a_report_waits() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, mut journal) = Outbox::open(dir.path()).unwrap();
        let first = add(&outbox, &mut journal, 1);
        assert!(journal.sync_due().is_some());
        outbox.recorded(first);
        assert!(journal.take_unsynced(&outbox).is_none());
        add(&outbox, &mut journal, 2);
        journal.take_unsynced(&outbox).unwrap().sync().unwrap();
        assert!(journal.sync_due().is_none());
    }
}
