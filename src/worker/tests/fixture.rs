//! A fake leader, and helpers for observing a worker.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::command::ReportTask;
use quorate_model::format::Since;
use quorate_model::workflow::{OnMasterLoss, Resources};
use quorate_model::{
    Attempt, Containment, Dispatch, DurationMs, Epoch, FencingToken, Json, Outcome, RunId,
    StopReason, TaskId, WorkerId,
};
use quorate_raft::ClusterId;
use quorate_runtime::output::replicas;
use quorate_runtime::protocol::messages::{FromWorker, StartTask, ToWorker};
use quorate_runtime::protocol::secret::Secrets;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::lacks;
use quorate_wire::read::{Chunk, Read, ReadError, ReadFrom};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::identity::Profile;
use crate::servers::{Link, Servers};
use crate::{Program, Worker, WorkerHandle, WorkerOptions};

/// The timeout for any event that a test expects.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// The timeout for a report, which includes the time that the task runs.
const REPORT_PATIENCE: Duration = Duration::from_secs(120);

/// A lease that is long enough not to expire during a test.
pub(super) const LONG: DurationMs = DurationMs(60_000);

/// Returns the command-line argument after `flag`, if there is one.
pub(super) fn argument_after(flag: &str) -> Option<String> {
    std::env::args().skip_while(|argument| argument != flag).nth(1)
}

/// Returns a command that runs one test of this binary. The harness ignores appended arguments.
pub(super) fn this_program(test: &str) -> Program {
    let arguments = ["--ignored", "--exact", test, "--test-threads=1", "--nocapture", "--"];
    let arguments = arguments.map(Into::into).to_vec();
    Program { path: "/proc/self/exe".into(), arguments, ..Program::default() }
}

/// Returns a command that runs this test binary as a keeper.
pub(super) fn keeper_program() -> Program {
    this_program("tests::keeper_subprocess")
}

/// Waits until a condition is true.
pub(super) async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let waiting = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap_or_else(|_| panic!("timed out: {what}"));
}

/// A server list in which every address connects to the test. The second field is the address of
/// the file service, if there is one. The third is the latest connection: tests serve one at a time.
struct Lines(
    mpsc::UnboundedSender<Connection>,
    Option<String>,
    Mutex<Option<mpsc::WeakSender<ToWorker>>>,
);

#[async_trait]
impl Servers for Lines {
    fn addresses(&self) -> Vec<String> {
        vec!["a".to_owned(), "b".to_owned()]
    }

    async fn connect(&self, address: &str) -> io::Result<Link> {
        let (to_leader, message) = mpsc::channel(64);
        let (say, from_leader) = mpsc::channel(64);
        let mut latest = self.2.lock().unwrap();
        if latest.as_ref().and_then(mpsc::WeakSender::upgrade).is_some_and(|it| !it.is_closed()) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        *latest = Some(say.downgrade());
        let address = address.to_owned();
        let line = Connection {
            address,
            said: message,
            say,
            answers_renewals: true,
            refuses_reports: true,
        };
        self.0.send(line).map_err(io::Error::other)?;
        Ok(Link { to_leader, from_leader, cluster: ClusterId::NONE })
    }

    async fn files(&self, _address: &str) -> io::Result<replicas::FileConnection> {
        let address = self.1.as_ref().ok_or(io::ErrorKind::ConnectionRefused)?;
        replicas::connect(address, &ClusterId::NONE.into()).await.map_err(io::Error::other)
    }
}

/// The leader's end of a connection.
pub(super) struct Connection {
    /// The address that the worker dialed.
    pub(super) address: String,
    said: mpsc::Receiver<FromWorker>,
    say: mpsc::Sender<ToWorker>,
    /// Whether [`next`](Self::next) answers renewals, or drops them.
    pub(super) answers_renewals: bool,
    /// Whether [`next`](Self::next) refuses a report that opens the connection, as an older leader
    /// does.
    pub(super) refuses_reports: bool,
}

impl Connection {
    pub(super) async fn say(&self, word: ToWorker) {
        self.say.send(word).await.expect("the worker hung up");
    }

