//! The log viewer: renders part of an attempt's log and streams new lines.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::Error;
use axum::body::{Body, BodyDataStream};
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use quorate_model::{Name, RunId};
use quorate_wire::error::Code;
use quorate_wire::header::LOG_OFFSET;
use quorate_wire::view::{LogLine, LogStream};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::render::PageResult;
use crate::console::widgets::Markup;
use crate::console::widgets::ansi::{self, Style};
use crate::server::error::ApiError;
use crate::server::request::Path;

/// Maximum lines per page. A browser still lays out this many quickly.
pub(crate) const LINES_MAX: usize = 2_000;

/// How far back the previous page may start, in bytes.
const PAGE_BYTES: u64 = 150 * 1_024;

/// Bytes of context shown before a linked line.
const LEAD_BYTES: u64 = 8 * 1_024;

/// Words that indicate an error line.
const ERROR_WORDS: [&str; 6] = ["error", "fatal", "panic", "exception", "failed", "denied"];

/// Prefixes of the worker's notices that do not explain a failure.
const NOTICES: [&str; 2] = ["quorate: output beyond ", "quorate: warning: killed "];

/// A line of a log.
#[derive(Clone, Debug, Template)]
#[template(
    ext = "html",
    source = r##"<li{% if page.is_empty() %} id="b{{ at }}"{% endif %}{% if is_stderr %} class="stderr"{% endif %}><a href="{{ self.place() }}">{{ time }}</a><span>{{ text }}</span></li>"##
)]
pub(crate) struct Row {
    /// The line's byte offset in the log, which also serves as its anchor.
    pub(crate) at: u64,
    /// The page that shows the line in context. Empty for the current page.
    page: String,
    time: String,
    is_stderr: bool,
    pub(crate) text: Markup,
    /// The text without escape sequences.
    pub(crate) plain: String,
}

impl HtmlSafe for Row {}

impl Row {
    /// Returns the link to this line.
    pub(crate) fn place(&self) -> String {
        format!("{}#b{}", self.page, self.at)
    }

    fn link(&mut self, task: &str, attempt: u32) {
        self.page = format!("{task}?attempt={attempt}&from={}", self.at.saturating_sub(LEAD_BYTES));
    }

    /// Whether the line is non-blank output of the task itself.
    fn is_output(&self) -> bool {
        let is_notice = NOTICES.iter().any(|notice| self.plain.starts_with(notice));
        !self.plain.trim().is_empty() && !is_notice
    }

    /// Whether the line contains an error word.
    fn has_error_word(&self) -> bool {
        let text = self.plain.to_lowercase();
        ERROR_WORDS.iter().any(|word| text.contains(word))
    }
}

/// Decodes the API's NDJSON log stream into complete lines with their byte offsets.
#[derive(Clone, Debug, Default)]
struct LineDecoder {
    /// Byte offset of the next line.
    at: u64,
    /// The incomplete JSON line read so far.
    open: Vec<u8>,
    /// A partial log line that waits for its continuation.
    partial: Option<(u64, LogLine)>,
    /// The text style at the end of the last row.
    style: Style,
    /// The text that a search wants, in lower case. A style then does not carry over to the next row.
    wanted: String,
    /// The attempt to which the rows of a followed search link.
    attempt: u32,
}

