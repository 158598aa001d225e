//! Turns the effects of applied entries into start and stop orders for workers.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::Dispatch;
use quorate_model::format::{Feature, FormatVersion, Since};
use quorate_model::plan::{self, stored_secret};
use quorate_model::workflow::{Action, KindFacts, OnMasterLoss, WorkKind};
use quorate_model::{
    AttemptConnections, Effect, JobEnd, JobPhase, Name, RunningAttempt, Sealed, SecretSlot, State,
    Task, TaskId, TaskProject, job_name,
};
use quorate_raft::{ClusterId, Effects};
use quorate_runtime::protocol::job::{JobOrder, Tracking};
use quorate_runtime::protocol::messages::{StartTask, ToWorker};
use quorate_runtime::protocol::project::{Preload, Project, RESUME_VARIABLE, Script};
use quorate_runtime::protocol::secret::Secrets;
use quorate_runtime::protocol::sql::{Facts, KEY_VARIABLE, SENDS_ONCE_VARIABLE};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::imports::ScriptOrigin;
use super::{Sessions, connections, sql};
use crate::traces;

impl Sessions {
    /// Sends each effect to its worker, until the term ends.
    pub(in crate::leader) async fn dispatch_effects(
        self: Arc<Self>,
        mut effects: broadcast::Receiver<Arc<Effects>>,
        stop: CancellationToken,
    ) {
        let mut parked = std::pin::pin!(self.send_parked());
        loop {
            let next = tokio::select! {
                () = stop.cancelled() => return,
                () = &mut parked => return,
                next = effects.recv() => next,
            };
            match next {
                Ok(next) => next.effects.iter().for_each(|effect| self.order(effect)),
                // The state still lists the missed effects as outstanding.
                Err(RecvError::Lagged(_)) => {
                    let all = self.node.with_state(State::outstanding);
                    all.iter().for_each(|effect| self.order(effect));
                }
                Err(RecvError::Closed) => return,
            }
        }
    }

    /// Sends a start or stop order if the worker is connected. Otherwise the worker gets the order
    /// when it reconnects, or loses its lease.
    pub(super) fn order(&self, effect: &Effect) {
        let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = *effect;
        let session = self.open().sessions.get(&dispatch.worker).cloned();
        // An attempt that continues without a leader may belong to an earlier registration.
        let Some(session) = session.filter(|session| session.epoch >= dispatch.epoch) else {
            return;
        };
        if self.open().returning.contains(&dispatch) {
            return;
        }
        // The session of a revoked credential may take a moment to close.
        if !self.may_act_as(session.principal.as_ref(), dispatch.worker) {
            return;
        }
        let cluster = self.node.cluster();
        let (start, stop) = self.node.with_state(|state| {
            // A worker cannot stop a job without its start order, which it may never have had.
            (start_task(state, cluster, effect), stop_order(state, effect))
        });
        let start = start.filter(|start| !(start.may_have_source() && self.park(effect)));
        let start = start.map(|start| self.unseal(start, session.format));
        let start = start.map(|start| self.withhold_if_foreign(session.principal.as_ref(), start));
        if start.is_some() {
            self.send_position(&session);
        }
        if start.into_iter().chain(stop).any(|order| session.outgoing.try_send(order).is_err()) {
            warn!(
                worker = %dispatch.worker,
                "worker is too far behind; disconnecting it to resynchronize"
            );
            session.end.cancel();
        }
    }

    /// Completes a start order.
    fn unseal(&self, start: SealedStart, format: FormatVersion) -> ToWorker {
        let SealedStart {
            mut task,
            connections,
            slots,
            sealed,
            facts,
            has_api_access,
            origin,
            requires_jobs,
            waiting_flows,
        } = start;
        if let Some((project, origin)) = task.project.0.as_mut().zip(origin) {
            project.prefers_installed.0 = self.import_orders.prefers_installed(&origin);
        }
        if requires_jobs && format.has(Feature::Completion) {
            task.project.0.get_or_insert_default().requires_jobs = Since(true);
        }
        if let Some(waiting) = waiting_flows.filter(|_| format.has(Feature::Steps))
            && (waiting > 0 || task.project.is_some())
        {
            let project = task.project.0.get_or_insert_default();
            (project.has_steps.0, project.lent_slots.0) = (*project.has_journal, waiting);
        }
        if may_resume(&task) {
            task.project.0.get_or_insert_default().resumes = Since(true);
        }
        sql::add(&mut task, facts);
        task.secrets = self.open_secrets(slots, sealed);
        if let Some(connections) = &connections {
            connections::expand(&mut task, connections, &self.keyring);
        }
        if has_api_access {
            crate::api_access::grant(&self.node, &mut task);
        }
        if self.tracer.is_some() {
            traces::propagate(&self.node, &mut task);
        }
        self.lineage.iter().for_each(|it| it.propagate(&self.node, &mut task));
        ToWorker::Start(Box::new(task))
    }

