//! Converts the expressions that editions 1 and 2 stored.
//!
//! Those editions decided from each value what its text stood for, and today the types decide. The
//! conversion walks the syntax tree from its leaves. An operation on which both rules agree stays as
//! it is written. Another gets a form in which today's rules give the old value, or is refused.
//!
//! The old rules failed on text with two readings. A rewrite keeps that failure with a guard, and an
//! operation that stays takes today's reading, as in `"1.1" == "1.10"`.

mod comparisons;
mod filters;
mod operand;
mod truth;

use std::borrow::Cow;
use std::ops::Range;

use minijinja::machinery;
use minijinja::machinery::ast::{BinOpKind, Expr, UnaryOpKind};

use self::operand::{Operand, bytes, operands, replaced};
use super::comparisons::operator_of_link;
use super::run::Operator;
use super::tree::{Typed, constant};
use super::{Checker, Checking, Role, Type, TypeError, Types, check_types, sources};
use crate::limits::EXPRESSION_BYTES_MAX;
use crate::sandbox::source::{self, Form};

/// Rewrites a template or a condition that was stored without checked types, so that it keeps its
/// value. Returns the text itself if it needs no change.
///
/// # Errors
///
/// If no rewrite is known to keep the value. The help says what to write instead.
pub fn convert<'t>(
    text: &'t str,
    is_condition: bool,
    types: &dyn Types,
) -> Result<Cow<'t, str>, TypeError> {
    let mut edits = Vec::new();
    for (source, usage) in sources(text, is_condition) {
        let mut checker = Checker { edits: Some(Vec::new()), ..Checker::new(source, types) };
        checker.check(usage)?;
        let offset = source.as_ptr().addr() - text.as_ptr().addr();
        let own = checker.edits.into_iter().flatten();
        edits.extend(own.map(|(at, new)| (at.start + offset..at.end + offset, new)));
    }
    let converted = if edits.is_empty() { text.into() } else { Cow::from(replaced(text, edits)) };
    check_types(&converted, is_condition, types)?;
    Ok(converted)
}

/// The new text of a whole operation. Without one, the operation stays around its operands.
type Rewrite = Checking<Option<String>>;

