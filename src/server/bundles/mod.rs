//! Replication of bundles, the archives of project files.
//!
//! The state lists a bundle, and its bytes travel beside the log over the file service.
//!
//! - [`upload`] makes an archive durable on a quorum of voters. Only then is it listed.
//! - [`sync`] fetches the listed bundles that this node lacks, and deletes unlisted ones.
//! - [`compact`] makes the archives of older versions share their unchanged parts.
//! - [`usage`] counts the unique bytes of each namespace.
//! - [`Bundles::get`] verifies an archive each time, and replaces a corrupt one from a peer.
//!
//! The files are in the Raft crate's [`BundleStore`], because backups and promotions need them.

mod compact;
mod sync;
mod upload;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_api::backend::{BundleError, ProposeError, ReadError};
use quorate_model::BundleId;
use quorate_raft::codec::FrameError;
use quorate_raft::{BundleStore, DiskPressure, DiskUsage, IncomingBundle, Member, Node, platform};
use quorate_runtime::output::replicas::{
    self, FileConnection, FileRequest, PROJECT_ANSWER_MAX, ProjectRequest,
};
use quorate_runtime::protocol::project::FilePart;
use serde::de::DeserializeOwned;
use tracing::{error, info, warn};

/// The bundles of one node.
#[derive(Debug)]
pub struct Bundles {
    node: Node,
    /// The data directory, for measuring free space.
    data: PathBuf,
    size_max: u64,
    /// One lock for each bundle that is being fetched, so that it is fetched once.
    fetches: Mutex<BTreeMap<BundleId, Weak<tokio::sync::Mutex<()>>>>,
}

impl Bundles {
    /// Opens the bundles of `node`, which accepts uploads of up to `size_max` bytes.
    pub fn open(node: Node, data_dir: PathBuf, size_max: u64) -> Self {
        if let Err(error) = node.bundles().remove_partial() {
            warn!(%error, "could not remove partly received bundles");
        }
        Self { node, data: data_dir, size_max, fetches: Mutex::default() }
    }

    /// The largest upload, in bytes.
    pub(crate) fn size_max(&self) -> u64 {
        self.size_max
    }

    /// Opens a verified archive, after fetching it from a peer if necessary.
    ///
    /// # Errors
    ///
    /// `NotFound` if no member has it, and `Unavailable` if a member that might is unreachable.
    pub(crate) async fn get(&self, id: BundleId) -> Result<File, BundleError> {
        if let Some(file) = self.local(id).await? {
            return Ok(file);
        }
        let lock = self.fetch_lock(id);
        let _fetching = lock.lock().await;
        if let Some(file) = self.local(id).await? {
            return Ok(file);
        }
        self.fetch(id).await?;
        let damaged = || BundleError::Storage(format!("bundle {id} was corrupted on this disk"));
        self.local(id).await?.ok_or_else(damaged)
    }

    /// Opens a verified archive from this node's own disk.
    ///
    /// # Errors
    ///
    /// If the disk cannot be read.
    pub(crate) async fn local(&self, id: BundleId) -> Result<Option<File>, BundleError> {
        self.on_disk(move |store| store.open(id)).await
    }

