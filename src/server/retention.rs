//! A node's part in retention: it records its settings in the state, tells workers and its own
//! replica store which files may go, and prunes the history while it is the leader.
//!
//! The limits in force are the highest of all members; see [`RetentionPolicy`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_api::backend::ReadError;
use quorate_api::view::NodeRetentionView;
use quorate_model::command::SetRetention;
use quorate_model::format::Since;
use quorate_model::plan::{Dependents, RetentionLimits, RetentionPolicy};
use quorate_model::workflow::{RetentionSettings, RetentionSpec};
use quorate_model::{Command, DurationMs, LogIndex, NESTING_MAX, Name, Run, RunId, UnixMs};
use quorate_raft::{HistoryError, HistoryQuery, Node, platform};
use quorate_runtime::output::replicas::ReplicaStore;
use quorate_runtime::output::retention::{
    ASKED_RUNS_MAX, Advisor, FileLimits, Part, Verdict, Verdicts, enforce_retention,
};
use tokio::sync::Semaphore;
use tracing::{debug, info, warn};

use super::copies::SearchError;
use super::leader;
use super::object_store::UploadStatus;

/// Timeout of a proposal or a linearizable read.
const DEADLINE: Duration = Duration::from_secs(5);

/// How often a node compares its settings with its record in the state.
const RECORD_EVERY: Duration = Duration::from_secs(1);

/// The page size of the search for the last stored version of a deleted workflow.
const PAGE_RUNS: usize = 8;

/// The retention settings of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionConfig {
    pub settings: RetentionSettings,
    /// The time between checks for expired runs and files.
    pub interval: DurationMs,
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Retainer {
    node: Node,
    config: RetentionConfig,
    /// Lets one request for verdicts run at a time, however many workers ask.
    turn: Arc<Semaphore>,
    pub(crate) uploads: UploadStatus,
}

/// The time up to which ages are measured. It leaves out recent jumps of the log's time.
pub(super) fn retention_time(node: &Node) -> UnixMs {
    // The state's own clock stands still while the cluster is idle.
    let now = node.log_time();
    node.with_state(|state| state.retention_time(now))
}

