//! Messages between an agent and its keeper. Each is one bincode value.
//!
//! The two usually run the same binary, but not after an upgrade. The keeper reports its
//! [`VERSION`] in its first event. An agent that does not support that version leaves the keeper
//! alone until its lease expires, or kills it if it is a lasting keeper.

use std::{fmt, io};

use quorate_model::format::Since;
use quorate_model::{Containment, DurationMs, Epoch, Usage, WorkerId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::super::local_format;
use super::isolation::{Abilities, Confinement, View};
use super::limits::LimitRequest;
use crate::sys::BootNs;

/// The protocol version. Raise it with every change except new events at the end, which are safe
/// because an agent is never older than its keeper, and [`Since`] fields at the end of a message,
/// which older agents ignore. [`KeeperEvent::Welcome`] must never change otherwise.
pub const VERSION: u32 = 2;

/// The largest message. It must fit in the socket's send buffer, which is 208 KiB by default.
pub const MESSAGE_BYTES_MAX: usize = 192 * 1024;

/// The allocation limit for decoding one message, whatever lengths it claims. Small integers take
/// up to eight times their encoded size in memory.
const DECODED_BYTES_MAX: usize = 8 * MESSAGE_BYTES_MAX;

/// Identifies an attempt between agents and their keeper. Never reused with the same keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key(pub u64);

/// A request from the agent to the keeper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeeperRequest {
    /// Updates the lease. A leased keeper never revives an expired lease of the same epoch.
    Lease(LeaseGrant),
    /// Starts a task. Carries the write ends of its stdout and stderr, then the read ends, which
    /// the keeper holds for the next agent. A fifth descriptor is the task's stdin, which only a
    /// keeper that reports [`Abilities`] accepts.
    Start(Spawn),
    /// Asks a task to stop, and kills it after a grace period.
    Stop {
        /// The task to stop.
        key: Key,
        /// The grace period.
        grace: DurationMs,
    },
    /// Kills all tasks now.
    KillAll,
    /// Revokes the registration. No task may run under it, and no later agent may resume it.
    Revoke,
    /// Drops finished tasks whose reports are stored, so that no later agent receives them.
    Forget(Vec<Key>),
    /// Kills all tasks and exits.
    End,
}

/// The part of a registration and its lease that the keeper and the next agent need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrant {
    /// The worker that holds the lease.
    pub worker: WorkerId,
    /// The epoch of the registration.
    pub epoch: Epoch,
    /// The duration of a renewal.
    pub span: DurationMs,
    /// When to ask tasks to stop.
    pub warning: BootNs,
    /// When every task must be dead.
    pub deadline: BootNs,
}

/// A request to start a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spawn {
    /// Identifies the task in events.
    pub key: Key,
    /// The epoch of the registration that the task runs under.
    pub epoch: Epoch,
    /// The program to run.
    pub program: Invocation,
    /// The data that the next agent needs to take over the task.
    pub memo: Memo,
    /// As in [`KeeperRequest::Forget`]. Sent with the start, which may reuse the workspaces of
    /// these tasks.
    pub forget: Vec<Key>,
    /// A keeper that reports no [`Abilities`] would ignore these, so it must not get any.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub settings: Since<2, Option<Box<TaskSettings>>>,
    /// The task's time limit without a lease. Only for a lasting keeper whose [`Abilities`] include
    /// it, because any other would ignore it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub grace: Since<3, Option<DurationMs>>,
}

/// The restrictions under which a task runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSettings {
    /// How the task is isolated from the node, if at all.
    pub isolation: Option<Confinement>,
    /// Its resource limits.
    pub limits: LimitRequest,
    /// Exceptions from `isolation`. An older keeper ignores them, and so hides more.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub view: Since<3, View>,
    /// Lets the task be forked from a warm process, which it shares only within this scope.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub warm_scope: Since<3, Option<String>>,
}

/// Opaque data for the next agent. It contains secrets, so `Debug` prints only its length.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memo(pub Vec<u8>);

impl fmt::Debug for Memo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Memo({} bytes)", self.0.len())
    }
}