impl LineDecoder {
    /// Consumes a chunk and returns the lines that it completes.
    fn push(&mut self, bytes: &[u8]) -> Vec<(u64, LogLine)> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|&byte| byte == b'\n') {
            self.open.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let json = std::mem::take(&mut self.open);
                if let Ok(line) = serde_json::from_slice(&json) {
                    self.add(line, &mut lines);
                }
            }
        }
        lines
    }

    fn add(&mut self, line: LogLine, lines: &mut Vec<(u64, LogLine)>) {
        let begin = std::mem::replace(&mut self.at, line.next);
        let (begin, line) = match self.partial.take() {
            Some((begin, open)) if open.stream == line.stream => {
                (begin, LogLine { line: open.line + &line.line, ts: open.ts, ..line })
            }
            // A line of the other stream ends the row.
            interrupted => {
                lines.extend(interrupted);
                (begin, line)
            }
        };
        if line.partial {
            self.partial = Some((begin, line));
        } else {
            lines.push((begin, line));
        }
    }

    /// Returns a provisional row if the incomplete line is a progress bar. Later rows with the
    /// same offset replace it.
    fn progress_row(&mut self) -> Option<Row> {
        let (at, open) = self.partial.as_ref().filter(|(_, open)| open.line.contains('\r'))?;
        let line = ansi::last_write(&open.line).to_owned();
        let latest = (*at, LogLine { ts: open.ts.clone(), line, ..*open });
        let style = self.style;
        let row = self.row(latest);
        self.style = style;
        Some(row)
    }

    fn row(&mut self, (at, line): (u64, LogLine)) -> Row {
        if !self.wanted.is_empty() {
            self.style = Style::default();
        }
        let time = line.ts.split_once('T').map_or("", |(_, time)| time);
        Row {
            at,
            page: String::new(),
            time: time.get(..12).unwrap_or(time).trim_end_matches('Z').to_owned(),
            is_stderr: line.stream == LogStream::Stderr,
            text: Markup(ansi::html(&line.line, &mut self.style)),
            plain: ansi::plain(&line.line),
        }
    }
}

/// A part of a log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Part {
    pub(crate) rows: Vec<Row>,
    /// The byte range.
    pub(crate) begin: u64,
    pub(crate) end: u64,
    /// Whether the log continues after this part.
    pub(crate) has_more: bool,
    /// The name and text of each `::detail` line. These lines are not among the rows.
    pub(crate) details: Vec<(String, String)>,
    /// The text of the last `::label` line.
    pub(crate) label: Option<String>,
}

impl Part {
    /// Reads the last lines, the lines starting at offset `from`, or the lines that contain `text`.
    pub(crate) async fn read(
        context: &PageContext,
        log: &str,
        from: Option<u64>,
        text: &str,
    ) -> Result<Self, PageError> {
        let (tail, offset) = (LINES_MAX.to_string(), from.unwrap_or(0).to_string());
        let place = match (from, text) {
            (None, "") => ("tail", tail.as_str()),
            _ => ("offset", offset.as_str()),
        };
        Self::take(context, log, place, text, LINES_MAX, u64::MAX).await
    }

    /// Reads the lines that start before the offset `until`, as many as fit on a page.
    pub(crate) async fn before(
        context: &PageContext,
        log: &str,
        until: u64,
    ) -> Result<Self, PageError> {
        let from = until.saturating_sub(PAGE_BYTES).to_string();
        let mut part = Self::take(context, log, ("offset", &from), "", usize::MAX, until).await?;
        // The first line may have lost its start, so the next page shows it.
        let cut = usize::from(part.begin > 0 && part.rows.len() > 1);
        let extra = part.rows.len().saturating_sub(LINES_MAX).max(cut);
        if extra > 0 {
            part.rows.drain(..extra);
            part.begin = part.rows[0].at;
        }
        Ok(part)
    }

    /// Reads the last lines of a log.
    pub(crate) async fn end(
        context: &PageContext,
        log: &str,
        lines: usize,
    ) -> Result<Self, PageError> {
        Self::take(context, log, ("tail", &lines.to_string()), "", LINES_MAX, u64::MAX).await
    }

    /// Reads the first lines of a log.
    pub(crate) async fn start(
        context: &PageContext,
        log: &str,
        lines: usize,
    ) -> Result<Self, PageError> {
        Self::take(context, log, ("offset", "0"), "", lines, u64::MAX).await
    }

    /// Keeps a line that describes the attempt. Returns `false` for any other line.
    fn note(&mut self, line: &str) -> bool {
        if let Some(label) = line.strip_prefix("::label ") {
            self.label = Some(label.to_owned());
            return true;
        }
        let Some(detail) = line.strip_prefix("::detail ") else { return false };
        let (name, text) = detail.split_once(' ').unwrap_or((detail, ""));
        match self.details.last_mut().filter(|(known, _)| known == name) {
            Some((_, known)) => known.extend(["\n", text]),
            None => self.details.push((name.to_owned(), text.to_owned())),
        }
        true
    }

