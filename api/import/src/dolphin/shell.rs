//! Puts parameters into a shell script.
//!
//! DolphinScheduler replaces `${name}` in the text, and so does the importer with a constant. Any
//! other value goes into `env` where a variable gives the same result, and is inserted by a template
//! elsewhere. The variable has a prefix, because the script, the files that it sources and the
//! programs that it starts may have a variable with the parameter's name.

use std::collections::BTreeSet;

use super::context::Context;
use super::script::report_late;
use super::shape::{DOUBLE_QUOTED, Shape, UNQUOTED};
use super::task::Body;
use super::text::{self, Part, Text, Token};

/// Stands for the working directory until the quoting is known.
const DIRECTORY: &str = "PWD";

/// How far the text around a value is examined.
const WORD_BYTES_MAX: usize = 200;

/// The words of a command that sets the variables which follow.
const SETTERS: [&str; 7] = ["for", "getopts", "mapfile", "read", "readarray", "unset", "-v"];

/// How the shell reads a position in a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quoting {
    None,
    /// In double quotes, or in a here-document with expansion.
    Double,
    Single,
    Comment,
    /// Variables are not expanded, or the script is not understood.
    Verbatim,
}

/// Returns the script, and adds the variables and secrets that it needs to `body`.
pub(super) fn fill(
    context: &mut Context<'_, '_>,
    source: &str,
    body: &mut Body,
) -> Result<Text, String> {
    let source = with_printable_markers(context, source);
    let expanded = expand(context, &source);
    let outline: String = expanded.parts.iter().map(outline_of).collect();
    let is_for_read = |rest: &str| rest.split(' ').nth(1) == Some("read");
    let all = format!("{outline}\n{}", sourced(context));
    let (quoting, sets_separator) = (scan(&outline), !all.split("IFS=").skip(1).all(is_for_read));
    let is_all_text = prints_functions(&all) || has_value_in_delimiter(&expanded);
    let (mut script, mut at) = (Text::default(), 0);
    for part in expanded.parts {
        let before = &outline[outline.floor_char_boundary(at - at.min(WORD_BYTES_MAX))..at];
        let is_escaped = before.ends_with('\\') && quoting[at] != Quoting::Single;
        let place = if is_escaped { Quoting::Verbatim } else { quoting[at] };
        at += outline_of(&part).len();
        let after = &outline[at..outline.floor_char_boundary(at + WORD_BYTES_MAX)];
        match &part {
            Part::Literal(_) => script.push(part),
            Part::Secret(_) if place == Quoting::Verbatim => {
                return Err("a password is written where the shell expands no variables; read it \
                     from a secret"
                    .to_owned());
            }
            Part::Secret(name) => {
                let quote = if place == Quoting::None { "\"" } else { "" };
                script.push_str(&format!("{quote}{}{quote}", variable(name, place)));
                body.secrets.push(name.clone());
            }
            Part::Value(name) if name == DIRECTORY => {
                script.push_str(&variable("param_directory", place));
            }
            Part::Value(expression) => {
                let input = context.input(expression);
                if input.name.is_empty()
                    || is_all_text
                    || (place == Quoting::None && sets_separator)
                    || needs_text(&input.shape, place, before, after)
                {
                    script.push(part);
                    continue;
                }
                context.report_open(&input);
                let value = Text::value(expression).template().into();
                let mut name = format!("param_{}", ascii(&input.name));
                while name == "param_directory"
                    || occurrences(&all, &name).next().is_some()
                    || body.env.get(&name).is_some_and(|it| *it != value)
                {
                    name.push('_');
                }
                body.env.set(&name, value);
                script.push_str(&variable(&name, place));
            }
        }
    }
    Ok(script)
}

/// Whether a converted script reads a parameter where the shell would interpret `value` if it were
/// pasted. A `"` is let through in double quotes, since a here-document would keep it.
pub(super) fn would_interpret(script: &str, name: &str, value: &str) -> bool {
    let (quoting, name) = (scan(script), format!("param_{}", ascii(name)));
    let has_pair = |pairs: &[&str]| pairs.iter().any(|pair| value.contains(pair));
    script.match_indices(&variable(&name, Quoting::None)).any(|(at, _)| {
        let is_code = value.contains('`') || value.contains("$(");
        match quoting[at] {
            Quoting::Double if at > 1 && quoting[at - 2] == Quoting::Single => value.contains('\''),
            Quoting::Double => is_code || has_pair(&["\\\"", "\\\\", "\\$"]),
            Quoting::None => is_code || value.contains(['\'', '"', '\\']),
            Quoting::Single | Quoting::Comment | Quoting::Verbatim => false,
        }
    })
}

