//! Task isolation inside a sandbox: keeps a task from the files and processes of the node.
//!
//! The agent says what to hide with every start, so a keeper that outlives its agent follows the
//! settings of the next one.
//!
//! | mode | files | other processes |
//! |---|---|---|
//! | `namespace` | covered by [`mounts`] | a private `/proc`, a user namespace, or else Landlock |
//! | `landlock` | denied by [`landlock`] rules | Landlock forbids tracing outside the task |

mod landlock;
mod mounts;
mod ssh_config;

use std::ffi::{CString, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, fchown, lchown};
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use quorate_model::format::Since;
use quorate_wire::view::Isolation;
use serde::{Deserialize, Serialize};

use super::LASTING;
use crate::keeper::JOB_PREFIX;
use crate::sys::{self, Account, Namespaces};
use mounts::Mounts;
use ssh_config::SshConfig;

/// The directory whose files, such as `hosts` and `passwd`, are replaced while tasks run.
const SYSTEM_SETTINGS: &str = "/etc";

/// The temporary directory of programs that ignore `TMPDIR`.
pub(crate) const SYSTEM_TEMPORARY: &str = "/tmp";

/// How many ancestors of a process are examined. A longer chain counts as a task's.
const ANCESTORS_MAX: usize = 256;

/// The capabilities of a keeper on its machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abilities {
    /// It can isolate tasks with a mount namespace.
    pub(crate) has_namespace: bool,
    /// It can isolate tasks with Landlock.
    pub(crate) has_landlock: bool,
    /// It enforces the `disconnect_grace` of tasks.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) has_grace: Since<3, bool>,
}

impl Abilities {
    /// Returns what both keepers can do.
    pub(super) fn and(mut self, other: Self) -> Self {
        self.has_namespace &= other.has_namespace;
        self.has_landlock &= other.has_landlock;
        self.has_grace.0 &= *other.has_grace;
        self
    }
}

/// How one task is isolated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confinement {
    pub(crate) mode: Isolation,
    /// The protected files and directories. None lies inside another.
    pub(crate) hidden: Vec<Hidden>,
    /// The task's workspace. It and the paths below are in the same hidden directory.
    pub(crate) workspace: PathBuf,
    /// The directories that the task may write, and shares with other tasks.
    pub(crate) shared: Vec<PathBuf>,
    /// The `quorate` executable, if it would be hidden.
    pub(crate) program: Option<PathBuf>,
    /// The user to run as, if it is not the keeper's.
    pub(crate) user: Option<Account>,
}

/// The additions to a [`Confinement`] that let a task work without the worker's home and `/tmp`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// Paths in hidden directories that the task may read.
    pub(crate) readable: Vec<PathBuf>,
    /// The directory to mount at [`SYSTEM_TEMPORARY`].
    pub(crate) temporary: Option<PathBuf>,
    /// A symbolic link to create in a hidden directory, and its target.
    pub(crate) link: Option<(PathBuf, PathBuf)>,
}

/// A protected file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hidden {
    /// Its canonical path, which need not be UTF-8.
    pub(crate) path: OsString,
    /// Detects a rename between the agent's lookup and the sandbox's.
    pub(crate) id: FileId,
}

/// The device and inode numbers of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileId(u64, u64);

impl FileId {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        Self(metadata.dev(), metadata.ino())
    }
}

impl Hidden {
    pub(crate) fn path(&self) -> &Path {
        Path::new(&self.path)
    }
}

impl Confinement {
    /// Returns whether a sandbox that ran a task with `earlier` can run one with `next`.
    pub(super) fn can_follow(earlier: Option<&Self>, next: Option<&Self>) -> bool {
        earlier.map(|it| (it.mode, &it.hidden)) == next.map(|it| (it.mode, &it.hidden))
    }

    /// Returns the exceptions from `hidden`, each with whether the task may write it.
    fn visible<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (&'a Path, bool)> {
        let writable = [&self.workspace].into_iter().chain(&self.shared);
        let program = self.program.iter().chain(&view.readable).map(|path| (path.as_path(), false));
        writable.map(|path| (path.as_path(), true)).chain(program)
    }
}

