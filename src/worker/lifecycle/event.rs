//! The inputs and outputs of the [`Table`](super::Table).

use quorate_model::command::ReportTask;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, DurationMs, Outcome};

use crate::keeper::{Key, Termination};
use crate::lease::Refusal;

/// A start order, with the facts that decide about it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Order {
    pub(crate) dispatch: Dispatch,
    /// Whether the lease covers the attempt now.
    pub(crate) lease: Result<(), Refusal>,
    /// Whether the attempt may outlive the lease.
    pub(crate) is_lasting: bool,
    /// Whether the session gave the attempt back during a stall.
    pub(crate) is_withdrawn: bool,
    /// Whether it is a remote job without a process of its own.
    pub(crate) is_job: bool,
    /// How many flows wait for a step here, and so take no slot.
    pub(crate) lent_slots: usize,
}

/// Something that happened to the attempts. `of` names a keeper.
#[derive(Debug)]
pub(crate) enum Event {
    /// The leader orders a start, perhaps not for the first time.
    Start(Order),
    /// The wait of an unstarted attempt is over, so it must pass every check again.
    Retry(Order),
    /// An unstarted attempt cannot start here.
    Refuse(Dispatch, Outcome),
    /// The leader orders a stop.
    Stop { dispatch: Dispatch, grace: DurationMs, lease: Result<(), Refusal> },
    /// An operator has abandoned the attempt's job.
    Abandon(Dispatch, DurationMs),
    /// The cluster does not list the attempt.
    Condemn(Dispatch),
    /// The registration has ended. With `all`, no later one will own the lasting attempts.
    Quiesce { all: bool },
    /// The worker is stopping.
    Drain,
    /// The remaining processes must stop within this time.
    DrainOver(DurationMs),
    /// An unstarted attempt is ready for its keeper, and every report is on disk.
    Launch { dispatch: Dispatch, key: Key, of: OnMasterLoss },
    /// The keeper did not receive these keys of a [`Begin::Spawn`].
    Unsent(OnMasterLoss, Vec<Key>),
    /// A keeper begins to list its attempts.
    Welcome(OnMasterLoss),
    /// A keeper lists an attempt. Its memo may be unreadable.
    Held { of: OnMasterLoss, key: Key, dispatch: Option<Dispatch> },
    /// A keeper has listed all its attempts.
    Listed(OnMasterLoss),
    /// An idle keeper is replaced by a new one.
    Replaced(OnMasterLoss),
    /// A process has exited, or never began.
    Gone { of: OnMasterLoss, key: Key, termination: Termination },
    /// The files of a process or a job are complete. The cluster may need no report.
    Finished(Dispatch, Option<Box<ReportTask>>),
    /// A result was saved while no agent ran.
    Found(Dispatch, Box<ReportTask>),
    /// Every report is on disk.
    Saved,
}

/// Something that the agent must do.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Begin(Begin),
    /// Drop the order and the files of an unstarted attempt.
    Cancel(Dispatch),
    /// Ask a keeper to stop a process, and to kill it after the grace period.
    Kill {
        of: OnMasterLoss,
        key: Key,
        grace: DurationMs,
    },
    KillAll(OnMasterLoss),
    CancelJob(Dispatch, DurationMs),
    /// End the waits that delay the result of a process.
    Interrupt(Dispatch),
    /// Determine the outcome of a process. [`Event::Finished`] follows.
    Conclude(Dispatch, Termination),
    /// Save a report and send it, in the order of [`is_saved_first`](crate::outbox::is_saved_first).
    Report(Dispatch, Report),
    /// Send the attempt's report again, if that is not committed yet.
    Resend(Dispatch),
    /// The same. Without such a report, report the attempt as lost.
    Disown(Dispatch),
    /// Let a keeper forget ended attempts.
    Forget(OnMasterLoss, Vec<Key>),
    /// Tell the session and the readers of its log that the attempt is not in progress.
    Release(Dispatch),
}

/// An action that needs the data that came with its event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Begin {
    /// Prepare a process. [`Event::Launch`], [`Event::Retry`] or [`Event::Refuse`] follows.
    Prepare,
    /// Send the process to its keeper, which must first forget these attempts. Their workspaces are
    /// reused from now on, so a later agent must not clean them.
    Spawn { forget: Vec<Key> },
    /// Take over a process of an earlier agent.
    Adopt,
    /// Follow a remote job.
    Drive,
}

/// The content of a report.
#[derive(Clone, Debug)]
pub(crate) enum Report {
    /// The attempt did not begin here.
    Unstarted(Outcome),
    Result(Box<ReportTask>),
}
