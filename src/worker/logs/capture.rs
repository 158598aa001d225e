//! Captures a running task's stdout and stderr into its log file, line by line.

mod backlog;
mod checkpoint;
mod fed;
mod progress;

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufRead as _, Write as _};
use std::ops::RangeInclusive;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use jiff::Timestamp;
use quorate_model::workflow::Resources;
use quorate_runtime::protocol::mask::{Masked, Masks};
use quorate_wire::view::size_text;
use tokio::net::unix::pipe;
use tokio::time::Instant;

use super::Follow;
use crate::sys;
use crate::workspace::mid_line::MidLine;
use crate::workspace::outputs::{LINE_PREFIX, Outputs};
use crate::workspace::{AttemptDir, open_plain};
use backlog::Backlog;

pub(crate) use checkpoint::Checkpoints;

/// The default size at which the log of one attempt is cut, which protects the disk.
pub const LOG_BYTES_DEFAULT: u64 = 10 * 1024 * 1024;

/// The valid sizes: from a few long lines to a log that can still be replicated.
pub const LOG_BYTES_RANGE: RangeInclusive<u64> = 64 << 10..=1 << 30;

/// How much of the tail of an oversized log is kept, since programs usually print errors last.
const END_BYTES_MAX: usize = 64 * 1024;

/// Extra space beyond the limit for `::output` lines and their timestamps. This is far more than
/// the size limit for outputs.
const OUTPUTS_BYTES_MAX: u64 = 1024 * 1024;

/// The prefix of the line that marks a full log. Later agents and the console match on it, so it
/// must not change.
const FULL: &str = "quorate: output beyond";

/// Longer lines are written in pieces, so that an endless line needs bounded memory.
pub(crate) const LINE_BYTES_MAX: usize = 16 * 1024;

/// The read buffer size, equal to the capacity of a pipe.
const READ_BYTES: usize = 64 * 1024;

