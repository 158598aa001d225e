//! The rules that a history must satisfy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::history::{
    ALONE, Access, AccessResult, Attempt, History, Line, Mark, ONCE, Run, SubmitOutcome, Task,
};

/// A rule returns a message for each violation.
type Rule = fn(&History) -> Vec<String>;

/// All rules except coverage, whose absence is not a violation.
pub(super) const ALL: &[Rule] = &[
    attempts_are_disjoint,
    starts_are_authorised,
    successors_wait_for_the_record,
    acknowledged_submits_have_one_run,
    runs_end_within_their_attempts,
    transitions_are_legal,
    scheduled_times_are_decided_once,
    work_and_record_agree,
    replicas_agree,
    runs_are_linearizable,
    pools_are_never_exceeded,
    no_process_is_left,
    nodes_behave_under_faults,
    super::repeats::finished_work_is_not_repeated,
];

/// The states of tasks and runs that never change again.
const FINAL: &[&str] =
    &["succeeded", "failed", "timed_out", "skipped", "upstream_failed", "cancelled", "lost"];

/// The lines of each task, by run and id, in order of time.
fn by_task(history: &History) -> BTreeMap<(&str, &str), Vec<&Line>> {
    let mut tasks: BTreeMap<_, Vec<&Line>> = BTreeMap::new();
    for line in &history.ledger {
        tasks.entry((line.run.as_str(), line.task.as_str())).or_default().push(line);
    }
    for lines in tasks.values_mut() {
        lines.sort_by_key(|line| line.at_us);
    }
    tasks
}

fn run<'a>(history: &'a History, id: &str) -> Option<&'a Run> {
    history.runs.iter().find(|run| run.id == id)
}

fn task<'a>(history: &'a History, id: &str, task: &str) -> Option<&'a Task> {
    run(history, id)?.tasks.get(task)
}

/// J1: the attempts of a task never overlap, and each attempt runs as one process.
fn attempts_are_disjoint(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    for ((run, task), lines) in by_task(history) {
        let mut spans: BTreeMap<u32, (u64, u64)> = BTreeMap::new();
        let mut processes: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
        for line in lines {
            let span = spans.entry(line.attempt).or_insert((line.at_us, line.at_us));
            *span = (span.0.min(line.at_us), span.1.max(line.at_us));
            if line.mark != Mark::Daemon {
                processes.entry(line.attempt).or_default().insert(line.process);
            }
        }
        for (attempt, several) in processes.iter().filter(|(_, several)| several.len() > 1) {
            violations.push(format!("J1: {run} {task} #{attempt} ran as processes {several:?}"));
        }
        for ((earlier, first), (later, second)) in spans.iter().zip(spans.iter().skip(1)) {
            if first.1 >= second.0 {
                let overlap_ms = (first.1 - second.0) / 1_000;
                let recorded = self::task(history, run, task).map(|task| &task.attempts);
                violations.push(format!(
                    "J1: {run} {task} #{earlier} and #{later} overlap by {overlap_ms} ms; they \
                     ran in {first:?} and {second:?}, and the log has {recorded:?}"
                ));
            }
        }
    }
    violations
}

/// J2: an attempt starts once, with the token of a committed assignment and after that assignment
/// was proposed. Tokens increase.
fn starts_are_authorised(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    for ((run, task_id), lines) in by_task(history) {
        let starts: Vec<&Line> =
            lines.into_iter().filter(|line| line.mark == Mark::Began).collect();
        for (earlier, later) in starts.iter().zip(starts.iter().skip(1)) {
            if earlier.token >= later.token {
                violations.push(format!(
                    "J2: {run} {task_id} started with token {} after token {}",
                    later.token, earlier.token
                ));
            }
        }
        let Some(task) = task(history, run, task_id) else {
            violations.push(format!("J2: {run} {task_id} started, but no such task is recorded"));
            continue;
        };
        for start in starts {
            violations
                .extend(unauthorised(task, start).map(|why| format!("J2: {run} {task_id} {why}")));
        }
    }
    violations
}

fn unauthorised(task: &Task, start: &Line) -> Option<String> {
    let Line { attempt, token, .. } = start;
    let recorded = |one: &&Attempt| one.number == *attempt;
    match task.attempts.iter().find(recorded) {
        None => Some(format!("#{attempt} started, but was never assigned")),
        Some(found) if found.token != *token => {
            Some(format!("#{attempt} started with token {token}, but was given {}", found.token))
        }
        Some(found) if start.at_us / 1_000 < found.assigned_ms => {
            let early = found.assigned_ms - start.at_us / 1_000;
            Some(format!("#{attempt} started {early} ms before it was assigned"))
        }
        Some(_) => None,
    }
}

