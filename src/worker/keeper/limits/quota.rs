//! Keeps tasks from using up a CPU quota that they share with the worker and its server.
//!
//! Once a cgroup has spent its quota, the kernel stops all its processes until the next period,
//! whatever their priority. Tasks therefore run in a child cgroup, the *pool*. It has a slightly
//! smaller quota and a shorter period, so it spreads their use over the worker's period.
//!
//! ```text
//!   the worker's cgroup ─── quorate-tasks ─┬─ sandboxes        (cgroup v1: the pool itself)
//!                                          └─ quorate-task-…   a task with limits
//! ```
//! A sandbox joins the pool when it opens, because joining can take milliseconds.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::cgroupfs::Cgroupfs;
use super::delegation;
use super::hierarchy::{Controller, Hierarchy, Layout};
use crate::{priority, sys};

pub(super) const POOL: &str = "quorate-tasks";
const SANDBOXES: &str = "sandboxes";

/// The part of the worker's quota that tasks may use.
const POOL_PERCENT: u64 = 95;

/// A quarter of the usual period.
const PERIOD_US: u64 = 25_000;

/// The kernel's bounds.
const QUOTA_US_MIN: u64 = 1_000;
const PERIOD_US_MAX: u64 = 1_000_000;

/// The cgroup for all tasks of a worker that has a CPU quota.
#[derive(Debug)]
pub(super) struct Pool {
    pub(super) hierarchy: Hierarchy,
    pub(super) path: PathBuf,
    /// Whether this is the keeper's containment cgroup, which has the sandboxes already.
    pub(super) is_container: bool,
    /// The cores that the worker may run on. A quota of that size is never reached.
    cores: u32,
}

impl Pool {
    /// Sets up the pool if the worker has a quota that tasks could use up.
    pub(super) fn open(
        cgroupfs: &dyn Cgroupfs,
        layout: &Layout,
        container: Option<&Path>,
        cores: u32,
    ) -> io::Result<Option<Self>> {
        let Some(hierarchy) = layout.find(Controller::Cpu) else { return Ok(None) };
        let container = container.filter(|_| hierarchy.is_v2);
        let path = container.map_or_else(|| hierarchy.own.join(POOL), Path::to_owned);
        let pool = Self { hierarchy, path, is_container: container.is_some(), cores };
        if pool.shared_millis().is_none() {
            return Ok(None);
        }
        // Moving there would hide the limits from tasks, and keep systemd from restarting the unit.
        if pool.hierarchy.is_v2 && !layout.is_in_leaf() {
            let leaf = delegation::LEAF;
            return Err(io::Error::other(format!("the worker is not in a cgroup named {leaf}")));
        }
        pool.refresh(cgroupfs).inspect_err(|_| pool.remove(cgroupfs))?;
        Ok(Some(pool))
    }

    fn shared_millis(&self) -> Option<u64> {
        self.hierarchy.cpu_millis().filter(|millis| *millis < 1_000 * u64::from(self.cores))
    }

    /// Returns the file to which a single-threaded process writes its id in order to join.
    pub(super) fn entrance(&self) -> Option<PathBuf> {
        // In cgroup v1, moving one thread avoids the machine-wide lock for moving a process.
        let file =
            if self.hierarchy.is_v2 { &format!("{SANDBOXES}/cgroup.procs") } else { "tasks" };
        (!self.is_container).then(|| self.path.join(file))
    }

