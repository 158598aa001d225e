//! The working directory of a task: where it starts, its tools, and the files it takes from
//! upstream tasks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::validate::DefinitionError;
use super::{Action, Definition, Graph, Hook, TaskDefinition};
use crate::format::Since;

/// Maximum number of inputs of a task.
pub const INPUTS_MAX: usize = 1_000;

/// Maximum number of folders that a task prepends to `PATH`.
pub const PATH_ENTRIES_MAX: usize = 64;

/// Maximum size in bytes of each path or glob in a [`WorkspaceSpec`].
pub const PATH_BYTES_MAX: usize = 1_024;

/// How a worker prepares the directory of an attempt. All strings are literal, not templates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WorkspaceSpec {
    /// The folder in which the task starts: relative to the attempt's directory, or absolute.
    pub workdir: Option<String>,
    /// The path in the bundle of a requirements file for a Python virtual environment.
    pub requirements: Option<String>,
    /// Folders to prepend to `PATH`, in order.
    pub path: Vec<String>,
    /// The artifacts to copy from upstream tasks.
    pub inputs: Vec<Input>,
    /// The user that the task runs as. Default: the worker's user.
    pub user: Option<String>,
    /// The most memory, CPU and processes that the task may use.
    pub limits: super::Limits,
    /// The Python modules to import before the script, in a warm process if possible.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub preload: Since<3, Vec<String>>,
}

/// Artifacts that a task takes from an upstream task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Input {
    /// The position of the producer: a direct or indirect dependency. A hook that runs at the end
    /// of the run may name any task of the DAG.
    pub task: u32,
    /// A glob that selects artifacts. Default: all.
    pub path: Option<String>,
    /// The destination folder, relative to the working directory.
    pub to: Option<String>,
}

impl TaskDefinition {
    /// Returns the artifacts that the task takes from upstream tasks.
    #[must_use]
    pub fn inputs(&self) -> &[Input] {
        self.workspace.as_deref().map_or(&[], |workspace| &workspace.inputs)
    }
}

impl Definition {
    /// Whether a task takes the artifacts of the task at `position` as an input, or may read
    /// them through the API.
    #[must_use]
    pub fn is_input(&self, position: u32) -> bool {
        crate::types::work::count(self.tasks.len());
        let names = |task: &TaskDefinition| task.inputs().iter().any(|it| it.task == position);
        self.tasks.iter().any(|task| *task.api_access || names(task))
    }

    /// Whether any task has `api_access`.
    #[must_use]
    pub fn has_api_access(&self) -> bool {
        self.tasks.iter().any(|task| *task.api_access)
    }
}

/// Validates the workspaces of a definition whose graph is known to be valid.
pub(super) fn check(definition: &Definition) -> Result<(), DefinitionError> {
    let tasks = &definition.tasks;
    let mut reach = None;
    for (at, task) in tasks.iter().enumerate() {
        let Some(workspace) = task.workspace.as_deref() else { continue };
        let invalid = |why| DefinitionError::BadWorkspace { id: task.id.clone(), why };
        check_settings(definition, task, workspace).map_err(invalid)?;
        for input in &workspace.inputs {
            let Some(producer) = tasks.get(input.task as usize) else {
                // Stored text: part of format 2, do not reword.
                return Err(invalid("an input names a task that does not exist".to_owned()));
            };
            let is_upstream = match task.hook {
                Some(hook) => hook != Hook::Start && producer.hook.is_none(),
                None => {
                    task.needs.binary_search(&input.task).is_ok()
                        || reach.get_or_insert_with(|| Reach::new(tasks)).leads(input.task, at)
                }
            };
            if !is_upstream {
                // Stored text: part of format 2, do not reword.
                let id = &producer.id;
                return Err(invalid(format!("input {id} is not upstream; add it to `needs`")));
            }
        }
    }
    Ok(())
}

