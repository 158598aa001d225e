//! A converted expression, and what the old rules knew about it.

use std::ops::Range;

use minijinja::machinery::Token;
use minijinja::machinery::ast::{BinOpKind, CallArg, Expr, UnaryOpKind};
use minijinja::value::Value as Item;

use super::super::Type;
use super::super::run::GUARD;
use crate::reading::{looks_like_time, scalar};
use crate::sandbox::source::{self, Form};

/// The names whose text had no declared type.
const OUTSIDE: [&str; 4] = ["tasks", "response", "event", "vars"];

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Operand<'n, 's> {
    pub(super) node: &'n Expr<'s>,
    /// Its bytes in the source.
    pub(super) at: Range<usize>,
    pub(super) text: String,
    pub(super) of: Type,
    /// Whether a pair of parentheses encloses the text.
    pub(super) is_enclosed: bool,
    /// Whether a filter after the text applies to all of it.
    pub(super) is_term: bool,
    /// Whether its text came from outside. Other text, such as `"0"` in a parameter, stayed text.
    pub(super) is_outside: bool,
    /// Whether it may be a variable, which can hold a number although its type is text.
    pub(super) is_variable: bool,
    /// Whether it may hold text although its type is a number or a boolean, as after `default(0)`.
    pub(super) is_mixed: bool,
}

impl<'n, 's> Operand<'n, 's> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others make a new value")]
    pub(super) fn new(
        node: &'n Expr<'s>,
        at: Range<usize>,
        text: String,
        of: Type,
        operands: &[Self],
        is_enclosed: bool,
    ) -> Self {
        // The operands that can become its value, or a part of it.
        let passed: Vec<&Self> = match node {
            Expr::Filter(it) => match it.name {
                "default" | "d" | "chain" | "zip" => operands.iter().collect(),
                "string" | "format" | "join" | "json" | "int" | "float" | "bool" | "length"
                | "count" | "sum" => Vec::new(),
                _ => operands.iter().take(1).collect(),
            },
            Expr::GetAttr(_) | Expr::GetItem(_) => operands.iter().take(1).collect(),
            Expr::IfExpr(_) => operands.iter().step_by(2).collect(),
            Expr::BinOp(it) if matches!(it.op, BinOpKind::ScAnd | BinOpKind::ScOr) => {
                operands.iter().collect()
            }
            Expr::List(_) | Expr::Tuple(_) | Expr::Map(_) => operands.iter().collect(),
            _ => Vec::new(),
        };
        let name = if let Expr::Var(name) = node { name.id } else { "" };
        let is_choice =
            passed.len() > 1 || matches!(node, Expr::Filter(it) if it.name == "default");
        let may_be_text = |it: &&Self| is_choice && (it.is_text() || it.of == Type::Json);
        Self {
            is_term: is_enclosed
                || !matches!(
                    node,
                    Expr::UnaryOp(_)
                        | Expr::BinOp(_)
                        | Expr::Compare(_)
                        | Expr::IfExpr(_)
                        | Expr::Test(_)
                ),
            is_outside: OUTSIDE.contains(&name) || passed.iter().any(|it| it.is_outside),
            is_variable: name == "vars" || passed.iter().any(|it| it.is_variable),
            is_mixed: passed.iter().any(|it| it.is_mixed || may_be_text(it)),
            node,
            at,
            text,
            of,
            is_enclosed,
        }
    }

    /// The text, in a form that can stand before a filter or beside an operator.
    pub(super) fn term(&self) -> String {
        if self.is_term { self.text.clone() } else { format!("({})", self.text) }
    }

    /// Replaces the text with one that parentheses enclose.
    pub(super) fn replace(&mut self, text: String, of: Type) {
        (self.text, self.of, self.is_enclosed, self.is_term) = (text, of, true, true);
    }

    /// Replaces the operand with a test of it, if it needs one.
    pub(super) fn tested_by(mut self, test: fn(&Self) -> Option<String>) -> Self {
        if let Some(test) = test(&self) {
            self.replace(format!("({test})"), Type::Bool);
        }
        self
    }

    pub(super) fn add_filter(&mut self, filter: &str, of: Type) {
        self.replace(format!("{} | {filter}", self.term()), of);
        self.is_enclosed = false;
    }

    /// The [term](Self::term), which fails for outside text that has two readings in this use.
    pub(super) fn guarded(&self, usage: &str) -> String {
        let is_loose =
            self.of == Type::Outside || self.is_outside && (self.of.is_untyped() || self.is_mixed);
        if is_loose { format!("{} | {GUARD}({usage})", self.term()) } else { self.term() }
    }

    pub(super) fn guard(&mut self, usage: &str) {
        (self.text, self.is_enclosed, self.is_term) = (self.guarded(usage), false, true);
    }

    /// Keeps the value, but lets it bring its own type, as every value did under the old rules.
    pub(super) fn make_result(&mut self) {
        if self.of != Type::Json {
            self.add_filter("json | from_json", Type::Json);
        }
    }

    pub(super) fn literal(&self) -> Option<&Item> {
        if let Expr::Const(literal) = self.node { Some(&literal.value) } else { None }
    }

    pub(super) fn literal_text(&self) -> Option<&str> {
        self.literal()?.as_str()
    }

    pub(super) fn is_text(&self) -> bool {
        self.of.is_text() || self.of.is_untyped()
    }

    /// Whether it can be text as well as a number.
    pub(super) fn may_be_any(&self) -> bool {
        self.of == Type::Json || self.of == Type::Outside && self.is_variable
    }

    /// Whether it is a literal that spells no number, boolean or time.
    pub(super) fn is_word(&self) -> bool {
        self.literal_text().is_some_and(is_word)
    }

    /// Whether the author has marked it as text.
    pub(super) fn is_stated(&self) -> bool {
        self.literal_text().is_some_and(|text| !looks_like_time(text))
            || matches!(self.node, Expr::Filter(it) if it.name == "string")
            || matches!(self.node, Expr::Var(it) if it.id == "ds_nodash")
    }
}

