//! Validates the converted workflows, and puts their files and their report together.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;

use quorate_spec::Diagnostic;
use quorate_spec::project::{self, FileKind, MISSING_BUNDLE, PROJECT_FILE, ProjectFiles};

use crate::names;
use crate::output::{Draft, File, Notes, Output};
use crate::report::{Entry, Finding, Level, Need, NeedKind, Problem, Report, Status};
use crate::settings::full_name;
use crate::yaml::{Map, Yaml};

/// Appended to the name of a file that does not validate, so that `apply` accepts the others.
const INVALID: &str = ".invalid";

/// The result of an import.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Project {
    /// The files to write. Each path is relative and has no `..`, and none is the folder of another.
    pub files: BTreeMap<String, File>,
    /// The report.
    pub report: Report,
}

type Needs = BTreeMap<(NeedKind, String), (String, Vec<String>)>;

/// Builds the project. `step` is called once for each workflow.
pub(crate) fn project(mut output: Output, step: &mut dyn FnMut()) -> Project {
    let (mut project, mut needs) = (Project::default(), Needs::new());
    let root = output.settings.get("").map(|it| it.namespace.clone()).unwrap_or_default();
    for (folder, settings) in std::mem::take(&mut output.settings) {
        project.add_settings(&folder, settings.document());
    }
    for mut draft in std::mem::take(&mut output.drafts) {
        if draft.namespace.is_empty() {
            draft.namespace.clone_from(&root);
        }
        project.add_workflow(draft, &mut needs);
        step();
    }
    for (path, file) in std::mem::take(&mut output.files) {
        if let Err(reason) = project.add_file(&path, file) {
            output.problem(&path, reason);
        }
    }
    let need = |((kind, name), (purpose, workflows))| Need { kind, name, purpose, workflows };
    project.report.provide = needs.into_iter().map(need).collect();
    project.report.problems.extend(output.problems);
    project.report.skipped = output.skipped;
    project
}

impl Project {
    fn add_settings(&mut self, folder: &str, mut document: Map) {
        if document.is_empty() {
            return;
        }
        let (mut text, mut path) = (document.to_document(), within(folder, PROJECT_FILE));
        match project::read_project(&text) {
            Ok(mut read) => {
                read.warnings.retain(Diagnostic::is_mistake);
                if accept(&mut document, read.warnings, &mut Notes::default()) {
                    text = document.to_document();
                }
            }
            Err(found) => {
                path.push_str(INVALID);
                let problem = |reason| Problem { source: path.clone(), reason };
                self.report.problems.extend(errors(&found).into_iter().map(problem));
            }
        }
        self.files.insert(path, File::new(text));
    }

    fn add_workflow(&mut self, draft: Draft, needs: &mut Needs) {
        let Draft { source, original, name, folder, namespace, mut document, files, mut notes } =
            draft;
        let within = |path: &str| within(&folder, path);
        let mut text = document.to_document();
        let (warnings, mut faults) = match validate(&document, &text, &files) {
            Ok(warnings) => (warnings, Vec::new()),
            Err(faults) => (Vec::new(), faults),
        };
        if accept(&mut document, warnings, &mut notes) {
            text = document.to_document();
        }
        for (path, file) in files {
            if is_reserved(&path) {
                faults.push(format!(
                    "the file {path:?} was not written, because its name is reserved"
                ));
                continue;
            }
            if resembles_workflow(&path, &file) {
                let reason = format!("`apply -R` takes {path} for a workflow; rename that file");
                notes.needs_work(None, reason);
            }
            faults.extend(self.add_file(&within(&path), file).err());
        }
        let file =
            within(&format!("{name}.quorate.yaml{}", if faults.is_empty() { "" } else { INVALID }));
        faults.extend(self.add_file(&file, File::new(text)).err());
        let (mut findings, mut seen) = (std::mem::take(&mut notes.findings), HashSet::new());
        let summary = &mut self.report.summary;
        summary.invalid += usize::from(!faults.is_empty());
        findings.extend(faults.into_iter().map(|reason| Finding {
            level: Level::Invalid,
            task: None,
            reason,
        }));
        findings.retain(|finding| seen.insert(finding.clone()));
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
        let (status, count) = match findings.first().map(|finding| finding.level) {
            None | Some(Level::Note) => (Status::Exact, &mut summary.exact),
            Some(Level::Changed) => (Status::Changed, &mut summary.changed),
            Some(Level::NeedsWork | Level::Unconverted | Level::Invalid) => {
                (Status::NeedsWork, &mut summary.needs_work)
            }
        };
        *count += 1;
        summary.workflows += 1;
        let length = |value: &Yaml| if let Yaml::List(items) = value { items.len() } else { 1 };
        summary.tasks += document.get("tasks").map_or(1, length);
        summary.schedules += document.get("schedule").map_or(0, length);
        let unconverted = findings.iter().filter(|finding| finding.level == Level::Unconverted);
        summary.unconverted_tasks += unconverted.map(|one| &one.task).collect::<HashSet<_>>().len();
        if !matches!(namespace.as_str(), "" | "default") {
            let purpose = "for tasks that use the worker's home, /tmp, kubeconfig or users";
            notes.need(NeedKind::Worker, &format!("--trust-namespace {namespace}"), purpose);
        }
        let name = full_name(&namespace, &name);
        for ((kind, needed), purpose) in notes.needs {
            let key =
                (kind, if kind.is_namespaced() { full_name(&namespace, &needed) } else { needed });
            needs.entry(key).or_insert((purpose, Vec::new())).1.push(name.clone());
        }
        self.report.workflows.push(Entry {
            name,
            original_name: original,
            source,
            file,
            status,
            findings,
        });
    }

