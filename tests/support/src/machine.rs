//! Probes the machine's features. The probes share no code with the product.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const CGROUPS: &str = "/sys/fs/cgroup";

/// Asks `landlock_create_ruleset` for the ABI version. Rust would need unsafe code for the call.
const LANDLOCK: &str = "import ctypes; assert ctypes.CDLL(None).syscall(444, None, None, 1) >= 2";

/// A feature of the machine that a test needs.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    /// The test runs as root.
    Root,
    /// This program is installed.
    Program(&'static str),
    /// The test can create PID namespaces.
    PidNamespace,
    /// This user can create mount namespaces. `None` is the test's own user.
    MountNamespace(Option<u32>),
    /// The kernel has Landlock ABI 2 or newer.
    Landlock,
    /// The test can create a cgroup v2 that has `cgroup.kill`.
    CgroupKill,
    /// The test can create cgroups that limit memory, CPU and processes.
    CgroupLimits,
}

impl Need {
    /// Returns the reason as an error if the machine does not meet the need.
    pub fn probe(self) -> Result<(), String> {
        let (is_met, lack) = match self {
            Self::Root => (is_root(), "the test needs root"),
            Self::Program(name) => (which(name).is_some(), &*format!("{name} is not installed")),
            Self::PidNamespace => (can_unshare("--pid", None), "`unshare --pid` fails"),
            Self::MountNamespace(user) => (can_unshare("--mount", user), "`unshare --mount` fails"),
            Self::Landlock => (
                succeeds(Command::new("python3").args(["-c", LANDLOCK])),
                "Landlock is unavailable, or python3 is not installed",
            ),
            Self::CgroupKill => (
                own_cgroup("").is_some_and(|own| new_child_has(&own, "cgroup.kill")),
                "cannot create a cgroup that has cgroup.kill",
            ),
            Self::CgroupLimits => (
                ["memory", "cpu", "pids"].into_iter().all(can_limit),
                "the memory, cpu and pids cgroup controllers are not delegated",
            ),
        };
        if is_met { Ok(()) } else { Err(lack.to_owned()) }
    }
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Finds a program on `PATH`, or in the directories of system programs.
pub fn which(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    folders.map(|folder| folder.join(name)).find(|file| file.is_file())
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// Tries with the user's own privileges, and then in a user namespace.
fn can_unshare(flag: &str, user: Option<u32>) -> bool {
    [None, Some("--map-root-user")].into_iter().any(|mapping| {
        let mut command = Command::new("unshare");
        if let Some(user) = user {
            command.uid(user).gid(user);
        }
        succeeds(command.args(mapping).args([flag, "--fork", "true"]))
    })
}

/// Returns this process's cgroup for a v1 controller, or its v2 cgroup for an empty name.
fn own_cgroup(controller: &str) -> Option<PathBuf> {
    let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
    let mut entries =
        memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (names, path) = entries.find(|(names, _)| names.split(',').any(|it| it == controller))?;
    let mounts = [names, "unified"].map(|name| Path::new(CGROUPS).join(name));
    let mount = mounts.into_iter().find(|mount| mount.join("cgroup.procs").exists())?;
    // The worker of an earlier test may have moved this process into a leaf.
    Some(mount.join(path.trim_start_matches('/').trim_end_matches("quorate-worker")))
}

fn new_child_has(cgroup: &Path, file: &str) -> bool {
    tempfile::tempdir_in(cgroup).is_ok_and(|child| {
        // A cgroup's files cannot be deleted, so the usual recursive removal would fail.
        let child = child.keep();
        let has_file = child.join(file).exists();
        fs::remove_dir(child).unwrap();
        has_file
    })
}

fn can_limit(controller: &str) -> bool {
    let is_delegated = |own: &PathBuf| {
        let has_mark = |name| rustix::fs::getxattr(own, name, &mut [0_u8; 1]).is_ok();
        let available = fs::read_to_string(own.join("cgroup.controllers")).unwrap_or_default();
        available.split_whitespace().any(|name| name == controller)
            && (own == Path::new(CGROUPS)
                || has_mark("user.delegate")
                || has_mark("trusted.delegate"))
    };
    let own = own_cgroup(controller).or_else(|| own_cgroup("").filter(is_delegated));
    own.is_some_and(|own| new_child_has(&own, "cgroup.procs"))
}
