//! `fmt`: rewrites workflow files in canonical form.

use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use quorate_spec::{self as spec, Diagnostic, project, uses};

use crate::render::stdio::{eprint_line, stdout};
use crate::session::accepted;
use crate::session::discovery::{self, Recursion};
use crate::session::document::Document;
use crate::session::exit::Exit;

/// Arguments of `quorate fmt`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Formatting replaces key aliases from other tools with Quorate's names, sorts \
                  keys into the standard order, indents by two spaces, indents lists under their \
                  key, and collapses repeated blank lines.\n\nComments, {} and [] collections, \
                  quoting, long lines and script bodies are preserved. Keys are not reordered in \
                  a file with anchors. A file is left unchanged if it is not a valid workflow, or \
                  if formatting would change its meaning or drop a comment."
)]
pub struct FmtArgs {
    /// Files or directories; - reads standard input and writes to standard output
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// List unformatted files without changing them; exit with 1 if there are any
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    recursion: Recursion,
}

/// Formats files and prints the names of those that changed.
///
/// # Errors
///
/// Fails if a file cannot be read or written, or if stdout cannot be written.
pub(crate) fn fmt(args: &FmtArgs) -> anyhow::Result<Exit> {
    let mut out = stdout();
    let mut exit = Exit::Done;
    let found = discovery::find_yaml(&args.files, args.recursion)?;
    let projects = found.projects.iter().map(|file| (file, project::format_project(&file.source)));
    let workflows = found.workflows.iter().map(|file| (file, workflow(file)));
    let templates = found.templates.iter().map(|file| (file, uses::format_template(&file.source)));
    for (document, formatted) in projects.chain(templates).chain(workflows) {
        let formatted = document.check_text().and(formatted);
        let Ok(formatted) = formatted.map_err(|found| report_unchanged(document, &found)) else {
            exit = Exit::Error;
            continue;
        };
        let is_in_form = formatted == document.written();
        if args.check {
            if !is_in_form {
                writeln!(out, "{}", document.file)?;
                exit = Exit::Error;
            }
        } else if document.is_stdin {
            out.write_all(formatted.as_bytes())?;
        } else if !is_in_form {
            replace(&document.file, &formatted)?;
            writeln!(out, "{}", document.file)?;
        }
    }
    out.flush()?;
    Ok(exit)
}

fn workflow(document: &Document) -> Result<String, Vec<Diagnostic>> {
    let (text, name) = (document.written(), spec::name_of_file(&document.file));
    // An invalid project file is already a defect of the document.
    let inherited = accepted::inherited(document.dir()).ok().filter(|_| !document.is_stdin);
    let inherited = inherited.unwrap_or_default();
    spec::format_in(text, name.as_deref(), &inherited)
}

fn report_unchanged(document: &Document, found: &[Diagnostic]) {
    document.print_diagnostics(found);
    eprint_line(format_args!("{}: left unchanged", document.file));
}

/// Replaces a file atomically, so that readers never see a partial file and a full disk does not
/// destroy the original.
fn replace(file: &str, text: &str) -> anyhow::Result<()> {
    let context = || format!("could not write {file}");
    // Write to the target of a symlink instead of replacing the link.
    let path = std::fs::canonicalize(file).with_context(context)?;
    let folder = path.parent().unwrap_or_else(|| Path::new("."));
    let mut written = tempfile::NamedTempFile::new_in(folder).with_context(context)?;
    written.write_all(text.as_bytes()).with_context(context)?;
    let permissions = std::fs::metadata(&path).with_context(context)?.permissions();
    written.as_file().set_permissions(permissions).with_context(context)?;
    written.persist(&path).map_err(|error| error.error).with_context(context)?;
    Ok(())
}
