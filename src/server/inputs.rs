//! Resolves a task's `inputs` to files: which attempts produced them, and where each one lands.
//!
//! An input names a task. That task may have been reused from an earlier run, or may stand for the
//! tasks of a child run, which has usually moved to the history by then. Only a successful attempt
//! supplies files. The result depends only on the state and the history, so any node can answer.

use std::collections::BTreeMap;

use quorate_api::backend::ReadError;
use quorate_api::spec::INPUT_INDEX;
use quorate_model::format::Since;
use quorate_model::workflow::{Action, Input};
use quorate_model::{
    ArchivedRun, Attempt, Checksum, Dispatch, ManualAction, Outcome, RunId, Task, TaskEnd, TaskId,
    WorkerId,
};
use quorate_raft::{HistoryError, Node};
use quorate_runtime::glob::{Directories, Hidden, Pattern};
use quorate_runtime::output::copies::Stored;
use quorate_runtime::output::retention::Part;
use quorate_runtime::output::saved::{SavedArtifacts, SavedFiles};
use quorate_runtime::protocol::project::{ArtifactId, InputFile, lost_input};

use super::leader::find_run;

/// Maximum number of input files of an attempt.
const FILES_MAX: usize = 50_000;

/// Maximum total size of their paths. With [`FILES_MAX`], this keeps the list within one frame.
const PATH_BYTES_MAX: usize = 16 << 20;

/// One entry of a task's `inputs`, with the attempts that supply its files.
#[derive(Debug)]
pub(super) struct ResolvedInput {
    /// The id of the task that the entry names, and the run of that task.
    name: String,
    run: RunId,
    /// The glob that selects artifacts, as written and compiled.
    filter: Option<(String, Pattern)>,
    /// Whether it is an error if no file is selected.
    expects_files: bool,
    pub(super) producers: Vec<Producer>,
}

/// A successful attempt that has artifacts.
#[derive(Debug)]
pub(super) struct Producer {
    task: TaskId,
    attempt: Attempt,
    worker: WorkerId,
    /// The record of its artifacts.
    pub(super) stored: Option<Stored>,
    /// The paths and patterns in the task's `artifacts`.
    pub(super) declared: Vec<String>,
    /// The destination folder, relative to the consumer's working directory.
    folder: String,
}

/// An artifact of a producer. The fields are those of [`InputFile`].
#[derive(Debug, Default)]
pub(super) struct Listed {
    pub(super) path: String,
    pub(super) checksum: Option<Checksum>,
    pub(super) secrets: Vec<std::ops::Range<u64>>,
}

impl Producer {
    pub(super) fn artifact(&self, path: String) -> ArtifactId {
        ArtifactId { task: self.task, attempt: self.attempt, worker: self.worker, path }
    }

    /// Whether the task's `artifacts` cover all of `paths`. With an undeclared path, a compromised
    /// worker could replace the consumer's scripts.
    pub(super) fn may_list(&self, paths: &[String]) -> bool {
        let patterns = self.declared.iter().filter_map(|entry| Pattern::of_artifact(entry).ok());
        let patterns: Vec<Pattern> = patterns.collect();
        paths.iter().all(|path| {
            path.split('/').all(|name| !matches!(name, "" | "." | ".."))
                && patterns.iter().any(|pattern| pattern.selects(path, Hidden::Skip))
        })
    }
}

impl ResolvedInput {
    /// Adds the task to rerun to an error from reading `path`.
    pub(super) fn lost(&self, path: &str, error: ReadError) -> ReadError {
        let explain = |reason: String| lost_input(path, &self.name, self.run, &reason);
        match error {
            ReadError::NotFound(reason) => ReadError::NotFound(explain(reason)),
            ReadError::Unavailable(reason) => ReadError::Unavailable(explain(reason)),
        }
    }

