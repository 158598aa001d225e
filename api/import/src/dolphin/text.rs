//! Text with placeholders: DolphinScheduler's `${name}` and `$[time]` on the way in, and Quorate's
//! templates on the way out.

use std::collections::HashMap;
use std::ops::Range;

use quorate_expression::dolphin_time::TIME_BYTES_MAX;

use crate::password;

/// A piece of DolphinScheduler text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'t> {
    Literal(&'t str),
    /// The inside of `${...}`, which may contain names, as in `${host_${stage}}`.
    Name(&'t str),
    /// The inside of `$[...]`.
    Time(&'t str),
    /// A password that is written out.
    Password(&'t str),
}

impl Token<'_> {
    /// The token as it was written.
    pub(super) fn source(self) -> String {
        match self {
            Self::Literal(text) | Self::Password(text) => text.to_owned(),
            Self::Name(name) => format!("${{{name}}}"),
            Self::Time(time) => format!("$[{time}]"),
        }
    }
}

/// Splits a text at its placeholders and passwords.
pub(super) fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut found = placeholders(text);
    let has_name = |range: &Range<usize>| {
        let value = &text[range.clone()];
        value.contains("${") && value.contains('}')
    };
    let passwords = password::find(text).into_iter().filter(|range| !has_name(range));
    let passwords: Vec<_> = passwords.collect();
    // A password inside `${NAME:-...}` or around `$[...]` wins over the placeholder.
    found.retain(|(outer, _)| !overlaps(&passwords, outer));
    found.extend(passwords.into_iter().map(|at| (at.clone(), Token::Password(&text[at]))));
    found.sort_by_key(|(range, _)| range.start);
    let (mut tokens, mut from) = (Vec::new(), 0);
    for (range, token) in found {
        tokens.extend((from < range.start).then(|| Token::Literal(&text[from..range.start])));
        tokens.push(token);
        from = range.end;
    }
    tokens.extend((from < text.len()).then(|| Token::Literal(&text[from..])));
    tokens
}

/// Whether `range` overlaps one of the ascending `ranges`.
pub(super) fn overlaps(ranges: &[Range<usize>], range: &Range<usize>) -> bool {
    let next = ranges.partition_point(|other| other.end <= range.start);
    ranges.get(next).is_some_and(|other| other.start < range.end)
}

/// The position of the `}` for each `{` that has one.
fn closing_braces(text: &str) -> HashMap<usize, usize> {
    let (mut open, mut closers) = (Vec::new(), HashMap::new());
    for (at, brace) in text.match_indices(['{', '}']) {
        if brace == "{" { open.push(at) } else { closers.extend(open.pop().zip(Some(at))) }
    }
    closers
}

/// Whether a name follows a `${` that is never closed, where DolphinScheduler stops replacing.
pub(super) fn has_name_after_unclosed(text: &str) -> bool {
    let closers = closing_braces(text);
    let unclosed = text.match_indices("${").find(|(at, _)| !closers.contains_key(&(at + 1)));
    unclosed.is_some_and(|(at, _)| !names(&text[at..]).is_empty())
}

/// The ranges of the outermost `${setValue(...)}` markers.
pub(super) fn markers(text: &str) -> Vec<Range<usize>> {
    let closers = closing_braces(text);
    let range = |(at, _): (usize, &str)| Some(at..closers.get(&(at + 1))? + 1);
    let mut found: Vec<_> = text.match_indices("${setValue(").filter_map(range).collect();
    found.dedup_by(|inner, outer| inner.start < outer.end);
    found
}

fn is_name(inner: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || "_.-}".contains(c);
    !inner.contains(['{', '$', '\n'])
        || (inner.len() <= TIME_BYTES_MAX && inner.replace("${", "").chars().all(is_part))
}

/// Finds the placeholders. A time may contain names, because DolphinScheduler replaces the names
/// first. It replaces none inside other braces, as in `${a:-${b}}`. The names in a `setValue` marker
/// count, because the task that reads the output replaces them.
pub(super) fn placeholders(text: &str) -> Vec<(Range<usize>, Token<'_>)> {
    let (mut found, mut from, mut kept_until) = (Vec::new(), 0, 0);
    let closers = closing_braces(text);
    while let Some(start) = text[from..].find('$').map(|at| from + at) {
        from = start + 1;
        let token = if let Some(&end) = closers.get(&from).filter(|_| start >= kept_until) {
            let inner = &text[from + 1..end];
            if !inner.strip_prefix('{').unwrap_or(inner).starts_with("setValue(") {
                kept_until = end;
            }
            is_name(inner).then_some((inner.len(), Token::Name(inner)))
        } else if let Some(rest) = text[from..].strip_prefix('[') {
            let end = rest.bytes().take(TIME_BYTES_MAX).position(|b| matches!(b, b']' | b'\n'));
            let is_time = |&end: &usize| {
                rest[end..].starts_with(']')
                    && !rest.starts_with(|c: char| c.is_ascii_digit())
                    && !rest[..end].replace("${", "").contains('$')
            };
            end.filter(is_time).map(|end| (end, Token::Time(&rest[..end])))
        } else {
            None
        };
        if let Some((length, token)) = token.filter(|&(length, _)| length > 0) {
            from = start + length + 3;
            found.push((start..from, token));
        }
    }
    found
}

/// The names in `${name}` and in the `!{name}` of SQL tasks.
pub(super) fn names(text: &str) -> Vec<String> {
    let text = text.replace("!{", "${").replace("$[", " [");
    let mut found = Vec::new();
    for (_, token) in placeholders(&text) {
        if let Token::Name(name) = token {
            found.push(name.to_owned());
            found.extend(names(name));
        }
    }
    found
}

/// The names of the parameters that stand where a password belongs, as in `mysql -p${word}`.
pub(super) fn password_names(text: &str) -> Vec<String> {
    let mut found = placeholders(text);
    found.retain(|(_, token)| matches!(token, Token::Name(_)));
    if found.is_empty() {
        return Vec::new();
    }
    let mut probe = text.to_owned();
    for (range, _) in &found {
        let filler: String = "k7".chars().cycle().take(range.len()).collect();
        probe.replace_range(range.clone(), &filler);
    }
    let passwords = password::find(&probe);
    found.retain(|(range, _)| overlaps(&passwords, range));
    found.into_iter().map(|(range, _)| text[range.start + 2..range.end - 1].to_owned()).collect()
}

/// Replaces each password with `***`.
pub(super) fn redact(text: &str) -> String {
    let shown = |token: Token<'_>| {
        if matches!(token, Token::Password(_)) { "***".to_owned() } else { token.source() }
    };
    tokens(text).into_iter().map(shown).collect()
}