thread_local! {
    /// Shared by all attempts. They run on one thread, and none holds it across an await.
    static READ: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// One output stream of a task and its incomplete last line.
#[derive(Debug)]
struct Stream {
    name: &'static str,
    pipe: Option<pipe::Receiver>,
    /// The bytes after the last newline.
    partial: Vec<u8>,
    /// Part of the current line is already in the log.
    is_split: bool,
    /// The start of that part, if an earlier agent wrote it or the line is an `::output` line.
    carried: Vec<u8>,
    /// The end of that part, where a marker in the middle of the line may start.
    tail: Vec<u8>,
    /// That part has a carriage return, so the rest of the line is shown as progress too.
    is_progress: bool,
    /// Masks secrets in the stream.
    masked: Masked,
}

/// The two pipes of a task, and the file that they go to.
#[derive(Debug)]
pub(crate) struct Capture {
    stdout: Stream,
    stderr: Stream,
    log: Log,
    checkpoints: Option<Checkpoints>,
    /// When pending progress is written to the log.
    progress_due: Option<Instant>,
    /// The outputs that the task printed on stdout.
    pub(crate) outputs: Outputs,
    /// Part of stdout may be missing from the log, because the log is full or cannot be written.
    pub(crate) has_lost_stdout: bool,
}

impl Capture {
    /// Captures two pipes into a log file, which is created when the first line arrives.
    pub(crate) fn new(
        stdout: pipe::Receiver,
        stderr: pipe::Receiver,
        place: AttemptDir,
        follow: Arc<Follow>,
        masks: &Masks,
    ) -> Self {
        Self::over([Some(stdout), Some(stderr)], place, follow, masks)
    }

    fn over(
        [stdout, stderr]: [Option<pipe::Receiver>; 2],
        place: AttemptDir,
        follow: Arc<Follow>,
        masks: &Masks,
    ) -> Self {
        let (bytes_max, state) = (follow.bytes_max, Writing::Open);
        let (end, backlog) = Default::default();
        let log = Log { place, file: None, bytes: 0, bytes_max, state, end, backlog, follow };
        let stream = |name, pipe| Stream::new(name, pipe, Masked::new(masks.clone()));
        let (stdout, stderr) = (stream("stdout", stdout), stream("stderr", stderr));
        let (outputs, has_lost_stdout) = (Outputs::default(), false);
        Self {
            stdout,
            stderr,
            log,
            checkpoints: None,
            progress_due: None,
            outputs,
            has_lost_stdout,
        }
    }

    /// Resumes a capture that an earlier agent began.
    pub(crate) fn resume(
        stdout: pipe::Receiver,
        stderr: pipe::Receiver,
        place: AttemptDir,
        follow: Arc<Follow>,
        masks: &Masks,
    ) -> Self {
        let mut new = Self::new(stdout, stderr, place, follow, masks);
        for stream in [&mut new.stdout, &mut new.stderr] {
            stream.masked = Masked::resume(masks.clone());
        }
        new.recall_log();
        new
    }

    fn recall_log(&mut self) {
        let path = self.log.place.log();
        match open_plain(File::options().read(true), &path) {
            Ok(file) => self.recall(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the existing task log");
                self.log.state = Writing::Over;
            }
        }
        self.has_lost_stdout = self.log.state != Writing::Open;
    }

    /// Restores state from the existing log: its size, the outputs and any incomplete lines.
    fn recall(&mut self, file: File) {
        let mut lines = io::BufReader::new(file);
        let mut line = Vec::new();
        // On a read error, use what was read so far.
        while lines.read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
            let begin = self.log.bytes;
            self.log.bytes += line.len() as u64;
            let text = line.strip_suffix(b"\n").unwrap_or(&line);
            let mut fields = text.splitn(4, |&byte| byte == b' ').skip(1);
            let (name, piece, text) = (fields.next(), fields.next(), fields.next());
            let text = text.unwrap_or_default();
            // A task can print the marker itself, for example when it shows another task's log.
            let here = begin..=self.log.bytes + LINE_BYTES_MAX as u64;
            let cut_at = size_in_marker(text).filter(|size| here.contains(size));
            if let (Some(bytes_max), Some(b"stderr")) = (cut_at, name) {
                // The earlier agent may have had another limit.
                (self.log.state, self.log.bytes_max) = (Writing::Full, bytes_max);
                self.stdout.carried.clear();
            }
            let stream = if name == Some(b"stdout") { &mut self.stdout } else { &mut self.stderr };
            if self.log.state == Writing::Full {
                // The rest of an incomplete line may have been dropped.
                stream.carried.clear();
                stream.tail.clear();
            }
            extend_tail(&mut stream.tail, text);
            stream.carried.extend_from_slice(text);
            stream.carried.truncate(LINE_BYTES_MAX + 1);
            stream.is_split = piece == Some(b"P");
            if !stream.is_split {
                let text = std::mem::take(&mut stream.carried);
                let tail = std::mem::take(&mut stream.tail);
                if name == Some(b"stdout") {
                    output_in(&text, &tail, &mut self.outputs);
                }
            }
            line.clear();
        }
        if self.log.state == Writing::Full {
            self.stdout.begin_again();
        } else {
            // If the limit was lowered, the log is cut here, with the usual marker.
            self.log.bytes_max = self.log.bytes_max.max(self.log.bytes);
        }
        self.log.follow.grown(self.log.bytes);
    }

    /// Completes the log.
    pub(super) fn close(self) -> (AttemptDir, Arc<Follow>) {
        (self.log.place.clone(), Arc::clone(&self.log.follow))
    }

    /// Returns the size at which the log is cut, such as `10 MiB`.
    pub(crate) fn size_limit(&self) -> String {
        size_text(self.log.bytes_max)
    }

    /// The two pipes, stdout first.
    pub(crate) fn pipes(&self) -> [BorrowedFd<'_>; 2] {
        [&self.stdout, &self.stderr].map(|stream| {
            stream.pipe.as_ref().expect("pipes are open before the first read").as_fd()
        })
    }

    /// Adds a line of the worker's own to the log, as stderr.
    pub(crate) fn note(&mut self, text: &str) {
        let mut line = Vec::new();
        emit(&mut line, Timestamp::now(), "stderr", 'F', text.as_bytes());
        self.log.write(&line);
    }

    /// Reads until both pipes are closed. Cancel-safe.
    pub(crate) async fn pump(&mut self) {
        loop {
            let due = self.show_due_progress().into_iter().chain(self.log.write_due_backlog());
            let ready = match due.min() {
                Some(due) => match tokio::time::timeout_at(due, self.readable()).await {
                    Ok(ready) => ready,
                    Err(_) => continue,
                },
                None => self.readable().await,
            };
            let Some((is_stdout, ready)) = ready else { return };
            let read =
                READ.with_borrow_mut(|buffer| ready.and_then(|()| self.read(is_stdout, buffer)));
            let stream = if is_stdout { &mut self.stdout } else { &mut self.stderr };
            match read {
                Ok(false) => {}
                Ok(true) => stream.pipe = None,
                Err(error) => {
                    tracing::warn!(%error, "cannot read task output");
                    stream.pipe = None;
                }
            }
        }
    }

    /// Waits until a pipe is readable, and returns whether it is stdout. Returns `None` if both
    /// pipes are closed.
    async fn readable(&self) -> Option<(bool, io::Result<()>)> {
        Some(match (&self.stdout.pipe, &self.stderr.pipe) {
            (Some(out), Some(err)) => tokio::select! {
                ready = out.readable() => (true, ready),
                ready = err.readable() => (false, ready),
            },
            (Some(out), None) => (true, out.readable().await),
            (None, Some(err)) => (false, err.readable().await),
            (None, None) => return None,
        })
    }

    /// Reads the available data. Returns whether the pipe is closed.
    fn read(&mut self, is_stdout: bool, buffer: &mut [u8]) -> io::Result<bool> {
        let stream = if is_stdout { &self.stdout } else { &self.stderr };
        let Some(pipe) = &stream.pipe else { return Ok(true) };
        let (read, is_consumed) = match pipe.try_io(|| sys::peek(pipe.as_fd(), buffer)) {
            // Peeking needs two more descriptors, and a sandbox may forbid it.
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                (pipe.try_read(buffer), true)
            }
            peeked => (peeked, false),
        };
        let size = match read {
            Ok(size) => size,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        };
        if is_consumed {
            self.store_consumed(is_stdout, &buffer[..size]);
        } else {
            self.store_and_consume(is_stdout, &mut buffer[..size]);
        }
        Ok(size == 0)
    }

    /// Masks `bytes` and writes the complete lines. Empty `bytes` mean the end of the stream.
    fn store(&mut self, is_stdout: bool, bytes: &[u8]) {
        let stream = if is_stdout { &mut self.stdout } else { &mut self.stderr };
        let outputs = is_stdout.then_some(&mut self.outputs);
        let mut lines = Vec::new();
        let read = stream.masked.pass(bytes, bytes.is_empty());
        stream.split(&read, bytes.is_empty(), outputs, &mut lines);
        if !lines.is_empty() {
            self.log.write(&lines);
            self.has_lost_stdout |= is_stdout && self.log.state != Writing::Open;
        }
    }
}

