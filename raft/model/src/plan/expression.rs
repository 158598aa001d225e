//! Evaluates the `${{ ... }}` templates of a task.
//!
//! The leader evaluates templates before proposing, never during apply, because results may differ
//! between engine versions. The engine is `quorate_expression`; this module supplies the run's
//! context.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_expression::{
    Context, ExpressionError, Lookup, Outcome, Piece, RENDERED_BYTES_MAX, RunFacts, ZONE_DEFAULT,
    Zone, is_template, literal, pieces_with, with_task_fuel,
};
use serde_json::{Value, json};

use super::variable::{Variables, run_overrides};
use super::{take_up_to, wait};
use crate::format::Since;
use crate::state::State;
use crate::types::id::{Json, Name, RunId, TaskId, UnixMs};
use crate::types::run::{Run, RunStatus};
use crate::types::secret::{SecretPlace, SecretSlot};
use crate::types::setting::SettingKind;
use crate::types::task::{Outcome as AttemptOutcome, Rendered, Task, TaskEnd, TaskStatus};
use crate::types::workflow::{Action, Definition, ParamKind, SENSOR_KIND, TaskDefinition};

/// The field of a task's parameters that the worker evaluates against the response it receives. The
/// leader leaves it unevaluated.
pub const RESPONSE: &str = "response";

/// Maximum nesting of a value that an expression puts into a JSON request body, including the
/// levels around it. The worker cannot read parameters beyond 128 levels.
const BODY_DEPTH_MAX: usize = 100;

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
#[derive(Default)]
pub(super) struct Rendering {
    latest: Option<(RunId, Renderer)>,
}

/// Whether serialized JSON may contain a template. Works on the escaped form of its strings.
fn may_have_template(json: &str) -> bool {
    ["${{", "${%"].iter().any(|mark| json.contains(mark))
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
        let TaskScope { definition, task, item, .. } = TaskScope::of(state, id)?;
        match &task.action {
            Action::Work { params, .. } => {
                let mut texts = definition.env.values().chain(task.env.values());
                // The definition of a `for_each` run does not contain the work of its items.
                let is_needed = item.is_some()
                    || definition.environment.is_some()
                    || task.environment.is_some()
                    || texts.any(|text| is_template(text))
                    || may_have_template(params.as_str());
                is_needed.then_some(Self::Work)
            }
            Action::Wait(condition) => wait::sensor_params(state, id, condition).map(Self::Looks),
            Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Workflow(_) => None,
        }
    }
}

impl Rendering {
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
        let env = pass.env(state, definition, task)?;
        let setup = Since((!pass.setups.is_empty()).then(|| pass.setups.join("\n")));
        // The worker evaluates the response templates.
        let response = params.as_object_mut().and_then(|params| params.remove(RESPONSE));
        pass.strings(state, &ParamPath::of_kind(kind), &mut params)?;
        if let (Some(params), Some(response)) = (params.as_object_mut(), response) {
            params.insert(RESPONSE.to_owned(), response);
        }
        Ok(Some(Rendered { params: Json::new(&params), env, secrets: pass.secrets, setup }))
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
                let variables = Variables::new(of_all, definition, &run_overrides(state, run));
                let mut renderer = Renderer::new(definition, id, run, Some(variables))?;
                if let RunStatus::Ending { end, .. } = run.status {
                    renderer.context.set_run_state(&end.to_string());
                }
                renderer
            }
        };
        let Renderer { mut context, named } = self.latest.insert((id, renderer)).1.clone();
        if let Some((name, item, index)) = item {
            context.set(name.to_string(), &item.value());
            context.set("index", &index.into());
        }
        Ok(RenderPass { named, ..RenderPass::new(context) })
    }
}

