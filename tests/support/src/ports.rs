//! Reserves TCP ports, so that a test never reaches a server that it did not start.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::LazyLock;

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

/// Returns an address whose port the kernel assigns to no other socket until this process exits.
///
/// Connections are refused until a server binds the address. That server must set `SO_REUSEADDR`,
/// as nearly all servers do.
pub fn reserve(ip: Ipv4Addr) -> SocketAddr {
    let socket =
        net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let socket = socket.unwrap();
    net::bind(&socket, &SocketAddr::from((ip, 0))).unwrap();
    net::sockopt::set_socket_reuseaddr(&socket, true).unwrap();
    let address = net::getsockname(&socket).unwrap().try_into().unwrap();
    std::mem::forget(socket);
    address
}

/// Returns a loopback address that refuses every connection.
pub fn closed() -> SocketAddr {
    static CLOSED: LazyLock<SocketAddr> = LazyLock::new(|| reserve(Ipv4Addr::LOCALHOST));
    *CLOSED
}
