//! File operations that only Linux has.
//!
//! A node needs them. The client-only build links this crate to read backups, so they must compile
//! on other systems, where they fail.

use std::fs::File;
use std::io;
use std::path::Path;

/// Allocates `length` bytes at `offset`, without changing the length of the file.
pub(crate) fn allocate_past_end(file: &File, offset: u64, length: u64) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => {
            let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(file, flags, offset, length)?)
        }
        _ => { unsupported((file, offset, length)) }
    }
}

/// Creates a file without a name on the file system of `folder`.
pub(crate) fn unnamed_file(folder: &Path) -> io::Result<File> {
    cfg_select! {
        target_os = "linux" => {
            use rustix::fs::{Mode, OFlags};
            let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
            Ok(rustix::fs::open(folder, flags, Mode::RUSR | Mode::WUSR)?.into())
        }
        _ => { unsupported(folder) }
    }
}

/// Creates a file in memory. `label` appears only in `/proc`.
pub(crate) fn memory_file(label: &str) -> io::Result<File> {
    cfg_select! {
        target_os = "linux" => {
            Ok(rustix::fs::memfd_create(label, rustix::fs::MemfdFlags::CLOEXEC)?.into())
        }
        _ => { unsupported(label) }
    }
}

#[cfg(not(target_os = "linux"))]
fn unsupported<T>(_arguments: impl Sized) -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}