/// The run and task definition that a task's expressions refer to. For a `for_each` item, these are
/// the parent run and the `for_each` task.
#[derive(Clone, Copy)]
pub(super) struct TaskScope<'a> {
    id: RunId,
    run: &'a Arc<Run>,
    definition: &'a Arc<Definition>,
    pub(super) task: &'a TaskDefinition,
    /// The item's variable name, value and index.
    item: Option<(&'a Name, &'a Json, usize)>,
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

    pub(super) fn of(state: &'a State, id: TaskId) -> Option<Self> {
        let run = state.runs().get(&id.run)?;
        if let Some(parent) = &run.parent
            && let Some(items) = &parent.items
        {
            let outer = Self::of(state, parent.task)?;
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
    let needs = state.task_definition(id).map_or(&[][..], |task| &task.needs);
    let has_failed = |&need: &u32| {
        let upstream = state.task(TaskId { run: id.run, index: need });
        upstream.is_ok_and(|upstream| upstream.end().is_some_and(TaskEnd::is_failure))
    };
    if needs.iter().any(has_failed) { Outcome::Failure } else { Outcome::Success }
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
    let context = Renderer::new(definition, id, run, None).map(|renderer| renderer.context);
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
    ) -> Result<Self, TemplateError> {
        // The release that accepted this time zone may have known more zones than this one.
        let name = definition.timezone.as_deref().unwrap_or(ZONE_DEFAULT);
        let zone = Zone::named(name).ok_or_else(|| TemplateError {
            place: "timezone".to_owned(),
            reason: ExpressionError::Failed {
                reason: format!("time zone {name:?} is unknown on this node"),
            },
        })?;
        let tasks =
            Tasks { definition: Arc::clone(definition), run: Arc::clone(run), zone: zone.clone() };
        let mut context = Context::default();
        context.set("params", &run.params.value());
        context.set_run(&RunFacts {
            id: id.to_string(),
            trigger: run.trigger.to_string(),
            logical_time_ms: run.logical_time.0,
            data_since_ms: run.data_since().0,
            zone,
        });
        let labels = &definition.labels;
        let version = run.version;
        let workflow = json!({"name": run.workflow, "version": version, "labels": labels});
        context.set("workflow", &workflow);
        if let Some(variables) = variables {
            context.set_lookup("vars", Arc::new(variables));
        }
        let env = Env { definition: Arc::clone(definition), context: context.clone() };
        context.set_lookup("env", Arc::new(env));
        context.set_lookup("tasks", Arc::new(tasks));
        Ok(Self { context, named: Arc::new(named_secrets(definition, run)) })
    }
}

/// Maps the expression of each secret parameter, `params.NAME`, to the secret that it names.
fn named_secrets(definition: &Definition, run: &Run) -> BTreeMap<String, String> {
    let mut names = definition.params.iter().filter(|(_, param)| param.kind == ParamKind::Secret);
    let Some(first) = names.next() else { return BTreeMap::new() };
    let given = run.params.value();
    let named = [first].into_iter().chain(names).filter_map(|(param, _)| {
        Some((format!("params.{param}"), given.get(param.as_str())?.as_str()?.to_owned()))
    });
    named.collect()
}

/// Renders strings under a shared size limit of [`RENDERED_BYTES_MAX`].
pub(super) struct RenderPass {
    context: Context,
    /// The bytes counted against the limit so far.
    bytes: usize,
    /// Maps expressions that refer to a secret to the secret's name.
    named: Arc<BTreeMap<String, String>>,
    /// The positions where secrets must be inserted.
    secrets: Vec<SecretSlot>,
    /// The distinct setup scripts of the environments selected so far.
    setups: Vec<String>,
}

/// The location of a string in a task's parameters.
struct ParamPath {
    /// Human-readable: `http.headers.accept`.
    name: String,
    /// As a JSON pointer: `/headers/accept`.
    pointer: String,
}

impl ParamPath {
    fn of_kind(kind: &str) -> Self {
        Self { name: kind.to_owned(), pointer: String::new() }
    }

    fn item(&self, at: usize) -> Self {
        let (name, pointer) = (&self.name, &self.pointer);
        Self { name: format!("{name}[{at}]"), pointer: format!("{pointer}/{at}") }
    }

    fn field(&self, field: &str) -> Self {
        let (name, pointer) = (&self.name, &self.pointer);
        let step = field.replace('~', "~0").replace('/', "~1");
        Self { name: format!("{name}.{field}"), pointer: format!("{pointer}/{step}") }
    }

    /// Whether this is in the `json` body of an HTTP task or of a sensor's HTTP check.
    fn is_in_json_body(&self) -> bool {
        let steps: Vec<&str> = self.pointer.split('/').skip(1).take(5).collect();
        matches!(steps[..], ["body", "json", ..] | ["looks", _, "params", "body", "json"])
    }
}

