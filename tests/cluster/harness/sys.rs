//! The ioctl calls. All unsafe code of the harness is here.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;

/// Creates a TAP interface. Reading the file yields the frames that its host sends, one at a time,
/// and writing delivers frames to the host. Closing the file removes the interface.
///
/// # Errors
///
/// Fails if `/dev/net/tun` is missing or not accessible.
pub(super) fn create_tap(name: &str) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).open("/dev/net/tun")?;
    let flags = libc::IFF_TAP | libc::IFF_NO_PI;
    attach(&file, name, libc::c_short::try_from(flags).expect("two low bits"))?;
    Ok(file)
}

#[expect(unsafe_code, reason = "only an ioctl can create a TAP interface")]
fn attach(file: &File, name: &str, flags: libc::c_short) -> io::Result<()> {
    // SAFETY: all zeros is a valid value for every field of `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    if name.len() >= request.ifr_name.len() {
        return Err(io::Error::other(format!("interface name {name} is too long")));
    }
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_flags = flags;
    // SAFETY: the file is open, and the request lives until the call returns.
    match unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// `EXT4_IOC_SHUTDOWN`, and its flag for not flushing the journal first.
const SHUT_DOWN: libc::Ioctl = 0x8004_587d;
const WITHOUT_JOURNAL: u32 = 2;

/// Shuts down a file system that is in use.
#[expect(unsafe_code, reason = "only an ioctl can shut down a file system")]
pub(super) fn shut_down(root: &File) -> io::Result<()> {
    let how = WITHOUT_JOURNAL;
    // SAFETY: the directory is open, and the kernel reads the flag before the call returns.
    match unsafe { libc::ioctl(root.as_raw_fd(), SHUT_DOWN, &raw const how) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
