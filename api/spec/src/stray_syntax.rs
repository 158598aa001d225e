//! Detects what pasted text brings into a file: invisible characters, code fences, merge conflict
//! markers and comments in JSON. The parser reports only their effect, often on another line.

use crate::diagnostic::{Code, Diagnostic, Span};
use crate::document::{self, Node, Scalar, Style, Value};
use crate::project::Mention;
use crate::report::Report;
use crate::warning::Warning;

/// A character that looks like YAML syntax, or like nothing at all.
#[derive(Clone, Copy, Debug)]
struct Lookalike {
    found: char,
    name: &'static str,
    /// The text that the author meant.
    meant: &'static str,
    fix: &'static str,
}

impl Lookalike {
    fn of(found: char) -> Option<Self> {
        const SPACE: &str = "replace it with an ordinary space";
        let (name, meant, fix) = match found {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("non-breaking space", " ", SPACE),
            '\u{3000}' => ("full-width space", " ", SPACE),
            '\u{2000}'..='\u{200a}' | '\u{205f}' => ("typographic space", " ", SPACE),
            '\u{200b}' | '\u{2060}' => ("zero-width space", "", "delete it"),
            '\u{feff}' => ("byte-order mark", "", "delete it"),
            '\u{ff1a}' => ("full-width colon", ": ", "replace it with `:` and a space"),
            '\u{2013}' | '\u{2014}' => ("typographic dash", "-", "replace it with `-`"),
            _ => return None,
        };
        Some(Self { found, name, meant, fix })
    }

    fn invisible(found: char) -> Option<Self> {
        Self::of(found).filter(|lookalike| lookalike.meant.trim().is_empty())
    }

    fn describe(&self, line: u32) -> String {
        format!("{} (U+{:04X}) on line {line}", self.name, u32::from(self.found))
    }

    fn error(&self, span: Span) -> Diagnostic {
        let found = Diagnostic::error(Code::Syntax, self.describe(span.line));
        found.with_help(self.fix).at(span, "")
    }
}

/// Parses a document. If pasted text causes a syntax error, the error names that text.
///
/// # Errors
///
/// Returns the first syntax error or exceeded limit.
pub(crate) fn read(text: &str) -> Result<Node<'_>, Vec<Diagnostic>> {
    document::read(text).map_err(|found| {
        let cause = (found.code == Code::Syntax).then(|| {
            foreign_line(text)
                .or_else(|| proven_lookalike(text, &found))
                .or_else(|| missing_space(text, &found))
        });
        vec![cause.flatten().unwrap_or(found)]
    })
}

/// Adds the likely cause to the diagnostics of a document that parsed but was rejected.
pub(crate) fn explain(text: &str, mut found: Vec<Diagnostic>) -> Vec<Diagnostic> {
    if let Some(cause) = foreign_line(text) {
        return vec![cause];
    }
    if text.is_ascii() {
        return found;
    }
    let lines: Vec<&str> = without_mark(text).lines().collect();
    for error in found.iter_mut().filter(|found| found.is_fatal()) {
        let Some(span) = error.span else { continue };
        let Some(line) = lines.get(span.line.saturating_sub(1) as usize) else { continue };
        let end = if span.end_line == span.line { span.end_column } else { u32::MAX };
        let chars = line.chars().take(end.saturating_sub(1) as usize);
        let mut chars = chars.skip(span.column.saturating_sub(1) as usize);
        if let Some(stray) = chars.find_map(Lookalike::invisible) {
            let hint = format!("there is a {}; {}", stray.describe(span.line), stray.fix);
            let other = error.help.take().map(|help| format!("; otherwise, {help}"));
            error.help = Some(hint + &other.unwrap_or_default());
        }
    }
    found
}

