//! Answers the [requests](crate::task::permit) of a running `sql` task, and reads how it ended.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::{JobChange, UpdateJob};
use quorate_model::workflow::{ACCEPTED_EXIT, WorkKind};
use quorate_model::{Checkpoint, Dispatch, Doubt, Name, OUTPUT_BYTES_MAX, Outcome};
use quorate_raft::platform;
use quorate_runtime::protocol::job::{JobOrder, JobVerdict};
use quorate_runtime::protocol::mask::Masks;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{Attempt, Finished};
use crate::artifacts::{self, Origin};
use crate::isolation::Protected;
use crate::keeper::{Cause, Exit, Status, Termination};
use crate::logs::error_in;
use crate::remote::Requests;
use crate::task::INVALID_POLL;
use crate::task::permit::{self, ANSWER_FILE, Answer, Ending, REQUEST_FILE, Request};
use crate::workspace::Workspace;
use crate::workspace::outputs::Outputs;

/// The pause before an answer is written again, as on a full disk.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// How long a finished attempt waits for the leader to record a doubt.
const DOUBT_WAIT_MAX: Duration = Duration::from_secs(5);

/// How the agent treats a task whose program is Quorate's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BuiltIn {
    Http,
    Sensor,
    /// At a cluster version without checkpoints.
    UntrackedSql,
    Sql {
        output_bytes_max: u64,
        is_detached: bool,
    },
    /// A script with an escort that records its YARN applications.
    Yarn,
}

impl BuiltIn {
    pub(super) fn of(kind: &Name, order: Option<&JobOrder>) -> Option<Self> {
        let kind = WorkKind::named(kind.as_str())?;
        let tracking = order.and_then(|order| order.tracking.as_ref());
        if kind.facts().has_session {
            return Some(tracking.map_or(Self::UntrackedSql, |it| Self::Sql {
                output_bytes_max: it.output_bytes_max,
                is_detached: it.is_detached,
            }));
        }
        if tracking.is_some() {
            return Some(Self::Yarn);
        }
        if kind == WorkKind::Http {
            return Some(Self::Http);
        }
        (kind == WorkKind::Look || kind.facts().is_check).then_some(Self::Sensor)
    }

    /// Returns the variable that makes the task ask for permits.
    pub(super) fn variable(self) -> Option<(String, String)> {
        let mode = match self {
            Self::Http | Self::Sensor | Self::Yarn => return None,
            Self::UntrackedSql => permit::LOCAL,
            Self::Sql { is_detached: true, .. } => permit::OPTIONAL,
            Self::Sql { is_detached: false, .. } => permit::REQUIRED,
        };
        Some((permit::MODE.to_owned(), mode.to_owned()))
    }
}

fn last_request(workspace: &Workspace) -> Option<Request> {
    permit::read(&workspace.directory().join(REQUEST_FILE)).map(|(_, request)| request)
}

impl Attempt {
    /// Like [`Self::watch`], and answers the task's requests meanwhile.
    pub(crate) async fn supervise(
        self,
        departure: oneshot::Receiver<Termination>,
        leader: Arc<Requests>,
    ) -> Finished {
        let (leader, output_bytes_max) = match self.built_in {
            None if self.has_journal => {
                return Box::pin(self.supervise_flow(departure, leader)).await;
            }
            None | Some(BuiltIn::Http | BuiltIn::Sensor) => return self.watch(departure).await,
            Some(BuiltIn::Yarn) => (Some(leader), 0),
            Some(BuiltIn::UntrackedSql) => (None, OUTPUT_BYTES_MAX as u64),
            Some(BuiltIn::Sql { output_bytes_max, .. }) => (Some(leader), output_bytes_max),
        };
        let permits = Arc::new(Permits {
            dispatch: self.dispatch,
            workspace: self.workspace.clone(),
            workdir: self.workdir.clone(),
            protected: Arc::clone(&self.protected),
            artifacts: self.artifacts.clone(),
            masks: self.masks.clone(),
            output_bytes_max,
            leader,
        });
        let mut finished = tokio::select! {
            biased;
            finished = Box::pin(self.watch(departure)) => finished,
            never = Box::pin(permits.serve()) => match never {},
        };
        if let Outcome::Broken { reason } = &finished.outcome
            && let Some(Request::Settled(Ending::Committed)) = last_request(&finished.workspace)
            && permits.leader.is_some()
        {
            let change = JobChange::InDoubt(permit::committed_without_result(reason));
            finished.is_job_over = timeout(DOUBT_WAIT_MAX, permits.commit(change)).await.is_ok();
        }
        finished
    }

    /// Returns the error of a poll that can never succeed. A plain exit would be polled again.
    pub(super) fn invalid_poll(&self, status: Status) -> Option<String> {
        let is_invalid = self.built_in.is_some_and(|it| it != BuiltIn::Yarn)
            && status == Status::Code(INVALID_POLL.into());
        // A setup script may exit with the same code, but it does not tag its error with a kind.
        let is_own = |error: &String| {
            let kind = error.split_once(": ").and_then(|(tag, _)| WorkKind::named(tag));
            matches!(kind, Some(WorkKind::Sql | WorkKind::Look | WorkKind::File))
        };
        is_invalid.then(|| error_in(&self.place.log()))?.filter(is_own)
    }

