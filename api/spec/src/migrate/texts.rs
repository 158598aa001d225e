//! Finds the expressions in a compiled definition, each with the types that it sees when it runs.

use std::collections::BTreeMap;

use quorate_expression::{Type, TypeError, Types, check_types, is_one_expression, is_template};
use quorate_model::plan::{DeclaredTypes, RESPONSE, Reads, TextParams};
use quorate_model::workflow::{Action, Definition, Node, Param, TaskDefinition, Term};
use quorate_model::{Json, Name};
use serde_json::{Map, Value};

use super::differences::works;

/// The conditions that a worker evaluates on a response.
const RESPONSE_CONDITIONS: [&str; 3] = ["condition", "done", "failed"];

/// The place of an expression.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) place: &'a str,
    is_condition: bool,
    types: &'a dyn Types,
}

impl Site<'_> {
    pub(super) fn convert(&self, text: &str) -> Result<String, TypeError> {
        convert(text, self.is_condition, self.types)
    }
}

pub(super) fn convert(
    text: &str,
    is_condition: bool,
    types: &dyn Types,
) -> Result<String, TypeError> {
    quorate_expression::convert(text, is_condition, types).map(Into::into)
}

type Visit<'v> = dyn FnMut(Site<'_>, &mut String) + 'v;

/// Visits each condition and template of `copy`, which is a clone of `definition`.
pub(super) fn each(definition: &Definition, copy: &mut Definition, visit: &mut Visit<'_>) {
    let mut types = DeclaredTypes::indexed(definition);
    let mut top = Walk { task: None, types: &types, visit };
    top.params("params", &mut copy.params);
    top.env(&mut copy.environment, &mut copy.env);
    top.each("concurrency.key", copy.concurrency.iter_mut().flat_map(|it| &mut it.key));
    for (name, text) in &mut copy.outputs {
        top.text(&format!("outputs.{name}"), text, false);
    }
    for trigger in &mut copy.triggers {
        let place = format!("trigger {}", trigger.name);
        top.json(&format!("{place}, params"), &mut trigger.params, Walk::value);
        trigger.when.0.iter_mut().for_each(|it| top.text(&format!("{place}, when"), it, true));
    }
    let of_expect = TextParams::of(definition);
    for (at, task) in copy.tasks.iter_mut().enumerate() {
        let id = Some(&definition.tasks[at].id);
        types.looping = None;
        Walk { task: id, types: &types, visit }.before_items(task);
        types.looping = Some(at);
        Walk { task: id, types: &types, visit }.work(task, &of_expect);
    }
}

struct Walk<'a, 'v> {
    task: Option<&'a Name>,
    types: &'a dyn Types,
    visit: &'a mut Visit<'v>,
}

impl Walk<'_, '_> {
    /// Visits what is evaluated before a `for_each` has its items.
    fn before_items(&mut self, task: &mut TaskDefinition) {
        task.when.iter_mut().for_each(|text| self.text("when", text, true));
        if let Some(each) = &mut task.for_each {
            self.json("for_each", &mut each.items, Self::value);
        }
    }

    fn work(&mut self, task: &mut TaskDefinition, of_expect: &TextParams) {
        self.env(&mut task.environment, &mut task.env);
        let connections = task.connections.0.iter_mut().flat_map(|it| it.variables.values_mut());
        self.each("connections", connections);
        let work = |walk: &mut Self, place: &str, params: &mut Value| {
            walk.params_of_kind(place, params, of_expect);
        };
        match &mut task.action {
            Action::Work { kind, params } => self.json(kind.as_str(), params, work),
            Action::Noop => {}
            Action::Switch(switch) => {
                switch.arms.iter_mut().for_each(|arm| self.text("switch", &mut arm.when, true));
            }
            Action::Approval(approval) => {
                self.text("approval.message", &mut approval.message, false);
            }
            Action::Workflow(call) => self.json("workflow.params", &mut call.params, Self::value),
            Action::Wait(wait) => {
                for node in &mut wait.condition {
                    if let Node::Term(Term::Until(text)) = node {
                        self.text("wait.until", text, false);
                    } else if let Node::Term(Term::Look { params, .. }) = node {
                        self.json("wait", params, work);
                    }
                }
            }
        }
    }

