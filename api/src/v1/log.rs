//! Reads an attempt's log: in full, the last lines, from an offset, or live.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::stream;
use quorate_model::{DurationMs, RunId, UnixMs};
use quorate_wire::header::LOG_OFFSET;
use quorate_wire::time::{Span, Time, now};
use quorate_wire::view::LogStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use crate::backend::{Chunk, READ_BYTES_MAX, READ_WAIT_MAX, ReadError, ReadFrom};
use crate::resource::file::{RETRY_AFTER, Source, UNREACHABLE_MAX, send};
use crate::resource::task::{AttemptSelector, find_attempt};
use crate::server::context::AppState;
use crate::server::error::{ApiError, bad_query};
use crate::server::log_lines::{Line, Lines};
use crate::server::request::{Path, Query, RequestContext};
use crate::server::response::ApiResult;

/// Bytes read per step of the binary search for a timestamp: enough for several lines.
const PROBE_BYTES: u32 = 16 * 1024;

/// Maximum value of `tail`.
const TAIL_MAX: u64 = 100_000;

pub(super) async fn get(
    Path((run, task, which)): Path<(RunId, String, AttemptSelector)>,
    context: RequestContext,
) -> ApiResult {
    let query =
        context.query(&["follow", "tail", "since", "offset", "stream", "format", "stale"])?;
    let wanted = Selection::of(query)?;
    let form = LineFormat::of(&context, query)?;
    context.refresh(query).await?;
    let (task, attempt) = find_attempt(&context.app, run, &task, which)?;
    let source = Source { task, attempt, artifact: None };
    let Some(form) = form else {
        return send(&context, source, HeaderValue::from_static("text/plain; charset=utf-8")).await;
    };
    let permit = context.app.open_stream()?;
    let from = match (wanted.from, wanted.since) {
        (ReadFrom::Offset(0), Some(since)) => {
            ReadFrom::Offset(seek_time(&context.app, &source, since).await?)
        }
        (from, _) => from,
    };
    let first = source.read(&context.app, from, READ_BYTES_MAX, DurationMs(0)).await?;
    let (offset, until) = (first.offset, (!wanted.follow).then_some(first.size));
    let reading = LogReader {
        app: Arc::clone(&context.app),
        source,
        form,
        since: wanted.since,
        stream: wanted.stream,
        lines: Lines::new(offset),
        next: offset,
        until,
        read: Some(first),
        reached: Instant::now(),
        _permit: permit,
    };
    let body = Body::from_stream(stream::try_unfold(Some(reading), LogReader::next));
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(form.media())),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        // Only `format=raw` supports byte ranges.
        (header::ACCEPT_RANGES, HeaderValue::from_static("none")),
        (LOG_OFFSET, HeaderValue::from(offset)),
        // The log is untrusted. Browsers must treat it as plain text.
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    ];
    Ok((headers, body).into_response())
}

/// Binary-searches the log for an offset from which to read the lines written since `since`. A few
/// earlier lines may follow that offset.
async fn seek_time(app: &AppState, source: &Source, since: UnixMs) -> Result<u64, ReadError> {
    let (mut from, mut to) = (0, source.size(app).await?);
    while to.saturating_sub(from) > u64::from(PROBE_BYTES) {
        let middle = from + (to - from) / 2;
        let place = ReadFrom::Offset(middle);
        let probe = source.read(app, place, PROBE_BYTES, DurationMs(0)).await?;
        match Lines::new(middle).push(&probe.bytes).first() {
            Some(line) if line.is_before(since) => from = line.next,
            Some(_) | None => to = middle,
        }
    }
    Ok(from)
}

/// The requested part of the log.
#[derive(Clone, Copy, Debug)]
struct Selection {
    from: ReadFrom,
    since: Option<UnixMs>,
    follow: bool,
    stream: Option<LogStream>,
}

impl Selection {
    fn of(query: Query<'_>) -> Result<Self, ApiError> {
        let (tail, offset) = (query.parsed("tail")?, query.parsed("offset")?);
        let from = match (tail, offset) {
            (None, offset) => ReadFrom::Offset(offset.unwrap_or(0)),
            (Some(tail), None) if tail <= TAIL_MAX => ReadFrom::Tail(tail),
            (Some(_), None) => {
                return Err(bad_query("tail", format!("must be at most {TAIL_MAX}")));
            }
            (Some(_), Some(_)) => return Err(bad_query("tail", "cannot be combined with offset")),
        };
        let stream = match query.one("stream")? {
            None => None,
            Some("stdout") => Some(LogStream::Stdout),
            Some("stderr") => Some(LogStream::Stderr),
            Some(_) => return Err(bad_query("stream", "must be stdout or stderr")),
        };
        let since = query.one("since")?.map(instant).transpose()?;
        Ok(Self { from, since, follow: query.flag("follow")?, stream })
    }
}

/// Parses a timestamp, or a duration before now.
fn instant(text: &str) -> Result<UnixMs, ApiError> {
    match (text.parse(), text.parse()) {
        (Ok(Span(ago)), _) => Ok(UnixMs(now().0.saturating_sub(ago.0))),
        (_, Ok(Time(at))) => Ok(at),
        (Err(_), Err(_)) => Err(bad_query(
            "since",
            "must be a duration such as 5m or a timestamp such as 2026-11-20T09:30:00Z",
        )),
    }
}