impl Drop for Capture {
    /// Flushes the log and tells followers that it is complete. If the task outlives this agent,
    /// its incomplete last line is written so that the next agent can continue it.
    fn drop(&mut self) {
        let (now, mut pieces) = (Timestamp::now(), Vec::new());
        for stream in [&mut self.stdout, &mut self.stderr] {
            if stream.pipe.is_some() {
                stream.masked.hand_over(&mut stream.partial);
            }
            if stream.pipe.is_some() && !stream.partial.is_empty() {
                emit(&mut pieces, now, stream.name, 'P', &stream.partial);
            }
        }
        if !pieces.is_empty() {
            self.log.write(&pieces);
        }
        self.log.write_end();
        self.log.write_backlog();
        let has_failed = self.log.state == Writing::Over || self.log.backlog.has_missing_lines();
        self.log.follow.has_failed.store(has_failed, Ordering::Release);
        self.log.follow.end();
    }
}

impl Stream {
    fn new(name: &'static str, pipe: Option<pipe::Receiver>, masked: Masked) -> Self {
        let (partial, carried) = (Vec::new(), Vec::new());
        let (is_split, is_progress) = (false, false);
        Self { name, pipe, partial, is_split, carried, tail: Vec::new(), is_progress, masked }
    }

    /// A full log is only guaranteed to keep complete `::output` lines. If the carried text may be
    /// the start of one, buffer it so that it is written again together with the rest.
    fn begin_again(&mut self) {
        let carried = std::mem::take(&mut self.carried);
        if carried.iter().zip(LINE_PREFIX).all(|(is, wanted)| is == wanted) {
            self.partial = carried;
        }
        self.is_split = false;
    }

