//! Records cursors and changed rows. The entry that ends a task also holds its progress, so a leader
//! change can neither lose nor repeat it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Deserialize as _;

use crate::state::State;
use crate::types::id::{Json, Name, TaskId};
use crate::types::progress::{CHANGED_ROWS, ChangedRows, CursorMark, Load, Progress};
use crate::types::task::Outcome;
use crate::types::workflow::{DefinitionId, KindFacts};

impl State {
    pub(crate) fn progress_mut(&mut self, workflow: &Name, task: &Name) -> &mut Progress {
        let (writer, id) = (self.writer(workflow, task), self.current_id(workflow, task).clone());
        let all = self.progress.0.entry(workflow.clone()).or_default();
        let new = || Arc::new(Progress { writer, ..Progress::default() });
        Arc::make_mut(all.entry(id).or_insert_with(new))
    }

    /// Call this after a workflow got a new version, which may have renamed or removed tasks.
    pub(crate) fn sync_progress(&mut self, workflow: &Name) {
        let Some(latest) = self.latest_definition(workflow).cloned() else { return };
        let Some(all) = self.progress.0.get_mut(workflow) else { return };
        for (former, id) in latest.task_aliases.iter() {
            if let Some(found) = all.remove(former) {
                all.insert(id.clone(), found);
            }
        }
        for load in all.values_mut().flat_map(|it| &mut Arc::make_mut(it).loads) {
            let known = std::mem::take(&mut load.followers).into_iter();
            let renamed = known.map(|(id, ended)| (latest.own_id(&id).clone(), ended));
            load.followers.extend(renamed.filter(|(id, _)| latest.position(id.as_str()).is_some()));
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
        let (definition, known) =
            (self.definition(run.definition), self.progress(&run.workflow, &spec.id));
        let mark = spec.cursor.as_ref().map(|cursor| CursorMark {
            params: cursor.params_of(&run.params.value(), definition, known.map(|it| &**it)),
            at: run.mark_date(),
            value: Json::new(&outputs[cursor.output.as_str()]),
        });
        let defaults =
            Vec::from_iter(spec.cursor.iter().flat_map(|it| &it.params).filter_map(|name| {
                Some((name.clone(), definition.params.get(name)?.default.clone()?))
            }));
        let rows = ChangedRows::deserialize(&outputs[CHANGED_ROWS]).ok();
        let load = rows.filter(|it| it.count() > 0).map(|rows| {
            let later = self.followers(run.definition, task).into_iter();
            let followers = later.map(|at| (definition.tasks[at].id.clone(), None)).collect();
            Load { index: self.stamp().index, at: run.logical_time, rows, followers }
        });
        let (workflow, id) = (run.workflow.clone(), spec.id.clone());
        let progress = self.progress_mut(&workflow, &id);
        for (name, default) in defaults {
            progress.defaults.entry(name).or_insert(default);
        }
        mark.into_iter().for_each(|mark| progress.advance(mark));
        load.into_iter().for_each(|load| progress.add_load(load));
    }

    /// Returns the positions of the tasks that need a task, directly or not.
    fn followers(&self, definition: DefinitionId, task: TaskId) -> BTreeSet<usize> {
        let (graph, mut found, mut open) =
            (&self.stored(definition).graph, BTreeSet::new(), vec![task.position()]);
        while let Some(next) = open.pop() {
            open.extend(
                graph.successors(next).iter().map(|&at| at as usize).filter(|&at| found.insert(at)),
            );
        }
        found
    }

    /// Records that a task which has succeeded or was skipped has passed on the loads before it.
    pub(crate) fn record_follower(&mut self, task: TaskId) {
        let Some(all) = self.runs.get(&task.run).and_then(|run| self.progress.get(&run.workflow))
        else {
            return;
        };
        let Ok((run, _, spec)) = self.task_in_run(task) else { return };
        if !run.records_progress() || run.items().is_some() {
            return;
        }
        let (definition, now) = (self.definition(run.definition), self.stamp().index);
        let id = self.current_id(&run.workflow, &spec.id).clone();
        let is_waiting = |load: &Load| load.followers.get(&id) == Some(&None);
        let loaders = all.iter().filter(|(_, it)| it.loads.back().is_some_and(is_waiting));
        // The task has started after its run, and after the load in that run.
        let began = Vec::from_iter(loaders.map(|(loader, _)| {
            let ended =
                definition.position(loader.as_str()).and_then(|at| run.tasks.get(at)?.ended);
            (loader.clone(), ended.map_or(run.created.index, |it| it.index.max(run.created.index)))
        }));
        let workflow = run.workflow.clone();
        for (loader, began) in began {
            let loads = self.progress_mut(&workflow, &loader).loads.iter_mut().rev();
            for load in loads.take_while(|it| is_waiting(it)).filter(|it| it.index <= began) {
                load.followers.insert(id.clone(), Some(now));
            }
        }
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