    /// Follows a change of the worker's quota, and restores what another keeper has removed.
    pub(super) fn refresh(&self, cgroupfs: &dyn Cgroupfs) -> io::Result<()> {
        let create = |cgroup: &Path| match cgroupfs.create(cgroup) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            created => created,
        };
        let wanted = self.shared_millis().map(|millis| {
            let millis = (millis * POOL_PERCENT / 100).max(1);
            let period = (1_000 * QUOTA_US_MIN).div_ceil(millis).clamp(PERIOD_US, PERIOD_US_MAX);
            (millis * period / 1_000, period)
        });
        if self.path.exists() && bandwidth(&self.path, self.hierarchy.is_v2) == wanted {
            return Ok(());
        }
        create(&self.path)?;
        if self.hierarchy.is_v2 {
            delegation::enable(cgroupfs, &self.hierarchy.own, &[Controller::Cpu])?;
            if !self.is_container {
                create(&self.path.join(SANDBOXES))?;
                // While the pool passes the controller on, no keeper can disable it above.
                delegation::enable(cgroupfs, &self.path, &[Controller::Cpu])?;
            }
        }
        set_task_weight(cgroupfs, &self.path, self.hierarchy.is_v2);
        let write = |file, value: &str| cgroupfs.write(&self.path, file, value);
        match (wanted, self.hierarchy.is_v2) {
            (Some((quota, period)), true) => write("cpu.max", &format!("{quota} {period}")),
            (None, true) => write("cpu.max", "max"),
            (Some((quota, period)), false) => {
                write("cpu.cfs_period_us", &period.to_string())?;
                write("cpu.cfs_quota_us", &quota.to_string())
            }
            (None, false) => write("cpu.cfs_quota_us", "-1"),
        }
    }

    /// Removes the pool, unless another keeper has processes in it.
    pub(super) fn remove(&self, cgroupfs: &dyn Cgroupfs) {
        if self.is_container {
            delegation::disable(cgroupfs, &self.path);
        } else {
            drop(cgroupfs.remove(&self.path.join(SANDBOXES)));
            drop(cgroupfs.remove(&self.path));
        }
        if self.hierarchy.is_v2 {
            delegation::disable(cgroupfs, &self.hierarchy.own);
        }
    }
}

/// Gives a cgroup the weight of a task. The nice values of its processes count only inside it.
pub(super) fn set_task_weight(cgroupfs: &dyn Cgroupfs, cgroup: &Path, is_v2: bool) {
    // The file is missing unless the CPU controller is in use.
    drop(if is_v2 {
        // The worker's own cgroup has the default of 100.
        cgroupfs.write(cgroup, "cpu.weight", "10")
    } else {
        // The cgroup competes with the worker's threads, and this is the weight of a nice value.
        let shares = 1_024.0 / 1.25_f64.powi(priority::task_nice());
        cgroupfs.write(cgroup, "cpu.shares", &format!("{shares:.0}"))
    });
}

/// Returns the quota and the period of a cgroup in microseconds, if it has a quota.
fn bandwidth(cgroup: &Path, is_v2: bool) -> Option<(u64, u64)> {
    let read = |file| fs::read_to_string(cgroup.join(file)).ok();
    let text = if is_v2 {
        read("cpu.max")?
    } else {
        format!("{} {}", read("cpu.cfs_quota_us")?, read("cpu.cfs_period_us")?)
    };
    let mut numbers = text.split_ascii_whitespace().map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

impl Hierarchy {
    /// Returns the worker's cgroup and its visible ancestors. The limits of all of them apply.
    fn lineage(&self) -> impl Iterator<Item = &Path> {
        let is_mounted = |path: &&Path| self.mounts.first().is_some_and(|it| path.starts_with(it));
        self.own.ancestors().take_while(is_mounted)
    }

    pub(super) fn cpu_millis(&self) -> Option<u64> {
        let limits = self.lineage().filter_map(|cgroup| bandwidth(cgroup, self.is_v2));
        limits.filter_map(|(quota, period)| quota.saturating_mul(1_000).checked_div(period)).min()
    }

    pub(super) fn memory_bytes(&self) -> Option<u64> {
        let file = if self.is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        let limits = self.lineage().filter_map(|cgroup| fs::read_to_string(cgroup.join(file)).ok());
        limits.filter_map(|limit| limit.trim().parse().ok()).min()
    }
}

/// Returns the thousandths of a core that this process may use, by its cpuset and its quota.
pub(crate) fn own_cpu_millis() -> Option<u64> {
    let quota = || Layout::of_this_process().ok()?.find(Controller::Cpu)?.cpu_millis();
    sys::usable_cores().map(|cores| 1_000 * u64::from(cores)).into_iter().chain(quota()).min()
}

/// Returns the memory limit of this process's cgroup.
pub(crate) fn own_memory_bytes() -> Option<u64> {
    Layout::of_this_process().ok()?.find(Controller::Memory)?.memory_bytes()
}
