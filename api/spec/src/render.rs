//! Renders diagnostics in the style of a compiler.

use std::fmt::Write;

use crate::diagnostic::{Diagnostic, Label, Severity, Span};

/// Maximum width of a source excerpt. Longer lines are cut around the diagnostic.
const LINE_CHARS_MAX: usize = 120;

/// Columns of context shown before the diagnostic in a cut line.
const LEAD_CHARS: usize = 40;

/// The escape sequences for each part of a diagnostic.
#[derive(Clone, Copy, Debug, Default)]
struct Colours {
    strong: &'static str,
    error: &'static str,
    warning: &'static str,
    note: &'static str,
    faint: &'static str,
    plain: &'static str,
}

const ANSI: Colours = Colours {
    strong: "\x1b[1m",
    error: "\x1b[1;31m",
    warning: "\x1b[1;33m",
    note: "\x1b[1;36m",
    faint: "\x1b[2m",
    plain: "\x1b[0m",
};

impl Colours {
    fn of(self, severity: Severity) -> &'static str {
        match severity {
            Severity::Error => self.error,
            Severity::Warning => self.warning,
            Severity::Note => self.note,
        }
    }
}

/// Renders diagnostics without colours: `file:line:column: error: message`, the source line with
/// the position underlined, related positions, and the suggested fix.
#[must_use]
pub fn render_text(diagnostics: &[Diagnostic], file: &str, source: &str) -> String {
    render(diagnostics, file, source, Colours::default())
}

/// Like [`render_text`], with terminal colours.
#[must_use]
pub fn render_ansi(diagnostics: &[Diagnostic], file: &str, source: &str) -> String {
    render(diagnostics, file, source, ANSI)
}

fn render(diagnostics: &[Diagnostic], file: &str, source: &str, colours: Colours) -> String {
    let mut page = Page { out: String::new(), lines: source.lines().collect(), colours, margin: 0 };
    for found in diagnostics {
        // Writing to a `String` cannot fail.
        let _ = page.finding(found, file);
    }
    page.out
}

/// The output so far and the source lines.
struct Page<'s> {
    out: String,
    lines: Vec<&'s str>,
    colours: Colours,
    /// The width of the largest line number in the current diagnostic.
    margin: usize,
}

impl Page<'_> {
    fn finding(&mut self, found: &Diagnostic, file: &str) -> std::fmt::Result {
        let Diagnostic { severity, message, span, labels, help, .. } = found;
        let Colours { strong, plain, .. } = self.colours;
        let (colour, message) = (self.colours.of(*severity), printable(message));
        let place = span.map(|span| format!("{}:{}:", span.line, span.column)).unwrap_or_default();
        let out = &mut self.out;
        writeln!(
            out,
            "{strong}{file}:{place}{plain} {colour}{severity}:{plain} {strong}{message}{plain}"
        )?;
        let last =
            labels.iter().map(|label| label.span.line).chain(span.map(|span| span.line)).max();
        self.margin = last.map_or(0, |line| line.to_string().len());
        if let Some(span) = span {
            self.excerpt(*span, colour, '^', "")?;
        }
        for Label { span, message } in labels {
            self.excerpt(*span, self.colours.note, '-', &printable(message))?;
        }
        let (margin, Colours { faint, plain, .. }) = (self.margin, self.colours);
        help.iter().try_for_each(|help| {
            writeln!(self.out, " {:margin$} {faint}={plain} help: {}", "", printable(help))
        })
    }

    /// Writes a source line with the span underlined by `mark`, followed by `message`.
    fn excerpt(&mut self, span: Span, colour: &str, mark: char, message: &str) -> std::fmt::Result {
        let Some(line) = self.lines.get(span.line.saturating_sub(1) as usize) else {
            return Ok(());
        };
        let (shown, before, width) = excerpt(line, span);
        let (margin, Colours { faint, plain, .. }) = (self.margin, self.colours);
        let marks = mark.to_string().repeat(width);
        let space = if message.is_empty() { "" } else { " " };
        writeln!(self.out, " {faint}{:margin$} |{plain} {shown}", span.line)?;
        let marked = format!("{colour}{marks}{space}{message}{plain}");
        writeln!(self.out, " {faint}{:margin$} |{plain} {:before$}{marked}", "", "")
    }
}

/// Returns the part of a line around a span, and the span's column and width in it. Assumes one
/// column per character.
fn excerpt(line: &str, span: Span) -> (String, usize, usize) {
    let column = (span.column as usize).saturating_sub(1);
    let length = line.chars().count();
    let end = if span.end_line == span.line {
        (span.end_column as usize).saturating_sub(1)
    } else {
        length
    };
    let from = if length > LINE_CHARS_MAX { column.saturating_sub(LEAD_CHARS) } else { 0 };
    let to = from + LINE_CHARS_MAX;
    let mut shown: String = line.chars().skip(from).take(LINE_CHARS_MAX).map(visible).collect();
    if from > 0 {
        shown.insert_str(0, "...");
    }
    if length > to {
        shown.push_str("...");
    }
    let before = if from > 0 { column - from + "...".len() } else { column };
    let width = end.min(to).saturating_sub(column).max(1);
    (shown.trim_end().to_owned(), before, width)
}

fn printable(text: &str) -> String {
    text.chars().map(visible).collect()
}

/// Replaces control characters, so that a file cannot inject terminal escape sequences.
fn visible(char: char) -> char {
    match char {
        '\t' => ' ',
        char if char.is_control() => '\u{fffd}',
        char => char,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    #[test]
    fn coloured_output_matches_plain_output() {
        let text = "tasks:\n  - {id: a, needs: b, run: 'true'}\n  - {id: b, needs: a, rnu: 'x'}\n";
        let found = parse(text, Some("w")).unwrap_err();
        let coloured = render_ansi(&found, "w.yaml", text);
        let stripped = [ANSI.strong, ANSI.error, ANSI.warning, ANSI.note, ANSI.faint, ANSI.plain]
            .iter()
            .fold(coloured.clone(), |text, colour| text.replace(colour, ""));
        assert_ne!(coloured, stripped);
        assert_eq!(stripped, render_text(&found, "w.yaml", text));
        let first = "w.yaml:2:20: error: dependency cycle: a -> b -> a\n";
        assert!(stripped.starts_with(first), "{stripped}");
        let beside = format!(" | {}- `b` needs `a`\n", " ".repeat(19));
        assert!(stripped.contains(&beside), "{stripped}");
    }
}
