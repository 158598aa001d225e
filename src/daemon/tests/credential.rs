//! Tests that a worker credential allows only what its own workers need.

use quorate_api::backend::{Chunk, Read, ReadError, ReadFrom};
use quorate_api::bundle::Writer;
use quorate_api::client::{Client, Start, WorkflowRef};
use quorate_api::request::{CreateWorkerCredentialRequest, WorkerReservation};
use quorate_api::worker_credential::WorkerKeys;
use quorate_model::command::{ChangeNamespace, Command, NamespaceChange, NamespaceUpdate};
use quorate_model::{Attempt, BundleId, Dispatch, DurationMs, FormatVersion, Registration};
use quorate_raft::ClusterId;
use quorate_raft::codec::{self, Accepted, Credentials, Endpoint, FrameError, Service};
use quorate_runtime::output::replicas::pack::Packer;
use quorate_runtime::output::replicas::{self, FileRequest, ProjectRequest};
use quorate_runtime::protocol::credential::{CredentialProof, CredentialResponse, FOREIGN_ATTEMPT};
use quorate_runtime::protocol::link;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_runtime::protocol::project::{ArtifactId, FilePart, InputFile};
use quorate_worker::credential::{DialError, dial};
use serde::de::DeserializeOwned;
use tokio::net::TcpListener;
use tokio_rustls::{LazyConfigAcceptor, rustls};

use super::{LeaderLink, TIMEOUT, address, next, register_request, succeeded};
use crate::daemon::config::{Overrides, Span};
use crate::daemon::{Server, ShutdownMode};

const WORKFLOW: &str = "
files: [data.txt]
tasks:
  - {id: make, runs_on: {side: left}, run: echo, artifacts: ['*.csv']}
  - {id: take, runs_on: {side: right}, run: echo, needs: [make], inputs: [make]}
";

/// A node with a lease that outlasts the test.
struct Site {
    server: Server,
    client: Client,
    dir: tempfile::TempDir,
}

/// A registered worker with its own credential.
struct Peer {
    address: String,
    keys: WorkerKeys,
    session: LeaderLink,
    registration: Registration,
}

impl Site {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let settings = Overrides {
            data: Some(dir.path().join("data")),
            listen: Some("127.0.0.1:0".to_owned()),
            tokens: Some(false),
            worker: Some(false),
            lease: Some(Span(10 * TIMEOUT)),
            ..Overrides::default()
        };
        let server = Box::pin(Server::start(settings.complete().unwrap())).await.unwrap();
        let client = Client::new([server.url()]).unwrap();
        Self { server, client, dir }
    }

    async fn credential(&self, name: &str) -> WorkerKeys {
        let (name, labels) = (name.parse().unwrap(), [].into());
        let request = CreateWorkerCredentialRequest { name, labels };
        let made = self.client.create_worker_credential(&request).await.unwrap();
        WorkerKeys::parse(&made.credential).unwrap()
    }

    /// Registers a worker with a new credential and the label `side=NAME`.
    async fn worker(&self, name: &str) -> Peer {
        let (address, keys) = (address(&self.server), self.credential(name).await);
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            // Every worker uses the same idempotency key, and must still get its own reply.
            let mut request = register_request("same", None);
            if let FromWorker::Register { labels, .. } = &mut request {
                labels.insert("side".parse().unwrap(), name.to_owned());
            }
            let mut session = open(&address, &keys, request).await;
            let answer = next(&mut session).await;
            if let Some(ToWorker::Registered { worker, epoch, .. }) = answer {
                let registration = Registration { worker, epoch };
                return Peer { address, keys, session, registration };
            }
            let is_early = matches!(answer, Some(ToWorker::NotLeader { .. }));
            assert!(is_early && tokio::time::Instant::now() < deadline, "{answer:?}");
            tokio::task::yield_now().await;
        }
    }

    /// Starts a run of [`WORKFLOW`], and returns its bundle.
    async fn run(&self) -> BundleId {
        self.run_of(WORKFLOW).await
    }

    async fn run_of(&self, source: &str) -> BundleId {
        let mut writer = Writer::new(Vec::new());
        writer.add("data.txt", false, 4, &b"data"[..]).unwrap();
        let (summary, archive) = writer.finish().unwrap();
        let file = self.dir.path().join("bundle");
        std::fs::write(&file, archive).unwrap();
        self.client.upload_bundle(summary.id, &file, |_| {}).await.unwrap();
        let start = Start::of(WorkflowRef::Inline { source: source.into(), name: "w".into() });
        self.client.start(&Start { bundle: Some(summary.id), ..start }).await.unwrap();
        summary.id
    }

    fn is_running(&self, dispatch: Dispatch) -> bool {
        let node = &self.server.node;
        node.with_state(|state| state.task(dispatch.task).unwrap().running_attempt().is_some())
    }

    /// Builds the request that stores a copy with one artifact, which the list of matches
    /// calls `listed`.
    fn copy(&self, of: Dispatch, listed: &str, is_durable: bool) -> FileRequest {
        let file = self.dir.path().join("artifact");
        std::fs::write(&file, listed).unwrap();
        let files = ["*.csv", listed].map(|name| (Some(name.to_owned()), file.clone())).into();
        let piece = Packer::new(files, |path| std::fs::File::open(path)).next().unwrap();
        let Dispatch { task, attempt, .. } = of;
        if is_durable {
            FileRequest::Project(ProjectRequest::KeepDurable { task, attempt, piece })
        } else {
            FileRequest::Keep { task, attempt, piece }
        }
    }
}

