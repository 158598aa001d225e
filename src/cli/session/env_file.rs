//! Parses `NAME=VALUE` files, also known as dotenv files.
//!
//! Values are literal: `$NAME` is not expanded. Errors never quote a line, which may hold a secret.

use std::path::Path;

use quorate_spec::Warning;

use super::accepted::refuse;
use super::exit::{Exit, Failure};
use super::text_file;

/// One assignment.
#[derive(PartialEq, Eq)]
struct Entry {
    name: String,
    value: String,
    line: usize,
    /// Whether a shell would expand a variable or a command in the value.
    has_reference: bool,
}

/// Reads the assignments of a file, in order.
///
/// # Errors
///
/// Fails if the file cannot be read, or a line is not an assignment.
pub(crate) fn read(path: &Path) -> anyhow::Result<Vec<(String, String)>> {
    assignments(path, &text_file::read(path)?)
}

/// Like [`read`], for the contents of the file at `path`.
///
/// # Errors
///
/// Fails if a line is not an assignment.
pub(crate) fn assignments(path: &Path, text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let file = path.display();
    let entries = parse(text).map_err(|(line, problem)| {
        Failure::new(Exit::Usage, format!("{file}:{line}: {problem}"))
    })?;
    for Entry { name, line, .. } in entries.iter().filter(|entry| entry.has_reference) {
        refuse(
            Warning::LiteralEnvFileVariable,
            format_args!(
                "{file}:{line}: `$` in the value of {name} is not expanded; write the whole \
                 value, in single quotes if it has a `$`"
            ),
        )?;
    }
    Ok(entries.into_iter().map(|entry| (entry.name, entry.value)).collect())
}

/// Returns whether the first line with content is an assignment.
pub(crate) fn starts_with_assignment(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    lines.find(|line| !line.is_empty() && !line.starts_with('#')).and_then(split).is_some()
}

/// Splits a line into the name and everything after `=`.
fn split(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let name = name.trim();
    let exported = name.strip_prefix("export").filter(|rest| rest.starts_with(char::is_whitespace));
    let name = exported.map_or(name, str::trim_start);
    let is_name =
        !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c));
    is_name.then_some((name, value))
}

fn parse(text: &str) -> Result<Vec<Entry>, (usize, String)> {
    let (mut entries, mut lines) = (Vec::new(), (1..).zip(text.lines()));
    while let Some((line, content)) = lines.next() {
        let content = content.trim_start();
        if content.is_empty() || content.starts_with('#') {
            continue;
        }
        let (name, raw) = split(content).ok_or_else(|| (line, "expected NAME=VALUE".to_owned()))?;
        let start = raw.trim_start();
        let (value, has_reference) = match start.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let mut more = lines.by_ref().map(|(_, content)| content);
                quoted(quote, &start[1..], &mut more)
                    .map_err(|problem| (line, format!("the value of {name} {problem}")))?
            }
            Some('“' | '‘') if start.trim_end().ends_with(['”', '’']) => {
                let problem = format!("the value of {name} is in curly quotes; use \" or '");
                return Err((line, problem));
            }
            Some(_) | None => {
                let comment = [" #", "\t#"].iter().filter_map(|mark| raw.find(mark)).min();
                let value = raw[..comment.unwrap_or(raw.len())].trim();
                (value.to_owned(), value.split('$').skip(1).any(is_reference))
            }
        };
        entries.push(Entry { name: name.to_owned(), value, line, has_reference });
    }
    Ok(entries)
}

/// Returns whether the text after a `$` makes it a reference in a shell.
fn is_reference(after: &str) -> bool {
    after.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c))
}

/// Reads a quoted value, which may continue on `more` lines. Also returns whether it has a
/// reference.
fn quoted<'a>(
    quote: char,
    first: &'a str,
    more: &mut dyn Iterator<Item = &'a str>,
) -> Result<(String, bool), &'static str> {
    let (mut value, mut has_reference, mut chars) = (String::new(), false, first.chars());
    loop {
        match chars.next() {
            None => {
                chars = more.next().ok_or("has no closing quote")?.chars();
                value.push('\n');
            }
            Some(c) if c == quote => break,
            Some('\\') if quote == '"' => {
                let escaped = match chars.clone().next() {
                    Some('n') => Some('\n'),
                    Some('r') => Some('\r'),
                    Some('t') => Some('\t'),
                    other => other.filter(|c| "\"\\$".contains(*c)),
                };
                value.push(escaped.unwrap_or('\\'));
                if escaped.is_some() {
                    chars.next();
                }
            }
            Some(c) => {
                has_reference |= c == '$' && quote == '"' && is_reference(chars.as_str());
                value.push(c);
            }
        }
    }
    let rest = chars.as_str().trim();
    if rest.is_empty() || rest.starts_with('#') {
        return Ok((value, has_reference));
    }
    Err("continues after its closing quote; put the whole value in one pair of quotes")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> String {
        let entries = parse(text).unwrap();
        assert_eq!(entries.iter().map(|entry| &entry.name).collect::<Vec<_>>(), ["A"], "{text}");
        entries[0].value.clone()
    }

    #[test]
    fn reads_values_as_people_write_them() {
        for (text, expected) in [
            ("# comment\n\n  export A = one two  # comment\n", "one two"),
            ("A=", ""),
            ("A= # comment", ""),
            ("A=#fff", "#fff"),
            ("A=http://host/?a=b#top", "http://host/?a=b#top"),
            ("A=it's", "it's"),
            (r"A='C:\new # $HOME' # comment", r"C:\new # $HOME"),
            (r#"A="a\n\"b\" \$c \d""#, "a\n\"b\" $c \\d"),
            ("A=\"one\n# two\nB=three\"", "one\n# two\nB=three"),
        ] {
            assert_eq!(value(text), expected, "{text}");
        }
    }

    #[test]
    fn errors_have_the_line_and_not_the_value() {
        for (text, line) in [
            ("A=1\nhunter2", 2),
            ("\n\nA='hunter2\nB=2", 3),
            ("A='a'hunter2", 1),
            ("A=“hunter2”", 1),
        ] {
            let (found, problem) = parse(text).err().unwrap();
            assert_eq!(found, line, "{text}");
            assert!(!problem.contains("hunter2"), "{problem}");
        }
    }

    #[test]
    fn notices_references_that_a_shell_would_expand() {
        let entries = parse("A=$B\nA=\"${B}\"\nA='$B'\nA=\"\\$B\"\nA=5$").unwrap();
        let found: Vec<_> = entries.iter().map(|entry| entry.has_reference).collect();
        assert_eq!(found, [true, true, false, false, false]);
    }
}
