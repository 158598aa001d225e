//! Records the YARN applications that a script submits, and kills them unless the script succeeds.
//!
//! An application counts only if a client has logged its submission, and YARN says that it began
//! after the script. The list is a [checkpoint](quorate_runtime::task::permit), so a take-over can do the same.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use quorate_runtime::task::permit::{self, ANSWER_FILE, Answer, Ending, REQUEST_FILE, Request};
use quorate_runtime::task::ticket::CACHE_VARIABLE;
use quorate_runtime::task::{log_line, workspace};

/// The text before the id in the logs of Hadoop, Spark, Flink, and Hive on MapReduce. Only Hadoop's
/// line proves that YARN has accepted the application. Hive on Tez is left out, because its
/// application is a session that other queries share.
const SUBMISSIONS: [&str; 4] = [
    "Submitted application application_",
    "Submitting application application_",
    "Submitting application master application_",
    "Starting Job = job_",
];

/// The states of an application that has not finished.
const ACTIVE: &str = "NEW,NEW_SAVING,SUBMITTED,ACCEPTED,RUNNING";

/// How many applications a checkpoint holds. The newest are kept.
const APPLICATIONS_MAX: usize = 2_000;

/// Runs the command, after the code with which a task repeats what its script does to find Hadoop.
const LAUNCH: &str = r#"eval "${YARN_SETUP-}" >&2
PATH=${HADOOP_HOME:+$HADOOP_HOME/bin:}$PATH exec yarn application "$@""#;

/// How long a task that has ended waits for the commit of its last checkpoint.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The state of a checkpoint.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Submitted {
    pub(crate) applications: Vec<String>,
    /// The newest one that YARN has certainly accepted.
    pub(crate) accepted: Option<String>,
    /// When the script began, in Unix milliseconds.
    pub(crate) since: u64,
    /// The exit code, if the script has failed by itself.
    pub(crate) code: Option<i32>,
}

/// Returns the application whose submission a line reports.
fn submitted_in(line: &str) -> Option<String> {
    let (_, rest) = SUBMISSIONS.iter().find_map(|words| line.split_once(words))?;
    let numbers = rest.split(|char: char| !char.is_ascii_digit() && char != '_').next()?;
    let (cluster, number) = numbers.split_once('_')?;
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    (is_number(cluster) && is_number(number)).then(|| format!("application_{numbers}"))
}

impl Submitted {
    /// Kills the applications, and returns once YARN lists none of them as active.
    pub(super) fn sweep(&self, cache: Option<&str>) -> Result<(), String> {
        // Another cluster would list none of the applications either.
        if let Some(id) = &self.accepted {
            yarn(&["-status", id], "Start-Time", cache)?;
        }
        let mut others = BTreeSet::new();
        loop {
            let list =
                yarn(&["-list", "-appStates", ACTIVE], "Total number of applications", cache)?;
            let mut active: BTreeSet<_> =
                list.lines().filter_map(|it| it.split_whitespace().next()).collect();
            active
                .retain(|id| self.applications.iter().any(|it| it == id) && !others.contains(*id));
            if active.is_empty() {
                return Ok(());
            }
            for id in active {
                let report = yarn(&["-status", id], "Start-Time", cache)?;
                let start = report.lines().find_map(|it| it.trim().strip_prefix("Start-Time :"));
                // With ACLs, the time is 0 for a user who may not view the application.
                let start: u64 = start.and_then(|text| text.trim().parse().ok()).unwrap_or(0);
                if start < self.since {
                    say(&format!(
                        "not killing {id}: by YARN's clock, it started before this script"
                    ));
                    others.insert(id.to_owned());
                } else {
                    say(&format!("killing {id}"));
                    yarn(&["-kill", id], "", cache)?;
                }
            }
        }
    }
}

/// Logs to stdout, because the last line of stderr is the task's error.
fn say(text: &str) {
    drop(writeln!(std::io::stdout(), "quorate: {text}"));
}

