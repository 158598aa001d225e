//! A lightweight tokenizer for static checks of templates that the engine does not offer.

use std::ops::Range;

use crate::shell;

/// Two-character operators come before their prefixes.
const COMPARISONS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];

/// A token inside `${{ }}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word<'t> {
    /// An identifier, a number or a keyword.
    Name(&'t str),
    /// A string literal, without its quotes.
    Text(&'t str),
    /// `==`, `!=`, `<`, `<=`, `>` or `>=`.
    Comparison(&'t str),
    /// Any other character.
    Sign(char),
}

/// The names of the filters that a template uses, in source order.
#[must_use]
pub fn filters(text: &str) -> Vec<&str> {
    blocks(text).iter().flat_map(|(_, inner)| filters_of(inner)).collect()
}

/// Removes the expressions that a final `| shell_quote` makes safe from a shell script. Those that
/// remain could inject code. Quoting is effective only where the shell expects an unquoted word.
#[must_use]
pub fn without_quoted(text: &str) -> String {
    // Replace each expression with a placeholder, so that its quotes do not affect the shell scan.
    let (mut script, mut places, mut read) = (String::with_capacity(text.len()), Vec::new(), 0);
    let blocks = blocks(text);
    for (at, inner) in &blocks {
        script.push_str(text[read..*at].trim_end_matches(['$', '{', '%']));
        read = (at + inner.len() + "}}".len()).min(text.len());
        places.push(script.len());
        script.push('x');
    }
    let (mut rest, mut from) = (String::with_capacity(text.len()), 0);
    for ((at, inner), is_word) in blocks.iter().zip(shell::is_unquoted_at(&script, &places)) {
        let is_quoted = filters_of(inner).last() == Some(&"shell_quote") && ends_in_a_filter(inner);
        if is_quoted && is_word {
            rest.push_str(&text[from..*at]);
            from = at + inner.len();
        }
    }
    rest.push_str(&text[from..]);
    rest
}

/// The byte offset and contents of each `${{ }}` and `${% %}` block.
#[must_use]
pub fn blocks(text: &str) -> Vec<(usize, &str)> {
    let (mut blocks, mut from) = (Vec::new(), 0);
    while let Some(at) = text[from..].find("${") {
        let begin = from + at + 2;
        let close = match text[begin..].chars().next() {
            Some('{') => "}}",
            Some('%') => "%}",
            _ => {
                from = begin;
                continue;
            }
        };
        let begin = begin + 1;
        let length = length_until(&text[begin..], close);
        if !text[begin..].starts_with('#') {
            blocks.push((begin, &text[begin..begin + length]));
        }
        from = begin + length;
    }
    blocks
}

/// The offset of the first `close` outside quotes, or the length of `text` if there is none.
fn length_until(text: &str, close: &str) -> usize {
    let mut open = None;
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        match open {
            Some(_) if char == '\\' => drop(chars.next()),
            Some(quote) if char == quote => open = None,
            None if text[at..].starts_with(close) => return at,
            None if matches!(char, '"' | '\'') => open = Some(char),
            Some(_) | None => {}
        }
    }
    text.len()
}

/// Tokenizes the contents of a block.
#[must_use]
pub fn words(inner: &str) -> Vec<Word<'_>> {
    placed(inner).into_iter().map(|(_, word)| word).collect()
}

/// Like [`words`], with the byte range of each token.
pub(crate) fn placed(inner: &str) -> Vec<(Range<usize>, Word<'_>)> {
    let (mut words, mut at) = (Vec::new(), 0);
    while let Some(char) = inner[at..].chars().next() {
        let rest = &inner[at..];
        let is_part = |c: char| c.is_alphanumeric() || unicode_ident::is_xid_continue(c);
        let (length, word) = if is_part(char) {
            let length = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
            (length, Word::Name(&rest[..length]))
        } else if matches!(char, '"' | '\'') {
            let length = 1 + string_length(&rest[1..], char);
            (length, Word::Text(rest[1..length].trim_end_matches(char)))
        } else if let Some(sign) = COMPARISONS.iter().find(|sign| rest.starts_with(**sign)) {
            (sign.len(), Word::Comparison(&rest[..sign.len()]))
        } else {
            (char.len_utf8(), Word::Sign(char))
        };
        if !char.is_whitespace() {
            words.push((at..at + length, word));
        }
        at += length;
    }
    words
}

