//! Renders the Markdown of descriptions.
//!
//! The output has only the tags that this module writes, and all text is escaped. HTML stays text,
//! an image becomes a link, and a link needs one of [`SCHEMES`]. Indentation does not make a code
//! block, because a description is often an indented docstring.

use std::iter::Peekable;
use std::str::Lines;

use super::Markup;

const SCHEMES: [&str; 3] = ["https://", "http://", "mailto:"];

/// Maximum nesting of emphasis and links.
const DEPTH_MAX: usize = 4;

/// The most bytes between two marks. This bounds the search for a mark that is never closed.
const SPAN_BYTES_MAX: usize = 2_000;

const EMPHASIS: [(&str, &str); 5] =
    [("**", "strong"), ("__", "strong"), ("~~", "s"), ("*", "em"), ("_", "em")];

type Rest<'a> = Peekable<Lines<'a>>;

pub(crate) fn render(text: &str) -> Markup {
    let (mut out, mut lines) = (String::new(), text.lines().peekable());
    while let Some(line) = lines.next() {
        let text = line.trim();
        if let Some(fence) = fence(text) {
            let code = lines.by_ref().take_while(|line| !line.trim_start().starts_with(fence));
            let code: Vec<_> = code.map(|it| &it[indent(it).min(indent(line))..]).collect();
            out += &format!("<pre tabindex=\"0\">{}</pre>", escape(&code.join("\n")));
        } else if let Some((level, title)) = heading(text) {
            // The page has the first level, and its sections the second.
            out += &format!("<h{0}>{1}</h{0}>", (level + 2).min(6), inline(title, 0));
        } else if is_rule(text) {
            out += "<hr>";
        } else if item(text).is_some() {
            list(line, &mut lines, &mut out);
        } else if text.contains('|') && lines.next_if(|next| is_table_rule(next)).is_some() {
            table(text, &mut lines, &mut out);
        } else if let Some(first) = text.strip_prefix('>') {
            let more = std::iter::from_fn(|| lines.next_if(|it| it.trim_start().starts_with('>')));
            let more = more.map(|line| &line.trim_start()[1..]);
            let quote = [first].into_iter().chain(more).collect::<Vec<_>>().join(" ");
            out += &format!("<blockquote>{}</blockquote>", inline(quote.trim(), 0));
        } else if !text.is_empty() {
            out += &format!("<p>{}</p>", inline(&paragraph(text, &mut lines), 0));
        }
    }
    Markup(out)
}

/// Renders the first heading or paragraph, for a list or a header.
pub(crate) fn summary(text: &str) -> Markup {
    Markup(inline(&first_block(text).0, 0))
}

/// Whether the Markdown is longer than its [`summary`].
pub(crate) fn is_long(text: &str) -> bool {
    first_block(text).1
}

fn first_block(text: &str) -> (String, bool) {
    let mut lines = text.trim().lines().peekable();
    let first = lines.next().unwrap_or_default();
    let block = match heading(first) {
        Some((_, title)) => title.to_owned(),
        None if fence(first).is_some() => String::new(),
        None => paragraph(first, &mut lines),
    };
    (block, lines.next().is_some())
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start_matches([' ', '\t']).len()
}

fn fence(text: &str) -> Option<&'static str> {
    ["```", "~~~"]
        .into_iter()
        .find(|it| text.strip_prefix(it).is_some_and(|rest| !rest.contains(it)))
}

fn heading(text: &str) -> Option<(usize, &str)> {
    let (marks, title) = text.split_once(' ')?;
    let is_heading = (1..=6).contains(&marks.len()) && marks.bytes().all(|mark| mark == b'#');
    is_heading.then(|| (marks.len(), title.trim()))
}

fn is_rule(text: &str) -> bool {
    text.len() >= 3 && ['-', '*', '_', '='].iter().any(|&mark| text.chars().all(|it| it == mark))
}

fn is_table_rule(line: &str) -> bool {
    line.contains('|') && line.contains('-') && line.chars().all(|it| "|-: \t".contains(it))
}

