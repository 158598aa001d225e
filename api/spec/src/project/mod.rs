//! Projects: workflows that ship files, and the project file that declares cluster settings.
//!
//! A client packs a project in three steps. [`declared_files`] lists what to pack, the client packs
//! it into a bundle, and [`compile`] builds the definition that refers to the bundle. The compiler
//! reads no files itself: it gets their contents through [`ProjectFiles`].

mod classify;
pub(crate) mod connection;
pub(crate) mod grant;
mod inherited;
pub mod layout;
mod mention;
pub(crate) mod settings;
pub(crate) mod target;

use std::{fmt, io};

use quorate_model::format::Since;
use quorate_model::workflow::Definition;
use quorate_model::{BundleId, Name};
use serde::{Deserialize, Serialize};

pub use crate::format::format_project;
pub use classify::{FileKind, classify};
pub use inherited::Inherited;
pub(crate) use mention::Mention;
pub use mention::{MentionedPath, mentioned_paths, paths_in_script};
pub use settings::{Channel, Environment, PROJECT_FILE, Project, read_project};
pub use target::Target;

use crate::accepted::AcceptedWarnings;
use crate::diagnostic::{Code, Diagnostic, Severity, Span};
use crate::document::Node;
use crate::section::Reader;
use crate::warning::Warning;
use crate::{Parsed, document, stray_syntax, workflow};

/// The JSON Schema of the project file: draft 2020-12.
pub const JSON_SCHEMA: &str = include_str!("project.schema.json");

/// The bundle of a definition that needs project files but was compiled without them. No archive
/// has this hash, so a cluster refuses to store or run the definition.
pub const MISSING_BUNDLE: BundleId = BundleId([0; 32]);

/// Maximum size of a file that the compiler inlines.
pub const READ_BYTES_MAX: usize = 256 * 1024;

