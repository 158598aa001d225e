//! Comparisons and tests.
//!
//! Under the old rules, text beside a number or a boolean was read as one. Two texts were compared as
//! instants if they spelled times, and otherwise as text. `failed` did not cover `timed_out`.

use super::super::comparisons::TO_ORDER;
use super::super::run::Operator;
use super::super::{Checker, Type};
use super::Rewrite;
use super::operand::{Operand, is_word};
use crate::Zone;
use crate::reading::{instant, looks_like_time, scalar};

/// The tests that read text as the number or the boolean that it spells.
pub(super) const TYPE_TESTS: [&str; 6] = ["number", "integer", "int", "float", "boolean", "sameas"];

impl<'s> Checker<'s, '_> {
    pub(super) fn old_comparison<'n>(
        &self,
        operator: Operator,
        left: &mut Operand<'n, 's>,
        right: &mut Operand<'n, 's>,
    ) -> Rewrite {
        let symbol = match operator {
            Operator::Eq | Operator::Ne => {
                equality(left, right, &right.of.clone());
                return Ok(None);
            }
            Operator::In | Operator::NotIn => {
                membership(left, right);
                return Ok(None);
            }
            Operator::Lt => "<",
            Operator::Le => "<=",
            Operator::Gt => ">",
            Operator::Ge => ">=",
        };
        let is_time = |it: &Operand<'_, 's>| {
            it.of == Type::Time || it.literal_text().is_some_and(looks_like_time)
        };
        let is_swapped = !is_time(left) && (is_time(right) || left.literal().is_some());
        let (one, other) =
            if is_swapped { (&mut *right, &mut *left) } else { (&mut *left, &mut *right) };
        let is_no_time = |text: &str| instant(text, &Zone::default()).is_none();
        if !is_time(one) {
            return self.order_of_text(one, other);
        }
        if other.literal_text().is_some_and(is_no_time) {
            one.add_filter("string", Type::Text);
            return Ok(None);
        }
        let (texts, term) = (Vec::from_iter([&*one, &*other].map(Operand::term)), other.term());
        let may_be_short = !is_time(other) && other.literal().is_none();
        let may_be_short = may_be_short && (other.is_text() || other.of == Type::Json);
        if one.of == Type::Text && other.of == Type::Text {
            other.make_result();
        }
        // Text such as `2026-03` or an empty output was ordered as text.
        Ok(may_be_short.then(|| {
            let (first, second) =
                (&texts[usize::from(is_swapped)], &texts[usize::from(!is_swapped)]);
            let is_short =
                format!("{term} is string and ({term} ~ '        ')[7] not in '-0123456789'");
            let as_times = format!("{} {symbol} {}", left.term(), right.term());
            format!("({first} | string {symbol} {second} | string if {is_short} else {as_times})")
        }))
    }

    /// If one side is a literal, it is `other`.
    fn order_of_text(&self, one: &mut Operand<'_, 's>, other: &Operand<'_, 's>) -> Rewrite {
        let sides = [&*one, other];
        let may_be_time = |it: &&Operand<'_, 's>| it.of == Type::Text && !it.is_stated();
        let may_be_text =
            |it: &&Operand<'_, 's>| it.of == Type::Json || it.of.is_untyped() || it.of.is_list();
        let is_declared = |it: &&Operand<'_, 's>| may_be_text(it) && !it.is_outside;
        if sides.iter().all(may_be_time) || sides.iter().all(is_declared) {
            let at = one.at.start.min(other.at.start)..one.at.end.max(other.at.end);
            return Err(self.changed(&at, TO_ORDER));
        }
        let is_plain =
            |text: &str| is_word(text) && !text.starts_with(|c: char| c.is_ascii_digit());
        if one.of.is_untyped() && other.literal_text().is_some_and(is_plain) {
            one.add_filter("string", Type::Text);
        }
        Ok(None)
    }

    /// `value is name(arguments)`.
    pub(super) fn old_is<'n>(
        &self,
        name: &str,
        value: &mut Operand<'n, 's>,
        arguments: &mut [Operand<'n, 's>],
    ) -> Rewrite {
        if let (Some(operator), [other]) = (Operator::of_test(name), arguments) {
            return self.old_comparison(operator, value, other);
        }
        let is_read =
            matches!(name, "true" | "false") || TYPE_TESTS.contains(&name) && !value.is_stated();
        if is_read && matches!(value.of, Type::Text | Type::Json) && !value.is_word() {
            value.make_result();
            value.add_filter("default('') | trim", Type::Piece);
        }
        Ok(None)
    }
}