    /// Every file passes through here, whatever chose its path.
    fn add_file(&mut self, path: &str, file: File) -> Result<(), String> {
        if names::relative_path(path).as_deref() != Some(path) {
            return Err(format!("the file {path:?} was not written, because its path is not safe"));
        }
        let as_folder = format!("{path}/");
        let next = self.files.range(as_folder.clone()..).next();
        let is_taken = next.is_some_and(|(other, _)| other.starts_with(&as_folder))
            || path.match_indices('/').any(|(end, _)| self.files.contains_key(&path[..end]))
            || self.files.get(path).is_some_and(|other| other.bytes != file.bytes);
        if is_taken {
            return Err(format!("the file {path:?} was not written, because another has its path"));
        }
        self.files.entry(path.to_owned()).or_insert(file);
        Ok(())
    }
}

/// Moves the warnings about a converted definition to the report, because the importer wrote that
/// text to keep the original's meaning. Returns whether there were any.
fn accept(document: &mut Map, mut warnings: Vec<Diagnostic>, notes: &mut Notes) -> bool {
    let is_converted = document.get("origin").is_some();
    warnings.retain(|it| it.is_mistake() || is_converted && it.name.is_some());
    let names: BTreeSet<_> = warnings.iter().filter_map(|it| Some(it.name?.name())).collect();
    if names.is_empty() {
        return false;
    }
    for found in warnings {
        notes.note(None, format!("accepted in `accept_warnings`: {}", found.message));
    }
    document.set("accept_warnings", Vec::from_iter(names));
    true
}

fn within(folder: &str, path: &str) -> String {
    if folder.is_empty() { path.to_owned() } else { format!("{folder}/{path}") }
}

/// Whether Quorate would act on a file with this name. A resource must not define workflows or
/// cluster settings, or hide other files.
fn is_reserved(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
    let stem = name.rsplit_once('.').map_or("", |(stem, _)| stem);
    stem.ends_with(".quorate")
        || stem == "quorate.project"
        || [".quorateignore", ".gitignore"].contains(&name.as_str())
}

fn resembles_workflow(path: &str, file: &File) -> bool {
    [".yaml", ".yml", ".json"].iter().any(|ending| path.to_ascii_lowercase().ends_with(ending))
        && project::classify(&String::from_utf8_lossy(&file.bytes)) == FileKind::Workflow
}

struct Shipped<'f>(&'f BTreeMap<String, File>);

impl ProjectFiles for Shipped<'_> {
    fn read(&self, path: &str) -> io::Result<String> {
        let file = self.0.get(path).ok_or(io::ErrorKind::NotFound)?;
        let text = quorate_spec::text::decode(&file.bytes).map(String::from);
        text.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// Checks a workflow as `quorate validate` will, with the files that it ships. Returns its warnings.
fn validate(
    document: &Map,
    text: &str,
    files: &BTreeMap<String, File>,
) -> Result<Vec<Diagnostic>, Vec<String>> {
    let compiled = project::compile(text, None, Some((MISSING_BUNDLE, &Shipped(files))));
    let warnings = compiled.map_err(|found| errors(&found))?.warnings;
    let exists = |pattern: &str| {
        let folder = format!("{pattern}/");
        let next = files.range(folder.clone()..).next();
        pattern.contains(['*', '?', '[', '{'])
            || files.contains_key(pattern)
            || next.is_some_and(|(path, _)| path.starts_with(&folder))
    };
    let listed = match document.get("files") {
        Some(Yaml::List(entries)) => entries.as_slice(),
        other => other.map_or(&[][..], std::slice::from_ref),
    };
    let missing = listed.iter().filter_map(|entry| {
        let Yaml::Text(pattern) = entry else { return None };
        (!exists(pattern.trim_end_matches('/'))).then(|| format!("the file {pattern} is missing"))
    });
    let missing: Vec<String> = missing.collect();
    if missing.is_empty() { Ok(warnings) } else { Err(missing) }
}

fn errors(found: &[Diagnostic]) -> Vec<String> {
    let errors = found.iter().filter(|found| found.is_fatal());
    let line = |found: &Diagnostic| found.span.map(|span| format!("line {}: ", span.line));
    errors.map(|found| line(found).unwrap_or_default() + &found.message).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draft(name: &str, document: Map, file: &str) -> Draft {
        let files = [(file.to_owned(), File::new(name))].into();
        let document = document.with("name", name);
        Draft { name: name.to_owned(), document, files, ..Draft::default() }
    }

    #[test]
    fn an_invalid_workflow_or_an_unsafe_path_is_kept_out_of_the_project() {
        let valid = Map::new().with("run", "true");
        let drafts = vec![
            draft("good", valid.clone(), "a/b"),
            draft("wrong", valid.clone().with("retry", "often"), "c"),
            draft("escapes", valid.clone(), "../d"),
            draft("differs", valid.clone(), "a/b"),
            draft("defines", valid.clone(), "quorate.project.yaml"),
            draft("folder", valid.clone(), "a"),
            draft("lacks", valid.with("files", "e"), "f"),
        ];
        let built = project(Output { drafts, ..Output::default() }, &mut || {});
        let valid = built.files.keys().filter(|path| !path.ends_with(INVALID));
        assert_eq!(valid.collect::<Vec<_>>(), ["a/b", "c", "f", "good.quorate.yaml"]);
        assert_eq!((built.report.summary.invalid, built.report.summary.needs_work), (6, 6));
    }
}
