//! The one check of the safeguards for a new run, whatever starts it.
//!
//! Requests reach it through [`Safeguard`](super::safeguard::Safeguard). Triggers and calls from
//! other namespaces reach it through [`check_unattended_start`]. A schedule has only values that an
//! author wrote, and a call within a namespace is checked with the run that makes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_expression::Lookup as _;
use quorate_model::command::StartRun;
use quorate_model::plan::{Variables, authored_params};
use quorate_model::workflow::{Approval, Call, Definition};
use quorate_model::{ArchivedRun, Name, RunId, SettingKind, Settings, State, Trigger};
use quorate_spec::Diagnostic;
use quorate_spec::safeguard::{ALLOW_OVERRIDES, Analysis, Sensitive, Surroundings, may_set_option};
use quorate_wire::error::Code;

use super::bypass;
use super::overrides::Overrides;
use crate::server::caller::Caller;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::middleware::scope::REFUSE_SCRIPT_INJECTION;

/// Calls a function once with the current state.
pub type WithState<'a> = &'a (dyn Fn(&mut dyn FnMut(&State)) + Sync);

/// Checks a run that a trigger or a task of another namespace starts. Neither may do more than an
/// operator who is no approver.
///
/// # Errors
///
/// The reason for the refusal, with the way to allow the run.
pub fn check_unattended_start(
    with_state: WithState<'_>,
    start: &StartRun,
    definition: &Definition,
) -> Result<(), String> {
    let mut caller = Caller::default();
    let trigger =
        if let Trigger::Event { trigger, .. } = &start.trigger { Some(trigger) } else { None };
    caller.asker.who =
        trigger.map_or_else(|| "another namespace".to_owned(), |name| format!("trigger {name}"));
    let (cluster, is_outsider) = (Reader::Leader(with_state), trigger.is_none());
    let guard = Guard { cluster, caller: &caller, is_outsider };
    if trigger.is_some_and(|name| passes_outside_values(definition, name)) {
        guard.check_scripts(definition).map_err(|refusal| refusal.message)?;
    }
    guard.check_start(start, definition, None).map_err(|refusal| refusal.detail)
}

fn passes_outside_values(definition: &Definition, name: &Name) -> bool {
    let trigger = definition.triggers.iter().find(|trigger| trigger.name == *name);
    let given = trigger.and_then(|it| it.params.value().as_object().map(serde_json::Map::len));
    given.unwrap_or(0) > authored_params(definition, name).len()
}

/// Returns the inputs that hold the path of the run's file, and choose no host.
fn harmless_paths(analysis: &Analysis<'_>, run: &Overrides<'_>) -> BTreeSet<String> {
    let Trigger::Event { trigger, .. } = &run.start.trigger else { return BTreeSet::new() };
    let mut inputs = analysis.harmless_paths(run.definition, trigger);
    inputs.retain(|input| {
        let path = input.strip_prefix("params.").and_then(|name| run.params.get(name)?.as_str());
        path.is_some_and(|path| !may_set_option(path))
    });
    inputs
}

/// The way to the cluster's data.
#[derive(Clone, Copy)]
pub(crate) enum Reader<'a> {
    Api(&'a AppState),
    Leader(WithState<'a>),
}

impl Reader<'_> {
    pub(crate) fn with_state<T>(self, read: impl FnOnce(&State) -> T) -> T {
        match self {
            Self::Api(app) => app.with_state(read),
            Self::Leader(with_state) => {
                let (mut read, mut result) = (Some(read), None);
                with_state(&mut |state| result = read.take().map(|read| read(state)));
                result.expect("the function is called once")
            }
        }
    }

    /// Finds an earlier run. Only requests repeat one.
    pub(crate) fn run(self, id: RunId) -> Result<Option<ArchivedRun>, ApiError> {
        match self {
            Self::Api(app) => app.run(id),
            Self::Leader(_) => Ok(None),
        }
    }
}

/// The caller who starts or changes a run, with read access to the cluster.
#[derive(Clone, Copy)]
pub(crate) struct Guard<'a> {
    pub(crate) cluster: Reader<'a>,
    pub(crate) caller: &'a Caller,
    /// Another namespace answers no approval, and may use no value because a schedule has it.
    pub(crate) is_outsider: bool,
}

