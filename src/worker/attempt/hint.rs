//! Notes for the task log that explain a surprising end: a file that was never sent to the worker,
//! a broken pipe, killed background processes, or a resource limit.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

use quorate_model::workflow::{LimitReached, Limits};

use crate::keeper::{Exit, LEFTOVER_GRACE};
use crate::workspace::directory::open_to_read;

/// How much of the end of the log is searched.
const TAIL_BYTES: u64 = 2_048;

/// Returns a hint if `code` is how a shell reports a command that died of SIGPIPE.
pub(super) fn broken_pipe(code: i32) -> Option<&'static str> {
    (code == 128 + libc::SIGPIPE).then_some(
        "quorate: hint: exit code 141 usually means SIGPIPE: a command wrote to a pipe whose \
         reader, such as `head` or `grep -q`, had already exited. The default shell sets pipefail, \
         so that fails the script; put `set +o pipefail` before the pipeline to allow it",
    )
}

/// Returns a warning if processes were killed because they outlived the main process.
pub(super) fn killed_processes(exit: &Exit) -> Option<String> {
    let processes = match *exit.usage.killed_processes {
        0 => return None,
        1 => "1 background process".to_owned(),
        count => format!("{count} background processes"),
    };
    let names = exit.killed_names.join(", ");
    let names = if names.is_empty() { names } else { format!(" ({names})") };
    Some(format!(
        "quorate: warning: killed {processes}{names} still running {}s after the script ended; \
         unfinished work is lost. Use `wait` or `kill` in the script",
        LEFTOVER_GRACE.0 / 1_000
    ))
}

/// Explains which limit a task ran into.
pub(super) fn limit_reached(reached: LimitReached, limits: Limits) -> String {
    let (event, limit) = match reached {
        LimitReached::Memory => (
            "error: the task was killed because it ran out of memory",
            limits.memory_bytes.map(|bytes| format!("`limits.memory` is {} MiB", bytes >> 20)),
        ),
        LimitReached::Pids => (
            "warning: the task could not create a process or thread",
            limits.pids.map(|count| format!("`limits.pids` is {count}")),
        ),
    };
    match limit {
        Some(limit) => format!("quorate: {event}; {limit}. Raise the limit, or use less"),
        None => format!("quorate: {event}; the limit is the worker's own"),
    }
}

/// Returns a hint if the end of the log says that a file in `directory` is missing.
pub(super) fn missing_file(log: &Path, directory: &Path) -> Option<String> {
    let mut file = open_to_read(log).ok()?;
    file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(TAIL_BYTES))).ok()?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    let path = tail.lines().rev().find_map(|line| {
        // The fields are the time, the stream, the partial-line flag and the text.
        let path = Path::new(missing_path(line.splitn(4, ' ').nth(3)?)?);
        let path = path.strip_prefix(directory).unwrap_or(path);
        (path.is_relative() && !directory.join(path).exists()).then_some(path)
    })?;
    Some(format!(
        "quorate: hint: {} is not in the task's directory, which starts with only the workflow's \
         `files:` and the task's `inputs:`; list the file in one of them",
        path.display()
    ))
}

/// Finds the path in an error message of a shell, Python or a common tool.
fn missing_path(text: &str) -> Option<&str> {
    if let Some(before) =
        text.strip_suffix(": command not found").or_else(|| text.strip_suffix(": not found"))
    {
        // A name such as `jq` is a program to install, not a project file.
        let name = before.rsplit(": ").next()?;
        let is_script = [".sh", ".py"].iter().any(|ending| name.ends_with(ending));
        return (is_script || name.contains('/')).then_some(name);
    }
    let (before, after) = text.split_once("No such file")?;
    let path = quoted(after).or_else(|| quoted(before));
    let path = path.or_else(|| before.strip_suffix(": ")?.rsplit(' ').next());
    path.filter(|path| !path.is_empty())
}

/// Returns the last quoted part. Searching backwards skips the apostrophe of "can't".
fn quoted(text: &str) -> Option<&str> {
    let quotes = ['\'', '"', '‘', '’'];
    Some(text.rsplit_once(quotes)?.0.rsplit_once(quotes)?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_path_in_common_messages() {
        for (text, path) in [
            ("/usr/bin/bash: line 1: ./job.sh: No such file or directory", Some("./job.sh")),
            ("sh: 1: ./job: not found", Some("./job")),
            ("bash: line 1: job.sh: command not found", Some("job.sh")),
            ("sh: 0: cannot open job.sh: No such file", Some("job.sh")),
            ("ls: cannot access 'a b': No such file or directory", Some("a b")),
            (
                "python3: can't open file '/w/x.py': [Errno 2] No such file or directory",
                Some("/w/x.py"),
            ),
            ("FileNotFoundError: [Errno 2] No such file or directory: 'a.csv'", Some("a.csv")),
            ("bash: line 1: jq: command not found", None),
            ("No such file or directory", None),
            ("all is well", None),
        ] {
            assert_eq!(missing_path(text), path, "{text}");
        }
    }
}
