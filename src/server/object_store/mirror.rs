//! The leader's loops, which make the store hold exactly the files that retention keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt as _, future};
use quorate_model::{Event, LogIndex, RunId, WorkerId};
use quorate_raft::{HistoryError, HistoryQuery, Node};
use quorate_runtime::http::failure::Failure;
use quorate_runtime::output::retention::{Advisor as _, Part, Verdict};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::progress::{self, Progress};
use super::queue::{GATHER, Lane, Queue};
use super::upload::{self, Memo, Uploader};
use super::{layout, lock};

/// The time between scans, which also find objects that someone has deleted.
const SCAN_EVERY: Duration = Duration::from_secs(24 * 3_600);

/// The time between scans while the history has gaps.
const RESCAN_AFTER: Duration = Duration::from_secs(300);

/// The pause after a failure. A failed upload keeps its slot this long, which limits the rate of
/// requests during an outage.
const PAUSE: Duration = Duration::from_secs(1);

/// How many runs are loaded or judged in one step.
const STEP_RUNS: usize = 500;

/// How many runs are deleted at a time, after one confirmation.
const DELETED_RUNS_MAX: usize = 8;

/// The progress stops advancing while more runs are pending.
const NAMED_RUNS_MAX: usize = 10_000;

/// The pause after a sweep is this many times as long as judging took, up to the maximum.
const SWEEP_FACTOR: u32 = 100;
const SWEEP_PAUSE_MAX: Duration = Duration::from_secs(15 * 60);

#[derive(Default)]
struct Books {
    queue: Queue,
    /// The folders that may have objects.
    folders: BTreeSet<(RunId, Part)>,
    /// The runs to try again if a worker returns.
    absent: BTreeMap<WorkerId, BTreeSet<RunId>>,
    /// Since when the queue may have lacked runs. A scan ends this.
    unsure_since: Option<Instant>,
    has_missed_events: bool,
}

struct Mirror<'a> {
    uploader: &'a Arc<Uploader>,
    node: &'a Node,
    books: Mutex<Books>,
}

/// Runs until it is dropped.
pub(super) async fn run(uploader: &Arc<Uploader>) {
    let (node, unsure_since) = (uploader.retainer.node(), Some(Instant::now()));
    let mirror =
        Mirror { uploader, node, books: Books { unsure_since, ..Books::default() }.into() };
    tokio::join!(
        mirror.listen(node.events()),
        Box::pin(mirror.dispatch()),
        Box::pin(mirror.keep_scanning()),
        Box::pin(mirror.keep_sweeping()),
        Box::pin(mirror.publish()),
        mirror.measure_lag(),
    );
}

