//! Bundles: the project files of workflows.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use quorate_model::BundleId;
use quorate_wire::bundle::MEDIA_TYPE;
use quorate_wire::error::Code;
use quorate_wire::view::{BundleFileView, BundleView};
use reqwest::Method;

use crate::Client;
use crate::error::{Error, UploadError};
use crate::request::{Request, segment};
use crate::upload::Upload;

/// Extra time for a request that reads a bundle. The node may have to fetch and verify it first.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// Uploads the archive at `archive`, unless the cluster already has the bundle. Returns whether
    /// it was uploaded.
    ///
    /// `progress` receives the number of bytes sent. It starts again at 0 if a node fails and the
    /// upload moves to another. The client's deadline does not limit an upload that makes progress.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or see [`Error`].
    pub async fn upload_bundle(
        &self,
        id: BundleId,
        archive: &Path,
        progress: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<bool, UploadError> {
        match self.view::<BundleView>(Request::get(path(id)).long_poll(OPEN_TIMEOUT)).await {
            Ok(_) => return Ok(false),
            Err(error) if error.code() == Some(Code::NoSuchBundle.text()) => {}
            Err(error) => return Err(error.into()),
        }
        let unreadable = |source| UploadError::Read { path: archive.to_owned(), source };
        let size = tokio::fs::metadata(archive).await.map_err(unreadable)?.len();
        let upload = Arc::new(Upload::new(archive.to_owned(), size, Box::new(progress)));
        let request = Request::write(Method::PUT, path(id)).upload(MEDIA_TYPE, Arc::clone(&upload));
        match self.view::<BundleView>(request).await {
            Ok(_) => Ok(true),
            Err(error) => Err(upload.take_read_error().map_or_else(|| error.into(), unreadable)),
        }
    }

    /// Lists all bundles, sorted by id.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn bundles(&self) -> Result<Vec<BundleView>, Error> {
        self.all(self.read("/v1/bundles")).await
    }

    /// Gets a bundle.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `no-such-bundle` if the cluster does not have it.
    pub async fn bundle(&self, id: BundleId) -> Result<BundleView, Error> {
        self.view(self.read(path(id)).long_poll(OPEN_TIMEOUT)).await
    }

    /// Lists all files of a bundle, sorted by path.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn bundle_files(&self, id: BundleId) -> Result<Vec<BundleFileView>, Error> {
        self.all(self.read(format!("{}/files", path(id))).long_poll(OPEN_TIMEOUT)).await
    }

    /// Streams the archive of a bundle. The stream ends with an error if the connection is lost.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn bundle_archive(
        &self,
        id: BundleId,
    ) -> Result<impl Stream<Item = Result<Bytes, Error>> + Send + use<>, Error> {
        let request = self.read(format!("{}/archive", path(id)));
        self.endpoints.chunks(request.long_poll(OPEN_TIMEOUT), self.deadline).await
    }

    /// Streams one file of a bundle. The stream ends with an error if the connection is lost.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn bundle_file(
        &self,
        id: BundleId,
        file: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, Error>> + Send + use<>, Error> {
        // As one segment, a `..` in the name cannot lead to another route.
        let request = self.read(format!("{}/files/{}", path(id), segment(file)));
        self.endpoints.chunks(request.long_poll(OPEN_TIMEOUT), self.deadline).await
    }
}

fn path(id: BundleId) -> String {
    format!("/v1/bundles/{id}")
}

/// Names the bundle of the workflow file in a request.
pub(crate) fn with_bundle(request: Request, bundle: Option<BundleId>) -> Request {
    match bundle {
        Some(id) => request.query("bundle", &id).long_poll(OPEN_TIMEOUT),
        None => request,
    }
}
