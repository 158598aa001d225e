//! The log of an attempt: a part of it as lines of a page, and what is written from then on.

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

use super::ansi::{self, Look};
use super::api::Trouble;
use super::dress::Drawn;
use super::mark::Markup;
use super::visit::Visit;
use crate::server::error::Failure;
use crate::server::response::At;

/// Lines on a page: a screen shows fifty, and a browser lays out as many in a moment.
pub(super) const LINES_MAX: usize = 2_000;

/// How far before a page the earlier one begins, in bytes: about as many lines.
const PAGE_BYTES: u64 = 150 * 1_024;

/// How far before a line that was found the page begins on which it stands, in bytes.
const LEAD_BYTES: u64 = 8 * 1_024;

/// Words by which programs say what went wrong.
const TROUBLE: [&str; 6] = ["error", "fatal", "panic", "exception", "failed", "denied"];

/// How a worker begins to say that it writes down no more: no word of the task.
const NOTICE: &str = "quorate: output beyond ";

/// A line of a log.
#[derive(Clone, Debug, Template)]
#[template(
    ext = "html",
    source = r##"<li{% if page.is_empty() %} id="b{{ at }}"{% endif %}{% if is_stderr %} class="stderr"{% endif %}><a href="{{ self.place() }}">{{ time }}</a><span>{{ text }}</span></li>"##
)]
pub(super) struct Row {
    /// Where it begins in the log: its name.
    pub(super) at: u64,
    /// Where it stands among the others, if those are not here.
    page: String,
    time: String,
    is_stderr: bool,
    pub(super) text: Markup,
    /// What it says, without colours.
    pub(super) plain: String,
}

impl HtmlSafe for Row {}

impl Row {
    /// The way to it.
    pub(super) fn place(&self) -> String {
        format!("{}#b{}", self.page, self.at)
    }

    /// Whether the task said something with it.
    fn is_said(&self) -> bool {
        !self.plain.trim().is_empty() && !self.plain.starts_with(NOTICE)
    }

    /// Whether it uses a word for what went wrong.
    fn names_trouble(&self) -> bool {
        let text = self.plain.to_lowercase();
        TROUBLE.iter().any(|word| text.contains(word))
    }
}

/// The lines of a log out of what the API tells, each with the place where it begins.
#[derive(Clone, Debug, Default)]
struct Told {
    /// Where the next line begins.
    at: u64,
    /// Bytes of a line of the API that goes on.
    open: Vec<u8>,
    /// A line of the log that goes on.
    partial: Option<(u64, LogLine)>,
    /// How the last row ended.
    look: Look,
    /// Whether only some lines become rows: then that says nothing of the next.
    has_gaps: bool,
}

impl Told {
    /// Takes the next bytes, gives the lines that are complete with them.
    fn push(&mut self, bytes: &[u8]) -> Vec<(u64, LogLine)> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|&byte| byte == b'\n') {
            self.open.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let json = std::mem::take(&mut self.open);
                lines.extend(serde_json::from_slice(&json).ok().and_then(|line| self.add(line)));
            }
        }
        lines
    }

    fn add(&mut self, line: LogLine) -> Option<(u64, LogLine)> {
        let begin = std::mem::replace(&mut self.at, line.next);
        let (begin, line) = match self.partial.take() {
            Some((begin, open)) if open.stream == line.stream => {
                (begin, LogLine { line: open.line + &line.line, ts: open.ts, ..line })
            }
            _ => (begin, line),
        };
        if line.partial {
            self.partial = Some((begin, line));
            return None;
        }
        Some((begin, line))
    }

    fn row(&mut self, (at, line): (u64, LogLine)) -> Row {
        if self.has_gaps {
            self.look = Look::default();
        }
        let time = line.ts.split_once('T').map_or("", |(_, time)| time);
        Row {
            at,
            page: String::new(),
            time: time.get(..12).unwrap_or(time).trim_end_matches('Z').to_owned(),
            is_stderr: line.stream == LogStream::Stderr,
            text: Markup(ansi::html(&line.line, &mut self.look)),
            plain: ansi::plain(&line.line),
        }
    }
}

/// A part of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    pub(super) rows: Vec<Row>,
    /// Where it begins and ends.
    pub(super) begin: u64,
    pub(super) end: u64,
    /// Whether more was there behind it.
    pub(super) has_more: bool,
}

impl Part {
    /// The last lines, those from a place on, or those that contain a text.
    pub(super) async fn read(
        visit: &Visit,
        log: &str,
        from: Option<u64>,
        text: &str,
    ) -> Result<Self, Trouble> {
        let (tail, offset) = (LINES_MAX.to_string(), from.unwrap_or(0).to_string());
        let place = match (from, text) {
            (None, "") => ("tail", tail.as_str()),
            _ => ("offset", offset.as_str()),
        };
        Self::take(visit, log, place, text).await
    }

    /// The last lines of a log.
    pub(super) async fn end(visit: &Visit, log: &str, lines: usize) -> Result<Self, Trouble> {
        Self::take(visit, log, ("tail", &lines.to_string()), "").await
    }

