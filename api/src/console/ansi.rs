//! What a terminal would show of a line: its colours, as classes, and none of its commands.

use std::fmt::Write as _;

/// The looks of text at a place of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Look {
    is_bold: bool,
    is_dim: bool,
    /// 0 to 7, as the sequences number them; brighter ones look alike.
    colour: Option<u8>,
}

/// A line as HTML, which looks as the one before it ended. Text is escaped; colours become
/// `<b class="c1">`; every other sequence, and every control character, is dropped.
pub(super) fn html(line: &str, look: &mut Look) -> String {
    let mut out = String::with_capacity(line.len() + 16);
    let mut open = false;
    let mut chars = last_write(line).chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '\u{1b}' => {
                let (end, codes) = sequence(&mut chars);
                if end == Some('m') {
                    let next = restyle(*look, &codes);
                    if next != *look {
                        close(&mut out, &mut open);
                        *look = next;
                    }
                }
                continue;
            }
            char if char.is_control() && char != '\t' => continue,
            _ => {}
        }
        if *look != Look::default() && !open {
            begin(&mut out, *look);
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
    close(&mut out, &mut open);
    out
}

/// The text alone, to search in.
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

/// Progress bars write over themselves: what came last is what was left to see.
fn last_write(line: &str) -> &str {
    let line = line.trim_end_matches('\r');
    line.rsplit('\r').next().unwrap_or(line)
}

/// Reads a sequence behind its escape: how it ends, and its numbers.
fn sequence(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> (Option<char>, Vec<u8>) {
    let mut codes = String::new();
    match chars.next() {
        Some('[') => {}
        // A title or a link: goes on to a bell or a backslash.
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

fn restyle(mut look: Look, codes: &[u8]) -> Look {
    let mut codes = codes.iter().copied();
    while let Some(code) = codes.next() {
        match code {
            0 => look = Look::default(),
            1 => look.is_bold = true,
            2 => look.is_dim = true,
            22 => (look.is_bold, look.is_dim) = (false, false),
            30..=37 => look.colour = Some(code - 30),
            90..=97 => look.colour = Some(code - 90),
            39 => look.colour = None,
            38 => look.colour = nearest(&mut codes),
            // That of the ground is not shown.
            48 => drop(nearest(&mut codes)),
            _ => {}
        }
    }
    look
}

/// That of the eight which is most like one of 256, or of all; `None` for a grey.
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

fn begin(out: &mut String, look: Look) {
    let colour = look.colour.map(|colour| format!("c{colour} ")).unwrap_or_default();
    let (bold, dim) =
        (if look.is_bold { "bold " } else { "" }, if look.is_dim { "dim" } else { "" });
    // A string takes all that is written to it.
    let _ = write!(out, "<b class=\"{}\">", format!("{colour}{bold}{dim}").trim_end());
}

fn close(out: &mut String, open: &mut bool) {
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
        let mut look = Look::default();
        let lines = ["\u{1b}[32mone", "two\u{1b}[0m", "three"].map(|line| html(line, &mut look));
        assert_eq!(lines, ["<b class=\"c2\">one</b>", "<b class=\"c2\">two</b>", "three"]);
        assert_eq!(plain("\u{1b}[31merror\u{1b}[0m: <x>"), "error: <x>");
    }
}
