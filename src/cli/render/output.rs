//! Output formats (tables, JSON, YAML, names, templates) and colours.
//!
//! Colour codes are always written. The stream strips them when there is no terminal, or with
//! `NO_COLOR` or `--color never`.

use std::ffi::OsStr;
use std::fmt;
use std::io::{self, IsTerminal as _, Write};
use std::str::FromStr;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use minijinja::value::Serde;
use quorate_runtime::escape;
pub use quorate_wire::view::rounded_size as size;
use serde::Serialize;
use serde_json::Value;
use unicode_width::UnicodeWidthStr as _;

/// Failure.
pub const RED: Paint = Paint("\x1b[31m");
/// Success.
pub const GREEN: Paint = Paint("\x1b[32m");
/// Needs attention.
pub const YELLOW: Paint = Paint("\x1b[33m");
/// In progress.
pub(crate) const BLUE: Paint = Paint("\x1b[34m");
/// Secondary text.
pub const DIM: Paint = Paint("\x1b[2m");
/// Emphasis.
pub const BOLD: Paint = Paint("\x1b[1m");
/// Resets the style.
pub const PLAIN: Paint = Paint("\x1b[0m");

/// An ANSI style sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Paint(&'static str);

impl fmt::Display for Paint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The colour of a state, the same in tables and in progress.
pub(crate) fn paint(state: &str) -> Paint {
    match state {
        "succeeded" | "live" | "good" | "fresh" => GREEN,
        "failed" | "timed_out" | "lost" | "upstream_failed" | "gone" | "quarantined"
        | "blocked" | "bad" | "overdue" => RED,
        "running" => BLUE,
        "retrying" | "stopping" | "paused" | "cancelled" | "draining" | "drained" | "poor"
        | "missing" | "incomplete" | "stale" | "unreachable" => YELLOW,
        "skipped" | "waiting" => DIM,
        _ => PLAIN,
    }
}

/// Maximum rows per table, so that the output fits on one screen.
pub(crate) const ROWS_MAX: usize = 12;

/// Prints a blank line and a table, or nothing if there are no rows.
pub(crate) fn print_section(
    out: &mut dyn Write,
    headings: &[&str],
    rows: impl Iterator<Item = Vec<Cell>>,
) -> io::Result<()> {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return Ok(());
    }
    let mut table = Table::new(headings, true);
    rows.by_ref().take(ROWS_MAX).for_each(|row| table.push(row));
    writeln!(out)?;
    table.print(out)?;
    match rows.count() {
        0 => Ok(()),
        more => writeln!(out, "and {more} more"),
    }
}

/// Formats a count with its noun: `1 task`, `2 tasks`.
pub fn counted(count: impl TryInto<u64>, what: &str) -> String {
    match count.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {what}"),
        count => format!("{count} {what}s"),
    }
}

/// An output format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    /// Aligned columns.
    #[default]
    Table,
    /// More columns.
    Wide,
    /// The API response as JSON.
    Json,
    /// One JSON document per line.
    Jsonl,
    /// The API response as YAML.
    Yaml,
    /// `kind/name`, one per line.
    Name,
    /// One line per item, rendered by a template over its JSON.
    Template(String),
}

/// Format names and descriptions, for help and completion.
const FORMATS: [(&str, &str); 7] = [
    ("table", "Aligned columns"),
    ("wide", "More columns"),
    ("json", "The API response as JSON"),
    ("jsonl", "One JSON document per line"),
    ("yaml", "The API response as YAML"),
    ("name", "KIND/NAME, one per line"),
    ("template=TEXT", "One line per item from its JSON fields, such as '{{ id }} {{ state }}'"),
];

impl FromStr for Format {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some(("template", template)) => {
                let sound = quorate_expression::check_jinja(template);
                sound.map_err(|error| format!("{error:#}"))?;
                Ok(Self::Template(template.to_owned()))
            }
            _ => match text {
                "table" => Ok(Self::Table),
                "wide" => Ok(Self::Wide),
                "json" => Ok(Self::Json),
                "jsonl" => Ok(Self::Jsonl),
                "yaml" => Ok(Self::Yaml),
                "name" => Ok(Self::Name),
                _ => Err(format!("expected one of {}", FORMATS.map(|(name, _)| name).join(", "))),
            },
        }
    }
}

