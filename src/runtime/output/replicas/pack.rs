//! The pack format: one attempt's log and artifacts in one file, in independently compressed
//! blocks.
//!
//! ```text
//! pack   = block* index footer
//! block  = crc32c(text): u32 LE | LZ4 of up to 64 KiB of a file
//! index  = the files in order, each with its size and the lengths of its blocks: bincode
//! footer = length of the index: u32 LE | crc32c(index): u32 LE | "QUOPACK1"
//! ```
//! A range read loads only the index and the blocks that it covers, regardless of the file size.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use lz4_flex::block;
use serde::{Deserialize, Serialize};

use crate::output::manifest::{BLOCK_BYTES, Manifest};
use crate::output::range::Source;
use crate::output::retention::Part;

/// The target size of a piece: several blocks, but still a moderately sized frame.
const PIECE_BYTES: usize = 256 * 1024;

/// The last bytes of every pack.
const MAGIC: [u8; 8] = *b"QUOPACK1";

const FOOTER_BYTES: usize = 8 + MAGIC.len();

/// The maximum index size: enough for 1,000 artifacts with the longest paths and 2 GiB of blocks.
const INDEX_BYTES_MAX: usize = 8 << 20;

/// A file in a pack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The artifact's path, or `None` for the log.
    pub(super) path: Option<String>,
    size: u64,
    /// The length of each block, its checksum included.
    blocks: Vec<u32>,
}

/// A chunk of a pack in transit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    pub bytes: Bytes,
    pub is_last: bool,
}

/// Builds a pack piece by piece, holding only one piece in memory.
#[derive(Debug)]
pub struct Packer {
    /// The remaining files, in reverse order.
    files: Vec<(Option<String>, PathBuf)>,
    open: fn(&Path) -> io::Result<File>,
    file: Option<File>,
    index: Vec<Entry>,
}

impl Packer {
    /// Creates a packer. The log has the key `None`, and artifacts have their paths. The caller
    /// supplies `open`, because a task may have replaced a file and only the worker can check that.
    pub fn new(
        mut files: Vec<(Option<String>, PathBuf)>,
        open: fn(&Path) -> io::Result<File>,
    ) -> Self {
        files.reverse();
        Self { files, open, file: None, index: Vec::new() }
    }

    /// Returns the next piece. Must not be called after the last piece.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read.
    pub fn next(&mut self) -> io::Result<Piece> {
        let mut bytes = Vec::new();
        while bytes.len() < PIECE_BYTES {
            if !self.append_block(&mut bytes)? {
                append_index(&self.index, &mut bytes)?;
                return Ok(Piece { bytes: bytes.into(), is_last: true });
            }
        }
        Ok(Piece { bytes: bytes.into(), is_last: false })
    }

    /// Appends a block, if one is left.
    fn append_block(&mut self, bytes: &mut Vec<u8>) -> io::Result<bool> {
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let Some((path, at)) = self.files.pop() else { return Ok(false) };
                self.index.push(Entry::new(path));
                self.file.insert((self.open)(&at)?)
            }
        };
        let mut text = Vec::with_capacity(BLOCK_BYTES);
        file.take(BLOCK_BYTES as u64).read_to_end(&mut text)?;
        if text.len() < BLOCK_BYTES {
            self.file = None;
        }
        if text.is_empty() {
            return Ok(true);
        }
        let entry = self.index.last_mut().expect("it was pushed when the file was opened");
        entry.append(&text, bytes)?;
        Ok(true)
    }
}

pub(super) fn append_index(index: &[Entry], bytes: &mut Vec<u8>) -> io::Result<()> {
    let index = bincode::serde::encode_to_vec(index, bincode::config::standard());
    let index = index.map_err(io::Error::other)?;
    bytes.extend_from_slice(&index);
    bytes.extend_from_slice(&length(index.len())?.to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&index).to_le_bytes());
    bytes.extend_from_slice(&MAGIC);
    Ok(())
}

fn length(bytes: usize) -> io::Result<u32> {
    u32::try_from(bytes).map_err(io::Error::other)
}

pub(crate) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the copy is damaged")
}

/// A complete pack, open for reading.
#[derive(Debug)]
pub struct Pack {
    file: File,
    index: Vec<Entry>,
}