/// Isolates the tasks of one sandbox.
pub(super) struct Isolator {
    has_own_mounts: bool,
    has_own_users: bool,
    has_own_proc: bool,
    /// Set up for the first task, and kept for the following ones.
    mounts: Option<Mounts>,
    /// The hidden paths that mounts cover in `landlock` mode. Also set up for the first task.
    covered: Option<Vec<(Hidden, File)>>,
    ssh_config: SshConfig,
}

impl Isolator {
    /// Creates the isolator of a sandbox that was forked into `namespaces`.
    pub(super) fn new(namespaces: Namespaces, has_own_proc: bool) -> Self {
        let has_own_mounts = namespaces != Namespaces::None;
        let has_own_users = namespaces == Namespaces::PidAndUser;
        let has_own_proc = has_own_mounts && has_own_proc;
        Self {
            has_own_mounts,
            has_own_users,
            has_own_proc,
            mounts: None,
            covered: None,
            ssh_config: SshConfig::default(),
        }
    }

    /// Returns whether mounts can isolate tasks here. This process is unusable afterwards.
    pub(super) fn try_namespace(mut self) -> bool {
        let tried = self.enter().and_then(|()| mounts::try_out());
        if let Err(error) = &tried {
            tracing::debug!(%error, "cannot isolate tasks with a mount namespace");
        }
        tried.is_ok() && (!self.sees_other_tasks() || landlock::is_available())
    }

    /// Prepares this process and `command`, so that the command runs isolated. After an error, the
    /// sandbox must not be used again.
    pub(super) fn confine(
        &mut self,
        confinement: &Confinement,
        view: &View,
        command: &mut Command,
        pipes: [&OwnedFd; 2],
    ) -> io::Result<()> {
        match confinement.mode {
            Isolation::Namespace => {
                let mounts = match self.mounts.take() {
                    Some(mounts) => mounts,
                    None => self.enter().and_then(|()| Mounts::hide(confinement))?,
                };
                self.mounts.insert(mounts).show(confinement, view)?;
                self.keep_ssh_working()?;
                if self.sees_other_tasks() {
                    landlock::separate_processes()?.apply_to(command, true);
                }
            }
            Isolation::Landlock => {
                let rest = self.cover_system_settings(confinement);
                self.keep_ssh_working()?;
                landlock::hide(&rest, view)?.apply_to(command, false);
            }
            Isolation::None => self.keep_ssh_working()?,
        }
        let workspace = &confinement.workspace;
        if let Some(user) = &confinement.user {
            give_away(workspace, user)?;
            // A script opens its pipes again when it writes to `/dev/stderr`.
            pipes.into_iter().try_for_each(|pipe| fchown(pipe, Some(user.uid), Some(user.gid)))?;
            user.apply_to(command, CString::new(workspace.as_os_str().as_encoded_bytes())?);
        }
        let directory = command.get_current_dir().unwrap_or(workspace).to_owned();
        // A new workspace holds no links. That of a remote job is used by several programs.
        let name = workspace.file_name().unwrap_or_default().as_encoded_bytes();
        let is_own = directory.starts_with(workspace)
            && !name.starts_with(JOB_PREFIX.as_bytes())
            && !directory.iter().any(|part| part == "..");
        let has_covers = self.mounts.is_some() || self.covered.iter().flatten().next().is_some();
        if has_covers && (!is_own || confinement.user.is_some()) {
            sys::start_in(command, &directory)?;
        }
        Ok(())
    }

    /// Undoes the effect of a user namespace on `ssh`. A task without isolation needs this too.
    pub(super) fn keep_ssh_working(&mut self) -> io::Result<()> {
        if self.has_own_users { self.ssh_config.refresh() } else { Ok(()) }
    }

