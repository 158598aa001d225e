//! Checks the task states used in conditions. A comparison with a state that does not exist would
//! silently never be true.

use quorate_expression::words::{self, Word};

use crate::name;

/// The possible values of `tasks.ID.state`.
const STATES: [&str; 12] = [
    "succeeded",
    "failed",
    "timed_out",
    "skipped",
    "upstream_failed",
    "cancelled",
    "lost",
    "waiting",
    "ready",
    "running",
    "retrying",
    "asking",
];

/// The states that count as failures.
const FAILURES: [&str; 5] = ["failed", "timed_out", "upstream_failed", "cancelled", "lost"];

/// Other tools' state names and their equivalents.
const SPELLINGS: [(&str, &str); 7] = [
    ("success", "succeeded"),
    ("completed", "succeeded"),
    ("done", "succeeded"),
    ("failure", "failed"),
    ("error", "failed"),
    ("timeout", "timed_out"),
    ("removed", "cancelled"),
];

/// The invalid state names that the expression compares a task's state with, each with a hint.
pub(crate) fn unknown(expression: &str) -> Vec<(&str, String)> {
    let compared = state_uses(expression).into_iter().flat_map(|usage| usage.states);
    let unknown = compared.filter(|text| !STATES.contains(text));
    unknown.map(|text| (text, suggestion(text))).collect()
}

/// Whether a condition reads the state of a task.
pub(crate) fn reads_task_state(expression: &str) -> bool {
    !state_uses(expression).is_empty()
}

/// Whether a condition may be true because a task failed. False for `tasks.a.state == "succeeded"`.
pub(crate) fn expects_failure(expression: &str) -> bool {
    state_uses(expression).iter().any(|StateUse { states, is_other }| {
        let names = |some: &[&str]| states.iter().any(|state| some.contains(state));
        states.is_empty() || names(if *is_other { &["succeeded"][..] } else { &FAILURES })
    })
}

/// Spells each read of a state as `.state`, so that equivalent conditions get the same rule.
pub(crate) fn plainly_spelled(expression: &str) -> String {
    const OTHERS: [&str; 4] = ["['state']", "[\"state\"]", ".state | string", ".state|string"];
    OTHERS.iter().fold(expression.to_owned(), |text, other| text.replace(other, ".state"))
}

/// One use of a task's state in a condition.
struct StateUse<'t> {
    /// The states it is compared with. Empty if it is used in another way.
    states: Vec<&'t str>,
    /// Whether the comparison is negated.
    is_other: bool,
}

fn state_uses(expression: &str) -> Vec<StateUse<'_>> {
    if !expression.contains("state") {
        return Vec::new();
    }
    let words = words::words(expression);
    let mut found = Vec::new();
    for at in 0..words.len() {
        let Some(length) = length_of_state(&words[at..]) else { continue };
        let (before, after) = (&words[..at], &words[at + length..]);
        let (states, is_other, before) = match (before, after) {
            (_, [Word::Comparison(how @ ("==" | "!=")), Word::Text(text), ..]) => {
                (vec![*text], *how == "!=", before)
            }
            ([before @ .., Word::Text(text), Word::Comparison(how @ ("==" | "!="))], _) => {
                (vec![*text], *how == "!=", before)
            }
            (_, [Word::Name("in"), Word::Sign('[' | '('), list @ ..]) => {
                (texts(list).collect(), false, before)
            }
            (_, [Word::Name("not"), Word::Name("in"), Word::Sign('[' | '('), list @ ..]) => {
                (texts(list).collect(), true, before)
            }
            _ => (Vec::new(), false, before),
        };
        found.push(StateUse { states, is_other: is_other != is_negated(before) });
    }
    found
}

