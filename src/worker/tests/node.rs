//! A fake node with a file service, for tests of project files.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use quorate_model::format::Since;
use quorate_model::{BundleId, Containment, Dispatch, DurationMs, Outcome};
use quorate_raft::{ClusterId, codec};
use quorate_runtime::output::replicas::{FileRequest, Peer, ProjectRequest};
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::project::{FilePart, InputFile, Project};
use quorate_wire::bundle;
use quorate_wire::read::ReadError;
use tokio::net::{TcpListener, TcpStream};

use super::fixture::*;

/// Small, so that every file takes several requests.
const PART_BYTES: usize = 1_000;

/// The mock node's contents and behaviour.
#[derive(Default)]
pub(super) struct Files {
    pub(super) bundles: BTreeMap<BundleId, Vec<u8>>,
    pub(super) inputs: Vec<InputFile>,
    /// The content of artifacts, by path.
    pub(super) artifacts: BTreeMap<String, Vec<u8>>,
    /// How many downloads of a bundle have begun.
    pub(super) fetches: usize,
    /// How many durable copies are complete.
    pub(super) durable_copies: usize,
    /// Whether requests about project files are turned away.
    pub(super) is_unavailable: bool,
    /// How many were.
    pub(super) refusals: usize,
}

#[derive(Clone)]
pub(super) struct Node {
    address: String,
    files: Arc<Mutex<Files>>,
}

impl Node {
    /// Starts a node, and a worker that has registered as w1 under epoch 10.
    pub(super) async fn with_worker(lease: DurationMs) -> (Self, Harness, Connection) {
        Self::with_worker_in(lease, Containment::Pgroup).await
    }

    /// Like `with_worker`, with the given containment mode.
    pub(super) async fn with_worker_in(
        lease: DurationMs,
        containment: Containment,
    ) -> (Self, Harness, Connection) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let node = Self { address: address.clone(), files: Arc::default() };
        let serving = node.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        let mut harness = Harness::with_files(lease, containment, Some(address));
        let line = harness.register(None, 10).await;
        (node, harness, line)
    }

    pub(super) fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap()
    }

    /// Stores a bundle and returns a project with it. Files that start with `#!` are executable.
    pub(super) fn project(&self, files: &[(&str, &[u8])]) -> Project {
        let mut writer = bundle::Writer::new(Vec::new());
        for (path, content) in BTreeMap::from_iter(files.iter().copied()) {
            writer.add(path, content.starts_with(b"#!"), content.len() as u64, content).unwrap();
        }
        let (summary, archive) = writer.finish().unwrap();
        self.files().bundles.insert(summary.id, archive);
        Project { bundle: Some(summary.id), ..Project::default() }
    }

    /// Waits until the node turns another request away.
    pub(super) async fn refusal(&self) {
        let before = self.files().refusals;
        until("the worker asks the node", || self.files().refusals > before).await;
    }

    async fn serve(self, stream: TcpStream) -> Option<()> {
        let accepted = codec::accept(stream, ClusterId::NONE, PATIENCE).await;
        let (mut reader, mut writer) = accepted.ok()?.0.split();
        loop {
            let sent = match reader.next().await.ok()?? {
                FileRequest::Neighbours => {
                    writer.send(&vec![Peer { node: 1, address: self.address.clone() }]).await
                }
                FileRequest::Project(ProjectRequest::KeepDurable { piece, .. }) => {
                    let kept = self.admit().map_err(|error| error.to_string());
                    self.files().durable_copies += usize::from(kept.is_ok() && piece.is_last);
                    writer.send(&kept).await
                }
                FileRequest::Project(ProjectRequest::Inputs(_)) => {
                    let inputs = self.admit().map(|()| self.files().inputs.clone());
                    writer.send(&inputs).await
                }
                FileRequest::Project(request) => writer.send(&self.part(&request)).await,
                FileRequest::Keep { .. } | FileRequest::KeepNothing { .. } => {
                    writer.send(&Ok::<(), String>(())).await
                }
                FileRequest::Copy(_)
                | FileRequest::Original { .. }
                | FileRequest::Copies(_)
                | FileRequest::Retention(_) => {
                    return None;
                }
            };
            sent.ok()?;
        }
    }

    fn admit(&self) -> Result<(), ReadError> {
        let mut files = self.files();
        files.refusals += usize::from(files.is_unavailable);
        if files.is_unavailable { Err(ReadError::Unavailable("not now".into())) } else { Ok(()) }
    }

    fn part(&self, request: &ProjectRequest) -> Result<FilePart, ReadError> {
        self.admit()?;
        let mut files = self.files();
        let (file, offset) = if let ProjectRequest::Bundle { id, offset } = request {
            files.fetches += usize::from(*offset == 0);
            (files.bundles.get(id), *offset)
        } else if let ProjectRequest::Artifact { artifact, offset } = request {
            (files.artifacts.get(&artifact.path), *offset)
        } else {
            panic!("a worker does not send {request:?}")
        };
        let file = file.ok_or_else(|| ReadError::NotFound("no node has it".to_owned()))?;
        let rest = &file[usize::try_from(offset).unwrap()..];
        let bytes = Bytes::copy_from_slice(&rest[..rest.len().min(PART_BYTES)]);
        Ok(FilePart { bytes, size: file.len() as u64 })
    }
}

/// The first attempt of task `index`.
pub(super) fn attempt(index: u32) -> Dispatch {
    dispatch(index, 1, 100 + u64::from(index))
}

/// The first attempt of task `index`, as a script in a project.
pub(super) fn in_project(index: u32, project: &Project, script: &str) -> StartTask {
    let project = Since(Some(Box::new(project.clone())));
    StartTask { project, ..task(attempt(index), script) }
}

/// Runs an attempt, and returns its outcome and its log without timestamps.
pub(super) async fn run(line: &mut Connection, start: StartTask) -> (Outcome, String) {
    let dispatch = start.dispatch;
    line.start(start).await;
    let outcome = line.outcome().await;
    (outcome, super::attempts::log(line, dispatch).await.join("\n"))
}

/// Runs an attempt that must succeed, and returns its log.
pub(super) async fn succeed(line: &mut Connection, start: StartTask) -> String {
    let (outcome, log) = run(line, start).await;
    assert!(matches!(outcome, Outcome::Succeeded { .. }), "{outcome:?}\n{log}");
    log
}