    /// Hides the directories under `/etc` with mounts if the sandbox has a mount namespace, and
    /// returns the rest for Landlock. Its rules would otherwise have to name each file in `/etc`,
    /// and a rule does not pass to the file that replaces another.
    fn cover_system_settings(&mut self, confinement: &Confinement) -> Confinement {
        let is_wanted = |hidden: &&Hidden| {
            let path = hidden.path();
            path.starts_with(SYSTEM_SETTINGS) && !confinement.workspace.starts_with(path)
        };
        let can_mount = self.has_own_mounts;
        let covered = self.covered.get_or_insert_with(|| {
            let wanted = confinement.hidden.iter().filter(|it| can_mount && is_wanted(it));
            wanted.filter_map(|it| Some((it.clone(), mounts::hide_directory(it).ok()?))).collect()
        });
        let mut rest = confinement.clone();
        rest.hidden.retain(|hidden| covered.iter().all(|(done, _)| done != hidden));
        rest
    }

    /// Gives this process mounts of its own that its tasks cannot change.
    fn enter(&mut self) -> io::Result<()> {
        if !self.has_own_mounts && sys::unshare_mounts(false).is_err() {
            let me = sys::user_and_group();
            sys::unshare_mounts(true)?;
            sys::keep_identity(me)?;
            self.has_own_users = true;
        }
        self.has_own_mounts = true;
        mounts::stop_propagation()?;
        sys::withhold_capabilities()
    }

    /// Returns whether a task could reach the files of another through `/proc/PID/root`.
    fn sees_other_tasks(&self) -> bool {
        !self.has_own_proc && !self.has_own_users
    }
}

/// Returns whether Landlock can isolate tasks here.
pub(super) fn has_landlock() -> bool {
    landlock::is_available()
}

/// Makes `user` the owner of a workspace in which no process runs.
fn give_away(workspace: &Path, user: &Account) -> io::Result<()> {
    // The user has it from an earlier program of the same job, and could now redirect the walk.
    if fs::symlink_metadata(workspace)?.uid() == user.uid {
        return Ok(());
    }
    let mut left = vec![workspace.to_owned()];
    while let Some(path) = left.pop() {
        if fs::symlink_metadata(&path)?.is_dir() {
            for entry in fs::read_dir(&path)? {
                left.push(entry?.path());
            }
        }
        lchown(&path, Some(user.uid), Some(user.gid))?;
    }
    Ok(())
}

/// Returns whether a process may descend from one of the keepers of the worker that has a keeper in
/// `dir`. Landlock does not hide sockets, so a keeper must recognize a task that connects.
pub(super) fn may_be_task(mut pid: u32, dir: &Path) -> bool {
    // A `/proc` of another PID namespace says nothing about the peer.
    if !fs::read_link("/proc/self").is_ok_and(|own| own == Path::new(&process::id().to_string())) {
        return false;
    }
    let worker = dir.parent().filter(|_| dir.ends_with(LASTING));
    let dirs = [Some(dir.to_owned()), Some(dir.join(LASTING)), worker.map(Path::to_owned)];
    let is_ours =
        |word: &[u8]| dirs.iter().flatten().any(|dir| dir.as_os_str().as_encoded_bytes() == word);
    for depth in 0..ANCESTORS_MAX {
        // Zero stands for a process outside this PID namespace.
        if pid <= 1 {
            return false;
        }
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        // A keeper's arguments include `--containment MODE --dir DIR`.
        let mut words = line.split(|byte| *byte == 0).skip_while(|word| *word != b"--containment");
        let is_keeper =
            words.nth(2).is_some_and(|word| word == b"--dir") && words.next().is_some_and(is_ours);
        match parent(pid) {
            Some(parent) if !is_keeper => pid = parent,
            // With `hidepid`, only an ancestor of another user is invisible, and that is no task.
            None if depth > 0 && sys::signal_process(pid, 0).is_err() => return false,
            Some(_) | None => return true,
        }
    }
    true
}

pub(super) fn parent(pid: u32) -> Option<u32> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The name is in parentheses and may contain any character. The state and the parent follow.
    String::from_utf8_lossy(&stat).rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn worker_is_not_mistaken_for_a_keeper_by_its_arguments() {
        for (flag, is_keeper) in [("--data", false), ("--dir", true)] {
            let mut command = Command::new("sh");
            command.args(["-c", "echo; read line", "--containment", "cgroup", flag, "/worker"]);
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            // The arguments are visible only once the program runs.
            child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
            assert_eq!(may_be_task(child.id(), Path::new("/worker")), is_keeper, "{flag}");
            child.wait().unwrap();
        }
    }
}
