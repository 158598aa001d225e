//! Compiles a workflow file together with the project files that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::bail;
use quorate_runtime::text_file;
use quorate_spec::project::{self, DeclaredFile, Inspection, MentionedPath, Origin, ProjectFiles};
use quorate_spec::{self as spec, Diagnostic, Parsed, Warning, uses};
use quorate_wire::bundle::{self, SIZE_MAX_DEFAULT};

use super::credential_files;
use super::document::Document;
pub use super::file_filter::Reach;
use super::provenance::Source;
use super::selection::{SelectedFile, Selection};
use super::{accepted, layout, python};
use crate::render::output::size;

/// How many files a message lists.
const FILES_SHOWN: usize = 5;

/// How many files a warning about files that are not shipped lists.
const LEFT_OUT_SHOWN: usize = 100;

/// The start of the file that a checkout without Git LFS has in place of the data.
const LFS_POINTER: &str = "version https://git-lfs.";
const LFS_POINTER_BYTES_MAX: u64 = 200;

/// A valid workflow and its project files.
#[derive(Clone, Debug)]
pub struct LocalWorkflow {
    /// The compiled workflow. Its bundle ID is a placeholder until the files are packed.
    pub parsed: Parsed,
    /// The files to ship, if the workflow names any. Workflows with the same entries share them.
    pub(crate) files: Option<Arc<Selection>>,
    /// The warnings that a server would report too.
    pub(crate) compiler_warnings: Vec<Diagnostic>,
    /// The workflows that the steps of a flow may call.
    pub(crate) calls: Vec<String>,
    /// Set for a deploy.
    pub(crate) source: Source,
}

/// The project files that earlier workflows selected, so that a shared folder is read only once.
#[derive(Debug, Default)]
pub(crate) struct FileCache {
    reach: Reach,
    scans: BTreeMap<Entry, Scan>,
    selections: BTreeMap<SelectionKey, Result<Arc<Selection>, String>>,
}

impl FileCache {
    pub(crate) fn new(reach: Reach) -> Self {
        Self { reach, ..Self::default() }
    }
}

/// The entries of a workflow, its folder in the bundle, and the runtime of its Python tasks.
type SelectionKey = (BTreeSet<Entry>, String, Option<python::Runtime>);

/// A path or glob that a workflow declares.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    dir: PathBuf,
    pattern: String,
    is_one_file: bool,
    ignored: &'static str,
    /// For a package that only an import has added, its imported modules.
    modules: Option<BTreeSet<PathBuf>>,
    /// Whether that package is the whole project.
    is_project: bool,
}

/// The files of one entry, and their problems.
#[derive(Debug)]
struct Scan {
    files: Selection,
    error: Option<String>,
    /// The uploaded files that may hold credentials.
    private: Vec<String>,
}

impl Scan {
    fn of(entry: &Entry, reach: Reach) -> Self {
        let mut files = Selection::default();
        let add = if entry.is_one_file { Selection::add_file } else { Selection::add };
        let added = Selection::new(&entry.dir).and_then(|empty| {
            files = empty;
            (files.default_rules, files.reach) = (entry.ignored, reach);
            if let Some(modules) = &entry.modules {
                files.filter_package(modules.clone(), entry.is_project);
            }
            add(&mut files, &entry.pattern)?;
            Ok(files.files.keys().try_for_each(|path| bundle::check_path(path))?)
        });
        let is_pointer = |file: &SelectedFile| {
            file.size <= LFS_POINTER_BYTES_MAX
                && !file.is_incidental
                && credential_files::read(&file.source).starts_with(LFS_POINTER)
        };
        let added = added.and_then(|()| match files.files.iter().find(|it| is_pointer(it.1)) {
            Some((path, _)) => bail!("`{path}` is only a pointer to its data; run `git lfs pull`"),
            None => Ok(()),
        });
        let uploaded = files.files.iter().filter(|_| reach == Reach::Cluster);
        let private = uploaded.filter(|(path, file)| {
            credential_files::is_key(path, || credential_files::bytes(&file.source))
        });
        Self {
            error: added.err().map(|error| format!("{error:#}")),
            private: private.map(|(path, _)| path.clone()).collect(),
            files,
        }
    }
}

