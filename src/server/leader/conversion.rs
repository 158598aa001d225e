//! Stores older workflows in their converted form, and pauses the work that cannot be converted.
//!
//! The pauses are derived from the state in every pass, so a corrected file or environment
//! releases them. A new version is stored only once no node can be rolled back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::spec::migrate::{self, Obstacle, PAUSED_BY as BY, Pinned};
use quorate_model::command::{
    PauseRun, PauseWorkflow, PutWorkflow, RaiseAlert, ResumeRun, ResumeWorkflow,
};
use quorate_model::format::Since;
use quorate_model::workflow::{Definition, DefinitionId, Workflow};
use quorate_model::{
    AlertKind, Command, Feature, Name, Pause, PauseScope, Request, RunId, RunStatus, Setting,
    SettingKind, Settings, State, Subject,
};
use quorate_raft::{Node, ProposeError, platform};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::DEADLINE;

/// The time between two passes.
const REST: Duration = Duration::from_secs(1);

/// Runs until all is converted, or the term ends. Cancels `is_settled` once the first pauses are
/// committed.
pub(super) async fn run(
    node: Node,
    term: u64,
    is_settled: CancellationToken,
    stop: CancellationToken,
) {
    let work = async {
        let mut known = Known::default();
        loop {
            let found = node.with_state(Inventory::of);
            // Until then, a node of the previous release may store another older workflow.
            let is_final = found.may_store;
            let is_empty = found.workflows.is_empty() && found.runs.is_empty();
            if is_empty || pass(&node, term, found, &mut known, &is_settled).await {
                is_settled.cancel();
                if is_final && (is_empty || !known.has_obstacle) {
                    return;
                }
            }
            tokio::time::sleep(REST).await;
        }
    };
    stop.run_until_cancelled(work).await;
}

/// Returns whether everything could be proposed.
async fn pass(
    node: &Node,
    term: u64,
    found: Inventory,
    known: &mut Known,
    is_settled: &CancellationToken,
) -> bool {
    let (mut taken, id) = (Known { has_obstacle: false, ..std::mem::take(known) }, node.id());
    let plan = move || (found.pauses(&mut taken, id), found.versions(&mut taken), taken);
    let Ok((pauses, versions, taken)) = platform::blocking(plan).await else { return false };
    *known = taken;
    for commands in pauses {
        let requests: Vec<Request> = commands.into_iter().map(Into::into).collect();
        if let Err(error) = node.propose_as(term, &requests, DEADLINE).await {
            debug!(%error, "could not pause or release an older workflow");
            return false;
        }
    }
    is_settled.cancel();
    for (id, put) in versions {
        let (workflow, request) = (put.name.clone(), Command::PutWorkflow(put).into());
        let refusal = match node.propose_as(term, &[request], DEADLINE).await {
            Ok(all) => {
                all.into_iter().find_map(|it| it.answer.reply.err()).map(|it| it.to_string())
            }
            Err(error @ ProposeError::TooLarge { .. }) => Some(error.to_string()),
            Err(_) => return false,
        };
        if let Some(error) = refusal {
            warn!(%workflow, error, "could not store the converted workflow; it is converted as it runs");
            known.refused.insert(id);
        }
    }
    true
}

/// The results of earlier passes.
#[derive(Default)]
struct Known {
    /// The environments for which `obstacles` holds.
    environments: Settings,
    obstacles: BTreeMap<DefinitionId, Option<Obstacle>>,
    /// The definitions whose conversion the cluster did not accept.
    refused: BTreeSet<DefinitionId>,
    /// Whether the latest pass has met an obstacle.
    has_obstacle: bool,
}

/// The workflows and live runs that may need a pause, a release or a new version.
struct Inventory {
    workflows: Vec<(Name, Workflow, Arc<Definition>)>,
    /// Each with whether it has a pause of its own, and whether that pause is ours.
    runs: Vec<(RunId, DefinitionId, Arc<Definition>, Option<bool>)>,
    /// For the definitions that call an older version by number.
    pinned: BTreeMap<DefinitionId, Pinned>,
    environments: Settings,
    may_store: bool,
}

