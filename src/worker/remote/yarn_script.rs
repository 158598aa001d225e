//! Takes over the YARN applications of a script that did not confirm their end, and kills them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::command::JobChange;

use super::{End, Engine, Fault, Found, Handle, Job, JobContext, Program, ProgramExit, Traits};
use crate::task::yarn::Submitted;
use crate::task::{escort, task_command};

/// How long one try may take. Hadoop's client waits 15 minutes for a ResourceManager.
const SWEEP_TIME_MAX: Duration = Duration::from_secs(300);

/// See the [module](self). A task of any script kind can need it.
pub(crate) struct YarnScript;

impl Engine for YarnScript {
    fn kind(&self) -> &'static str {
        "yarn"
    }

    fn detect(&self) -> Result<(), String> {
        Ok(())
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        // A restore replaces the state, and leaves the id of the last application.
        let stored = context.checkpoint().and_then(|state| serde_json::from_str(state).ok());
        let submitted = stored.unwrap_or_else(|| Submitted {
            applications: context.committed().map(|handle| handle.id).into_iter().collect(),
            ..Submitted::default()
        });
        Ok(Box::new(Leftovers { context, submitted }))
    }
}

struct Leftovers {
    context: Arc<JobContext>,
    submitted: Submitted,
}

impl Leftovers {
    async fn sweep(&self) -> Result<(), String> {
        let spec = serde_json::json!(escort::Spec::Sweep(self.submitted.clone())).to_string();
        let argv = task_command().into_iter().chain([escort::KIND.to_owned(), spec]);
        let ran = self.context.run(Program::new(argv).timeout(SWEEP_TIME_MAX)).await?;
        if ran.exit == ProgramExit::Code(0) {
            // An earlier problem must not stay in the attempt's record as its cause.
            self.context.set_status("");
            self.context
                .commit(JobChange::Status { text: String::new(), needs_operator: false })
                .await;
            return Ok(());
        }
        let last = ran.stderr.lines().last().unwrap_or("YARN did not answer");
        let problem = last.trim_start_matches("quorate: ");
        Err(format!("cannot confirm the end of the script's YARN applications: {problem}"))
    }
}

#[async_trait]
impl Job for Leftovers {
    fn traits(&self) -> Traits {
        // The project may hold Hadoop's settings, or the keytab.
        Traits { needs_files: true, ..Traits::default() }
    }

    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        Ok(known.cloned().map_or(Found::Absent, Found::Present))
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        Err(Fault::Refused("a take-over runs no script".to_owned()))
    }

    async fn follow(&mut self, _: &Handle) -> Result<End, String> {
        self.sweep().await?;
        let lost =
            || End::Lost("the script was lost, and its YARN applications have ended".to_owned());
        Ok(self.submitted.code.map_or_else(lost, End::Exited))
    }

    async fn cancel(&mut self, _: &Handle, _: Duration) -> Result<End, String> {
        self.sweep().await.map(|()| End::Stopped)
    }
}
