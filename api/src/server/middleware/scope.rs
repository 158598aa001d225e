//! Authorization by workflow: what a caller may change, and what it may read.
//!
//! Writes are checked in `commit`, because only the command shows which workflows a request
//! changes. Reads are checked per route: each route declares a [`ReadCheck`], and a route that
//! declares none refuses a caller whose reading is limited.

use std::collections::BTreeSet;
use std::str::FromStr;

use axum::extract::{FromRequestParts as _, Query};
use axum::http::request::Parts;
use quorate_model::command::{BackfillSegment, WorkflowSource};
use quorate_model::format::UPGRADE_HOLD;
use quorate_model::workflow::{Action, Definition, Wait};
use quorate_model::{
    AuditAction, BackfillId, BundleId, Command, Name, Role, RunId, ScheduleId, SettingKind, State,
    WorkflowPattern, plan,
};
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::CreateBackfillRequest;

use super::auth::Caller;
use crate::server::bundle::no_such_bundle;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::identity::plain_command;
use crate::server::request::Path;

/// How many of the latest audit records are searched for the caller's upload of a bundle.
const UPLOAD_RECORDS_MAX: usize = 2_000;

/// The variable that makes the cluster refuse workflows that paste values into scripts.
pub(crate) const REFUSE_SCRIPT_INJECTION: &str = "quorate_refuse_script_injection";

/// How a route treats a caller who may read only some workflows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadCheck {
    /// The caller is refused. This is the default.
    Refused,
    /// The response holds no data of any workflow.
    Shared,
    /// The handler leaves out or refuses other workflows.
    Filtered,
    /// The workflow `{name}` must be readable.
    Workflow,
    /// The workflow of `{schedule}` must be readable.
    Schedule,
    /// The workflow of `{run}` must be readable. Otherwise the run is not found.
    Run,
    /// The workflow of `{backfill}` must be readable. Otherwise the backfill is not found.
    Backfill,
    /// A readable workflow must use `{bundle}`, or the caller must have uploaded it recently.
    Bundle,
}

/// Applies a route's check to a request.
pub(crate) async fn admit(
    app: &AppState,
    caller: &Caller,
    check: ReadCheck,
    parts: &mut Parts,
) -> Result<(), ApiError> {
    if !caller.is_read_limited() {
        return Ok(());
    }
    match check {
        ReadCheck::Refused => Err(caller.read_refusal("cluster-wide data")),
        ReadCheck::Shared | ReadCheck::Filtered => Ok(()),
        ReadCheck::Workflow => caller.check_readable(&parameter(parts, "name").await?),
        ReadCheck::Schedule => {
            caller.check_readable(&parameter::<ScheduleId>(parts, "schedule").await?.workflow)
        }
        ReadCheck::Run => {
            let id: RunId = parameter(parts, "run").await?;
            let is_readable =
                || Ok(app.run(id)?.is_some_and(|it| caller.may_read(&it.run.workflow)));
            let is_found = confirm(app, is_stale(parts), is_readable).await?;
            is_found.then_some(()).ok_or_else(|| ApiError::no_such_run(id))
        }
        ReadCheck::Backfill => {
            let id = BackfillId(parameter(parts, "backfill").await?);
            caller.check_backfill(app, id, is_stale(parts)).await
        }
        ReadCheck::Bundle => {
            caller.check_bundle(app, parameter(parts, "bundle").await?, is_stale(parts)).await
        }
    }
}

/// Parses a path parameter.
async fn parameter<T>(parts: &mut Parts, name: &str) -> Result<T, ApiError>
where
    T: FromStr<Err: std::fmt::Display>,
{
    let Path(all) = Path::<Vec<(String, String)>>::from_request_parts(parts, &()).await?;
    let missing = || ApiError::new(Code::Internal, format!("the route has no parameter {name}"));
    let (_, text) = all.iter().find(|(key, _)| key == name).ok_or_else(missing)?;
    text.parse().map_err(|error| ApiError::new(Code::BadPath, format!("invalid {name}: {error}")))
}

fn is_stale(parts: &Parts) -> bool {
    let pairs = Query::<Vec<(String, String)>>::try_from_uri(&parts.uri);
    let is_set = |(name, value): &(String, String)| name == "stale" && value != "false";
    parts.method.is_safe() && pairs.is_ok_and(|Query(pairs)| pairs.iter().any(is_set))
}

