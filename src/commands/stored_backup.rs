//! Fetches a backup from an object store, for `snapshot inspect` and `snapshot restore`.

use std::path::{Path, PathBuf};

use quorate_runtime::bucket::S3Settings;
use tempfile::NamedTempFile;

/// The server's settings for an `s3://` URL.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct StoreArgs {
    /// File with the keys for an s3:// URL
    #[arg(long, value_name = "FILE", env = "QUORATE_OBJECT_STORE_CREDENTIALS")]
    object_store_credentials: Option<PathBuf>,
    /// URL of the S3 service [default: Amazon S3]
    #[arg(long, value_name = "URL", env = "QUORATE_OBJECT_STORE_ENDPOINT")]
    object_store_endpoint: Option<String>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "REGION", env = "QUORATE_OBJECT_STORE_REGION")]
    object_store_region: Option<String>,
    /// CA certificates of the S3 service [default: the system's]
    #[arg(long, value_name = "FILE", env = "QUORATE_OBJECT_STORE_CA")]
    object_store_ca: Option<PathBuf>,
}

/// A backup on this machine. Dropping it deletes a download.
pub(super) struct LocalBackup {
    /// The path or the URL to show.
    pub(super) name: PathBuf,
    download: Option<NamedTempFile>,
}

impl LocalBackup {
    pub(super) fn path(&self) -> &Path {
        self.download.as_ref().map_or(&self.name, NamedTempFile::path)
    }
}

impl StoreArgs {
    /// Downloads `source` if it is a URL. The flags override `configured`.
    pub(super) async fn fetch(
        self,
        source: PathBuf,
        configured: S3Settings,
    ) -> anyhow::Result<LocalBackup> {
        let Some(url) = source.to_str().filter(|text| text.contains("://") && !source.exists())
        else {
            return Ok(LocalBackup { name: source, download: None });
        };
        let settings = S3Settings {
            credentials: self.object_store_credentials.or(configured.credentials),
            endpoint: self.object_store_endpoint.or(configured.endpoint),
            region: self.object_store_region.or(configured.region),
            ca: self.object_store_ca.or(configured.ca),
        };
        download(url, &settings).await
    }
}

#[cfg(node)]
async fn download(url: &str, settings: &S3Settings) -> anyhow::Result<LocalBackup> {
    use std::io::ErrorKind;

    use anyhow::Context as _;
    use quorate_cli::session::exit::{Exit, Failure};
    use quorate_runtime::bucket::Bucket;
    use quorate_server::backups;

    let bucket = url.parse().and_then(|url| Bucket::open(url, settings));
    let bucket = bucket.map_err(|reason| Failure::new(Exit::Usage, reason))?;
    let mut file = NamedTempFile::new().context("could not create a file in TMPDIR")?;
    let url = Box::pin(backups::download(&bucket, &mut file)).await.map_err(|error| {
        let exit = if error.kind() == ErrorKind::NotFound { Exit::NotFound } else { Exit::Error };
        Failure::new(exit, format!("could not download a backup from {}: {error}", bucket.url()))
    })?;
    Ok(LocalBackup { name: url.into(), download: Some(file) })
}

#[cfg(not(node))]
async fn download(_: &str, _: &S3Settings) -> anyhow::Result<LocalBackup> {
    Err(super::absent::refusal("reading a backup from a URL", super::absent::ON_NODE))
}
