//! Reads what it can of a backup whose format may be newer than this build.
//!
//! Every format keeps the parts that this module reads: the file header, the frames, the log
//! position at the start of the first section, and the section count in the last.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use quorate_model::FormatVersion;
use serde::Serialize;

use super::reader::read_frame;
use super::{LogPosition, MAGIC, Section, broken};
use crate::codec;

/// The position of [`Section::Head`] among the variants.
const HEAD_VARIANT: u32 = 0;

/// The facts that can be read from a backup of a newer format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct NewerBackup {
    /// The format of the backup.
    pub format: FormatVersion,
    /// The index of the last included entry.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The size of the file.
    pub bytes: u64,
}

/// Verifies the checksums and the end marker of a backup that this build cannot decode. Returns
/// `None` if the file does not claim a newer format. Blocks.
///
/// # Errors
///
/// If the file is unreadable, corrupt or truncated.
pub fn inspect_newer(file: &Path) -> io::Result<Option<NewerBackup>> {
    let file = File::open(file)?;
    let (bytes, mut file) = (file.metadata()?.len(), BufReader::new(file));
    let (mut magic, mut format) = ([0; MAGIC.len()], [0; 4]);
    file.read_exact(&mut magic)?;
    file.read_exact(&mut format)?;
    let format = u8::try_from(u32::from_le_bytes(format)).ok().map(FormatVersion);
    let Some(format) = format.filter(|&it| magic == MAGIC && it > FormatVersion::LATEST) else {
        return Ok(None);
    };
    let mut last = read_frame(&mut file)?;
    // The file header has no checksum, but the first section repeats the format.
    if let Some(actual) = FormatVersion::V1.and_newer().find(|&it| is_head_of(&last, it)) {
        return Err(broken(format!("its header says format {format}, but it has format {actual}")));
    }
    let start: (u32, Option<LogPosition>) = codec::decode_from(&mut &last[..], bytes)?;
    let (HEAD_VARIANT, applied) = start else { return Err(broken("missing header")) };
    let mut before_last = 0;
    while !file.fill_buf()?.is_empty() {
        last = read_frame(&mut file)?;
        before_last += 1;
    }
    if codec::decode::<Section>(&last).ok() != Some(Section::End(before_last)) {
        return Err(broken("the end marker is missing or has the wrong section count"));
    }
    let (term, index) = applied.map_or((0, 0), |place| (place.term, place.index));
    Ok(Some(NewerBackup { format, index, term, bytes }))
}

/// The number of bytes that [`backup_index`] needs.
pub const BACKUP_START_BYTES: u64 = 64;

/// Returns the index of the last entry in a backup of any format, given its first bytes. It
/// verifies no checksum.
#[must_use]
pub fn backup_index(start: &[u8]) -> Option<u64> {
    // The format and the header of the first frame come before the section.
    let mut section = start.strip_prefix(&MAGIC)?.get(4 + 8..)?;
    match codec::decode_from(&mut section, BACKUP_START_BYTES).ok()? {
        (HEAD_VARIANT, Some(LogPosition { index, .. })) => Some(index),
        _ => None,
    }
}

/// Whether `payload` is exactly the first section of a snapshot of `format`.
fn is_head_of(payload: &[u8], format: FormatVersion) -> bool {
    let section = format.scope(|| codec::decode(payload));
    matches!(section, Ok(Section::Head(head)) if *head.format == format)
}
