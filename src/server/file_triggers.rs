//! File triggers: start a run when a file arrives on this machine.
//!
//! Each server polls independently and identifies a file by its path, size and modification time. A
//! file therefore starts one run, even if several servers see it on a shared disk or one sees it
//! again after a restart. Files that arrived while the cluster was down also start one run, because
//! a trigger remembers the last thousand files that started runs.
//!
//! A file blocked by a concurrency limit or by the cap on unfinished runs is retried. The trigger
//! records the reason for that and for any other rejection.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_api::spec::{Event, one_line, run_of_event};
use quorate_model::command::RefuseEvent;
use quorate_model::plan::ResolvedTrigger;
use quorate_model::workflow::EventSource;
use quorate_model::{
    Command, DurationMs, Rejection, Request, RunId, SettingKind, Settings, State, TriggerName,
    TriggerState, UnixMs,
};
use quorate_raft::{Node, platform};
use quorate_runtime::glob::{Directories, find_files};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use uuid::Uuid;

use super::caps::Caps;

/// How often to check which triggers are due.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// Files changed longer ago than this start no run. By then, users have noticed that it is missing.
const AGE_MAX: DurationMs = DurationMs(7 * 24 * 3_600_000);

/// The age limit for a trigger that has already evicted files from its memory. It is well under the
/// one-day lifetime of idempotency keys, which then prevent duplicates.
const AGE_MAX_UNKNOWN: DurationMs = DurationMs(20 * 3_600_000);

/// Timeout of a proposal.
const DEADLINE: Duration = Duration::from_secs(5);

/// A trigger's next poll time, and the files that it has already handled.
type PollState = (Instant, BTreeSet<String>);

/// Polls for files until the node stops.
pub(crate) async fn watch(node: Node, caps: Arc<Caps>, stop: CancellationToken) {
    let mut polls: BTreeMap<TriggerName, PollState> = BTreeMap::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_EVERY) => {}
        }
        let (found, vars) = node.with_state(triggers);
        polls.retain(|id, _| found.iter().any(|(known, ..)| known == id));
        for (id, trigger, state) in found {
            let now = Instant::now();
            let (due, handled) = polls.entry(id).or_insert_with(|| (now, BTreeSet::new()));
            if *due <= now {
                *due = now + poll(&node, &caps, &trigger, &state, &vars, handled).await;
            }
        }
    }
}

/// Returns the file triggers with their state, and the variables.
fn triggers(state: &State) -> (Vec<(TriggerName, ResolvedTrigger, TriggerState)>, Settings) {
    let found = state.file_triggers().filter_map(|id| {
        let known = state.workflows().get(&id.0)?.triggers.get(&id.1)?.clone();
        Some((id.clone(), ResolvedTrigger::find(state, &id.0, &id.1)?, known))
    });
    (found.collect(), state.settings(SettingKind::Variable))
}

