//! The names that a template looks up: `tasks.load.outputs.rows`, or `tasks["load"]`.

use std::collections::BTreeSet;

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

/// The references in a template, given the names that the template engine found in it.
pub(crate) fn references_in(names: BTreeSet<String>, text: &str) -> BTreeSet<Reference> {
    references(names, expressions(text).flat_map(subscripts).collect())
}

/// Like [`references_in`], for a condition.
pub(crate) fn references_of_condition(names: BTreeSet<String>, text: &str) -> BTreeSet<Reference> {
    references(names, subscripts(text).into_iter().collect())
}

fn references(names: BTreeSet<String>, mut found: BTreeSet<Reference>) -> BTreeSet<Reference> {
    for name in names {
        let mut parts = name.split('.').map(str::to_owned);
        let root = parts.next().unwrap_or_default();
        let fields: Vec<String> = parts.collect();
        // The engine reports `tasks["load"]` as a bare `tasks`.
        if !fields.is_empty() || !found.iter().any(|other| other.root == root) {
            found.insert(Reference { text: name, root, fields });
        }
    }
    found
}

/// The contents of each `${{ }}`.
fn expressions(text: &str) -> impl Iterator<Item = &str> {
    text.split("${{").skip(1).map(|rest| rest.split("}}").next().unwrap_or(rest))
}

/// `params["x"]` and `tasks['y'].state` in an expression.
fn subscripts(expression: &str) -> Vec<Reference> {
    let mut found = Vec::new();
    for root in ["params", "tasks"] {
        for (at, _) in expression.match_indices(root) {
            let rest = &expression[at + root.len()..];
            let Some(rest) = rest.strip_prefix('[') else { continue };
            let Some(quote) = rest.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
                continue;
            };
            let Some((key, rest)) = rest[1..].split_once(quote) else { continue };
            let text = format!("{root}[{quote}{key}{quote}");
            let is_word = |c: char| c.is_alphanumeric() || c == '_';
            let field =
                rest.strip_prefix("].").and_then(|rest| rest.split(|c: char| !is_word(c)).next());
            let mut fields = vec![key.to_owned()];
            fields.extend(field.map(str::to_owned));
            found.push(Reference { text, root: root.to_owned(), fields });
        }
    }
    found
}
