//! Manifests: the path, the size and the block checksums of each file in a part of an attempt.
//!
//! An attempt's result commits one [`Checksum`] for its log and one for its artifacts. That
//! checksum verifies the manifest, and the manifest verifies each block. A reader can therefore
//! check any range from any copy, without reading the rest of the file.

use std::io;

use quorate_model::{Attempt, Checksum, TaskId};
use serde::{Deserialize, Serialize};

use super::retention::Part;

/// The size of a block. It equals the LZ4 window, so larger blocks would compress little better.
pub const BLOCK_BYTES: usize = 64 * 1024;

/// The maximum size of an encoded manifest: enough for 800 GiB of artifacts.
pub const MANIFEST_BYTES_MAX: usize = 64 << 20;

/// The log of an attempt, or all its artifacts. A part is copied, verified and removed as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartId {
    pub task: TaskId,
    pub attempt: Attempt,
    pub part: Part,
}

/// A file in a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedFile {
    /// The artifact's path, or `None` for the log.
    pub path: Option<String>,
    pub size: u64,
    /// The CRC-32C of each block.
    pub blocks: Vec<u32>,
}

impl ListedFile {
    /// Reads `content` to its end, and passes each block to `each`.
    pub fn scan(
        path: Option<String>,
        mut content: impl io::Read,
        mut each: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut file = Self { path, size: 0, blocks: Vec::new() };
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        loop {
            block.clear();
            let mut limited = io::Read::take(&mut content, BLOCK_BYTES as u64);
            if io::Read::read_to_end(&mut limited, &mut block)? > 0 {
                each(&block)?;
                file.extend(&block);
            }
            if block.len() < BLOCK_BYTES {
                return Ok(file);
            }
        }
    }

    /// Adds content, which must start at a block boundary.
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        self.blocks.extend(bytes.chunks(BLOCK_BYTES).map(crc32c::crc32c));
    }

    /// Returns the checksum of the content. For a single block, it is that block's checksum.
    pub fn checksum(&self) -> Checksum {
        let append = |crc, block: &u32| crc32c::crc32c_append(crc, &block.to_le_bytes());
        let crc = match &self.blocks[..] {
            [only] => *only,
            blocks => blocks.iter().fold(0, append),
        };
        Checksum { bytes: self.size, crc }
    }

    /// Returns how many of `bytes` are right, from their start. `offset` is a block boundary.
    pub fn verified_length(&self, offset: u64, bytes: &[u8]) -> usize {
        let rest = usize::try_from(self.size.saturating_sub(offset)).unwrap_or(usize::MAX);
        let partial = if bytes.len() < rest { bytes.len() % BLOCK_BYTES } else { 0 };
        let first = usize::try_from(offset / BLOCK_BYTES as u64).unwrap_or(usize::MAX);
        let blocks = bytes[..rest.min(bytes.len() - partial)].chunks(BLOCK_BYTES);
        let pairs = blocks.zip(self.blocks.iter().skip(first));
        let good = pairs.take_while(|(block, crc)| crc32c::crc32c(block) == **crc);
        good.map(|(block, _)| block.len()).sum()
    }
}

/// The files of one part, ordered by path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    files: Vec<ListedFile>,
}

impl Manifest {
    /// Lists the files of one part. An empty log counts as no file.
    pub fn new(mut files: Vec<ListedFile>) -> Self {
        files.retain(|file| file.path.is_some() || file.size > 0);
        files.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        Self { files }
    }

    /// Returns the manifest if the checksum alone determines it, as for a log of one block.
    pub fn implied(part: Part, Checksum { bytes, crc }: Checksum) -> Option<Self> {
        (part == Part::Logs && bytes <= BLOCK_BYTES as u64)
            .then(|| Self::new(vec![ListedFile { path: None, size: bytes, blocks: vec![crc] }]))
    }