/// The files of a project.
pub trait ProjectFiles {
    /// Reads a text file. `path` starts at the root of the bundle; see [`layout`].
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`] if the project has no such file. An implementation may also
    /// fail, or stop reading, once it has read more than [`READ_BYTES_MAX`] bytes.
    fn read(&self, path: &str) -> io::Result<String>;
}

impl fmt::Debug for dyn ProjectFiles + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProjectFiles")
    }
}

/// The key that declares a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// An entry of `files`: a file, a folder or a glob.
    Files,
    /// `sql.file`: the literal path of a file.
    Sql,
    /// `python.requirements`: the literal path of a file.
    Requirements,
    /// `uses`: the literal path of a template file.
    Template,
}

/// A path or glob whose files belong in the bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredFile {
    /// Relative to the workflow file, without `./` or a trailing `/`. `.` is the whole folder.
    pub pattern: String,
    /// The key that declares it.
    pub origin: Origin,
    /// Position in the source text.
    pub span: Span,
    /// Position in the document as a JSON pointer.
    pub pointer: String,
}

impl DeclaredFile {
    /// Creates a diagnostic at the position of the declaration.
    #[must_use]
    pub fn diagnostic(&self, severity: Severity, message: impl Into<String>) -> Diagnostic {
        Diagnostic { severity, ..self.error(message) }
    }

    /// Creates an error at the position of the declaration.
    #[must_use]
    pub fn error(&self, message: impl Into<String>) -> Diagnostic {
        Diagnostic::error(Code::BadValue, message).at(self.span, self.pointer.clone())
    }

    /// Creates a warning or a note at the position of the declaration.
    #[must_use]
    pub fn remark(&self, name: Warning, message: impl Into<String>) -> Diagnostic {
        Diagnostic::remark(name, message).at(self.span, self.pointer.clone())
    }
}

/// Lists the entries of `files`, `sql.file`, `python.requirements` and `uses`, in source order.
/// Invalid entries are left out; [`compile`] reports them.
#[must_use]
pub fn declared_files(source: &str) -> Vec<DeclaredFile> {
    let Ok(root) = document::read(source) else { return Vec::new() };
    let mut reader = Reader::new(source);
    workflow::read(&mut reader, &root, source, None);
    reader.declared_files.sort_by_key(|file| file.span);
    reader.declared_files
}

/// Reads the parameters, schedules, triggers and task ids in the source of a stored workflow. The
/// release that stored it may have had other rules, so the result must not be run or stored.
///
/// Returns `None` if the source has a key that this release does not know.
#[must_use]
pub fn outline(source: &str, name: &str) -> Option<Definition> {
    let root = document::read(source).ok()?;
    let mut reader = Reader::new(source);
    let (_, definition) = workflow::read(&mut reader, &root, source, Some(name))?;
    let is_unknown = |found: &Diagnostic| found.code == Code::UnknownKey;
    (!reader.report.finish().iter().any(is_unknown)).then_some(definition)
}

/// Whether the workflow needs a bundle.
#[must_use]
pub fn needs_files(source: &str) -> bool {
    !declared_files(source).is_empty()
}

/// Compiles a workflow file with its bundle. `default_name` is used if the file has no `name`.
///
/// Without `bundle`, everything except the contents of project files is still checked. If the
/// workflow declares files, its definition then refers to [`MISSING_BUNDLE`] and cannot run.
///
/// # Errors
///
/// Returns all errors, warnings and notes in source order if there is at least one error.
pub fn compile(
    text: &str,
    default_name: Option<&str>,
    bundle: Option<(BundleId, &dyn ProjectFiles)>,
) -> Result<Parsed, Vec<Diagnostic>> {
    let root = stray_syntax::read(text)?;
    let files = bundle.map(|(_, files)| layout::FromFolder::new(files)).transpose();
    let files = files.map_err(|error| {
        let message = format!("could not use the project file {}: {error}", layout::FOLDER_FILE);
        vec![Diagnostic::error(Code::BadValue, message)]
    })?;
    let mut reader = Reader::new(text);
    reader.project_files = files.as_ref().map(|files| files as &dyn ProjectFiles);
    let read = read_workflow(&mut reader, &root, text, default_name);
    let folder = files.as_ref().map(|files| files.folder.as_str());
    finish(reader, read, text, bundle.map(|(id, _)| id).zip(folder))
}

/// Everything that can be known about a file without its project files. Its serialized form differs
/// between builds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Inspection {
    /// The result of [`classify()`].
    pub kind: FileKind,
    /// The result of [`declared_files`].
    pub declared: Vec<DeclaredFile>,
    /// The project files that must not exist, because a shipped template has their name.
    pub hidden: Vec<DeclaredFile>,
    /// The result of [`mentioned_paths`].
    pub mentioned: Vec<MentionedPath>,
    /// The warnings that the workflow accepts.
    pub accepted: AcceptedWarnings,
    /// The result of [`compile`] without a bundle.
    pub compiled: Result<Parsed, Vec<Diagnostic>>,
}

/// Classifies and compiles a file and lists the paths that it names, parsing it only once.
#[must_use]
pub fn inspect(text: &str, default_name: Option<&str>) -> Inspection {
    inspect_beside(text, default_name, &|_| false)
}

/// Like [`inspect`], for a caller that can tell whether a path `exists` beside the workflow file.
#[must_use]
pub fn inspect_beside(
    text: &str,
    default_name: Option<&str>,
    exists: &dyn Fn(&str) -> bool,
) -> Inspection {
    let root = match stray_syntax::read(text) {
        Ok(root) => root,
        Err(found) => {
            let (kind, compiled) = (classify::by_lines(text), Err(found));
            let (declared, hidden, mentioned) = (Vec::new(), Vec::new(), Vec::new());
            let accepted = AcceptedWarnings::default();
            return Inspection { kind, declared, hidden, mentioned, accepted, compiled };
        }
    };
    let mut reader = Reader::new(text);
    reader.used.has_own_email = exists(crate::uses::email::OWN_FILE);
    let read = read_workflow(&mut reader, &root, text, default_name);
    let scripts = reader.mentions.as_deref().unwrap_or_default();
    let mentioned =
        read.as_ref().map(|(_, found)| mention::paths_in(scripts, found, &reader.report));
    let mut declared = reader.declared_files.clone();
    declared.sort_by_key(|file| file.span);
    Inspection {
        kind: classify::by_tree(&root),
        declared,
        hidden: reader.used.hidden.clone(),
        mentioned: mentioned.unwrap_or_default(),
        accepted: reader.report.accepted().clone(),
        compiled: finish(reader, read, text, None),
    }
}

fn read_workflow<'n>(
    reader: &mut Reader<'n>,
    root: &'n Node<'n>,
    text: &str,
    default_name: Option<&str>,
) -> Option<(Name, Definition)> {
    reader.mentions = Some(Vec::new());
    let read = workflow::read(reader, root, text, default_name);
    if !reader.report.has_errors() {
        let scripts = reader.mentions.as_deref().unwrap_or_default();
        stray_syntax::warn(text, root, scripts, &mut reader.report);
    }
    read
}

fn finish(
    mut reader: Reader<'_>,
    mut read: Option<(Name, Definition)>,
    text: &str,
    bundle: Option<(BundleId, &str)>,
) -> Result<Parsed, Vec<Diagnostic>> {
    let (bundle, folder) = bundle.unzip();
    if let Some((_, definition)) = &mut read {
        layout::place(&mut reader, definition, folder);
    }
    let is_rejected = reader.report.has_errors();
    let missing = (!reader.declared_files.is_empty()).then_some(MISSING_BUNDLE);
    let mut found = reader.report.finish();
    let (name, mut definition) = match read {
        Some(read) if !is_rejected => read,
        Some(_) | None => return Err(stray_syntax::explain(text, found)),
    };
    definition.bundle = Since(bundle.or(missing));
    // The same rules were checked above with positions, but the model is authoritative.
    if let Err(error) = definition.validate() {
        found.push(Diagnostic::error(Code::BadValue, error.to_string()));
        return Err(found);
    }
    Ok(Parsed { name, definition, warnings: found })
}