/// The output format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineFormat {
    /// Plain text, as the task wrote it.
    Text,
    /// One JSON object per line.
    Ndjson,
    /// One server-sent event per line. Its ID is the offset of the next line.
    Sse,
}

impl LineFormat {
    /// Returns the requested format, or `None` for the raw file.
    fn of(context: &RequestContext, query: Query<'_>) -> Result<Option<Self>, ApiError> {
        match query.one("format")? {
            None if context.accepts("application/x-ndjson") => Ok(Some(Self::Ndjson)),
            None if context.accepts("text/event-stream") => Ok(Some(Self::Sse)),
            None | Some("text") => Ok(Some(Self::Text)),
            Some("ndjson") => Ok(Some(Self::Ndjson)),
            Some("sse") => Ok(Some(Self::Sse)),
            Some("raw") => Ok(None),
            Some(_) => Err(bad_query("format", "must be text, ndjson, sse or raw")),
        }
    }

    fn media(self) -> &'static str {
        match self {
            Self::Text => "text/plain; charset=utf-8",
            Self::Ndjson => "application/x-ndjson",
            Self::Sse => "text/event-stream",
        }
    }

    fn write(self, line: &Line, out: &mut Vec<u8>) {
        let json = || serde_json::to_vec(&line.view()).expect("a line has string keys only");
        match self {
            Self::Text => out.extend_from_slice(&line.text),
            Self::Ndjson => out.extend(json()),
            Self::Sse => {
                out.extend(format!("id: {}\nevent: log\ndata: ", line.next).into_bytes());
                out.extend(json());
                out.extend_from_slice(b"\n");
            }
        }
        if self != Self::Text || !line.partial {
            out.push(b'\n');
        }
    }

    /// Returns the keep-alive bytes for an idle stream.
    fn ping(self) -> &'static [u8] {
        match self {
            Self::Text => b"",
            Self::Ndjson => b"\n",
            Self::Sse => b": ping\n\n",
        }
    }
}

/// The state of one open log stream.
struct LogReader {
    app: Arc<AppState>,
    source: Source,
    form: LineFormat,
    /// Earlier lines are skipped. Cleared at the first line that is not earlier.
    since: Option<UnixMs>,
    stream: Option<LogStream>,
    lines: Lines,
    /// Where to read next.
    next: u64,
    /// End offset, or `None` to follow until the attempt ends.
    until: Option<u64>,
    /// A chunk that has been read but not yet sent.
    read: Option<Chunk>,
    /// When the worker last responded.
    reached: Instant,
    _permit: OwnedSemaphorePermit,
}

impl LogReader {
    /// Returns the next bytes to send and the remaining state.
    async fn next(reading: Option<Self>) -> io::Result<Option<(Bytes, Option<Self>)>> {
        let Some(mut reading) = reading else { return Ok(None) };
        loop {
            let chunk = reading.chunk().await.map_err(io::Error::other)?;
            let is_idle = chunk.bytes.is_empty();
            let (text, is_over) = reading.format_chunk(chunk);
            if is_over {
                return Ok(Some((text, None)));
            }
            if !text.is_empty() {
                return Ok(Some((text, Some(reading))));
            }
            let ping = reading.form.ping();
            if is_idle && !ping.is_empty() {
                return Ok(Some((Bytes::from_static(ping), Some(reading))));
            }
        }
    }

    async fn chunk(&mut self) -> Result<Chunk, ReadError> {
        if let Some(chunk) = self.read.take() {
            return Ok(chunk);
        }
        let wait = if self.until.is_none() { READ_WAIT_MAX } else { DurationMs(0) };
        loop {
            let from = ReadFrom::Offset(self.next);
            match self.source.read(&self.app, from, READ_BYTES_MAX, wait).await {
                Ok(chunk) => {
                    self.reached = Instant::now();
                    return Ok(chunk);
                }
                Err(error @ ReadError::NotFound(_)) => return Err(error),
                Err(error @ ReadError::Unavailable(_)) => {
                    if self.reached.elapsed() > UNREACHABLE_MAX {
                        return Err(error);
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Formats a chunk, and returns whether it was the last one.
    fn format_chunk(&mut self, chunk: Chunk) -> (Bytes, bool) {
        let Chunk { offset, bytes, size, complete } = chunk;
        self.next = offset + bytes.len() as u64;
        let is_over = match self.until {
            Some(until) => self.next >= until || bytes.is_empty(),
            None => complete && self.next >= size,
        };
        let mut lines = self.lines.push(&bytes);
        // A log that grew during the response continues after this chunk, in the middle of a line.
        if is_over && complete && self.next >= size {
            lines.extend(self.lines.rest());
        }
        let mut text = Vec::new();
        for line in lines {
            if self.since.is_some_and(|since| line.is_before(since)) {
                continue;
            }
            self.since = None;
            if self.stream.is_none_or(|stream| stream == line.stream) {
                self.form.write(&line, &mut text);
            }
        }
        (text.into(), is_over)
    }
}
