//! The bundle storage of the in-memory backend, and a helper that packs bundles.

use std::fs::{self, File};
use std::path::PathBuf;

use quorate_api::backend::{BundleError, ByteStream};
use quorate_api::bundle::{self, Summary, Writer};
use quorate_model::BundleId;
use tempfile::TempDir;

/// The size limit of the test backend, in bytes.
pub(crate) const SIZE_MAX: u64 = 1024 * 1024;

/// Packs files, which must be sorted by path. A file that ends in `.sh` is executable.
pub(crate) fn pack(files: &[(&str, &str)]) -> (BundleId, Vec<u8>) {
    let mut writer = Writer::new(Vec::new());
    for (path, text) in files {
        writer.add(path, path.ends_with(".sh"), text.len() as u64, text.as_bytes()).unwrap();
    }
    let (summary, archive) = writer.finish().unwrap();
    (summary.id, archive)
}

pub(crate) struct BundleStore(TempDir);

impl BundleStore {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    pub(crate) fn path(&self, id: BundleId) -> PathBuf {
        self.0.path().join(id.to_string())
    }

    pub(crate) async fn put(
        &self,
        id: BundleId,
        mut chunks: ByteStream,
    ) -> Result<Summary, BundleError> {
        let invalid = |error: std::io::Error| BundleError::Invalid(error.to_string());
        let mut archive = Vec::new();
        while let Some(chunk) = chunks.recv().await {
            archive.extend_from_slice(&chunk.map_err(invalid)?);
        }
        if bundle::hash(&archive[..]).unwrap() != id {
            return Err(BundleError::Invalid("the archive does not match its id".to_owned()));
        }
        let files = bundle::index(&archive[..]).map_err(invalid)?.len() as u64;
        fs::write(self.path(id), &archive).unwrap();
        Ok(Summary { id, bytes: archive.len() as u64, files })
    }

    pub(crate) fn open(&self, id: BundleId) -> Result<File, BundleError> {
        File::open(self.path(id)).map_err(|error| BundleError::NotFound(error.to_string()))
    }
}