    /// Returns the worker's next message other than a renewal, or `None` if it disconnects.
    pub(super) async fn next(&mut self) -> Option<FromWorker> {
        loop {
            let message = tokio::time::timeout(PATIENCE, self.said.recv()).await;
            let message = message.expect("the worker sent no message")?;
            if matches!(message, FromWorker::Present(_)) {
                continue;
            }
            if std::mem::take(&mut self.refuses_reports)
                && matches!(message, FromWorker::Report { .. })
            {
                let reason = "register first".to_owned();
                self.say(ToWorker::Refused { reason, forget_id: false }).await;
                continue;
            }
            if matches!(message, FromWorker::Restarting(()) | FromWorker::Machine(_)) {
                continue;
            }
            let FromWorker::Renew { sent_at, .. } = message else { return Some(message) };
            if self.answers_renewals {
                // The worker may have disconnected since. The next receive detects that.
                drop(self.say.send(ToWorker::Renewed { sent_at }).await);
            }
        }
    }

    /// When the next renewal was sent, by the worker's clock.
    pub(super) async fn renewal(&mut self) -> u64 {
        loop {
            let message = tokio::time::timeout(PATIENCE, self.said.recv()).await.unwrap().unwrap();
            if let FromWorker::Renew { sent_at, .. } = message {
                return sent_at;
            }
            assert!(matches!(message, FromWorker::Machine(_)), "no renewal: {message:?}");
        }
    }

    pub(super) async fn start(&self, start: StartTask) {
        self.say(ToWorker::Start(Box::new(start))).await;
    }

    pub(super) async fn stop(&self, dispatch: Dispatch) {
        self.say(ToWorker::Stop { dispatch, reason: StopReason::Cancelled }).await;
    }

    /// Returns the worker's next message, which must be a report.
    pub(super) async fn report(&mut self) -> (u64, ReportTask) {
        // Renewals would keep `next` waiting forever.
        let message = tokio::time::timeout(REPORT_PATIENCE, self.next()).await;
        let message = message.expect("the worker sent no report").expect("the worker hung up");
        let FromWorker::Report { sequence, report } = message else {
            panic!("no report: {message:?}")
        };
        (sequence, report)
    }

    /// Receives and acknowledges the next report.
    pub(super) async fn recorded(&mut self) -> ReportTask {
        let (sequence, report) = self.report().await;
        self.say(ToWorker::Recorded { sequence }).await;
        report
    }

    /// Receives and acknowledges the next report, and returns its outcome.
    pub(super) async fn outcome(&mut self) -> Outcome {
        self.recorded().await.outcome
    }

    /// Reads a log or artifact. Discards any report that arrives before the response.
    pub(super) async fn read(&mut self, read: Read) -> Result<Chunk, ReadError> {
        self.say(ToWorker::Read { request: 5, read }).await;
        loop {
            let message = self.next().await.expect("the worker hung up");
            if let FromWorker::ReadDone { request: 5, result } = message {
                return result;
            }
        }
    }

    /// Answers renewals and discards all other messages until the worker disconnects.
    pub(super) async fn keep_up(mut self) {
        while self.next().await.is_some() {}
    }
}

/// A worker and its fake leader.
pub(super) struct Harness {
    /// The parent of the worker directory.
    pub(super) dir: tempfile::TempDir,
    pub(super) worker: Option<WorkerHandle>,
    lines: mpsc::UnboundedReceiver<Connection>,
    sender: mpsc::UnboundedSender<Connection>,
    pub(super) lease: DurationMs,
    containment: Containment,
    files: Option<String>,
}

impl Harness {
    /// A worker that has not registered yet.
    pub(super) fn new(lease: DurationMs) -> Self {
        Self::new_with(lease, Containment::Pidns)
    }

    /// Like `new`, with the given containment mode.
    pub(super) fn new_with(lease: DurationMs, containment: Containment) -> Self {
        Self::with_files(lease, containment, None)
    }

