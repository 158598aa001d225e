//! Object storage: the cluster's [`Bucket`], and the [`search`] behind `s3://` file patterns.
//!
//! Quorate starts no multipart uploads. An abandoned one is billed but is missing from listings,
//! and another node cannot resume it. Large content is stored as numbered segments instead.

mod address;
mod credentials;
mod directory;
mod listing;
pub mod search;
mod transport;
mod web_identity;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt as _};
use tokio::task::spawn_blocking;

use crate::http::failure::Failure;
use crate::http::{EVERYWHERE, Proxies, Route, TlsOptions};
pub use address::{Endpoint, StoreUrl};
pub use credentials::token_file_of;
use directory::Root;
pub use directory::{Claim, PROGRESS, Standing};
use listing::Lister;
use transport::{Cause, Transport, explain};

/// The size of every segment but the last. Stored data depends on this value.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// Returns the key of a segment.
pub fn segment_key(folder: &str, number: u64) -> String {
    format!("{folder}/{number:06}")
}

/// Returns the number and the range of each segment, in the order of writing. Segment 0 comes
/// last, so its presence shows that the upload has finished.
pub fn segments(size: u64) -> impl Iterator<Item = (u64, Range<u64>)> {
    let numbers = (1..size.div_ceil(SEGMENT_BYTES)).chain([0]);
    numbers.map(move |at| (at, at * SEGMENT_BYTES..size.min((at + 1) * SEGMENT_BYTES)))
}

/// The operator's settings for an `s3://` store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Settings {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials: Option<PathBuf>,
    pub ca: Option<PathBuf>,
}

/// The objects under a [`StoreUrl`]. Keys are relative to that URL.
#[derive(Clone, Debug)]
pub struct Bucket {
    url: StoreUrl,
    backend: Backend,
}

#[derive(Clone, Debug)]
enum Backend {
    S3(Arc<dyn ObjectStore>, Arc<Checksummed>, Arc<Prefixed>),
    Directory(PathBuf, Option<Arc<Claim>>),
}

/// The same objects, written with a checksum header. A bucket with Object Lock needs it, and some
/// services do not know it, so it is sent only after a refusal.
#[derive(Debug)]
struct Checksummed {
    objects: Arc<dyn ObjectStore>,
    is_needed: AtomicBool,
}

/// Lists the objects below the prefix of an `s3://` URL.
#[derive(Debug)]
struct Prefixed {
    lister: Lister,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl Prefixed {
    /// Streams the pages of a folder's listing.
    fn pages(
        &self,
        folder: &str,
        is_shallow: bool,
    ) -> BoxStream<'static, Result<listing::Page, Failure>> {
        let listing =
            self.lister.list(&format!("{}{}", self.prefix, with_slash(&folder.into())), is_shallow);
        let next = async |mut listing: listing::Listing| {
            Ok(listing.next().await?.map(|page| (page, listing)))
        };
        stream::try_unfold(listing, next).boxed()
    }
}

fn with_slash(path: &Path) -> String {
    if path.as_ref().is_empty() { String::new() } else { format!("{path}/") }
}

/// Access to the objects for one operation.
struct Access {
    objects: Arc<dyn ObjectStore>,
    /// The open directory, and its configured path.
    root: Option<(Root, PathBuf)>,
    marker: Option<String>,
}

impl Access {
    /// Names files by their configured paths.
    fn explain(&self, error: impl std::error::Error + 'static) -> Failure {
        let Some((root, path)) = &self.root else { return explain(error) };
        let (open, path) = (root.path(), path.to_string_lossy());
        Failure::permanent(error.to_string().replace(&*open.to_string_lossy(), &path))
    }

    fn existing<T>(&self, result: Result<T, Error>) -> Result<Option<T>, Failure> {
        match result {
            Err(Error::NotFound { .. }) => Ok(None),
            result => result.map(Some).map_err(|error| self.explain(error)),
        }
    }
}

