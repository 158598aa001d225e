//! Finds the workflow files and project files that command-line arguments name.
//!
//! A file that is named directly is never skipped. In a directory, only a file that is clearly
//! something else is skipped, so a broken workflow is an error. Everything that was left out is
//! remembered, because `--prune` must not delete a workflow merely because it was not read.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use quorate_import::Format;
use quorate_spec::project::{FileKind, PROJECT_FILE};
use quorate_spec::{self as spec, DOCUMENT_BYTES_MAX, Warning};

use super::accepted;
use super::compiled::Cache;
use super::document::{self, Document};
use super::exit::{Exit, Failure};
use super::ignore_rules::{GIT, IgnoreRules};
use super::{parallel, python_file, transfer};
use crate::render::stdio::{eprint_note, eprint_warning};

/// How many skipped files or directories a message lists.
const PATHS_SHOWN: usize = 5;

/// The option to read subdirectories.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Recursion {
    /// Also read subdirectories, except hidden and ignored ones
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// The project files, which declare settings.
    pub(crate) projects: Vec<Document>,
    /// The workflow files, valid or not.
    pub(crate) workflows: Vec<Document>,
    /// The task templates, valid or not.
    pub(crate) templates: Vec<Document>,
    /// Subdirectories with workflows that only `-R` would read.
    pub(crate) subdirectories: Vec<PathBuf>,
    /// Files that are not for Quorate.
    unrelated: Vec<PathBuf>,
    /// Hidden and ignored directories, and broken links.
    excluded: Vec<PathBuf>,
    /// Paths in skipped subdirectories that could not be checked for workflows.
    unreadable: Vec<PathBuf>,
    /// The files and directories that workflows list by name in `files`.
    shipped: BTreeSet<PathBuf>,
    /// The first skipped file that `quorate import` can convert.
    foreign: Option<(PathBuf, Format)>,
    /// The files and directories that were read, with links resolved.
    seen: BTreeSet<PathBuf>,
    /// The workflows of Python files that were added, each with its file.
    generated: BTreeSet<(PathBuf, String)>,
    /// Whether Python workflows are left out, and not executed.
    skips_python: bool,
    /// The results of earlier commands.
    cache: Option<Arc<Cache>>,
}

/// Reads files and directories, and reports on stderr what it skips.
///
/// # Errors
///
/// Fails if a file cannot be read, or a directory has neither a workflow nor a project file.
pub(crate) fn find(paths: &[String], recursion: Recursion) -> anyhow::Result<Found> {
    find_into(Found::default(), paths, recursion)
}

/// Like [`find`], but compiles only the files that have changed since the last call.
pub(crate) fn find_cached(paths: &[String], recursion: Recursion) -> anyhow::Result<Found> {
    find_into(Found { cache: Cache::open().map(Arc::new), ..Found::default() }, paths, recursion)
}

/// Like [`find`], but without Python workflows.
pub(crate) fn find_yaml(paths: &[String], recursion: Recursion) -> anyhow::Result<Found> {
    let (python, others): (Vec<_>, Vec<_>) = paths
        .iter()
        .cloned()
        .partition(|path| python_file::is_workflow(Path::new(python_file::split_name(path).0)));
    for path in python {
        eprint_note(format_args!("skipped {path}: not YAML or JSON"));
    }
    find_into(Found { skips_python: true, ..Found::default() }, &others, recursion)
}

fn find_into(mut found: Found, paths: &[String], recursion: Recursion) -> anyhow::Result<Found> {
    let (mut empty, cache) = (None, found.cache.clone());
    let parsed = |all| parsed(all, cache.as_deref());
    let read =
        |path: &String| (!Path::new(path).is_dir()).then(|| document::read_all(path).map(parsed));
    for (path, document) in paths.iter().zip(parallel::map(paths, read)) {
        if let Some(documents) = document {
            for document in documents? {
                accepted::add_dir(document.dir());
                found.add(document);
            }
            continue;
        }
        let dir = Path::new(path);
        accepted::add_dir(dir);
        let real = dir.canonicalize().with_context(|| format!("could not read {path}"))?;
        if found.add_dir(dir, &real, &IgnoreRules::of(&real)?, recursion)? == 0 {
            empty = Some(path);
        }
    }
    // Another argument may have named a subdirectory or its files.
    let mut subdirectories = std::mem::take(&mut found.subdirectories);
    subdirectories.retain(|dir| found.search(dir, &mut BTreeSet::new(), &mut |_| true).is_some());
    found.subdirectories = subdirectories;
    found.report();
    match empty {
        Some(dir) => bail!("no workflow files (.yaml, .yml, .json or .quorate.py) found in {dir}"),
        None => Ok(found),
    }
}