    /// Decrypts an attempt's secrets for its worker.
    fn open_secrets(
        &self,
        slots: Vec<SecretSlot>,
        sealed: BTreeMap<Name, Result<Sealed, String>>,
    ) -> Result<Secrets, String> {
        let open = |(name, sealed): (Name, Result<Sealed, String>)| {
            let opened = self.keyring.open(&name, &sealed?);
            let value = opened.map_err(|error| {
                format!("cannot read secret {name} on node {}: {error}", self.node.id())
            })?;
            Ok((name, value))
        };
        let values: Result<_, String> = sealed.into_iter().map(open).collect();
        Ok(Secrets { values: values?, slots })
    }
}

/// A start order whose secrets are still encrypted.
struct SealedStart {
    task: StartTask,
    slots: Vec<SecretSlot>,
    /// An error for a secret that the task cannot have.
    sealed: BTreeMap<Name, Result<Sealed, String>>,
    facts: Facts,
    has_api_access: bool,
    connections: Option<AttemptConnections>,
    origin: Option<ScriptOrigin>,
    requires_jobs: bool,
    /// How many flows wait on the worker. `None` if the cluster has no steps yet.
    waiting_flows: Option<u32>,
}

impl SealedStart {
    fn may_have_source(&self) -> bool {
        self.connections.is_some() || self.sealed.values().flatten().any(|it| !it.is_encrypted())
    }
}

/// Builds the message for a stop effect. The stop of an orphan waits for the take-over.
fn stop_order(state: &State, effect: &Effect) -> Option<ToWorker> {
    let Effect::Stop(dispatch, reason) = *effect else { return None };
    let task = state.task(dispatch.task).ok();
    let running = task.and_then(Task::running_attempt).filter(|it| it.token == dispatch.token);
    let ended = task.and_then(|task| task.attempts.iter().rfind(|it| it.token == dispatch.token));
    match ended.and_then(|ended| ended.job.as_ref()).map(|job| job.end) {
        Some(JobEnd::Abandoned) => Some(ToWorker::AbandonJob { dispatch }),
        Some(JobEnd::Confirmed | JobEnd::TakenOver) => None,
        None if running.is_some_and(RunningAttempt::is_orphaned) => None,
        None => Some(ToWorker::Stop { dispatch, reason }),
    }
}

