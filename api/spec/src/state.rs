//! Checks the task states used in conditions. A comparison with a state that does not exist would
//! silently never be true.

use quorate_expression::syntax::{Kind, Node, Tree};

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

/// The invalid state names that a template compares a task's state with, each with a hint.
pub(crate) fn unknown<'n>(tree: &'n Tree<'_>) -> Vec<(&'n str, String)> {
    let compared = tree.nodes().filter_map(compared_values).flatten().filter_map(Node::text);
    let unknown = compared.filter(|text| !STATES.contains(text));
    unknown.map(|text| (text, suggestion(text))).collect()
}

/// Whether a condition reads the state of a task.
pub(crate) fn reads_task_state(condition: &Tree<'_>) -> bool {
    condition.nodes().any(is_state)
}

/// Whether a condition may be true because a task failed. False for `tasks.a.state == "succeeded"`.
pub(crate) fn expects_failure(condition: &Tree<'_>) -> bool {
    let excludes_failure = |(node, is_negated): (&Node<'_>, bool)| {
        let telling = if is_negated { &["succeeded"][..] } else { &FAILURES };
        let is_other = |value: &Node<'_>| value.text().is_some_and(|it| !telling.contains(&it));
        compared_values(node).is_some_and(|values| values.iter().all(is_other))
    };
    // Each such comparison accounts for one read.
    let harmless = condition.signed_nodes().filter(|&it| excludes_failure(it)).count();
    condition.nodes().filter(|node| is_state(node)).count() > harmless
}

fn is_state(node: &Node<'_>) -> bool {
    let names = node.path().map(|path| &path.names[..]);
    matches!(names, Some([root, _, field, ..]) if root == "tasks" && field == "state")
}

/// The values that an `==` or an `in` compares a task's state with.
fn compared_values<'n, 't>(node: &'n Node<'t>) -> Option<&'n [Node<'t>]> {
    let is_state = |side: &Node<'_>| {
        is_state(if side.kind == Kind::Filter("string") { &side.operands[0] } else { side })
    };
    match (&node.kind, &node.operands[..]) {
        (Kind::Equal, [state, value] | [value, state]) if is_state(state) => {
            Some(std::slice::from_ref(value))
        }
        (Kind::In, [state, list]) if is_state(state) && list.kind == Kind::List => {
            Some(&list.operands)
        }
        _ => None,
    }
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

    fn tree(condition: &str) -> Tree<'_> {
        Tree::of_condition(condition).unwrap()
    }

    #[test]
    fn finds_invalid_state_names() {
        let found = |text| Vec::from_iter(unknown(&tree(text)).iter().map(|it| it.0.to_owned()));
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
        assert_eq!(found("(tasks['a']['state']) == 'ok'"), ["ok"]);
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
            "tasks [ 'a' ] [ 'state' ] == 'failed'",
            "(tasks.a.state == 'succeeded') == false",
            "tasks.a.state in ['succeeded', params.other]",
            "tasks.a.state not in ['succeeded', 'skipped']",
            "not tasks.a.state == 'succeeded'",
            "tasks.a.state == params.wanted",
            "tasks.a.state == 'succeeded' and tasks.b.state == 'failed'",
            "tasks.a.state == 'failed' and not params.quiet",
            "not 'succeeded' == tasks.a.state",
            "not (params.x or tasks.a.state == 'succeeded')",
            "not (params.x or not (tasks.a.state == 'failed'))",
        ] {
            assert!(expects_failure(&tree(condition)), "{condition}");
        }
        for other in [
            "tasks.a.state == 'succeeded'",
            "tasks.a.state != 'failed'",
            "(tasks.a.state) == ('succeeded')",
            "tasks['a']['state']  |  string == 'succeeded'",
            "not not tasks.a.state == 'succeeded'",
            "params.tasks.a.state == 'failed'",
            "not (tasks.a.state == 'failed')",
            "not (tasks.a.state == 'failed' or tasks.b.state == 'failed')",
            "tasks.a.state == 'succeeded' and not params.dry",
            "params.a is not none and tasks.a.state == 'succeeded'",
            "tasks.a.state in ['succeeded', 'skipped']",
            "tasks.a.outputs.state == 'failed'",
            "params.a == 'failed'",
        ] {
            assert!(!expects_failure(&tree(other)), "{other}");
        }
    }
}