/// Parses a format and lists the possible values for help.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FormatParser;

impl TypedValueParser for FormatParser {
    type Value = Format;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Format, clap::Error> {
        let parser = StringValueParser::new().try_map(|text| text.parse::<Format>());
        parser.parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let known = FORMATS.iter().map(|&(name, help)| PossibleValue::new(name).help(help));
        Some(Box::new(known))
    }
}

/// Options of every command that prints data.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(
        short = 'o',
        long = "output",
        value_name = "FORMAT",
        value_parser = FormatParser,
        default_value = "table"
    )]
    pub(crate) format: Format,
    /// Print only IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Omit the header row
    #[arg(long)]
    pub(crate) no_headers: bool,
}

impl OutputArgs {
    /// Whether the output is human-readable.
    pub fn is_human_readable(&self) -> bool {
        !self.quiet && matches!(self.format, Format::Table | Format::Wide)
    }

    /// Whether the output is the full machine-readable object, not just its ID.
    pub fn is_machine_readable(&self) -> bool {
        !self.quiet && !matches!(self.format, Format::Table | Format::Wide | Format::Name)
    }
}

/// A resource that can be printed in every output format.
pub trait Item {
    /// The prefix in `-o name` output, such as `run`.
    const KIND: &'static str;
    /// Column headings, with the wide-only columns last.
    const HEADINGS: &'static [&'static str];
    /// The number of wide-only columns.
    const WIDE: usize;
    /// The identifier that commands accept.
    fn id(&self) -> String;
    /// Returns one cell per heading. Ages are relative to `now_ms`.
    fn cells(&self, now_ms: u64) -> Vec<Cell>;
}

/// A cell of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    text: String,
    paint: Option<Paint>,
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self { text: text.into(), paint: None }
    }
}

impl Cell {
    /// A state, in its colour.
    pub fn state(state: &str) -> Self {
        Self { text: state.to_owned(), paint: Some(paint(state)) }
    }

    /// An optional value, shown as `-` if absent.
    pub fn maybe<T: fmt::Display>(value: Option<T>) -> Self {
        value.map_or_else(|| "-".to_owned(), |value| value.to_string()).into()
    }
}

/// Prints a list. `body` is the API response, used for JSON and YAML.
///
/// # Errors
///
/// If `out` cannot be written.
pub fn print_list<T: Item + Serialize>(
    out: &mut dyn Write,
    args: &OutputArgs,
    items: &[T],
    body: &impl Serialize,
    now_ms: u64,
) -> io::Result<()> {
    if args.quiet {
        return items.iter().try_for_each(|item| writeln!(out, "{}", escape::line(&item.id())));
    }
    match &args.format {
        Format::Json => print_json(out, body),
        Format::Yaml => print_yaml(out, body),
        Format::Jsonl => items.iter().try_for_each(|item| print_line(out, item)),
        Format::Template(template) => {
            items.iter().try_for_each(|item| print_by(out, template, item))
        }
        Format::Name => items
            .iter()
            .try_for_each(|item| writeln!(out, "{}/{}", T::KIND, escape::line(&item.id()))),
        Format::Table => print_table(out, args, items, T::HEADINGS.len() - T::WIDE, now_ms),
        Format::Wide => print_table(out, args, items, T::HEADINGS.len(), now_ms),
    }
}

/// Prints one item like [`print_list`], but as an object in JSON and YAML.
///
/// # Errors
///
/// If `out` cannot be written.
pub fn print_one<T: Item + Serialize>(
    out: &mut dyn Write,
    args: &OutputArgs,
    item: &T,
    now_ms: u64,
) -> io::Result<()> {
    print_list(out, args, std::slice::from_ref(item), item, now_ms)
}

