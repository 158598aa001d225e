//! Decides which warnings and notes the user's files accept.
//!
//! A warning about one workflow is accepted by that workflow or by its project. Any other warning
//! must be accepted for every workflow that the command has loaded. Without a workflow, the projects
//! of the command's paths decide, or else the project of the current directory.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_model::Name;
use quorate_spec::project::{Inherited, PROJECT_FILE};
use quorate_spec::{AcceptedWarnings, Code, Diagnostic, Warning};
use quorate_wire::error::ValidationIssue;

use super::document::{self, Document, ENDINGS};
use super::exit::{Exit, Failure};
use super::layout::project_root;
use crate::render::stdio::{IS_ACCEPTED, eprint_unfiltered};

/// The files of this invocation. It is global because any code may print a warning.
static SCOPE: Mutex<Scope> =
    Mutex::new(Scope { workflows: BTreeMap::new(), dirs: Vec::new(), projects: BTreeMap::new() });

struct Scope {
    /// By their names without a namespace.
    workflows: BTreeMap<String, Vec<AcceptedWarnings>>,
    dirs: Vec<PathBuf>,
    /// Caches the project's list for each directory.
    projects: BTreeMap<PathBuf, AcceptedWarnings>,
}

fn scope() -> MutexGuard<'static, Scope> {
    SCOPE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Stops accepted warnings from being printed.
pub fn install() {
    IS_ACCEPTED.get_or_init(|| is_accepted);
}

/// Records a directory that the command reads.
pub(crate) fn add_dir(dir: &Path) {
    scope().dirs.push(dir.to_owned());
}

/// Records a workflow that the command works on.
pub(crate) fn add_workflow(name: &Name, accepted: AcceptedWarnings) {
    scope().workflows.entry(name.local_str().to_owned()).or_default().push(accepted);
}

/// Reads the nearest project file at or above a directory.
fn project_file(dir: &Path) -> Option<Document> {
    let path = project_root(dir)?.join(PROJECT_FILE);
    let path = ENDINGS.iter().map(|end| path.with_extension(end)).find(|it| it.is_file())?;
    let here = std::env::current_dir().unwrap_or_default();
    let shown = path.strip_prefix(here).unwrap_or(&path).to_string_lossy();
    Document::read(&shown, document::open(&path).ok()?).ok()
}

/// Returns the keys that the project of a directory sets for its workflows.
///
/// # Errors
///
/// Fails if one of those keys is invalid.
pub(crate) fn inherited(dir: &Path) -> Result<Inherited, Box<Diagnostic>> {
    static CACHE: Mutex<BTreeMap<PathBuf, Inherited>> = Mutex::new(BTreeMap::new());
    let cache = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = cache().get(dir) {
        return Ok(known.clone());
    }
    let read = |file: Document| {
        Inherited::of(&file.source).map_err(|found| {
            let help = found.iter().find_map(|it| it.help.clone());
            let message = format!("{}: {}", file.file, quorate_spec::one_line(found));
            let mut error = Diagnostic::error(Code::BadValue, message);
            error.help = help;
            Box::new(error)
        })
    };
    let found = project_file(dir).map(read).transpose()?.unwrap_or_default();
    cache().insert(dir.to_owned(), found.clone());
    Ok(found)
}

/// Returns the warnings that the project of a directory accepts.
pub(crate) fn by_project(dir: &Path) -> AcceptedWarnings {
    let read = || project_file(dir).map(|it| AcceptedWarnings::of(&it.source)).unwrap_or_default();
    scope().projects.entry(dir.to_owned()).or_insert_with(read).clone()
}

/// Returns the warnings that a workflow file or its project accepts.
pub(crate) fn by_file(document: &Document) -> AcceptedWarnings {
    by_project(document.dir()).union(&document.inspection().accepted)
}

/// Whether a warning about the whole command is accepted.
pub(crate) fn is_accepted(warning: Warning) -> bool {
    let by_all = by_each(scope().workflows.values().flatten(), warning);
    by_all.unwrap_or_else(|| {
        let dirs = scope().dirs.clone();
        let dirs = if dirs.is_empty() { vec![PathBuf::from(".")] } else { dirs };
        dirs.iter().all(|dir| by_project(dir).contains(warning))
    })
}

/// Whether a warning about one workflow is accepted.
pub(crate) fn is_accepted_for(workflow: &Name, warning: Warning) -> bool {
    let own = by_each(scope().workflows.get(workflow.local_str()).into_iter().flatten(), warning);
    own.unwrap_or_else(|| is_accepted(warning))
}

/// Whether all lists accept a warning, or `None` if there is no list.
fn by_each<'a>(
    lists: impl Iterator<Item = &'a AcceptedWarnings>,
    warning: Warning,
) -> Option<bool> {
    lists.map(|accepted| accepted.contains(warning)).reduce(|all, one| all && one)
}

/// Prints a warning or a note about one workflow, unless it is accepted.
pub(crate) fn warn_about(workflow: &Name, warning: Warning, line: impl fmt::Display) {
    if !is_accepted_for(workflow, warning) {
        eprint_unfiltered(&ValidationIssue::remark(warning, line.to_string()));
    }
}

/// Fails because of a mistake about the whole command, unless it is accepted.
pub(crate) fn refuse(mistake: Warning, message: impl fmt::Display) -> Result<(), Failure> {
    let mut all = Mistakes::default();
    all.0.extend((!is_accepted(mistake)).then(|| format!("{message} [{mistake}]")));
    all.refuse()
}

/// The mistakes that a command has found, so that one error can report all.
#[derive(Default)]
pub(crate) struct Mistakes(Vec<String>);

impl Mistakes {
    /// Adds a mistake of one workflow, unless it is accepted.
    pub(crate) fn add(&mut self, workflow: &Name, mistake: Warning, message: impl fmt::Display) {
        if !is_accepted_for(workflow, mistake) {
            self.0.push(format!("{message} [{mistake}]"));
        }
    }

    /// Fails if there is a mistake.
    pub(crate) fn refuse(self) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let hint = format!(
            "if you mean it, add the name in brackets to `accept_warnings` in {PROJECT_FILE}"
        );
        Err(Failure::new(Exit::Error, self.0.join("\n")).hint(hint))
    }
}