impl Found {
    fn add(&mut self, document: Document) {
        let path = Path::new(&document.file);
        if let Some(real) = path.canonicalize().ok().filter(|_| !document.is_stdin) {
            let is_new = self.seen.insert(real.clone());
            if !document.name.clone().map_or(is_new, |name| self.generated.insert((real, name))) {
                return;
            }
        }
        match kind(&document) {
            FileKind::Project => self.projects.push(document),
            FileKind::Template => self.templates.push(document),
            FileKind::Workflow | FileKind::Unrelated => {
                let named = document.inspection().declared.iter();
                let named = named.filter(|entry| entry.pattern != ".");
                let paths = named.map(|entry| path.with_file_name(&entry.pattern));
                self.shipped.extend(paths);
                self.workflows.push(document);
            }
        }
    }

    /// Classifies a file that was found in a directory. A file that a workflow ships, or that is
    /// too large for a workflow, is data unless it has tasks.
    fn kind_in_dir(&self, document: &Document) -> FileKind {
        let (path, head) = (Path::new(&document.file), &document.source);
        let is_shipped = path.ancestors().any(|path| self.shipped.contains(path));
        let has_tasks = || {
            ["tasks:", "tasks\"", "run:", "run\""].iter().any(|key| head.contains(key))
                || document.inspection().compiled.is_ok()
        };
        if kind(document) == FileKind::Template {
            return FileKind::Template;
        }
        if (is_shipped || head.len() >= DOCUMENT_BYTES_MAX) && !is_reserved(path) && !has_tasks() {
            return FileKind::Unrelated;
        }
        match kind(document) {
            // Other tools have keys such as `channels` and `variables` too.
            FileKind::Project if !is_reserved(path) => FileKind::Unrelated,
            kind @ (FileKind::Project
            | FileKind::Workflow
            | FileKind::Template
            | FileKind::Unrelated) => kind,
        }
    }

    /// Adds a file that was found in a directory. Returns `false` if it is not for Quorate.
    fn add_if_related(&mut self, document: Document, path: &Path) -> bool {
        if self.kind_in_dir(&document) != FileKind::Unrelated {
            self.add(document);
            return true;
        }
        let detect = || Some((path.to_owned(), Format::detect(&document.source)?));
        self.foreign = self.foreign.take().or_else(detect);
        self.unrelated.push(path.to_owned());
        false
    }

    /// Reads a directory, and returns how many workflow and project files it has.
    fn add_dir(
        &mut self,
        dir: &Path,
        real: &Path,
        rules: &IgnoreRules,
        recursion: Recursion,
    ) -> anyhow::Result<usize> {
        let unreadable = |path: &Path| format!("could not read {}", path.display());
        self.seen.insert(real.to_owned());
        let mut paths = entries(dir).with_context(|| unreadable(dir))?;
        let is_skipped = |path: &mut PathBuf| self.skips_python && python_file::is_workflow(path);
        let mut count = paths.extract_if(.., is_skipped).count();
        let cache = self.cache.clone();
        let parsed = |all| parsed(all, cache.as_deref());
        let documents = parallel::map(&paths, |path| {
            path.is_file().then(|| open(path).map(Document::executed).map(parsed))
        });
        let documents = transfer::items("reading", paths.len()).wrap_iter(documents);
        for (path, document) in paths.iter().cloned().zip(documents) {
            let name = path.file_name().unwrap_or_default();
            if let Some(documents) = document {
                let documents = documents.with_context(|| unreadable(&path))?.into_iter();
                count +=
                    documents.map(|it| usize::from(self.add_if_related(it, &path))).sum::<usize>();
            } else if !path.is_dir() || is_excluded(&real.join(name), rules) {
                self.excluded.push(path);
            } else if !recursion.recursive {
                self.unreadable.extend(first_unreadable(&path, &real.join(name), rules));
                self.subdirectories.push(path);
            } else if path.canonicalize().is_ok_and(|target| !self.seen.contains(&target)) {
                // Mark the target too, so that a link to a parent is followed at most once.
                self.seen.insert(path.canonicalize()?);
                let inner = real.join(name);
                count += self.add_dir(&path, &inner, &rules.enter(&inner)?, recursion)?;
            }
        }
        Ok(count)
    }

