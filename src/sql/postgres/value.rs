//! Converts values to PostgreSQL's text format, and from its binary format.

use serde_json::Value;
use sqlx::TypeInfo as _;
use sqlx::postgres::{PgTypeInfo, PgTypeKind};

use super::super::value::{self, decimal, float, format_timestamp, hex};

const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Returns a value in PostgreSQL's text format, or `None` for null.
pub(crate) fn literal(value: &Value, kind: &str) -> Option<String> {
    if value.is_null() {
        return None;
    }
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if !kind.ends_with("[]") {
        return Some(text);
    }
    // Convert a JSON array to an array literal. Any other string may already be such a literal.
    // Its numbers are read as strings, which keeps them as they were written.
    let is_json = kind.starts_with("json");
    let quoted = quorate_expression::quote_numbers(&text, |_, depth| !is_json || depth == 1);
    let Ok(Value::Array(items)) = serde_json::from_str(&quoted) else { return Some(text) };
    Some(array_literal(&items, is_json))
}

/// The recursion is bounded, because the JSON parser limits the depth.
fn array_literal(items: &[Value], is_json: bool) -> String {
    let items = items.iter().map(|item| {
        if item.is_null() {
            return "NULL".to_owned();
        }
        if let Some(row) = item.as_array().filter(|_| !is_json) {
            return array_literal(row, false);
        }
        let text = item.as_str().map_or_else(|| item.to_string(), str::to_owned);
        format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
    });
    format!("{{{}}}", items.collect::<Vec<_>>().join(","))
}

/// The wire format of a value.
#[derive(Debug, PartialEq)]
pub(crate) enum WireFormat {
    Bool,
    Int,
    Float,
    Numeric,
    Text,
    Json,
    /// JSON preceded by a version byte.
    Jsonb,
    Date,
    DateTime,
    Instant,
    Time,
    Uuid,
    Bytes,
    Nothing,
    List(Box<Self>),
}

pub(crate) fn form(kind: &PgTypeInfo) -> Option<WireFormat> {
    match kind.kind() {
        PgTypeKind::Domain(of) => return form(of),
        PgTypeKind::Array(of) => return form(of).map(|of| WireFormat::List(Box::new(of))),
        PgTypeKind::Enum(_) => return Some(WireFormat::Text),
        PgTypeKind::Composite(_) | PgTypeKind::Range(_) => return None,
        PgTypeKind::Simple | PgTypeKind::Pseudo => {}
    }
    Some(match kind.name() {
        "BOOL" => WireFormat::Bool,
        "INT2" | "INT4" | "INT8" => WireFormat::Int,
        "FLOAT4" | "FLOAT8" => WireFormat::Float,
        "NUMERIC" => WireFormat::Numeric,
        "TEXT" | "VARCHAR" | "CHAR" | "NAME" | "UNKNOWN" | "citext" => WireFormat::Text,
        "JSON" => WireFormat::Json,
        "JSONB" => WireFormat::Jsonb,
        "DATE" => WireFormat::Date,
        "TIMESTAMP" => WireFormat::DateTime,
        "TIMESTAMPTZ" => WireFormat::Instant,
        "TIME" => WireFormat::Time,
        "UUID" => WireFormat::Uuid,
        "BYTEA" => WireFormat::Bytes,
        "VOID" => WireFormat::Nothing,
        _ => return None,
    })
}

pub(crate) fn read(form: &WireFormat, bytes: &[u8]) -> Option<Value> {
    let number = || -> Option<i64> {
        Some(match bytes.len() {
            2 => i16::from_be_bytes(bytes.try_into().ok()?).into(),
            4 => i32::from_be_bytes(bytes.try_into().ok()?).into(),
            _ => i64::from_be_bytes(bytes.try_into().ok()?),
        })
    };
    let text = || str::from_utf8(bytes).ok();
    Some(match form {
        WireFormat::Bool => (bytes == [1]).into(),
        WireFormat::Int => number()?.into(),
        WireFormat::Float => match bytes.try_into().map(f32::from_be_bytes) {
            // Convert through the decimal form, so that 0.1 does not become 0.10000000149011612.
            Ok(single) => float(single.to_string().parse().ok()?),
            Err(_) => float(f64::from_be_bytes(bytes.try_into().ok()?)),
        },
        WireFormat::Numeric => decimal(&numeric(bytes)?),
        WireFormat::Text => text()?.into(),
        WireFormat::Json => quorate_expression::parse_json(text()?).ok()?,
        WireFormat::Jsonb => quorate_expression::parse_json(text()?.get(1..)?).ok()?,
        WireFormat::Date => match number()? {
            // The extreme values stand for positive and negative infinity.
            days if days.unsigned_abs() >= i32::MAX.unsigned_abs().into() => infinity(days),
            days => {
                format_timestamp(days.checked_mul(MICROS_PER_DAY)?, value::TimestampFormat::Date)?
            }
        },
        WireFormat::DateTime | WireFormat::Instant => match (number()?, form) {
            (micros @ (i64::MIN | i64::MAX), _) => infinity(micros),
            (micros, WireFormat::Instant) => {
                format_timestamp(micros, value::TimestampFormat::Instant)?
            }
            (micros, _) => format_timestamp(micros, value::TimestampFormat::DateTime)?,
        },
        WireFormat::Time if number()? == MICROS_PER_DAY => "24:00:00".into(),
        WireFormat::Time => {
            let since_midnight = format_timestamp(number()?, value::TimestampFormat::DateTime)?;
            since_midnight.as_str()?.split_once('T')?.1.into()
        }
        WireFormat::Uuid => uuid::Uuid::from_slice(bytes).ok()?.to_string().into(),
        WireFormat::Bytes => hex(bytes),
        WireFormat::Nothing => Value::Null,
        WireFormat::List(of) => list(of, bytes)?,
    })
}

