//! Breaks the TCP connections of this process whose peer has been silent for 30 s.
//!
//! The clients for SQL, Kubernetes, LDAP and mail do not expose their sockets. A thread therefore
//! finds the sockets in `/proc`, and configures each one that its owner left without keepalive. The
//! kernel does the timing, and the owner gets `ETIMEDOUT`.
//!
//! Keepalive covers only a connection with nothing to send. `TCP_USER_TIMEOUT` covers the others,
//! but it also ends a connection whose healthy peer does not read, as when `COPY` waits for a lock.
//! It is therefore set only while the peer's kernel does not answer.
//!
//! `task/sql/jdbc/Runner.java` does the same for the sockets of a JDBC driver.

use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::sync::Once;
use std::time::Duration;
use std::{fs, io, thread};

use libc::{IPPROTO_TCP, SO_KEEPALIVE, SOL_SOCKET};
use quorate_raft::platform;

use crate::sys::{set_socket_option, socket_option};

const IDLE_SECONDS: i32 = 10;
const PROBE_SECONDS: i32 = 5;
const PROBES: i32 = 4;
const SILENCE_MS: i32 = 1_000 * (IDLE_SECONDS + PROBES * PROBE_SECONDS);

/// The time between two scans. The kernel counts from the last packet, so it adds no delay.
const SCAN_EVERY: Duration = Duration::from_secs(4);

/// How many probes of a full receive window must stay unanswered. They can be two minutes apart, so
/// the time since the last answer proves nothing.
const WINDOW_PROBES_MIN: u8 = 3;

/// The values of `tcpi_state` for a socket that has no peer yet: `SYN_SENT`, `CLOSE` and `LISTEN`.
const UNCONNECTED: [u8; 3] = [2, 7, 10];

/// Starts to watch the connections of this process. Further calls do nothing.
pub(crate) fn watch_connections() {
    static STARTED: Once = Once::new();
    if platform::simulated().is_some() {
        return;
    }
    STARTED.call_once(|| {
        if let Err(error) = thread::Builder::new().name("keepalive".into()).spawn(watch) {
            tracing::warn!(%error, "cannot start a thread; connections get no TCP keepalive");
        }
    });
}

fn watch() {
    // By the socket's inode: whether this module manages it.
    let mut known = BTreeMap::new();
    loop {
        thread::sleep(SCAN_EVERY);
        // A process that is out of descriptors cannot list them.
        let Ok(found) = sockets() else { continue };
        let visit = |(fd, inode)| Some((inode, configure(fd, known.get(&inode).copied())?));
        known = found.into_iter().filter_map(visit).collect();
    }
}

/// Lists the descriptor and the inode of each socket.
fn sockets() -> io::Result<Vec<(RawFd, u64)>> {
    let describe = |entry: fs::DirEntry| {
        let target = fs::read_link(entry.path()).ok()?;
        let inode = target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()?;
        Some((entry.file_name().to_str()?.parse().ok()?, inode))
    };
    Ok(fs::read_dir("/proc/self/fd")?.flatten().filter_map(describe).collect())
}

/// Returns whether this module manages the socket, or `None` unless it is a TCP connection.
fn configure(fd: RawFd, is_managed: Option<bool>) -> Option<bool> {
    if is_managed == Some(false) {
        return is_managed;
    }
    let info = socket_option(fd, IPPROTO_TCP, libc::TCP_INFO).ok()?;
    let [state, _, retransmits, probes] = info.to_ne_bytes();
    let set = |name, value| set_socket_option(fd, IPPROTO_TCP, name, value).ok();
    if UNCONNECTED.contains(&state) {
        return None;
    }
    if is_managed.is_none() {
        if socket_option(fd, SOL_SOCKET, SO_KEEPALIVE).ok()? != 0 {
            return Some(false);
        }
        // In this order, the idle time counts from the last packet.
        set_socket_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1).ok()?;
        set(libc::TCP_KEEPINTVL, PROBE_SECONDS)?;
        set(libc::TCP_KEEPCNT, PROBES)?;
        set(libc::TCP_KEEPIDLE, IDLE_SECONDS)?;
    }
    let is_unanswered = retransmits > 0 || probes >= WINDOW_PROBES_MIN;
    set(libc::TCP_USER_TIMEOUT, if is_unanswered { SILENCE_MS } else { 0 })?;
    Some(true)
}
