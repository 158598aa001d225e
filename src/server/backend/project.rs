//! Serves bundles and inputs to workers, and copies of them to other nodes.

use std::fs::File;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::{self, FuturesUnordered};
use quorate_api::artifact_list::{self, Stored, has_wildcard};
use quorate_api::backend::{BundleError, READ_BYTES_MAX, Read, ReadError, ReadFrom};
use quorate_api::previews::CONFIDENTIAL;
use quorate_model::{Attempt, BundleId, Dispatch, DurationMs, Feature, Outcome, TaskId};
use quorate_raft::codec::{FrameError, FrameWriter};
use quorate_raft::{IncomingBundle, platform};
use quorate_runtime::output::manifest::ListedFile;
use quorate_runtime::output::range;
use quorate_runtime::output::replicas::{
    self, FileConnection, FileRequest, Incoming, ProjectRequest,
};
use quorate_runtime::output::retention::Part;
use quorate_runtime::output::saved::SavedFiles;
use quorate_runtime::protocol::project::{ArtifactId, FilePart, InputFile};
use tokio::io::AsyncWrite;

use super::files::{LastRun, Origin};
use super::{DEADLINE, NodeBackend};
use crate::copies::{self, RANGE_BYTES_MAX, is_gone};
use crate::inputs::{self, Listed, Placement, Producer, ResolvedInput};

/// How many producers are asked at a time for the files that their patterns matched.
const LISTINGS_MAX: usize = 16;

/// The timeout for a peer to read a part of a copy.
const COPY_MAX: std::time::Duration = std::time::Duration::from_secs(15);

/// The state of the operation in progress on a connection.
#[derive(Default)]
pub(super) struct Transfer {
    /// The verified archive that is being read.
    bundle: Option<(BundleId, Arc<File>)>,
    /// Where the artifacts of an attempt were last found.
    source: Option<((TaskId, Attempt), Source)>,
    incoming_copy: Option<Incoming>,
    incoming_bundle: Option<IncomingBundle>,
    last_run: LastRun,
}

/// A place that has the artifacts of an attempt.
enum Source {
    OwnCopy,
    PeerCopy(Box<FileConnection>),
    Worker,
}

impl NodeBackend {
    /// Answers one request.
    pub(super) async fn serve_project<W: AsyncWrite + Unpin>(
        &self,
        request: ProjectRequest,
        transfer: &mut Transfer,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), FrameError> {
        match request {
            ProjectRequest::Bundle { id, offset } => {
                writer.send(&read_bundle(transfer, id, offset, self.bundles.get(id)).await).await
            }
            // Never fetch for a peer: two nodes could otherwise wait for each other.
            ProjectRequest::BundleCopy { id, offset } => {
                let missing = || BundleError::NotFound(format!("bundle {id} not found"));
                let open = async { self.bundles.local(id).await?.ok_or_else(missing) };
                writer.send(&read_bundle(transfer, id, offset, open).await).await
            }
            ProjectRequest::NodeId => writer.send(&self.node.id()).await,
            ProjectRequest::ClaimBundle(id) => writer.send(&self.bundles.claim(id).await).await,
            ProjectRequest::KeepBundle { id, piece } => {
                let kept = self.bundles.keep(&mut transfer.incoming_bundle, id, piece).await;
                writer.send(&kept.map_err(|error| error.to_string())).await
            }
            ProjectRequest::Inputs(dispatch) => {
                let mut inputs = self.inputs(dispatch).await;
                if !writer.format().has(Feature::Credentials) {
                    inputs.iter_mut().flatten().for_each(|input| input.secrets.0.clear());
                }
                writer.send(&inputs).await
            }
            ProjectRequest::Resume(dispatch) => {
                writer.send(&Box::pin(self.resume_lines(dispatch)).await).await
            }
            ProjectRequest::Artifact { artifact, offset } => {
                writer.send(&Box::pin(self.read_input(transfer, &artifact, offset)).await).await
            }
            ProjectRequest::ArtifactCopy { artifact, offset } => {
                writer.send(&self.copies.packs().read_artifact(&artifact, offset).await).await
            }
            ProjectRequest::KeepDurable { task, attempt, piece } => {
                let incoming = &mut transfer.incoming_copy;
                writer
                    .send(&self.copies.packs().keep_durable(incoming, task, attempt, piece).await)
                    .await
            }
        }
    }

