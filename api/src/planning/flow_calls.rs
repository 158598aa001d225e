//! Says which calls of a flow a rerun repeats.

use std::collections::BTreeSet;

use quorate_model::{ArchivedRun, Call, Replay, ReusedTasks, TaskEnd};
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;

use super::issue::warning;

/// How many functions a warning names.
const NAMED_MAX: usize = 8;

/// Warns about the successful calls that run again, unless their author has declared that.
pub(super) fn repeated(earlier: &ArchivedRun, kept: &ReusedTasks) -> Vec<ValidationIssue> {
    let mut warnings = Vec::new();
    for (at, task) in (0..).zip(&earlier.run.tasks).filter(|(_, it)| it.journal.is_some()) {
        let entry = kept.ended.iter().find(|it| it.task == at);
        if entry.is_some_and(|it| it.end != TaskEnd::Cancelled) {
            continue;
        }
        let again = task.calls().iter().filter(|it| it.spec.replay != Some(Replay::Run));
        let (recorded, others): (Vec<&Call>, _) =
            again.filter(|it| it.has_succeeded()).partition(|it| it.is_recorded());
        if entry.is_none() {
            let help = "the code or a value has changed; to reuse these results all the same, \
                        retry with --keep-results";
            warnings.extend(remark(&recorded, help));
        }
        let help = "a retry keeps only the recorded results of calls with replay=\"reuse\"";
        warnings.extend(remark(&others, help));
    }
    warnings
}

fn remark(calls: &[&Call], help: &str) -> Option<ValidationIssue> {
    let functions: BTreeSet<&str> = calls.iter().map(|it| it.spec.function.as_str()).collect();
    let more = if functions.len() > NAMED_MAX { " and more" } else { "" };
    let names = functions.into_iter().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    let message = format!("the successful calls of {names}{more} run again");
    (!calls.is_empty()).then(|| warning(Warning::RepeatedSuccess, message, help.to_owned()))
}
