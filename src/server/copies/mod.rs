//! Keeps every log and artifact verified, and on two nodes.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`search`] | The reading node | Tries each place until one delivers the right bytes |
//! | [`reader`] | The reading node | Verifies ranges against the committed checksums |
//! | [`scrub`] | Every node | Verifies its own files at a limited rate |
//! | [`census`] | The leader | Decides which runs to check, and keeps the count |
//! | [`survey`] | The leader | Compares the records with the nodes' files, and orders repairs |
//!
//! The records of attempts say which files must exist. No record says where they are, so a copy
//! needs no log entry. The original of a standalone worker is a source, but does not count as a
//! copy, because workers come and go.

mod alarm;
mod census;
mod peers;
mod reader;
mod scrub;
mod search;
mod survey;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use quorate_api::backend::ReadError;
use quorate_raft::codec::{FrameError, FrameWriter};
use quorate_raft::{Node, platform};
use quorate_runtime::output::copies::{CopyRequest, FileRange, Form, Miss, Presence};
pub use quorate_runtime::output::copies::{Stored, parts_of};
use quorate_runtime::output::external::ExternalStore;
use quorate_runtime::output::holdings::Holdings;
use quorate_runtime::output::manifest::Manifest;
use quorate_runtime::output::replicas::{PartWriter, ReplicaStore};
use quorate_runtime::protocol::project::FilePart;
use tokio::io::AsyncWrite;

use crate::leader::Sessions;
use crate::retention::Retainer;
pub(crate) use reader::RANGE_BYTES_MAX;
pub use scrub::ScrubConfig;
pub use search::SearchError;
pub(crate) use search::is_gone;

/// The most runs in one response to a poll.
const SUSPECTS_MAX: usize = 10_000;

/// See the [module](self).
#[derive(Debug)]
pub struct Copies {
    node: Node,
    sessions: Arc<Sessions>,
    holdings: Arc<Holdings>,
    external: OnceLock<Arc<dyn ExternalStore>>,
    scrub: ScrubConfig,
    incarnation: u128,
    connections: Mutex<peers::Pool>,
    manifests: Mutex<reader::ManifestCache>,
    hints: Mutex<search::Hints>,
    count: Mutex<census::Count>,
    repaired: AtomicU64,
    /// When the last scrub ended, in Unix seconds.
    scrubbed_at: AtomicU64,
}

/// The values of a node's metrics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopiesReport {
    pub(crate) under_replicated: u64,
    pub(crate) lost: u64,
    pub(crate) damaged: u64,
    pub(crate) repaired: u64,
    pub(crate) scrubbed_at: u64,
}

impl Copies {
    pub fn new(
        node: Node,
        sessions: Arc<Sessions>,
        holdings: Holdings,
        scrub: ScrubConfig,
    ) -> Self {
        Self {
            node,
            sessions,
            holdings: Arc::new(holdings),
            external: OnceLock::new(),
            scrub,
            incarnation: uuid::Uuid::now_v7().as_u128(),
            connections: Mutex::default(),
            manifests: Mutex::default(),
            hints: Mutex::default(),
            count: Mutex::default(),
            repaired: AtomicU64::new(0),
            scrubbed_at: AtomicU64::new(0),
        }
    }

    /// Adds a store outside the cluster as a place for copies. Only the first call counts.
    pub fn set_external(&self, store: Arc<dyn ExternalStore>) {
        let _ = self.external.set(store);
    }

    pub(crate) fn packs(&self) -> &Arc<ReplicaStore> {
        self.holdings.packs()
    }

    pub(crate) fn report(&self) -> CopiesReport {
        let count = self.own_count(None);
        CopiesReport {
            under_replicated: count.under_replicated,
            lost: count.lost,
            damaged: self.holdings.damaged_total(),
            repaired: self.repaired.load(Ordering::Relaxed),
            scrubbed_at: self.scrubbed_at.load(Ordering::Relaxed),
        }
    }

    /// Runs the scrub, and the census while this node is the leader. Never returns.
    pub(crate) async fn run(&self, retainer: &Retainer) {
        tokio::join!(Box::pin(scrub::run(self)), Box::pin(census::run(self, retainer)));
    }

    /// Answers one request of a node.
    pub(crate) async fn serve<W: AsyncWrite + Unpin>(
        &self,
        request: CopyRequest,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), FrameError> {
        let (node, incarnation) = (self.node.id(), self.incarnation);
        match request {
            CopyRequest::Read(form, range) => writer.send(&self.read_own(form, range).await).await,
            CopyRequest::MarkDamaged(id, form) => {
                self.holdings.mark_damaged(id, form);
                writer.send(&true).await
            }
            CopyRequest::Poll => {
                let suspects = self.holdings.take_suspects(SUSPECTS_MAX);
                writer.send(&Presence { node, incarnation, suspects }).await
            }
            CopyRequest::Inspect(parts) => {
                let found = self.on_disk(move |it| {
                    Ok(Vec::from_iter(parts.iter().map(|part| it.inspect(part))))
                });
                writer.send(&(node, found.await.unwrap_or_default())).await
            }
            CopyRequest::Repair(stored) => writer.send(&Box::pin(self.repair(stored)).await).await,
            CopyRequest::AddTombstones(runs) => {
                let added =
                    self.on_disk(|it| runs.into_iter().try_for_each(|run| it.add_tombstone(run)));
                writer.send(&added.await.is_ok()).await
            }
            CopyRequest::Count(age_max) => writer.send(&self.own_count(age_max)).await,
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Holdings) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ReadError> {
        let holdings = Arc::clone(&self.holdings);
        let done = platform::blocking(move || work(&holdings)).await.map_err(io::Error::other);
        done.flatten().map_err(|error| ReadError::Unavailable(error.to_string()))
    }

    async fn read_own(&self, form: Form, range: FileRange) -> Result<FilePart, Miss> {
        let read = self.on_disk(move |holdings| Ok(holdings.read(form, &range))).await;
        read.map_err(|error| Miss::Unavailable(error.to_string()))?
    }

    /// Makes a verified copy of a part on this node. Each block may come from another place, so
    /// two copies with different bad blocks are enough.
    async fn repair(&self, stored: Stored) -> Result<(), ReadError> {
        let (id, manifest) = (stored.id, self.manifest(&stored).await?);
        let mut writer = None;
        for file in manifest.files() {
            for offset in (0..file.size.max(1)).step_by(RANGE_BYTES_MAX as usize) {
                let bytes = self.read(&stored, file, offset, RANGE_BYTES_MAX).await?;
                writer = Some(self.write(stored, writer, file.path.clone(), bytes).await?);
            }
        }
        let path = Some(Manifest::path(id.part).to_owned());
        let writer = self.write(stored, writer, path, manifest.encode().into()).await?;
        self.on_disk(move |holdings| holdings.install(&stored, writer)).await?;
        self.repaired.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn write(
        &self,
        stored: Stored,
        begun: Option<PartWriter>,
        path: Option<String>,
        bytes: Bytes,
    ) -> Result<PartWriter, ReadError> {
        self.on_disk(move |holdings| {
            let mut writer = begun.map_or_else(|| holdings.packs().begin_part(stored.id), Ok)?;
            holdings.packs().write_part(&mut writer, path, &bytes).map(|()| writer)
        })
        .await
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
