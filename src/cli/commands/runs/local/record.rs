//! Turns the tasks of a run, on the temporary node or on a cluster, into saved results.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::Client;
use quorate_model::plan::Reads;
use quorate_model::workflow::{Definition, TaskDefinition, TriggerRule};
use quorate_model::{BundleId, Name, Reason, RunId, TaskEnd};
use quorate_spec as spec;
use quorate_spec::Warning;
use quorate_wire::view::{ReasonView, RunView, TaskState, TaskView};

use super::download::Downloader;
use super::recipe::{digest, ids, recipe};
use super::store::{Results, RunInputs, TaskResult};
use super::{LocalRun, callees};
use crate::render::stdio::eprint_warning;

/// How many targets the note of a switch names.
const TARGETS_SHOWN: usize = 3;

impl LocalRun {
    /// Hashes the definition of a task, with the sources of the workflows that it calls.
    pub(super) fn recipe(&self, task: &TaskDefinition) -> String {
        let (mut text, namespace) = (recipe(self.written(), task), self.name.namespace());
        let (mut open, mut seen) = (vec![task], BTreeSet::new());
        while let Some(task) = open.pop() {
            let name = callees::called(task, &namespace).filter(|name| seen.insert(name.clone()));
            if let Some(callee) = name.and_then(|name| self.callees.get(&name)) {
                text.push_str(&callee.parsed.definition.source);
                open.extend(&callee.parsed.definition.tasks);
            }
        }
        digest(&text)
    }

    /// Saves the results of the tasks that the finished run executed.
    pub async fn save(&self, client: &Client, run: RunId) -> anyhow::Result<()> {
        if self.args.no_cache {
            return Ok(());
        }
        let (views, mut downloader) =
            (client.tasks(run).await?, Downloader::new(client, self.written()));
        let mut tasks = BTreeMap::new();
        for view in views.iter().filter(|view| self.part.selected.contains(&view.position)) {
            let task = &self.written().tasks[view.position as usize];
            let mut result = self.result(run, task, Some(view));
            add_items(client, task, Some(view), &mut result).await;
            if task.poll.is_some() && view.kind == "noop" {
                result.end = Err("was skipped by --skip-waits".to_owned());
            }
            if result.end.is_ok() && result.artifacts.is_err() {
                let is_taken = self.written().is_input(view.position);
                let saved = downloader.save((run, view), &self.store.dir, is_taken).await;
                result.artifacts = saved.map_err(|error| format!("{error:#}"));
            }
            tasks.insert(task.id.clone(), result);
        }
        self.link(&mut tasks);
        Ok(self.store.update(Results { runs: [(run, self.inputs.clone())].into(), tasks })?)
    }

    /// Reads the results of the upstream tasks from a cluster. `inputs` are those of this machine,
    /// without the command line.
    pub(super) async fn import(
        &self,
        client: &Client,
        run: &RunView,
        mut inputs: RunInputs,
    ) -> anyhow::Result<Results> {
        inputs.logical_time = run.logical_time.0;
        inputs.data_since = run.data_since.unwrap_or(run.logical_time).0;
        inputs.add_values(run.params.as_ref(), &run.vars);
        let changed = self.compare_versions(client, run, &mut inputs).await?;
        let views = client.tasks(run.id).await?.into_iter();
        let views: BTreeMap<Name, TaskView> = views.map(|view| (view.id.clone(), view)).collect();
        let (mut downloader, mut tasks) =
            (Downloader::new(client, self.written()), BTreeMap::new());
        let known = self.store.read().tasks;
        for &at in &self.part.upstream {
            let task = &self.written().tasks[at as usize];
            let view = views.get(&task.id);
            // The choice of a switch and the exit code stay in the run that executed the task.
            let mut whole = view.cloned();
            if let Some(whole) = &mut whole
                && let Some(origin) = whole.done_by
                && let Ok(first) = client.task(origin, task.id.as_str()).await
            {
                (whole.note, whole.note_code) = (first.note, first.note_code);
                (whole.attempts, whole.runs) = (first.attempts, first.runs);
            }
            let mut result = self.result(run.id, task, whole.as_ref());
            add_items(client, task, whole.as_ref(), &mut result).await;
            if changed.contains(&task.id) {
                result.recipe.clear();
            }
            let known = known.get(&task.id).filter(|it| it.run == run.id && it.end == result.end);
            if let Some(Ok(files)) = known.map(TaskResult::intact_artifacts) {
                result.artifacts = Ok(files);
            } else if let Some(view) = view.filter(|_| self.part.taken.contains(&at)) {
                let saved = downloader.save((run.id, view), &self.store.dir, true).await;
                result.artifacts = saved.map_err(|error| format!("{error:#}"));
            }
            tasks.insert(task.id.clone(), result);
        }
        self.link(&mut tasks);
        Ok(Results { runs: [(run.id, inputs)].into(), tasks })
    }