    /// Fails if the entry selected no file although its task succeeded.
    pub(super) fn check_match(&self, selected: usize) -> Result<(), ReadError> {
        let Self { name, filter, producers, .. } = self;
        if selected > 0 || !self.expects_files {
            return Ok(());
        }
        Err(ReadError::NotFound(match (filter, producers.first()) {
            (Some((filter, _)), Some(first)) => format!(
                "input path {filter:?} matches no artifact of task {name}, which declares {}; \
                 correct `inputs.path`",
                first.declared.join(", ")
            ),
            (None, _) | (_, None) => format!(
                "task {name} has no artifacts to take as inputs; declare `artifacts` on the tasks \
                 that it runs"
            ),
        }))
    }

    /// A glob selects the files that it matches, and everything under the folders that it matches.
    pub(super) fn selects(&self, path: &str) -> bool {
        self.filter.as_ref().is_none_or(|(_, pattern)| pattern.selects(path, Hidden::Skip))
    }
}

fn compile_filter(path: Option<&str>) -> Result<Option<(String, Pattern)>, ReadError> {
    let path = path.map(|path| join("", path)).filter(|path| !path.is_empty());
    let compiled = path.as_deref().map(|path| {
        // This asks for all that the producer has kept of a folder, including its hidden files.
        let folder = path.strip_suffix("/**/*").filter(|it| !it.contains('*'));
        Pattern::new(folder.unwrap_or(path), Directories::Always)
    });
    Ok(path.zip(compiled.transpose().map_err(ReadError::NotFound)?))
}

/// Finds the producers of each input of a running attempt. Blocks.
///
/// # Errors
///
/// `NotFound` with the reason to fail the attempt, or `Unavailable` if another node may know more.
pub(super) fn resolve(
    node: &Node,
    dispatch: Dispatch,
    saved: Option<&SavedArtifacts>,
) -> Result<Vec<ResolvedInput>, ReadError> {
    let declared = node.with_state(|state| {
        let running = state.task(dispatch.task).ok()?.running_attempt()?;
        let project = state.task_project(dispatch.task).ok()?;
        let inputs = project.workspace.map(|workspace| workspace.inputs.clone());
        (running.token == dispatch.token).then(|| (project.owner.run, inputs.unwrap_or_default()))
    });
    let ended = || ReadError::NotFound("the attempt is no longer running".to_owned());
    let (run, inputs) = declared.ok_or_else(ended)?;
    let unavailable = |error: HistoryError| ReadError::Unavailable(error.to_string());
    let find = |id| match find_run(node, id).map_err(unavailable)? {
        None if node.history().is_missing_runs().map_err(unavailable)? => {
            Err(ReadError::Unavailable(format!("node {} is repairing its history", node.id())))
        }
        found => Ok(found),
    };
    let run = find(run)?.ok_or_else(ended)?;
    inputs
        .iter()
        .map(|input| resolve_input(&find, saved, &run, input, dispatch.task.index))
        .collect()
}

/// Looks up a run in the state or the history.
type FindRun<'a> = &'a dyn Fn(RunId) -> Result<Option<ArchivedRun>, ReadError>;

/// `index` is the position of the consumer in its own run, which for an item is the child run.
fn resolve_input(
    find: FindRun<'_>,
    saved: Option<&SavedArtifacts>,
    run: &ArchivedRun,
    input: &Input,
    index: u32,
) -> Result<ResolvedInput, ReadError> {
    let position = input.task as usize;
    let (Some(task), Some(spec)) =
        (run.run.tasks.get(position), run.definition.tasks.get(position))
    else {
        return Err(ReadError::NotFound("an input names a task that does not exist".to_owned()));
    };
    let name = spec.id.to_string();
    if task.end() == Some(TaskEnd::Disabled) && !spec.disabled {
        return Err(ReadError::NotFound(format!(
            "cannot get inputs from task {name}: this run excludes it; start a run that includes \
             {name}"
        )));
    }
    let is_call = matches!(spec.action, Action::Workflow(_));
    let default = if is_call || spec.for_each.is_some() { name.as_str() } else { "" };
    let path = input.path.as_ref().map(|path| path.replace(INPUT_INDEX, &index.to_string()));
    let item = (path != input.path && spec.for_each.is_some()).then_some(index);
    let mut search = Search { find, name: &name, run: run.id, item, producers: Vec::new() };
    let folder = join("", input.to.as_deref().unwrap_or(default));
    let id = TaskId { run: run.id, index: input.task };
    match saved.and_then(|saved| saved.get(&id)) {
        Some(groups) => search.visit_saved(id, groups, &folder),
        None => search.visit(run, input.task, folder)?,
    }
    let producers = search.producers;
    // A sub-workflow whose tasks with artifacts were all skipped is like a skipped task.
    let is_empty_call = is_call
        && spec.for_each.is_none()
        && task.end() == Some(TaskEnd::Succeeded)
        && !declares_artifacts(find, task)?;
    Ok(ResolvedInput {
        name,
        run: run.id,
        filter: compile_filter(path.as_deref())?,
        expects_files: !producers.is_empty() || is_empty_call,
        producers,
    })
}

