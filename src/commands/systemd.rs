//! Reports the state of a server or worker to systemd, with the protocol of `sd_notify(3)`.
//!
//! A report is one datagram to the socket in `NOTIFY_SOCKET`. Without that variable, nothing is
//! sent. Tasks never see the variable, because their environment is built from a fixed list.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::pin::pin;
use std::time::Duration;

/// How long a node with peers may start before it reports readiness anyway. Errors in the
/// configuration appear sooner, so they still make `systemctl start` fail.
const START_WAIT: Duration = Duration::from_secs(3);

/// The time that a stop may take after its drain.
const STOP_MARGIN: Duration = Duration::from_secs(60);

/// How long a report waits for room in the socket's queue.
const SEND_MAX: Duration = Duration::from_secs(1);

/// systemd discards a datagram of more than 4,096 bytes, and a character has up to four.
const STATUS_CHARS_MAX: usize = 500;

/// Reports that the start is complete. `systemctl status` shows `status`.
pub(super) fn ready(status: &str) {
    notify("READY=1", status);
}

/// Awaits a node's start. A node can wait for its `peers` without limit, so it reports readiness
/// early. Otherwise systemd would kill it, and a script that starts one node after another would
/// block on the first.
pub(super) async fn starting<T>(peers: &[String], start: impl Future<Output = T>) -> T {
    let mut start = pin!(start);
    if !peers.is_empty() {
        if let Ok(started) = tokio::time::timeout(START_WAIT, &mut start).await {
            return started;
        }
        ready(&format!("Not serving yet; may be waiting for {}", peers.join(", ")));
    }
    start.await
}

/// Reports that the process is stopping, and asks for enough time to drain.
pub(super) fn stopping(drain_timeout: Option<Duration>) {
    match drain_timeout.filter(|limit| !limit.is_zero()) {
        Some(limit) => {
            let micros = limit.saturating_add(STOP_MARGIN).as_micros();
            let state = format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={micros}");
            notify(&state, "Stopping; waiting for running tasks");
        }
        None => notify("STOPPING=1", "Stopping"),
    }
}

fn notify(state: &str, status: &str) {
    let socket = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty());
    if let Some(socket) = socket
        && let Err(error) = send(&socket, &message(state, status))
    {
        tracing::warn!(%error, ?socket, "cannot notify systemd through NOTIFY_SOCKET");
    }
}

/// Builds a datagram. A line break in the status would start another assignment.
fn message(state: &str, status: &str) -> String {
    let status = status.chars().filter(|c| !c.is_control()).take(STATUS_CHARS_MAX);
    format!("{state}\nSTATUS={}\n", status.collect::<String>())
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        [b'/', ..] => SocketAddr::from_pathname(socket)?,
        _ => return Err(io::Error::other("the address must start with / or @")),
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_MAX))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_stays_on_one_line_and_fits_a_datagram() {
        assert_eq!(message("READY=1", "a\nMAINPID=1"), "READY=1\nSTATUS=aMAINPID=1\n");
        assert!(message("READY=1", &"𝄞".repeat(5000)).len() < 4096);
    }
}