/// Builds the start order, unless the attempt was superseded or orphaned. An attempt that is being
/// stopped gets one only if it is a remote job.
fn start_task(state: &State, cluster: ClusterId, effect: &Effect) -> Option<SealedStart> {
    let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = *effect;
    let run = state.runs().get(&dispatch.task.run)?;
    let flight = state.task(dispatch.task).ok()?.running_attempt()?;
    let is_withdrawn = flight.stop.is_some() && flight.job.is_none();
    if flight.token != dispatch.token || is_withdrawn || flight.is_orphaned() {
        return None;
    }
    let workflow = state.definition(run.definition);
    let task = workflow.tasks.get(dispatch.task.position())?;
    let (params, mut env) = match (&flight.rendered, &task.action) {
        (Some(rendered), _) => (rendered.params.clone(), rendered.env.clone()),
        (None, Action::Work { params, .. }) => {
            let mut env = workflow.env.clone();
            env.extend(task.env.clone());
            (params.clone(), env)
        }
        // A sensor's parameters depend on the conditions already met, so they are always rendered.
        (None, _) => return None,
    };
    let slots = flight.rendered.as_ref().map(|it| it.secrets.clone()).unwrap_or_default();
    let secret = |slot: &SecretSlot| {
        (slot.secret.clone(), stored_secret(state, &run.workflow, &slot.secret))
    };
    let sealed = slots.iter().map(secret).collect();
    let setup = flight.rendered.as_ref().and_then(|rendered| rendered.setup.0.clone());
    let (kind, requires_jobs) = (task.action.work_kind()?, workflow.requires_jobs_of(task));
    add_conventions(workflow, kind.as_str(), &mut env);
    let project = project(state, dispatch, setup, &env);
    let job = job_order(state, cluster, dispatch.task, flight);
    let has_response =
        [WorkKind::Http, WorkKind::Look, WorkKind::Sql].iter().any(|it| it.is(kind.as_str()));
    if let Some(zone) = workflow.timezone.clone().filter(|_| has_response) {
        env.insert(quorate_runtime::protocol::sql::ZONE_VARIABLE.to_owned(), zone);
    }
    let key = Some(state.key_of_run(dispatch.task.run)).filter(|it| *it != dispatch.task.run);
    env.extend(key.map(|key| (KEY_VARIABLE.to_owned(), key.to_string())));
    if *workflow.has_safe_defaults && WorkKind::Http.is(kind.as_str()) && task.poll.is_none() {
        env.insert(SENDS_ONCE_VARIABLE.to_owned(), true.to_string());
    }
    let task = StartTask {
        dispatch,
        workflow: run.workflow.clone(),
        id: task.id.clone(),
        kind,
        params,
        env,
        artifacts: task.artifacts.clone(),
        on_master_loss: state
            .local_grace(dispatch.task)
            .map_or(task.on_master_loss, |_| OnMasterLoss::Continue),
        secrets: Ok(Secrets::default()),
        project: Since(project.map(Box::new)),
        job: Since(job.map(Box::new)),
        grace: flight.grace,
    };
    let pinned = flight.rendered.as_ref().and_then(|rendered| rendered.connections.as_deref());
    let connections = pinned.map(|all| plan::with_current_credentials(state, &run.workflow, all));
    let (facts, has_api_access) =
        (sql::facts(state, dispatch.task)?, state.has_api_access(dispatch.task));
    let origin = ScriptOrigin::of(state, &task);
    Some(SealedStart {
        task,
        connections,
        slots,
        sealed,
        facts,
        has_api_access,
        origin,
        requires_jobs,
        waiting_flows: waiting_flows(state, dispatch),
    })
}

fn waiting_flows(state: &State, dispatch: Dispatch) -> Option<u32> {
    let worker = state.workers().get(&dispatch.worker).filter(|_| state.has(Feature::Steps))?;
    worker.waiting.len().try_into().ok()
}

/// Tells a task its time zone and the rule for types. A `TZ` of the task's own wins.
fn add_conventions(
    workflow: &quorate_model::workflow::Definition,
    kind: &str,
    env: &mut BTreeMap<String, String>,
) {
    use quorate_runtime::protocol::sql::{SESSION_ZONE_VARIABLE, TYPES_VARIABLE};
    let is_built_in = [WorkKind::Http, WorkKind::Look, WorkKind::Sql, WorkKind::Copy]
        .iter()
        .any(|it| it.is(kind));
    if is_built_in && workflow.conventions.checks_types {
        env.insert(TYPES_VARIABLE.to_owned(), true.to_string());
    }
    if workflow.conventions.shares_timezone {
        let zone = workflow.timezone.as_deref().unwrap_or(quorate_expression::ZONE_DEFAULT);
        env.entry("TZ".to_owned()).or_insert_with(|| zone.to_owned());
        let of_sessions = workflow.timezone.clone().filter(|_| is_built_in);
        env.extend(of_sessions.map(|zone| (SESSION_ZONE_VARIABLE.to_owned(), zone)));
    }
}

/// Describes an attempt's job. A local task that commits checkpoints gets its job with the first.
fn job_order(
    state: &State,
    cluster: ClusterId,
    task: TaskId,
    flight: &RunningAttempt,
) -> Option<JobOrder> {
    let (run, job) = (state.runs().get(&task.run)?, flight.job.as_deref());
    let spec = state.definition(run.definition).tasks.get(task.position())?;
    let is_tracked = spec.conduct.tracks_yarn || KindFacts::of(spec.action.kind()).has_session;
    let tracking = is_tracked.then(|| Tracking {
        state: job.and_then(|job| job.checkpoint.as_ref()).map(|last| last.state.clone()),
        output_bytes_max: run.output_bytes_max() as u64,
        is_detached: spec.on_master_loss == OnMasterLoss::Continue,
    });
    (job.is_some() || is_tracked).then(|| JobOrder {
        name: job.map_or_else(|| job_name(task, flight.attempt), |job| job.name.clone()),
        cluster,
        phase: job.map_or(JobPhase::Reserved, |job| job.phase),
        id: job.and_then(|job| job.id.clone()),
        link: job.and_then(|job| job.link.clone()),
        stop: flight.stop,
        tracking: Since(tracking),
    })
}

