//! The filters and tests that convert text before they call the engine's own.
//!
//! Each has the name of the original with `@` in front, so the original stays available.

use minijinja::value::{Rest, Value as Item, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State, filters, functions};

use super::compare::Operator;
use super::doubt::Doubt;
use super::reading::{self, converted, is_scalar, looks_typed, loose, stated};
use super::{invalid, operators, ordering};

/// Marks a quoted string. It is internal, so it is not listed in [`FILTERS`](crate::FILTERS).
pub(super) const QUOTED: &str = "_quoted";

/// The test of `select` and its relatives if the template names none.
const TRUTHY: &str = "@truthy";

/// Words that `bool` would make true, like any other text.
const DENIALS: [&str; 7] = ["no", "n", "f", "off", "null", "none", "nil"];

/// Calls the original filter, whose name is the second argument.
type Wrapper = fn(&mut State<'_, '_>, &str, Vec<Item>) -> Result<Item, Error>;

const FILTERS: [(&str, Wrapper); 42] = [
    ("@abs", of_number),
    ("@add_days", with_count),
    ("@add_hours", with_count),
    ("@add_minutes", with_count),
    ("@add_months", with_count),
    ("@add_seconds", with_count),
    ("@add_weeks", with_count),
    ("@add_years", with_count),
    ("@attr", attr),
    ("@batch", of_sequence_with_count),
    ("@bool", bool),
    ("@chain", of_sequences),
    ("@count", of_sequence),
    ("@d", default),
    ("@date", date),
    ("@default", default),
    ("@dictsort", ordering::apply),
    ("@first", of_sequence),
    ("@float", to_number),
    ("@format", format),
    ("@groupby", ordering::apply),
    ("@indent", with_count),
    ("@int", to_number),
    ("@join", join),
    ("@last", of_sequence),
    ("@length", of_sequence),
    ("@list", of_sequence),
    ("@map", map),
    ("@max", ordering::apply),
    ("@min", ordering::apply),
    ("@reject", select),
    ("@rejectattr", select),
    ("@reverse", of_sequence),
    ("@round", of_number),
    ("@select", select),
    ("@selectattr", select),
    ("@slice", of_sequence_with_count),
    ("@sort", ordering::apply),
    ("@string", string),
    ("@sum", sum),
    ("@unique", ordering::apply),
    ("@zip", of_sequences),
];

/// Tests that make sense only for a number or a boolean.
const VALUE_TESTS: [&str; 5] = ["@divisibleby", "@even", "@false", "@odd", "@true"];

/// Tests for a type. In `select`, they sort out a mixed list, so there they convert nothing.
const TYPE_TESTS: [&str; 6] = ["@boolean", "@float", "@int", "@integer", "@number", "@sameas"];

pub(super) fn add(engine: &mut Environment<'static>) {
    type Arguments = Rest<ValueOrKwargs>;
    for (name, wrapper) in FILTERS {
        engine.add_filter(name, move |state: &mut State<'_, '_>, arguments: Arguments| {
            wrapper(state, &name[1..], arguments.into_values())
        });
    }
    for name in VALUE_TESTS.into_iter().chain(TYPE_TESTS) {
        engine.add_test(name, move |state: &mut State<'_, '_>, arguments: Arguments| {
            let is_of_type = TYPE_TESTS.contains(&name);
            let read = |it: Item| if is_of_type && it.is_safe() { it } else { converted(&it) };
            let arguments: Vec<Item> = arguments.into_values().into_iter().map(read).collect();
            state.perform_test(&name[1..], &arguments)
        });
    }
    engine.add_test(TRUTHY, |state: &State<'_, '_>, value: &Item| {
        operators::truth(state, value).map(|it| it.is_true())
    });
    // A quoted time is still a time: the language has no other way to write one.
    engine.add_filter(QUOTED, |text: &str, is_stated: Option<bool>| {
        let is_time = reading::looks_like_time(text) || reading::has_year_last(text);
        if is_time || is_stated == Some(false) { Item::from(text) } else { stated(text) }
    });
    engine.add_function("range", |from: &Item, to: Option<&Item>, step: Option<&Item>| {
        let whole = |value: &Item| isize::try_from(converted(value));
        functions::range(whole(from)?, to.map(whole).transpose()?, step.map(whole).transpose()?)
    });
    for name in ["e", "escape"] {
        engine.add_filter(name, |state: &mut State<'_, '_>, value: &Item| {
            filters::escape(state, &unstated(value))
        });
    }
}

/// Returns the name of the wrapper of a filter.
pub(super) fn filter(name: &str) -> Option<&'static str> {
    FILTERS.iter().map(|(wrapper, _)| *wrapper).find(|wrapper| &wrapper[1..] == name)
}

/// Returns the name of the wrapper of a test.
pub(super) fn test(name: &str) -> Option<&'static str> {
    value_test(name).or_else(|| TYPE_TESTS.into_iter().find(|wrapper| &wrapper[1..] == name))
}

fn value_test(name: &str) -> Option<&'static str> {
    let comparison = Operator::of_test(name).map(Operator::name);
    comparison.or_else(|| VALUE_TESTS.into_iter().find(|wrapper| &wrapper[1..] == name))
}

fn unstated(value: &Item) -> Item {
    let text = value.as_str().filter(|text| value.is_safe() && looks_typed(text));
    text.map_or_else(|| value.clone(), Item::from)
}

fn convert(arguments: &mut [Item], at: usize) {
    if let Some(argument) = arguments.get_mut(at) {
        *argument = converted(argument);
    }
}

fn with_count(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    convert(&mut all, 1);
    if let Some(count) = all.get(1).filter(|it| it.is_number() && it.as_i64().is_none()) {
        return Err(invalid(format!("{name}: {count} must be a whole number")));
    }
    state.apply_filter(name, &all)
}

