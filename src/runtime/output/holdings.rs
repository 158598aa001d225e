//! The logs and artifacts on one node: its packs, and the originals of its embedded worker.
//!
//! Every function here blocks. Findings of damage are kept in memory until a repair. After a
//! restart, a reader or the scrub finds the damage again.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::RunId;

use super::copies::{Condition, FileRange, Form, Holding, Miss, Stored};
use super::directory::{AttemptDir, run_directory};
use super::local_copy::{LocalCopy, is_damage};
use super::manifest::PartId;
use super::replicas::pack::Pack;
use super::replicas::{PartWriter, ReplicaStore};
use super::retention::{RunDirectories as _, tombstones};
use crate::protocol::project::FilePart;

/// See the [module](self).
#[derive(Debug)]
pub struct Holdings {
    packs: Arc<ReplicaStore>,
    /// The `attempts` folder of the embedded worker. It need not exist.
    originals: PathBuf,
    findings: Mutex<Findings>,
}

#[derive(Debug, Default)]
struct Findings {
    damaged: BTreeSet<(PartId, Form)>,
    /// Runs that the leader has yet to hear about.
    suspects: BTreeSet<RunId>,
    damaged_total: u64,
}

impl Holdings {
    pub fn new(packs: Arc<ReplicaStore>, originals: PathBuf) -> Self {
        let holdings = Self { packs, originals, findings: Mutex::default() };
        holdings.enable_tombstones();
        holdings
    }

    /// This fails without a worker, and on a full disk. Each scrub tries again.
    fn enable_tombstones(&self) {
        for folder in self.folders() {
            let _ = fs::create_dir(tombstones(folder));
        }
    }

    pub fn packs(&self) -> &Arc<ReplicaStore> {
        &self.packs
    }

    fn folders(&self) -> [&Path; 2] {
        [self.packs.folder(), &self.originals]
    }

    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn original(&self, id: PartId) -> AttemptDir {
        AttemptDir::of(&self.originals, id.task, id.attempt)
    }

    fn open(&self, id: PartId, form: Form) -> io::Result<LocalCopy> {
        Ok(match form {
            Form::Pack => {
                LocalCopy::Pack(Pack::open(File::open(self.packs.pack(id.task, id.attempt))?)?)
            }
            Form::Original => LocalCopy::Original(self.original(id)),
        })
    }

    /// Reads a range of a file or of a manifest. The caller verifies the bytes.
    pub fn read(&self, form: Form, range: &FileRange) -> Result<FilePart, Miss> {
        let FileRange { id, path, offset, length } = range;
        let read = self.open(*id, form).and_then(|it| it.read(path.as_deref(), *offset, *length));
        read.map_err(|error| {
            if is_damage(&error) {
                Miss::Damaged
            } else if error.kind() != io::ErrorKind::NotFound {
                Miss::Unavailable(error.to_string())
            } else if self.is_expired(*id) || self.has_tombstone(id.task.run) {
                Miss::Removed
            } else {
                Miss::Absent
            }
        })
    }

    /// Checks which files of a part exist, and their sizes, without reading them.
    pub fn inspect(&self, stored: &Stored) -> Holding {
        let id = stored.id;
        let conditions = Form::ALL.map(|form| self.condition(stored, form));
        Holding {
            condition: conditions.into_iter().max().unwrap_or(Condition::Absent),
            is_expired: self.is_expired(id),
            has_tombstone: self.has_tombstone(id.task.run),
        }
    }

    fn condition(&self, stored: &Stored, form: Form) -> Condition {
        let id = stored.id;
        if form == Form::Pack && self.packs.is_arriving(id.task, id.attempt) {
            return Condition::Arriving;
        }
        let files = match self.open(id, form).and_then(|copy| copy.list(id.part)) {
            Ok(files) if !files.is_empty() => files,
            // Without a checksum, nothing says that the attempt had this part.
            Err(error) if is_damage(&error) && stored.checksum.is_some() => {
                return Condition::Damaged;
            }
            Ok(_) | Err(_) => return Condition::Absent,
        };
        let bytes: u64 = files.iter().map(|(_, size)| size).sum();
        let is_damaged = stored.checksum.is_some_and(|checksum| checksum.bytes != bytes)
            || self.findings().damaged.contains(&(id, form));
        if is_damaged { Condition::Damaged } else { Condition::Intact }
    }