/// The length of a string literal's remainder, including the closing quote.
fn string_length(text: &str, quote: char) -> usize {
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        if char == '\\' {
            chars.next();
        } else if char == quote {
            return at + 1;
        }
    }
    text.len()
}

/// Like [`filters`], for the contents of one block.
#[must_use]
pub fn filters_of(inner: &str) -> Vec<&str> {
    let words = words(inner);
    let pairs = words.windows(2).filter_map(|pair| match pair {
        [Word::Sign('|'), Word::Name(name)] => Some(*name),
        _ => None,
    });
    pairs.collect()
}

/// Whether the last filter applies to the whole expression. A filter binds tighter than any
/// operator, so all operators must be inside one pair of parentheses.
fn ends_in_a_filter(inner: &str) -> bool {
    let words = words(inner.trim_end_matches(['-', '+']));
    let Some(at) = words.iter().rposition(|word| *word == Word::Sign('|')) else { return false };
    let operators = words[..at].iter().any(|word| match word {
        Word::Comparison(_) => true,
        Word::Sign(sign) => matches!(sign, '~' | '+' | '*' | '/' | '=' | '!' | '%'),
        Word::Name(name) => matches!(*name, "if" | "else" | "and" | "or" | "not" | "in" | "is"),
        Word::Text(_) => false,
    });
    let is_grouped =
        words.first() == Some(&Word::Sign('(')) && at > 0 && words[at - 1] == Word::Sign(')');
    at + 2 == words.len() && (!operators || is_grouped && top_level_groups(&words[..at]) == 1)
}

/// The number of top-level parenthesized groups.
fn top_level_groups(words: &[Word<'_>]) -> usize {
    let (mut depth, mut ends) = (0_usize, 0);
    for word in words {
        match word {
            Word::Sign('(') => depth += 1,
            Word::Sign(')') => {
                depth = depth.saturating_sub(1);
                ends += usize::from(depth == 0);
            }
            Word::Name(_) | Word::Text(_) | Word::Comparison(_) | Word::Sign(_) => {}
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_filters_and_nothing_else() {
        assert_eq!(filters("${{ a | b | c('| d') }} | e ${{ 'x }} | f' | g }}"), ["b", "c", "g"]);
        assert_eq!(filters("${% if a | b %}${{# | c #}}${% endif %} ${x|y} $$ ${"), ["b"]);
        assert_eq!(filters("no ${{ 'open | a"), Vec::<&str>::new());
        assert_eq!(filters("${{ \"\\\" | a\" | b }}"), ["b"]);
    }

    #[test]
    fn only_fully_quoted_expressions_are_safe() {
        let rest =
            |inner: &str| without_quoted(&format!("x ${{{{ {inner} }}}} y")).contains("params");
        for quoted in [
            "params.a | shell_quote",
            "params.a | upper | shell_quote",
            "(params.a ~ '/' ~ params.b) | shell_quote",
            "params['|'] | shell_quote",
        ] {
            assert!(!rest(quoted), "{quoted}");
        }
        assert!(!without_quoted("${{- params.a | shell_quote -}}").contains("params"));
        assert!(without_quoted("echo \"${{ params.a | shell_quote }}\"").contains("params"));
        for open in [
            "params.a",
            "params.a ~ params.b | shell_quote",
            "(params.a) ~ (params.b) | shell_quote",
            "params.a | shell_quote ~ params.b",
            "params.a | shell_quote | upper",
            "params.a if params.b | shell_quote",
            "params.a or '' | shell_quote",
        ] {
            assert!(rest(open), "{open}");
        }
    }
}
