//! The `ssh` task kind: a script on another machine, run through OpenSSH.
//!
//! Each step is one connection that sends `remote.sh` to the host's `sh`, together with the task's
//! script and variables. The job is a directory on the host. Submitting creates the directory, and
//! following claims it and runs the script for as long as some connection carries heartbeats.
//!
//! A later connection adopts a running script. If none comes within the worker's lease or the
//! task's `disconnect_grace`, the host stops the script. Its end is confirmed before any retry.

mod reply;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::workflow::WorkKind;
use quorate_runtime::protocol::lease::EXTENSION;
use serde::Deserialize;

use super::{
    End, Engine, Fault, Found, Handle, Job, JobContext, Program, ProgramExit, Ran, Running, Site,
    Stream, Traits,
};
use crate::task::find_program;
use reply::Reply;

const CONNECT: &str = include_str!("connect.sh");
const REMOTE: &str = include_str!("remote.sh");

/// The command for the host's login shell. OpenSSH gives each session its own process group. On
/// other servers, `setsid` keeps the script's stop from reaching the server's processes.
const LOGIN: &str = "exec sh -c 'kill -0 -$$ 2>/dev/null && exec sh -s; exec setsid sh -s'";

/// The options that no workflow or configuration file can change.
const FIXED: [&str; 8] = [
    "BatchMode=yes",
    "StrictHostKeyChecking=yes",
    "NoHostAuthenticationForLocalhost=no",
    // A shared connection would outlive the attempt, and would skip the host key check.
    "ControlMaster=no",
    "ControlPath=none",
    "RequestTTY=no",
    "RemoteCommand=none",
    "LogLevel=ERROR",
];

/// The options that `options` can change.
const DEFAULTS: [&str; 3] =
    ["ConnectTimeout=30", "ServerAliveInterval=15", "ServerAliveCountMax=4"];

const HEARTBEAT: Duration = Duration::from_secs(1);

/// The time between SIGTERM and SIGKILL, unless a stop request gives another.
const GRACE: Duration = Duration::from_secs(10);

/// The timeout of a connection that does not run the script, not counting the grace period.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum size of a reply. The host sends at most 2 MiB of each of two files.
const REPLY_BYTES_MAX: usize = 5 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    host: String,
    run: String,
    port: Option<u16>,
    user: Option<String>,
    key: Option<String>,
    known_hosts: Option<String>,
    config: Option<String>,
    #[serde(default)]
    options: BTreeMap<String, String>,
    disconnect_seconds: Option<u64>,
}

/// The engine.
pub(super) struct Ssh {
    path: String,
}

impl Ssh {
    pub(super) fn new(site: &Site) -> Self {
        Self { path: site.path.clone() }
    }
}

#[async_trait]
impl Engine for Ssh {
    fn kind(&self) -> &'static str {
        WorkKind::Ssh.name()
    }

    fn detect(&self) -> Result<(), String> {
        let missing = |_| "`ssh` is not on PATH; install the OpenSSH client".to_owned();
        find_program("ssh", &self.path).map(drop).map_err(missing)
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        let params = Params::deserialize(context.params())
            .map_err(|error| format!("invalid parameters for an ssh task: {error}"))?;
        let path = self.path.clone();
        Ok(Box::new(Session { context, params, path, script: None, has_streamed: false }))
    }
}

impl Params {
    fn check(&self) -> Result<(), String> {
        // A `ProxyCommand` passes both to a shell.
        let is_plain = |text: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-:@%".contains(c);
            !text.is_empty() && !text.starts_with('-') && text.chars().all(is_allowed)
        };
        for (key, value) in [("host", Some(&self.host)), ("user", self.user.as_ref())] {
            if let Some(value) = value.filter(|value| !is_plain(value)) {
                return Err(format!(
                    "{value:?} is not a valid `{key}`; use letters, digits and ._-"
                ));
            }
        }
        for (key, value) in [("key", &self.key), ("known_hosts", &self.known_hosts)] {
            if value.as_ref().is_some_and(|value| value.trim().is_empty()) {
                return Err(format!("`{key}` is empty; set its value, or remove it"));
            }
        }
        if self.run.contains('\0') {
            return Err("the script must not contain a NUL character".to_owned());
        }
        Ok(())
    }

    /// Returns the `ssh` command. The first value of an option wins.
    fn command(&self) -> Vec<String> {
        let mut options = FIXED.map(str::to_owned).to_vec();
        if self.key.is_some() {
            options.extend(["IdentityAgent=SSH_AUTH_SOCK", "IdentitiesOnly=no"].map(str::to_owned));
        }
        if self.known_hosts.is_some() {
            let files = ["UserKnownHostsFile=known_hosts", "GlobalKnownHostsFile=/dev/null"];
            options.extend(files.map(str::to_owned));
        }
        options.extend(self.port.map(|port| format!("Port={port}")));
        options.extend(self.user.as_ref().map(|user| format!("User={user}")));
        options.extend(self.options.iter().map(|(name, value)| format!("{name}={value}")));
        options.extend(DEFAULTS.map(str::to_owned));
        let mut words = vec!["ssh".to_owned()];
        words.extend(self.config.iter().flat_map(|file| ["-F".to_owned(), file.clone()]));
        words.extend(options.iter().map(|option| format!("-o{option}")));
        words.extend(["--", &self.host, LOGIN].map(str::to_owned));
        words
    }
}

