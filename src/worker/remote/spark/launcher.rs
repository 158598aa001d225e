//! Builds the `spark-submit` commands of one attempt.

use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;

use super::spec::{Properties, Spec};
use crate::remote::{JobContext, Program, ProgramExit};

const INSTALLATION: &str = include_str!("installation.sh");

/// The timeout for a program that reads files or sends one request.
const HELPER_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum output of such a program.
const HELPER_BYTES_MAX: usize = 1024 * 1024;

/// The prefixes of the properties that a client needs to talk to a standalone master.
const CONNECTION_PROPERTIES: [&str; 4] =
    ["spark.authenticate", "spark.network.", "spark.rpc.", "spark.ssl."];

/// The task, and the Spark installation that runs it.
pub(super) struct Launcher {
    pub(super) context: Arc<JobContext>,
    pub(super) spec: Spec,
    program: OnceCell<String>,
}

impl Launcher {
    pub(super) fn new(context: Arc<JobContext>, spec: Spec) -> Self {
        Self { context, spec, program: OnceCell::new() }
    }

    /// Returns the text that identifies the job in the cluster. It is a hash, because Spark
    /// redacts a value that contains a word such as "token", as the name of a task may.
    pub(super) fn mark(&self) -> String {
        digest(&format!("{}/{}", self.context.cluster(), self.context.name()))
    }

    /// Builds the command that submits the application with these properties.
    pub(super) async fn submission(&self, conf: &Properties) -> Result<Program, String> {
        let Spec { master, cluster, class, tail, .. } = &self.spec;
        let mode = if cluster.is_some() { "cluster" } else { "client" };
        let mut argv = self.head(master, mode, conf).await?;
        argv.extend(class.iter().flat_map(|class| ["--class".to_owned(), class.clone()]));
        argv.extend(tail.iter().cloned());
        Ok(Program::new(argv))
    }

    /// Asks a standalone master to kill a driver. `spark-submit --kill` needs the master's REST
    /// server, and the kill button of its web page may be disabled. Spark's client class uses the
    /// same port and credentials as a submission.
    pub(super) async fn kill_driver(&self, master: &str, id: &str) -> Result<(), String> {
        let mut conf = self.spec.conf.clone();
        conf.retain(|name, _| CONNECTION_PROPERTIES.iter().any(|prefix| name.starts_with(prefix)));
        let mut argv = self.head("local", "client", &conf).await?;
        let client = ["--driver-memory", "256m", "--class", "org.apache.spark.deploy.Client"];
        let request = ["spark-internal", "kill", master, id];
        argv.extend(client.into_iter().chain(request).map(str::to_owned));
        self.helper(Program::new(argv)).await.map(drop)
    }

    /// Returns the text of `yarn-site.xml`, which is empty if there is no such file.
    pub(super) async fn yarn_site(&self) -> Result<String, String> {
        self.helper(installation(&["yarn-site"])).await
    }

    /// Runs a short program outside the task log, and returns its stdout.
    pub(super) async fn helper(&self, program: Program) -> Result<String, String> {
        let program = program.capture_stdout(HELPER_BYTES_MAX).capture_stderr();
        let ran = self.context.run(program.timeout(HELPER_TIMEOUT)).await?;
        if ran.exit != ProgramExit::Code(0) {
            // A Java stack trace ends with indented frames, which say little.
            let mut lines = ran.stderr.lines().rev();
            let last = lines.find(|line| line.starts_with(|c: char| !c.is_whitespace()));
            return Err(last.map_or_else(|| format!("it {}", ending(ran.exit)), str::to_owned));
        }
        if ran.is_truncated {
            return Err(format!("it printed more than {HELPER_BYTES_MAX} bytes"));
        }
        Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
    }

    /// Returns the start of a command line. The master and the deploy mode are always explicit, so
    /// that no default can move the driver out of the worker's sight.
    async fn head(
        &self,
        master: &str,
        mode: &str,
        conf: &Properties,
    ) -> Result<Vec<String>, String> {
        let program = self.program.get_or_try_init(|| self.helper(installation(&["program"])));
        let program = program.await?.as_str();
        let mut argv =
            [program, "--master", master, "--deploy-mode", mode].map(str::to_owned).to_vec();
        let mut hidden = String::new();
        for (name, value) in conf {
            if self.context.has_secret(value) {
                hidden.push_str(&format!("{}={}\n", escape(name), escape(value)));
            } else {
                argv.extend(["--conf".to_owned(), format!("{name}={value}")]);
            }
        }
        let mut file = self.spec.properties_file.clone();
        if !hidden.is_empty() {
            // A properties file replaces `spark-defaults.conf`, so ours starts with a copy of it.
            // It is outside the working directory, where it could become an artifact.
            let target = self.context.workspace().directory().join("spark.properties");
            let target = target.to_string_lossy().into_owned();
            let write = installation(&["properties", &target, file.as_deref().unwrap_or_default()]);
            self.helper(write.stdin(hidden)).await?;
            file = Some(target);
        }
        argv.extend(file.into_iter().flat_map(|file| ["--properties-file".to_owned(), file]));
        Ok(argv)
    }
}

fn installation(arguments: &[&str]) -> Program {
    Program::new(["bash", "-c", INSTALLATION, "spark"].iter().chain(arguments).copied())
}

/// Returns 128 bits of a hash, in lowercase hexadecimal digits.
pub(super) fn digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..16])
}

/// Describes how a program ended, as a predicate.
pub(super) fn ending(exit: ProgramExit) -> String {
    match exit {
        ProgramExit::Code(code) => format!("exited with code {code}"),
        ProgramExit::Signal(signal) => format!("was killed by signal {signal}"),
        ProgramExit::Stopped | ProgramExit::Lost => "was stopped".to_owned(),
        ProgramExit::TimedOut => "timed out".to_owned(),
    }
}

/// Escapes text for a Java properties file, whatever encoding its reader assumes.
fn escape(text: &str) -> String {
    let unit = |unit: u16| match char::from_u32(unit.into()) {
        Some(c) if c.is_ascii_alphanumeric() || c == '.' => c.to_string(),
        Some(_) | None => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(unit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_value_cannot_add_a_property() {
        assert_eq!(escape("a.b\nc=\\😀"), r"a.b\u000ac\u003d\u005c\ud83d\ude00");
    }
}
