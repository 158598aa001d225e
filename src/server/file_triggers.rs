//! File triggers: start a run when a file arrives on this machine or in a bucket.
//!
//! Each server polls independently and identifies a file by its path, size and modification time. A
//! file therefore starts one run, even if several servers see it on a shared disk or one sees it
//! again after a restart. Files that arrived while the cluster was down also start one run, because
//! a trigger remembers the last thousand files that started runs.
//!
//! A file that starts no run is tried again, and the trigger records the reason. A refused file
//! holds up no other file, but goes first once the cause is fixed.
//!
//! Only the leader polls a bucket, because all servers would see the same objects.

mod objects;
mod refused;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_api::spec::{Event, one_line, quiet_period, run_of_event};
use quorate_model::command::RefuseEvent;
use quorate_model::plan::ResolvedTrigger;
use quorate_model::workflow::EventSource;
use quorate_model::{
    Command, DurationMs, Namespace, Rejection, Request, RunId, SettingKind, Settings, State,
    TriggerName, TriggerState, UnixMs,
};
use quorate_raft::{Node, platform};
use quorate_runtime::glob::{self, Directories, Excluded};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use uuid::Uuid;

use super::caps::Caps;
use crate::safeguard;
pub(crate) use objects::Lister;
use refused::Refused;

/// How often to check which triggers are due.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// Files changed longer ago than this start no run. By then, users have noticed that it is missing.
const AGE_MAX: DurationMs = DurationMs(7 * 24 * 3_600_000);

/// The age limit for a trigger that has already evicted files from its memory. It is well under the
/// one-day lifetime of idempotency keys, which then prevent duplicates.
const AGE_MAX_UNKNOWN: DurationMs = DurationMs(20 * 3_600_000);

/// Timeout of a proposal.
const DEADLINE: Duration = Duration::from_secs(5);

/// The most polls of buckets at a time.
const LISTINGS_MAX: usize = 16;

/// A bucket may be unreachable for this long before its trigger reports an error.
const OUTAGE_MAX: Duration = Duration::from_secs(300);

/// Returns the paths that this machine hides from the tasks of a namespace. Blocks.
pub type HiddenPaths = Arc<dyn Fn(&Namespace) -> std::io::Result<Vec<PathBuf>> + Send + Sync>;

