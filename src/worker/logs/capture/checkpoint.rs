//! Checkpoints that let the next agent continue a capture after this one is killed.
//!
//! Output stays in the task's pipe, which the keeper holds open, until it is stored. Each chunk
//! takes these steps, and the last checkpoint tells the next agent what remains to be done:
//!
//! | Step                     | Checkpoint after it | Recovery                                   |
//! |--------------------------|---------------------|--------------------------------------------|
//! | peek at the chunk        | `Writing`           | truncate the log, and read the chunk again |
//! | write its complete lines | `Written`           | consume the chunk, if it is still there    |
//! | consume it               | `Idle`              | none                                       |
//!
//! A checkpoint also holds the incomplete last line of each stream. It holds only masked text:
//! bytes that may start a secret become a mask, as in an orderly handover. It is never fsynced,
//! because no task survives a power failure.
//!
//! One case is ambiguous. If the agent dies between consuming a chunk and saving `Idle`, and the
//! task's next output repeats that chunk exactly, the repeat is dropped.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_model::Dispatch;
use quorate_runtime::protocol::mask::{Masked, Masks};
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe;

use super::{Capture, LINE_BYTES_MAX, READ, Stream};
use crate::logs::Follow;
use crate::sys;
use crate::workspace::{AttemptDir, open_plain};

/// The file has two slots that are written in turn, because SIGKILL can cut a write short. A slot
/// is `length u32 | CRC32C u32 | bincode`, little-endian, and has room for two incomplete lines.
const SLOT_BYTES: usize = 3 * LINE_BYTES_MAX;

#[derive(Debug, Serialize, Deserialize)]
struct Checkpoint {
    /// The file is reused by later attempts in the same workspace.
    dispatch: Dispatch,
    sequence: u64,
    step: Step,
    log_bytes: u64,
    /// The incomplete last lines of stdout and stderr.
    partial_lines: [Vec<u8>; 2],
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Step {
    /// The chunk is in the pipe, and any part of it may be in the log beyond `log_bytes`.
    Writing(Chunk),
    /// The chunk is stored, and may still be in the pipe.
    Written(Chunk),
    /// Nothing in the pipes is stored yet.
    Idle,
}

/// Identifies the bytes at the front of a pipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Chunk {
    is_stdout: bool,
    size: usize,
    checksum: u32,
}

/// The checkpoint file of one attempt. It is opened when the task first prints.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    path: PathBuf,
    dispatch: Dispatch,
    masks: Masks,
    file: Option<File>,
    sequence: u64,
    /// Simulates a kill after this many more steps. Each save has one step before and one after it.
    #[cfg(test)]
    steps_left: Option<u32>,
}

impl Checkpoints {
    /// Keeps the checkpoints of an attempt in the file at `path`.
    pub(crate) fn new(path: PathBuf, dispatch: Dispatch, masks: &Masks) -> Self {
        Self {
            path,
            dispatch,
            masks: masks.clone(),
            file: None,
            sequence: 0,
            #[cfg(test)]
            steps_left: None,
        }
    }

    /// The checksum covers masked text, so that it cannot be used to guess a secret.
    fn chunk(&self, is_stdout: bool, bytes: &[u8]) -> Chunk {
        let checksum = crc32c::crc32c(&Masked::resume(self.masks.clone()).pass(bytes, false));
        Chunk { is_stdout, size: bytes.len(), checksum }
    }

    fn is_in_pipe(&self, chunk: Chunk, pipe: BorrowedFd<'_>) -> bool {
        READ.with_borrow_mut(|buffer| {
            let Some(bytes) = buffer.get_mut(..chunk.size) else { return false };
            sys::peek(pipe, bytes)
                .is_ok_and(|size| self.chunk(chunk.is_stdout, &bytes[..size]) == chunk)
        })
    }

