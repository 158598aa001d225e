//! Errors and warnings about DAG files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_spec::{Code, Diagnostic, Severity, Warning, render_ansi};
use serde::{Deserialize, Serialize};

use crate::render::output::counted;
use crate::session::python_file::span_of;
use crate::session::text_file;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Reported")]
pub(super) struct Problem {
    pub(super) severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<Warning>,
    /// `None` if the problem concerns a whole file or the folder.
    pub(super) dag: Option<String>,
    /// Relative to the folder that the user named. Empty for the folder itself.
    pub(super) file: PathBuf,
    pub(super) line: Option<u32>,
    pub(super) message: String,
    pub(super) help: Option<String>,
    /// A summary and a name. Problems with the same summary are shown as one list of names.
    #[serde(skip_serializing)]
    listed: Option<(String, String)>,
}

/// A problem as the parser reports it. An error has no name.
#[derive(Deserialize)]
struct Reported {
    name: Option<Warning>,
    dag: Option<String>,
    file: PathBuf,
    line: Option<u32>,
    message: String,
    help: Option<String>,
    listed: Option<(String, String)>,
}

impl From<Reported> for Problem {
    fn from(Reported { name, dag, file, line, message, help, listed }: Reported) -> Self {
        let severity = name.map_or(Severity::Error, Warning::severity);
        Self { severity, name, dag, file, line, message, help, listed }
    }
}

impl Problem {
    pub(super) fn new(found: Diagnostic, dag: &str, file: &Path) -> Self {
        let Diagnostic { severity, name, message, span, help, pointer, .. } = found;
        // All DAGs ship the same files.
        if pointer.starts_with("/files") {
            let message = message.replace("`files`", "the bundle");
            let (dag, file) = (None, PathBuf::new());
            return Self { severity, name, dag, file, line: None, message, help, listed: None };
        }
        let (dag, line) = (Some(dag.to_owned()), span.map(|span| span.line));
        Self { severity, name, dag, file: file.to_owned(), line, message, help, listed: None }
    }

    pub(super) fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// Whether one message can report both problems. An error needs its own line of source.
    fn is_like(&self, other: &Self) -> bool {
        match (&self.listed, &other.listed) {
            (Some((summary, _)), Some((other, _))) => summary == other,
            (None, None) if self.is_error() => false,
            _ => (self.severity, &self.message) == (other.severity, &other.message),
        }
    }

    /// Formats the problem with its line of source.
    fn render(&self, dir: &Path) -> String {
        let path = shown(dir, &self.file);
        let text = text_file::read_lossy(Path::new(&path)).unwrap_or_default();
        let prefix = self.dag.as_ref().map(|id| format!("DAG {id}: ")).unwrap_or_default();
        let mut found = match self.name {
            Some(name) => Diagnostic::remark(name, prefix + &self.message),
            None => Diagnostic::error(Code::Syntax, prefix + &self.message),
        };
        (found.span, found.help) = (self.line.map(|line| span_of(&text, line)), self.help.clone());
        render_ansi(&[found], &path, &text)
    }
}

/// Formats the problems, and merges those that many files share.
pub(super) fn render_all(problems: &[Problem], dir: &Path) -> Vec<String> {
    let mut groups: Vec<(&Problem, Vec<&Problem>)> = Vec::new();
    for problem in problems {
        match groups.iter_mut().find(|(first, _)| first.is_like(problem)) {
            Some((_, all)) => all.push(problem),
            None => groups.push((problem, vec![problem])),
        }
    }
    groups.iter().map(|(first, all)| merge(first, all).render(dir)).collect()
}

/// How many names a note lists. A warning lists all, because each needs an action.
const NOTED_MAX: usize = 5;

fn merge(first: &Problem, all: &[&Problem]) -> Problem {
    let mut merged = first.clone();
    if all.len() == 1 || first.file == Path::new("") {
        return merged;
    }
    if let Some((summary, _)) = &first.listed {
        let names: BTreeSet<_> =
            all.iter().filter_map(|it| Some(&*it.listed.as_ref()?.1)).collect();
        let mut names = Vec::from_iter(names);
        let rest = format!("and {} more", names.len().saturating_sub(NOTED_MAX));
        if first.severity == Severity::Note && names.len() > NOTED_MAX {
            names.truncate(NOTED_MAX);
            names.push(&rest);
        }
        merged.message = format!("{summary}: {}", names.join(", "));
        (merged.dag, merged.file, merged.line) = (None, PathBuf::new(), None);
    } else {
        let others = counted(all.len() - 1, "other place");
        merged.message =
            format!("{} (also in {others}; -o json of `check` lists all)", first.message);
    }
    merged
}

/// Returns the path of a file in `dir`, as messages show it.
pub(super) fn shown(dir: &Path, file: &Path) -> String {
    let path = dir.join(file).display().to_string();
    path.strip_prefix("./").filter(|rest| !rest.is_empty()).unwrap_or(&path).to_owned()
}
