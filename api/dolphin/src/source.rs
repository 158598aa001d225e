//! The text of a stored workflow file.
//!
//! Clients read a definition back, change it and post it again, and a conversion cannot be
//! reversed. The file's last line is therefore a comment with the posted definition. Its checksum
//! covers the whole file, so the comment no longer counts after any other edit.

use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

const MARK: &str = "\n# Posted to the DolphinScheduler API: ";

fn checksum(file: &str, json: &str) -> String {
    format!("{:016x}", xxh3_64([file, json].concat().as_bytes()))
}

/// Appends a definition, which must not hold passwords.
pub(crate) fn with_posted(file: &str, posted: &Value) -> String {
    let (file, json) = (file.strip_suffix('\n').unwrap_or(file), one_line(posted));
    format!("{file}{MARK}{} {json}\n", checksum(file, &json))
}

pub(crate) fn posted(source: &str) -> Option<Value> {
    let (file, line) = source.rsplit_once(MARK)?;
    let (sum, json) = line.trim_end().split_once(' ')?;
    let posted: Value = serde_json::from_str(json).ok().filter(|_| sum == checksum(file, json))?;
    posted["processDefinition"].is_object().then_some(posted)
}

/// Writes JSON without the characters that YAML forbids or takes for a line break.
fn one_line(value: &Value) -> String {
    let mut line = String::new();
    for c in value.to_string().chars() {
        if c.is_alphanumeric() || matches!(c, ' '..='~' | '\u{10000}'..) {
            line.push(c);
        } else {
            line.push_str(&format!("\\u{:04x}", u32::from(c)));
        }
    }
    line
}

/// Splits a file into the lines of a top-level key, and all other lines.
fn split(source: &str, key: &str) -> (String, String) {
    let (mut own, mut others, mut is_inside) = (String::new(), String::new(), false);
    for line in source.split_inclusive('\n') {
        if !line.starts_with([' ', '-', '#', '\r', '\n']) {
            is_inside = line.strip_prefix(key).is_some_and(|rest| rest.starts_with(':'));
        }
        if is_inside && !line.starts_with('#') { &mut own } else { &mut others }.push_str(line);
    }
    (own, others)
}

/// Returns the value of a top-level key, or null.
pub(crate) fn get(source: &str, key: &str) -> Value {
    serde_saphyr::from_str::<Value>(&split(source, key).0).unwrap_or_default()[key].clone()
}

/// Replaces a top-level key, or removes it if the value is null. The other lines stay as they are.
pub(crate) fn set(source: &str, key: &str, value: &Value) -> String {
    let (_, others) = split(source, key);
    if value.is_null() {
        return others;
    }
    format!("{}\n{key}: {}\n", others.strip_suffix('\n').unwrap_or(&others), one_line(value))
}

/// Returns a stored file as the base of an edit. One of edition 2 gets the top-level keys that keep
/// its meaning, and the server refuses the result if a task needs more.
pub(crate) fn editable(source: &str) -> String {
    if get(source, "edition") != 2 {
        return source.to_owned();
    }
    let keys = ["share_timezone", "share_intervals"];
    let lacking = keys.into_iter().filter(|key| get(source, key).is_null());
    lacking.fold(set(source, "edition", &Value::Null), |file, key| set(&file, key, &false.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn posted_definition_counts_until_the_file_is_edited() {
        let definition = json!({"processDefinition": {"name": "日\u{85}\u{2028}\u{7f}\n📈"}});
        let source = with_posted("name: a\nrun: date\n", &definition);
        quorate_spec::parse(&source, None).unwrap();
        assert_eq!(posted(&source), Some(definition));
        assert_eq!(posted(&source.replace("date", "true")), None);
        assert_eq!(posted(&format!("{source}retry: 2\n")), None);
    }

    #[test]
    fn file_of_edition_2_keeps_its_zone_and_its_intervals_when_it_is_edited() {
        let file = editable("edition: 2\nshare_intervals: true\nrun: date\n");
        assert_eq!(file, "share_intervals: true\nrun: date\nshare_timezone: false\n");
        assert_eq!(editable("run: date\n"), "run: date\n");
    }

    #[test]
    fn replacing_a_key_keeps_scripts_and_comments() {
        let source = "schedule:\n  cron: a\n# note\nrun: |\n  schedule: x\n";
        assert_eq!(get(source, "schedule"), json!({"cron": "a"}));
        let expected = "# note\nrun: |\n  schedule: x\nschedule: {\"cron\":\"b\"}\n";
        assert_eq!(set(source, "schedule", &json!({"cron": "b"})), expected);
    }
}
