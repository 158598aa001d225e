//! Ends a task's database session, and finds out whether its work was committed.
//!
//! The task does this itself after a stop request or a broken connection. After a lost worker, a
//! take-over does the same from the last checkpoint.

use std::io::Write as _;
use std::time::{Duration, Instant};

use quorate_model::Doubt;
use quorate_spec::sql::Dialect;
use serde_json::json;
use tokio::signal::unix::Signal;
use tokio::time::{sleep, timeout};

use super::connection::Target;
use super::copy::Loader;
use super::progress::{Progress, Stage, stopped};
use super::session::{Canceller, Reach, Session, failure};
use super::work::{claim, work};
use super::{Params, once};
use quorate_runtime::task::WARNING_MAX;
use quorate_runtime::task::permit::{Finding, TakeOver, committed_without_result};
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs, log_line, stop_signal};

/// How long a stopped task waits for the answer to a statement that may commit.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// The same for other servers, which may be slow to cancel. Hive's driver first finishes a 5 s poll.
const SLOW_ANSWER_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a task tries to reach the database again before it leaves that to a take-over.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(30);

/// The pause between tries to reconnect or to cancel a statement.
const PAUSE: Duration = Duration::from_millis(250);

/// One attempt of a task.
pub(super) struct Attempt<'a> {
    pub(super) target: &'a Target,
    pub(super) params: &'a Params,
    pub(super) identity: &'a AttemptIdentity,
}

