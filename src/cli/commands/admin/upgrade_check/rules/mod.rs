//! The functions that find the objects which a change affects, and the lookups that they share.

pub(super) mod alerts;
pub(super) mod http;
pub(super) mod python;
pub(super) mod quota;
pub(super) mod runs;
pub(super) mod safeguards;
pub(super) mod source;
pub(super) mod sql;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_expression::{Context, RunFacts, Zone, evaluate, render};
use quorate_model::plan::Variables;
use quorate_model::workflow::{Action, TaskDefinition, Term, Wait, WorkKind};
use quorate_model::{Json, SettingValue};
use quorate_wire::view::WorkflowView;
use serde::Serialize;
use serde_json::{Map, Value};

use super::inventory::{Inventory, Workflow};
use crate::session::parallel;

/// A workflow or a setting.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Subject {
    pub(super) kind: &'static str,
    pub(super) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u32>,
}

impl Subject {
    fn workflow(view: &WorkflowView) -> Self {
        Self { kind: "workflow", name: view.name.to_string(), version: Some(view.version) }
    }

    fn setting(kind: &'static str, name: &str) -> Self {
        Self { kind, name: name.to_owned(), version: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Affected,
    /// The object meets every condition that the check can see. The reason names the other one.
    Undecided,
}

/// The effect of a change on one object. It never quotes a value that may be a credential.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Hit {
    pub(super) verdict: Verdict,
    pub(super) reason: String,
    pub(super) fix: String,
}

impl Hit {
    fn affected(reason: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { verdict: Verdict::Affected, reason: reason.into(), fix: fix.into() }
    }

    fn undecided(reason: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { verdict: Verdict::Undecided, ..Self::affected(reason, fix) }
    }
}

pub(super) fn each_workflow(
    all: &Inventory<'_>,
    find: impl Fn(&Workflow) -> Vec<Hit> + Sync,
) -> Vec<(Subject, Hit)> {
    let found = all.workflows.iter().zip(parallel::map(&all.workflows, find));
    found
        .flat_map(|(it, hits)| {
            hits.into_iter().map(move |hit| (Subject::workflow(&it.stored), hit))
        })
        .collect()
}

/// Joins the first few names.
fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut names = names.into_iter();
    let shown = names.by_ref().take(8).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Returns the scalars of a value by their paths, which start with `path`.
fn leaves<'v>(path: &str, value: &'v Value) -> BTreeMap<String, &'v Value> {
    let (mut open, mut found) = (vec![(path.to_owned(), value)], BTreeMap::new());
    while let Some((path, value)) = open.pop() {
        if let Value::Object(fields) = value {
            open.extend(fields.iter().map(|(key, it)| (format!("{path}.{key}"), it)));
        } else if let Value::Array(items) = value {
            open.extend(items.iter().enumerate().map(|(at, it)| (format!("{path}[{at}]"), it)));
        } else {
            found.insert(path, value);
        }
    }
    found
}

/// Evaluates a value that may be a template. `None` means that only a run knows the result.
fn value_in(context: &Context, value: &Value) -> Option<Value> {
    value.as_str().map_or_else(|| Some(value.clone()), |text| evaluate(text, context).ok())
}

impl Workflow {
    /// Returns the tasks that can run.
    fn tasks(&self) -> impl Iterator<Item = &TaskDefinition> {
        self.definition.tasks.iter().filter(|task| !task.disabled)
    }

    /// Returns the tasks and sensors of a kind, with their settings.
    fn work(&self, wanted: WorkKind) -> Vec<(&TaskDefinition, Value)> {
        let mut found = Vec::new();
        for task in self.tasks() {
            if let Action::Work { kind, params } = &task.action {
                found.extend(wanted.is(kind.as_str()).then(|| (task, params.value())));
            }
            for term in task.action.wait().into_iter().flat_map(Wait::terms) {
                if let Term::Look { kind, params } = term {
                    found.extend(wanted.is(kind.as_str()).then(|| (task, params.value())));
                }
            }
        }
        found
    }

    pub(super) fn has(&self, kind: WorkKind) -> bool {
        !self.work(kind).is_empty()
    }

    /// Returns the values of a run that overrides nothing. It has no outputs and no secrets.
    fn defaults(&self, all: &Inventory<'_>) -> Context {
        let (definition, mut context) = (&*self.definition, Context::default());
        let at = self.stored.created_at.0.0;
        context.set_run(&RunFacts {
            id: "run".to_owned(),
            trigger: "manual".to_owned(),
            logical_time_ms: at,
            data_since_ms: at,
            zone: Zone::named(&self.stored.timezone).unwrap_or_default(),
        });
        let variables = Variables::new(Arc::clone(&all.variables), definition, &BTreeMap::new());
        context.set_lookup("vars", Arc::new(variables));
        let params = definition.params.iter().filter_map(|(name, param)| {
            Some((name.to_string(), value_in(&context, &param.default.as_ref().map(Json::value)?)?))
        });
        let params: Map<_, _> = params.collect();
        context.set("params", &params.into());
        context
    }

    /// Returns the stored environment that a template names by default.
    fn environment<'a>(&self, all: &'a Inventory<'_>, name: &str) -> Option<&'a SettingValue> {
        let name = render(name, &self.defaults(all)).ok()?;
        Some(&self.definition.namespace.setting(&all.environments, &name)?.1.value)
    }

    /// Returns the templates of a task's environment variables.
    fn env(&self, all: &Inventory<'_>, task: &TaskDefinition) -> BTreeMap<String, String> {
        let stored = |name: Option<&str>| self.environment(all, name?)?.env();
        let layers = [
            stored(self.definition.environment.as_deref()),
            Some(&self.definition.env),
            stored(task.environment.as_deref()),
            Some(&task.env),
        ];
        layers.into_iter().flatten().flat_map(BTreeMap::clone).collect()
    }
}