pub(super) fn is_word(text: &str) -> bool {
    scalar(text).is_none() && !looks_like_time(text)
}

/// The operands of a node. The test of a choice is the second.
pub(super) fn operands<'n, 's>(node: &'n Expr<'s>) -> Vec<&'n Expr<'s>> {
    let argument = |it: &'n CallArg<'s>| match it {
        CallArg::Pos(it)
        | CallArg::Kwarg(_, it)
        | CallArg::PosSplat(it)
        | CallArg::KwargSplat(it) => it,
    };
    match node {
        Expr::Var(_) | Expr::Const(_) => Vec::new(),
        Expr::Slice(it) => {
            let bounds = [&it.start, &it.stop, &it.step].into_iter().flatten();
            [&it.expr].into_iter().chain(bounds).collect()
        }
        Expr::UnaryOp(it) => vec![&it.expr],
        Expr::BinOp(it) => vec![&it.left, &it.right],
        Expr::Compare(it) => {
            [&it.expr].into_iter().chain(it.ops.iter().map(|op| &op.expr)).collect()
        }
        Expr::IfExpr(it) => {
            [&it.true_expr, &it.test_expr].into_iter().chain(&it.false_expr).collect()
        }
        Expr::Filter(it) => it.expr.iter().chain(it.args.iter().map(argument)).collect(),
        Expr::Test(it) => [&it.expr].into_iter().chain(it.args.iter().map(argument)).collect(),
        Expr::GetAttr(it) => vec![&it.expr],
        Expr::GetItem(it) => vec![&it.expr, &it.subscript_expr],
        Expr::Call(it) => it.args.iter().map(argument).collect(),
        Expr::List(it) => it.items.iter().collect(),
        Expr::Tuple(it) => it.items.iter().collect(),
        Expr::Map(it) => it.keys.iter().chain(&it.values).collect(),
    }
}

/// Whether the node is the negation in `a not in b` or `a is not b`.
pub(super) fn is_infix_negation(source: &str, node: &Expr<'_>) -> bool {
    let Expr::UnaryOp(negation) = node else { return false };
    let first = match (&negation.op, &negation.expr) {
        (UnaryOpKind::Not, Expr::BinOp(it)) => &it.left,
        (UnaryOpKind::Not, Expr::Test(it)) => &it.expr,
        _ => return false,
    };
    let after = source::tokens(&source[first.span().end_offset as usize..], Form::Expression);
    let mut words = after.filter(|(it, _)| !matches!(it, Token::ParenClose | Token::Ident("is")));
    matches!(words.next(), Some((Token::Ident("not"), _)))
}

/// The bytes of a node, with the parentheses around its first operand.
pub(super) fn bytes(source: &str, node: &Expr<'_>) -> Range<usize> {
    let mut first = node;
    loop {
        first = match (first, operands(first).first()) {
            (Expr::Call(it), _) => &it.expr,
            (Expr::UnaryOp(_), _) if !is_infix_negation(source, first) => break,
            (Expr::List(_) | Expr::Tuple(_) | Expr::Map(_), _) | (_, None) => break,
            (_, Some(operand)) => operand,
        };
    }
    let (mut start, end) = (first.span().start_offset as usize, node.span().end_offset as usize);
    let mut open = 0_usize;
    for (token, _) in source::tokens(&source[start..end], Form::Expression) {
        open += usize::from(matches!(token, Token::ParenOpen));
        if matches!(token, Token::ParenClose) {
            match open.checked_sub(1) {
                Some(fewer) => open = fewer,
                None => start = source[..start].rfind('(').unwrap_or(start),
            }
        }
    }
    start..end
}

/// Applies edits that do not overlap.
pub(super) fn replaced(text: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    edits.sort_unstable_by_key(|(at, _)| at.start);
    let (mut new, mut from) = (String::new(), 0);
    for (at, part) in edits {
        new.extend([&text[from..at.start], &part]);
        from = at.end;
    }
    new + &text[from..]
}
