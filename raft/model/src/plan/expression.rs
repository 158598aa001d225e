//! Evaluates the `${{ ... }}` templates of a task.
//!
//! The leader evaluates templates before proposing, never during apply, because results may differ
//! between engine versions. The engine is `quorate_expression`; this module supplies the run's
//! context.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_expression::{
    Context, ExpressionError, Lookup, Outcome, RENDERED_BYTES_MAX, RunFacts, SharedValue,
    ZONE_DEFAULT, Zone, is_template, literal, with_task_fuel,
};
use serde_json::{Value, json};

use super::parse_cache::ParseCache;
use super::render_pass::{ParamPath, RenderPass};
use super::variable::{SettingsLog, Variables, run_overrides};
use super::{connection, cursor, expectation, take_up_to, wait};
use crate::format::Since;
use crate::state::State;
use crate::types::id::{Json, Name, RunId, TaskId, UnixMs};
use crate::types::received::Received;
use crate::types::run::{Run, RunStatus};
use crate::types::setting::SettingKind;
use crate::types::task::{Rendered, Task, TaskEnd, TaskStatus};
use crate::types::workflow::{Action, Definition, ParamKind, SENSOR_KIND, TaskDefinition};

/// The field of a task's parameters that the worker evaluates against the response it receives. The
/// leader leaves it unevaluated.
pub const RESPONSE: &str = "response";

/// A template that failed to evaluate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct TemplateError {
    /// The template's location, such as `env.DAY`.
    pub place: String,
    /// The cause.
    pub reason: ExpressionError,
}

/// Renders the tasks of one planning pass. Tasks of a run tend to be consecutive, so the latest
/// run's context is cached.
pub(super) struct Rendering {
    cache: ParseCache,
    latest: Option<(RunId, Renderer)>,
    log: SettingsLog,
}

/// The part of an assignment that has to be rendered.
#[derive(Debug)]
pub(super) enum Unrendered {
    /// The parameters and environment in the task's definition.
    Work,
    /// The sensors that a wait task still has to poll.
    Looks(Value),
}

impl Unrendered {
    /// Returns `None` if the worker can use the definition as it is. Evaluates no template.
    pub(super) fn of(state: &State, id: TaskId) -> Option<Self> {
        let TaskScope { run, definition, task, item, .. } = TaskScope::of(state, id)?;
        match &task.action {
            Action::Work { params, .. } => {
                let mut texts = definition.env.values().chain(task.env.values());
                // The definition of a `for_each` run does not contain the work of its items.
                let is_needed = item.is_some()
                    || definition.environment.is_some()
                    || task.environment.is_some()
                    || task.cursor.is_some()
                    || *task.is_dated
                    || texts.any(|text| is_template(text))
                    || params.may_have_template()
                    || task.conduct.has_new_params && expectation::may_have_given(params.as_str())
                    || connection::is_used(state, &run.workflow, task);
                is_needed.then_some(Self::Work)
            }
            Action::Wait(condition) => wait::sensor_params(state, id, condition).map(Self::Looks),
            Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Workflow(_) => None,
        }
    }
}

impl Rendering {
    pub(super) fn new(cache: ParseCache) -> Self {
        Self { cache, latest: None, log: SettingsLog::default() }
    }

    /// Returns the stored settings that were read since the last call.
    pub(super) fn take_received(&mut self) -> Option<Received> {
        let received = Some(self.log.take()).filter(|it| !it.digests.is_empty())?;
        // The context caches the values, and would hide the next task's reads.
        self.latest = None;
        Some(received)
    }

