//! Reads a secret from the folder that Kubernetes or a cloud's driver keeps up to date.

use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_model::{Namespace, SourcePath};
use quorate_runtime::http::failure::Failure;
use quorate_runtime::protocol::secret::Secret;
use quorate_runtime::text_file;

/// Reads `FOLDER/NAMESPACE/KEY`. It follows links, because Kubernetes updates a volume through them.
pub(super) async fn read(
    folder: &Path,
    namespace: &Namespace,
    key: &SourcePath,
) -> Result<Secret, Failure> {
    let (folder, relative) = (folder.to_owned(), format!("{namespace}/{key}"));
    let read = tokio::task::spawn_blocking(move || {
        read_value(&folder.join(&relative)).map_err(|error| explain(&folder, &relative, &error))
    });
    read.await.map_err(|error| Failure::transient(error.to_string()))?
}

/// Reads a file that holds one value, without the line end that an editor or `echo` adds.
pub(super) fn read_value(path: &Path) -> io::Result<Secret> {
    // Opening a pipe would block.
    if !path.metadata()?.is_file() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "it is not a regular file"));
    }
    let bytes = text_file::bytes(std::fs::File::open(path)?, text_file::BYTES_MAX)?;
    let text = text_file::decode_verbatim(bytes)?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let line = text.strip_suffix('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    Ok(Secret::new(line.unwrap_or(text)))
}

/// Checks that the folder is mounted.
pub(super) async fn check(folder: &Path) -> Result<(), Failure> {
    let folder = folder.to_owned();
    let checked = tokio::task::spawn_blocking(move || check_mount(&folder)).await;
    checked.map_err(|error| Failure::transient(error.to_string()))?
}

fn check_mount(folder: &Path) -> Result<(), Failure> {
    if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Ok(());
    }
    Err(Failure::transient(format!("{} is empty or unreadable; is it mounted?", folder.display())))
}

fn explain(folder: &Path, relative: &str, error: &io::Error) -> Failure {
    if let Err(outage) = check_mount(folder) {
        return outage;
    }
    let message = format!("cannot read {}: {error}", folder.join(relative).display());
    let lasting = [
        ErrorKind::NotFound,
        ErrorKind::NotADirectory,
        ErrorKind::PermissionDenied,
        ErrorKind::InvalidData,
        ErrorKind::InvalidFilename,
        ErrorKind::InvalidInput,
        ErrorKind::FileTooLarge,
    ];
    if lasting.contains(&error.kind()) {
        Failure::permanent(message)
    } else {
        Failure::transient(message)
    }
}