/// Whether the code may print its functions for another shell, which would lack their variables.
fn prints_functions(code: &str) -> bool {
    ["declare", "typeset"].iter().flat_map(|name| occurrences(code, name)).any(|(_, after)| {
        let mut options = after.split_whitespace().take_while(|word| word.starts_with('-'));
        options.any(|option| option.contains('f'))
    })
}

/// Whether a value decides where a here-document ends.
fn has_value_in_delimiter(script: &Text) -> bool {
    let marked = |part| if let &Part::Value(_) = part { "\0" } else { outline_of(part) };
    let text = script.parts.iter().map(marked).collect::<String>().replace("<<<", " ");
    text.split("<<").skip(1).any(|rest| {
        let word = rest.trim_start_matches('-').split_whitespace().next();
        word.is_some_and(|word| word.contains('\0'))
    })
}

/// The other code that may run in the script's shell.
fn sourced(context: &Context<'_, '_>) -> String {
    context.environment_scripts().unwrap_or_default() + &context.resource_code("")
}

/// The script with spaces in place of its quoted text, escapes and comments. A script whose quotes
/// are not understood keeps its text.
pub(super) fn commands(script: &str) -> String {
    keep(script, &[Quoting::None])
}

/// Like [`commands`], but keeps all text in which the shell expands variables.
pub(super) fn expansions(script: &str) -> String {
    keep(script, &[Quoting::None, Quoting::Double])
}

fn keep(script: &str, places: &[Quoting]) -> String {
    let (quoting, mut is_escaped) = (scan(script), false);
    let is_unclear = quoting.iter().all(|place| *place == Quoting::Verbatim);
    let shown = |(at, c): (usize, char)| {
        let is_kept = !is_escaped && (c == '\n' || is_unclear || places.contains(&quoting[at]));
        is_escaped = is_kept && c == '\\';
        if is_kept && !is_escaped { c } else { ' ' }
    };
    script.char_indices().map(shown).collect()
}

/// Outside single quotes, bash refuses `${setValue(...)}`, so such a marker gets its other spelling.
fn with_printable_markers(context: &mut Context<'_, '_>, source: &str) -> String {
    let (quoting, mut script, mut from) = (scan(source), String::new(), 0);
    for marker in text::markers(source) {
        let (open, close) = match quoting[marker.start] {
            _ if source[..marker.start].ends_with('\\') => continue,
            Quoting::None => ("\"#", "\""),
            Quoting::Double => ("#", ""),
            Quoting::Single | Quoting::Comment | Quoting::Verbatim => continue,
        };
        context.changed("`${setValue` became `#{setValue`, because bash fails on it in this place");
        script.extend([
            &source[from..marker.start],
            open,
            &source[marker.start + 1..marker.end],
            close,
        ]);
        from = marker.end;
    }
    script + &source[from..]
}

/// The text of a part, or a digit in place of a value.
fn outline_of(part: &Part) -> &str {
    if let Part::Literal(text) = part { text } else { "0" }
}

fn expand(context: &mut Context<'_, '_>, source: &str) -> Text {
    context.report_unclosed(source);
    let (quoting, markers) = (scan(source), text::markers(source));
    let (mut script, mut at, mut undefined) = (Text::default(), 0, BTreeSet::new());
    if source.contains("${system.task.execute.path}") {
        script.push_str("param_directory=${param_directory:-$PWD}\n");
    }
    for token in text::tokens(source) {
        let (written, place) = (token.source(), quoting[at]);
        let in_marker = text::overlaps(&markers, &(at..at));
        let is_variable =
            matches!(place, Quoting::None | Quoting::Double) && !source[..at].ends_with('\\');
        at += written.len();
        script.append(match token {
            Token::Password(_) if place == Quoting::Comment => Text::literal("***"),
            Token::Name(_) | Token::Time(_) if place == Quoting::Comment => Text::literal(&written),
            // DolphinScheduler leaves the marker alone, so the shell reads its own variable.
            Token::Name(_) if in_marker && is_variable => Text::literal(&written),
            Token::Name("system.task.execute.path") if place != Quoting::Verbatim => {
                Text::value(DIRECTORY)
            }
            Token::Name(name) => {
                if in_marker {
                    report_late(context, name);
                }
                let resolved = context.resolve(name);
                undefined.extend(resolved.is_none().then_some(name));
                resolved.map_or_else(|| Text::literal(&written), |one| one.text)
            }
            Token::Literal(_) | Token::Time(_) | Token::Password(_) => context.expand_token(token),
        });
    }
    let all = format!("{source}\n{}", sourced(context));
    for name in undefined.into_iter().filter(|name| !is_assigned(&all, name)) {
        context.report_undefined(name);
    }
    script
}