    /// Renders what the worker receives in place of the task's definition.
    pub(super) fn task(
        &mut self,
        state: &State,
        id: TaskId,
        unrendered: Unrendered,
    ) -> Result<Option<Rendered>, TemplateError> {
        let Some(scope) = TaskScope::of(state, id) else { return Ok(None) };
        let TaskScope { definition, task, .. } = scope;
        let (kind, mut params) = match (unrendered, &task.action) {
            (Unrendered::Looks(params), _) => (SENSOR_KIND, params),
            (Unrendered::Work, Action::Work { kind, params }) => (kind.as_str(), params.value()),
            (Unrendered::Work, _) => return Ok(None),
        };
        let mut pass = self.pass(state, &scope)?;
        pass.log = Some(self.log.clone());
        pass.keeps_types = *definition.keeps_types;
        pass.namespace.clone_from(&definition.namespace);
        let given = cursor::Given::of(state, &scope)?;
        given.add_names(&mut pass.context);
        let mut env = pass.env(state, definition, task)?;
        let setup = Since((!pass.setups.is_empty()).then(|| pass.setups.join("\n")));
        // The worker evaluates the response templates.
        let response = params.as_object_mut().and_then(|params| params.remove(RESPONSE));
        pass.strings(state, &ParamPath::of_kind(kind), &mut params)?;
        if let (Some(params), Some(response)) = (params.as_object_mut(), response) {
            params.insert(RESPONSE.to_owned(), response);
        }
        // These templates are ours, and need no conversion.
        expectation::fill(&mut params, &pass.context.clone().converting(false), definition)?;
        let connections = Since(connection::pin(state, &scope, &mut pass, (kind, &params), &env)?);
        given.add(&mut env, &mut params);
        let (params, secrets) = (Json::new(&params), pass.secrets);
        Ok(Some(Rendered { params, env, secrets, setup, connections }))
    }

    /// Renders a string in the context of a task.
    pub(super) fn text(
        &mut self,
        state: &State,
        id: TaskId,
        place: &str,
        text: &str,
    ) -> Result<String, TemplateError> {
        let Some(scope) = TaskScope::of(state, id) else { return Ok(String::new()) };
        self.pass(state, &scope)?.text(place, text)
    }

    /// Evaluates a value in the context of a task. A string that is a single expression keeps the
    /// expression's type.
    pub(super) fn value(
        &mut self,
        state: &State,
        id: TaskId,
        place: &str,
        mut value: Value,
    ) -> Result<Value, TemplateError> {
        let Some(scope) = TaskScope::of(state, id) else { return Ok(value) };
        self.pass(state, &scope)?.value(place, &mut value)?;
        Ok(value)
    }

    /// Renders the environment that a task passes to its child run. Values are escaped, so that the
    /// child does not evaluate them again.
    pub(super) fn child_env(
        &mut self,
        state: &State,
        id: TaskId,
    ) -> Result<BTreeMap<String, String>, TemplateError> {
        let Some(scope) = TaskScope::of(state, id) else { return Ok(BTreeMap::new()) };
        let mut pass = self.pass(state, &scope)?;
        let env = scope.task.env.iter().map(|(name, text)| {
            let value = pass.text(&format!("env.{name}"), text)?;
            Ok((name.clone(), literal(&value)))
        });
        env.collect()
    }

    /// Evaluates a condition of a task.
    pub(super) fn condition(
        &mut self,
        state: &State,
        id: TaskId,
        place: &str,
        text: &str,
    ) -> Result<bool, TemplateError> {
        let Some(scope) = TaskScope::of(state, id) else { return Ok(false) };
        let failed = |reason| TemplateError { place: place.to_owned(), reason };
        let mut context = self.pass(state, &scope)?.context;
        context.set_outcome(outcome(state, id));
        quorate_expression::evaluate_condition(text, &context).map_err(failed)
    }