impl Attempt<'_> {
    /// Runs the task or its take-over.
    pub(super) async fn run<S: Loader>(&self) -> Result<Outputs, Failure> {
        if let Some(take_over) = &self.params.take_over {
            return self.take_over::<S>(take_over).await.map(|()| Outputs::new());
        }
        let mut signal = stop_signal()?;
        let mut session = tokio::select! {
            session = self.connect::<S>() => session?,
            _ = signal.recv() => return Err(stopped()),
        };
        let progress = Progress::new(session.name(), self.params.once);
        let canceller = session.canceller();
        let (done, is_certain) = tokio::select! {
            biased;
            () = self.interrupt::<S>(&mut signal, &progress, canceller) => (Err(stopped()), false),
            ended = Box::pin(self.work(&mut session, &progress)) => ended,
        };
        let done = match done {
            Err(_) if progress.has_interrupted_call() => {
                drop(session);
                Err(progress.give_up(interrupted_call()).await)
            }
            Err(cause) if !is_certain => {
                drop(session);
                Box::pin(self.recover::<S>(cause, &mut signal, &progress)).await
            }
            done => {
                progress.settle(done.is_ok());
                // The result is known, so a failure to close the session does not matter.
                drop(timeout(ANSWER_WAIT_MAX, session.close()).await);
                done
            }
        };
        if done.is_err() && progress.has_autocommitted() {
            log_line("note: statements that commit by themselves are not rolled back");
        }
        done
    }

    pub(super) async fn connect<S: Session>(&self) -> Result<S, Failure> {
        let limit = self.target.connect_timeout;
        let opened =
            timeout(limit, Box::pin(S::open(self.target, self.identity, self.params.facts))).await;
        let opened = opened.map_err(|_| {
            Failure::transient(format!(
                "could not connect to the database within {} s; check its address, or set \
                 connect_timeout in the URL",
                limit.as_secs()
            ))
        })?;
        opened.map_err(|error| failure(&error))
    }

    /// Runs the statements. Also returns whether the result is certain.
    async fn work<S: Loader>(
        &self,
        session: &mut S,
        progress: &Progress,
    ) -> (Result<Outputs, Failure>, bool) {
        let done = work(session, self.params, self.identity, progress).await;
        let done = done.and_then(|outputs| session.check_kept().map(|()| outputs));
        let is_certain = match (&done, progress.stage()) {
            (Ok(_), _) => true,
            (Err(failure), Stage::Open) if !failure.is_transient() => true,
            (Err(_), Stage::Once) => false,
            // On a connection that still works, the error was the server's answer.
            (Err(_), _) => session.ping().await.is_ok(),
        };
        (done, is_certain)
    }

    /// Waits until the task is stopped.
    ///
    /// A task also receives SIGTERM shortly before its lease expires, and must then leave the work
    /// of `once` running. It knows that this is not the cause if the cluster says so, or if it
    /// outlives the lease's warning period.
    async fn await_stop(signal: &mut Signal, progress: &Progress) {
        signal.recv().await;
        if progress.stage() == Stage::Once {
            log_line(
                "asked to stop; the statement will be cancelled unless the cause is a lease expiry",
            );
            let refused = async {
                if progress.confirm().await.is_ok() {
                    std::future::pending::<()>().await;
                }
            };
            let _ = timeout(Duration::from_millis(WARNING_MAX.0), refused).await;
        }
        progress.stop();
    }

    /// Returns when a stopped task should give up its connection. Only the answer on that
    /// connection tells whether a statement committed, so it gets some time to arrive.
    async fn interrupt<S: Session>(
        &self,
        signal: &mut Signal,
        progress: &Progress,
        canceller: Option<Canceller>,
    ) {
        Self::await_stop(signal, progress).await;
        let cancel = async {
            if let Some(cancel) = canceller {
                return cancel_repeatedly(&cancel, progress).await;
            }
            let mut other = None;
            if progress.stage() == Stage::Autocommit {
                other = self.connect::<S>().await.ok();
            }
            while matches!(progress.stage(), Stage::Autocommit | Stage::Commit { .. }) {
                if let Some(other) = &mut other {
                    // If this fails, the whole session is ended next.
                    drop(other.end_claimant(&self.identity.key, Reach::Statement).await);
                }
                sleep(PAUSE).await;
            }
        };
        let is_quick = self.target.dialect.is_native();
        let _ =
            timeout(if is_quick { ANSWER_WAIT_MAX } else { SLOW_ANSWER_WAIT_MAX }, cancel).await;
    }

    /// Determines the result of a task that has given up or lost its connection.
    async fn recover<S: Session>(
        &self,
        cause: Failure,
        signal: &mut Signal,
        progress: &Progress,
    ) -> Result<Outputs, Failure> {
        let (stage, began) = (progress.stage(), Instant::now());
        let found = loop {
            let is_stopping = progress.is_stopping();
            let found = tokio::select! {
                found = self.inquire::<S>(&stage, is_stopping) => found,
                () = Self::await_stop(signal, progress), if !is_stopping => continue,
            };
            if found.is_ok() || began.elapsed() > RECONNECT_TIME_MAX {
                break found;
            }
            sleep(PAUSE).await;
        };
        let done = match found {
            Ok(Finding::Committed(outputs)) => {
                log_line("the database confirms that the transaction was committed");
                Ok(outputs)
            }
            Ok(Finding::RolledBack) => Err(cause),
            Err(_) if stage == Stage::Open => Err(cause),
            Ok(Finding::Unknown(doubt)) => {
                if !progress.is_stopping() {
                    log_line(cause.message());
                }
                return Err(progress.give_up(doubt).await);
            }
            Err(problem) => {
                let text = "cannot tell yet whether the transaction was committed";
                return Err(Failure::transient(format!("{text}: {}", problem.message())));
            }
        };
        progress.settle(done.is_ok());
        done
    }

    async fn take_over<S: Session>(&self, order: &TakeOver) -> Result<(), Failure> {
        let stage = serde_json::from_str(&order.state)
            .map_err(|error| Failure::permanent(format!("invalid checkpoint: {error}")))?;
        // The record of `once` needs no checkpoint.
        let has_record =
            self.params.once && matches!(stage, Stage::Commit { is_restored: true, .. });
        let stage = if has_record { Stage::Once } else { stage };
        let finding = self.inquire::<S>(&stage, order.is_stopping).await?;
        writeln!(std::io::stdout(), "{}", json!(finding))
            .map_err(|error| Failure::transient(format!("cannot report the result: {error}")))
    }

    /// Ends the session that reached `stage`. Fails if the database may tell more later.
    async fn inquire<S: Session>(
        &self,
        stage: &Stage,
        is_stopping: bool,
    ) -> Result<Finding, Failure> {
        let has_evidence = matches!(stage, Stage::Once | Stage::Commit { receipt: Some(_), .. });
        if self.target.dialect == Dialect::Sqlite && !has_evidence {
            return Ok(presumed(stage, true));
        }
        let mut session = match self.connect::<S>().await {
            Ok(session) => session,
            Err(problem) if has_evidence => return Err(problem),
            Err(problem) => {
                log_line(format_args!(
                    "cannot confirm that the session has ended: {}",
                    problem.message()
                ));
                return Ok(presumed(stage, self.target.dialect.is_native()));
            }
        };
        claim(&mut session, self.identity, !is_stopping).await?;
        let finding = self.read_evidence(&mut session, stage).await?;
        let has_ended = session.abilities().has_locks;
        drop(session.close().await);
        Ok(finding.unwrap_or_else(|| presumed(stage, has_ended)))
    }

    async fn read_evidence<S: Session>(
        &self,
        session: &mut S,
        stage: &Stage,
    ) -> Result<Option<Finding>, Failure> {
        if let Stage::Commit { receipt: Some(receipt), outputs, .. } = stage {
            return Ok(session.is_committed(receipt).await?.map(|is_committed| {
                if is_committed { Finding::Committed(outputs.clone()) } else { Finding::RolledBack }
            }));
        }
        if !self.params.once || *stage == Stage::Open {
            return Ok(None);
        }
        let table = once::prepare(session).await?;
        if self.target.dialect == Dialect::Sqlite {
            // The write lock waits for a commit that this process still has in progress.
            session.command(S::BEGIN).await?;
        }
        let record = if session.abilities().has_locks {
            once::find(session, &table, &self.params.params).await?
        } else {
            log_line("waiting until the task's previous database session can no longer commit");
            once::await_record(session, &table, &self.params.params).await?
        };
        Ok(record.map(|record| match record.outputs(self.params) {
            Ok(outputs) => Finding::Committed(outputs),
            Err(problem) => Finding::Unknown(committed_without_result(problem.message())),
        }))
    }
}