fn variable(name: &str, place: Quoting) -> String {
    if place == Quoting::Single { format!("'\"${{{name}}}\"'") } else { format!("${{{name}}}") }
}

/// Whether a variable between `before` and `after` could act differently from its value as text.
fn needs_text(shape: &Shape, place: Quoting, before: &str, after: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let continues_variable = before.trim_end_matches(is_word).ends_with('$');
    match place {
        Quoting::Single => shape.has("'"),
        Quoting::Double => shape.has(DOUBLE_QUOTED) || continues_variable,
        Quoting::Comment | Quoting::Verbatim => true,
        // The shell finds braces, tildes, assignments and redirections before it expands variables.
        Quoting::None => {
            let line = before.rsplit('\n').next().unwrap_or("");
            let rest = after.trim_start_matches(is_word);
            let starts_command = line.trim_end().chars().last().is_none_or(|c| ";&|(".contains(c));
            let next_word = after.trim_start_matches([' ', '\t']).trim_start_matches(is_word);
            shape.has(UNQUOTED)
                || shape.has(" \t=!")
                || continues_variable
                || line.replace("{ ", "").matches('{').count()
                    > line.replace(" }", "").matches('}').count()
                || before.ends_with('~')
                || after.starts_with('#')
                || rest.starts_with(['=', '(', '[', '<', '>'])
                || rest.starts_with("+=")
                || (starts_command && next_word.starts_with('='))
                || before.ends_with("for ")
                || (shape.has("-") && before.rfind("[[") > before.rfind("]]"))
        }
    }
}

/// Spells a name with the characters that a variable may have.
fn ascii(name: &str) -> String {
    let spell = |c: char| match c {
        _ if c.is_ascii_alphanumeric() || c == '_' => c.to_string(),
        _ => format!("_{:x}_", u32::from(c)),
    };
    name.chars().map(spell).collect()
}

/// The text before and after each occurrence of a whole word.
pub(super) fn occurrences<'s>(
    source: &'s str,
    name: &'s str,
) -> impl Iterator<Item = (&'s str, &'s str)> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let around =
        source.match_indices(name).map(|(at, _)| (&source[..at], &source[at + name.len()..]));
    around.filter(move |(before, after)| !before.ends_with(is_word) && !after.starts_with(is_word))
}

/// Whether the script may give a value to a shell variable with this name.
pub(super) fn is_assigned(source: &str, name: &str) -> bool {
    occurrences(source, name).any(|(before, after)| {
        let start = before.floor_char_boundary(before.len().saturating_sub(200));
        let command = before[start..].rsplit(['\n', ';', '&', '|', '(', '{']).next().unwrap_or("");
        let mut words = command.split_whitespace();
        let starts_command = words.clone().all(|word| {
            ["export", "local", "readonly", "declare", "let", "then", "do", "else"].contains(&word)
                || word.contains(['=', '-', ')'])
        });
        let is_assignment = starts_command && after.starts_with(['=', '+', '[']);
        !before.ends_with("${") && (is_assignment || words.any(|word| SETTERS.contains(&word)))
    })
}

/// Finds the quoting of each byte. If the quotes do not pair up, every byte is verbatim.
fn scan(source: &str) -> Vec<Quoting> {
    let mut scanner =
        Scanner { source, found: Vec::new(), open: Vec::new(), documents: Vec::new() };
    while scanner.found.len() < source.len() {
        scanner.step();
    }
    if scanner.open.is_empty() { scanner.found } else { vec![Quoting::Verbatim; source.len()] }
}

struct Scanner<'s> {
    source: &'s str,
    found: Vec<Quoting>,
    /// The bytes that close the constructs that are open.
    open: Vec<u8>,
    /// The here-documents that start after the current line: the delimiter and the quoting.
    documents: Vec<(String, Quoting)>,
}