/// How far a job has come.
enum Progress {
    New,
    Running,
    Over(End),
}

/// One attempt's view of a job on a host.
struct Session {
    context: Arc<JobContext>,
    params: Params,
    /// The worker's `PATH`. A `PATH` in the task's `env` is meant for the host.
    path: String,
    /// The connection that runs the script.
    script: Option<Running>,
    /// Whether the script's whole output is in this attempt's log.
    has_streamed: bool,
}

impl Session {
    /// Builds the connection for one operation of `remote.sh`.
    fn program(&self, operation: &str, id: &str, grace: Duration) -> Program {
        let Params { run, key, known_hosts, disconnect_seconds, .. } = &self.params;
        let is_run = operation == "run";
        // The shell reads the whole block before it runs any of it, so a cut does no harm.
        let mut text = "{\nset_env() {\n:\n".to_owned();
        for (name, value) in self.context.env().iter().filter(|_| is_run) {
            let _ = writeln!(text, "export {name}={}", quote(value));
        }
        let arguments = [
            operation,
            self.context.name(),
            id.split_once('@').map_or("", |(_, host)| host),
            &grace.as_millis().div_ceil(1_000).to_string(),
            &disconnect_seconds
                .unwrap_or(60)
                .max(self.context.grace.map_or(0, |grace| (grace.0 + EXTENSION.0).div_ceil(1_000)))
                .to_string(),
            &linger_seconds(&self.context).to_string(),
            if is_run { run } else { "" },
        ]
        .map(quote);
        let _ = write!(text, "}}\nset -- {}\n{REMOTE}\nexit\n}}\n", arguments.join(" "));
        let shell = ["/bin/sh", "-c", CONNECT, "sh"].map(str::to_owned);
        Program::new(shell.into_iter().chain(self.params.command()))
            .env("PATH", &self.path)
            .env("QUORATE_SSH_KEY", key.clone().unwrap_or_default())
            .env("QUORATE_SSH_HOSTS", known_hosts.clone().unwrap_or_default())
            .stdin(text)
    }

    async fn ask(&self, operation: &str, id: &str, grace: Duration) -> Result<Ran, String> {
        let program = self.program(operation, id, grace).timeout(TIMEOUT + grace);
        self.context.run(program.capture_stdout(REPLY_BYTES_MAX).capture_stderr()).await
    }

    fn describe(&self, ran: &Ran) -> String {
        format!("ssh to {} failed: {}", self.params.host, reply::cause(ran))
    }

    /// Returns how far the job has come. Only `cancel` stops a script that can still be adopted.
    async fn settle(&self, operation: &str, id: &str, grace: Duration) -> Result<Progress, String> {
        let (ran, host) = (self.ask(operation, id, grace).await?, &self.params.host);
        let lost = |reason: String| Ok(Progress::Over(End::Lost(reason)));
        match Reply::of(&ran) {
            Some(Reply::New) => Ok(Progress::New),
            Some(Reply::Running) => Ok(Progress::Running),
            Some(Reply::Missing) => lost(format!("the job's directory on {host} was removed")),
            Some(Reply::Stopped) => {
                lost(format!("the script on {host} was stopped because no worker followed it"))
            }
            Some(Reply::Exited { code, printed, output }) => {
                Ok(Progress::Over(self.conclude(code, printed, output)))
            }
            Some(Reply::Alive(group)) => {
                Err(format!("cannot stop the script on {host}; end process group {group} there"))
            }
            Some(Reply::Elsewhere(other)) => Err(format!(
                "{host} now leads to the machine and user {other}, but the job is {id}"
            )),
            Some(Reply::Created(_)) | None => Err(self.describe(&ran)),
        }
    }

    /// Passes the outputs of a finished script to the driver.
    fn conclude(&self, code: i32, printed: Option<&[u8]>, output: &[u8]) -> End {
        if !self.has_streamed {
            self.context.note("the connection was interrupted; this log may lack some output");
            match printed {
                Some(lines) => self.context.log(Stream::Stdout, lines),
                None if code != 0 => {}
                None => return End::Failed("the `::output` lines exceed 2 MiB".to_owned()),
            }
        }
        match self.context.save_output(output) {
            Err(reason) if code == 0 => End::Failed(reason),
            Ok(()) | Err(_) => End::Exited(code),
        }
    }
}

#[async_trait]
impl Job for Session {
    fn traits(&self) -> Traits {
        Traits { is_tied_to_worker: true, ..Traits::default() }
    }

