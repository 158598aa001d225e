//! Manual actions on tasks: resolving a held task, whose last attempt has an unknown outcome, or
//! overriding the result of a task.

use quorate_model::command::DecideTask;
use quorate_model::workflow::Action;
use quorate_model::{Command, Json, RunId, TaskId, Verdict};
use quorate_wire::request::{Nothing, Product, Ruling};
use quorate_wire::view::Accepted;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::{approval, run, task};
use crate::server::error::Failure;
use crate::server::request::{At, Write};
use crate::server::response::Answered;

type Place = At<(RunId, String)>;

/// `POST /v1/runs/{run}/tasks/{task}/retry`: retry a task in an active run. If the task is waiting
/// for an automatic retry, it is retried immediately.
pub(super) async fn retry(place: Place, write: Write) -> Answered {
    decide::<Nothing>(place, write, Verdict::Retry).await
}

/// `POST /v1/runs/{run}/tasks/{task}/mark-success`: mark a task as succeeded.
pub(super) async fn mark_success(place: Place, write: Write) -> Answered {
    decide::<Product>(place, write, Verdict::Succeeded).await
}

/// `POST /v1/runs/{run}/tasks/{task}/mark-failed`: mark a task as failed.
pub(super) async fn mark_failed(place: Place, write: Write) -> Answered {
    decide::<Nothing>(place, write, Verdict::Failed).await
}

/// `POST /v1/runs/{run}/tasks/{task}/skip`: skip a task.
pub(super) async fn skip(place: Place, write: Write) -> Answered {
    decide::<Nothing>(place, write, Verdict::Skipped).await
}

/// `POST /v1/runs/{run}/tasks/{task}/kill`: kill a task.
pub(super) async fn kill(place: Place, write: Write) -> Answered {
    decide::<Nothing>(place, write, Verdict::Killed).await
}

async fn decide<T: DeserializeOwned + Into<Product>>(
    At((id, name)): Place,
    write: Write,
    verdict: Verdict,
) -> Answered {
    write.call.query(&[])?;
    let (Ruling { by, comment, only_held }, product): (_, T) = write.fields()?;
    let Product { outputs } = product.into();
    let outputs = outputs.map(|outputs| Json::new(&Value::Object(outputs)));
    let edge = &write.call.edge;
    // The task name is resolved locally, so this node must be up to date.
    edge.backend.catch_up().await?;
    let task = task::look_up(edge, id, &name).and_then(|(task, said)| {
        // These actions also resolve an approval, so they require an approver.
        if let Action::Approval(approval) = &said.action
            && matches!(verdict, Verdict::Succeeded | Verdict::Skipped | Verdict::Failed)
        {
            approval::is_asked(approval, &write.call.caller)?;
        }
        Ok(task)
    });
    let decide = |task| DecideTask { task, verdict, only_held, outputs, by, comment };
    let command = task.clone().map(|task| Command::DecideTask(decide(task)));
    let committed = write.commit(command).await;
    let done = committed.map_err(|failure| {
        let failure = run::of_finished(edge, id, failure);
        // Rejections identify the task by position. Show its name instead.
        let name = |task: TaskId| failure.detail.replace(&task.to_string(), &name);
        let detail = task.map_or_else(|missing| missing.detail, name);
        Failure { detail, ..failure }
    })?;
    Ok(done.on(axum::Json(Accepted { id })))
}
