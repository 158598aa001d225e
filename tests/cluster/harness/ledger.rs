//! The ledger: a file that tasks write themselves and that Quorate never reads.
//!
//! Each line is a single `write` to a file opened for appending, so lines never interleave. All
//! nodes share one machine's clock, so the timestamps give the real order of events.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::judge::{Line, Mark};

/// The script that tasks source. It uses only bash builtins to read the clock and write a line: a
/// subprocess would take milliseconds and could be killed in between.
const SCRIPT: &str = r#"
exec {SILENCE}<>"$PROOF/silence"
# PIDs are not unique across PID namespaces, so use a random id.
ME=$SRANDOM
note() {
    printf '%s %s %s %s %s %s %s\n' "$1" "${EPOCHREALTIME/[.,]/}" "$QUORATE_RUN_ID" \
        "$QUORATE_TASK" "$QUORATE_ATTEMPT" "$QUORATE_FENCING_TOKEN" "$ME" >>"$PROOF/ledger"
}
nap() { read -r -t "$1" -u "$SILENCE" || :; }
began() { note S; }
ended() { note E; }
# Writes the given number of heartbeats, 20 ms apart.
work() { local beat; for ((beat = 0; beat < $1; beat++)); do nap 0.02; note B; done; }
# Starts a daemon in its own session that writes heartbeats until it is killed.
daemon() { setsid bash -c '. "$PROOF/ledger.sh"; while :; do nap 0.02; note D; done' & }
# Writes heartbeats until the test creates the given file.
work_until() { until [ -e "$PROOF/$1" ]; do nap 0.02; note B; done; }
"#;

/// The directory that a test shares with its tasks.
#[derive(Debug)]
pub(crate) struct Ledger {
    folder: PathBuf,
}

impl Ledger {
    /// Prepares an empty ledger in `folder`.
    pub(crate) fn create(folder: &Path) -> Self {
        fs::create_dir_all(folder).expect("the folder can be made");
        fs::write(folder.join("ledger.sh"), SCRIPT).expect("the script can be written");
        fs::write(folder.join("ledger"), "").expect("the ledger can be written");
        let silence = folder.join("silence");
        // Nothing writes to this FIFO, so a read with a timeout sleeps without a subprocess.
        let made = Command::new("mkfifo").arg(&silence).status().expect("mkfifo runs");
        assert!(made.success(), "cannot create {}", silence.display());
        Self { folder: folder.to_owned() }
    }

    /// The directory, which tasks see as `$PROOF`.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Releases every task that waits for `file`.
    pub(crate) fn release(&self, file: &str) {
        fs::write(self.folder.join(file), "").expect("the file can be written");
    }

    /// Everything written so far.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let text = fs::read_to_string(self.folder.join("ledger")).expect("the ledger is readable");
        parse(&text)
    }

    /// How many attempts of `task` in `run` started.
    pub(crate) fn starts(&self, run: &str, task: &str) -> usize {
        self.count(Mark::Began, run, task)
    }

    /// How many lines with `mark` the attempts of `task` in `run` wrote.
    pub(crate) fn count(&self, mark: Mark, run: &str, task: &str) -> usize {
        let is_match = |line: &&Line| line.mark == mark && line.run == run && line.task == task;
        self.lines().iter().filter(is_match).count()
    }

    /// The task processes that are still running.
    pub(crate) fn processes_left(&self) -> Vec<u32> {
        let marker = format!("PROOF={}", self.folder.display()).into_bytes();
        let numbers = fs::read_dir("/proc")
            .expect("/proc is mounted")
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        numbers
            .filter(|pid: &u32| {
                let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
                environment.split(|byte| *byte == 0).any(|variable| variable == marker)
            })
            .collect()
    }
}

/// Parses a ledger. Panics on a malformed line, because writes are supposed to be atomic.
fn parse(text: &str) -> Vec<Line> {
    text.lines()
        .map(|line| parse_line(line).unwrap_or_else(|| panic!("unreadable line: {line:?}")))
        .collect()
}

fn parse_line(line: &str) -> Option<Line> {
    let mut words = line.split_whitespace();
    let mark = match words.next()? {
        "S" => Mark::Began,
        "B" => Mark::Beat,
        "E" => Mark::Ended,
        "D" => Mark::Daemon,
        _ => return None,
    };
    let at_us = words.next()?.parse().ok()?;
    let (run, task) = (words.next()?.to_owned(), words.next()?.to_owned());
    let attempt = words.next()?.trim_start_matches('#').parse().ok()?;
    let token = words.next()?.trim_start_matches('t').parse().ok()?;
    let process = words.next()?.parse().ok()?;
    words.next().is_none().then_some(Line { mark, at_us, run, task, attempt, token, process })
}