    fn save(&mut self, step: Step, log_bytes: u64, partial_lines: [Vec<u8>; 2]) -> io::Result<()> {
        self.sequence += 1;
        let (dispatch, sequence) = (self.dispatch, self.sequence);
        let checkpoint = Checkpoint { dispatch, sequence, step, log_bytes, partial_lines };
        let body = bincode::serde::encode_to_vec(&checkpoint, bincode::config::standard())
            .map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let mut slot = [length, crc32c::crc32c(&body)].map(u32::to_le_bytes).concat();
        slot.extend_from_slice(&body);
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let mut options = File::options();
                options.write(true).create(true).truncate(false);
                self.file.insert(open_plain(&mut options, &self.path)?)
            }
        };
        file.write_all_at(&slot, sequence % 2 * SLOT_BYTES as u64)
    }

    /// Returns the attempt's newest intact checkpoint, and continues its numbering.
    fn load(&mut self) -> Option<Checkpoint> {
        let file = open_plain(File::options().read(true), &self.path).ok()?;
        let mut bytes = vec![0; 2 * SLOT_BYTES];
        let size = file.read_at(&mut bytes, 0).ok()?;
        let newest = bytes[..size]
            .chunks(SLOT_BYTES)
            .filter_map(decode)
            .filter(|checkpoint| checkpoint.dispatch == self.dispatch)
            .max_by_key(|checkpoint| checkpoint.sequence)?;
        self.sequence = newest.sequence;
        Some(newest)
    }
}

fn decode(slot: &[u8]) -> Option<Checkpoint> {
    let (length, rest) = slot.split_first_chunk::<4>()?;
    let (checksum, rest) = rest.split_first_chunk::<4>()?;
    let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let config = bincode::config::standard().with_limit::<SLOT_BYTES>();
    bincode::serde::decode_from_slice(body, config).ok().map(|(checkpoint, _)| checkpoint)
}

impl Capture {
    /// Makes a new capture recoverable with [`recover`](Self::recover).
    pub(crate) fn with_checkpoints(mut self, checkpoints: Checkpoints) -> Self {
        let marker = format!("unsaved-{}", checkpoints.dispatch.token.0);
        self.log.backlog.marker = Some(checkpoints.path.with_file_name(marker));
        self.checkpoints = Some(checkpoints);
        self
    }

