//! Equality, order, membership, tests and the lookup of keys, each in the mode that was chosen.

use std::cmp::Ordering;

use minijinja::value::{Value as Item, ValueKind};
use minijinja::{Error, ErrorKind, State};

use super::cast::{is_word, measures, shown};
use super::{Mode, about, invalid, word};
use crate::limits::VALUE_DEPTH_MAX;
use crate::reading::{is_scalar, is_sequence, looks_like_time};
use crate::sandbox;

/// Bytes of two strings whose comparison counts as one visit.
const BYTES_PER_VISIT: usize = 64;

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::checked) enum Operator {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
    In,
    NotIn,
}

impl Operator {
    /// The name of the operator's test.
    pub(in crate::checked) fn name(self) -> &'static str {
        ["eq", "ne", "lt", "le", "gt", "ge", "in", "not in"][self as usize]
    }

    /// Returns the operator behind a test.
    pub(in crate::checked) fn of_test(name: &str) -> Option<Self> {
        Some(match name {
            "eq" | "equalto" | "==" => Self::Eq,
            "ne" | "!=" => Self::Ne,
            "lt" | "lessthan" | "<" => Self::Lt,
            "le" | "<=" => Self::Le,
            "gt" | "greaterthan" | ">" => Self::Gt,
            "ge" | ">=" => Self::Ge,
            "in" => Self::In,
            "not in" => Self::NotIn,
            _ => return None,
        })
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of a function")]
pub(super) fn chain(state: &mut State<'_, '_>, all: Vec<Item>) -> Result<Item, Error> {
    for link in all[1..].windows(4).step_by(3) {
        let [left, operator, mode, right] = link else { continue };
        if left.is_undefined() || right.is_undefined() {
            return Err(ErrorKind::UndefinedError.into());
        }
        let operator = Operator::of_test(word(operator));
        let (operator, mode) = (operator.unwrap_or(Operator::Eq), Mode::named(word(mode)));
        let holds = holds(state, (operator, mode), left, right);
        if !holds.map_err(|error| about(word(&all[0]), error))? {
            return Ok(false.into());
        }
    }
    Ok(true.into())
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of a function")]
pub(super) fn test(state: &mut State<'_, '_>, all: Vec<Item>) -> Result<Item, Error> {
    let [value, name, mode, rest @ ..] = &all[..] else { return Ok(false.into()) };
    let (name, mode) = (word(name), Mode::named(word(mode)));
    if let (Some(operator), [other]) = (Operator::of_test(name), rest) {
        return holds(state, (operator, mode), value, other).map(Item::from);
    }
    let value = mode.cast(state, value)?;
    if name.is_empty() {
        return Ok(value.is_true().into());
    }
    state.perform_test(name, &[&[value], rest].concat()).map(Item::from)
}

/// A key takes the type of the keys that the container has.
pub(super) fn entry(
    state: &mut State<'_, '_>,
    container: &Item,
    key: &Item,
) -> Result<Item, Error> {
    if container.is_undefined() || key.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    if container.kind() != ValueKind::Map {
        return container.get_item(&Mode::Spelled.cast(state, key)?);
    }
    let found = container.get_item(key)?;
    if !found.is_undefined() || key.as_object().is_some() {
        return Ok(found);
    }
    let other = if key.as_str().is_some() { Mode::Spelled } else { Mode::Text };
    container.get_item(&other.cast(state, key)?)
}

fn holds(
    state: &mut State<'_, '_>,
    (operator, mode): (Operator, Mode),
    left: &Item,
    right: &Item,
) -> Result<bool, Error> {
    let accepts: fn(Ordering) -> bool = match operator {
        Operator::Eq => return is_equal(state, mode, [left, right], 0),
        Operator::Ne => return is_equal(state, mode, [left, right], 0).map(|it| !it),
        Operator::In => return contains(state, mode, right, left),
        Operator::NotIn => return contains(state, mode, right, left).map(|it| !it),
        Operator::Lt => Ordering::is_lt,
        Operator::Le => Ordering::is_le,
        Operator::Gt => Ordering::is_gt,
        Operator::Ge => Ordering::is_ge,
    };
    let is_met = accepts(order(state, mode, [left, right])?);
    // As in SQL, an order test of null is never true. A sensor can poll until there is a value.
    if is_met && is_missing(left) != is_missing(right) {
        let help = "test `is none` first, or add `| default(VALUE, true)`";
        return Err(invalid(format!("cannot order null against a value; {help}")));
    }
    Ok(is_met)
}

fn is_missing(value: &Item) -> bool {
    value.is_none() || value.is_undefined()
}

fn count_work(state: &mut State<'_, '_>, sides: [&Item; 2]) -> Result<(), Error> {
    let [left, right] = sides.map(|side| side.as_str().map_or(0, str::len));
    sandbox::visit(state, 1 + left.min(right) / BYTES_PER_VISIT)
}

fn order(state: &mut State<'_, '_>, mode: Mode, sides: [&Item; 2]) -> Result<Ordering, Error> {
    count_work(state, sides)?;
    let read = if mode == Mode::Measure && !sides.iter().all(|side| is_word(state, side)) {
        measures(state, &sides.map(Item::clone)).ok_or_else(|| {
            let [left, right] = sides.map(shown);
            invalid(format!(
                "{left} and {right} are neither two numbers nor two times; add `| string` to both \
                 sides to order text"
            ))
        })?
    } else {
        vec![mode.cast(state, sides[0])?, mode.cast(state, sides[1])?]
    };
    if read.iter().any(|it| f64::try_from(it.clone()).is_ok_and(f64::is_nan)) {
        return Err(invalid("cannot order NaN: it is not a number".to_owned()));
    }
    if sides.iter().all(|side| is_sequence(side)) {
        sandbox::visit(state, sides[0].len().unwrap_or(0))?;
    }
    let number = |it: &Item| {
        if it.kind() == ValueKind::Bool { u8::from(it.is_true()).into() } else { it.clone() }
    };
    Ok(number(&read[0]).cmp(&number(&read[1])))
}

/// Text that does not spell a value of the wanted type is unequal to every such value.
fn is_equal(
    state: &mut State<'_, '_>,
    mode: Mode,
    sides @ [left, right]: [&Item; 2],
    level: usize,
) -> Result<bool, Error> {
    count_work(state, sides)?;
    if sides.into_iter().any(is_missing) {
        return Ok(left == right);
    }
    let both = |state: &mut State<'_, '_>, mode: Mode| {
        let [left, right] = sides.map(|side| mode.cast(state, side).ok());
        left.zip(right)
    };
    let is_timeout = |state: &Item, wanted: &Item| {
        state.as_str() == Some("timed_out") && wanted.as_str() == Some("failed")
    };
    let is_one_text = left.as_str().is_some() != right.as_str().is_some();
    let has_number = sides.into_iter().any(Item::is_number);
    let are_times = sides.iter().all(|side| side.as_str().is_some_and(looks_like_time));
    let (left, right) = match mode {
        Mode::LeftState => return Ok(left == right || is_timeout(left, right)),
        Mode::RightState => return Ok(left == right || is_timeout(right, left)),
        Mode::Number | Mode::Bool | Mode::Json if is_one_text && has_number => {
            both(state, Mode::Number)
        }
        Mode::Number | Mode::Bool => both(state, Mode::Spelled),
        Mode::Words | Mode::Json if are_times => both(state, Mode::Time),
        Mode::Text | Mode::Words | Mode::Time => both(state, mode),
        Mode::Json if is_one_text && sides.into_iter().any(is_scalar) => both(state, Mode::Spelled),
        Mode::Json if is_one_text => both(state, Mode::Parsed),
        Mode::Json
        | Mode::Plain
        | Mode::Parsed
        | Mode::Spelled
        | Mode::Count
        | Mode::Flag
        | Mode::Summand
        | Mode::Measure => None,
    }
    .unwrap_or_else(|| (left.clone(), right.clone()));
    let are_maps = left.kind() == ValueKind::Map && right.kind() == ValueKind::Map;
    if !(are_maps || is_sequence(&left) && is_sequence(&right)) || level >= VALUE_DEPTH_MAX {
        return Ok(left == right);
    }
    if left.len() != right.len() {
        return Ok(false);
    }
    for (one, other) in left.try_iter()?.zip(right.try_iter()?) {
        let pair =
            if are_maps { [left.get_item(&one)?, right.get_item(&one)?] } else { [one, other] };
        if !is_equal(state, Mode::Json, [&pair[0], &pair[1]], level + 1)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn contains(
    state: &mut State<'_, '_>,
    mode: Mode,
    container: &Item,
    wanted: &Item,
) -> Result<bool, Error> {
    if container.kind() == ValueKind::Map {
        return Ok(!is_missing(wanted) && !entry(state, container, wanted)?.is_undefined());
    }
    if !is_sequence(container) {
        let is_number_in_text =
            container.as_str().is_some() && mode != Mode::Text && is_scalar(wanted);
        if is_missing(container) || is_number_in_text || is_scalar(container) && mode != Mode::Text
        {
            return Err(invalid(format!("{} is not a list", shown(container))));
        }
        let [text, part] = [Mode::Text.cast(state, container)?, Mode::Text.cast(state, wanted)?];
        sandbox::visit(state, word(&text).len() / BYTES_PER_VISIT)?;
        return Ok(part.as_str().is_some_and(|part| word(&text).contains(part)));
    }
    for item in container.try_iter()? {
        if is_equal(state, mode, [wanted, &item], 0)? {
            return Ok(true);
        }
    }
    Ok(false)
}
