//! The interface of a store outside the cluster that holds copies of logs and artifacts.

use std::fmt::Debug;

use async_trait::async_trait;

use super::copies::Stored;
use crate::protocol::project::FilePart;

/// One more place for copies. Readers verify its bytes like those of any other copy.
///
/// An error is a human-readable reason, and means that the store may still have the file.
#[async_trait]
pub trait ExternalStore: Debug + Send + Sync + 'static {
    /// Reads up to `length` bytes of a file, or returns `None` if the store does not have it.
    ///
    /// `path` is `None` for the log, an artifact's path, or the
    /// [name of the manifest](super::manifest::Manifest::path). `offset` is a block boundary.
    /// With a length of 0, only the size is wanted.
    async fn read(
        &self,
        stored: &Stored,
        path: Option<&str>,
        offset: u64,
        length: u32,
    ) -> Result<Option<FilePart>, String>;

    /// Returns whether the store has all files of a part. Nodes then need no further copies.
    async fn has(&self, stored: &Stored) -> Result<bool, String>;
}
