//! Limits what a caller's overrides can do: they must not avoid an approval or redirect a secret.
//!
//! These checks run before a command is proposed, so apply treats old and new entries alike. They
//! need no lock, because they allow an action only on facts that never change again: the
//! definition of a run, a finished run, a task that has succeeded, or a task that has started.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_expression::Lookup as _;
use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::plan::Variables;
use quorate_model::workflow::{Action, Approval, Call, Definition};
use quorate_model::{
    ArchivedRun, Json, ManualAction, Name, SettingKind, Settings, Task, TaskEnd, TaskId, Trigger,
};
use quorate_spec::safeguard::{
    ALLOW_OVERRIDES, Analysis, Sensitive, Surroundings, allowed, pasted_value, tasks_read_by,
};
use quorate_spec::{Diagnostic, Severity};
use quorate_wire::error::Code;
use serde_json::{Map, Value};

use super::{approver, bypass, issue, params};
use crate::resource::run;
use crate::server::caller::Caller;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::middleware::scope::REFUSE_SCRIPT_INJECTION;
use crate::server::request::RequestContext;

/// How many reruns are followed back to find the run that they repeat.
const RERUNS_MAX: usize = 100;

/// The positions of the tasks that a rerun counts as succeeded, with their outputs.
pub(crate) type Marks = BTreeMap<u32, Option<Json>>;

/// A caller and the cluster that it acts on.
#[derive(Clone, Copy)]
pub(crate) struct Safeguard<'a> {
    pub(crate) app: &'a AppState,
    pub(crate) caller: &'a Caller,
}

impl Surroundings for Safeguard<'_> {
    fn callee(&self, call: &Call) -> Option<Arc<Definition>> {
        self.stored(&call.workflow, call.version)
    }

    fn environments(&self) -> Settings {
        self.app.with_state(|state| state.settings(SettingKind::Environment))
    }

    fn variables(&self) -> Settings {
        self.app.with_state(|state| state.settings(SettingKind::Variable))
    }

    fn has_connection(&self, definition: &Definition, name: &str) -> bool {
        let (kind, namespace) = (SettingKind::Connection, &definition.namespace);
        let all = self.app.with_state(|state| state.settings(kind));
        namespace.setting(&all, name).is_some()
            || (quorate_expression::is_template(name) && namespace.settings(&all).next().is_some())
    }

    fn may_answer(&self, approval: &Approval) -> bool {
        let approvers = &approval.approvers;
        approvers.is_empty() || self.caller.is_cluster_admin() || self.caller.is_listed(approvers)
    }

    fn may_edit(&self, workflow: &Name) -> bool {
        self.caller.may_edit(workflow)
    }
}

impl<'a> Safeguard<'a> {
    pub(crate) fn of(context: &'a RequestContext) -> Self {
        Self { app: &context.app, caller: &context.caller }
    }

    /// Returns a version of a stored workflow; by default the latest.
    pub(crate) fn stored(&self, name: &Name, version: Option<u32>) -> Option<Arc<Definition>> {
        self.app.with_state(|state| {
            let workflow = state.workflows().get(name)?;
            state.version_definition(name, version.unwrap_or_else(|| workflow.latest().0))
        })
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
        let (analysis, overrides) =
            (Analysis::new(self), Overrides::new(self.app, start, definition));
        bypass::check_start(self, &analysis, &overrides, earlier)?;
        if overrides.params.is_empty() && start.vars.is_empty() {
            return Ok(());
        }
        let before = earlier.map(|earlier| earlier.run.params.value());
        // A rerun may keep the destinations of the earlier run.
        let is_new = |input: &String| overrides.is_new(input, before.as_ref());
        for found in analysis.destinations(definition, self.may_edit(start.source.name())) {
            if let Some(input) = overrides.changed(&found).filter(is_new) {
                return Err(self.redirects(&input, definition, &found));
            }
        }
        Ok(())
    }