    /// Returns the first unread workflow file in or below `dir` whose name is wanted.
    fn search(
        &self,
        dir: &Path,
        visited: &mut BTreeSet<PathBuf>,
        is_wanted: &mut dyn FnMut(&str) -> bool,
    ) -> Option<PathBuf> {
        let real = dir.canonicalize().ok()?;
        if self.seen.contains(&real) || !visited.insert(real) {
            return None;
        }
        entries(dir).ok()?.into_iter().find_map(|path| {
            if path.is_dir() {
                return self.search(&path, visited, is_wanted);
            }
            path.canonicalize().ok().filter(|real| real.is_file() && !self.seen.contains(real))?;
            let document = open(&path).ok();
            if python_file::is_workflow(&path) {
                // A skipped file is not executed, so any of its words may be the workflow's name.
                let text = document.filter(|_| !self.skips_python)?.source;
                let mut words = text.split(|c: char| !c.is_alphanumeric() && !"_-.".contains(c));
                return words.any(&mut *is_wanted).then_some(path);
            }
            let document =
                document.filter(|found| self.kind_in_dir(found) == FileKind::Workflow)?;
            let name = document.inspection().compiled.as_ref().map(|found| found.name.to_string());
            let name = name.ok().or_else(|| spec::name_of_file(&document.file));
            is_wanted(&name.unwrap_or_default()).then_some(path)
        })
    }

    fn report(&self) {
        if self.workflows.is_empty() && !self.skips_python && !self.unrelated.is_empty() {
            eprint_note(format_args!("skipped {}: not a workflow", listed(&self.unrelated)));
        }
        if let Some((path, format)) = &self.foreign {
            let path = path.display();
            eprint_note(format_args!("{path} is {format}; convert it with `quorate import`"));
        }
        if !self.unreadable.is_empty() {
            let paths = listed(&self.unreadable);
            eprint_warning(
                Warning::UnreadablePath,
                format_args!("could not read {paths} to look for workflows"),
            );
        }
        if !self.subdirectories.is_empty() {
            eprint_warning(
                Warning::SkippedSubdirectory,
                format_args!(
                    "skipped the workflows in {}; pass -R to include subdirectories",
                    listed(&self.subdirectories)
                ),
            );
        }
    }

    /// Checks that the search was complete enough to delete the workflows it did not find.
    ///
    /// # Errors
    ///
    /// Fails if subdirectories with workflows were skipped, or no workflow was found.
    pub(crate) fn check_complete(&self) -> Result<(), Failure> {
        if !self.subdirectories.is_empty() {
            let dirs = listed(&self.subdirectories);
            let message = format!("--prune would delete the workflows that are defined in {dirs}");
            return Err(Failure::new(Exit::Usage, message).hint("pass -R to apply them too"));
        }
        if self.workflows.is_empty() {
            let message = "--prune would delete every workflow, because these files define none";
            let hint = "delete workflows by name with `quorate delete`";
            return Err(Failure::new(Exit::Usage, message).hint(hint));
        }
        Ok(())
    }

    /// Checks that no skipped file seems to define one of the workflows to delete.
    ///
    /// # Errors
    ///
    /// Fails if there is such a file, or a skipped subdirectory could not be read.
    pub(crate) fn check_undefined(&self, names: &[String]) -> Result<(), Failure> {
        let Some(first) = names.first() else { return Ok(()) };
        if !self.unreadable.is_empty() {
            let message = format!(
                "--prune would delete workflow {first}, but {} could not be read and may define it",
                listed(&self.unreadable)
            );
            let hint = "make it readable, or list its directory in .quorateignore";
            return Err(Failure::new(Exit::Usage, message).hint(hint));
        }
        let mut workflow = String::new();
        let mut is_wanted = |name: &str| {
            let found = names.iter().find(|doomed| doomed.rsplit("::").next() == Some(name));
            found.map(|doomed| workflow.clone_from(doomed)).is_some()
        };
        let file = self.unrelated.iter().chain(&self.excluded).find_map(|path| {
            if path.is_dir() {
                return self.search(path, &mut BTreeSet::new(), &mut is_wanted);
            }
            is_wanted(&spec::name_of_file(&path.to_string_lossy())?).then(|| path.clone())
        });
        let Some(file) = file else { return Ok(()) };
        let message = format!(
            "--prune would delete workflow {workflow}, but {} was skipped and may define it",
            file.display()
        );
        let hint = format!("pass that file as an argument too, or run `quorate delete {workflow}`");
        Err(Failure::new(Exit::Usage, message).hint(hint))
    }
}

