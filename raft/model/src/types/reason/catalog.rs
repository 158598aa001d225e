//! The declaration of every reason code.
//!
//! `code(argument: Kind) => "template";` declares a code and its constructor, `Reason::code`. The
//! template is free to change. The code and its arguments are stored and appear in the API, so
//! they never change.
//!
//! `frozen` gives the sentence that formats 1 and 2 store, and its place. Nodes of all releases
//! must store the same bytes, so never edit one. A new reason has none. If a text matches two
//! sentences, the first one wins.

use std::fmt::Display;

use super::legacy::Place;
use super::{Reason, ReasonArgument};

/// The type of an argument.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Number,
    /// A name or an id.
    Word,
    Text,
}

#[derive(Debug)]
pub(super) struct Declaration {
    pub(super) code: &'static str,
    pub(super) args: &'static [(&'static str, Kind)],
    pub(super) template: &'static str,
    pub(super) frozen: Option<(Place, &'static str)>,
}

macro_rules! reasons {
    (@type Number) => { u64 };
    (@type $kind:ident) => { &dyn Display };
    (@value Number $name:ident) => { ReasonArgument::Number($name) };
    (@value $kind:ident $name:ident) => { ReasonArgument::Text($name.to_string()) };
    (@frozen) => { None };
    (@frozen $place:ident $sentence:literal) => { Some((Place::$place, $sentence)) };
    ($(
        $code:ident($($name:ident: $kind:ident),*) => $template:literal
        $(, frozen $place:ident $sentence:literal)?;
    )*) => {
        pub(super) static CATALOG: &[Declaration] = &[$(Declaration {
            code: stringify!($code),
            args: &[$((stringify!($name), Kind::$kind)),*],
            template: $template,
            frozen: reasons!(@frozen $($place $sentence)?),
        }),*];

        impl Reason {$(
            #[doc = concat!("Shown as: ", $template)]
            #[must_use]
            pub fn $code($($name: reasons!(@type $kind)),*) -> Self {
                let args = vec![$((stringify!($name), reasons!(@value $kind $name))),*];
                Self::new(stringify!($code), args)
            }
        )*}
    };
}

