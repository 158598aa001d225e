//! Tests of truth.
//!
//! Under the old rules, text was false if it was empty or spelled `false`. Before a fallback that is
//! text, only empty text was false. Before a number or a boolean, `"0"` was false too.

use minijinja::machinery::ast::{BinOpKind, Expr, IfExpr};

use super::super::{Checker, Checking, Type};
use super::operand::{Operand, bytes};
use crate::reading::is_scalar;

/// The values other than null that the engine finds false, in JSON.
const EMPTY: &str = r#"['""', '0', '0.0', 'false', '[]', '{}']"#;

/// The words on which `bool` failed. It made any other word true.
const DENIALS: &str = "['no', 'n', 'f', 'off', 'null', 'none', 'nil']";

impl<'s> Checker<'s, '_> {
    /// Converts an expression for its truth. A condition had to be or to spell a boolean.
    pub(super) fn old_test<'n>(
        &mut self,
        node: &'n Expr<'s>,
        is_condition: bool,
    ) -> Checking<Operand<'n, 's>> {
        if let Expr::BinOp(it) = node
            && (matches!(it.op, BinOpKind::ScAnd)
                || matches!(it.op, BinOpKind::ScOr) && !is_text_fallback(&it.right))
        {
            let is_typed = matches!((it.op, &it.right), (BinOpKind::ScOr, Expr::Const(_)));
            let sides = self.nested(|this| {
                let left = if is_typed {
                    this.operand(&it.left)?.tested_by(as_typed_test)
                } else {
                    this.old_test(&it.left, false)?
                };
                Ok([left, this.old_test(&it.right, is_condition)?])
            })?;
            let at = bytes(self.source, node);
            let text = self.around(node, &at, &sides);
            return Ok(Operand::new(node, at, text, Type::Bool, &[], false));
        }
        let mut value = self.operand(node)?;
        match (is_condition, value.is_text()) {
            (false, _) => return Ok(value.tested_by(as_test)),
            (true, true) if self.depth == 0 => value.make_result(),
            (true, true) => value.add_filter("bool", Type::Bool),
            (true, false) => {}
        }
        Ok(value)
    }

    /// Converts the test of a choice. `NAME | filter if NAME else "text"` is a way to write a fallback.
    pub(super) fn old_choice<'n>(&mut self, choice: &'n IfExpr<'s>) -> Checking<Operand<'n, 's>> {
        let mut root = &choice.test_expr;
        while let Expr::GetAttr(field) = root {
            root = &field.expr;
        }
        let [tested, used] =
            [&choice.test_expr, &choice.true_expr].map(|it| &self.source[bytes(self.source, it)]);
        let rest = used.trim_start_matches(['(', '[', ' ']).strip_prefix(tested);
        let is_fallback = matches!(root, Expr::Var(_))
            && rest
                .is_some_and(|rest| !rest.starts_with(|c: char| c == '_' || c.is_alphanumeric()))
            && choice.false_expr.as_ref().is_some_and(is_text_fallback);
        if !is_fallback {
            return self.old_test(&choice.test_expr, false);
        }
        Ok(self.operand(&choice.test_expr)?.tested_by(as_presence))
    }
}

fn is_text_fallback(node: &Expr<'_>) -> bool {
    matches!(node, Expr::Const(it) if !is_scalar(&it.value))
        || matches!(node, Expr::BinOp(it) if matches!(it.op, BinOpKind::Concat))
}

/// Whether today's rules read the text of an operand before they test it, or refuse to test it.
fn is_read(value: &Operand<'_, '_>) -> bool {
    value.of.is_untyped()
        || value.of == Type::Json
        || matches!(value.of, Type::Number | Type::Bool) && value.is_mixed
}

/// A test that only an empty value fails, unless the operand is such a test already. Its first
/// comparison fails for a missing value.
pub(super) fn as_presence(value: &Operand<'_, '_>) -> Option<String> {
    let term = value.term();
    is_read(value).then(|| {
        if value.of.is_untyped() && !value.may_be_any() && !value.is_mixed {
            format!("{term} not in [none, '']")
        } else {
            format!("{term} != none and {term} | json not in {EMPTY}")
        }
    })
}

fn is_not_false(value: &Operand<'_, '_>) -> String {
    format!("{} | string | trim | lower != 'false'", value.guarded("'test'"))
}

/// The old test of an operand, unless today's agrees with it.
pub(super) fn as_test(value: &Operand<'_, '_>) -> Option<String> {
    // On outside text, the old test failed for `"0"`.
    let differs = value.of == Type::Text && !value.is_word()
        || is_read(value) && !(value.of == Type::Json && value.is_outside);
    differs.then(|| {
        let is_present = as_presence(value).unwrap_or_else(|| value.term());
        format!("{is_present} and {}", is_not_false(value))
    })
}

/// The old test before a number or a boolean, unless today's agrees with it.
fn as_typed_test(value: &Operand<'_, '_>) -> Option<String> {
    let (term, mut result) = (value.term(), value.clone());
    result.make_result();
    let is_filled = format!("{term} != none and {term} | string | trim not in ['[]', '{{}}']");
    (value.is_text() || value.is_mixed).then(|| format!("{is_filled} and not not {}", result.text))
}

pub(super) fn and(left: &Operand<'_, '_>, right: &Operand<'_, '_>) -> Option<String> {
    as_test(left)?;
    let (term, rest) = (left.term(), format!("{} and {}", is_not_false(left), right.term()));
    Some(match as_presence(left) {
        Some(is_present) => format!("({rest} if {is_present} else {term})"),
        None => format!("({term} and {rest})"),
    })
}

pub(super) fn or(left: &Operand<'_, '_>, right: &Operand<'_, '_>) -> Option<String> {
    let test = if is_text_fallback(right.node) {
        as_presence(left)?
    } else if right.literal().is_some() {
        as_typed_test(left)?
    } else {
        as_test(left)?
    };
    Some(format!("({} if {test} else {})", left.term(), right.term()))
}

/// `default(FALLBACK, true)`, which read text only before a number or a boolean.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others have a known type")]
pub(super) fn default(value: &Operand<'_, '_>, fallback: &Operand<'_, '_>) -> Option<String> {
    let test = match value.of.join(&fallback.of) {
        _ if matches!(fallback.of, Type::Number | Type::Bool) => None,
        Type::Json => as_presence(&Operand { of: Type::Json, ..value.clone() }),
        _ => as_presence(value).filter(|_| !value.of.is_untyped()),
    }?;
    let (term, fallback) = (value.term(), fallback.term());
    Some(format!("({term} if {term} is defined and {test} else {fallback})"))
}

/// The filter `bool`.
pub(super) fn bool(value: &Operand<'_, '_>) -> Option<String> {
    let is_mixed = value.is_mixed || value.of == Type::Json;
    let (term, test) = (value.term(), as_typed_test(&Operand { is_mixed, ..value.clone() })?);
    let fails = format!("{term} is undefined or {term} | string | trim | lower in {DENIALS}");
    Some(format!("({term} | bool if {fails} else {test})"))
}
