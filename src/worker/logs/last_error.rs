//! Finds the error message of a failed attempt in its log, where secrets are already masked.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

use quorate_model::command::ReportTask;
use quorate_model::format::Since;
use quorate_model::{AttemptFiles, Outcome};
use quorate_runtime::output::local_copy::LocalCopy;
use quorate_runtime::output::manifest::{BLOCK_BYTES, Manifest};
use quorate_runtime::output::retention::Part;

use super::Logs;
use crate::workspace::directory::{AttemptDir, open_to_read};

/// How much of the end of the log is searched. A program may flush much output after its error.
const TAIL_BYTES: u64 = 1024 * 1024;

/// The starts of the worker's own lines that do not explain an exit.
const ADVICE: [&str; 3] = ["quorate: hint: ", "quorate: warning: ", "quorate: output beyond "];

/// Maximum size of a message. It is stored with the run, and sent in alerts.
const ERROR_BYTES_MAX: usize = 400;

impl Logs {
    /// Adds the error message to a report that is about to be sent. The outbox does not store the
    /// message, because older releases read it too.
    pub(crate) fn with_error(&self, mut report: ReportTask) -> ReportTask {
        if matches!(report.outcome, Outcome::Exited { .. }) {
            let place = self.place(report.task, report.attempt);
            let tail = match *report.files {
                Some(files) => read_verified_tail(place, files),
                None => read_tail(&place.log()),
            };
            report.error = Since(tail.as_deref().and_then(last_error));
        }
        report
    }
}

/// A report can wait in the outbox through a power failure, which the log may not survive.
fn read_verified_tail(place: AttemptDir, files: AttemptFiles) -> Option<String> {
    let checksum = files.log.filter(|_| !files.is_log_incomplete)?;
    let copy = LocalCopy::Original(place);
    let manifest = Manifest::implied(Part::Logs, checksum)
        .or_else(|| copy.saved_manifest(Part::Logs).ok())
        .filter(|manifest| manifest.checksum() == Some(checksum))?;
    let from = checksum.bytes.saturating_sub(TAIL_BYTES);
    let offset = from - from % BLOCK_BYTES as u64;
    let mut bytes = Vec::new();
    while offset + (bytes.len() as u64) < checksum.bytes {
        let part = copy.read(None, offset + bytes.len() as u64, u32::MAX).ok()?.bytes;
        bytes.extend_from_slice(Some(&part[..]).filter(|part| !part.is_empty())?);
    }
    let good = manifest.find(None)?.verified_length(offset, &bytes);
    let tail = bytes.get(usize::try_from(from - offset).ok()?..good)?;
    (offset + good as u64 == checksum.bytes).then(|| String::from_utf8_lossy(tail).into_owned())
}

fn read_tail(log: &Path) -> Option<String> {
    let mut file = open_to_read(log).ok()?;
    file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(TAIL_BYTES))).ok()?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
    Some(String::from_utf8_lossy(&tail).into_owned())
}

/// Returns the error message at the end of a log.
pub(crate) fn error_in(log: &Path) -> Option<String> {
    last_error(&read_tail(log)?)
}

/// Returns the last line on stderr, without the worker's own advice.
fn last_error(tail: &str) -> Option<String> {
    let mut stderr = String::new();
    for line in tail.lines() {
        let rest = line.split_once(' ').and_then(|(_, rest)| rest.strip_prefix("stderr "));
        let Some((flag, text)) = rest.and_then(|rest| rest.split_once(' ')) else { continue };
        if !ADVICE.iter().any(|start| text.starts_with(start)) {
            stderr.push_str(text);
            stderr.extend((flag == "F").then_some('\n'));
        }
    }
    let line = stderr.rsplit(['\n', '\r']).map(plain).find(|line| !line.is_empty())?;
    let line = line.strip_prefix("quorate: ").unwrap_or(&line);
    let kept = &line[..line.floor_char_boundary(ERROR_BYTES_MAX)];
    Some(if kept.len() < line.len() { format!("{kept}...") } else { kept.to_owned() })
}

/// Replaces colour codes and control characters with single spaces. Removing them could join the
/// parts of a secret that the masks did not recognize.
fn plain(line: &str) -> String {
    let mut parts = line.split("\u{1b}[");
    let first = parts.next();
    let rest = parts.filter_map(|part| Some(part.split_once(|c| matches!(c, '@'..='~'))?.1));
    let words = first.into_iter().chain(rest).flat_map(|part| part.split(char::is_control));
    words.map(str::trim).filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_log_supplies_no_error_message() {
        for lines in [0, 60_000] {
            let dir = tempfile::tempdir().unwrap();
            let place = AttemptDir::of(dir.path(), Default::default(), quorate_model::Attempt(1));
            let rows = "T stdout F row\n".repeat(lines);
            let log = format!("{rows}T stderr F no table\n{rows}");
            place.create().and_then(|()| std::fs::write(place.log(), &log)).unwrap();
            let manifest =
                LocalCopy::Original(place.clone()).scan(Part::Logs, &mut |_| true).unwrap();
            place.save_manifest(Part::Logs, &manifest).unwrap();
            let files = AttemptFiles { log: manifest.checksum(), ..AttemptFiles::default() };
            let error = || last_error(&read_verified_tail(place.clone(), files)?);
            assert_eq!(error().as_deref(), Some("no table"));
            std::fs::write(place.log(), log.replace("table", "cable")).unwrap();
            assert_eq!(error(), None);
        }
    }

    #[test]
    fn error_is_the_last_plain_line_of_stderr() {
        for (log, expected) in [
            ("t stderr F one\nt stderr F two\nt stderr F \nt stdout F three\n", Some("two")),
            ("t stderr P Key\nt stdout F x\nt stderr P Error\n", Some("KeyError")),
            ("t stderr F 9%\r\u{1b}[31mno\u{1b}[0m disk\n", Some("no disk")),
            ("t stderr F quorate: sql: no\nt stderr F quorate: hint: try\n", Some("sql: no")),
            ("t stdout F fine\n", None),
        ] {
            assert_eq!(last_error(log).as_deref(), expected, "{log}");
        }
        let long = last_error(&format!("t stderr F {}", "\u{5931}".repeat(500))).unwrap();
        assert_eq!(long, format!("{}...", "\u{5931}".repeat(133)));
    }
}