/// A piece of Quorate text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Literal(String),
    /// An expression to which a filter can be appended without parentheses.
    Value(String),
    /// The name of a secret.
    Secret(String),
}

/// Text in which the placeholders have been resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Text {
    pub(super) parts: Vec<Part>,
}

impl Text {
    pub(super) fn literal(text: &str) -> Self {
        let mut literal = Self::default();
        literal.push_str(text);
        literal
    }

    pub(super) fn value(expression: impl Into<String>) -> Self {
        Self { parts: vec![Part::Value(expression.into())] }
    }

    pub(super) fn secret(name: impl Into<String>) -> Self {
        Self { parts: vec![Part::Secret(name.into())] }
    }

    pub(super) fn push_str(&mut self, text: &str) {
        if let Some(Part::Literal(last)) = self.parts.last_mut() {
            last.push_str(text);
        } else if !text.is_empty() {
            self.parts.push(Part::Literal(text.to_owned()));
        }
    }

    pub(super) fn push(&mut self, part: Part) {
        if let Part::Literal(text) = &part { self.push_str(text) } else { self.parts.push(part) }
    }

    pub(super) fn append(&mut self, other: Self) {
        other.parts.into_iter().for_each(|part| self.push(part));
    }

    /// The text, if it is the same in every run.
    pub(super) fn constant(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [] => Some(""),
            [Part::Literal(text)] => Some(text),
            _ => None,
        }
    }

    pub(super) fn has_secret(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Secret(_)))
    }

    /// The text as a template. Literal text is escaped, so that it is never evaluated.
    pub(super) fn template(&self) -> String {
        let piece = |part: &Part| match part {
            Part::Literal(text) => escape(text),
            Part::Value(expression) => format!("${{{{ {} }}}}", bare(expression)),
            Part::Secret(name) => format!("${{{{ secrets.{name} }}}}"),
        };
        self.parts.iter().map(piece).collect()
    }

    /// The text as an expression, or `None` if it has a secret, which no expression can read.
    pub(super) fn expression(&self) -> Option<String> {
        let piece = |part: &Part| match part {
            Part::Literal(text) => Some(quote(text)),
            Part::Value(expression) => Some(expression.clone()),
            Part::Secret(_) => None,
        };
        let pieces: Vec<String> = self.parts.iter().map(piece).collect::<Option<_>>()?;
        Some(match pieces.as_slice() {
            [] => quote(""),
            [only] => only.clone(),
            _ => format!("({})", pieces.join(" ~ ")),
        })
    }
}

/// Escapes text for a key that takes a template.
pub(super) fn escape(text: &str) -> String {
    crate::yaml::literal(text).replace("${%", "${{ '$' }}{%")
}

/// A string literal for an expression.
pub(super) fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Removes parentheses that enclose a whole expression.
pub(super) fn bare(expression: &str) -> &str {
    let Some(inner) = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) else {
        return expression;
    };
    let (mut depth, mut is_quoted, mut chars) = (0u32, false, inner.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => drop(chars.next()),
            '"' => is_quoted = !is_quoted,
            '(' if !is_quoted => depth += 1,
            ')' if !is_quoted && depth == 0 => return expression,
            ')' if !is_quoted => depth -= 1,
            _ => {}
        }
    }
    inner
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_names_and_times_that_are_replaced() {
        let found = |text| placeholders(text).into_iter().map(|(_, t)| t).collect::<Vec<_>>();
        assert_eq!(found("${a} ${b:-${c}} ${} ${d"), [Token::Name("a")]);
        assert_eq!(found("${a_${b}} ${c:-$[MM]}"), [Token::Name("a_${b}"), Token::Time("MM")]);
        assert_eq!(found("$[1+2] $[$i+1] $[] $[yyyy-${n}]"), [Token::Time("yyyy-${n}")]);
        assert_eq!(found("${{ run.id }}"), []);
    }

    #[test]
    fn removes_only_enclosing_parentheses() {
        assert_eq!(bare("(a ~ \")\")"), "a ~ \")\"");
        assert_eq!(bare("(a) | date(b)"), "(a) | date(b)");
    }
}
