//! Enforces a task's `limits` with cgroups. A task without limits gets no cgroup of its own.
//!
//! ```text
//!   the worker's cgroup ─┬─ quorate-worker      the worker's processes (cgroup v2 only)
//!                        └─ quorate-task-…      the limits, out of the task's reach
//!                             └─ processes      the task
//! ```
//! The keeper creates the cgroups, and the task's first process joins them before it runs the
//! program. The sandbox stays outside, so it is neither throttled nor killed with the task. With
//! `cgroup` containment, a task's v2 cgroup is below the keeper's, so that it dies with the keeper.
//!
//! If the worker has a CPU quota, all tasks are in one more cgroup: see [`quota`].
//!
//! A keeper locks the cgroups that it uses. At startup it removes those that nobody has locked.

mod cgroupfs;
mod delegation;
mod group;
mod hierarchy;
mod quota;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_model::workflow::{LimitReached, Limits};
use quorate_model::{Containment, DurationMs};
use serde::{Deserialize, Serialize};

use super::super::sys::{self, CgroupEntry};
use super::wire::Key;
use crate::sys::BootNs;
use cgroupfs::{Cgroupfs, Kernel};
use group::Group;
use hierarchy::{Controller, Hierarchy, Layout};
use quota::Pool;

pub(super) use delegation::{LEAF, without_leaf};
pub(crate) use quota::{own_cpu_millis, own_memory_bytes};

/// How often to look for an out-of-memory kill in cgroup v1, and to retry a removal.
const RECHECK: DurationMs = DurationMs(200);

/// How often to look for a change of the worker's CPU quota.
const QUOTA_RECHECK: DurationMs = DurationMs(1_000);

/// How often a removal is tried before it is left to the next keeper.
const REMOVALS_MAX: u32 = 150;

/// How often creation is tried. Another keeper can remove a cgroup before it is locked, or disable
/// a controller before it is passed on.
const CREATIONS_MAX: u32 = 3;

/// The limits of a task, as the agent sends them to the keeper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitRequest {
    /// The limits.
    pub limits: Limits,
    /// Whether the task runs with a warning if they cannot be enforced. Set for `quorate run`.
    pub is_optional: bool,
}

/// A cgroup that a sandbox starts its task in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Membership {
    cgroup: PathBuf,
    /// All mount points of the hierarchy. The first one contains `cgroup`.
    mounts: Vec<PathBuf>,
}

/// Makes a command start in the cgroups. Call this before anything that drops its privileges.
pub(super) fn join(
    command: &mut Command,
    memberships: &[Membership],
    containment: Containment,
) -> io::Result<()> {
    if memberships.is_empty() {
        return Ok(());
    }
    let text = |path: &PathBuf| CString::new(path.as_os_str().as_bytes());
    let mut entries = Vec::new();
    for Membership { cgroup, mounts } in memberships {
        let procs = cgroup.join("cgroup.procs");
        let opened = File::options().write(true).open(&procs);
        let procs = opened.map_err(|error| cgroupfs::failed("open", &procs, &error))?;
        let mounts = mounts.iter().map(text).collect::<Result<_, _>>()?;
        entries.push(CgroupEntry { procs, path: text(cgroup)?, mounts });
    }
    sys::start_in_cgroups(command, entries, containment == Containment::Pidns);
    Ok(())
}

/// The cgroups of a keeper's tasks.
#[derive(Debug)]
pub(super) struct Limiter {
    cgroupfs: Box<dyn Cgroupfs>,
    /// The v2 cgroup that must contain all tasks, with `cgroup` containment.
    container: Option<PathBuf>,
    pool: Option<Pool>,
    running: BTreeMap<Key, Running>,
    /// Cgroups that still held a process, each with the number of removals tried.
    busy: Vec<(Group, u32)>,
    /// The worker's v2 cgroup, if this keeper has created the leaf in it.
    emptied: Option<PathBuf>,
    checked: BootNs,
}

#[derive(Debug)]
struct Running {
    groups: Vec<Group>,
    /// Cgroup v1 kills only one process that is out of memory. The keeper must kill the others.
    is_watched: bool,
}

impl Limiter {
    /// Removes the cgroups that dead keepers have left behind, and opens the pool.
    pub(super) fn new(container: Option<&Path>) -> Self {
        let mut limiter = Self::over(Box::new(Kernel), container);
        if let Ok(layout) = Layout::of_this_process() {
            limiter.remove_abandoned(&layout);
            limiter.open_pool(&layout, sys::usable_cores().unwrap_or(u32::MAX));
        }
        limiter
    }