    /// Lists the files that a running attempt takes from upstream tasks.
    async fn inputs(&self, dispatch: Dispatch) -> Result<Vec<InputFile>, ReadError> {
        // The worker heard from the leader, and this node may be behind it.
        let caught_up = self.node.catch_up(DEADLINE).await;
        caught_up.map_err(|error| ReadError::Unavailable(error.to_string()))?;
        let (node, saved) = (self.node.clone(), Arc::clone(&self.saved));
        let resolved =
            platform::blocking(move || inputs::resolve(&node, dispatch, saved.get())).await;
        let mut placement = Placement::default();
        for input in resolved.map_err(|_| stopping())?? {
            let listings: Vec<_> = input
                .producers
                .iter()
                .map(|producer| self.artifacts_of(&input, producer))
                .collect();
            let mut listings = stream::iter(listings).buffered(LISTINGS_MAX);
            let mut count = 0;
            for producer in &input.producers {
                let paths = listings.next().await.ok_or_else(stopping)??;
                count += placement.add(&input, producer, paths)?;
            }
            input.check_match(count)?;
        }
        placement.finish()
    }

    /// Lists a producer's artifacts.
    async fn artifacts_of(
        &self,
        input: &ResolvedInput,
        producer: &Producer,
    ) -> Result<Vec<Listed>, ReadError> {
        let unverified = |path: String| Listed { path, ..Listed::default() };
        if self.saved_dir(&producer.artifact(String::new())).is_some() {
            return Ok(producer.declared.iter().cloned().map(unverified).collect());
        }
        let (stored, mut manifest) = (producer.stored.as_ref(), None);
        if let (Some(stored), Some(first)) = (stored, producer.declared.first())
            && stored.checksum.is_some()
        {
            let found = self.copies.manifest(stored).await.map_err(ReadError::from);
            manifest = Some(found.map_err(|error| input.lost(first, error))?);
        }
        let mut paths = Vec::new();
        let (mut files, mut lists) = (Transfer::default(), Transfer::default());
        for entry in &producer.declared {
            let file = producer.artifact(entry.clone());
            let list = producer.artifact(artifact_list::path_of(entry, &producer.declared));
            // A read past the end transfers no content.
            let file = Box::pin(self.read_artifact(&mut files, stored, &file, u64::MAX));
            let list = Box::pin(self.read_artifact(&mut lists, stored, &list, 0));
            match artifact_list::find(entry, file, list).await {
                Ok(Stored::File(_)) => paths.push(entry.clone()),
                Ok(Stored::List(FilePart { bytes, size })) => {
                    let listed = artifact_list::parse(&bytes);
                    // A worker limits the list to one read, and an entry without files fails.
                    if size == 0 || bytes.len() as u64 != size || !producer.may_list(&listed) {
                        let reason = "the list of matching files is damaged".to_owned();
                        return Err(input.lost(entry, ReadError::NotFound(reason)));
                    }
                    paths.extend(listed);
                }
                // The consumer's own disk may still have the file. If not, its download fails.
                Err(ReadError::NotFound(_)) if !has_wildcard(entry) && input.selects(entry) => {
                    paths.push(entry.clone());
                }
                Err(error) => return Err(input.lost(entry, error)),
            }
        }
        let Some(manifest) = manifest else {
            return Ok(paths.into_iter().map(unverified).collect());
        };
        let mut listed = Vec::new();
        for path in paths {
            let checksum = manifest.find(Some(&path)).map(ListedFile::checksum);
            let checksum = Some(checksum.ok_or_else(|| input.lost(&path, not_saved()))?);
            let (mark, mut secrets) = (format!("{CONFIDENTIAL}/{path}"), Vec::new());
            if manifest.find(Some(&mark)).is_some() {
                let mark = producer.artifact(mark);
                let read = Box::pin(self.read_artifact(&mut lists, stored, &mark, 0)).await;
                let part = read.map_err(|error| input.lost(&path, error))?;
                secrets = serde_json::from_slice(&part.bytes).unwrap_or_default();
            }
            listed.push(Listed { path, checksum, secrets });
        }
        Ok(listed)
    }

