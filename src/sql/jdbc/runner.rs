//! Starts `Runner.java` and exchanges messages with it. That file describes the protocol.
//!
//! Java compiles the file in memory, so building Quorate needs no JDK. The URL and the password are
//! sent on stdin. The JVM is a process of the task, so the keeper ends it with the task.

use std::borrow::Cow;
use std::path::Path;
use std::process::Stdio;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use sqlx::Error;
use sqlx::error::{BoxDynError, DatabaseError, ErrorKind};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::super::ability::Channel;
use super::super::notice;
use super::super::session::Canceller;
use super::value::Part;
use quorate_runtime::task::ticket::{CACHE_VARIABLE, Ticket};

const SOURCE: &str = include_str!("Runner.java");

/// The start of a reply.
const MARK: &[u8] = b"\x01quorate\x01";

/// The start of a line from the server's log.
const LOG_MARK: &str = "\x01server\x01";

/// Maximum size of a reply, and so of a row.
const REPLY_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// How many lines of an error are logged.
const DETAILS_MAX: usize = 40;

/// The JVM must survive the task's SIGTERM, in order to cancel its statement.
const LAUNCH: &str = r#"trap '' TERM; exec "$@" 2>&1"#;

/// For a quick start, a small heap, the same values on every worker, and TCP keepalive.
const FLAGS: [&str; 8] = [
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-Xms32m",
    "-Duser.language=en",
    "-Duser.country=US",
    "-Dfile.encoding=UTF-8",
    "--add-opens=java.base/java.io=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
];

const INSTALL: &str = "install a JDK of version 11 or later on the worker (Debian: \
     default-jdk-headless, Red Hat: java-17-openjdk-devel), or set JAVA_HOME in the task's `env`";

/// An exception in the runner.
#[derive(Debug, Deserialize, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Exception {
    message: String,
    state: String,
    /// The vendor's error number.
    pub(crate) number: i64,
    /// Whether the connection failed.
    is_broken: bool,
    /// Whether this is the server's answer. Otherwise the statement may still be running.
    is_answer: bool,
    pub(super) row: Option<usize>,
    pub(super) column: Option<usize>,
}

impl Exception {
    /// Returns the labelled parts other than the first line, without stack frames.
    pub(crate) fn details(&self) -> Vec<(&'static str, String)> {
        let code = match (self.number, self.state.as_str()) {
            (number, "") => number.to_string(),
            (0, state) => state.to_owned(),
            (number, state) => format!("{number} (SQLSTATE {state})"),
        };
        let lines = self.message.trim().lines().skip(1).filter(|line| !line.starts_with("\tat "));
        let lines = lines.take(DETAILS_MAX).map(|line| ("detail", line.to_owned()));
        [("error code", code)].into_iter().chain(lines).collect()
    }
}

impl DatabaseError for Exception {
    fn message(&self) -> &str {
        // Spark ends its first line with the name of an exception and a colon.
        let mut lines = self.message.trim().lines().map(str::trim);
        lines.find(|line| !line.is_empty() && !line.ends_with("Exception:")).unwrap_or("no message")
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(if self.is_broken { "08006" } else { &self.state }.into())
    }

