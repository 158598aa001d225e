//! The ledger: a record that the demo's tasks write themselves, outside the cluster.
//!
//! Each attempt appends one line when it starts and one when it finishes. Quorate never reads the
//! file, so it is evidence that is independent of the Raft log.

use std::fmt;

/// A line of the ledger: `NANOSECONDS TASK ATTEMPT began|ended`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// Wall-clock time of the machine, which all nodes of the demo share.
    pub(super) at_ns: u128,
    /// The attempt that wrote the line.
    pub(super) key: Key,
    /// The recorded event.
    pub(super) mark: Mark,
}

/// Identifies an attempt of a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// The task's id in the workflow.
    pub(super) task: String,
    /// The attempt number, starting at 1.
    pub(super) attempt: u32,
}

/// The event that a ledger line records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// The attempt started.
    Began,
    /// The attempt finished, successfully or not.
    Ended,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} #{}", self.task, self.attempt)
    }
}

/// Parses a ledger.
///
/// # Errors
///
/// Fails on a malformed line. The error gives the line number, starting at 1.
pub(super) fn parse(text: &str) -> Result<Vec<Line>, String> {
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    lines
        .map(|(index, line)| {
            parse_line(line)
                .ok_or_else(|| format!("line {} of the ledger is malformed: {line:?}", index + 1))
        })
        .collect()
}

fn parse_line(line: &str) -> Option<Line> {
    let mut words = line.split_whitespace();
    let at_ns = words.next()?.parse().ok()?;
    let task = words.next()?.to_owned();
    let attempt = words.next()?.trim_start_matches('#').parse().ok()?;
    let mark = match words.next()? {
        "began" => Mark::Began,
        "ended" => Mark::Ended,
        _ => return None,
    };
    words.next().is_none().then_some(Line { at_ns, key: Key { task, attempt }, mark })
}
