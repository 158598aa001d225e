//! Faults of memory and of load, for the alerting rules that watch them.

use std::fs::{self, OpenOptions};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_test_support::user::Running;
use serde_json::json;

use crate::harness::{Request, within};

const BALLAST_BYTES: u64 = 600 << 20;

/// A cgroup below the test's own.
pub(crate) struct Cgroup {
    folder: PathBuf,
    is_v1: bool,
    ballast: Option<Running>,
}

impl Cgroup {
    /// Returns the reason if this machine cannot make one.
    fn create(controller: &str, pid: u32) -> Result<Self, String> {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let path = |start: &str| own.lines().find_map(|line| Some(line.split_once(start)?.1));
        let old = path(&format!(":{controller}:")).map(|path| format!("{controller}{path}"));
        let is_v1 = old.is_some();
        let parent = old.unwrap_or_else(|| format!(".{}", path("0::").unwrap_or_default()));
        let folder = Path::new("/sys/fs/cgroup").join(parent).join(format!("quorate-test-{pid}"));
        fs::create_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        Ok(Self { folder, is_v1, ballast: None })
    }

    fn set(&self, names: [&str; 2], value: u64) -> Result<(), String> {
        let file = self.folder.join(names[usize::from(!self.is_v1)]);
        fs::write(&file, value.to_string()).map_err(|error| format!("{}: {error}", file.display()))
    }

    /// Gives a process a twentieth of a CPU.
    pub(crate) fn with_little_cpu(pid: u32) -> Result<Self, String> {
        let group = Self::create("cpu", pid)?;
        group.set(["cpu.cfs_quota_us", "cpu.max"], 5_000)?;
        group.set(["cgroup.procs"; 2], pid.into()).map(|()| group)
    }

    /// Limits the memory of a process, and lets another one use nearly all of it.
    pub(crate) fn with_full_memory(pid: u32) -> Result<Self, String> {
        let (mut group, limit) =
            (Self::create("memory", pid)?, ["memory.limit_in_bytes", "memory.max"]);
        group.set(limit, 2 * BALLAST_BYTES)?;
        let script = format!(
            "import os, sys; open('cgroup.procs', 'w').write(str(os.getpid())); \
             held = b'x' * {BALLAST_BYTES}; sys.stdin.read()"
        );
        let mut python = Command::new("python3");
        python.args(["-c", &script]).current_dir(&group.folder).stdin(Stdio::piped());
        group.ballast = Some(Running { child: python.spawn().unwrap(), streams: None });
        let usage = if group.is_v1 { "memory.usage_in_bytes" } else { "memory.current" };
        let used = || fs::read_to_string(group.folder.join(usage)).ok()?.trim().parse::<u64>().ok();
        within(Duration::from_secs(60), || used().filter(|it| *it >= BALLAST_BYTES)).unwrap();
        group.set(["cgroup.procs"; 2], pid.into())?;
        group.set(limit, used().unwrap() * 104 / 100).map(|()| group)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        self.ballast = None;
        let pids = fs::read_to_string(self.folder.join("cgroup.procs")).unwrap_or_default();
        for pid in pids.lines() {
            let _ = fs::write(self.folder.with_file_name("cgroup.procs"), pid);
        }
        within(Duration::from_secs(5), || fs::remove_dir(&self.folder).ok());
    }
}

/// Flips a bit in each copy of `text` in the memory of a child process, as a bad module would.
/// Returns the number of copies.
pub(crate) fn flip_bit(pid: u32, text: &str) -> usize {
    let memory =
        OpenOptions::new().read(true).write(true).open(format!("/proc/{pid}/mem")).unwrap();
    let (maps, mut count) = (fs::read_to_string(format!("/proc/{pid}/maps")).unwrap(), 0);
    let pattern = regex::bytes::Regex::new(&regex::escape(text)).unwrap();
    for line in maps.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (start, end) = fields[0].split_once('-').unwrap();
        let [start, end] = [start, end].map(|it| u64::from_str_radix(it, 16).unwrap());
        if fields[1] != "rw-p" || fields[4] != "0" {
            continue;
        }
        for at in (start..end).step_by(1 << 20) {
            let length = (end - at).min((1 << 20) + text.len() as u64 - 1);
            let mut bytes = vec![0; usize::try_from(length).unwrap()];
            if memory.read_exact_at(&mut bytes, at).is_ok() {
                for found in pattern.find_iter(&bytes).map(|it| it.start()) {
                    memory.write_all_at(&[bytes[found] ^ 1], at + found as u64).unwrap();
                    count += 1;
                }
            }
        }
    }
    count
}

/// Commits at least this many log entries. Each write waits for the one before, so that none share
/// an entry. Each starts a run, so that a slow node needs more than one scrape to apply them all.
pub(crate) fn write_entries(leader: SocketAddr, count: usize) {
    let commit = |request: &Request| {
        within(Duration::from_secs(60), || request.send(leader).ok().filter(|it| it.is_ok()))
            .expect("the write is committed");
    };
    let task = |at| json!({"id": format!("t{at}"), "run": "true", "group": "absent"});
    let workflow = json!({"tasks": (0..30).map(task).collect::<Vec<_>>()});
    commit(&Request::new("PUT", "/v1/workflows/waiting").yaml(workflow.to_string()));
    let start = Request::new("POST", "/v1/workflows/waiting/runs").json(&json!({}));
    (0..count).for_each(|_| commit(&start));
}

/// Sends more bytes at once than the queue of proposals holds.
pub(crate) fn flood(leader: SocketAddr) {
    let text = format!("run: 'true'\n{}", format!("# {}\n", "x".repeat(1_000)).repeat(3_000));
    std::thread::scope(|scope| {
        for number in 0..40 {
            let request = Request::new("PUT", format!("/v1/workflows/large{number}"));
            let request = request.yaml(text.clone());
            scope.spawn(move || drop(request.send(leader)));
        }
    });
}
