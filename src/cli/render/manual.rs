//! Renders Markdown documents as plain text for a terminal.

use std::fmt::Write as _;

/// Maximum line width.
pub const WIDTH: usize = 92;

/// Width of a table's first column.
pub const MARGIN: usize = 18;

/// Converts Markdown to plain text.
pub fn text(markdown: &str) -> String {
    let (mut out, mut is_code) = (String::new(), false);
    let mut lines = markdown.lines().peekable();
    while let Some(line) = lines.next() {
        if line.starts_with("```") {
            is_code = !is_code;
        } else if is_code {
            push(&mut out, &format!("    {line}"));
        } else if let Some(heading) = line.strip_prefix('#') {
            push(&mut out, &plain(heading.trim_start_matches(['#', ' '])).to_uppercase());
        } else if line.starts_with('|') {
            // Skip a table's header row and its separator.
            let next = lines.peek().is_some_and(|next| next.starts_with("|-"));
            if !next && !line.starts_with("|-") {
                push_row(&mut out, line);
            }
        } else {
            push_wrapped(&mut out, "", &plain(line), 0);
        }
    }
    out
}

fn push(out: &mut String, line: &str) {
    writeln!(out, "{}", line.trim_end()).expect("writing to a String cannot fail");
}

/// Writes a table row: the first cell on the left, the other cells joined on the right.
fn push_row(out: &mut String, row: &str) {
    let row = row.replace("\\|", "\u{1}");
    let cells = row.trim_matches('|').split('|').map(|cell| plain(cell.trim()));
    let cells: Vec<String> = cells.map(|cell| cell.replace('\u{1}', "|")).collect();
    let Some((first, rest)) = cells.split_first() else { return };
    let rest: Vec<&str> = rest.iter().map(String::as_str).filter(|cell| !cell.is_empty()).collect();
    let (first, rest) = (format!("  {first}"), rest.join("; "));
    if first.chars().count() < MARGIN {
        return push_wrapped(out, &first, &rest, MARGIN);
    }
    push(out, &first);
    push_wrapped(out, "", &rest, MARGIN);
}

/// Writes `beside`, then `text` wrapped and indented to `margin`.
pub fn push_wrapped(out: &mut String, beside: &str, text: &str, margin: usize) {
    let mut line = format!("{beside:margin$}");
    if margin > 0 && beside.chars().count() >= margin {
        line.push(' ');
    }
    let mut is_started = false;
    for word in text.split_whitespace() {
        if is_started && line.chars().count() + 1 + word.chars().count() > WIDTH {
            push(out, &line);
            line = " ".repeat(margin);
            is_started = false;
        }
        if is_started {
            line.push(' ');
        }
        line.push_str(word);
        is_started = true;
    }
    push(out, &line);
}

/// Removes inline formatting and link targets.
fn plain(text: &str) -> String {
    let text = text.replace('`', "").replace("**", "");
    let (mut out, mut rest) = (String::new(), text.as_str());
    while let Some((before, after)) = rest.split_once("](") {
        let (before, name) = before.rsplit_once('[').unwrap_or((before, ""));
        out.extend([before, name]);
        rest = after.split_once(')').map_or("", |(_, after)| after);
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_markdown_as_plain_text() {
        let markdown = "# One\nSay `a[0]` or [b](c.md).\n\n```sh\nls\n```\n\n\
                        | key | |\n|---|---|\n| `x` | a \\| b |\n";
        let shown = "ONE\nSay a[0] or b.\n\n    ls\n\n  x               a | b\n";
        assert_eq!(text(markdown), shown);
    }
}