reasons! {
    // Why a run was stopped.
    parent_task_ended() => "its parent task was ended manually",
        frozen Stop "somebody had its task end";
    parent_run_stopped() => "its parent run was stopped",
        frozen Stop "the run around it was stopped";
    run_stopped_on_failure(task: Word) => "task {task} failed";
    run_replaced(run: Word) => "replaced by run {run}";
    clock_was_reset() => "a wrong clock started it before its date";

    // Why a run did not succeed.
    task_failed(task: Word) => "{task} failed",
        frozen Summary "{task} failed";
    tasks_failed(task: Word, more: Number) => "{task} and {more} more failed",
        frozen Summary "{task} and {more} more failed";
    task_killed(task: Word) => "{task} was killed",
        frozen Summary "{task} was killed";
    tasks_left_out() => "only some of its tasks were selected";
    child_timed_out() => "the sub-workflow run timed out",
        frozen Note "its run took too long";
    child_cancelled() => "the sub-workflow run was cancelled",
        frozen Note "its run was cancelled";

    // Why a task ended.
    condition_false(condition: Text) => "condition is false: {condition}",
        frozen Note "condition is false: {condition}";
    task_held(run: Word, task: Word) =>
        "it is held; check what it did, and then run `quorate decide {run} {task}` with \
         `succeeded`, `failed` or `retry`";
    flow_held(cause: Text, run: Word, task: Word) =>
        "{cause}; run `quorate decide {run} {task}` with `succeeded`, `failed` or `retry`";
    job_stranded() =>
        "its job may still run; see `quorate why`, stop the job, and run `quorate abandon`";
    approval_timed_out() => "the approval timed out",
        frozen Note "nobody answered in time";
    wait_timed_out() => "the wait timed out",
        frozen Note "it has waited as long as it may";
    wait_required_no_run(workflow: Word, window: Word) =>
        "did not wait for {workflow}: it has no scheduled time in the window {window}";
    wait_time_before_date() =>
        "did not wait for its time, which is earlier than the logical date";
    awaited_workflow_deleted(workflow: Word) => "the workflow {workflow} was deleted",
        frozen Note "the workflow {workflow} was deleted";
    grant_missing(namespace: Word, workflow: Word) =>
        "namespace {namespace} no longer has a grant for workflow {workflow}; ask its owner";
    awaited_run_did_not_succeed(run: Word, workflow: Word) =>
        "run {run} of {workflow} did not succeed",
        frozen Note "run {run} of {workflow} did not succeed";
    awaited_run_did_not_fail(run: Word, workflow: Word) => "run {run} of {workflow} did not fail",
        frozen Note "run {run} of {workflow} did not fail";
    awaited_run_did_not_end(run: Word, workflow: Word) => "run {run} of {workflow} did not end",
        frozen Note "run {run} of {workflow} did not end";
    awaited_task_did_not_succeed(task: Word, run: Word, workflow: Word) =>
        "{task} in run {run} of {workflow} did not succeed",
        frozen Note "{task} in run {run} of {workflow} did not succeed";
    awaited_task_did_not_fail(task: Word, run: Word, workflow: Word) =>
        "{task} in run {run} of {workflow} did not fail",
        frozen Note "{task} in run {run} of {workflow} did not fail";
    awaited_task_did_not_end(task: Word, run: Word, workflow: Word) =>
        "{task} in run {run} of {workflow} did not end",
        frozen Note "{task} in run {run} of {workflow} did not end";
    upstream_date_not_complete(workflow: Word, state: Word, date: Word) =>
        "not started, because {workflow} is {state} for {date}; repair that date first";
    child_outcome_unknown() =>
        "not retried, because the sub-workflow has a lost task, whose outcome is unknown";
    child_outputs_too_large(bytes: Number, limit: Number) =>
        "the outputs are {bytes} bytes, over the limit of {limit}; store large values as artifacts",
        frozen Note "its outputs take {bytes} bytes; {limit} is the most: put less out, or keep it \
                     as artifacts";
    deadlock(run: Word, workflow: Word) =>
        "deadlock: run {run} of workflow {workflow} is ahead in the queue and waits for this run",
        frozen Note "run {run} of workflow {workflow} goes first, and waits for this one: neither \
                     would ever end";
    flow_replay_undeclared(calls: Text) =>
        "the flow was interrupted after calls that declare no `replay`: {calls}; `quorate decide` \
         can start it from the top, which repeats them";
    flow_call_interrupted(calls: Text) =>
        "the flow was interrupted during calls that may have taken effect: {calls}; check them \
         before you start it again, or declare `replay` or `on_lost`";
    flow_result_missing(calls: Text) =>
        "the flow was interrupted, and has no recorded result of these calls: {calls}; `quorate \
         decide` can start it from the top, which repeats them";
    flow_diverged(detail: Text) =>
        "the flow does not make its recorded calls: {detail}; move the clock, chance or a listing \
         into a task with replay=\"reuse\"";
    flow_restored() => "the cluster was restored, so the flow may have made calls that are not listed";
    skipped_by_task(task: Word) => "skipped by {task}";
    requirement_unmet(number: Number, tasks: Text) =>
        "entry {number} of `requires` is not met: {tasks}";
    no_setup_succeeded() => "no setup task succeeded";
    loop_empty() => "the loop has no items, or only skipped ones";
    reused(run: Word) => "reused from run {run}";
    disabled() => "disabled";
    not_selected() => "not selected";
    decided() => "by hand";
    decided_with_comment(comment: Text) => "by hand: {comment}";
    decided_by(by: Text) => "by {by}";
    decided_by_with_comment(by: Text, comment: Text) => "by {by}: {comment}";
    selected_none() => "selected no branch";
    selected(tasks: Text) => "selected {tasks}";
    selected_many(tasks: Text, more: Number) => "selected {tasks} and {more} more";

    // Why a task reached its dispatch timeout.
    dispatch_pool_missing(pool: Word) =>
        "not started in time: it waited for the pool {pool}, which does not exist",
        frozen Note "not begun in time: it waited for the pool {pool}, which does not exist";
    dispatch_pool_closed(pool: Word) =>
        "not started in time: it waited for a slot in pool {pool}, which is closed (0 slots)",
        frozen Note "not begun in time: it waited for a slot of the pool {pool}, which is closed: \
                     it has none";
    dispatch_pool_too_small(wanted: Number, pool: Word, slots: Number) =>
        "not started in time: it waited for {wanted} slots of the pool {pool}, which has {slots}",
        frozen Note "not begun in time: it waited for {wanted} slots of the pool {pool}, which has \
                     {slots}";
    dispatch_pool_full(pool: Word, taken: Number, slots: Number) =>
        "not started in time: it waited for a slot in pool {pool} ({taken} of {slots} in use)",
        frozen Note "not begun in time: it waited for a slot of the pool {pool}; {taken} of \
                     {slots} are taken";
    dispatch_active_limit(key: Word, limit: Number) =>
        "not started in time: it waited for a place under `{key}: {limit}`";
    dispatch_no_worker() => "not started in time: it waited for a worker, but no worker is live",
        frozen Note "not begun in time: it waited for a worker; none is live";
    dispatch_no_matching_worker(requirements: Text) =>
        "not started in time: it waited for a worker with {requirements}, but no worker matches",
        frozen Note "not begun in time: it waited for a worker with {requirements}; there is none";
    dispatch_no_eligible_worker() =>
        "not started in time: it waited for an eligible worker, but all matching workers are \
         drained or shutting down",
        frozen Note "not begun in time: it waited for a worker that takes tasks; those that suit \
                     are drained or leaving";
    dispatch_worker_unreachable(name: Word, worker: Word) =>
        "not started in time: it waited for worker {name}, which is unreachable and is the only \
         one that can resume the task; if that machine is permanently down, run: quorate worker \
         forget {worker}",
        frozen Note "not begun in time: it waited for the worker {name}, which cannot be reached: \
                     it goes on there, and begins nowhere else. If that machine is off for good: \
                     quorate worker forget {worker}";
    dispatch_no_worker_for_kind(kind: Word) =>
        "not started in time: it waited for a worker that can run {kind} tasks; there is none",
        frozen Note "not begun in time: it waited for a worker that can run {kind} tasks; there is \
                     none";
    dispatch_no_worker_for_namespace(namespace: Word) =>
        "not started in time: no matching worker may run tasks of namespace {namespace}";
    dispatch_slot_quota(namespace: Word, slots: Number) =>
        "not started in time: namespace {namespace} had reached its slots quota of {slots}";
    dispatch_job_pending() => "not started in time: it waited for its job",
        frozen Note "not begun in time: it waited for its job";
    dispatch_capacity_reserved() =>
        "not started in time: it waited for capacity that is not reserved for other tasks",
        frozen Note "not begun in time: it waited for room beside what is kept free for what comes \
                     due meanwhile";
    dispatch_no_slot() => "not started in time: it waited for a free slot",
        frozen Note "not begun in time: it waited for a free slot";
    dispatch_no_slot_with_labels(labels: Text) =>
        "not started in time: it waited for a free slot on a worker with {labels}",
        frozen Note "not begun in time: it waited for a free slot on a worker with {labels}";
    dispatch_no_resources_with_labels(resources: Text, labels: Text) =>
        "not started in time: it waited for a free slot and {resources} on a worker with {labels}",
        frozen Note "not begun in time: it waited for a free slot and {resources} on a worker with \
                     {labels}";
    dispatch_no_resources(resources: Text) =>
        "not started in time: it waited for a free slot and {resources}",
        frozen Note "not begun in time: it waited for a free slot and {resources}";

    // Why an attempt ended.
    outputs_too_large(bytes: Number, limit: Number) =>
        "the outputs are {bytes} bytes, over the limit of {limit}",
        frozen Attempt "the outputs take {bytes} bytes; {limit} is the most";
    skipped_itself(exit_code: Word) => "the script skipped the task with exit code {exit_code}";
    rescheduled() => "the script asked to be started again later";
    poll_found_nothing() => "the condition is not met yet";
    exited(exit_code: Word) => "exit code {exit_code}";
    exited_with_error(exit_code: Word, error: Text) => "exit code {exit_code}: {error}";
    signalled(signal: Word) => "signal {signal}";
    attempt_timed_out() => "timed out";
    attempt_lost() => "worker lost";
    out_of_memory() => "out of memory";
    exited_at_process_limit(exit_code: Word) => "exit code {exit_code}; reached its process limit";
    signalled_at_process_limit(signal: Word) => "signal {signal}; reached its process limit";
    job_abandoned() => "job abandoned",
        frozen Job "job abandoned";
    job_abandoned_with_comment(comment: Text) => "job abandoned: {comment}",
        frozen Job "job abandoned: {comment}";
    job_abandoned_by_with_comment(by: Text, comment: Text) => "job abandoned by {by}: {comment}",
        frozen Job "job abandoned by {by}: {comment}";
    job_abandoned_by(by: Text) => "job abandoned by {by}",
        frozen Job "job abandoned by {by}";
    job_worker_forgotten(worker: Word) => "job abandoned, because worker {worker} was forgotten",
        frozen Job "job abandoned, because worker {worker} was forgotten";

    // Why a run did not start.
    no_leader() => "the cluster had no leader at the scheduled time",
        frozen Start "nobody was there to start it";
    workflow_not_found(workflow: Word) => "workflow {workflow} not found",
        frozen Start "no workflow {workflow}";
    version_not_found(workflow: Word, version: Number) =>
        "workflow {workflow} has no version {version}",
        frozen Start "workflow {workflow} has no version {version}";
    bundle_not_found(bundle: Word) => "bundle {bundle} not found",
        frozen Start "bundle {bundle} not found";
    params_too_large(bytes: Number, limit: Number) =>
        "the parameters, variables and labels are {bytes} bytes, over the limit of {limit}",
        frozen Start "the parameters, variables and labels take {bytes} bytes; {limit} is the most";
    run_exists(run: Word) => "run {run} already exists",
        frozen Start "run {run} exists already";
    concurrency_limit(workflow: Word, limit: Number, run: Word) =>
        "workflow {workflow} is at its concurrency limit of {limit}; wait for run {run} or cancel \
         it",
        frozen Start "run {run} of workflow {workflow} is under way, and {limit} at once is the \
                      most: wait for it, or cancel it";
    queue_full(workflow: Word, limit: Number) =>
        "the queue of workflow {workflow} is full ({limit} runs); cancel some queued runs",
        frozen Start "{limit} runs of workflow {workflow} wait already, the most: cancel some";
    task_not_reusable(position: Number) =>
        "the task at position {position} cannot be reused or used as a starting task",
        frozen Start "the task at position {position} cannot be what the run has behind it or \
                      begins with";
    invalid_workflow(detail: Text) => "invalid workflow: {detail}",
        frozen Start "the workflow is not valid: {detail}";
    run_rejected() => "the run was rejected",
        frozen Start "the run was rejected";

    // Why a schedule skipped a time.
    paused_by_file() => "the workflow file has `paused: true`",
        frozen Pause "the workflow file has `paused: true`";
    schedules_off() => "schedules are off in this namespace";
    time_missed() => "the cluster had no leader, and catchup leaves the time out";
    time_paused() => "the schedule was paused, and catchup leaves the time out";
    time_beyond_catch_up() => "it is outside the catch-up window or limit";
    time_has_run() => "the date already has a run";
    time_excluded(calendar: Word) => "calendar {calendar} excludes it";
    time_removed() => "a new workflow version removed this scheduled time";
    time_already_run() =>
        "it was shifted from a day that already had its run before the calendar excluded it";

    // Why a date is overdue.
    overdue_failed(workflow: Word, date: Word) =>
        "{workflow} has failed for {date}; fix the cause, and run `quorate repair {workflow} --from \
         {date} --downstream`";
    overdue_no_task(workflow: Word, task: Word, upstream: Word) =>
        "{workflow} is triggered by task {task} of {upstream}, which does not exist; correct the trigger";
    overdue_missing(workflow: Word, date: Word) =>
        "{workflow} has no run for {date}; run `quorate repair {workflow} --from {date} --downstream`";
    overdue_incomplete(workflow: Word, date: Word) =>
        "some tasks of {workflow} have not run for {date}; run `quorate repair {workflow} --from \
         {date} --downstream`";
    overdue_stale(workflow: Word, date: Word) =>
        "{workflow} is stale for {date}; run `quorate repair {workflow} --from {date} --downstream`";
    overdue_running(workflow: Word, date: Word, run: Word) =>
        "{workflow} has not finished {date}; see `quorate why {run}`";
    overdue_workflow_paused(workflow: Word, date: Word) =>
        "{workflow} is paused; run `quorate resume workflow/{workflow}`, and then `quorate repair \
         {workflow} --from {date} --downstream`";
    overdue_schedule_paused(schedule: Word, workflow: Word, date: Word) =>
        "schedule {schedule} is paused; run `quorate schedule resume {schedule}`, and then `quorate \
         repair {workflow} --from {date} --downstream`";
    overdue_not_started(workflow: Word, date: Word) =>
        "nothing has started {workflow} for {date}; run `quorate backfill {workflow} --at {date}`";
    overdue_too_soon(workflow: Word, date: Word) =>
        "it reads {workflow}, which is not due until {date}; raise `fresh_within`";
    overdue_no_update(workflow: Word, date: Word) =>
        "the assets of {workflow} have started no run since {date}; see `quorate ls assets`";
    overdue_no_workflow(workflow: Word) => "it reads {workflow}, which does not exist; apply that workflow";
    overdue_elsewhere(workflow: Word, date: Word) =>
        "{workflow} is not complete for {date}; ask the owners of that namespace";

    // Why a `for_each` or a wait is invalid.
    for_each_on_switch() => "a switch cannot use `for_each`",
        frozen Definition "a switch chooses once";
    for_each_without_parallelism() => "the parallelism must be at least 1",
        frozen Definition "none may be under way at once; 1 is the least";
    too_many_items(count: Number, limit: Number) => "{count} items, over the limit of {limit}",
        frozen Definition "{count} items; {limit} is the most";
    items_too_large(bytes: Number, limit: Number) =>
        "the items are {bytes} bytes, over the limit of {limit}",
        frozen Definition "its items take {bytes} bytes; {limit} is the most";
    item_settings_too_large(bytes: Number, limit: Number) =>
        "the settings copied to each item are {bytes} bytes, over the limit of {limit}",
        frozen Definition "labels, artifacts and the like take {bytes} bytes; {limit} is the most";
    poll_without_worker() => "only a task that runs on a worker can poll",
        frozen Definition "no worker carries it out, so it cannot look again";
    poll_too_frequent() => "the poll interval must be at least 1s",
        frozen Definition "a second is the shortest time from one look to the next";
    wait_malformed(limit: Number) => "the condition is incomplete or has more than {limit} terms",
        frozen Definition "its condition is not whole, or has more than {limit} terms";
    sensor_without_interval() => "a sensor needs a poll interval",
        frozen Definition "a worker has to look for something, and it does not say how often";
    wait_without_timeout() => "a wait for a sensor or another workflow needs a timeout",
        frozen Definition "it waits for what may never come, and has no timeout";
    wait_expression_too_long() => "an expression in the condition is too long",
        frozen Definition "one of its texts is too long";
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    #[test]
    fn frozen_sentences_never_change() {
        let all: Vec<_> = CATALOG.iter().filter_map(|declared| Some(declared.frozen?.1)).collect();
        assert_eq!(Sha256::digest(all.join("\n"))[..4], [252, 105, 229, 121]);
    }
}