    /// Like `new_with`, with the address of a file service.
    pub(super) fn with_files(
        lease: DurationMs,
        containment: Containment,
        files: Option<String>,
    ) -> Self {
        let mut harness = Self { containment, files, ..Self::without_worker(lease) };
        harness.start_worker();
        harness
    }

    /// A harness whose worker the test starts itself.
    pub(super) fn without_worker(lease: DurationMs) -> Self {
        let (sender, lines) = mpsc::unbounded_channel();
        let (dir, containment) = (tempfile::tempdir().unwrap(), Containment::Pidns);
        Self { dir, worker: None, lines, sender, lease, containment, files: None }
    }

    /// A worker that has registered as w1 under epoch 10.
    pub(super) async fn registered(lease: DurationMs) -> (Self, Connection) {
        let mut harness = Self::new(lease);
        let line = harness.register(None, 10).await;
        (harness, line)
    }

    pub(super) fn options(&self) -> WorkerOptions {
        let mut options = options(
            self.worker_dir(),
            Arc::new(Lines(self.sender.clone(), self.files.clone(), Mutex::default())),
        );
        options.keeper.containment = self.containment;
        options
    }

    pub(super) fn start_worker(&mut self) {
        self.worker = Some(Worker::start(self.options()).unwrap());
    }

    pub(super) fn worker_dir(&self) -> PathBuf {
        self.dir.path().join("worker")
    }

    /// The file in which tasks record that they ran.
    pub(super) fn ledger(&self) -> PathBuf {
        self.dir.path().join("ledger")
    }

    /// Returns the lines of the ledger.
    pub(super) fn written(&self) -> Vec<String> {
        lines_of(&self.ledger())
    }

    /// A path outside the worker's directory for tasks to use.
    pub(super) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    /// Returns a script that waits for [`open_gate`](Self::open_gate).
    pub(super) fn wait_at_gate(&self) -> String {
        format!("until [ -e {} ]; do sleep 0.01; done", self.path("gate"))
    }

    pub(super) fn open_gate(&self) {
        fs::write(self.path("gate"), "").unwrap();
    }

    /// The next connection of the worker.
    pub(super) async fn line(&mut self) -> Connection {
        let line = tokio::time::timeout(PATIENCE, self.lines.recv()).await;
        line.expect("the worker does not connect").unwrap()
    }

    /// Expects a registration that presents `id`, and registers the worker as w1.
    pub(super) async fn register(&mut self, id: Option<WorkerId>, epoch: u64) -> Connection {
        let mut line = self.line().await;
        let message = line.next().await.unwrap();
        let FromWorker::Register { last, containment, .. } = message else {
            panic!("no registration: {message:?}")
        };
        assert_eq!(last.map(|last| last.worker), id);
        // Not every machine allows creating cgroups.
        let is_less = (self.containment, containment) == (Containment::Cgroup, Containment::Pgroup);
        assert!(
            containment == self.containment || (is_less && lacks(Need::CgroupKill)),
            "{containment:?}"
        );
        let (epoch, lease) = (Epoch(epoch), self.lease);
        line.say(ToWorker::Registered { worker: WorkerId(1), epoch, lease }).await;
        line
    }

    /// Ignores w1 until its lease has expired, then accepts its new registration.
    pub(super) async fn registered_again(&mut self, epoch: u64) -> Connection {
        loop {
            let mut line = self.line().await;
            let message = line.next().await;
            let Some(FromWorker::Register { last, .. }) = message else { continue };
            assert_eq!(last.map(|last| last.worker), Some(WorkerId(1)));
            let (epoch, lease) = (Epoch(epoch), self.lease);
            line.say(ToWorker::Registered { worker: WorkerId(1), epoch, lease }).await;
            return line;
        }
    }

    /// Lets the worker resume on a new connection.
    pub(super) async fn resume(&mut self, epoch: u64) -> Connection {
        let mut line = self.line().await;
        let (worker, epoch) = (WorkerId(1), Epoch(epoch));
        assert_eq!(line.next().await, Some(FromWorker::Resume { worker, epoch }));
        line.say(ToWorker::Registered { worker, epoch, lease: self.lease }).await;
        line
    }