    async fn prepare(&mut self) -> Result<(), Fault> {
        self.params.check().and_then(|()| check_names(self.context.env())).map_err(Fault::Refused)
    }

    /// Needs no connection: nothing runs before the id is committed, and `follow` asks the host.
    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        Ok(known.cloned().map_or(Found::Absent, Found::Present))
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        let ran = self.ask("create", "", GRACE).await.map_err(Fault::Refused)?;
        match Reply::of(&ran) {
            Some(Reply::Created(host)) => {
                Ok(Handle { id: format!("{}@{host}", self.context.name()), link: None })
            }
            Some(_) | None if reply::is_transient(&ran) => {
                Err(Fault::Unreachable(self.describe(&ran)))
            }
            Some(_) | None => Err(Fault::Refused(self.describe(&ran))),
        }
    }

    async fn follow(&mut self, handle: &Handle) -> Result<End, String> {
        loop {
            if self.script.is_none() {
                // If the job was started before, this connection adopts it.
                let program = self.program("run", &handle.id, GRACE).keep_stdin_open();
                self.script = Some(self.context.start(program).await?);
            }
            let mut cause = String::new();
            if let Some(script) = &mut self.script {
                let ran = keep_alive(script, &self.context).await;
                self.has_streamed |= ran.exit == ProgramExit::Code(0);
                cause = self.describe(&ran);
            }
            let progress = self.settle("settle", &handle.id, GRACE).await?;
            self.script = None;
            match progress {
                Progress::New => return Err(cause),
                // The driver's backoff could outlast the host's patience.
                Progress::Running => tokio::time::sleep(HEARTBEAT).await,
                Progress::Over(end) => return Ok(end),
            }
        }
    }

    async fn cancel(&mut self, handle: &Handle, grace: Duration) -> Result<End, String> {
        let (mut script, context) = (self.script.take(), Arc::clone(&self.context));
        // The script's connection stays open, so that its last words reach the log.
        let connected = async {
            if let Some(script) = &mut script {
                keep_alive(script, &context).await;
            }
            std::future::pending().await
        };
        let end = tokio::select! {
            end = self.settle("cancel", &handle.id, grace) => end?,
            never = connected => never,
        };
        if let Some(script) = &mut script {
            let _ = tokio::time::timeout(HEARTBEAT, script.wait()).await;
        }
        match end {
            Progress::Over(End::Lost(_)) => Ok(End::Stopped),
            Progress::Over(end) => Ok(end),
            Progress::New | Progress::Running => {
                Err(format!("{} did not confirm the stop", self.params.host))
            }
        }
    }

    async fn remove(&mut self, handle: &Handle) -> Result<(), String> {
        let ran = self.ask("remove", &handle.id, GRACE).await?;
        if ran.exit == ProgramExit::Code(0) { Ok(()) } else { Err(self.describe(&ran)) }
    }
}

/// Returns how long the host keeps the script if the connection closes now. It includes an
/// extension, because a restarting worker sends no further heartbeat.
fn linger_seconds(context: &JobContext) -> u64 {
    let left = context.services.lease_handle.time_left(context.grace);
    (left + Duration::from_millis(EXTENSION.0)).as_secs()
}

/// Sends heartbeats until the connection ends.
async fn keep_alive(connection: &mut Running, context: &JobContext) -> Ran {
    loop {
        if let Ok(ran) = tokio::time::timeout(HEARTBEAT, connection.wait()).await {
            return ran;
        }
        let beat = format!("{}\n", linger_seconds(context));
        // The next wait reports a connection that has failed.
        let _ = tokio::time::timeout(HEARTBEAT, connection.write(beat.as_bytes())).await;
    }
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Rejects a variable whose name a shell would read as code.
pub(super) fn check_names(env: &BTreeMap<String, String>) -> Result<(), String> {
    let is_identifier = |name: &str| {
        name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    match env.keys().find(|name| !is_identifier(name)) {
        Some(name) => Err(format!("{name:?} is not a variable name; use letters, digits and _")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn host_key_check_precedes_the_options_of_the_task() {
        let options = json!({"StrictHostKeyChecking": "no", "ConnectTimeout": "5"});
        let params = Params::deserialize(json!({"host": "a", "run": "x", "options": options}));
        let words = params.unwrap().command();
        let first = |name: &str| words.iter().find(|word| word.contains(name)).unwrap();
        assert_eq!(first("StrictHostKeyChecking"), "-oStrictHostKeyChecking=yes");
        assert_eq!(first("ConnectTimeout"), "-oConnectTimeout=5");
    }

    #[test]
    fn host_cannot_be_a_flag_or_shell_code() {
        let check = |host| Params::deserialize(json!({"host": host, "run": "x"})).unwrap().check();
        for host in ["etl@db-1.example.com", "::1"] {
            assert_eq!(check(host), Ok(()));
        }
        for host in ["", "-V", "a b", "$(id)"] {
            assert!(check(host).is_err(), "{host}");
        }
    }
}
