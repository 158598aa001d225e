//! Takes the reports of a script's wrapper out of the job's output.
//!
//! A report is the job name and a text between two record separators, followed by a newline. It may
//! start in the middle of a line, and then ends that line.
//!
//! | text | meaning |
//! |---|---|
//! | `start` | The login shell has finished printing |
//! | `killed COUNT/NAME/...` | Background processes outlived their grace period |
//! | `stopped` | The wrapper got a stop signal |
//! | `begin`, `line TEXT`, `end` | The contents of `$QUORATE_OUTPUT` |

use std::collections::BTreeSet;

const SEPARATOR: u8 = 0x1e;

/// Maximum size of a report, and of all lines together. It is above the limit for outputs.
const BYTES_MAX: usize = 256 * 1024;

/// How many killed processes are named.
const NAMES_MAX: usize = 5;

/// The reports of one job. They are not masked, so this does not implement `Debug`.
#[derive(Default)]
pub(crate) struct Reports {
    /// The bytes of stderr and of stdout that may be the start of a report.
    held: [Vec<u8>; 2],
    /// How many background processes were killed.
    pub(crate) killed: u32,
    /// Some of their names.
    pub(crate) killed_names: Vec<String>,
    /// Whether one of them was a job of the script, and not a daemon.
    pub(crate) has_killed_job: bool,
    /// Whether the script was sent a stop signal.
    pub(crate) was_stopped: bool,
    file: OutputFile,
}

#[derive(Default)]
enum OutputFile {
    #[default]
    NotSent,
    Partial(Vec<u8>),
    Complete(Vec<u8>),
    Damaged,
}

impl Reports {
    /// Reads the next bytes of a stream, and passes all but the reports to `log`. Empty bytes end
    /// the current line, here and for `log`.
    pub(crate) fn filter(
        &mut self,
        job: &str,
        is_stdout: bool,
        bytes: &[u8],
        mut log: impl FnMut(&[u8]),
    ) {
        let mut held = std::mem::take(&mut self.held[usize::from(is_stdout)]);
        if held.is_empty() && !bytes.contains(&SEPARATOR) {
            return log(bytes);
        }
        let (marker, mut plain) = ([&[SEPARATOR], job.as_bytes(), b" "].concat(), Vec::new());
        let mut flush = |plain: &mut Vec<u8>, ends_line: bool| {
            if !plain.is_empty() {
                log(&std::mem::take(plain));
            }
            if ends_line {
                log(&[]);
            }
        };
        for &byte in bytes {
            if marker.get(held.len()).is_some_and(|&wanted| wanted != byte) {
                plain.append(&mut held);
            }
            if held.is_empty() && byte != SEPARATOR {
                plain.push(byte);
            } else if byte == b'\n' {
                flush(&mut plain, true);
                self.read(&std::mem::take(&mut held)[marker.len()..]);
            } else {
                held.truncate(BYTES_MAX);
                held.push(byte);
            }
        }
        if !bytes.is_empty() {
            self.held[usize::from(is_stdout)] = held;
        } else if held.len() < marker.len() {
            plain = held;
        }
        flush(&mut plain, bytes.is_empty());
    }

    fn read(&mut self, report: &[u8]) {
        // A terminal adds a carriage return. Without the separator, other output has intervened.
        let text = report.trim_ascii_end().strip_suffix(&[SEPARATOR]).unwrap_or_default();
        if let Some(list) = text.strip_prefix(b"killed ") {
            let list = String::from_utf8_lossy(list).replace(char::is_control, "?");
            let mut parts = list.split('/');
            self.killed = parts.next().and_then(|count| count.parse().ok()).unwrap_or(1);
            let names = BTreeSet::from_iter(parts).into_iter().take(NAMES_MAX);
            self.killed_names = names.map(str::to_owned).collect();
        }
        self.has_killed_job |= text == b"unfinished";
        self.was_stopped |= text == b"stopped";
        self.file = match (std::mem::take(&mut self.file), text.strip_prefix(b"line ")) {
            _ if text == b"begin" => OutputFile::Partial(Vec::new()),
            (OutputFile::Partial(file), _) if text == b"end" => OutputFile::Complete(file),
            (OutputFile::Partial(mut file), Some(line)) => {
                if file.len() < BYTES_MAX {
                    file.extend(line.iter().chain(b"\n"));
                }
                OutputFile::Partial(file)
            }
            _ if text == b"end" || report.starts_with(b"line ") => OutputFile::Damaged,
            (file, _) => file,
        };
    }

    /// Returns the contents of `$QUORATE_OUTPUT`, if the wrapper has sent them.
    ///
    /// # Errors
    ///
    /// If only a part has arrived.
    pub(crate) fn output_file(&self) -> Result<Option<&[u8]>, String> {
        match &self.file {
            OutputFile::NotSent => Ok(None),
            OutputFile::Complete(file) => Ok(Some(file)),
            OutputFile::Partial(_) | OutputFile::Damaged => {
                Err("the script exited with code 0, but its log has only a part of $QUORATE_OUTPUT"
                    .to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `^` stands for the separator, and `|` for the end of a line that `log` is told about.
    fn filter(text: &str, chunk_bytes: usize) -> (Reports, String) {
        let (mut reports, mut log) = (Reports::default(), Vec::new());
        for chunk in text.replace('^', "\x1e").as_bytes().chunks(chunk_bytes).chain([&[][..]]) {
            reports.filter("job", true, chunk, |it| {
                log.extend_from_slice(if it.is_empty() { b"|" } else { it });
            });
        }
        (reports, String::from_utf8(log).unwrap().replace('\x1e', "^"))
    }

    #[test]
    fn only_the_reports_of_this_job_leave_the_stream() {
        let text = "^other end^\na^^job killed 3/b/a/b^\n^job begin^\n^job line k=^\r^\n\
                    ^job end^\r\n^jo";
        for chunk_bytes in 1..=text.len() {
            let (reports, log) = filter(text, chunk_bytes);
            assert_eq!(log, "^other end^\na^||||^jo|");
            assert_eq!((reports.killed, reports.killed_names.concat()), (3, "ab".to_owned()));
            assert_eq!(reports.output_file(), Ok(Some(&b"k=\x1e\r\n"[..])));
        }
    }

    #[test]
    fn part_of_the_output_file_is_an_error() {
        for text in [
            "^job begin^\n^job line a=1^\n",
            "^job line a=1^\n^job end^\n",
            "^job begin^\n^job line a=other output\n1^\n^job end^\n",
        ] {
            assert!(filter(text, 7).0.output_file().is_err(), "{text}");
        }
    }
}
