//! Exit codes and error reporting.

use std::fmt;
use std::process::ExitCode;

use quorate_client::{self as client, TlsFailure};
use quorate_runtime::escape;
use quorate_runtime::logging::Level;
use quorate_wire::error::{Problem, ValidationIssue};

use crate::render::output::{PLAIN, RED};
use crate::render::stdio::eprint_labelled;

/// The error code with which a server refuses plain HTTP.
pub(crate) const HTTPS_REQUIRED: &str = "https-required";

/// An exit code. Scripts rely on the numbers, so their meanings never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Success.
    Done,
    /// A failure that has no more specific code.
    Error,
    /// Invalid command line.
    Usage,
    /// The awaited run failed.
    RunFailed,
    /// The awaited run was cancelled.
    RunCancelled,
    /// The run or the wait timed out.
    TimedOut,
    /// The resource does not exist on the server.
    NotFound,
    /// The request conflicts with the current state.
    Conflict,
    /// Authentication or authorization failed.
    Denied,
    /// No server is reachable, or the cluster has no leader.
    Unreachable,
    /// A node stopped because its storage failed or cannot be trusted. Restarting it does not
    /// help until the storage is repaired.
    StorageFailed,
    /// Ctrl-C.
    Interrupted,
    /// The exit code of a task in the awaited run.
    OfTask(u8),
}

impl Exit {
    fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Error => 1,
            Self::Usage => 2,
            Self::RunFailed => 3,
            Self::RunCancelled => 4,
            Self::TimedOut => 5,
            Self::NotFound => 6,
            Self::Conflict => 7,
            Self::Denied => 8,
            Self::Unreachable => 9,
            Self::StorageFailed => 10,
            Self::Interrupted => 130,
            Self::OfTask(code) => code,
        }
    }
}

/// Where the exit code comes from after waiting for a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum ExitCodeOf {
    /// The result of the run; see `quorate help exit-codes`
    #[default]
    Run,
    /// The exit code of the first failed task, if it has one
    Task,
}

/// The table of `quorate help exit-codes`.
pub const EXIT_CODES: &str = "\
  0  success; with --wait, the run succeeded
  1  error
  2  invalid command line
  3  the run failed
  4  the run was cancelled
  5  the run or the wait timed out
  6  not found
  7  conflict with the current state
  8  not authenticated, or permission denied
  9  no server is reachable, or the cluster has no leader
 10  the node's storage failed or was modified; see its log
130  interrupted
";

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// An error with its own exit code and an optional hint.
#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    message: String,
    hint: Option<String>,
}

impl Failure {
    /// Creates a failure. `message` starts in lower case and has no final full stop.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), hint: None }
    }

    /// Adds a suggested fix.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Prints `error` to stderr and returns the exit code.
///
/// A closed stdout, as in `quorate ls | head`, is not an error.
pub fn report(error: &anyhow::Error) -> Exit {
    if is_broken_pipe(error) {
        return Exit::Done;
    }
    eprint_labelled(Level::ERROR, &format!("{RED}error:{PLAIN} "), &render(error));
    match (error.downcast_ref::<Failure>(), error.downcast_ref::<client::Error>()) {
        (Some(failure), _) => failure.exit,
        (None, Some(error)) => exit_of(error),
        (None, None) => Exit::Error,
    }
}

/// Formats an error with its causes, validation details and hint, each only once.
fn render(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    // Many errors already include their source in their own message.
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    let from_client = error.downcast_ref::<client::Error>();
    let issues = from_client.and_then(client::Error::problem).map(|problem| &problem.errors);
    let details: Vec<_> = issues.into_iter().flatten().flat_map(|one| detail(one, &text)).collect();
    let hint = match error.downcast_ref::<Failure>() {
        Some(failure) => failure.hint.clone(),
        None => from_client.and_then(hint),
    };
    let hint = hint.filter(|hint| !text.contains(hint)).map(super::namespace::in_hint);
    let hint = hint.map(|hint| format!("hint: {hint}"));
    // A server's message may quote any user. Local errors, such as a parser's, may have several lines.
    let is_remote = error.chain().any(|cause| cause.is::<client::Error>());
    let shown = std::iter::once(text).chain(details).chain(hint).map(|part| {
        if is_remote { escape::line(&part) } else { escape::lines(&part) }.into_owned()
    });
    shown.collect::<Vec<_>>().join("\n")
}