/// A program with its arguments, environment and working directory.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// The program, by absolute path, and its arguments.
    pub argv: Vec<String>,
    /// The complete environment, including `MARKER`.
    pub env: Vec<(String, String)>,
    /// The working directory.
    pub directory: String,
}

impl fmt::Debug for Invocation {
    /// Omits the environment values, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { argv, env, directory } = self;
        let names: Vec<&str> = env.iter().map(|(name, _)| name.as_str()).collect();
        write!(f, "Invocation {{ argv: {argv:?}, env: {names:?}, directory: {directory:?} }}")
    }
}

pub(crate) use quorate_runtime::task::MARKER;

/// An event from the keeper to the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeeperEvent {
    /// The first event on each connection.
    Welcome {
        /// The keeper's protocol version.
        version: u32,
        /// The containment mode.
        containment: Containment,
        /// The lease, unless it has expired or was revoked.
        term: Option<LeaseGrant>,
        /// `None` from a keeper of release 0.1.0.
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        abilities: Since<2, Option<Abilities>>,
    },
    /// A task that an earlier agent started. Carries the read ends of its stdout and stderr.
    Held {
        /// The task.
        key: Key,
        /// As in [`Spawn`].
        memo: Memo,
        /// The exit, if the task has finished.
        exit: Option<Exit>,
    },
    /// All processes of earlier keepers are dead, and all held tasks have been reported.
    Ready,
    /// The lease of this registration has expired. Later renewals are ignored.
    Over {
        /// The epoch of the registration.
        epoch: Epoch,
    },
    /// A task was not started.
    Refused {
        /// The task.
        key: Key,
        /// A human-readable reason.
        reason: String,
    },
    /// A task has finished, and none of its processes remain.
    Exited(Exit),
    /// A task was not started, because no valid lease covers it.
    Late {
        /// The task.
        key: Key,
    },
    /// A task was not started, because the machine is short of resources.
    Unable {
        /// The task.
        key: Key,
        /// A human-readable reason.
        reason: String,
    },
}

/// How a task ended. It must stay the last field of every event that carries it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The task.
    pub key: Key,
    /// The exit status of its main process.
    pub status: Status,
    /// Why it ended.
    pub cause: Cause,
    /// Its resource usage, including the children that it waited for.
    pub usage: Usage,
    /// The names of some of the processes that [`Usage::killed_processes`] counts.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub killed_names: Since<2, Vec<String>>,
    /// Whether one of them was a job of the script, and not a daemon or a `sleep`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_killed_job: Since<6, bool>,
}

/// The exit status of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// It exited with this code.
    Code(i32),
    /// It was killed by this signal.
    Signal(i32),
}

/// Why a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// It ended without the keeper's intervention.
    Itself,
    /// It was stopped by [`KeeperRequest::Stop`].
    Stopped,
    /// The lease was expiring, the agent had all tasks killed, or the whole service was signalled.
    LeaseOver,
}

/// Returns whether an error means that the machine is out of processes, descriptors, memory or disk
/// space. Such an error is not the task's fault.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    use libc::{EAGAIN, EDQUOT, EMFILE, ENFILE, ENOBUFS, ENOMEM, ENOSPC};
    let shortages = [EAGAIN, EDQUOT, EMFILE, ENFILE, ENOBUFS, ENOMEM, ENOSPC];
    error.raw_os_error().is_some_and(|code| shortages.contains(&code))
}

/// Encodes a message.
///
/// # Errors
///
/// If the message is larger than [`MESSAGE_BYTES_MAX`].
pub fn encode<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    let bytes = local_format::encode(message).map_err(io::Error::other)?;
    if bytes.len() > MESSAGE_BYTES_MAX {
        let (bytes, kib_max) = (bytes.len(), MESSAGE_BYTES_MAX / 1024);
        let reason =
            format!("arguments and environment total {bytes} bytes; the limit is {kib_max} KiB");
        return Err(io::Error::new(io::ErrorKind::ArgumentListTooLong, reason));
    }
    Ok(bytes)
}

