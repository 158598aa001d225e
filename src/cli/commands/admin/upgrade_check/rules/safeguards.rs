//! Starts that the safeguards refuse. The analysis is the one that the server uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_expression::{
    evaluate_condition, inputs, is_template, references, references_of_condition,
};
use quorate_model::plan::authored_params;
use quorate_model::workflow::{Action, Approval, Call, Definition};
use quorate_model::{Access, Json, Name, Namespace, SettingValue, Settings};
use quorate_spec::safeguard::{
    ALLOW_OVERRIDES, Analysis, Gates, Sensitive, Surroundings, has_success_hook, is_known_at_start,
};

use super::super::releases::Release;
use super::{Hit, Inventory, Workflow, leaves, value_in};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Caller {
    /// An operator who is no approver, or a trigger.
    Operator,
    OtherNamespace,
    /// Another namespace as 0.3.0 checked it, which overlooked named connections.
    OtherNamespaceBefore,
}

struct Around<'a>(&'a Inventory<'a>, Caller);

impl Surroundings for Around<'_> {
    fn callee(&self, call: &Call) -> Option<Arc<Definition>> {
        self.0.workflow(&call.workflow, call.version).map(|it| Arc::clone(&it.definition))
    }

    fn environments(&self) -> Settings {
        Arc::clone(&self.0.environments)
    }

    fn variables(&self) -> Settings {
        Arc::clone(&self.0.variables)
    }

    fn has_connection(&self, definition: &Definition, name: &str) -> bool {
        let (contents, all) = (&self.0.contents, &self.0.contents.connections);
        let sees = |name: &str| contents.find(all, &definition.namespace, name).is_some();
        self.1 != Caller::OtherNamespaceBefore
            && (sees(name) || (is_template(name) && all.iter().any(|it| sees(it.name.local_str()))))
    }

    fn may_answer(&self, approval: &Approval) -> bool {
        self.1 == Caller::Operator && approval.approvers.is_empty()
    }

    fn may_edit(&self, _: &Name) -> bool {
        false
    }
}

pub(crate) fn triggers(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let (definition, mut hits) = (&*workflow.definition, Vec::new());
    for trigger in workflow.triggers() {
        let (name, authored) = (&trigger.name, authored_params(definition, &trigger.name));
        let mut given = trigger.params.value().as_object().cloned().unwrap_or_default();
        given.retain(|param, _| !authored.contains(param));
        if given.is_empty() {
            continue;
        }
        for (input, effect) in guarded(all, workflow, Some(name)) {
            if input.strip_prefix("params.").is_some_and(|param| given.contains_key(param)) {
                let reason = format!("trigger {name} sets {input}, which decides {effect}");
                hits.push(Hit::affected(reason, allow(all, &input)));
            }
        }
        let pasted = || Analysis::new(&Around(all, Caller::Operator)).script_injection(definition);
        if let Some(pasted) = refuses_injection(all).then(pasted).flatten() {
            let reason = format!("trigger {name} is refused, because {pasted}");
            hits.push(Hit::affected(reason, "pass the value through `env`"));
        }
    }
    hits
}

pub(crate) fn harmless_paths(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    // No other release refused these paths.
    if !matches!(all.running.oldest_server, Release(0, 4, _)) {
        return Vec::new();
    }
    let (definition, around) = (&*workflow.definition, Around(all, Caller::Operator));
    let analysis = Analysis::new(&around);
    let was_refused = |trigger: &&Name| {
        let harmless = analysis.harmless_paths(definition, trigger);
        analysis.destinations(definition, false).iter().any(|it| harmless.contains(&it.input))
    };
    let fix = "move away the files that you have loaded in another way";
    let hit =
        |name| Hit::affected(format!("trigger {name} accepts the files that it refuses now"), fix);
    workflow.triggers().map(|trigger| &trigger.name).filter(was_refused).map(hit).collect()
}

pub(crate) fn sliced_inputs(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let (view, mut sliced) = (&workflow.stored, Vec::new());
    let parts = serde_json::json!([view.params, view.env, view.triggers, view.tasks]);
    for (path, value) in leaves("", &parts) {
        let Some(text) = value.as_str().filter(|text| text.contains('[')) else { continue };
        let is_condition = path.rsplit('.').next() == Some("when");
        let seen = if is_condition { references_of_condition(text) } else { references(text) };
        sliced.extend(&inputs(text, is_condition) - &seen.unwrap_or_default());
    }
    if sliced.is_empty() {
        return Vec::new();
    }
    let mut hits = triggers(all, workflow);
    for (input, effect) in guarded(all, workflow, None) {
        if sliced.iter().any(|path| path.split('.').take(2).eq(input.split('.'))) {
            let reason = format!("operators cannot freely set {input}, which decides {effect}");
            hits.push(Hit::affected(reason, allow(all, &input)));
        }
    }
    hits
}

pub(crate) fn overrides(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let mut found = guarded(all, workflow, None);
    found.retain(|input, _| input.starts_with("params.") || input.starts_with("vars."));
    let hit = |(input, effect): (String, String)| {
        let reason = format!("operators cannot freely set {input}, which decides {effect}");
        Hit::affected(reason, allow(all, &input))
    };
    found.into_iter().map(hit).collect()
}