/// Returns the lines that a validation error adds to `headline`, which often quotes it already.
fn detail(issue: &ValidationIssue, headline: &str) -> impl Iterator<Item = String> + use<> {
    let message = Some(&issue.message).filter(|message| !headline.contains(*message));
    let line = match (message, issue.line.zip(issue.column), &issue.pointer) {
        (Some(message), Some((line, column)), _) => Some(format!("  {line}:{column}: {message}")),
        (Some(message), None, Some(at)) if !at.is_empty() => Some(format!("  {at}: {message}")),
        (Some(message), None, _) => Some(format!("  {message}")),
        (None, Some((line, column)), _) => Some(format!("  at line {line}, column {column}")),
        (None, None, _) => None,
    };
    let help = issue.help.as_ref().filter(|help| !headline.contains(*help));
    line.into_iter().chain(help.map(|help| format!("hint: {help}")))
}

/// Maps an API or transport error to an exit code.
fn exit_of(error: &client::Error) -> Exit {
    match error {
        client::Error::Unreachable { .. } | client::Error::Unknown { .. } => Exit::Unreachable,
        client::Error::NoSuchRun(_) => Exit::NotFound,
        client::Error::Ambiguous { .. }
        | client::Error::BadAddress { .. }
        | client::Error::BadToken => Exit::Usage,
        client::Error::Unexpected { .. } => Exit::Error,
        client::Error::Problem(problem) => match (problem.status, problem.code.as_str()) {
            (404, _) => Exit::NotFound,
            (409 | 412, _) | (422, "idempotency-key-reused") => Exit::Conflict,
            (401 | 403, _) => Exit::Denied,
            (503 | 504, _) => Exit::Unreachable,
            _ => Exit::Error,
        },
    }
}

/// Suggests a fix if HTTPS failed, or if the server requires it.
pub fn https_hint(error: &client::Error) -> Option<&'static str> {
    if error.code() == Some(HTTPS_REQUIRED) {
        return Some("also pass the --ca-fingerprint that the server prints at start");
    }
    Some(match error.tls_failure()? {
        TlsFailure::UnknownCa => {
            "pass --ca-fingerprint with the value that the server prints at start, or --ca-cert \
             FILE; `quorate login` saves either. A new cluster key changes the CA"
        }
        TlsFailure::WrongName => {
            "connect with a name that the certificate lists, or add the name on the server with \
             --tls-name or a new --tls-cert"
        }
        TlsFailure::OutOfDate => "check the clocks of both machines, or renew the --tls-cert file",
        TlsFailure::NotTls => "use http:// in the address, or start the server with --tls",
        TlsFailure::BadCertificate | _ => "replace the server's --tls-cert file",
    })
}

/// Suggests what to do next.
fn hint(error: &client::Error) -> Option<String> {
    if let Some(hint) = https_hint(error) {
        return Some(hint.to_owned());
    }
    let hint = match error {
        client::Error::Unreachable { .. } if super::IS_CLIENT_ONLY => {
            "select a cluster with `quorate login NAME URL` or --address"
        }
        client::Error::Unreachable { .. } => {
            "start a server with `quorate server --dev`, or select another with --address"
        }
        client::Error::Unknown { .. } => "repeat the command with the same --idempotency-key",
        client::Error::NoSuchRun(_) => "list runs with `quorate ls`",
        client::Error::Ambiguous { found, .. } => {
            let found: Vec<_> = found.iter().map(ToString::to_string).collect();
            return Some(format!("matching runs: {}", found.join(", ")));
        }
        client::Error::BadAddress { .. } => "use --address http://HOST:PORT or https://HOST:PORT",
        client::Error::BadToken => "use --token TOKEN or --token @FILE",
        client::Error::Unexpected { .. } => return None,
        client::Error::Problem(problem) => match problem.code.as_str() {
            "unauthorized" => {
                "run `quorate login`, with --user NAME, --oidc or a token; to create a token, run \
                 this on a node: `quorate --token @DATA/admin.token token create NAME --role \
                 operator`"
            }
            "no-such-namespace" => "list your namespaces with `quorate namespace ls`",
            "no-such-token" => "list tokens with `quorate token ls`",
            "no-such-user" => "an admin can list users with `quorate user ls`",
            "no-such-session" => "list sessions with `quorate session ls`",
            "no-such-credential" => "list credentials with `quorate worker credential ls`",
            "no-such-run" => "list runs with `quorate ls`",
            "no-such-workflow" => "list workflows with `quorate ls workflows`",
            "no-such-worker" => "list workers with `quorate ls workers`",
            "no-such-schedule" => "list schedules with `quorate schedule ls`",
            "no-such-entry" => "`quorate log` shows recent entries; older state needs a backup",
            "no-such-member" => "list nodes with `quorate cluster members`",
            "no-such-task" => return hint_at(problem, "list tasks with `quorate ls tasks RUN`"),
            "run-goes-on" => {
                let hint = "use `quorate retry RUN TASK` for a failed task, or `quorate wait RUN`";
                return hint_at(problem, hint);
            }
            "nothing-failed" => {
                return hint_at(problem, "rerun every task with `quorate retry RUN --all`");
            }
            "no-leader" => "a majority of voters must be up; check `quorate cluster health`",
            "commit-unknown" => "repeat the command with the same --idempotency-key",
            "disk-full" => "check the node's free space with `quorate cluster status`",
            _ => return None,
        },
    };
    Some(hint.to_owned())
}