    fn pass(&mut self, state: &State, scope: &TaskScope<'_>) -> Result<RenderPass, TemplateError> {
        let &TaskScope { id, run, definition, item, .. } = scope;
        let renderer = match self.latest.take_if(|(of, _)| *of == id) {
            Some((_, renderer)) => renderer,
            None => {
                let of_all = state.settings(SettingKind::Variable);
                let variables = Variables::new(of_all, definition, &run_overrides(state, run))
                    .with_log(&self.log);
                let mut renderer =
                    Renderer::new(definition, id, run, Some(variables), self.cache.clone())?;
                if let RunStatus::Ending { end, .. } = run.status {
                    renderer.context.set_run_state(&end.to_string());
                }
                renderer
            }
        };
        let Renderer { mut context, named } = self.latest.insert((id, renderer)).1.clone();
        if let Some((name, item, index)) = item {
            context.set_loop_item(name.as_str(), &item.value(), scope.task.id.as_str());
            context.set("index", &index.into());
        }
        Ok(RenderPass::with_named_secrets(context, named))
    }
}

/// The run and task definition that a task's expressions refer to. For a `for_each` item, these are
/// the parent run and the `for_each` task. A step has the run of its flow.
#[derive(Clone, Copy)]
pub(super) struct TaskScope<'a> {
    id: RunId,
    pub(super) run: &'a Arc<Run>,
    pub(super) definition: &'a Arc<Definition>,
    pub(super) task: &'a TaskDefinition,
    /// The item's variable name, value and index.
    pub(super) item: Option<(&'a Name, &'a Json, usize)>,
}

impl<'a> TaskScope<'a> {
    /// The run's time zone.
    pub(super) fn zone(&self) -> Zone {
        self.definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default()
    }

    /// The run's logical date.
    pub(super) fn logical_time(&self) -> UnixMs {
        self.run.logical_time
    }

    /// The `for_each` item, if the task is one.
    pub(super) fn item_value(&self) -> Option<&'a Json> {
        self.item.map(|(_, value, _)| value)
    }

    pub(super) fn of(state: &'a State, id: TaskId) -> Option<Self> {
        let run = state.runs().get(&id.run)?;
        if let Some(parent) = &run.parent
            && let Some(items) = &parent.items
        {
            let outer = Self::of(state, parent.task)?;
            if run.is_step() {
                return Some(Self { task: state.task_definition(id).ok()?, ..outer });
            }
            let name = &outer.task.for_each.as_ref()?.name;
            let item = Some((name, items.values.get(id.position())?, id.position()));
            return Some(Self { item, ..outer });
        }
        let definition = state.definition(run.definition);
        let task = definition.tasks.get(id.position())?;
        Some(Self { id: id.run, run, definition, task, item: None })
    }
}

/// The combined result of a task's upstream tasks so far.
fn outcome(state: &State, id: TaskId) -> Outcome {
    let mut needs = state.task_definition(id).into_iter().flat_map(TaskDefinition::direct_needs);
    let has_failed = |&need: &u32| {
        let upstream = state.task(TaskId { run: id.run, index: need });
        upstream.is_ok_and(|upstream| upstream.end().is_some_and(TaskEnd::is_failure))
    };
    if needs.any(has_failed) { Outcome::Failure } else { Outcome::Success }
}

/// Renders the outputs of a finished run as a JSON object. Omits outputs that fail to evaluate,
/// such as those of a skipped task, and those beyond the first [`RENDERED_BYTES_MAX`] bytes.
#[must_use]
pub fn render_outputs(definition: &Arc<Definition>, id: RunId, run: &Arc<Run>) -> Json {
    let outputs = outputs_of(definition, id, run)
        .filter_map(|(name, value)| Some((name.to_string(), Value::String(value.ok()?))));
    let bytes =
        |(name, value): &(String, Value)| (name.len() + value.as_str().map_or(0, str::len)) as u64;
    let outputs =
        with_task_fuel(|| take_up_to(outputs, RENDERED_BYTES_MAX as u64, bytes).collect());
    Json::new(&Value::Object(outputs))
}

