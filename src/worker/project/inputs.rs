//! Copies the artifacts of upstream tasks into an attempt's working directory.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path};
use std::sync::Arc;

use quorate_model::{Checksum, Dispatch};
use quorate_runtime::output::manifest::ListedFile;
use quorate_runtime::output::replicas::ProjectRequest;
use quorate_runtime::protocol::project::InputFile;
use quorate_runtime::protocol::secret::Secret;
use tempfile::NamedTempFile;
use tokio_util::sync::CancellationToken;

use super::source::{FetchError, Source};
use super::{BUFFER_BYTES, Cancellable, blocking, check};
use crate::artifacts;
use crate::disk_fault::Fault;
use crate::isolation::{CheckedPath, Protected};
use crate::workspace::AttemptDir;
use crate::workspace::directory::open_to_read;

/// More than any encoding of a secret has. Another worker has chosen the length.
const SECRET_BYTES_MAX: u64 = 256 * 1024;

/// Fetches every input of an attempt. `attempts` holds this worker's own artifacts. `protected` is
/// set if `directory` lies outside the attempt's workspace. Returns the secrets that the inputs hold.
pub(super) async fn fetch(
    dispatch: Dispatch,
    directory: &Path,
    protected: Option<&Arc<Protected>>,
    attempts: &Path,
    source: &mut Source,
) -> Result<Vec<Secret>, Fault> {
    let inputs: Vec<InputFile> = match source.ask(ProjectRequest::Inputs(dispatch)).await {
        Ok(inputs) => inputs,
        Err(FetchError::NotFound(reason)) => return Err(reason.into()),
        Err(error) => return Err(error.fault("cannot list the task's inputs")),
    };
    let mut secrets = BTreeSet::new();
    for input in inputs {
        let found =
            fetch_one(&input, directory, protected, attempts, source).await.map_err(|error| {
                match error {
                    FetchError::NotFound(reason) | FetchError::Unavailable(reason) => {
                        input.lost(&reason).into()
                    }
                    FetchError::Local(_) => error.fault(&format!(
                        "cannot write input {:?} from task {} on this worker",
                        input.destination, input.producer
                    )),
                }
            })?;
        secrets.extend(found);
    }
    Ok(secrets.into_iter().map(Secret::new).collect())
}

/// Writes to a temporary file first. An absolute `workdir` outlives the attempt, and must not be
/// left with half a file.
async fn fetch_one(
    input: &InputFile,
    directory: &Path,
    protected: Option<&Arc<Protected>>,
    attempts: &Path,
    source: &mut Source,
) -> Result<Vec<String>, FetchError> {
    let is_plain = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if !Path::new(&input.destination).components().all(is_plain) {
        return Err(io::Error::other("the path leaves the working directory").into());
    }
    let (artifact, target) = (&input.artifact, directory.join(&input.destination));
    let target = match protected.cloned() {
        Some(protected) => blocking(move || protected.check_target(&target)).await?,
        None => CheckedPath::trusted(target),
    };
    // Each job below holds a reference, because the path is valid only while the value exists.
    let target = Arc::new(target);
    let own = AttemptDir::of(attempts, artifact.task, artifact.attempt).artifacts();
    let (beside, path, cancel) =
        (Arc::clone(&target), artifact.path.clone(), source.cancel.clone());
    let expected = *input.checksum;
    let begun = blocking(move || {
        let mut file = temporary_beside(&beside.path)?;
        let copied = copy_own(&own, &path, &mut file, &cancel);
        if copied.is_some() && (expected.is_none() || copied == expected) {
            return Ok((file, true));
        }
        drop(file);
        Ok((temporary_beside(&beside.path)?, false))
    });
    let (mut file, is_complete) = begun.await?;
    if !is_complete {
        // The node verifies each part.
        let request = |offset| ProjectRequest::Artifact { artifact: artifact.clone(), offset };
        file = source.download(file, &request).await?;
    }
    let (cancel, places) = (source.cancel.clone(), input.secrets.0.clone());
    let finish = move || {
        check(&cancel)?;
        let file = file.persist(&target.path)?;
        places.into_iter().map(|place| text_at(&file, place)).collect()
    };
    Ok(blocking(finish).await?)
}

fn text_at(mut file: &File, Range { start, end }: Range<u64>) -> io::Result<String> {
    file.seek(SeekFrom::Start(start))?;
    io::read_to_string(file.take(end.saturating_sub(start).min(SECRET_BYTES_MAX)))
}

fn temporary_beside(target: &Path) -> io::Result<NamedTempFile> {
    let folder = target.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::create_dir_all(folder)?;
    let permissions = Permissions::from_mode(0o644);
    tempfile::Builder::new().prefix(".quorate-input-").permissions(permissions).tempfile_in(folder)
}

/// Copies an artifact that this worker produced, and returns the checksum of the copy. A hard link
/// would let the consumer change the original.
fn copy_own(
    own: &Path,
    path: &str,
    file: &mut NamedTempFile,
    cancel: &CancellationToken,
) -> Option<Checksum> {
    let original = open_to_read(&artifacts::find(own, path).ok()?).ok()?;
    let reader = BufReader::with_capacity(BUFFER_BYTES, Cancellable(original, cancel));
    Some(ListedFile::scan(None, reader, |block| file.write_all(block)).ok()?.checksum())
}
