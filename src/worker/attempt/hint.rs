//! Notes for the task log that explain a surprising end: a file that was never sent to the worker,
//! CRLF line ends, a broken pipe, killed background processes, or a resource limit.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use quorate_model::workflow::{LimitReached, Limits};

use crate::keeper::LEFTOVER_GRACE;
use crate::workspace::directory::open_to_read;

/// How much of the end of the log is searched.
const TAIL_BYTES: u64 = 2_048;

const CRLF: &str = "Windows (CRLF) line ends; save it with LF, and add `*.sh text eol=lf` to \
                    .gitattributes";

/// Returns a hint if `code` is how a shell reports a command that died of SIGPIPE.
fn broken_pipe(code: i32) -> Option<&'static str> {
    (code == 128 + libc::SIGPIPE).then_some(
        "quorate: hint: exit code 141 usually means SIGPIPE: a command wrote to a pipe whose \
         reader, such as `head` or `grep -q`, had already exited. The default shell sets pipefail, \
         so that fails the script; put `set +o pipefail` before the pipeline to allow it",
    )
}

/// Returns a warning if processes were killed because they outlived the main process.
pub(super) fn killed_processes(count: u32, names: &[String]) -> Option<String> {
    let processes = match count {
        0 => return None,
        1 => "1 background process".to_owned(),
        count => format!("{count} background processes"),
    };
    let names = names.join(", ");
    let names = if names.is_empty() { names } else { format!(" ({names})") };
    Some(format!(
        "quorate: warning: killed {processes}{names} still running {}s after the script ended; \
         any unfinished work is lost",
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

/// The directory in which a script started.
pub(super) enum Directory {
    /// It has the project files, and lies in `work`. The script saw it at `seen_as`.
    Project { work: PathBuf, path: PathBuf, seen_as: PathBuf },
    /// It is on a machine that gets no project files.
    Remote,
    /// It has files of its own.
    Other,
}

impl Directory {
    /// Returns `workdir` in the task's directory `work`, which the script saw at `seen_as`.
    pub(super) fn of(work: &Path, seen_as: &Path, workdir: Option<&str>) -> Self {
        match workdir.unwrap_or_default() {
            folder if folder.starts_with('/') => Self::Other,
            folder => Self::Project {
                work: work.to_owned(),
                path: work.join(folder),
                seen_as: seen_as.join(folder),
            },
        }
    }
}

/// Returns a hint for a script that has failed with `code`, from the end of its log.
pub(super) fn failure(code: i32, log: &Path, directory: &Directory) -> Option<String> {
    if let Some(hint) = broken_pipe(code) {
        return Some(hint.to_owned());
    }
    let mut file = open_to_read(log).ok()?;
    file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(TAIL_BYTES))).ok()?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    // The fields are the time, the stream, the partial-line flag and the text.
    let mut lines = tail.rsplit('\n').filter_map(|line| line.splitn(4, ' ').nth(3));
    let hint = if lines.clone().any(blames_carriage_return) {
        format!("a script seems to have {CRLF}")
    } else {
        lines.find_map(|line| missing_file(line, code, directory))?
    };
    Some(format!("quorate: hint: {hint}"))
}

/// Returns whether an error of a shell or of `env` quotes a word that ends with a carriage return.
fn blames_carriage_return(text: &str) -> bool {
    let errors = ["not found", "No such file", "bad interpreter", "invalid option", "yntax error"];
    let endings = ["\r:", "\r'", "\\r'", "\\r’", "^M:"];
    // A container runtime may remove the carriage return at the end of a line.
    text.trim_end_matches('\r').ends_with("llegal option -")
        || text.contains("llegal option -") && text.ends_with('\r')
        || errors.iter().any(|it| text.contains(it)) && endings.iter().any(|it| text.contains(it))
}

/// Explains a line which says that a file is missing.
fn missing_file(text: &str, code: i32, directory: &Directory) -> Option<String> {
    let no_interpreter = |name: &str| {
        format!("the interpreter that {name} names is missing, or the file has {CRLF}")
    };
    if let Some(before) = text.strip_suffix(": cannot execute: required file not found") {
        return before.rsplit(": ").next().map(no_interpreter);
    }
    let (name, is_command) = (Path::new(missing_path(text)?), code == 127);
    match directory {
        Directory::Project { work, path, seen_as } => {
            let name = Some(name.strip_prefix(seen_as).unwrap_or(name));
            let name = name.filter(|name| name.is_relative())?.to_str()?;
            // A hint must not tell whether a file outside the workspace exists.
            if path.join(name).canonicalize().is_ok_and(|found| found.starts_with(work)) {
                return (is_command && name.contains('/')).then(|| no_interpreter(name));
            }
            Some(format!(
                "{name} is not in the task's directory, which starts with only the workflow's \
                 `files:` and the task's `inputs:`; list the file in one of them"
            ))
        }
        Directory::Remote if name.is_relative() => {
            let mut hint =
                format!("{} was not found, and this task gets no project files", name.display());
            hint.extend(is_command.then(|| format!(". If it exists, it may have {CRLF}")));
            Some(hint)
        }
        Directory::Remote | Directory::Other => None,
    }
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
