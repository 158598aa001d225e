//! Decides whether the name of a trigger's file can choose a host.
//!
//! A host comes first in an address, and the author's pattern fixes the start of the path. The name
//! therefore chooses no host, as long as no expression takes the path apart.

use std::collections::BTreeSet;

use quorate_expression::syntax::{Node, Part, Tree};
use quorate_model::workflow::{EventSource, TriggerDefinition};

use crate::reference::{Reference, references_in};

/// Whether the start of an address or a path includes all of its host, bucket or top folder.
fn fixes_host(start: &str) -> bool {
    let rest = start.split_once("://").map_or(start, |(_, rest)| rest);
    rest.trim_start_matches('/').contains('/')
}

/// Whether a path could add an option such as `?host=` to the address of a database.
#[must_use]
pub fn may_set_option(path: &str) -> bool {
    let separator = path.find(|c: char| c.is_whitespace() || "?&;".contains(c));
    separator.is_some_and(|at| path[at..].contains('='))
}

/// Whether all expressions of a template are in the path of one address.
fn is_under_fixed_host(tree: &Tree<'_>) -> bool {
    let is_separator = |c: char| c.is_whitespace() || "?,;@".contains(c);
    let Some(Part::Literal(0, start)) = tree.parts.first() else { return false };
    start.split("${").next().is_some_and(fixes_host)
        && !tree.literals().any(|(_, text)| text.contains(is_separator))
}

/// Returns the references from which a template may compute a host.
pub(super) fn computed_references(tree: &Tree<'_>) -> BTreeSet<Reference> {
    if is_under_fixed_host(tree) {
        return BTreeSet::new();
    }
    // `text['3']` is one character of a string.
    let is_name = |name: &String| name.starts_with(|c: char| c.is_alphabetic() || c == '_');
    let is_whole = |node: &Node<'_>| node.path().is_some_and(|it| it.names.iter().all(is_name));
    let computed = tree.roots().filter(|node| tree.has_statements || !is_whole(node));
    references_in(computed.flat_map(Node::paths))
}

/// Returns the inputs that a file trigger sets to a path whose start the author has written.
pub(super) fn path_inputs(trigger: &TriggerDefinition) -> BTreeSet<String> {
    let EventSource::File { path, .. } = &trigger.source else { return BTreeSet::new() };
    let is_rooted = path.split(['*', '?', '[']).next().is_some_and(fixes_host);
    let is_whole = |part: &Part<'_>| match part {
        Part::Literal(..) => true,
        Part::Output(_, node) => node.path().is_some_and(|it| it.names == ["event", "path"]),
        Part::Secret | Part::Statement(_) => false,
    };
    let is_path = |text: &str| {
        Tree::of_template(text)
            .is_ok_and(|it| is_under_fixed_host(&it) || is_rooted && it.parts.iter().all(is_whole))
    };
    let given = trigger.params.value();
    let paths = given.as_object().into_iter().flatten();
    let paths = paths.filter(|(_, value)| value.as_str().is_some_and(is_path));
    paths.map(|(name, _)| format!("params.{name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{Analysis, Offline};
    use super::*;

    fn is_harmless(pattern: &str, passed: &str, used: &str) -> bool {
        let file = serde_json::json!({
            "name": "w", "secrets": ["PW"], "run": "x", "env": {"INPUT_URI": used},
            "params": {"p": "none", "copy": "${{ params.p }}", "part": "${{ params.p[9:] }}"},
            "triggers": {"name": "t", "file": {"path": pattern}, "params": {"p": passed}},
        });
        let definition = crate::parse(&file.to_string(), None).unwrap().definition;
        !Analysis::new(&Offline).harmless_paths(&definition, &"t".parse().unwrap()).is_empty()
    }

    #[test]
    fn path_chooses_a_host_only_if_it_is_taken_apart() {
        for (used, expected) in [
            ("${{ params.p }}", true),
            ("file://${{ params['p'] }}", true),
            ("${{ params.copy }}.done", true),
            ("${{- (params.p) -}}", true),
            ("${{ params.p[9] }}", false),
            ("s3://out/${{ params.p[9:] }}", true),
            ("https://${{ params.p[9:] }}/", false),
            ("${{ params.part }}", false),
            ("${{ params.copy[9:] }}", false),
            ("postgres://db/x?host=${{ params.p[9:] }}", false),
            ("${% set x = params.p[9:] %}${{ x }}", false),
        ] {
            assert_eq!(is_harmless("/data/in/*", "${{ event.path }}", used), expected, "{used}");
        }
    }

    #[test]
    fn trigger_must_pass_a_path_with_a_fixed_start() {
        for (pattern, passed, expected) in [
            ("/data/*", "${{ event['path'] }}", true),
            ("/data/*", "s3://out/${{ event.path[6:] }}", true),
            ("/*/in.csv", "${{ event.path }}", false),
            ("/data/*", "${{ event.path[6:] }}", false),
            ("/data/*", "${{ event.size }}", false),
        ] {
            let found = is_harmless(pattern, passed, "${{ params.p }}");
            assert_eq!(found, expected, "{pattern} {passed}");
        }
        assert!(fixes_host("s3://lake/") && !fixes_host("s3://lake"));
        assert!(may_set_option("/in/a?host=b") && may_set_option("/in/a host=b"));
        assert!(!may_set_option("/in/day=1/my file.csv"));
    }
}