/// Cancels every statement except a commit. A request that arrives before its statement is lost.
async fn cancel_repeatedly(cancel: &Canceller, progress: &Progress) {
    loop {
        if matches!(progress.stage(), Stage::Open | Stage::Autocommit) {
            cancel();
        }
        sleep(PAUSE).await;
    }
}

fn interrupted_call() -> Doubt {
    let reason = "the outcome is unknown: a statement returned without an error while it was being \
                  cancelled; check the database before you retry";
    Doubt { reason: reason.to_owned(), may_repeat: false }
}

/// Returns the finding for a session that left no record of a commit. `can_end` says that a later
/// attempt would not run at the same time as that session.
fn presumed(stage: &Stage, can_end: bool) -> Finding {
    let (reason, may_repeat) = match stage {
        Stage::Open | Stage::Once => return Finding::RolledBack,
        Stage::Autocommit if !can_end => (
            "the outcome is unknown: the session was lost, and its statement may still be running; \
             check the database before you retry",
            false,
        ),
        Stage::Autocommit => (
            "the outcome is unknown: the session was lost while statements could commit by \
             themselves; check the database",
            true,
        ),
        Stage::Commit { is_restored: true, .. } => (
            "the outcome is unknown: the cluster was restored to a time when the task was running; \
             check the database before you retry",
            false,
        ),
        Stage::Commit { .. } => (
            "the outcome is unknown: the answer to COMMIT was lost; check the database before you \
             retry, and set `once: true` to avoid this",
            false,
        ),
    };
    Finding::Unknown(Doubt { reason: reason.to_owned(), may_repeat })
}
