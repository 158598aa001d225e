//! Checks arithmetic, `~`, `and` and `or`.

use minijinja::machinery::Span;
use minijinja::machinery::ast::{self, BinOpKind, Expr, UnaryOpKind};

use super::expressions::Node;
use super::run::{Mode, Operator};
use super::tree::{TO_NUMBER, TO_STRUCTURE, Typed, binary, unary};
use super::{Checker, Checking, Type};

impl<'s> Checker<'s, '_> {
    pub(super) fn negation(&mut self, node: &Expr<'s>, span: Span) -> Node<'s> {
        let operand = self.value(node)?;
        if operand.of.is_untyped() {
            return Err(self.misuse(&operand, "as a number", TO_NUMBER));
        }
        Ok((unary(UnaryOpKind::Neg, self.number(operand)?, span), Type::Number))
    }

    pub(super) fn operation(&mut self, operation: &ast::BinOp<'s>, span: Span) -> Node<'s> {
        let (op, left, right) =
            (operation.op, self.value(&operation.left)?, self.value(&operation.right)?);
        let operator = match op {
            BinOpKind::Eq => Operator::Eq,
            BinOpKind::Ne => Operator::Ne,
            BinOpKind::Lt => Operator::Lt,
            BinOpKind::Lte => Operator::Le,
            BinOpKind::Gt => Operator::Gt,
            BinOpKind::Gte => Operator::Ge,
            BinOpKind::In => Operator::In,
            BinOpKind::ScAnd | BinOpKind::ScOr => {
                let of = left.of.join(&right.of);
                return Ok((binary(op, [self.testable(left)?, right.tree], span), of));
            }
            BinOpKind::Concat => {
                let sides = [left, right].map(|side| self.printed(side));
                return Ok((binary(op, sides, span), Type::Text));
            }
            BinOpKind::Add => return self.sum([left, right], span),
            BinOpKind::Mul => return self.product([left, right], span),
            BinOpKind::Sub
            | BinOpKind::Div
            | BinOpKind::FloorDiv
            | BinOpKind::Rem
            | BinOpKind::Pow => return self.arithmetic(op, [left, right], span),
        };
        self.comparisons(left, vec![(operator, right)], span)
    }

    /// A variable prints the same whether the file or `--var` gave it.
    fn printed(&self, operand: Typed<'s>) -> Expr<'s> {
        if operand.of == Type::Outside { self.cast(operand, Mode::Text) } else { operand.tree }
    }

    fn arithmetic(&self, op: BinOpKind, [left, right]: [Typed<'s>; 2], span: Span) -> Node<'s> {
        if left.of.is_untyped() && right.of.is_untyped() {
            let help = if matches!(op, BinOpKind::Add) {
                "add `| int` or `| float` to add, or join text with `~`"
            } else {
                TO_NUMBER
            };
            return Err(self.misuse(&left, "as a number beside other text", help));
        }
        Ok((binary(op, [self.number(left)?, self.number(right)?], span), Type::Number))
    }

    fn sum(&mut self, sides: [Typed<'s>; 2], span: Span) -> Node<'s> {
        let any = |holds: fn(&Type) -> bool| sides.iter().any(|side| holds(&side.of));
        let (of, mode) = if any(Type::is_list) {
            sides.iter().try_for_each(|side| self.check_list(side))?;
            (Type::list(sides[0].of.items().join(&sides[1].of.items())), Mode::Plain)
        } else if any(Type::is_text) && !any(|of| matches!(of, Type::Number | Type::Bool)) {
            let [left, right] = sides;
            let sides = [self.text(left)?, self.text(right)?];
            return Ok((binary(BinOpKind::Add, sides, span), Type::Text));
        } else if sides.iter().all(|side| side.of.is_result()) {
            (Type::Json, Mode::Summand)
        } else {
            return self.arithmetic(BinOpKind::Add, sides, span);
        };
        Ok((binary(BinOpKind::Add, sides.map(|side| self.cast(side, mode)), span), of))
    }

    fn check_list(&self, side: &Typed<'s>) -> Checking<()> {
        if side.of.is_list() || side.of.is_result() {
            return Ok(());
        }
        let help = if side.of.is_untyped() { TO_STRUCTURE } else { "put it in brackets" };
        Err(self.misuse(side, "as a list", help))
    }

    /// A list and quoted text are repeated.
    fn product(&self, [left, right]: [Typed<'s>; 2], span: Span) -> Node<'s> {
        let is_repeated = |side: &Typed<'s>| side.of.is_list() || side.literal_text().is_some();
        let (repeated, count) = match (is_repeated(&left), is_repeated(&right)) {
            (true, _) => (left, right),
            (false, true) => (right, left),
            (false, false) => return self.arithmetic(BinOpKind::Mul, [left, right], span),
        };
        let of = if repeated.of.is_list() { Type::list(repeated.of.items()) } else { Type::Text };
        Ok((binary(BinOpKind::Mul, [repeated.tree, self.number(count)?], span), of))
    }
}