/// J3: a task is assigned later in the log than its predecessors finished, and starts after their
/// last ledger line.
fn successors_wait_for_the_record(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    let lines = by_task(history);
    for run in &history.runs {
        for (id, task) in run.tasks.iter().filter(|(_, task)| task.waits_for_all) {
            let Some(first) = task.attempts.first() else { continue };
            let began = lines.get(&(run.id.as_str(), id.as_str())).and_then(|lines| lines.first());
            for need in &task.needs {
                let ended = run.tasks.get(need).and_then(|task| task.ended_index);
                if ended.is_none_or(|ended| ended >= first.token) {
                    violations.push(format!(
                        "J3: {} {id} was assigned by entry {} and its predecessor {need} ended by \
                         {ended:?}",
                        run.id, first.token
                    ));
                }
                let wrote = lines.get(&(run.id.as_str(), need.as_str())).and_then(|l| l.last());
                if let (Some(began), Some(wrote)) = (began, wrote)
                    && began.at_us <= wrote.at_us
                {
                    violations
                        .push(format!("J3: {} {id} started while {need} was running", run.id));
                }
            }
        }
    }
    violations
}

/// J4: an acknowledged submit has exactly the acknowledged run, an unknown submit at most one run,
/// and a refused submit none. Every run has a submit.
fn acknowledged_submits_have_one_run(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    let mut of_submit: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let of_schedule =
        |run: &&Run| history.beat.as_ref().is_some_and(|beat| beat.runs.contains_key(&run.id));
    for run in history.runs.iter().filter(|run| !of_schedule(run)) {
        of_submit.entry(&run.submit).or_default().push(&run.id);
    }
    for submit in &history.submits {
        let runs = of_submit.remove(submit.name.as_str()).unwrap_or_default();
        let name = &submit.name;
        match &submit.outcome {
            SubmitOutcome::Acknowledged(run) if runs != [run.as_str()] => violations.push(format!(
                "J4: submit {name} was acknowledged as run {run}; the cluster has {runs:?}"
            )),
            SubmitOutcome::Unknown if runs.len() > 1 => {
                violations.push(format!("J4: submit {name} created {} runs: {runs:?}", runs.len()));
            }
            SubmitOutcome::Refused if !runs.is_empty() => {
                violations.push(format!("J4: submit {name} was refused, but created {runs:?}"));
            }
            SubmitOutcome::Acknowledged(_) | SubmitOutcome::Unknown | SubmitOutcome::Refused => {}
        }
    }
    let strays = of_submit.iter().map(|(name, runs)| {
        format!("J4: runs {runs:?} belong to {name:?}, which was never submitted")
    });
    violations.extend(strays);
    violations
}

/// J5: every run and task has finished, and no task started more often than its retries and lost
/// workers allow. A task with `on_lost: fail`, or with no keys, starts at most once.
fn runs_end_within_their_attempts(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    let lines = by_task(history);
    for run in &history.runs {
        if !FINAL.contains(&run.state.as_str()) {
            violations.push(format!("J5: run {} is still {}", run.id, run.state));
        }
        for (id, task) in &run.tasks {
            if !FINAL.contains(&task.state.as_str()) {
                violations.push(format!("J5: {} {id} is still {}", run.id, task.state));
            }
            // Attempts that the worker stopped on its own or could not start use up no retry.
            let lost = |attempt: &&Attempt| {
                matches!(attempt.outcome.as_str(), "lost" | "stopped" | "returned" | "preempted")
            };
            let lost = task.attempts.iter().filter(lost).count();
            let allowed = 1 + task.retries as usize + lost;
            let of_task = lines.get(&(run.id.as_str(), id.as_str())).into_iter().flatten();
            let starts = of_task.filter(|line| line.mark == Mark::Began).count();
            let starts_max = if id == ONCE { 1 } else { allowed };
            if starts > starts_max || task.attempts.len() > allowed {
                violations.push(format!(
                    "J5: {} {id} started {starts} times in {} attempts; {starts_max} are allowed",
                    run.id,
                    task.attempts.len()
                ));
            }
        }
    }
    violations
}