/// A format for numbers shows that its arguments are numbers.
#[expect(clippy::needless_pass_by_value, reason = "the signature of a wrapper")]
fn format(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    state.apply_filter(name, &all).or_else(|error| match &all[..] {
        [form, value] => state.apply_filter(name, &[form.clone(), converted(value)]),
        _ => Err(invalid(format!(
            "{}; add `| int` or `| float` to text",
            error.detail().unwrap_or(name)
        ))),
    })
}

fn of_number(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    convert(&mut all, 0);
    with_count(state, name, all)
}

/// With a base, the digits mean something else.
fn to_number(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    let has_base = |last: &Item| last.get_attr("base").is_ok_and(|base| !base.is_undefined());
    if all.len() < 3 && !all.last().filter(|last| last.is_kwargs()).is_some_and(has_base) {
        convert(&mut all, 0);
    }
    let word = all.first().filter(|input| input.as_str().is_some() && all.len() == 1);
    let refusal = |word| invalid(format!("{name}: {} is not a number", reading::shown(word)));
    match (state.apply_filter(name, &all), word) {
        // The engine would make `nan` the integer 0.
        (result, Some(word)) if result.is_err() || name == "int" => Err(refusal(word)),
        (result, _) => result,
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of a wrapper")]
fn of_sequence(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    all.iter().take(1).try_for_each(|input| reading::refuse_list(state, input))?;
    state.apply_filter(name, &all)
}

fn join(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    let input = all.first().filter(|input| loose(input).is_some_and(|text| text.contains(',')));
    input.iter().try_for_each(|input| reading::refuse_list(state, input))?;
    if let Some(input) = input {
        let error = invalid(format!(
            "join: {} is text, so its characters would be joined; add `| split(',')` first",
            reading::shown(input)
        ));
        Doubt::Type.settle(state, error)?;
    }
    of_sequence(state, name, all)
}

fn of_sequences(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    all.iter().skip(1).try_for_each(|other| reading::refuse_list(state, other))?;
    of_sequence(state, name, all)
}

fn of_sequence_with_count(
    state: &mut State<'_, '_>,
    name: &str,
    mut all: Vec<Item>,
) -> Result<Item, Error> {
    convert(&mut all, 1);
    of_sequence(state, name, all)
}

fn attr(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    if let [container, key] = &mut all[..] {
        *key = operators::key(state, container, key)?;
    }
    state.apply_filter(name, &all)
}

fn bool(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    let is_denial = |text: &str| DENIALS.iter().any(|word| text.trim().eq_ignore_ascii_case(word));
    if let Some(word) = all.first().filter(|value| loose(value).is_some_and(is_denial)) {
        return Err(invalid(format!(
            "bool: {} is neither true nor false; compare it with `==`",
            reading::shown(word)
        )));
    }
    all.iter_mut().for_each(|value| *value = operators::typed_truth(value));
    state.apply_filter(name, &all)
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of a wrapper")]
fn string(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    let text = state.apply_filter(name, &all)?;
    Ok(loose(&text).filter(|it| looks_typed(it)).map_or_else(|| text.clone(), stated))
}

/// A formatted date is text even if it has only digits. One that spells a time stays a time.
#[expect(clippy::needless_pass_by_value, reason = "the signature of a wrapper")]
fn date(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    let formatted = state.apply_filter(name, &all)?;
    state.apply_filter(QUOTED, &[formatted])
}

/// The fallback takes the place of loose text, so it is loose too. With a second argument, the
/// fallback shows whether `0` and `false` count as missing.
fn default(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    if let [value, fallback, is_lax] = &mut all[..] {
        *is_lax = operators::typed_truth(is_lax);
        if is_lax.is_true() && is_scalar(fallback) {
            *value = operators::typed_truth(value);
        } else if is_lax.is_true() && loose(fallback).and_then(reading::scalar).is_some() {
            *value = operators::truth(state, value)?;
        }
    }
    if let Some(fallback) = all.get_mut(1) {
        *fallback = unstated(fallback);
    }
    state.apply_filter(name, &all)
}

fn map(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    // The sandbox limits the nesting of `map` by its original name.
    let inner = all.get(1).and_then(Item::as_str).filter(|inner| *inner != name);
    if let Some(wrapper) = inner.and_then(filter) {
        all[1] = wrapper.into();
    }
    of_sequence(state, name, all)
}

fn select(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    let at = if name.ends_with("attr") { 2 } else { 1 };
    if all.len() == at {
        all.push(TRUTHY.into());
    } else if let Some(wrapper) = all.get(at).and_then(Item::as_str).and_then(value_test) {
        all[at] = wrapper.into();
    }
    of_sequence(state, name, all)
}

/// Converts the terms, unless the sum starts with text or a list.
fn sum(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    let (positional, mut keywords) = ordering::split(&all);
    let [input, rest @ ..] = positional else { return of_sequence(state, name, all) };
    let start = rest.get(1).cloned().or_else(|| keywords.remove("start"));
    let start = start.filter(|start| !start.is_none()).unwrap_or_else(|| Item::from(0));
    let start = loose(&start).and_then(reading::scalar).unwrap_or(start);
    let path = rest.first().cloned().or_else(|| keywords.remove("attribute"));
    let has_items = reading::is_sequence(input) || input.kind() == ValueKind::Map;
    if !(is_scalar(&start) && has_items && keywords.is_empty() && rest.len() <= 2) {
        return of_sequence(state, name, all);
    }
    let path = path.as_ref().and_then(Item::as_str);
    let terms: Item =
        input.try_iter()?.map(|item| converted(&ordering::field(item, path))).collect();
    state.apply_filter(name, &[terms, Item::from(()), start])
}
