//! The filter `dolphin_placeholders`, which fills DolphinScheduler's `${name}` and `$[time]` in a
//! value that is known only when a task runs.

use minijinja::value::{Rest, Value as Item};
use minijinja::{Error, ErrorKind, State};

use crate::dolphin_time::{BUILT_IN_TIMES, TIME_BYTES_MAX, translate};
use crate::limits::RENDERED_BYTES_MAX;
use crate::{Context, RunFacts, date_filters, render, sandbox};

/// How deeply values may refer to each other.
const DEPTH_MAX: usize = 16;

/// The visits that one placeholder is worth. A time is a template of its own.
const PLACEHOLDER_VISITS: usize = 5_000;

struct Filler<'f, 'a, 'b> {
    state: &'f mut State<'a, 'b>,
    context: Context,
    /// The maps of names, from weakest to strongest.
    names: &'f [Item],
}

/// An unknown name, and brackets that hold no time, stay as written.
#[expect(clippy::needless_pass_by_value, reason = "the engine requires this signature")]
pub(crate) fn fill(
    state: &mut State<'_, '_>,
    value: &Item,
    time: &str,
    names: Rest<Item>,
) -> Result<Item, Error> {
    let Some(text) = value.as_str().filter(|text| text.contains('$')) else {
        return Ok(value.clone());
    };
    let zone = date_filters::zone(state);
    let at = zone.unix_ms(time).ok_or_else(|| invalid("the first argument must be a time"))?;
    let (mut context, (id, trigger)) = (Context::default(), Default::default());
    context.set_run(&RunFacts { id, trigger, logical_time_ms: at, data_since_ms: at, zone });
    let mut filler = Filler { state, context, names: &names };
    // Names go first, because a time may contain them.
    let text = filler.replace(text, ("${", '}'), 0)?;
    filler.replace(&text, ("$[", ']'), 0).map(Item::from)
}

impl Filler<'_, '_, '_> {
    fn replace(&mut self, text: &str, marks: (&str, char), depth: usize) -> Result<String, Error> {
        let (open, close) = marks;
        if depth > DEPTH_MAX {
            return Err(invalid("a value refers to itself"));
        }
        let mut pieces = text.split(open);
        let mut filled = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            sandbox::visit(self.state, PLACEHOLDER_VISITS)?;
            let (inner, rest) = piece.split_once(close).unwrap_or_default();
            let value = if close == '}' { self.name(inner) } else { self.time(inner) };
            match value {
                Some(value) => filled.extend([&self.replace(&value, marks, depth + 1)?, rest]),
                None => filled.extend([open, piece]),
            }
            if filled.len() > RENDERED_BYTES_MAX {
                return Err(invalid("the result is too long"));
            }
        }
        Ok(filled)
    }

    fn name(&self, name: &str) -> Option<String> {
        let mut values = self.names.iter().rev().filter_map(|names| names.get_attr(name).ok());
        values.find_map(|value| value.as_str().map(str::to_owned)).or_else(|| {
            let (_, expression) = BUILT_IN_TIMES.iter().find(|(known, _)| *known == name)?;
            self.evaluate(expression)
        })
    }

    fn time(&self, time: &str) -> Option<String> {
        let is_time = time.len() <= TIME_BYTES_MAX && !time.starts_with(|c: char| c.is_numeric());
        self.evaluate(&is_time.then(|| translate(time))??)
    }

    fn evaluate(&self, expression: &str) -> Option<String> {
        render(&format!("${{{{ {expression} }}}}"), &self.context).ok()
    }
}

fn invalid(reason: &str) -> Error {
    Error::new(ErrorKind::InvalidOperation, format!("dolphin_placeholders: {reason}"))
}