/// Replaces `RUN` in a hint with the ID of the problem's run.
fn hint_at(problem: &Problem, hint: &str) -> Option<String> {
    problem.run.map(|run| hint.replace("RUN", &run.to_string()))
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause
            .downcast_ref::<std::io::Error>()
            .is_some_and(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_that_the_message_quotes_is_printed_once() {
        let error = anyhow::anyhow!("disk full").context("write failed: disk full").context("save");
        assert_eq!(render(&error), "save: write failed: disk full");
    }

    #[test]
    fn validation_details_are_printed_once() {
        let errors =
            vec![ValidationIssue::at("/a", "too long"), ValidationIssue::at("/b", "too short")];
        let problem = Problem { detail: "field a: too long".into(), errors, ..Problem::default() };
        let error = client::Error::Problem(Box::new(problem)).into();
        assert_eq!(render(&error), "field a: too long\n  /b: too short");
    }

    #[test]
    fn a_closed_stdout_is_not_an_error() {
        let gone = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        assert_eq!(report(&anyhow::Error::new(gone).context("writing")), Exit::Done);
    }

    #[test]
    fn the_code_survives_added_context() {
        let failure = Failure::new(Exit::NotFound, "no run 0192").hint("quorate ls");
        assert_eq!(report(&anyhow::Error::new(failure).context("reading")), Exit::NotFound);
    }

    #[test]
    fn server_errors_map_to_exit_codes() {
        let exit = |status, code: &str| {
            let problem = Problem { status, code: code.to_owned(), ..Problem::default() };
            exit_of(&client::Error::Problem(Box::new(problem)))
        };
        assert_eq!(exit(404, "no-such-task"), Exit::NotFound);
        assert_eq!(exit(409, "run-ended"), Exit::Conflict);
        assert_eq!(exit(412, "version-mismatch"), Exit::Conflict);
        assert_eq!(exit(422, "idempotency-key-reused"), Exit::Conflict);
        assert_eq!(exit(422, "validation"), Exit::Error);
        assert_eq!(exit(403, "forbidden"), Exit::Denied);
        assert_eq!(exit(503, "no-leader"), Exit::Unreachable);
        assert_eq!(exit(504, "commit-unknown"), Exit::Unreachable);
    }

    #[test]
    fn every_code_is_in_the_table() {
        let all = [
            Exit::Done,
            Exit::Error,
            Exit::Usage,
            Exit::RunFailed,
            Exit::RunCancelled,
            Exit::TimedOut,
            Exit::NotFound,
            Exit::Conflict,
            Exit::Denied,
            Exit::Unreachable,
            Exit::StorageFailed,
            Exit::Interrupted,
        ];
        let listed: Vec<u8> = EXIT_CODES
            .lines()
            .filter_map(|line| line.split_whitespace().next()?.parse().ok())
            .collect();
        assert_eq!(listed, all.map(Exit::code));
    }
}