async fn open(address: &str, keys: &WorkerKeys, first: FromWorker) -> LeaderLink {
    let session: LeaderLink =
        link::from_connection(dial(address, Service::Worker, keys).await.unwrap());
    session.outgoing.send(first).await.unwrap();
    session
}

impl Peer {
    async fn started(&mut self) -> Dispatch {
        let order = next(&mut self.session).await;
        let Some(ToWorker::Start(start)) = order else { panic!("{order:?}") };
        start.dispatch
    }

    async fn report(&mut self, dispatch: Dispatch) {
        let report = FromWorker::Report { sequence: 1, report: succeeded(dispatch) };
        self.session.outgoing.send(report).await.unwrap();
        assert_eq!(next(&mut self.session).await, Some(ToWorker::Recorded { sequence: 1 }));
    }

    async fn ask<T: DeserializeOwned>(&self, request: &FileRequest) -> Result<T, FrameError> {
        let mut connection = dial(&self.address, Service::Files, &self.keys).await.unwrap();
        replicas::ask(&mut connection, request, TIMEOUT).await
    }

    async fn read<T: DeserializeOwned>(&self, request: ProjectRequest) -> Result<T, ReadError> {
        self.ask(&FileRequest::Project(request)).await.unwrap()
    }

    async fn store(&self, request: &FileRequest) -> Result<(), String> {
        self.ask(request).await.unwrap()
    }
}

fn log_of(Dispatch { task, attempt, .. }: Dispatch) -> Read {
    let (from, wait) = (ReadFrom::Offset(0), DurationMs(0));
    Read { task, attempt, artifact: None, from, bytes_max: 100, wait, fetched: Default::default() }
}

