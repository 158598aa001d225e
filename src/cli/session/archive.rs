//! Packs project files into a bundle and uploads it.

use std::collections::BTreeMap;
use std::io::{BufWriter, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use anyhow::Context as _;
use quorate_client::{Client, UploadError};
use quorate_model::{BundleId, Name};
use quorate_wire::bundle::{self, SIZE_MAX_DEFAULT, Summary, Writer};
use quorate_wire::request::{BundlePatch, PatchFile};
use quorate_wire::view::BundleFileView;

use super::exit::{Exit, Failure};
use super::project::{self, LocalWorkflow};
use super::selection::Selection;
use super::temporary::TemporaryFile;
use super::transfer;
use crate::render::output::{counted, size};
use crate::render::stdio::eprint_line;

/// A smaller archive is uploaded whole, which takes fewer requests than a patch.
const PATCHED_BYTES_MIN: u64 = 256 * 1024;

/// The most file content in a patch. In Base64, it still fits in a request.
const PATCH_BYTES_MAX: u64 = 2 << 20;

/// A bundle in a temporary file.
#[derive(Debug)]
pub(crate) struct Archive {
    copy: TemporaryFile,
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
        let copy = TemporaryFile::new().with_context(context)?;
        let bar = transfer::bar("packing", files.archive_size());
        let mut writer = Writer::new(BufWriter::new(bar.wrap_write(&copy.file)));
        for (path, found) in &files.files {
            files
                .open(path)
                .and_then(|content| writer.add(path, found.is_executable, found.size, content))
                .with_context(|| format!("could not pack {path}"))?;
        }
        let summary = writer.finish().with_context(context)?.0;
        Ok(Self { copy, summary })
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
        (&self.copy.file).rewind()?;
        Ok(bundle::index(&self.copy.file)?.iter().map(BundleFileView::from).collect())
    }

    /// Uploads only the files that differ from `base`, and returns their number and size. Returns
    /// `None` if the cluster has the bundle, or if too much has changed.
    async fn patch(&self, client: &Client, base: BundleId) -> anyhow::Result<Option<(u64, u64)>> {
        if client.bundle(self.id()).await.is_ok() {
            return Ok(None);
        }
        let stored = client.bundle_files(base).await?.into_iter();
        let mut stored: BTreeMap<_, _> = stored.map(|file| (file.path.clone(), file)).collect();
        (&self.copy.file).rewind()?;
        let mut changed = bundle::index(&self.copy.file)?;
        changed.retain(|file| stored.remove(&file.path) != Some(file.into()));
        let (count, bytes) = (changed.len() as u64, changed.iter().map(|file| file.size).sum());
        if bytes > PATCH_BYTES_MAX.min(self.summary.bytes / 2) {
            return Ok(None);
        }
        let mut patch =
            BundlePatch { base, files: Vec::new(), removed: stored.into_keys().collect() };
        for file in changed {
            let mut content = vec![0; usize::try_from(file.size)?];
            self.copy.file.read_exact_at(&mut content, file.offset)?;
            patch.files.push(PatchFile::new(file.path, file.executable, &content));
        }
        client.patch_bundle(self.id(), &patch).await?;
        Ok(Some((count, bytes)))
    }

    /// Stores the bundle in the cluster. Returns the number and size of the files that it sent, or
    /// `None` if the cluster already had the bundle.
    async fn send(
        &self,
        client: &Client,
        base: Option<BundleId>,
    ) -> anyhow::Result<Option<(u64, u64)>> {
        let Summary { id, bytes, files } = self.summary;
        // A patch fails if the server is older or has lost the base. The upload reports any other
        // problem again.
        if let Some(base) = base.filter(|&base| base != id && bytes >= PATCHED_BYTES_MIN)
            && let Ok(Some(sent)) = self.patch(client, base).await
        {
            return Ok(Some(sent));
        }
        Ok(self.upload(client).await?.then_some((files, bytes)))
    }

    /// Uploads the bundle. Returns `false` if the cluster already had it.
    async fn upload(&self, client: &Client) -> anyhow::Result<bool> {
        let bar = transfer::bar("uploading", self.summary.bytes);
        let progress = move |sent: u64| bar.set_position(sent);
        match client.upload_bundle(self.id(), &self.copy.path(), progress).await {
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
    Ok(ship_all(client, &[(workflow, None)], upload).await?.pop().flatten())
}

/// Like [`ship`], for several workflows, each with the bundle of its stored version. Files that
/// workflows share are packed once.
pub(crate) async fn ship_all(
    client: &Client,
    workflows: &[(&LocalWorkflow, Option<BundleId>)],
    upload: Upload,
) -> anyhow::Result<Vec<Option<BundleId>>> {
    if workflows.iter().all(|(workflow, _)| workflow.files.is_none()) {
        return Ok(vec![None; workflows.len()]);
    }
    let size_max = client.cluster().await?.bundle_max_size.unwrap_or(SIZE_MAX_DEFAULT);
    let (mut shipped, mut previous) = (BTreeMap::new(), None);
    for (workflow, stored) in workflows {
        let files = workflow.files.as_ref().filter(|it| !shipped.contains_key(&identity(it)));
        let (name, Some(files)) = (&workflow.parsed.name, files) else { continue };
        check_size(name, files, size_max)?;
        let archive = Archive::pack(files)?;
        // A new workflow often shares most of its files with its neighbour.
        let base = stored.or(previous);
        if upload != Upload::Skip
            && let Some((count, bytes)) = archive.send(client, base).await?
            && upload == Upload::AndReport
        {
            let noun = if count == archive.summary.files { "file" } else { "changed file" };
            eprint_line(format_args!(
                "uploaded {} of {name} ({})",
                counted(count, noun),
                size(bytes)
            ));
        }
        shipped.insert(identity(files), archive.id());
        previous = Some(archive.id());
    }
    let files = workflows.iter().map(|(workflow, _)| workflow.files.as_ref());
    Ok(files.map(|files| files.map(|files| shipped[&identity(files)])).collect())
}

/// Returns a key that is equal for workflows that share a selection, while they exist.
pub(crate) fn identity(files: &Arc<Selection>) -> usize {
    Arc::as_ptr(files).addr()
}

fn check_size(name: &Name, files: &Selection, size_max: u64) -> Result<(), Failure> {
    let Some(excess) = project::excess(files, size_max) else { return Ok(()) };
    Err(Failure::new(Exit::Error, format!("{name}: {excess}")).hint(project::SIZE_ADVICE))
}