pub(crate) fn foreign_calls(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let around = [Caller::OtherNamespace, Caller::OtherNamespaceBefore].map(|it| Around(all, it));
    let (now, before, mut hits) =
        (Analysis::new(&around[0]), Analysis::new(&around[1]), Vec::new());
    for task in workflow.tasks().filter(|it| workflow.definition.foreign_callee(it).is_some()) {
        let Action::Workflow(call) = &task.action else { continue };
        let (id, name) = (&task.id, &call.workflow);
        let version = |version| all.workflow(name, version).map(|it| &*it.definition);
        let Some((called, latest)) = version(call.version).zip(version(None)) else { continue };
        if let Some(gate) = now.gate_lacking_in(called, latest) {
            let gate = &latest.tasks[gate as usize].id;
            let reason = format!("task {id} calls a version of {name} without the approval {gate}");
            hits.push(Hit::affected(reason, "remove `version` from the call"));
        }
        let (given, known) = (call.params.value(), before.destinations(called, false));
        let is_overridden = |param: &str| {
            let default = called.params.get(param).and_then(|it| it.default.as_ref());
            given.get(param).is_some_and(|value| {
                default.is_none()
                    || value_in(&workflow.defaults(all), value) != default.map(Json::value)
            })
        };
        for Sensitive { input, .. } in now.destinations(called, false) {
            let is_new = known.iter().all(|it| it.input != input);
            if is_new && input.strip_prefix("params.").is_some_and(is_overridden) {
                let reason =
                    format!("task {id} sets {input}, which chooses a connection of {name}");
                hits.push(Hit::affected(reason, format!("in {name}, {}", allow(all, &input))));
            }
        }
    }
    hits
}

fn allow(all: &Inventory<'_>, input: &str) -> String {
    // The first release refuses the key.
    let is_known = all.running.oldest_server > Release::FIRST;
    let when = if is_known { "before the upgrade" } else { "through the first upgraded server" };
    format!("apply `{ALLOW_OVERRIDES}: [{input}]` {when}, if you trust the source of the value")
}

fn refuses_injection(all: &Inventory<'_>) -> bool {
    let found = Namespace::DEFAULT.setting(&all.variables, "quorate_refuse_script_injection");
    let Some(SettingValue::Variable(value)) = found.map(|(_, it)| &it.value) else { return false };
    value.value() != false && value.value() != "false"
}

/// Returns the inputs for which the value of an operator or of a `trigger` can be refused,
/// and what each decides.
fn guarded(
    all: &Inventory<'_>,
    workflow: &Workflow,
    trigger: Option<&Name>,
) -> BTreeMap<String, String> {
    let (definition, around) = (&*workflow.definition, Around(all, Caller::Operator));
    let (analysis, mut found) = (Analysis::new(&around), BTreeMap::new());
    let gates = analysis.gates(definition);
    let is_used = !gates.is_empty() && (has_success_hook(definition) || is_followed(all, workflow));
    let gates = Gates::new(definition, gates, is_used);
    for one in analysis.conditions(definition, &gates) {
        let param = one.input.strip_prefix("params.").and_then(|name| definition.params.get(name));
        let is_required = param.is_some_and(|param| param.default.is_none());
        if !is_required && !only_adds_gate(all, workflow, &gates, &one) {
            found.insert(one.input, "whether an approval is required".to_owned());
        }
    }
    let harmless =
        trigger.map(|name| analysis.harmless_paths(definition, name)).unwrap_or_default();
    let destinations = analysis.destinations(definition, false).into_iter();
    for Sensitive { input, task, .. } in destinations.filter(|it| !harmless.contains(&it.input)) {
        let id = &definition.tasks[task as usize].id;
        found.insert(input, format!("where task {id} sends a secret"));
    }
    found
}

fn is_followed(all: &Inventory<'_>, workflow: &Workflow) -> bool {
    let mut used = all.latest().flat_map(|other| other.definition.used_workflows());
    used.any(|(access, name)| access == Access::Wait && *name == workflow.stored.name)
}

/// Whether each result of a task's conditions is that of the defaults, or leads to the approval.
/// The server accepts both.
fn only_adds_gate(all: &Inventory<'_>, of: &Workflow, gates: &Gates<'_>, one: &Sensitive) -> bool {
    let (task, defaults) = (&of.definition.tasks[one.task as usize], of.defaults(all));
    let holds = |text: &str| {
        evaluate_condition(text, &defaults).ok().filter(|_| is_known_at_start(text, true))
    };
    let leads_to_gate = |at: &u32| gates.before.of(*at).is_some();
    let when = task.when.iter().all(|text| holds(text) == Some(false) && leads_to_gate(&one.task));
    let switch = task.action.switch().is_none_or(|switch| {
        let arms: Option<Vec<bool>> = switch.arms.iter().map(|arm| holds(&arm.when)).collect();
        let Some(arms) = arms else { return false };
        let usual = arms.iter().take_while(|is_taken| !**is_taken).count();
        let mut others = switch.all_targets().enumerate().filter(|(at, _)| *at != usual);
        others.all(|(_, targets)| !targets.is_empty() && targets.iter().all(leads_to_gate))
    });
    when && switch && !one.is_nested && task.for_each.is_none()
}