    fn over(cgroupfs: Box<dyn Cgroupfs>, container: Option<&Path>) -> Self {
        let (container, running) = (container.map(Path::to_owned), BTreeMap::new());
        let (pool, busy, emptied) = (None, Vec::new(), None);
        Self { cgroupfs, container, pool, running, busy, emptied, checked: BootNs(0) }
    }

    fn open_pool(&mut self, layout: &Layout, cores: u32) {
        match Pool::open(&*self.cgroupfs, layout, self.container.as_deref(), cores) {
            Ok(pool) => self.pool = pool,
            Err(error) => tracing::info!(
                %error,
                "tasks share this process's CPU quota, and only their lower priority protects it; \
                 to reserve a part, give the worker a cgroup"
            ),
        }
    }

    /// Returns the file through which a sandbox joins the pool, if it has to.
    pub(super) fn pool_entrance(&self) -> Option<PathBuf> {
        self.pool.as_ref()?.entrance()
    }

    fn remove_abandoned(&mut self, layout: &Layout) {
        for Hierarchy { is_v2, own, .. } in Controller::ALL.iter().filter_map(|c| layout.find(*c)) {
            let parents = if is_v2 { vec![own.clone()] } else { Vec::new() };
            for path in cgroupfs::children(&own).chain(cgroupfs::children(&own.join(quota::POOL))) {
                let name = path.file_name().unwrap_or_default().as_bytes();
                if name.starts_with(group::PREFIX.as_bytes())
                    && let Ok(group) = Group::lock(path, is_v2, parents.clone())
                {
                    self.remove(group, 0);
                }
            }
            parents.iter().for_each(|own| delegation::disable(&*self.cgroupfs, own));
        }
    }

    /// Creates the cgroups of a task. A warning goes to the task's `stderr`.
    ///
    /// # Errors
    ///
    /// If the limits are required and cannot be enforced. The message names the fix.
    pub(super) fn open(
        &mut self,
        key: Key,
        request: LimitRequest,
        stderr: &OwnedFd,
    ) -> io::Result<Vec<Membership>> {
        if request.limits.is_empty() {
            return Ok(Vec::new());
        }
        self.open_in(&Layout::of_this_process()?, key, request, stderr)
    }

    fn open_in(
        &mut self,
        layout: &Layout,
        key: Key,
        request: LimitRequest,
        stderr: &OwnedFd,
    ) -> io::Result<Vec<Membership>> {
        let mut tries = 0;
        let error = loop {
            tries += 1;
            let error = match self.create(layout, key, request.limits) {
                Ok(memberships) => return Ok(memberships),
                Err(error) => error,
            };
            self.close(key);
            let is_race = matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::WouldBlock | io::ErrorKind::ResourceBusy
            );
            if !is_race || tries == CREATIONS_MAX {
                break error;
            }
        };
        let message = explain(&error, layout, request.is_optional);
        if !request.is_optional {
            return Err(io::Error::other(format!("cannot enforce `limits`: {message}")));
        }
        // The pipe is empty, so this does not block.
        let warning = format!("quorate: warning: running without `limits`: {message}\n");
        File::from(stderr.try_clone()?).write_all(warning.as_bytes())?;
        Ok(Vec::new())
    }

    fn create(&mut self, layout: &Layout, key: Key, limits: Limits) -> io::Result<Vec<Membership>> {
        let name = format!("{}{}-{}", group::PREFIX, std::process::id(), sys::boottime().0);
        let cgroupfs = &*self.cgroupfs;
        let running = Running { groups: Vec::new(), is_watched: false };
        let running = self.running.entry(key).or_insert(running);
        let mut memberships = Vec::new();
        for (hierarchy, controllers) in hierarchies(layout, limits)? {
            let mut parents = Vec::new();
            if hierarchy.is_v2 {
                if delegation::prepare(cgroupfs, &hierarchy, &controllers)? {
                    self.emptied = Some(hierarchy.own.clone());
                }
                parents.push(hierarchy.own.clone());
                parents.extend(self.container.clone());
            }
            let pool =
                self.pool.as_ref().filter(|it| it.hierarchy == hierarchy && !it.is_container);
            let pool = pool.map(|pool| &pool.path);
            parents.extend(pool.filter(|_| hierarchy.is_v2).cloned());
            let outer = pool.or_else(|| parents.last()).unwrap_or(&hierarchy.own).join(&name);
            cgroupfs.create(&outer)?;
            let group = Group::lock(outer, hierarchy.is_v2, parents)?;
            let limited = group.limit(cgroupfs, &controllers, limits);
            running.is_watched |= !group.is_v2 && controllers.contains(&Controller::Memory);
            memberships.push(Membership { cgroup: group.inner(), mounts: hierarchy.mounts });
            running.groups.push(group);
            limited?;
        }
        Ok(memberships)
    }

    /// Removes the cgroups of a task that has ended. Returns the limit that it ran into, if any.
    pub(super) fn close(&mut self, key: Key) -> Option<LimitReached> {
        let running = self.running.remove(&key)?;
        let limits = [LimitReached::Memory, LimitReached::Pids];
        let reached = limits.into_iter().find(|limit| running.has_reached(*limit));
        running.groups.into_iter().for_each(|group| self.remove(group, 0));
        reached
    }

    fn remove(&mut self, group: Group, tries: u32) {
        if group.remove(&*self.cgroupfs) {
            return;
        }
        if tries < REMOVALS_MAX {
            self.busy.push((group, tries + 1));
        } else {
            tracing::warn!(cgroup = %group.outer().display(), "cannot remove a task's cgroup");
        }
    }

    /// When [`tick`](Self::tick) has something to do.
    pub(super) fn due(&self) -> Option<BootNs> {
        let is_needed = !self.busy.is_empty() || self.running.values().any(|task| task.is_watched);
        let pause = if is_needed { RECHECK } else { self.pool.as_ref().map(|_| QUOTA_RECHECK)? };
        Some(self.checked.after(pause))
    }

    /// Retries removals, and follows the worker's quota. Returns the tasks that ran out of memory
    /// and must be killed.
    pub(super) fn tick(&mut self, now: BootNs) -> Vec<Key> {
        if self.due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.checked = now;
        for (group, tries) in std::mem::take(&mut self.busy) {
            self.remove(group, tries);
        }
        if let Some(Err(error)) = self.pool.as_ref().map(|pool| pool.refresh(&*self.cgroupfs)) {
            tracing::debug!(%error, "cannot update the CPU quota of tasks");
        }
        let watched = self.running.iter().filter(|(_, task)| task.is_watched);
        watched
            .filter(|(_, task)| task.has_reached(LimitReached::Memory))
            .map(|(key, _)| *key)
            .collect()
    }
}