/// Whether the child run of a task has a task that could produce artifacts.
fn declares_artifacts(find: FindRun<'_>, task: &Task) -> Result<bool, ReadError> {
    let child = task.children.last().map(|child| find(child.run)).transpose()?.flatten();
    Ok(child.is_none_or(|child| {
        let mut tasks = child.definition.tasks.iter();
        tasks.any(|spec| !spec.artifacts.is_empty() || matches!(spec.action, Action::Workflow(_)))
    }))
}

/// The search for the attempts behind one input.
struct Search<'a> {
    find: FindRun<'a>,
    /// The id and the run of the task that the input names.
    name: &'a str,
    run: RunId,
    /// The only item to search, if the named task has `for_each`.
    item: Option<u32>,
    producers: Vec<Producer>,
}

impl Search<'_> {
    /// Adds the producers behind a task. The model limits the nesting of runs, and an origin is
    /// always an earlier run, so the recursion ends.
    fn visit(&mut self, run: &ArchivedRun, index: u32, folder: String) -> Result<(), ReadError> {
        let position = index as usize;
        let (Some(task), Some(spec)) =
            (run.run.tasks.get(position), run.definition.tasks.get(position))
        else {
            return Err(self.gone(&format!("run {} does not have the reused task", run.id)));
        };
        // The artifacts of another namespace are private, even below a sub-workflow.
        if run.definition.foreign_callee(spec).is_some() {
            return Ok(());
        }
        let is_nested = spec.for_each.is_some() || matches!(spec.action, Action::Workflow(_));
        let has_succeeded = task.end() == Some(TaskEnd::Succeeded);
        // A `for_each` task that failed still supplies the items that succeeded.
        let has_items = spec.for_each.is_some() && task.end().is_some();
        if !(has_succeeded || has_items) || (!is_nested && spec.artifacts.is_empty()) {
            return Ok(());
        }
        if let Some(origin) = task.reused_from() {
            // Another version of the workflow may have the task at another position.
            let earlier = self.load(origin.run)?;
            let moved = earlier.definition.position(spec.id.as_str());
            let moved =
                moved.filter(|_| run.run.items().is_none()).and_then(|at| at.try_into().ok());
            return self.visit(&earlier, moved.unwrap_or(index), folder);
        }
        if matches!(&spec.action, Action::Workflow(call) if !call.is_awaited) {
            return Err(ReadError::NotFound(format!(
                "cannot get inputs from task {}: {} does not wait for its sub-workflow",
                self.name, spec.id
            )));
        }
        if let Some(child) = task.children.last() {
            return self.visit_child(&self.load(child.run)?, &folder);
        }
        let was_marked =
            task.decision.as_ref().is_some_and(|by| by.verdict == ManualAction::Succeeded);
        let mut attempts = task.attempts.iter().rev();
        match attempts.find(|record| matches!(record.outcome, Outcome::Succeeded { .. })) {
            Some(record) => self.producers.push(Producer {
                task: TaskId { run: run.id, index },
                attempt: record.attempt,
                worker: record.worker,
                stored: Stored::of(TaskId { run: run.id, index }, record, Part::Artifacts),
                declared: spec.artifacts.clone(),
                folder,
            }),
            // The list of items was empty, or the task was skipped.
            None if is_nested && !was_marked => {}
            None => {
                let id = &spec.id;
                return Err(
                    self.gone(&format!("{id} was marked as succeeded and has no artifacts"))
                );
            }
        }
        Ok(())
    }

    fn visit_child(&mut self, child: &ArchivedRun, folder: &str) -> Result<(), ReadError> {
        let (item, tasks) = (self.item.take(), (0_u32..).zip(&child.definition.tasks));
        for (index, spec) in tasks.filter(|(index, _)| item.is_none_or(|item| item == *index)) {
            let name =
                if child.run.items().is_some() { index.to_string() } else { spec.id.to_string() };
            self.visit(child, index, join(folder, &name))?;
        }
        if self.producers.len() > FILES_MAX { Err(too_many()) } else { Ok(()) }
    }

    /// Adds the files that a local run brought along. The attempt number identifies the group.
    fn visit_saved(&mut self, task: TaskId, groups: &[SavedFiles], folder: &str) {
        let item = self.item.map(|item| item.to_string());
        let groups = (0..).zip(groups).filter(|(_, it)| !it.is_withheld);
        let groups = groups
            .filter(|(_, it)| item.is_none() || it.folder.split('/').next() == item.as_deref());
        self.producers.extend(groups.map(|(number, group)| Producer {
            task,
            attempt: Attempt(number),
            worker: WorkerId(0),
            stored: None,
            declared: group.sizes.keys().cloned().collect(),
            folder: join(folder, &group.folder),
        }));
    }

    fn load(&self, id: RunId) -> Result<ArchivedRun, ReadError> {
        (self.find)(id)?.ok_or_else(|| self.gone(&format!("run {id} is no longer in the history")))
    }

    fn gone(&self, reason: &str) -> ReadError {
        let Self { name, run, .. } = self;
        ReadError::NotFound(format!(
            "cannot get inputs from task {name}: {reason}; rerun that task with \
             `quorate retry {run} --from {name}`"
        ))
    }
}

