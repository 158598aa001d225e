//! Secret placeholders: `${{ secrets.NAME }}` is not resolved when a template is rendered.
//!
//! Rendered strings are stored in the log, and secrets must not be. The renderer records each
//! placeholder's position, and the value is inserted just before use. No filter or operator can
//! apply to a secret, so it must be the whole expression.

use crate::engine::{CLOSE, OPEN, is_template};

/// A part of a template that was split at its secret placeholders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece<'t> {
    /// Template text, which may contain other expressions.
    Text(&'t str),
    /// A placeholder for the secret with this name.
    Secret(&'t str),
}

/// Splits a template at its secret placeholders.
#[must_use]
pub fn pieces(text: &str) -> Vec<Piece<'_>> {
    pieces_with(text, |_| None)
}

/// Like [`pieces`], but also splits at each whole expression that `named` maps to a secret name.
#[must_use]
pub fn pieces_with<'t>(text: &'t str, named: impl Fn(&str) -> Option<&'t str>) -> Vec<Piece<'t>> {
    let (mut pieces, mut begin, mut from) = (Vec::new(), 0, 0);
    while let Some(open) = text[from..].find(OPEN).map(|at| from + at) {
        from = open + OPEN.len();
        let Some(close) = text[from..].find(CLOSE).map(|at| from + at) else { break };
        let expression = text[from..close].trim();
        if let Some(name) = name(expression).or_else(|| named(expression)) {
            pieces.extend((begin < open).then(|| Piece::Text(&text[begin..open])));
            pieces.push(Piece::Secret(name));
            from = close + CLOSE.len();
            begin = from;
        }
    }
    pieces.extend((begin < text.len()).then(|| Piece::Text(&text[begin..])));
    pieces
}

/// Escapes a string so that it renders to itself.
#[must_use]
pub fn literal(text: &str) -> String {
    if is_template(text) { text.replace("${", "${{ '$' }}{") } else { text.to_owned() }
}

/// The names of the secrets that a template has placeholders for.
pub fn secrets(text: &str) -> impl Iterator<Item = &str> {
    pieces(text).into_iter().filter_map(|piece| match piece {
        Piece::Secret(name) => Some(name),
        Piece::Text(_) => None,
    })
}

fn name(expression: &str) -> Option<&str> {
    let name = expression.strip_prefix("secrets.")?;
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    (!name.is_empty() && name.chars().all(is_word)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::Piece::{Secret, Text};
    use super::*;
    use crate::{Context, render};

    #[test]
    fn literal_renders_to_itself() {
        let context = Context::default();
        for text in ["", "${HOME}", "${{ secrets.A }}", "$${{{ 1 + 1 }}}", "${% if %}${{# x #}}"] {
            assert_eq!(render(&literal(text), &context).as_deref(), Ok(text));
            assert_eq!(secrets(&literal(text)).count(), 0, "{text}");
        }
    }

    #[test]
    fn only_bare_secret_reference_is_a_placeholder() {
        let text = "a ${{ params.x }}${{secrets.A}} b${{ secrets.B_2 }}";
        assert_eq!(
            pieces(text),
            [Text("a ${{ params.x }}"), Secret("A"), Text(" b"), Secret("B_2")]
        );
        let named = |expression: &str| (expression == "params.x").then_some("X");
        assert_eq!(pieces_with(text, named)[..2], [Text("a "), Secret("X")]);
        for text in ["", "${{", "${{ secrets.A", "${{ secrets.A | upper }}", "${{ secrets. }}"] {
            assert_eq!(secrets(text).count(), 0, "{text}");
        }
        assert_eq!(secrets("${{ '${{ secrets.A }}' }}").count(), 1, "splitting ignores quotes");
    }
}
