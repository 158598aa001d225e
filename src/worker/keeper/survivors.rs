//! Finds and kills processes that outlived their keeper.
//!
//! - With PID namespaces, no process can outlive its keeper.
//! - A cgroup survives if its keeper and watcher are killed together. The next keeper kills the
//!   whole cgroup, using the path that the old keeper recorded.
//! - Otherwise a keeper killed by SIGKILL can leave processes behind. They are found through the
//!   sandboxes recorded in a file, and through the [`MARKER`] environment variable, which a process
//!   keeps when it changes its process group or session. A process that clears its environment is
//!   not found, which is why `pgroup` gives a weaker guarantee.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::super::sys;
use super::wire::MARKER;
use crate::sys::BootNs;

/// The file that lists the open sandboxes.
const FILE: &str = "keeper.cells";

/// The file that holds the path of the sandboxes' cgroup, if there is one.
const GROUP_FILE: &str = "keeper.cgroup";

/// The header is the boot id, padded with zeros, and then the [`place`] of the folder.
const HEADER_BYTES: usize = 64;
const PLACE_BYTES: usize = 16;

/// A record is a pid and its start time, both little-endian u64. A free record is all zeros.
const RECORD_BYTES: usize = 16;

/// `/proc` rounds start times down to 10 ms. A process matches a record if their start times differ
/// by at most this much.
const START_SLACK_NS: u64 = 30_000_000;

/// Nanoseconds per unit of the start time in `/proc/PID/stat` (USER_HZ is 100 on every
/// architecture that Linux still has).
const TICK_NS: u64 = 10_000_000;

/// How many consecutive scans must find no process.
const CLEAN_LOOKS_MIN: u32 = 2;

/// Poll interval while waiting for killed processes to exit.
const RECHECK: Duration = Duration::from_millis(5);

/// The open sandboxes, recorded for the next keeper. The file is never fsynced, because it is
/// irrelevant after a reboot.
#[derive(Debug)]
pub(super) struct SandboxRegistry {
    file: File,
    free: BTreeSet<u64>,
    records: u64,
}

/// The position of a sandbox's record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot(u64);

impl SandboxRegistry {
    /// Creates an empty ledger.
    pub(super) fn create(dir: &Path) -> io::Result<Self> {
        let file =
            OpenOptions::new().write(true).create(true).truncate(true).open(dir.join(FILE))?;
        let mut header = boot_id().into_bytes();
        header.resize(HEADER_BYTES - PLACE_BYTES, 0);
        header.extend(place(dir)?);
        file.write_all_at(&header, 0)?;
        Ok(Self { file, free: BTreeSet::new(), records: 0 })
    }

    /// Records a sandbox. A write error does not fail the task, since the environment marker
    /// remains.
    pub(super) fn note(&mut self, pid: u32, started: BootNs) -> Slot {
        let slot = self.free.pop_first().unwrap_or_else(|| {
            self.records += 1;
            self.records - 1
        });
        self.write(slot, pid, started);
        Slot(slot)
    }

    /// Clears a sandbox's record.
    pub(super) fn clear_record(&mut self, slot: Slot) {
        self.write(slot.0, 0, BootNs(0));
        self.free.insert(slot.0);
    }

    fn write(&self, slot: u64, pid: u32, started: BootNs) {
        let mut record = [0; RECORD_BYTES];
        record[..8].copy_from_slice(&u64::from(pid).to_le_bytes());
        record[8..].copy_from_slice(&started.0.to_le_bytes());
        let offset = HEADER_BYTES as u64 + slot * RECORD_BYTES as u64;
        if let Err(error) = self.file.write_all_at(&record, offset) {
            tracing::warn!(%error, "cannot update the list of task sandboxes on disk");
        }
    }
}

/// Records the cgroup that contains all sandboxes, for the next keeper.
pub(super) fn note_group(dir: &Path, group: &Path) -> io::Result<()> {
    fs::write(dir.join(GROUP_FILE), group.as_os_str().as_bytes())
}

