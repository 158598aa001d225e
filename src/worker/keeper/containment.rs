//! Task containment. At startup, a keeper selects the strongest mode that works.
//!
//! | mode | what dies with the keeper, and therefore at lease expiry | killed by |
//! |---|---|---|
//! | `pidns` | every process of a task | the kernel alone |
//! | `cgroup` | every process of a task | the kernel, triggered by a watcher process |
//! | `pgroup` | what the sandbox can still find and kill | the sandbox |

use std::fs;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::process;
use std::time::Duration;

use quorate_model::Containment;
use quorate_model::format::Since;

use super::super::sys::{self, FileLimit, Fork, Namespaces, Poll, SharedDeadline};
use super::isolation::{self, Abilities, Isolator};
use super::limits::{LEAF, without_leaf};
use super::sandbox::{self, FromSandbox};
use super::survivors;
use super::wire::{MESSAGE_BYTES_MAX, decode};

/// Timeout for opening the first sandbox, which normally takes a millisecond.
const OPEN_MAX: Duration = Duration::from_secs(5);

/// Mount points of cgroup v2, in unified and in hybrid mode.
const CGROUP_ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// The containment settings with which sandboxes are opened.
#[derive(Debug)]
pub(super) struct SandboxSettings {
    namespaces: Namespaces,
    cgroup: Option<Cgroup>,
    /// The original file limit, restored for tasks. The keeper raises its own.
    files: FileLimit,
    pub(super) deadline: SharedDeadline,
    /// The file through which a sandbox joins the cgroup that keeps tasks below a CPU quota.
    pub(super) pool: Option<PathBuf>,
}

/// A cgroup owned by this keeper.
#[derive(Debug)]
struct Cgroup {
    path: PathBuf,
    watcher: u32,
    /// Never written to. When it closes, the watcher knows that the keeper is dead.
    _alive: OwnedFd,
}

/// The keeper's handle to a newly opened sandbox.
#[derive(Debug)]
pub(super) struct Opened {
    /// The sandbox's process id.
    pub(super) pid: u32,
    /// The socket to the sandbox.
    pub(super) socket: OwnedFd,
}

impl SandboxSettings {
    /// Selects the strongest available mode up to `wanted` by opening a first sandbox.
    ///
    /// # Errors
    ///
    /// If even the weakest mode fails.
    pub(super) fn find(wanted: Containment, files: FileLimit) -> io::Result<(Self, Opened)> {
        let deadline = SharedDeadline::new()?;
        if wanted == Containment::Pidns {
            for namespaces in [Namespaces::Pid, Namespaces::PidAndUser] {
                match (Self { namespaces, cgroup: None, files, deadline, pool: None }).probe() {
                    Ok(found) => return Ok(found),
                    Err(error) => {
                        tracing::debug!(?namespaces, %error, "cannot create a PID namespace");
                    }
                }
            }
            tracing::warn!(
                "PID namespaces are unavailable; falling back to weaker task containment"
            );
        }
        let namespaces = Namespaces::None;
        if wanted != Containment::Pgroup {
            let with = |own| Self { namespaces, cgroup: Some(own), files, deadline, pool: None };
            match Cgroup::create().map(with).and_then(Self::probe) {
                Ok(found) => return Ok(found),
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "cannot create a cgroup; tasks may outlive their lease if the keeper is \
                         killed"
                    );
                }
            }
        }
        Self { namespaces, cgroup: None, files, deadline, pool: None }.probe()
    }

    /// Returns the containment mode.
    pub(super) fn containment(&self) -> Containment {
        match (self.namespaces, &self.cgroup) {
            (Namespaces::Pid | Namespaces::PidAndUser, _) => Containment::Pidns,
            (Namespaces::None, Some(_)) => Containment::Cgroup,
            (Namespaces::None, None) => Containment::Pgroup,
        }
    }

    fn probe(self) -> io::Result<(Self, Opened)> {
        let opened = self.open()?;
        let ready = Poll::readable(opened.socket.as_fd());
        let ready = sys::poll(&[ready], i32::try_from(OPEN_MAX.as_millis()).unwrap_or(i32::MAX));
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        let heard = if ready[0] {
            sys::receive(opened.socket.as_fd(), &mut buffer).map(|(size, _)| size)
        } else {
            Err(io::ErrorKind::TimedOut.into())
        };
        match heard.and_then(|size| decode(&buffer[..size])) {
            Ok(FromSandbox::Open { flaw }) => {
                if let Some(flaw) = flaw {
                    tracing::warn!(
                        flaw,
                        "cannot mount a private /proc; tasks can see other processes"
                    );
                }
                Ok((self, opened))
            }
            Ok(_) | Err(_) => {
                let _ = sys::signal_process(opened.pid, libc::SIGKILL);
                sys::wait_and_reap();
                Err(io::Error::other("the task sandbox process did not start"))
            }
        }
    }

    /// Opens a sandbox. The sandbox dies with this process, or exits when its socket closes.
    pub(super) fn open(&self) -> io::Result<Opened> {
        let (ours, theirs) = sys::message_pair()?;
        let me = sys::user_and_group();
        match sys::fork(self.namespaces)? {
            Fork::Parent(pid) => Ok(Opened { pid, socket: ours }),
            Fork::Child => {
                let lived = self.enter(me, &theirs);
                let lived = lived.and_then(|flaw| {
                    let isolator = Isolator::new(self.namespaces, flaw.is_none());
                    sandbox::live(theirs, self.containment(), isolator, self.deadline, flaw)
                });
                end(if lived.is_ok() { 0 } else { 1 })
            }
        }
    }

    /// Finds out how sandboxes can isolate tasks, by trying it in a short-lived one.
    pub(super) fn abilities(&self) -> Abilities {
        let me = sys::user_and_group();
        let forked = sys::message_pair().and_then(|pair| Ok((sys::fork(self.namespaces)?, pair)));
        let has_namespace = match forked {
            Ok((Fork::Parent(pid), _)) => sys::wait_for_success(pid),
            Ok((Fork::Child, (socket, _other))) => {
                let isolator =
                    |flaw: Option<String>| Isolator::new(self.namespaces, flaw.is_none());
                let works =
                    self.enter(me, &socket).map(isolator).is_ok_and(Isolator::try_namespace);
                end(if works { 0 } else { 1 })
            }
            Err(_) => false,
        };
        Abilities { has_namespace, has_landlock: isolation::has_landlock(), has_grace: Since(true) }
    }

    /// Sets up a newly forked sandbox. Returns the error of a non-essential step, if one failed.
    fn enter(&self, me: (u32, u32), socket: &OwnedFd) -> io::Result<Option<String>> {
        let mut flaw = None;
        if self.containment() == Containment::Pidns {
            // If the keeper is already dead, the closed socket reveals that.
            sys::die_with_parent()?;
        } else {
            sys::become_subreaper()?;
        }
        sys::close_all_but(socket.as_fd())?;
        if let Some(pool) = &self.pool {
            // Outside the pool, the task still has its lower priority.
            drop(fs::write(pool, "0"));
        }
        if self.namespaces == Namespaces::PidAndUser {
            sys::keep_identity(me)?;
        }
        if self.containment() == Containment::Pidns {
            flaw = sys::mount_own_proc().err().map(|error| error.to_string());
        }
        if let Some(cgroup) = &self.cgroup {
            cgroup.enter()?;
        }
        sys::start_session()?;
        sys::set_file_limit(self.files)?;
        Ok(flaw)
    }

    /// Returns the pid of the cgroup watcher, if there is one.
    pub(super) fn watcher(&self) -> Option<u32> {
        self.cgroup.as_ref().map(|cgroup| cgroup.watcher)
    }

    /// Returns the cgroup that contains all sandboxes, if there is one.
    pub(super) fn group(&self) -> Option<&Path> {
        self.cgroup.as_ref().map(|cgroup| cgroup.path.as_path())
    }

    /// Kills all sandboxes and their processes through `cgroup.kill`. Returns whether that
    /// succeeded.
    pub(super) fn tear_down(&self) -> bool {
        self.cgroup.as_ref().is_some_and(Cgroup::kill)
    }
}