impl Inventory {
    fn of(state: &State) -> Self {
        let environments = state.settings(SettingKind::Environment);
        let has_older_setting = environments.values().any(Setting::is_older);
        let latest = state.workflows().values().map(|it| it.latest().1.definition);
        let ids: BTreeSet<_> =
            latest.chain(state.runs().values().map(|it| it.definition)).collect();
        let pinned = ids.into_iter().map(|id| (id, Pinned::of(state, state.definition(id))));
        let pinned: BTreeMap<_, _> = pinned.filter(|(_, it)| !it.is_empty()).collect();
        let is_open = |id: DefinitionId, pause: Option<&Pause>| {
            state.definition(id).is_older()
                || has_older_setting
                || pinned.contains_key(&id)
                || pause.is_some_and(|it| it.by == BY)
        };
        let workflows = state.workflows().iter().filter_map(|(name, workflow)| {
            let id = workflow.latest().1.definition;
            is_open(id, workflow.pause.as_ref())
                .then(|| (name.clone(), workflow.clone(), Arc::clone(state.definition(id))))
        });
        let runs = state.runs().iter().filter_map(|(&id, run)| {
            let definition = state.definition(run.definition);
            let own = run.pause.as_ref().filter(|pause| pause.scope == PauseScope::Run);
            let is_live = matches!(run.status, RunStatus::Queued | RunStatus::Running);
            (is_live && is_open(run.definition, own))
                .then(|| (id, run.definition, Arc::clone(definition), own.map(|it| it.by == BY)))
        });
        let may_store = state.cluster_version().has(Feature::OneLanguage);
        let (workflows, runs) = (workflows.collect(), runs.collect());
        Self { workflows, runs, pinned, environments, may_store }
    }

    fn obstacle(
        &self,
        known: &mut Known,
        id: DefinitionId,
        definition: &Definition,
    ) -> Option<Obstacle> {
        if known.environments != self.environments {
            (known.environments, known.obstacles) = (self.environments.clone(), BTreeMap::new());
        }
        let pinned = self.pinned.get(&id).cloned().unwrap_or_default();
        let first =
            || migrate::obstacles(definition, &pinned, &self.environments).into_iter().next();
        let found = known.obstacles.entry(id).or_insert_with(first).clone();
        known.has_obstacle |= found.is_some();
        found
    }

    /// Returns the commands of each entry. Runs come first, so that the release of a workflow does
    /// not release a run of its older version.
    fn pauses(&self, known: &mut Known, node: u64) -> Vec<Vec<Command>> {
        let (mut entries, by) = (Vec::new(), || BY.to_owned());
        for &(run, id, ref definition, is_ours) in &self.runs {
            let command = match (self.obstacle(known, id, definition), is_ours) {
                (Some(obstacle), None) => {
                    Command::PauseRun(PauseRun { run, by: by(), reason: obstacle.stops_run() })
                }
                (None, Some(true)) => {
                    Command::ResumeRun(ResumeRun { run, by: by(), reason: String::new() })
                }
                _ => continue,
            };
            entries.push(vec![command]);
        }
        for (name, workflow, definition) in &self.workflows {
            let obstacle = self.obstacle(known, workflow.latest().1.definition, definition);
            entries.push(match (obstacle, &workflow.pause) {
                (Some(obstacle), None) => {
                    let reason = obstacle.stops_workflow();
                    let alert = RaiseAlert {
                        kind: AlertKind::Failure,
                        node,
                        detail: format!("it is paused: {reason}"),
                        namespace: Since(name.namespace()),
                        about: Since(Some(Subject::Workflow(name.clone()))),
                    };
                    let pause = PauseWorkflow { workflow: name.clone(), by: by(), reason };
                    vec![Command::PauseWorkflow(pause), Command::RaiseAlert(alert)]
                }
                (None, Some(pause)) if pause.by == BY => {
                    vec![Command::ResumeWorkflow(ResumeWorkflow { workflow: name.clone() })]
                }
                _ => continue,
            });
        }
        entries
    }

    fn versions(&self, known: &mut Known) -> Vec<(DefinitionId, PutWorkflow)> {
        let older = self.workflows.iter().filter(|(_, _, it)| self.may_store && it.is_older());
        let converted = older.filter_map(|(name, workflow, definition)| {
            let latest = workflow.latest().1;
            let id = latest.definition;
            if known.refused.contains(&id) || self.obstacle(known, id, definition).is_some() {
                return None;
            }
            let (name, expected, commit) =
                (name.clone(), Some(workflow.tag()), latest.commit.clone());
            Some((
                id,
                PutWorkflow {
                    name,
                    definition: migrate::convert(definition).ok()?,
                    expected,
                    commit,
                },
            ))
        });
        converted.collect()
    }
}
