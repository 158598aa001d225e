//! Fault injection tools built on strace, libfaketime and cgroups.

use std::fs;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::harness::node::signal;
use crate::harness::wait::within;

/// How long `strace` may take to attach or detach.
const STRACE: Duration = Duration::from_secs(10);

/// Counts the files and cgroups created, to give each a unique name.
static MADE: AtomicU32 = AtomicU32::new(0);

/// Injects faults into a process's system calls until dropped.
#[derive(Debug)]
pub(crate) struct Tracer {
    strace: Child,
    log: PathBuf,
}

impl Tracer {
    /// Injects faults into a process's fsyncs. `how` uses the syntax of `strace --inject`.
    ///
    /// # Errors
    ///
    /// Returns the reason if `strace` cannot attach.
    pub(crate) fn attach(pid: u32, how: &str, folder: &Path) -> Result<Self, String> {
        let log = folder.join(format!("strace{}", MADE.fetch_add(1, Ordering::Relaxed)));
        let syncs = "fdatasync,fsync,sync_file_range";
        let strace = Command::new("strace")
            .args(["-f", "-qq", "-e", &format!("trace={syncs}")])
            .args(["-e", &format!("inject={syncs}:{how}"), "-p", &pid.to_string(), "-o"])
            .arg(&log)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("strace: {error}"))?;
        let mut tracer = Self { strace, log };
        let status = format!("/proc/{pid}/status");
        let attached = within(STRACE, || {
            let ended = tracer.strace.try_wait().ok().flatten().is_some();
            let text = fs::read_to_string(&status).unwrap_or_default();
            let traced = text.lines().any(|line| {
                line.strip_prefix("TracerPid:").is_some_and(|tracer| tracer.trim() != "0")
            });
            (ended || traced).then_some(traced)
        });
        match attached {
            Some(true) => Ok(tracer),
            Some(false) | None => Err("strace cannot trace here".to_owned()),
        }
    }

    /// How many calls have been affected.
    pub(crate) fn hits(&self) -> usize {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let marks = ["(INJECTED)", "(DELAYED)", "stopped by"];
        text.lines().filter(|line| marks.iter().any(|mark| line.contains(mark))).count()
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // On SIGTERM strace detaches first. SIGKILL would leave the traced process stopped.
        if self.strace.try_wait().is_ok_and(|status| status.is_none()) {
            signal("TERM", &[self.strace.id()]);
        }
        let _ = within(STRACE, || self.strace.try_wait().ok().flatten());
        drop(self.strace.kill());
        drop(self.strace.wait());
    }
}

/// The paths where Debian installs libfaketime.
const FAKETIME: [&str; 2] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
];

/// Adjustable wall clocks, one per process.
#[derive(Debug)]
pub(crate) struct Clocks {
    library: &'static str,
    folder: PathBuf,
}

impl Clocks {
    /// Creates the clock files' directory in `folder`.
    ///
    /// # Errors
    ///
    /// Fails if libfaketime is missing or the directory cannot be created.
    pub(crate) fn create(folder: &Path) -> Result<Self, String> {
        let library = FAKETIME.into_iter().find(|path| Path::new(path).exists());
        let library = library.ok_or("libfaketime (Debian: faketime) is not installed")?;
        let clocks = Self { library, folder: folder.join("clocks") };
        fs::create_dir_all(&clocks.folder).map_err(|error| error.to_string())?;
        Ok(clocks)
    }