/// Runs `yarn application`, whose output must have the text `expected`.
fn yarn(arguments: &[&str], expected: &str, cache: Option<&str>) -> Result<String, String> {
    let mut command = Command::new("bash");
    command.args(["--norc", "-c", LAUNCH, "yarn"]).args(arguments);
    let ran = command.envs(cache.map(|it| (CACHE_VARIABLE, it))).stdin(Stdio::null()).output();
    let ran = ran.map_err(|error| format!("cannot run bash: {error}"))?;
    let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    if ran.status.success() && out.contains(expected) {
        return Ok(out.into_owned());
    }
    let advice = "if the script itself sets up Hadoop, put that code in the variable YARN_SETUP";
    if ran.status.code() == Some(127) {
        return Err(format!("the command `yarn` is missing; set HADOOP_HOME or PATH, or {advice}"));
    } else if out.contains("doesn't exist") {
        return Err(format!("YARN does not know {}; {advice}", arguments[1]));
    }
    // A Java stack trace ends with indented frames, which say little.
    let last = err.lines().rfind(|line| line.starts_with(|char: char| !char.is_whitespace()));
    Err(format!(
        "`yarn application {}` failed: {}",
        arguments[0],
        last.unwrap_or("unexpected output")
    ))
}

/// Sends each new application to the agent.
pub(super) struct Recorder {
    workspace: PathBuf,
    /// The list, and the number of the last request.
    state: Mutex<(Submitted, u32)>,
}

impl Recorder {
    pub(super) fn new() -> Self {
        let since = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0);
        let state = Mutex::new((Submitted { since, ..Submitted::default() }, 0));
        Self { workspace: workspace().unwrap_or_default(), state }
    }

    pub(super) fn read(&self, line: &[u8]) {
        let line = String::from_utf8_lossy(line);
        let Some(id) = submitted_in(&line) else { return };
        let (submitted, sequence) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = !submitted.applications.contains(&id);
        if is_new || line.contains(SUBMISSIONS[0]) && submitted.accepted.as_ref() != Some(&id) {
            if line.contains(SUBMISSIONS[0]) {
                submitted.accepted = Some(id.clone());
            }
            submitted.applications.extend(is_new.then_some(id));
            submitted
                .applications
                .drain(..submitted.applications.len().saturating_sub(APPLICATIONS_MAX));
            self.send(sequence, &checkpoint(submitted));
        }
    }

    fn send(&self, sequence: &mut u32, request: &Request) {
        *sequence += 1;
        let text = json!([sequence, request]).to_string();
        if let Err(error) = std::fs::write(self.workspace.join(REQUEST_FILE), text) {
            log_line(format_args!("quorate: cannot record the YARN applications: {error}"));
        }
    }

    /// Leaves the applications of a script that has succeeded, and kills those of any other.
    pub(super) async fn conclude(&self, status: ExitStatus, is_stopped: bool, cache: Option<&str>) {
        let (mut submitted, mut sequence) =
            self.state.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if !submitted.applications.is_empty() && (is_stopped || !status.success()) {
            // From here on, a take-over can finish the work if this process cannot.
            submitted.code = status.code().filter(|_| !is_stopped);
            self.send(&mut sequence, &checkpoint(&submitted));
            if let Err(reason) = submitted.sweep(cache) {
                log_line(format_args!("quorate: {reason}"));
                let file = self.workspace.join(ANSWER_FILE);
                let committed = permit::next::<Answer>(&file, sequence - 1);
                return drop(tokio::time::timeout(COMMIT_WAIT_MAX, committed).await);
            }
        }
        self.send(&mut sequence, &Request::Settled(Ending::Other));
    }
}

fn checkpoint(submitted: &Submitted) -> Request {
    let id = submitted.applications.last().cloned().unwrap_or_default();
    Request::Checkpoint { id, state: json!(submitted).to_string(), may_commit: true }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_submission_names_an_application() {
        for line in [
            "INFO impl.YarnClientImpl: Submitted application application_17_0042",
            "INFO Client: Submitting application application_17_0042 to ResourceManager",
            "YarnClusterDescriptor [] - Submitting application master application_17_0042\r",
            "INFO  : Starting Job = job_17_0042, Tracking URL = http://rm/proxy/",
        ] {
            assert_eq!(submitted_in(line).as_deref(), Some("application_17_0042"), "{line}");
        }
        for line in [
            "application_17_0042\tetl\tSPARK\tRUNNING",
            "Application report for application_17_0042 (state: RUNNING)",
            "Status: Running (Executing on YARN cluster with App id application_17_0042)",
            "Starting Job = job_local17_0042",
        ] {
            assert_eq!(submitted_in(line), None, "{line}");
        }
    }
}
