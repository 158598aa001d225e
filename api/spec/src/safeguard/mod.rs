//! Finds the inputs and tasks of a workflow through which a caller could avoid an approval, or send
//! a secret to a host of their choice.
//!
//! An *input* is `params.NAME`, `vars.NAME` or `tasks.ID`. A bare `vars` or `tasks` stands for all
//! of them. The author releases an input by listing it in `allow_overrides`. The analysis reads
//! templates, and cannot see what a task does with a value.

mod destination;
mod file_path;
mod gate;
mod inputs;
mod version;
mod written;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use quorate_model::workflow::{Action, Approval, Call, Definition, Hook, TaskDefinition};
use quorate_model::{NESTING_MAX, Name, Settings};

pub use crate::injection::pasted_value;
pub use file_path::may_set_option;
pub use gate::{Gates, Marks};
use inputs::Tracer;

use crate::diagnostic::{Code, Diagnostic};
use crate::document::{self, Value};
use crate::reference::{references, references_of_condition};
use crate::section::{Fields, Item, Reader};
use crate::template::Template;
use crate::warning::Warning;
use crate::workflow::FILE;

/// The workflow key that releases inputs.
pub const ALLOW_OVERRIDES: &str = "allow_overrides";

/// Maximum number of entries of [`ALLOW_OVERRIDES`].
const ALLOWED_MAX: usize = 256;

/// The input that stands for the hosts in the environment that a sub-workflow gets from its calling
/// task. `env.NAME` is one variable of that environment, whatever it holds.
const INHERITED_ENV: &str = "env";

/// The input that stands for every variable of that environment.
const WHOLE_ENV: &str = "env.*";

/// The facts that the analysis needs from outside the file.
pub trait Surroundings {
    /// Returns the workflow that a task calls.
    fn callee(&self, call: &Call) -> Option<Arc<Definition>>;
    /// Returns the stored environments.
    fn environments(&self) -> Settings;
    /// Returns the cluster's variables.
    fn variables(&self) -> Settings;
    /// Whether a workflow sees a connection of this name, or any connection if it is a template.
    fn has_connection(&self, _definition: &Definition, _name: &str) -> bool {
        false
    }
    /// Whether the caller may respond to an approval.
    fn may_answer(&self, approval: &Approval) -> bool;
    /// Whether the caller may edit a workflow, and therefore decides where its secrets go.
    fn may_edit(&self, workflow: &Name) -> bool;
}

/// An operator whom no approval names, without a cluster.
struct Offline;

impl Surroundings for Offline {
    fn callee(&self, _: &Call) -> Option<Arc<Definition>> {
        None
    }

    fn environments(&self) -> Settings {
        Settings::default()
    }

    fn variables(&self) -> Settings {
        Settings::default()
    }

    fn may_answer(&self, approval: &Approval) -> bool {
        approval.approvers.is_empty()
    }

    fn may_edit(&self, _: &Name) -> bool {
        false
    }
}

/// An input that a caller must not choose freely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sensitive {
    /// The input.
    pub input: String,
    /// The position of the task that reads it.
    pub task: u32,
    /// Whether it is read by a sub-workflow of that task, and not by the task itself.
    pub is_nested: bool,
}

/// A question about a called workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Question {
    Approvals,
    Conditions,
    Destinations,
    ComputedHosts,
    Scripts,
}

type Answer = Rc<BTreeSet<String>>;

/// A question, the workflow and version that it is about, and the nesting depth.
type Asked = (Question, Name, Option<u32>, u32);

/// Analyzes workflows for one caller. Each called workflow is analyzed once per nesting depth.
pub struct Analysis<'a> {
    around: &'a dyn Surroundings,
    answers: RefCell<BTreeMap<Asked, Answer>>,
}

impl std::fmt::Debug for Analysis<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Analysis")
    }
}

impl<'a> Analysis<'a> {
    /// Creates an analysis.
    #[must_use]
    pub fn new(around: &'a dyn Surroundings) -> Self {
        Self { around, answers: RefCell::default() }
    }