impl Surroundings for Guard<'_> {
    fn callee(&self, call: &Call) -> Option<Arc<Definition>> {
        self.stored(&call.workflow, call.version)
    }

    fn environments(&self) -> Settings {
        self.cluster.with_state(|state| state.settings(SettingKind::Environment))
    }

    fn variables(&self) -> Settings {
        self.cluster.with_state(|state| state.settings(SettingKind::Variable))
    }

    fn has_connection(&self, definition: &Definition, name: &str) -> bool {
        let (kind, namespace) = (SettingKind::Connection, &definition.namespace);
        let all = self.cluster.with_state(|state| state.settings(kind));
        namespace.setting(&all, name).is_some()
            || (quorate_expression::is_template(name) && namespace.settings(&all).next().is_some())
    }

    fn may_answer(&self, approval: &Approval) -> bool {
        let approvers = &approval.approvers;
        (approvers.is_empty() && !self.is_outsider)
            || self.caller.is_cluster_admin()
            || self.caller.is_listed(approvers)
    }

    fn may_edit(&self, workflow: &Name) -> bool {
        self.caller.may_edit(workflow)
    }
}

impl Guard<'_> {
    /// Returns a version of a stored workflow; by default the latest.
    pub(crate) fn stored(&self, name: &Name, version: Option<u32>) -> Option<Arc<Definition>> {
        self.cluster.with_state(|state| {
            let workflow = state.workflows().get(name)?;
            state.version_definition(name, version.unwrap_or_else(|| workflow.latest().0))
        })
    }

    /// Refuses a workflow whose scripts could be injected into, if the cluster is set to do so.
    pub(super) fn check_scripts(&self, definition: &Definition) -> Result<(), Box<Diagnostic>> {
        let find = || Analysis::new(self).script_injection(definition);
        let found = refuses_injection(self.cluster).then(find).flatten();
        found.map_or(Ok(()), |found| Err(injection_error(&found).into()))
    }

    /// Checks a new run. `earlier` is the run that it repeats, if any.
    pub(crate) fn check_start(
        &self,
        start: &StartRun,
        definition: &Definition,
        earlier: Option<&ArchivedRun>,
    ) -> Result<(), ApiError> {
        if self.caller.is_admin_of(start.source.name()) {
            return Ok(());
        }
        let (analysis, overrides) = (Analysis::new(self), Overrides::new(self, start, definition));
        bypass::check_start(self, &analysis, &overrides, earlier)?;
        if overrides.params.is_empty() && start.vars.is_empty() {
            return Ok(());
        }
        let before = earlier.map(|earlier| earlier.run.params.value());
        let paths = harmless_paths(&analysis, &overrides);
        // A rerun may keep the destinations of the earlier run.
        let is_new =
            |input: &String| overrides.is_new(input, before.as_ref()) && !paths.contains(input);
        for found in analysis.destinations(definition, self.may_edit(start.source.name())) {
            if let Some(input) = overrides.changed(&found).filter(is_new) {
                return Err(self.redirects(&input, definition, &found));
            }
        }
        Ok(())
    }

    pub(crate) fn redirects(
        &self,
        input: &str,
        definition: &Definition,
        found: &Sensitive,
    ) -> ApiError {
        let (who, task) = (&self.caller.asker.who, &definition.tasks[found.task as usize].id);
        let what = if input.starts_with("tasks.") { "the outputs of " } else { "" };
        let detail = format!(
            "{who} may not set {what}{input}, which decides where task {task} sends a secret; the \
             workflow's author can allow it with `{ALLOW_OVERRIDES}: [{input}]`"
        );
        ApiError::new(Code::Forbidden, detail)
    }
}

/// Any value but `false` turns the setting on, so that a typing mistake does not leave it off.
pub(super) fn refuses_injection(cluster: Reader<'_>) -> bool {
    let of_all = cluster.with_state(|state| state.settings(SettingKind::Variable));
    let variables = Variables::new(of_all, &Definition::default(), &BTreeMap::new());
    variables.get(REFUSE_SCRIPT_INJECTION).is_some_and(|value| value != false && value != "false")
}

pub(super) fn injection_error(found: &str) -> Diagnostic {
    let message = format!("{found}, which this cluster refuses ({REFUSE_SCRIPT_INJECTION})");
    Diagnostic::error(quorate_spec::Code::ScriptInjection, message)
        .with_help("pass the value through `env`, or add `| shell_quote` outside quotes")
}
