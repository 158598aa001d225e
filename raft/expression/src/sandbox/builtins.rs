//! The checks that instrumented templates call, and guards for built-in filters and functions that
//! can exceed a limit before they return.

use std::fmt::{self, Write as _};

use minijinja::value::{Rest, Value as Item, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State, filters, functions};

use super::invalid;
use super::source::ONE;
use super::values::{Checker, Extent, Merged, check_bytes, check_depth};
use crate::limits::RENDERED_BYTES_MAX;

// These names are not identifiers, so a template can neither call nor shadow them.
pub(super) const ASSIGN: &str = "@assign";
pub(super) const CHANGED: &str = "@changed";
pub(super) const COMPARED: &str = "@compared";
pub(super) const INPUTS: &str = "@inputs";
pub(super) const RESULT: &str = "@result";

/// Bytes of two values whose comparison counts as one visit.
const COMPARED_BYTES_PER_VISIT: usize = 64;

/// Bytes that count as one visit where a filter may read or copy them, but usually does not.
const INPUT_BYTES_PER_VISIT: usize = 1024;

type Arguments = Rest<ValueOrKwargs>;

/// Runs before a built-in filter, with its arguments.
type Guard = fn(&mut Checker, &[Item]) -> Result<(), Error>;

pub(super) fn add(engine: &mut Environment<'static>) {
    engine.add_global(ONE, 1);
    engine.add_function(RESULT, |state: &mut State<'_, '_>, value: ValueOrKwargs| {
        Checker::of(state).result(value.into_value())
    });
    engine.add_function(ASSIGN, assign);
    engine.add_function(CHANGED, changed);
    engine.add_function(COMPARED, compared);
    engine.add_function(INPUTS, inputs);
    engine.add_function("debug", debug);
    engine.add_function("namespace", namespace);
    engine.add_filter("chain", chain);
    let guarded: [(&str, Item, Guard); 4] = [
        ("format", Item::from_function(filters::format), before_format),
        ("map", Item::from_function(filters::map), before_map),
        ("sort", Item::from_function(filters::sort), before_sort),
        ("sum", Item::from_function(filters::sum), before_sum),
    ];
    for (name, filter, guard) in guarded {
        engine.add_filter(name, move |state: &mut State<'_, '_>, arguments: Arguments| {
            let arguments = arguments.into_values();
            guard(Checker::of(state), &arguments)?;
            filter.call(state, &arguments)
        });
    }
}

/// Checks `set namespace.name = value`. Returns the operands, the top of the stack first.
fn assign(
    state: &mut State<'_, '_>,
    value: ValueOrKwargs,
    namespace: ValueOrKwargs,
) -> Result<Vec<Item>, Error> {
    let checker = Checker::of(state);
    let (value, of_value) = checker.stored(&value.into_value())?;
    checker.stored(&namespace)?.1.add(of_value)?;
    Ok(vec![namespace.into_value(), value])
}

/// Calls `loop.changed(...)` with the arguments as one string. The loop keeps them where no check
/// can see them, and they could include the loop itself.
fn changed(
    state: &mut State<'_, '_>,
    receiver: ValueOrKwargs,
    arguments: Arguments,
) -> Result<Item, Error> {
    let checker = Checker::of(state);
    let (arguments, extent) = checker.stored(&Item::from(arguments.into_values()))?;
    checker.visit(extent.bytes / COMPARED_BYTES_PER_VISIT)?;
    receiver.into_value().call_method(state, "changed", &[Item::from(arguments.to_string())])
}

/// Counts the work of a comparison, which ends with the smaller operand at the latest.
fn compared(state: &mut State<'_, '_>, operands: Arguments) -> Result<Vec<Item>, Error> {
    let (checker, operands) = (Checker::of(state), operands.into_values());
    if operands.iter().all(|operand| operand.as_object().is_some()) {
        let smallest = sizes(checker, &operands)?.into_iter().min().unwrap_or(0);
        checker.visit(smallest / COMPARED_BYTES_PER_VISIT)?;
    }
    Ok(operands)
}

/// Counts the work of a filter that may read its other arguments once for each item of the first.
fn inputs(state: &mut State<'_, '_>, arguments: Arguments) -> Result<Vec<Item>, Error> {
    let (checker, arguments) = (Checker::of(state), arguments.into_values());
    if let [first, others @ ..] = sizes(checker, &arguments)?.as_slice() {
        let others = others.iter().sum::<usize>();
        check_bytes(others)?;
        let read = length(&arguments).saturating_mul(others).saturating_add(*first);
        checker.visit(read / INPUT_BYTES_PER_VISIT)?;
    }
    Ok(arguments)
}

