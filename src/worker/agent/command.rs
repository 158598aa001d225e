//! Commands from the session to the agent.

use std::time::Duration;

use quorate_model::{Dispatch, StopReason};
use quorate_runtime::protocol::messages::StartTask;
use tokio::sync::oneshot;

/// See the [module](self).
#[derive(Debug)]
pub(crate) enum AgentCommand {
    /// As in [`ToWorker::Start`](quorate_runtime::protocol::messages::ToWorker::Start).
    Start(Box<StartTask>),
    /// As in [`ToWorker::Stop`](quorate_runtime::protocol::messages::ToWorker::Stop).
    Stop(Dispatch, StopReason),
    /// As in [`ToWorker::AbandonJob`](quorate_runtime::protocol::messages::ToWorker::AbandonJob).
    Abandon(Dispatch),
    /// Kill the tasks that must not outlive the registration, and report those that have finished.
    Quiesce {
        /// Also kill `on_master_loss: continue` tasks, because no later registration will own them.
        all: bool,
        /// Notified when the tasks are gone.
        done: oneshot::Sender<()>,
    },
    /// As in [`ToWorker::Unlisted`](quorate_runtime::protocol::messages::ToWorker::Unlisted).
    Kill {
        /// The attempts to kill.
        attempts: Vec<Dispatch>,
        /// Notified when they are gone.
        done: oneshot::Sender<()>,
    },
    /// Exit and leave running tasks for the next agent to adopt.
    Detach,
    /// Start no more tasks, and stop those that are still running after `patience`.
    Drain {
        /// How long tasks may keep running.
        patience: Duration,
        /// Notified when no task is running.
        done: oneshot::Sender<()>,
    },
}
