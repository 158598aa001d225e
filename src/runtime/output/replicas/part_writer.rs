//! Replaces one part in an attempt's pack, and keeps the other part as it is. Blocks.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::sync::PoisonError;

use tempfile::NamedTempFile;

use super::pack::{Entry, Pack, append_index};
use super::{Durability, ReplicaStore, UNSYNCED_BYTES_MAX};
use crate::output::local_copy::is_damage;
use crate::output::manifest::{BLOCK_BYTES, PartId};
use crate::output::retention::Part;

/// A new pack that is being written. Dropping it deletes the partial file.
#[derive(Debug)]
pub struct PartWriter {
    id: PartId,
    file: NamedTempFile,
    index: Vec<Entry>,
    unsynced: usize,
}

impl ReplicaStore {
    /// Starts a new copy of a part.
    pub fn begin_part(&self, id: PartId) -> io::Result<PartWriter> {
        let run = self.run(id.task.run);
        fs::create_dir_all(&run)?;
        Ok(PartWriter { id, file: NamedTempFile::new_in(run)?, index: Vec::new(), unsynced: 0 })
    }

    /// Appends to a file of the part. All but the last `text` of a file must be whole blocks.
    pub fn write_part(
        &self,
        writer: &mut PartWriter,
        path: Option<String>,
        text: &[u8],
    ) -> io::Result<()> {
        self.check_disk_space(Durability::BestEffort).map_err(io::Error::other)?;
        let begun = writer.index.pop_if(|entry| entry.path == path);
        let (mut entry, mut packed) = (begun.unwrap_or_else(|| Entry::new(path)), Vec::new());
        text.chunks(BLOCK_BYTES).try_for_each(|block| entry.append(block, &mut packed))?;
        writer.index.push(entry);
        writer.file.write_all(&packed)?;
        writer.unsynced += packed.len();
        if writer.unsynced >= UNSYNCED_BYTES_MAX {
            writer.file.as_file().sync_data()?;
            writer.unsynced = 0;
        }
        Ok(())
    }

    /// Publishes the new pack. It is fsynced unless it only adds a log, which is the frequent case.
    pub(crate) fn install(&self, writer: PartWriter, is_replacement: bool) -> io::Result<()> {
        let PartWriter { id, mut file, mut index, .. } = writer;
        let _turn = self.installing.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.pack(id.task, id.attempt);
        let is_durable = is_replacement || id.part == Part::Artifacts || path.exists();
        match File::open(&path).and_then(Pack::open) {
            Ok(old) => index.extend(old.copy_without(id.part, file.as_file_mut())?),
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_damage(&error) => {}
            Err(error) => return Err(error),
        }
        let mut end = Vec::new();
        append_index(&index, &mut end)?;
        file.write_all(&end)?;
        Pack::open(file.reopen()?)?;
        if is_durable {
            file.as_file().sync_data()?;
        }
        file.persist(&path)?;
        let mut folders = path.ancestors().skip(1).take(2).filter(|_| is_durable);
        folders.try_for_each(|folder| File::open(folder)?.sync_all())
    }
}
