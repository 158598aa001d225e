//! Prints the report of an import as text.

use std::io::{self, Write};

use quorate_import::report::{Entry, Level, Need, NeedKind, Problem, Report, Status, Summary};
use quorate_runtime::escape::line;
use unicode_width::UnicodeWidthStr as _;

use super::language::Language;
use crate::render::output::{BOLD, DIM, GREEN, PLAIN, RED, YELLOW, counted};

/// How many workflows a thing to provide lists.
const WORKFLOWS_SHOWN: usize = 3;

const STATUS_COLUMNS: usize = 10;

/// Prints the workflows, the things to provide, the problems and the totals.
pub(super) fn print(out: &mut dyn Write, report: &Report, language: Language) -> io::Result<()> {
    report.workflows.iter().try_for_each(|entry| workflow(out, entry, language))?;
    for group in report.provide.chunk_by(|a, b| a.kind == b.kind) {
        writeln!(out, "\n{BOLD}{}{PLAIN}", language.line(heading(group[0].kind)))?;
        group.iter().try_for_each(|one| need(out, one, language))?;
    }
    problems(out, "Skipped", &report.skipped, language)?;
    problems(out, "Not imported", &report.problems, language)?;
    if report.workflows.is_empty() { Ok(()) } else { totals(out, &report.summary, language) }
}

fn workflow(out: &mut dyn Write, entry: &Entry, language: Language) -> io::Result<()> {
    let (paint, status) = match entry.status {
        Status::Exact => (GREEN, "exact"),
        Status::Changed => (YELLOW, "changed"),
        Status::NeedsWork => (RED, "needs work"),
    };
    let (file, source) = (line(&entry.file), language.line(&format!("from {}", entry.source)));
    let status = language.line(status);
    let gap = " ".repeat(STATUS_COLUMNS.saturating_sub(status.width()));
    writeln!(out, "{paint}{status}{gap}{PLAIN}  {file}  {DIM}{source}{PLAIN}")?;
    for finding in &entry.findings {
        let level = match finding.level {
            Level::Note => "note",
            Level::Changed => "changed",
            Level::NeedsWork => "needs work",
            Level::Unconverted => "not converted",
            Level::Invalid => "invalid",
        };
        let task = finding.task.as_ref().map(|task| language.line(&format!("task {task}: ")));
        let (task, reason) = (task.unwrap_or_default(), language.line(&finding.reason));
        writeln!(out, "  {}: {task}{reason}", language.line(level))?;
    }
    Ok(())
}

fn heading(kind: NeedKind) -> &'static str {
    const HEADINGS: [(NeedKind, &str); 11] = [
        (NeedKind::Connection, "Connections to create with `quorate connection set NAME URL`"),
        (NeedKind::Secret, "Secrets to create with `quorate secret set NAME`"),
        (NeedKind::Variable, "Variables to set"),
        (NeedKind::File, "Files to provide"),
        (NeedKind::Program, "Programs that the workers need"),
        (NeedKind::Pool, "Pools to check in quorate.project.yaml"),
        (NeedKind::Environment, "Environments to fill in"),
        (NeedKind::Channel, "Channels to configure"),
        (NeedKind::Worker, "Workers to provide"),
        (NeedKind::User, "Users that the workers need"),
        (NeedKind::Workflow, "Workflows that are not in the input"),
    ];
    HEADINGS.iter().find(|(other, _)| *other == kind).map_or("To provide", |(_, text)| text)
}

fn need(out: &mut dyn Write, need: &Need, language: Language) -> io::Result<()> {
    let shown = need.workflows.len().min(WORKFLOWS_SHOWN);
    let mut users = need.workflows[..shown].join(", ");
    if need.workflows.len() > shown {
        users.push_str(&format!(" and {} more", need.workflows.len() - shown));
    }
    let colon = if need.purpose.is_empty() { "" } else { ": " };
    let (purpose, users) = (language.line(&need.purpose), language.line(&format!("(for {users})")));
    writeln!(out, "  {}{colon}{purpose} {DIM}{users}{PLAIN}", line(&need.name))
}

fn problems(
    out: &mut dyn Write,
    heading: &str,
    problems: &[Problem],
    language: Language,
) -> io::Result<()> {
    if !problems.is_empty() {
        writeln!(out, "\n{BOLD}{}{PLAIN}", language.line(heading))?;
    }
    problems.iter().try_for_each(|one| {
        writeln!(out, "  {}: {}", line(&one.source), language.line(&one.reason))
    })
}

fn totals(out: &mut dyn Write, summary: &Summary, language: Language) -> io::Result<()> {
    let Summary { workflows, exact, changed, needs_work, .. } = *summary;
    let (workflows, tasks) = (counted(workflows, "workflow"), counted(summary.tasks, "task"));
    writeln!(out)?;
    let mut say = |text: String| writeln!(out, "{}", language.line(&text));
    say(format!("{workflows}: {exact} exact, {changed} changed, {needs_work} to work on"))?;
    say(format!("{tasks}: {} not converted", summary.unconverted_tasks))?;
    if summary.invalid > 0 {
        let files = counted(summary.invalid, "invalid file");
        say(format!("{files}: fix each one, then remove `.invalid` from its name"))?;
    }
    if summary.schedules > 0 {
        let schedules = counted(summary.schedules, "paused schedule");
        say(format!("{schedules}: stop the original, then run `quorate schedule resume NAME`"))?;
    }
    Ok(())
}