/// Starts a run for each new file. Returns the delay until the next poll.
async fn poll(
    node: &Node,
    caps: &Caps,
    trigger: &ResolvedTrigger,
    known: &TriggerState,
    vars: &Settings,
    handled: &mut BTreeSet<String>,
) -> Duration {
    let Some(EventSource::File { path, unchanged_for, every }) =
        trigger.definition().map(|definition| definition.source.clone())
    else {
        return POLL_EVERY;
    };
    let files = match platform::blocking(move || find_files(&path, Directories::WithSlash)).await {
        Ok(Ok(files)) => files,
        Ok(Err(reason)) => {
            record_refusal(node, trigger, reason, false).await;
            return Duration::from_millis(every.0);
        }
        Err(_) => return Duration::from_millis(every.0),
    };
    let now = unix_ms(SystemTime::now());
    let since = known.since.at;
    let age_max = if known.may_have_evicted() { AGE_MAX_UNKNOWN } else { AGE_MAX };
    let oldest = since.max(UnixMs(now.0.saturating_sub(age_max.0)));
    let (mut seen, mut late, mut blocked_keys) = (BTreeSet::new(), 0, BTreeSet::new());
    for (file, metadata) in files {
        let seconds = u64::try_from(metadata.ctime()).unwrap_or_default();
        let nanoseconds = u64::try_from(metadata.ctime_nsec()).unwrap_or_default();
        let changed = UnixMs(seconds.saturating_mul(1_000) + nanoseconds / 1_000_000);
        let modified = metadata.modified().map_or(changed, unix_ms);
        let name = format!("{} {} {}", file.display(), metadata.len(), modified);
        // Ignore files that predate the trigger or may still be changing.
        if changed < since || now.since(changed) < unchanged_for {
            continue;
        }
        let has_started = handled.contains(&name) || known.has_started_run(&name);
        if has_started {
            seen.insert(name);
            continue;
        }
        let about = json!({"path": file, "size": metadata.len()});
        let is_accepted = trigger.accepts(&about);
        if is_accepted == Ok(false) || changed < oldest {
            late += u32::from(is_accepted != Ok(false));
            seen.insert(name);
            continue;
        }
        let event = Event { about, id: name.clone(), logical_time: now, since: now, depth: 0 };
        let is_handled = match is_accepted {
            Ok(_) => start(node, caps, trigger, event, vars, &mut blocked_keys).await,
            Err(error) => record_refusal(node, trigger, error.to_string(), false).await,
        };
        if is_handled {
            seen.insert(name);
        }
    }
    *handled = seen;
    if late > 0 {
        let (workflow, trigger, hours) = (&trigger.workflow, &trigger.name, age_max.0 / 3_600_000);
        warn!(
            %workflow, %trigger, files = late,
            "file trigger ignored files last changed more than {hours} hours ago"
        );
    }
    Duration::from_millis(every.0)
}

/// Starts a run for an event, unless one exists. Returns `false` if it should be retried.
/// `blocked_keys` holds the concurrency keys found blocked during this poll. Only the first file
/// per blocked key is proposed, because every proposal costs a log entry.
async fn start(
    node: &Node,
    caps: &Caps,
    trigger: &ResolvedTrigger,
    event: Event,
    vars: &Settings,
    blocked_keys: &mut BTreeSet<String>,
) -> bool {
    let key = Some(event.key(trigger));
    let start = match run_of_event(trigger, RunId(Uuid::now_v7()), event, vars) {
        Ok(start) => start,
        Err(found) => return record_refusal(node, trigger, one_line(found), false).await,
    };
    let concurrency_key = start.concurrency_key.clone();
    if blocked_keys.contains(&concurrency_key) {
        return false;
    }
    let request = Request { key, ..Command::StartRun(Box::new(start)).into() };
    if let Err(reason) = node.with_state(|state| caps.check(state, &request.command)) {
        blocked_keys.insert(concurrency_key);
        record_refusal(node, trigger, reason, false).await;
        return false;
    }
    let rejection = match node.propose(request, DEADLINE).await {
        Ok(committed) => committed.answer.reply.err(),
        Err(error) => {
            debug!(%error, "could not start a run for a file; will retry");
            return false;
        }
    };
    let Some(rejection) =
        rejection.filter(|error| !matches!(error, Rejection::EventRepeated { .. }))
    else {
        return true;
    };
    let is_retryable =
        matches!(rejection, Rejection::RunSkipped { .. } | Rejection::QueueFull { .. });
    if is_retryable {
        blocked_keys.insert(concurrency_key);
    }
    let is_recorded =
        record_refusal(node, trigger, rejection.to_string(), rejection.is_intended()).await;
    is_recorded && !is_retryable
}

/// Records on the trigger why no run started, unless that reason is already recorded. Returns
/// `false` if the proposal fails.
async fn record_refusal(
    node: &Node,
    trigger: &ResolvedTrigger,
    reason: String,
    is_meant: bool,
) -> bool {
    let (workflow, name) = (trigger.workflow.clone(), trigger.name.clone());
    warn!(%workflow, trigger = %name, %reason, "file trigger did not start a run");
    let is_recorded = node.with_state(|state| state.has_recent_refusal(&workflow, &name, &reason));
    let refuse = RefuseEvent { workflow, trigger: name, reason, is_meant };
    is_recorded || node.propose(Command::RefuseEvent(refuse).into(), DEADLINE).await.is_ok()
}

fn unix_ms(at: SystemTime) -> UnixMs {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
