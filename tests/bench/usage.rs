//! The CPU time, memory and disk space that processes use, from `/proc` and the file system.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

use crate::works::{Result, cpu_seconds, text};

/// The largest error of a difference in `/proc/PID/stat`: a tick each for user and system time.
const STAT_ERROR_SECONDS: f64 = 0.02;

/// Measures the CPU time that one process uses after the timer starts.
#[derive(Debug)]
pub(crate) struct CpuTimer {
    pid: u32,
    begun: Instant,
    total: f64,
    threads: BTreeMap<OsString, f64>,
}

impl CpuTimer {
    pub(crate) fn start(pid: u32) -> Result<Self> {
        let (total, threads) = (cpu_seconds(&[pid])?, thread_seconds(pid)?);
        Ok(Self { pid, begun: Instant::now(), total, threads })
    }

    /// The CPU seconds so far. The scheduler counts nanoseconds, but only for living threads. The
    /// process total also covers threads that have exited, but counts in ticks of 10 ms.
    pub(crate) fn seconds(&self) -> Result<f64> {
        let used = |(thread, now): (OsString, f64)| now - self.threads.get(&thread).unwrap_or(&0.0);
        let precise: f64 = thread_seconds(self.pid)?.into_iter().map(used).sum();
        let total = cpu_seconds(&[self.pid])? - self.total;
        Ok(if total - precise > STAT_ERROR_SECONDS { total } else { precise })
    }

    /// The CPU use so far, in percent of one core.
    pub(crate) fn percent(&self) -> Result<f64> {
        Ok(self.seconds()? / self.begun.elapsed().as_secs_f64() * 100.0)
    }
}

fn thread_seconds(pid: u32) -> Result<BTreeMap<OsString, f64>> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_err(text)?;
    let read = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let nanoseconds: f64 = stat.split_whitespace().next()?.parse().ok()?;
        Some((thread.file_name(), nanoseconds / 1e9))
    };
    Ok(threads.flatten().filter_map(read).collect())
}

/// The memory of one process, in MiB.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory {
    pub(crate) resident: f64,
    /// The part of `resident` that no file backs: the heap and the stacks.
    pub(crate) anonymous: f64,
    /// The highest value of `resident` so far.
    pub(crate) peak: f64,
}

impl Memory {
    pub(crate) fn of(pid: u32) -> Result<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).map_err(text)?;
        let mib = |field: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(field));
            let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
            kib.map(|kib| kib / 1_024.0).ok_or_else(|| format!("process {pid} has exited"))
        };
        Ok(Self { resident: mib("VmRSS:")?, anonymous: mib("RssAnon:")?, peak: mib("VmHWM:")? })
    }
}

/// The proportional set size of a process and its descendants, in MiB.
pub(crate) fn shared_mib(pid: u32) -> Result<f64> {
    let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).map_err(text)?;
    let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    // Each thread lists only the children that it has started.
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_err(text)?.flatten();
    let lists = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok());
    let children: String = lists.collect();
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    // A child may have exited since.
    Ok(kib.unwrap_or(0.0) / 1_024.0 + children.flat_map(shared_mib).sum::<f64>())
}

/// The allocated MiB of each entry of a folder.
pub(crate) fn disk_mib(folder: &Path) -> Result<BTreeMap<String, f64>> {
    let measure = |entry: fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        (name, blocks(&entry.path()) as f64 / 2_048.0)
    };
    Ok(fs::read_dir(folder).map_err(text)?.flatten().map(measure).collect())
}

/// The 512-byte blocks of a file or a tree. A file that is deleted meanwhile has none.
fn blocks(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return 0;
    };
    let entries = metadata.is_dir().then(|| fs::read_dir(path).ok()).flatten();
    let inside = entries.into_iter().flatten().flatten().map(|entry| blocks(&entry.path()));
    metadata.blocks() + inside.sum::<u64>()
}