/// The place that a loop polls.
#[derive(Clone, Copy)]
enum Source<'a> {
    Disk(&'a HiddenPaths),
    Bucket(&'a Lister),
}

/// A match of a trigger's pattern.
struct Arrival {
    file: PathBuf,
    /// The id of the event.
    name: String,
    size: u64,
    changed: UnixMs,
    shape: Shape,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    File,
    Folder,
    /// An object is complete when it appears.
    Object,
    /// A folder in a bucket.
    Prefix,
}

impl Arrival {
    /// Returns the value of `event` in templates.
    fn about(&self) -> serde_json::Value {
        json!({"path": self.file.to_string_lossy(), "size": self.size})
    }

    fn on_disk((file, metadata): (PathBuf, Metadata)) -> Self {
        let (changed, size) = (change_time(&metadata), metadata.len());
        let modified = metadata.modified().map_or(changed, unix_ms);
        let name = format!("{} {size} {modified}", file.display());
        let shape = if metadata.is_dir() { Shape::Folder } else { Shape::File };
        Self { file, name, size, changed, shape }
    }
}

/// The result of offering a file to its trigger.
enum Verdict {
    /// The file has a run, or needs none.
    Handled,
    /// The run must wait for room, or for a leader.
    Blocked,
    /// The run cannot start until someone fixes the cause.
    Refused(String),
}

/// The findings of a trigger's last poll.
#[derive(Debug, Default)]
struct LastPoll {
    /// The events that need no more attention.
    handled: BTreeSet<String>,
    /// The other events, each with the time of its file's last change.
    waiting: BTreeMap<String, UnixMs>,
    refused: Refused,
    /// The read errors that are already in the server's log.
    unreadable: BTreeSet<String>,
    /// Since when the bucket has been unreachable.
    outage: Option<Instant>,
    /// The paths that the search left out.
    excluded: Excluded,
}

/// Polls for files until the node stops.
pub(crate) async fn watch(
    node: Node,
    caps: Arc<Caps>,
    lister: Lister,
    hidden: HiddenPaths,
    stop: CancellationToken,
) {
    let both = async {
        // Separate loops, so that slow services do not delay the triggers on local files.
        tokio::join!(
            poll_all(&node, &caps, Source::Disk(&hidden)),
            poll_all(&node, &caps, Source::Bucket(&lister))
        )
    };
    stop.run_until_cancelled(both).await;
}

/// Polls the triggers of one source.
async fn poll_all(node: &Node, caps: &Caps, source: Source<'_>) {
    let is_bucket = matches!(source, Source::Bucket(_));
    // A trigger has `None` while its poll is running or queued.
    let mut polls: BTreeMap<TriggerName, Option<(Instant, LastPoll)>> = BTreeMap::new();
    let turns = &Semaphore::new(if is_bucket { LISTINGS_MAX } else { 1 });
    let (mut running, mut tick) = (FuturesUnordered::new(), Instant::now() + POLL_EVERY);
    loop {
        tokio::select! {
            Some((id, next)) = running.next() => {
                polls.insert(id, Some(next));
                continue;
            }
            () = tokio::time::sleep_until(tick) => {}
        }
        let now = Instant::now();
        tick = now + POLL_EVERY;
        if is_bucket && !node.leadership().borrow().leads {
            continue;
        }
        let (found, vars) = node.with_state(|state| triggers(state, is_bucket));
        polls.retain(|id, idle| idle.is_none() || found.iter().any(|(known, ..)| known == id));
        for (id, trigger, state) in found {
            let idle = polls.entry(id.clone()).or_insert_with(|| Some((now, LastPoll::default())));
            let Some((_, mut last)) = idle.take_if(|(due, _)| *due <= now) else { continue };
            let vars = vars.clone();
            running.push(async move {
                let _turn = turns.acquire().await;
                let delay = poll(node, caps, source, &trigger, &state, &vars, &mut last).await;
                (id, (now + delay, last))
            });
        }
    }
}

/// Returns the file triggers with their state, and the variables.
fn triggers(
    state: &State,
    on_buckets: bool,
) -> (Vec<(TriggerName, ResolvedTrigger, TriggerState)>, Settings) {
    let found = state.file_triggers().filter_map(|id| {
        let trigger = ResolvedTrigger::find(state, &id.0, &id.1)?;
        trigger.definition().filter(|it| it.s3.is_some() == on_buckets)?;
        let known = state.workflows().get(&id.0)?.triggers.get(&id.1)?.clone();
        Some((id.clone(), trigger, known))
    });
    (found.collect(), state.settings(SettingKind::Variable))
}

/// Starts a run for each new file. Returns the delay until the next poll.
async fn poll(
    node: &Node,
    caps: &Caps,
    source: Source<'_>,
    trigger: &ResolvedTrigger,
    known: &TriggerState,
    vars: &Settings,
    last: &mut LastPoll,
) -> Duration {
    let Some(EventSource::File { path, unchanged_for, every }) =
        trigger.definition().map(|definition| definition.source.clone())
    else {
        return POLL_EVERY;
    };
    // Read the clock first, so that a slow search cannot make a file look older.
    let now = unix_ms(SystemTime::now());
    let files = match source {
        Source::Bucket(to) => search_bucket(node, to, trigger, &path, &mut last.outage).await,
        Source::Disk(hidden) => search(node, hidden, trigger, path, last).await,
    };
    let Some(files) = files else {
        return Duration::from_millis(every.0);
    };
    last.refused.keep_only(&files, known, now);
    let mut ready = settled(files, known, (unchanged_for, every), now, last).await;
    drop_late(&mut ready, trigger, known, now, last);
    let mut blocked_keys = BTreeSet::new();
    for arrival in last.refused.turn(ready, trigger.version) {
        let (about, at) = (arrival.about(), quorate_api::time::now());
        let verdict = match trigger.accepts(&about) {
            Ok(false) => Verdict::Handled,
            Err(error) => Verdict::Refused(error.to_string()),
            Ok(true) if arrival.file.to_str().is_none() => {
                Verdict::Refused(glob::not_utf8(&arrival.file))
            }
            Ok(true) => {
                let id = arrival.name.clone();
                let event = Event { about, id, logical_time: at, since: at, depth: 0 };
                start(node, caps, trigger, event, vars, &mut blocked_keys).await
            }
        };
        match verdict {
            Verdict::Handled => last.handled.extend([arrival.name]),
            Verdict::Blocked => last.refused.note_blocked(&arrival.name),
            Verdict::Refused(reason) if last.refused.has_reason(&arrival.name, &reason) => {}
            Verdict::Refused(reason) => {
                // The recorded reason omits the file, so that many files make one record.
                let (workflow, file) = (&trigger.workflow, &arrival.file);
                warn!(%workflow, trigger = %trigger.name, ?file, "file trigger refused a file");
                if record_refusal(node, trigger, reason.clone(), false).await {
                    last.refused.note(arrival.name, reason);
                }
            }
        }
        tokio::task::yield_now().await;
    }
    Duration::from_millis(every.0)
}

/// Returns the files that have stopped changing, and have no run yet.
async fn settled(
    files: Vec<Arrival>,
    known: &TriggerState,
    (unchanged_for, every): (DurationMs, DurationMs),
    now: UnixMs,
    last: &mut LastPoll,
) -> Vec<Arrival> {
    let quiet = if unchanged_for.0 == 0 { quiet_period(every) } else { unchanged_for };
    let (handled, waiting) = (std::mem::take(&mut last.handled), std::mem::take(&mut last.waiting));
    let mut ready = Vec::new();
    for arrival in files {
        let Arrival { file, name, changed, shape, .. } = &arrival;
        // A corrected `when` moves `since` past the files on which the old condition failed.
        if *changed < known.since.at && !last.refused.contains(name) {
            continue;
        }
        if handled.contains(name) || known.has_started_run(name) {
            last.refused.remove(name);
            last.handled.insert(arrival.name);
            continue;
        }
        let latest = last_change_in(file, *shape, &last.excluded).await.max(*changed);
        last.waiting.insert(name.clone(), latest);
        // A file server's clock may be behind ours. If a poll fits in the quiet period, then also
        // require that the last poll saw the same file.
        let is_recent =
            now.since(latest) < quiet || every <= quiet && waiting.get(name) != Some(&latest);
        if !is_recent || (*shape == Shape::Object && unchanged_for.0 == 0) {
            ready.push(arrival);
        }
    }
    ready
}

/// Gives up the files that are too old, unless they are known to wait for a fix.
fn drop_late(
    ready: &mut Vec<Arrival>,
    trigger: &ResolvedTrigger,
    known: &TriggerState,
    now: UnixMs,
    last: &mut LastPoll,
) {
    let age_max = if known.may_have_evicted() { AGE_MAX_UNKNOWN } else { AGE_MAX };
    let is_late =
        |it: &mut Arrival| now.since(it.changed) > age_max && !last.refused.contains(&it.name);
    let mut late: Vec<_> = ready.extract_if(.., is_late).collect();
    last.handled.extend(late.iter().map(|it| it.name.clone()));
    late.retain(|it| trigger.accepts(&it.about()).unwrap_or(true));
    if let Some(Arrival { file: first, .. }) = late.first() {
        let (workflow, trigger, hours) = (&trigger.workflow, &trigger.name, age_max.0 / 3_600_000);
        warn!(
            %workflow, %trigger, files = late.len(), ?first,
            "file trigger ignored files last changed more than {hours} hours ago"
        );
    }
}

/// Returns the matches of `path`, or `None` if the search fails. Logs the read errors that are new
/// since the `last` poll.
async fn search(
    node: &Node,
    hidden: &HiddenPaths,
    trigger: &ResolvedTrigger,
    path: String,
    last: &mut LastPoll,
) -> Option<Vec<Arrival>> {
    let (hidden, namespace) = (Arc::clone(hidden), trigger.workflow.namespace());
    let find = move || {
        let paths = hidden(&namespace).map_err(|error| format!("cannot watch {path}: {error}"))?;
        let excluded = Excluded::new(&paths);
        if excluded.blocks(Path::new(&path)) {
            return Err(format!(
                "cannot watch {path}: the server hides this path from tasks; use another folder"
            ));
        }
        Ok((glob::find_visible(&path, Directories::WithSlash, &excluded)?, excluded))
    };
    match platform::blocking(find).await.ok()? {
        Ok((found, excluded)) => {
            let (workflow, trigger) = (&trigger.workflow, &trigger.name);
            for reason in found.unreadable.difference(&last.unreadable) {
                warn!(%workflow, %trigger, %reason, "file trigger may miss files");
            }
            (last.unreadable, last.excluded) = (found.unreadable, excluded);
            Some(found.files.into_iter().map(Arrival::on_disk).collect())
        }
        Err(reason) => {
            record_refusal(node, trigger, reason, false).await;
            None
        }
    }
}

/// Returns the matches of an `s3://` path, or `None` if the search fails.
async fn search_bucket(
    node: &Node,
    lister: &Lister,
    trigger: &ResolvedTrigger,
    path: &str,
    outage: &mut Option<Instant>,
) -> Option<Vec<Arrival>> {
    let (workflow, settings) = (&trigger.workflow, trigger.definition()?.s3.0.as_ref()?);
    let since = outage.take().unwrap_or_else(Instant::now);
    let failure = match lister.find(node, workflow, path, settings).await {
        Ok(found) => return Some(found),
        Err(failure) => failure,
    };
    *outage = Some(since);
    let reason = format!("cannot list {path}: {}", failure.message());
    if failure.is_transient() && since.elapsed() < OUTAGE_MAX {
        warn!(%workflow, trigger = %trigger.name, %reason, "file trigger will try again");
    } else {
        record_refusal(node, trigger, reason, false).await;
    }
    None
}

/// Returns the time of the last change under a folder, or zero for any other shape.
async fn last_change_in(folder: &Path, shape: Shape, excluded: &Excluded) -> UnixMs {
    if shape != Shape::Folder {
        return UnixMs(0);
    }
    let (folder, excluded) = (folder.to_owned(), excluded.clone());
    let latest = move || {
        glob::contents(&folder, &excluded).iter().map(change_time).fold(UnixMs(0), Ord::max)
    };
    platform::blocking(latest).await.unwrap_or(UnixMs(u64::MAX))
}

/// Returns the ctime, which a copy tool cannot set back as it can the modification time.
fn change_time(metadata: &Metadata) -> UnixMs {
    let seconds = u64::try_from(metadata.ctime()).unwrap_or_default();
    let nanoseconds = u64::try_from(metadata.ctime_nsec()).unwrap_or_default();
    UnixMs(seconds.saturating_mul(1_000) + nanoseconds / 1_000_000)
}

/// Starts a run for an event, unless one exists.
/// `blocked_keys` holds the concurrency keys found blocked during this poll. Only the first file
/// per blocked key is proposed, because every proposal costs a log entry.
async fn start(
    node: &Node,
    caps: &Caps,
    trigger: &ResolvedTrigger,
    event: Event,
    vars: &Settings,
    blocked_keys: &mut BTreeSet<String>,
) -> Verdict {
    let key = Some(event.key(trigger));
    let start = run_of_event(trigger, RunId(Uuid::now_v7()), event, vars).map_err(one_line);
    let start = match start.and_then(|it| safeguard::check_triggered(node, &it).map(|()| it)) {
        Ok(start) => start,
        Err(reason) => return Verdict::Refused(reason),
    };
    let concurrency_key = start.concurrency_key.clone();
    if blocked_keys.contains(&concurrency_key) {
        return Verdict::Blocked;
    }
    let request = Request { key, ..Command::StartRun(Box::new(start)).into() };
    if let Err(reason) = node.with_state(|state| caps.check(state, &request.command)) {
        blocked_keys.insert(concurrency_key);
        record_refusal(node, trigger, reason, false).await;
        return Verdict::Blocked;
    }
    let rejection = match node.propose(request, DEADLINE).await {
        Ok(committed) => committed.answer.reply.err(),
        Err(error) => {
            debug!(%error, "could not start a run for a file; will retry");
            blocked_keys.insert(concurrency_key);
            return Verdict::Blocked;
        }
    };
    let Some(rejection) =
        rejection.filter(|error| !matches!(error, Rejection::EventRepeated { .. }))
    else {
        return Verdict::Handled;
    };
    if !matches!(rejection, Rejection::RunSkipped { .. } | Rejection::QueueFull { .. }) {
        return Verdict::Refused(rejection.to_string());
    }
    blocked_keys.insert(concurrency_key);
    record_refusal(node, trigger, rejection.to_string(), rejection.is_intended()).await;
    Verdict::Blocked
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