impl Pack {
    /// Opens a pack and reads its index.
    ///
    /// # Errors
    ///
    /// Fails if the file is not a pack or is truncated.
    pub(crate) fn open(file: File) -> io::Result<Self> {
        let bytes = file.metadata()?.len();
        let footer_at = bytes.checked_sub(FOOTER_BYTES as u64).ok_or_else(damaged)?;
        let mut footer = [0; FOOTER_BYTES];
        file.read_exact_at(&mut footer, footer_at)?;
        let [l0, l1, l2, l3, c0, c1, c2, c3, magic @ ..] = footer;
        let index_bytes = u32::from_le_bytes([l0, l1, l2, l3]);
        let index_at = footer_at.checked_sub(index_bytes.into()).ok_or_else(damaged)?;
        if magic != MAGIC || index_bytes as usize > INDEX_BYTES_MAX {
            return Err(damaged());
        }
        let mut index = vec![0; index_bytes as usize];
        file.read_exact_at(&mut index, index_at)?;
        if crc32c::crc32c(&index) != u32::from_le_bytes([c0, c1, c2, c3]) {
            return Err(damaged());
        }
        let config = bincode::config::standard().with_limit::<INDEX_BYTES_MAX>();
        let decoded = bincode::serde::decode_from_slice(&index, config);
        let (index, _): (Vec<Entry>, _) = decoded.map_err(|_| damaged())?;
        let blocks_end: u64 = index.iter().map(Entry::packed_bytes).sum();
        if blocks_end != index_at || !index.iter().all(Entry::is_sound) {
            return Err(damaged());
        }
        Ok(Self { file, index })
    }

    /// Returns whether the pack has a file of this kind.
    pub(super) fn has(&self, part: Part) -> bool {
        self.index.iter().any(|entry| entry.part() == part)
    }

    /// Writes a pack with the files of the other kind. It copies their blocks as they are.
    pub(super) fn write_without(&self, part: Part, out: &mut File) -> io::Result<()> {
        let mut end = Vec::new();
        append_index(&self.copy_without(part, out)?, &mut end)?;
        out.write_all(&end)
    }

    /// Copies the blocks of the files of the other kind, and returns their entries.
    pub(super) fn copy_without(&self, part: Part, out: &mut File) -> io::Result<Vec<Entry>> {
        let (mut source, mut begin, mut index) = (&self.file, 0, Vec::new());
        for entry in &self.index {
            if entry.part() != part {
                source.seek(SeekFrom::Start(begin))?;
                io::copy(&mut source.take(entry.packed_bytes()), out)?;
                index.push(entry.clone());
            }
            begin += entry.packed_bytes();
        }
        Ok(index)
    }

    /// Returns the paths and the sizes of a part's files, without its manifest.
    pub(crate) fn list(&self, part: Part) -> Vec<(Option<String>, u64)> {
        let entries = self.index.iter().filter(|entry| entry.part() == part);
        let files = entries.filter(|entry| Manifest::named(entry.path.as_deref()).is_none());
        files.map(|entry| (entry.path.clone(), entry.size)).collect()
    }

    /// Finds an artifact by its path, or the log for `None`.
    pub(crate) fn find(&self, path: Option<&str>) -> Option<Packed<'_>> {
        let paths = || self.index.iter().map(|entry| entry.path.as_deref());
        let exact = paths().position(|known| known == path);
        let at = exact.or_else(|| paths().position(|known| is_same(known, path)))?;
        let begin = self.index[..at].iter().map(Entry::packed_bytes).sum();
        Some(Packed { file: &self.file, entry: &self.index[at], begin })
    }
}

/// Returns whether two paths are equal, ignoring `.` components.
fn is_same(one: Option<&str>, other: Option<&str>) -> bool {
    let named = |path: &str| -> Vec<PathBuf> {
        let components = Path::new(path).components().filter(|part| *part != Component::CurDir);
        components.map(|part| PathBuf::from(part.as_os_str())).collect()
    };
    one.map(named) == other.map(named)
}

impl Entry {
    pub(super) fn new(path: Option<String>) -> Self {
        Self { path, size: 0, blocks: Vec::new() }
    }

