//! Builds the nodes of the checked syntax tree.

use std::ops::Range;

use minijinja::machinery::Span;
use minijinja::machinery::ast::{self, CallArg, Expr, Spanned};
use minijinja::value::Value as Item;

use super::run::{CAST, Mode};
use super::{Checker, Checking, Type};

/// A checked expression.
pub(super) struct Typed<'s> {
    pub(super) tree: Expr<'s>,
    pub(super) of: Type,
    /// Its bytes in the source.
    pub(super) at: Range<usize>,
}

impl Typed<'_> {
    /// The value, if the expression is a literal.
    pub(super) fn literal(&self) -> Option<&Item> {
        if let Expr::Const(literal) = &self.tree { Some(&literal.value) } else { None }
    }

    pub(super) fn literal_text(&self) -> Option<&str> {
        self.literal()?.as_str()
    }
}

/// The bytes of a node. The parser's own span of an operator may start a token too early.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others start with their own token")]
pub(super) fn extent(whole: &Expr<'_>) -> Range<usize> {
    let mut first = whole;
    loop {
        first = match first {
            Expr::Slice(it) => &it.expr,
            Expr::BinOp(it) => &it.left,
            Expr::Compare(it) => &it.expr,
            Expr::IfExpr(it) => &it.true_expr,
            Expr::Test(it) => &it.expr,
            Expr::GetAttr(it) => &it.expr,
            Expr::GetItem(it) => &it.expr,
            Expr::Call(it) => &it.expr,
            Expr::Filter(it) => match &it.expr {
                Some(input) => input,
                None => break,
            },
            _ => break,
        };
    }
    first.span().start_offset as usize..whole.span().end_offset as usize
}

pub(super) fn constant<'s>(value: impl Into<Item>, span: Span) -> Expr<'s> {
    Expr::Const(Spanned::new(ast::Const { value: value.into() }, span))
}

pub(super) fn call<'s>(
    name: &'s str,
    arguments: impl IntoIterator<Item = Expr<'s>>,
    span: Span,
) -> Expr<'s> {
    let expr = Expr::Var(Spanned::new(ast::Var { id: name }, span));
    let args = arguments.into_iter().map(CallArg::Pos).collect();
    Expr::Call(Spanned::new(ast::Call { expr, args }, span))
}

pub(super) fn binary<'s>(op: ast::BinOpKind, [left, right]: [Expr<'s>; 2], span: Span) -> Expr<'s> {
    Expr::BinOp(Spanned::new(ast::BinOp { op, left, right }, span))
}

pub(super) fn unary(op: ast::UnaryOpKind, expr: Expr<'_>, span: Span) -> Expr<'_> {
    Expr::UnaryOp(Spanned::new(ast::UnaryOp { op, expr }, span))
}

impl<'s> Checker<'s, '_> {
    /// Converts an operand when it is evaluated. The error of a malformed value quotes its source.
    pub(super) fn cast(&self, operand: Typed<'s>, mode: Mode) -> Expr<'s> {
        let span = operand.tree.span();
        let written = constant(self.written(&operand.at), span);
        call(CAST, [operand.tree, constant(mode.name(), span), written], span)
    }

    /// Converts an operand where only a number makes sense, such as an index.
    pub(super) fn number(&self, operand: Typed<'s>) -> Checking<Expr<'s>> {
        if operand.of.may_be_number() {
            return Ok(self.cast(operand, Mode::Number));
        }
        let help = match &operand.of {
            of if of.is_structure() => "pick an item, or add `| length`",
            of if *of == Type::Time => "use a filter such as `| add_days(1)` or `| timestamp`",
            _ => TO_NUMBER,
        };
        Err(self.misuse(&operand, "as a number", help))
    }

    /// Converts an operand where only text makes sense.
    pub(super) fn text(&self, operand: Typed<'s>) -> Checking<Expr<'s>> {
        if operand.of.is_structure() {
            return Err(self.misuse(&operand, "as text", TO_TEXT));
        }
        Ok(self.cast(operand, Mode::Text))
    }
}

pub(super) const TO_NUMBER: &str = "add `| int` or `| float`";
pub(super) const TO_TEXT: &str = "pick an item, or add `| join(',')` or `| json`";
pub(super) const TO_STRUCTURE: &str = "add `| from_json` for a list or a map in JSON, `| split(',')` for a plain list, or `| string` \
     for the text itself";
