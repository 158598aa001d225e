//! What an agent and its keeper say to each other: one value a message, encoded by bincode.
//!
//! Nearly always both are the same binary. After an upgrade they are not: the keeper tells its
//! [`VERSION`] in the first note, and an agent that does not speak it leaves that keeper alone
//! until its lease is over; one that no lease ends it kills.

use std::{fmt, io};

use quorate_model::{Containment, DurationMs, Epoch, Usage, WorkerId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::super::lease::BootNs;

/// Raised with every change of what is said, but for more notes at the end: an agent is as new as
/// its keeper, or newer. [`Note::Welcome`] itself stays as it is for ever.
pub(crate) const VERSION: u32 = 2;

/// The largest message. A socket takes no more than its send buffer, which is 208 KiB
/// where nobody changed it; environment and arguments of a task are far below.
pub(crate) const MESSAGE_BYTES_MAX: usize = 192 * 1024;

/// What decoding one message may allocate, whatever lengths stand in it: small numbers take up
/// to eight times the room in memory.
const DECODED_BYTES_MAX: usize = 8 * MESSAGE_BYTES_MAX;

/// Names an attempt between agents and their keeper. Never used twice with one keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Key(pub(crate) u64);

/// What the agent says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// The lease as it stands now. Under the same epoch one that is over stays over, where tasks end
    /// with it.
    Lease(Term),
    /// Start a task. Its stdout and its stderr come along: the ends to write, then the ends to
    /// read, which the keeper holds for the next agent.
    Start(Spawn),
    /// Ask a task to stop, and kill it after a while.
    Stop {
        /// Which.
        key: Key,
        /// How long it may take.
        grace: DurationMs,
    },
    /// Kill everything now.
    KillAll,
    /// The registration is given up: nothing may run under it any more, nor may a later agent
    /// take it over.
    Revoke,
    /// These have ended, and their reports are safe: no later agent needs to hear of them.
    Forget(Vec<Key>),
    /// Kill everything and end.
    End,
}

/// A registration and its lease, as far as a keeper and the next agent need to know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Term {
    /// Who.
    pub(crate) worker: WorkerId,
    /// Under which registration.
    pub(crate) epoch: Epoch,
    /// How long a renewal holds.
    pub(crate) span: DurationMs,
    /// When to ask tasks to stop.
    pub(crate) warning: BootNs,
    /// When every task must be dead.
    pub(crate) deadline: BootNs,
}

/// How to start a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Spawn {
    /// Names it in answers.
    pub(crate) key: Key,
    /// The registration that it belongs to.
    pub(crate) epoch: Epoch,
    /// What to start.
    pub(crate) program: Invocation,
    /// Whatever the next agent will have to know of it.
    pub(crate) memo: Memo,
    /// As in [`Order::Forget`]. Said with the start, as what those had is lent again with it.
    pub(crate) forget: Vec<Key>,
}

/// What an agent writes down for the next. There are secrets in it, so it prints nothing.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memo(pub(crate) Vec<u8>);

impl fmt::Debug for Memo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Memo({} bytes)", self.0.len())
    }
}

/// A program, and all that it is given.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Invocation {
    /// The program, by absolute path, and its arguments.
    pub(crate) argv: Vec<String>,
    /// The whole environment. It has [`MARKER`].
    pub(crate) env: Vec<(String, String)>,
    /// Where it starts.
    pub(crate) directory: String,
}

impl fmt::Debug for Invocation {
    /// Without the values of the environment, where secrets are.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { argv, env, directory } = self;
        let names: Vec<&str> = env.iter().map(|(name, _)| name.as_str()).collect();
        write!(f, "Invocation {{ argv: {argv:?}, env: {names:?}, directory: {directory:?} }}")
    }
}

/// The variable by which a process is known to belong to a worker: a file below its
/// [`WORKSPACES`](super::WORKSPACES).
pub(crate) const MARKER: &str = "QUORATE_OUTPUT";