    /// Corrects the cause of a built-in task's exit. Returns the session's last word, for
    /// [`is_job_over`].
    pub(super) fn interpret(&self, termination: &mut Termination) -> Option<Ending> {
        let (Some(built_in), Termination::Exited(Exit { cause, status, .. })) =
            (self.built_in, termination)
        else {
            return None;
        };
        if built_in == BuiltIn::Yarn {
            let is_settled = matches!(last_request(&self.workspace), Some(Request::Settled(_)));
            let has_succeeded = (*cause, *status) == (Cause::Itself, Status::Code(0));
            return (is_settled || has_succeeded).then_some(Ending::Other);
        }
        // Unlike a script, these programs exit with 0 only if the work is done, also after SIGTERM.
        let has_succeeded = *status == Status::Code(0);
        let is_accepted =
            built_in == BuiltIn::Http && *status == Status::Code(ACCEPTED_EXIT.into());
        if has_succeeded || is_accepted {
            *cause = Cause::Itself;
        }
        if !matches!(built_in, BuiltIn::Sql { .. }) {
            return None;
        }
        let ending = match last_request(&self.workspace) {
            Some(Request::Settled(ending)) => ending,
            _ if has_succeeded => Ending::Committed,
            // The process crashed or exceeded a limit, and its transaction can never commit.
            Some(Request::Checkpoint { may_commit: false, .. }) if *cause == Cause::Itself => {
                Ending::Other
            }
            _ => return None,
        };
        // The leader's refusal can arrive before its stop order.
        if (ending, *cause) == (Ending::Stopped, Cause::Itself) {
            *cause = Cause::Stopped;
        }
        Some(ending)
    }
}

/// Returns whether an outcome tells the truth about the session. If not, a take-over finds it out.
pub(super) fn is_job_over(ending: Option<Ending>, outcome: &Outcome) -> bool {
    let has_succeeded = matches!(outcome, Outcome::Succeeded { .. });
    ending.is_some_and(|ending| has_succeeded || ending != Ending::Committed)
}

/// The parts of an attempt that the answers depend on.
struct Permits {
    dispatch: Dispatch,
    workspace: Workspace,
    workdir: Option<String>,
    protected: Arc<Protected>,
    artifacts: Vec<String>,
    masks: Masks,
    output_bytes_max: u64,
    /// `None` at a cluster version without checkpoints.
    leader: Option<Arc<Requests>>,
}

impl Permits {
    async fn serve(self: &Arc<Self>) -> Infallible {
        let directory = self.workspace.directory();
        let file = directory.join(REQUEST_FILE);
        let answered = permit::read::<Answer>(&directory.join(ANSWER_FILE));
        let mut latest = permit::next(&file, answered.map_or(0, |(sequence, _)| sequence)).await;
        loop {
            let (sequence, request) = latest;
            // The task may stop waiting, and ask something else.
            latest = tokio::select! {
                () = self.answer(sequence, request) => permit::next(&file, sequence).await,
                later = permit::next(&file, sequence) => later,
            };
        }
    }

    async fn answer(self: &Arc<Self>, sequence: u32, request: Request) {
        let answer = match request {
            Request::CheckResult => {
                let this = Arc::clone(self);
                let checked = platform::blocking(move || this.check_result()).await;
                match checked.unwrap_or_else(|error| Err(error.to_string())) {
                    Ok(()) => Answer::Granted,
                    Err(reason) => Answer::Refused(self.masks.text(&reason)),
                }
            }
            Request::Checkpoint { id, state, .. } => {
                self.commit(JobChange::Checkpoint(Checkpoint { sequence, id, state })).await
            }
            Request::InDoubt(doubt) => {
                let reason = self.masks.text(&doubt.reason);
                self.commit(JobChange::InDoubt(Doubt { reason, ..doubt })).await
            }
            Request::Settled(_) => return,
        };
        let text = serde_json::json!([sequence, answer]).to_string();
        while self.workspace.write(&self.workspace.directory().join(ANSWER_FILE), &text).is_err() {
            sleep(WRITE_PAUSE).await;
        }
    }

    async fn commit(&self, change: JobChange) -> Answer {
        let Some(leader) = &self.leader else { return Answer::Granted };
        match leader.update(UpdateJob { dispatch: self.dispatch, change }).await.0 {
            JobVerdict::Accepted => Answer::Granted,
            JobVerdict::Stopping | JobVerdict::Stale => Answer::Stopping,
        }
    }

    /// Makes the checks that the worker and the cluster make after a successful exit.
    fn check_result(&self) -> Result<(), String> {
        let outputs = Outputs::default().finish_checked(&self.workspace.output(), &self.masks)?;
        let bytes = outputs.map_or(0, |outputs| outputs.as_str().len() as u64);
        if bytes > self.output_bytes_max {
            return Err(format!(
                "the outputs are {bytes} bytes, over the limit of {} for each item of this \
                 `for_each`; select less under `outputs`",
                self.output_bytes_max
            ));
        }
        let origin = match &self.workdir {
            Some(workdir) => Origin::at(&self.workspace, workdir, Arc::clone(&self.protected)),
            None => Origin::of(&self.workspace),
        };
        artifacts::check(&origin, &self.artifacts)
    }
}