/// Compiles a workflow and selects its files, without printing anything.
///
/// # Errors
///
/// Returns all diagnostics if the workflow is invalid or names a file that cannot be shipped.
pub(crate) fn check(
    document: &Document,
    cache: &mut FileCache,
) -> Result<LocalWorkflow, Vec<Diagnostic>> {
    let (Inspection { declared, compiled, .. }, mut found) = (document.inspection(), Vec::new());
    let declared = &layout::with_locks(document.dir(), declared, &mut found);
    let files = select(document, declared, cache, &mut found);
    let hidden = document.inspection().hidden.iter();
    let hidden = hidden.filter(|file| document.dir().join(&file.pattern).exists());
    found.extend(hidden.map(uses::hidden_error));
    let is_complete = !found.iter().any(Diagnostic::is_fatal);
    // The compiler needs nothing else from `files`, and `select` has checked that they exist.
    let is_read =
        declared.iter().any(|it| it.origin != Origin::Files || it.pattern.starts_with(".."));
    let compiled = match files.as_deref().filter(|_| is_complete && is_read) {
        Some(files) => {
            let bundle = (project::MISSING_BUNDLE, files as &dyn ProjectFiles);
            let name = spec::name_of_file(&document.file);
            project::compile(&document.source, name.as_deref(), Some(bundle))
        }
        None => compiled.clone(),
    };
    let mut parsed = match compiled {
        Ok(parsed) => parsed,
        Err(mut errors) => {
            // An entry that is wrong as written needs no second error from the file system.
            found.retain(|found| errors.iter().all(|error| error.span != found.span));
            errors.append(&mut found);
            return Err(to_report(document, errors));
        }
    };
    let compiler_warnings = parsed.warnings.clone();
    found.append(&mut parsed.warnings);
    found.extend_from_slice(&document.findings);
    if !is_complete {
        return Err(to_report(document, found));
    }
    found.extend(unshipped(document, files.as_deref(), parsed.definition.origin.is_some()));
    parsed.warnings = to_report(document, found);
    if parsed.warnings.iter().any(Diagnostic::is_mistake) {
        return Err(parsed.warnings);
    }
    let calls = document.imports().map(|it| it.calls.clone()).unwrap_or_default();
    Ok(LocalWorkflow { parsed, files, compiler_warnings, calls, source: Source::default() })
}

/// Like [`check`], but prints the diagnostics to stderr.
///
/// # Errors
///
/// Fails if the workflow is invalid or names a file that cannot be shipped.
pub fn load(document: &Document, reach: Reach) -> anyhow::Result<LocalWorkflow> {
    load_with(document, &mut FileCache::new(reach))
}

/// Like [`load`], for one of several workflows.
pub(crate) fn load_with(
    document: &Document,
    cache: &mut FileCache,
) -> anyhow::Result<LocalWorkflow> {
    let workflow = check(document, cache).map_err(|found| document.reject(&found, "workflow"))?;
    accepted::add_workflow(&workflow.parsed.name, accepted::by_file(document));
    document.print_diagnostics(&workflow.parsed.warnings);
    Ok(workflow)
}

fn to_report(document: &Document, mut found: Vec<Diagnostic>) -> Vec<Diagnostic> {
    accepted::by_file(document).remove_from(&mut found);
    found.sort_by_key(|found| found.span.map(|span| (span.line, span.column)));
    found
}

