//! Makes text safe to show on a terminal.
//!
//! A control character is written as its JSON escape, such as `\u001b`. JSON that passes through
//! these functions therefore keeps its meaning.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Whether a character can move the cursor, start a sequence, break a line or reorder text.
pub fn is_unsafe(char: char) -> bool {
    char.is_control()
        || matches!(
            char,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Escapes text that must stay on one line.
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, |_| 0)
}

/// Escapes text that may have several lines.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, layout_bytes)
}

/// Like [`line()`], but keeps colours.
pub fn styled_line(text: &str) -> Cow<'_, str> {
    escape(text, style_bytes)
}

/// Like [`lines`], but keeps colours.
pub fn styled_lines(text: &str) -> Cow<'_, str> {
    escape(text, |rest| layout_bytes(rest) + style_bytes(rest))
}

/// Prepares a task's output. Colours, tabs and carriage returns stay. Other complete sequences,
/// such as those for the cursor, the title and the clipboard, are removed.
pub fn task_output(text: &str) -> String {
    let (mut kept, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find('\x1b') {
        kept.push_str(&rest[..at]);
        rest = &rest[at..];
        let bytes = sequence_bytes(rest);
        if bytes.is_none() || style_bytes(rest) > 0 {
            kept.push_str(&rest[..bytes.unwrap_or(1)]);
        }
        rest = &rest[bytes.unwrap_or(1)..];
    }
    kept.push_str(rest);
    escape(&kept, |rest| usize::from(rest.starts_with(['\t', '\r'])) + style_bytes(rest))
        .into_owned()
}

/// Escapes the unsafe characters. `keep` returns how many bytes may stay at such a character.
fn escape(text: &str, keep: impl Fn(&str) -> usize) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let (mut shown, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((at, char)) = rest.char_indices().find(|&(_, char)| is_unsafe(char)) {
        let kept = keep(&rest[at..]);
        shown.push_str(&rest[..at + kept]);
        match (kept, char) {
            (1.., _) => {}
            (0, '\n') => shown.push_str("\\n"),
            (0, '\r') => shown.push_str("\\r"),
            (0, '\t') => shown.push_str("\\t"),
            (0, _) => write!(shown, "\\u{:04x}", u32::from(char)).expect("a String accepts text"),
        }
        rest = &rest[at + kept.max(char.len_utf8())..];
    }
    (shown + rest).into()
}

fn layout_bytes(text: &str) -> usize {
    usize::from(text.starts_with(['\n', '\t']))
}

/// Returns the length of the colour sequence (SGR) that starts the text, or 0.
fn style_bytes(text: &str) -> usize {
    let Some(rest) = text.strip_prefix("\x1b[") else { return 0 };
    let rest = rest.trim_start_matches(|char| matches!(char, '0'..='9' | ';' | ':'));
    rest.strip_prefix('m').map_or(0, |rest| text.len() - rest.len())
}

/// Returns the length of the ECMA-48 sequence that starts the text, if it is complete.
fn sequence_bytes(text: &str) -> Option<usize> {
    let body = text.strip_prefix('\x1b')?;
    let is_final = |char| matches!(char, '0'..='~');
    let rest = if let Some(control) = body.strip_prefix('[') {
        control.trim_start_matches(|char| matches!(char, ' '..='?')).strip_prefix(is_final)
    } else if let Some(string) = body.strip_prefix([']', 'P', 'X', '^', '_']) {
        let end = &string[string.find(['\x07', '\x1b'])?..];
        end.strip_prefix('\x07').or_else(|| end.strip_prefix("\x1b\\"))
    } else {
        body.trim_start_matches(|char| matches!(char, ' '..='/')).strip_prefix(is_final)
    };
    Some(text.len() - rest?.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_become_json_escapes() {
        let text = "é\x1b[31m\n\t\r\x7f\u{9b}\u{202e}日";
        let shown = line(text);
        assert_eq!(shown, r"é\u001b[31m\n\t\r\u007f\u009b\u202e日");
        assert_eq!(serde_json::from_str::<String>(&format!("\"{shown}\"")).unwrap(), text);
        assert_eq!(lines("a\n\tb\x1b[0m\r"), "a\n\tb\\u001b[0m\\r");
        assert_eq!(styled_line("\x1b[1;31ma\n\x1b[2J"), "\x1b[1;31ma\\n\\u001b[2J");
    }

    #[test]
    fn task_output_keeps_only_colours() {
        for (text, shown) in [
            ("\x1b[38;5;9mred\x1b[m\t50%\r", "\x1b[38;5;9mred\x1b[m\t50%\r"),
            ("a\x1b]0;title\x07b\x1b]52;c;eA==\x1b\\c", "abc"),
            ("a\x1b[2A\x1b[?25l\x1b[>4;2m\x1bc\x1b(0b", "ab"),
            ("a\x1b]0;open", "a\\u001b]0;open"),
            ("a\x1b\x1b[2J[2J\u{9b}2J\x08", "a\\u001b[2J\\u009b2J\\u0008"),
        ] {
            assert_eq!(task_output(text), shown);
        }
    }
}