    /// Returns the tasks that the cluster's version defines differently, and records its files.
    async fn compare_versions(
        &self,
        client: &Client,
        run: &RunView,
        inputs: &mut RunInputs,
    ) -> anyhow::Result<BTreeSet<Name>> {
        let parse = |source: &str| spec::parse(source, Some(self.name.local_str())).ok();
        let stored = client.workflow_version(run.workflow.as_str(), run.version).await.ok();
        // A workflow that was deleted and stored again reuses its version numbers.
        let stored = stored.filter(|stored| stored.index <= run.created_index);
        let old = stored.and_then(|stored| Some((parse(&stored.source)?, stored.bundle)));
        let Some(((mut old, bundle), mut new)) = old.zip(parse(&self.written().source)) else {
            eprint_warning(
                Warning::UnreadableVersion,
                format_args!(
                    "could not read the version of run {}, so its tasks may differ from this file",
                    run.id
                ),
            );
            return Ok(BTreeSet::new());
        };
        inputs.files.retain(|name, _| name.starts_with('('));
        inputs.files.extend(hashes(client, bundle).await?);
        for definition in
            [&mut old.definition, &mut new.definition].into_iter().filter(|_| self.is_dag)
        {
            definition.environment = None;
            definition.tasks.iter_mut().for_each(|task| task.workspace.0 = None);
        }
        let recipes = |all: &Definition| -> BTreeSet<(Name, String)> {
            all.tasks.iter().map(|task| (task.id.clone(), recipe(all, task))).collect()
        };
        let (old, new) = (recipes(&old.definition), recipes(&new.definition));
        Ok(new.difference(&old).map(|(id, _)| id.clone()).collect())
    }

    /// Returns a result without its basis and its artifacts.
    fn result(&self, run: RunId, task: &TaskDefinition, view: Option<&TaskView>) -> TaskResult {
        let view = view.filter(|view| !has_note(view, &Reason::not_selected()));
        let branch = view.and_then(|view| branch(self.written(), task, view));
        let is_handled = || task.continue_on_failure || has_handlers(self.written(), task);
        let end = match view.map(|view| view.state).filter(|_| !task.disabled) {
            Some(TaskState::Succeeded) if task.action.switch().is_some() && branch.is_none() => {
                Err("chose a branch that cannot be identified in this file".to_owned())
            }
            Some(TaskState::Succeeded) => Ok(TaskEnd::Succeeded),
            Some(TaskState::Skipped) => Ok(TaskEnd::Skipped),
            Some(TaskState::Failed) if is_handled() => Ok(TaskEnd::Failed),
            Some(TaskState::TimedOut) if is_handled() => Ok(TaskEnd::TimedOut),
            Some(state) => Err(format!("has the state {state} in run {run}")),
            None => Err(format!("was not part of run {run}")),
        };
        let last = view.and_then(|view| view.attempts.last());
        let has_files = !task.artifacts.is_empty() || task.action.kind() == "workflow";
        let absent = || format!("they were not downloaded; pass --upstream {run} again");
        let started_at = last.map(|last| last.assigned_at).or_else(|| view?.started_at);
        TaskResult {
            run,
            outputs: view
                .and_then(|it| it.outputs.clone())
                .filter(|_| end == Ok(TaskEnd::Succeeded)),
            end,
            branch,
            item_ends: Box::default(),
            items_with_outputs: 0,
            exit_code: last.and_then(|last| last.exit_code),
            started_at: started_at.map(|time| time.0),
            recipe: self.recipe(task),
            basis: BTreeMap::new(),
            artifacts: if has_files { Err(absent()) } else { Ok(Vec::new()) },
        }
    }

