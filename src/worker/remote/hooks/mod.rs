//! The engine for templates with hooks. Four scripts implement the contract.
//!
//! | Hook | Answers |
//! |---|---|
//! | `find` | `found ID [LINK]`, `absent` |
//! | `submit` | `submitted ID [LINK]`, `refused [REASON]` |
//! | `follow` | `running [STATUS]`, `succeeded`, `failed [REASON]`, `gone [REASON]` |
//! | `cancel` | none; `follow` confirms the end |
//!
//! A template with `client` in place of `find` and `submit` is [attached].
//!
//! A hook that fails, times out or gives no such [answer] means "cannot tell". `follow` is polled,
//! so no process exists while a job waits. `absent` allows a second submission only if the template
//! declares unique names, because the first one may still be on its way. For the same reason, a
//! stopped task keeps looking for such a job for `submit_timeout`.

mod answer;
mod attached;

use std::fs;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_spec::uses::call::{HOOKS_KIND, Hooks as Scripts};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::{
    End, Engine, Fault, Found, Handle, Job, JobContext, Program, ProgramExit, Ran, Site, Stream,
    Traits,
};
use crate::task::Context;
use crate::task::uses::{Checked, Uses};
use answer::Answer;

/// How long `find`, `follow` and `cancel` may run.
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum size of a hook's stdout.
const STDOUT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The first pause between polls. It doubles up to the template's `poll`, so short jobs end soon.
const POLL_MIN: Duration = Duration::from_millis(250);

/// How often one attempt submits a job that never appears, if names are unique.
const SUBMISSIONS_MAX: u32 = 3;

/// How many jobs a worker submits at once. The others wait before they commit that they submit, so
/// that a cancel or a crash leaves no doubt about them.
const SUBMITTING_MAX: usize = 8;

/// The exit codes of a shell that cannot find or execute a program.
const NOT_RUNNABLE: [i32; 2] = [126, 127];

/// The engine.
pub(super) struct Hooks {
    uses: Arc<Uses>,
    turns: Arc<Semaphore>,
}

impl Hooks {
    pub(super) fn new(site: &Site) -> Self {
        let turns = Arc::new(Semaphore::new(SUBMITTING_MAX));
        Self { uses: Arc::new(Uses::new(&site.path)), turns }
    }
}

#[async_trait]
impl Engine for Hooks {
    fn kind(&self) -> &'static str {
        HOOKS_KIND
    }

    fn detect(&self) -> Result<(), String> {
        Ok(())
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        let mut template = Checked::of(context.params())?;
        let scripts = template.call.hooks.take().ok_or("the template has no hooks")?;
        let (uses, turns) = (Arc::clone(&self.uses), Arc::clone(&self.turns));
        #[rustfmt::skip]
        let job = HookJob {
            context, uses, template, scripts, turns, turn: None, submissions: 0, logged_lines: 0,
            settles_at: None,
        };
        Ok(if job.scripts.client.is_some() {
            Box::new(attached::Attached::new(job))
        } else {
            Box::new(job)
        })
    }
}

/// One attempt's view of a job.
struct HookJob {
    context: Arc<JobContext>,
    uses: Arc<Uses>,
    template: Checked,
    scripts: Scripts,
    turns: Arc<Semaphore>,
    /// The permission to submit, from `prepare` until the submission ends.
    turn: Option<OwnedSemaphorePermit>,
    /// How often this attempt has run `submit`.
    submissions: u32,
    /// How many lines `follow` has added to this attempt's log.
    logged_lines: usize,
    /// When the last submission can no longer create the job. The first search after it sets this.
    settles_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hook {
    Find,
    Submit,
    Follow,
    Cancel,
}

impl Hook {
    fn name(self) -> &'static str {
        match self {
            Self::Find => "find",
            Self::Submit => "submit",
            Self::Follow => "follow",
            Self::Cancel => "cancel",
        }
    }

    /// The error for a hook that succeeded without a valid answer.
    fn unanswered(self) -> String {
        let answers = match self {
            Self::Find => "`::job found ID` or `::job absent`",
            Self::Submit => "`::job submitted ID` or `::job refused`",
            Self::Follow | Self::Cancel => "`::job running`, `succeeded`, `failed` or `gone`",
        };
        format!("the `{}` hook gave no answer; its last line must be {answers}", self.name())
    }

    /// Describes why the hook did not succeed, if it did not.
    fn failure(self, ran: &Ran) -> Option<String> {
        let how = match ran.exit {
            ProgramExit::Code(0) if ran.is_truncated => {
                format!("printed more than {STDOUT_BYTES_MAX} bytes to stdout")
            }
            ProgramExit::Code(0) => return None,
            ProgramExit::Code(code) => format!("exited with code {code}"),
            ProgramExit::Signal(signal) => format!("was killed by signal {signal}"),
            ProgramExit::TimedOut => "timed out".to_owned(),
            ProgramExit::Stopped | ProgramExit::Lost => "was stopped".to_owned(),
        };
        let last = ran.stderr.lines().map(str::trim).rfind(|line| !line.is_empty());
        let last = last.map(|line| format!(": {line}")).unwrap_or_default();
        Some(format!("the `{}` hook {how}{last}", self.name()))
    }