    /// The environment that a process needs. `{}` stands for the process name.
    pub(crate) fn env(&self) -> Vec<(String, String)> {
        let file = self.folder.join("{}").display().to_string();
        let pairs = [
            ("LD_PRELOAD", self.library),
            ("FAKETIME_TIMESTAMP_FILE", &file),
            // The file is read again after a second.
            ("FAKETIME_CACHE_DURATION", "1"),
            // Only the wall clock may jump; the others are monotonic by contract.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Sets a process's clock offset in seconds.
    pub(crate) fn set(&self, process: &str, seconds: i64) -> io::Result<()> {
        fs::write(self.folder.join(process), format!("{seconds:+}\n"))
    }
}

/// The period over which the CPU quota is enforced.
const QUOTA_PERIOD_US: u32 = 50_000;

/// A cgroup limit shared by some processes. Removed on drop.
#[derive(Debug)]
pub(super) struct Limit {
    root: PathBuf,
    group: PathBuf,
}

impl Limit {
    /// Limits the processes and their children to a percentage of one core.
    ///
    /// # Errors
    ///
    /// Returns the reason if the cgroup cannot be created.
    pub(super) fn cpu(processes: &[u32], percent: u32) -> Result<Self, String> {
        let (quota, period) = (QUOTA_PERIOD_US / 100 * percent, QUOTA_PERIOD_US.to_string());
        let old = [("cpu.cfs_period_us", period.clone()), ("cpu.cfs_quota_us", quota.to_string())];
        Self::set(processes, "cpu", &old, ("cpu.max", format!("{quota} {period}")))
    }

    /// Limits the processes to `mib` MiB beyond their current usage.
    ///
    /// # Errors
    ///
    /// Returns the reason if the cgroup cannot be created.
    pub(super) fn memory(processes: &[u32], mib: u32) -> Result<Self, String> {
        // Otherwise the kernel would kill only tasks, and never the node.
        processes.iter().for_each(|pid| drop(fs::write(format!("/proc/{pid}/oom_score_adj"), "0")));
        let bytes = (u64::from(mib) << 20).to_string();
        let old = [("memory.limit_in_bytes", bytes.clone())];
        Self::set(processes, "memory", &old, ("memory.max", bytes))
    }

    /// Creates a cgroup with the `new` setting on cgroup v2, or the `old` settings on cgroup v1.
    fn set(
        processes: &[u32],
        what: &str,
        old: &[(&str, String)],
        new: (&str, String),
    ) -> Result<Self, String> {
        let all = Path::new("/sys/fs/cgroup");
        let is_old = all.join(what).join(old[0].0).exists();
        let (root, settings) =
            if is_old { (all.join(what), old) } else { (all.to_owned(), &[new][..]) };
        let made = MADE.fetch_add(1, Ordering::Relaxed);
        let group = root.join(format!("quorate-test-{}-{made}", std::process::id()));
        let made = fs::create_dir(&group);
        let limit = Self { root, group };
        let write = |(file, value): &(&str, String)| fs::write(limit.group.join(file), value);
        let set = made.and_then(|()| settings.iter().try_for_each(write));
        set.map_err(|error| format!("no limits in {}: {error}", limit.root.display()))?;
        // A process that has exited needs no limit.
        processes.iter().for_each(|&pid| move_to(&limit.group, pid));
        Ok(limit)
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        let _ = within(STRACE, || {
            // A keeper that starts under a CPU quota creates a cgroup for its tasks.
            let tasks = self.group.join("quorate-tasks");
            let read = |group: &Path| fs::read_to_string(group.join("cgroup.procs"));
            let text = read(&self.group).unwrap_or_default() + &read(&tasks).unwrap_or_default();
            for pid in text.lines().filter_map(|line| line.parse().ok()) {
                move_to(&self.root, pid);
            }
            drop(fs::remove_dir(tasks));
            fs::remove_dir(&self.group).is_ok().then_some(())
        });
    }
}

/// Ignores errors, because the process may have exited.
fn move_to(group: &Path, pid: u32) {
    drop(fs::write(group.join("cgroup.procs"), pid.to_string()));
}

/// A process that allocates memory inside a cgroup until the OOM killer runs.
#[derive(Debug)]
pub(super) struct MemoryHog {
    process: Child,
    _limit: Limit,
}

impl MemoryHog {
    /// Starts the process.
    ///
    /// # Errors
    ///
    /// Returns the reason if it cannot be started.
    pub(super) fn start(limit: Limit) -> Result<Self, String> {
        // `tail` buffers its input until a newline, which never comes.
        let script =
            format!("echo $$ > {}/cgroup.procs && exec tail /dev/zero", limit.group.display());
        let process = Command::new("sh").args(["-c", &script]).stdin(Stdio::null()).spawn();
        Ok(Self { process: process.map_err(|error| error.to_string())?, _limit: limit })
    }

    /// Whether the kernel killed it.
    pub(super) fn is_killed(&mut self) -> bool {
        let ended = self.process.try_wait().ok().flatten();
        ended.is_some_and(|status| status.signal() == Some(9))
    }
}

impl Drop for MemoryHog {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
