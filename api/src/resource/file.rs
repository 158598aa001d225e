//! Serves an attempt's log and artifacts from whichever worker has them.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use quorate_model::{Attempt, DurationMs, TaskId};
use quorate_wire::error::Code;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use crate::backend::{Chunk, READ_BYTES_MAX, Read, ReadError, ReadFrom};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;
use crate::server::response::ApiResult;

/// How long an open file may be unreachable. This covers several elections and worker reconnects.
pub(crate) const UNREACHABLE_MAX: Duration = Duration::from_secs(30);

/// Retry delay while the file is unreachable.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// A file of an attempt.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) task: TaskId,
    pub(crate) attempt: Attempt,
    /// The artifact's path, or `None` for the log.
    pub(crate) artifact: Option<String>,
}

impl Source {
    /// Reads a chunk. Waits up to `wait` if there is no data yet and the file may still grow.
    pub(crate) async fn read(
        &self,
        app: &AppState,
        from: ReadFrom,
        bytes_max: u32,
        wait: DurationMs,
    ) -> Result<Chunk, ReadError> {
        let Self { task, attempt, artifact } = self.clone();
        app.backend
            .read(Read {
                task,
                attempt,
                artifact,
                from,
                bytes_max,
                wait,
                fetched: Default::default(),
            })
            .await
    }

    /// Returns the current size of the file.
    pub(crate) async fn size(&self, app: &AppState) -> Result<u64, ReadError> {
        let chunk = self.read(app, ReadFrom::Offset(0), 0, DurationMs(0)).await?;
        Ok(chunk.size)
    }
}

/// Responds with the whole file or the requested range.
pub(crate) async fn send(
    context: &RequestContext,
    source: Source,
    media: HeaderValue,
) -> ApiResult {
    let size = source.size(&context.app).await?;
    let range = context.header(&header::RANGE)?.and_then(|range| Range::parse(range, size));
    let (status, range) = match range {
        None => (StatusCode::OK, Range { from: 0, to: size }),
        Some(Some(range)) => (StatusCode::PARTIAL_CONTENT, range),
        Some(None) => {
            let detail = format!("the requested range is outside the file, which has {size} bytes");
            return Err(ApiError::new(Code::BadRange, detail));
        }
    };
    let permit = context.app.open_stream()?;
    let app = std::sync::Arc::clone(&context.app);
    let mut sending = Download { app, source, at: range.from, to: range.to, _permit: permit };
    // After the headers, an error can only abort the response.
    let first = sending.read().await?;
    sending.at += first.len() as u64;
    let first = stream::iter([Ok(first)]);
    let body = Body::from_stream(first.chain(stream::try_unfold(sending, Download::next)));
    let response = Response::builder()
        .status(status)
        .header(header::CONTENT_TYPE, media)
        .header(header::CONTENT_LENGTH, range.to - range.from)
        .header(header::ACCEPT_RANGES, "bytes")
        // Task output is untrusted. Browsers must not treat it as a page of this site.
        .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
        .header(header::CONTENT_SECURITY_POLICY, "sandbox");
    let response = if status == StatusCode::PARTIAL_CONTENT {
        let shown = format!("bytes {}-{}/{size}", range.from, range.to - 1);
        response.header(header::CONTENT_RANGE, shown)
    } else {
        response
    };
    let broken =
        |error| ApiError::new(Code::Internal, format!("cannot build the response: {error}"));
    response.body(body).map_err(broken)
}

/// A byte range. `to` is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Range {
    from: u64,
    to: u64,
}

impl Range {
    /// Parses `bytes=0-99`, `bytes=100-` or `bytes=-100`. Returns `None` for a header to ignore,
    /// such as one with several ranges, and `Some(None)` for a range outside the file.
    fn parse(text: &str, size: u64) -> Option<Option<Self>> {
        let (from, to) = text.strip_prefix("bytes=")?.trim().split_once('-')?;
        let range = match (from.parse::<u64>(), to.parse::<u64>()) {
            (Ok(from), Ok(to)) if from <= to => Self { from, to: to.saturating_add(1).min(size) },
            (Ok(from), Err(_)) if to.is_empty() => Self { from, to: size },
            (Err(_), Ok(last)) if from.is_empty() => {
                Self { from: size.saturating_sub(last), to: size }
            }
            _ => return None,
        };
        Some(Some(range).filter(|range| range.from < range.to))
    }
}

struct Download {
    app: std::sync::Arc<AppState>,
    source: Source,
    at: u64,
    to: u64,
    _permit: OwnedSemaphorePermit,
}

impl Download {
    async fn read(&self) -> Result<Bytes, ReadError> {
        let bytes_max = u32::try_from(self.to - self.at).unwrap_or(u32::MAX).min(READ_BYTES_MAX);
        let from = ReadFrom::Offset(self.at);
        let mut bytes = self.source.read(&self.app, from, bytes_max, DurationMs(0)).await?.bytes;
        bytes.truncate(bytes_max as usize);
        Ok(bytes.into())
    }

    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        if self.at == self.to {
            return Ok(None);
        }
        let began = Instant::now();
        let bytes = loop {
            match self.read().await {
                Err(ReadError::Unavailable(_)) if began.elapsed() < UNREACHABLE_MAX => {
                    sleep(RETRY_AFTER).await;
                }
                read => break read.map_err(io::Error::other)?,
            }
        };
        if bytes.is_empty() {
            return Err(io::Error::other("the file was truncated while it was being read"));
        }
        self.at += bytes.len() as u64;
        Ok(Some((bytes, self)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_range_headers() {
        let range = |text| Range::parse(text, 100);
        assert_eq!(range("bytes=0-9"), Some(Some(Range { from: 0, to: 10 })));
        assert_eq!(range("bytes=90-"), Some(Some(Range { from: 90, to: 100 })));
        assert_eq!(range("bytes=90-1000"), Some(Some(Range { from: 90, to: 100 })));
        assert_eq!(range("bytes=-10"), Some(Some(Range { from: 90, to: 100 })));
        assert_eq!(range("bytes=100-"), Some(None));
        assert_eq!(range("bytes=-0"), Some(None));
        assert_eq!(range("bytes=0-1,5-6"), None);
        assert_eq!(range("bytes=9-0"), None);
        assert_eq!(range("lines=1-2"), None);
    }
}
