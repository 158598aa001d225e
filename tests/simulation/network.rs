//! Connection resets and throttling, which turmoil's network does not provide.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use turmoil::net::TcpStream;

/// The time per byte on a throttled connection: 64 kbit/s.
const BYTE_TIME: Duration = Duration::from_micros(125);

/// The largest write on a throttled connection.
const SEGMENT_BYTES_MAX: usize = 1_400;

/// The link between two hosts. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(super) struct Wire(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// Cancelled to reset the existing connections.
    reset: CancellationToken,
    is_throttled: bool,
}

impl Wire {
    /// Resets the existing connections. New connections work immediately.
    pub(super) fn reset(&self) {
        std::mem::take(&mut self.lock().reset).cancel();
    }

    pub(super) fn set_throttled(&self, is_throttled: bool) {
        self.lock().is_throttled = is_throttled;
    }

    /// Wraps a new connection so that this link's faults apply to it.
    pub(super) fn carry(self, stream: TcpStream) -> Connection {
        let reset = self.lock().reset.clone();
        let direction =
            || Direction { reset: Box::pin(reset.clone().cancelled_owned()), busy: None };
        Connection { stream, wire: self, inward: direction(), outward: direction() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The client's end of a connection. The server notices a reset when this is dropped.
#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    wire: Wire,
    inward: Direction,
    outward: Direction,
}

/// One direction of a connection. Each direction may have its own task to wake.
#[derive(Debug)]
struct Direction {
    reset: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Completes when the previous bytes have been transmitted.
    busy: Option<Pin<Box<Sleep>>>,
}

impl Direction {
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.reset.poll_unpin(context).is_ready() {
            tracing::info!("a connection is reset");
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if let Some(busy) = &mut self.busy {
            ready!(busy.poll_unpin(context));
            self.busy = None;
        }
        Poll::Ready(Ok(()))
    }

    fn throttle(&mut self, bytes: usize, wire: &Wire) {
        if wire.lock().is_throttled {
            let takes = BYTE_TIME * u32::try_from(bytes).expect("a buffer is small");
            self.busy = Some(Box::pin(tokio::time::sleep(takes)));
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, wire, inward, .. } = self.get_mut();
        ready!(inward.poll_ready(context))?;
        let capacity = buffer.remaining();
        ready!(Pin::new(stream).poll_read(context, buffer))?;
        inward.throttle(capacity - buffer.remaining(), wire);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, wire, outward, .. } = self.get_mut();
        ready!(outward.poll_ready(context))?;
        if wire.lock().is_throttled {
            bytes = &bytes[..bytes.len().min(SEGMENT_BYTES_MAX)];
        }
        let written = ready!(Pin::new(stream).poll_write(context, bytes))?;
        outward.throttle(written, wire);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
