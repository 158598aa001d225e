//! Reads and writes JSON Lines, in which each line is an object. A number keeps its digits.

use std::collections::BTreeMap;
use std::fmt;

use quorate_runtime::csv::Records;
use quorate_runtime::task::Failure;
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use super::Import;
use super::input::Input;
use crate::copy::batch::{Form, bytes_of};
use crate::copy::fit::Type;
use crate::copy::number::Decimal;
use crate::copy::pipe::{Fault, Inlet, shown};
use crate::copy::table::Column;

/// Maximum number of different keys.
const KEYS_MAX: usize = 16_384;

/// The keys of an object in their order, each with the text of its value.
struct Entries;

impl<'t> Visitor<'t> for Entries {
    type Value = Vec<(String, &'t RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

fn entries(text: &str, line: u64) -> Result<Vec<(String, &RawValue)>, String> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let read = parser.deserialize_map(Entries).and_then(|all| parser.end().map(|()| all));
    read.map_err(|error| {
        let reason = error.to_string().replace(" line 1 column", " column");
        format!("line {line} is not one JSON object: {reason}")
    })
}

/// Lists the keys of all lines, because a line may leave out some.
pub(super) fn names(import: &Import, input: &Input) -> Result<Vec<String>, String> {
    let mut lines = Records::open(input.text()?, import.encoding.as_deref())?;
    let (mut text, mut known) = (String::new(), BTreeMap::<String, (usize, u64)>::new());
    while let Some(line) = lines.read_line(&mut text)? {
        let found = if text.trim().is_empty() { Vec::new() } else { entries(&text, line)? };
        for (key, _) in found {
            let next = known.len();
            if key.is_empty() || next == KEYS_MAX {
                return Err(format!("line {line} has an empty key, or more than {KEYS_MAX} keys"));
            } else if known.get(&key).is_some_and(|(_, last)| *last == line) {
                return Err(format!("line {line} has the key {} twice", shown(&key)));
            }
            known.entry(key).or_insert((next, line)).1 = line;
        }
    }
    let ordered = BTreeMap::from_iter(known.into_iter().map(|(key, (at, _))| (at, key)));
    Ok(ordered.into_values().collect())
}

/// Sends the values of these keys. A list or an object is sent as its JSON.
pub(super) async fn read(
    import: &Import,
    input: &Input,
    names: &[String],
    inlet: &mut Inlet<'_>,
) -> Result<(), Fault> {
    let opened = input.text().and_then(|it| Records::open(it, import.encoding.as_deref()));
    let (mut lines, mut text) = (opened.map_err(Failure::permanent)?, String::new());
    while let Some(line) = lines.read_line(&mut text).map_err(Failure::permanent)? {
        if text.trim().is_empty() {
            continue;
        }
        let found = entries(&text, line).map_err(Failure::permanent)?;
        for ((at, name), column) in names.iter().enumerate().zip(inlet.columns) {
            let mut all = found.get(at).into_iter().chain(&found);
            let json = all.find(|(key, _)| key == name).map_or("null", |(_, value)| value.get());
            match json.bytes().next() {
                Some(b'n') => inlet.push(Form::Null, "")?,
                _ if matches!(column.kind, Type::Json | Type::Tree)
                    || column.declared.starts_with("json") =>
                {
                    inlet.push(Form::Text, json)?;
                }
                Some(b'"') => {
                    let text: String = serde_json::from_str(json)
                        .map_err(|_| inlet.misfit(json, "is not valid Unicode"))?;
                    let is_binary =
                        matches!(column.kind, Type::Bytes(_)) && bytes_of(&text).is_some();
                    inlet.push(if is_binary { Form::Bytes } else { Form::Text }, &text)?;
                }
                Some(b't' | b'f') => inlet.push(Form::Bool, json)?,
                Some(b'[' | b'{') => inlet.push(Form::Text, json)?,
                Some(_) | None => inlet.push(Form::Number, json)?,
            }
        }
        inlet.end_row().await?;
    }
    Ok(())
}

/// Appends a row. Returns the column and the text of a value that JSON cannot hold.
pub(super) fn write<'t>(
    cells: impl Iterator<Item = ((Form, &'t str), &'t Column)>,
    line: &mut String,
) -> Result<(), (&'t Column, &'t str)> {
    line.push('{');
    for (at, ((form, text), column)) in cells.enumerate() {
        let (key, is_json) =
            (Value::from(column.name.as_str()), || serde_json::from_str::<&RawValue>(text).is_ok());
        let value = match form {
            Form::Null => "null".to_owned(),
            Form::Bool => text.to_owned(),
            Form::Number | Form::Float if is_json() => text.to_owned(),
            Form::Number | Form::Float => Decimal::parse(text).ok_or((column, text))?.plain(),
            // In JSON, a line break can only be space between two tokens.
            Form::Text if column.kind == Type::Tree && is_json() => text.replace(['\r', '\n'], " "),
            Form::Text | Form::Bytes | Form::Time | Form::Other => Value::from(text).to_string(),
        };
        line.push_str(&format!("{}{key}:{value}", if at == 0 { "" } else { "," }));
    }
    line.push_str("}\n");
    Ok(())
}
