//! Finds the files of the sub-workflows that a local run calls.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_model::workflow::{Action, TaskDefinition};
use quorate_model::{Name, Namespace};
use quorate_spec::project::FileKind;

use crate::session::document::{self, Document};
use crate::session::exit::{Exit, Failure};
use crate::session::layout::project_root;
use crate::session::project::{self, LocalWorkflow};

/// How many files and folders the search looks at.
const ENTRIES_MAX: usize = 100_000;

/// Workflows by their full name.
pub(super) type Callees = BTreeMap<Name, LocalWorkflow>;

/// Returns the full name of the workflow that a task calls.
pub(super) fn called(task: &TaskDefinition, namespace: &Namespace) -> Option<Name> {
    let Action::Workflow(call) = &task.action else { return None };
    (!task.disabled).then(|| namespace.resolve(&call.workflow))
}

/// Loads the workflows that `main` calls, directly or indirectly. Skips any that has no file.
pub(super) fn load(
    dir: &Path,
    main: &LocalWorkflow,
    namespace: &Namespace,
) -> anyhow::Result<Callees> {
    let calls = |workflow: &LocalWorkflow| -> Vec<Name> {
        let of_steps =
            workflow.calls.iter().filter_map(|it| Some(namespace.resolve(&it.parse().ok()?)));
        let tasks = workflow.parsed.definition.tasks.iter();
        tasks.filter_map(|it| called(it, namespace)).chain(of_steps).collect()
    };
    let (mut open, mut files, mut found) = (calls(main), None, Callees::new());
    let mut seen = BTreeSet::from([namespace.resolve(&main.parsed.name)]);
    while let Some(name) = open.pop() {
        if name.namespace() != *namespace || !seen.insert(name.clone()) {
            continue;
        }
        let files = files.get_or_insert_with(|| candidates(dir));
        let documents = files.iter().filter_map(|file| read_if_named(file, name.local_str()));
        match &documents.collect::<Vec<_>>()[..] {
            [] => {}
            [document] => {
                // Not `load`, because only the caller accepts the warnings of the run.
                let workflow =
                    project::check(document, &mut project::FileCache::new(project::Reach::Local))
                        .map_err(|found| document.reject(&found, "workflow"))?;
                document.print_diagnostics(&workflow.parsed.warnings);
                open.extend(calls(&workflow));
                found.insert(name, workflow);
            }
            [one, other, ..] => {
                let message = format!("{} and {} both define {name}", one.file, other.file);
                let hint = "rename one workflow, or list its file in .quorateignore";
                return Err(Failure::new(Exit::Error, message).hint(hint).into());
            }
        }
    }
    Ok(found)
}

/// Lists the possible workflow files below the project file or, without one, in `dir`.
fn candidates(dir: &Path) -> Vec<PathBuf> {
    let root = project_root(dir);
    let mut walk = ignore::WalkBuilder::new(root.as_deref().unwrap_or(dir));
    walk.max_depth(root.is_none().then_some(1)).add_custom_ignore_filename(".quorateignore");
    walk.parents(false).require_git(false).git_global(false).git_exclude(false).ignore(false);
    let paths = walk.build().take(ENTRIES_MAX).flatten().map(ignore::DirEntry::into_path);
    let is_candidate = |path: &PathBuf| document::has_ending(path) && path.is_file();
    paths.filter(is_candidate).collect()
}

fn read_if_named(path: &Path, name: &str) -> Option<Document> {
    let is_namesake = path.file_name()?.to_str()?.split('.').next() == Some(name);
    let mentions = || {
        let text = crate::session::text_file::read_lossy(path);
        text.is_ok_and(|text| {
            // An f-string can make any name.
            [name, &name.replace('-', "_"), "name=f"].iter().any(|word| text.contains(word))
        })
    };
    // Reading a Python file executes it, so most files must be ruled out first.
    let all = (is_namesake || mentions()).then(|| document::read_all(path.to_str()?).ok())??;
    all.into_iter().find(|document| match &document.inspection().compiled {
        Ok(parsed) => parsed.name.local_str() == name,
        Err(_) => is_namesake && document.inspection().kind == FileKind::Workflow,
    })
}