    fn as_error(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn std::error::Error + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> BoxDynError {
        self
    }

    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// The fields of a request.
pub(super) struct Request(String);

impl Request {
    pub(super) fn new(verb: &str) -> Self {
        Self(format!("{verb}\t"))
    }

    pub(super) fn with<'t>(mut self, field: impl Into<Option<&'t str>>) -> Self {
        let field = field.into();
        for char in field.unwrap_or_default().chars() {
            match char {
                '\\' => self.0.push_str(r"\\"),
                '\t' => self.0.push_str(r"\t"),
                '\n' => self.0.push_str(r"\n"),
                '\r' => self.0.push_str(r"\r"),
                _ => self.0.push(char),
            }
        }
        self.0.push_str(if field.is_some() { "\t" } else { "\\N\t" });
        self
    }
}

/// A JVM with one connection. When this is dropped, it cancels its statement and exits.
pub(super) struct Runner {
    child: Child,
    requests: UnboundedSender<Request>,
    replies: BufReader<ChildStdout>,
    /// Holds the source until the first reply.
    folder: Option<tempfile::TempDir>,
    secrets: Vec<String>,
    /// Whether the next statement runs without the driver's autocommit.
    pub(super) is_manual: bool,
    /// Whether a request has ended without the server's answer.
    pub(super) is_in_doubt: bool,
    /// The labelled warnings in the last reply.
    warnings: Vec<(String, String)>,
    _ticket: Option<Ticket>,
}

/// Makes Java use the task's ticket and settings, as `kinit` does. The task's own options win.
fn kerberos_flags(has_ticket: bool) -> Vec<String> {
    let has_ticket = has_ticket || std::env::var_os(CACHE_VARIABLE).is_some();
    let settings = [
        ("javax.security.auth.useSubjectCredsOnly", has_ticket.then(|| "false".to_owned())),
        (
            "java.security.krb5.conf",
            std::env::var("KRB5_CONFIG").ok().filter(|it| !it.contains(':')),
        ),
    ];
    let own = ["JDK_JAVA_OPTIONS", "JAVA_TOOL_OPTIONS"]
        .map(|it| std::env::var(it).unwrap_or_default())
        .concat();
    let settings = settings.into_iter().filter(|(key, _)| !own.contains(key));
    let flags = settings.filter_map(|(key, value)| Some(format!("-D{key}={}", value?)));
    // Hadoop 2 looks the realm up in there.
    let opens = "--add-opens=java.security.jgss/sun.security.krb5=ALL-UNNAMED";
    flags.chain(has_ticket.then(|| opens.to_owned())).collect()
}

impl Runner {
    pub(super) fn start(
        secrets: Vec<String>,
        zone: &str,
        ticket: Option<Ticket>,
    ) -> std::io::Result<Self> {
        let folder = tempfile::tempdir()?;
        let source = folder.path().join("Runner.java");
        std::fs::write(&source, SOURCE)?;
        let home = std::env::var_os("JAVA_HOME").filter(|home| !home.is_empty());
        let java = home.map_or_else(|| "java".into(), |home| Path::new(&home).join("bin/java"));
        let mut child = Command::new("/bin/sh")
            .args(["-c", LAUNCH, "sh"])
            .arg(java)
            .args(FLAGS)
            .arg(format!("-Duser.timezone={zone}"))
            .arg(format!("-Djava.io.tmpdir={}", std::env::temp_dir().display()))
            .args(kerberos_flags(ticket.is_some()))
            .envs(ticket.iter().map(|ticket| (CACHE_VARIABLE, ticket.cache())))
            .args([Path::new("-cp"), folder.path(), &source])
            // In an ASCII locale, Java cannot open a jar with other characters in its path.
            .env("LC_ALL", "C.UTF-8")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut stdin = child.stdin.take().expect("stdin is piped");
        let replies = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (requests, mut queue) = unbounded_channel();
        quorate_raft::platform::spawn(async move {
            while let Some(Request(line)) = queue.recv().await {
                // The reader of the replies notices that the runner has ended.
                drop(stdin.write_all((line + "\\\n").as_bytes()).await);
            }
        });
        let (folder, warnings) = (Some(folder), Vec::new());
        let (is_manual, is_in_doubt) = (false, false);
        Ok(Self {
            child,
            requests,
            replies,
            folder,
            secrets,
            is_manual,
            is_in_doubt,
            warnings,
            _ticket: ticket,
        })
    }

    pub(super) fn canceller(&self) -> Canceller {
        let requests = self.requests.downgrade();
        Box::new(move || drop(requests.upgrade().map(|it| it.send(Request::new("cancel")))))
    }

