//! Renders diagnostics in the style of a compiler.
//!
//! `annotate-snippets` draws the source excerpts. The first line of a diagnostic is written here,
//! because editors and CI tools recognize `file:line:column: error: message`, and the library puts
//! the position on a separate line.

use std::fmt::{self, Write};
use std::ops::Range;

use annotate_snippets::renderer::{AnsiColor, Style};
use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};
use unicode_width::UnicodeWidthChar;

use crate::diagnostic::{Diagnostic, Severity, Span};

/// Maximum display width of a source excerpt. Longer lines are cut around the diagnostic.
const EXCERPT_WIDTH_MAX: usize = 120;

/// Columns of context shown before the diagnostic in a cut line.
const LEAD_WIDTH: usize = 40;

/// Wider than any excerpt with its label, so that the library does not cut a line again.
const RENDERER_WIDTH: usize = 10_000;

/// The style of each part of a diagnostic. The default has no colours.
#[derive(Clone, Copy, Debug, Default)]
struct Styles {
    strong: Style,
    error: Style,
    warning: Style,
    note: Style,
    faint: Style,
}

const ANSI: Styles = Styles {
    strong: Style::new().bold(),
    error: AnsiColor::Red.on_default().bold(),
    warning: AnsiColor::Yellow.on_default().bold(),
    note: AnsiColor::Cyan.on_default().bold(),
    faint: Style::new().dimmed(),
};

/// Renders diagnostics without colours: `file:line:column: error: message`, the source line with
/// the position underlined, related positions, and the suggested fix.
#[must_use]
pub fn render_text(diagnostics: &[Diagnostic], file: &str, source: &str) -> String {
    render(diagnostics, file, source, &Styles::default())
}

/// Like [`render_text`], with terminal colours.
#[must_use]
pub fn render_ansi(diagnostics: &[Diagnostic], file: &str, source: &str) -> String {
    render(diagnostics, file, source, &ANSI)
}

fn render(diagnostics: &[Diagnostic], file: &str, source: &str, styles: &Styles) -> String {
    let (file, lines) = (printable(file), source.lines().collect::<Vec<_>>());
    let mut out = String::new();
    for diagnostic in diagnostics {
        // Writing to a `String` cannot fail.
        let _ = write_diagnostic(&mut out, diagnostic, &file, &lines, styles);
    }
    out
}

fn write_diagnostic(
    out: &mut String,
    diagnostic: &Diagnostic,
    file: &str,
    lines: &[&str],
    styles: &Styles,
) -> fmt::Result {
    let Diagnostic { severity, span, labels, help, .. } = diagnostic;
    let Styles { strong, error, warning, note, faint } = *styles;
    let (level, colour) = match severity {
        Severity::Error => (Level::ERROR, error),
        Severity::Warning => (Level::WARNING, warning),
        Severity::Note => (Level::NOTE, note),
    };
    let position = span.map(|span| format!("{}:{}:", span.line, span.column)).unwrap_or_default();
    write!(out, "{strong}{file}:{position}{strong:#} {colour}{severity}:{colour:#} ")?;
    writeln!(out, "{strong}{}{strong:#}", printable(&diagnostic.named_message()))?;

    let renderer = Renderer::plain().term_width(RENDERER_WIDTH).line_num(faint).context(note);
    let renderer = renderer.error(error).warning(warning).note(note);
    let primary = span.map(|span| (span, AnnotationKind::Primary, None));
    let related = labels
        .iter()
        .map(|label| (label.span, AnnotationKind::Context, Some(printable(&label.message))));
    let marks: Vec<_> = primary.into_iter().chain(related).collect();
    let digits = |span: &Span| span.line.to_string().len();
    let margin = marks.iter().map(|(span, ..)| digits(span)).max().unwrap_or(0);
    // One snippet per position keeps related positions in their given order, as a cycle needs.
    for (span, kind, label) in marks {
        let Some(line) = lines.get(span.line.saturating_sub(1) as usize) else { continue };
        let (text, range) = excerpt(line, span);
        let snippet = Snippet::source(text)
            .line_start(span.line as usize)
            .annotation(kind.span(range).label(label));
        let drawn = renderer.render(&[Group::with_level(level.clone()).element(snippet)]);
        let indent = 1 + margin - digits(&span);
        // The first row is an empty gutter.
        for row in drawn.lines().skip(1) {
            writeln!(out, "{:indent$}{}", "", row.trim_end())?;
        }
    }
    if let Some(help) = help {
        writeln!(out, " {:margin$} {faint}={faint:#} help: {}", "", printable(help))?;
    }
    if let Some(name) = diagnostic.name.filter(|it| it.severity() == Severity::Error) {
        let help = format!("if you mean this, add {name} to `accept_warnings`");
        writeln!(out, " {:margin$} {faint}={faint:#} help: {help}", "")?;
    }
    Ok(())
}

