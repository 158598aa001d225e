//! Manual actions on tasks: resolving a held task, whose last attempt has an unknown outcome, or
//! overriding the result of a task.

use quorate_model::command::{AbandonJob, DecideTask};
use quorate_model::plan::Review;
use quorate_model::workflow::Action;
use quorate_model::{Command, JobError, Json, ManualAction, Rejection, RunId, TaskId};
use quorate_wire::request::{
    AbandonJobRequest, Empty, TaskActionRequest, TaskOutputs, TaskRetryOptions,
};
use quorate_wire::view::Accepted;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::backend::StoreError;
use crate::planning::safeguard::Safeguard;
use crate::planning::{approver, consent};
use crate::resource::date::BackendDates;
use crate::resource::{run, task};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

type TaskPath = Path<(RunId, String)>;

pub(super) async fn retry(place: TaskPath, write: WriteRequest) -> ApiResult {
    decide::<TaskRetryOptions>(place, write, ManualAction::Retry).await
}

pub(super) async fn mark_success(place: TaskPath, write: WriteRequest) -> ApiResult {
    decide::<TaskOutputs>(place, write, ManualAction::Succeeded).await
}

pub(super) async fn mark_failed(place: TaskPath, write: WriteRequest) -> ApiResult {
    decide::<Empty>(place, write, ManualAction::Failed).await
}

pub(super) async fn skip(place: TaskPath, write: WriteRequest) -> ApiResult {
    decide::<Empty>(place, write, ManualAction::Skipped).await
}

pub(super) async fn kill(place: TaskPath, write: WriteRequest) -> ApiResult {
    decide::<Empty>(place, write, ManualAction::Killed).await
}

pub(super) async fn abandon(Path((id, name)): TaskPath, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (AbandonJobRequest { by, comment, job }, Empty {}) = write.fields()?;
    let app = &write.context.app;
    // The task name is resolved locally, so this node must be up to date.
    app.backend.catch_up().await?;
    let task = task::look_up(app, id, &name).and_then(|(task, _)| {
        // The task may end as a failure, as if it had been killed.
        Safeguard::of(&write.context).check_action(task, ManualAction::Killed, false)?;
        Ok(task)
    });
    let job = Some(job).filter(|job| !job.is_empty());
    let command =
        task.clone().map(|task| Command::AbandonJob(AbandonJob { task, job, by, comment }));
    commit(&write, (id, &name), task, command).await
}

/// The fields of a request that only some actions take.
#[derive(Default)]
struct Extras {
    outputs: TaskOutputs,
    retry: TaskRetryOptions,
}

impl From<Empty> for Extras {
    fn from(Empty {}: Empty) -> Self {
        Self::default()
    }
}

impl From<TaskOutputs> for Extras {
    fn from(outputs: TaskOutputs) -> Self {
        Self { outputs, ..Self::default() }
    }
}

impl From<TaskRetryOptions> for Extras {
    fn from(retry: TaskRetryOptions) -> Self {
        Self { retry, ..Self::default() }
    }
}

/// Refuses the retry of a failed call or loop that would repeat a success.
fn check_repeats(app: &AppState, task: TaskId) -> Result<(), ApiError> {
    let (found, source) = (run::find(app, task.run)?, BackendDates(&*app.backend));
    if found.run.has_ended() || found.run.tasks[task.position()].end().is_none() {
        return Ok(());
    }
    let repeats = Review::new(&source, &found.definition).repeats_in_task(&found, task.index);
    consent::check_without_results(false, repeats.map_err(StoreError)?).map(drop)
}

async fn decide<T: DeserializeOwned + Into<Extras>>(
    Path((id, name)): TaskPath,
    write: WriteRequest,
    verdict: ManualAction,
) -> ApiResult {
    write.context.query(&[])?;
    let (TaskActionRequest { by, comment, only_held }, extras): (_, T) = write.fields()?;
    let Extras { outputs: TaskOutputs { outputs }, retry } = extras.into();
    let has_outputs = outputs.as_ref().is_some_and(|outputs| !outputs.is_empty());
    let outputs = outputs.map(|outputs| Json::new(&Value::Object(outputs)));
    let app = &write.context.app;
    // The task name is resolved locally, so this node must be up to date.
    app.backend.catch_up().await?;
    let task = task::look_up(app, id, &name).and_then(|(task, spec)| {
        // These actions also resolve an approval, so they require an approver.
        if let Action::Approval(approval) = &spec.action
            && verdict != ManualAction::Retry
        {
            let found = run::find(app, id)?;
            approver::check_approver(approval, &write.context.caller, &found.run.workflow)?;
        }
        Safeguard::of(&write.context).check_action(task, verdict, has_outputs)?;
        if verdict == ManualAction::Retry && !retry.repeat_successes {
            check_repeats(app, task)?;
        }
        Ok(task)
    });
    let decide = |task| DecideTask { task, verdict, only_held, outputs, by, comment };
    let command = task.clone().map(|task| Command::DecideTask(decide(task)));
    commit(&write, (id, &name), task, command).await
}

/// Commits a command about a task.
async fn commit(
    write: &WriteRequest,
    (id, name): (RunId, &str),
    task: Result<TaskId, ApiError>,
    command: Result<Command, ApiError>,
) -> ApiResult {
    let committed = write.commit(command).await;
    let done = committed.map_err(|failure| {
        let failure = run::explain_not_found(&write.context.app, id, failure);
        let named = failure.rejection.as_deref().and_then(|found| explain_by_name(found, name));
        let detail = task.err().map(|missing| missing.detail).or(named).unwrap_or(failure.detail);
        ApiError { detail, ..failure }
    })?;
    Ok(done.on(axum::Json(Accepted { id })))
}

/// Words a rejection with the task's name. The rejection itself knows only the task's position.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other rejection of an action names a task")]
fn explain_by_name(rejection: &Rejection, task: &str) -> Option<String> {
    Some(match rejection {
        Rejection::NoSuchTask { .. } => format!("task {task} not found"),
        Rejection::TaskEnded { status, .. } => {
            format!("task {task} has already finished: {status}")
        }
        Rejection::NotHeld { status, .. } => format!("task {task} is {status}, not held"),
        Rejection::Job(JobError::NoJob(_)) => {
            format!("task {task} has no submitted job; only a running remote job can be abandoned")
        }
        Rejection::Job(JobError::OtherJob(_, job)) => {
            format!("the current job of task {task} is {job}; check the task again")
        }
        _ => return None,
    })
}
