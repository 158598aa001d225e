//! Equality, order, membership and the lookup of keys.

use std::cmp::Ordering;

use minijinja::value::{Value as Item, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State};

use super::doubt::Doubt;
use super::invalid;
use super::reading::{self, is_scalar, is_sequence, loose, scalar, shown};
use crate::limits::VALUE_DEPTH_MAX;
use crate::sandbox;

/// Bytes of two strings whose comparison counts as one visit.
const BYTES_PER_VISIT: usize = 64;

/// The visits that parsing two times is worth.
const TIME_VISITS: usize = 10;

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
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
    pub(crate) const ALL: [Self; 8] =
        [Self::Eq, Self::Ne, Self::Lt, Self::Le, Self::Gt, Self::Ge, Self::In, Self::NotIn];

    /// The name of the operator's function and of its test.
    pub(crate) fn name(self) -> &'static str {
        self.names().0
    }

    /// The name of the function for a link of `a < b < c`, which also returns its right operand.
    pub(super) fn chained_name(self) -> &'static str {
        self.names().1
    }

    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Eq => ("@eq", "@eq,"),
            Self::Ne => ("@ne", "@ne,"),
            Self::Lt => ("@lt", "@lt,"),
            Self::Le => ("@le", "@le,"),
            Self::Gt => ("@gt", "@gt,"),
            Self::Ge => ("@ge", "@ge,"),
            Self::In => ("@in", "@in,"),
            Self::NotIn => ("@not_in", "@not_in,"),
        }
    }

    /// Returns the operator behind a built-in test.
    pub(crate) fn of_test(name: &str) -> Option<Self> {
        Some(match name {
            "eq" | "equalto" | "==" => Self::Eq,
            "ne" | "!=" => Self::Ne,
            "lt" | "lessthan" | "<" => Self::Lt,
            "le" | "<=" => Self::Le,
            "gt" | "greaterthan" | ">" => Self::Gt,
            "ge" | ">=" => Self::Ge,
            "in" => Self::In,
            _ => return None,
        })
    }

    fn holds(self, state: &mut State<'_, '_>, left: &Item, right: &Item) -> Result<bool, Error> {
        let (accepts, is_ordering): (fn(Ordering) -> bool, bool) = match self {
            Self::Eq => (Ordering::is_eq, false),
            Self::Ne => (Ordering::is_ne, false),
            Self::Lt => (Ordering::is_lt, true),
            Self::Le => (Ordering::is_le, true),
            Self::Gt => (Ordering::is_gt, true),
            Self::Ge => (Ordering::is_ge, true),
            Self::In => return contains(state, right, left),
            Self::NotIn => return contains(state, right, left).map(|is_in| !is_in),
        };
        let found = Comparison { is_ordering, level: 0 }.of(state, left, right)?;
        // As in SQL, an order test of null is never true. A sensor can poll until there is a value.
        let is_missing = |value: &Item| value.is_none() || value.is_undefined();
        if is_ordering && accepts(found.as_typed) && is_missing(left) != is_missing(right) {
            return Err(invalid(
                "cannot order null against a value; test `is none` first, or add \
                 `| default(VALUE, true)`"
                    .to_owned(),
            ));
        }
        match found.doubt {
            Some(pair) if accepts(found.as_text) != accepts(found.as_typed) => {
                let doubt = if is_ordering { Doubt::Order } else { Doubt::Pair };
                doubt.settle(state, doubtful(&pair)).map(|()| accepts(found.as_text))
            }
            Some(_) | None => Ok(accepts(found.as_typed)),
        }
    }

    /// Unlike its test, an operator fails for undefined values and for `in` without a container.
    fn apply(self, state: &mut State<'_, '_>, left: &Item, right: &Item) -> Result<bool, Error> {
        if left.is_undefined() || right.is_undefined() {
            return Err(ErrorKind::UndefinedError.into());
        }
        let is_container = right.as_object().is_some() || right.as_str().is_some();
        if matches!(self, Self::In | Self::NotIn) && !is_container {
            return Err(invalid("cannot perform a containment check on this value".to_owned()));
        }
        self.holds(state, left, right)
    }
}