fn artifact_of(Dispatch { task, attempt, worker, .. }: Dispatch) -> ArtifactId {
    ArtifactId { task, attempt, worker, path: "a.csv".to_owned() }
}

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(result: &Result<T, ReadError>) {
    let is_denied = matches!(result, Err(ReadError::NotFound(why)) if why.contains("credential"));
    assert!(is_denied, "{result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credential_cannot_use_the_services_of_voters() {
    let site = Site::start().await;
    let (address, keys) = (address(&site.server), site.credential("edge").await);
    let refused = dial(&address, Service::Forward, &keys).await.unwrap_err().to_string();
    assert!(refused.contains("cannot act as a member"), "{refused}");
    // A worker sends no cluster id. The codec's tests cover a caller that sends the right one.
    let refused = dial(&address, Service::Raft, &keys).await.unwrap_err();
    assert!(matches!(refused, DialError::Handshake(FrameError::OtherCluster { .. })), "{refused}");
    dial(&address, Service::Worker, &keys).await.unwrap();

    // The id is public, so it must not be enough.
    let mut connection = codec::dial_unverified(&address, Service::Worker, TIMEOUT).await.unwrap();
    let proof = CredentialProof { id: keys.verifier().id, proof: keys.prove(b"elsewhere") };
    connection.send(&proof).await.unwrap();
    assert!(matches!(connection.receive().await, Ok(CredentialResponse::Refused)));
    site.server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test]
async fn worker_refuses_a_server_that_lacks_the_verifier() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream);
        let own = Endpoint::from(Credentials::from(ClusterId::NONE));
        let accepted = codec::accept_tls(start.await.unwrap(), &own, FormatVersion::V2, TIMEOUT);
        let Accepted::Unverified(mut worker) = accepted.await.unwrap() else { panic!("a node") };
        let CredentialProof { proof, .. } = worker.receive().await.unwrap();
        worker.send(&CredentialResponse::Accepted { proof }).await.unwrap();
        worker
    });
    let refused = dial(&address, Service::Worker, &WorkerKeys::mint().1).await.map(drop);
    assert!(matches!(refused, Err(DialError::Impostor)), "{refused:?}");
    server.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credential_cannot_act_as_the_worker_of_another() {
    let site = Site::start().await;
    let (mut left, mut other) = (site.worker("left").await, site.worker("other").await);
    site.run().await;
    let dispatch = left.started().await;
    let Registration { worker, epoch } = left.registration;

    let takeover = register_request("takeover", Some(left.registration));
    for request in [FromWorker::Resume { worker, epoch }, takeover] {
        let answer = next(&mut open(&other.address, &other.keys, request).await).await;
        assert!(matches!(answer, Some(ToWorker::Refused { .. })), "{answer:?}");
    }
    other.report(dispatch).await;
    let early = FromWorker::Report { sequence: 2, report: succeeded(dispatch) };
    let answer = next(&mut open(&other.address, &other.keys, early).await).await;
    assert_eq!(answer, Some(ToWorker::Recorded { sequence: 2 }));
    assert!(site.is_running(dispatch));

    // A node reads the task's log, and the other worker answers first.
    let connection = codec::connect(&left.address, ClusterId::NONE, Service::Files, TIMEOUT).await;
    let mut node = connection.unwrap();
    node.writer.send(&FileRequest::Original { worker, read: log_of(dispatch) }).await.unwrap();
    let Some(ToWorker::Read { request, .. }) = next(&mut left.session).await else { panic!() };
    for (peer, text) in [(&mut other, "forged"), (&mut left, "real")] {
        let result = Ok(Chunk { offset: 0, bytes: text.into(), size: 9, complete: false });
        peer.session.outgoing.send(FromWorker::ReadDone { request, result }).await.unwrap();
        // The leader handles messages in order, so it has seen the response by then.
        let renew = FromWorker::Renew {
            sent_at: 1,
            heard: None,
            isolation: Default::default(),
            kinds: Default::default(),
            version: Default::default(),
        };
        peer.session.outgoing.send(renew).await.unwrap();
        assert_eq!(next(&mut peer.session).await, Some(ToWorker::Renewed { sent_at: 1 }));
    }
    let chunk: Result<Chunk, ReadError> = node.reader.next().await.unwrap().unwrap();
    assert_eq!(chunk.unwrap().bytes, b"real");

    left.report(dispatch).await;
    assert!(!site.is_running(dispatch));
    site.server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credential_reaches_only_the_files_of_its_own_attempts() {
    let site = Site::start().await;
    let (mut left, mut right) = (site.worker("left").await, site.worker("right").await);
    let id = site.run().await;
    let make = left.started().await;
    let bundle = || ProjectRequest::Bundle { id, offset: 0 };
    let artifact = || ProjectRequest::Artifact { artifact: artifact_of(make), offset: 0 };

    left.read::<FilePart>(bundle()).await.unwrap();
    left.store(&site.copy(make, "a.csv", true)).await.unwrap();
    assert_denied(&right.read::<FilePart>(bundle()).await);
    assert_denied(&right.read::<FilePart>(artifact()).await);
    for is_durable in [false, true] {
        let refused = right.store(&site.copy(make, "b.csv", is_durable)).await;
        assert_eq!(refused.unwrap_err(), FOREIGN_ATTEMPT);
    }
    let (run, copies) = (make.task.run, site.dir.path().join("data/copies"));
    let empty = FileRequest::KeepNothing { run, attempts: vec![(0, Attempt(1)), (1, Attempt(7))] };
    let recorded = || std::fs::read(copies.join(format!("{run}/nothing"))).ok();
    right.store(&empty).await.unwrap();
    assert_eq!(recorded(), None);
    left.store(&empty).await.unwrap();
    assert_eq!(recorded(), Some(vec![0, 0, 0, 0, 1, 0, 0, 0]));

    left.report(make).await;
    let take = right.started().await;
    let inputs = right.read::<Vec<InputFile>>(ProjectRequest::Inputs(take)).await.unwrap();
    assert_eq!(inputs[0].artifact, artifact_of(make));
    assert_eq!(right.read::<FilePart>(artifact()).await.unwrap().bytes, "a.csv");
    assert_denied(&left.read::<Vec<InputFile>>(ProjectRequest::Inputs(take)).await);
    assert_denied(&left.read::<FilePart>(bundle()).await);

    // The producer cannot slip in a file that its task does not declare.
    left.store(&site.copy(make, "data.txt", true)).await.unwrap();
    let refused = right.read::<Vec<InputFile>>(ProjectRequest::Inputs(take)).await;
    assert!(refused.unwrap_err().to_string().contains("list of matching files is damaged"));

    let FileRequest::Keep { piece, .. } = site.copy(make, "b.csv", false) else { panic!() };
    for request in [
        FileRequest::Original { worker: make.worker, read: log_of(make) },
        FileRequest::Copy(log_of(make)),
        FileRequest::Project(ProjectRequest::ArtifactCopy {
            artifact: artifact_of(make),
            offset: 0,
        }),
        FileRequest::Project(ProjectRequest::BundleCopy { id, offset: 0 }),
        FileRequest::Project(ProjectRequest::NodeId),
        FileRequest::Project(ProjectRequest::ClaimBundle(id)),
        FileRequest::Project(ProjectRequest::KeepBundle { id, piece }),
    ] {
        let closed = right.ask::<bool>(&request).await;
        assert!(matches!(closed, Err(FrameError::Torn | FrameError::Io(_))), "{request:?}");
    }
    site.server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_closes_idle_connections_even_if_the_name_is_reused() {
    let site = Site::start().await;
    let mut edge = site.worker("edge").await;
    let mut files = dial(&edge.address, Service::Files, &edge.keys).await.unwrap();
    site.client.revoke_worker_credential("edge").await.unwrap();
    let renewed = site.credential("edge").await;

    assert_eq!(next(&mut edge.session).await, None);
    let closed = tokio::time::timeout(TIMEOUT, files.reader.next::<bool>()).await.unwrap();
    assert!(!matches!(closed, Ok(Some(_))));
    let refused = dial(&edge.address, Service::Worker, &edge.keys).await.map(drop);
    assert!(matches!(refused, Err(DialError::Refused)), "{refused:?}");

    // The new credential owns the worker, whose lease has not ended.
    let Registration { worker, epoch } = edge.registration;
    let mut session = open(&edge.address, &renewed, FromWorker::Resume { worker, epoch }).await;
    assert!(matches!(next(&mut session).await, Some(ToWorker::Registered { .. })));
    site.server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacement_credential_resumes_only_workers_with_its_labels() {
    let site = Site::start().await;
    let mut left = site.worker("left").await;
    let id = site.run().await;
    left.started().await;
    let Registration { worker, epoch } = left.registration;
    for (side, is_allowed) in [("right", false), ("left", true)] {
        site.client.revoke_worker_credential("left").await.unwrap();
        let labels = [("side".parse().unwrap(), side.to_owned())].into();
        let request = CreateWorkerCredentialRequest { name: "left".parse().unwrap(), labels };
        let made = site.client.create_worker_credential(&request).await.unwrap();
        left.keys = WorkerKeys::parse(&made.credential).unwrap();
        let resume = FromWorker::Resume { worker, epoch };
        let answer = next(&mut open(&left.address, &left.keys, resume).await).await;
        let bundle = left.read::<FilePart>(ProjectRequest::Bundle { id, offset: 0 }).await;
        if is_allowed {
            assert!(matches!(answer, Some(ToWorker::Registered { .. })), "{answer:?}");
            bundle.unwrap();
        } else {
            assert!(matches!(answer, Some(ToWorker::Refused { .. })), "{answer:?}");
            assert_denied(&bundle);
        }
    }
    site.server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_connection_reads_files_only_while_an_attempt_needs_them() {
    let site = Site::start().await;
    let (mut left, mut right) = (site.worker("left").await, site.worker("right").await);
    let second = "  - {id: also, runs_on: {side: right}, run: echo, needs: [make], inputs: [make]}";
    let id = site.run_of(&format!("{WORKFLOW}{second}")).await;
    let make = left.started().await;
    left.store(&site.copy(make, "a.csv", true)).await.unwrap();
    left.report(make).await;
    let mut takers = vec![right.started().await, right.started().await];
    // The lowest task grants the first read. It ends first, so the other task must take over.
    takers.sort_by_key(|one| std::cmp::Reverse(one.task));

    let mut transfers = Vec::new();
    for request in [
        ProjectRequest::Bundle { id, offset: 0 },
        ProjectRequest::Artifact { artifact: artifact_of(make), offset: 0 },
    ] {
        let connection = dial(&right.address, Service::Files, &right.keys).await.unwrap();
        transfers.push((connection, FileRequest::Project(request)));
    }
    loop {
        for (connection, request) in &mut transfers {
            let part: Result<FilePart, ReadError> =
                replicas::ask(connection, request, TIMEOUT).await.unwrap();
            if takers.is_empty() {
                assert_denied(&part);
            } else {
                part.unwrap();
            }
        }
        let Some(taker) = takers.pop() else { break };
        right.report(taker).await;
    }
    site.server.shutdown(ShutdownMode::Return).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reserved_credential_gets_nothing_of_a_task_that_its_worker_had_before() {
    let site = Site::start().await;
    let (mut left, mut right) = (site.worker("left").await, site.worker("right").await);
    let lasting = "inputs: [make], on_master_loss: continue, env: {WORD: private}";
    let id = site.run_of(&WORKFLOW.replace("inputs: [make]", lasting)).await;
    let make = left.started().await;
    left.store(&site.copy(make, "a.csv", true)).await.unwrap();
    left.report(make).await;
    let take = right.started().await;

    let change = NamespaceChange::Create(NamespaceUpdate::default());
    let create = ChangeNamespace { name: "sales".parse().unwrap(), change };
    let only = WorkerReservation { namespaces: vec![create.name.clone()] };
    site.server.node.propose(Command::ChangeNamespace(create).into(), TIMEOUT).await.unwrap();
    site.client.revoke_worker_credential("right").await.unwrap();
    let request =
        CreateWorkerCredentialRequest { name: "right".parse().unwrap(), labels: [].into() };
    let made = site.client.create_reserved_worker_credential(&request, &only).await.unwrap();
    right.keys = WorkerKeys::parse(&made.credential).unwrap();

    let artifact = ProjectRequest::Artifact { artifact: artifact_of(make), offset: 0 };
    assert_denied(&right.read::<FilePart>(artifact).await);
    assert_denied(&right.read::<FilePart>(ProjectRequest::Bundle { id, offset: 0 }).await);
    assert_denied(&right.read::<Vec<InputFile>>(ProjectRequest::Inputs(take)).await);
    let Registration { worker, epoch } = right.registration;
    let mut session = open(&right.address, &right.keys, FromWorker::Resume { worker, epoch }).await;
    assert!(matches!(next(&mut session).await, Some(ToWorker::Refused { .. })));
    let again = register_request("again", Some(right.registration));
    let mut session = open(&right.address, &right.keys, again).await;
    assert!(matches!(next(&mut session).await, Some(ToWorker::Registered { .. })));
    let Some(ToWorker::Start(start)) = next(&mut session).await else { panic!("no order") };
    assert!(start.secrets.is_err() && start.env.is_empty() && start.project.is_none());
    site.server.shutdown(ShutdownMode::Return).await;
}
