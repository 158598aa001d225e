//! Gathers the log, the outputs and the artifacts of an attempt that has ended.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::Outcome;
use quorate_model::workflow::ACCEPTED_EXIT;
use quorate_raft::platform;

use super::{Attempt, BuiltIn, broken, hint};
use crate::artifacts::{self, Origin};
use crate::disk_fault::{PATIENCE, patiently};
use crate::keeper::Status;
use crate::previews::Request;
use crate::workspace::DBT;
use crate::workspace::{AttemptDir, outputs};

/// How long a result waits for the end of a log that it does not depend on.
const LOG_PATIENCE: Duration = Duration::from_secs(10);

impl Attempt {
    /// Waits for the disk to take the lines that are only in memory.
    pub(super) async fn await_log(&mut self) {
        let limit = if self.printed.is_some() { PATIENCE } else { LOG_PATIENCE };
        self.capture.catch_up(limit, &self.interrupt).await;
    }

    /// Collects the outputs and artifacts of a process that succeeded.
    pub(super) async fn collect(&mut self) -> Result<Outcome, String> {
        let mut outputs = std::mem::take(&mut self.capture.outputs);
        if let Some(printed) = self.printed {
            if self.capture.has_lost_stdout {
                return Err(format!(
                    "cannot capture stdout: the task log exceeded {} or could not be written; \
                     print less, or write the outputs to $QUORATE_OUTPUT",
                    self.capture.size_limit()
                ));
            }
            outputs.take_printed(printed, &self.place.log());
        } else if let Some(warning) = outputs.take_mid_line() {
            self.capture.note(&warning);
        }
        let file = self.workspace.output();
        let file = patiently(&self.interrupt, || ready(outputs::read(&file))).await?;
        let outputs = outputs.finish_with(file, &self.masks)?;
        self.save_artifacts(artifacts::keep).await?;
        self.rows = self.save_previews().await;
        Ok(Outcome::Succeeded { outputs })
    }

    /// Returns the outcome of a success whose result cannot be collected. A retry would send an
    /// answered request again.
    pub(super) fn without_result(&mut self, reason: &str) -> Outcome {
        let reason = self.masks.text(reason);
        if self.built_in != Some(BuiltIn::Http) || self.artifacts.is_empty() {
            return broken(reason);
        }
        self.capture.note(&reason);
        Outcome::Exited { code: ACCEPTED_EXIT.into() }
    }

    /// Saves the artifacts of a process that did not succeed, and interprets its status.
    pub(super) async fn fail(&mut self, status: Status) -> Outcome {
        if let Some(reason) = self.invalid_poll(status) {
            return broken(reason);
        }
        // The failure of the task is the one to report.
        let _ = self.save_artifacts(artifacts::save_existing).await;
        self.save_previews().await;
        match status {
            Status::Code(code) if let Some(outcome) = self.declared_exit(code) => outcome,
            Status::Code(code) => {
                let work = self.workspace.work();
                let directory = hint::Directory::of(&work, &work, self.workdir.as_deref());
                if let Some(hint) = hint::failure(code, &self.place.log(), &directory) {
                    self.capture.note(&hint);
                }
                Outcome::Exited { code }
            }
            Status::Signal(signal) => Outcome::Signalled { signal },
        }
    }

    /// Saves the artifacts of a script that did not fail, but whose background jobs were killed.
    pub(super) async fn leave_unfinished(&mut self) -> Outcome {
        let _ = self.save_artifacts(artifacts::save_existing).await;
        Outcome::unfinished()
    }

    /// Stores the previews of the saved artifacts and of the task's tables, and returns the row
    /// count. A problem is only a line in the log, because the task's work is done.
    pub(super) async fn save_previews(&mut self) -> Option<u64> {
        let tables = self.workspace.tables();
        if self.artifacts.is_empty() && !tables.exists() && !tables.with_file_name(DBT).exists() {
            return None;
        }
        let request = Request {
            place: self.place.clone(),
            entries: self.artifacts.clone(),
            tables,
            masks: self.masks.clone(),
            is_wanted: !self.omits_previews,
        };
        let (rows, notes) = platform::blocking(move || request.save()).await.ok()?;
        for note in notes {
            self.capture.note(&self.masks.text(&note));
        }
        rows
    }

    /// Runs `save` and logs its warnings. It can take long, so it leaves the agent's thread.
    pub(super) async fn save_artifacts(
        &mut self,
        save: fn(&Origin, &AttemptDir, &[String]) -> artifacts::Saved,
    ) -> Result<(), String> {
        let paths = self.artifacts.clone();
        if paths.is_empty() {
            return Ok(());
        }
        let Self { workspace, place, workdir, protected, interrupt, masks, .. } = &*self;
        let step = || {
            let (workspace, place, paths) = (workspace.clone(), place.clone(), paths.clone());
            let (workdir, protected) = (workdir.clone(), Arc::clone(protected));
            let masks = masks.clone();
            let saved = platform::blocking(move || {
                let origin = match workdir {
                    Some(workdir) => Origin::at(&workspace, &workdir, protected),
                    None => Origin::of(&workspace),
                };
                let warnings = save(&origin, &place, &paths)?;
                artifacts::protect(&place, &masks).map(|notes| [warnings, notes].concat())
            });
            async { saved.await.map_err(|error| format!("cannot save artifacts: {error}"))? }
        };
        for warning in patiently(interrupt, step).await? {
            self.capture.note(&self.masks.text(&warning));
        }
        Ok(())
    }
}