/// Joins two relative paths, and drops their empty and `.` components.
fn join(folder: &str, path: &str) -> String {
    let parts = folder.split('/').chain(path.split('/'));
    parts.filter(|part| !matches!(*part, "" | ".")).collect::<Vec<_>>().join("/")
}

fn too_many() -> ReadError {
    ReadError::NotFound(format!(
        "the inputs exceed the limit of {FILES_MAX} files or {} MiB of paths; select fewer with \
         `inputs.path`, or pack them into archives",
        PATH_BYTES_MAX >> 20
    ))
}

/// The input files of an attempt, by destination.
#[derive(Debug, Default)]
pub(super) struct Placement {
    files: BTreeMap<String, InputFile>,
    path_bytes: usize,
}

impl Placement {
    /// Adds those of a producer's `paths` that the input selects, and returns their number.
    ///
    /// # Errors
    ///
    /// If a different file has the same destination, or there are too many files.
    pub(super) fn add(
        &mut self,
        input: &ResolvedInput,
        producer: &Producer,
        artifacts: Vec<Listed>,
    ) -> Result<usize, ReadError> {
        let mut selected = 0;
        let all = artifacts.into_iter().map(|it| Listed { path: join("", &it.path), ..it });
        for Listed { path, checksum, secrets } in all.filter(|it| input.selects(&it.path)) {
            selected += 1;
            let destination = join(&producer.folder, &path);
            let file = InputFile {
                producer: input.name.clone(),
                run: input.run,
                artifact: producer.artifact(path),
                destination: destination.clone(),
                checksum: Since(checksum),
                secrets: Since(secrets),
            };
            match self.files.get(&destination) {
                Some(known) if known.artifact == file.artifact => continue,
                Some(known) => return Err(collision(known, &file)),
                None => {}
            }
            self.path_bytes += file.producer.len() + file.artifact.path.len() + destination.len();
            self.files.insert(destination, file);
            if self.files.len() > FILES_MAX || self.path_bytes > PATH_BYTES_MAX {
                return Err(too_many());
            }
        }
        Ok(selected)
    }