    /// Like [`resume`](Self::resume), but also completes the work of an agent that was killed.
    pub(crate) fn recover(
        stdout: pipe::Receiver,
        stderr: pipe::Receiver,
        place: AttemptDir,
        follow: Arc<Follow>,
        mut checkpoints: Checkpoints,
    ) -> Self {
        let last = checkpoints.load();
        let step = match last.as_ref().map(|last| last.step) {
            Some(step @ (Step::Writing(chunk) | Step::Written(chunk))) => {
                let pipe = if chunk.is_stdout { &stdout } else { &stderr };
                if checkpoints.is_in_pipe(chunk, pipe.as_fd()) { step } else { Step::Idle }
            }
            Some(Step::Idle) | None => Step::Idle,
        };
        if let (Step::Writing(_), Some(last)) = (step, &last)
            && let Err(error) = truncate(&place.log(), last.log_bytes)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot truncate the task log; some lines may appear twice");
        }
        let capture = Self::resume(stdout, stderr, place, follow, &checkpoints.masks);
        let mut capture = capture.with_checkpoints(checkpoints);
        capture.recall_backlog();
        // After an orderly handover the log is longer, and already has the incomplete lines.
        let Some(last) = last.filter(|last| last.log_bytes == capture.log.bytes) else {
            return capture;
        };
        [capture.stdout.partial, capture.stderr.partial] = last.partial_lines;
        if let Step::Written(chunk) = step {
            READ.with_borrow_mut(|buffer| {
                capture.consume(chunk.is_stdout, &mut buffer[..chunk.size]);
            });
        }
        capture.checkpoint(Step::Idle);
        capture
    }

    /// Stores the bytes that were peeked at, and only then removes them from the pipe. Empty
    /// `bytes` mean the end of the stream.
    pub(super) fn store_and_consume(&mut self, is_stdout: bool, bytes: &mut [u8]) {
        let stream = if is_stdout { &self.stdout } else { &self.stderr };
        // A task that prints nothing needs no checkpoint file.
        let is_noop = bytes.is_empty() && !stream.is_split && stream.partial_line().is_empty();
        let checkpoints = self.checkpoints.as_ref().filter(|_| !is_noop);
        let Some(chunk) = checkpoints.map(|checkpoints| checkpoints.chunk(is_stdout, bytes)) else {
            self.store(is_stdout, bytes);
            return self.consume(is_stdout, bytes);
        };
        self.checkpoint(Step::Writing(chunk));
        self.store(is_stdout, bytes);
        self.checkpoint(Step::Written(chunk));
        self.consume(is_stdout, bytes);
        self.checkpoint(Step::Idle);
    }

    /// Stores bytes that have already left the pipe, because peeking failed.
    pub(super) fn store_consumed(&mut self, is_stdout: bool, bytes: &[u8]) {
        self.store(is_stdout, bytes);
        self.checkpoint(Step::Idle);
    }

    /// Runs `write`, which moves text from the incomplete lines to the log. If the agent dies
    /// meanwhile, the next agent undoes the move, because an empty chunk is always in the pipe.
    pub(super) fn write_partial_lines(&mut self, write: impl FnOnce(&mut Self)) {
        if let Some(chunk) = self.checkpoints.as_ref().map(|saved| saved.chunk(true, &[])) {
            self.checkpoint(Step::Writing(chunk));
        }
        write(self);
        self.checkpoint(Step::Idle);
    }

    /// Removes as many bytes from a pipe as `buffer` holds.
    fn consume(&self, is_stdout: bool, mut buffer: &mut [u8]) {
        let stream = if is_stdout { &self.stdout } else { &self.stderr };
        let Some(pipe) = &stream.pipe else { return };
        while !buffer.is_empty() {
            // The bytes can be missing only if the task reads its own pipe.
            let Ok(size @ 1..) = sys::read(pipe.as_fd(), buffer) else { return };
            buffer = &mut buffer[size..];
        }
    }

    fn checkpoint(&mut self, step: Step) {
        let Some(checkpoints) = &mut self.checkpoints else { return };
        let partial_lines = [self.stdout.partial_line(), self.stderr.partial_line()];
        #[cfg(test)]
        tests::count_step(&mut checkpoints.steps_left);
        let saved = checkpoints.save(step, self.log.bytes, partial_lines);
        #[cfg(test)]
        tests::count_step(&mut checkpoints.steps_left);
        if let Err(error) = saved {
            tracing::warn!(%error, "cannot save a log checkpoint; a crash may lose task output");
            // An outdated checkpoint would mislead the next agent.
            let _ = std::fs::remove_file(&checkpoints.path);
            self.checkpoints = None;
        }
    }
}

impl Stream {
    /// The text that is only in memory, in the form in which the next agent may have it.
    fn partial_line(&self) -> Vec<u8> {
        [self.partial.as_slice(), self.masked.mask_for_held().as_bytes()].concat()
    }
}