/// Returns what the worker must prepare for a task, or `None` if there is nothing.
fn project(
    state: &State,
    Dispatch { task, worker, .. }: Dispatch,
    setup: Option<String>,
    env: &BTreeMap<String, String>,
) -> Option<Project> {
    let spec = state.task_definition(task).ok()?;
    let is_ephemeral = state.workers().get(&worker).is_some_and(|it| *it.is_ephemeral);
    let TaskProject { bundle, workspace, owner } = state.task_project(task).ok()?;
    let folder = &state.definition(state.runs().get(&owner.run)?.definition).folder;
    let workflow = Some(&state.runs().get(&task.run)?.workflow).filter(|name| name.is_full());
    let namespace = workflow.and_then(|name| state.namespace(name.namespace_str()));
    let project = Project {
        bundle,
        namespace_index: Since(namespace.map_or(0, |found| found.created.index.0)),
        workdir: workspace
            .and_then(|workspace| workspace.workdir.clone())
            .or_else(|| folder.0.clone()),
        folder: folder.clone(),
        preload: Since(preload(state, owner, env)),
        requirements: workspace.and_then(|workspace| workspace.requirements.clone()),
        path: workspace.map(|workspace| workspace.path.clone()).unwrap_or_default(),
        limits: workspace.map(|workspace| workspace.limits).unwrap_or_default(),
        setup,
        resumes: Since(false),
        prefers_installed: Since(false),
        has_journal: Since(spec.conduct.has_journal),
        omits_previews: Since(spec.conduct.omits_previews),
        requires_jobs: Since(false),
        has_steps: Since(false),
        lent_slots: Since(0),
        escort: Since(quorate_runtime::protocol::project::Escort {
            tracks_yarn: spec.conduct.tracks_yarn,
            kerberos: None,
        }),
        script: Since(script(state, task)),
        has_inputs: workspace.is_some_and(|workspace| !workspace.inputs.is_empty()),
        replicate_artifacts: state.are_artifacts_taken(task)
            || is_ephemeral && !spec.artifacts.is_empty(),
        user: workspace.and_then(|workspace| workspace.user.clone()),
    };
    (project != Project::default()).then_some(project)
}

/// Returns the `preload` of a task whose rendered variables are `env`.
fn preload(state: &State, owner: TaskId, env: &BTreeMap<String, String>) -> Option<Preload> {
    let workflow = state.definition(state.runs().get(&owner.run)?.definition);
    let task = workflow.tasks.get(owner.position())?;
    let modules = &task.workspace.as_deref()?.preload.0;
    let is_constant = |name: &&String| {
        let written = task.env.get(*name).or_else(|| workflow.env.get(*name));
        written.is_none_or(|text| Some(text) == env.get(*name))
    };
    let environments = workflow.environment.iter().chain(task.environment.iter());
    (!modules.is_empty()).then(|| Preload {
        modules: modules.clone(),
        constants: env.keys().filter(is_constant).cloned().collect(),
        environments: environments.map(ToString::to_string).collect(),
    })
}

/// Describes the progress of a local task.
fn script(state: &State, task: TaskId) -> Option<Script> {
    let (found, spec) = (state.task(task).ok()?, state.task_definition(task).ok()?);
    spec.demand.job.is_none().then(|| Script {
        exit_codes: *spec.exit_codes,
        failures: found.failures,
        retries_left: spec.retry.limit.saturating_sub(found.failures),
        state: found.saved_state.as_deref().map(str::to_owned),
    })
}

/// Whether an attempt is a retry of a local script that names [`RESUME_VARIABLE`].
fn may_resume(task: &StartTask) -> bool {
    task.dispatch.attempt.0 > 1
        && task.job.is_none()
        && task.params.as_str().contains(RESUME_VARIABLE)
}
