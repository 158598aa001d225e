//! Fails the tasks of `quorate run` that wait for an operator, because its temporary node has none.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use quorate_client::{Client, Error, RunQuery, TaskDecision};
use quorate_model::{ManualAction, RunId};
use quorate_runtime::escape;
use quorate_spec::Warning;
use quorate_wire::request::AbandonJobRequest;
use quorate_wire::view::{JobView, RunState, TaskView};
use tokio::time::{Instant, sleep};

use crate::render::stdio::eprint_warning;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long a job may be stuck. An engine that restarts is usually back by then.
const PATIENCE: Duration = Duration::from_secs(60);

/// By job name, for how long the job was stuck, and when it last was. The time adds up, because a
/// job does not show as stuck while a call to its engine is repeated.
type Outages = HashMap<String, (Duration, Instant)>;

/// Fails every task on the node that is held, or whose job stays stuck.
pub async fn abandon_stuck_jobs(client: &Client) -> Infallible {
    let mut outages = Outages::new();
    loop {
        sleep(POLL_INTERVAL).await;
        outages.retain(|_, (_, seen_at)| seen_at.elapsed() < PATIENCE);
        // A task may end between two requests. The next round reads everything again.
        drop(sweep(client, &mut outages).await);
    }
}

async fn sweep(client: &Client, outages: &mut Outages) -> Result<(), Error> {
    for run in running(client).await? {
        for task in client.tasks(run).await?.iter().filter(|task| task.stuck || task.held) {
            if task.held {
                fail(client, run, task).await?;
                continue;
            }
            let job = task.attempts.last().and_then(|attempt| attempt.job.as_ref());
            let Some(job) = job.filter(|job| job.can_be_abandoned()) else { continue };
            let waited = outages.get(&job.name).map_or(Duration::ZERO, |it| it.0 + POLL_INTERVAL);
            outages.insert(job.name.clone(), (waited, Instant::now()));
            if waited >= PATIENCE {
                abandon(client, run, task, job).await?;
            }
        }
    }
    Ok(())
}

async fn running(client: &Client) -> Result<Vec<RunId>, Error> {
    let mut query =
        RunQuery { states: vec![RunState::Running], children: true, ..RunQuery::default() };
    let mut runs = Vec::new();
    loop {
        let page = client.runs(&query).await?;
        runs.extend(page.items.iter().map(|run| run.id));
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            return Ok(runs);
        }
    }
}

async fn abandon(client: &Client, run: RunId, task: &TaskView, job: &JobView) -> Result<(), Error> {
    let (by, comment) = ("quorate run".to_owned(), "the job's result is unknown".to_owned());
    let (id, request) =
        (task.id.as_str(), AbandonJobRequest { by, comment, job: job.name.clone() });
    client.abandon_job(run, id, &request).await?;
    eprint_warning(
        Warning::AbandonedJob,
        format_args!(
            "gave up on job {} of task {id} ({}); it may still be running, so check its engine \
             before you run the task again",
            escape::line(job.id.as_ref().unwrap_or(&job.name)),
            escape::line(job.status.as_deref().unwrap_or_default()),
        ),
    );
    if client.task(run, id).await?.held {
        fail(client, run, task).await?;
    }
    Ok(())
}

/// A forced result uses no retry, which could repeat the work or overlap with it.
async fn fail(client: &Client, run: RunId, task: &TaskView) -> Result<(), Error> {
    let (by, comment) = ("quorate run".to_owned(), "the outcome is unknown".to_owned());
    let verdict = ManualAction::Failed;
    let decision = TaskDecision {
        verdict,
        only_held: true,
        by,
        comment,
        outputs: None,
        repeat_successes: false,
    };
    client.decide(run, task.id.as_str(), &decision).await.map(drop)
}
