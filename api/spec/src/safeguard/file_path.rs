//! Decides whether the name of a trigger's file can choose a host.
//!
//! A host comes first in an address, and the author's pattern fixes the start of the path. The name
//! therefore chooses no host, as long as no expression takes the path apart.

use std::collections::BTreeSet;

use quorate_expression::words::{Word, blocks, words};
use quorate_model::workflow::{EventSource, TriggerDefinition};

use crate::reference::Reference;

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
fn is_under_fixed_host(text: &str) -> bool {
    let literal = blocks(text).iter().fold(text.to_owned(), |rest, it| rest.replacen(it.1, "", 1));
    text.split("${").next().is_some_and(fixes_host)
        && !literal.contains(|c: char| c.is_whitespace() || "?,;@".contains(c))
}

/// Splits a name with its attributes off the start of an expression.
fn leading_names<'w, 't>(words: &'w [Word<'t>]) -> Option<(Vec<&'t str>, &'w [Word<'t>])> {
    let (&Word::Name(root), mut rest) = words.split_first()? else { return None };
    let mut names = vec![root];
    while let [Word::Sign('.'), Word::Name(name), tail @ ..]
    | [Word::Sign('['), Word::Text(name), Word::Sign(']'), tail @ ..] = rest
    {
        names.push(name);
        rest = tail;
    }
    Some((names, rest))
}

/// Returns the names in an expression such as `event.path`, or `None` if it computes anything.
fn lookup(expression: &str) -> Option<Vec<&str>> {
    let words = words(expression);
    let (names, rest) = leading_names(&words)?;
    // `text.3` is one character of a string.
    (rest.is_empty() && names.iter().all(|it| it.parse::<u64>().is_err())).then_some(names)
}

/// Returns the references from which a template may compute a host. It reads the tokens, because
/// the engine does not report a value that is sliced.
pub(super) fn computed_references(text: &str) -> BTreeSet<Reference> {
    let mut found = BTreeSet::new();
    if is_under_fixed_host(text) {
        return found;
    }
    let is_computed = |it: &(usize, &str)| text.contains("${%") || lookup(it.1).is_none();
    for words in blocks(text).into_iter().filter(is_computed).map(|(_, inner)| words(inner)) {
        for at in (0..words.len()).filter(|&at| words[..at].last() != Some(&Word::Sign('.'))) {
            let Some((names, _)) = leading_names(&words[at..]) else { continue };
            let fields = names[1..].iter().map(|&name| name.to_owned()).collect();
            found.insert(Reference { text: names.join("."), root: names[0].to_owned(), fields });
        }
    }
    found
}

/// Returns the inputs that a file trigger sets to a path whose start the author has written.
pub(super) fn path_inputs(trigger: &TriggerDefinition) -> BTreeSet<String> {
    let EventSource::File { path, .. } = &trigger.source else { return BTreeSet::new() };
    let is_rooted = path.split(['*', '?', '[']).next().is_some_and(fixes_host);
    let is_path = |text: &str| {
        let is_whole = |it: &(usize, &str)| lookup(it.1).is_some_and(|it| it == ["event", "path"]);
        is_under_fixed_host(text) || (is_rooted && blocks(text).iter().all(is_whole))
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
