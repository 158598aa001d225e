//! Reads and parses local workflow files.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::OnceLock;

use anyhow::Context as _;
use quorate_import::Format;
use quorate_spec::project::{self, FileKind, Inherited, Inspection};
use quorate_spec::{self as spec, Code, DOCUMENT_BYTES_MAX, Diagnostic, Parsed, text};

use super::accepted;
use super::compiled::{Cache, Input};
use super::exit::{Exit, Failure};
use super::python_file::{self, Generated, PythonFile};
use crate::render::stdio::eprint_text;

/// The file name that means standard input.
const STDIN: &str = "-";

/// File extensions of workflow files.
pub(super) const ENDINGS: [&str; 3] = ["yaml", "yml", "json"];

/// How much of a file is read. The largest workflow takes twice its size in UTF-16.
const READ_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX + 2;

/// A workflow file or a project file.
#[derive(Clone, Debug)]
pub struct Document {
    /// The file name to show in messages.
    pub(crate) file: String,
    /// The file's contents. They are only fit for display unless [`Self::check_text`] passes.
    /// For a Python file, this is the generated YAML.
    pub source: String,
    /// The text of a YAML file, if its project has added keys to `source`.
    own_text: Option<String>,
    /// The Python file that generated `source`.
    python: Option<PythonFile>,
    /// The name of the workflow among those of that file.
    pub(super) name: Option<String>,
    /// The warnings and notes about that file's code.
    pub(super) findings: Vec<Diagnostic>,
    /// Whether it came from standard input.
    pub(crate) is_stdin: bool,
    /// Why `source` is not the exact text of the file.
    defect: Option<Diagnostic>,
    inspection: OnceLock<Inspection>,
}

/// Returns whether a command-line argument names a file rather than a workflow.
pub(crate) fn is_file(word: &str) -> bool {
    [STDIN, ".", ".."].contains(&word)
        || word.contains('/')
        || has_ending(Path::new(python_file::split_name(word).0))
}

/// Returns whether a path has the extension of a workflow file.
pub(crate) fn has_ending(path: &Path) -> bool {
    python_file::is_workflow(path)
        || path
            .extension()
            .is_some_and(|ending| ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known)))
}

/// Reads a file, or standard input for `-`. A Python workflow is executed.
///
/// # Errors
///
/// Fails if the input cannot be read, or has several workflows and `FILE:NAME` selects none. A wrong
/// encoding is reported when the file is parsed.
pub fn read(file: &str) -> anyhow::Result<Document> {
    let mut all = read_all(file)?;
    let is_main = |document: &Document| document.imports().is_none_or(|it| !it.is_called);
    if all.iter().filter(|it| is_main(it)).count() == 1 {
        all.retain(is_main);
    }
    if all.len() > 1 {
        let message = format!("{file} has {} workflows: {}", all.len(), names(&all));
        return Err(Failure::new(Exit::Usage, message)
            .hint(format!("select one as {file}:NAME"))
            .into());
    }
    all.pop().context("the file has no workflow")
}

fn names(all: &[Document]) -> String {
    let names: Vec<&str> = all.iter().filter_map(|it| it.name.as_deref()).collect();
    format!("{:.300}", names.join(", "))
}

/// Like [`read`], but returns every workflow of a Python file unless `FILE:NAME` selects one.
pub(crate) fn read_all(word: &str) -> anyhow::Result<Vec<Document>> {
    let (file, name) = python_file::split_name(word);
    if file == STDIN {
        let read = Document::read("stdin", io::stdin()).context("could not read standard input")?;
        return Ok(vec![Document { is_stdin: true, ..read }]);
    }
    if Path::new(file).is_dir() {
        let failure = Failure::new(Exit::Error, format!("{file} is a directory"));
        let hint = format!("name one workflow file; `quorate validate {file}` lists them");
        return Err(failure.hint(hint).into());
    }
    if file.ends_with(".py") && !python_file::is_workflow(Path::new(file)) {
        let failure = Failure::new(Exit::Error, format!("{file} is not a workflow file"));
        return Err(failure.hint("name a Python workflow NAME.quorate.py").into());
    }
    let read = File::open(file).and_then(|opened| Document::read(file, opened));
    let mut all = read.with_context(|| format!("could not read {file}"))?.executed();
    let known = names(&all);
    all.retain(|it| name.is_none() || it.name.is_none() || it.name.as_deref() == name);
    if all.is_empty() {
        let message = format!("{file} has no workflow {}", name.unwrap_or_default());
        return Err(Failure::new(Exit::Usage, message).hint(format!("it has {known}")).into());
    }
    Ok(all)
}

