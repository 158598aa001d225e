//! Authorization by workflow: what a caller may change, and what it may read.
//!
//! Writes are checked in `commit`, because only the command shows which workflows a request
//! changes. Reads are checked per route: each route declares a [`ReadCheck`], and a route that
//! declares none refuses a caller whose reading is limited.

use std::collections::BTreeSet;

use quorate_model::command::{BackfillSegment, WorkflowSource};
use quorate_model::format::UPGRADE_HOLD;
use quorate_model::workflow::{Action, Definition, Wait};
use quorate_model::{
    AuditAction, BackfillId, BundleId, Command, Name, Namespace, Role, RunId, SettingKind, State,
    WorkflowPattern, plan,
};
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::CreateBackfillRequest;

use crate::server::bundle::no_such_bundle;
use crate::server::caller::{Caller, Selection};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::identity::plain_command;
use crate::server::roles::is_divided;
use crate::server::target::Target;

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

/// Tests for a readable object. On a miss, catches up and tests again, because this node may not
/// have applied the object yet.
pub(super) async fn confirm(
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

    /// A token's patterns apply in each of its namespaces, and a person's only in `default`.
    fn has_patterns_in(&self, namespace: &str) -> bool {
        self.session.is_none() || namespace == Namespace::DEFAULT.as_str()
    }

    pub(crate) fn is_read_limited_in(&self, namespace: &str) -> bool {
        self.is_read_limited() && self.has_patterns_in(namespace)
    }

    /// Whether lists show every workflow in the state, so that they need no filter.
    pub(crate) fn lists_everything(&self, state: &State) -> bool {
        if is_divided(state) {
            return self.is_cluster_admin() && self.selection == Selection::All;
        }
        !self.is_read_limited() && self.selects(Namespace::DEFAULT.as_str())
    }

    /// Returns the patterns that match the listed workflows, or `None` if all are listed.
    pub(crate) fn listed_patterns(&self, state: &State) -> Option<Vec<WorkflowPattern>> {
        let names = state.namespaces().map(|(name, _)| name);
        let patterns = names.filter(|name| self.selects(name.as_str())).flat_map(|name| {
            if self.is_read_limited_in(name.as_str()) {
                self.read_patterns().map(|pattern| pattern.within(name)).collect()
            } else {
                vec![WorkflowPattern::all(name)]
            }
        });
        (!self.lists_everything(state)).then(|| patterns.collect())
    }

    /// The patterns of a read-limited caller. A caller can always read what it may change.
    fn read_patterns(&self) -> impl Iterator<Item = &WorkflowPattern> {
        self.readable.iter().chain(&self.workflows)
    }

    /// The workflows that the caller may change. Empty means all.
    fn write_patterns(&self) -> &[WorkflowPattern] {
        if self.workflows.is_empty() { &self.readable } else { &self.workflows }
    }

    /// Whether the caller may read a workflow, with its runs and schedules.
    pub(crate) fn may_read(&self, workflow: &Name) -> bool {
        let namespace = workflow.namespace_str();
        self.role_in(namespace).is_some()
            && (!self.is_read_limited_in(namespace) || covers(self.read_patterns(), workflow))
    }

    /// Whether the caller may store a new version of a workflow.
    pub(crate) fn may_edit(&self, workflow: &Name) -> bool {
        let (namespace, patterns) = (workflow.namespace_str(), self.write_patterns());
        self.role_in(namespace) >= Some(Role::Author)
            && (patterns.is_empty()
                || !self.has_patterns_in(namespace)
                || covers(patterns, workflow))
    }

    /// Whether the caller may do to a workflow what the route does.
    pub(crate) fn may_operate(&self, app: &AppState, workflow: &Name) -> bool {
        self.required.is_none()
            || self.is_cluster_admin()
            || self.check_target(app, &Target::Workflow(workflow.clone()), String::new).is_ok()
    }

    /// Whether the caller may do to a target what the route does.
    pub(crate) fn may_change(&self, app: &AppState, target: Target) -> bool {
        self.is_cluster_admin()
            || resolve(app, target).is_ok_and(|it| self.check_target(app, &it, String::new).is_ok())
    }

    /// Whether the caller may read a live run.
    pub(crate) fn may_read_run(&self, state: &State, id: RunId) -> bool {
        state.runs().get(&id).is_some_and(|run| self.may_read(&run.workflow))
    }

    /// Whether lists show a live run.
    pub(crate) fn lists_run(&self, state: &State, id: RunId) -> bool {
        state.runs().get(&id).is_some_and(|run| self.lists(&run.workflow))
    }

    /// Whether the caller may see a setting that is limited to `workflows`.
    pub(crate) fn may_see_setting(&self, name: &Name, workflows: &[WorkflowPattern]) -> bool {
        let mut own = self.read_patterns().map(|pattern| pattern.within(&name.namespace()));
        self.lists_object(name)
            && (!self.is_read_limited_in(name.namespace_str())
                || workflows.is_empty()
                || own.any(|own| workflows.iter().any(|other| own.overlaps(other))))
    }

    /// Refuses a workflow that the caller may not read, whether or not it exists.
    pub(crate) fn check_readable(&self, workflow: &Name) -> Result<(), ApiError> {
        if self.may_read(workflow) {
            return Ok(());
        }
        if self.role_in(workflow.namespace_str()).is_none() {
            self.check_role(workflow.namespace_str())?;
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
        request.schedule.iter().try_for_each(|id| {
            self.check_role(id.workflow.namespace_str())?;
            self.check_readable(&id.workflow)
        })
    }

    /// Refuses, without naming it, a dependent workflow that the caller may not read.
    pub(crate) fn check_dependents(&self, app: &AppState, of: &Name) -> Result<(), ApiError> {
        let dependents = || app.with_state(|state| plan::dependent_workflows(state, of));
        let is_hidden = |name: &Name| name.is_in(&of.namespace()) && !self.may_read(name);
        if self.is_read_limited() && dependents().iter().any(is_hidden) {
            return Err(self.read_refusal(&format!("all dependents of {of}")));
        }
        Ok(())
    }

    /// Reports a backfill that the caller may not read as not found.
    pub(super) async fn check_backfill(
        &self,
        app: &AppState,
        id: BackfillId,
        is_stale: bool,
    ) -> Result<(), ApiError> {
        let readable = |state: &State| {
            let workflow = &state.backfills().get(&id)?.schedule.workflow;
            self.may_read(workflow).then(|| workflow.namespace())
        };
        if self.is_cluster_admin() {
            return Ok(());
        }
        if confirm(app, is_stale, || Ok(app.with_state(readable).is_some())).await?
            && let Some(namespace) = app.with_state(readable)
        {
            return self.check_role(namespace.as_str());
        }
        Err(ApiError::new(Code::NoSuchBackfill, format!("backfill {id} not found")))
    }

    /// Returns the bundles that listed workflows use, and the unused ones that were uploaded to a
    /// listed namespace.
    pub(crate) fn listed_bundles(&self, state: &State) -> BTreeSet<BundleId> {
        let whole = state.namespaces().filter(|(name, _)| {
            self.selects(name.as_str()) && !self.is_read_limited_in(name.as_str())
        });
        let uploaders: BTreeSet<_> = whole.map(|(_, record)| record.created.index).collect();
        let uploaded = state.bundles().iter().filter(|(_, it)| uploaders.contains(&it.uploader.0));
        let uploaded: BTreeSet<BundleId> = uploaded.map(|(&id, _)| id).collect();
        if self.lists_everything(state) && uploaded.len() == state.bundles().len() {
            return uploaded;
        }
        let used = |is_listed: bool| -> BTreeSet<BundleId> {
            let names = state.workflows().keys().filter(|name| self.lists(name) == is_listed);
            let versions = names.flat_map(|name| state.version_outlines(name));
            let runs = state.runs().values().filter(|run| self.lists(&run.workflow) == is_listed);
            let of_runs = runs.map(|run| state.definition(run.definition).bundle.0);
            versions.map(|one| one.bundle).chain(of_runs).flatten().collect()
        };
        uploaded.difference(&used(false)).copied().chain(used(true)).collect()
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
            let is_used =
                app.with_state(|state| self.everywhere().listed_bundles(state).contains(&id));
            Ok(is_used || self.has_uploaded(app, id)?)
        };
        if self.is_cluster_admin() || confirm(app, is_stale, is_readable).await? {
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
        self.check_scope_on(app, command, Target::of(command)).await
    }

    /// Like [`Self::check_scope`], with a given target. An internal command has none.
    pub(crate) async fn check_scope_on(
        &self,
        app: &AppState,
        command: &Command,
        target: Option<Target>,
    ) -> Result<(), ApiError> {
        if let Some(name) = admin_variable(command).filter(|_| !self.is_cluster_admin()) {
            let detail = format!("only an admin may change the variable {name}");
            return Err(ApiError::new(Code::Forbidden, detail));
        }
        if let Some(attempt) = &self.attempt {
            attempt.check_secret_change(app, command)?;
        }
        self.check_changes(app, command, target).await?;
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
            | Command::Deploy(_)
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

    async fn check_changes(
        &self,
        app: &AppState,
        command: &Command,
        target: Option<Target>,
    ) -> Result<(), ApiError> {
        // A bundle belongs to no workflow, and has no effect until a version uses it.
        let is_bundle = matches!(command, Command::PutBundle(_));
        // The handlers limit these to the caller's own account.
        let is_own = matches!(command, Command::SetPassword(_) | Command::RevokeSession(_));
        if self.required.is_none() || self.is_cluster_admin() || is_bundle || is_own {
            return Ok(());
        }
        // `planning::deploy` has checked each change like the command that makes it alone.
        if let Command::Deploy(deploy) = command {
            return self.check_role(deploy.namespace.as_str());
        }
        let Some(target) = target else { return self.check_cluster_admin("make this change") };
        let mut target = resolve(app, target)?;
        if target.is_found_by_id() {
            // The target may not have been applied on this node yet.
            app.backend.catch_up().await?;
            target = resolve(app, target)?;
        }
        self.check_target(app, &target, || {
            let action = app.with_state(|state| command.audit_action(state));
            action.map(|action| action.subject).unwrap_or_default()
        })?;
        let Command::StartBackfill(start) = command else { return Ok(()) };
        start.dependents.iter().try_for_each(|BackfillSegment { schedule, .. }| {
            let target = Target::Workflow(schedule.workflow.clone());
            self.check_target(app, &target, || format!("schedule/{schedule}"))
        })
    }

    /// Checks the change of a resolved target. `subject` names it in a refusal.
    fn check_target(
        &self,
        app: &AppState,
        target: &Target,
        subject: impl Fn() -> String,
    ) -> Result<(), ApiError> {
        let patterns = self.write_patterns();
        if let Target::Run(run) = target
            && patterns.is_empty()
        {
            return Err(ApiError::no_such_run(*run));
        }
        let is_covered = patterns.is_empty()
            || matches!(target, Target::Workflow(name) if covers(patterns, name));
        for owner in app.with_state(|state| target.owners(state)) {
            self.check_role(owner.as_str())?;
            if !is_covered && self.has_patterns_in(owner.as_str()) {
                return Err(self.refusal("change", patterns, &subject()));
            }
        }
        Ok(())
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
        let patterns = self.write_patterns();
        if !patterns.is_empty()
            && self.has_patterns_in(name.namespace_str())
            && definition.has_api_access()
        {
            return Err(self.refusal(
                "change",
                patterns,
                "the whole namespace, as `api_access` can",
            ));
        }
        let readable = self.session.as_ref().map_or(&self.readable, |it| &it.grant.readable);
        if !readable.is_empty() && self.has_patterns_in(name.namespace_str()) {
            self.check_references(&name.namespace(), definition)?;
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

    /// A wait or a trigger reads the other workflow. A call also starts a run of it. Between
    /// namespaces, only grants decide.
    fn check_references(&self, own: &Namespace, definition: &Definition) -> Result<(), ApiError> {
        let patterns = self.write_patterns();
        let check =
            |other: &Name| if other.is_in(own) { self.check_readable(other) } else { Ok(()) };
        for task in &definition.tasks {
            if let Action::Workflow(call) = &task.action
                && call.workflow.is_in(own)
                && !covers(patterns, &call.workflow)
            {
                return Err(self.refusal("call", patterns, &format!("workflow {}", call.workflow)));
            }
            for dependency in task.action.wait().into_iter().flat_map(Wait::dependencies) {
                check(&dependency.workflow)?;
            }
        }
        let mut upstreams = definition.triggers.iter().flat_map(|one| one.source.upstreams());
        upstreams.try_for_each(check)
    }
}

/// Matches a caller's patterns, which have no namespace.
fn covers<'a>(patterns: impl IntoIterator<Item = &'a WorkflowPattern>, workflow: &Name) -> bool {
    let local = workflow.local();
    patterns.into_iter().any(|pattern| pattern.covers(&local))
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

/// Replaces a run or a backfill with its workflow, if this node knows it.
fn resolve(app: &AppState, target: Target) -> Result<Target, ApiError> {
    let target = app.with_state(|state| target.resolved(state));
    let Target::Run(id) = target else { return Ok(target) };
    // The state does not know the workflow of a run that has moved to the history.
    Ok(app.run(id)?.map_or(target, |found| Target::Workflow(found.run.workflow.clone())))
}
