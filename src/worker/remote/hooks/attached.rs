//! A template whose `client` starts any number of jobs and waits for them, as `flink run` does.
//!
//! The client runs on the worker and dies with the lease. It names each job in a file, and the list
//! is committed as the job's id. The task succeeds only if the client has exited with 0 and its jobs
//! have not failed. A take-over follows the jobs to their end, but cannot know what the client would
//! have done next.

use std::io::Read as _;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::command::JobChange;
use quorate_model::{Doubt, JOB_ID_BYTES_MAX};
use tokio::time::{Instant, timeout};

use super::answer::Answer;
use super::{Hook, HookJob, NOT_RUNNABLE, POLL_MIN};
use crate::remote::{End, Fault, Found, Handle, Job, ProgramExit, Running, Traits};
use crate::workspace::directory::open_to_read;

/// The id before the client has named a job.
const NO_JOB: &str = "client";

/// How often the file of jobs is read.
const READ_EVERY: Duration = Duration::from_millis(100);

/// The size of that file, which holds about 10,000 jobs.
const JOBS_BYTES_MAX: u64 = 1024 * 1024;

/// How long a poll may keep new jobs from being recorded.
const POLL_BESIDE_MAX: Duration = Duration::from_secs(5);

/// How long the client may take to exit. Its jobs run on meanwhile.
const STOP_GRACE: Duration = Duration::from_secs(2);

enum Client {
    /// This attempt has committed the submission, and may start it.
    Due,
    Running(Running),
    Ended(ProgramExit),
    /// Another attempt or agent may have run it.
    Elsewhere,
}

pub(super) struct Attached {
    hooks: HookJob,
    client: Client,
    /// The jobs whose end is not confirmed, oldest first.
    jobs: Vec<Handle>,
    /// The jobs that were read from the file, in order.
    named: Vec<Handle>,
    read_bytes: usize,
    is_committed: bool,
    /// The first job that has not succeeded.
    failure: Option<End>,
    /// Whether a job may have run to its end.
    may_have_effect: bool,
}

impl Attached {
    pub(super) fn new(hooks: HookJob) -> Self {
        let ids = hooks.context.committed().map(|handle| handle.id).unwrap_or_default();
        let ids = ids.split_whitespace().filter(|id| *id != NO_JOB);
        let jobs = ids.map(|id| Handle { id: id.to_owned(), link: None }).collect();
        let (client, named) = (Client::Elsewhere, Vec::new());
        Self {
            hooks,
            client,
            jobs,
            named,
            read_bytes: 0,
            is_committed: true,
            failure: None,
            may_have_effect: false,
        }
    }

    fn file(&self) -> PathBuf {
        self.hooks.context.workspace().directory().join("jobs")
    }

    /// Reads the jobs that the client has named, and commits the newest that fit in an id.
    async fn record(&mut self) {
        let mut text = String::new();
        // The file exists only once there is a job.
        drop(
            open_to_read(&self.file())
                .and_then(|it| it.take(JOBS_BYTES_MAX).read_to_string(&mut text)),
        );
        let new = text.get(self.read_bytes..).unwrap_or_default();
        for line in new.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            self.read_bytes += line.len();
            let named = Answer { log: Vec::new(), word: String::new(), rest: line.to_owned() };
            if let Some(job) =
                named.handle().filter(|job| self.named.iter().rev().all(|it| it.id != job.id))
            {
                self.hooks.context.note(&format!("the client starts job {}", job.id));
                self.jobs.push(job.clone());
                self.named.push(job);
                self.is_committed = false;
            }
        }
        let Some(last) = self.named.last().filter(|_| !self.is_committed) else { return };
        let mut id = last.id.clone();
        for job in self.named.iter().rev().skip(1) {
            if id.len() + job.id.len() < JOB_ID_BYTES_MAX {
                id = format!("{} {id}", job.id);
            }
        }
        let context = &self.hooks.context;
        let link = last.link.as_deref().map(|link| context.mask(link));
        context.commit(JobChange::Submitted { id, link }).await;
        self.is_committed = true;
    }

    /// Waits until the client has exited. Its jobs are polled meanwhile, because the engine may
    /// forget a result before that.
    async fn await_client(&mut self) {
        let (every, mut polled) =
            (Duration::from_millis(self.hooks.scripts.poll_ms), Instant::now());
        while let Client::Running(running) = &mut self.client {
            if let Ok(ran) = timeout(READ_EVERY, running.wait()).await {
                self.client = Client::Ended(ran.exit);
            } else if polled.elapsed() >= every {
                // The next poll repeats one that fails.
                drop(timeout(POLL_BESIDE_MAX, self.poll(false, true)).await);
                polled = Instant::now();
            }
            self.record().await;
        }
        self.record().await;
    }

    /// Polls each open job once, and cancels it if it `must_stop`. With `is_expected`, a job may be
    /// cancelled by the client itself, or may be too new or too old for the engine to know.
    async fn poll(&mut self, must_stop: bool, is_expected: bool) -> Result<(), String> {
        let mut at = 0;
        while let Some(job) = self.jobs.get(at).cloned() {
            let answer = Hook::Follow.answer(&self.hooks.run(Hook::Follow, &job.id).await?)?;
            self.hooks.log(&answer.log);
            let may_arrive = answer.word == "gone" && matches!(self.client, Client::Running(_));
            if answer.word == "running" || may_arrive {
                self.hooks.context.set_status(if may_arrive { "" } else { &answer.rest });
                if must_stop {
                    // The job may have just ended, so only the next poll counts.
                    self.hooks.run(Hook::Cancel, &job.id).await?;
                }
                at += 1;
                continue;
            }
            let failure = match answer.word.as_str() {
                "succeeded" => None,
                // A take-over also knows the jobs that finished long ago.
                "gone" if must_stop || is_expected && matches!(self.client, Client::Elsewhere) => {
                    None
                }
                "cancelled"
                    if must_stop || is_expected && !matches!(self.client, Client::Elsewhere) =>
                {
                    None
                }
                "failed" | "cancelled" => Some(End::Failed(answer.reason("the job failed"))),
                "gone" => Some(End::Lost(answer.reason("the job no longer exists"))),
                _ => return Err(Hook::Follow.unanswered()),
            };
            self.may_have_effect |= failure.is_none();
            self.failure = self.failure.take().or(failure);
            self.jobs.remove(at);
        }
        Ok(())
    }

    /// Polls until every job has ended. With `must_stop`, or after a failure, it cancels them.
    async fn await_jobs(&mut self, must_stop: bool) -> Result<(), String> {
        let mut pause = POLL_MIN;
        self.poll(must_stop, true).await?;
        while !self.jobs.is_empty() {
            self.hooks.wait(&mut pause).await;
            self.poll(must_stop || self.failure.is_some(), false).await?;
        }
        // The last status must not stay in the attempt's record as its cause.
        self.hooks.context.set_status("");
        let cleared = JobChange::Status { text: String::new(), needs_operator: false };
        self.hooks.context.commit(cleared).await;
        Ok(())
    }

    /// Ends the task as lost. It must not run again by itself if that could repeat a job.
    async fn lost(&self, reason: &str) -> End {
        if self.may_have_effect {
            let doubt = Doubt { reason: reason.to_owned(), may_repeat: false };
            self.hooks.context.commit(JobChange::InDoubt(doubt)).await;
        }
        End::Lost(reason.to_owned())
    }
}