    /// Reads every byte of this node's copies of a part, and records damage. `pace` gets the size
    /// of each read, and stops the check by returning `false`.
    pub fn verify(&self, stored: &Stored, pace: &mut dyn FnMut(u64) -> bool) {
        let id = stored.id;
        // Only a pack has checksums of its own.
        for form in
            Form::ALL.into_iter().filter(|&it| it == Form::Pack || stored.checksum.is_some())
        {
            let verify = |copy: LocalCopy| copy.verify(id.part, stored.checksum, pace);
            match self.open(id, form).and_then(verify) {
                Ok(()) => self.clear(id, form),
                Err(error) if is_damage(&error) => self.mark_damaged(id, form),
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.clear(id, form),
                Err(error) => tracing::debug!(task = %id.task, %error, "cannot scrub a copy"),
            }
        }
    }

    pub fn mark_damaged(&self, id: PartId, form: Form) {
        let mut findings = self.findings();
        if findings.damaged.insert((id, form)) {
            findings.suspects.insert(id.task.run);
            findings.damaged_total += 1;
            let PartId { task, attempt, part } = id;
            tracing::warn!(%task, %attempt, ?part, ?form, "found a damaged copy of task output");
        }
    }

    fn clear(&self, id: PartId, form: Form) {
        let mut findings = self.findings();
        if findings.damaged.remove(&(id, form)) {
            findings.suspects.insert(id.task.run);
        }
    }

    /// Returns how many damaged copies were found since the start.
    pub fn damaged_total(&self) -> u64 {
        self.findings().damaged_total
    }

    /// Returns the runs whose copies the leader should count again.
    pub fn take_suspects(&self, count_max: usize) -> Vec<RunId> {
        let suspects = &mut self.findings().suspects;
        std::iter::from_fn(|| suspects.pop_first()).take(count_max).collect()
    }

    /// Completes a repair. The new pack takes the place of a damaged original.
    pub fn install(&self, stored: &Stored, writer: PartWriter) -> io::Result<()> {
        let id = stored.id;
        let is_replacement = stored.checksum.is_some()
            && self.condition(stored, Form::Original) == Condition::Damaged;
        self.packs.install(writer, is_replacement)?;
        self.clear(id, Form::Pack);
        if is_replacement {
            self.original(id).remove(id.part)?;
            self.clear(id, Form::Original);
        }
        Ok(())
    }

    fn is_expired(&self, id: PartId) -> bool {
        let marker = |folder| id.part.marker(&run_directory(folder, id.task.run));
        self.folders().into_iter().any(|folder| marker(folder).exists())
    }

    fn has_tombstone(&self, run: RunId) -> bool {
        self.folders().into_iter().any(|folder| run_directory(&tombstones(folder), run).exists())
    }

    /// Records that retention has removed a run's files on another node, which may be lost later.
    pub fn add_tombstone(&self, run: RunId) -> io::Result<()> {
        File::create(run_directory(&tombstones(self.packs.folder()), run)).map(drop)
    }

    /// Lists the runs that have files, a tombstone or a finding here.
    pub fn runs(&self) -> BTreeSet<RunId> {
        self.enable_tombstones();
        let folders = self.folders().into_iter().flat_map(|it| [it.to_owned(), tombstones(it)]);
        let entries = folders.filter_map(|folder| fs::read_dir(folder).ok()).flatten().flatten();
        let mut runs: BTreeSet<RunId> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        runs.extend(self.findings().damaged.iter().map(|(id, _)| id.task.run));
        runs
    }

    /// Drops the tombstones and the findings of a deleted run.
    pub fn forget(&self, run: RunId) {
        self.findings().damaged.retain(|(id, _)| id.task.run != run);
        for folder in self.folders() {
            let _ = fs::remove_file(run_directory(&tombstones(folder), run));
        }
    }
}