/// Tests for a readable object. On a miss, catches up and tests again, because this node may not
/// have applied the object yet.
async fn confirm(
    app: &AppState,
    is_stale: bool,
    is_readable: impl Fn() -> Result<bool, ApiError>,
) -> Result<bool, ApiError> {
    if is_readable()? {
        return Ok(true);
    }
    if is_stale {
        return Ok(false);
    }
    app.backend.catch_up().await?;
    is_readable()
}

impl Caller {
    /// Whether the caller may read only some workflows.
    pub(crate) fn is_read_limited(&self) -> bool {
        !self.readable.is_empty()
    }

    /// The patterns of a read-limited caller. A caller can always read what it may change.
    pub(crate) fn read_patterns(&self) -> impl Iterator<Item = &WorkflowPattern> {
        self.readable.iter().chain(&self.workflows)
    }

    /// The workflows that the caller may change. Empty means all.
    fn write_patterns(&self) -> &[WorkflowPattern] {
        if self.workflows.is_empty() { &self.readable } else { &self.workflows }
    }

    /// Whether the caller may read a workflow, with its runs and schedules.
    pub(crate) fn may_read(&self, workflow: &Name) -> bool {
        !self.is_read_limited() || self.read_patterns().any(|one| one.covers(workflow))
    }

    /// Whether the caller may read a live run.
    pub(crate) fn may_read_run(&self, state: &State, id: RunId) -> bool {
        !self.is_read_limited()
            || state.runs().get(&id).is_some_and(|run| self.may_read(&run.workflow))
    }

    /// Whether the caller may see a setting that is limited to `workflows`.
    pub(crate) fn may_see_setting(&self, workflows: &[WorkflowPattern]) -> bool {
        !self.is_read_limited()
            || workflows.is_empty()
            || self.read_patterns().any(|own| workflows.iter().any(|other| own.overlaps(other)))
    }

    /// Refuses a workflow that the caller may not read, whether or not it exists.
    pub(crate) fn check_readable(&self, workflow: &Name) -> Result<(), ApiError> {
        if self.may_read(workflow) {
            return Ok(());
        }
        Err(self.read_refusal(&format!("workflow {workflow}")))
    }

    /// Returns the error for an attempt to read `subject`.
    pub(crate) fn read_refusal(&self, subject: &str) -> ApiError {
        self.refusal("read", self.read_patterns(), subject)
    }

