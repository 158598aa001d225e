//! The types that a definition gives to the names in its expressions.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_expression::{Context, Type, Types, check_types};
use serde_json::Value;

use super::RESPONSE;
use crate::types::id::Name;
use crate::types::workflow::{Action, Definition, Param, ParamKind, TaskDefinition, WorkKind};

/// The [`Types`] of a definition.
#[derive(Debug)]
pub struct DeclaredTypes<D> {
    definition: D,
    /// Empty unless [`indexed`](Self::indexed) has filled it.
    positions: BTreeMap<Name, usize>,
    /// The position of the task whose `for_each` item is in scope, where no context says so.
    pub looping: Option<usize>,
}

impl<D: Borrow<Definition>> DeclaredTypes<D> {
    /// For the expressions of all tasks. It finds each task without a search.
    pub fn indexed(definition: D) -> Self {
        let tasks = definition.borrow().tasks.iter().enumerate();
        let positions = tasks.map(|(at, task)| (task.id.clone(), at)).collect();
        Self { definition, positions, looping: None }
    }

    fn new(definition: D) -> Self {
        Self { definition, positions: BTreeMap::new(), looping: None }
    }

    fn task(&self, id: &str) -> Option<&TaskDefinition> {
        let definition = self.definition.borrow();
        definition.tasks.get(self.positions.get(id).copied().or_else(|| definition.position(id))?)
    }
}

/// Gives a context the definition's types. It converts the expressions of an older definition.
#[must_use]
pub fn with_types_of(context: Context, definition: &Arc<Definition>) -> Context {
    let types = Arc::new(DeclaredTypes::new(Arc::clone(definition)));
    context.with_types(types).converting(definition.is_older())
}

/// Like [`with_types_of`], for expressions that cannot read `tasks`.
#[must_use]
pub fn with_start_types_of(context: Context, definition: &Definition) -> Context {
    let (params, vars) = (definition.params.clone(), definition.vars.clone());
    let head = Definition { params, vars, ..Definition::default() };
    with_types_of(context, &Arc::new(head)).converting(definition.is_older())
}

impl<D: Borrow<Definition> + fmt::Debug + Send + Sync> Types for DeclaredTypes<D> {
    fn entry(&self, root: &str, key: Option<&str>) -> Type {
        let definition = self.definition.borrow();
        match root {
            "params" => key.and_then(|key| definition.params.get(key)).map_or(Type::Json, of_param),
            "vars" => match key.and_then(|key| definition.vars.get(key)).map(|it| it.as_str()) {
                Some(json) if json.starts_with('[') => Type::list(Type::Json),
                Some(json) if json.starts_with('{') => Type::map([], Type::Json),
                Some(_) | None => Type::Outside,
            },
            "tasks" => {
                let task = key.and_then(|id| self.task(id));
                let outputs = task.map_or(Type::Json, outputs);
                let is_loop = task.is_some_and(|task| task.for_each.is_some());
                let fields = [
                    ("state", Type::State),
                    ("outputs", if is_loop { Type::list(outputs) } else { outputs }),
                    ("exit_code", Type::Number),
                    ("started_at", Type::Time),
                    ("item_counts", Type::map([], Type::Number)),
                ];
                Type::map(fields, Type::Json)
            }
            _ => Type::Outside,
        }
    }

    fn item(&self, task: &str) -> Type {
        let items = self.task(task).and_then(|task| task.for_each.as_ref()).map(|each| &each.items);
        let Some(items) = items.filter(|items| items.as_str().contains("${")) else {
            return Type::Json;
        };
        // The list is evaluated before there is an item.
        let outer = DeclaredTypes::new(self.definition.borrow());
        let list = Type::of_value(&items.value(), &|text| of_template(text, &outer));
        // Text is read as JSON.
        if matches!(list, Type::Shape(_)) { list.items() } else { Type::Json }
    }

    fn loop_item(&self) -> Option<(String, String)> {
        let task = self.definition.borrow().tasks.get(self.looping?)?;
        Some((task.for_each.as_ref()?.name.to_string(), task.id.to_string()))
    }
}

fn of_template(text: &str, types: &dyn Types) -> Type {
    check_types(text, false, types).unwrap_or(Type::Json)
}

fn of_param(param: &Param) -> Type {
    match param.kind {
        ParamKind::String | ParamKind::Secret => Type::Text,
        ParamKind::Int | ParamKind::Float => Type::Number,
        ParamKind::Bool => Type::Bool,
        ParamKind::Date | ParamKind::Datetime => Type::Time,
        ParamKind::List => Type::list(Type::Json),
        ParamKind::Map => Type::map([], Type::Json),
    }
}

fn outputs(task: &TaskDefinition) -> Type {
    let (kind, params) = match &task.action {
        Action::Work { kind, params } => (kind.as_str(), params),
        Action::Approval(approval) => {
            let inputs = approval.inputs.iter().map(|(name, it)| (name.as_str(), of_param(it)));
            return Type::map(inputs, Type::Null);
        }
        Action::Workflow(_) => return Type::map([], Type::Outside),
        Action::Noop | Action::Switch(_) | Action::Wait(_) => return Type::map([], Type::Json),
    };
    let has_response = [WorkKind::Http, WorkKind::Sql, WorkKind::Copy].iter().any(|it| it.is(kind));
    let is_json = || params.as_str().contains("\"capture\"") && params.value()["capture"] == "json";
    if !has_response {
        let is_typed = task.conduct.has_typed_outputs || task.poll.is_some() || is_json();
        return Type::map([], if is_typed { Type::Json } else { Type::Outside });
    }
    let params = params.value();
    let named = params[RESPONSE]["outputs"].as_object().into_iter().flatten();
    let of = |text: &Value| of_template(text.as_str().unwrap_or_default(), &());
    Type::map(named.map(|(name, text)| (name.as_str(), of(text))), Type::Json)
}
