//! Deserializes the fields of a JSON request body.
//!
//! Each error names its field. Unknown fields are rejected, so that a typo is never ignored.

use std::fmt::{self, Display};

use quorate_expression::{loses_digits, quote_numbers};
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::suggest::nearest;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Map, Value};

use super::error::ApiError;

/// Deserializes two types that share a body. A null field is treated as absent.
pub(crate) fn read<A, B>(body: &[u8]) -> Result<(A, B), ApiError>
where
    A: DeserializeOwned,
    B: DeserializeOwned,
{
    let [first, second] = split(body, names::<A>(), names::<B>())?;
    Ok((part(first)?, part(second)?))
}

/// Like [`read`], for three types.
pub(crate) fn read_three<A, B, C>(body: &[u8]) -> Result<(A, B, C), ApiError>
where
    A: DeserializeOwned,
    B: DeserializeOwned,
    C: DeserializeOwned,
{
    let middle = names::<B>();
    let [first, rest] = split(body, names::<A>(), &[middle, names::<C>()].concat())?;
    let (second, third) = rest.into_iter().partition(|(name, _)| middle.contains(&name.as_str()));
    Ok((part(first)?, part(second)?, part(third)?))
}

/// Like [`read_three`], for four types.
pub(crate) fn read_four<A, B, C, D>(body: &[u8]) -> Result<(A, B, C, D), ApiError>
where
    A: DeserializeOwned,
    B: DeserializeOwned,
    C: DeserializeOwned,
    D: DeserializeOwned,
{
    let others = [names::<B>(), names::<C>(), names::<D>()];
    let [first, rest] = split(body, names::<A>(), &others.concat())?;
    let [second, third, fourth] = others.map(|own| {
        rest.clone().into_iter().filter(|(name, _)| own.contains(&name.as_str())).collect()
    });
    Ok((part(first)?, part(second)?, part(third)?, part(fourth)?))
}

type Five<A, B, C, D, E> = ((A, B, C, D), E);

/// Like [`read_four`], with a fifth type.
pub(crate) fn read_five<A, B, C, D, E>(body: &[u8]) -> Result<Five<A, B, C, D, E>, ApiError>
where
    A: DeserializeOwned,
    B: DeserializeOwned,
    C: DeserializeOwned,
    D: DeserializeOwned,
    E: DeserializeOwned,
{
    let others = [names::<B>(), names::<C>(), names::<D>(), names::<E>()];
    let [first, rest] = split(body, names::<A>(), &others.concat())?;
    let [second, third, fourth, fifth] = others.map(|own| {
        rest.clone().into_iter().filter(|(name, _)| own.contains(&name.as_str())).collect()
    });
    Ok(((part(first)?, part(second)?, part(third)?, part(fourth)?), part(fifth)?))
}

/// Parses a body and divides its fields between two types. Not generic, so it is compiled once.
fn split(
    body: &[u8],
    first: &[&str],
    second: &[&str],
) -> Result<[Map<String, Value>; 2], ApiError> {
    let body = if body.is_empty() { b"{}" } else { body };
    // A parameter or variable may hold a number that would be rounded, such as a 25-digit id.
    let exact =
        str::from_utf8(body).map(|text| quote_numbers(text, |number, _| loses_digits(number)));
    let body = exact.as_ref().map_or(body, |text| text.as_bytes());
    let mut fields: Map<String, Value> = serde_json::from_slice(body).map_err(|error| {
        let number = |at: usize| u32::try_from(at).ok();
        let (line, column) = (number(error.line()), number(error.column()));
        let issue = ValidationIssue { line, column, ..ValidationIssue::at("", error.to_string()) };
        ApiError::new(Code::Syntax, "the body is not a JSON object").with_errors(vec![issue])
    })?;
    refuse_unknown(&fields, &[first, second].concat())?;
    fields.retain(|_, value| !value.is_null());
    for field in ["labels", "vars"] {
        let mut keys = fields.get(field).and_then(Value::as_object).into_iter().flat_map(Map::keys);
        keys.try_for_each(|key| check_plain(field, key))?;
    }
    let (first, second) = fields.into_iter().partition(|(name, _)| first.contains(&name.as_str()));
    Ok([first, second])
}

fn refuse_unknown(fields: &Map<String, Value>, known: &[&str]) -> Result<(), ApiError> {
    let unknown = fields.keys().filter(|name| !known.contains(&name.as_str()));
    let fault = |name: &String| {
        let message = format!("unknown field {name:?}{}", nearest(name, known));
        ValidationIssue::at(pointer(name), message)
    };
    let faults: Vec<ValidationIssue> = unknown.map(fault).collect();
    match faults.first() {
        None => Ok(()),
        Some(first) => {
            let detail = first.message.clone();
            Err(ApiError::new(Code::UnknownField, detail).with_errors(faults))
        }
    }
}

/// Refuses a namespace in a name or pattern that cannot have one. Decoding alone accepts it.
pub(crate) fn check_plain(field: &str, name: &impl Display) -> Result<(), ApiError> {
    let name = name.to_string();
    if name.contains("::") {
        return Err(invalid(field, format!("write {name:?} without a namespace")));
    }
    Ok(())
}

/// Builds the error for an invalid field.
pub(crate) fn invalid(name: &str, why: impl Display) -> ApiError {
    let fault = ValidationIssue::at(pointer(name), why.to_string());
    ApiError::new(Code::Validation, format!("field {name}: {why}")).with_errors(vec![fault])
}

/// Returns the JSON pointer to a field of the body.
fn pointer(name: &str) -> String {
    format!("/{}", name.replace('~', "~0").replace('/', "~1"))
}

fn part<T: DeserializeOwned>(fields: Map<String, Value>) -> Result<T, ApiError> {
    let entries = Entries { rest: fields.into_iter(), value: None };
    T::deserialize(MapAccessDeserializer::new(entries)).map_err(|Refused(failure)| failure)
}

/// Deserializes the entries of an object, and adds the field name to each error.
struct Entries {
    rest: serde_json::map::IntoIter,
    value: Option<(String, Value)>,
}

impl<'de> MapAccess<'de> for Entries {
    type Error = Refused;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Refused> {
        self.value = self.rest.next();
        let name = self.value.as_ref().map(|(name, _)| StrDeserializer::new(name));
        name.map(|name| seed.deserialize(name)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Refused> {
        let (name, value) = self.value.take().unwrap_or_default();
        seed.deserialize(value).map_err(|error| Refused(invalid(&name, error)))
    }
}

/// Wraps a failure as a serde error.
#[derive(Debug)]
struct Refused(ApiError);

impl Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.detail)
    }
}

impl std::error::Error for Refused {}

impl de::Error for Refused {
    fn custom<T: Display>(why: T) -> Self {
        Self(ApiError::new(Code::Validation, why.to_string()))
    }

    fn missing_field(name: &'static str) -> Self {
        Self(invalid(name, "a value is required"))
    }
}

/// Returns the field names of a struct.
fn names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names: &'static [&'static str] = &[];
    // The type passes its field names to `deserialize_struct`, which records them and fails.
    let _none = T::deserialize(Listener(&mut names));
    names
}

struct Listener<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for Listener<'_> {
    type Error = de::value::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("only the field names are recorded"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