/// Prints the result of a write: the resource's ID, or `body` in machine-readable formats.
///
/// # Errors
///
/// If `out` cannot be written.
pub fn print_id(
    out: &mut dyn Write,
    args: &OutputArgs,
    kind: &str,
    id: &dyn fmt::Display,
    body: &impl Serialize,
) -> io::Result<()> {
    match (args.quiet, &args.format) {
        (false, Format::Json) => print_json(out, body),
        (false, Format::Yaml) => print_yaml(out, body),
        (false, Format::Jsonl) => print_line(out, body),
        (false, Format::Template(template)) => print_by(out, template, body),
        (false, Format::Name) => writeln!(out, "{kind}/{id}"),
        (true, _) | (false, Format::Table | Format::Wide) => writeln!(out, "{id}"),
    }
}

/// Prints a machine-readable result for a write that has no response body. Prints nothing in
/// table formats, where the caller reports on stderr instead.
///
/// # Errors
///
/// If `out` cannot be written.
pub(crate) fn print_done(
    out: &mut dyn Write,
    args: &OutputArgs,
    kind: &str,
    id: &dyn fmt::Display,
) -> io::Result<()> {
    if args.is_human_readable() {
        return Ok(());
    }
    print_id(out, args, kind, id, &serde_json::json!({ "kind": kind, "id": id.to_string() }))
}

fn print_table<T: Item>(
    out: &mut dyn Write,
    args: &OutputArgs,
    items: &[T],
    columns: usize,
    now_ms: u64,
) -> io::Result<()> {
    let mut table = Table::new(&T::HEADINGS[..columns], !args.no_headers);
    for item in items {
        table.push(item.cells(now_ms));
    }
    table.print(out)
}

/// Prints indented JSON.
///
/// # Errors
///
/// If `out` cannot be written.
pub(crate) fn print_json(out: &mut dyn Write, body: &impl Serialize) -> io::Result<()> {
    write_json(out, &serde_json::to_string_pretty(body)?)
}

/// JSON allows a raw DEL, but a stream without colours would drop it.
fn write_json(out: &mut dyn Write, json: &str) -> io::Result<()> {
    writeln!(out, "{}", json.replace('\x7f', "\\u007f"))
}

fn print_yaml(out: &mut dyn Write, body: &impl Serialize) -> io::Result<()> {
    let text = serde_saphyr::to_string(body).map_err(io::Error::other)?;
    out.write_all(text.as_bytes())
}

/// A missing field renders as empty, because some fields exist only on finished items.
fn print_by(out: &mut dyn Write, template: &str, body: &impl Serialize) -> io::Result<()> {
    let line = if io::stdout().is_terminal() {
        let mut shown = serde_json::to_value(body)?;
        escape_strings(&mut shown);
        quorate_expression::render_jinja(template, Serde(&shown))
    } else {
        quorate_expression::render_jinja(template, Serde(body))
    };
    writeln!(out, "{}", line.map_err(io::Error::other)?)
}

fn escape_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = escape::line(text).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(escape_strings),
        Value::Object(fields) => {
            fields.values_mut().for_each(escape_strings);
            let all = std::mem::take(fields).into_iter();
            fields.extend(all.map(|(name, value)| (escape::line(&name).into_owned(), value)));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Prints JSON on one line.
///
/// # Errors
///
/// If `out` cannot be written.
pub(crate) fn print_line(out: &mut dyn Write, body: &impl Serialize) -> io::Result<()> {
    write_json(out, &serde_json::to_string(body)?)
}

/// Prints a line of a description: a name in a column of `width`, and its value. The value of
/// `State` is coloured.
///
/// # Errors
///
/// If `out` cannot be written.
pub(crate) fn print_field(
    out: &mut dyn Write,
    width: usize,
    name: &str,
    value: &str,
) -> io::Result<()> {
    let value = escape::line(value);
    write!(out, "{BOLD}{name:<width$}{PLAIN}")?;
    match name {
        "State" => writeln!(out, "{}{value}{PLAIN}", paint(&value)),
        _ => writeln!(out, "{value}"),
    }
}

/// Pads `text` with spaces to `width` terminal columns. A Chinese character takes two columns.
pub(crate) fn padded(text: &str, width: usize) -> String {
    format!("{text}{}", " ".repeat(width.saturating_sub(text.width())))
}

/// A borderless table. Columns are two spaces apart and aligned by display width, and lines have
/// no trailing spaces.
#[derive(Debug)]
pub struct Table {
    columns: usize,
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// Creates a table, with or without a header row.
    pub fn new(headings: &[&str], with_headings: bool) -> Self {
        let heading = |text: &&str| Cell { text: (*text).to_owned(), paint: Some(DIM) };
        let rows =
            if with_headings { vec![headings.iter().map(heading).collect()] } else { Vec::new() };
        Self { columns: headings.len(), rows }
    }

    /// Adds a row. Extra cells are dropped, and control characters are escaped.
    pub fn push(&mut self, mut cells: Vec<Cell>) {
        cells.truncate(self.columns);
        for cell in cells.iter_mut().filter(|cell| cell.text.contains(escape::is_unsafe)) {
            cell.text = escape::line(&cell.text).into_owned();
        }
        self.rows.push(cells);
    }

    /// Prints the table.
    ///
    /// # Errors
    ///
    /// If `out` cannot be written.
    pub fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut widths = vec![0; self.columns];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.text.width().max(*width);
            }
        }
        self.rows.iter().try_for_each(|row| print_row(out, row, &widths))
    }
}