/// Decodes a message.
///
/// # Errors
///
/// If the bytes are not a valid message.
pub fn decode<T: DeserializeOwned>(message: &[u8]) -> io::Result<T> {
    let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
    local_format::decode(message, config)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shortage is not the task's fault, so the task starts on another worker.
    #[test]
    fn shortages_are_distinguished_from_task_errors() {
        let check = |code| is_shortage(&io::Error::from_raw_os_error(code));
        assert!([libc::EAGAIN, libc::EMFILE, libc::ENOMEM, libc::ENOSPC].into_iter().all(check));
        assert!(![libc::ENOENT, libc::EACCES, libc::E2BIG, libc::EINVAL].into_iter().any(check));
    }

    /// A newer agent must understand the events of an older keeper.
    #[test]
    fn encoding_is_pinned_to_the_protocol_version() {
        let term = LeaseGrant {
            worker: WorkerId(1),
            epoch: Epoch(2),
            span: DurationMs(3),
            warning: BootNs(4),
            deadline: BootNs(5),
        };
        let containment = Containment::Pidns;
        let (version, term) = (VERSION, Some(term));
        let greeting = |abilities| KeeperEvent::Welcome {
            version,
            containment,
            term,
            abilities: Since(abilities),
        };
        let welcome = greeting(None);
        let held = KeeperEvent::Held { key: Key(1), memo: Memo(vec![7, 8]), exit: None };
        let program = Invocation {
            argv: vec!["a".to_owned()],
            env: vec![("b".to_owned(), "c".to_owned())],
            directory: "d".to_owned(),
        };
        let (key, epoch, memo) = (Key(1), Epoch(2), Memo(vec![7]));
        let (forget, settings) = (Vec::new(), Since(None));
        let start = KeeperRequest::Start(Spawn {
            key,
            epoch,
            program,
            memo,
            forget,
            settings,
            grace: Since(None),
        });
        assert_eq!(encode(&welcome).unwrap(), [0, 2, 0, 1, 1, 2, 3, 4, 5]);
        let newer = encode(&greeting(Some(Abilities::default()))).unwrap();
        assert!(newer.starts_with(&encode(&welcome).unwrap()), "older agents ignore the rest");
        assert_eq!(encode(&held).unwrap(), [1, 1, 2, 7, 8, 0]);
        let expected = *b"\x01\x01\x02\x01\x01a\x01\x01b\x01c\x01d\x01\x07\x00";
        assert_eq!(encode(&start).unwrap(), expected);
    }

    /// After a rollback, an agent of release 0.1.0 adopts the tasks of a newer keeper.
    #[test]
    fn killed_processes_are_sent_in_bytes_that_older_agents_ignore() {
        let (key, status, cause) = (Key(1), Status::Code(0), Cause::Itself);
        let usage = Usage { user_us: 9, ..Usage::default() };
        let plain = Exit {
            key,
            status,
            cause,
            usage,
            killed_names: Since::default(),
            has_killed_job: Since(false),
        };
        let usage = Usage { killed_processes: Since(1), ..usage };
        let killed = Exit { usage, killed_names: Since(vec!["xz".to_owned()]), ..plain };
        let old = encode(&KeeperEvent::Exited(plain.clone())).unwrap();
        assert_eq!(old, [5, 1, 0, 0, 0, 0, 9, 0, 0]);

        let events = |exit: Exit| {
            let held = KeeperEvent::Held { key, memo: Memo(vec![7]), exit: Some(exit.clone()) };
            [held, KeeperEvent::Exited(exit)]
        };
        for (plain, killed) in events(plain).into_iter().zip(events(killed.clone())) {
            let (old, new) = (encode(&plain).unwrap(), encode(&killed).unwrap());
            assert_eq!(new, [old.as_slice(), b"\x01\x00\x01\x02xz"].concat());
            assert_eq!(decode::<KeeperEvent>(&old).unwrap(), plain);
            assert_eq!(decode::<KeeperEvent>(&new).unwrap(), killed);
        }
        let of_job = Exit { has_killed_job: Since(true), ..killed.clone() };
        for (killed, of_job) in events(killed).into_iter().zip(events(of_job)) {
            let new = encode(&of_job).unwrap();
            assert_eq!(new, [encode(&killed).unwrap().as_slice(), b"\x01"].concat());
            assert_eq!(decode::<KeeperEvent>(&new).unwrap(), of_job);
        }
    }
}
