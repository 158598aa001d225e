//! Records cursors and changed rows. The entry that ends a task also holds its progress, so a leader
//! change can neither lose nor repeat it.

use std::sync::Arc;

use serde::Deserialize as _;

use crate::state::State;
use crate::types::id::{Json, Name, TaskId};
use crate::types::progress::{CHANGED_ROWS, ChangedRows, CursorMark, Load, Progress};
use crate::types::task::Outcome;
use crate::types::workflow::KindFacts;

impl State {
    pub(crate) fn progress_mut(&mut self, workflow: &Name, task: &Name) -> &mut Progress {
        let (writer, id) = (self.writer(workflow, task), self.current_id(workflow, task).clone());
        let all = self.progress.0.entry(workflow.clone()).or_default();
        let new = || Arc::new(Progress { writer, ..Progress::default() });
        Arc::make_mut(all.entry(id).or_insert_with(new))
    }

    /// Call this after a workflow got a new version, which may have renamed tasks.
    pub(crate) fn sync_progress(&mut self, workflow: &Name) {
        let Some(latest) = self.latest_definition(workflow).cloned() else { return };
        let Some(all) = self.progress.0.get_mut(workflow) else { return };
        for (former, id) in latest.task_aliases.iter() {
            if let Some(found) = all.remove(former) {
                all.insert(id.clone(), found);
            }
        }
    }

    /// Records the progress of a task that has succeeded.
    pub(crate) fn record_progress(&mut self, task: TaskId) {
        let Ok((run, done, spec)) = self.task_in_run(task) else { return };
        if spec.cursor.is_none() && !*spec.is_dated
            || spec.for_each.is_some()
            || !run.records_progress()
        {
            return;
        }
        let outputs = done.outputs.as_ref().map(Json::value).unwrap_or_default();
        let mark = spec.cursor.as_ref().map(|cursor| CursorMark {
            params: cursor.params_of(run, self.definition(run.definition)),
            at: run.mark_date(),
            value: Json::new(&outputs[cursor.output.as_str()]),
        });
        let rows = ChangedRows::deserialize(&outputs[CHANGED_ROWS]).ok();
        let (index, at) = (self.stamp().index, run.logical_time);
        let load = rows.filter(|it| it.count() > 0).map(|rows| Load { index, at, rows });
        let (workflow, id) = (run.workflow.clone(), spec.id.clone());
        let progress = self.progress_mut(&workflow, &id);
        mark.into_iter().for_each(|mark| progress.advance(mark));
        load.into_iter().for_each(|load| progress.add_load(load));
    }

    /// Fails a success that lacks the output of its cursor, which would otherwise never move. A
    /// query without rows has no outputs, and has committed by now.
    pub(crate) fn with_cursor(&self, task: TaskId, outcome: Outcome) -> Outcome {
        let spec = self.task_definition(task).ok();
        let spec = spec.filter(|it| !KindFacts::of(it.action.kind()).has_session);
        let (Some(cursor), Outcome::Succeeded { outputs }) =
            (spec.and_then(|it| it.cursor.as_ref()), &outcome)
        else {
            return outcome;
        };
        let name = cursor.output.as_str();
        if outputs.as_ref().is_some_and(|it| it.value().get(name).is_some()) {
            return outcome;
        }
        // Stored text: part of format 6, do not reword.
        let reason = format!(
            "the task did not set the output {name}, which is its cursor; to keep the cursor where \
             it is, set an empty value"
        );
        Outcome::Broken { reason }
    }
}