    /// Converts raw bytes into log lines.
    fn split(
        &mut self,
        mut read: &[u8],
        is_end: bool,
        mut outputs: Option<&mut Outputs>,
        lines: &mut Vec<u8>,
    ) {
        let now = Timestamp::now();
        while let Some(at) = read.iter().position(|&byte| byte == b'\n') {
            let (line, rest) = (&read[..at], &read[at + 1..]);
            read = rest;
            self.partial.extend_from_slice(line);
            self.pieces(now, lines);
            self.line(now, outputs.as_deref_mut(), lines);
        }
        self.partial.extend_from_slice(read);
        self.pieces(now, lines);
        if is_end && (!self.partial.is_empty() || self.is_split) {
            self.line(now, outputs, lines);
        }
    }

    /// Writes the full-size pieces of an overlong line.
    fn pieces(&mut self, now: Timestamp, lines: &mut Vec<u8>) {
        while self.partial.len() > LINE_BYTES_MAX {
            let rest = self.partial.split_off(whole_characters(&self.partial[..LINE_BYTES_MAX]));
            if self.may_be_output() {
                self.carried.extend_from_slice(&self.partial);
                self.carried.truncate(LINE_BYTES_MAX + 1);
            }
            emit(lines, now, self.name, 'P', &self.partial);
            extend_tail(&mut self.tail, &self.partial);
            self.is_split = true;
            self.partial = rest;
        }
    }

    /// Writes the line, or the last piece of it.
    fn line(&mut self, now: Timestamp, outputs: Option<&mut Outputs>, lines: &mut Vec<u8>) {
        emit(lines, now, self.name, 'F', &self.partial);
        match outputs {
            Some(outputs) if !self.is_split => output_in(&self.partial, &self.partial, outputs),
            Some(outputs) => {
                if !self.carried.is_empty() {
                    self.carried.extend_from_slice(&self.partial);
                }
                extend_tail(&mut self.tail, &self.partial);
                output_in(&self.carried, &self.tail, outputs);
            }
            None => {}
        }
        self.tail = Vec::new();
        self.partial.clear();
        self.carried.clear();
        (self.is_split, self.is_progress) = (false, false);
    }
}

/// Returns the length of `text` without an incomplete UTF-8 character at its end. Readers decode
/// each piece of a line by itself.
fn whole_characters(text: &[u8]) -> usize {
    let is_incomplete = |at: &usize| {
        str::from_utf8(&text[*at..])
            .is_err_and(|error| error.valid_up_to() == 0 && error.error_len().is_none())
    };
    (text.len().saturating_sub(3)..text.len()).find(is_incomplete).unwrap_or(text.len())
}

/// Returns the size limit that a line states, if it is the marker of a full log.
fn size_in_marker(text: &[u8]) -> Option<u64> {
    let mut words = str::from_utf8(text.strip_prefix(FULL.as_bytes())?).ok()?.split_whitespace();
    let (count, unit) = (words.next()?, words.next()?.strip_suffix('B')?);
    let bytes = Resources::parse_memory(&format!("{count}{unit}")).or_else(|| count.parse().ok());
    bytes.filter(|bytes| LOG_BYTES_RANGE.contains(bytes))
}

/// Appends a piece of a line, and keeps only as much as an output may take.
fn extend_tail(tail: &mut Vec<u8>, piece: &[u8]) {
    tail.extend_from_slice(piece);
    tail.drain(..tail.len().saturating_sub(LINE_BYTES_MAX + 1));
}

/// Records the output in a line, if it has one. A long line is given by its start and its tail.
fn output_in(line: &[u8], tail: &[u8], outputs: &mut Outputs) {
    let Some(text) = line.strip_prefix(LINE_PREFIX) else { return outputs.mid_line.read(tail) };
    if line.len() <= LINE_BYTES_MAX {
        outputs.line(text);
    } else {
        let reason = "an ::output line is longer than 16 KiB; write it to $QUORATE_OUTPUT";
        outputs.fault(reason.to_owned());
    }
}

/// Returns whether a log line is a complete `::output` line.
fn has_output(line: &[u8]) -> bool {
    let mut fields = line.splitn(4, |&byte| byte == b' ').skip(1);
    fields.next() == Some(b"stdout")
        && fields.next() == Some(b"F")
        && fields.next().is_some_and(|text| {
            text.starts_with(LINE_PREFIX) || matches!(MidLine::find(text), Some((_, Some(_))))
        })
}

