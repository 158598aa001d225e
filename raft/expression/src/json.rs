//! Parses JSON without losing digits.
//!
//! A value holds a number as a 64-bit integer or a double. A number that fits neither, such as a
//! 25-digit id, is read as a string instead of being rounded.

use std::borrow::Cow;

use serde_json::Value;

/// Parses JSON. A number that [loses digits](loses_digits) becomes a string.
///
/// # Errors
///
/// If the text is not valid JSON.
pub fn parse_json(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(&quote_numbers(text, |number, _| loses_digits(number)))
}

/// Puts quotes around the numbers in a JSON text that `selects` accepts. It receives each number as
/// written, and the count of lists and objects around it.
pub fn quote_numbers(text: &str, mut selects: impl FnMut(&str, usize) -> bool) -> Cow<'_, str> {
    let bytes = text.as_bytes();
    let (mut quoted, mut copied) = (String::new(), 0);
    let (mut at, mut depth, mut is_in_string) = (0, 0_usize, false);
    while let Some(&byte) = bytes.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => at += 1,
            _ if is_in_string => {}
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b'-' | b'0'..=b'9' => {
                let is_part = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
                at += bytes[at..].iter().take_while(is_part).count();
                let number = &text[start..at];
                if selects(number, depth) {
                    quoted.extend([&text[copied..start], "\"", number, "\""]);
                    copied = at;
                }
            }
            _ => {}
        }
    }
    if copied == 0 {
        return text.into();
    }
    quoted.push_str(&text[copied..]);
    quoted.into()
}

/// Whether `text` is a decimal number that a 64-bit integer or a double cannot hold.
#[must_use]
pub fn loses_digits(text: &str) -> bool {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return false;
    }
    if unsigned.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse::<i64>().is_err() && text.parse::<u64>().is_err();
    }
    let Ok(double) = unsigned.parse::<f64>() else { return false };
    let written = significant_digits(unsigned);
    if written.len() <= f64::DIGITS as usize && double.is_normal() {
        return false;
    }
    // Programs print a double in its shortest form, or with a fixed precision such as `%.17g`.
    let precision = written.len().saturating_sub(1).min(usize::from(u8::MAX));
    [format!("{double:e}"), format!("{double:.precision$e}")]
        .iter()
        .all(|printed| significant_digits(printed) != written)
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace('.', "").trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Context, render};

    #[test]
    fn numbers_that_fit_stay_numbers() {
        for text in [
            "0",
            "-0.0",
            "1.10",
            "1e3",
            "1e-05",
            "5e-324",
            "0.30000000000000004",
            "0.10000000000000001",
            "2.50000000000000000000",
            "18446744073709551615",
            "-9223372036854775808",
        ] {
            assert!(parse_json(text).unwrap().is_number(), "{text}");
        }
    }

    #[test]
    fn numbers_that_would_be_rounded_become_strings() {
        let long = format!("0.{}", "1".repeat(100_000));
        for text in [
            "18446744073709551616",
            "-9223372036854775809",
            "100000000000000000000",
            "9007199254740993.5",
            "12345678901234567.89",
            "1e400",
            "1e-400",
            &long,
        ] {
            assert_eq!(parse_json(&format!("[{text}, true]")).unwrap(), json!([text, true]));
        }
    }

    #[test]
    fn strings_are_left_alone_and_invalid_json_is_refused() {
        let text = r#"{"a\" 1e400": "\\", "é": [[1e400]]}"#;
        assert_eq!(parse_json(text).unwrap(), json!({"a\" 1e400": "\\", "é": [["1e400"]]}));
        for text in ["[-]", "[1.2.3]", "[1e]", "\"\\", "\"\\é 1", "]]1"] {
            assert!(parse_json(text).is_err(), "{text}");
        }
        assert_eq!(quote_numbers("[1, [2], 3]", |_, depth| depth == 2), r#"[1, ["2"], 3]"#);
    }

    #[test]
    fn from_json_keeps_every_digit() {
        let text = "${{ ('[123456789012345678901234]' | from_json)[0] }}";
        assert_eq!(render(text, &Context::default()).unwrap(), "123456789012345678901234");
    }
}