    /// Packs the next block of the file into `bytes`.
    pub(super) fn append(&mut self, text: &[u8], bytes: &mut Vec<u8>) -> io::Result<()> {
        let begin = bytes.len();
        bytes.extend_from_slice(&crc32c::crc32c(text).to_le_bytes());
        bytes.extend(block::compress(text));
        self.size += text.len() as u64;
        self.blocks.push(length(bytes.len() - begin)?);
        Ok(())
    }

    fn part(&self) -> Part {
        let path = self.path.as_deref();
        Manifest::named(path).unwrap_or_else(|| Part::of(path))
    }

    fn packed_bytes(&self) -> u64 {
        self.blocks.iter().map(|&bytes| u64::from(bytes)).sum()
    }

    /// Returns whether the block count matches the size and every block length is in range.
    fn is_sound(&self) -> bool {
        let block_bytes_max = 4 + block::get_maximum_output_size(BLOCK_BYTES);
        self.blocks.len() as u64 == self.size.div_ceil(BLOCK_BYTES as u64)
            && self.blocks.iter().all(|&bytes| (4..=block_bytes_max).contains(&(bytes as usize)))
    }
}

/// A file in a pack.
#[derive(Debug)]
pub(crate) struct Packed<'a> {
    file: &'a File,
    entry: &'a Entry,
    /// The offset of its first block.
    begin: u64,
}

impl Packed<'_> {
    /// Reads and decompresses block `number`, which starts at offset `at`.
    fn text(&self, number: usize, at: u64) -> io::Result<Vec<u8>> {
        let mut packed = vec![0; self.entry.blocks[number] as usize];
        self.file.read_exact_at(&mut packed, at)?;
        let (checksum, packed) = packed.split_first_chunk::<4>().ok_or_else(damaged)?;
        let rest = self.entry.size - (number * BLOCK_BYTES) as u64;
        let mut text = vec![0; usize::try_from(rest).unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES)];
        let unpacked = block::decompress_into(packed, &mut text).map_err(|_| damaged())?;
        if unpacked != text.len() || crc32c::crc32c(&text) != u32::from_le_bytes(*checksum) {
            return Err(damaged());
        }
        Ok(text)
    }
}

