//! Finds this process's cgroup for each controller. A machine can have some controllers in
//! cgroup v1, each in its own hierarchy, and the others in cgroup v2.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use super::delegation::{LEAF, without_leaf};

/// A cgroup controller that enforces one of the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Controller {
    Memory,
    Cpu,
    Pids,
}

impl Controller {
    pub(super) const ALL: [Self; 3] = [Self::Memory, Self::Cpu, Self::Pids];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Cpu => "cpu",
            Self::Pids => "pids",
        }
    }
}

/// The worker's place in one hierarchy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hierarchy {
    pub(super) is_v2: bool,
    /// The folder of the worker's own cgroup.
    pub(super) own: PathBuf,
    /// All mount points of the hierarchy. The first one contains `own`.
    pub(super) mounts: Vec<PathBuf>,
}

/// This process's cgroups, as the kernel reports them.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// The text of `/proc/self/cgroup`.
    pub(super) memberships: String,
    /// The text of `/proc/self/mountinfo`.
    pub(super) mounts: String,
}

impl Layout {
    pub(super) fn of_this_process() -> io::Result<Self> {
        let read = |path| fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Ok(Self { memberships: read("/proc/self/cgroup")?, mounts: read("/proc/self/mountinfo")? })
    }

    /// Returns whether this process is in the leaf of its v2 cgroup.
    pub(super) fn is_in_leaf(&self) -> bool {
        let mut paths = self.memberships.lines().filter_map(|line| line.strip_prefix("0::"));
        paths.any(|path| Path::new(path).ends_with(LEAF))
    }

    /// Returns the hierarchy that has the controller, or would have it if it were delegated.
    pub(super) fn find(&self, controller: Controller) -> Option<Hierarchy> {
        let lists = |list: &str| list.split(',').any(|name| name == controller.name());
        let mut memberships =
            self.memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let v1 = memberships.clone().find(|(controllers, _)| lists(controllers));
        let is_v2 = v1.is_none();
        let (_, path) = v1.or_else(|| memberships.find(|(list, _)| list.is_empty()))?;
        let mounts = self.mounts.lines().filter_map(Mount::parse).filter(|mount| {
            if is_v2 {
                mount.kind == "cgroup2"
            } else {
                mount.kind == "cgroup" && lists(mount.options)
            }
        });
        let mut mounts: Vec<_> = mounts.collect();
        let (at, own) = mounts.iter().enumerate().find_map(|(at, mount)| {
            let below = Path::new(path).strip_prefix(&mount.root).ok()?;
            // A path with `..` is outside this process's cgroup namespace.
            let is_inside = below.components().all(|part| matches!(part, Component::Normal(_)));
            let below = if is_v2 { without_leaf(below) } else { below };
            is_inside.then(|| (at, mount.point.components().chain(below.components()).collect()))
        })?;
        mounts.swap(0, at);
        Some(Hierarchy {
            is_v2,
            own,
            mounts: mounts.into_iter().map(|mount| mount.point).collect(),
        })
    }
}

/// A line of `mountinfo`.
struct Mount<'a> {
    /// The cgroup that appears at the mount point.
    root: PathBuf,
    point: PathBuf,
    kind: &'a str,
    options: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let (mut mount, mut filesystem) = (mount.split(' '), filesystem.split(' '));
        let (root, point) = (unescape(mount.nth(3)?), unescape(mount.next()?));
        Some(Self { root, point, kind: filesystem.next()?, options: filesystem.nth(1)? })
    }
}

fn unescape(path: &str) -> PathBuf {
    let path = path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n");
    path.replace("\\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(controller: Controller, memberships: &str, mounts: &str) -> Option<(bool, PathBuf)> {
        let layout = Layout { memberships: memberships.to_owned(), mounts: mounts.to_owned() };
        layout.find(controller).map(|found| (found.is_v2, found.own))
    }

    #[test]
    fn each_controller_is_found_in_its_own_hierarchy() {
        let memberships = "4:cpuset:/x\n3:cpu,cpuacct:/a:b\n2:memory:/docker/1/job\n0::/c\n";
        let mounts = "\
            30 1 0:1 / /cg/cpuset rw - cgroup cgroup rw,cpuset\n\
            31 1 0:2 / /cg/cpu,cpuacct rw shared:5 - cgroup cgroup rw,cpu,cpuacct\n\
            32 1 0:3 /docker/1 /cg/my\\040memory rw - cgroup cgroup rw,memory\n\
            33 1 0:4 / /cg/unified rw - cgroup2 cgroup2 rw,nsdelegate\n";
        let found = Controller::ALL.map(|controller| find(controller, memberships, mounts));
        let expected =
            [(false, "/cg/my memory/job"), (false, "/cg/cpu,cpuacct/a:b"), (true, "/cg/unified/c")];
        assert_eq!(found, expected.map(|(is_v2, path)| Some((is_v2, path.into()))));
    }

    #[test]
    fn worker_in_its_leaf_still_owns_the_parent() {
        let mounts = "33 1 0:4 / /cg rw - cgroup2 cgroup2 rw\n";
        for (membership, own) in
            [("0::/a.service/quorate-worker", "/cg/a.service"), ("0::/quorate-worker", "/cg")]
        {
            assert_eq!(find(Controller::Pids, membership, mounts), Some((true, own.into())));
        }
    }

    #[test]
    fn cgroup_outside_every_mount_is_not_found() {
        let mounts = "33 1 0:4 / /cg rw - cgroup2 cgroup2 rw\n";
        assert_eq!(find(Controller::Pids, "0::/../other", mounts), None);
        assert_eq!(find(Controller::Pids, "1:pids:/\n0::/", mounts), None);
        assert_eq!(find(Controller::Pids, "0::/", ""), None);
    }
}
