//! Previews JSON and Markdown files.

use std::fs::File;
use std::io;

use quorate_runtime::protocol::mask::Masks;
use quorate_wire::view::{PreviewKind, PreviewView};

use super::reading::head;

const JSON_BYTES_MAX: usize = 16 << 10;
const MARKDOWN_BYTES_MAX: usize = 64 << 10;

/// Deeper levels of JSON are not indented further.
const INDENT_MAX: usize = 16;

pub(super) fn markdown(file: File, masks: &Masks) -> io::Result<PreviewView> {
    Ok(preview(PreviewKind::Markdown, head(file, masks)?, MARKDOWN_BYTES_MAX))
}

pub(super) fn json(file: File, masks: &Masks) -> io::Result<PreviewView> {
    let (text, is_cut) = head(file, masks)?;
    Ok(preview(PreviewKind::Json, (indent(&text, is_cut, masks), is_cut), JSON_BYTES_MAX))
}

fn preview(kind: PreviewKind, (mut text, is_cut): (String, bool), bytes_max: usize) -> PreviewView {
    let mut preview = PreviewView::new(String::new(), kind);
    preview.truncated = is_cut || text.len() > bytes_max;
    text.truncate(text.floor_char_boundary(bytes_max));
    preview.text = Some(text);
    preview
}

/// Indents the start of a document, and unescapes and masks its strings. Parsing it into a value
/// would need the whole file, and would sort its keys and round its numbers.
fn indent(text: &str, is_cut: bool, masks: &Masks) -> String {
    let (mut out, mut rest, mut depth) = (String::new(), text.trim(), 0_usize);
    let line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_MAX)));
    while let Some(first) = rest.chars().next().filter(|_| out.len() <= JSON_BYTES_MAX) {
        let mut after = &rest[first.len_utf8()..];
        match first {
            '"' => {
                let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
                let Some(Ok(string)) = strings.next() else {
                    // The escapes in a string that was cut could hide a secret.
                    return if is_cut { out } else { out + rest };
                };
                out += &serde_json::Value::String(masks.text(&string)).to_string();
                after = rest[strings.byte_offset()..].trim_start();
            }
            '{' | '[' if after.trim_start().starts_with(['}', ']']) => {
                let (close, later) = after.trim_start().split_at(1);
                out.push(first);
                (out, after) = (out + close, later);
            }
            '{' | '[' | ',' | ':' => {
                depth += usize::from(matches!(first, '{' | '['));
                out.push(first);
                out += &if first == ':' { " ".to_owned() } else { line(depth) };
                after = after.trim_start();
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                out.truncate(out.trim_end().len());
                out += &line(depth);
                out.push(first);
            }
            _ => out.push(first),
        }
        rest = after;
    }
    out
}
