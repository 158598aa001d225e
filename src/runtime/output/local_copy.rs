//! Reads and verifies one copy of an attempt's files on this machine, packed or not. Blocks.

use std::io::{self, ErrorKind};

use quorate_model::Checksum;

use super::directory::{self, AttemptDir, open_to_read};
use super::manifest::{BLOCK_BYTES, ListedFile, MANIFEST_BYTES_MAX, Manifest};
use super::range::{self, Source};
use super::replicas::pack::{Pack, damaged};
use super::retention::Part;
use crate::protocol::project::{FilePart, PART_BYTES_MAX};

/// See the [module](self).
#[derive(Debug)]
pub enum LocalCopy {
    Pack(Pack),
    Original(AttemptDir),
}

/// Whether an error shows that a copy is bad. Other errors, such as too many open files, pass.
pub(super) fn is_damage(error: &io::Error) -> bool {
    let codes = cfg_select! {
        target_os = "linux" => [libc::EIO, libc::EBADMSG, libc::EUCLEAN],
        _ => [libc::EIO, libc::EBADMSG],
    };
    matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
        || error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

impl LocalCopy {
    fn open(&self, path: Option<&str>) -> io::Result<Box<dyn Source + '_>> {
        let place = match self {
            Self::Pack(pack) => return Ok(Box::new(pack.find(path).ok_or(ErrorKind::NotFound)?)),
            Self::Original(place) => place,
        };
        let file = match (path, Manifest::named(path)) {
            (_, Some(part)) => place.manifest(part),
            (None, None) => place.log(),
            (Some(path), None) => {
                directory::find(&place.artifacts(), path).map_err(|_| ErrorKind::NotFound)?
            }
        };
        Ok(Box::new(open_to_read(&file)?))
    }

    /// Lists the paths and sizes of a part's files. An empty log counts as no file.
    pub(super) fn list(&self, part: Part) -> io::Result<Vec<(Option<String>, u64)>> {
        let mut files = match self {
            Self::Pack(pack) => pack.list(part),
            Self::Original(place) => place.list(part)?,
        };
        files.retain(|(path, size)| path.is_some() || *size > 0);
        Ok(files)
    }

    /// Reads a range of a file or of a manifest. The result may be shorter than the range.
    pub fn read(&self, path: Option<&str>, offset: u64, length: u32) -> io::Result<FilePart> {
        let length = PART_BYTES_MAX.min(length as usize);
        if let Some(part) = Manifest::named(path) {
            let manifest = match self.saved_manifest(part) {
                Ok(manifest) => manifest,
                Err(_) => self.scan(part, &mut |_| true)?,
            };
            if manifest.files().is_empty() {
                return Err(ErrorKind::NotFound.into());
            }
            return range::read_up_to(&manifest.encode(), offset, length);
        }
        let file = self.open(path)?;
        // A bad block must not hide the good blocks before it.
        range::read_up_to(&*file, offset, length)
            .or_else(|_| range::read_up_to(&*file, offset, length.min(BLOCK_BYTES)))
    }

    /// Reads the manifest that was stored with the files.
    pub fn saved_manifest(&self, part: Part) -> io::Result<Manifest> {
        let file = self.open(Some(Manifest::path(part)))?;
        Manifest::decode(&range::read_up_to(&*file, 0, MANIFEST_BYTES_MAX)?.bytes)
            .ok_or_else(damaged)
    }

    /// Computes the manifest from the files. `pace` stops the scan by returning `false`.
    pub fn scan(&self, part: Part, pace: &mut dyn FnMut(u64) -> bool) -> io::Result<Manifest> {
        let mut files = Vec::new();
        for (path, size) in self.list(part)? {
            let source = self.open(path.as_deref())?;
            let mut file = ListedFile { path, size: 0, blocks: Vec::new() };
            let mut buffer = Vec::new();
            while file.size < size {
                let rest = usize::try_from(size - file.size).unwrap_or(usize::MAX);
                buffer.resize(rest.min(4 * BLOCK_BYTES), 0);
                source.read_exact_at(&mut buffer, file.size)?;
                file.extend(&buffer);
                if !pace(buffer.len() as u64) {
                    return Err(ErrorKind::Interrupted.into());
                }
            }
            files.push(file);
        }
        Ok(Manifest::new(files))
    }

    /// Reads all files of a part and compares them with `expected`. Rewrites the manifest of an
    /// intact original if necessary.
    pub(super) fn verify(
        &self,
        part: Part,
        expected: Option<Checksum>,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> io::Result<()> {
        let manifest = self.scan(part, pace)?;
        let found = manifest.checksum().ok_or(ErrorKind::NotFound)?;
        if expected.is_some_and(|expected| expected != found) {
            return Err(damaged());
        }
        match (self.saved_manifest(part), self) {
            (Ok(saved), _) if saved == manifest => Ok(()),
            (_, Self::Original(place)) => place.save_manifest(part, &manifest),
            (Err(error), Self::Pack(_)) if !is_damage(&error) => Ok(()),
            (_, Self::Pack(_)) => Err(damaged()),
        }
    }
}