impl Mirror<'_> {
    /// Changes the books, and updates the metric.
    fn edit<T>(&self, change: impl FnOnce(&mut Books) -> T) -> T {
        let mut books = lock(&self.books);
        let result = change(&mut books);
        let pending = books.queue.runs().len().max(books.unsure_since.is_some().into());
        self.uploader.retainer.uploads.update(|report| report.pending_runs = pending as u64);
        result
    }

    fn add_backlog(&self, runs: impl IntoIterator<Item = RunId>) {
        self.edit(|books| runs.into_iter().for_each(|run| books.queue.add(run, Lane::Backlog)));
    }

    fn request_scan(&self) {
        self.edit(|books| {
            books.has_missed_events = true;
            books.unsure_since.get_or_insert_with(Instant::now);
        });
    }

    /// Returns `None` if the cluster has forgotten the worker.
    fn is_live(&self, worker: WorkerId) -> Option<bool> {
        self.node.with_state(|state| Some(state.workers().get(&worker)?.is_live()))
    }

    async fn listen(&self, mut events: broadcast::Receiver<(LogIndex, Event)>) {
        loop {
            match events.recv().await.map(|(_, event)| event) {
                Ok(Event::Run(run)) => self.edit(|books| books.queue.add(run, Lane::Fresh)),
                Ok(Event::Task(task)) => self.edit(|books| books.queue.add(task.run, Lane::Fresh)),
                Ok(Event::Worker(worker)) if self.is_live(worker) != Some(false) => {
                    self.add_backlog(self.edit(|it| it.absent.remove(&worker)).unwrap_or_default());
                }
                Ok(_) => {}
                Err(RecvError::Lagged(_)) => self.request_scan(),
                Err(RecvError::Closed) => return,
            }
        }
    }

    async fn dispatch(&self) {
        let (mut uploads, mut memos) = (JoinSet::new(), BTreeMap::new());
        loop {
            while let Some(run) = self.edit(|books| books.queue.start()) {
                let memo = memos.remove(&run).unwrap_or_default();
                uploads.spawn(upload_once(Arc::clone(self.uploader), run, memo));
            }
            let (run, mut memo, has_failed) = tokio::select! {
                Some(Ok(ended)) = uploads.join_next() => ended,
                () = sleep(GATHER) => continue,
            };
            memo.absent.retain(|&worker| self.is_live(worker) == Some(false));
            self.edit(|books| {
                books.queue.finish(run, has_failed);
                books.folders.extend(memo.kinds.iter().map(|&kind| (run, kind)));
                for &worker in &memo.absent {
                    books.absent.entry(worker).or_default().insert(run);
                }
            });
            if memo.is_live && !memo.kinds.is_empty() {
                memos.insert(run, memo);
            }
        }
    }

    async fn keep_scanning(&self) {
        let (mut due, mut backoff) = (Instant::now(), PAUSE);
        loop {
            sleep(PAUSE).await;
            if !self.edit(|it| std::mem::take(&mut it.has_missed_events)) && Instant::now() < due {
                continue;
            }
            due = Instant::now();
            match self.scan().await {
                Ok(has_gaps) => {
                    self.edit(|it| it.unsure_since.take_if(|_| !it.has_missed_events));
                    due += if has_gaps { RESCAN_AFTER } else { SCAN_EVERY };
                    backoff = PAUSE;
                }
                Err(reason) => {
                    self.uploader.retainer.uploads.fail("list the stored runs", &reason);
                    due += backoff;
                    backoff = (2 * backoff).min(30 * PAUSE);
                }
            }
        }
    }

    /// Queues each run whose objects differ from its record. Returns whether the history had gaps.
    async fn scan(&self) -> Result<bool, String> {
        let uploader = self.uploader;
        // Live runs come first, because a run moves from the state to the history.
        let live: Vec<RunId> = self.node.with_state(|it| it.runs().keys().copied().collect());
        let has_gaps = uploader.on_disk(|node| node.history().is_missing_runs()).await?;
        let mut found: BTreeMap<RunId, u64> = BTreeMap::new();
        let mut objects = uploader.bucket.list(&layout::runs(&uploader.cluster));
        while let Some(object) = objects.next().await {
            let (key, size) = object.map_err(|failure| failure.message().to_owned())?;
            let Some((run, kind)) = layout::owner(&key) else { continue };
            *found.entry(run).or_default() ^= layout::fingerprint(&key, Some(size));
            lock(&self.books).folders.insert((run, kind));
        }
        let (mut runs, mut before) = (live, None);
        loop {
            let listed = Vec::from_iter(runs.iter().map(|run| (*run, found.remove(run))));
            self.add_backlog(uploader.on_disk(move |node| differing(node, listed)).await?);
            let query =
                HistoryQuery { before, limit: STEP_RUNS, children: true, ..Default::default() };
            let page = uploader.on_disk(move |node| node.history().summaries(&query)).await?;
            let Some(last) = page.last() else { return Ok(has_gaps) };
            before = Some((last.created_at, last.run));
            runs = page.iter().map(|summary| summary.run).collect();
        }
    }

    async fn keep_sweeping(&self) {
        let retainer = &self.uploader.retainer;
        loop {
            let judging = self.sweep().await.unwrap_or_else(|reason| {
                retainer.uploads.fail("delete expired objects", &reason);
                Duration::ZERO
            });
            sleep((judging * SWEEP_FACTOR).min(SWEEP_PAUSE_MAX).max(retainer.interval())).await;
        }
    }

    /// Deletes the objects of deleted and expired runs. Returns the time that judging took.
    async fn sweep(&self) -> Result<Duration, String> {
        let mut runs = Vec::from_iter(lock(&self.books).folders.iter().map(|(run, _)| *run));
        runs.dedup();
        let (began, mut due) = (Instant::now(), Vec::new());
        for step in runs.chunks(STEP_RUNS) {
            due.extend(self.expired(step).await?.into_keys());
        }
        let judging = began.elapsed();
        for step in due.chunks(DELETED_RUNS_MAX) {
            // Ask again, because a retry may have started while earlier runs were deleted.
            let expired = self.expired(step).await?.into_iter();
            let deleted = future::join_all(expired.map(|(run, kinds)| self.delete(run, kinds)));
            deleted
                .await
                .into_iter()
                .collect::<Result<(), _>>()
                .map_err(|it| it.message().to_owned())?;
        }
        Ok(judging)
    }

    /// Returns the expired kinds of each run that has objects to delete.
    async fn expired(&self, runs: &[RunId]) -> Result<BTreeMap<RunId, Vec<Part>>, String> {
        let verdicts = self.uploader.retainer.verdicts(runs.to_vec()).await?;
        let books = lock(&self.books);
        let due = runs.iter().zip(verdicts.runs).filter_map(|(&run, verdict)| {
            let kinds = Vec::from_iter(Part::ALL.into_iter().filter(|&it| is_over(&verdict, it)));
            kinds.iter().any(|&kind| books.folders.contains(&(run, kind))).then_some((run, kinds))
        });
        Ok(due.collect())
    }

    async fn delete(&self, run: RunId, kinds: Vec<Part>) -> Result<(), Failure> {
        let Uploader { bucket, cluster, .. } = &**self.uploader;
        let folder = match kinds[..] {
            [kind] => layout::kind(cluster, run, kind),
            _ => layout::run(cluster, run),
        };
        // Forget the folder first, so that an upload which ends meanwhile records it again.
        for &kind in &kinds {
            lock(&self.books).folders.remove(&(run, kind));
        }
        let restore =
            |_: &Failure| lock(&self.books).folders.extend(kinds.iter().map(|&it| (run, it)));
        bucket.remove(&folder).await.inspect_err(restore)
    }

    async fn publish(&self) {
        let Uploader { bucket, retainer, .. } = &**self.uploader;
        let mut marker = None;
        loop {
            let through = self.node.applied().borrow().0;
            // By then, the events up to this index are in the queue.
            sleep(PAUSE).await;
            if let Ok(now) = bucket.marker().await
                && marker.replace(now.clone()).is_some_and(|before| before != now)
            {
                self.request_scan();
            }
            let pending = self.edit(|Books { queue, absent, unsure_since, .. }| {
                let runs = queue.runs().chain(absent.values().flatten().copied());
                let runs: Vec<RunId> = runs.take(NAMED_RUNS_MAX + 1).collect();
                (unsure_since.is_none() && runs.len() <= NAMED_RUNS_MAX).then_some(runs)
            });
            let Some(pending) = pending.map(BTreeSet::from_iter) else { continue };
            let text = serde_json::json!(Progress { through, pending }).to_string();
            let failure = bucket.put(&progress::key(retainer), text.into()).await.err();
            retainer.uploads.note(progress::Access::Write, failure.as_ref());
            // The next write shows the end of an outage.
            let period = progress::period(retainer) / if failure.is_some() { 6 } else { 1 };
            sleep(period.saturating_sub(PAUSE)).await;
        }
    }

    async fn measure_lag(&self) {
        loop {
            let oldest = self.edit(|it| it.queue.oldest().into_iter().chain(it.unsure_since).min());
            self.uploader.retainer.uploads.update(|report| report.oldest = oldest);
            sleep(PAUSE).await;
        }
    }
}