fn emit(lines: &mut Vec<u8>, now: Timestamp, stream: &str, piece: char, text: &[u8]) {
    // Writing to memory does not fail.
    let _ = write!(lines, "{now:.6} {stream} {piece} ");
    lines.extend_from_slice(text);
    lines.push(b'\n');
}

/// The log file.
#[derive(Debug)]
struct Log {
    place: AttemptDir,
    file: Option<File>,
    bytes: u64,
    bytes_max: u64,
    state: Writing,
    /// The most recent lines, buffered once the log is full.
    end: Vec<u8>,
    backlog: Backlog,
    follow: Arc<Follow>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writing {
    Open,
    /// The size limit is reached. Only outputs and the tail are still kept.
    Full,
    /// The log cannot be continued. Output is read and discarded, so that the task does not block.
    Over,
}

impl Log {
    fn write(&mut self, lines: &[u8]) {
        match self.state {
            Writing::Open => {}
            Writing::Full => return self.keep(lines),
            Writing::Over => return,
        }
        let room = usize::try_from(self.bytes_max.saturating_sub(self.bytes)).unwrap_or(usize::MAX);
        let room = room.saturating_sub(self.backlog.len());
        if lines.len() <= room {
            self.append(lines);
            return;
        }
        // Whole lines only.
        let fitting = lines[..room].iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        self.append(&lines[..fitting]);
        let mut marker = Vec::new();
        let (most, end) = (size_text(self.bytes_max), END_BYTES_MAX >> 10);
        let text = format!("{FULL} {most} is dropped, except for the last {end} KiB");
        emit(&mut marker, Timestamp::now(), "stderr", 'F', text.as_bytes());
        self.append(&marker);
        if self.state == Writing::Open {
            self.state = Writing::Full;
            self.keep(&lines[fitting..]);
        }
    }

    /// Handles lines past the size limit. Outputs are written, because the next agent reads them
    /// from the log. Other lines go to the tail buffer, which may grow to twice its final size so
    /// that it is rarely shifted.
    fn keep(&mut self, lines: &[u8]) {
        for line in lines.split_inclusive(|&byte| byte == b'\n') {
            if has_output(line) && self.bytes < self.bytes_max + OUTPUTS_BYTES_MAX {
                self.append(line);
            } else {
                self.end.extend_from_slice(line);
            }
        }
        if self.end.len() > 2 * END_BYTES_MAX {
            self.shorten();
        }
    }

    /// Trims the tail buffer to its limit, at a line boundary.
    fn shorten(&mut self) {
        let from = self.end.len().saturating_sub(END_BYTES_MAX);
        if from > 0 {
            let rest = self.end[from - 1..].iter().position(|&byte| byte == b'\n');
            self.end.drain(..rest.map_or(self.end.len(), |at| from + at));
        }
    }

    /// Writes the tail buffer to the file.
    fn write_end(&mut self) {
        self.shorten();
        let end = std::mem::take(&mut self.end);
        if !end.is_empty() {
            self.append(&end);
        }
    }