/// Returns the tag of a list, and the text of this item.
fn item(text: &str) -> Option<(&'static str, &str)> {
    let (mark, rest) = text.split_once(' ')?;
    let is_number = mark.strip_suffix(['.', ')']).is_some_and(|it| it.parse::<u16>().is_ok());
    let tag = if is_number { "ol" } else { "ul" };
    (is_number || ["-", "*", "+"].contains(&mark)).then_some((tag, rest))
}

/// Joins a line with the following ones, up to the next block.
fn paragraph(first: &str, lines: &mut Rest<'_>) -> String {
    let continues = |line: &&str| {
        let text = line.trim();
        let is_block = fence(text).is_some() || heading(text).is_some() || item(text).is_some();
        !(text.is_empty() || is_block || is_rule(text) || text.starts_with(['>', '|']))
    };
    let more = std::iter::from_fn(|| lines.next_if(continues));
    [first].into_iter().chain(more).map(str::trim).collect::<Vec<_>>().join(" ")
}

fn list<'a>(first: &'a str, lines: &mut Rest<'a>, out: &mut String) {
    let (mut open, mut next) = (Vec::<(usize, &str)>::new(), Some(first));
    while let Some(line) = next
        && let Some((tag, text)) = item(line.trim())
    {
        let depth = indent(line);
        while let Some((_, outer)) =
            open.pop_if(|it| it.0 > depth || (it.0 == depth && it.1 != tag))
        {
            *out += &format!("</li></{outer}>");
        }
        if open.last().is_some_and(|it| it.0 == depth) {
            *out += "</li>";
        } else {
            open.push((depth, tag));
            *out += &format!("<{tag}>");
        }
        *out += &format!("<li>{}", inline(&paragraph(text, lines), 0));
        while lines.next_if(|line| line.trim().is_empty()).is_some() {}
        next = lines.next_if(|line| item(line.trim()).is_some());
    }
    out.extend(open.iter().rev().map(|(_, tag)| format!("</li></{tag}>")));
}

