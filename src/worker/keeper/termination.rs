//! The ways in which a request to start a program can end.

use super::wire::Exit;

/// How an attempt ended.
#[derive(Clone, Debug)]
pub(crate) enum Termination {
    /// Its process exited.
    Exited(Exit),
    /// It could not be started.
    Refused(String),
    /// It never started, because the lease had expired or the machine was short of resources.
    NotBegun,
    /// The keeper died, and its tasks with it.
    KeeperLost,
}
