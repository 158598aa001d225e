//! What turmoil's network cannot do to the connections between two hosts: reset and throttle them.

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

/// What a byte takes on a connection that is throttled: 64 kbit/s.
const BYTE_TIME: Duration = Duration::from_micros(125);

/// What such a connection sends at once.
const SEGMENT_BYTES_MAX: usize = 1_400;

/// What lies between two hosts. Clones are the same one.
#[derive(Clone, Debug, Default)]
pub(super) struct Wire(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// Of the connections that there are.
    reset: CancellationToken,
    is_throttled: bool,
}

impl Wire {
    /// Resets the connections that there are. New ones can be made at once.
    pub(super) fn reset(&self) {
        std::mem::take(&mut self.lock().reset).cancel();
    }

    pub(super) fn set_throttled(&self, is_throttled: bool) {
        self.lock().is_throttled = is_throttled;
    }

    /// Has a new connection go over it.
    pub(super) fn carry(self, stream: TcpStream) -> Connection {
        let reset = self.lock().reset.clone();
        let way = || Way { reset: Box::pin(reset.clone().cancelled_owned()), busy: None };
        Connection { stream, wire: self, inward: way(), outward: way() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The end of a connection at the host that made it. The other hears of a reset when this is
/// dropped.
#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    wire: Wire,
    inward: Way,
    outward: Way,
}

/// One direction of a connection: each may have a task of its own to wake.
#[derive(Debug)]
struct Way {
    reset: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Until the last bytes are through.
    busy: Option<Pin<Box<Sleep>>>,
}

impl Way {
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

    fn pass(&mut self, bytes: usize, wire: &Wire) {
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
        let room = buffer.remaining();
        ready!(Pin::new(stream).poll_read(context, buffer))?;
        inward.pass(room - buffer.remaining(), wire);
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
        outward.pass(written, wire);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
