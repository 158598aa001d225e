//! Decides which saved results a partial run may use.
//!
//! A result that a selected task reads must be current, or nothing starts. Any other upstream task
//! only orders the work, and gets a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_model::plan::Reads;
use quorate_model::workflow::TaskDefinition;
use quorate_model::{Json, Name, Origin, ReusedTask, ReusedTasks, RunId, TaskEnd, TaskId, UnixMs};
use quorate_runtime::output::saved::SavedArtifacts;
use quorate_spec::Warning;
use quorate_wire::time::Time;
use serde_json::Value;

use super::LocalRun;
use super::part::{dag, listed};
use super::recipe::recipe;
use super::store::{Results, RunInputs, TaskResult};
use crate::render::stdio::{eprint_line, eprint_warning};
use crate::session::exit::{Exit, Failure};
use crate::session::python_file;

/// How many characters of a value a message shows.
const VALUE_SHOWN: usize = 80;

/// The results with which a run starts.
#[derive(Default)]
pub(super) struct Reuse {
    pub(super) tasks: ReusedTasks,
    pub(super) artifacts: SavedArtifacts,
    pub(super) origins: BTreeMap<Name, RunId>,
}

impl LocalRun {
    fn task(&self, at: u32) -> &TaskDefinition {
        &self.written().tasks[at as usize]
    }

