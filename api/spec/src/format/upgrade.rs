//! Moves a workflow file to the newest edition, and keeps its meaning.
//!
//! While it reads the old file, the compiler records a [`Keep`] for each default that would change.
//! The result must compile to the same definition, or the file stays as it is.

use quorate_model::workflow::Definition;
use serde_json::json;

use super::{comments, format_in, left_unchanged, splice};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::{self, Value};
use crate::edition::{EDITION_LATEST, Keep};
use crate::project::layout::FromFolder;
use crate::project::{self, Inherited, ProjectFiles};
use crate::section::Reader;
use crate::{changed_expression, workflow};

/// Rewrites a workflow file for [`EDITION_LATEST`] in canonical form. `inherited` comes from the
/// file's project, and `files` has the SQL files and templates that it names.
///
/// # Errors
///
/// Returns the file's errors, or one for each place whose meaning no key can keep.
pub fn upgrade(
    text: &str,
    default_name: Option<&str>,
    inherited: &Inherited,
    files: Option<&dyn ProjectFiles>,
) -> Result<String, Vec<Diagnostic>> {
    let compile = |text: &str| {
        let bundle = files.map(|files| (project::MISSING_BUNDLE, files));
        project::compile(&inherited.applied_to(text), default_name, bundle).map(|it| it.definition)
    };
    let (before, whole) = (compile(text)?, inherited.applied_to(text));
    if before.conventions.checks_types {
        return format_in(text, default_name, inherited);
    }
    let root = document::read(&whole).map_err(|error| vec![error])?;
    let files = files.and_then(|files| FromFolder::new(files).ok());
    let mut reader = Reader::new(&whole);
    reader.project_files = files.as_ref().map(|files| files as &dyn ProjectFiles);
    reader.edition.kept = Some(Vec::new());
    workflow::read(&mut reader, &root, &whole, default_name);
    changed_expression::check_upgrade(&mut reader, &before);
    let mut edits = reader.edition.kept.take().unwrap_or_default();
    let lost =
        |edit: &Keep| if let Keep::Nothing(error) = edit { Some(error.clone()) } else { None };
    let lost: Vec<Diagnostic> = edits.iter().filter_map(lost).collect();
    if !lost.is_empty() {
        return Err(lost);
    }
    if declared_edition(text).is_none() {
        edits.insert(0, Keep::key(root.place, "edition", json!(EDITION_LATEST)));
    }
    let mut upgraded = splice::apply(text, &edits).ok_or_else(left_unchanged)?;
    if let Some(range) = declared_edition(&upgraded) {
        upgraded.replace_range(range, &EDITION_LATEST.to_string());
    }
    let is_kept = compile(&upgraded).is_ok_and(|after| meaning(after) == meaning(before));
    if !is_kept || comments(&upgraded) != comments(text) {
        let message = format!("no keys give this file its meaning in edition {EDITION_LATEST}");
        let help = "write out aliases, and `http` as a mapping; or change `edition` by hand";
        return Err(vec![Diagnostic::error(Code::Edition, message).with_help(help)]);
    }
    Ok(format_in(&upgraded, default_name, inherited).unwrap_or(upgraded))
}

fn declared_edition(text: &str) -> Option<std::ops::Range<usize>> {
    let Value::Map(entries) = document::read(text).ok()?.value else { return None };
    entries.iter().find(|(key, _)| key.text == "edition").map(|(_, it)| it.place.from..it.place.to)
}

/// The definition without what the move changes by design: its text, the filters that it adds, and
/// the rules for intervals, which get a key wherever they can affect the file as it is.
fn meaning(mut definition: Definition) -> String {
    (definition.source, definition.conventions.0.checks_types) = (String::new(), false);
    definition.conventions.0.hides_empty_interval = false;
    definition.schedules.iter_mut().for_each(|schedule| schedule.shares_intervals.0 = false);
    format!("{definition:?}").replace(" | string", "").replace(" | bool", "")
}