impl Source for Packed<'_> {
    fn size(&self) -> io::Result<u64> {
        Ok(self.entry.size)
    }

    fn read_exact_at(&self, mut buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.saturating_add(buffer.len() as u64) > self.entry.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let (mut number, mut skip) = (offset / BLOCK_BYTES, offset % BLOCK_BYTES);
        let before = &self.entry.blocks[..number];
        let mut at = self.begin + before.iter().map(|&bytes| u64::from(bytes)).sum::<u64>();
        while !buffer.is_empty() {
            let text = self.text(number, at)?;
            let wanted = text.get(skip..).ok_or_else(damaged)?;
            let (now, rest) = buffer.split_at_mut(wanted.len().min(buffer.len()));
            now.copy_from_slice(&wanted[..now.len()]);
            buffer = rest;
            at += u64::from(self.entry.blocks[number]);
            (number, skip) = (number + 1, 0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::read::ReadFrom;

    use super::*;
    use crate::output::range;

    /// Builds a pack from files with these contents.
    fn packed(files: &[(Option<&str>, &[u8])]) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let written = files.iter().enumerate().map(|(number, (path, text))| {
            let file = dir.path().join(number.to_string());
            std::fs::write(&file, text).unwrap();
            (path.map(str::to_owned), file)
        });
        let mut packer = Packer::new(written.collect(), |path| File::open(path));
        let mut pack = Vec::new();
        loop {
            let piece = packer.next().unwrap();
            pack.extend_from_slice(&piece.bytes);
            if piece.is_last {
                return pack;
            }
        }
    }

    fn open(pack: &[u8]) -> io::Result<Pack> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(pack).unwrap();
        Pack::open(file)
    }

    fn lines(count: usize) -> Vec<u8> {
        let mut text = Vec::new();
        for number in 0..count {
            writeln!(text, "2026-12-17T06:25:00.{number:06}Z stdout F line {number}").unwrap();
        }
        text
    }

    #[test]
    fn reads_any_range_of_any_file() {
        let log = lines(20_000);
        let whole_blocks = vec![7; 2 * BLOCK_BYTES];
        let files = [(None, &log[..]), (Some("a/b.csv"), &whole_blocks), (Some("empty"), b"")];
        let pack = packed(&files);
        assert!(pack.len() < log.len() / 4, "{} of {} bytes", pack.len(), log.len());
        let pack = open(&pack).unwrap();
        for (path, text) in files {
            let found = pack.find(path).unwrap();
            let size = text.len();
            for (from, to) in [(0, size), (size / 3, size / 2), (size, size), (size / 2, size)] {
                let mut bytes = vec![0; to - from];
                found.read_exact_at(&mut bytes, from as u64).unwrap();
                assert!(bytes == text[from..to], "{path:?} from {from} to {to}");
            }
            assert!(found.read_exact_at(&mut [0], size as u64).is_err());
        }
        assert!(pack.find(Some("./a/./b.csv")).is_some());
        assert!(pack.find(Some("a/../a/b.csv")).is_none());
        assert!(pack.find(Some("b.csv")).is_none());
    }

    #[test]
    fn finds_the_last_lines_as_in_the_original() {
        let log = lines(20_000);
        let pack = open(&packed(&[(None, &log)])).unwrap();
        let chunk = range::read(&pack.find(None).unwrap(), ReadFrom::Tail(2), 1_000, true);
        let chunk = chunk.unwrap();
        assert_eq!(chunk.bytes, log[usize::try_from(chunk.offset).unwrap()..]);
        assert_eq!(chunk.bytes.iter().filter(|byte| **byte == b'\n').count(), 2);
    }

    /// Builds a one-gigabyte pack by repeating a block, which avoids compressing a gigabyte.
    /// All blocks outside `intact` are zeroed, so that reading any of them fails.
    fn gigabyte(intact: std::ops::Range<usize>) -> Pack {
        let block = packed(&[(None, &lines(4_000)[..BLOCK_BYTES])]);
        let [entry] = &open(&block).unwrap().index[..] else { panic!("expected exactly one file") };
        let (bytes, count) = (entry.blocks[0], (1 << 30) / BLOCK_BYTES);
        let size = 1 << 30;
        let entry = Entry { path: None, size, blocks: vec![bytes; count] };
        let mut packer = Packer::new(Vec::new(), |path| File::open(path));
        packer.index = vec![entry];
        let mut pack = block[..bytes as usize].repeat(count);
        pack[..intact.start * bytes as usize].fill(0);
        pack[intact.end * bytes as usize..].fill(0);
        append_index(&packer.index, &mut pack).unwrap();
        open(&pack).unwrap()
    }

    #[test]
    fn range_read_in_a_gigabyte_pack_reads_only_its_own_blocks() {
        let (first, skipped) = (700_000_000 / BLOCK_BYTES, 700_000_000 % BLOCK_BYTES);
        let pack = gigabyte(first..first + 5);
        let log = pack.find(None).unwrap();
        let chunk = range::read(&log, ReadFrom::Offset(700_000_000), 256 * 1024, true).unwrap();
        assert_eq!(chunk.bytes.len(), 256 * 1024);
        assert_eq!(chunk.bytes[..100], lines(4_000)[skipped..skipped + 100]);
        assert!(range::read(&log, ReadFrom::Offset(0), 1, true).is_err());
        // Only the index and a few blocks are held in memory.
        assert!(pack.index[0].blocks.len() * size_of::<u32>() < 1 << 20);
    }

    #[test]
    fn damaged_pack_never_returns_wrong_bytes() {
        let text = lines(40);
        let sound = packed(&[(None, &text)]);
        for at in 0..sound.len() {
            let mut pack = sound.clone();
            pack[at] ^= 0x10;
            let read = open(&pack).and_then(|pack| {
                let mut bytes = vec![0; text.len()];
                pack.find(None).ok_or_else(damaged)?.read_exact_at(&mut bytes, 0).map(|()| bytes)
            });
            // Different LZ4 bytes can decode to the same data, so a flipped bit may be harmless.
            assert!(read.is_err() || read.is_ok_and(|bytes| bytes == text), "byte {at}");
            assert!(open(&sound[..at]).is_err(), "{at} bytes");
        }
    }
}