/// The texts that a literal, or a list of literals, holds.
fn literal_texts(operand: &Operand<'_, '_>) -> Option<Vec<String>> {
    let value = operand.node.as_const()?;
    let items =
        if value.as_str().is_some() { vec![value] } else { value.try_iter().ok()?.collect() };
    Some(items.iter().map(ToString::to_string).collect())
}

/// `left` is compared with `right`, or with each of its items, which have the type `of`.
pub(super) fn equality(left: &mut Operand<'_, '_>, right: &mut Operand<'_, '_>, of: &Type) {
    let may_be_failed = |other: &Operand<'_, '_>| {
        let has = |texts: &[String], state: &str| texts.iter().any(|text| text == state);
        literal_texts(other).is_none_or(|texts| has(&texts, "failed") && !has(&texts, "timed_out"))
    };
    match (&left.of, of) {
        (Type::State, Type::State) | (Type::Null, _) | (_, Type::Null) => return,
        (Type::State, _) if may_be_failed(right) => left.add_filter("string", Type::Text),
        (_, Type::State) if may_be_failed(left) && right.of == Type::State => {
            right.add_filter("string", Type::Text);
        }
        (_, Type::State) if may_be_failed(left) => right.make_result(),
        _ => {}
    }
    let all_are = |it: &Operand<'_, '_>, holds: fn(&str) -> bool| {
        literal_texts(it).is_some_and(|texts| texts.iter().all(|text| holds(text)))
    };
    let any_side = |holds| all_are(left, holds) || all_are(right, holds);
    let is_usual = |text: &str| scalar(text).is_none_or(|it| it.to_string().to_lowercase() == text);
    let is_text = |of: &Type| of.is_text() || of.is_untyped();
    let differs = match (&left.of, of) {
        (Type::Text, Type::Text) => {
            !(any_side(|text| !looks_like_time(text)) || left.is_stated() || right.is_stated())
        }
        (Type::Time | Type::State, other) | (other, Type::Time | Type::State) => {
            !is_text(other) && *other != Type::Json
        }
        (one, other) if is_text(one) && is_text(other) => {
            let is_variable = |it: &Operand<'_, '_>, of| it.is_variable && of == &Type::Outside;
            (is_variable(left, one) || is_variable(right, other)) && !any_side(is_usual)
        }
        // Today these do not compare.
        (one, other) => {
            one.is_text() != other.is_text() && !one.is_result() && !other.is_result()
                || one.is_structure() != other.is_structure()
                    && ![one, other].iter().any(|it| matches!(it, Type::Outside | Type::Json))
        }
    };
    if differs {
        let is_kept = left.literal().is_some() || left.of.is_untyped() && !left.is_variable;
        if is_kept { right.make_result() } else { left.make_result() }
    }
}

fn membership(wanted: &mut Operand<'_, '_>, container: &mut Operand<'_, '_>) {
    if container.of.is_list() {
        equality(wanted, container, &container.of.items());
    } else if container.of == Type::Json && wanted.of == Type::State {
        wanted.add_filter("string", Type::Text);
    } else if container.of == Type::Outside && container.is_variable {
        container.guard(&format!("'in', {}", wanted.term()));
        container.make_result();
    } else if container.is_text() {
        if container.of == Type::Outside {
            container.guard(&format!("'in', {}", wanted.term()));
            container.add_filter("string", Type::Text);
        }
        if wanted.of == Type::Number {
            wanted.add_filter("string", Type::Text);
        }
    }
}
