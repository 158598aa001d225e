//! Fuzz targets for the decoders of peer messages and of files left by a crash.

mod frames;
mod snapshot;

use std::path::{Path, PathBuf};

fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz").join(target)
}

/// Repairs the checksum of every frame in `bytes`, so that malformed payloads reach the decoder.
/// Truncated frames are left unchanged.
fn seal_frames(bytes: &mut [u8]) {
    let mut rest = bytes;
    while let Some((header, tail)) = rest.split_first_chunk_mut::<8>() {
        let [l0, l1, l2, l3, ..] = *header;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let Some((payload, tail)) = tail.split_at_mut_checked(length) else { return };
        header[4..].copy_from_slice(&crc32c::crc32c(payload).to_le_bytes());
        rest = tail;
    }
}
