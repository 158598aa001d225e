//! Socket options for descriptors that other code owns.
//!
//! The owner may close a descriptor at any time. A call then fails, or reaches the socket that has
//! reused the number, so set only options that are harmless on any socket.

use std::io;
use std::os::fd::RawFd;

use super::check;

const INT_BYTES: libc::socklen_t = 4;

/// Reads an integer option, or the first four bytes of a larger one.
#[allow(unsafe_code, reason = "a safe call needs a borrowed descriptor")]
pub(crate) fn socket_option(fd: RawFd, level: i32, name: i32) -> io::Result<i32> {
    let (mut value, mut length) = (0_i32, INT_BYTES);
    // SAFETY: both pointers are valid for writes, and `length` is the size of `value`.
    check(unsafe { libc::getsockopt(fd, level, name, (&raw mut value).cast(), &raw mut length) })?;
    Ok(value)
}

/// Sets an integer option.
#[allow(unsafe_code, reason = "a safe call needs a borrowed descriptor")]
pub(crate) fn set_socket_option(fd: RawFd, level: i32, name: i32, value: i32) -> io::Result<()> {
    // SAFETY: the pointer is valid for reads of the given length.
    check(unsafe { libc::setsockopt(fd, level, name, (&raw const value).cast(), INT_BYTES) })
        .map(drop)
}
