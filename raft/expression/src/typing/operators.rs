//! Truth, arithmetic, subscripts and loops.
//!
//! Each function runs before the engine's own instruction, and returns the operands for it. Several
//! operands come back as a list, with the top of the stack first.

use minijinja::value::{Rest, Value as Item, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State};

use super::doubt::Doubt;
use super::reading::{self, converted, is_scalar, is_sequence, loose, scalar, shown};
use super::{compare, invalid};

pub(super) const TRUTH: &str = "@truth";
pub(super) const TYPED_TRUTH: &str = "@typed_truth";
pub(super) const ADD: &str = "@add";
pub(super) const MULTIPLY: &str = "@multiply";
pub(super) const NUMBER: &str = "@number";
pub(super) const NUMBERS: &str = "@numbers";
pub(super) const KEY: &str = "@key";
pub(super) const BOUNDS: &str = "@bounds";
pub(super) const ITEMS: &str = "@items";

type Operand = ValueOrKwargs;

pub(super) fn add(engine: &mut Environment<'static>) {
    engine.add_function(TRUTH, |state: &State<'_, '_>, value: Operand| truth(state, &value));
    engine.add_function(TYPED_TRUTH, |value: Operand| typed_truth(&value));
    engine.add_function(ADD, |state: &State<'_, '_>, left: Operand, right: Operand| {
        sum(state, &left, &right)
    });
    engine.add_function(MULTIPLY, |left: Operand, right: Operand| product(&left, &right));
    engine.add_function(NUMBER, |value: Operand| number(&value));
    engine
        .add_function(NUMBERS, |left: Operand, right: Operand| vec![number(&right), number(&left)]);
    engine.add_function(KEY, |state: &mut State<'_, '_>, container: Operand, wanted: Operand| {
        Ok::<_, Error>(vec![key(state, &container, &wanted)?, container.into_value()])
    });
    engine.add_function(BOUNDS, |value: Operand, Rest(bounds): Rest<Item>| {
        bounds.iter().rev().map(converted).chain([value.into_value()]).collect::<Vec<_>>()
    });
    engine.add_function(ITEMS, |state: &mut State<'_, '_>, value: Operand| {
        reading::refuse_list(state, &value).map(|()| value.into_value())
    });
}

/// Returns the value to test. A test shows that `false` is a boolean. It does not show whether `0`
/// is a count, which is false, or a value that is present.
pub(super) fn truth(state: &State<'_, '_>, value: &Item) -> Result<Item, Error> {
    let read = typed_truth(value);
    if value.as_str().is_none() || read.as_str().is_some() || read.kind() == ValueKind::Bool {
        return Ok(read);
    }
    if value.is_safe() {
        return Ok(value.clone());
    }
    let (kind, filter) =
        if read.is_number() { ("number", "float") } else { ("list or map", "from_json") };
    let error = invalid(format!(
        "{} is false as a {kind}, but true as text; add `| {filter}` for the {kind}, or \
         `| string` to test whether the text is empty",
        shown(value)
    ));
    // `or` passes the value on, and its next test must give the same answer.
    let text = || Item::from_safe_string(value.to_string());
    Doubt::Type.settle(state, error).map(|()| text())
}

/// Like [`truth`], where something shows that the value is not text.
pub(super) fn typed_truth(value: &Item) -> Item {
    let empty_list =
        |text: &str| matches!(text.trim(), "[]" | "{}").then(|| Item::from(Vec::<Item>::new()));
    let read = value.as_str().and_then(|text| scalar(text).or_else(|| empty_list(text)));
    read.filter(|read| !read.is_true()).unwrap_or_else(|| value.clone())
}

/// Converts an operand of arithmetic. Stated text stays, so `ds_nodash - 1` is an error.
fn number(value: &Item) -> Item {
    loose(value).and_then(scalar).unwrap_or_else(|| value.clone())
}

fn sum(state: &State<'_, '_>, left: &Item, right: &Item) -> Result<Vec<Item>, Error> {
    if is_scalar(left) || is_scalar(right) {
        return Ok(vec![number(right), number(left)]);
    }
    if is_scalar(&number(left)) && is_scalar(&number(right)) {
        let error = invalid(format!(
            "{} + {} could add numbers or join text; add `| int` or `| float` to one side to \
             add, or join with `~`",
            shown(left),
            shown(right)
        ));
        Doubt::Pair.settle(state, error)?;
    }
    Ok(vec![right.clone(), left.clone()])
}

/// Stated text and lists are repeated, so their other operand is a number even if it is quoted.
fn product(left: &Item, right: &Item) -> Vec<Item> {
    let beside = |value, other| if is_sequence(other) { converted(value) } else { number(value) };
    vec![beside(right, left), beside(left, right)]
}

/// Returns the key or the index in the form that the container has.
pub(super) fn key(state: &mut State<'_, '_>, container: &Item, key: &Item) -> Result<Item, Error> {
    if container.kind() != ValueKind::Map {
        let index = converted(key);
        if index.is_number() {
            reading::refuse_list(state, container)?;
        }
        return Ok(index);
    }
    if compare::has_other_forms(key) && container.get_item(key)?.is_undefined() {
        return Ok(compare::find(state, container, key)?.unwrap_or_else(|| key.clone()));
    }
    Ok(key.clone())
}
