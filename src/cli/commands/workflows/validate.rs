//! `validate`: checks workflow files and prints diagnostics.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use quorate_model::workflow::Definition;
use quorate_model::{Namespace, Settings, UnixMs};
use quorate_spec::project::read_project;
use quorate_spec::uses::{Template, read_template};
use quorate_spec::{Diagnostic, Parsed, Severity, Warning, render_ansi};
use quorate_wire::page::Page;
use quorate_wire::view::{Forecast, forecast};
use serde::Serialize;

use super::settings::Declarations;
use crate::render::output::{BOLD, GREEN, PLAIN, RED, counted, print_json, size};
use crate::render::sarif;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::accepted;
use crate::session::connect::now_ms;
use crate::session::destination::{Destination, TargetArgs};
use crate::session::discovery::{self, Found, Recursion};
use crate::session::document::Document;
use crate::session::exit::Exit;
use crate::session::options::Global;
use crate::session::project::{self, LocalWorkflow};

/// How many upcoming times to show per schedule: enough to see what its pattern means.
const FORECAST: usize = 3;

/// Arguments of `quorate validate`.
#[derive(Clone, Debug, clap::Args)]
pub struct ValidateArgs {
    /// Files, directories, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    #[command(flatten)]
    recursion: Recursion,
    #[command(flatten)]
    target: TargetArgs,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    format: ReportFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum ReportFormat {
    /// Compiler-style diagnostics
    #[default]
    Text,
    /// One JSON document
    Json,
    /// SARIF 2.1.0, for code scanning tools
    Sarif,
    /// GitHub Actions annotations
    Github,
}

/// Validates files without a server. Returns [`Exit::Error`] if any file is invalid.
///
/// # Errors
///
/// Fails if a file cannot be read or stdout cannot be written.
pub(crate) fn validate(global: &Global, args: &ValidateArgs) -> anyhow::Result<Exit> {
    let found = discovery::find(&args.files, args.recursion)?;
    let mut checks = check_all(&found);
    if args.strict {
        checks.iter_mut().for_each(|(_, check)| reject_from(check, Severity::Warning));
    }
    let mut out = stdout();
    match args.format {
        ReportFormat::Text => {
            checks.iter().try_for_each(|(d, check)| print_check(&mut out, d, check))?
        }
        ReportFormat::Json => {
            let reports: Vec<_> = checks.iter().map(|(d, check)| Report::of(d, check)).collect();
            print_json(&mut out, &Page::whole(reports))?;
        }
        ReportFormat::Sarif => {
            let found = checks.iter().map(|(d, check)| (d.file.as_str(), findings(check)));
            print_json(&mut out, &sarif::log(found))?;
        }
        ReportFormat::Github => checks.iter().try_for_each(|(d, c)| annotate(&mut out, d, c))?,
    }
    out.flush()?;
    let refused = checks.iter().filter(|(_, check)| check.is_err()).count();
    if refused == 0 {
        if args.target.target.is_some() {
            Destination::of_files(global, &args.target, &found.projects, &found.workflows)?;
        }
        let is_incomplete = args.strict
            && !found.subdirectories.is_empty()
            && !accepted::is_accepted(Warning::SkippedSubdirectory);
        return Ok(if is_incomplete { Exit::Error } else { Exit::Done });
    }
    if checks.len() > 1 {
        eprint_line(format_args!("{refused} of {} files are invalid", checks.len()));
    }
    Ok(Exit::Error)
}

/// The contents of a valid file.
#[derive(Debug)]
enum Valid {
    Workflow(Box<LocalWorkflow>),
    Project { settings: usize, warnings: Vec<Diagnostic> },
    Template(Box<Template>),
}

type Check = Result<Valid, Vec<Diagnostic>>;

fn check_all(found: &Found) -> Vec<(&Document, Check)> {
    let (mut checks, mut declared, mut files) =
        (Vec::new(), BTreeMap::<_, Declarations>::new(), BTreeMap::new());
    let homes: BTreeMap<_, _> =
        found.projects.iter().filter_map(|it| Some((it.dir(), namespaces_of(it)?))).collect();
    // Projects in different namespaces may use the same names.
    let home = |document: &Document| document.dir().ancestors().find_map(|dir| homes.get(dir));
    for document in &found.projects {
        let added = declared.entry(home(document)).or_default().add(document);
        checks.push((
            document,
            added.map(|(settings, warnings)| Valid::Project { settings, warnings }),
        ));
    }
    for document in &found.templates {
        let mut read = document.check_text().and_then(|()| read_template(&document.source));
        let (Ok(Template { warnings, .. }) | Err(warnings)) = &mut read;
        accepted::by_project(document.dir()).remove_from(warnings);
        checks.push((document, read.map(|template| Valid::Template(Box::new(template)))));
    }
    let mut cache = project::FileCache::default();
    for document in &found.workflows {
        let mut check = project::check(document, &mut cache).map(|mut workflow| {
            let too_large = workflow.size_warning(document);
            let Parsed { name, warnings, .. } = &mut workflow.parsed;
            warnings.extend(too_large);
            if let Some(other) = files.insert((home(document), name.clone()), &document.file) {
                let message = format!("{other} also defines workflow `{name}`");
                let warning = Diagnostic::remark(Warning::DuplicateWorkflow, message);
                warnings.push(warning.with_help("`apply` needs a different `name` in each file"));
            }
            accepted::by_file(document).remove_from(warnings);
            document.relocate(warnings);
            Valid::Workflow(Box::new(workflow))
        });
        if let Err(errors) = &mut check {
            document.relocate(errors);
        }
        checks.push((document, check));
    }
    checks.iter_mut().for_each(|(_, check)| reject_from(check, Severity::Error));
    checks
}

/// Returns the namespaces that a project file names, if it is valid and names any.
fn namespaces_of(document: &Document) -> Option<BTreeSet<Namespace>> {
    let project = read_project(&document.source).ok()?;
    let of_targets = project.targets.into_values().filter_map(|target| target.namespace);
    let all: BTreeSet<_> = of_targets.chain(project.namespace).collect();
    (!all.is_empty()).then_some(all)
}

/// Fails a check that has a finding of this severity, or a graver one.
fn reject_from(check: &mut Check, severity: Severity) {
    if findings(check).iter().any(|found| found.severity <= severity) {
        let mut found = findings(check).to_vec();
        for grave in found.iter_mut().filter(|found| found.severity <= severity) {
            grave.severity = Severity::Error;
        }
        *check = Err(found);
    }
}

fn findings(check: &Check) -> &[Diagnostic] {
    match check {
        Ok(Valid::Workflow(workflow)) => &workflow.parsed.warnings,
        Ok(Valid::Template(template)) => &template.warnings,
        Ok(Valid::Project { warnings: found, .. }) | Err(found) => found,
    }
}

/// Prints a file's diagnostics and a summary. Diagnostics go to stdout, because they are this
/// command's result.
fn print_check(out: &mut dyn Write, document: &Document, check: &Check) -> io::Result<()> {
    let (file, source) = (&document.file, document.written());
    out.write_all(render_ansi(findings(check), file, source).as_bytes())?;
    match check {
        Ok(Valid::Project { settings, .. }) => {
            writeln!(out, "{GREEN}✓{PLAIN} {file}: project file, {}", counted(*settings, "setting"))
        }
        Ok(Valid::Template(template)) => {
            let hooks = if template.has_hooks() { " with hooks" } else { "" };
            let inputs = counted(template.input_count(), "input");
            writeln!(out, "{GREEN}✓{PLAIN} {file}: template{hooks}, {inputs}")
        }
        Ok(Valid::Workflow(workflow)) => {
            let Parsed { name, definition, .. } = &workflow.parsed;
            let tasks = counted(definition.tasks.len(), "task");
            let files = workflow.files.as_ref().map_or_else(String::new, |files| {
                format!(", {} ({})", counted(files.files.len(), "file"), size(files.archive_size()))
            });
            writeln!(out, "{GREEN}✓{PLAIN} {file}: {BOLD}{name}{PLAIN}, {tasks}{files}")?;
            for Forecast { schedule, next, but_for: except } in upcoming(definition) {
                let next: Vec<String> = next.into_iter().map(|scheduled| scheduled.local).collect();
                let except = except.map(|name| format!(" (calendar {name} not applied)"));
                let next = next.join(", ");
                writeln!(out, "  schedule {schedule}: {next}{}", except.unwrap_or_default())?;
            }
            Ok(())
        }
        Err(found) => {
            let errors = found.iter().filter(|found| found.severity == Severity::Error).count();
            writeln!(out, "{RED}✗{PLAIN} {file}: {}", counted(errors, "error"))
        }
    }
}

/// Returns the next scheduled times. Calendars are not applied, since only the cluster has them.
fn upcoming(definition: &Definition) -> Vec<Forecast> {
    forecast(definition, &Settings::default(), UnixMs(now_ms()), FORECAST)
}

/// The JSON report for one file.
#[derive(Debug, Serialize)]
struct Report<'a> {
    file: &'a str,
    valid: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks: Option<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    schedules: Vec<Forecast>,
    diagnostics: &'a [Diagnostic],
}