/// Kills the cgroup of an earlier keeper, if it still exists, and waits until it is removed. Its
/// name is unique, even across reboots.
fn kill_group(dir: &Path) {
    let Ok(group) = fs::read(dir.join(GROUP_FILE)) else { return };
    let group = Path::new(OsStr::from_bytes(&group));
    if fs::write(group.join("cgroup.kill"), "1").is_ok() {
        tracing::info!(
            group = %group.display(),
            "killing leftover processes in the previous keeper's cgroup"
        );
    }
    remove_group(group);
}

/// Removes a killed cgroup and any child cgroups that tasks created, waiting until they are empty.
pub(super) fn remove_group(group: &Path) {
    while !is_removed(group) {
        std::thread::sleep(RECHECK);
    }
}

fn is_removed(group: &Path) -> bool {
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            is_removed(&entry.path());
        }
    }
    !fs::remove_dir(group).is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy)
}

/// Kills the processes that an earlier keeper in `dir` left behind, and waits until they are gone.
/// The output files of its tasks are under `attempts`.
pub(super) fn kill(dir: &Path, attempts: &str) {
    let path = dir.join(FILE);
    if !path.exists() {
        return; // There was no earlier keeper.
    }
    // The records in a copy of the folder name the processes of the original, which may be live.
    let is_own = !is_copy(dir, &path);
    if is_own {
        kill_group(dir);
    }
    let noted = read_noted(&path).ok().filter(|_| is_own).unwrap_or_default();
    let mut killed = BTreeSet::new();
    // A single scan can miss a process that is in the middle of an exec.
    let mut clean_looks = 0;
    while clean_looks < CLEAN_LOOKS_MIN {
        let found = survivors(&noted, attempts);
        clean_looks = if found.is_empty() { clean_looks + 1 } else { 0 };
        for &pid in &found {
            if killed.insert(pid) {
                tracing::warn!(pid, "killing a process that outlived its keeper");
            }
            // Either the process is gone, or the next scan finds it again.
            let _ = sys::signal_process(pid, libc::SIGKILL);
        }
        std::thread::sleep(RECHECK);
    }
}

/// Identifies a folder within one boot, by its device and its inode.
fn place(dir: &Path) -> io::Result<Vec<u8>> {
    let folder = dir.metadata()?;
    Ok([folder.dev(), folder.ino()].map(u64::to_le_bytes).concat())
}

/// Returns whether the ledger was written in another folder. Before 0.5.0, it records no folder.
fn is_copy(dir: &Path, ledger: &Path) -> bool {
    let bytes = fs::read(ledger).unwrap_or_default();
    let written = bytes.get(HEADER_BYTES - PLACE_BYTES..HEADER_BYTES);
    let written = written.filter(|it| **it != [0; PLACE_BYTES]);
    written.is_some_and(|written| place(dir).is_ok_and(|own| own != written))
}

/// Returns every process that is in the ledger or carries the environment marker.
fn survivors(noted: &[(u32, BootNs)], attempts: &str) -> Vec<u32> {
    let prefix = format!("{MARKER}={attempts}/");
    processes().filter(|&pid| is_noted(pid, noted) || is_marked(pid, &prefix)).collect()
}

fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns whether this is the recorded process, and not another that reuses its pid.
fn is_noted(pid: u32, noted: &[(u32, BootNs)]) -> bool {
    let Some(&(_, noted_at)) = noted.iter().find(|(group, _)| *group == pid) else { return false };
    let Some(stat) = Stat::of(pid) else { return false };
    !stat.is_ending && stat.started.0.abs_diff(noted_at.0) <= START_SLACK_NS
}

/// Returns whether a process has an environment entry that starts with `prefix`.
fn is_marked(pid: u32, prefix: &str) -> bool {
    // The environment is unreadable if the process is gone or belongs to another user.
    environ(pid).is_ok_and(|environ| has_entry(&environ, prefix))
}

