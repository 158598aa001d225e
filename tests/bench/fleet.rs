//! Light workers inside the benchmark's process.
//!
//! Each has its own connection and speaks the session protocol. It registers, renews its lease and
//! reconnects with the timing of a real worker. It reports success for a task at once, and starts
//! no process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_model::command::ReportTask;
use quorate_model::workflow::Resources;
use quorate_model::{Containment, Name, Registration};
use quorate_raft::codec::{self, Credentials, Service};
use quorate_raft::platform;
use quorate_runtime::protocol::link::{Link, from_connection};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::servers::{Servers, eventually};
use crate::transitions::done;
use crate::works::{Result, text};

/// The timeouts and the backoff of `src/worker/session.rs`.
const CONNECT_MAX: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(400);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// Running workers. They stop when this is dropped.
#[derive(Debug)]
pub(crate) struct Fleet {
    _workers: JoinSet<()>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    addresses: Vec<String>,
    credentials: Credentials,
    slots: u32,
    /// The zero of the workers' clock.
    begun: Instant,
    /// For each worker, the send time of its latest successful renewal, in nanoseconds.
    renewed: Vec<AtomicU64>,
    leases_lost: AtomicU64,
    tasks_finished: AtomicU64,
    window: Arc<Semaphore>,
}

impl Shared {
    fn clock(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

impl Fleet {
    /// Starts `count` workers, and waits until each has renewed its lease.
    pub(crate) async fn start(servers: &Servers, count: usize, slots: u32) -> Result<Self> {
        let cluster = servers.client()?.cluster().await.map_err(text)?.id.parse().map_err(text)?;
        let shared = Arc::new(Shared {
            addresses: servers.addresses(),
            credentials: Credentials { cluster, key: None },
            slots,
            begun: Instant::now(),
            renewed: (0..count).map(|_| AtomicU64::new(0)).collect(),
            leases_lost: AtomicU64::new(0),
            tasks_finished: AtomicU64::new(0),
            window: Arc::new(Semaphore::new(0)),
        });
        let mut workers = JoinSet::new();
        for number in 0..count {
            let name = format!("light-{number}").parse().map_err(|_| "invalid worker name")?;
            workers.spawn(Worker::new(Arc::clone(&shared), number, name).run());
        }
        let fleet = Self { _workers: workers, shared };
        fleet.await_renewals(fleet.shared.begun).await?;
        Ok(fleet)
    }

    /// Waits until a leader has granted every worker a renewal that was sent after `since`.
    pub(crate) async fn await_renewals(&self, since: Instant) -> Result<()> {
        let since = u64::try_from((since - self.shared.begun).as_nanos()).map_err(text)?;
        eventually("all workers have renewed their leases", Duration::from_millis(5), async || {
            Ok(self.shared.renewed.iter().all(|sent| sent.load(Ordering::Relaxed) > since))
        })
        .await
    }

    /// The tasks whose results are committed.
    pub(crate) fn tasks_finished(&self) -> u64 {
        self.shared.tasks_finished.load(Ordering::Relaxed)
    }

    /// A semaphore that gains a permit for each finished task.
    pub(crate) fn window(&self) -> Arc<Semaphore> {
        Arc::clone(&self.shared.window)
    }
}

struct Worker {
    shared: Arc<Shared>,
    number: usize,
    name: Name,
    key: u64,
    registration: Option<Registration>,
    /// The end of the lease, while the worker holds one.
    lease_end: Option<Instant>,
    pause: Duration,
    /// The last response to a renewal, as the next renewal reports it.
    heard: Option<serde_json::Value>,
    sequence: u64,
    /// The reports that are not committed yet, by sequence number.
    reports: BTreeMap<u64, ReportTask>,
}

type WorkerLink = Link<ToWorker, FromWorker>;

impl Worker {
    fn new(shared: Arc<Shared>, number: usize, name: Name) -> Self {
        Self {
            shared,
            number,
            name,
            key: platform::random(),
            registration: None,
            lease_end: None,
            pause: PAUSE_MIN,
            heard: None,
            sequence: 0,
            reports: BTreeMap::new(),
        }
    }

    async fn run(mut self) {
        let (mut hint, mut next, mut has_followed) = (None, self.number, false);
        loop {
            let address = hint.take().unwrap_or_else(|| {
                next += 1;
                self.shared.addresses[next % self.shared.addresses.len()].clone()
            });
            hint = self.session(&address).await;
            if hint.is_some() && !std::mem::replace(&mut has_followed, true) {
                continue;
            }
            has_followed = false;
            let jitter = u32::try_from(platform::random() % 1_000).unwrap_or(0);
            sleep(self.pause / 2 + self.pause / 2 * jitter / 1_000).await;
            self.pause = (self.pause + self.pause / 2).min(PAUSE_MAX);
        }
    }

    /// Runs one connection to its end. Returns the leader's address if the server named it.
    async fn session(&mut self, address: &str) -> Option<String> {
        if self.lease_end.is_some_and(|end| end <= Instant::now()) {
            self.lose_lease();
        }
        let credentials = self.shared.credentials;
        let connection = codec::connect(address, credentials, Service::Worker, CONNECT_MAX).await;
        let mut link: WorkerLink = from_connection(connection.ok()?);
        let sent = Instant::now();
        link.outgoing.send(self.handshake()).await.ok()?;
        let answer = timeout(ANSWER_MAX, link.incoming.recv()).await.ok()??;
        let ToWorker::Registered { worker, epoch, lease } = answer else {
            return self.rejected(answer);
        };
        let lease = Duration::from_millis(lease.0);
        self.registration = Some(Registration { worker, epoch });
        self.lease_end.get_or_insert(sent + lease);
        (self.key, self.pause) = (platform::random(), PAUSE_MIN);
        for (&sequence, report) in &self.reports {
            link.outgoing
                .send(FromWorker::Report { sequence, report: report.clone() })
                .await
                .ok()?;
        }
        self.serve(link, lease).await
    }

    fn handshake(&self) -> FromWorker {
        match self.registration.filter(|_| self.lease_end.is_some()) {
            Some(Registration { worker, epoch }) => FromWorker::Resume { worker, epoch },
            None => FromWorker::Register {
                key: format!("bench {:016x}", self.key),
                last: self.registration,
                name: self.name.clone(),
                labels: BTreeMap::new(),
                slots: self.shared.slots,
                resources: Resources::default(),
                containment: Containment::Pgroup,
                kinds: Default::default(),
            },
        }
    }

    async fn serve(&mut self, mut link: WorkerLink, lease: Duration) -> Option<String> {
        let (mut due, mut unanswered) = (Instant::now(), None::<Instant>);
        loop {
            let message = tokio::select! {
                biased;
                () = sleep_until(self.lease_end?) => return None,
                () = sleep_until(due) => None,
                message = link.incoming.recv() => Some(message?),
            };
            match message {
                None if unanswered.is_some_and(|since| since.elapsed() > lease / 5) => return None,
                None => {
                    due = Instant::now() + RENEWAL_INTERVAL.min(lease / 4);
                    unanswered.get_or_insert_with(Instant::now);
                    link.outgoing.send(self.renewal()).await.ok()?;
                }
                Some(ToWorker::Renewed { sent_at }) => {
                    unanswered = None;
                    self.lease_end =
                        Some(self.shared.begun + Duration::from_nanos(sent_at) + lease);
                    self.heard = Some(json!({"sent_at": sent_at, "at": self.shared.clock()}));
                    self.shared.renewed[self.number].store(sent_at, Ordering::Relaxed);
                }
                Some(ToWorker::Start(start)) => {
                    let report = done(start.dispatch);
                    // A new leader repeats the starts whose reports it has not committed.
                    if self.reports.values().all(|pending| *pending != report) {
                        self.sequence += 1;
                        let sequence = self.sequence;
                        self.reports.insert(sequence, report.clone());
                        link.outgoing.send(FromWorker::Report { sequence, report }).await.ok()?;
                    }
                }
                Some(ToWorker::Recorded { sequence }) => {
                    if self.reports.remove(&sequence).is_some() {
                        self.shared.tasks_finished.fetch_add(1, Ordering::Relaxed);
                        self.shared.window.add_permits(1);
                    }
                }
                Some(ToWorker::Members(_) | ToWorker::Position(_)) => {}
                Some(other) => return self.rejected(other),
            }
        }
    }

    fn renewal(&mut self) -> FromWorker {
        FromWorker::Renew {
            sent_at: self.shared.clock(),
            // The type of a receipt is private to the product.
            heard: self.heard.take().and_then(|heard| serde_json::from_value(heard).ok()),
            isolation: Default::default(),
            kinds: Default::default(),
            version: Default::default(),
        }
    }

    /// Handles a message that ends the connection. Returns the leader's address if it has one.
    fn rejected(&mut self, message: ToWorker) -> Option<String> {
        if let ToWorker::Known { worker, epoch } = message {
            (self.registration, self.key) =
                (Some(Registration { worker, epoch }), platform::random());
        }
        if let ToWorker::Refused { forget_id, .. } = message {
            self.lose_lease();
            self.key = platform::random();
            self.registration = self.registration.filter(|_| !forget_id);
        }
        if let ToWorker::NotLeader { leader } = message { leader } else { None }
    }

    fn lose_lease(&mut self) {
        if self.lease_end.take().is_some() {
            self.shared.leases_lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}
