//! Reads the files of stored bundles.
//!
//! Listing a bundle reads the whole archive, so recent listings are cached. Everything read from
//! disk is checked against its hash, so that a damaged file is never served or compiled.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::plan::withdrawal::{EDITS_MAX, difference};
use quorate_model::{Bundle, BundleId};
use quorate_model::{Edit, Edited};
use quorate_spec::project::{ProjectFiles, READ_BYTES_MAX};
use quorate_wire::bundle::{self, BundleFile, FILES_MAX};
use quorate_wire::error::Code;
use tokio::sync::Semaphore;
use xxhash_rust::xxh3::xxh3_64;

use super::error::ApiError;
use crate::backend::{Backend, read_state};

/// Maximum number of cached listings, and of files in all of them.
const CACHED_BUNDLES_MAX: usize = 64;
const CACHED_FILES_MAX: usize = 2 * FILES_MAX;

/// Maximum number of archives that are listed at once. Each keeps a core busy.
const LISTINGS_MAX: usize = 2;

/// In an edit, a larger file counts as one line.
const LINES_BYTES_MAX: u64 = 256 << 10;

/// The files of a bundle.
type Listing = Arc<[BundleFile]>;

/// Opens bundles, and caches their listings.
#[derive(Debug)]
pub(crate) struct BundleReader {
    /// Most recently used first.
    listings: Mutex<VecDeque<(BundleId, Listing)>>,
    permits: Arc<Semaphore>,
}

/// An archive with its listing.
#[derive(Debug)]
pub(crate) struct OpenBundle {
    pub(crate) id: BundleId,
    pub(crate) archive: File,
    /// Sorted by path.
    pub(crate) files: Listing,
}

impl BundleReader {
    pub(crate) fn new() -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(LISTINGS_MAX));
        Arc::new(Self { listings: Mutex::default(), permits })
    }

    /// Opens a bundle that the state lists.
    pub(crate) async fn open(
        self: &Arc<Self>,
        backend: &dyn Backend,
        id: BundleId,
    ) -> Result<OpenBundle, ApiError> {
        find(backend, id)?;
        let mut archive = backend.open_bundle(id).await?;
        if let Some(files) = self.cached(id) {
            return Ok(OpenBundle { id, archive, files });
        }
        let (permit, reader) = (Arc::clone(&self.permits).acquire_owned().await, Arc::clone(self));
        // The listing is cached even if the client disconnects, so that its retry is quick.
        read_blocking(id, move || {
            let _permit = permit;
            let files = match reader.cached(id) {
                Some(files) => files,
                None => {
                    let size = archive.metadata()?.len();
                    seek_verified(&mut archive, 0, size, id.0)?;
                    reader.insert(id, bundle::index(&archive)?.into())
                }
            };
            Ok(OpenBundle { id, archive, files })
        })
        .await
    }

    fn listings(&self) -> MutexGuard<'_, VecDeque<(BundleId, Listing)>> {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cached(&self, id: BundleId) -> Option<Listing> {
        let mut listings = self.listings();
        let at = listings.iter().position(|(known, _)| *known == id)?;
        let (_, files) = listings.remove(at)?;
        listings.push_front((id, Arc::clone(&files)));
        Some(files)
    }

    fn insert(&self, id: BundleId, files: Listing) -> Listing {
        let mut listings = self.listings();
        listings.push_front((id, Arc::clone(&files)));
        listings.truncate(CACHED_BUNDLES_MAX);
        let mut total = 0;
        listings.retain(|(_, files)| {
            total += files.len();
            total <= CACHED_FILES_MAX
        });
        files
    }
}

impl OpenBundle {
    /// Returns the edits to the files that `old` has too. Blocks.
    pub(crate) fn edits(&self, old: &Self) -> io::Result<Vec<Edit>> {
        let lines = |bundle: &Self, file: &BundleFile| -> io::Result<Vec<u8>> {
            if file.size > LINES_BYTES_MAX {
                return Ok(format!("{:?}", file.sha256).into_bytes());
            }
            let mut content = vec![0; usize::try_from(file.size).map_err(io::Error::other)?];
            bundle.archive.read_exact_at(&mut content, file.offset)?;
            Ok(content)
        };
        let pairs = self.files.iter().filter_map(|new| Some((old.file(&new.path)?, new)));
        let changed = pairs.filter(|(before, new)| before.sha256 != new.sha256).take(EDITS_MAX);
        let edit = |(before, new): (&BundleFile, &BundleFile)| {
            let part = Edited::File(xxh3_64(new.path.as_bytes()));
            Ok((part, difference(&lines(old, before)?, &lines(self, new)?)))
        };
        changed.map(edit).filter(|it| !matches!(it, Ok((_, 0)))).collect()
    }

    pub(crate) fn file(&self, path: &str) -> Option<&BundleFile> {
        let at = self.files.binary_search_by(|file| file.path.as_str().cmp(path)).ok()?;
        self.files.get(at)
    }

    /// Whether `path` is a file, or a folder that has files.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let folder = format!("{path}/");
        let next = self.files.get(self.files.partition_point(|file| file.path < folder));
        self.file(path).is_some() || next.is_some_and(|file| file.path.starts_with(&folder))
    }
}

impl ProjectFiles for OpenBundle {
    fn read(&self, path: &str) -> io::Result<String> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, "the bundle has no such file");
        let file = self.file(path).ok_or_else(missing)?;
        if file.size > READ_BYTES_MAX as u64 {
            let message = format!("the file is larger than the limit of {READ_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        let (mut archive, mut bytes) = (self.archive.try_clone()?, Vec::new());
        seek_verified(&mut archive, file.offset, file.size, file.sha256)?;
        archive.take(file.size).read_to_end(&mut bytes)?;
        let text = quorate_spec::text::decode(&bytes).map(String::from);
        text.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// Looks a bundle up in this node's state.
pub(crate) fn find(backend: &dyn Backend, id: BundleId) -> Result<Bundle, ApiError> {
    read_state(backend, |state| state.bundles().get(&id).copied()).ok_or_else(|| no_such_bundle(id))
}

/// Returns the error for a bundle that does not exist.
pub(crate) fn no_such_bundle(id: BundleId) -> ApiError {
    let detail = format!("bundle {id} not found; upload it with PUT /v1/bundles/{id}");
    ApiError::new(Code::NoSuchBundle, detail)
}

/// Checks the SHA-256 of a range of the archive, and seeks to the start of that range.
pub(crate) fn seek_verified(
    archive: &mut File,
    offset: u64,
    size: u64,
    sha256: [u8; 32],
) -> io::Result<()> {
    archive.seek(SeekFrom::Start(offset))?;
    if bundle::hash((&*archive).take(size))?.0 != sha256 {
        return Err(io::Error::other("this node's copy is damaged; use another node"));
    }
    archive.seek(SeekFrom::Start(offset)).map(drop)
}

/// Reads from a bundle on a blocking thread.
pub(crate) async fn read_blocking<T: Send + 'static>(
    id: BundleId,
    read: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, ApiError> {
    let result = tokio::task::spawn_blocking(read).await;
    result.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
        // Retryable, because other nodes have their own copies.
        ApiError::new(Code::BundleUnavailable, format!("cannot read bundle {id}: {error}"))
    })
}