    /// Checks a manual action on a task.
    pub(crate) fn check_action(
        &self,
        task: TaskId,
        verdict: ManualAction,
        has_outputs: bool,
    ) -> Result<(), ApiError> {
        let found = run::find(self.app, task.run)?;
        if self.caller.is_admin_of(&found.run.workflow) {
            return Ok(());
        }
        self.check_action_in(found, task, verdict, has_outputs)
    }

    /// Checks the tasks that a rerun counts as succeeded, like the same actions in an active run.
    pub(crate) fn check_marks(
        &self,
        marks: &Marks,
        earlier: &ArchivedRun,
        start: &StartRun,
    ) -> Result<(), ApiError> {
        if marks.is_empty() || self.caller.is_admin_of(&earlier.run.workflow) {
            return Ok(());
        }
        // An approval that the rerun asks for again has not been given yet.
        let ended = start.head_start.ended.iter().filter(|task| task.end != TaskEnd::Cancelled);
        let kept: BTreeSet<u32> = ended.map(|task| task.task).collect();
        let mut assumed = earlier.clone();
        let tasks = (0..).zip(&mut Arc::make_mut(&mut assumed.run).tasks);
        tasks.filter(|(at, _)| !kept.contains(at)).for_each(|(_, task)| *task = Task::waiting());
        for (&index, outputs) in marks {
            if let Action::Approval(approval) = &earlier.definition.tasks[index as usize].action {
                approver::check_approver(approval, self.caller, &earlier.run.workflow)?;
            }
            let (task, verdict) = (TaskId { run: earlier.id, index }, ManualAction::Succeeded);
            self.check_action_in(assumed.clone(), task, verdict, outputs.is_some())?;
        }
        Ok(())
    }

    fn check_action_in(
        &self,
        mut found: ArchivedRun,
        task: TaskId,
        verdict: ManualAction,
        has_outputs: bool,
    ) -> Result<(), ApiError> {
        let analysis = Analysis::new(self);
        bypass::check_action(self, &analysis, &found, task.index, verdict)?;
        while verdict != ManualAction::Retry
            && let Some(parent) = found.run.parent.as_ref().filter(|parent| parent.is_awaited)
        {
            let calling = parent.task;
            found = run::find(self.app, calling.run)?;
            bypass::check_action_in_child(self, &analysis, &found, calling.index)?;
        }
        if has_outputs { self.check_outputs(task) } else { Ok(()) }
    }

    /// Refuses outputs from the caller if they would choose where a secret goes, in the task's run
    /// or in a run that waits for it.
    pub(crate) fn check_outputs(&self, mut task: TaskId) -> Result<(), ApiError> {
        let analysis = Analysis::new(self);
        loop {
            let ArchivedRun { run, definition, .. } = run::find(self.app, task.run)?;
            let id = definition.tasks[task.position()].id.as_str();
            let input = format!("tasks.{id}");
            let uses = analysis.destinations(&definition, self.may_edit(&run.workflow));
            let reads = |one: &&Sensitive| one.input == input || one.input == "tasks";
            if allowed(&definition).contains(&input) {
                return Ok(());
            } else if let Some(found) = uses.iter().find(reads) {
                return Err(self.redirects(&input, &definition, found));
            }
            let mut passed_on = definition.outputs.values().flat_map(|text| tasks_read_by(text));
            let is_passed_on = run.items().is_some()
                || passed_on.any(|other| other.is_none_or(|other| other == id));
            match run.parent.as_ref().filter(|parent| parent.is_awaited && is_passed_on) {
                Some(parent) => task = parent.task,
                None => return Ok(()),
            }
        }
    }

    fn redirects(&self, input: &str, definition: &Definition, found: &Sensitive) -> ApiError {
        let (who, task) = (&self.caller.asker.who, &definition.tasks[found.task as usize].id);
        let what = if input.starts_with("tasks.") { "the outputs of " } else { "" };
        let detail = format!(
            "{who} may not set {what}{input}, which decides where task {task} sends a secret; the \
             workflow's author can allow it with `{ALLOW_OVERRIDES}: [{input}]`"
        );
        ApiError::new(Code::Forbidden, detail)
    }