    fn try_append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                self.place.create()?;
                let mut options = File::options();
                // Append only to what an earlier agent wrote for this attempt. Truncate anything
                // else.
                match self.bytes {
                    0 => options.write(true).truncate(true).create(true),
                    _ => options.append(true),
                };
                self.file.insert(open_plain(&mut options, &self.place.log())?)
            }
        };
        // The log must not end in the middle of a line.
        file.write_all(bytes).inspect_err(|_| drop(file.set_len(self.bytes)))?;
        self.bytes += bytes.len() as u64;
        self.follow.grown(self.bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::path::PathBuf;

    use quorate_model::{Attempt, TaskId};

    use super::*;

    struct Script {
        dir: tempfile::TempDir,
        capture: Capture,
        stdout: Option<std::io::PipeWriter>,
        stderr: Option<std::io::PipeWriter>,
    }

    fn script() -> Script {
        let dir = tempfile::tempdir().unwrap();
        let ((out_read, stdout), (err_read, stderr)) =
            (std::io::pipe().unwrap(), std::io::pipe().unwrap());
        let receiver =
            |read: std::io::PipeReader| pipe::Receiver::from_owned_fd(read.into()).unwrap();
        let place = AttemptDir::of(dir.path(), TaskId::default(), Attempt(1));
        let (out, err) = (receiver(out_read), receiver(err_read));
        let capture = Capture::new(out, err, place, Arc::default(), &Masks::default());
        Script { dir, capture, stdout: Some(stdout), stderr: Some(stderr) }
    }

    impl Script {
        fn log(&self) -> PathBuf {
            AttemptDir::of(self.dir.path(), TaskId::default(), Attempt(1)).log()
        }

        /// Simulates the next agent adopting the same pipes and file.
        fn handed_over(mut self) -> Self {
            let place = AttemptDir::of(self.dir.path(), TaskId::default(), Attempt(1));
            let pipes = self.capture.pipes().map(|pipe| pipe.try_clone_to_owned().unwrap());
            let [out, err] = pipes.map(|pipe| pipe::Receiver::from_owned_fd(pipe).unwrap());
            // Drop the first capture before resuming, so that the second sees its final writes.
            drop(std::mem::replace(&mut self.capture, Self::unused(&place)));
            self.capture = Capture::resume(out, err, place, Arc::default(), &Masks::default());
            self
        }

        /// Like `handed_over`, but the first agent dies before it writes the tail of a full log.
        fn killed(mut self) -> Self {
            self.capture.log.end.clear();
            self.handed_over()
        }

        async fn prints(&mut self, text: &str) {
            self.stdout.as_ref().unwrap().write_all(text.as_bytes()).unwrap();
            self.capture.stdout.pipe.as_ref().unwrap().readable().await.unwrap();
            self.capture.read(true, &mut vec![0; READ_BYTES]).unwrap();
        }

        /// Closes both pipes and returns the outputs.
        async fn outputs(mut self) -> String {
            drop((self.stdout.take(), self.stderr.take()));
            self.capture.pump().await;
            let outputs = std::mem::take(&mut self.capture.outputs);
            let outputs = outputs.finish(&self.dir.path().join("output")).unwrap();
            outputs.unwrap().as_str().to_owned()
        }

        fn unused(place: &AttemptDir) -> Capture {
            let receiver = || {
                let (read, _) = std::io::pipe().unwrap();
                pipe::Receiver::from_owned_fd(read.into()).unwrap()
            };
            Capture::new(receiver(), receiver(), place.clone(), Arc::default(), &Masks::default())
        }

        /// Closes both pipes and returns the log lines without timestamps.
        async fn end(mut self) -> Vec<String> {
            drop((self.stdout.take(), self.stderr.take()));
            self.capture.pump().await;
            let text = std::fs::read_to_string(self.log()).unwrap_or_default();
            text.lines().map(|line| line.split_once(' ').unwrap().1.to_owned()).collect()
        }
    }

    #[tokio::test]
    async fn writes_whole_lines_with_their_stream() {
        let mut script = script();
        script.stdout.as_ref().unwrap().write_all(b"one\n\ntwo").unwrap();
        script.stderr.as_ref().unwrap().write_all(b"oops\n").unwrap();
        drop(script.stdout.take());
        let mut lines = script.end().await;
        lines.sort();
        assert_eq!(lines, ["stderr F oops", "stdout F ", "stdout F one", "stdout F two"]);
    }

    #[tokio::test]
    async fn times_are_rfc_3339_in_utc_with_microseconds() {
        let mut script = script();
        script.stdout.as_ref().unwrap().write_all(b"x\n").unwrap();
        drop((script.stdout.take(), script.stderr.take()));
        script.capture.pump().await;
        let text = std::fs::read_to_string(script.log()).unwrap();
        let time = text.split(' ').next().unwrap();
        assert_eq!(time.len(), "2026-11-23T15:00:00.123456Z".len(), "{time}");
        assert!(time.ends_with('Z') && time.parse::<Timestamp>().is_ok(), "{time}");
    }

    #[tokio::test]
    async fn a_task_that_prints_nothing_has_no_file() {
        let mut script = script();
        drop((script.stdout.take(), script.stderr.take()));
        script.capture.pump().await;
        assert!(!script.log().exists());
    }

    #[tokio::test]
    async fn splits_a_line_that_is_too_long() {
        let script = script();
        let line = "x".repeat(2 * LINE_BYTES_MAX + 5);
        script.stdout.as_ref().unwrap().write_all(line.as_bytes()).unwrap();
        script.stdout.as_ref().unwrap().write_all(b"\nnext\n").unwrap();
        let lines = script.end().await;
        let piece = "x".repeat(LINE_BYTES_MAX);
        let pieces = [format!("stdout P {piece}"), format!("stdout P {piece}")];
        assert_eq!(lines[..2], pieces);
        assert_eq!(lines[2..], ["stdout F xxxxx", "stdout F next"]);
    }

    #[tokio::test]
    async fn long_line_is_split_between_characters() {
        let script = script();
        let piece = "x".repeat(LINE_BYTES_MAX - 2);
        script.stdout.as_ref().unwrap().write_all(format!("{piece}错误\n").as_bytes()).unwrap();
        assert_eq!(script.end().await, [format!("stdout P {piece}"), "stdout F 错误".to_owned()]);
    }

    #[tokio::test]
    async fn progress_piece_ends_between_characters() {
        let mut script = script();
        let (first, rest) = "\r1% █\n".as_bytes().split_at(6);
        script.stdout.as_ref().unwrap().write_all(first).unwrap();
        script.capture.stdout.pipe.as_ref().unwrap().readable().await.unwrap();
        script.capture.read(true, &mut vec![0; READ_BYTES]).unwrap();
        script.capture.show_progress();
        script.stdout.as_ref().unwrap().write_all(rest).unwrap();
        assert_eq!(script.end().await, ["stdout P \r1% ", "stdout F █"]);
    }

    #[tokio::test]
    async fn only_lines_with_a_carriage_return_are_shown_early() {
        let mut script = script();
        for text in ["\r", "1%", "\nha", "lf\n::output a=1\r", "\n"] {
            script.prints(text).await;
            script.capture.show_progress();
        }
        let expected = ["P \r", "P 1%", "F ", "F half", "F ::output a=1\r"];
        let log = std::fs::read_to_string(script.log()).unwrap();
        let lines = log.split_terminator('\n').map(|line| line.split_once(" stdout ").unwrap().1);
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }

    #[tokio::test]
    async fn overlong_output_line_is_an_error() {
        for is_handed_over in [false, true] {
            let mut script = script();
            script.prints(&format!("::output a={}\n", "x".repeat(2 * LINE_BYTES_MAX))).await;
            let mut script = if is_handed_over { script.handed_over() } else { script };
            let outputs = std::mem::take(&mut script.capture.outputs);
            let error = outputs.finish(&script.dir.path().join("output")).unwrap_err();
            assert!(error.contains("longer than 16 KiB"), "{error}");
        }
    }

    #[tokio::test]
    async fn takes_outputs_from_stdout_only() {
        let script = script();
        script.stdout.as_ref().unwrap().write_all(b"::output a=1\nx ::output b=2\n").unwrap();
        script.stderr.as_ref().unwrap().write_all(b"::output c=3\n").unwrap();
        assert_eq!(script.outputs().await, r#"{"a":"1"}"#);
    }

    #[tokio::test]
    async fn output_after_an_unfinished_line_survives_a_handover() {
        let mut script = script();
        script.prints(&format!("{}::output a=1\nok::out", "x".repeat(LINE_BYTES_MAX - 3))).await;
        let mut script = script.handed_over();
        script.prints("put b=2\n").await;
        assert_eq!(script.capture.outputs.take_mid_line(), None);
        assert_eq!(script.outputs().await, r#"{"a":"1","b":"2"}"#);
    }

    #[tokio::test]
    async fn resumes_the_log_of_an_earlier_agent() {
        let mut script = script();
        script.prints("::output a=1\n::output b").await;
        script.stderr.as_ref().unwrap().write_all(b"oo").unwrap();
        script.capture.stderr.pipe.as_ref().unwrap().readable().await.unwrap();
        script.capture.read(false, &mut vec![0; READ_BYTES]).unwrap();
        let mut script = script.handed_over();
        script.stdout.as_ref().unwrap().write_all(b"=2\n::output c=3").unwrap();
        script.stderr.as_ref().unwrap().write_all(b"ps\n").unwrap();
        drop((script.stdout.take(), script.stderr.take()));
        script.capture.pump().await;
        let outputs = std::mem::take(&mut script.capture.outputs);
        let outputs = outputs.finish(&script.dir.path().join("output")).unwrap();
        assert_eq!(outputs.unwrap().as_str(), r#"{"a":"1","b":"2","c":"3"}"#);
        let lines = script.end().await;
        let of = |stream| {
            let lines = lines.iter().filter_map(move |line| line.strip_prefix(stream));
            lines.collect::<Vec<_>>()
        };
        assert_eq!(of("stderr "), ["P oo", "F ps"]);
        assert_eq!(of("stdout "), ["F ::output a=1", "P ::output b", "F =2", "F ::output c=3"]);
    }

    /// Returns a capture whose log filled up between two pieces of a long line.
    async fn full() -> Script {
        let mut script = script();
        let mut before =
            vec![b' '; usize::try_from(LOG_BYTES_DEFAULT).unwrap() - LINE_BYTES_MAX - 500];
        before.push(b'\n');
        script.capture.log.append(&before);
        script.prints(&format!("{}\n", "x".repeat(LINE_BYTES_MAX + 1_000))).await;
        script
    }

    #[tokio::test]
    async fn outputs_beyond_the_limit_are_known_to_the_next_agent() {
        let mut script = full().await;
        script.prints("more\n::output a=1\n").await;
        assert_eq!(script.killed().outputs().await, r#"{"a":"1"}"#);
    }

    #[tokio::test]
    async fn output_after_a_restart_is_not_joined_to_a_dropped_line() {
        let mut script = full().await.killed();
        script.prints("::output a=1\n").await;
        assert_eq!(script.outputs().await, r#"{"a":"1"}"#);
    }

    #[tokio::test]
    async fn output_split_across_two_agents_is_complete_for_the_third() {
        let mut script = full().await;
        script.prints("::output b=12").await;
        let mut script = script.handed_over();
        script.prints("34\n::output c=3\n").await;
        assert_eq!(script.killed().outputs().await, r#"{"b":"1234","c":"3"}"#);
    }

    #[tokio::test]
    async fn next_agent_with_another_limit_keeps_or_adds_the_marker() {
        let line = format!("{}\n", "x".repeat(999));
        // The log has about 100 kB at the handover.
        for (first, second, is_lost) in [(64 << 10, 1 << 20, true), (1 << 20, 64 << 10, false)] {
            let mut script = script();
            script.capture.log.bytes_max = first;
            for _ in 0..100 {
                script.prints(&line).await;
            }
            let place = script.capture.log.place.clone();
            drop(script.capture);
            let receiver = || pipe::pipe().unwrap().1;
            let follow = Arc::new(Follow::new(second));
            let mut capture =
                Capture::resume(receiver(), receiver(), place.clone(), follow, &Masks::default());
            assert_eq!(capture.has_lost_stdout, is_lost);
            capture.store(true, b"more\n::output a=1\n");
            assert!(capture.has_lost_stdout);
            drop(capture);
            let text = std::fs::read_to_string(place.log()).unwrap();
            assert_eq!((text.matches(FULL).count(), text.matches("::output").count()), (1, 1));
        }
    }

    #[tokio::test]
    async fn task_cannot_fake_the_full_log_marker() {
        let mut script = script();
        script.capture.log.append(format!("now stderr F {FULL} 10 MiB is dropped\n").as_bytes());
        let mut script = script.handed_over();
        script.prints("more\n").await;
        assert_eq!(script.end().await[1..], ["stdout F more"]);
    }

    #[tokio::test]
    async fn truncates_an_oversized_log_with_a_notice() {
        let mut script = script();
        let stdout = script.stdout.take().unwrap();
        let writer = std::thread::spawn(move || {
            let line = [b'x'; 1023].into_iter().chain(*b"\n").collect::<Vec<u8>>();
            for _ in 0..2 * LOG_BYTES_DEFAULT / 1024 {
                (&stdout).write_all(&line).unwrap();
            }
            (&stdout).write_all(b"no space left\n").unwrap();
        });
        drop((script.stderr.take(), script.stdout.take()));
        script.capture.pump().await;
        writer.join().unwrap();
        let path = script.log();
        drop(script.capture);
        let text = std::fs::read_to_string(path).unwrap();
        let lines: Vec<&str> = text.lines().map(|line| line.split_once(' ').unwrap().1).collect();
        let notice =
            "stderr F quorate: output beyond 10 MiB is dropped, except for the last 64 KiB";
        let at = lines.iter().position(|line| *line == notice).unwrap();
        let (last, end) = lines[at + 1..].split_last().unwrap();
        assert_eq!(*last, "stdout F no space left");
        assert_eq!(end.len(), 61, "the number of timestamped lines that fit");
        let mut whole = lines[..at].iter().chain(end);
        assert!(whole.all(|line| line.len() == "stdout F ".len() + 1023));
    }
}