/// J6: a task's state never moves backwards as the log index grows, except through a late result.
/// Attempts are numbered without gaps.
fn transitions_are_legal(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    let mut seen: BTreeMap<(&str, &str), Vec<(u64, Progress<'_>)>> = BTreeMap::new();
    for observation in &history.observations {
        match progress(&observation.state, observation.attempts) {
            Some(progress) => {
                seen.entry((&observation.run, &observation.task))
                    .or_default()
                    .push((observation.index, progress));
            }
            None => violations.push(format!(
                "J6: {} {} is {:?} after {} attempts, which is impossible",
                observation.run, observation.task, observation.state, observation.attempts
            )),
        }
    }
    for ((run, task), mut observations) in seen {
        observations.sort_unstable();
        for (earlier, later) in observations.iter().zip(observations.iter().skip(1)) {
            let (first, second) = (earlier.1, later.1);
            let went_back = (second.attempts, second.phase) < (first.attempts, first.phase);
            let changed_end = first.phase == ENDED && first != second;
            let same_entry = earlier.0 == later.0 && first != second;
            let is_corrected = || is_late_result(self::task(history, run, task), first, second);
            if (went_back || changed_end) && !is_corrected() || same_entry {
                violations.push(format!(
                    "J6: {run} {task} was {} (#{}) at entry {} and {} (#{}) at {}",
                    first.state, first.attempts, earlier.0, second.state, second.attempts, later.0
                ));
            }
        }
    }
    for run in &history.runs {
        for (id, task) in &run.tasks {
            let numbers: Vec<u32> = task.attempts.iter().map(|attempt| attempt.number).collect();
            if !numbers.iter().zip(1..).all(|(number, expected)| *number == expected) {
                violations.push(format!("J6: {} {id} has attempts {numbers:?}", run.id));
            }
        }
    }
    violations
}

/// Whether the result of a lost attempt explains a change of state.
fn is_late_result(task: Option<&Task>, from: Progress<'_>, to: Progress<'_>) -> bool {
    let is_late = |attempt: &Attempt| attempt.number == from.attempts && attempt.is_late;
    task.is_some_and(|task| task.attempts.iter().any(is_late))
        && from.attempts == to.attempts
        && matches!(from.state, "queued" | "lost" | "timed_out" | "cancelled")
        && matches!(to.state, "succeeded" | "failed" | "retrying")
}

/// The last phase of a task; see [`progress`].
const ENDED: u8 = 4;

/// A task's progress, ordered by attempts started and then by phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Progress<'a> {
    attempts: u32,
    phase: u8,
    state: &'a str,
}

fn progress(state: &str, attempts: u32) -> Option<Progress<'_>> {
    let phase = match (state, attempts) {
        ("waiting", 0) => 0,
        ("running", 1..) => 1,
        ("retrying", 1..) => 2,
        ("queued", _) => 3,
        ("succeeded" | "failed" | "timed_out" | "lost" | "cancelled", _)
        | ("skipped" | "upstream_failed", 0) => ENDED,
        _ => return None,
    };
    Some(Progress { attempts, phase, state })
}

/// Minimum number of scheduled times that an accepted one-hour clock jump passes beyond the
/// catch-up limit. A one-minute jump passes none.
const JUMP_MISSED_MIN: u64 = 500;

/// J7: each scheduled time is decided once, and has exactly one run if it fired.
fn scheduled_times_are_decided_once(history: &History) -> Vec<String> {
    let Some(beat) = &history.beat else { return Vec::new() };
    // Also use the test's clock, because a stalled schedule would otherwise look complete.
    let last = beat.decided_to.max(beat.due_to);
    let due = last.checked_sub(beat.first).map_or(0, |span| span / beat.every + 1);
    let mut violations = Vec::new();
    if beat.fired + beat.passed != due {
        violations.push(format!(
            "J7: {due} scheduled times were due, but {} fired and {} were skipped or missed",
            beat.fired, beat.passed
        ));
    }
    let clock_jumped = beat.may_pass && beat.passed >= JUMP_MISSED_MIN;
    if beat.passed > 0 && !clock_jumped {
        violations
            .push(format!("J7: {} scheduled times started no run despite catch-up", beat.passed));
    }
    let instants: BTreeSet<u64> = beat.runs.values().copied().collect();
    let runs = beat.runs.len();
    if instants.len() != runs || beat.fired != runs as u64 {
        violations.push(format!(
            "J7: {} scheduled times fired, but there are {runs} runs for {} scheduled times",
            beat.fired,
            instants.len()
        ));
    }
    violations
}

/// J8: completed work is recorded as succeeded unless its worker was lost before reporting it, and
/// only completed work is recorded as succeeded.
fn work_and_record_agree(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    let done: BTreeSet<(&str, &str, u32)> = history
        .ledger
        .iter()
        .filter(|line| line.mark == Mark::Ended)
        .map(|line| (line.run.as_str(), line.task.as_str(), line.attempt))
        .collect();
    for run in &history.runs {
        for (id, task) in &run.tasks {
            for attempt in &task.attempts {
                let completed = done.contains(&(run.id.as_str(), id.as_str(), attempt.number));
                let recorded = attempt.outcome == "succeeded";
                let excused = matches!(attempt.outcome.as_str(), "lost" | "stopped" | "preempted");
                if recorded && !completed || completed && !recorded && !excused {
                    violations.push(format!(
                        "J8: {} {id} #{} is recorded as {:?}; by the ledger it {}",
                        run.id,
                        attempt.number,
                        attempt.outcome,
                        if completed { "did its work" } else { "never finished" }
                    ));
                }
            }
            let recorded = task.attempts.iter().filter(|a| a.outcome == "succeeded").count();
            if recorded > 1 || (recorded == 1) != (task.state == "succeeded") {
                violations.push(format!(
                    "J8: {} {id} is {} with {recorded} attempts that succeeded",
                    run.id, task.state
                ));
            }
        }
    }
    violations
}