    fn refusal<'a>(
        &self,
        verb: &str,
        patterns: impl IntoIterator<Item = &'a WorkflowPattern>,
        subject: &str,
    ) -> ApiError {
        let mut patterns: Vec<String> = patterns.into_iter().map(ToString::to_string).collect();
        patterns.dedup();
        let (who, patterns) = (self.describe(), patterns.join(", "));
        let detail = format!("{who} may {verb} only workflows matching {patterns}, not {subject}");
        ApiError::new(Code::Forbidden, detail)
    }

    /// Checks the schedule or the earlier backfill that a new backfill is based on.
    pub(crate) async fn check_backfill_request(
        &self,
        app: &AppState,
        request: &CreateBackfillRequest,
    ) -> Result<(), ApiError> {
        if let Some(earlier) = request.failed_of {
            self.check_backfill(app, earlier, false).await?;
        }
        request.schedule.iter().try_for_each(|id| self.check_readable(&id.workflow))
    }

    /// Refuses, without naming it, a dependent workflow that the caller may not read.
    pub(crate) fn check_dependents(&self, app: &AppState, of: &Name) -> Result<(), ApiError> {
        let dependents = || app.with_state(|state| plan::dependent_workflows(state, of));
        if self.is_read_limited() && !dependents().iter().all(|name| self.may_read(name)) {
            return Err(self.read_refusal(&format!("all dependents of {of}")));
        }
        Ok(())
    }

    /// Reports a backfill that the caller may not read as not found.
    async fn check_backfill(
        &self,
        app: &AppState,
        id: BackfillId,
        is_stale: bool,
    ) -> Result<(), ApiError> {
        let is_readable = |state: &State| {
            state.backfills().get(&id).is_some_and(|found| self.may_read(&found.schedule.workflow))
        };
        if !self.is_read_limited()
            || confirm(app, is_stale, || Ok(app.with_state(is_readable))).await?
        {
            return Ok(());
        }
        Err(ApiError::new(Code::NoSuchBackfill, format!("backfill {id} not found")))
    }

    /// Returns the bundles that the readable workflow versions and live runs use.
    pub(crate) fn readable_bundles(&self, state: &State) -> BTreeSet<BundleId> {
        let workflows = state.workflows().iter().filter(|(name, _)| self.may_read(name));
        let versions = workflows.flat_map(|(name, _)| state.version_outlines(name));
        let runs = state.runs().values().filter(|run| self.may_read(&run.workflow));
        let of_runs = runs.map(|run| state.definition(run.definition).bundle.0);
        versions.map(|one| one.bundle).chain(of_runs).flatten().collect()
    }

    /// Reports a bundle that the caller may not read as not found. Knowing the ID is not enough,
    /// because the caller could otherwise attach another team's files to its own workflow.
    pub(crate) async fn check_bundle(
        &self,
        app: &AppState,
        id: BundleId,
        is_stale: bool,
    ) -> Result<(), ApiError> {
        let is_readable = || {
            let is_used = app.with_state(|state| self.readable_bundles(state).contains(&id));
            Ok(is_used || self.has_uploaded(app, id)?)
        };
        if !self.is_read_limited() || confirm(app, is_stale, is_readable).await? {
            return Ok(());
        }
        Err(no_such_bundle(id))
    }

    /// An upload proves that the caller has the content. Every node has its audit record.
    fn has_uploaded(&self, app: &AppState, id: BundleId) -> Result<bool, ApiError> {
        if app.with_state(|state| !state.bundles().contains_key(&id)) {
            return Ok(false);
        }
        let upload = AuditAction::new("upload", "bundle", &id);
        let records = app.backend.deeds(None, UPLOAD_RECORDS_MAX)?;
        Ok(records.iter().any(|record| record.gist == upload && record.asker.who == self.asker.who))
    }

    /// Rejects a command that changes or reaches something outside the caller's workflows.
    pub(crate) async fn check_scope(
        &self,
        app: &AppState,
        command: &Command,
    ) -> Result<(), ApiError> {
        if let Some(name) = admin_variable(command).filter(|_| self.role < Role::Admin) {
            let detail = format!("only an admin may change the variable {name}");
            return Err(ApiError::new(Code::Forbidden, detail));
        }
        self.check_changes(app, command).await?;
        match command {
            Command::PutWorkflow(put) => {
                self.check_definition(app, &put.name, &put.definition).await
            }
            Command::SetBundle(set) => {
                // New files run with the secrets and the references of the existing definition.
                let (name, number) = (&set.name, set.expected.version);
                let found = app.with_state(|state| state.version_definition(name, number));
                let definition = found.ok_or_else(|| {
                    let detail = format!("workflow {name} no longer has version {number}");
                    ApiError::new(Code::VersionMismatch, detail)
                })?;
                self.check_definition(app, name, &definition).await
            }
            Command::StartRun(start) => self.check_source(app, &start.source).await,
            Command::AbandonJob(_)
            | Command::AmendRun(_)
            | Command::CancelRun(_)
            | Command::DecideTask(_)
            | Command::PauseRun(_)
            | Command::PauseSchedule(_)
            | Command::PauseWorkflow(_)
            | Command::ResumeRun(_)
            | Command::SetEligibility(_)
            | Command::StartBackfill(_)
            | Command::SteerBackfill(_)
            | plain_command!() => Ok(()),
        }
    }

    async fn check_changes(&self, app: &AppState, command: &Command) -> Result<(), ApiError> {
        let patterns = self.write_patterns();
        // A bundle belongs to no workflow, and has no effect until a version uses it.
        let is_bundle = matches!(command, Command::PutBundle(_));
        // The handlers limit these to the caller's own account.
        let is_own = matches!(command, Command::SetPassword(_) | Command::RevokeSession(_));
        if patterns.is_empty() || is_bundle || is_own {
            return Ok(());
        }
        // The target run may not have been applied on this node yet.
        app.backend.catch_up().await?;
        let all = affected_objects(app, command)?;
        let covers = |name: &Name| patterns.iter().any(|one| one.covers(name));
        let forbidden = all.iter().find(|gist| !gist.workflow.as_ref().is_some_and(covers));
        if forbidden.is_none() && !all.is_empty() {
            return Ok(());
        }
        let subject = forbidden.map(|gist| gist.subject.as_str()).unwrap_or_default();
        Err(self.refusal("change", patterns, subject))
    }

    /// Checks the definition of a run, if the caller supplied it.
    pub(crate) async fn check_source(
        &self,
        app: &AppState,
        source: &WorkflowSource,
    ) -> Result<(), ApiError> {
        match source {
            WorkflowSource::Stored { .. } | WorkflowSource::Executed { .. } => Ok(()),
            WorkflowSource::Inline { name, definition }
            | WorkflowSource::Unsaved { name, definition } => {
                self.check_definition(app, name, definition).await
            }
        }
    }

    /// Checks the workflows and secrets that a new definition refers to.
    async fn check_definition(
        &self,
        app: &AppState,
        name: &Name,
        definition: &Definition,
    ) -> Result<(), ApiError> {
        if self.is_read_limited() {
            self.check_references(definition)?;
        }
        if app.with_state(|state| state.check_boundary(definition)).is_err() {
            // The grant may just have been given through another node.
            app.backend.catch_up().await?;
            app.with_state(|state| state.check_boundary(definition))
                .map_err(quorate_model::Rejection::from)?;
        }
        let named = |state: &State| plan::secrets_named_by(state, definition);
        if app.with_state(named).is_empty() {
            return Ok(());
        }
        // The limit may just have been changed through another node.
        app.backend.catch_up().await?;
        let checked = app.with_state(|state| {
            named(state).iter().try_for_each(|secret| plan::check_secret(state, name, secret))
        });
        checked.map_err(|detail| {
            let issue = ValidationIssue::at("", detail.clone());
            ApiError::new(Code::Validation, detail).with_errors(vec![issue])
        })
    }

    /// A wait or a trigger reads the other workflow. A call also starts a run of it.
    fn check_references(&self, definition: &Definition) -> Result<(), ApiError> {
        let patterns = self.write_patterns();
        for task in &definition.tasks {
            if let Action::Workflow(call) = &task.action
                && !patterns.iter().any(|one| one.covers(&call.workflow))
            {
                return Err(self.refusal("call", patterns, &format!("workflow {}", call.workflow)));
            }
            for dependency in task.action.wait().into_iter().flat_map(Wait::dependencies) {
                self.check_readable(&dependency.workflow)?;
            }
        }
        let mut upstreams = definition.triggers.iter().flat_map(|one| one.source.upstreams());
        upstreams.try_for_each(|workflow| self.check_readable(workflow))
    }
}