    /// Returns the directory of an artifact that a local run brought along.
    fn saved_dir(&self, artifact: &ArtifactId) -> Option<&SavedFiles> {
        self.saved.get()?.get(&artifact.task)?.get(artifact.attempt.0 as usize)
    }

    async fn read_input(
        &self,
        transfer: &mut Transfer,
        artifact: &ArtifactId,
        offset: u64,
    ) -> Result<FilePart, ReadError> {
        if let Some(saved) = self.saved_dir(artifact) {
            saved.sizes.get(&artifact.path).ok_or_else(not_saved)?;
            let path = saved.dir.join(&artifact.path);
            let part = platform::blocking(move || range::read_part(&File::open(path)?, offset));
            let part = part.await.map_err(|_| stopping())?;
            return part.map_err(|error| ReadError::NotFound(error.to_string()));
        }
        let ArtifactId { task, attempt, .. } = *artifact;
        let mut origin = self.origin(task, attempt, &mut transfer.last_run);
        // After a failover, this node may not have applied the producer's result yet.
        if !matches!(&origin, Ok(Origin::Ended(record)) if record.outcome != Outcome::Lost) {
            let caught_up = self.node.catch_up(DEADLINE).await;
            caught_up.map_err(|error| ReadError::Unavailable(error.to_string()))?;
            origin = self.origin(task, attempt, &mut None);
        }
        let Origin::Ended(record) = origin? else { return Err(not_saved()) };
        let stored = copies::Stored::of(task, &record, Part::Artifacts);
        self.read_artifact(transfer, stored.as_ref(), artifact, offset).await
    }

    /// Reads a part of an artifact, and verifies it if its attempt has a checksum.
    async fn read_artifact(
        &self,
        transfer: &mut Transfer,
        stored: Option<&copies::Stored>,
        artifact: &ArtifactId,
        offset: u64,
    ) -> Result<FilePart, ReadError> {
        let stored = stored.ok_or_else(not_saved)?;
        let search = Box::pin(async {
            let file = self.copies.open(stored, Some(&artifact.path)).await?;
            let bytes = self.copies.read(stored, &file, offset, RANGE_BYTES_MAX).await?;
            Ok::<_, ReadError>(FilePart { bytes, size: file.size })
        });
        if stored.checksum.is_some() {
            return search.await;
        }
        match Box::pin(self.read_unverified(transfer, artifact, offset)).await {
            Err(_) => search.await,
            read => read,
        }
    }

    /// Reads an artifact whose attempt has no checksum. Copies come first: reading them does not
    /// load the session that renews the worker's lease.
    async fn read_unverified(
        &self,
        transfer: &mut Transfer,
        artifact: &ArtifactId,
        offset: u64,
    ) -> Result<FilePart, ReadError> {
        let key = (artifact.task, artifact.attempt);
        // Taken out, so that a cancelled read leaves no connection with an unread response.
        if let Some((_, mut source)) = transfer.source.take().filter(|(known, _)| *known == key) {
            let part = match &mut source {
                Source::OwnCopy => self.copies.packs().read_artifact(artifact, offset).await,
                Source::PeerCopy(peer) => ask_copy(peer, artifact, offset).await.ok().flatten(),
                Source::Worker => self.read_original(artifact, offset).await.ok(),
            };
            if let Some(part) = part {
                transfer.source = Some((key, source));
                return Ok(part);
            }
        }
        let (source, part) = self.find_artifact(artifact, offset).await?;
        transfer.source = Some((key, source));
        Ok(part)
    }

