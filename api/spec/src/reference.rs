//! The names that a template looks up: `tasks.load.outputs.rows`, or `tasks["load"]`.

use std::collections::BTreeSet;

use quorate_expression::syntax::{Path, Tree};

/// A top-level name in templates. The safeguards match on it, so they must handle a new one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Root {
    Env,
    Params,
    Run,
    Secrets,
    Tasks,
    Vars,
    Workflow,
}

impl Root {
    pub(crate) const ALL: [(&str, Self); 7] = [
        ("env", Self::Env),
        ("params", Self::Params),
        ("run", Self::Run),
        ("secrets", Self::Secrets),
        ("tasks", Self::Tasks),
        ("vars", Self::Vars),
        ("workflow", Self::Workflow),
    ];

    /// Returns `None` for other names, such as a `for_each` item or a date.
    pub(crate) fn find(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, root)| *root)
    }
}

/// One reference in a template.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    /// The reference as written, used to locate it in the source.
    pub(crate) text: String,
    pub(crate) root: String,
    pub(crate) fields: Vec<String>,
}

impl Reference {
    /// The parameter's name, if this refers to a parameter.
    pub(crate) fn param(self) -> Option<String> {
        let is_param = self.root == "params";
        self.fields.into_iter().next().filter(|_| is_param)
    }
}

/// The distinct references among some paths.
pub(crate) fn references_in<'p>(paths: impl Iterator<Item = &'p Path<'p>>) -> BTreeSet<Reference> {
    let reference = |Path { text, names }: &Path<'_>| Reference {
        text: (*text).to_owned(),
        root: names[0].clone(),
        fields: names[1..].to_vec(),
    };
    paths.map(reference).collect()
}

/// The references of a template. A malformed one has none, because it is never evaluated.
pub(crate) fn references(template: &str) -> BTreeSet<Reference> {
    references_in(Tree::of_template(template).unwrap_or_default().paths())
}

/// Like [`references`], for a condition.
pub(crate) fn references_of_condition(condition: &str) -> BTreeSet<Reference> {
    references_in(Tree::of_condition(condition).unwrap_or_default().paths())
}