    /// Returns the name under which a copy serves the manifest. No artifact has an absolute path.
    pub fn path(part: Part) -> &'static str {
        match part {
            Part::Logs => "/log.sums",
            Part::Artifacts => "/artifacts.sums",
        }
    }

    /// Returns the part whose manifest has this name.
    pub fn named(path: Option<&str>) -> Option<Part> {
        Part::ALL.into_iter().find(|&part| path == Some(Self::path(part)))
    }

    pub fn files(&self) -> &[ListedFile] {
        &self.files
    }

    /// Finds an artifact, ignoring empty and `.` components of its path, or the log for `None`.
    pub fn find(&self, path: Option<&str>) -> Option<&ListedFile> {
        let path = path.map(|path| {
            path.split('/').filter(|name| !matches!(*name, "" | ".")).collect::<Vec<_>>().join("/")
        });
        self.files.binary_search_by(|file| file.path.cmp(&path)).ok().map(|at| &self.files[at])
    }

    /// Returns the checksum to commit, or `None` if there are no files.
    pub fn checksum(&self) -> Option<Checksum> {
        match &self.files[..] {
            [] => None,
            [log] if log.path.is_none() => Some(log.checksum()),
            files => Some(Checksum {
                bytes: files.iter().map(|file| file.size).sum(),
                crc: crc32c::crc32c(&self.body()),
            }),
        }
    }

    /// Committed checksums depend on this encoding, so it must never change.
    fn body(&self) -> Vec<u8> {
        let body = bincode::serde::encode_to_vec(&self.files, bincode::config::standard());
        body.expect("encoding a manifest into memory cannot fail")
    }

    /// Encodes the manifest, followed by a checksum of the encoding.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.body();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Returns `None` if `bytes` are damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let config = bincode::config::standard().with_limit::<MANIFEST_BYTES_MAX>();
        let (files, _): (Vec<ListedFile>, _) =
            bincode::serde::decode_from_slice(body, config).ok()?;
        let is_sound =
            |file: &ListedFile| file.blocks.len() as u64 == file.size.div_ceil(BLOCK_BYTES as u64);
        files.iter().all(is_sound).then(|| Self::new(files))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(path: Option<&str>, content: &[u8]) -> ListedFile {
        ListedFile::scan(path.map(str::to_owned), content, |_| Ok(())).unwrap()
    }

    /// The checksum is the standard check value of CRC-32C.
    #[test]
    fn checksums_and_their_encoding_are_stable() {
        let (log, checksum) = (listed(None, b"123456789"), Checksum { bytes: 9, crc: 0xe306_9283 });
        assert_eq!(log.checksum(), checksum);
        assert_eq!(Manifest::implied(Part::Logs, checksum), Some(Manifest::new(vec![log])));
        let manifest = Manifest::new(vec![listed(Some("b"), b"123456789"), listed(Some("a"), b"")]);
        assert_eq!(manifest.body(), b"\x02\x01\x01a\0\0\x01\x01b\x09\x01\xfc\x83\x92\x06\xe3");
        let encoded = manifest.encode();
        assert!((0..encoded.len()).all(|cut| Manifest::decode(&encoded[..cut]).is_none()));
        assert_eq!(Manifest::decode(&encoded), Some(manifest));
    }

    #[test]
    fn only_whole_intact_blocks_count_as_verified() {
        let mut bytes = vec![7; 2 * BLOCK_BYTES + 5];
        let (file, size) = (listed(None, &bytes), bytes.len());
        assert_eq!(file.verified_length(0, &bytes[..size - 1]), 2 * BLOCK_BYTES);
        bytes.push(1);
        assert_eq!(file.verified_length(0, &bytes), size);
        bytes[BLOCK_BYTES] ^= 1;
        assert_eq!(file.verified_length(0, &bytes), BLOCK_BYTES);
        assert_eq!(file.verified_length(2 * BLOCK_BYTES as u64, &bytes[2 * BLOCK_BYTES..]), 5);
    }
}
