//! Makes source safe to parse and compile.
//!
//! The engine's parser limits nested brackets and blocks, but not chains such as `a + a + ...`,
//! `a | f | f ...`, `not not ...` or `elif`. Each link is a level of the syntax tree, and the tree
//! is compiled and dropped recursively. The lexer does not recurse, so the tokens give a safe upper
//! bound for the depth.

use std::borrow::Cow;

use minijinja::machinery::{Span, Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, Error, ErrorKind};

use crate::limits::EXPRESSION_DEPTH_MAX;

/// A global variable whose value is 1. See [`prepare`].
pub(super) const ONE: &str = "_one";

/// How the engine will parse a source.
#[derive(Clone, Copy)]
pub(crate) enum Form<'e> {
    /// As a template, with the delimiters of this engine.
    Template(&'e Environment<'e>),
    Expression,
}

/// The source is too deep.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    /// The line where the limit is exceeded, from 1.
    pub(crate) line: usize,
}

impl Refusal {
    pub(crate) fn reason() -> String {
        format!(
            "expression exceeds the depth limit of {EXPRESSION_DEPTH_MAX} chained or nested \
             operations; split it, or use a list or a map instead of a chain"
        )
    }

    pub(crate) fn into_error(self) -> Error {
        Error::new(ErrorKind::SyntaxError, format!("{} (line {})", Self::reason(), self.line))
    }
}

/// Checks the depth of a source, and returns the source to give to the engine.
///
/// The compiler folds constants without any limit, so it would write out `['x'] * 100000000 ~ ''`
/// during validation. In a source with a list, `a * b` therefore becomes `a * _one * b`, which is
/// evaluated at run time, where the limits apply.
pub(crate) fn prepare<'s>(source: &'s str, form: Form<'_>) -> Result<Cow<'s, str>, Refusal> {
    let (mut depth, mut before) = (Depth::default(), Token::VariableStart);
    let (mut products, mut has_list) = (Vec::new(), false);
    for (token, span) in tokens(source, form) {
        if depth.after(&token, &before) > EXPRESSION_DEPTH_MAX {
            return Err(Refusal { line: span.start_line.into() });
        }
        has_list |= matches!(token, Token::BracketOpen);
        // After these, `*` spreads a list over the arguments of a call.
        if matches!(token, Token::Mul) && !matches!(before, Token::ParenOpen | Token::Comma) {
            products.push(span.start_offset as usize);
        }
        before = token;
    }
    if !has_list || products.is_empty() {
        return Ok(source.into());
    }
    let (mut prepared, mut from) = (String::new(), 0);
    for at in products {
        prepared.extend([&source[from..at], "*", ONE]);
        from = at;
    }
    prepared.push_str(&source[from..]);
    Ok(prepared.into())
}

/// The tokens before the first bad one. The parser stops there too, and reports it.
pub(crate) fn tokens<'s>(
    source: &'s str,
    form: Form<'_>,
) -> impl Iterator<Item = (Token<'s>, Span)> + use<'s> {
    let tokens = match form {
        Form::Template(engine) => tokenize(source, false, engine.syntax().clone()),
        Form::Expression => tokenize(source, true, SyntaxConfig::default()),
    };
    tokens.map_while(Result::ok)
}

/// An upper bound for the depth of the syntax tree, updated token by token.
#[derive(Default)]
struct Depth {
    /// For each open `if` statement, the levels that it and its `elif`s add.
    branches: Vec<usize>,
    /// The sum of `branches`.
    statements: usize,
    /// The groups around `current`.
    outer: Vec<Group>,
    current: Group,
}

/// The inside of a pair of brackets or of a tag: items, separated by commas.
#[derive(Clone, Copy, Default)]
struct Group {
    /// Levels known to be above this group.
    above: usize,
    /// The depth of the deepest item so far.
    deepest: usize,
    /// Operators in the current item that separate operands.
    operators: usize,
    /// The depth of the deepest finished operand of the current item.
    operand: usize,
    /// Levels that the current operand adds: attributes, filters, calls and the like.
    links: usize,
    /// The depth of the deepest group in the current operand.
    inner: usize,
}

impl Group {
    fn item(&self) -> usize {
        self.operators + self.operand.max(self.links + self.inner)
    }
}

impl Depth {
    /// Takes in a token, and returns the bound at that token.
    #[expect(clippy::wildcard_enum_match_arm, reason = "names and literals add no level")]
    fn after(&mut self, token: &Token<'_>, before: &Token<'_>) -> usize {
        // Keywords are not reserved: `a.or` is an attribute, and `a is or` is a test.
        let is_name = matches!(before, Token::Minus | Token::Ident("is" | "not"));
        let group = &mut self.current;
        match token {
            Token::VariableStart | Token::BlockStart => {
                self.outer.clear();
                self.current = Group::default();
            }
            Token::Ident(word) if matches!(before, Token::BlockStart) => self.statement(word),
            Token::Ident(_) if matches!(before, Token::Dot | Token::Pipe) => {}
            Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => {
                group.links += 1;
                let above = group.above + group.operators + group.links;
                self.outer.push(std::mem::replace(group, Group { above, ..Group::default() }));
            }
            Token::ParenClose | Token::BracketClose | Token::BraceClose => {
                let closed = group.deepest.max(group.item());
                *group = self.outer.pop().unwrap_or(*group);
                group.inner = group.inner.max(closed);
            }
            Token::Comma | Token::Colon => {
                let deepest = group.deepest.max(group.item());
                *group = Group { above: group.above, deepest, ..Group::default() };
            }
            Token::Ident("and" | "or" | "else") | Token::Plus | Token::Tilde if !is_name => {
                group.operand = group.operand.max(group.links + group.inner);
                (group.operators, group.links, group.inner) = (group.operators + 1, 0, 0);
            }
            // `prepare` may double it.
            Token::Mul => group.links += 2,
            // Some of these separate operands too. Counting them as links only overestimates.
            Token::Ident("and" | "or" | "else" | "if" | "not" | "is" | "in")
            | Token::Plus
            | Token::Tilde
            | Token::Minus
            | Token::Div
            | Token::FloorDiv
            | Token::Mod
            | Token::Pow
            | Token::Dot
            | Token::Pipe => group.links += 1,
            _ => {}
        }
        self.statements + self.current.above + self.current.item()
    }

    fn statement(&mut self, word: &str) {
        match (word, self.branches.last_mut()) {
            ("if", _) => {
                self.branches.push(1);
                self.statements += 1;
            }
            ("elif", Some(branches)) => {
                *branches += 1;
                self.statements += 1;
            }
            ("endif", _) => self.statements -= self.branches.pop().unwrap_or(0),
            _ => {}
        }
    }
}