    async fn find_artifact(
        &self,
        artifact: &ArtifactId,
        offset: u64,
    ) -> Result<(Source, FilePart), ReadError> {
        if let Some(part) = self.copies.packs().read_artifact(artifact, offset).await {
            return Ok((Source::OwnCopy, part));
        }
        let members = self.copies.peers();
        let others = members.iter().filter(|other| other.node != self.node.id()).cloned();
        let mut answers: FuturesUnordered<_> = others
            .map(|other| async move {
                let answer = async {
                    let mut peer = replicas::connect(&other.address, self.node.endpoint()).await?;
                    let part = ask_copy(&mut peer, artifact, offset).await?;
                    Ok::<_, FrameError>(part.map(|part| (Source::PeerCopy(Box::new(peer)), part)))
                };
                answer.await.map_err(|_| other.node)
            })
            .collect();
        let mut silent = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {}
                Err(node) => silent = Some(node),
            }
        }
        let missing = match self.read_original(artifact, offset).await {
            Ok(part) => return Ok((Source::Worker, part)),
            Err(missing) => missing,
        };
        // A node that is behind the log may not know the worker, or the member that has the copy.
        if self.node.catch_up(DEADLINE).await.is_err() || self.copies.peers() != members {
            return Err(ReadError::Unavailable(missing.to_string()));
        }
        let is_gone = self.node.with_state(|state| is_gone(state, artifact.worker, artifact.task));
        let missing = if is_gone { self.lost(artifact.worker, missing) } else { missing };
        Err(match silent {
            Some(node) => ReadError::Unavailable(format!(
                "{missing}; node {node} may have a copy, but does not respond"
            )),
            None => missing,
        })
    }

    async fn read_original(&self, id: &ArtifactId, offset: u64) -> Result<FilePart, ReadError> {
        let read = Read {
            task: id.task,
            attempt: id.attempt,
            artifact: Some(id.path.clone()),
            from: ReadFrom::Offset(offset),
            bytes_max: READ_BYTES_MAX,
            wait: DurationMs(0),
            fetched: Default::default(),
        };
        let chunk = self.copies.ask_worker(id.worker, read).await?;
        Ok(FilePart { bytes: chunk.bytes.into(), size: chunk.size })
    }
}

/// Reads a part of an archive. `open` verifies the archive, and is awaited when a read starts.
async fn read_bundle(
    transfer: &mut Transfer,
    id: BundleId,
    offset: u64,
    open: impl Future<Output = Result<File, BundleError>>,
) -> Result<FilePart, ReadError> {
    let file = match transfer.bundle.take().filter(|(known, _)| *known == id && offset > 0) {
        Some((_, file)) => file,
        None => Arc::new(open.await.map_err(|error| {
            if let BundleError::NotFound(reason) = error {
                ReadError::NotFound(reason)
            } else {
                ReadError::Unavailable(error.to_string())
            }
        })?),
    };
    transfer.bundle = Some((id, Arc::clone(&file)));
    let part = platform::blocking(move || range::read_part(&*file, offset)).await;
    let failed = |error| ReadError::Unavailable(format!("could not read bundle {id}: {error}"));
    part.map_err(|_| stopping())?.map_err(failed)
}

async fn ask_copy(
    peer: &mut FileConnection,
    artifact: &ArtifactId,
    offset: u64,
) -> Result<Option<FilePart>, FrameError> {
    let request = ProjectRequest::ArtifactCopy { artifact: artifact.clone(), offset };
    replicas::ask(peer, &FileRequest::Project(request), COPY_MAX).await
}

fn not_saved() -> ReadError {
    ReadError::NotFound("the artifact is lost or was never saved".to_owned())
}

fn stopping() -> ReadError {
    ReadError::Unavailable("the node is stopping".to_owned())
}
