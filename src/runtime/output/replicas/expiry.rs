//! Removes expired logs or artifacts from the copies on this node.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tempfile::NamedTempFile;

use super::ReplicaStore;
use super::pack::Pack;
use crate::output::retention::{Part, RunDirectories};

impl RunDirectories for ReplicaStore {
    fn folder(&self) -> &Path {
        &self.folder
    }

    fn remove_part(&self, run_directory: &Path, part: Part) -> io::Result<()> {
        // List first, because the loop adds files to the directory.
        for entry in fs::read_dir(run_directory)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name();
            if !name.to_str().is_some_and(|name| name.starts_with(|it: char| it.is_ascii_digit())) {
                continue;
            }
            let pack = match Pack::open(File::open(entry.path())?) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    fs::remove_file(entry.path())?;
                    continue;
                }
                opened => opened?,
            };
            if pack.has(part) {
                let mut rest = NamedTempFile::new_in(run_directory)?;
                pack.write_without(part, rest.as_file_mut())?;
                rest.as_file().sync_data()?;
                rest.persist(entry.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_model::{Attempt, DurationMs, TaskId};
    use quorate_wire::read::{Read, ReadFrom};

    use super::*;
    use crate::output::replicas::pack::Packer;

    #[tokio::test]
    async fn one_part_of_a_copy_stays_readable_when_the_other_expires() {
        for (part, expected) in [
            (Part::Logs, [None, Some("a"), Some("b")]),
            (Part::Artifacts, [Some("log"), None, None]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let copies = Arc::new(ReplicaStore::open(dir.path().join("copies")).unwrap());
            let names = [None, Some("a".to_owned()), Some("b".to_owned())];
            let files = names.clone().map(|name| {
                let text = name.as_deref().unwrap_or("log");
                let path = dir.path().join(text);
                fs::write(&path, text).unwrap();
                (name, path)
            });
            let piece = Packer::new(files.into(), |path| File::open(path)).next().unwrap();
            let (task, attempt) = (TaskId::default(), Attempt(1));
            copies.keep(&mut None, task, attempt, piece).await.unwrap();

            let run = copies.run(task.run);
            File::create(part.marker(&run)).unwrap();
            copies.remove_part(&run, part).unwrap();
            for (artifact, expected) in names.into_iter().zip(expected) {
                let (from, wait) = (ReadFrom::Offset(0), DurationMs(0));
                let read = Read {
                    task,
                    attempt,
                    artifact,
                    from,
                    bytes_max: 100,
                    wait,
                    fetched: Default::default(),
                };
                let found = copies.read(read).await.map(|chunk| chunk.bytes);
                assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{part:?}");
            }
        }
    }
}
