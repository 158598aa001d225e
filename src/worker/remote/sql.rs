//! Takes over the database session of a `sql` or `copy` task that did not confirm its end.
//!
//! The task itself is a local process, so this engine submits nothing. It runs the task's program
//! with the last checkpoint. The program ends the session and reports whether it committed.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::Doubt;
use quorate_model::command::JobChange;
use serde_json::json;

use super::{End, Engine, Fault, Found, Handle, Job, JobContext, Program, Traits};
use crate::task::permit::{self, Finding, MESSAGE_BYTES_MAX, TAKE_OVER, TakeOver};
use crate::task::task_command;

/// How long one try to end a session may take.
const CANCEL_TIME_MAX: Duration = Duration::from_secs(120);

/// See the [module](self). It has the name of its task kind.
pub(super) struct Sql(pub(super) &'static str);

impl Engine for Sql {
    fn kind(&self) -> &'static str {
        self.0
    }

    fn detect(&self) -> Result<(), String> {
        Err("every worker runs this kind, so none advertises it".to_owned())
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        if !cfg!(feature = "sql") {
            return Err("it was built without support for sql tasks".to_owned());
        }
        let state = context.checkpoint().ok_or("the task has no checkpoint")?.to_owned();
        Ok(Box::new(Session { kind: self.0, context, state }))
    }
}

struct Session {
    kind: &'static str,
    context: Arc<JobContext>,
    state: String,
}

#[async_trait]
impl Job for Session {
    fn traits(&self) -> Traits {
        // The connection may use a setup script or a certificate from the project.
        Traits { needs_files: true, ..Traits::default() }
    }

    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        Ok(known.cloned().map_or(Found::Absent, Found::Present))
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        Err(Fault::Refused("a take-over runs no statements".to_owned()))
    }

    async fn follow(&mut self, _handle: &Handle) -> Result<End, String> {
        let finding = self.inquire(false).await?;
        self.conclude(finding).await
    }

    async fn cancel(&mut self, _handle: &Handle, _grace: Duration) -> Result<End, String> {
        let finding = self.inquire(true).await?;
        let end = self.conclude(finding).await?;
        let End::Lost(reason) = end else { return Ok(end) };
        self.context.note(&reason);
        Ok(End::Stopped)
    }
}

impl Session {
    async fn inquire(&self, is_stopping: bool) -> Result<Finding, String> {
        // The program of an interrupted call could hold the task's lock.
        self.context.stop_programs().await;
        let mut spec = self.context.params().clone();
        spec[TAKE_OVER] = json!(TakeOver { state: self.state.clone(), is_stopping });
        let argv = task_command().into_iter().chain([self.kind, "-"].map(str::to_owned));
        let mut program =
            Program::new(argv).stdin(spec.to_string()).capture_stdout(MESSAGE_BYTES_MAX);
        if is_stopping {
            program = program.timeout(CANCEL_TIME_MAX);
        }
        let ran = self.context.run(program).await?;
        serde_json::from_slice(&ran.stdout).map_err(|_| {
            let problem = ran.stderr.lines().last().unwrap_or("the database did not answer");
            let problem = problem.trim_start_matches(&format!("quorate: {}: ", self.kind));
            format!("cannot tell yet whether the transaction was committed: {problem}")
        })
    }

    async fn conclude(&self, finding: Finding) -> Result<End, String> {
        let context = &self.context;
        let doubt = match finding {
            Finding::Committed(outputs) if context.artifacts.is_empty() => {
                let workspace = context.workspace();
                let written = workspace.write(&workspace.output(), json!(outputs).to_string());
                written.map_err(|error| format!("cannot write the outputs: {error}"))?;
                context.note(&self.record("the transaction was committed").await);
                return Ok(End::Exited(0));
            }
            Finding::RolledBack => {
                return Ok(End::Lost(self.record("the transaction was not committed").await));
            }
            Finding::Committed(_) => {
                permit::committed_without_result("the artifacts were not saved")
            }
            Finding::Unknown(doubt) => doubt,
        };
        let reason = context.mask(&doubt.reason);
        context.commit(JobChange::InDoubt(Doubt { reason: reason.clone(), ..doubt })).await;
        Ok(End::Lost(reason))
    }

    /// Commits the status that stays in the attempt's record, and returns it.
    async fn record(&self, text: &str) -> String {
        self.context.set_status(text);
        self.context
            .commit(JobChange::Status { text: text.to_owned(), needs_operator: false })
            .await;
        text.to_owned()
    }
}
