//! Parses task logs in the workers' format: `TIME stdout|stderr F|P TEXT`.

use jiff::Timestamp;
use quorate_model::UnixMs;
use quorate_wire::time::Time;
use quorate_wire::view::{LogLine, LogStream};

/// Longer lines are split. Workers already split lines at a much smaller size.
const LINE_BYTES_MAX: usize = 1024 * 1024;

/// A full or partial line of task output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// Timestamp, or empty if the worker recorded none.
    ts: String,
    pub(crate) stream: LogStream,
    /// The raw bytes, without the line feed.
    pub(crate) text: Vec<u8>,
    /// Whether the text continues in the next line of the same stream.
    pub(crate) partial: bool,
    /// Byte offset of the next line.
    pub(crate) next: u64,
}

impl Line {
    /// Converts to the wire type, replacing invalid UTF-8.
    pub(crate) fn view(&self) -> LogLine {
        let line = String::from_utf8_lossy(&self.text).into_owned();
        let (ts, stream) = (self.ts.clone(), self.stream);
        LogLine { ts, stream, line, partial: self.partial, next: self.next }
    }

    /// Whether the line was written before `instant`, by the worker's clock.
    pub(crate) fn is_before(&self, instant: UnixMs) -> bool {
        self.ts.parse().is_ok_and(|Time(at)| at < instant)
    }
}

/// Splits a chunked byte stream into lines.
#[derive(Clone, Debug)]
pub(crate) struct Lines {
    /// Byte offset after the last complete line.
    next: u64,
    /// The incomplete line read so far.
    open: Vec<u8>,
    /// Whether the very first bytes may be the middle of a line.
    is_first: bool,
}

impl Lines {
    /// Starts at a byte offset in the log.
    pub(crate) fn new(offset: u64) -> Self {
        Self { next: offset, open: Vec::new(), is_first: offset > 0 }
    }

    /// Consumes a chunk and returns the lines that it completes.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Vec<Line> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|&byte| byte == b'\n') {
            self.open.extend_from_slice(piece);
            if piece.ends_with(b"\n") || self.open.len() >= LINE_BYTES_MAX {
                lines.extend(self.rest());
            }
        }
        lines
    }

    /// Returns the buffered line, even if it has no line feed.
    pub(crate) fn rest(&mut self) -> Option<Line> {
        if self.open.is_empty() {
            return None;
        }
        let line = std::mem::take(&mut self.open);
        self.next += line.len() as u64;
        let is_first = std::mem::take(&mut self.is_first);
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        match parse(text, self.next) {
            // The start offset was in the middle of a line. Skip the fragment.
            Some(line) if is_first && line.ts.parse::<Timestamp>().is_err() => None,
            None if is_first => None,
            Some(line) => Some(line),
            None => Some(Line {
                ts: String::new(),
                stream: LogStream::Stdout,
                text: text.to_vec(),
                partial: false,
                next: self.next,
            }),
        }
    }
}

fn parse(line: &[u8], next: u64) -> Option<Line> {
    let mut words = line.splitn(4, |&byte| byte == b' ');
    let ts = std::str::from_utf8(words.next()?).ok()?;
    let stream = match words.next()? {
        b"stdout" => LogStream::Stdout,
        b"stderr" => LogStream::Stderr,
        _ => return None,
    };
    let partial = match words.next()? {
        b"F" => false,
        b"P" => true,
        _ => return None,
    };
    let text = words.next().unwrap_or_default().to_vec();
    Some(Line { ts: ts.to_owned(), stream, text, partial, next })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &[u8] = b"2026-11-20T09:30:00.1Z stdout F one\n\
        2026-11-20T09:30:00.2Z stderr P tw\n\
        2026-11-20T09:30:00.3Z stderr F o  o\n\
        2026-11-20T09:30:00.4Z stdout F \n\
        not ours\n\
        2026-11-20T09:30:00.5Z stdout F end";

    fn shown(lines: &[Line]) -> Vec<(&str, LogStream, bool)> {
        lines.iter().map(|l| (str::from_utf8(&l.text).unwrap(), l.stream, l.partial)).collect()
    }

    #[test]
    fn result_does_not_depend_on_chunk_size() {
        let expected = [
            ("one", LogStream::Stdout, false),
            ("tw", LogStream::Stderr, true),
            ("o  o", LogStream::Stderr, false),
            ("", LogStream::Stdout, false),
            ("not ours", LogStream::Stdout, false),
            ("end", LogStream::Stdout, false),
        ];
        for size in [1, 2, 7, 40, 1_000] {
            let mut lines = Lines::new(0);
            let mut all: Vec<_> = LOG.chunks(size).flat_map(|piece| lines.push(piece)).collect();
            assert_eq!(shown(&all), expected[..5]);
            all.extend(lines.rest());
            assert_eq!(shown(&all), expected);
            assert_eq!(all[5].next, LOG.len() as u64);
            assert_eq!(lines.rest(), None);
        }
    }

    #[test]
    fn resumes_at_the_offset_of_a_line() {
        let all = Lines::new(0).push(LOG);
        let from = usize::try_from(all[0].next).unwrap();
        let rest = Lines::new(all[0].next).push(&LOG[from..]);
        assert_eq!(rest, all[1..]);
    }

    #[test]
    fn skips_a_partial_line_only_at_the_start() {
        let lines = Lines::new(3).push(&LOG[3..]);
        assert_eq!(shown(&lines)[0], ("tw", LogStream::Stderr, true));
        assert_eq!(lines.len(), 4);
    }

    #[test]
    fn splits_an_overlong_line() {
        let mut lines = Lines::new(0);
        let long = vec![b'x'; LINE_BYTES_MAX + 1];
        assert_eq!(lines.push(&long).len(), 1);
        assert!(lines.open.len() <= LINE_BYTES_MAX);
    }
}
