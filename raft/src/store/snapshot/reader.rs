//! The snapshot reader. Verifies each section's checksum and the section count at the end.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;

use quorate_model::{FormatVersion, State};

use super::{
    FileCursor, Head, HistoryCoverage, MAGIC, SECTION_BYTES, Section, SnapshotFile, broken,
};
use crate::codec;
use crate::store::history::Record;
use crate::types::SnapshotMeta;

/// Reads a snapshot sequentially.
#[derive(Debug)]
pub(crate) struct SnapshotReader {
    file: BufReader<FileCursor>,
    /// The size of the file.
    pub(super) bytes: u64,
    pub(super) head: Head,
    /// The current section. `used` counts its consumed bytes.
    pub(super) section: Section,
    used: usize,
    sections: u64,
}

impl SnapshotReader {
    pub(crate) fn open(snapshot: &SnapshotFile) -> io::Result<Self> {
        let (file, bytes) = (Arc::clone(&snapshot.file), snapshot.bytes()?);
        let sequence = FileCursor { file, offset: 0, end: bytes };
        let mut file = BufReader::with_capacity(SECTION_BYTES, sequence);
        let mut magic = [0; MAGIC.len()];
        file.read_exact(&mut magic)?;
        let mut format = [0; 4];
        file.read_exact(&mut format)?;
        if magic != MAGIC {
            return Err(broken("not a snapshot file"));
        }
        let format = u32::from_le_bytes(format);
        let supported = u8::try_from(format).map(FormatVersion).ok().filter(|it| it.is_supported());
        let Some(format) = supported else {
            return Err(broken(format!(
                "it has format {format}, and this release supports up to {}: use a newer version",
                FormatVersion::LATEST
            )));
        };
        let Section::Head(head) = read_section(&mut file, format)? else {
            return Err(broken("missing header"));
        };
        let section = read_section(&mut file, format)?;
        Ok(Self { file, bytes, head, section, used: 0, sections: 2 })
    }

    pub(crate) fn meta(&self) -> io::Result<SnapshotMeta> {
        self.head.meta()
    }

    pub(crate) fn history(&self) -> HistoryCoverage {
        self.head.history
    }

    /// Reads the state. Call this first.
    pub(crate) fn state(&mut self) -> io::Result<State> {
        let (bytes, format) = (self.bytes, *self.head.format);
        let mut stream = Stream { reader: self, history: false };
        let state = format.scope(|| codec::decode_from(&mut stream, bytes))?;
        while matches!(&self.section, Section::State(piece) if self.used == piece.len()) {
            self.advance()?;
        }
        Ok(state)
    }

    /// Reads the next history record. Call this after reading the state.
    pub(crate) fn next_record(&mut self) -> io::Result<Option<Record>> {
        let bytes = self.bytes;
        let mut stream = Stream { reader: self, history: true };
        if stream.fill_buf()?.is_empty() {
            return Ok(None);
        }
        codec::decode_from(&mut stream, bytes).map(Some)
    }

    /// Skips the remaining history and bundles, and verifies the end marker. Call this last.
    pub(crate) fn end(mut self) -> io::Result<()> {
        while matches!(self.section, Section::History(_) | Section::Bundle(_)) {
            self.advance()?;
        }
        match self.section {
            Section::End(sections) if sections + 1 == self.sections => Ok(()),
            Section::End(_)
            | Section::Head(_)
            | Section::State(_)
            | Section::History(_)
            | Section::Bundle(_) => {
                Err(broken("the end marker is missing or has the wrong section count"))
            }
        }
    }

    /// Verifies all checksums without decoding the state. Returns `false` as soon as `pace` does.
    pub(crate) fn verify(mut self, pace: &mut dyn FnMut(u64) -> bool) -> io::Result<bool> {
        while let Section::State(piece) | Section::History(piece) = &self.section {
            if !pace(piece.len() as u64) {
                return Ok(false);
            }
            self.advance()?;
        }
        self.end().map(|()| true)
    }

    pub(super) fn advance(&mut self) -> io::Result<()> {
        self.section = read_section(&mut self.file, *self.head.format)?;
        self.used = 0;
        self.sections += 1;
        Ok(())
    }
}

/// Reads consecutive sections of one kind as a byte stream.
struct Stream<'a> {
    reader: &'a mut SnapshotReader,
    history: bool,
}

impl BufRead for Stream<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        loop {
            let spent = match (&self.reader.section, self.history) {
                (Section::State(piece), false) | (Section::History(piece), true) => {
                    self.reader.used >= piece.len()
                }
                (
                    Section::State(_)
                    | Section::History(_)
                    | Section::Head(_)
                    | Section::End(_)
                    | Section::Bundle(_),
                    _,
                ) => {
                    return Ok(&[]);
                }
            };
            if !spent {
                break;
            }
            self.reader.advance()?;
        }
        match &self.reader.section {
            Section::State(piece) | Section::History(piece) => Ok(&piece[self.reader.used..]),
            Section::Head(_) | Section::End(_) | Section::Bundle(_) => Ok(&[]),
        }
    }

    fn consume(&mut self, amount: usize) {
        self.reader.used += amount;
    }
}

impl Read for Stream<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(into)?;
        self.consume(read);
        Ok(read)
    }
}

fn read_section(file: &mut impl Read, format: FormatVersion) -> io::Result<Section> {
    let payload = read_frame(file)?;
    format.scope(|| codec::decode(&payload)).map_err(broken)
}

/// Reads the bytes of a section, and verifies their checksum.
pub(super) fn read_frame(file: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut header = [0; 8];
    file.read_exact(&mut header)?;
    let [l0, l1, l2, l3, c0, c1, c2, c3] = header;
    let bytes = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    if bytes > codec::FRAME_BYTES_MAX {
        return Err(broken("a section is too large"));
    }
    let mut payload = vec![0; bytes];
    file.read_exact(&mut payload)?;
    if crc32c::crc32c(&payload) != u32::from_le_bytes([c0, c1, c2, c3]) {
        return Err(broken("section checksum mismatch"));
    }
    Ok(payload)
}