/// Whether the expression after these tokens is negated: it follows `not`, or is inside parentheses
/// that follow `not`.
fn is_negated(before: &[Word<'_>]) -> bool {
    let is_not = |word: Option<&Word<'_>>| word == Some(&Word::Name("not"));
    let (mut is_negated, mut closed) = (is_not(before.last()), 0);
    for (at, word) in before.iter().enumerate().rev() {
        match word {
            Word::Sign(')') => closed += 1,
            Word::Sign('(') if closed > 0 => closed -= 1,
            Word::Sign('(') => is_negated ^= at > 0 && is_not(before.get(at - 1)),
            Word::Name(_) | Word::Text(_) | Word::Comparison(_) | Word::Sign(_) => {}
        }
    }
    is_negated
}

/// The number of tokens in a leading `tasks.ID.state` reference, if there is one.
fn length_of_state(words: &[Word<'_>]) -> Option<usize> {
    use Word::{Name, Sign, Text};
    match words {
        [Name("tasks"), Sign('.'), Name(_), Sign('.'), Name("state"), ..] => Some(5),
        [Name("tasks"), Sign('['), Text(_), Sign(']'), Sign('.'), Name("state"), ..] => Some(6),
        _ => None,
    }
}

/// The strings in a list literal.
fn texts<'w, 't>(words: &'w [Word<'t>]) -> impl Iterator<Item = &'t str> + use<'w, 't> {
    let items = words.iter().take_while(|word| matches!(word, Word::Text(_) | Word::Sign(',')));
    items.filter_map(|word| if let Word::Text(text) = word { Some(*text) } else { None })
}

fn suggestion(text: &str) -> String {
    let lower = text.to_lowercase();
    let other =
        SPELLINGS.iter().find(|(other, _)| *other == lower).map(|(_, canonical)| *canonical);
    match other.or_else(|| name::nearest(text, STATES)) {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("valid states: {}", STATES.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_invalid_state_names() {
        let found = |text| unknown(text).into_iter().map(|(text, _)| text).collect::<Vec<_>>();
        assert_eq!(
            found("tasks.a.state == 'success' or tasks['b'].state != \"ok\""),
            ["success", "ok"]
        );
        assert_eq!(found("'done' == tasks.a.state and 'x' == tasks.a.outputs.state"), ["done"]);
        assert_eq!(
            found("tasks.a.state in ['failed', 'error'] and params.state == 'x'"),
            ["error"]
        );
        assert_eq!(found("tasks.a.state not in ('fail', 'lost')"), ["fail"]);
        let fine =
            "tasks.a.state == 'failed' and params.b == 'success' and tasks.a.state == params.c";
        assert_eq!(found(fine), Vec::<&str>::new());
    }

    #[test]
    fn detects_conditions_that_expect_a_failure() {
        for condition in [
            "tasks.a.state == 'failed'",
            "'timed_out' == tasks['a'].state",
            "tasks.a.state in ['succeeded', 'failed']",
            "tasks.a.state != 'succeeded'",
            "tasks.a.state not in ['succeeded', 'skipped']",
            "not tasks.a.state == 'succeeded'",
            "tasks.a.state == params.wanted",
            "tasks.a.state == 'succeeded' and tasks.b.state == 'failed'",
            "tasks.a.state == 'failed' and not params.quiet",
            "not 'succeeded' == tasks.a.state",
            "not (params.x or tasks.a.state == 'succeeded')",
            "not (params.x or not (tasks.a.state == 'failed'))",
        ] {
            assert!(expects_failure(condition), "{condition}");
        }
        for other in [
            "tasks.a.state == 'succeeded'",
            "tasks.a.state != 'failed'",
            "not (tasks.a.state == 'failed')",
            "not (tasks.a.state == 'failed' or tasks.b.state == 'failed')",
            "tasks.a.state == 'succeeded' and not params.dry",
            "params.a is not none and tasks.a.state == 'succeeded'",
            "tasks.a.state in ['succeeded', 'skipped']",
            "tasks.a.outputs.state == 'failed'",
            "params.a == 'failed'",
        ] {
            assert!(!expects_failure(other), "{other}");
        }
    }
}
