//! Client mode, in which the driver is a program of the attempt. Its executors exit when they lose
//! the driver, so a lost attempt is like a lost script.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::launcher::Launcher;
use crate::remote::{End, Fault, Found, Handle, Job, Program, ProgramExit, Running, Traits};

pub(super) struct ClientJob {
    launcher: Arc<Launcher>,
    program: Option<Program>,
    running: Option<Running>,
}

impl ClientJob {
    pub(super) fn new(launcher: Arc<Launcher>) -> Self {
        Self { launcher, program: None, running: None }
    }

    async fn end(&mut self) -> End {
        let Some(running) = &mut self.running else { return End::Stopped };
        match running.wait().await.exit {
            ProgramExit::Code(code) => End::Exited(code),
            ProgramExit::Signal(signal) => End::Signalled(signal),
            ProgramExit::Stopped | ProgramExit::TimedOut => End::Stopped,
            ProgramExit::Lost => End::Lost("the driver was killed with the lease".to_owned()),
        }
    }
}

#[async_trait]
impl Job for ClientJob {
    fn traits(&self) -> Traits {
        Traits { is_tied_to_worker: true, needs_files: true, ..Traits::default() }
    }

    async fn prepare(&mut self) -> Result<(), Fault> {
        if self.program.is_none() {
            let program = self.launcher.submission(&self.launcher.spec.conf).await;
            self.program = Some(program.map_err(Fault::Refused)?);
        }
        Ok(())
    }

    async fn find(&mut self, known: Option<&Handle>) -> Result<Found, String> {
        if self.program.is_none() {
            return Ok(Found::Gone("the driver ended with the attempt that ran it".to_owned()));
        }
        Ok(known.cloned().map_or(Found::Absent, Found::Present))
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        self.prepare().await?;
        Ok(Handle { id: self.launcher.context.name().to_owned(), link: None })
    }

    async fn follow(&mut self, _: &Handle) -> Result<End, String> {
        if self.running.is_none() {
            let program = self.program.clone().ok_or("the driver ran in another attempt")?;
            match self.launcher.context.start(program).await {
                Ok(running) => self.running = Some(running),
                Err(reason) => return Ok(End::Failed(reason)),
            }
        }
        Ok(self.end().await)
    }

    async fn cancel(&mut self, _: &Handle, grace: Duration) -> Result<End, String> {
        if let Some(running) = &self.running {
            running.stop(grace);
        }
        Ok(self.end().await)
    }
}
