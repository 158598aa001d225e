//! The keys that a project file sets for all its workflows.
//!
//! A client adds them to the text of each workflow before it compiles or sends it. The stored text
//! therefore has its meaning without the project. They go at the end, so that no line moves.

use std::slice;

use serde_json::{Value as Json, json};

use crate::accepted::{self, AcceptedWarnings};
use crate::document::{self, Value};
use crate::report::Path;
use crate::section::{Fields, Reader};
use crate::{edition, workflow};

/// The defaults of a project's workflows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inherited {
    /// The `edition` key, which tells the server that the workflows are meant as they compile.
    pub edition: Option<u32>,
    /// The time zone of a workflow that names none.
    pub timezone: Option<String>,
    /// The accepted mistakes, which the server would otherwise refuse.
    pub accepted: AcceptedWarnings,
}

const ACCEPT: &str = "accept_warnings";

impl Inherited {
    /// Reads the keys of a project file.
    ///
    /// # Errors
    ///
    /// Returns the errors in these keys. Those in other keys do not concern a single workflow.
    pub fn of(project: &str) -> Result<Self, Vec<crate::Diagnostic>> {
        let Ok(root) = document::read(project) else { return Ok(Self::default()) };
        let (mut reader, path) = (Reader::new(project), Path::Root);
        let Some(fields) = reader.fields(&root, &path, &super::settings::PROJECT) else {
            return Ok(Self::default());
        };
        let mut reader = Reader::new(project);
        accepted::read(&mut reader, &fields);
        let accepted = reader.report.accepted().mistakes();
        let inherited = Self { accepted, ..Self::read(&mut reader, &fields) };
        if reader.report.has_errors() { Err(reader.report.finish()) } else { Ok(inherited) }
    }

    pub(super) fn read<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>) -> Self {
        let timezone = fields.get("timezone").and_then(|item| workflow::timezone(reader, item));
        let edition = fields.get("edition").and_then(|item| edition::read(reader, item));
        Self { edition, timezone: timezone.map(str::to_owned), ..Self::default() }
    }

    /// Returns the text of a workflow with the keys that it lacks. Invalid text stays as it is.
    #[must_use]
    pub fn applied_to(&self, text: &str) -> String {
        let text = &self.with_longer_list(text).unwrap_or_else(|| text.to_owned());
        let root = if *self == Self::default() { None } else { document::read(text).ok() };
        let Some((Value::Map(entries), place)) = root.map(|it| (it.value, it.place)) else {
            return text.to_owned();
        };
        let lacks = |names: &[&str]| !entries.iter().any(|(key, _)| names.contains(&&*key.text));
        let edition = self.edition.filter(|_| lacks(&["edition"])).map(|it| ("edition", json!(it)));
        let zone = self.timezone.as_ref().filter(|_| lacks(&["timezone", "time_zone", "tz"]));
        let is_flow = text[place.from..].starts_with('{');
        let added = edition.into_iter().chain(zone.map(|it| ("timezone", json!(it))));
        let list = self.accepted.to_value().filter(|_| lacks(&[ACCEPT]));
        let added = added.chain(list.map(|it| (ACCEPT, it)));
        let added: Vec<String> = added.map(|(key, value)| entry(key, &value, is_flow)).collect();
        let (Some((first, _)), false) = (entries.first(), added.is_empty()) else {
            return text.to_owned();
        };
        if is_flow {
            let end = entries.iter().map(|(_, value)| value.place.to).max().unwrap_or(place.to);
            return format!("{}, {}{}", &text[..end], added.join(", "), &text[end..]);
        }
        let end = text
            .rfind("\n...")
            .filter(|end| *end + 1 >= place.to)
            .map_or(text.len(), |end| end + 1);
        let (body, rest) = text.split_at(end);
        let indent = " ".repeat((first.place.span.column as usize).saturating_sub(1));
        let lines = added.iter().map(|line| format!("{indent}{line}  # from the project file\n"));
        let newline = if body.ends_with('\n') { "" } else { "\n" };
        format!("{body}{newline}{}{rest}", lines.collect::<String>())
    }

    /// Adds the accepted mistakes to the workflow's own list, if it has one that lacks any.
    fn with_longer_list(&self, text: &str) -> Option<String> {
        self.accepted.to_value()?;
        let Value::Map(entries) = document::read(text).ok()?.value else { return None };
        let (key, list) = entries.iter().find(|(key, _)| key.text == ACCEPT)?;
        let (own, mut names, mut end) = (AcceptedWarnings::of(text), Vec::new(), list.place.to);
        if own.union(&self.accepted) == own {
            return None;
        }
        let items =
            if let Value::List(items) = &list.value { &items[..] } else { slice::from_ref(list) };
        for item in items {
            let Value::Scalar(name) = &item.value else { return None };
            names.push(name.json());
            end = item.place.to;
        }
        names.extend(self.accepted.to_value()?.as_array()?.iter().cloned());
        let is_flow = text.get(list.place.from..)?.starts_with('[');
        let end = if is_flow { list.place.to } else { end };
        // No line moves, so the positions of diagnostics stay right.
        let lines = "\n".repeat(text.get(key.place.to..end)?.matches('\n').count());
        Some(format!("{}: {}{lines}{}", &text[..key.place.to], json!(names), &text[end..]))
    }
}

/// Writes `key: value` for a flow mapping or a block. The value is a number, a zone or a list.
fn entry(key: &str, value: &Json, is_flow: bool) -> String {
    let is_plain = |text: &&str| text.chars().all(|it| it.is_alphanumeric() || "_/".contains(it));
    match value.as_str().filter(is_plain) {
        _ if is_flow => format!("\"{key}\": {value}"),
        Some(text) => format!("{key}: {text}"),
        None => format!("{key}: {value}"),
    }
}