impl Cgroup {
    /// Creates a child of this process's cgroup, and a watcher that kills it when this process
    /// dies.
    fn create() -> io::Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let own = own.lines().find_map(|line| line.strip_prefix("0::/"));
        let own = own.ok_or_else(|| io::Error::other("cgroup v2 is not enabled"))?;
        // The name must be unique, because a later keeper kills the cgroup by its recorded name.
        let name = format!("quorate-keeper-{}-{}", std::process::id(), sys::boottime().0);
        let path = |root: &str| Path::new(root).join(without_leaf(Path::new(own)));
        let found =
            CGROUP_ROOTS.into_iter().map(path).find(|path| path.join("cgroup.procs").exists());
        let found = found.ok_or_else(|| io::Error::other("cgroup v2 is not mounted"))?;
        let path = found.join(name);
        fs::create_dir(&path)?;
        if !path.join("cgroup.kill").exists() {
            let _ = fs::remove_dir(&path);
            return Err(io::Error::other(
                "the kernel does not support cgroup.kill, which requires Linux 5.14 or later",
            ));
        }
        // Sandboxes go into a child, so that the cgroups of tasks with limits can be its siblings.
        fs::create_dir(path.join(LEAF)).inspect_err(|_| survivors::remove_group(&path))?;
        let (watched, alive) = sys::message_pair()?;
        match sys::fork(Namespaces::None)? {
            Fork::Parent(watcher) => Ok(Self { path, watcher, _alive: alive }),
            Fork::Child => watch(&watched, &path),
        }
    }

    /// Moves this process, and therefore its future children, into the cgroup.
    fn enter(&self) -> io::Result<()> {
        fs::write(self.path.join(LEAF).join("cgroup.procs"), "0")
    }

    fn kill(&self) -> bool {
        let killed = fs::write(self.path.join("cgroup.kill"), "1");
        if let Err(error) = &killed {
            tracing::error!(%error, "cannot kill the task cgroup");
        }
        killed.is_ok()
    }
}

/// Waits for the keeper to exit, then kills everything in its cgroup.
fn watch(keeper: &OwnedFd, path: &Path) -> ! {
    if sys::close_all_but(keeper.as_fd()).is_err() {
        // The keeper exits when its watcher does.
        end(1);
    }
    // This fails only for a process group leader, which a forked child is not.
    let _ = sys::start_session();
    while sys::poll(&[Poll::readable(keeper.as_fd())], -1) != [true] {}
    let _ = fs::write(path.join("cgroup.kill"), "1");
    survivors::remove_group(path);
    end(0)
}

/// Exits a forked child, which must not return into its parent's code.
#[allow(clippy::exit, reason = "returning would run the keeper's code in the forked child")]
pub(super) fn end(code: i32) -> ! {
    process::exit(code)
}
