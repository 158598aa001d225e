//! Unix `SOCK_SEQPACKET` sockets, which preserve message boundaries and can pass descriptors.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::{self, MaybeUninit};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags,
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};

use super::check;

/// Maximum descriptors per message: both ends of a task's two pipes, and its stdin.
const FDS_MAX: usize = 5;

const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(FDS_MAX));

const FLAGS: SocketFlags = SocketFlags::CLOEXEC.union(SocketFlags::NONBLOCK);

/// Creates a non-blocking pair of message sockets.
///
/// # Errors
///
/// If the system call fails.
pub fn message_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, FLAGS, None)?)
}

/// Sends one whole message with copies of `fds`.
///
/// # Errors
///
/// If the socket is full or closed.
///
/// # Panics
///
/// If `fds` has more descriptors than one task's pipes.
pub fn send(socket: BorrowedFd<'_>, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    assert!(fds.len() <= FDS_MAX, "a message carries the pipes of one task");
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() {
        let fits = control.push(SendAncillaryMessage::ScmRights(fds));
        assert!(fits, "the control buffer holds the descriptors of a message");
    }
    net::sendmsg(socket, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives one whole message and its descriptors. A size of zero means end of file.
///
/// # Errors
///
/// If no message is waiting, or it cannot be received whole.
pub fn receive(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let parts = &mut [IoSliceMut::new(buffer)];
    let received = net::recvmsg(socket, parts, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut fds = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            fds.extend(rights);
        }
    }
    // The buffer's alignment padding may have room for extra descriptors.
    if received.flags.intersects(ReturnFlags::TRUNC | ReturnFlags::CTRUNC) || fds.len() > FDS_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "received a truncated message"));
    }
    Ok((received.bytes, fds))
}

/// The listen backlog. There is only one agent, so it can be small.
const BACKLOG: i32 = 4;

/// Listens on a message socket at `name` in `dir`, replacing any existing file.
pub(crate) fn listen(dir: &Path, name: &str) -> io::Result<OwnedFd> {
    match std::fs::remove_file(dir.join(name)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let socket = message_socket()?;
    let (_dir, address) = address(dir, name)?;
    net::bind(&socket, &address)?;
    net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

/// Connects to the socket that [listens](listen) at `name` in `dir`.
pub(crate) fn connect(dir: &Path, name: &str) -> io::Result<OwnedFd> {
    let socket = message_socket()?;
    let (_dir, address) = address(dir, name)?;
    // A local connection succeeds or fails immediately.
    net::connect(&socket, &address)?;
    Ok(socket)
}

const UCRED_BYTES: libc::socklen_t = 12;
const _: () = assert!(size_of::<libc::ucred>() == 12);

/// Accepts the next connection if the peer runs as the same user. Also returns the peer's pid.
#[allow(
    unsafe_code,
    reason = "rustix cannot represent the pid 0 of a peer in another PID namespace"
)]
pub(crate) fn accept(listener: BorrowedFd<'_>) -> io::Result<(OwnedFd, u32)> {
    let socket = net::accept_with(listener, FLAGS)?;
    // SAFETY: `ucred` holds only integers, and `length` is its size.
    let (user, pid) = unsafe {
        let mut peer: libc::ucred = mem::zeroed();
        let mut length = UCRED_BYTES;
        let (level, option) = (libc::SOL_SOCKET, libc::SO_PEERCRED);
        let place = (&raw mut peer).cast();
        check(libc::getsockopt(socket.as_raw_fd(), level, option, place, &raw mut length))?;
        (peer.uid, peer.pid.unsigned_abs())
    };
    if user == rustix::process::geteuid().as_raw() {
        return Ok((socket, pid));
    }
    Err(io::Error::new(io::ErrorKind::PermissionDenied, "the peer runs as a different user"))
}

fn message_socket() -> io::Result<OwnedFd> {
    Ok(net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, FLAGS, None)?)
}

/// Returns the address of `name` in `dir`, valid while the returned directory stays open. It goes
/// through `/proc/self/fd`, because an address is limited to 107 bytes and `dir` may be longer.
fn address(dir: &Path, name: &str) -> io::Result<(File, SocketAddrUnix)> {
    let dir = File::open(dir)?;
    let path = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name);
    Ok((dir, SocketAddrUnix::new(path)?))
}