fn print_row(out: &mut dyn Write, row: &[Cell], widths: &[usize]) -> io::Result<()> {
    let last = row.iter().rposition(|cell| !cell.text.is_empty()).unwrap_or(0);
    for (column, (cell, &width)) in row.iter().zip(widths).enumerate().take(last + 1) {
        match cell.paint {
            Some(paint) => write!(out, "{paint}{}{PLAIN}", cell.text)?,
            None => out.write_all(cell.text.as_bytes())?,
        }
        if column < last {
            let pad = width - cell.text.width() + 2;
            write!(out, "{:pad$}", "")?;
        }
    }
    writeln!(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(table: &Table) -> String {
        let mut out = Vec::new();
        table.print(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn wide_and_combining_characters_align() {
        let mut table = Table::new(&["NAME", "STATE"], false);
        for name in ["每日销售", "cafe\u{301}", "sales"] {
            table.push(vec![name.into(), "ok".into()]);
        }
        assert_eq!(shown(&table), "每日销售  ok\ncafe\u{301}      ok\nsales     ok\n");
    }

    #[test]
    fn columns_align_without_trailing_spaces() {
        let mut table = Table::new(&["ID", "STATE", "NOTE"], false);
        table.push(vec!["a".into(), "running".into(), "".into()]);
        table.push(vec!["größer".into(), "ok".into(), "late".into()]);
        assert_eq!(shown(&table), "a       running\ngrößer  ok       late\n");
    }

    #[test]
    fn sizes_use_binary_units() {
        assert_eq!(size(0), "0.0 KiB");
        assert_eq!(size((1 << 20) - 1), "1023.9 KiB");
        assert_eq!(size(57 << 20), "57.0 MiB");
        assert_eq!(size((3 << 30) + (1 << 29)), "3.5 GiB");
    }

    #[test]
    fn a_template_renders_one_line_per_item() {
        let args = |text: &str| OutputArgs { format: text.parse().unwrap(), ..Default::default() };
        let mut out = Vec::new();
        let body = serde_json::json!({ "id": 7, "tags": ["a", "b"] });
        let template = args("template={{ id }} {{ tags | join('=') }}{{ ended_at }}");
        print_id(&mut out, &template, "run", &7, &body).unwrap();
        print_id(&mut out, &args("yaml"), "run", &7, &body).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "7 a=b\nid: 7\ntags:\n- a\n- b\n");
        assert!("template={{ id".parse::<Format>().is_err());
        assert!("xml".parse::<Format>().unwrap_err().contains("jsonl"));
    }

    #[test]
    fn colour_codes_have_no_width() {
        let mut table = Table::new(&["STATE", "ID"], false);
        table.push(vec![Cell::state("failed"), "a".into()]);
        table.push(vec![Cell::state("succeeded"), "b".into()]);
        assert_eq!(shown(&table), "\x1b[31mfailed\x1b[0m     a\n\x1b[32msucceeded\x1b[0m  b\n");
    }
}