fn infinity(sign: i64) -> Value {
    if sign < 0 { "-infinity".into() } else { "infinity".into() }
}

/// Consumes a big-endian `i32` from the front.
fn take(bytes: &mut &[u8]) -> Option<i32> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(i32::from_be_bytes(*number))
}

/// Decodes an array: the dimension count, a has-nulls flag, the element type, the length and lower
/// bound of each dimension, and then the elements.
fn list(of: &WireFormat, mut bytes: &[u8]) -> Option<Value> {
    let dimensions = take(&mut bytes)?;
    take(&mut bytes)?;
    take(&mut bytes)?;
    let mut lengths = Vec::new();
    for _ in 0..dimensions {
        lengths.push(usize::try_from(take(&mut bytes)?).ok()?);
        take(&mut bytes)?;
    }
    let mut items = Vec::new();
    while !bytes.is_empty() {
        let Ok(length) = usize::try_from(take(&mut bytes)?) else {
            items.push(Value::Null);
            continue;
        };
        let (item, rest) = bytes.split_at_checked(length)?;
        bytes = rest;
        items.push(read(of, item)?);
    }
    // Nest the elements, starting with the innermost dimension.
    for length in lengths.into_iter().skip(1).rev() {
        items = items.chunks(length.max(1)).map(|row| row.to_vec().into()).collect();
    }
    Some(items.into())
}

/// Decodes a `numeric`: the digit count, the weight of the first digit, the sign, the display
/// scale, and then the base-10,000 digits.
fn numeric(bytes: &[u8]) -> Option<String> {
    let mut words = bytes.as_chunks().0.iter().copied().map(i16::from_be_bytes);
    let (_, power, sign, decimals) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let sign = match u16::from_be_bytes(sign.to_be_bytes()) {
        0 => "",
        0x4000 => "-",
        0xC000 => return Some("NaN".to_owned()),
        0xD000 => return Some("Infinity".to_owned()),
        _ => return Some("-Infinity".to_owned()),
    };
    let digits: Vec<i16> = words.collect();
    let digit = |power_of: i32| {
        let at = usize::try_from(i32::from(power) - power_of).ok();
        at.and_then(|at| digits.get(at)).copied().unwrap_or(0)
    };
    let whole: String =
        (0..=i32::from(power)).rev().map(|at| format!("{:04}", digit(at))).collect();
    let whole = whole.trim_start_matches('0');
    let whole = if whole.is_empty() { "0" } else { whole };
    let decimals = usize::try_from(decimals).ok()?;
    if decimals == 0 {
        return Some(format!("{sign}{whole}"));
    }
    let groups = i32::try_from(decimals.div_ceil(4)).ok()?;
    let mut rest: String = (1..=groups).map(|at| format!("{:04}", digit(-at))).collect();
    rest.truncate(decimals);
    Some(format!("{sign}{whole}.{rest}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of_words(words: &[i16]) -> String {
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
        numeric(&bytes).unwrap()
    }

    #[test]
    fn numbers_keep_their_digits() {
        assert_eq!(of_words(&[2, 0, 0, 2, 249, 5000]), "249.50");
        assert_eq!(of_words(&[1, 1, 0, 0, 12]), "120000");
        assert_eq!(of_words(&[1, -2, 0x4000, 8, 1]), "-0.00000001");
        assert_eq!(of_words(&[0, 0, 0, 0]), "0");
        assert_eq!(of_words(&[2, 1, 0, 3, 1, 2]), "10002.000");
    }

    #[test]
    fn encodes_lists_as_array_literals() {
        let list = json!(["a", "b \"c\"", null, 3]);
        assert_eq!(literal(&list, "text[]").unwrap(), r#"{"a","b \"c\"",NULL,"3"}"#);
        assert_eq!(literal(&json!("[1, 2]"), "integer[]").unwrap(), r#"{"1","2"}"#);
        assert_eq!(literal(&json!("{1,2}"), "integer[]").unwrap(), "{1,2}");
        assert_eq!(literal(&json!("[1, 2]"), "jsonb").unwrap(), "[1, 2]");
        let exact = literal(&json!("[[1.10], [12345678901234567890123]]"), "numeric[]");
        assert_eq!(exact.unwrap(), r#"{{"1.10"},{"12345678901234567890123"}}"#);
        assert_eq!(literal(&Value::Null, "text"), None);
    }
}
