//! Passes the `::resume` lines in an attempt's log to the next attempt.

use std::time::Duration;

use quorate_api::backend::{Backend as _, READ_BYTES_MAX, Read, ReadError, ReadFrom};
use quorate_model::{Attempt, Dispatch, DurationMs, Outcome, SettingKind, State, TaskId};

use super::{DEADLINE, NodeBackend};

const PREFIX: &[u8] = b"::resume ";
const BYTES_MAX: usize = 8 << 20;
const READ_MAX: Duration = Duration::from_secs(30);

/// The settings that can change a script's results.
const SETTINGS: [SettingKind; 4] =
    [SettingKind::Variable, SettingKind::Secret, SettingKind::Environment, SettingKind::Connection];

impl NodeBackend {
    /// Returns the lines without their prefix. There are none if they are outdated or unreadable.
    pub(super) async fn resume_lines(&self, dispatch: Dispatch) -> Result<Vec<u8>, ReadError> {
        let caught_up = self.node.catch_up(DEADLINE).await;
        caught_up.map_err(|error| ReadError::Unavailable(error.to_string()))?;
        let Some(last) = self.node.with_state(|state| resumed_attempt(state, dispatch)) else {
            return Ok(Vec::new());
        };
        let lines = tokio::time::timeout(READ_MAX, self.scan_log(dispatch.task, last)).await;
        Ok(lines.ok().flatten().unwrap_or_default())
    }

    async fn scan_log(&self, task: TaskId, attempt: Attempt) -> Option<Vec<u8>> {
        let (mut scan, mut offset, wait) = (Scan::default(), 0, DurationMs(0));
        loop {
            let (from, bytes_max) = (ReadFrom::Offset(offset), READ_BYTES_MAX);
            let read = Read {
                task,
                attempt,
                artifact: None,
                from,
                bytes_max,
                wait,
                fetched: Default::default(),
            };
            let chunk = self.read(read).await.ok()?;
            offset = chunk.offset + chunk.bytes.len() as u64;
            scan.push(&chunk.bytes);
            if scan.found.len() + scan.line.len() + scan.record.len() > BYTES_MAX {
                return None;
            }
            if chunk.bytes.is_empty() || offset >= chunk.size {
                return Some(scan.found);
            }
        }
    }
}

/// Returns the last attempt that ran, unless its inputs may have changed since it began.
fn resumed_attempt(state: &State, dispatch: Dispatch) -> Option<Attempt> {
    let (run, task) = (state.runs().get(&dispatch.task.run)?, state.task(dispatch.task).ok()?);
    task.running_attempt().filter(|running| running.token == dispatch.token)?;
    let last = task.attempts.iter().rfind(|record| record.outcome != Outcome::Returned)?;
    let (namespace, settings) = (run.workflow.namespace(), SETTINGS.map(|it| state.settings(it)));
    let set = settings.iter().flat_map(|all| namespace.settings(all)).map(|(_, it)| it.changed);
    let needs = &state.task_definition(dispatch.task).ok()?.needs;
    let ended = needs.iter().filter_map(|&at| run.tasks.get(at as usize)?.ended);
    let is_current = set.chain(ended).all(|stamp| stamp.index.0 <= last.token.0);
    (is_current && !matches!(last.outcome, Outcome::Succeeded { .. })).then_some(last.attempt)
}

/// Collects the lines from the records of a log, which are `TIME stdout|stderr F|P TEXT`.
#[derive(Default)]
struct Scan {
    record: Vec<u8>,
    /// The pieces of the current line of stdout.
    line: Vec<u8>,
    found: Vec<u8>,
}

impl Scan {
    fn push(&mut self, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|&byte| byte == b'\n') {
            self.record.extend(piece);
            let Some(record) = self.record.strip_suffix(b"\n") else { return };
            let fields: Vec<_> = record.splitn(4, |&byte| byte == b' ').collect();
            if let [_, b"stdout", flag, text] = fields[..] {
                self.line.extend(text);
                if flag == b"F" {
                    self.line.push(b'\n');
                    self.found.extend(self.line.strip_prefix(PREFIX).unwrap_or_default());
                    self.line.clear();
                }
            }
            self.record.clear();
        }
    }
}