impl<'a> Report<'a> {
    fn of(document: &'a Document, check: &'a Check) -> Self {
        let parsed = match check {
            Ok(Valid::Workflow(workflow)) => Some(&workflow.parsed),
            Ok(Valid::Project { .. } | Valid::Template(_)) | Err(_) => None,
        };
        Self {
            file: &document.file,
            valid: check.is_ok(),
            name: parsed.map(|parsed| parsed.name.to_string()),
            tasks: parsed.map(|parsed| parsed.definition.tasks.len()),
            schedules: parsed.map_or_else(Vec::new, |parsed| upcoming(&parsed.definition)),
            diagnostics: findings(check),
        }
    }
}

/// Prints GitHub Actions workflow commands: `::error file=…,line=…::message`.
fn annotate(out: &mut dyn Write, document: &Document, check: &Check) -> io::Result<()> {
    for found in findings(check) {
        let level = match found.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Note => "notice",
        };
        write!(out, "::{level} file={}", escape(&document.file, &[':', ',']))?;
        if let Some(span) = found.span {
            write!(out, ",line={},col={},endLine={}", span.line, span.column, span.end_line)?;
            write!(out, ",endColumn={}", span.end_column)?;
        }
        let help = found.help.iter().map(|help| format!(" ({help})"));
        let message: String = std::iter::once(found.named_message()).chain(help).collect();
        writeln!(out, "::{}", escape(&message, &[]))?;
    }
    Ok(())
}

/// Escapes `%`, line breaks and `special` characters for GitHub Actions.
fn escape(text: &str, special: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if matches!(char, '%' | '\r' | '\n') || special.contains(&char) {
            escaped.push_str(&format!("%{:02X}", u32::from(char)));
        } else {
            escaped.push(char);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_is_one_line() {
        assert_eq!(escape("a:b,c%\nd", &[':', ',']), "a%3Ab%2Cc%25%0Ad");
    }
}
