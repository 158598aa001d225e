//! `validate`: checks workflow files and prints diagnostics.

use std::io::{self, Write};

use quorate_api::page::Page;
use quorate_api::spec::{Diagnostic, Parsed, Severity, render_ansi};
use quorate_api::view::{Forecast, forecast};
use quorate_model::workflow::Definition;
use quorate_model::{Settings, UnixMs};
use serde::Serialize;

use crate::cli::render::output::{BOLD, GREEN, PLAIN, RED, counted, print_json};
use crate::cli::render::sarif;
use crate::cli::render::stdio::{eprint_line, stdout};
use crate::cli::session::connect::now_ms;
use crate::cli::session::document::{self, Document};
use crate::cli::session::exit::Exit;

/// How many upcoming times to show per schedule: enough to see what its pattern means.
const FORECAST: usize = 3;

/// Arguments of `quorate validate`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ValidateArgs {
    /// Files, directories, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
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
pub(crate) fn validate(args: &ValidateArgs) -> anyhow::Result<Exit> {
    let documents = document::read_all(&args.files)?;
    let checks: Vec<_> = documents.iter().map(|document| (document, document.check())).collect();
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
        return Ok(Exit::Done);
    }
    if checks.len() > 1 {
        eprint_line(format_args!("{refused} of {} files are invalid", checks.len()));
    }
    Ok(Exit::Error)
}

type Check = Result<Parsed, Vec<Diagnostic>>;

fn findings(check: &Check) -> &[Diagnostic] {
    match check {
        Ok(parsed) => &parsed.warnings,
        Err(found) => found,
    }
}

/// Prints a file's diagnostics and a summary. Diagnostics go to stdout, because they are this
/// command's result.
fn print_check(out: &mut dyn Write, document: &Document, check: &Check) -> io::Result<()> {
    let Document { file, source, is_stdin: _ } = document;
    out.write_all(render_ansi(findings(check), file, source).as_bytes())?;
    match check {
        Ok(Parsed { name, definition, .. }) => {
            let tasks = counted(definition.tasks.len(), "task");
            writeln!(out, "{GREEN}✓{PLAIN} {file}: {BOLD}{name}{PLAIN}, {tasks}")?;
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
        let parsed = check.as_ref().ok();
        Self {
            file: &document.file,
            valid: parsed.is_some(),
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
        let message: String = std::iter::once(found.message.clone()).chain(help).collect();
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