    /// Refuses a run whose scripts could be injected into, if the cluster is set to do so.
    pub(crate) fn check_scripts(&self, source: &WorkflowSource) -> Result<(), ApiError> {
        if !refuses_injection(self.app) {
            return Ok(());
        }
        let find = |definition: &Definition| Analysis::new(self).script_injection(definition);
        let found = match source {
            WorkflowSource::Stored { name, version } => {
                self.stored(name, Some(*version)).and_then(|definition| find(&definition))
            }
            WorkflowSource::Inline { definition, .. }
            | WorkflowSource::Executed { definition, .. }
            | WorkflowSource::Unsaved { definition, .. } => find(definition),
        };
        found.map_or(Ok(()), |found| Err(issue::refused(vec![injection_error(&found)])))
    }
}

/// Returns the error for a workflow that pastes a value into a script, if the cluster refuses that.
pub(crate) fn script_error(app: &AppState, definition: &Definition) -> Option<Diagnostic> {
    let found = refuses_injection(app).then(|| pasted_value(definition)).flatten();
    found.map(|found| injection_error(&found))
}

/// Any value but `false` turns the setting on, so that a typing mistake does not leave it off.
fn refuses_injection(app: &AppState) -> bool {
    let of_all = app.with_state(|state| state.settings(SettingKind::Variable));
    let variables = Variables::new(of_all, &Definition::default(), &BTreeMap::new());
    variables.get(REFUSE_SCRIPT_INJECTION).is_some_and(|value| value != false && value != "false")
}

fn injection_error(found: &str) -> Diagnostic {
    let message = format!("{found}, which this cluster refuses ({REFUSE_SCRIPT_INJECTION})");
    Diagnostic::new(Severity::Error, quorate_spec::Code::ScriptInjection, message)
        .with_help("pass the value through `env`, or add `| shell_quote` outside quotes")
}

/// The parameters and variables of a new run.
pub(crate) struct Overrides<'a> {
    app: &'a AppState,
    pub(crate) start: &'a StartRun,
    pub(crate) definition: &'a Definition,
    pub(crate) params: Map<String, Value>,
    /// The results of [`Self::find_change`], because thousands of tasks may read the same input.
    changes: RefCell<BTreeMap<(String, bool, bool), Option<String>>>,
    /// Whether the values of schedules count as written by the author, for conditions.
    is_scheduled: OnceCell<bool>,
}

impl<'a> Overrides<'a> {
    fn new(app: &'a AppState, start: &'a StartRun, definition: &'a Definition) -> Self {
        let params = start.params.value().as_object().cloned().unwrap_or_default();
        let (changes, is_scheduled) = Default::default();
        Self { app, start, definition, params, changes, is_scheduled }
    }

    /// Whether an input may differ from that of the repeated run, which had the parameters
    /// `before`. A rerun cannot change variables.
    pub(crate) fn is_new(&self, input: &str, before: Option<&Value>) -> bool {
        before.is_none_or(|before| {
            let name = input.strip_prefix("params.");
            name.is_some_and(|name| before.get(name) != self.params.get(name))
        })
    }

    /// Returns the variables with or without the overrides.
    pub(crate) fn variables(&self, is_overridden: bool) -> Variables {
        let of_all = self.app.with_state(|state| state.settings(SettingKind::Variable));
        let none = BTreeMap::new();
        Variables::new(
            of_all,
            self.definition,
            if is_overridden { &self.start.vars } else { &none },
        )
    }

    /// Resolves the parameters as if the caller had given only those that pass `keep`.
    pub(crate) fn resolved(&self, keep: impl Fn(&str) -> bool, with_vars: bool) -> Option<Value> {
        let mut given = self.params.clone();
        given.retain(|name, _| keep(name));
        self.resolve(&given, with_vars)
    }

