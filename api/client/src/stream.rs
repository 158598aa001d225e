//! Log and event streams that reconnect and resume automatically.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use quorate_model::RunId;
use quorate_wire::header::{END_MARK, INDEX, LOG_OFFSET, MARK_END};
use quorate_wire::view::{ChangeView, LogLine, LogStream};
use reqwest::Response;
use reqwest::header::{ACCEPT, HeaderName};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, root_cause};
use crate::run::path_of_task;

/// Idle timeout of a stream. The server sends a keep-alive every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

/// Maximum line length in bytes: enough for a task with the largest allowed outputs.
const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A stream fails after this many consecutive connections without an item, which indicates a
/// broken server.
const EMPTY_MAX: u32 = 20;

/// Delay before reconnecting after a connection without an item.
const EMPTY_PAUSE: Duration = Duration::from_millis(200);

/// Which part of a log to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Follows the log until the attempt finishes.
    pub follow: bool,
    /// Starts with this many last lines, instead of at `offset`.
    pub tail: Option<u64>,
    /// Starts at a relative time, such as `5m`, or at a timestamp.
    pub since: Option<String>,
    /// Starts at this byte offset; see [`LogLine::next`].
    pub offset: u64,
    /// Returns only stdout or only stderr.
    pub stream: Option<LogStream>,
}

/// The topics to watch. If none is set, all changes are watched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    /// These runs and their tasks.
    pub runs: Vec<RunId>,
    /// The runs and versions of these workflows.
    pub workflows: Vec<String>,
    /// Leader and worker changes.
    pub cluster: bool,
    /// Starts after this log index. Defaults to now.
    pub index: Option<u64>,
}

impl Client {
    /// Streams an attempt's log. Resumes after a lost connection. An error ends the stream.
    pub fn log(
        &self,
        run: RunId,
        task: &str,
        attempt: u32,
        query: LogQuery,
    ) -> impl Stream<Item = Result<LogLine, Error>> + Send + Unpin + use<> {
        let path = format!("{}/attempts/{attempt}/log", path_of_task(run, task));
        let lines = Lines { path, query, next: None };
        Reconnecting::new(self.clone(), lines).stream()
    }

    /// Streams changes. Resumes after a lost connection, which may repeat a change. A gap is
    /// always reported as a [`ChangeView::Reset`]. An error ends the stream.
    pub fn changes(
        &self,
        watch: Watch,
    ) -> impl Stream<Item = Result<ChangeView, Error>> + Send + Unpin + use<> {
        Reconnecting::new(self.clone(), Changes { watch, seen: None }).stream()
    }
}

/// Tracks the position in a stream, so that a new connection can resume there.
trait Resume: Send + 'static {
    type Item: DeserializeOwned + Send;

    /// Builds the request for the items after the last one received.
    fn request(&self, client: &Client) -> Request;

    /// Records the position at which a new connection starts.
    fn begin(&mut self, response: &Response);

    /// Advances the position past an item.
    fn advance(&mut self, item: &Self::Item);

    /// Whether the end of a response also ends the stream.
    fn ends(&self) -> bool;
}

struct Lines {
    path: String,
    query: LogQuery,
    next: Option<u64>,
}

impl Resume for Lines {
    type Item = LogLine;

    fn request(&self, client: &Client) -> Request {
        let LogQuery { follow, tail, since, offset, stream } = &self.query;
        let stream = stream.map(|stream| match stream {
            LogStream::Stdout => "stdout",
            LogStream::Stderr => "stderr",
        });
        let request =
            client.read(self.path.clone()).query("follow", follow).query_if("stream", stream);
        if let Some(next) = self.next {
            return request.query("offset", &next);
        }
        let request = request.query_if("since", since.as_deref());
        match tail {
            Some(tail) => request.query("tail", tail),
            None => request.query("offset", offset),
        }
    }

    fn begin(&mut self, response: &Response) {
        self.next = number(response, &LOG_OFFSET).or(self.next);
    }

    fn advance(&mut self, line: &LogLine) {
        self.next = Some(line.next);
    }

    fn ends(&self) -> bool {
        true
    }
}

struct Changes {
    watch: Watch,
    /// Log index of the last change received.
    seen: Option<u64>,
}

impl Resume for Changes {
    type Item = ChangeView;

    fn request(&self, _: &Client) -> Request {
        let Watch { runs, workflows, cluster, index } = &self.watch;
        let runs = runs.iter().map(|run| format!("run:{run}"));
        let workflows = workflows.iter().map(|name| format!("workflow:{name}"));
        let cluster = cluster.then(|| "cluster".to_owned());
        let topics: Vec<String> = runs.chain(workflows).chain(cluster).collect();
        let topics = (!topics.is_empty()).then(|| topics.join(","));
        let request = Request::get("/v1/events").query_if("topics", topics);
        match self.seen {
            Some(seen) => {
                request.header(HeaderName::from_static("last-event-id"), seen.to_string())
            }
            None => request.query_if("index", *index),
        }
    }

    fn begin(&mut self, response: &Response) {
        if self.seen.is_none() && self.watch.index.is_none() {
            self.watch.index = number(response, &INDEX);
        }
    }