    fn answer(self, ran: &Ran) -> Result<Answer, String> {
        self.failure(ran).map_or(Ok(()), Err)?;
        Answer::parse(&ran.stdout).ok_or_else(|| self.unanswered())
    }
}

impl HookJob {
    /// Runs a hook. An error means that it never started.
    async fn run(&self, hook: Hook, id: &str) -> Result<Ran, String> {
        let Scripts { find, submit, follow, cancel, submit_timeout_ms, .. } = &self.scripts;
        let (script, timeout) = match hook {
            Hook::Find => (find, QUERY_TIMEOUT),
            Hook::Submit => (submit, Duration::from_millis(*submit_timeout_ms)),
            Hook::Follow => (follow, QUERY_TIMEOUT),
            Hook::Cancel => (cancel, QUERY_TIMEOUT),
        };
        self.context
            .run(
                self.program(hook.name(), script, id)?
                    .capture_stdout(STDOUT_BYTES_MAX)
                    .timeout(timeout),
            )
            .await
    }

    /// Writes a hook's script, and returns the program that runs it.
    fn program(&self, name: &str, script: &str, id: &str) -> Result<Program, String> {
        let common = &self.scripts.common;
        let separator = if common.is_empty() || common.ends_with('\n') { "" } else { "\n" };
        let script = format!("{common}{separator}{script}");
        // The interpreter is looked up when the program starts, on the task's own `PATH`.
        let workspace = self.context.workspace();
        let place = Context { workspace, path: "", is_path_pending: true };
        let invocation = self.uses.invocation(&self.template, &script, &place)?;
        if let Some(text) = &invocation.script {
            replace(&workspace.script(), text)
                .map_err(|error| format!("cannot write the `{name}` hook: {error}"))?;
        }
        let mut program = Program::new(invocation.argv)
            .env("QUORATE_JOB_NAME", self.context.name())
            .env("QUORATE_JOB_ID", id)
            .env("QUORATE_LOGGED_LINES", self.logged_lines.to_string());
        for (name, value) in invocation.inputs.unwrap_or_default() {
            program = program.env(name, value);
        }
        Ok(program)
    }

    /// Reads the result of `find`. `None` means that the job is absent.
    fn found(ran: &Ran) -> Result<Option<Handle>, String> {
        let answer = Hook::Find.answer(ran)?;
        match (answer.word.as_str(), answer.handle()) {
            ("found", Some(handle)) => Ok(Some(handle)),
            ("absent", _) => Ok(None),
            _ => Err(Hook::Find.unanswered()),
        }
    }

    /// Whether a submission may have reached the engine.
    fn is_in_doubt(&self) -> bool {
        self.submissions > 0 || self.context.was_submitted_earlier()
    }

    /// Waits until `find` works. A submission to an engine that is down would leave a doubt that
    /// only an operator can resolve.
    async fn check_engine(&self) -> Result<(), Fault> {
        if self.is_in_doubt() {
            return Ok(());
        }
        let ran = self.run(Hook::Find, "").await.map_err(Fault::Refused)?;
        match Self::found(&ran) {
            Ok(None) => Ok(()),
            Ok(Some(Handle { id, .. })) => Err(Fault::Refused(format!(
                "the `find` hook found job {id} before any was submitted; it must look only for \
                 the job named $QUORATE_JOB_NAME"
            ))),
            // Waiting does not help with a missing program or a hook that never answers.
            Err(reason) => Err(match ran.exit {
                ProgramExit::Code(code) if code == 0 || NOT_RUNNABLE.contains(&code) => {
                    Fault::Refused(reason)
                }
                ProgramExit::Code(_)
                | ProgramExit::Signal(_)
                | ProgramExit::Stopped
                | ProgramExit::TimedOut
                | ProgramExit::Lost => Fault::Unreachable(reason),
            }),
        }
    }

    /// Runs `follow` once. Returns `None` while the job is not over.
    async fn poll(&mut self, handle: &Handle) -> Result<Option<End>, String> {
        let ran = self.run(Hook::Follow, &handle.id).await?;
        // A backlog beyond the limit is copied in parts, or no poll would ever reach the answer.
        if ran.is_truncated
            && let Some(last) = ran.stdout.iter().rposition(|&byte| byte == b'\n')
        {
            self.log(&ran.stdout[..=last]);
        }
        let answer = Hook::Follow.answer(&ran)?;
        let end = match answer.word.as_str() {
            "running" => None,
            "succeeded" => Some(End::Exited(0)),
            "failed" | "cancelled" => Some(End::Failed(answer.reason("the job failed"))),
            "gone" => Some(End::Lost(answer.reason("the job no longer exists"))),
            _ => return Err(Hook::Follow.unanswered()),
        };
        self.log(&answer.log);
        self.context.set_status(if end.is_none() { &answer.rest } else { "" });
        Ok(end)
    }