// Stored text: the messages are part of format 2, do not reword.
fn check_settings(
    definition: &Definition,
    task: &TaskDefinition,
    workspace: &WorkspaceSpec,
) -> Result<(), String> {
    let WorkspaceSpec { workdir, requirements, path, inputs, user, limits, .. } = workspace;
    if !matches!(task.action, Action::Work { .. } | Action::Wait(_)) {
        return Err("only a task that runs on a worker has a working directory".to_owned());
    }
    if inputs.len() > INPUTS_MAX {
        return Err(format!("too many inputs: {}, limit {INPUTS_MAX}", inputs.len()));
    }
    if path.len() > PATH_ENTRIES_MAX {
        return Err(format!("too many `path` entries: {}, limit {PATH_ENTRIES_MAX}", path.len()));
    }
    if requirements.is_some() && definition.bundle.is_none() {
        return Err("`python.requirements` needs the project files; upload them".to_owned());
    }
    for folder in path {
        check_text("path", folder)?;
        if folder.contains(':') {
            return Err(format!("`path` entry {folder} contains ':'; list each folder alone"));
        }
    }
    if let Some(folder) = workdir {
        let check = if folder.starts_with('/') { check_text } else { check_relative };
        check("workdir", folder)?;
    }
    limits.check()?;
    user.iter().try_for_each(|name| check_text("user", name))?;
    requirements.iter().try_for_each(|file| check_relative("python.requirements", file))?;
    for Input { task: _, path, to } in inputs {
        path.iter().try_for_each(|glob| check_relative("inputs.path", glob))?;
        to.iter().try_for_each(|folder| check_relative("inputs.to", folder))?;
    }
    Ok(())
}

fn check_text(key: &str, path: &str) -> Result<(), String> {
    if (1..=PATH_BYTES_MAX).contains(&path.len()) && !path.contains('\0') {
        return Ok(());
    }
    // Stored text: part of format 2, do not reword.
    Err(format!("`{key}` must have 1 to {PATH_BYTES_MAX} bytes and no NUL character"))
}

fn check_relative(key: &str, path: &str) -> Result<(), String> {
    check_text(key, path)?;
    if path.starts_with('/') || path.split('/').any(|part| part == "..") {
        // Stored text: part of format 2, do not reword.
        return Err(format!("`{key}` leaves the task's directory: {path}; remove '..' or the '/'"));
    }
    Ok(())
}

/// Answers whether one task is upstream of another. Keeps one bit per pair of task and producer, so
/// that the largest workflow takes about 12 MiB and one pass over its edges.
struct Reach {
    /// The bit of each task that is named by an input.
    bits: BTreeMap<u32, usize>,
    /// For each task, the bits of the producers that are upstream of it.
    upstream: Vec<Vec<u64>>,
}

impl Reach {
    fn new(tasks: &[TaskDefinition]) -> Self {
        let mut bits = BTreeMap::new();
        let inputs = tasks.iter().flat_map(TaskDefinition::inputs);
        for input in inputs.filter(|input| (input.task as usize) < tasks.len()) {
            let next = bits.len();
            bits.entry(input.task).or_insert(next);
        }
        let graph = Graph::new(tasks);
        let mut upstream = vec![vec![0_u64; bits.len().div_ceil(64)]; tasks.len()];
        let mut open: Vec<usize> = tasks.iter().map(|task| task.needs.len()).collect();
        let roots = (0_u32..).zip(tasks).filter(|(_, task)| task.needs.is_empty());
        let mut free: Vec<u32> = roots.map(|(at, _)| at).collect();
        while let Some(at) = free.pop() {
            let mut passed = upstream[at as usize].clone();
            if let Some(bit) = bits.get(&at) {
                passed[bit / 64] |= 1 << (bit % 64);
            }
            for &successor in graph.successors(at as usize) {
                let next = successor as usize;
                upstream[next].iter_mut().zip(&passed).for_each(|(word, more)| *word |= more);
                open[next] -= 1;
                if open[next] == 0 {
                    free.push(successor);
                }
            }
        }
        Self { bits, upstream }
    }

    fn leads(&self, producer: u32, consumer: usize) -> bool {
        let is_set = |bit: &usize| self.upstream[consumer][bit / 64] & (1 << (bit % 64)) != 0;
        self.bits.get(&producer).is_some_and(is_set)
    }
}