/// The evaluation error of each missing output of a finished run, by name.
#[must_use]
pub fn missing_outputs(
    definition: &Arc<Definition>,
    id: RunId,
    run: &Arc<Run>,
) -> BTreeMap<Name, String> {
    let missing = outputs_of(definition, id, run)
        .filter_map(|(name, value)| Some((name.clone(), value.err()?.reason.to_string())));
    with_task_fuel(|| missing.collect())
}

fn outputs_of<'a>(
    definition: &'a Arc<Definition>,
    id: RunId,
    run: &Arc<Run>,
) -> impl Iterator<Item = (&'a Name, Result<String, TemplateError>)> + use<'a> {
    let context = Renderer::new(definition, id, run, None, ParseCache::default())
        .map(|renderer| renderer.context);
    definition.outputs.iter().map(move |(name, text)| {
        let value =
            context.clone().and_then(|context| RenderPass::new(context).text(name.as_str(), text));
        (name, value)
    })
}

/// Evaluates a workflow's [`concurrency`](Definition::concurrency) key for a run with these
/// parameters. Empty if there is no key. Call this before proposing the run.
///
/// # Errors
///
/// If the key fails to evaluate.
pub fn concurrency_key(
    definition: &Definition,
    params: &Json,
    mut context: Context,
) -> Result<String, TemplateError> {
    let key = definition.concurrency.as_ref().and_then(|concurrency| concurrency.key.as_deref());
    context.set("params", &params.value());
    RenderPass::new(context).text("concurrency.key", key.unwrap_or_default())
}

/// The template context of one run.
#[derive(Clone)]
struct Renderer {
    context: Context,
    named: Arc<BTreeMap<String, String>>,
}

impl Renderer {
    fn new(
        definition: &Arc<Definition>,
        id: RunId,
        run: &Arc<Run>,
        variables: Option<Variables>,
        cache: ParseCache,
    ) -> Result<Self, TemplateError> {
        // The release that accepted this time zone may have known more zones than this one.
        let name = definition.timezone.as_deref().unwrap_or(ZONE_DEFAULT);
        let zone = Zone::named(name).ok_or_else(|| TemplateError {
            place: "timezone".to_owned(),
            reason: ExpressionError::Failed {
                reason: format!("time zone {name:?} is unknown on this node"),
            },
        })?;
        let params = cache.parse(id, &run.params);
        let named = Arc::new(named_secrets(definition, &params));
        let tasks = Tasks {
            id,
            cache,
            definition: Arc::clone(definition),
            run: Arc::clone(run),
            zone: zone.clone(),
        };
        let mut context = super::with_types_of(Context::default(), definition);
        context.set_shared("params", params);
        context.set_run(&RunFacts {
            id: id.to_string(),
            trigger: run.trigger.to_string(),
            logical_time_ms: run.logical_time.0,
            data_since_ms: run.data_since().0,
            zone,
        });
        if definition.conventions.hides_empty_interval && run.data_since() == run.logical_time {
            context.hide_interval_start();
        }
        let labels = &definition.labels;
        let version = run.version;
        let (name, namespace) = (run.workflow.local_str(), run.workflow.namespace_str());
        let workflow =
            json!({"name": name, "namespace": namespace, "version": version, "labels": labels});
        context.set("workflow", &workflow);
        if let Some(variables) = variables {
            context.set_lookup("vars", Arc::new(variables));
        }
        let env = Env { definition: Arc::clone(definition), context: context.clone() };
        context.set_lookup("env", Arc::new(env));
        context.set_lookup("tasks", Arc::new(tasks));
        Ok(Self { context, named })
    }
}

/// Maps the expression of each secret parameter, `params.NAME`, to the secret that it names.
fn named_secrets(definition: &Definition, given: &SharedValue) -> BTreeMap<String, String> {
    let names = definition.params.iter().filter(|(_, param)| param.kind == ParamKind::Secret);
    let named = names
        .filter_map(|(param, _)| Some((format!("params.{param}"), given.string(param.as_str())?)));
    named.collect()
}

/// `env` in a template: the workflow-level environment. Values that fail to evaluate are undefined.
#[derive(Debug)]
struct Env {
    definition: Arc<Definition>,
    context: Context,
}

impl Lookup for Env {
    fn get(&self, name: &str) -> Option<Value> {
        let text = self.definition.env.get(name)?;
        quorate_expression::render(text, &self.context).ok().map(Value::String)
    }
}

/// `tasks` in a template. Resolved lazily, because a DAG can have ten thousand tasks.
#[derive(Debug)]
struct Tasks {
    id: RunId,
    cache: ParseCache,
    definition: Arc<Definition>,
    run: Arc<Run>,
    zone: Zone,
}

impl Lookup for Tasks {
    fn get(&self, id: &str) -> Option<Value> {
        self.get_shared(id).as_ref().map(SharedValue::to_json)
    }

    fn get_shared(&self, id: &str) -> Option<SharedValue> {
        let position = self.definition.position(id)?;
        let task = self.run.tasks.get(position)?;
        let outputs = task.outputs.as_ref().map(|outputs| self.cache.parse(self.id, outputs));
        let (assigned_at, exit_code) = last_attempt(task);
        let started_at = assigned_at.map(|at| self.zone.date_time(at.0));
        let mut fields = BTreeMap::from([
            ("state", SharedValue::new(&json!(state_name(&task.status)))),
            ("outputs", outputs.unwrap_or_else(|| SharedValue::new(&json!({})))),
            ("exit_code", SharedValue::new(&json!(exit_code))),
            ("started_at", SharedValue::new(&json!(started_at))),
        ]);
        if self.definition.tasks[position].for_each.is_some() {
            fields.insert("item_counts", SharedValue::new(&item_counts(task)));
        }
        Some(SharedValue::map(fields))
    }
}

fn item_counts(task: &Task) -> Value {
    let ends = &task.item_ends.0;
    let [succeeded, skipped, blocked] =
        [TaskEnd::Succeeded, TaskEnd::Skipped, TaskEnd::UpstreamFailed]
            .map(|wanted| ends.iter().filter(|&&end| end == wanted).count());
    let failed = ends.len() - succeeded - skipped - blocked;
    json!({
        "succeeded": succeeded, "failed": failed, "skipped": skipped, "upstream_failed": blocked,
        "with_outputs": succeeded.min(task.items_with_outputs.0 as usize),
    })
}

/// The assignment time and exit code of a task's last attempt.
pub(super) fn last_attempt(task: &Task) -> (Option<UnixMs>, Option<i32>) {
    if let Some(running) = task.running_attempt() {
        return (Some(running.assigned_at), None);
    }
    let Some(last) = task.attempts.last() else {
        let begun = task.children.last().map(|child| child.begun.at);
        return task.origin.map_or((begun, None), |origin| (origin.started_at, origin.exit_code));
    };
    (Some(last.assigned_at), last.outcome.exit_code())
}

/// The name of a status, without attempt-specific details.
fn state_name(status: &TaskStatus) -> String {
    match status {
        TaskStatus::Running(_) | TaskStatus::Nested => "running".to_owned(),
        TaskStatus::Retrying { .. } => "retrying".to_owned(),
        TaskStatus::Asking { .. } => "asking".to_owned(),
        TaskStatus::Delayed { .. } | TaskStatus::Awaiting => "waiting".to_owned(),
        // As in the API, a held task is reported as lost.
        TaskStatus::Held => TaskEnd::Lost.to_string(),
        // Likewise, a disabled task is reported as skipped.
        TaskStatus::Ended(TaskEnd::Disabled) => TaskEnd::Skipped.to_string(),
        TaskStatus::Waiting(_)
        | TaskStatus::Deciding
        | TaskStatus::Ready
        | TaskStatus::Ended(_) => status.to_string(),
    }
}