fn truncate(log: &Path, bytes: u64) -> io::Result<()> {
    let file = open_plain(File::options().write(true), log)?;
    if file.metadata()?.len() > bytes { file.set_len(bytes) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::{PipeWriter, Write as _};
    use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

    use quorate_model::{Attempt, Epoch, FencingToken, TaskId, WorkerId};
    use quorate_runtime::protocol::secret::Secret;

    use super::*;
    use crate::logs::capture::READ_BYTES;

    /// The number of points in one read at which a kill is simulated.
    const STEPS: u32 = 6;

    pub(super) fn count_step(steps_left: &mut Option<u32>) {
        match steps_left {
            Some(0) => resume_unwind(Box::new("killed")),
            Some(left) => *left -= 1,
            None => {}
        }
    }

    /// A task with the secret `hunter2`, and the agent that captures its stdout.
    struct Task {
        dir: tempfile::TempDir,
        stdout: PipeWriter,
        capture: Capture,
    }

    fn place(dir: &Path) -> AttemptDir {
        AttemptDir::of(dir, TaskId::default(), Attempt(1))
    }

    fn checkpoints(dir: &Path, token: u64) -> Checkpoints {
        let (task, attempt, token) = (TaskId::default(), Attempt(1), FencingToken(token));
        let dispatch = Dispatch { task, attempt, token, worker: WorkerId(1), epoch: Epoch(1) };
        Checkpoints::new(dir.join("checkpoint"), dispatch, &Masks::new(&[Secret::new("hunter2")]))
    }

    impl Task {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let ((out, stdout), (err, _)) = (io::pipe().unwrap(), io::pipe().unwrap());
            let [out, err] =
                [out, err].map(|pipe| pipe::Receiver::from_owned_fd(pipe.into()).unwrap());
            let saved = checkpoints(dir.path(), 1);
            let capture = Capture::new(out, err, place(dir.path()), Arc::default(), &saved.masks);
            Self { dir, stdout, capture: capture.with_checkpoints(saved) }
        }

        /// Prints `text` and lets the agent read it. The agent dies after `steps`, if given.
        async fn print(&mut self, text: &str, steps: Option<u32>) {
            self.stdout.write_all(text.as_bytes()).unwrap();
            self.capture.stdout.pipe.as_ref().unwrap().readable().await.unwrap();
            self.capture.checkpoints.as_mut().unwrap().steps_left = steps;
            let read = || self.capture.read(true, &mut vec![0; READ_BYTES]).unwrap();
            assert_eq!(catch_unwind(AssertUnwindSafe(read)).is_err(), steps.is_some());
        }

        /// Ends the agent with `end`, and lets the next agent adopt the task.
        fn restart(self, end: fn(Capture)) -> Self {
            let Self { dir, stdout, capture } = self;
            let pipes = capture.pipes().map(|pipe| pipe.try_clone_to_owned().unwrap());
            let [out, err] = pipes.map(|pipe| pipe::Receiver::from_owned_fd(pipe).unwrap());
            end(capture);
            let saved = checkpoints(dir.path(), 1);
            let capture = Capture::recover(out, err, place(dir.path()), Arc::default(), saved);
            Self { dir, stdout, capture }
        }

        /// Prints `text` and exits. Returns the log lines without timestamps, and the outputs.
        async fn exit(self, text: &str) -> (Vec<String>, String) {
            let Self { dir, mut stdout, mut capture } = self;
            stdout.write_all(text.as_bytes()).unwrap();
            drop(stdout);
            capture.pump().await;
            let log = fs::read_to_string(place(dir.path()).log()).unwrap();
            let lines = log.lines().map(|line| line.split_once(' ').unwrap().1.to_owned());
            let outputs = std::mem::take(&mut capture.outputs).finish(&dir.path().join("output"));
            (lines.collect(), outputs.unwrap().unwrap().as_str().to_owned())
        }
    }

    #[tokio::test]
    async fn kill_at_any_step_neither_loses_nor_repeats_output() {
        for steps in 0..STEPS {
            let mut task = Task::new();
            task.print("::output a=1\n::output b", Some(steps)).await;
            let (lines, outputs) = task.restart(std::mem::forget).exit("=2\n").await;
            assert_eq!(lines, ["stdout F ::output a=1", "stdout F ::output b=2"], "{steps}");
            assert_eq!(outputs, r#"{"a":"1","b":"2"}"#, "{steps}");
        }
    }

    #[tokio::test]
    async fn incomplete_line_survives_two_kills() {
        for steps in 0..STEPS {
            let mut task = Task::new();
            task.print("one\n::output a=", None).await;
            task.print("1\n::output b=", Some(steps)).await;
            let task = task.restart(std::mem::forget).restart(std::mem::forget);
            let (lines, outputs) = task.exit("2\n").await;
            assert_eq!(lines.len(), 3, "{steps}: {lines:?}");
            assert_eq!(outputs, r#"{"a":"1","b":"2"}"#, "{steps}");
        }
    }

    #[tokio::test]
    async fn kill_while_showing_progress_neither_loses_nor_repeats_it() {
        for steps in 0..4 {
            let mut task = Task::new();
            task.print("::output a=1\n10%\r20% ", None).await;
            task.capture.checkpoints.as_mut().unwrap().steps_left = Some(steps);
            assert!(catch_unwind(AssertUnwindSafe(|| task.capture.show_progress())).is_err());
            let (lines, outputs) = task.restart(std::mem::forget).exit("ok\n::output b=2\n").await;
            let progress = lines[1..lines.len() - 1].iter().map(|line| &line["stdout P ".len()..]);
            assert_eq!(progress.collect::<String>(), "10%\r20% ok", "{steps}");
            assert_eq!(outputs, r#"{"a":"1","b":"2"}"#, "{steps}");
        }
    }

    #[tokio::test]
    async fn progress_never_shows_the_start_of_a_secret() {
        let mut task = Task::new();
        task.print("::output a=1\n\rkey: hunt", None).await;
        task.capture.show_progress();
        let (lines, _) = task.exit("er2.\n").await;
        assert_eq!(lines[1..], ["stdout P \rkey: ", "stdout F ***."]);
    }

    #[tokio::test]
    async fn output_that_an_earlier_agent_began_is_not_split_as_progress() {
        let mut task = Task::new();
        task.print("::output a=", None).await;
        let mut task = task.restart(drop);
        task.print("1\r2", None).await;
        task.capture.show_progress();
        let (lines, _) = task.exit("3\n").await;
        assert_eq!(lines, ["stdout P ::output a=", "stdout F 1\r23"]);
    }

    #[tokio::test]
    async fn torn_log_line_is_written_again() {
        let mut task = Task::new();
        task.print("::output a=1\n", Some(2)).await;
        let log = place(task.dir.path()).log();
        truncate(&log, fs::metadata(&log).unwrap().len() - 4).unwrap();
        let (lines, _) = task.restart(std::mem::forget).exit("").await;
        assert_eq!(lines, ["stdout F ::output a=1"]);
    }

    #[tokio::test]
    async fn repeated_line_is_not_mistaken_for_a_replay() {
        let mut task = Task::new();
        task.print("::output a=1\n", None).await;
        task.stdout.write_all(b"::output a=1\n").unwrap();
        let (lines, _) = task.restart(std::mem::forget).exit("").await;
        assert_eq!(lines, ["stdout F ::output a=1"; 2]);
    }

    #[tokio::test]
    async fn orderly_handover_does_not_repeat_the_incomplete_line() {
        let mut task = Task::new();
        task.print("::output a=", None).await;
        let (lines, outputs) = task.restart(drop).exit("1\n").await;
        assert_eq!(lines, ["stdout P ::output a=", "stdout F 1"]);
        assert_eq!(outputs, r#"{"a":"1"}"#);
    }

    #[tokio::test]
    async fn secret_split_by_a_kill_reaches_no_file() {
        let mut task = Task::new();
        task.print("::output a=1\nkey: hun", None).await;
        let saved = fs::read(task.dir.path().join("checkpoint")).unwrap();
        assert!(!saved.windows(4).any(|bytes| bytes == b" hun"));
        let (lines, _) = task.restart(std::mem::forget).exit("ter2\n").await;
        assert_eq!(lines, ["stdout F ::output a=1", "stdout F key: ******"]);
    }

    #[tokio::test]
    async fn checkpoint_of_another_attempt_is_ignored() {
        let mut task = Task::new();
        task.print("one", None).await;
        assert!(checkpoints(task.dir.path(), 1).load().is_some());
        assert!(checkpoints(task.dir.path(), 2).load().is_none());
    }

    #[tokio::test]
    async fn silent_task_needs_no_checkpoint_file() {
        let Task { dir, stdout, mut capture } = Task::new();
        drop(stdout);
        capture.pump().await;
        assert!(!dir.path().join("checkpoint").exists());
    }
}