    async fn take(
        context: &PageContext,
        log: &str,
        place: (&str, &str),
        text: &str,
        lines_max: usize,
        until: u64,
    ) -> Result<Self, PageError> {
        let query = [place, ("format", "ndjson"), ("stale", "true")];
        let response = context.console.api.open(log, &query).await?;
        let begin =
            response.headers().get(LOG_OFFSET).and_then(|at| at.to_str().ok()?.parse().ok());
        let begin = begin.unwrap_or(0);
        let mut part = Self { begin, end: begin, ..Self::default() };
        let wanted = text.to_lowercase();
        let mut decoder =
            LineDecoder { at: begin, wanted: wanted.clone(), ..LineDecoder::default() };
        let mut body = response.into_body().into_data_stream();
        let mut noted = 0;
        while let Some(bytes) = body.next().await {
            let bytes =
                bytes.map_err(|error| ApiError::new(Code::WorkerUnreachable, error.to_string()))?;
            for (at, line) in decoder.push(&bytes) {
                if part.rows.len() + noted == lines_max || at >= until {
                    (part.has_more, part.end) = (true, at);
                    return Ok(part);
                }
                if wanted.is_empty() && part.note(&line.line) {
                    noted += 1;
                } else if contains(&line.line, &wanted) {
                    part.rows.push(decoder.row((at, line)));
                }
            }
        }
        // The log may end with an unterminated line.
        let rest = decoder.partial.take().filter(|(_, line)| contains(&line.line, &wanted));
        part.rows.extend(rest.map(|line| decoder.row(line)));
        part.end = decoder.at;
        Ok(part)
    }

    /// Finds the line that most likely explains a failure: the last with an error word, else the
    /// last on stderr, else the last line.
    pub(crate) fn trouble(&self) -> Option<usize> {
        let last = |is: &dyn Fn(&Row) -> bool| {
            self.rows.iter().rposition(|row| row.is_output() && is(row))
        };
        last(&Row::has_error_word)
            .or_else(|| last(&|row| row.is_stderr))
            .or_else(|| last(&|_| true))
    }

    /// Whether the error may be earlier in the log, because this part has no error word.
    pub(crate) fn is_silent(&self) -> bool {
        self.begin > 0 && !self.rows.iter().any(Row::has_error_word)
    }

    /// Links each line to its position in the attempt's log on the task page.
    pub(crate) fn link(&mut self, task: &str, attempt: u32) {
        self.rows.iter_mut().for_each(|row| row.link(task, attempt));
    }
}

/// Whether a line contains the lower-case string `wanted`, even with color codes inside the match.
fn contains(line: &str, wanted: &str) -> bool {
    wanted.is_empty()
        || line.to_lowercase().contains(wanted)
        || (line.contains('\u{1b}') && ansi::plain(line).to_lowercase().contains(wanted))
}

/// `GET /runs/{run}/tasks/{task}/log?attempt=1&offset=0`: streams one HTML row per line until the
/// attempt finishes. Empty lines are heartbeats. `find` filters the lines.
pub(crate) async fn follow(
    Path((run, task)): Path<(RunId, Name)>,
    context: PageContext,
) -> PageResult {
    let number: u32 = context.param("attempt").parse().unwrap_or(1);
    let offset: u64 = context.param("offset").parse().unwrap_or(0);
    let path = format!("/v1/runs/{run}/tasks/{task}/attempts/{number}/log");
    let from = offset.to_string();
    let query = [("follow", "true"), ("format", "ndjson"), ("offset", &from), ("stale", "true")];
    let response = context.console.api.open(&path, &query).await?;
    let following = (
        response.into_body().into_data_stream(),
        LineDecoder {
            at: offset,
            wanted: context.param("find").to_lowercase(),
            attempt: number,
            ..LineDecoder::default()
        },
    );
    let body = Body::from_stream(stream::unfold(following, next));
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response())
}

type Follower = (BodyDataStream, LineDecoder);

