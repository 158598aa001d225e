//! Renders a URL or a path, so that a value cannot cut it short or climb out of its folder.
//!
//! Values keep their slashes and their percent escapes, because templates also pass whole paths.

use std::fmt::Write as _;

use crate::{Context, ExpressionError, render};

/// The formatter puts each value between these. Unicode reserves them for internal use.
pub(crate) const VALUE_MARKS: [char; 2] = ['\u{fdd0}', '\u{fdd1}'];

/// Renders the part of a URL, or of a path and its query, that follows the text `before`.
///
/// # Errors
///
/// As for [`render`], and if a value adds a segment `.` or `..` to the path.
pub fn render_url(before: &str, text: &str, context: &Context) -> Result<String, ExpressionError> {
    let marked = render(text, &context.with_marked_values())?;
    // The skeleton has a letter in place of each value.
    let (mut url, mut skeleton) = (before.to_owned(), before.to_owned());
    for (at, part) in marked.split(VALUE_MARKS).enumerate() {
        let is_value = at % 2 == 1 && !part.is_empty();
        let is_in_path = url.starts_with('/') || url.matches('/').count() > 2;
        if is_value && is_in_path {
            url.push_str(&encoded(&url, part));
            skeleton.push('x');
        } else {
            url.push_str(part);
            skeleton.push_str(part);
        }
    }
    let dots =
        |url: &str| segments(url).iter().filter(|it| matches!(it.as_str(), "." | "..")).count();
    if dots(&url) > dots(&skeleton) {
        let reason = "a value adds the segment `.` or `..` to the path, so the request would go \
                      to another resource; pass a value without it";
        return Err(ExpressionError::Failed { reason: reason.to_owned() });
    }
    Ok(url.split_off(before.len()))
}

/// Percent-encodes the characters that would end the current URL component.
fn encoded(before: &str, value: &str) -> String {
    let is_in_query = before.contains('?');
    let is_query_value = is_in_query && before.ends_with('=');
    // As in `/orders${{ params.query }}`.
    let is_query = value.starts_with('?') && !before.ends_with('/');
    let mut encoded = String::new();
    for char in value.chars() {
        let is_special = match char {
            '#' | '\\' | ' ' => true,
            '?' => !is_in_query && !is_query,
            '&' | '+' => is_query_value,
            _ => char.is_ascii_control(),
        };
        if is_special {
            let _ = write!(encoded, "%{:02X}", u32::from(char));
        } else {
            encoded.push(char);
        }
    }
    encoded
}

/// Whether a path climbs above the folder that it starts in.
#[must_use]
pub fn leaves_its_root(path: &str) -> bool {
    let step = |depth: usize, segment: &String| match segment.as_str() {
        ".." => depth.checked_sub(1),
        "." | "" => Some(depth),
        _ => Some(depth + 1),
    };
    segments(path).iter().try_fold(0, step).is_none()
}

/// Splits a path as the most lenient server would: after decoding, and without `;` parameters.
fn segments(url: &str) -> Vec<String> {
    let path = url.split(['?', '#']).next().unwrap_or_default().to_ascii_lowercase();
    let path = path.replace(['\t', '\n', '\r'], "").replace("%2e", ".");
    let path = path.replace("%2f", "/").replace("%5c", "/");
    let name = |segment: &str| segment.split(';').next().unwrap_or_default().trim_end().to_owned();
    path.split(['/', '\\']).map(name).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rendered(text: &str, value: &str) -> Result<String, ExpressionError> {
        let mut context = Context::default();
        context.set("v", &json!(value));
        render_url("", &text.replace('V', "${{ v }}"), &context)
    }

    #[test]
    fn value_stays_in_its_place() {
        for (text, value, expected) in [
            ("/orders/V/lines", "A#7", "/orders/A%237/lines"),
            ("/orders/V/lines", "7?a=1", "/orders/7%3Fa=1/lines"),
            ("/orders/V", "?all", "/orders/%3Fall"),
            ("/files/V", "a/b%20c\\d e", "/files/a/b%20c%5Cd%20e"),
            ("/find?q=V&n=1", "a&b+c#d", "/find?q=a%26b%2Bc%23d&n=1"),
            ("/find?t=V", "2026-03-01T00:00:00+08:00", "/find?t=2026-03-01T00:00:00%2B08:00"),
            ("/find?V", "a=1&b=../..", "/find?a=1&b=../.."),
            ("/findV", "?a=1&b=2", "/find?a=1&b=2"),
            ("V", "/orders?page=2", "/orders?page=2"),
            ("https://host/V", "A#7", "https://host/A%237"),
            ("V/a", "https://host:8443/v1", "https://host:8443/v1/a"),
            ("/a/../V", "b..c", "/a/../b..c"),
            ("/${% set a %}V${% endset %}${{ a }}", "#", "/%23"),
        ] {
            assert_eq!(rendered(text, value).as_deref(), Ok(expected), "{text} with {value}");
        }
    }

    #[test]
    fn value_cannot_climb() {
        for value in ["..", ".", "../../admin", "%2E%2e/a", "..%2fa", "..\\a", "..;/a", "a/.."] {
            assert!(rendered("/orders/V/lines", value).is_err(), "{value}");
        }
        assert!(rendered("/orders/VV", ".").is_err());
    }

    #[test]
    fn finds_paths_that_leave_their_root() {
        for (path, leaves) in [("/a/../b", false), ("/a//../..", true), ("/a?b=/../..", false)] {
            assert_eq!(leaves_its_root(path), leaves, "{path}");
        }
    }
}