    fn advance(&mut self, change: &ChangeView) {
        self.seen = change.index().or(self.seen);
    }

    /// The change stream is endless, so a closed response means that the server went away.
    fn ends(&self) -> bool {
        false
    }
}

fn number(response: &Response, name: &HeaderName) -> Option<u64> {
    response.headers().get(name)?.to_str().ok()?.parse().ok()
}

/// Reads an NDJSON stream across reconnects.
struct Reconnecting<R: Resume> {
    client: Client,
    resume: R,
    body: Option<BoxStream<'static, reqwest::Result<Bytes>>>,
    /// Runs while the body is read.
    following: BoxFuture<'static, Infallible>,
    /// The incomplete line read so far.
    open: Vec<u8>,
    /// Whether the response is complete only if it ends with the mark.
    marks_end: bool,
    items: VecDeque<R::Item>,
    /// Number of consecutive connections without an item.
    empty: u32,
}

impl<R: Resume> Reconnecting<R> {
    fn new(client: Client, resume: R) -> Self {
        let (open, items) = (Vec::new(), VecDeque::new());
        let following = Box::pin(client.clone().follow_members());
        Self { client, resume, body: None, following, open, marks_end: false, items, empty: 0 }
    }

    fn stream(self) -> impl Stream<Item = Result<R::Item, Error>> + Send + Unpin {
        let next = async |reader: Option<Self>| {
            let mut reader = reader?;
            match reader.next().await {
                Ok(Some(item)) => Some((Ok(item), Some(reader))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        };
        Box::pin(stream::unfold(Some(self), next))
    }

    async fn next(&mut self) -> Result<Option<R::Item>, Error> {
        loop {
            if let Some(item) = self.items.pop_front() {
                self.resume.advance(&item);
                self.empty = 0;
                return Ok(Some(item));
            }
            let Some(body) = &mut self.body else {
                self.connect().await?;
                continue;
            };
            let next = timeout(IDLE_TIMEOUT, select(&mut self.following, body.next())).await;
            let next = next.map(|either| match either {
                Either::Left((never, _)) => match never {},
                Either::Right((bytes, _)) => bytes,
            });
            match next {
                Ok(Some(Ok(bytes))) => self.push(&bytes)?,
                Ok(None) if self.resume.ends() && (!self.marks_end || self.open == END_MARK) => {
                    return Ok(None);
                }
                Ok(None) => self.disconnected("the server closed the connection").await?,
                Ok(Some(Err(error))) => self.disconnected(&root_cause(&error)).await?,
                Err(_) => self.disconnected("timed out waiting for data").await?,
            }
        }
    }

    async fn connect(&mut self) -> Result<(), Error> {
        let request = self.resume.request(&self.client).header(ACCEPT, "application/x-ndjson");
        let request = request.header(MARK_END, "true");
        let response = self.client.endpoints.open(request, self.client.deadline).await?;
        self.resume.begin(&response);
        self.marks_end = response.headers().contains_key(MARK_END);
        self.open.clear();
        self.body = Some(response.bytes_stream().boxed());
        Ok(())
    }

    /// Handles a lost connection. The next connection resumes at the same position.
    async fn disconnected(&mut self, reason: &str) -> Result<(), Error> {
        self.body = None;
        self.empty += 1;
        if self.empty > EMPTY_MAX {
            let addresses = self.client.addresses().join(", ");
            return Err(Error::Unreachable {
                addresses,
                reason: format!("stream interrupted: {reason}"),
            });
        }
        if self.empty > 1 {
            tokio::time::sleep(EMPTY_PAUSE).await;
        }
        Ok(())
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), Error> {
        for piece in bytes.split_inclusive(|&byte| byte == b'\n') {
            self.open.extend_from_slice(piece);
            if self.open.len() > LINE_BYTES_MAX {
                let reason = format!("a line exceeds {LINE_BYTES_MAX} bytes");
                return Err(Error::Unexpected { reason });
            }
            if !piece.ends_with(b"\n") {
                break;
            }
            let line = std::mem::take(&mut self.open);
            if line.len() > 1 {
                match serde_json::from_slice(&line) {
                    Ok(item) => self.items.push_back(item),
                    Err(error) if is_unknown_type(&line, &error) => {}
                    Err(error) => return Err(Error::Unexpected { reason: error.to_string() }),
                }
            }
        }
        Ok(())
    }
}

/// Whether a line has a type that only newer servers send.
fn is_unknown_type(line: &[u8], error: &serde_json::Error) -> bool {
    let line: Value = serde_json::from_slice(line).unwrap_or_default();
    let unknown = |of: &str| error.to_string().starts_with(&format!("unknown variant `{of}`"));
    line["type"].as_str().is_some_and(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_of_an_unknown_type_are_skipped() {
        let is_skipped = |line: &str| {
            let error = serde_json::from_str::<ChangeView>(line).unwrap_err();
            is_unknown_type(line.as_bytes(), &error)
        };
        assert!(is_skipped(r#"{"type": "moon.updated", "index": 7}"#));
        assert!(!is_skipped(r#"{"type": "schedules.updated"}"#));
        assert!(!is_skipped(r#"{"index": 7}"#));
    }
}