    /// Adds lines from `follow` to the log.
    fn log(&mut self, lines: &[u8]) {
        self.context.log(Stream::Stdout, lines);
        self.logged_lines += lines.iter().filter(|&&byte| byte == b'\n').count();
    }

    /// Sleeps between polls, and lengthens the next pause.
    async fn wait(&self, pause: &mut Duration) {
        sleep(*pause).await;
        *pause = (2 * *pause).min(Duration::from_millis(self.scripts.poll_ms)).max(POLL_MIN);
    }
}

/// Writes a new file. An earlier hook may have left a link in its place, which is not followed.
fn replace(path: &std::path::Path, text: &str) -> io::Result<()> {
    // If the removal fails, so does the creation.
    let _ = fs::remove_file(path);
    fs::File::create_new(path)?.write_all(text.as_bytes())
}

#[async_trait]
impl Job for HookJob {
    fn traits(&self) -> Traits {
        Traits { needs_files: true, ..Traits::default() }
    }

    async fn prepare(&mut self) -> Result<(), Fault> {
        self.turn = None;
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        self.check_engine().await?;
        self.turn = turn.ok();
        Ok(())
    }

    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        self.turn = None;
        // Only `follow` may declare a job gone once it has an id.
        if let Some(handle) = known {
            return Ok(Found::Present(handle.clone()));
        }
        // A search proves nothing while an interrupted `submit` can still create the job.
        self.context.stop_programs().await;
        let limit = Duration::from_millis(self.scripts.submit_timeout_ms);
        self.settles_at = self.settles_at.or_else(|| Instant::now().checked_add(limit));
        let may_submit = self.submissions < SUBMISSIONS_MAX;
        Ok(match Self::found(&self.run(Hook::Find, "").await?)? {
            Some(handle) => Found::Present(handle),
            None if self.scripts.unique_names && may_submit => Found::Absent,
            None => Found::Unsure(format!(
                "the `find` hook does not see job {}, but it was submitted and may still appear",
                self.context.name()
            )),
        })
    }

    async fn await_late(&mut self) -> Result<Found, String> {
        self.context.set_status(&format!(
            "job {} was submitted and may still appear; looking for it until `submit_timeout` has \
             passed, in order to stop it",
            self.context.name()
        ));
        let mut pause = POLL_MIN;
        loop {
            // Only a search that begins after the limit is final.
            let is_final = self.settles_at.is_some_and(|at| at <= Instant::now());
            match Self::found(&self.run(Hook::Find, "").await?)? {
                Some(handle) => return Ok(Found::Present(handle)),
                None if is_final => return Ok(Found::Absent),
                None => self.wait(&mut pause).await,
            }
        }
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        let _turn = self.turn.take();
        // The engine may refuse a repeated submission because the first one has arrived.
        let refusal = if self.is_in_doubt() { Fault::Unknown } else { Fault::Refused };
        self.submissions += 1;
        self.settles_at = None;
        let ran = self.run(Hook::Submit, "").await.map_err(refusal)?;
        let answer = Hook::Submit.answer(&ran);
        let log = answer.as_ref().map_or(&ran.stdout, |answer| &answer.log);
        self.context.log(Stream::Stdout, log);
        if !log.is_empty() && !log.ends_with(b"\n") {
            self.context.log(Stream::Stdout, b"\n");
        }
        let answer = answer.map_err(Fault::Unknown)?;
        match (answer.word.as_str(), answer.handle()) {
            ("submitted", Some(handle)) => Ok(handle),
            ("refused", _) => Err(refusal(answer.reason("the engine refused the job"))),
            _ => Err(Fault::Unknown(Hook::Submit.unanswered())),
        }
    }

    async fn follow(&mut self, handle: &Handle) -> Result<End, String> {
        let mut pause = POLL_MIN;
        loop {
            if let Some(end) = self.poll(handle).await? {
                return Ok(end);
            }
            self.wait(&mut pause).await;
        }
    }

    async fn cancel(&mut self, handle: &Handle, _: Duration) -> Result<End, String> {
        let mut pause = POLL_MIN;
        loop {
            let ran = self.run(Hook::Cancel, &handle.id).await?;
            // Cancelling often fails because the job has just ended, so ask in any case.
            match self.poll(handle).await? {
                Some(End::Exited(code)) => return Ok(End::Exited(code)),
                Some(_) => return Ok(End::Stopped),
                None => Hook::Cancel.failure(&ran).map_or(Ok(()), Err)?,
            }
            self.wait(&mut pause).await;
        }
    }
}
