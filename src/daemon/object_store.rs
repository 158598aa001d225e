//! Connects the object store settings to the [store's services](quorate_server::object_store).

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::bucket::{Bucket, Claim, S3Settings, Standing, StoreUrl};
use quorate_server::backend::{FileStores, NodeBackend};
use quorate_server::backups::Remote;
use quorate_server::object_store::attach;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Config, StartError, backups};

/// How long a new node waits for the store to accept or refuse an upload.
const PROBE_MAX: Duration = Duration::from_secs(10);

impl Config {
    pub(crate) fn s3_settings(&self) -> S3Settings {
        S3Settings {
            endpoint: self.object_store_endpoint.clone(),
            region: self.object_store_region.clone(),
            credentials: self.object_store_credentials.clone(),
            ca: self.object_store_ca.clone(),
        }
    }

    /// Returns the directory of a `file://` store.
    pub(super) fn object_store_dir(&self) -> Option<PathBuf> {
        match self.object_store.as_ref()?.parse().ok()? {
            StoreUrl::Directory(path) => Some(path),
            StoreUrl::S3 { .. } => None,
        }
    }
}

/// Checks the store's settings before the node opens. A refusal stops only a new node: neither an
/// outage nor an expired key may keep a cluster from restarting.
pub(super) async fn check(config: &Config, is_known: bool) -> Result<Option<StoreUrl>, String> {
    let url = config.object_store.as_deref().map(str::parse::<StoreUrl>).transpose()?;
    let settings = config.s3_settings();
    if !matches!(url, Some(StoreUrl::S3 { .. })) && settings != S3Settings::default() {
        return Err("the other --object-store-* settings need an s3:// URL".to_owned());
    }
    let Some(url) = url else { return Ok(None) };
    match &url {
        StoreUrl::Directory(path) if !is_known && config.join.is_empty() => create(path)?,
        StoreUrl::Directory(_) => return Ok(Some(url)),
        StoreUrl::S3 { .. } => {}
    }
    let bucket = Bucket::open(url.clone(), &settings)?;
    let is_s3 = matches!(url, StoreUrl::S3 { .. });
    let probe = async {
        bucket.folders("").await?;
        // A directory is checked when the node claims it.
        if is_s3 { Box::pin(bucket.probe()).await } else { Ok(()) }
    };
    if !is_known
        && let Ok(Err(failure)) = tokio::time::timeout(PROBE_MAX, probe).await
        && !failure.is_transient()
    {
        return Err(failure.message().to_owned());
    }
    Ok(Some(url))
}

fn create(path: &Path) -> Result<(), String> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| format!("cannot create {}: {error}", path.display()))
}

/// Opens the store, before the worker starts and hides its directory. `has_joined` says that this
/// start has added the node to an existing cluster.
pub(super) fn open(config: &Config, url: StoreUrl, has_joined: bool) -> Result<Bucket, StartError> {
    let standing = if has_joined {
        Standing::Joined
    } else if config.data.join(backups::STAGING).exists() {
        Standing::Upgraded
    } else {
        Standing::First
    };
    let claim = Claim::load(&config.data, &url, standing).map_err(|error| {
        let folder = config.data.display();
        StartError::ObjectStore(format!("cannot use object-store.json in {folder}: {error}"))
    })?;
    let StoreUrl::Directory(path) = url else {
        return Bucket::open(url, &config.s3_settings()).map_err(StartError::ObjectStore);
    };
    if claim.standing() == Standing::First {
        create(&path).map_err(StartError::ObjectStore)?;
    }
    Ok(Bucket::claimed(path, claim))
}

/// Starts the uploads and the backups, if there is a store.
pub(super) fn spawn(
    config: &Config,
    bucket: Option<Bucket>,
    (backend, files): (&Arc<NodeBackend>, &FileStores),
    tasks: &TaskTracker,
    stop: &CancellationToken,
) {
    let Some(bucket) = bucket else { return };
    tasks.spawn(stop.clone().run_until_cancelled_owned(attach(bucket.clone(), files)));
    let remote = Remote { bucket, node: files.retainer.node().clone() };
    tasks.spawn(backups::run(config, Some(remote), Arc::clone(backend), stop.clone()));
}
