//! Converts ANSI colors in log lines to CSS classes, and strips all other escape sequences.

use std::fmt::Write as _;

/// The current text style.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Look {
    is_bold: bool,
    is_dim: bool,
    /// The ANSI color, 0 to 7. Bright colors map to their normal variants.
    colour: Option<u8>,
}

/// Renders a line as HTML, continuing the previous line's style. Text is escaped and colors become
/// `<b class="c1">`. Other escape sequences and control characters are dropped.
pub(super) fn html(line: &str, style: &mut Look) -> String {
    let mut out = String::with_capacity(line.len() + 16);
    let mut open = false;
    let mut chars = last_write(line).chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '\u{1b}' => {
                let (end, codes) = sequence(&mut chars);
                if end == Some('m') {
                    let next = restyle(*style, &codes);
                    if next != *style {
                        close_tag(&mut out, &mut open);
                        *style = next;
                    }
                }
                continue;
            }
            char if char.is_control() && char != '\t' => continue,
            _ => {}
        }
        if *style != Look::default() && !open {
            open_tag(&mut out, *style);
            open = true;
        }
        match char {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            char => out.push(char),
        }
    }
    close_tag(&mut out, &mut open);
    out
}

/// Returns a line's text without escape sequences, for searching.
pub(super) fn plain(line: &str) -> String {
    let mut out = String::with_capacity(line.len());
    let mut chars = last_write(line).chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '\u{1b}' => drop(sequence(&mut chars)),
            char if char.is_control() && char != '\t' => {}
            char => out.push(char),
        }
    }
    out
}

/// Returns the text after the last carriage return, because progress bars overwrite themselves.
fn last_write(line: &str) -> &str {
    let line = line.trim_end_matches('\r');
    line.rsplit('\r').next().unwrap_or(line)
}

/// Parses the sequence after an escape character. Returns its final character and its parameters.
fn sequence(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> (Option<char>, Vec<u8>) {
    let mut codes = String::new();
    match chars.next() {
        Some('[') => {}
        // An OSC sequence (a title or link) ends with BEL or a backslash.
        Some(']') => {
            while chars.next().is_some_and(|char| char != '\u{7}' && char != '\\') {}
            return (None, Vec::new());
        }
        _ => return (None, Vec::new()),
    }
    while let Some(char) = chars.next_if(|char| !('@'..='~').contains(char)) {
        codes.push(char);
    }
    let codes = codes.split([';', ':']).map(|code| code.parse().unwrap_or(0)).collect();
    (chars.next(), codes)
}

fn restyle(mut style: Look, codes: &[u8]) -> Look {
    let mut codes = codes.iter().copied();
    while let Some(code) = codes.next() {
        match code {
            0 => style = Look::default(),
            1 => style.is_bold = true,
            2 => style.is_dim = true,
            22 => (style.is_bold, style.is_dim) = (false, false),
            30..=37 => style.colour = Some(code - 30),
            90..=97 => style.colour = Some(code - 90),
            39 => style.colour = None,
            38 => style.colour = nearest(&mut codes),
            // Background colors are ignored.
            48 => drop(nearest(&mut codes)),
            _ => {}
        }
    }
    style
}

/// Maps a 256-color or RGB value to the nearest of the eight basic colors, or `None` for gray.
fn nearest(codes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    let parts = match (codes.next()?, codes.next()?) {
        (5, code @ 0..16) => return Some(code % 8),
        // A cube of six shades each of red, green and blue.
        (5, code @ 16..232) => [(code - 16) / 36, (code - 16) / 6 % 6, (code - 16) % 6],
        (5, _) => return None,
        (_, red) => [red, codes.next()?, codes.next()?],
    };
    let most = parts.into_iter().max()?;
    let [red, green, blue] = parts.map(|part| u8::from(part > most / 2));
    Some(red | green << 1 | blue << 2).filter(|colour| (1..7).contains(colour))
}

fn open_tag(out: &mut String, style: Look) {
    let colour = style.colour.map(|colour| format!("c{colour} ")).unwrap_or_default();
    let (bold, dim) =
        (if style.is_bold { "bold " } else { "" }, if style.is_dim { "dim" } else { "" });
    // Writing to a `String` cannot fail.
    let _ = write!(out, "<b class=\"{}\">", format!("{colour}{bold}{dim}").trim_end());
}

fn close_tag(out: &mut String, open: &mut bool) {
    if std::mem::take(open) {
        out.push_str("</b>");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_become_classes_and_text_is_escaped() {
        let cases = [
            ("plain <b> & \"q\"", "plain &lt;b&gt; &amp; &quot;q&quot;"),
            ("\u{1b}[31mred\u{1b}[0m on", "<b class=\"c1\">red</b> on"),
            ("\u{1b}[1;92mok\u{1b}[22m!", "<b class=\"c2 bold\">ok</b><b class=\"c2\">!</b>"),
            (
                "\u{1b}[38;5;196mx\u{1b}[38;2;1;2;31my\u{1b}[38;5;244;48;5;9mz",
                "<b class=\"c1\">x</b><b class=\"c4\">y</b>z",
            ),
            ("\u{1b}[2K\u{1b}[1Gmoved\u{7}", "moved"),
            ("\u{1b}]8;;https://x\u{7}link\u{1b}]8;;\u{7}", "link"),
            ("10 %\r20 %\r100 %\r", "100 %"),
            ("\u{1b}[31", ""),
            ("\u{1b}", ""),
        ];
        for (line, expected) in cases {
            assert_eq!(html(line, &mut Look::default()), expected, "{line:?}");
        }
        let mut style = Look::default();
        let lines = ["\u{1b}[32mone", "two\u{1b}[0m", "three"].map(|line| html(line, &mut style));
        assert_eq!(lines, ["<b class=\"c2\">one</b>", "<b class=\"c2\">two</b>", "three"]);
        assert_eq!(plain("\u{1b}[31merror\u{1b}[0m: <x>"), "error: <x>");
    }
}
