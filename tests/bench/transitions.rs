//! Measures the rate of committed task transitions with a fake worker.
//!
//! The worker speaks the session protocol over the same link as a real worker. It has one slot per
//! transition in flight, and reports success as soon as it receives a task. Each task is therefore
//! two committed transitions, assigned and ended, and no process is started.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_model::command::ReportTask;
use quorate_model::workflow::Resources;
use quorate_model::{Containment, Dispatch, Outcome, Usage};
use quorate_raft::codec::{self, Credentials, Service};
use quorate_raft::platform;
use quorate_runtime::protocol::link::{Link, from_connection};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};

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
    let mut worker = FakeWorker::register(leader, own, slots).await?;
    let mut begun = None;
    while worker.recorded < tasks {
        if let Some(dispatch) = worker.receive().await? {
            begun.get_or_insert_with(Instant::now);
            worker.report(dispatch).await?;
        }
    }
    let begun = begun.ok_or("nothing was started")?;
    Ok(crate::report::ratio(2 * tasks, begun.elapsed()))
}

/// A session with the leader. It does not renew its lease.
pub(crate) struct FakeWorker {
    link: Link<ToWorker, FromWorker>,
    sequence: u64,
    /// The number of committed reports.
    recorded: u64,
}

impl FakeWorker {
    /// Like a real worker, waits for an election and follows the redirect.
    pub(crate) async fn register(
        leader: &str,
        own: Credentials,
        slots: u32,
    ) -> Result<Self, String> {
        let (key, begun) = (format!("bench {:016x}", platform::random()), Instant::now());
        let mut address = leader.to_owned();
        loop {
            let mut worker = Self::connect(&address, own, slots, key.clone()).await?;
            match tokio::time::timeout(TIMEOUT, worker.link.incoming.recv()).await {
                Ok(Some(ToWorker::Registered { .. })) => return Ok(worker),
                Ok(Some(ToWorker::NotLeader { leader })) if begun.elapsed() < TIMEOUT => {
                    address = leader.unwrap_or(address);
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                other => return Err(format!("could not register: {other:?}")),
            }
        }
    }

    async fn connect(
        leader: &str,
        own: Credentials,
        slots: u32,
        key: String,
    ) -> Result<Self, String> {
        let connection = codec::connect(leader, own, Service::Worker, TIMEOUT)
            .await
            .map_err(|error| error.to_string())?;
        let link = from_connection::<ToWorker, FromWorker, _>(connection);
        let name = "bench".parse().map_err(|_| "invalid worker name")?;
        let (last, labels) = (None, BTreeMap::new());
        let containment = Containment::Pgroup;
        let resources = Resources::default();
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
        Ok(Self { link, sequence: 0, recorded: 0 })
    }

    pub(crate) async fn report(&mut self, dispatch: Dispatch) -> Result<(), String> {
        self.sequence += 1;
        let report = FromWorker::Report { sequence: self.sequence, report: done(dispatch) };
        self.link.outgoing.send(report).await.map_err(|error| error.to_string())
    }

    /// Handles one message, and returns the attempt if it is a start.
    async fn receive(&mut self) -> Result<Option<Dispatch>, String> {
        let next = tokio::time::timeout(TIMEOUT, self.link.incoming.recv()).await;
        let message = next.map_err(|_| "the leader went silent")?;
        match message.ok_or("the leader hung up")? {
            ToWorker::Start(start) => return Ok(Some(start.dispatch)),
            ToWorker::Recorded { .. } => self.recorded += 1,
            ToWorker::Registered { .. }
            | ToWorker::Renewed { .. }
            | ToWorker::Read { .. }
            | ToWorker::JobUpdated { .. }
            | ToWorker::Journal(_)
            | ToWorker::UnusedJobs { .. }
            | ToWorker::AbandonJob { .. }
            | ToWorker::Members(_)
            | ToWorker::Allowances(_)
            | ToWorker::Position(_)
            | ToWorker::Unlisted(_)
            | ToWorker::Extended(_) => {}
            other @ (ToWorker::NotLeader { .. }
            | ToWorker::Refused { .. }
            | ToWorker::Known { .. }
            | ToWorker::Stop { .. }) => return Err(format!("unexpected: {other:?}")),
        }
        Ok(None)
    }
}

/// A report that the attempt succeeded.
pub(crate) fn done(dispatch: Dispatch) -> ReportTask {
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
        calls: Default::default(),
    }
}
