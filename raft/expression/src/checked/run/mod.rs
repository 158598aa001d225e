//! The functions that a checked tree calls. Their names start with `@`, so a template can neither
//! call nor shadow them.

mod cast;
mod compare;
mod filters;
mod guard;
mod ordering;

use minijinja::value::{Rest, Value as Item, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State};

pub(super) use self::cast::Mode;
pub(super) use self::compare::Operator;
pub(super) use self::guard::GUARD;

/// `@cast(value, mode, source)`
pub(super) const CAST: &str = "@cast";
/// `@compare(source, left, operator, mode, right, ...)`
pub(super) const COMPARE: &str = "@compare";
/// `@entry(container, key)`
pub(super) const KEY: &str = "@entry";
/// `value is @test(name, mode, ...)`. Without a name, it tests the truth.
pub(super) const TEST: &str = "@test";
/// `input | @apply(name, modes, source, ...)`
pub(super) const APPLY: &str = "@apply";
/// The same, under the name that makes the sandbox count its inputs.
pub(super) const APPLY_COSTLY: &str = "@costly";

type Arguments = Rest<ValueOrKwargs>;
type Function = fn(&mut State<'_, '_>, Vec<Item>) -> Result<Item, Error>;

pub(crate) fn add(engine: &mut Environment<'static>) {
    let taking_all = |function: Function| {
        move |state: &mut State<'_, '_>, all: Arguments| function(state, all.into_values())
    };
    engine.add_function(
        CAST,
        |state: &mut State<'_, '_>, value: Item, mode: &str, source: &str| {
            Mode::named(mode).cast(state, &value).map_err(|error| about(source, error))
        },
    );
    engine.add_function(COMPARE, taking_all(compare::chain));
    engine.add_function(KEY, compare::entry);
    engine.add_test(TEST, taking_all(compare::test));
    engine.add_filter(APPLY, taking_all(filters::apply));
    engine.add_filter(APPLY_COSTLY, taking_all(filters::apply));
}

fn invalid(reason: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason)
}

/// Names the expression that gave a malformed value.
fn about(source: &str, error: Error) -> Error {
    match error.detail().filter(|_| error.kind() == ErrorKind::InvalidOperation) {
        Some(detail) => invalid(format!("`{source}`: {detail}")),
        None => error,
    }
}

/// An argument that the checker wrote.
fn word(argument: &Item) -> &str {
    argument.as_str().unwrap_or_default()
}
