//! Builds a bundle from a stored bundle and the changed files, and stores it like an upload.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read as _, Seek as _, SeekFrom, Write};

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use quorate_model::BundleId;
use quorate_wire::bundle::{BundleFile, Writer, check_path};
use quorate_wire::request::BundlePatch;
use tokio::sync::mpsc;

use crate::planning::document::open_bundle;
use crate::resource::upload;
use crate::server::body::invalid;
use crate::server::bundle::{OpenBundle, no_such_bundle};
use crate::server::error::ApiError;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

/// Size of the pieces in which the new archive is stored.
const PIECE_BYTES: usize = 256 * 1024;

/// A file of the new bundle.
enum Content {
    Kept(BundleFile),
    Sent { executable: bool, bytes: Vec<u8> },
}

pub(super) async fn put(Path(id): Path<BundleId>, write: WriteRequest) -> ApiResult {
    let patch: BundlePatch = write.read()?;
    let base = open_bundle(&write, Some(patch.base)).await?;
    let base = base.ok_or_else(|| no_such_bundle(patch.base))?;
    let files = merge(&base, patch)?;
    let (sender, mut pieces) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = pack(&base, &files, Pipe(sender.clone())) {
            // The upload may have failed first.
            drop(sender.blocking_send(Err(error)));
        }
    });
    let context = write.context.clone();
    // The upload takes over the idempotency key, and would wait for this request to release it.
    drop(write);
    let archive = Body::from_stream(stream::poll_fn(move |task| pieces.poll_recv(task)));
    upload::put(id, context, archive).await
}

fn merge(base: &OpenBundle, patch: BundlePatch) -> Result<BTreeMap<String, Content>, ApiError> {
    let kept = base.files.iter().map(|file| (file.path.clone(), Content::Kept(file.clone())));
    let mut files: BTreeMap<_, _> = kept.collect();
    for path in &patch.removed {
        files.remove(path);
    }
    for file in patch.files {
        check_path(&file.path).map_err(|error| invalid("files", error))?;
        let undecodable =
            || invalid("files", format!("encode the content of {} in Base64", file.path));
        let bytes = file.decode().ok_or_else(undecodable)?;
        files.insert(file.path, Content::Sent { executable: file.executable, bytes });
    }
    Ok(files)
}

/// The kept files need no verification here, because the upload checks the hash of the archive.
fn pack(base: &OpenBundle, files: &BTreeMap<String, Content>, out: Pipe) -> io::Result<()> {
    let mut writer = Writer::new(BufWriter::with_capacity(PIECE_BYTES, out));
    for (path, content) in files {
        match content {
            Content::Kept(file) => {
                (&base.archive).seek(SeekFrom::Start(file.offset))?;
                writer.add(path, file.executable, file.size, (&base.archive).take(file.size))?;
            }
            Content::Sent { executable, bytes } => {
                writer.add(path, *executable, bytes.len() as u64, bytes.as_slice())?;
            }
        }
    }
    writer.finish().map(drop)
}

struct Pipe(mpsc::Sender<io::Result<Bytes>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