async fn next((mut body, mut decoder): Follower) -> Option<(Result<Bytes, Error>, Follower)> {
    let bytes = match body.next().await? {
        Ok(bytes) => bytes,
        // Abort the response too. The page then reconnects from its current offset.
        Err(error) => return Some((Err(error), (body, decoder))),
    };
    let (mut text, before) = (String::new(), decoder.at);
    let mut rows: Vec<_> = decoder.push(&bytes).into_iter().map(|line| decoder.row(line)).collect();
    if decoder.at > before {
        rows.extend(decoder.progress_row());
    }
    for mut row in rows.into_iter().filter(|row| contains(&row.plain, &decoder.wanted)) {
        if !decoder.wanted.is_empty() {
            row.link("", decoder.attempt);
        }
        text.push_str(&row.render().unwrap_or_default());
        text.push('\n');
    }
    if text.is_empty() {
        text.push('\n');
    }
    Some((Ok(text.into()), (body, decoder)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(line: &str, next: u64, is_partial: bool) -> String {
        let stream = if line.starts_with("E:") { "stderr" } else { "stdout" };
        format!(
            "{{\"ts\":\"2026-11-20T09:30:00.123456Z\",\"stream\":\"{stream}\",\"line\":\"{line}\",\
             \"partial\":{is_partial},\"next\":{next}}}\n"
        )
    }

    #[test]
    fn pieces_of_a_line_become_one_row() {
        let text = json("<a", 10, true) + "\n" + &json("b>", 20, false) + &json("c", 30, false);
        for size in [1, 7, 1_000] {
            let mut decoder = LineDecoder::default();
            let lines = text.as_bytes().chunks(size).flat_map(|bytes| decoder.push(bytes));
            let lines: Vec<_> = lines.collect();
            let found: Vec<Row> = lines.into_iter().map(|line| decoder.row(line)).collect();
            let shown: Vec<_> = found.iter().map(|row| (row.at, row.text.0.as_str())).collect();
            assert_eq!(shown, [(0, "&lt;ab&gt;"), (20, "c")]);
            assert_eq!(found[0].time, "09:30:00.123");
        }
    }

    #[test]
    fn partial_line_is_kept_when_the_other_stream_interrupts_it() {
        let text = json("E:10%", 10, true) + &json("a", 20, false);
        let lines = LineDecoder::default().push(text.as_bytes());
        let shown: Vec<_> = lines.iter().map(|(at, line)| (*at, line.line.as_str())).collect();
        assert_eq!(shown, [(0, "E:10%"), (10, "a")]);
    }

    #[tokio::test]
    async fn followed_progress_bar_is_sent_as_the_same_row() {
        let pieces = [json("1%\\r", 1, true), json("2%\\r", 2, true), json("done", 3, false)];
        let body = Body::from_stream(stream::iter(pieces.map(Ok::<_, Error>))).into_data_stream();
        let chunks: Vec<_> = stream::unfold((body, LineDecoder::default()), next).collect().await;
        assert_eq!(chunks.len(), 3);
        for (chunk, text) in chunks.into_iter().zip([">1%<", ">2%<", ">done<"]) {
            let row = String::from_utf8(chunk.unwrap().to_vec()).unwrap();
            assert!(row.starts_with("<li id=\"b0\"") && row.contains(text), "{row}");
        }
    }

    #[tokio::test]
    async fn interrupted_log_stream_ends_with_an_error() {
        let pieces = [Ok(json("a", 1, false)), Err(Error::new("the worker is gone"))];
        let body = Body::from_stream(stream::iter(pieces)).into_data_stream();
        let chunks: Vec<_> = stream::unfold((body, LineDecoder::default()), next).collect().await;
        assert!(matches!(&chunks[..], [Ok(_), Err(_)]), "{chunks:?}");
    }

    #[test]
    fn finds_the_line_that_explains_a_failure() {
        let trouble = |lines: &[&str]| {
            let text: String = lines.iter().map(|line| json(line, 1, false)).collect();
            let mut decoder = LineDecoder::default();
            let lines = decoder.push(text.as_bytes()).into_iter();
            let rows = lines.map(|line| decoder.row(line)).collect();
            Part { rows, ..Part::default() }.trouble()
        };
        assert_eq!(trouble(&["a", "E:ValueError: x", "E:hint", "bye", ""]), Some(1));
        assert_eq!(trouble(&["a", "E:oh", "bye", ""]), Some(1));
        assert_eq!(trouble(&["a", "bye", " "]), Some(1));
        assert_eq!(trouble(&["a", "quorate: output beyond 10 MiB is dropped"]), Some(0));
        assert_eq!(trouble(&[]), None);
    }
}
