//! Finds the attempt behind an artifact, and tells a file that was never saved from one that is gone.

use std::fs::File;
use std::sync::Arc;

use quorate_api::backend::{Backend as _, Chunk, Read, ReadError};
use quorate_model::{ArchivedRun, Attempt, AttemptRecord, Outcome, RunId, TaskId};
use quorate_raft::platform;
use quorate_runtime::output::range;
use quorate_runtime::output::retention::Part;

use super::NodeBackend;
use crate::copies::Stored;

impl NodeBackend {
    /// An origin is always an earlier run, and an item has no items, so the search ends.
    pub(super) async fn locate(
        &self,
        mut id: TaskId,
        mut item: Option<u32>,
        path: &str,
    ) -> Result<Option<(TaskId, Attempt)>, ReadError> {
        if let Some(groups) = self.saved.get().and_then(|saved| saved.get(&id)) {
            let folder = item.map(|item| format!("{item}/")).unwrap_or_default();
            let found = (0..)
                .zip(groups)
                .find(|(_, it)| it.folder == folder && it.sizes.contains_key(path));
            return Ok(found.map(|(number, _)| (id, Attempt(number))));
        }
        let mut run = self.load_run(id.run)?;
        loop {
            let found =
                run.run.tasks.get(id.position()).zip(run.definition.tasks.get(id.position()));
            let Some((task, spec)) = found else { return Ok(None) };
            if spec.artifacts.is_empty() || spec.for_each.is_some() != item.is_some() {
                return Ok(None);
            }
            let (next, position) = if let Some(origin) = task.reused_from() {
                let earlier = self.load_run(origin.run)?;
                // Another version of the workflow may have the task at another position.
                let moved = earlier.definition.position(spec.id.as_str());
                (earlier, moved.unwrap_or_else(|| id.position()))
            } else if let Some((child, index)) = task.children.last().zip(item.take()) {
                (self.load_run(child.run)?, index as usize)
            } else {
                // The success of a lost attempt can arrive after a later attempt has ended.
                let is_success =
                    |it: &&AttemptRecord| matches!(it.outcome, Outcome::Succeeded { .. });
                let record =
                    task.attempts.iter().rfind(is_success).or_else(|| task.attempts.last());
                let Some(record) = record else { return Ok(None) };
                return Ok(self.has_saved(id, record, path).await?.then_some((id, record.attempt)));
            };
            (id, run) = (TaskId::new(next.id, position), next);
        }
    }

    async fn has_saved(
        &self,
        id: TaskId,
        record: &AttemptRecord,
        path: &str,
    ) -> Result<bool, ReadError> {
        let Some(stored) = Stored::of(id, record, Part::Artifacts) else { return Ok(false) };
        if stored.checksum.is_none() {
            // Without a manifest, only the read can tell. An interrupted attempt saves nothing.
            return Ok(!matches!(
                record.outcome,
                Outcome::Broken { .. }
                    | Outcome::Stopped
                    | Outcome::Preempted
                    | Outcome::Returned
                    | Outcome::Lost
            ));
        }
        match self.copies.manifest(&stored).await.map_err(ReadError::from) {
            Ok(manifest) => Ok(manifest.find(Some(path)).is_some()),
            Err(missing) => {
                let expiry = self.retainer.expiry(id.run, Part::Artifacts).await;
                Err(expiry.map_or(missing, ReadError::NotFound))
            }
        }
    }

    fn load_run(&self, id: RunId) -> Result<ArchivedRun, ReadError> {
        let live = self.node.with_state(|state| {
            let run = Arc::clone(state.runs().get(&id)?);
            Some(ArchivedRun { id, definition: Arc::clone(state.definition(run.definition)), run })
        });
        let found = if live.is_some() { Ok(live) } else { self.finished_run(id) };
        found.map_err(|error| ReadError::Unavailable(error.to_string()))?.ok_or_else(|| {
            ReadError::NotFound(format!(
                "run {id}, which has the file, is no longer in the history"
            ))
        })
    }

    /// Reads an artifact that a local run brought along. The attempt number identifies its group.
    pub(super) async fn read_saved(&self, read: &Read) -> Option<Result<Chunk, ReadError>> {
        let group = self.saved.get()?.get(&read.task)?.get(read.attempt.0 as usize)?;
        let path = read.artifact.as_ref().filter(|path| group.sizes.contains_key(*path))?;
        let (path, from, bytes_max) = (group.dir.join(path), read.from, read.bytes_max);
        let chunk =
            platform::blocking(move || range::read(&File::open(path)?, from, bytes_max, true));
        Some(chunk.await.ok()?.map_err(|error| ReadError::NotFound(error.to_string())))
    }
}