/// Opens a file whose path may not be UTF-8.
pub(super) fn open(path: &Path) -> anyhow::Result<File> {
    File::open(path).with_context(|| format!("could not read {}", path.display()))
}

impl Document {
    /// Reads and decodes the contents of `file`.
    ///
    /// # Errors
    ///
    /// Fails if `input` cannot be read.
    pub(crate) fn read(file: &str, input: impl Read) -> io::Result<Self> {
        let mut bytes = Vec::new();
        input.take(READ_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        let decoded = if bytes.len() > READ_BYTES_MAX {
            let message = format!("the file is too large: the limit is {DOCUMENT_BYTES_MAX} bytes");
            Err(Diagnostic::error(Code::Limit, message))
        } else {
            text::decode(&bytes).map_err(|error| error.diagnostic())
        };
        // Without its NUL characters, UTF-16 that has no byte-order mark can still be classified.
        let lossy = || text::decode_lossy(&bytes).replace('\0', "");
        let defect = decoded.as_ref().err().cloned();
        let source = decoded.map_or_else(|_| lossy(), String::from);
        let (file, inspection) = (file.to_owned(), OnceLock::new());
        let (python, name, findings) = (None, None, Vec::new());
        let (own_text, is_stdin) = (None, false);
        Ok(Self { file, source, own_text, python, name, findings, is_stdin, defect, inspection })
    }

    /// Executes a Python file, and returns the workflows that it generates. Each workflow gets the
    /// keys that its project sets.
    pub(super) fn executed(mut self) -> Vec<Self> {
        let path = Path::new(&self.file);
        let (is_python, inherited) =
            (python_file::is_workflow(path), accepted::inherited(self.dir()));
        let is_project = path.file_stem() == Path::new(project::PROJECT_FILE).file_stem();
        let is_workflow = || is_python || project::classify(&self.source) == FileKind::Workflow;
        if self.defect.is_some()
            || is_project
            || !is_python && inherited == Ok(Inherited::default())
            || !is_workflow()
        {
            return vec![self];
        }
        let inherited = match inherited {
            Ok(inherited) => inherited,
            Err(error) => return vec![Self { defect: Some(*error), ..self }],
        };
        if !is_python {
            let source = inherited.applied_to(&self.source);
            return vec![Self { own_text: Some(self.source), source, ..self }];
        }
        let python = PythonFile::of(std::mem::take(&mut self.source));
        let document = |Generated { name, yaml, python, findings }| Self {
            name: Some(name),
            findings,
            ..Self::generated(self.file.clone(), inherited.applied_to(&yaml), python)
        };
        match python.compile(path) {
            Ok(all) => all.into_iter().map(document).collect(),
            Err(error) => vec![Self { python: Some(python), defect: Some(*error), ..self }],
        }
    }

    /// Returns the workflow `source`, which was generated from the Python in `file`.
    pub(crate) fn generated(file: String, source: String, python: PythonFile) -> Self {
        let (python, inspection) = (Some(python), OnceLock::new());
        let (name, findings) = (None, Vec::new());
        let (own_text, is_stdin, defect) = (None, false, None);
        Self { file, source, own_text, python, name, findings, is_stdin, defect, inspection }
    }

    /// Accepts the mistakes of generated YAML, whose text keeps the meaning of another tool.
    pub(crate) fn accept_own_mistakes(&mut self) {
        let Ok(parsed) = &self.inspection().compiled else { return };
        let mut keys = Inherited::default();
        keys.accepted = quorate_spec::AcceptedWarnings::of_mistakes(&parsed.warnings);
        if keys != Inherited::default() {
            (self.source, self.inspection) = (keys.applied_to(&self.source), OnceLock::new());
        }
    }

    /// Returns the runtime of Python tasks, if the bundle must include it.
    pub(super) fn python_runtime(&self) -> Option<super::python::Runtime> {
        self.python.as_ref()?.runtime
    }

    /// For a Python workflow, returns the name of its file.
    pub(super) fn python_name(&self) -> Option<&str> {
        self.imports().and_then(|_| Path::new(&self.file).file_name()?.to_str())
    }

    /// For a Python workflow, returns the project's code that it imports.
    pub(super) fn imports(&self) -> Option<&super::package::Imports> {
        self.python.as_ref()?.imports.as_ref()
    }

    /// For a Python workflow, returns a `PATH` that starts with the folder of its interpreter.
    pub fn python_path(&self) -> Option<String> {
        self.python.as_ref()?;
        let python = super::python::interpreter(self.dir());
        // This fails for a bare program name, which `PATH` already finds.
        let folder = std::path::absolute(python.parent()?).ok()?;
        Some(format!("{}:{}", folder.to_str()?, std::env::var("PATH").ok()?))
    }

    /// Returns the text that the user wrote.
    pub(crate) fn written(&self) -> &str {
        let own = self.own_text.as_ref().unwrap_or(&self.source);
        self.python.as_ref().map_or(own, |python| &python.text)
    }

    /// Converts positions in `source` to positions in [`Self::written`].
    pub(crate) fn relocate(&self, found: &mut Vec<Diagnostic>) {
        if let Some(python) = &self.python {
            python.relocate(found);
        }
    }

    /// Checks that the whole file was decoded.
    ///
    /// # Errors
    ///
    /// Fails if the file is too large or is not text.
    pub(crate) fn check_text(&self) -> Result<(), Vec<Diagnostic>> {
        self.defect.clone().map_or(Ok(()), |defect| Err(vec![defect]))
    }

    /// Returns the file as the compiler sees it without project files. It is parsed only once.
    /// The mentioned paths are limited to patterns, and those that exist.
    pub(crate) fn inspection(&self) -> &Inspection {
        self.inspection_from(None)
    }

    /// Like [`Self::inspection`], but may take the result of an earlier command.
    pub(super) fn inspection_from(&self, cache: Option<&Cache>) -> &Inspection {
        self.inspection.get_or_init(|| {
            let name = spec::name_of_file(&self.file);
            let exists = |path: &str| self.dir().join(path).exists();
            let (source, default_name) = (self.source.as_str(), name.as_deref());
            let mut found = match cache.filter(|_| !self.is_stdin) {
                Some(cache) => {
                    let place = format!("{:?} {:?}", std::path::absolute(&self.file), self.name);
                    cache.inspect(place.as_bytes(), Input { source, default_name, exists: &exists })
                }
                None => project::inspect_beside(source, default_name, &exists),
            };
            // A large file has hundreds of candidates, and files are inspected in parallel.
            found.mentioned.retain(|it| it.is_pattern() || self.dir().join(&it.path).exists());
            found.mentioned.shrink_to_fit();
            if let Err(defect) = self.check_text() {
                (found.declared, found.compiled) = (Vec::new(), Err(defect));
            }
            if found.compiled.is_err()
                && self.python.is_none()
                && let Some(format) = Format::detect(&self.source)
            {
                let message = format!("this is {format}, not a Quorate workflow");
                let file = if self.is_stdin { STDIN } else { &self.file };
                let error = Diagnostic::error(Code::Syntax, message)
                    .with_help(format!("convert it with `quorate import {file} --out DIR`"));
                (found.declared, found.compiled) = (Vec::new(), Err(vec![error]));
            }
            found
        })
    }

    /// Returns the directory that the workflow's paths are relative to.
    pub fn dir(&self) -> &Path {
        let parent = Path::new(&self.file).parent().filter(|dir| !dir.as_os_str().is_empty());
        let own = self.python.as_ref().and_then(|python| python.dir.as_deref());
        own.or(parent).unwrap_or_else(|| Path::new("."))
    }

    /// Parses the workflow without its project files, and prints warnings and errors to stderr.
    ///
    /// # Errors
    ///
    /// Fails if the workflow is invalid.
    pub(crate) fn parse(&self) -> anyhow::Result<Parsed> {
        let parsed = self.inspection().compiled.clone();
        let parsed = parsed.map_err(|found| self.reject(&found, "workflow"))?;
        self.print_diagnostics(&parsed.warnings);
        Ok(parsed)
    }

    /// Prints diagnostics to stderr, and returns the error that the file is not a valid `what`.
    pub(crate) fn reject(&self, found: &[Diagnostic], what: &str) -> Failure {
        self.print_diagnostics(found);
        Failure::new(Exit::Error, format!("{} is not a valid {what}", self.file))
    }

    /// Prints diagnostics to stderr.
    pub(crate) fn print_diagnostics(&self, found: &[Diagnostic]) {
        let mut found = found.to_vec();
        if !found.is_empty() {
            accepted::by_project(self.dir()).remove_from(&mut found);
        }
        self.relocate(&mut found);
        let text = spec::render_ansi(&found, &self.file, self.written());
        if !text.is_empty() {
            eprint_text(text.trim_end());
        }
    }
}
