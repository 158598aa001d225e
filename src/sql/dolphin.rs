//! Writes a result as the text that DolphinScheduler passes to downstream tasks.
//!
//! DolphinScheduler converts each JDBC object to JSON, parses that JSON again, and takes the string
//! form of what it gets. Imported scripts rely on the outcome, including its loss of precision.

use base64::Engine as _;
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde_json::{Map, Value};

use super::session::StatementResult;

/// Returns the text of each column: its value in a single row, or a JSON list of several.
pub(super) fn texts(result: &StatementResult, zone: Option<&str>) -> Map<String, Value> {
    let zone = zone.and_then(|name| TimeZoneDatabase::bundled().get(name).ok());
    let zone = zone.unwrap_or(TimeZone::UTC);
    let columns = result.columns.iter().map(|column| {
        let values = result.rows.iter().filter_map(|row| row.get(&column.name));
        let mut texts: Vec<String> = values.map(|it| text(it, &column.kind, &zone)).collect();
        let text = if texts.len() == 1 { texts.remove(0) } else { Value::from(texts).to_string() };
        (column.name.clone(), text.into())
    });
    columns.collect()
}

fn text(value: &Value, kind: &str, zone: &TimeZone) -> String {
    let plain = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let converted = match kind {
        _ if value.is_null() => None,
        // Connector/J reads `TINYINT(1)` as a boolean.
        "BOOLEAN" => value.as_i64().map(|number| (number > 0 || number == -1).to_string()),
        // The width of the column is not known. `BIT(1)` is the usual one.
        "BIT" => value.as_u64().filter(|bits| *bits < 2).map(|bit| (bit == 1).to_string()),
        "NUMERIC" | "DECIMAL" => decimal(&plain),
        "FLOAT4" | "FLOAT8" | "FLOAT" | "DOUBLE" => plain.parse().ok().map(double),
        "YEAR" => Some(format!("{plain}-01-01")),
        "TIME" => plain.split('.').next().map(str::to_owned),
        "DATETIME" | "DATE_TIME" | "TIMESTAMP" => moment(&plain, &TimeZone::UTC),
        "TIMESTAMPTZ" | "INSTANT" => moment(&plain, zone),
        "JSON" => Some(mysql_json(value)),
        _ if ["BYTE", "BINARY", "BLOB"].iter().any(|it| kind.contains(it)) => {
            let bytes = plain.strip_prefix("\\x").and_then(|digits| hex::decode(digits).ok());
            let bytes = bytes.as_deref().unwrap_or(plain.as_bytes());
            Some(base64::engine::general_purpose::STANDARD.encode(bytes))
        }
        _ => None,
    };
    converted.unwrap_or(plain)
}

/// A decimal loses its trailing zeros, so 120 is written as `1.2E+2` and comes back as a double.
fn decimal(text: &str) -> Option<String> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_whole = fraction.bytes().all(|digit| digit == b'0') && !text.contains('e');
    if is_whole && (whole == "0" || !whole.ends_with('0')) {
        return Some(whole.to_owned());
    }
    text.parse().ok().map(double)
}

/// Formats a number like Java's `Double.toString`.
fn double(number: f64) -> String {
    if number == 0.0 || !number.is_finite() || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}").replace("inf", "Infinity");
    }
    let text = format!("{number:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

/// Converts a time from UTC to a zone, without its fraction of a second.
fn moment(text: &str, zone: &TimeZone) -> Option<String> {
    let utc: DateTime = text.trim_end_matches('Z').parse().ok()?;
    // A `Timestamp` ends before 9999-12-31.
    let offset = zone.to_offset(TimeZone::UTC.to_timestamp(utc).unwrap_or(jiff::Timestamp::MAX));
    let local = utc.checked_add(jiff::SignedDuration::from_secs(offset.seconds().into())).ok()?;
    Some(local.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

/// Restores the text that MySQL sent. The JSON parser has limited the depth.
fn mysql_json(value: &Value) -> String {
    if let Some(items) = value.as_array() {
        return format!("[{}]", items.iter().map(mysql_json).collect::<Vec<_>>().join(", "));
    }
    let Some(fields) = value.as_object() else { return value.to_string() };
    let mut fields: Vec<_> = fields.iter().collect();
    fields.sort_by_key(|&(key, _)| (key.len(), key));
    let fields = fields
        .into_iter()
        .map(|(key, value)| format!("{}: {}", Value::from(key.as_str()), mysql_json(value)));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
}
