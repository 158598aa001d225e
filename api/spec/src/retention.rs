//! The `retention` key: how long a workflow's finished runs, logs and artifacts are kept.

use quorate_model::DurationMs;
use quorate_model::workflow::{RETAINED_RUNS_MAX, Resources, RetentionSpec};

use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::duration;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::warning::Warning;

pub(crate) static RETENTION: Schema = Schema {
    what: "`retention`",
    pointer: "/$defs/retention",
    rules: shape!({
        "$defs": {
            "age": {
                "description": "A duration of at least one second, with a unit. Write minutes as `min`.",
                "allOf": [{"$ref": "#/$defs/timeout"}, {"not": {"pattern": "^\\d+ ?ms?$"}}],
                "examples": ["30d"],
            },
        },
    }),
    keys: keys! {
        /// How long a run is kept after it ends.
        "age": {"$ref": "#/$defs/age"},
        /// Maximum number of finished runs. The oldest are deleted first.
        "runs": {"type": "integer", "minimum": 1, "maximum": 1000000},
        /// How long logs are kept, unless their run is deleted first.
        "log_age": {"$ref": "#/$defs/age"},
        /// How long artifacts are kept, unless their run is deleted first.
        "artifact_age": {"$ref": "#/$defs/age"},
        /// Maximum size of this workflow's logs and artifacts on one worker or node, with a unit:
        /// `500Mi` or `2G`. The oldest are deleted first.
        "size": {
            "type": "string", "pattern": "^[1-9][0-9]{0,5}(Ki|Mi|Gi|Ti|k|M|G|T)B?$",
            "examples": ["500Mi"],
        },
    },
    later: &[],
    hints: &[
        ("days", "use `age`, such as `age: 30d`"),
        ("count", "use `runs`, such as `runs: 100`"),
        ("logs", "use `log_age`, such as `log_age: 14d`"),
        ("artifacts", "use `artifact_age`, such as `artifact_age: 7d`"),
    ],
};

/// Parses a retention age, in a workflow file or in a server's settings.
///
/// # Errors
///
/// Returns a message with a fix, if the text is not a positive duration of at most ten years or if
/// it could be misread. A mistake here deletes data.
pub fn parse_retention_age(text: &str) -> Result<DurationMs, String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let trimmed = text.trim();
    let longest = "use at least 1s, or 3650d to keep data for ten years";
    if is_number(trimmed) && trimmed.bytes().any(|digit| digit != b'0') {
        return Err(format!("{text:?} has no unit; use {trimmed}d for days"));
    }
    if let Some(count) = trimmed.strip_suffix(['m', 'M']).map(str::trim).filter(|it| is_number(it))
    {
        return Err(format!(
            "{text:?} could mean minutes or months; use {count}min, or a number of days such as 180d"
        ));
    }
    match duration::parse(text) {
        Ok(age) if age.0 >= 1_000 => Ok(age),
        Ok(_) => Err(format!("{text:?} is too short; {longest}")),
        Err(_) if is_number(trimmed) => Err(format!("{text:?} is too short; {longest}")),
        Err((message, _)) => Err(format!("{message}; use a value from 1s to 3650d, such as 30d")),
    }
}

/// Reads `retention: 30d`, or a mapping.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> RetentionSpec {
    let spec = if let Value::Scalar(_) = item.node.value {
        RetentionSpec { age: age(reader, item), ..RetentionSpec::default() }
    } else {
        let Some(fields) = reader.fields(item.node, &item.path, &RETENTION) else {
            return RetentionSpec::default();
        };
        RetentionSpec {
            age: fields.get("age").and_then(|item| age(reader, item)),
            runs: fields.get("runs").and_then(|item| runs(reader, item)),
            log_age: fields.get("log_age").and_then(|item| age(reader, item)),
            artifact_age: fields.get("artifact_age").and_then(|item| age(reader, item)),
            bytes: fields.get("size").and_then(|item| size(reader, item)),
        }
    };
    if !reader.report.has_errors() {
        check(reader, item, spec);
    }
    spec
}

fn age<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<DurationMs> {
    let read = parse_retention_age(&reader.scalar(item, "a duration such as 30d")?.text);
    let report =
        |why| reader.bad_value(item, Code::BadDuration, format!("`{}`: {why}", item.path.label()));
    read.map_err(report).ok()
}

fn runs<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<u32> {
    let text = reader.text(item)?;
    let runs = text.parse().ok().filter(|runs| (1..=RETAINED_RUNS_MAX).contains(runs));
    if runs.is_none() {
        let message = format!("`runs` must be an integer from 1 to {RETAINED_RUNS_MAX}");
        reader.bad_value(item, Code::BadValue, message);
    }
    runs
}

fn size<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<u64> {
    let text = reader.text(item)?;
    let compact = text.replace(' ', "");
    let bytes = Resources::parse_memory(compact.strip_suffix('B').unwrap_or(&compact));
    if bytes.is_none() {
        let message = format!("{text:?} is not a valid size; use a value such as 500Mi or 2G");
        reader.bad_value(item, Code::BadValue, message);
    }
    bytes
}

/// Warns about an age that another limit cuts short.
fn check(reader: &mut Reader<'_>, item: Item<'_, '_>, spec: RetentionSpec) {
    let Some(age) = spec.age else { return };
    let place = item.key.map_or(item.node.place, |key| key.place);
    for (key, files) in [("log_age", spec.log_age), ("artifact_age", spec.artifact_age)] {
        if files.is_some_and(|files| files > age) {
            let message = format!("`{key}` is longer than `age`");
            let found = Diagnostic::remark(Warning::FilesOutliveRun, message);
            let found = found.with_help("files are deleted with their run");
            reader.report.add(found.at(place.span, item.path.to_string()));
        }
    }
}
