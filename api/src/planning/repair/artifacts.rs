//! Checks that the artifacts of an earlier result can still be read.

use std::cell::RefCell;
use std::collections::BTreeSet;

use quorate_model::{ArchivedRun, Outcome, RunId, TaskEnd, TaskId, WorkerId};
use tokio::runtime::Handle;

use crate::artifact_list;
use crate::backend::ReadError;
use crate::resource::file::Source;
use crate::server::context::AppState;
use crate::server::error::ApiError;

pub(super) struct Artifacts<'a> {
    app: &'a AppState,
    /// Workers that did not answer. Each further read would wait for its own timeout.
    unreachable: RefCell<BTreeSet<WorkerId>>,
}

impl<'a> Artifacts<'a> {
    pub(super) fn new(app: &'a AppState) -> Self {
        Self { app, unreachable: RefCell::default() }
    }

    /// Whether the task `id` of a run can supply its files as inputs. Blocks.
    pub(super) fn exist(&self, run: RunId, id: &str) -> Result<bool, ApiError> {
        let Some(found) = self.app.run(run)? else { return Ok(false) };
        found.definition.position(id).map_or(Ok(false), |at| self.exist_at(&found, at))
    }

    fn exist_at(&self, found: &ArchivedRun, at: usize) -> Result<bool, ApiError> {
        let Some((task, spec)) = found.run.tasks.get(at).zip(found.definition.tasks.get(at)) else {
            return Ok(false);
        };
        if task.end() != Some(TaskEnd::Succeeded) && spec.for_each.is_none() {
            return Ok(true);
        }
        if let Some(origin) = task.reused_from() {
            if found.run.items().is_none() {
                return self.exist(origin.run, spec.id.as_str());
            }
            return self.app.run(origin.run)?.map_or(Ok(false), |items| self.exist_at(&items, at));
        }
        if let Some(child) = task.children.last() {
            let Some(child) = self.app.run(child.run)? else { return Ok(false) };
            let mut results = (0..child.run.tasks.len()).map(|at| self.exist_at(&child, at));
            return results.find(|result| !matches!(result, Ok(true))).unwrap_or(Ok(true));
        }
        // The files of an attempt expire together.
        let path = spec.artifacts.first();
        let Some(path) = path.filter(|_| spec.for_each.is_none()) else { return Ok(true) };
        let last = task.attempts.last().filter(|last| {
            matches!(last.outcome, Outcome::Succeeded { .. })
                && !self.unreachable.borrow().contains(&last.worker)
        });
        let Some(last) = last else { return Ok(false) };
        let (task, artifact) = (TaskId::new(found.id, at), Some(path.clone()));
        let source = Source { task, attempt: last.attempt, artifact };
        let list =
            Source { artifact: Some(artifact_list::path_of(path, &spec.artifacts)), ..source };
        let stored = artifact_list::find(path, source.size(self.app), list.size(self.app));
        let size = Handle::current().block_on(stored);
        if matches!(size, Err(ReadError::Unavailable(_))) {
            self.unreachable.borrow_mut().insert(last.worker);
        }
        Ok(size.is_ok())
    }
}