fn environ(pid: u32) -> io::Result<Vec<u8>> {
    fs::read(format!("/proc/{pid}/environ"))
}

fn has_entry(environ: &[u8], prefix: &str) -> bool {
    environ.split(|&byte| byte == 0).any(|entry| entry.starts_with(prefix.as_bytes()))
}

fn read_noted(path: &PathBuf) -> io::Result<Vec<(u32, BootNs)>> {
    let bytes = fs::read(path)?;
    let (header, records) = bytes.split_at_checked(HEADER_BYTES).unwrap_or_default();
    if header.is_empty() || !header.starts_with(boot_id().as_bytes()) {
        return Ok(Vec::new());
    }
    let (records, _) = records.as_chunks::<RECORD_BYTES>();
    let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |sum, &byte| sum << 8 | u64::from(byte));
    let records = records.iter().map(|record| (number(&record[..8]), number(&record[8..])));
    let noted = records.filter_map(|(group, at)| Some((u32::try_from(group).ok()?, BootNs(at))));
    Ok(noted.filter(|(group, _)| *group > 1).collect())
}

/// Returns the id of the current boot. Pids and start times are valid only within one boot.
pub(crate) fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Fields of `/proc/PID/stat`.
struct Stat {
    /// The process is a zombie or is exiting.
    is_ending: bool,
    started: BootNs,
}

/// The kernel's `PF_EXITING`, in the flags of a process.
const FLAG_EXITING: u64 = 4;

impl Stat {
    fn of(pid: u32) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The command name is in parentheses and may itself contain parentheses. After it, the
        // state is field 1, the flags are field 7 and the start time is field 20.
        let (_, fields) = text.rsplit_once(')')?;
        let mut fields = fields.split_ascii_whitespace();
        let state = fields.next()?;
        let flags: u64 = fields.nth(5)?.parse().ok()?;
        let ticks: u64 = fields.nth(12)?.parse().ok()?;
        let is_ending = matches!(state, "Z" | "X") || flags & FLAG_EXITING != 0;
        Some(Self { is_ending, started: BootNs(ticks * TICK_NS) })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    use super::*;

    #[test]
    fn identifies_a_process_by_pid_and_start_time() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let (pid, now) = (child.id(), sys::boottime());
        assert!(is_noted(pid, &[(pid, now)]));
        assert!(!is_noted(pid, &[(pid, BootNs(now.0 - 2_000_000_000))]), "a reused pid");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn kills_only_recorded_and_marked_processes() {
        let dir = tempfile::tempdir().unwrap();
        let attempts = dir.path().join("attempts").to_str().unwrap().to_owned();
        let mut registry = SandboxRegistry::create(dir.path()).unwrap();
        let mut noted = Command::new("sleep").arg("60").process_group(0).spawn().unwrap();
        registry.note(noted.id(), sys::boottime());
        let marker = format!("{attempts}/r/0-1/output");
        let mut marked = Command::new("sleep").arg("60").env(MARKER, marker).spawn().unwrap();
        let mut other = Command::new("sleep").arg("60").env(MARKER, "/x").spawn().unwrap();
        let ended = registry.note(other.id(), sys::boottime());
        registry.clear_record(ended);

        let waits = std::thread::spawn(move || {
            noted.wait().unwrap();
            marked.wait().unwrap();
        });
        kill(dir.path(), &attempts);
        waits.join().unwrap();
        assert!(other.try_wait().unwrap().is_none());
        other.kill().unwrap();
        other.wait().unwrap();
    }

    #[test]
    fn ignores_records_from_another_boot() {
        let dir = tempfile::tempdir().unwrap();
        let mut registry = SandboxRegistry::create(dir.path()).unwrap();
        registry.note(77, BootNs(5));
        assert_eq!(read_noted(&dir.path().join(FILE)).unwrap(), [(77, BootNs(5))]);
        registry.file.write_all_at(b"another boot", 0).unwrap();
        assert_eq!(read_noted(&dir.path().join(FILE)).unwrap(), []);
    }
}