/// Returns the printable part of a line around a span, and the span's byte range in that part.
/// The range is never empty, and a span that continues on later lines ends with this line.
fn excerpt(line: &str, span: Span) -> (String, Range<usize>) {
    let mut chars: Vec<char> = line.chars().map(visible).collect();
    let start = (span.column as usize).saturating_sub(1).min(chars.len());
    let is_long = count_fitting(&mut chars.iter(), EXCERPT_WIDTH_MAX) < chars.len();
    if start == chars.len() {
        chars.push(' ');
    }
    let lead = count_fitting(&mut chars[..start].iter().rev(), LEAD_WIDTH);
    let from = if is_long { start - lead } else { 0 };
    let fitting = count_fitting(&mut chars[from..].iter(), EXCERPT_WIDTH_MAX);
    let to = (from + fitting).max(start + 1);
    let end =
        if span.end_line == span.line { (span.end_column as usize).saturating_sub(1) } else { to };
    let end = end.clamp(start + 1, to);

    let mut text = String::from(if from > 0 { "..." } else { "" });
    text.extend(&chars[from..start]);
    let first = text.len();
    text.extend(&chars[start..end]);
    let range = first..text.len();
    text.extend(&chars[end..to]);
    if to < chars.len() {
        text.push_str("...");
    }
    (text, range)
}

/// Counts the leading characters that fit in `width` columns. A zero-width character counts as one
/// column, so that the length of an excerpt is bounded too.
fn count_fitting(chars: &mut dyn Iterator<Item = &char>, width: usize) -> usize {
    let mut used = 0;
    chars
        .take_while(|char| {
            used += char.width().unwrap_or(1).max(1);
            used <= width
        })
        .count()
}

fn printable(text: &str) -> String {
    text.chars().map(visible).collect()
}

/// Replaces control characters and text direction overrides, so that a file cannot inject terminal
/// escape sequences or reorder the output.
fn visible(char: char) -> char {
    match char {
        '\t' => ' ',
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '\u{fffd}',
        char if char.is_control() => '\u{fffd}',
        char => char,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Code, parse};

    fn error_at(column: u32, end_column: u32) -> [Diagnostic; 1] {
        let span = Span { line: 1, column, end_line: 1, end_column };
        [Diagnostic::error(Code::BadValue, "bad").at(span, "")]
    }

    #[test]
    fn coloured_output_matches_plain_output() {
        let text = "tasks:\n  - {id: a, needs: b, run: 'true'}\n  - {id: b, needs: a, rnu: 'x'}\n";
        let found = parse(text, Some("w")).unwrap_err();
        let coloured = render_ansi(&found, "w.yaml", text);
        let stripped = regex::Regex::new(r"\x1b\[[0-9;]*m").unwrap().replace_all(&coloured, "");
        assert_ne!(coloured, stripped);
        assert_eq!(stripped, render_text(&found, "w.yaml", text));
        let first = "w.yaml:2:20: error: dependency cycle: a -> b -> a\n";
        assert!(stripped.starts_with(first), "{stripped}");
        let beside = format!(" | {}- `b` needs `a`\n", " ".repeat(19));
        assert!(stripped.contains(&beside), "{stripped}");
    }

    #[test]
    fn carets_line_up_under_wide_characters() {
        let shown = render_text(&error_at(5, 7), "w", "名前: 任务");
        assert_eq!(shown, "w:1:5: error: bad\n 1 | 名前: 任务\n   |       ^^^^\n");
    }

    #[test]
    fn long_lines_are_cut_by_display_width() {
        let line = format!("{0}xx{0}", "宽".repeat(500));
        let (before, after, indent) = ("宽".repeat(20), "宽".repeat(39), " ".repeat(43));
        assert_eq!(
            render_text(&error_at(501, 503), "w", &line),
            format!("w:1:501: error: bad\n 1 | ...{before}xx{after}...\n   | {indent}^^\n")
        );
    }

    #[test]
    fn control_characters_are_replaced() {
        let shown = render_text(&error_at(1, 2), "w\x1b", "a\x1b\u{9b}\u{202e}");
        let expected = "w\u{fffd}:1:1: error: bad\n 1 | a\u{fffd}\u{fffd}\u{fffd}\n   | ^\n";
        assert_eq!(shown, expected);
    }

    #[test]
    fn every_column_gets_a_caret() {
        for line in ["\n".to_owned(), format!("{}名", " ".repeat(60)), "x".repeat(120)] {
            for column in 0..130 {
                let shown = render_text(&error_at(column, column), "w", &line);
                assert!(shown.ends_with("^\n"), "{shown}");
            }
        }
    }
}
