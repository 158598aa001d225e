//! Display wording for the messages that the state machine stores.
//!
//! Log replay must reproduce stored messages byte for byte, so their wording cannot change. They
//! are reworded on output instead. Only a whole message matches, so text from a user or a task
//! that merely contains a stored phrase is left unchanged.

use std::borrow::Cow;

/// Pairs of a stored template and its display template. The first match wins.
///
/// `{why}` matches a nested message, which is reworded too. `{text}` matches any text.
/// Every other placeholder matches one word. Two placeholders are never adjacent.
#[rustfmt::skip]
const TEMPLATES: &[(&str, &str)] = &[
    // Task notes, attempt outcomes and stop reasons.
    ("nobody answered in time", "the approval timed out"),
    ("it has waited as long as it may", "the wait timed out"),
    ("not begun in time: it waited for {why}", "not started in time: it waited for {why}"),
    ("its outputs take {n} bytes; {max} is the most: put less out, or keep it as artifacts",
     "the outputs are {n} bytes, over the limit of {max}; store large values as artifacts"),
    ("the outputs take {n} bytes; {max} is the most",
     "the outputs are {n} bytes, over the limit of {max}"),
    ("its run took too long", "the sub-workflow run timed out"),
    ("its run was cancelled", "the sub-workflow run was cancelled"),
    ("somebody had its task end", "its parent task was ended manually"),
    ("the run around it was stopped", "its parent run was stopped"),
    ("run {run} of workflow {id} goes first, and waits for this one: neither would ever end",
     "deadlock: run {run} of workflow {id} is ahead in the queue and waits for this run"),
    // Reasons why a run did not start.
    ("nobody was there to start it", "the cluster had no leader at the scheduled time"),
    ("no workflow {id}", "workflow {id} not found"),
    ("the parameters, variables and labels take {n} bytes; {max} is the most",
     "the parameters, variables and labels are {n} bytes, over the limit of {max}"),
    ("run {run} exists already", "run {run} already exists"),
    ("run {run} of workflow {id} is under way, and {max} at once is the most: wait for it, or \
      cancel it",
     "workflow {id} is at its concurrency limit of {max}; wait for run {run} or cancel it"),
    ("{n} runs of workflow {id} wait already, the most: cancel some",
     "the queue of workflow {id} is full ({n} runs); cancel some queued runs"),
    ("the task at position {n} cannot be what the run has behind it or begins with",
     "the task at position {n} cannot be reused or used as a starting task"),
    ("the workflow is not valid: {why}", "invalid workflow: {why}"),
    // Workflow errors.
    ("it has {n} tasks; {max} is the most: split it into several workflows",
     "it has {n} tasks, over the limit of {max}; split it into several workflows"),
    ("it has {n} dependencies; {max} is the most: let tasks join in between",
     "it has {n} dependencies, over the limit of {max}; add intermediate join tasks"),
    ("it has {n} {kind}; {max} is the most", "it has {n} {kind}, over the limit of {max}"),
    ("tasks wait for each other: {text}", "dependency cycle: {text}"),
    ("the environment of task {id} takes {n} bytes; {max} is the most",
     "the environment of task {id} is {n} bytes, over the limit of {max}"),
    ("the switch {id} names a task that does not need it, or one twice",
     "switch {id} has a duplicate target, or a target that does not depend on it"),
    ("the hook {id} must be work or a workflow, by itself, behind all tasks, and once",
     "hook {id} must be a unique, standalone worker task or sub-workflow after all other tasks"),
    ("task {id} has too many conditions, or one that is too long; {n} of {max} bytes is the most",
     "task {id} exceeds the limit of {n} conditions of {max} bytes each"),
    ("schedule {id} must have a name of its own, a pattern of at most {max} bytes, a period of a \
      second or more, or 1 to {n} instants in their order; and catches up with at most {runs} runs",
     "schedule {id} needs a unique name, a catch-up limit of at most {runs} runs, and a pattern \
      of at most {max} bytes, a period of at least 1s, or 1 to {n} times in ascending order"),
    ("task {id} asks for {n} retries; {max} is the most",
     "task {id} has {n} retries, over the limit of {max}"),
    ("`concurrency` takes a limit of 1 to {max}, and a key of a few words",
     "`concurrency` needs a limit of 1 to {max} and a short key"),
    ("task {id} takes {n} slots of its pool; say 1 to {max}",
     "task {id} requests {n} pool slots; use 1 to {max}"),
    ("trigger {id} must have a name of its own, a path of at most {max} bytes, and look at it \
      every second at the most",
     "trigger {id} needs a unique name, a path of at most {max} bytes, and a poll interval of at \
      least 1s"),
    ("task {id} cannot be done for each item: {why}", "invalid `for_each` in task {id}: {why}"),
    ("task {id} cannot wait: {why}", "invalid wait in task {id}: {why}"),
    // These have their display wording already, but contain a stored message.
    ("invalid workflow: {why}", "invalid workflow: {why}"),
    ("invalid `for_each` in task {id}: {why}", "invalid `for_each` in task {id}: {why}"),
    ("invalid wait in task {id}: {why}", "invalid wait in task {id}: {why}"),
    // Details of an invalid `for_each` or wait.
    ("a switch chooses once", "a switch cannot use `for_each`"),
    ("none may be under way at once; 1 is the least", "the parallelism must be at least 1"),
    ("{n} items; {max} is the most", "{n} items, over the limit of {max}"),
    ("its items take {n} bytes; {max} is the most",
     "the items are {n} bytes, over the limit of {max}"),
    ("labels, artifacts and the like take {n} bytes; {max} is the most",
     "the settings copied to each item are {n} bytes, over the limit of {max}"),
    ("no worker carries it out, so it cannot look again",
     "only a task that runs on a worker can poll"),
    ("a second is the shortest time from one look to the next",
     "the poll interval must be at least 1s"),
    ("its condition is not whole, or has more than {max} terms",
     "the condition is incomplete or has more than {max} terms"),
    ("a worker has to look for something, and it does not say how often",
     "a sensor needs a poll interval"),
    ("it waits for what may never come, and has no timeout",
     "a wait for a sensor or another workflow needs a timeout"),
    ("one of its texts is too long", "an expression in the condition is too long"),
    // What a task waited for until its dispatch timeout.
    ("a slot of the pool {id}, which is closed: it has none",
     "a slot in pool {id}, which is closed (0 slots)"),
    ("a slot of the pool {id}; {n} of {max} are taken",
     "a slot in pool {id} ({n} of {max} in use)"),
    ("a worker; none is live", "a worker, but no worker is live"),
    ("a worker with {text}; there is none", "a worker with {text}, but no worker matches"),
    ("a worker that takes tasks; those that suit are drained or leaving",
     "an eligible worker, but all matching workers are drained or shutting down"),
    ("the worker {name}, which cannot be reached: it goes on there, and begins nowhere else. If \
      that machine is off for good: quorate worker forget {id}",
     "worker {name}, which is unreachable and is the only one that can resume the task; if that \
      machine is permanently down, run: quorate worker forget {id}"),
    ("room beside what is kept free for what comes due meanwhile",
     "capacity that is not reserved for other tasks"),
];

