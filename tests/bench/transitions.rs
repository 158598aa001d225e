//! Measures the rate of committed task transitions with a fake worker.
//!
//! The worker speaks the session protocol over the same link as a real worker. It has one slot per
//! transition in flight, and reports success as soon as it receives a task. Each task is therefore
//! two committed transitions, assigned and ended, and no process is started.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate::internal::protocol::{FromWorker, ToWorker, from_connection};
use quorate_model::command::ReportTask;
use quorate_model::workflow::Resources;
use quorate_model::{Containment, Outcome, Usage};
use quorate_raft::codec::{self, Credentials, Service};
use quorate_raft::machine;

/// Timeout for any response from the leader.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Registers with the leader, completes `tasks` tasks as fast as they arrive, and returns the
/// transitions per second.
pub(crate) async fn per_second(
    leader: &str,
    own: Credentials,
    slots: u32,
    tasks: u64,
) -> Result<f64, String> {
    let connection = codec::connect(leader, own, Service::Worker, TIMEOUT)
        .await
        .map_err(|error| error.to_string())?;
    let mut link = from_connection::<ToWorker, FromWorker, _>(connection);
    let name = "bench".parse().map_err(|_| "invalid worker name")?;
    let (last, labels) = (None, BTreeMap::new());
    let containment = Containment::Pgroup;
    let resources = Resources::default();
    let key = format!("bench {:016x}", machine::random());
    let register = FromWorker::Register {
        key,
        last,
        name,
        labels,
        slots,
        resources,
        containment,
        kinds: Default::default(),
    };
    link.outgoing.send(register).await.map_err(|error| error.to_string())?;
    let (mut recorded, mut sequence, mut begun) = (0, 0, None);
    while recorded < tasks {
        let next = tokio::time::timeout(TIMEOUT, link.incoming.recv()).await;
        let message = next.map_err(|_| "the leader went silent")?;
        match message.ok_or("the leader hung up")? {
            ToWorker::Start(start) => {
                begun.get_or_insert_with(Instant::now);
                sequence += 1;
                let report = done(start.dispatch);
                let report = FromWorker::Report { sequence, report };
                link.outgoing.send(report).await.map_err(|error| error.to_string())?;
            }
            ToWorker::Recorded { .. } => recorded += 1,
            ToWorker::Registered { .. }
            | ToWorker::Renewed { .. }
            | ToWorker::Read { .. }
            | ToWorker::JobUpdated { .. }
            | ToWorker::UnusedJobs { .. }
            | ToWorker::AbandonJob { .. }
            | ToWorker::Extended(_) => {}
            other @ (ToWorker::NotLeader { .. }
            | ToWorker::Refused { .. }
            | ToWorker::Known { .. }
            | ToWorker::Stop { .. }) => return Err(format!("unexpected: {other:?}")),
        }
    }
    let begun = begun.ok_or("nothing was started")?;
    Ok(crate::report::ratio(2 * tasks, begun.elapsed()))
}

/// A report that the attempt succeeded.
pub(crate) fn done(dispatch: quorate_model::Dispatch) -> ReportTask {
    ReportTask {
        task: dispatch.task,
        attempt: dispatch.attempt,
        token: dispatch.token,
        worker: dispatch.worker,
        epoch: dispatch.epoch,
        outcome: Outcome::Succeeded { outputs: None },
        usage: Usage::default(),
        is_job_over: Default::default(),
        error: Default::default(),
        files: Default::default(),
    }
}
