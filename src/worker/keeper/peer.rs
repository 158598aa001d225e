//! The keeper's side of the connection to its agent.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use super::super::sys::{self, Poll};
use super::wire::{KeeperEvent, KeeperRequest, MESSAGE_BYTES_MAX, decode, encode};

/// A connection to an agent, which may have closed.
#[derive(Debug)]
pub(super) struct AgentConnection {
    socket: OwnedFd,
    /// Messages that the agent was too slow to accept. There are at most a few per task.
    unsent: VecDeque<(Vec<u8>, Vec<OwnedFd>)>,
    buffer: Vec<u8>,
}

/// Returns whether more data may follow this error. If the peer died with unread messages, the
/// socket reports a reset once and only then delivers the peer's last messages.
pub(super) fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::ConnectionReset)
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

/// The agent disconnected or sent an invalid message.
#[derive(Debug)]
pub(super) struct Disconnected;

impl AgentConnection {
    pub(super) fn new(socket: OwnedFd) -> Self {
        Self { socket, unsent: VecDeque::new(), buffer: vec![0; MESSAGE_BYTES_MAX] }
    }

    /// Polls for reading, and also for writing if messages are queued.
    pub(super) fn poll(&self) -> Poll<'_> {
        Poll::readable(self.socket.as_fd()).writable_too(!self.unsent.is_empty())
    }

    /// Sends a message with copies of `fds`, or queues it if the socket is full.
    ///
    /// # Errors
    ///
    /// If the descriptors cannot be duplicated.
    pub(super) fn send_or_queue(&mut self, event: &KeeperEvent, fds: &[OwnedFd]) -> io::Result<()> {
        let message = encode(event)?;
        if self.unsent.is_empty() {
            let borrowed: Vec<BorrowedFd<'_>> = fds.iter().map(|fd| fd.as_fd()).collect();
            match sys::send(self.socket.as_fd(), &message, &borrowed) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The reader detects the disconnect after the agent's last messages.
                Err(error) if is_gone(&error) => return Ok(()),
                sent => return sent,
            }
        }
        let copies: io::Result<Vec<_>> = fds.iter().map(OwnedFd::try_clone).collect();
        self.unsent.push_back((message, copies?));
        Ok(())
    }

    /// Sends queued messages until the socket is full.
    fn flush(&mut self) -> Result<(), Disconnected> {
        while let Some((message, fds)) = self.unsent.front() {
            let fds: Vec<BorrowedFd<'_>> = fds.iter().map(|fd| fd.as_fd()).collect();
            match sys::send(self.socket.as_fd(), message, &fds) {
                Ok(()) => drop(self.unsent.pop_front()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Err(Disconnected),
            }
        }
        Ok(())
    }

    /// Returns the next order and its attached descriptors, or `None` if no order is pending.
    pub(super) fn next(&mut self) -> Result<Option<(KeeperRequest, Vec<OwnedFd>)>, Disconnected> {
        // Even if the agent is gone, its last orders can still be read.
        let _ = self.flush();
        loop {
            match sys::receive(self.socket.as_fd(), &mut self.buffer) {
                Ok((0, _)) => return Err(Disconnected),
                Ok((size, fds)) => match decode(&self.buffer[..size]) {
                    Ok(request) => return Ok(Some((request, fds))),
                    Err(error) => {
                        tracing::error!(%error, "cannot decode a message from the agent");
                        return Err(Disconnected);
                    }
                },
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) if is_retryable(&error) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot read from the agent");
                    return Err(Disconnected);
                }
            }
        }
    }
}