pub(super) fn add(engine: &mut Environment<'static>) {
    type Operand = ValueOrKwargs;
    for operator in Operator::ALL {
        engine.add_test(operator.name(), move |state: &mut State<'_, '_>, a: &Item, b: &Item| {
            operator.holds(state, a, b)
        });
        let apply =
            move |state: &mut State<'_, '_>, a: Operand, b: Operand| operator.apply(state, &a, &b);
        engine.add_function(operator.name(), apply);
        let chained = move |state: &mut State<'_, '_>, a: Operand, b: Operand| {
            let holds = operator.apply(state, &a, &b)?;
            Ok::<_, Error>(vec![Item::from(holds), b.into_value()])
        };
        engine.add_function(operator.chained_name(), chained);
    }
}

/// The order of two values under both readings of their text.
struct Orders {
    as_text: Ordering,
    as_typed: Ordering,
    /// The first two strings whose readings differ.
    doubt: Option<[Item; 2]>,
}

impl Orders {
    fn certain(order: Ordering) -> Self {
        Self { as_text: order, as_typed: order, doubt: None }
    }

    fn is_decided(&self) -> bool {
        self.as_text.is_ne() && self.as_typed.is_ne()
    }

    fn then(self, next: Self) -> Self {
        Self {
            as_text: self.as_text.then(next.as_text),
            as_typed: self.as_typed.then(next.as_typed),
            doubt: self.doubt.or(next.doubt),
        }
    }
}

#[derive(Clone, Copy)]
struct Comparison {
    /// Otherwise only equality matters.
    is_ordering: bool,
    level: usize,
}

impl Comparison {
    fn of(self, state: &mut State<'_, '_>, left: &Item, right: &Item) -> Result<Orders, Error> {
        let bytes = left.as_str().map_or(0, str::len).min(right.as_str().map_or(0, str::len));
        sandbox::visit(state, 1 + bytes / BYTES_PER_VISIT)?;
        let may_descend = self.level < VALUE_DEPTH_MAX;
        match (left.as_str(), right.as_str()) {
            (Some(_), Some(_)) => self.of_strings(state, left, right),
            (Some(_), None) => {
                let left = self.beside(state, left, right)?;
                self.of_values(state, &left, right, may_descend)
            }
            (None, Some(_)) => {
                let right = self.beside(state, right, left)?;
                self.of_values(state, left, &right, may_descend)
            }
            (None, None) => self.of_values(state, left, right, may_descend),
        }
    }

    fn plain(self, left: &Item, right: &Item) -> Ordering {
        match self.is_ordering {
            true => left.cmp(right),
            false if left == right => Ordering::Equal,
            false => Ordering::Less,
        }
    }

    fn of_values(
        self,
        state: &mut State<'_, '_>,
        left: &Item,
        right: &Item,
        may_descend: bool,
    ) -> Result<Orders, Error> {
        if self.is_ordering {
            check_order(left, right)?;
        }
        let inner = Self { level: self.level + 1, ..self };
        let Some((lengths, true)) = left.len().zip(right.len()).zip(Some(may_descend)) else {
            return Ok(Orders::certain(self.plain(left, right)));
        };
        let is_map = |value: &Item| value.kind() == ValueKind::Map && !self.is_ordering;
        let pairs: Box<dyn Iterator<Item = (Item, Item)>> =
            if is_sequence(left) && is_sequence(right) && left.is_tuple() == right.is_tuple() {
                Box::new(left.try_iter()?.zip(right.try_iter()?))
            } else if is_map(left) && is_map(right) {
                let field = |map: &Item, key: &Item| map.get_item(key).unwrap_or_default();
                Box::new(left.try_iter()?.map(move |key| (field(left, &key), field(right, &key))))
            } else {
                return Ok(Orders::certain(self.plain(left, right)));
            };
        let mut found = Orders::certain(Ordering::Equal);
        for (left, right) in pairs {
            found = found.then(inner.of(state, &left, &right)?);
            if found.is_decided() {
                break;
            }
        }
        Ok(found.then(Orders::certain(lengths.0.cmp(&lengths.1))))
    }