    fn resolve(&self, given: &Map<String, Value>, with_vars: bool) -> Option<Value> {
        let StartRun { run, source, trigger, logical_time, vars, .. } = self.start;
        let source = WorkflowSource::Stored { name: source.name().clone(), version: 0 };
        let vars = if with_vars { vars.clone() } else { BTreeMap::new() };
        let (trigger, logical_time) = (trigger.clone(), *logical_time);
        let start = StartRun { trigger, logical_time, vars, ..StartRun::new(*run, source) };
        let start = params::with_params(self.app, start, self.definition, given).ok()?;
        Some(start.params.value())
    }

    /// Returns the input if the run gives it a value that the author did not write.
    pub(crate) fn changed(&self, found: &Sensitive) -> Option<String> {
        self.cached_change(found, true)
    }

    /// Like [`Self::changed`], for a condition of a gate. A schedule's value turns a gate off only
    /// for that schedule's work, so it counts only together with all its other parameters.
    pub(crate) fn changed_condition(&self, found: &Sensitive) -> Option<String> {
        let is_scheduled = || self.matches_a_schedule() || self.repeats_a_whole_run();
        self.cached_change(found, *self.is_scheduled.get_or_init(is_scheduled))
    }

    fn matches_a_schedule(&self) -> bool {
        self.definition.schedules.iter().any(|schedule| {
            let given = schedule.params.value().as_object().cloned().unwrap_or_default();
            self.resolve(&given, false).is_some_and(|all| all.as_object() == Some(&self.params))
        })
    }

    /// Whether the run repeats, with the same parameters, a run that was accepted with all its
    /// tasks. Resolving its schedule again is not enough, because a default such as `run.id` now
    /// has another value.
    fn repeats_a_whole_run(&self) -> bool {
        let mut trigger = self.start.trigger.clone();
        for _ in 0..RERUNS_MAX {
            let Trigger::Retry { of, .. } = trigger else { return false };
            let earlier = self.app.run(of).ok().flatten();
            let Some(earlier) = earlier.filter(|one| one.run.params == self.start.params) else {
                return false;
            };
            trigger = earlier.run.trigger.clone();
            if !matches!(trigger, Trigger::Retry { .. }) {
                let mut tasks = earlier.run.tasks.iter().zip(&earlier.definition.tasks);
                return tasks
                    .all(|(task, spec)| spec.disabled || task.end() != Some(TaskEnd::Disabled));
            }
        }
        false
    }

    fn cached_change(&self, found: &Sensitive, with_schedules: bool) -> Option<String> {
        let key = (found.input.clone(), found.is_nested, with_schedules);
        let find = || self.find_change(found, with_schedules);
        self.changes.borrow_mut().entry(key).or_insert_with(find).clone()
    }

    fn find_change(&self, found: &Sensitive, with_schedules: bool) -> Option<String> {
        if let Some(name) = found.input.strip_prefix("params.") {
            let value = self.params.get(name);
            let mut scheduled = self.definition.schedules.iter().map(|one| one.params.value());
            let default = || self.resolved(|other| other != name, true);
            let is_written = (with_schedules && scheduled.any(|params| params.get(name) == value))
                || default().is_some_and(|params| params.get(name) == value);
            return (!is_written).then(|| found.input.clone());
        }
        let mut given =
            self.start.vars.iter().map(|(name, value)| (format!("vars.{name}"), name, value));
        let changed = given.find(|(input, name, value)| {
            let is_read = *input == found.input
                || (found.input == "vars" && !allowed(self.definition).contains(input));
            // A sub-workflow may have another value of its own, which the override would replace.
            let is_same = || self.variables(false).get(name.as_str()) == Some(value.value());
            is_read && (found.is_nested || !is_same())
        });
        changed.map(|(input, ..)| input)
    }
}