#[async_trait]
impl Job for Attached {
    fn traits(&self) -> Traits {
        Traits { needs_files: true, ..Traits::default() }
    }

    /// Asks `follow` without an id whether the engine answers.
    async fn prepare(&mut self) -> Result<(), Fault> {
        let ran = self.hooks.run(Hook::Follow, "").await.map_err(Fault::Refused)?;
        let is_lasting = matches!(ran.exit, ProgramExit::Code(code) if code == 0 || NOT_RUNNABLE.contains(&code));
        Hook::Follow.answer(&ran).map(drop).map_err(if is_lasting {
            Fault::Refused
        } else {
            Fault::Unreachable
        })
    }

    /// No client starts before the id is committed.
    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        Ok(known.cloned().map_or(Found::Absent, Found::Present))
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        // The workspace of a job outlives its attempts.
        drop(std::fs::remove_file(self.file()));
        self.client = Client::Due;
        Ok(Handle { id: NO_JOB.to_owned(), link: None })
    }

    async fn follow(&mut self, _: &Handle) -> Result<End, String> {
        if matches!(self.client, Client::Due) {
            self.client = Client::Elsewhere;
            let script = self.hooks.scripts.client.as_deref().unwrap_or_default();
            let started = match self.hooks.program("client", script, "") {
                Ok(it) => {
                    self.hooks
                        .context
                        .start(it.env("QUORATE_JOBS", self.file().to_string_lossy()))
                        .await
                }
                Err(reason) => Err(reason),
            };
            match started {
                Ok(running) => self.client = Client::Running(running),
                Err(reason) => return Ok(End::Failed(reason)),
            }
        }
        self.await_client().await;
        let own = match self.client {
            Client::Ended(ProgramExit::Code(code)) => Some(End::Exited(code)),
            Client::Ended(ProgramExit::Signal(signal)) => Some(End::Signalled(signal)),
            Client::Ended(_) | Client::Due | Client::Running(_) | Client::Elsewhere => None,
        };
        self.await_jobs(own.as_ref().is_some_and(|end| *end != End::Exited(0))).await?;
        Ok(match self.failure.take().or(own) {
            Some(End::Lost(reason)) => self.lost(&reason).await,
            Some(end) => end,
            None => {
                self.lost("the client was lost, so the rest of the program may not have run").await
            }
        })
    }

    async fn cancel(&mut self, _: &Handle, grace: Duration) -> Result<End, String> {
        if let Client::Running(running) = &self.client {
            running.stop(grace.min(STOP_GRACE));
        }
        self.await_client().await;
        // A start that was interrupted may have left the client running.
        self.hooks.context.stop_programs().await;
        self.record().await;
        self.await_jobs(true).await.map(|()| End::Stopped)
    }
}