/// J9: after the same entry, every node has the same state.
fn replicas_agree(history: &History) -> Vec<String> {
    let mut hashes: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for digest in &history.digests {
        hashes.entry(digest.index).or_default().insert(&digest.hash);
    }
    let differing = hashes.iter().filter(|(_, hashes)| hashes.len() > 1);
    differing
        .map(|(index, hashes)| format!("J9: after entry {index} states differ: {hashes:?}"))
        .collect()
}

/// J10: each run is linearizable. Each entry defines one state of the run (J6) and entries are
/// ordered, so it is enough that no request sees an older state than an earlier response from any
/// node.
fn runs_are_linearizable(history: &History) -> Vec<String> {
    let mut runs: BTreeMap<&str, Vec<&Access>> = BTreeMap::new();
    for access in &history.accesses {
        runs.entry(&access.run).or_default().push(access);
    }
    runs.into_iter().flat_map(|(run, accesses)| stale_accesses(run, accesses)).collect()
}

fn stale_accesses(run: &str, mut accesses: Vec<&Access>) -> Vec<String> {
    let cancels =
        accesses.iter().filter(|one| matches!(one.found, AccessResult::Cancelled(_))).count();
    let index = |access: &Access| match access.found {
        AccessResult::Read(index) => Some(index),
        // With several cancels, one may have been a no-op.
        AccessResult::Cancelled(index) => index.filter(|_| cancels == 1),
        AccessResult::Nothing => None,
    };
    let mut responses: Vec<(Duration, u64)> =
        accesses.iter().filter_map(|access| Some((access.span[1], index(access)?))).collect();
    responses.sort_unstable();
    accesses.sort_by_key(|access| access.span[0]);
    let (mut responses, mut known, mut violations) =
        (responses.into_iter().peekable(), 0, Vec::new());
    for access in accesses {
        while let Some((_, index)) = responses.next_if(|(at, _)| *at < access.span[0]) {
            known = known.max(index);
        }
        if access.found == AccessResult::Nothing {
            violations.push(format!("J10: {run} was acknowledged, but is not found"));
        }
        if let Some(index) = index(access).filter(|&index| index < known) {
            violations.push(format!("J10: {run} was seen at entry {known}, then at {index}"));
        }
    }
    violations
}

/// J11: tasks in the single-slot pool never overlap.
fn pools_are_never_exceeded(history: &History) -> Vec<String> {
    let mut spans: BTreeMap<(&str, u32), (u64, u64)> = BTreeMap::new();
    for line in history.ledger.iter().filter(|line| line.task == ALONE) {
        let span = spans.entry((&line.run, line.attempt)).or_insert((line.at_us, line.at_us));
        *span = (span.0.min(line.at_us), span.1.max(line.at_us));
    }
    let mut spans: Vec<_> = spans.into_iter().map(|(of, (from, to))| (from, to, of)).collect();
    spans.sort_unstable();
    let pairs = spans.iter().zip(spans.iter().skip(1));
    let overlap = pairs.filter(|(one, next)| next.0 <= one.1);
    let messages = overlap.map(|((.., one), (.., next))| {
        format!(
            "J11: {} #{} and {} #{} overlap in a single-slot pool",
            one.0, one.1, next.0, next.1
        )
    });
    messages.collect()
}

/// J12: no task process remains after all runs have finished.
fn no_process_is_left(history: &History) -> Vec<String> {
    match history.processes_left.as_slice() {
        [] => Vec::new(),
        left => vec![format!("J12: processes {left:?} are still running")],
    }
}

/// Nodes exit when their disk fails, recover from every other fault, and start no task with wrong
/// project files or inputs.
fn nodes_behave_under_faults(history: &History) -> Vec<String> {
    history.wrongs.clone()
}

/// J13: lists the coverage that is missing for a pass to be meaningful.
pub(super) fn coverage(history: &History) -> Vec<String> {
    let lacking = history.coverage.iter().filter(|coverage| coverage.seen < coverage.needed);
    let mut missing: Vec<String> = lacking
        .map(|coverage| {
            format!("J13: {}: {} of {} needed", coverage.what, coverage.seen, coverage.needed)
        })
        .collect();
    let mut nodes: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    for digest in &history.digests {
        nodes.entry(digest.index).or_default().insert(digest.node);
    }
    let compared = nodes.values().map(BTreeSet::len).max().unwrap_or(0);
    if compared < history.nodes {
        missing.push(format!(
            "J13: all {} nodes must report a hash at one entry, but only {compared} did",
            history.nodes
        ));
    }
    missing
}