fn select(
    document: &Document,
    declared: &[DeclaredFile],
    cache: &mut FileCache,
    found: &mut Vec<Diagnostic>,
) -> Option<Arc<Selection>> {
    let (first, mut entries) = (declared.first()?, BTreeSet::new());
    let (dir, folder) =
        layout::bundle_root(document.dir(), declared).map_err(|it| found.push(*it)).ok()?;
    for file in declared {
        let (origin, pattern) = (file.origin, project::layout::in_bundle(&folder, &file.pattern));
        if origin == Origin::Template && matches!(dir.join(&pattern).try_exists(), Ok(false)) {
            found.push(uses::missing_error(file));
            continue;
        }
        let ignored = document.python_runtime().unwrap_or_default().ignored;
        let modules =
            document.imports().and_then(|it| it.of_package(document.dir(), &file.pattern));
        let entry = Entry {
            dir: dir.clone(),
            pattern,
            is_one_file: origin != Origin::Files,
            ignored,
            modules,
            is_project: document.imports().is_some_and(|it| it.is_project(&file.pattern)),
        };
        let scan =
            cache.scans.entry(entry.clone()).or_insert_with_key(|it| Scan::of(it, cache.reach));
        found.extend(scan.error.iter().map(|error| file.error(error)));
        // The command has named the Python file itself, so that needs no `git add`.
        let own = document.python_name().map(|name| project::layout::in_bundle(&folder, name));
        if let Some(pattern) = own.filter(|it| entry.is_project && scan.files.is_untracked(it)) {
            let own = Entry {
                pattern,
                is_one_file: true,
                modules: None,
                is_project: false,
                ..entry.clone()
            };
            cache.scans.entry(own.clone()).or_insert_with_key(|it| Scan::of(it, cache.reach));
            entries.insert(own);
        }
        entries.insert(entry);
    }
    let named: BTreeSet<String> = entries.iter().map(|entry| entry.pattern.clone()).collect();
    let scans: Vec<&Scan> = entries.iter().map(|entry| &cache.scans[entry]).collect();
    let key = (entries, folder, document.python_runtime());
    let merged = cache.selections.entry(key).or_insert_with_key(|(_, folder, runtime)| {
        let mut files = Selection::default();
        let mut valid = scans.iter().filter(|scan| scan.error.is_none());
        valid.try_for_each(|scan| files.merge(&scan.files)).map_err(|error| error.to_string())?;
        files.set_folder(folder);
        if let Some(runtime) = runtime {
            python::add_runtime(&mut files, *runtime)?;
        }
        Ok(Arc::new(files))
    });
    let files = merged.clone().map_err(|why| found.push(first.error(why))).ok()?;
    let private: BTreeSet<&String> = scans.iter().flat_map(|scan| &scan.private).collect();
    let private = private.into_iter().filter(|path| !named.contains(*path));
    let private: Vec<&str> = private.map(String::as_str).collect();
    if !private.is_empty() {
        let more = if private.len() > FILES_SHOWN { " and more" } else { "" };
        let names = private[..private.len().min(FILES_SHOWN)].join("`, `");
        let message = format!("`files` would ship `{names}`{more}, which may hold credentials");
        found.push(first.remark(Warning::ShippedCredentials, message).with_help(
            "leave the file out with .quorateignore, and use `quorate secret set`; or name it in \
             `files`, where every author can read it",
        ));
    }
    let entry = declared.iter().find(|entry| entry.origin == Origin::Files).unwrap_or(first);
    found.extend(omissions(entry, &scans, &files));
    Some(files)
}

/// Reports the files that the author may expect on the workers.
fn omissions(entry: &DeclaredFile, scans: &[&Scan], files: &Selection) -> Vec<Diagnostic> {
    let is_missing = |path: &&PathBuf| !files.files.contains_key(&*path.to_string_lossy());
    let untracked = files.untracked.iter().filter(is_missing);
    let withheld = scans.iter().flat_map(|scan| scan.files.withheld()).filter(is_missing);
    let name_it = "to ship a file, name it in `files`; otherwise list it in .quorateignore";
    let kinds = [
        (
            Warning::WithheldFile,
            "what git does not track",
            untracked.cloned().collect(),
            "to ship a file, run `git add` or name it in `files`",
        ),
        (Warning::WithheldFile, "an imported package's keys", withheld.cloned().collect(), name_it),
        (
            Warning::UnshippableFile,
            "sockets, pipes and links that leave the project",
            files.unusable.clone(),
            "replace them, or list them in .quorateignore",
        ),
    ];
    kinds
        .into_iter()
        .filter_map(|(name, kind, paths, help)| {
            Some(left_out(entry, name, kind, &paths)?.with_help(help))
        })
        .collect()
}

/// Names the paths that `files` seems to select but does not ship.
fn left_out(
    entry: &DeclaredFile,
    name: Warning,
    kind: &str,
    paths: &BTreeSet<PathBuf>,
) -> Option<Diagnostic> {
    let mut names: Vec<_> = paths.iter().take(LEFT_OUT_SHOWN).map(|it| format!("{it:?}")).collect();
    if paths.len() > LEFT_OUT_SHOWN {
        names.push(format!("and {} more", paths.len() - LEFT_OUT_SHOWN));
    }
    let message = format!("`files` leaves out {kind}: {}", names.join(", "));
    (!paths.is_empty()).then(|| entry.remark(name, message))
}