    /// Starts a request that has a statement.
    pub(super) fn statement(&self, verb: &str, sql: &str) -> Request {
        Request::new(verb).with(if self.is_manual { "true" } else { "false" }).with(sql)
    }

    pub(super) async fn call<T: DeserializeOwned>(&mut self, request: Request) -> Result<T, Error> {
        drop(self.requests.send(request));
        let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, true);
        let line = self.reply().await?;
        let result: Result<T, Exception>;
        (result, self.warnings) = serde_json::from_slice(&line[MARK.len()..])
            .map_err(|error| Error::Protocol(format!("invalid reply from Java: {error}")))?;
        self.folder = None;
        self.is_in_doubt = was_in_doubt || result.as_ref().is_err_and(|error| !error.is_answer);
        result.map_err(|error| Exception { message: self.masked(&error.message), ..error }.into())
    }

    /// Returns the next rows of the open result.
    pub(super) async fn fetch(&mut self, lists_as_json: bool) -> Result<Part, Error> {
        self.call(Request::new("fetch").with(if lists_as_json { "true" } else { "false" })).await
    }

    pub(super) fn log_warnings(&self) {
        self.warnings.iter().for_each(|(label, text)| notice::log(label, &self.masked(text)));
    }

    async fn reply(&mut self) -> Result<Vec<u8>, Error> {
        let mut lack = None;
        loop {
            let mut line = Vec::new();
            (&mut self.replies).take(REPLY_BYTES_MAX).read_until(b'\n', &mut line).await?;
            if line.is_empty() {
                return Err(self.ended(lack).await);
            }
            if line.len() as u64 == REPLY_BYTES_MAX {
                // The rest of the row must not reach the log.
                self.child.kill().await?;
                tokio::io::copy(&mut self.replies, &mut tokio::io::sink()).await?;
                let limit = REPLY_BYTES_MAX >> 20;
                return Err(Error::InvalidArgument(format!("a row is larger than {limit} MiB")));
            }
            if line.starts_with(MARK) {
                return Ok(line);
            }
            let text = String::from_utf8_lossy(&line);
            if let Some(text) = text.strip_prefix(LOG_MARK) {
                notice::log("server log", &self.masked(text.trim_end()));
                continue;
            }
            if text.contains("jdk.compiler") {
                lack = Some("this Java is a JRE, which lacks the compiler that JDBC tasks need");
            } else if text.contains("main class") || text.contains("option: --add-opens") {
                lack = Some("this Java is too old for JDBC tasks");
            }
            notice::log("java", &self.masked(text.trim_end()));
        }
    }

    /// Explains the end of the JVM. `lack` is the cause that its output suggests.
    async fn ended(&mut self, lack: Option<&str>) -> Error {
        let status = match self.child.wait().await {
            Ok(status) => status,
            Err(error) => return error.into(),
        };
        let is_missing = matches!(status.code(), Some(126 | 127));
        let lack =
            if is_missing { Some("JDBC tasks need Java, which was not found") } else { lack };
        match lack.filter(|_| self.folder.is_some()) {
            Some(lack) => Error::InvalidArgument(format!("{lack}; {INSTALL}")),
            None => std::io::Error::other(format!("Java ended with {status}")).into(),
        }
    }

    fn masked(&self, text: &str) -> String {
        self.secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
    }

    /// Rolls back, disconnects, and waits for the JVM to exit.
    pub(super) async fn close(mut self) -> Result<(), Error> {
        let closed = self.call(Request::new("close")).await;
        self.child.kill().await?;
        closed
    }
}

impl Channel for Runner {
    async fn ask(&mut self, sql: &str) -> Result<Option<String>, Error> {
        let mut part: Part = self.call(self.statement("execute", sql)).await?;
        let mut last = None;
        while part.has_more {
            part = self.fetch(false).await?;
            last = part.rows.pop().or(last);
        }
        Ok(last.and_then(|row| row.into_iter().next()?))
    }
}