    /// Returns a task that records its attempt in the ledger, then runs `script`.
    pub(super) fn recording(&self, dispatch: Dispatch, script: &str) -> StartTask {
        let ledger = self.ledger();
        let note = format!("echo $QUORATE_TASK:$QUORATE_ATTEMPT >> {}\n", ledger.display());
        task(dispatch, &(note + script))
    }
}

/// Returns the worker options for tests.
pub(super) fn options(dir: PathBuf, servers: Arc<dyn Servers>) -> WorkerOptions {
    let (name, labels) = ("test".parse().unwrap(), BTreeMap::new());
    let profile = Profile { name, labels, slots: 4, resources: Resources::default() };
    let program = std::env::current_exe().unwrap();
    let entry = ["--ignored", "--exact", "tests::task_subprocess", "--nocapture", "--", "--task"];
    WorkerOptions {
        task_command: [program.to_str().unwrap()]
            .into_iter()
            .chain(entry)
            .map(Into::into)
            .collect(),
        keeper: keeper_program(),
        kill_after: DurationMs(300),
        ..WorkerOptions::new(dir, profile, servers)
    }
}

/// Returns a server list for [`options`] and a receiver of the connections made to it.
pub(super) fn lines() -> (Arc<dyn Servers>, mpsc::UnboundedReceiver<Connection>) {
    let (sender, lines) = mpsc::unbounded_channel();
    (Arc::new(Lines(sender, None, Mutex::default())), lines)
}

/// The lines of a file, none if there is no file.
pub(super) fn lines_of(path: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines().map(ToOwned::to_owned).collect()
}

/// An attempt under epoch 10.
pub(super) fn dispatch(index: u32, attempt: u32, token: u64) -> Dispatch {
    Dispatch {
        task: TaskId { run: RunId(Uuid::from_u128(7)), index },
        attempt: Attempt(attempt),
        token: FencingToken(token),
        worker: WorkerId(1),
        epoch: Epoch(10),
    }
}

/// A task of kind `run`.
pub(super) fn task(dispatch: Dispatch, script: &str) -> StartTask {
    with_params(dispatch, &json!({ "run": script }))
}

pub(super) fn with_params(dispatch: Dispatch, params: &Value) -> StartTask {
    StartTask {
        dispatch,
        workflow: "etl".parse().unwrap(),
        id: format!("t{}", dispatch.task.index).parse().unwrap(),
        kind: "run".parse().unwrap(),
        params: Json::new(params),
        env: BTreeMap::new(),
        artifacts: Vec::new(),
        on_master_loss: OnMasterLoss::Stop,
        grace: Default::default(),
        secrets: Ok(Secrets::default()),
        project: Since(None),
        job: Since(None),
    }
}

/// Builds a read request for an attempt's log.
pub(super) fn log_of(dispatch: Dispatch, from: ReadFrom, wait: u64) -> Read {
    Read {
        task: dispatch.task,
        attempt: dispatch.attempt,
        artifact: None,
        from,
        bytes_max: 10_000,
        wait: DurationMs(wait),
        fetched: Since::default(),
    }
}

/// Returns whether a process exists and is not a zombie.
pub(super) fn is_alive(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| {
        stat.rsplit_once(')').is_some_and(|(_, fields)| !fields.trim_start().starts_with('Z'))
    })
}

/// Returns a unique `sleep` duration of about a day, which identifies a test's processes.
pub(super) fn token() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("86400.{:07}{:04}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Returns all `sleep` processes with this duration.
pub(super) fn sleepers(token: &str) -> Vec<u32> {
    let mut sleepers = processes_with("sleep");
    sleepers.retain(|pid| arguments(*pid).last().is_some_and(|last| last == token));
    sleepers
}

fn arguments(pid: u32) -> Vec<String> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words = line.split(|byte| *byte == 0).filter(|word| !word.is_empty());
    words.map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

/// Returns all non-zombie processes that have this exact argument.
pub(super) fn processes_with(argument: &str) -> Vec<u32> {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    pids.filter(|pid| arguments(*pid).iter().any(|word| word == argument)).collect()
}