    async fn take(
        visit: &Visit,
        log: &str,
        place: (&str, &str),
        text: &str,
    ) -> Result<Self, Trouble> {
        let query = [place, ("format", "ndjson"), ("stale", "true")];
        let response = visit.console.api.open(log, &query).await?;
        let begin =
            response.headers().get(LOG_OFFSET).and_then(|at| at.to_str().ok()?.parse().ok());
        let begin = begin.unwrap_or(0);
        let mut part = Self { begin, end: begin, ..Self::default() };
        let wanted = text.to_lowercase();
        let mut told = Told { at: begin, has_gaps: !wanted.is_empty(), ..Told::default() };
        let mut body = response.into_body().into_data_stream();
        while let Some(bytes) = body.next().await {
            let bytes =
                bytes.map_err(|error| Failure::new(Code::WorkerUnreachable, error.to_string()))?;
            for (at, line) in told.push(&bytes) {
                if part.rows.len() == LINES_MAX {
                    (part.has_more, part.end) = (true, at);
                    return Ok(part);
                }
                if contains(&line.line, &wanted) {
                    part.rows.push(told.row((at, line)));
                }
            }
        }
        // The piece of a line that nobody ended.
        let rest = told.partial.take().filter(|(_, line)| contains(&line.line, &wanted));
        part.rows.extend(rest.map(|line| told.row(line)));
        part.end = told.at;
        Ok(part)
    }

    /// Where an earlier part begins; `None` at the beginning of the log.
    pub(super) fn earlier(&self) -> Option<u64> {
        (self.begin > 0).then(|| self.begin.saturating_sub(PAGE_BYTES))
    }

    /// The line that most likely says what went wrong: the last that uses a word for it, else
    /// the last one written to standard error, else the last.
    pub(super) fn trouble(&self) -> Option<usize> {
        let last =
            |is: &dyn Fn(&Row) -> bool| self.rows.iter().rposition(|row| row.is_said() && is(row));
        last(&Row::names_trouble).or_else(|| last(&|row| row.is_stderr)).or_else(|| last(&|_| true))
    }

    /// Whether what went wrong may have been said before this part, as nothing in it says so.
    pub(super) fn is_silent(&self) -> bool {
        self.begin > 0 && !self.rows.iter().any(Row::names_trouble)
    }

    /// Has each line lead to where it stands in the log of an attempt, on the page of its task.
    pub(super) fn link(&mut self, task: &str, attempt: u32) {
        for row in &mut self.rows {
            let from = row.at.saturating_sub(LEAD_BYTES);
            row.page = format!("{task}?attempt={attempt}&from={from}");
        }
    }
}

/// Whether a line shows a text, given in lower case; colours may begin within it.
fn contains(line: &str, wanted: &str) -> bool {
    wanted.is_empty()
        || line.to_lowercase().contains(wanted)
        || (line.contains('\u{1b}') && ansi::plain(line).to_lowercase().contains(wanted))
}

/// `GET /runs/{run}/tasks/{task}/log?attempt=1&offset=0`: rows as they are written, one a line,
/// until the attempt has ended; an empty line now and then.
pub(super) async fn follow(At((run, task)): At<(RunId, Name)>, visit: Visit) -> Drawn {
    let number: u32 = visit.asked("attempt").parse().unwrap_or(1);
    let offset: u64 = visit.asked("offset").parse().unwrap_or(0);
    let path = format!("/v1/runs/{run}/tasks/{task}/attempts/{number}/log");
    let from = offset.to_string();
    let query = [("follow", "true"), ("format", "ndjson"), ("offset", &from), ("stale", "true")];
    let response = visit.console.api.open(&path, &query).await?;
    let following =
        (response.into_body().into_data_stream(), Told { at: offset, ..Told::default() });
    let body = Body::from_stream(stream::unfold(following, next));
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response())
}

type Following = (BodyDataStream, Told);

async fn next((mut body, mut told): Following) -> Option<(Result<Bytes, Error>, Following)> {
    let bytes = match body.next().await? {
        Ok(bytes) => bytes,
        // So does the answer break off, and the page asks again from where it is.
        Err(error) => return Some((Err(error), (body, told))),
    };
    let mut text = String::new();
    for line in told.push(&bytes) {
        text.push_str(&told.row(line).render().unwrap_or_default());
        text.push('\n');
    }
    if text.is_empty() {
        text.push('\n');
    }
    Some((Ok(text.into()), (body, told)))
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
            let mut told = Told::default();
            let lines = text.as_bytes().chunks(size).flat_map(|bytes| told.push(bytes));
            let lines: Vec<_> = lines.collect();
            let found: Vec<Row> = lines.into_iter().map(|line| told.row(line)).collect();
            let shown: Vec<_> = found.iter().map(|row| (row.at, row.text.0.as_str())).collect();
            assert_eq!(shown, [(0, "&lt;ab&gt;"), (20, "c")]);
            assert_eq!(found[0].time, "09:30:00.123");
        }
    }

    #[tokio::test]
    async fn a_log_that_breaks_off_has_not_ended() {
        let pieces = [Ok(json("a", 1, false)), Err(Error::new("the worker is gone"))];
        let body = Body::from_stream(stream::iter(pieces)).into_data_stream();
        let told: Vec<_> = stream::unfold((body, Told::default()), next).collect().await;
        assert!(matches!(&told[..], [Ok(_), Err(_)]), "{told:?}");
    }

    #[test]
    fn the_line_that_says_what_went_wrong_is_found() {
        let trouble = |lines: &[&str]| {
            let text: String = lines.iter().map(|line| json(line, 1, false)).collect();
            let mut told = Told::default();
            let lines = told.push(text.as_bytes()).into_iter();
            let rows = lines.map(|line| told.row(line)).collect();
            Part { rows, ..Part::default() }.trouble()
        };
        assert_eq!(trouble(&["a", "E:ValueError: x", "E:hint", "bye", ""]), Some(1));
        assert_eq!(trouble(&["a", "E:oh", "bye", ""]), Some(1));
        assert_eq!(trouble(&["a", "bye", " "]), Some(1));
        assert_eq!(trouble(&["a", "quorate: output beyond 10 MiB is dropped"]), Some(0));
        assert_eq!(trouble(&[]), None);
    }
}
