//! Converts the input of a filter, and applies the engine's own.

use minijinja::value::Value as Item;
use minijinja::{Error, ErrorKind, State};

use super::cast::measures;
use super::{GUARD, Mode, about, compare, guard, invalid, ordering, word};
use crate::reading;

#[expect(clippy::needless_pass_by_value, reason = "the signature of a filter")]
pub(super) fn apply(state: &mut State<'_, '_>, all: Vec<Item>) -> Result<Item, Error> {
    let [input, name, modes, source, rest @ ..] = &all[..] else { return Ok(Item::UNDEFINED) };
    let (name, mode) = (word(name), Mode::named(word(modes)));
    let named = |error| about(word(source), error);
    let with = |input: Item| [&[input], rest].concat();
    match name {
        "sort" | "dictsort" | "min" | "max" | "unique" | "groupby" => {
            let modes: Vec<Mode> = word(modes).split(',').map(Mode::named).collect();
            let read = |state: &mut State<'_, '_>, column: usize, keys: Vec<Item>| {
                keys_in(state, modes.get(column).copied().unwrap_or(mode), keys).map_err(named)
            };
            let found = ordering::with_keys(state, name, &with(input.clone()), &read)?;
            // Beside a number, the result is a number whichever item wins.
            let has_number = || input.try_iter().is_ok_and(|mut all| all.any(|it| it.is_number()));
            let converts = mode == Mode::Number && found.as_str().is_some() && has_number();
            if converts { mode.cast(state, &found).map_err(named) } else { Ok(found) }
        }
        "sum" if mode == Mode::Number => sum(state, &with(input.clone())).map_err(named),
        GUARD => guard::as_text(input, rest).map_err(named),
        "attr" => compare::entry(state, input, &rest[0]),
        // The conversion only decides whether the value counts as missing.
        "default" | "d" if rest.get(1).is_some_and(Item::is_true) => {
            let is_set = mode.cast(state, input).map_or(true, |it| it.is_true());
            Ok(if is_set { input } else { &rest[0] }.clone())
        }
        "default" | "d" => state.apply_filter(name, &with(input.clone())),
        "from_json" if input.is_undefined() => Err(ErrorKind::UndefinedError.into()),
        "from_json" => mode.cast(state, input).map_err(named),
        "int" | "float" => to_number(state, name, with(input.clone())),
        _ => {
            let input = mode.cast(state, input).map_err(named)?;
            state.apply_filter(name, &with(input))
        }
    }
}

/// Reads a number with blanks around it, and names a malformed one.
fn to_number(state: &mut State<'_, '_>, name: &str, mut all: Vec<Item>) -> Result<Item, Error> {
    let (positional, keywords) = ordering::split(&all);
    // With a base, the digits mean something else.
    if positional.len() < 3 && !keywords.contains_key("base") {
        all[0] = Mode::Spelled.cast(state, &all[0])?;
    }
    let word = all.first().filter(|input| input.as_str().is_some() && all.len() == 1);
    let refusal = |word| invalid(format!("{name}: {} is not a number", reading::shown(word)));
    match (state.apply_filter(name, &all), word) {
        // The engine would make `nan` the integer 0.
        (result, Some(word)) if result.is_err() || name == "int" => Err(refusal(word)),
        // The engine takes a default of `none` for no default.
        (Err(_), None) if all.len() == 2 && all[1].is_none() => Ok(all[1].clone()),
        (result, _) => result,
    }
}

fn keys_in(state: &mut State<'_, '_>, mode: Mode, keys: Vec<Item>) -> Result<Vec<Item>, Error> {
    if mode == Mode::Measure {
        return Ok(measures(state, &keys).unwrap_or(keys));
    }
    keys.iter().map(|key| mode.cast(state, key)).collect()
}

fn sum(state: &mut State<'_, '_>, all: &[Item]) -> Result<Item, Error> {
    let (positional, keywords) = ordering::split(all);
    let argument = |at: usize, name: &str| {
        positional.get(at).or_else(|| keywords.get(name)).filter(|it| !it.is_none())
    };
    if all[0].is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    let path = argument(1, "attribute").map(Item::to_string);
    let terms = all[0].try_iter()?.map(|item| ordering::field(item, path.as_deref()));
    let terms = terms.chain(argument(2, "start").cloned()).collect();
    let terms = keys_in(state, Mode::Number, terms)?;
    state.apply_filter("sum", &[terms.into()])
}
