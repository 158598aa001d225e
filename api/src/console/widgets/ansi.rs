//! Converts ANSI colors in log lines to CSS classes, and strips all other escape sequences.

use std::fmt::Write as _;

use anstyle_parse::{DefaultCharAccumulator, Params, Parser, Perform};

/// The current text style.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Style {
    is_bold: bool,
    is_dim: bool,
    /// The ANSI color, 0 to 7. Bright colors map to their normal variants.
    colour: Option<u8>,
}

/// Renders a line as HTML, continuing the previous line's style. Text is escaped and colors become
/// `<b class="c1">`. Other escape sequences and control characters are dropped.
pub(crate) fn html(line: &str, style: &mut Style) -> String {
    let mut out = String::with_capacity(line.len() + 16);
    let mut open = false;
    let mut shown = *style;
    parse(line, style, &mut |char, style| {
        if style != shown {
            close_tag(&mut out, &mut open);
            shown = style;
        }
        if style != Style::default() && !open {
            open_tag(&mut out, style);
            open = true;
        }
        match char {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            char => out.push(char),
        }
    });
    close_tag(&mut out, &mut open);
    out
}

/// Returns a line's text without escape sequences, for searching.
pub(crate) fn plain(line: &str) -> String {
    let mut out = String::with_capacity(line.len());
    parse(line, &mut Style::default(), &mut |char, _| out.push(char));
    out
}

/// Returns the text after the last carriage return, because progress bars overwrite themselves.
pub(crate) fn last_write(line: &str) -> &str {
    let line = line.trim_end_matches('\r');
    line.rsplit('\r').next().unwrap_or(line)
}

/// Passes each visible character of a line to `emit` with its style, and updates `style`.
fn parse(line: &str, style: &mut Style, emit: &mut dyn FnMut(char, Style)) {
    // Each line gets a new parser, so an unterminated sequence cannot hide later lines.
    let mut parser = Parser::<DefaultCharAccumulator>::new();
    let mut printer = Printer { style, emit };
    for byte in last_write(line).bytes() {
        parser.advance(&mut printer, byte);
    }
}

struct Printer<'a> {
    style: &'a mut Style,
    emit: &'a mut dyn FnMut(char, Style),
}

impl Perform for Printer<'_> {
    fn print(&mut self, char: char) {
        if !char.is_control() {
            (self.emit)(char, *self.style);
        }
    }

    fn execute(&mut self, byte: u8) {
        if byte == b'\t' {
            (self.emit)('\t', *self.style);
        }
    }

    fn csi_dispatch(&mut self, params: &Params, intermediates: &[u8], ignore: bool, action: u8) {
        if action == b'm' && intermediates.is_empty() && !ignore {
            let codes = params.iter().flatten().map(|&code| u8::try_from(code).unwrap_or(0));
            *self.style = restyle(*self.style, codes);
        }
    }
}

fn restyle(mut style: Style, mut codes: impl Iterator<Item = u8>) -> Style {
    while let Some(code) = codes.next() {
        match code {
            0 => style = Style::default(),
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

fn open_tag(out: &mut String, style: Style) {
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
            ("\u{1b}[31m错\t误\u{1b}[m.", "<b class=\"c1\">错\t误</b>."),
            ("\u{1b}[31", ""),
            ("\u{1b}", ""),
        ];
        for (line, expected) in cases {
            assert_eq!(html(line, &mut Style::default()), expected, "{line:?}");
        }
        let mut style = Style::default();
        let lines = ["\u{1b}[32mone", "two\u{1b}[0m", "three"].map(|line| html(line, &mut style));
        assert_eq!(lines, ["<b class=\"c2\">one</b>", "<b class=\"c2\">two</b>", "three"]);
        assert_eq!(plain("\u{1b}[31merror\u{1b}[0m: <x>"), "error: <x>");
    }
}
