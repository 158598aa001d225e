//! Checks the formats that templates pass to the `date` filter.

use quorate_expression::syntax::{Kind, Node};
use quorate_expression::{Zone, claims_utc, review_format};

use crate::diagnostic::{Code, Diagnostic};
use crate::section::Reader;
use crate::template::Template;
use crate::warning::Warning;

/// The format that a node passes to the `date` filter, and whether a zone follows it.
fn format_of<'n>(node: &'n Node<'_>) -> Option<(&'n str, bool)> {
    match (&node.kind, &node.operands[..]) {
        (Kind::Filter("date"), [_, format, rest @ ..]) => Some((format.text()?, !rest.is_empty())),
        (Kind::Filter("map"), [_, name, format, rest @ ..]) if name.text() == Some("date") => {
            Some((format.text()?, !rest.is_empty()))
        }
        _ => None,
    }
}

/// Rejects invalid date formats, and those that are certain mistakes.
pub(crate) fn check(reader: &mut Reader<'_>, template: &Template<'_>, timezone: Option<&str>) {
    // The middle of January and of July 2027.
    let has_offset = || {
        timezone.and_then(Zone::named).is_some_and(|zone| {
            [1_800_000_000_000, 1_815_600_000_000]
                .iter()
                .any(|at| !zone.date_time(*at).ends_with('Z'))
        })
    };
    for (format, has_zone) in template.parts.tree.nodes().filter_map(format_of) {
        let found = match review_format(format) {
            Ok(None) if !has_zone && claims_utc(format) && has_offset() => {
                let message = "this date format marks a time in the workflow's zone as UTC";
                let help = "add `zone='UTC'` after the format";
                Diagnostic::remark(Warning::LocalTimeAsUtc, message).with_help(help)
            }
            Ok(None) => continue,
            // One directive, such as `%G`, is a part that the author combines elsewhere.
            Ok(Some(_)) if matches!(format.as_bytes(), [b'%', _]) => continue,
            Ok(Some(mistake)) if !mistake.is_certain => continue,
            Ok(Some(mistake)) => {
                let message = format!("this date format {}", mistake.problem);
                let help = mistake.suggestion.map(|format| format!("use {format:?}"));
                Diagnostic { help, ..Diagnostic::remark(Warning::WrongDateFormat, message) }
            }
            Err(reason) => Diagnostic::error(Code::TemplateSyntax, reason),
        };
        template.report(reader, found, format);
    }
}