/// Returns the variable that a command changes, if only admins may change it. Removing the upgrade
/// hold lets the cluster version rise, which cannot be undone.
fn admin_variable(command: &Command) -> Option<&'static str> {
    let (kind, name) = if let Command::PutSetting(put) = command {
        (put.value.kind(), &put.name)
    } else if let Command::DeleteSetting(delete) = command {
        (delete.kind, &delete.name)
    } else {
        return None;
    };
    let found = [UPGRADE_HOLD, REFUSE_SCRIPT_INJECTION].into_iter().find(|it| *it == name.as_str());
    found.filter(|_| kind == SettingKind::Variable)
}

/// Lists the objects that a command changes, each with its workflow.
fn affected_objects(app: &AppState, command: &Command) -> Result<Vec<AuditAction>, ApiError> {
    let mut gist = app.with_state(|state| command.audit_action(state));
    if let Some(gist) = gist.as_mut().filter(|gist| gist.workflow.is_none()) {
        // The state does not know the workflow of a run that has moved to the history.
        let mut words = gist.subject.split('/');
        let is_of_run = matches!(words.next(), Some("run" | "task"));
        let run = words.next().filter(|_| is_of_run).and_then(|id| id.parse().ok());
        let found = run.map(|run| app.run(run)).transpose()?.flatten();
        gist.workflow = found.map(|found| found.run.workflow.clone());
    }
    let start = if let Command::StartBackfill(start) = command { Some(start) } else { None };
    let dependents = start.map_or(&[][..], |start| &start.dependents);
    let dependents = dependents.iter().map(|BackfillSegment { schedule, .. }| AuditAction {
        workflow: Some(schedule.workflow.clone()),
        ..AuditAction::new("backfill", "schedule", schedule)
    });
    Ok(gist.into_iter().chain(dependents).collect())
}