impl Drop for Limiter {
    fn drop(&mut self) {
        let running = self.running.values().flat_map(|task| &task.groups);
        for group in running.chain(self.busy.iter().map(|(group, _)| group)) {
            group.remove(&*self.cgroupfs);
        }
        if let Some(pool) = &self.pool {
            pool.remove(&*self.cgroupfs);
        }
        if let Some(own) = &self.emptied {
            delegation::restore(&*self.cgroupfs, own);
        }
    }
}

impl Running {
    fn has_reached(&self, limit: LimitReached) -> bool {
        self.groups.iter().any(|group| group.has_reached(limit))
    }
}

/// Returns each hierarchy that the limits need, with the controllers to use in it.
fn hierarchies(layout: &Layout, limits: Limits) -> io::Result<Vec<(Hierarchy, Vec<Controller>)>> {
    let mut found: Vec<(Hierarchy, Vec<Controller>)> = Vec::new();
    let needed = Controller::ALL.into_iter().filter(|one| group::amount(limits, *one).is_some());
    for controller in needed {
        let hierarchy = layout.find(controller).ok_or_else(|| {
            let name = controller.name();
            let message = format!("the {name} controller is not mounted; mount /sys/fs/cgroup");
            io::Error::new(io::ErrorKind::Unsupported, message)
        })?;
        match found.iter_mut().find(|(known, _)| *known == hierarchy) {
            Some((_, controllers)) => controllers.push(controller),
            None => found.push((hierarchy, vec![controller])),
        }
    }
    Ok(found)
}

/// Adds the fix to an error, unless the error has one.
fn explain(error: &io::Error, layout: &Layout, is_local: bool) -> String {
    let is_v1 = layout.find(Controller::Memory).is_some_and(|hierarchy| !hierarchy.is_v2);
    let fix = if error.kind() == io::ErrorKind::Unsupported {
        return error.to_string();
    } else if error.kind() == io::ErrorKind::ReadOnlyFilesystem {
        "mount /sys/fs/cgroup read-write; under systemd, set `Delegate=yes` and remove \
         `ProtectControlGroups`"
    } else if is_v1 {
        "this machine has cgroup v1, so run Quorate as root; with cgroup v2, `Delegate=yes` in \
         the systemd unit is enough"
    } else if is_local {
        "to enforce them, put `systemd-run --user --scope -p Delegate=yes` before the command"
    } else {
        "set `Delegate=yes` in the worker's systemd unit, or select another worker with `runs_on`"
    };
    format!("{error}; {fix}")
}