impl<'s> Checker<'s, '_> {
    /// Records the new text of an outermost expression. The result has its type, but no tree.
    pub(super) fn rewrite(&mut self, node: &Expr<'s>, role: Role) -> Checking<Typed<'s>> {
        let mut new = match role {
            Role::Value | Role::Items => self.operand(node)?,
            Role::Test | Role::Condition => self.old_test(node, role == Role::Condition)?,
        };
        if role == Role::Items && new.of == Type::Outside {
            new.guard("'parts'");
            new.make_result();
        }
        if new.text != self.source[new.at.clone()] {
            self.edits.get_or_insert_default().push((new.at.clone(), new.text));
        }
        let of = if role == Role::Items { self.as_value(&new.of) } else { new.of };
        Ok(Typed { tree: constant((), node.span()), of, at: new.at })
    }

    /// Converts an expression for its value.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others take no text apart")]
    fn operand<'n>(&mut self, node: &'n Expr<'s>) -> Checking<Operand<'n, 's>> {
        let mut all = self.nested(|this| {
            let each = operands(node).into_iter().enumerate();
            let converted = each.map(|(at, inner)| match node {
                Expr::UnaryOp(it) if matches!(it.op, UnaryOpKind::Not) => {
                    this.old_test(inner, false)
                }
                Expr::IfExpr(choice) if at == 1 => this.old_choice(choice),
                _ => this.operand(inner),
            });
            converted.collect::<Checking<Vec<_>>>()
        })?;
        let at = bytes(self.source, node);
        let whole = self.keep_meaning(node, &at, &mut all)?;
        let mut text = whole.clone().unwrap_or_else(|| self.around(node, &at, &all));
        let mut of = self.type_of(&text, &at);
        if of.is_err() && whole.is_none() && takes_any_value(node, &all) {
            let is_text = |it: &Operand<'n, 's>| it.is_text() && !it.is_word();
            for (at, operand) in all.iter_mut().enumerate().filter(|(_, it)| is_text(it)) {
                match node {
                    Expr::Filter(it) if at == 0 && it.name == "join" => operand.guard("'join'"),
                    Expr::Filter(_) | Expr::GetItem(_) => operand.guard("'parts'"),
                    _ => {}
                }
                operand.make_result();
            }
            text = self.around(node, &at, &all);
            of = self.type_of(&text, &at).or(of);
        }
        Ok(Operand::new(node, at, text, of?, &all, whole.is_some()))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others agree if their types fit")]
    fn keep_meaning(
        &self,
        node: &Expr<'s>,
        at: &Range<usize>,
        all: &mut [Operand<'_, 's>],
    ) -> Rewrite {
        match (node, all) {
            (Expr::BinOp(it), [left, right]) => {
                let operator = match it.op {
                    BinOpKind::Eq => Operator::Eq,
                    BinOpKind::Ne => Operator::Ne,
                    BinOpKind::Lt => Operator::Lt,
                    BinOpKind::Lte => Operator::Le,
                    BinOpKind::Gt => Operator::Gt,
                    BinOpKind::Gte => Operator::Ge,
                    BinOpKind::In => Operator::In,
                    BinOpKind::ScAnd => return Ok(truth::and(left, right)),
                    BinOpKind::ScOr => return Ok(truth::or(left, right)),
                    BinOpKind::Add => return self.old_sum(at, left, right),
                    BinOpKind::Mul if [&*left, right].into_iter().any(may_be_repeated) => {
                        return Err(self.changed(at, "add `| int` or `| float` to the text"));
                    }
                    _ => return Ok(None),
                };
                self.old_comparison(operator, left, right)
            }
            (Expr::Compare(chain), all) => {
                for (link, first) in chain.ops.iter().zip(0..) {
                    let (before, after) = all.split_at_mut(first + 1);
                    let operator = operator_of_link(link.op);
                    if self.old_comparison(operator, &mut before[first], &mut after[0])?.is_some() {
                        return Err(
                            self.changed(at, "write each comparison, and join them with `and`")
                        );
                    }
                }
                Ok(None)
            }
            (Expr::Test(test), [value, arguments @ ..]) => self.old_is(test.name, value, arguments),
            (Expr::Filter(filter), [input, arguments @ ..]) => {
                self.old_filter(filter, at, input, arguments)
            }
            _ => Ok(None),
        }
    }

    /// `+` joined two texts, and added text to a number.
    fn old_sum(
        &self,
        at: &Range<usize>,
        left: &Operand<'_, 's>,
        right: &Operand<'_, 's>,
    ) -> Rewrite {
        let is_open = |one: &Operand<'_, 's>, other: &Operand<'_, 's>| {
            let may_be_added = other.of == Type::Json || other.is_text() && !other.is_stated();
            one.may_be_any() && may_be_added && !has_word(other.node) && other.of != Type::Time
        };
        if !is_open(left, right) && !is_open(right, left) {
            return Ok(None);
        }
        let (one, other) = (left.term(), right.term());
        if [left, right].iter().all(|it| it.of == Type::Json && it.is_outside && !it.is_variable) {
            let is_word = |it| format!("{it} is string and {it} | trim is not number");
            let (first, second) = (is_word(&one), is_word(&other));
            let are_joined =
                format!("{first} and {other} is string or {second} and {one} is string");
            return Ok(Some(format!("({one} ~ {other} if {are_joined} else {one} + {other})")));
        }
        if left.of != Type::Text && right.of != Type::Text {
            let help = "add `| int`, `| float` or `| list` to one side, or join text with `~`";
            return Err(self.changed(at, help));
        }
        let sum = format!("{one} | json | from_json + {other} | json | from_json");
        Ok(Some(format!("({one} ~ {other} if {one} is string and {other} is string else {sum})")))
    }

    /// The source of a node, with the new text of its operands.
    fn around(&self, node: &Expr<'s>, at: &Range<usize>, all: &[Operand<'_, 's>]) -> String {
        let binds_loosely = matches!(
            node,
            Expr::BinOp(_) | Expr::Compare(_) | Expr::IfExpr(_) | Expr::Filter(_) | Expr::List(_)
        );
        let edits = all.iter().filter(|it| it.text != self.source[it.at.clone()]).map(|it| {
            let is_bare = binds_loosely || it.is_enclosed;
            let text = if is_bare { it.text.clone() } else { format!("({})", it.text) };
            (it.at.start - at.start..it.at.end - at.start, text)
        });
        replaced(&self.source[at.clone()], edits.collect())
    }

    /// Checks the new text of the node at these bytes.
    fn type_of(&self, text: &str, at: &Range<usize>) -> Checking<Type> {
        let fits =
            text.len() <= EXPRESSION_BYTES_MAX && source::prepare(text, Form::Expression).is_ok();
        let Some(parsed) = fits.then(|| machinery::parse_expr(text).ok()).flatten() else {
            return Err(self.changed(at, "split it into shorter expressions"));
        };
        let mut checker = Checker { frames: self.frames.clone(), ..Checker::new(text, self.types) };
        checker.depth = self.depth;
        checker.expression(&parsed).map(|typed| typed.of)
    }

    fn changed(&self, at: &Range<usize>, help: &str) -> Box<TypeError> {
        let reason = format!("`{}` may have another result under today's rules", self.written(at));
        self.fault(at, reason, help)
    }
}

/// Whether outside text may have come from a literal, which `*` repeated even if it spelled a number.
fn may_be_repeated(operand: &Operand<'_, '_>) -> bool {
    operand.of.is_untyped() && operand.is_mixed
}

/// Whether text is joined from parts of which one keeps it from being a number.
fn has_word(node: &Expr<'_>) -> bool {
    if let Expr::BinOp(it) = node {
        return matches!(it.op, BinOpKind::Add | BinOpKind::Concat)
            && (has_word(&it.right) || has_word(&it.left));
    }
    let is_in_no_number = |c: char| !c.is_ascii_digit() && !" .+-eE".contains(c);
    matches!(node, Expr::Const(it) if it.value.as_str().is_some_and(|it| it.contains(is_in_no_number)))
}

/// Whether an operation read text as a number or as characters, as it reads a result today.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others have one reading")]
fn takes_any_value(node: &Expr<'_>, all: &[Operand<'_, '_>]) -> bool {
    let has_number = all.iter().any(|it| matches!(it.of, Type::Number | Type::Bool));
    match node {
        Expr::BinOp(it) => match it.op {
            // Text that is no number was repeated.
            BinOpKind::Mul => all.iter().all(|it| !it.of.is_text()),
            BinOpKind::Add => has_number && !all.iter().any(Operand::is_stated),
            BinOpKind::Lt | BinOpKind::Lte | BinOpKind::Gt | BinOpKind::Gte => has_number,
            _ => true,
        },
        Expr::Compare(_) => has_number,
        _ => true,
    }
}