impl Retainer {
    pub fn new(node: Node, config: RetentionConfig) -> Self {
        Self { node, config, turn: Arc::new(Semaphore::new(1)), uploads: UploadStatus::default() }
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    pub fn interval(&self) -> Duration {
        Duration::from_millis(self.config.interval.0)
    }

    /// Runs all loops. Never returns.
    pub(crate) async fn run(&self, copies: &Arc<ReplicaStore>) {
        tokio::join!(
            self.record_settings(),
            self.report_differences(),
            leader::retention::run(self),
            enforce_retention(Arc::downgrade(copies), self),
        );
    }

    /// Returns the limits that are in force now.
    pub(super) fn limits(&self) -> Limits {
        let policy = self.recorded().with(self.node.id(), self.config.settings);
        let (node, now) = (self.node.clone(), retention_time(&self.node));
        Limits { node, policy, now, loaded: BTreeMap::new() }
    }

    fn recorded(&self) -> RetentionPolicy {
        let members = self.node.status().members.into_iter().map(|member| member.id);
        self.node.with_state(|state| RetentionPolicy::of(state, members))
    }

    /// Keeps this node's record in the state equal to its settings.
    async fn record_settings(&self) {
        let (node, settings) = (self.node.id(), self.config.settings);
        let recorded = || self.node.with_state(|state| state.retention().get(&node).copied());
        let is_due = || {
            recorded().unwrap_or_default() != settings
                && self.node.status().members.iter().any(|member| member.id == node)
        };
        loop {
            // After a start, the local state may not have the latest record yet.
            if is_due() && self.node.catch_up(DEADLINE).await.is_ok() && is_due() {
                let recorded = recorded();
                let request = Command::SetRetention(SetRetention { node, settings }).into();
                let now = describe(settings);
                match (self.node.propose(request, DEADLINE).await, recorded.map(describe)) {
                    (Ok(_), None) => info!(settings = now, "recorded the retention settings"),
                    (Ok(_), Some(before)) => warn!(
                        before,
                        now, "the retention settings changed; data beyond lower limits is deleted"
                    ),
                    (Err(error), _) => debug!(%error, "could not record the retention settings"),
                }
            }
            tokio::time::sleep(RECORD_EVERY).await;
        }
    }

    /// Warns once about each difference between this node's settings and those of other members.
    async fn report_differences(&self) {
        let (own, mut reported) = (self.config.settings, Vec::new());
        loop {
            tokio::time::sleep(self.interval()).await;
            let mut others = self.recorded().nodes().to_vec();
            // This node's own record may still be on its way.
            others.retain(|&(id, settings)| settings != own && id != self.node.id());
            if !others.is_empty() && others != reported {
                let line = |&(id, it): &(u64, _)| format!("node {id}: {}", describe(it));
                warn!(
                    own = describe(own),
                    others = others.iter().map(line).collect::<Vec<_>>().join("; "),
                    "retention settings differ between nodes; the highest limits apply"
                );
            }
            reported = others;
        }
    }

    /// Explains why a run's logs or artifacts are gone, if they are past their age limit.
    pub(super) async fn expiry(&self, run: RunId, part: Part) -> Option<String> {
        let mut limits = self.limits();
        // `find_run` is cached. Listing the folders of a loop comes here once for each item.
        let look_up = move || {
            let found = leader::find_run(&limits.node, run).ok()??;
            limits.of(found.run).ok()
        };
        let found = platform::blocking(look_up).await.ok()??;
        let (what, age_max) = match part {
            Part::Logs => ("logs", found.limits.log_age),
            Part::Artifacts => ("artifacts", found.limits.artifact_age),
        };
        (found.age? > age_max).then(|| {
            format!(
                "the {what} of this run have expired; `quorate retention {}` shows how long they \
                 are kept",
                found.workflow
            )
        })
    }

    /// Adds the namespace's quota, if it has one, to the error about a run's evicted files.
    pub(super) async fn name_quota(&self, run: RunId, error: SearchError) -> ReadError {
        let mut limits = self.limits();
        if let SearchError::Evicted(text) = &error
            && let Ok(Ok(Some(found))) = platform::blocking(move || limits.of_run(run)).await
            && let Some(bytes) = found.namespace_bytes
        {
            let text = format!("{text}, and their namespace has a quota of {bytes} stored bytes");
            return ReadError::NotFound(text);
        }
        error.into()
    }

    /// Blocks.
    fn judge(&self, runs: &[RunId]) -> Result<Verdicts, HistoryError> {
        let (mut limits, history) = (self.limits(), self.node.history());
        let had_gaps = history.is_missing_runs()?;
        let in_use = if runs.is_empty() {
            [].into()
        } else {
            self.node.with_state(Dependents::of).files_in_use(|id| history.run(id))?
        };
        let mut verdicts = Vec::with_capacity(runs.len());
        for &run in runs {
            verdicts.push(if in_use.contains(&run) {
                Verdict::InUse
            } else {
                limits.of_run(run)?.map_or(Verdict::Deleted, |it| it.verdict(run, &self.uploads))
            });
        }
        // A history with gaps proves no deletion. Only the size limit applies to such a run.
        if had_gaps || history.is_missing_runs()? {
            let (log_age, artifact_age) = (DurationMs(u64::MAX), DurationMs(u64::MAX));
            let unknown = FileLimits {
                age: None,
                log_age,
                artifact_age,
                quota: None,
                namespace_bytes: Since(None),
            };
            for verdict in verdicts.iter_mut().filter(|it| **it == Verdict::Deleted) {
                *verdict = Verdict::Finished(unknown.clone());
            }
        }
        let bytes_max = limits.cluster().disk_bytes;
        Ok(Verdicts { runs: verdicts, bytes_max, interval: self.config.interval })
    }
}

#[async_trait]
impl Advisor for Retainer {
    async fn verdicts(&self, runs: Vec<RunId>) -> Result<Verdicts, String> {
        if runs.len() > ASKED_RUNS_MAX {
            return Err(format!("a request may name at most {ASKED_RUNS_MAX} runs"));
        }
        let _turn = self.turn.acquire().await.map_err(|error| error.to_string())?;
        // A node that is behind the log would take a new run for a deleted one.
        if !runs.is_empty() {
            self.node.catch_up(DEADLINE).await.map_err(|error| error.to_string())?;
        }
        // So would one that has lost the end of its log.
        if let Some(rollback) = self.node.with_state(|state| state.rollback().cloned()) {
            return Err(format!("nothing is deleted, because the cluster was {rollback}"));
        }
        let retainer = self.clone();
        let judged = platform::blocking(move || retainer.judge(&runs)).await;
        judged.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

/// Lists settings for the log.
pub(super) fn describe(settings: RetentionSettings) -> String {
    NodeRetentionView::of(0, settings).describe()
}

/// The limits in force at one moment, cached by workflow.
pub(super) struct Limits {
    node: Node,
    policy: RetentionPolicy,
    now: UnixMs,
    loaded: BTreeMap<Name, RetentionLimits>,
}

/// The limits of one run. A child run has those of the run that waits for it.
struct RunLimits {
    workflow: Name,
    /// The time since the run ended, or `None` while it is live.
    age: Option<DurationMs>,
    limits: RetentionLimits,
    /// The stored bytes quota of the workflow's namespace.
    namespace_bytes: Option<u64>,
    changed: LogIndex,
}

impl RunLimits {
    fn verdict(self, run: RunId, uploads: &UploadStatus) -> Verdict {
        let Self { workflow, age, limits, namespace_bytes, changed } = self;
        let namespace_bytes = Since(namespace_bytes);
        let RetentionLimits { log_age, artifact_age, workflow_bytes, .. } = limits;
        let quota = Some((workflow, workflow_bytes.unwrap_or(u64::MAX)));
        match age {
            // No size limit may delete files before the object store has them.
            Some(age) if age <= log_age.max(artifact_age) && uploads.awaits(run, changed) => {
                Verdict::InUse
            }
            Some(_) => {
                Verdict::Finished(FileLimits { age, log_age, artifact_age, quota, namespace_bytes })
            }
            None => Verdict::InUse,
        }
    }
}

impl Limits {
    pub(super) fn now(&self) -> UnixMs {
        self.now
    }

    /// Returns the limits of a workflow that sets none.
    pub(super) fn cluster(&self) -> RetentionLimits {
        self.policy.limits(RetentionSpec::default())
    }

    /// Finds the limits of a workflow. Blocks.
    pub(super) fn load(&mut self, workflow: &Name) -> Result<RetentionLimits, HistoryError> {
        if let Some(known) = self.loaded.get(workflow) {
            return Ok(*known);
        }
        let stored = self.node.with_state(|it| self.policy.of_workflow(it, workflow, self.now));
        let limits = match stored {
            Some(limits) => limits,
            None => self.policy.limits(self.of_deleted(workflow)?),
        };
        self.loaded.insert(workflow.clone(), limits);
        Ok(limits)
    }

    /// Returns the `retention` of the newest run of a stored version. Deleting a workflow must not
    /// shorten the life of its runs.
    fn of_deleted(&self, workflow: &Name) -> Result<RetentionSpec, HistoryError> {
        let workflows = vec![workflow.to_string()];
        let mut query = HistoryQuery { workflows, limit: PAGE_RUNS, ..HistoryQuery::default() };
        loop {
            let page = self.node.history().list(&query)?;
            if let Some(saved) = page.iter().find(|found| !found.run.is_unsaved()) {
                return Ok(*saved.definition.retention);
            }
            let Some(last) = page.last() else { return Ok(RetentionSpec::default()) };
            query.before = Some((last.run.created.at, last.id));
        }
    }

    /// Returns `None` if the run does not exist. Blocks.
    fn of_run(&mut self, id: RunId) -> Result<Option<RunLimits>, HistoryError> {
        self.find(id)?.map(|run| self.of(run)).transpose()
    }

    fn of(&mut self, mut run: Arc<Run>) -> Result<RunLimits, HistoryError> {
        for _ in 0..=2 * NESTING_MAX {
            let Some(parent) = run.owning_parent() else { break };
            let Some(parent) = self.find(parent.task.run)? else { break };
            run = parent;
        }
        let (workflow, age) = (run.workflow.clone(), run.ended_at().map(|at| self.now.since(at)));
        Ok(RunLimits {
            limits: self.load(&workflow)?,
            namespace_bytes: self
                .node
                .with_state(|it| it.namespace(workflow.namespace_str())?.quotas.stored_bytes),
            workflow,
            age,
            changed: run.changed.index,
        })
    }

    fn find(&self, id: RunId) -> Result<Option<Arc<Run>>, HistoryError> {
        let live = self.node.with_state(|state| state.runs().get(&id).cloned());
        if live.is_some() { Ok(live) } else { self.node.history().run(id) }
    }
}