/// Warns about pasted text that silently became part of a value in a valid document.
pub(crate) fn warn(text: &str, root: &Node<'_>, scripts: &[Mention<'_>], report: &mut Report<'_>) {
    if let Some(comment) = json_comment(text) {
        let help = "remove the comment; it is read as part of a key or a value";
        let found = Diagnostic::remark(Warning::JsonComment, comment.message);
        report.add(Diagnostic { span: comment.span, ..found }.with_help(help));
    }
    if text.is_ascii() {
        return;
    }
    let in_script =
        || scripts.iter().find_map(|found| Some((found.place, unquoted_in_script(found.script)?)));
    if let Some((place, (stray, context))) = at_edge_of_value(root).or_else(in_script) {
        let mut span = report.locate(place, context);
        if span != place.span || context.len() == place.to - place.from {
            let before = context.chars().take_while(|c| *c != stray.found).count();
            span.column = span.column.saturating_add(u32::try_from(before).unwrap_or(0));
            span.end_column = span.column.saturating_add(1);
        }
        let help = format!("{}, or put the text in quotes if it is intended", stray.fix);
        let found = Diagnostic::remark(Warning::LookalikeCharacter, stray.describe(span.line));
        report.add(found.at(span, "").with_help(help));
    }
}

/// An invisible character, and the line or value that contains it.
type Stray<'t> = (Lookalike, &'t str);

/// Finds an unquoted value that starts or ends with an invisible character.
fn at_edge_of_value<'n>(node: &'n Node<'_>) -> Option<(document::Place, Stray<'n>)> {
    match &node.value {
        Value::Scalar(Scalar { text, style, .. }) if *style == Style::Plain => {
            let mut edges = text.chars().next().into_iter().chain(text.chars().next_back());
            Some((node.place, (edges.find_map(Lookalike::invisible)?, text.as_ref())))
        }
        Value::Scalar(_) => None,
        Value::List(items) => items.iter().find_map(at_edge_of_value),
        Value::Map(entries) => entries.iter().find_map(|(_, value)| at_edge_of_value(value)),
    }
}

/// Finds an invisible character outside quotes and comments, where it does not separate words.
fn unquoted_in_script(script: &str) -> Option<Stray<'_>> {
    // A here-document is data.
    let (code, mut quote) = (script.split("<<").next().unwrap_or(script), None);
    for line in code.lines() {
        for c in line.chars() {
            match (quote, c) {
                (None, '#') => break,
                (None, '"' | '\'') => quote = Some(c),
                (Some(open), _) => quote = quote.filter(|_| open != c),
                // Chinese and Japanese text has full-width spaces between words.
                (None, '\u{3000}') => {}
                (None, _) => {
                    if let Some(stray) = Lookalike::invisible(c) {
                        return Some((stray, line));
                    }
                }
            }
        }
    }
    None
}

/// Returns the pasted text that most likely made a YAML, JSON or TOML file invalid.
#[must_use]
pub fn likely_cause(text: &str) -> Option<Diagnostic> {
    foreign_line(text).or_else(|| {
        let text = without_mark(text);
        let (at, stray) = in_structure(text).next()?;
        Some(stray.error(Span::after(&text[..at], 1)))
    })
}

fn without_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// Finds a line that is not part of the file's language.
fn foreign_line(text: &str) -> Option<Diagnostic> {
    let marked = (1..).zip(without_mark(text).lines()).find_map(|(line, content)| {
        let (what, help) = if content.starts_with("```") {
            ("Markdown code fence", "delete the lines that start with ```")
        } else if content.starts_with("<<<<<<<") {
            ("merge conflict marker", "resolve the conflict")
        } else {
            return None;
        };
        let span = Span { line, column: 1, end_line: line, end_column: 4 };
        let found = Diagnostic::error(Code::Syntax, format!("{what} on line {line}"));
        Some(found.with_help(help).at(span, ""))
    });
    marked.or_else(|| json_comment(text))
}