impl Checksummed {
    async fn put(
        &self,
        plain: &dyn ObjectStore,
        key: &Path,
        content: Bytes,
    ) -> Result<(), Failure> {
        let put = async |objects: &dyn ObjectStore| {
            objects.put(key, content.clone().into()).await.map(drop).map_err(explain)
        };
        if self.is_needed.load(Ordering::Relaxed) {
            return put(&*self.objects).await;
        }
        let refusal = match put(plain).await {
            Err(failure) if !failure.is_transient() => failure,
            result => return result,
        };
        put(&*self.objects).await.map_err(|_| refusal)?;
        self.is_needed.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl Bucket {
    /// Checks the settings, and sends no request. A directory must exist.
    pub fn open(url: StoreUrl, settings: &S3Settings) -> Result<Self, String> {
        let backend = match &url {
            StoreUrl::Directory(path) => {
                path.read_dir().map_err(|error| format!("cannot read {url}: {error}"))?;
                Backend::Directory(path.clone(), None)
            }
            StoreUrl::S3 { bucket, prefix } => {
                let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
                let build = |builder: AmazonS3Builder| {
                    let built = builder.build().map_err(|error| error.to_string())?;
                    Ok::<_, String>(Arc::new(PrefixStore::new(built, prefix.clone())))
                };
                let lister = lister(settings, bucket)?;
                let plain = builder(&lister, bucket);
                let objects = build(plain.clone().with_checksum_algorithm(Checksum::SHA256))?;
                Backend::S3(
                    build(plain)?,
                    Arc::new(Checksummed { objects, is_needed: false.into() }),
                    Arc::new(Prefixed { lister, prefix: with_slash(&prefix) }),
                )
            }
        };
        Ok(Self { url, backend })
    }

    /// Returns a node's directory store. Every operation fails while the store is not mounted.
    pub fn claimed(path: PathBuf, claim: Claim) -> Self {
        let url = StoreUrl::Directory(path.clone());
        Self { url, backend: Backend::Directory(path, Some(Arc::new(claim))) }
    }

    pub fn url(&self) -> &StoreUrl {
        &self.url
    }

    async fn access(&self, writes: bool) -> Result<Access, Failure> {
        let (path, claim) = match self.backend.clone() {
            Backend::S3(objects, ..) => return Ok(Access { objects, root: None, marker: None }),
            Backend::Directory(path, claim) => (path, claim),
        };
        let open = move || {
            let (root, marker) = Root::open(&path, claim.as_deref(), writes)?;
            let prefix = Path::from_absolute_path(root.path()).map_err(explain)?;
            let objects = PrefixStore::new(LocalFileSystem::new().with_fsync(true), prefix);
            Ok(Access { objects: Arc::new(objects), root: Some((root, path)), marker })
        };
        spawn_blocking(open).await.map_err(explain)?
    }

    /// Returns the node's marker in a directory store. It changes after an outage and with the disk,
    /// when objects may be missing.
    pub async fn marker(&self) -> Result<Option<String>, Failure> {
        Ok(self.access(false).await?.marker)
    }

    /// Writes an object atomically and durably.
    pub async fn put(&self, key: &str, content: Bytes) -> Result<(), Failure> {
        let key = Path::from(key);
        if let Backend::S3(plain, checksummed, _) = &self.backend {
            return checksummed.put(&**plain, &key, content).await;
        }
        let access = self.access(true).await?;
        let put = async move {
            let written = access.objects.put(&key, content.into()).await;
            written.map(drop).map_err(|error| access.explain(error))
        };
        // A write to a file cannot be cancelled, so its directory must stay open until it ends.
        tokio::spawn(put).await.map_err(explain)?
    }

    /// Uploads an object, reads it back and deletes it, to show that the store accepts the settings.
    pub async fn probe(&self) -> Result<(), Failure> {
        let folder = format!("probe-{}", jiff::Timestamp::now().as_nanosecond());
        let (key, content) = (segment_key(&folder, 0), Bytes::from_static(b"probe"));
        self.put(&key, content.clone()).await?;
        let read = self.get(&key).await;
        self.remove(&folder).await?;
        if read? != Some(content) {
            return Err(Failure::permanent(format!(
                "{} did not return an uploaded object",
                self.url
            )));
        }
        Ok(())
    }

    /// Reads an object that is no larger than a segment.
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>, Failure> {
        let access = self.access(false).await?;
        let found = access.existing(access.objects.get(&key.into()).await)?;
        let Some(found) = found else { return Ok(None) };
        if found.meta.size > SEGMENT_BYTES {
            return Err(Failure::permanent(format!("{}/{key} is damaged: too large", self.url)));
        }
        access.existing(found.bytes().await)
    }

    /// Returns the size of an object.
    pub async fn size(&self, key: &str) -> Result<Option<u64>, Failure> {
        let access = self.access(false).await?;
        Ok(access.existing(access.objects.head(&key.into()).await)?.map(|found| found.size))
    }

    /// Reads a range of segmented content. The result ends early at a missing or short segment.
    pub async fn read(&self, folder: &str, mut range: Range<u64>) -> Result<Bytes, Failure> {
        let (access, mut pieces) = (self.access(false).await?, Vec::new());
        while !range.is_empty() {
            let key = segment_key(folder, range.start / SEGMENT_BYTES);
            let start = range.start % SEGMENT_BYTES;
            let length = (range.end - range.start).min(SEGMENT_BYTES - start);
            let read = access.objects.get_range(&key.as_str().into(), start..start + length).await;
            let piece = match access.existing(read) {
                Ok(piece) => piece.unwrap_or_default(),
                Err(failure) if failure.is_transient() => return Err(failure),
                // Stores refuse a range that starts past the end.
                Err(failure) => match self.size(&key).await {
                    Ok(Some(size)) if size <= start => Bytes::new(),
                    _ => return Err(failure),
                },
            };
            range.start =
                if piece.len() as u64 == length { range.start + length } else { range.end };
            pieces.push(piece);
        }
        Ok(if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() })
    }

    /// Streams the key and the size of every object under a folder, in no particular order.
    pub fn list(&self, folder: &str) -> BoxStream<'static, Result<(String, u64), Failure>> {
        if let Backend::S3(_, _, prefixed) = &self.backend {
            let (pages, prefix) = (prefixed.pages(folder, false), prefixed.prefix.clone());
            let entries = pages.map_ok(move |page| {
                let files = page.contents.into_iter().filter(|it| !it.key.ends_with('/'));
                let files = files
                    .filter_map(|it| Some(Ok((it.key.strip_prefix(&prefix)?.to_owned(), it.size))));
                stream::iter(files.collect::<Vec<_>>())
            });
            return entries.try_flatten().boxed();
        }
        let entry = |found: ObjectMeta| (found.location.into(), found.size);
        let (bucket, folder) = (self.clone(), Path::from(folder));
        let listed = async move {
            let access = bucket.access(false).await?;
            let objects = access.objects.list(Some(&folder)).map_ok(entry);
            Ok::<_, Failure>(objects.map_err(move |error| access.explain(error)))
        };
        stream::once(listed).try_flatten().boxed()
    }

