//! Finds everything that a template reads.
//!
//! The engine's own search skips the operand of a slice. Validation keeps using that search, because
//! it must not refuse a file that was valid.

use std::collections::BTreeSet;

use minijinja::machinery::Token;

use crate::engine::{ENGINE, OPEN};
use crate::sandbox::source::{self, Form};
use crate::{references, references_of_condition};

/// Like [`references`], with the operands of slices. A malformed template reads nothing.
#[must_use]
pub fn inputs(text: &str, is_condition: bool) -> BTreeSet<String> {
    let find = if is_condition { references_of_condition } else { references };
    let Ok(mut found) = find(text) else { return BTreeSet::new() };
    if text.contains('[') && text.contains(':') {
        let is_bare = is_condition && !text.trim_start().starts_with(OPEN);
        let template = if is_bare { &format!("${{{{ {text} }}}}") } else { text };
        found.extend(references(&without_slices(template)).unwrap_or_default());
    }
    found
}

/// Turns `text[from:]` into `text[from or 0]`, which reads the same names.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others are copied")]
fn without_slices(text: &str) -> String {
    let (mut rewritten, mut from, mut is_in_brackets) = (String::new(), 0, Vec::new());
    let mut tokens = source::tokens(text, Form::Template(&ENGINE)).peekable();
    let mut lacks_bound = false;
    while let Some((token, span)) = tokens.next() {
        match token {
            Token::BracketOpen => is_in_brackets.push(true),
            Token::ParenOpen | Token::BraceOpen => is_in_brackets.push(false),
            Token::BracketClose | Token::ParenClose | Token::BraceClose => {
                is_in_brackets.pop();
            }
            Token::Colon if is_in_brackets.last() == Some(&true) => {
                let is_last = matches!(tokens.peek(), Some((Token::BracketClose, _)));
                let [before, after] = [lacks_bound, is_last].map(|it| if it { "0" } else { "" });
                rewritten.extend([&text[from..span.start_offset as usize], before, " or ", after]);
                from = span.end_offset as usize;
            }
            _ => {}
        }
        lacks_bound = matches!(token, Token::BracketOpen | Token::Colon);
    }
    rewritten + &text[from..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operands_and_bounds_of_slices_are_inputs() {
        for (text, is_condition) in [
            ("[x:] ${{ params.a[vars.b:] }}", false),
            ("${{ {'k': (params.a ~ vars.b)[::-1]}.k[:] }}", false),
            ("params.a[:2] == vars.b[1:2:]", true),
            ("${{ params.a[:2] == vars.b }}", true),
        ] {
            assert_eq!(
                Vec::from_iter(inputs(text, is_condition)),
                ["params.a", "vars.b"],
                "{text}"
            );
        }
    }
}
