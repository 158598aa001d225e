//! Packs project files into a bundle and uploads it.

use std::fs::File;
use std::io::{BufWriter, Seek as _};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use anyhow::Context as _;
use quorate_api::bundle::{self, SIZE_MAX_DEFAULT, Summary, Writer};
use quorate_api::client::{Client, UploadError};
use quorate_api::view::BundleFileView;
use quorate_model::{BundleId, Name};

use super::exit::{Exit, Failure};
use super::project::{self, LocalWorkflow};
use super::selection::Selection;
use super::transfer;
use crate::render::output::{counted, size};
use crate::render::stdio::eprint_line;

/// A bundle in a temporary file. It has no name, so it vanishes even if the process is killed.
#[derive(Debug)]
pub(crate) struct Archive {
    file: File,
    summary: Summary,
}

impl Archive {
    /// Packs files.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or the temporary file cannot be written.
    pub(crate) fn pack(files: &Selection) -> anyhow::Result<Self> {
        let context = || format!("could not write to {}", std::env::temp_dir().display());
        let file = tempfile::tempfile().with_context(context)?;
        let bar = transfer::bar("packing", files.archive_size());
        let mut writer = Writer::new(BufWriter::new(bar.wrap_write(&file)));
        for (path, found) in &files.files {
            File::open(&found.source)
                .and_then(|content| writer.add(path, found.is_executable, found.size, content))
                .with_context(|| format!("could not pack {path}"))?;
        }
        let summary = writer.finish().with_context(context)?.0;
        Ok(Self { file, summary })
    }

    /// Returns the bundle's ID.
    pub(crate) fn id(&self) -> BundleId {
        self.summary.id
    }

    /// Lists the files as the API would.
    ///
    /// # Errors
    ///
    /// Fails if the temporary file cannot be read.
    pub(crate) fn files(&self) -> anyhow::Result<Vec<BundleFileView>> {
        (&self.file).rewind()?;
        Ok(bundle::index(&self.file)?.iter().map(BundleFileView::from).collect())
    }

    /// Uploads the bundle. Returns `false` if the cluster already had it.
    async fn upload(&self, client: &Client) -> anyhow::Result<bool> {
        let bar = transfer::bar("uploading", self.summary.bytes);
        let progress = move |sent: u64| bar.set_position(sent);
        let path = PathBuf::from(format!("/proc/self/fd/{}", self.file.as_raw_fd()));
        match client.upload_bundle(self.id(), &path, progress).await {
            Ok(is_new) => Ok(is_new),
            // Unwrapped, the error gets its own exit code and hint.
            Err(UploadError::Api(error)) => Err(error.into()),
            Err(error @ UploadError::Read { .. }) => Err(error.into()),
        }
    }
}

/// The action to take with packed files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upload {
    /// Only compute the bundle's ID.
    Skip,
    /// Upload without a message.
    Quietly,
    /// Upload, and report it on stderr.
    AndReport,
}

/// Packs a workflow's files, uploads them unless the cluster has them, and returns the bundle's ID.
///
/// # Errors
///
/// Fails if the files exceed the cluster's limit, or cannot be packed or uploaded.
pub async fn ship(
    client: &Client,
    workflow: &LocalWorkflow,
    upload: Upload,
) -> anyhow::Result<Option<BundleId>> {
    let (name, Some(files)) = (&workflow.parsed.name, &workflow.files) else { return Ok(None) };
    let size_max = client.cluster().await?.bundle_max_size.unwrap_or(SIZE_MAX_DEFAULT);
    check_size(name, files, size_max)?;
    let archive = Archive::pack(files)?;
    if upload != Upload::Skip && archive.upload(client).await? && upload == Upload::AndReport {
        let Summary { bytes, files, .. } = archive.summary;
        eprint_line(format_args!(
            "uploaded {} of {name} ({})",
            counted(files, "file"),
            size(bytes)
        ));
    }
    Ok(Some(archive.id()))
}

fn check_size(name: &Name, files: &Selection, size_max: u64) -> Result<(), Failure> {
    let Some(excess) = project::excess(files, size_max) else { return Ok(()) };
    Err(Failure::new(Exit::Error, format!("{name}: {excess}")).hint(project::SIZE_ADVICE))
}