    /// Collects [`Self::list`].
    pub async fn sizes(&self, folder: &str) -> Result<BTreeMap<String, u64>, Failure> {
        self.list(folder).try_collect().await
    }

    /// Lists the names of the folders directly under a folder.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, Failure> {
        if let Backend::S3(_, _, prefixed) = &self.backend {
            let pages: Vec<_> = prefixed.pages(folder, true).try_collect().await?;
            let folders = pages.iter().flat_map(|page| &page.common_prefixes);
            let names = folders.filter_map(|it| it.prefix.trim_end_matches('/').rsplit('/').next());
            // The older call may repeat a folder at the start of the next page.
            return Ok(names.map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect());
        }
        let access = self.access(false).await?;
        let found = access.objects.list_with_delimiter(Some(&folder.into())).await;
        let found = found.map_err(|error| access.explain(error))?;
        Ok(found.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    /// Deletes everything under a folder.
    pub async fn remove(&self, folder: &str) -> Result<(), Failure> {
        let access = self.access(false).await?;
        if let Some(path) = access.root.as_ref().map(|(root, _)| root.path().join(folder)) {
            // A listing would miss the temporary files that a crash leaves.
            let remove = move || match std::fs::remove_dir_all(path) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(access.explain(error)),
                _ => Ok(()),
            };
            return spawn_blocking(remove).await.map_err(explain)?;
        }
        let keys = self.list(folder).map(|found| {
            let failed = |failure| Error::Generic { store: "S3", source: Box::new(Cause(failure)) };
            Ok(Path::parse(found.map_err(failed)?.0)?)
        });
        let mut deleted = access.objects.delete_stream(keys.boxed());
        while let Some(result) = deleted.next().await {
            access.existing(result)?;
        }
        Ok(())
    }
}

fn lister(settings: &S3Settings, bucket: &str) -> Result<Lister, String> {
    let endpoint = Endpoint::new(settings.endpoint.as_deref(), settings.region.as_deref(), bucket)?;
    let keys = settings.credentials.clone().ok_or(
        "an s3:// URL needs keys; pass --object-store-credentials with a file that sets \
         aws_access_key_id and aws_secret_access_key, or web_identity_token_file and role_arn \
         (AWS_* variables and instance roles are not used)",
    )?;
    credentials::read(&keys)?;
    let trust = TlsOptions::with_ca(settings.ca.as_ref().map(|ca| ca.display().to_string()));
    if settings.ca.is_some() {
        trust.config().map_err(|failure| failure.message().to_owned())?;
    }
    let route = Route { allowed: EVERYWHERE.into(), trust, proxies: Proxies::of_node() };
    let sts = web_identity::Sts::new(settings.endpoint.as_deref(), &endpoint, route.clone());
    let keys = Arc::new(credentials::KeyFile(keys, sts));
    Ok(Lister { transport: Transport::new(&endpoint, route), endpoint, keys })
}

fn builder(Lister { endpoint, transport, keys }: &Lister, bucket: &str) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_credentials(Arc::clone(keys))
        .with_http_connector(transport.clone())
        .with_bucket_name(bucket)
        // The endpoint includes the bucket's name, so the client must not add it.
        .with_virtual_hosted_style_request(true)
        .with_endpoint(endpoint.base())
        .with_region(&endpoint.region)
        // Not every compatible service has it.
        .with_disable_bulk_delete(true)
}