/// Returns its arguments, and whether the upload failed.
async fn upload_once(uploader: Arc<Uploader>, run: RunId, mut memo: Memo) -> (RunId, Memo, bool) {
    let result = uploader.upload(run, &mut memo).await;
    if let Err(reason) = &result {
        uploader.retainer.uploads.fail(&format!("upload the files of run {run}"), reason);
        sleep(PAUSE).await;
    }
    (run, memo, result.is_err())
}

/// Returns the runs whose records do not match the fingerprints of their listings. Blocks.
fn differing(node: &Node, listed: Vec<(RunId, Option<u64>)>) -> Result<Vec<RunId>, HistoryError> {
    let (cluster, mut runs) = (node.cluster().to_string(), Vec::new());
    for (run, found) in listed {
        let (parts, _) = upload::load(node, run)?;
        let objects = parts.iter().flat_map(|part| layout::objects(&cluster, part));
        let wanted = objects.fold(0, |sum, (key, size)| sum ^ layout::fingerprint(&key, size));
        runs.extend((wanted != found.unwrap_or(0)).then_some(run));
    }
    Ok(runs)
}

/// Size limits protect disks, so they do not apply to the store. A run of unknown age stays.
fn is_over(verdict: &Verdict, kind: Part) -> bool {
    match (verdict, kind) {
        (Verdict::InUse, _) => false,
        (Verdict::Deleted, _) => true,
        (Verdict::Finished(limits), Part::Logs) => limits.age > Some(limits.log_age),
        (Verdict::Finished(limits), Part::Artifacts) => limits.age > Some(limits.artifact_age),
    }
}