    /// Returns the positions of the gates: the approvals that the caller may not answer, and the
    /// tasks that wait for a sub-workflow with such an approval.
    #[must_use]
    pub fn gates(&self, definition: &Definition) -> Vec<u32> {
        self.gates_at(definition, 0)
    }

    /// Returns the inputs that decide whether one of the gates is asked.
    #[must_use]
    pub fn conditions(&self, definition: &Definition, gates: &Gates<'_>) -> Vec<Sensitive> {
        self.conditions_at(definition, gates, 0)
    }

    /// Returns the inputs that decide where a secret is sent. With `is_editable`, only those of
    /// sub-workflows are returned.
    #[must_use]
    pub fn destinations(&self, definition: &Definition, is_editable: bool) -> Vec<Sensitive> {
        self.destinations_at(definition, is_editable, 0)
    }

    /// Returns the inputs that a file trigger sets, and in which the file's name chooses no host,
    /// unless [`may_set_option`] holds for it.
    #[must_use]
    pub fn harmless_paths(&self, definition: &Definition, trigger: &Name) -> BTreeSet<String> {
        let trigger = definition.triggers.iter().find(|it| it.name == *trigger);
        let paths = trigger.map(file_path::path_inputs).unwrap_or_default();
        if paths.is_empty() { paths } else { &paths - &self.computed_hosts(definition, 0) }
    }

    /// Returns the parameters from which an expression computes where a secret is sent.
    fn computed_hosts(&self, definition: &Definition, depth: u32) -> BTreeSet<String> {
        let mut tracer = Tracer::for_hosts(definition, self.around.variables());
        let stored = self.around.environments();
        for (at, task) in enabled(definition) {
            tracer.skips_whole = true;
            if let Action::Workflow(call) = &task.action {
                tracer.call(at, call, &self.ask(Question::Destinations, call, depth));
                tracer.skips_whole = false;
                tracer.call(at, call, &self.ask(Question::ComputedHosts, call, depth));
            } else {
                destination::trace(&mut tracer, definition, (at, task), &stored, self.around);
            }
        }
        let inputs = tracer.finish().into_iter().map(|one| one.input);
        inputs.filter(|input| input.starts_with("params.")).collect()
    }

    /// Describes a value that the workflow or one of its sub-workflows pastes into a script.
    #[must_use]
    pub fn script_injection(&self, definition: &Definition) -> Option<String> {
        self.script_injection_at(definition, 0)
    }

    fn script_injection_at(&self, definition: &Definition, depth: u32) -> Option<String> {
        pasted_value(definition).or_else(|| {
            enabled(definition).find_map(|(_, task)| {
                let Action::Workflow(call) = &task.action else { return None };
                let found = self.ask(Question::Scripts, call, depth);
                Some(format!("in workflow {}, {}", call.workflow, found.first()?))
            })
        })
    }

    fn gates_at(&self, definition: &Definition, depth: u32) -> Vec<u32> {
        let is_gate = |task: &TaskDefinition| match &task.action {
            Action::Approval(approval) => !self.around.may_answer(approval),
            Action::Workflow(call) => {
                call.is_awaited && !self.ask(Question::Approvals, call, depth).is_empty()
            }
            Action::Work { .. } | Action::Noop | Action::Switch(_) | Action::Wait(_) => false,
        };
        enabled(definition).filter(|(_, task)| is_gate(task)).map(|(at, _)| at).collect()
    }

    fn conditions_at(
        &self,
        definition: &Definition,
        gates: &Gates<'_>,
        depth: u32,
    ) -> Vec<Sensitive> {
        let mut tracer = Tracer::for_conditions(definition);
        for (at, task) in enabled(definition) {
            if gates.is_steered_by(at) {
                tracer.conditions(at, task);
            }
            if let Some(each) = task.for_each.as_ref().filter(|_| gates.contains(at)) {
                tracer.tree(at, &each.items.value());
            }
            if let Action::Workflow(call) = &task.action {
                tracer.call(at, call, &self.ask(Question::Conditions, call, depth));
            }
        }
        tracer.finish()
    }