/// Finds a `//` or `/*` comment in a JSON object. A YAML parser may read it as part of a value.
#[must_use]
pub fn json_comment(text: &str) -> Option<Diagnostic> {
    let text = without_mark(text);
    let inner = skip_comments(text).strip_prefix('{')?;
    // A YAML flow mapping with unquoted keys may well have an unquoted `/*`.
    skip_comments(inner).strip_prefix('"')?;
    let (mut quote, mut previous, mut chars) = (None, ' ', text.char_indices());
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (Some('"'), '\\') => drop(chars.next()),
            (Some(open), _) => quote = quote.filter(|_| open != c),
            (None, '"' | '\'') => quote = Some(c),
            (None, '#') if previous.is_whitespace() => quote = Some('\n'),
            (None, '/')
                if !matches!(previous, ':' | '/') && text[at + 1..].starts_with(['/', '*']) =>
            {
                let found = Diagnostic::error(Code::Syntax, "JSON has no comments");
                let help = "remove the comment, or start it with `#` as in YAML";
                return Some(found.with_help(help).at(Span::after(&text[..at], 2), ""));
            }
            (None, _) => {}
        }
        previous = c;
    }
    None
}

fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            Some(_) | None => return text,
        };
        text = text.split_once(end).map_or("", |(_, rest)| rest);
    }
}

/// Returns the lookalike that causes a syntax error. Scripts and descriptions may contain such
/// characters on purpose, so the error must go away when they are replaced.
fn proven_lookalike(text: &str, error: &Diagnostic) -> Option<Diagnostic> {
    let (text, line) = (without_mark(text), error.span?.line);
    let end: usize = text.split_inclusive('\n').take(line as usize).map(str::len).sum();
    let strays: Vec<(usize, Lookalike)> = in_structure(&text[..end]).collect();
    // Parsing stops at the first error, so its cause is the nearest line that has a lookalike.
    let start = text[..strays.last()?.0].rfind('\n').unwrap_or(0);
    let (at, stray) = strays.iter().find(|(at, _)| *at >= start)?;
    let (mut repaired, mut from) = (String::new(), 0);
    for (at, stray) in &strays {
        repaired.extend([&text[from..*at], stray.meant]);
        from = at + stray.found.len_utf8();
    }
    repaired.push_str(&text[from..]);
    let span = Span::after(&text[..*at], 1);
    parses_beyond(&repaired, line).then(|| stray.error(span))
}

/// Returns the `key:value` that causes a syntax error. The parser notices it only at the next key.
fn missing_space(text: &str, error: &Diagnostic) -> Option<Diagnostic> {
    let (text, line) = (without_mark(text), error.span?.line);
    let (mut offset, mut last) = (0, None);
    for content in text.split_inclusive('\n').take(line as usize) {
        let key = content.trim_start_matches([' ', '-']);
        let rest = key.trim_start_matches(|c: char| c.is_alphanumeric() || "_-".contains(c));
        let value = rest.strip_prefix(':').filter(|_| rest.len() < key.len());
        if value.is_some_and(|value| value.starts_with(|c: char| !c.is_whitespace())) {
            last = Some(offset + content.len() - rest.len());
        }
        offset += content.len();
    }
    let (before, after) = text.split_at(last?);
    let span = Span::after(before, 1);
    let message = format!("missing space after the colon on line {}", span.line);
    let found = Diagnostic::error(Code::Syntax, message);
    parses_beyond(&format!("{before}: {}", &after[1..]), line)
        .then(|| found.with_help("write `key: value`").at(span, ""))
}

fn parses_beyond(text: &str, line: u32) -> bool {
    document::read(text).err().is_none_or(|found| found.span.is_some_and(|span| span.line > line))
}

/// Yields the lookalikes in indentation, list markers and keys, and directly after keys.
fn in_structure(text: &str) -> impl Iterator<Item = (usize, Lookalike)> {
    let mut offset = 0;
    text.split_inclusive('\n').flat_map(move |line| {
        let is_blank = |c: char| c == ' ' || Lookalike::invisible(c).is_some();
        let is_key = |c: char| c.is_alphanumeric() || "_-.\"'".contains(c) || is_blank(c);
        let content = line.trim_start_matches(|c| is_blank(c) || "-\u{2013}\u{2014}".contains(c));
        let value = content.trim_start_matches(is_key).strip_prefix([':', '=', '\u{ff1a}']);
        let rest = value.map_or(content, |value| value.trim_start_matches(is_blank));
        let start = offset;
        offset += line.len();
        let chars = line[..line.len() - rest.len()].char_indices();
        chars.filter_map(move |(at, c)| Some((start + at, Lookalike::of(c)?)))
    })
}
