//! Saves the results of tasks that exit while no agent is connected.
//!
//! The keeper holds such a result only in memory, and exits with the lease. It cannot write the
//! memo and the pipes to disk, because they contain secrets, and it must never wait for the disk.
//! It therefore forks a *collector*, which finishes the attempt as an agent would. An agent that
//! connects takes over from the collectors, as it does from an agent that was killed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use quorate_model::DurationMs;
use quorate_model::workflow::OnMasterLoss;

use super::containment::end;
use super::interruption::is_terminated;
use super::wire::{Cause, Exit, Key, Memo};
use crate::sys::{self, Fork, Namespaces, Poll};

/// How long to wait for killed collectors. One that takes longer is in an fsync, and changes no
/// more files.
const KILL_MAX: DurationMs = DurationMs(200);

/// Finishes an attempt and saves its result. Takes the worker directory, the kind of keeper, and
/// the task's memo, exit and pipes.
pub type Collect = fn(&Path, OnMasterLoss, &Memo, Exit, Vec<OwnedFd>) -> io::Result<()>;

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Collectors {
    collect: Collect,
    /// The worker directory.
    dir: PathBuf,
    of: OnMasterLoss,
    /// For each collector's pid, a socket that closes when it exits.
    running: BTreeMap<u32, OwnedFd>,
    /// The tasks that got a collector since the last agent left.
    begun: BTreeSet<Key>,
}

impl Collectors {
    /// Creates the empty set for the keeper in `dir`.
    pub(super) fn new(dir: &Path, is_lasting: bool, collect: Collect) -> Self {
        let (dir, of) = match dir.parent().filter(|_| is_lasting) {
            Some(worker) => (worker, OnMasterLoss::Continue),
            None => (dir, OnMasterLoss::Stop),
        };
        let (running, begun) = Default::default();
        Self { collect, dir: dir.to_owned(), of, running, begun }
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.running.keys().copied()
    }

    /// Starts a collector for a task that has exited, unless it had one or was cut short.
    pub(super) fn begin(&mut self, memo: &Memo, exit: &Exit, pipes: &[OwnedFd; 2]) {
        if has_finished(exit)
            && self.begun.insert(exit.key)
            && let Err(error) = self.fork(memo, exit, pipes)
        {
            tracing::error!(%error, "cannot start a process to save the result of a task");
            self.begun.remove(&exit.key);
        }
    }

    fn fork(&mut self, memo: &Memo, exit: &Exit, pipes: &[OwnedFd; 2]) -> io::Result<()> {
        let (ours, theirs) = sys::message_pair()?;
        sys::send(ours.as_fd(), &[0], &[pipes[0].as_fd(), pipes[1].as_fd()])?;
        if let Fork::Parent(pid) = sys::fork(Namespaces::None)? {
            self.running.insert(pid, ours);
            return Ok(());
        }
        let collect = AssertUnwindSafe(|| {
            sys::die_with_parent()?;
            sys::close_all_but(theirs.as_fd())?;
            let (_, pipes) = sys::receive(theirs.as_fd(), &mut [0; 8])?;
            if sys::poll(&[Poll::readable(theirs.as_fd())], 0) == [true] {
                return Err(io::Error::other("the keeper has exited"));
            }
            (self.collect)(&self.dir, self.of, memo, exit.clone(), pipes)
        });
        // A panic must not unwind into the keeper's code.
        if let Ok(Err(error)) = catch_unwind(collect) {
            tracing::error!(%error, "cannot save the result of a task; it may run again");
        }
        end(0)
    }

    /// Forgets a child that has exited, if it was a collector.
    pub(super) fn reaped(&mut self, pid: u32) {
        self.running.remove(&pid);
    }

    /// Kills the collectors, so that an agent can take over their tasks.
    pub(super) fn stop(&mut self) {
        self.begun.clear();
        for pid in self.pids() {
            // An unreaped child keeps its pid, so this cannot hit another process.
            let _ = sys::signal_process(pid, libc::SIGKILL);
        }
        let deadline = sys::boottime().after(KILL_MAX);
        for socket in self.running.values() {
            let closed = [Poll::readable(socket.as_fd())];
            while sys::boottime() < deadline && sys::poll(&closed, 10) != [true] {}
        }
    }
}

/// Whether an exit is the task's own result. A task that is terminated from outside while its
/// agent is gone too has lost its machine, and has not failed.
fn has_finished(exit: &Exit) -> bool {
    exit.cause == Cause::Itself && !is_terminated(exit)
}