    fn destinations_at(
        &self,
        definition: &Definition,
        is_editable: bool,
        depth: u32,
    ) -> Vec<Sensitive> {
        let mut tracer = Tracer::for_hosts(definition, self.around.variables());
        let stored = self.around.environments();
        for (at, task) in enabled(definition) {
            if let Action::Workflow(call) = &task.action {
                tracer.call(at, call, &self.ask(Question::Destinations, call, depth));
            } else if !is_editable {
                destination::trace(&mut tracer, definition, (at, task), &stored, self.around);
            }
        }
        tracer.finish()
    }

    /// Answers a question about a called workflow. A call beyond the nesting limit never starts.
    fn ask(&self, question: Question, call: &Call, depth: u32) -> Answer {
        let asked = (question, call.workflow.clone(), call.version, depth);
        if let Some(known) = self.answers.borrow().get(&asked) {
            return Rc::clone(known);
        }
        let (callee, depth) = (self.around.callee(call).filter(|_| depth < NESTING_MAX), depth + 1);
        let inputs = |found: Vec<Sensitive>| found.into_iter().map(|one| one.input).collect();
        let answer: Option<BTreeSet<String>> = callee.map(|callee| match question {
            Question::Approvals => {
                self.gates_at(&callee, depth).iter().map(u32::to_string).collect()
            }
            Question::Conditions => {
                let gates = Gates::new(&callee, self.gates_at(&callee, depth), call.is_awaited);
                inputs(self.conditions_at(&callee, &gates, depth))
            }
            Question::Destinations => {
                inputs(self.destinations_at(&callee, self.around.may_edit(&call.workflow), depth))
            }
            Question::ComputedHosts => self.computed_hosts(&callee, depth),
            Question::Scripts => self.script_injection_at(&callee, depth).into_iter().collect(),
        });
        let answer = Rc::new(answer.unwrap_or_default());
        self.answers.borrow_mut().insert(asked, Rc::clone(&answer));
        answer
    }
}

fn enabled(definition: &Definition) -> impl Iterator<Item = (u32, &TaskDefinition)> {
    (0..).zip(&definition.tasks).filter(|(_, task)| !task.disabled)
}

/// Returns the parameters that the workflow's own conditions read to steer the gates, including
/// those that the author has released.
#[must_use]
pub fn steering_params(definition: &Definition, gates: &Gates<'_>) -> Vec<Sensitive> {
    let mut tracer = Tracer::for_all(definition);
    for (at, task) in enabled(definition).filter(|(at, _)| gates.is_steered_by(*at)) {
        tracer.conditions(at, task);
    }
    let mut found = tracer.finish();
    found.retain(|one| one.input.starts_with("params."));
    found
}

/// Whether a hook runs when the run succeeds, and so depends on every approval.
#[must_use]
pub fn has_success_hook(definition: &Definition) -> bool {
    enabled(definition).any(|(_, task)| task.hook == Some(Hook::Success))
}

/// Returns the tasks that a template reads, by ID. `None` stands for all tasks.
#[must_use]
pub fn tasks_read_by(template: &str) -> Vec<Option<String>> {
    let read = references(template).into_iter();
    read.filter(|one| one.root == "tasks").map(|one| one.fields.into_iter().next()).collect()
}

/// Whether a condition or template can be evaluated from the parameters and variables alone.
#[must_use]
pub fn is_known_at_start(text: &str, is_condition: bool) -> bool {
    let read = if is_condition { references_of_condition(text) } else { references(text) };
    read.iter().all(|one| matches!(one.root.as_str(), "params" | "vars"))
}

