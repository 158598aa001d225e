//! Tracks how far a task has got, and gets permission for each step that can change the database.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::Doubt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::timeout;

use super::session::Receipt;
use quorate_runtime::task::MARKER;
use quorate_runtime::task::permit::{self, ANSWER_FILE, Answer, Ending, REQUEST_FILE, Request};
use quorate_runtime::task::{Failure, Outputs, log_line, write_outputs};

/// How long to wait for an answer that the task can do without, or before the log mentions a wait.
const PATIENCE: Duration = Duration::from_secs(5);

/// Says what the end of the session would leave behind. It is stored in checkpoints as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// Nothing can commit.
    #[default]
    Open,
    /// A statement that commits by itself may be running.
    Autocommit,
    /// The work may commit, together with the completion record of `once`.
    Once,
    /// `COMMIT` may have been sent.
    Commit {
        receipt: Option<Receipt>,
        outputs: Outputs,
        /// Set only in [`quorate_model::RESTORED_CHECKPOINT`]: any stage may have been reached.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_restored: bool,
    },
}

/// See the [module](self). A sensor has no agent to ask, so all its steps are permitted.
#[derive(Default)]
pub(super) struct Progress {
    /// The value of [`permit::MODE`].
    mode: String,
    /// The name of the database session.
    session: String,
    is_once: bool,
    sequence: Cell<u32>,
    stage: RefCell<Stage>,
    /// The stage in the last checkpoint. It can be more cautious than `stage`.
    recorded: RefCell<Option<Stage>>,
    is_stopping: Cell<bool>,
    has_autocommitted: Cell<bool>,
    has_interrupted_call: Cell<bool>,
}

/// Returns the attempt's workspace, if the task's agent answers requests there.
pub(super) fn workspace() -> Option<PathBuf> {
    let output = std::env::var_os(permit::MODE).and_then(|_| std::env::var_os(MARKER))?;
    Path::new(&output).parent().map(Path::to_owned)
}

/// The failure of a task that was asked to stop.
pub(super) fn stopped() -> Failure {
    Failure::transient("the task was stopped and its statement was cancelled")
}

impl Progress {
    pub(super) fn new(session: String, is_once: bool) -> Self {
        let mode = std::env::var(permit::MODE).unwrap_or_default();
        Self { mode, session, is_once, ..Self::default() }
    }

    pub(super) fn stage(&self) -> Stage {
        self.stage.borrow().clone()
    }

    /// Changes the stage without a checkpoint. The last checkpoint must cover the new stage.
    pub(super) fn assume(&self, stage: Stage) {
        self.has_autocommitted.set(self.has_autocommitted.get() || stage == Stage::Autocommit);
        self.stage.replace(stage);
    }

    /// Returns whether a statement has run that a rollback does not undo.
    pub(super) fn has_autocommitted(&self) -> bool {
        self.has_autocommitted.get()
    }

    /// Forbids all further steps.
    pub(super) fn stop(&self) {
        self.is_stopping.set(true);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    pub(super) fn check_stop(&self) -> Result<(), Failure> {
        if self.is_stopping() { Err(stopped()) } else { Ok(()) }
    }

    /// Fails if a procedure that can commit has returned during a stop. It may have caught the
    /// cancellation and left out its work, so its answer proves nothing.
    pub(super) fn check_call(&self) -> Result<(), Failure> {
        self.has_interrupted_call.set(self.is_stopping() && self.stage() == Stage::Autocommit);
        if self.has_interrupted_call() { Err(stopped()) } else { Ok(()) }
    }

    pub(super) fn has_interrupted_call(&self) -> bool {
        self.has_interrupted_call.get()
    }

    /// Moves to a stage, once the cluster has recorded it.
    pub(super) async fn enter(&self, stage: Stage) -> Result<(), Failure> {
        self.check_stop()?;
        if self.recorded.borrow().as_ref() != Some(&stage) {
            self.checkpoint(stage.clone()).await?;
        }
        self.assume(stage);
        Ok(())
    }

    /// Repeats the last checkpoint, to learn whether the cluster answers and still wants the task.
    pub(super) async fn confirm(&self) -> Result<(), Failure> {
        let stage = self.recorded.borrow().clone().unwrap_or_default();
        self.checkpoint(stage).await
    }

    async fn checkpoint(&self, mut stage: Stage) -> Result<(), Failure> {
        let is_optional = self.mode == permit::OPTIONAL;
        if is_optional && stage == Stage::Open {
            // The task may commit without another checkpoint.
            stage = if self.is_once { Stage::Once } else { Stage::Autocommit };
        }
        let (id, state) = (self.session.clone(), json!(stage).to_string());
        let request = Request::Checkpoint { id, state, may_commit: stage != Stage::Open };
        if is_optional || self.mode == permit::REQUIRED {
            self.ask(&request).await?;
        }
        self.recorded.replace(Some(stage));
        self.check_stop()
    }

    /// Fails if the task could not succeed with these outputs and its present artifacts.
    pub(super) async fn check_result(&self, outputs: &Outputs) -> Result<(), Failure> {
        if workspace().is_some() {
            write_outputs(outputs)?;
        }
        self.ask(&Request::CheckResult).await
    }

    /// Records that the outcome is unknown, and returns the task's failure.
    pub(super) async fn give_up(&self, doubt: Doubt) -> Failure {
        let (reason, may_repeat) = (doubt.reason.clone(), doubt.may_repeat);
        if self.send(&Request::InDoubt(doubt)).is_ok()
            && timeout(PATIENCE, self.answer()).await == Ok(Answer::Granted)
        {
            self.settle(false);
        }
        if may_repeat { Failure::transient(reason) } else { Failure::permanent(reason) }
    }

    /// Tells the agent that the task's exit code is the truth about the session.
    pub(super) fn settle(&self, has_succeeded: bool) {
        let ending = match (has_succeeded, self.stage()) {
            (true, Stage::Once | Stage::Commit { .. }) => Ending::Committed,
            (false, _) if self.is_stopping() => Ending::Stopped,
            _ => Ending::Other,
        };
        // Without this message, a take-over asks the database.
        drop(self.send(&Request::Settled(ending)));
    }

    async fn ask(&self, request: &Request) -> Result<(), Failure> {
        self.send(request)?;
        let is_required = self.mode == permit::REQUIRED
            || self.mode == permit::OPTIONAL && self.recorded.borrow().is_none();
        let answer = match timeout(PATIENCE, self.answer()).await {
            Ok(answer) => answer,
            Err(_) if is_required => {
                log_line("waiting for the cluster's permission to continue");
                self.answer().await
            }
            Err(_) => Answer::Granted,
        };
        match answer {
            Answer::Granted => Ok(()),
            Answer::Refused(reason) => Err(Failure::permanent(reason)),
            Answer::Stopping => {
                self.stop();
                Err(stopped())
            }
        }
    }

    fn send(&self, request: &Request) -> Result<(), Failure> {
        let Some(workspace) = workspace() else { return Ok(()) };
        self.sequence.set(self.sequence.get() + 1);
        let text = json!([self.sequence.get(), request]).to_string();
        std::fs::write(workspace.join(REQUEST_FILE), text).map_err(|error| {
            Failure::transient(format!("cannot write to the task's workspace: {error}"))
        })
    }

    async fn answer(&self) -> Answer {
        let Some(workspace) = workspace() else { return Answer::Granted };
        permit::next(&workspace.join(ANSWER_FILE), self.sequence.get() - 1).await.1
    }
}