    /// The worker evaluates the entry [`RESPONSE`], and knows fewer types.
    fn params_of_kind(&mut self, place: &str, params: &mut Value, of_expect: &TextParams) {
        for (key, value) in params.as_object_mut().into_iter().flatten() {
            if key != RESPONSE {
                self.value(&format!("{place}.{key}"), value);
                continue;
            }
            let mut worker = Walk { task: self.task, types: of_expect, visit: self.visit };
            for (key, value) in value.as_object_mut().into_iter().flatten() {
                worker.response_key(key, value);
            }
        }
    }

    fn response_key(&mut self, key: &str, value: &mut Value) {
        if let (Value::String(text), true) = (&mut *value, RESPONSE_CONDITIONS.contains(&key)) {
            self.text(if key == "condition" { "expect" } else { key }, text, true);
        } else {
            self.value(key, value);
        }
    }

    fn params(&mut self, place: &str, params: &mut BTreeMap<Name, Param>) {
        for (name, default) in
            params.iter_mut().filter_map(|(name, it)| Some((name, it.default.as_mut()?)))
        {
            self.json(&format!("{place}.{name}"), default, Self::value);
        }
    }

    fn env(&mut self, environment: &mut Option<String>, env: &mut BTreeMap<String, String>) {
        self.each("environment", environment);
        for (name, text) in env {
            self.text(&format!("env.{name}"), text, false);
        }
    }

    fn each<'t>(&mut self, place: &str, texts: impl IntoIterator<Item = &'t mut String>) {
        texts.into_iter().for_each(|text| self.text(place, text, false));
    }

    /// Keeps the stored JSON unless a string in it changes.
    fn json(&mut self, place: &str, json: &mut Json, walk: impl Fn(&mut Self, &str, &mut Value)) {
        let before = json.value();
        let mut value = before.clone();
        walk(self, place, &mut value);
        if value != before {
            *json = Json::new(&value);
        }
    }

    fn value(&mut self, place: &str, value: &mut Value) {
        match value {
            Value::String(text) => self.text(place, text, false),
            Value::Array(items) => items.iter_mut().for_each(|item| self.value(place, item)),
            Value::Object(fields) => {
                fields.iter_mut().for_each(|(key, it)| self.value(&format!("{place}.{key}"), it));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn text(&mut self, key: &str, text: &mut String, is_condition: bool) {
        if is_condition || is_template(text) {
            let place = &self.task.map_or_else(|| key.to_owned(), |id| format!("task {id}, {key}"));
            (self.visit)(Site { place, is_condition, types: self.types }, text);
        }
    }
}

/// Whether the task at a position binds a value that is not text, where edition 1 bound text.
pub(super) fn binds_types(definition: &Definition, at: usize) -> bool {
    let mut types = DeclaredTypes::indexed(definition);
    types.looping = Some(at);
    let is_typed = |value: &Value| {
        let text = value.as_str().filter(|text| is_one_expression(text));
        text.and_then(|text| check_types(text, false, &types).ok()).is_some_and(|of| {
            // Only a variable can bring a type where outside text is expected.
            let is_variable = Reads::of_template(value.as_str().unwrap_or_default())
                .names("vars")
                .next()
                .is_some();
            matches!(of, Type::Number | Type::Bool | Type::Json | Type::Null)
                || of == Type::Outside && is_variable
        })
    };
    works(&definition.tasks[at]).iter().any(|(_, params)| {
        let bound = params["params"].as_object().into_iter().flat_map(Map::values);
        let inputs = params["with"].as_object().into_iter().flat_map(Map::values);
        bound.chain(inputs.filter(|it| !it.is_string())).any(|it| has_leaf(it, &is_typed))
    })
}

fn has_leaf(value: &Value, holds: &dyn Fn(&Value) -> bool) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|it| has_leaf(it, holds)),
        Value::Object(fields) => fields.values().any(|it| has_leaf(it, holds)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => holds(value),
    }
}
