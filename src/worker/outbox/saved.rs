//! Results that wait for the next agent, one fsynced file each, in the format of the journal.
//!
//! Only an agent writes the journal, and whatever is in the journal is sent. These files hold the
//! other results: those collected without an agent, and those whose artifacts are being copied.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use quorate_model::command::ReportTask;
use quorate_model::{FencingToken, TaskId};

use super::journal::{self, Record};

const FOLDER: &str = "results";

/// Enough for the contents of both pipes as log lines, and for the largest report.
const ROOM_BYTES: usize = 512 * 1024;

/// The saved results in a worker directory.
#[derive(Clone, Debug)]
pub struct SavedResults {
    dir: PathBuf,
}

impl SavedResults {
    /// Uses the worker directory `dir`.
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    fn path(&self, task: TaskId, token: FencingToken) -> PathBuf {
        self.dir.join(FOLDER).join(format!("{}-{}-{}", task.run, task.index, token.0))
    }

    fn create(&self, path: &Path) -> io::Result<File> {
        match fs::create_dir(self.dir.join(FOLDER)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            Ok(()) | Err(_) => File::create(path),
        }
    }

    /// Fails if the disk has no room to finish an attempt.
    pub(crate) fn check_room(&self, task: TaskId, token: FencingToken) -> io::Result<()> {
        let path = self.path(task, token).with_extension("new");
        let written = self.create(&path)?.write_all(&vec![0; ROOM_BYTES]);
        let removed = fs::remove_file(path);
        written.and(removed)
    }

    /// Saves a result durably.
    pub fn save(&self, report: ReportTask) -> io::Result<()> {
        // An agent may have reported the attempt and cleaned its workspace just before it died. Its
        // report is the right one, and must not be lost while this one survives.
        journal::sync(&self.dir)?;
        let path = self.path(report.task, report.token);
        let (mut bytes, new) = (journal::MAGIC.to_vec(), path.with_extension("new"));
        journal::encode(&Record::Added { sequence: 0, report }, &mut bytes)?;
        let mut file = self.create(&new)?;
        file.write_all(&bytes)?;
        file.sync_data()?;
        fs::rename(new, path)?;
        File::open(self.dir.join(FOLDER))?.sync_all()?;
        File::open(&self.dir)?.sync_all()
    }

    /// Returns the saved result of an attempt.
    pub(crate) fn get(&self, task: TaskId, token: FencingToken) -> Option<ReportTask> {
        read(&self.path(task, token))
    }

    /// Removes the saved result of an attempt. One that stays is merely reported again.
    pub(crate) fn remove(&self, task: TaskId, token: FencingToken) {
        let _ = fs::remove_file(self.path(task, token));
    }

    /// Returns every intact result, oldest attempt first.
    pub(crate) fn all(&self) -> Vec<ReportTask> {
        let entries = fs::read_dir(self.dir.join(FOLDER)).into_iter().flatten().flatten();
        let mut reports: Vec<_> = entries.filter_map(|entry| read(&entry.path())).collect();
        reports.sort_by_key(|report| (report.token, report.task));
        reports
    }

    /// Fsyncs the journal, which must have every saved result by now, and removes the files.
    pub(crate) fn clear(&self) -> io::Result<()> {
        let folder = self.dir.join(FOLDER);
        if !folder.exists() {
            return Ok(());
        }
        journal::sync(&self.dir)?;
        fs::remove_dir_all(folder)
    }
}

fn read(path: &Path) -> Option<ReportTask> {
    journal::read(&fs::read(path).ok()?).into_values().next()
}