/// What the keeper says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The first note on each connection.
    Welcome {
        /// What is spoken here.
        version: u32,
        /// How tasks are kept from outliving their lease.
        containment: Containment,
        /// The lease, unless it is over or was given up.
        term: Option<Term>,
    },
    /// A task that an earlier agent had started. The ends to read of its stdout and its stderr
    /// come along.
    Held {
        /// Names it.
        key: Key,
        /// As in [`Spawn`].
        memo: Memo,
        /// How it ended, if it has.
        exit: Option<Exit>,
    },
    /// Nothing that an earlier keeper had started lives, and every task that this one holds
    /// was told.
    Ready,
    /// The lease of this registration is over, whatever is said of it from now on.
    Over {
        /// Which.
        epoch: Epoch,
    },
    /// A task was not started.
    Refused {
        /// Which.
        key: Key,
        /// Why, for people.
        reason: String,
    },
    /// A task has ended, and nothing is left of it.
    Exited(Exit),
    /// A task was not started, for there is no lease that lets it.
    Late {
        /// Which.
        key: Key,
    },
    /// A task was not started, for this machine lacks what that takes.
    Unable {
        /// Which.
        key: Key,
        /// What it said, for people.
        reason: String,
    },
}

/// How a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exit {
    /// Which.
    pub(crate) key: Key,
    /// What its first process left.
    pub(crate) status: Status,
    /// Who began it.
    pub(crate) cause: Cause,
    /// What it used, with the children that it waited for.
    pub(crate) usage: Usage,
}

/// What a process leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Status {
    /// It ended with this code.
    Code(i32),
    /// This signal ended it.
    Signal(i32),
}

/// Why a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// Of itself, as far as the keeper can tell.
    Itself,
    /// It was told to, by [`Order::Stop`].
    Stopped,
    /// The lease was ending, or the agent let go of everything.
    LeaseOver,
}

/// Whether an error tells of the machine and not of what it was to do: there are no processes,
/// descriptors or memory left, or no room.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    use libc::{EAGAIN, EDQUOT, EMFILE, ENFILE, ENOBUFS, ENOMEM, ENOSPC};
    let shortages = [EAGAIN, EDQUOT, EMFILE, ENFILE, ENOBUFS, ENOMEM, ENOSPC];
    error.raw_os_error().is_some_and(|code| shortages.contains(&code))
}

/// One message.
pub(crate) fn encode<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    let bytes = bincode::serde::encode_to_vec(message, bincode::config::standard());
    let bytes = bytes.map_err(io::Error::other)?;
    if bytes.len() > MESSAGE_BYTES_MAX {
        let (bytes, kib_max) = (bytes.len(), MESSAGE_BYTES_MAX / 1024);
        let reason =
            format!("arguments and environment total {bytes} bytes; the limit is {kib_max} KiB");
        return Err(io::Error::new(io::ErrorKind::ArgumentListTooLong, reason));
    }
    Ok(bytes)
}

/// The value in a message.
pub(super) fn decode<T: DeserializeOwned>(message: &[u8]) -> io::Result<T> {
    let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
    bincode::serde::decode_from_slice(message, config)
        .map(|(value, _)| value)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the machine lacks is no fault of the task, which then begins elsewhere.
    #[test]
    fn a_lack_is_told_from_a_mistake() {
        let told = |code| is_shortage(&io::Error::from_raw_os_error(code));
        assert!([libc::EAGAIN, libc::EMFILE, libc::ENOMEM, libc::ENOSPC].into_iter().all(told));
        assert!(![libc::ENOENT, libc::EACCES, libc::E2BIG, libc::EINVAL].into_iter().any(told));
    }

    /// An agent that is newer than its keeper has to understand what that holds.
    #[test]
    fn whoever_changes_what_is_said_raises_the_version() {
        let term = Term {
            worker: WorkerId(1),
            epoch: Epoch(2),
            span: DurationMs(3),
            warning: BootNs(4),
            deadline: BootNs(5),
        };
        let containment = Containment::Pidns;
        let welcome = Note::Welcome { version: VERSION, containment, term: Some(term) };
        let held = Note::Held { key: Key(1), memo: Memo(vec![7, 8]), exit: None };
        let program = Invocation {
            argv: vec!["a".to_owned()],
            env: vec![("b".to_owned(), "c".to_owned())],
            directory: "d".to_owned(),
        };
        let (key, epoch, memo) = (Key(1), Epoch(2), Memo(vec![7]));
        let start = Order::Start(Spawn { key, epoch, program, memo, forget: Vec::new() });
        assert_eq!(encode(&welcome).unwrap(), [0, 2, 0, 1, 1, 2, 3, 4, 5]);
        assert_eq!(encode(&held).unwrap(), [1, 1, 2, 7, 8, 0]);
        let said = *b"\x01\x01\x02\x01\x01a\x01\x01b\x01c\x01d\x01\x07\x00";
        assert_eq!(encode(&start).unwrap(), said);
    }
}
