//! The cgroups of one task in one hierarchy.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_model::workflow::{LimitReached, Limits};

use super::cgroupfs::{Cgroupfs, children, failed};
use super::hierarchy::Controller;
use super::{delegation, quota};

/// The start of the name of a task's outer cgroup.
pub(super) const PREFIX: &str = "quorate-task-";

/// The name of the inner cgroup, which holds the processes.
const INNER: &str = "processes";

/// The period of the CPU quota, in microseconds.
const CPU_PERIOD_US: u64 = 100_000;

/// How many levels of cgroups below a task's own are removed.
const DEPTH_MAX: u32 = 32;

/// An outer cgroup and its inner one, both with the task's limits. A task can mount the inner one
/// in a user namespace of its own and change it, but cannot reach the outer one. The inner one has
/// the limits too because runtimes such as the JVM read them there.
#[derive(Debug)]
pub(super) struct Group {
    outer: PathBuf,
    pub(super) is_v2: bool,
    /// The cgroups that pass controllers down to this one, from the top. Empty in cgroup v1.
    parents: Vec<PathBuf>,
    /// Tells other keepers that the cgroup is in use. The kernel releases it if this keeper dies.
    _lock: File,
}

impl Group {
    /// Takes charge of a cgroup.
    ///
    /// # Errors
    ///
    /// If it is gone, or another keeper is in charge.
    pub(super) fn lock(outer: PathBuf, is_v2: bool, parents: Vec<PathBuf>) -> io::Result<Self> {
        let lock = File::open(&outer).and_then(|file| {
            file.try_lock()?;
            Ok(file)
        });
        let lock = lock.map_err(|error| failed("lock", &outer, &error))?;
        Ok(Self { outer, is_v2, parents, _lock: lock })
    }

    pub(super) fn outer(&self) -> &Path {
        &self.outer
    }

    pub(super) fn inner(&self) -> PathBuf {
        self.outer.join(INNER)
    }

    /// Creates the inner cgroup and sets the limits that these controllers enforce.
    pub(super) fn limit(
        &self,
        cgroupfs: &dyn Cgroupfs,
        controllers: &[Controller],
        limits: Limits,
    ) -> io::Result<()> {
        if self.is_v2 {
            for cgroup in self.parents.iter().chain([&self.outer]) {
                delegation::enable(cgroupfs, cgroup, controllers)?;
            }
        } else if controllers.contains(&Controller::Memory) {
            // Before Linux 5.11, a limit could exclude the child cgroups.
            cgroupfs.write(&self.outer, "memory.use_hierarchy", "1")?;
        }
        let set = |cgroup: &Path| {
            controllers.iter().try_for_each(|one| self.set(cgroupfs, cgroup, *one, limits))
        };
        set(&self.outer)?;
        quota::set_task_weight(cgroupfs, &self.outer, self.is_v2);
        cgroupfs.create(&self.inner())?;
        set(&self.inner())
    }

    fn set(
        &self,
        cgroupfs: &dyn Cgroupfs,
        cgroup: &Path,
        controller: Controller,
        limits: Limits,
    ) -> io::Result<()> {
        let Some(amount) = amount(limits, controller) else { return Ok(()) };
        let write = |file: &str, value: u64| cgroupfs.write(cgroup, file, &value.to_string());
        let limit_swap = |file: &str, value: u64| match write(file, value) {
            // The kernel does not account for swap, which matters only if there is any.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !cgroupfs.has_swap() => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "the kernel does not account for swap; boot with `swapaccount=1`, or turn swap off",
            )),
            written => written,
        };
        let quota_us = amount.saturating_mul(CPU_PERIOD_US) / 1_000;
        match (controller, self.is_v2) {
            (Controller::Memory, true) => {
                write("memory.max", amount)?;
                write("memory.oom.group", 1)?;
                limit_swap("memory.swap.max", 0)
            }
            (Controller::Memory, false) => {
                write("memory.limit_in_bytes", amount)?;
                // A cgroup inherits a disabled OOM killer, and its processes would then hang.
                write("memory.oom_control", 0)?;
                limit_swap("memory.memsw.limit_in_bytes", amount)
            }
            (Controller::Cpu, true) => {
                cgroupfs.write(cgroup, "cpu.max", &format!("{quota_us} {CPU_PERIOD_US}"))
            }
            (Controller::Cpu, false) => {
                write("cpu.cfs_period_us", CPU_PERIOD_US)?;
                match write("cpu.cfs_quota_us", quota_us) {
                    // The worker's own quota is smaller, and applies to the task.
                    Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
                    written => written,
                }
            }
            (Controller::Pids, _) => write("pids.max", amount),
        }
    }

    /// Returns whether the task has run into a limit. The kernel's version decides which of the two
    /// cgroups counts the event.
    pub(super) fn has_reached(&self, limit: LimitReached) -> bool {
        let (file, key) = match limit {
            LimitReached::Memory if self.is_v2 => ("memory.events", "oom_kill"),
            LimitReached::Memory => ("memory.oom_control", "oom_kill"),
            LimitReached::Pids => ("pids.events", "max"),
        };
        [self.inner(), self.outer.clone()].iter().any(|cgroup| {
            let counters = fs::read_to_string(cgroup.join(file)).unwrap_or_default();
            let mut counters = counters.lines().filter_map(|line| line.split_once(' '));
            counters.any(|(name, count)| name == key && count != "0")
        })
    }

    /// Removes the cgroups. Returns `false` while they hold a process.
    pub(super) fn remove(&self, cgroupfs: &dyn Cgroupfs) -> bool {
        let is_gone = remove_tree(cgroupfs, &self.outer, DEPTH_MAX);
        if is_gone {
            self.parents.iter().rev().for_each(|parent| delegation::disable(cgroupfs, parent));
        }
        is_gone
    }
}

/// Returns the limit that a controller enforces, if it is set.
pub(super) fn amount(limits: Limits, controller: Controller) -> Option<u64> {
    match controller {
        Controller::Memory => limits.memory_bytes,
        Controller::Cpu => limits.cpu_millis.map(u64::from),
        Controller::Pids => limits.pids.map(u64::from),
    }
}

fn remove_tree(cgroupfs: &dyn Cgroupfs, cgroup: &Path, depth: u32) -> bool {
    if let Some(depth) = depth.checked_sub(1) {
        for child in children(cgroup) {
            remove_tree(cgroupfs, &child, depth);
        }
    }
    cgroupfs.remove(cgroup).is_ok() || !cgroup.exists()
}