    /// Converts a string to the type of `other`.
    fn beside(self, state: &mut State<'_, '_>, value: &Item, other: &Item) -> Result<Item, Error> {
        let text = value.as_str().unwrap_or_default();
        if is_sequence(other) {
            return Ok(reading::list(state, text)?.unwrap_or_else(|| value.clone()));
        }
        if !is_scalar(other) {
            return Ok(value.clone());
        }
        // Without quotes, 2026-03-01 is a subtraction.
        if reading::looks_like_time(text) && other.as_i64().is_some_and(|year| year >= 1900) {
            return Err(invalid(format!(
                "cannot compare the time {} with the number {other}; write a date in quotes, as \
                 '2026-03-01'",
                shown(value)
            )));
        }
        // Scripts print 1 for true, but never `true` for a number.
        match scalar(text).filter(|read| read.is_number() || !other.is_number()) {
            Some(read) => Ok(read),
            // Such a string is unequal to the other operand, but cannot be ordered against it.
            None if self.is_ordering => Err(invalid(format!(
                "cannot compare the string {} with {other}: it is not a number",
                shown(value)
            ))),
            None => Ok(value.clone()),
        }
    }

    fn of_strings(
        self,
        state: &mut State<'_, '_>,
        left: &Item,
        right: &Item,
    ) -> Result<Orders, Error> {
        let texts = [left, right].map(|value| value.as_str().unwrap_or_default());
        let as_text = texts[0].cmp(texts[1]);
        let is_text = as_text.is_eq() || left.is_safe() && right.is_safe();
        let is_time = |value: &Item| loose(value).is_some_and(reading::looks_like_time);
        if !is_text && (is_time(left) || is_time(right)) {
            return Ok(Orders::certain(self.of_times(state, [left, right])?.unwrap_or(as_text)));
        }
        let is_unordered = |value: &&Item| value.as_str().is_some_and(reading::has_year_last);
        let may_fail = self.is_ordering && !is_text && !left.is_safe() && !right.is_safe();
        if let Some(date) = [left, right].into_iter().find(is_unordered).filter(|_| may_fail) {
            Doubt::Order.settle(state, reading::invalid_time(date))?;
        }
        let read = Some(()).filter(|()| !is_text).and_then(|()| scalar(texts[0]));
        let read = read.and_then(|first| Some((first, scalar(texts[1])?)));
        let read = read.filter(|(first, second)| first.kind() == second.kind());
        let by_numbers =
            || reading::order_by_numbers(texts).filter(|_| self.is_ordering && !is_text);
        let as_typed = read.map(|(first, second)| first.cmp(&second));
        let as_typed = as_typed.or_else(by_numbers).unwrap_or(as_text);
        let doubt = (as_text != as_typed).then(|| [left.clone(), right.clone()]);
        Ok(Orders { as_text, as_typed, doubt })
    }

    /// Returns `None` unless both values are times. `string` on either makes them text.
    fn of_times(
        self,
        state: &mut State<'_, '_>,
        pair: [&Item; 2],
    ) -> Result<Option<Ordering>, Error> {
        let texts = pair.map(|value| value.as_str().unwrap_or_default());
        let is_stated =
            |value: &&Item| value.is_safe() && value.as_str().and_then(scalar).is_none();
        if pair.iter().any(is_stated) {
            return Ok(None);
        }
        sandbox::visit(state, TIME_VISITS)?;
        let zone = reading::zone(state, texts.into_iter());
        let instants = texts.map(|text| reading::instant(text, &zone));
        if let [Some(left), Some(right)] = instants {
            return Ok(Some(left.cmp(&right)));
        }
        // The start of a time, such as `2026-03`, has the right order as text.
        let is_invalid = |at: &usize| instants[*at].is_none() && !reading::starts_time(texts[*at]);
        match (0..2).find(is_invalid).filter(|_| self.is_ordering) {
            Some(at) => Doubt::Time.settle(state, reading::invalid_time(pair[at])).map(|()| None),
            None => Ok(None),
        }
    }
}