/// Lists a directory's possible workflow files, then its subdirectories, each sorted by name.
fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| {
        // macOS stores the metadata of `a.yaml` in `._a.yaml` on foreign disks and in archives.
        let is_metadata = path.file_name().is_some_and(|name| starts_with(name, "._"));
        if path.is_dir() { !is_of_a_tool(path) } else { document::has_ending(path) && !is_metadata }
    });
    paths.sort_by_cached_key(|path| (path.is_dir(), path.clone()));
    Ok(paths)
}

/// Returns whether a directory belongs to git, or holds installed packages or a cache.
fn is_of_a_tool(dir: &Path) -> bool {
    [GIT, "node_modules"].iter().any(|name| dir.ends_with(name))
        || ["pyvenv.cfg", "CACHEDIR.TAG"].iter().any(|marker| dir.join(marker).exists())
}

fn starts_with(name: &OsStr, prefix: &str) -> bool {
    name.as_encoded_bytes().starts_with(prefix.as_bytes())
}

/// Returns whether `-R` leaves out the directory with this absolute path.
fn is_excluded(real: &Path, rules: &IgnoreRules) -> bool {
    real.file_name().is_some_and(|name| starts_with(name, ".")) || rules.ignores(real, true)
}

/// Returns the first directory or file in or below `dir` that `-R` would fail to read. `rules` are
/// those of its parent.
fn first_unreadable(dir: &Path, real: &Path, rules: &IgnoreRules) -> Option<PathBuf> {
    let mut visited = BTreeSet::new();
    let mut pending = vec![(dir.to_owned(), real.to_owned(), rules.clone())];
    while let Some((dir, real, rules)) = pending.pop() {
        // Resolving `.` needs the permission to enter the directory, which listing does not.
        let (Ok(_), Ok(paths)) = (dir.join(".").metadata(), entries(&dir)) else {
            return Some(dir);
        };
        if !visited.insert(dir.canonicalize().unwrap_or_else(|_| dir.clone())) {
            continue;
        }
        let rules = rules.enter(&real).unwrap_or(rules);
        for path in paths {
            let inner = real.join(path.file_name().unwrap_or_default());
            if path.is_file() && File::open(&path).is_err() {
                return Some(path);
            } else if path.is_dir() && !is_excluded(&inner, &rules) {
                pending.push((path, inner, rules.clone()));
            }
        }
    }
    None
}

/// Parses the workflows of a file on the current thread. Each document keeps its result.
fn parsed(documents: Vec<Document>, cache: Option<&Cache>) -> Vec<Document> {
    for document in &documents {
        document.inspection_from(cache);
    }
    documents
}

fn open(path: &Path) -> io::Result<Document> {
    Document::read(&path.to_string_lossy(), File::open(path)?)
}

/// Classifies a file. A name that is reserved for Quorate overrides the contents.
fn kind(document: &Document) -> FileKind {
    let path = Path::new(&document.file);
    if path.file_stem() == Path::new(PROJECT_FILE).file_stem() {
        FileKind::Project
    } else if is_reserved(path) {
        FileKind::Workflow
    } else {
        document.inspection().kind
    }
}

/// Returns whether a file is named like `etl.quorate.yaml` or like a project file.
fn is_reserved(path: &Path) -> bool {
    let stem = path.file_stem().unwrap_or_default();
    stem.as_encoded_bytes().ends_with(b".quorate")
        || Path::new(PROJECT_FILE).file_stem() == Some(stem)
}

fn listed(paths: &[PathBuf]) -> String {
    let shown: Vec<_> = paths.iter().take(PATHS_SHOWN).map(|path| path.to_string_lossy()).collect();
    match paths.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