fn sizes(checker: &mut Checker, values: &[Item]) -> Result<Vec<usize>, Error> {
    values.iter().map(|value| Ok(checker.stored(value)?.1.bytes)).collect()
}

/// The number of items that a filter is applied to.
fn length(arguments: &[Item]) -> usize {
    arguments.first().and_then(Item::len).unwrap_or(0)
}

fn keyword(arguments: &[Item], name: &str) -> Option<Item> {
    let keywords = arguments.last().filter(|last| last.is_kwargs())?;
    keywords.get_attr(name).ok().filter(|value| !value.is_undefined())
}

/// `%(name)s` can print the same argument any number of times.
fn before_format(checker: &mut Checker, arguments: &[Item]) -> Result<(), Error> {
    let [format, others @ ..] = arguments else { return Ok(()) };
    let named = format.as_str().map_or(0, |format| format.matches("%(").count());
    let Some(map) = others.first().and_then(Item::as_object).filter(|_| named > 0) else {
        return Ok(());
    };
    let values: Vec<Item> = map.try_iter_pairs().into_iter().flatten().map(|pair| pair.1).collect();
    let largest = sizes(checker, &values)?.into_iter().max().unwrap_or(0);
    check_bytes(named.saturating_mul(largest))
}

/// `map("map", "map", ...)` recurses once for each argument.
fn before_map(_: &mut Checker, arguments: &[Item]) -> Result<(), Error> {
    check_depth(arguments.iter().filter(|argument| argument.as_str() == Some("map")).count())
}

/// `sort(attribute="a,b,...")` builds a list of keys for each item.
fn before_sort(checker: &mut Checker, arguments: &[Item]) -> Result<(), Error> {
    let attribute = keyword(arguments, "attribute");
    let keys = attribute.as_ref().and_then(Item::as_str).map_or(0, |keys| keys.split(',').count());
    checker.visit(keys.saturating_mul(length(arguments)))
}

/// A sum of strings or lists copies the result so far for each item.
fn before_sum(checker: &mut Checker, arguments: &[Item]) -> Result<(), Error> {
    let positional = arguments.get(2).filter(|start| !start.is_kwargs()).cloned();
    if keyword(arguments, "start").or(positional).is_none_or(|start| start.is_number()) {
        return Ok(());
    }
    let bytes = sizes(checker, arguments)?.into_iter().sum::<usize>();
    checker.visit(length(arguments).saturating_mul(bytes) / INPUT_BYTES_PER_VISIT)
}

/// Chained maps are lazy, and [`Checker::result`] could not tell them from a namespace.
fn chain(state: &mut State<'_, '_>, first: Item, others: Rest<Item>) -> Result<Item, Error> {
    let checker = Checker::of(state);
    let (mut parts, mut extent, mut has_lookup) = (Vec::new(), Extent::EMPTY, false);
    for part in [first].into_iter().chain(others.0) {
        let (part, of_part) = checker.stored(&part)?;
        extent.add(of_part)?;
        has_lookup |= part.try_iter().is_err() || part.downcast_object_ref::<Merged>().is_some();
        parts.push(part);
    }
    let first = parts.remove(0);
    let chained = filters::chain(state, first, Rest(parts))?;
    match chained.as_object().filter(|_| has_lookup && chained.kind() == ValueKind::Map) {
        Some(maps) => Ok(Item::from_object(Merged { maps: maps.clone(), extent })),
        None => Ok(Checker::of(state).stored(&chained)?.0),
    }
}

fn namespace(state: &mut State<'_, '_>, initial: Option<ValueOrKwargs>) -> Result<Item, Error> {
    let initial = initial.map(|initial| Checker::of(state).stored(&initial)).transpose()?;
    functions::namespace(initial.map(|(initial, _)| initial.into()))
}

/// The built-in `debug` prints every variable, without a limit on the total.
fn debug(state: &State<'_, '_>, Rest(arguments): Rest<Item>) -> Result<String, Error> {
    struct Bounded(String);
    impl fmt::Write for Bounded {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.push_str(text);
            if self.0.len() > RENDERED_BYTES_MAX { Err(fmt::Error) } else { Ok(()) }
        }
    }
    let mut out = Bounded(String::new());
    let written = match arguments.as_slice() {
        [] => write!(out, "{state:#?}"),
        [one] => write!(out, "{one:#?}"),
        several => write!(out, "{several:#?}"),
    };
    let too_large = format!("debug() output exceeds the limit of {RENDERED_BYTES_MAX} bytes");
    written.map(|()| out.0).map_err(|_| invalid(too_large))
}