    /// Records on which results each of the new results builds.
    fn link(&self, results: &mut BTreeMap<Name, TaskResult>) {
        let (definition, mut origins) = (self.written(), self.reused.clone());
        let usable = results.iter().filter(|(_, result)| result.end.is_ok());
        origins.extend(usable.map(|(id, result)| (id.clone(), result.run)));
        for task in &definition.tasks {
            let Some(result) = results.get_mut(&task.id) else { continue };
            let reads = Reads::of_task(definition, task);
            let names = reads.names("tasks").chain(ids(definition, &task.needs));
            let found = names.filter_map(|id| origins.get_key_value(id));
            result.basis = found.map(|(id, run)| (id.clone(), *run)).collect();
        }
    }
}

/// Adds the results of a loop's items, if its child run still exists and has decided the result.
async fn add_items(
    client: &Client,
    task: &TaskDefinition,
    view: Option<&TaskView>,
    result: &mut TaskResult,
) {
    let child = task.for_each.as_ref().and(view).and_then(|view| view.runs.last());
    let (Some(child), Ok(end)) = (child, result.end.clone()) else { return };
    let known = [
        (TaskState::Succeeded, TaskEnd::Succeeded),
        (TaskState::Skipped, TaskEnd::Skipped),
        (TaskState::UpstreamFailed, TaskEnd::UpstreamFailed),
    ];
    let end_of = |item: &TaskView| {
        known.iter().find(|it| it.0 == item.state).map_or(TaskEnd::Failed, |it| it.1)
    };
    let items = client.tasks(child.run).await.unwrap_or_default();
    let ends: Box<[TaskEnd]> = items.iter().map(end_of).collect();
    if ends.iter().any(|item| item.is_failure()) == end.is_failure() {
        result.item_ends = ends;
        let outputs = items.iter().filter_map(|item| item.outputs.as_ref()?.as_object());
        result.items_with_outputs = outputs.map(|it| u32::from(!it.is_empty())).sum();
    }
}

/// Whether only failure handlers follow a task. Its failure is then the result that they need.
fn has_handlers(definition: &Definition, task: &TaskDefinition) -> bool {
    let names_task = |positions: &[u32]| ids(definition, positions).contains(&task.id.as_str());
    let at = definition.position(task.id.as_str()).and_then(|at| u32::try_from(at).ok());
    let has_say = |next: &&TaskDefinition| at.is_none_or(|at| !next.is_bystander_of(at));
    let following = definition.tasks.iter().filter(|next| names_task(&next.needs));
    let mut following = following.filter(has_say).peekable();
    following.peek().is_some()
        && following.all(|next| {
            let rule = next.trigger_rule;
            matches!(rule, TriggerRule::OneFailed | TriggerRule::AllFailed)
                || matches!(rule, TriggerRule::AllDone | TriggerRule::Always)
                    && names_task(&next.judges)
        })
}

/// Whether a task's note gives this reason. A note of an old run has no code.
fn has_note(view: &TaskView, reason: &Reason) -> bool {
    match &view.note_code {
        Some(code) => ReasonView::of(reason).as_ref() == Some(code),
        None => view.note == Some(reason.to_string()),
    }
}

/// Finds the arm that a switch chose. The API tells it only in the task's note.
fn branch(definition: &Definition, task: &TaskDefinition, view: &TaskView) -> Option<u32> {
    let is_chosen = |targets: &[u32]| {
        let (shown, rest) = targets.split_at(targets.len().min(TARGETS_SHOWN));
        let names = ids(definition, shown).join(", ");
        let reason = match (shown.len(), rest.len()) {
            (0, _) => Reason::selected_none(),
            (_, 0) => Reason::selected(&names),
            (_, more) => Reason::selected_many(&names, more as u64),
        };
        has_note(view, &reason)
    };
    let mut arms = (0..).zip(task.action.switch()?.all_targets()).filter(|(_, to)| is_chosen(to));
    let (arm, targets) = arms.next()?;
    arms.all(|(_, other)| other == targets).then_some(arm)
}

/// Returns the path and the hash of each file of a bundle.
pub(super) async fn hashes(
    client: &Client,
    bundle: Option<BundleId>,
) -> anyhow::Result<Vec<(String, String)>> {
    let Some(bundle) = bundle else { return Ok(Vec::new()) };
    Ok(client.bundle_files(bundle).await?.into_iter().map(|it| (it.path, it.sha256)).collect())
}