fn table(head: &str, lines: &mut Rest<'_>, out: &mut String) {
    let row = |line: &str, tag: &str| {
        let line = line.trim();
        let line = line.strip_prefix('|').unwrap_or(line);
        let cells = line.strip_suffix('|').unwrap_or(line).split('|');
        let cells = cells.map(|cell| format!("<{tag}>{}</{tag}>", inline(cell.trim(), 0)));
        format!("<tr>{}</tr>", cells.collect::<String>())
    };
    let body = std::iter::from_fn(|| lines.next_if(|line| line.contains('|')));
    let body: String = body.map(|line| row(line, "td")).collect();
    *out += &format!("<table><thead>{}</thead><tbody>{body}</tbody></table>", row(head, "th"));
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn inline(text: &str, depth: usize) -> String {
    let (mut out, mut rest, mut is_in_word) = (String::new(), text, false);
    while let Some(first) = rest.chars().next() {
        let near = &rest[..rest.floor_char_boundary(SPAN_BYTES_MAX)];
        let (html, length) = Some(near)
            .filter(|_| depth < DEPTH_MAX)
            .and_then(|near| span(near, is_in_word, depth + 1))
            .unwrap_or_else(|| (escape(&rest[..first.len_utf8()]), first.len_utf8()));
        out += &html;
        is_in_word = rest[..length].ends_with(|it: char| it.is_alphanumeric() || it == '_');
        rest = &rest[length..];
    }
    out
}

/// Renders the markup at the start of `text`, and returns how many bytes it takes.
fn span(text: &str, is_in_word: bool, depth: usize) -> Option<(String, usize)> {
    if let Some(rest) = text.strip_prefix('\\') {
        let mark = rest.chars().next().filter(char::is_ascii_punctuation)?;
        return Some((escape(&mark.to_string()), 2));
    }
    if let Some(mark) = ["```", "``", "`"].into_iter().find(|mark| text.starts_with(mark)) {
        let (code, _) = text[mark.len()..].split_once(mark)?;
        return Some((format!("<code>{}</code>", escape(code)), code.len() + 2 * mark.len()));
    }
    if let Some(rest) = text.strip_prefix('[').or_else(|| text.strip_prefix("![")) {
        let (label, rest) = rest.split_once(']')?;
        let (target, rest) = rest.strip_prefix('(')?.split_once(')')?;
        let url = target.split_whitespace().next().filter(|url| is_safe(url))?;
        let label = if label.is_empty() { url } else { label };
        return Some((link(url, label), text.len() - rest.len()));
    }
    if !is_in_word && is_safe(text) {
        let url = text.split(|it: char| !it.is_ascii_graphic() || "<>\"".contains(it)).next()?;
        let url = url.trim_end_matches(['.', ',', ';', ':', ')', '!', '?']);
        return Some((link(url, url), url.len()));
    }
    let (mark, tag) = EMPHASIS.into_iter().find(|(mark, _)| text.starts_with(mark))?;
    let (inner, after) = text[mark.len()..].split_once(mark)?;
    // An underscore inside a word belongs to a name.
    let is_name = mark.starts_with('_') && (is_in_word || after.starts_with(char::is_alphanumeric));
    let is_emphasis = !is_name && !inner.is_empty() && inner.trim() == inner;
    is_emphasis
        .then(|| (format!("<{tag}>{}</{tag}>", inline(inner, depth)), text.len() - after.len()))
}

fn is_safe(url: &str) -> bool {
    SCHEMES.iter().any(|scheme| url.starts_with(scheme))
}

fn link(url: &str, label: &str) -> String {
    format!("<a href=\"{}\" rel=\"noopener noreferrer\">{}</a>", escape(url), escape(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indented_docstring_keeps_its_structure() {
        let text = "# Orders\n    Loads **raw_orders** and\n    `a<b`.\n\n    - one\n      1. two\n    \
                    - three\n\n    ```sql\n    select\n      1\n    ```\n    a | b\n    --|--\n    1 | 2";
        let expected = "<h3>Orders</h3><p>Loads <strong>raw_orders</strong> and <code>a&lt;b</code>.\
                        </p><ul><li>one<ol><li>two</li></ol></li><li>three</li></ul>\
                        <pre tabindex=\"0\">select\n  1</pre><table><thead><tr><th>a</th><th>b</th>\
                        </tr></thead><tbody><tr><td>1</td><td>2</td></tr></tbody></table>";
        assert_eq!(render(text).0, expected);
        assert_eq!(
            (summary(text).0.as_str(), is_long(text), is_long("a\nb\n")),
            ("Orders", true, false)
        );
    }

    #[test]
    fn names_and_schedules_stay_text() {
        for text in ["stg_a_b and _c_d", "0 * * * * or 2 * 3", "a__b__c", "[x] done"] {
            assert_eq!(render(text).0, format!("<p>{text}</p>"));
        }
    }

    #[test]
    fn no_combination_of_marks_makes_another_tag_or_an_unsafe_link() {
        let pieces = [
            "<img src=x>",
            "[a](javascript:x)",
            "![",
            "](https://a/\"x=\"1)",
            "http://b",
            "\"",
            "`",
            "**",
            "_",
            "\\",
            "\n",
            "\n- ",
            "\n```",
            "|\n-|-\n",
            "# ",
            "> ",
            "订",
            "\u{3000}",
            " ",
        ];
        let own = r#"</?(p|h\d|hr|ul|ol|li|em|strong|s|code|blockquote|t[a-z]+)>|</(a|pre)>"#;
        let attributes =
            r#"<pre tabindex="0">|<a href="https?://[^"<>]*" rel="noopener noreferrer">"#;
        let tags = regex::Regex::new(&format!("{own}|{attributes}")).unwrap();
        let mut seed = 1_usize;
        for _ in 0..3_000 {
            let text = [(); 12].map(|()| {
                seed = (seed * 75 + 74) % 65_537;
                pieces[seed % pieces.len()]
            });
            let html = render(&text.concat()).0 + &summary(&text.concat()).0;
            assert!(!tags.replace_all(&html, "").contains(['<', '>', '"']), "{text:?}: {html}");
        }
    }
}