/// The maximum nesting of messages. It bounds recursion on text that a user supplies.
const DEPTH_MAX: usize = 4;

/// Returns the display wording of a stored message. Any other text is returned unchanged.
#[must_use]
pub fn reword(message: &str) -> Cow<'_, str> {
    reword_nested(message, DEPTH_MAX)
}

fn reword_nested(message: &str, depth: usize) -> Cow<'_, str> {
    let Some(depth) = depth.checked_sub(1) else { return Cow::Borrowed(message) };
    let reworded = TEMPLATES.iter().find_map(|(stored, display)| {
        capture(stored, message).map(|values| fill(display, &values, depth))
    });
    reworded.map_or(Cow::Borrowed(message), Cow::Owned)
}

/// Splits a template into its leading text and each placeholder with the text that follows it.
fn parse(template: &str) -> (&str, impl Iterator<Item = (&str, &str)>) {
    let mut parts = template.split('{');
    (parts.next().unwrap_or_default(), parts.filter_map(|part| part.split_once('}')))
}

/// Returns each placeholder's name and value if the whole message matches the template.
fn capture<'a>(template: &'a str, message: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
    let (prefix, placeholders) = parse(template);
    let mut rest = message.strip_prefix(prefix)?;
    let mut values = Vec::new();
    for (name, literal) in placeholders {
        let (value, after) =
            if literal.is_empty() { (rest, "") } else { rest.split_once(literal)? };
        let is_word = !matches!(name, "why" | "text");
        if value.is_empty() || (is_word && value.contains(char::is_whitespace)) {
            return None;
        }
        values.push((name, value));
        rest = after;
    }
    rest.is_empty().then_some(values)
}

fn fill(template: &str, values: &[(&str, &str)], depth: usize) -> String {
    let (prefix, placeholders) = parse(template);
    let mut out = prefix.to_owned();
    for (name, literal) in placeholders {
        let value = values.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value);
        out.push_str(&reword_nested(value, if name == "why" { depth } else { 0 }));
        out.push_str(literal);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_template_is_reworded_and_keeps_its_values() {
        let example = |template: &str| template.replace('{', "<").replace('}', ">");
        for (stored, display) in TEMPLATES {
            assert_eq!(reword(&example(stored)), example(display));
            assert_eq!(reword(&example(display)), example(display), "rewording is idempotent");
            for (name, _) in parse(stored).1 {
                assert!(display.contains(&format!("{{{name}}}")), "{display:?} drops {name}");
            }
        }
    }

    #[test]
    fn nested_messages_are_reworded() {
        assert_eq!(
            reword("not begun in time: it waited for a worker with a=b, c={n}; there is none"),
            "not started in time: it waited for a worker with a=b, c={n}, but no worker matches"
        );
        assert_eq!(
            reword(
                "the workflow is not valid: task a cannot be done for each item: 9 items; 8 is \
                 the most"
            ),
            "invalid workflow: invalid `for_each` in task a: 9 items, over the limit of 8"
        );
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in [
            "",
            "ann says nobody answered in time",
            "nobody answered in time, so I cancelled",
            "no workflow needs this",
            "任务失败",
        ] {
            assert!(matches!(reword(text), Cow::Borrowed(same) if same == text), "{text:?}");
        }
    }

    #[test]
    fn recursion_is_bounded() {
        let text = "invalid workflow: ".repeat(100_000);
        assert_eq!(reword(&text), text);
    }
}
