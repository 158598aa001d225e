//! The functions and filters that Quorate adds to the engine, and the output formatter.

use std::io;

use minijinja::value::{Value as Item, ValueKind};
use minijinja::{Environment, Error, ErrorKind, Output, State};

use crate::context::{MARKS_VALUES, OUTCOME};
use crate::date_filters;
use crate::limits::RENDERED_BYTES_MAX;
use crate::url::VALUE_MARKS;

/// The names of all available filters, sorted.
pub const FILTERS: &[&str] = &[
    "abs",
    "add_days",
    "add_hours",
    "add_minutes",
    "add_months",
    "add_seconds",
    "add_weeks",
    "add_years",
    "attr",
    "batch",
    "bool",
    "capitalize",
    "chain",
    "count",
    "d",
    "date",
    "day_of_year",
    "default",
    "dictsort",
    "dolphin_placeholders",
    "e",
    "escape",
    "first",
    "first_day_of_month",
    "first_day_of_quarter",
    "first_day_of_week",
    "first_day_of_year",
    "float",
    "format",
    "from_json",
    "groupby",
    "indent",
    "int",
    "items",
    "join",
    "json",
    "last",
    "last_day_of_month",
    "last_day_of_quarter",
    "last_day_of_week",
    "last_day_of_year",
    "length",
    "lines",
    "list",
    "lower",
    "map",
    "max",
    "min",
    "quarter",
    "reject",
    "rejectattr",
    "replace",
    "reverse",
    "round",
    "safe",
    "select",
    "selectattr",
    "shell_quote",
    "slice",
    "sort",
    "split",
    "string",
    "sum",
    "timestamp",
    "title",
    "trim",
    "unique",
    "upper",
    "week",
    "week_year",
    "weekday",
    "zip",
];

pub(crate) fn add(engine: &mut Environment<'static>) {
    engine.add_function("success", |state: &State<'_, '_>| outcome(state));
    engine.add_function("failure", |state: &State<'_, '_>| outcome(state).map(|good| !good));
    engine.add_function("always", || true);
    engine.add_filter("json", json);
    engine.add_filter("from_json", from_json);
    engine.add_filter("shell_quote", shell_quote);
    engine.add_filter("dolphin_placeholders", crate::dolphin_filter::fill);
    date_filters::add(engine);
    engine.remove_filter("tojson");
    engine.remove_filter("pprint");
    engine.set_formatter(write);
}

/// Whether no upstream task failed.
fn outcome(state: &State<'_, '_>) -> Result<bool, Error> {
    state.lookup(OUTCOME).map(|good| good.is_true()).ok_or_else(|| {
        invalid(
            "success() and failure() are not available here: they test the dependencies of \
             a task",
        )
    })
}

/// Serializes to single-line JSON. Replaces the engine's `tojson`, which escapes for HTML and has
/// no size limit: a list that repeats a long string is small in memory but huge when printed.
pub(crate) fn json(value: &Item) -> Result<String, Error> {
    let mut bounded = Bounded(Vec::new());
    serde_json::to_writer(&mut bounded, value)
        .map_err(|error| invalid(format!("cannot convert to JSON: {error}")))?;
    Ok(String::from_utf8(bounded.0).expect("JSON is UTF-8"))
}

/// A buffer that fails beyond [`RENDERED_BYTES_MAX`].
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > RENDERED_BYTES_MAX {
            let message = format!("the result exceeds the limit of {RENDERED_BYTES_MAX} bytes");
            return Err(io::Error::other(message));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Prints a value into a template's output. Lists, maps and booleans use JSON rather than Python
/// syntax, and none prints as nothing.
pub(crate) fn write(
    out: &mut Output<'_>,
    state: &mut State<'_, '_>,
    value: &Item,
) -> Result<(), Error> {
    if value.is_none() {
        return Ok(());
    }
    let shown = match is_collection(value) || value.kind() == ValueKind::Bool {
        true => &Item::from(json(value)?),
        false => value,
    };
    if state.lookup(MARKS_VALUES).is_some() {
        let ([open, close], text) = (VALUE_MARKS, shown.to_string().replace(VALUE_MARKS, ""));
        return Ok(write!(out, "{open}{text}{close}")?);
    }
    minijinja::escape_formatter(out, state, shown)
}

fn is_collection(value: &Item) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Map | ValueKind::Iterable)
}

/// Parses a JSON string.
fn from_json(text: &str) -> Result<Item, Error> {
    let value = crate::parse_json(text)
        .map_err(|error| invalid(format!("from_json: invalid JSON: {error}")))?;
    Ok(Item::from(minijinja::value::Serde(value)))
}

/// Quotes a value as a single POSIX shell word.
fn shell_quote(value: &Item) -> Result<String, Error> {
    if value.is_undefined() || value.is_none() {
        return Err(Error::from(ErrorKind::UndefinedError));
    }
    let is_plain = !is_collection(value) && value.kind() != ValueKind::Bool;
    let text = if is_plain { value.to_string() } else { json(value)? };
    if text.contains('\0') {
        return Err(invalid("shell_quote: a shell argument cannot contain a NUL byte"));
    }
    // Inside single quotes, only the single quote itself is special.
    Ok(format!("'{}'", text.replace('\'', r"'\''")))
}

fn invalid(reason: impl Into<std::borrow::Cow<'static, str>>) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Context, evaluate};

    #[test]
    fn every_filter_is_listed() {
        let is_filter = |name: &str| {
            let text = format!("${{{{ '{name}' is filter }}}}");
            evaluate(&text, &Context::default()).unwrap() == true
        };
        for name in FILTERS {
            assert!(is_filter(name), "{name}");
        }
        assert!(FILTERS.is_sorted() && !is_filter("dates"));
    }
}