    /// Gets an intact copy of every listed bundle that any member has, as a backup needs.
    ///
    /// # Errors
    ///
    /// If a bundle may exist but cannot be fetched.
    pub(crate) async fn complete(&self) -> Result<(), BundleError> {
        for id in self.listed() {
            match self.get(id).await {
                Ok(_) | Err(BundleError::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn listed(&self) -> BTreeSet<BundleId> {
        self.node.with_state(|state| state.bundles().keys().copied().collect())
    }

    fn fetch_lock(&self, id: BundleId) -> Arc<tokio::sync::Mutex<()>> {
        let mut fetches = self.fetches.lock().unwrap_or_else(PoisonError::into_inner);
        fetches.retain(|_, lock| lock.strong_count() > 0);
        let lock = fetches.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        fetches.insert(id, Arc::downgrade(&lock));
        lock
    }

    /// Copies an archive from the first peer that has it. All peers are asked in parallel, so that
    /// a down node causes no delay.
    async fn fetch(&self, id: BundleId) -> Result<(), BundleError> {
        let peers = self.peers();
        let mut offers: FuturesUnordered<_> =
            peers.iter().map(|peer| async move { (peer.id, self.offer(peer, id).await) }).collect();
        let mut failure = None;
        while let Some((peer, offer)) = offers.next().await {
            let copied = match offer {
                Ok((connection, first)) => self.download(id, connection, first).await,
                Err(error) => Err(error),
            };
            match copied {
                Ok(()) => {
                    info!(bundle = %id, peer, "fetched a bundle");
                    return Ok(());
                }
                Err(BundleError::NotFound(_)) => {}
                Err(BundleError::Unavailable(why) | BundleError::Invalid(why)) => {
                    failure = Some(format!("node {peer}: {why}"));
                }
                Err(local @ (BundleError::Storage(_) | BundleError::Propose(_))) => {
                    return Err(local);
                }
            }
        }
        Err(failure.map_or_else(
            || self.lost(id),
            |why| {
                BundleError::Unavailable(format!(
                    "no reachable node has bundle {id} ({why}); start that node, or remove it"
                ))
            },
        ))
    }

    /// Records that no member has a bundle, and returns the error for it.
    fn lost(&self, id: BundleId) -> BundleError {
        // A node that is behind the log may not know the members that have the bundle.
        if !self.node.with_state(|state| state.bundles().contains_key(&id)) {
            let node = self.node.id();
            return BundleError::Unavailable(format!("node {node} does not know bundle {id} yet"));
        }
        if self.node.bundles().mark_lost(id) {
            error!(bundle = %id, "no node has this bundle; apply its workflow again to upload it");
        }
        BundleError::NotFound(format!("no node has bundle {id}"))
    }

    /// Asks a peer for the first part of an archive.
    async fn offer(
        &self,
        peer: &Member,
        id: BundleId,
    ) -> Result<(FileConnection, FilePart), BundleError> {
        let mut connection = self.connect(peer).await.map_err(|error| unreachable(&error))?;
        let first = part(&mut connection, id, 0).await?;
        Ok((connection, first))
    }

    async fn download(
        &self,
        id: BundleId,
        mut connection: FileConnection,
        mut next: FilePart,
    ) -> Result<(), BundleError> {
        let mut incoming = self.on_disk(move |store| store.receive(id)).await?;
        loop {
            let is_stalled = next.bytes.is_empty();
            incoming = self.append(incoming, next.bytes).await?;
            if is_stalled || incoming.bytes() >= next.size {
                return self.commit(incoming).await;
            }
            next = part(&mut connection, id, incoming.bytes()).await?;
        }
    }

    /// Appends to an archive, unless the disk is full. The log needs the remaining space.
    async fn append(
        &self,
        mut incoming: IncomingBundle,
        piece: Bytes,
    ) -> Result<IncomingBundle, BundleError> {
        let data_dir = self.data.clone();
        let appended = self.on_disk(move |_| {
            if DiskUsage::of(&data_dir)?.pressure(DiskPressure::Ample) == DiskPressure::Full {
                return Err(io::ErrorKind::StorageFull.into());
            }
            incoming.append(&piece).map(|()| incoming)
        });
        appended.await
    }

    async fn commit(&self, incoming: IncomingBundle) -> Result<(), BundleError> {
        incoming.verify().map_err(|error| BundleError::Invalid(error.to_string()))?;
        self.on_disk(move |_| incoming.commit()).await
    }

    /// Runs a blocking operation on the store.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&BundleStore) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BundleError> {
        let (store, node) = (self.node.bundles().clone(), self.node.id());
        let done = platform::blocking(move || work(&store)).await;
        done.map_err(|_| ProposeError::Stopping)?.map_err(|error| disk_error(node, &error))
    }

    fn peers(&self) -> Vec<Member> {
        let mut members = self.node.status().members;
        members.retain(|member| member.id != self.node.id());
        members
    }

    async fn connect(&self, peer: &Member) -> Result<FileConnection, FrameError> {
        replicas::connect(&peer.address, self.node.endpoint()).await
    }
}

fn disk_error(node: u64, error: &io::Error) -> BundleError {
    if error.kind() == io::ErrorKind::StorageFull {
        let reason = format!("node {node} has no disk space for the bundle; free some space");
        return ProposeError::DiskFull(reason).into();
    }
    BundleError::Storage(format!("could not access the bundles on node {node}: {error}"))
}

fn unreachable(error: &FrameError) -> BundleError {
    BundleError::Unavailable(error.to_string())
}

async fn ask<T: DeserializeOwned>(
    connection: &mut FileConnection,
    request: ProjectRequest,
) -> Result<T, BundleError> {
    let request = FileRequest::Project(request);
    let answer = replicas::ask(connection, &request, PROJECT_ANSWER_MAX).await;
    answer.map_err(|error| unreachable(&error))
}

/// Reads a part of a peer's own copy.
async fn part(
    connection: &mut FileConnection,
    id: BundleId,
    offset: u64,
) -> Result<FilePart, BundleError> {
    let answer: Result<FilePart, ReadError> =
        ask(connection, ProjectRequest::BundleCopy { id, offset }).await?;
    answer.map_err(|error| match error {
        ReadError::NotFound(reason) => BundleError::NotFound(reason),
        ReadError::Unavailable(reason) => BundleError::Unavailable(reason),
    })
}