/// Fails where the engine would order two values by their types, or one is not a number.
fn check_order(left: &Item, right: &Item) -> Result<(), Error> {
    let is_plain = |value: &Item| is_scalar(value) || value.as_str().is_some();
    let is_nan = |value: &Item| f64::try_from(value.clone()).is_ok_and(f64::is_nan);
    for (one, other) in [(left, right), (right, left)] {
        if is_nan(one) {
            return Err(invalid("cannot order NaN: it is not a number".to_owned()));
        }
        if (is_sequence(one) || one.kind() == ValueKind::Map) && is_plain(other) {
            return Err(invalid(
                "cannot order a list or a map against a single value; pick an item, or add \
                 `| length`"
                    .to_owned(),
            ));
        }
    }
    Ok(())
}

fn doubtful([left, right]: &[Item; 2]) -> Error {
    let (kind, filter) = match left.as_str().and_then(reading::parse_bool) {
        Some(_) => ("booleans", "`| bool`"),
        None if left.as_str().and_then(scalar).is_none() => {
            return invalid(format!(
                "{} and {} compare differently as text and by their numbers; pad the numbers with \
                 zeros, compare them one by one, or add `| string` to both sides for text",
                shown(left),
                shown(right)
            ));
        }
        None => ("numbers", "`| int` or `| float`"),
    };
    invalid(format!(
        "{} and {} compare differently as text and as {kind}; add {filter} to one side for \
         {kind}, or `| string` to both sides for text",
        shown(left),
        shown(right)
    ))
}

/// Returns the first item or key of `container` that equals `wanted`.
pub(super) fn find(
    state: &mut State<'_, '_>,
    container: &Item,
    wanted: &Item,
) -> Result<Option<Item>, Error> {
    let mut doubt = None;
    for item in container.try_iter().into_iter().flatten() {
        let found = Comparison { is_ordering: false, level: 0 }.of(state, wanted, &item)?;
        if found.as_typed.is_eq() && found.as_text.is_eq() {
            return Ok(Some(item));
        }
        doubt = doubt.or_else(|| found.doubt.filter(|_| found.as_typed.is_eq()));
    }
    doubt.map_or(Ok(None), |pair| Doubt::Pair.settle(state, doubtful(&pair)).map(|()| None))
}

/// Whether a map may have a key in another form.
pub(super) fn has_other_forms(key: &Item) -> bool {
    is_scalar(key) || key.as_str().is_some_and(reading::looks_typed)
}

fn contains(state: &mut State<'_, '_>, container: &Item, wanted: &Item) -> Result<bool, Error> {
    if is_sequence(container) {
        return Ok(find(state, container, wanted)?.is_some());
    }
    let is_in = state.perform_test("in", &[wanted.clone(), container.clone()])?;
    if container.kind() == ValueKind::Map && !is_in && has_other_forms(wanted) {
        return Ok(find(state, container, wanted)?.is_some());
    }
    let list = loose(container).map(|text| reading::list(state, text)).transpose()?.flatten();
    match list {
        Some(list) if find(state, &list, wanted)?.is_some() != is_in => {
            Doubt::Type.settle(state, reading::doubtful_list(container))?;
        }
        None if is_in && is_only_part_of_number(container, wanted) => {
            let error = invalid(format!(
                "{wanted} is in {} only as a part of another number; add `| split(',')` to look \
                 among its items, or `| string` to {wanted} to search the text",
                shown(container)
            ));
            let doubt = if wanted.is_number() { Doubt::Type } else { Doubt::Pair };
            doubt.settle(state, error)?;
        }
        Some(_) | None => {}
    }
    Ok(is_in)
}

/// Whether a number occurs only inside longer numbers, as 5 does in `15,25`.
fn is_only_part_of_number(container: &Item, wanted: &Item) -> bool {
    let is_number = wanted.is_number() || loose(wanted).and_then(scalar).is_some();
    let Some(text) = container.as_str().filter(|_| is_number) else { return false };
    let digits = wanted.to_string();
    let is_digit = |char: char| char.is_ascii_digit();
    text.match_indices(&digits).all(|(at, found)| {
        text[..at].ends_with(is_digit) || text[at + found.len()..].starts_with(is_digit)
    })
}