    /// Returns the run whose logical date a partial run continues. Without an upstream result, that
    /// is any run for the same day as `wanted`, so that independent branches can be joined later.
    pub(super) fn latest<'r>(&self, results: &'r Results, wanted: UnixMs) -> Option<&'r RunInputs> {
        let day = |at: UnixMs| self.zone().date_time(at.0).split('T').next().map(str::to_owned);
        let saved =
            self.part.upstream.iter().filter_map(|&at| results.tasks.get(&self.task(at).id));
        let upstream = saved.filter_map(|result| results.runs.get(&result.run));
        upstream.max_by_key(|run| run.saved_at).or_else(|| {
            let last = results.runs.values().max_by_key(|run| run.saved_at);
            last.filter(|run| self.is_partial() && day(run.logical_time) == day(wanted))
        })
    }

    /// Selects the results for `run`, and reports everything doubtful.
    pub(super) fn reuse(&self, run: RunId, results: &Results) -> Result<Reuse, Failure> {
        let (stale, mut reuse) = (self.stale(results), Reuse::default());
        let mut warnings: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for at in dag(self.written()).filter(|at| !self.part.selected.contains(at)) {
            let (id, end) = (&self.task(at).id, TaskEnd::Disabled);
            let mut task = ReusedTask::new(at, end, None);
            let found = results.tasks.get(id).ok_or_else(|| "has no saved result".to_owned());
            let found = found.and_then(|result| Ok((result, result.end.clone()?)));
            let is_only_stale = found.is_ok();
            let refused = stale.get(id).filter(|_| !self.args.allow_stale);
            let mut warn = |text| warnings.entry(text).or_default().push(id.as_str());
            match found.and_then(|found| refused.cloned().map_or(Ok(found), Err)) {
                _ if !self.part.upstream.contains(&at) => {}
                Err(why) if self.part.required.contains(&at) => {
                    return Err(self.refusal(id, &why, is_only_stale));
                }
                Err(why) => warn(format!("{why}; continuing without it")),
                Ok((result, end)) => {
                    let doubt = stale.get(id).map(|why| format!("{why}; using its result anyway"));
                    doubt.into_iter().chain(self.detour(at, result)).for_each(warn);
                    if self.part.taken.contains(&at) {
                        let lost =
                            |why| self.refusal(id, &format!("has no artifacts: {why}"), false);
                        let files = result.intact_artifacts().map_err(lost)?;
                        reuse.artifacts.insert(TaskId { run, index: at }, files);
                    }
                    let &TaskResult { run, started_at, exit_code, branch, .. } = result;
                    let origin = Some(Origin { run, started_at, exit_code });
                    let outputs = result.outputs.as_ref().map(Json::new);
                    task = ReusedTask { branch, outputs, ..ReusedTask::new(at, end, origin) };
                    task.item_ends.0.clone_from(&result.item_ends);
                    task.items_with_outputs.0 = result.items_with_outputs;
                    reuse.origins.insert(id.clone(), run);
                }
            }
            reuse.tasks.ended.push(task);
        }
        for (text, ids) in warnings {
            let subject = if ids.len() == 1 { "upstream task" } else { "each of the tasks" };
            eprint_warning(
                Warning::DoubtfulUpstreamResult,
                format_args!("{subject} {} {text}", listed(&ids)),
            );
        }
        self.report(&reuse.origins, results);
        reuse.tasks.first = self.part.first;
        Ok(reuse)
    }

    fn refusal(&self, id: &Name, why: &str, is_only_stale: bool) -> Failure {
        let message = format!("the selected tasks need the result of {id}, but {id} {why}");
        let date = Time(self.inputs.logical_time);
        let other = match (is_only_stale, &self.args.upstream) {
            (true, _) => "pass --allow-stale to use the result anyway",
            (false, Some(_)) => "pass another run to --upstream",
            (false, None) => "take its result from a cluster with --upstream RUN",
        };
        Failure::new(Exit::Error, message)
            .hint(format!("run it first with --until {id} --logical-time {date}, or {other}"))
    }

    /// Explains why a complete run might not have reached the first task after this result.
    fn detour(&self, at: u32, result: &TaskResult) -> Option<String> {
        let first = self.part.first.filter(|&first| self.task(first).needs.contains(&at));
        if let Some(((switch, arm), first)) =
            self.task(at).action.switch().zip(result.branch).zip(first)
        {
            let is_target = switch.all_targets().any(|targets| targets.contains(&first));
            let is_untaken = is_target && !switch.targets(arm).contains(&first);
            return is_untaken.then(|| format!("did not choose {}", self.task(first).id));
        }
        let end = result.end.as_ref().ok().filter(|end| **end != TaskEnd::Succeeded)?;
        (first.is_some() || self.part.required.contains(&at))
            .then(|| format!("has the state {end}, so it has no outputs"))
    }

    /// Names the reused results, and the changes that may or may not concern them.
    fn report(&self, origins: &BTreeMap<Name, RunId>, results: &Results) {
        for (run, inputs) in &results.runs {
            let ids =
                origins.iter().filter(|(_, origin)| *origin == run).map(|(id, _)| id.as_str());
            let (ids, changed) = (listed(&Vec::from_iter(ids)), self.changed_files(inputs));
            if ids.is_empty() {
                continue;
            }
            // Editing a file is the usual reason for a partial run, so it is no warning.
            let edits = (!changed.is_empty())
                .then(|| format!(", before the changes to {}", listed(&changed)));
            let edits = edits.unwrap_or_default();
            eprint_line(format_args!("using the results of {ids} from run {run}{edits}"));
        }
    }

    fn changed_files<'a>(&'a self, then: &'a RunInputs) -> Vec<&'a str> {
        let (then, now) = (&then.files, &self.inputs.files);
        let names: BTreeSet<&String> = then.keys().chain(now.keys()).collect();
        names.into_iter().filter(|it| then.get(*it) != now.get(*it)).map(String::as_str).collect()
    }

    /// Returns why each stale upstream result is stale.
    fn stale<'r>(&self, results: &'r Results) -> BTreeMap<&'r Name, String> {
        let (mut open, mut users) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        let edited = results.runs.iter().map(|(run, then)| (run, self.foreign_edits(then)));
        let edited: BTreeMap<_, _> = edited.collect();
        for task in self.part.upstream.iter().map(|&at| self.task(at)) {
            let Some((id, result)) = results.tasks.get_key_value(&task.id) else { continue };
            result.basis.keys().for_each(|used| users.entry(used).or_default().push(id));
            let why = self.difference(task, result, results).or_else(|| {
                let file = edited.get(&result.run)?.iter().find(|it| self.mentions(task, it))?;
                Some(format!("ran before {file} was edited"))
            });
            open.extend(why.map(|why| (id, why)));
        }
        let mut stale: BTreeMap<_, _> = open.iter().cloned().collect();
        open.iter_mut().for_each(|(id, why)| *why = format!("builds on {id}, which {why}"));
        while let Some((id, why)) = open.pop() {
            for user in users.remove(id).unwrap_or_default() {
                stale.entry(user).or_insert_with(|| why.clone());
                open.push((user, why.clone()));
            }
        }
        stale
    }

    fn difference(&self, task: &TaskDefinition, old: &TaskResult, all: &Results) -> Option<String> {
        let (Some(then), now) = (all.runs.get(&old.run), &self.inputs) else {
            return Some("ran with unknown parameters".to_owned());
        };
        if then.logical_time != now.logical_time {
            let (then, now) = (Time(then.logical_time), Time(now.logical_time));
            return Some(format!("ran for the logical date {then}, not {now}"));
        }
        if old.recipe != self.recipe(task) {
            return Some("was edited after it ran".to_owned());
        }
        let reads = Reads::of_task(self.written(), task);
        let is_read =
            |path: &&String| path.split_once('.').is_some_and(|(root, name)| reads.has(root, name));
        let mut names = then.values.keys().chain(now.values.keys()).filter(is_read);
        if let Some(name) = names.find(|name| then.values.get(*name) != now.values.get(*name)) {
            let [then, now] = [then, now].map(|run| {
                run.values.get(name).map_or_else(|| "unset".to_owned(), Value::to_string)
            });
            return Some(format!(
                "ran with {name} = {then:.VALUE_SHOWN$}, not {now:.VALUE_SHOWN$}"
            ));
        }
        let mut basis = old.basis.iter();
        let (used, _) =
            basis.find(|(id, run)| all.tasks.get(*id).is_none_or(|it| it.run != **run))?;
        Some(format!("used an earlier result of {used}"))
    }

    /// Returns the changed files, except those that the user probably edited for a selected task.
    /// The functions of a Python workflow are compared one by one instead.
    fn foreign_edits<'a>(&'a self, then: &'a RunInputs) -> Vec<&'a str> {
        let mut files = self.changed_files(then);
        files.retain(|file| {
            let mut selected = self.part.selected.iter();
            !python_file::is_workflow(Path::new(file))
                && !selected.any(|&at| self.mentions(self.task(at), file))
        });
        files
    }

    /// Whether a task has a word that is the path of a project file, or the end of that path.
    fn mentions(&self, task: &TaskDefinition, file: &str) -> bool {
        let text = recipe(self.written(), task).replace("\\n", " ");
        let words = text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c));
        words.filter(|word| word.contains(['.', '/'])).any(|word| {
            let word =
                word.trim_start_matches("QUORATE_PROJECT_DIR").trim_start_matches(['.', '/']);
            !word.is_empty() && Path::new(file).ends_with(word)
        })
    }
}
