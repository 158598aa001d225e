//! `accept_warnings`: the mistakes, warnings and notes that the author of a workflow or a project has reviewed.
//!
//! The list is not part of the compiled definition. The server reads it from the stored source.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::diagnostic::{Code, Diagnostic, Severity};
use crate::report::Path;
use crate::section::{Fields, Reader};
use crate::warning::{RETIRED, Warning};
use crate::workflow_keys::FILE;
use crate::{document, name};

/// A set of warnings and notes that are not reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedWarnings(BTreeSet<Warning>);

impl AcceptedWarnings {
    /// Reads the list of a workflow file or a project file, ignoring all errors.
    #[must_use]
    pub fn of(source: &str) -> Self {
        let Ok(root) = document::read(source) else { return Self::default() };
        let (mut reader, path) = (Reader::new(source), Path::Root);
        if let Some(fields) = reader.fields(&root, &path, &FILE) {
            read(&mut reader, &fields);
        }
        reader.report.accepted().clone()
    }

    /// Whether a warning is accepted.
    #[must_use]
    pub fn contains(&self, warning: Warning) -> bool {
        self.0.contains(&warning)
    }

    /// Removes the accepted diagnostics. Those without a name stay.
    pub fn remove_from(&self, found: &mut Vec<Diagnostic>) {
        found.retain(|found| !found.name.is_some_and(|name| self.contains(name)));
    }

    /// Returns the names of the mistakes among `found`.
    #[must_use]
    pub fn of_mistakes(found: &[Diagnostic]) -> Self {
        Self(found.iter().filter(|it| it.is_mistake()).filter_map(|it| it.name).collect())
    }

    /// Returns the accepted mistakes, without the warnings and notes.
    pub(crate) fn mistakes(&self) -> Self {
        Self(self.0.iter().copied().filter(|it| it.severity() == Severity::Error).collect())
    }

    /// Returns the list as a YAML value, unless it is empty.
    pub(crate) fn to_value(&self) -> Option<serde_json::Value> {
        (!self.0.is_empty()).then(|| self.0.iter().map(|it| it.name()).collect())
    }

    /// The warnings that either set accepts.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self(&self.0 | &other.0)
    }
}

/// Reads the key, and applies it to all diagnostics of the file.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>) {
    let Some(item) = fields.get("accept_warnings") else { return };
    let mut accepted = BTreeSet::new();
    reader.one_or_more(item, "a list of warning names", |reader, item| {
        let Some(text) = reader.fixed(item) else { return };
        if let Some(warning) = Warning::named(text) {
            accepted.insert(warning);
        } else if RETIRED.split(' ').all(|name| name != text) {
            let (message, place) =
                (format!("no warning or note is named {text:?}"), item.node.place);
            reader.report.error_with_help(Code::BadValue, place, &item.path, message, advice(text));
        }
    });
    reader.report.accept(AcceptedWarnings(accepted));
}

fn advice(unknown: &str) -> String {
    let names = || Warning::ALL.iter().map(|warning| warning.name());
    let text = unknown.replace('_', "-");
    let longer: Vec<_> = names().filter(|name| name.contains(&text)).collect();
    match (name::nearest(&text, names()), &longer[..]) {
        (Some(near), _) | (None, &[near]) => format!("did you mean `{near}`?"),
        (None, _) => {
            "use the name in brackets after the message; other errors cannot be accepted".into()
        }
    }
}

/// The JSON Schema of a name.
#[cfg(test)]
pub(crate) fn name_schema() -> serde_json::Value {
    serde_json::json!({"type": "string", "pattern": "^[a-z0-9-]+$", "examples": [Warning::UnusedBind]})
}