impl Scanner<'_> {
    fn mark(&mut self, length: usize, quoting: Quoting) {
        self.found.resize((self.found.len() + length).min(self.source.len()), quoting);
    }

    fn step(&mut self) {
        let (before, rest) = self.source.as_bytes().split_at(self.found.len());
        let closer = self.open.last().copied();
        let is_quoted = closer == Some(b'"');
        let here = if is_quoted { Quoting::Double } else { Quoting::None };
        let until = |end: u8| rest[1..].iter().position(|&byte| byte == end);
        match rest {
            [b'\\', ..] => return self.mark(2, here),
            [byte, ..] if Some(*byte) == closer => drop(self.open.pop()),
            [b'$', b'(', ..] => {
                self.open.push(b')');
                return self.mark(2, here);
            }
            [b'`', ..] => self.open.push(b'`'),
            _ if is_quoted => {}
            [b'"', ..] => self.open.push(b'"'),
            [b'(', ..] => self.open.push(b')'),
            [b'\'', ..] => {
                let end = until(b'\'');
                let is_unclear = end.is_none_or(|end| before.ends_with(b"$") && rest[end] == b'\\');
                self.open.extend(is_unclear.then_some(0));
                // `$'...'` has escapes, and backquotes change how quotes nest.
                let is_plain = !before.ends_with(b"$") && !self.open.contains(&b'`');
                let quoting = if is_plain { Quoting::Single } else { Quoting::Verbatim };
                return self.mark(end.map_or(rest.len(), |end| end + 2), quoting);
            }
            [b'#', ..] if before.last().is_none_or(|byte| b" \t\n;&|(".contains(byte)) => {
                return self.mark(until(b'\n').map_or(rest.len(), |end| end + 1), Quoting::Comment);
            }
            [b'<', b'<', b'<', ..] => return self.mark(3, here),
            // The patterns of a `case` end with an unpaired `)`, so the scan gives up.
            [b'c', b'a', b's', b'e', b' ', ..] if self.open.contains(&b'"') => self.open.push(0),
            [b'<', b'<', ..] if !self.open.ends_with(b"))") => {
                self.announce_document();
                return self.mark(2, here);
            }
            [b'\n', ..] => {
                self.mark(1, here);
                return self.skip_documents();
            }
            _ => {}
        }
        self.mark(1, here);
    }

    fn announce_document(&mut self) {
        let rest = self.source[self.found.len() + 2..].trim_start_matches(['-', ' ', '\t']);
        let word =
            rest.split(|c: char| c.is_whitespace() || ";|&<>()".contains(c)).next().unwrap_or("");
        let delimiter = word.replace(['\'', '"', '\\'], "");
        // `1 << 2` is arithmetic.
        if !delimiter.is_empty() && !delimiter.starts_with(|c: char| c.is_ascii_digit() || c == '$')
        {
            let quoting = if delimiter == word { Quoting::Double } else { Quoting::Verbatim };
            self.documents.push((delimiter, quoting));
        }
    }

    fn skip_documents(&mut self) {
        for (delimiter, quoting) in std::mem::take(&mut self.documents) {
            let mut depth = 0;
            for line in self.source[self.found.len()..].split_inclusive('\n') {
                // Quotes count again inside a command substitution.
                let has_command = depth > 0 || line.contains("$(") || line.contains('`');
                if has_command {
                    depth = (depth + line.matches('(').count())
                        .saturating_sub(line.matches(')').count());
                }
                self.mark(line.len(), if has_command { Quoting::Verbatim } else { quoting });
                if line.trim_start_matches('\t').trim_end_matches('\n') == delimiter {
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_quoting_of_a_position() {
        for (script, quoting) in [
            ("echo @", Quoting::None),
            ("echo \"it's @\"", Quoting::Double),
            ("echo '\"@'", Quoting::Single),
            ("# it's\necho \"$(echo '@')\"", Quoting::Single),
            ("echo a#b @ # c", Quoting::None),
            ("echo # @", Quoting::Comment),
            ("cat <<END\n'@'\nEND\n", Quoting::Double),
            ("cat <<-'END'\n@\n\tEND\n", Quoting::Verbatim),
            ("cat <<END\nit's\nEND\necho @ $((1 << 2))", Quoting::None),
            ("echo @ \"", Quoting::Verbatim),
        ] {
            assert_eq!(scan(script)[script.find('@').unwrap()], quoting, "{script}");
        }
    }
}