/// Returns the entries of [`ALLOW_OVERRIDES`]. They are read from the source, so that the key needs
/// no new storage format.
#[must_use]
pub fn allowed(definition: &Definition) -> BTreeSet<String> {
    let source = &definition.source;
    let root = Some(source).filter(|text| text.contains("verrides"));
    let root = root.and_then(|text| document::read(text).ok());
    let Some(Value::Map(entries)) = root.as_ref().map(|root| &root.value) else {
        return BTreeSet::new();
    };
    let mut allowed = BTreeSet::new();
    for (_, node) in entries.iter().filter(|(key, _)| FILE.is_key(&key.text, ALLOW_OVERRIDES)) {
        let items: &[_] =
            if let Value::List(items) = &node.value { items } else { std::slice::from_ref(node) };
        for item in items {
            if let Value::Scalar(scalar) = &item.value {
                allowed.insert(scalar.text.to_string());
            }
        }
    }
    allowed
}

/// Validates [`ALLOW_OVERRIDES`], and warns about the sensitive inputs that it does not list.
pub(crate) fn check<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>, definition: &Definition) {
    if let Some(item) = fields.get(ALLOW_OVERRIDES) {
        check_allowed(reader, item, definition);
    }
    let templates = std::mem::take(&mut reader.templates);
    warn(reader, definition, &templates);
    reader.templates = templates;
}

fn check_allowed<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, of: &Definition) {
    let mut count = 0;
    reader.one_or_more(item, "an input such as `vars.api`, or a list of them", |reader, item| {
        count += 1;
        let Some(text) = reader.fixed(item).filter(|_| count <= ALLOWED_MAX) else { return };
        let message = match text.split_once('.') {
            Some(("params", name)) if !of.params.contains_key(name) => {
                format!("`{text}` is not declared")
            }
            Some(("tasks", id)) if of.position(id).is_none() => format!("unknown task `{id}`"),
            Some(("params" | "tasks", _)) => return,
            Some(("vars", name)) if crate::name::param(name).is_ok() => return,
            _ => format!("{text:?} is not an input; use `params.NAME`, `vars.NAME` or `tasks.ID`"),
        };
        reader.bad_value(item, Code::UnknownReference, message);
    });
    if count > ALLOWED_MAX {
        let message = format!("too many inputs ({count}); the limit is {ALLOWED_MAX}");
        reader.bad_value(item, Code::Limit, message);
    }
}

/// Warns about the parameters and variables that operators will not be allowed to override.
fn warn(reader: &mut Reader<'_>, definition: &Definition, templates: &[Template<'_>]) {
    if templates.is_empty() || reader.report.has_errors() {
        return;
    }
    let analysis = Analysis::new(&Offline);
    let mut found = Vec::new();
    if definition.source.contains("secret") || definition.source.contains("connection") {
        let triggers = definition.triggers.iter();
        let paths: BTreeSet<_> = triggers
            .map(|it| analysis.harmless_paths(definition, &it.name))
            .reduce(|a, b| &a & &b)
            .unwrap_or_default();
        let uses = analysis.destinations(definition, false).into_iter();
        let uses = uses.filter(|one| !paths.contains(&one.input));
        found.extend(uses.map(|one| (one.input, "where a secret is sent")));
    }
    let gates = analysis.gates(definition);
    if !gates.is_empty() {
        let gates = Gates::new(definition, gates, has_success_hook(definition));
        let uses = analysis.conditions(definition, &gates).into_iter();
        let is_required = |input: &str| {
            let param = input.strip_prefix("params.").and_then(|name| definition.params.get(name));
            param.is_some_and(|param| param.default.is_none())
        };
        let uses = uses.filter(|one| !is_required(&one.input));
        found.extend(uses.map(|one| (one.input, "whether an approval is required")));
    }
    // A variable is the usual place for an address, and few operators override one.
    found.retain(|(input, _)| input.starts_with("params."));
    for (input, what) in found.into_iter().collect::<BTreeMap<_, _>>() {
        let template = templates.iter().find(|template| template.text.contains(&input));
        let Some(template) = template.or_else(|| templates.first()) else { continue };
        let message = format!("`{input}` decides {what}, so operators cannot set it freely");
        let help = format!("write the value in place, or add `{ALLOW_OVERRIDES}: [{input}]`");
        let found = Diagnostic::remark(Warning::GuardedInput, message).with_help(help);
        template.report(reader, found, &input);
    }
}