/// Reports scripts and Python code that name a file beside the workflow which tasks will not have.
/// An imported script lacked such a file in its origin too, so that is no mistake.
fn unshipped(document: &Document, files: Option<&Selection>, is_imported: bool) -> Vec<Diagnostic> {
    let is_shipped = |path: &str| {
        let mut shipped = files.iter().flat_map(|files| files.files.keys());
        let path = files.map(|files| files.key(path)).unwrap_or_default();
        shipped.any(|file| Path::new(file).starts_with(&path))
    };
    let mentioned = document.inspection().mentioned.iter();
    let used = document.imports().into_iter().flat_map(|imports| &imports.used);
    let explained = |path: &str, found: Diagnostic, name| {
        if !files.is_some_and(|files| files.is_untracked(&files.key(path))) {
            return found;
        }
        let Diagnostic { span, pointer, .. } = found;
        Diagnostic { span, pointer, ..untracked(name, path) }
    };
    let in_code = used.filter(|(path, _)| !is_shipped(path));
    let in_code = in_code.map(|(path, it)| explained(path, it.clone(), Warning::FileLeftBehind));
    let paths = mentioned.clone().filter(|found| !found.is_pattern());
    let in_patterns = mentioned.filter_map(|found| {
        let path = untracked_behind(files?, &found.path)?.to_string_lossy();
        Some(untracked(Warning::UnshippedFile, &path).at(found.span, &found.pointer))
    });
    let in_scripts = paths.filter(|found| !is_shipped(&found.path));
    let in_scripts = in_scripts.map(|it| {
        let found = MentionedPath { is_needed: it.is_needed && !is_imported, ..it.clone() };
        explained(&it.path, found.warning(), Warning::UnshippedFile)
    });
    in_scripts.chain(in_patterns).chain(in_code).collect()
}

/// Returns an untracked file that a pattern matches, or a pattern in the shell scripts behind a path.
fn untracked_behind<'f>(files: &'f Selection, start: &str) -> Option<&'f PathBuf> {
    let (mut open, mut seen) = (vec![start.to_owned()], BTreeSet::new());
    while let Some(path) = open.pop().filter(|_| !files.untracked.is_empty()) {
        if let found @ Some(_) = path.contains('*').then(|| files.untracked_match(&path)).flatten()
        {
            return found;
        }
        let script = files.files.get(&files.key(&path)).filter(|_| path.ends_with("sh"));
        if let Some(script) = script.filter(|_| seen.insert(path)) {
            open.extend(project::paths_in_script(&credential_files::read(&script.source)));
        }
    }
    None
}

fn untracked(name: Warning, path: &str) -> Diagnostic {
    let message = format!("the workflow uses `{path}`, which git does not track");
    let help = format!("run `git add {path}`, or name it in `files`; keep passwords in `secrets`");
    Diagnostic::remark(name, message).with_help(help)
}

impl LocalWorkflow {
    /// Warns if a cluster with the default limit would refuse the files.
    pub(crate) fn size_warning(&self, document: &Document) -> Option<Diagnostic> {
        let excess = excess(self.files.as_ref()?, SIZE_MAX_DEFAULT)?;
        let first = document.inspection().declared.first()?;
        Some(first.remark(Warning::OversizedFiles, excess).with_help(SIZE_ADVICE))
    }
}

/// Advice for project files that are too large.
pub(crate) const SIZE_ADVICE: &str = "list files that tasks do not need in .quorateignore, or \
    raise the servers' `bundle_max_size` (for `quorate run`, set QUORATE_BUNDLE_MAX_SIZE)";

/// If the archive of these files would exceed `size_max`, says so and names the largest files.
pub(crate) fn excess(files: &Selection, size_max: u64) -> Option<String> {
    let bytes = files.archive_size();
    if bytes <= size_max {
        return None;
    }
    let mut largest: Vec<_> = files.files.iter().collect();
    largest.sort_by_key(|(_, file)| std::cmp::Reverse(file.size));
    let largest = largest.iter().take(FILES_SHOWN);
    let largest: Vec<_> =
        largest.map(|(path, file)| format!("{path} ({})", size(file.size))).collect();
    Some(format!(
        "the project files take {}, over the limit of {}; the largest are {}",
        size(bytes),
        size(size_max),
        largest.join(", ")
    ))
}

impl ProjectFiles for Selection {
    fn read(&self, path: &str) -> io::Result<String> {
        text_file::decode(&text_file::bytes(self.open(path)?, project::READ_BYTES_MAX)?)
    }
}