    /// Returns the files in the order of their destinations.
    ///
    /// # Errors
    ///
    /// If one file is in the place of a folder that another one needs.
    pub(super) fn finish(self) -> Result<Vec<InputFile>, ReadError> {
        for (path, file) in &self.files {
            let mut folders = path.match_indices('/').map(|(end, _)| &path[..end]);
            if let Some(known) = folders.find_map(|folder| self.files.get(folder)) {
                return Err(collision(known, file));
            }
        }
        Ok(self.files.into_values().collect())
    }
}

fn collision(one: &InputFile, other: &InputFile) -> ReadError {
    ReadError::NotFound(format!(
        "inputs from tasks {} and {} both use the path {:?}; give one of them another folder \
         with `to`",
        one.producer, other.producer, one.destination
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(index: u32, folder: &str, declared: &[&str]) -> Producer {
        Producer {
            task: TaskId { index, ..TaskId::default() },
            attempt: Attempt(1),
            worker: WorkerId(1),
            stored: None,
            declared: declared.iter().map(|&path| path.to_owned()).collect(),
            folder: folder.to_owned(),
        }
    }

    /// Places the literal artifacts of each producer, and returns the destinations.
    fn place(filter: Option<&str>, producers: Vec<Producer>) -> Result<Vec<String>, String> {
        let input = ResolvedInput {
            name: "extract".to_owned(),
            run: TaskId::default().run,
            filter: compile_filter(filter).unwrap(),
            expects_files: true,
            producers,
        };
        let place = || {
            let (mut placement, mut count) = (Placement::default(), 0);
            for producer in &input.producers {
                let paths = producer
                    .declared
                    .iter()
                    .map(|path| Listed { path: path.clone(), ..Listed::default() });
                count += placement.add(&input, producer, paths.collect())?;
            }
            input.check_match(count)?;
            placement.finish()
        };
        let files = place().map_err(|error| error.to_string())?;
        Ok(files.into_iter().map(|file| file.destination).collect())
    }

    #[test]
    fn path_selects_files_and_folders() {
        let declared = ["./a.csv", "a.csv", "b.txt", "out/c.csv", "out/deep/d.csv"];
        let placed = |filter| place(filter, vec![producer(0, "in", &declared)]);
        assert_eq!(placed(None).unwrap().len(), 4, "a file declared twice is placed once");
        assert_eq!(placed(Some(".")), placed(None));
        assert_eq!(placed(Some("./*.csv")).unwrap(), ["in/a.csv"]);
        assert_eq!(placed(Some("out/")).unwrap(), ["in/out/c.csv", "in/out/deep/d.csv"]);
        assert_eq!(placed(Some("**/*.csv")).unwrap().len(), 3);
        let error = placed(Some("*.json")).unwrap_err();
        assert!(error.contains(r#""*.json" matches no artifact of task extract"#), "{error}");
    }

    #[test]
    fn two_files_cannot_share_a_path() {
        for other in ["out", "out/a.csv"] {
            let producers = vec![producer(0, "", &["out"]), producer(1, "", &[other])];
            let error = place(None, producers).unwrap_err();
            assert!(error.contains(r#"both use the path "out""#), "{error}");
        }
        let apart = vec![producer(0, "0", &["out"]), producer(1, "1", &["out"])];
        assert_eq!(place(None, apart).unwrap(), ["0/out", "1/out"]);
    }

    #[test]
    fn a_list_may_have_only_declared_paths() {
        let producer = producer(0, "", &["out", "*.csv"]);
        assert!(producer.may_list(&["out/.a/b".to_owned(), "why?.csv".to_owned()]));
        for path in ["run.sh", "out/../run.sh", "a.csv/run.sh", "out/", ""] {
            assert!(!producer.may_list(&[path.to_owned()]), "{path}");
        }
    }
}
