//! Passes cgroup v2 controllers from the worker's cgroup down to its children.
//!
//! Except for the root, a cgroup can do that only while it holds no process. The worker's processes
//! therefore move into a child, [`LEAF`]. systemd cannot restart a service in a cgroup that passes
//! controllers down, so they are disabled again after the last task with limits.

use std::io;
use std::path::Path;

use super::cgroupfs::{Cgroupfs, list};
use super::hierarchy::{Controller, Hierarchy};

/// The child cgroup for the worker's own processes. systemd starts a service in it if the unit has
/// `DelegateSubgroup=quorate-worker`.
pub(in super::super) const LEAF: &str = "quorate-worker";

const PROCS: &str = "cgroup.procs";
const SUBTREE_CONTROL: &str = "cgroup.subtree_control";

/// How often processes are moved. One that forks meanwhile can leave its child behind.
const MOVES_MAX: usize = 10;

/// Returns the worker's own cgroup, given the one that its processes are in.
pub(in super::super) fn without_leaf(cgroup: &Path) -> &Path {
    cgroup.parent().filter(|_| cgroup.ends_with(LEAF)).unwrap_or(cgroup)
}

/// Checks that the worker may use the controllers, and moves its processes out of the way. Returns
/// whether that created the leaf.
pub(super) fn prepare(
    cgroupfs: &dyn Cgroupfs,
    hierarchy: &Hierarchy,
    controllers: &[Controller],
) -> io::Result<bool> {
    let own = &hierarchy.own;
    let refuse = |why: &str| Err(io::Error::other(format!("cgroup {} {why}", own.display())));
    let is_delegated = cgroupfs.is_delegated(own);
    if is_delegated == Some(false) {
        // Besides, systemd would stop the whole service when one task runs out of memory.
        return refuse("is not delegated");
    }
    let available = list(own, "cgroup.controllers");
    let mut names = controllers.iter().map(|controller| controller.name());
    if let Some(missing) = names.find(|name| !available.iter().any(|found| found == name)) {
        return refuse(&format!("lacks the {missing} controller"));
    }
    let is_root = !own.join("cgroup.type").exists();
    if is_root {
        return Ok(false);
    }
    let is_container = hierarchy.mounts.first() == Some(own);
    let is_exclusive = || list(own, PROCS).iter().all(|pid| cgroupfs.is_own_process(pid));
    if !is_container && is_delegated.is_none() && !is_exclusive() {
        return refuse("is shared with other programs");
    }
    let leaf = own.join(LEAF);
    let is_new = match cgroupfs.create(&leaf) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
        created => created.map(|()| true)?,
    };
    move_processes(cgroupfs, own, &leaf).map(|()| is_new)
}

fn move_processes(cgroupfs: &dyn Cgroupfs, from: &Path, to: &Path) -> io::Result<()> {
    let mut failure = None;
    for _ in 0..MOVES_MAX {
        let pids = list(from, PROCS);
        if pids.is_empty() {
            return Ok(());
        }
        // The write also fails for a process that has exited. The next round tells them apart.
        failure = pids
            .iter()
            .filter_map(|pid| cgroupfs.write(to, PROCS, pid).err())
            .reduce(|first, _| first);
    }
    let message = || format!("cannot move all processes out of {}", from.display());
    Err(failure.unwrap_or_else(|| io::Error::other(message())))
}

/// Enables controllers for the children of a cgroup.
pub(super) fn enable(
    cgroupfs: &dyn Cgroupfs,
    cgroup: &Path,
    controllers: &[Controller],
) -> io::Result<()> {
    let changes: Vec<_> = controllers.iter().map(|one| format!("+{}", one.name())).collect();
    cgroupfs.write(cgroup, SUBTREE_CONTROL, &changes.join(" "))
}

/// Disables the controllers in a cgroup that the worker has emptied. The kernel refuses while the
/// cgroup of any task passes them on, so this never lifts the limits of another keeper's task.
pub(super) fn disable(cgroupfs: &dyn Cgroupfs, cgroup: &Path) {
    if !cgroup.join(LEAF).exists() {
        return;
    }
    for name in list(cgroup, SUBTREE_CONTROL) {
        if Controller::ALL.iter().any(|controller| controller.name() == name) {
            let _ = cgroupfs.write(cgroup, SUBTREE_CONTROL, &format!("-{name}"));
        }
    }
}

/// Moves the worker's processes back and removes the leaf, unless another keeper still needs it.
pub(super) fn restore(cgroupfs: &dyn Cgroupfs, own: &Path) {
    let leaf = own.join(LEAF);
    if list(own, SUBTREE_CONTROL).is_empty() && move_processes(cgroupfs, &leaf, own).is_ok() {
        let _ = cgroupfs.remove(&leaf);
    }
}