/// Whether a string is exactly one `${{ ... }}`, without whitespace control.
fn is_one_expression(text: &str) -> bool {
    let inner = text.strip_prefix("${{").and_then(|rest| rest.strip_suffix("}}"));
    inner.is_some_and(|inner| {
        !inner.starts_with(['-', '+', '#'])
            && quorate_expression::references_of_condition(inner).is_ok()
    })
}

/// Whether lists and maps are nested in `value` to more than `levels` levels.
fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let is_deep = |inner| is_deeper_than(inner, levels - 1);
    match value {
        Value::Array(items) => levels == 0 || items.iter().any(is_deep),
        Value::Object(fields) => levels == 0 || fields.values().any(is_deep),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

impl RenderPass {
    pub(super) fn new(context: Context) -> Self {
        Self { context, bytes: 0, named: Arc::default(), secrets: Vec::new(), setups: Vec::new() }
    }

    /// Renders a string for a worker. Secrets are omitted and their positions recorded.
    fn text_with_secrets(
        &mut self,
        state: &State,
        place: &str,
        slot: &SecretPlace,
        text: &str,
    ) -> Result<String, TemplateError> {
        let mut rendered = String::new();
        let named = Arc::clone(&self.named);
        let named = |expression: &str| named.get(expression).map(String::as_str);
        for piece in pieces_with(text, named) {
            match piece {
                Piece::Text(text) => rendered.push_str(&self.text(place, text)?),
                Piece::Secret(secret) => {
                    let at = u32::try_from(rendered.len()).unwrap_or(u32::MAX);
                    let settings = state.settings(SettingKind::Secret);
                    let (secret, _) = settings.get_key_value(secret).ok_or_else(|| {
                        let reason =
                            format!("secret {secret} not found; run `quorate secret set {secret}`");
                        let reason = ExpressionError::Failed { reason };
                        TemplateError { place: place.to_owned(), reason }
                    })?;
                    let (secret, place) = (secret.clone(), slot.clone());
                    self.secrets.push(SecretSlot { secret, place, at });
                }
            }
        }
        Ok(rendered)
    }

    /// Renders a task's environment. Overridden values are not evaluated.
    fn env(
        &mut self,
        state: &State,
        definition: &Definition,
        task: &TaskDefinition,
    ) -> Result<BTreeMap<String, String>, TemplateError> {
        let mut texts = BTreeMap::new();
        for (picked, own) in
            [(&definition.environment, &definition.env), (&task.environment, &task.env)]
        {
            let picked = picked.as_ref().map(|name| self.environment(state, name)).transpose()?;
            texts.extend(picked.into_iter().flatten().chain(own));
        }
        let render = |(name, text): (&String, &String)| {
            let slot = SecretPlace::Env(name.clone());
            Ok((name.clone(), self.text_with_secrets(state, &format!("env.{name}"), &slot, text)?))
        };
        texts.into_iter().map(render).collect()
    }

    /// Looks up the named environment that a workflow or task selects.
    fn environment<'s>(
        &mut self,
        state: &'s State,
        name: &str,
    ) -> Result<&'s BTreeMap<String, String>, TemplateError> {
        let place = "environment";
        let name = self.text(place, name)?;
        let setup = state.environment_setup(&name).map(str::to_owned);
        if let Some(setup) = setup.filter(|setup| !self.setups.contains(setup)) {
            self.setups.push(setup);
        }
        state.environment(&name).ok_or_else(|| {
            let reason = format!(
                "environment {name:?} not found; create it with `quorate environment set \
                 {name} NAME=VALUE`"
            );
            TemplateError { place: place.to_owned(), reason: ExpressionError::Failed { reason } }
        })
    }

    fn text(&mut self, place: &str, text: &str) -> Result<String, TemplateError> {
        let failed = |reason| TemplateError { place: place.to_owned(), reason };
        let rendered = quorate_expression::render(text, &self.context).map_err(failed)?;
        // Count only the growth. The template is already in the log, and may be long.
        self.count(place, rendered.len().saturating_sub(text.len()))?;
        Ok(rendered)
    }

    fn count(&mut self, place: &str, bytes: usize) -> Result<(), TemplateError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes <= RENDERED_BYTES_MAX {
            return Ok(());
        }
        let reason = ExpressionError::TooLarge { bytes: self.bytes };
        Err(TemplateError { place: place.to_owned(), reason })
    }

    /// Evaluates every string in a tree.
    pub(super) fn value(&mut self, place: &str, value: &mut Value) -> Result<(), TemplateError> {
        match value {
            Value::String(text) if is_template(text) => {
                let failed = |reason| TemplateError { place: place.to_owned(), reason };
                *value = quorate_expression::evaluate(text, &self.context).map_err(failed)?;
                self.count(place, value.to_string().len())
            }
            Value::Array(items) => {
                let mut items = items.iter_mut().enumerate();
                items.try_for_each(|(at, item)| self.value(&format!("{place}[{at}]"), item))
            }
            Value::Object(fields) => {
                let mut fields = fields.iter_mut();
                fields.try_for_each(|(name, field)| self.value(&format!("{place}.{name}"), field))
            }
            Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => Ok(()),
        }
    }

    /// Whether a string is one expression other than a secret, which is always a string.
    fn has_type(&self, text: &str) -> bool {
        let named = |expression: &str| self.named.get(expression).map(String::as_str);
        matches!(pieces_with(text, named)[..], [Piece::Text(_)]) && is_one_expression(text)
    }

    /// Replaces an expression in a JSON request body with its value.
    fn body_value(&mut self, place: &ParamPath, value: &mut Value) -> Result<(), TemplateError> {
        self.value(&place.name, value)?;
        let around = place.pointer.matches('/').count();
        if !is_deeper_than(value, BODY_DEPTH_MAX.saturating_sub(around)) {
            return Ok(());
        }
        let reason = format!(
            "the value exceeds the nesting limit of {BODY_DEPTH_MAX} levels; send it as `body`, \
             with the `json` filter"
        );
        Err(TemplateError { place: place.name.clone(), reason: ExpressionError::Failed { reason } })
    }

    /// Renders every string in a tree. In a JSON request body, a single expression keeps its type.
    fn strings(
        &mut self,
        state: &State,
        place: &ParamPath,
        value: &mut Value,
    ) -> Result<(), TemplateError> {
        match value {
            Value::String(text) if place.is_in_json_body() && self.has_type(text) => {
                self.body_value(place, value)?;
            }
            Value::String(text) => {
                let slot = SecretPlace::Params(place.pointer.clone());
                *text = self.text_with_secrets(state, &place.name, &slot, text)?;
            }
            Value::Array(items) => {
                for (at, item) in items.iter_mut().enumerate() {
                    self.strings(state, &place.item(at), item)?;
                }
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    self.strings(state, &place.field(name), field)?;
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
        Ok(())
    }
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
    definition: Arc<Definition>,
    run: Arc<Run>,
    zone: Zone,
}

impl Lookup for Tasks {
    fn get(&self, id: &str) -> Option<Value> {
        let task = self.run.tasks.get(self.definition.position(id)?)?;
        let outputs = task.outputs.as_ref().map_or_else(|| json!({}), Json::value);
        let (assigned_at, exit_code) = last_attempt(task);
        Some(json!({
            "state": state_name(&task.status),
            "outputs": outputs,
            "exit_code": exit_code,
            "started_at": assigned_at.map(|at| self.zone.date_time(at.0)),
        }))
    }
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
    let code = match last.outcome {
        AttemptOutcome::Succeeded { .. } => Some(0),
        AttemptOutcome::Exited { code } => Some(code),
        AttemptOutcome::Signalled { .. }
        | AttemptOutcome::Broken { .. }
        | AttemptOutcome::Stopped
        | AttemptOutcome::Returned
        | AttemptOutcome::Lost
        | AttemptOutcome::Preempted => None,
    };
    (Some(last.assigned_at), code)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_limit_is_shared_by_all_strings_of_a_task() {
        let mut context = Context::default();
        context.set("params", &json!({"long": "x".repeat(200_000)}));
        let text = "${{ params.long }}";
        let mut pass = RenderPass::new(context);
        let known = "y".repeat(300_000);
        let added = pass.text("known", &format!("{known}${{{{ 1 }}}}"));
        assert!(added == Ok(format!("{known}1")), "template text does not count");
        assert_eq!(pass.text("first", text).map(|text| text.len()), Ok(200_000));
        let place = "second".to_owned();
        let reason = ExpressionError::TooLarge { bytes: 400_000 - 2 * text.len() };
        assert_eq!(pass.text("second", text), Err(TemplateError { place, reason }));
    }
}
