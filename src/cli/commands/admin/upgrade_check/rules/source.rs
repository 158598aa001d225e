//! Files that this release compiles or evaluates in another way.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::plan::Reads;
use quorate_model::workflow::{Definition, WorkKind};
use quorate_model::{Name, Namespace, Setting, SettingValue};
use quorate_spec::{Diagnostic, Parsed, Severity};
use quorate_wire::view::WorkflowView;
use serde_json::{Value, json};

use super::{Hit, Inventory, Subject, Workflow, each_workflow, leaves, listed};

fn hit_of(found: &Diagnostic) -> Hit {
    let Diagnostic { pointer, message, help, .. } = found;
    let reason = if pointer.is_empty() { message.clone() } else { format!("{pointer}: {message}") };
    let fix = help.as_deref().unwrap_or("correct the file, and apply it again");
    if found.severity == Severity::Note {
        Hit::undecided(reason, fix)
    } else {
        Hit::affected(reason, fix)
    }
}

pub(crate) fn invalid(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    let mut hits = Vec::new();
    for (view, found) in &all.invalid {
        let errors = found.iter().filter(|it| it.severity == Severity::Error);
        hits.extend(errors.map(|error| (Subject::workflow(view), hit_of(error))));
    }
    hits
}

pub(crate) fn changed_expressions(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    let environments = &all.contents.environments;
    let names = all.workflows.iter().map(|it| &it.stored.name);
    let namespaces = names.chain(environments.iter().map(|it| &it.name)).map(Name::namespace);
    let namespaces: BTreeSet<_> = namespaces.collect();
    let variables: BTreeMap<_, _> = namespaces.iter().map(|it| (it, variables(all, it))).collect();
    let check = |name: &Name, source: &str| -> Vec<Hit> {
        let found = quorate_spec::changed_expressions(source, &variables[&name.namespace()]);
        found.iter().map(hit_of).collect()
    };
    let mut hits = each_workflow(all, |it| check(&it.stored.name, &it.stored.source));
    for environment in environments {
        let subject = Subject::setting("environment", environment.name.as_str());
        // One file for each value, because a value that reads a parameter is not valid alone.
        for (name, text) in &environment.content.env {
            let source = json!({"env": {name: text}, "run": "true"}).to_string();
            let found = check(&environment.name, &source).into_iter();
            hits.extend(found.map(|hit| (subject.clone(), hit)));
        }
    }
    hits
}

fn variables(all: &Inventory<'_>, namespace: &Namespace) -> BTreeMap<String, Value> {
    let entry = |(name, setting): (&Name, &Setting)| {
        let SettingValue::Variable(value) = &setting.value else { return None };
        Some((name.local_str().to_owned(), value.value()))
    };
    namespace.settings(&all.variables).filter_map(entry).collect()
}

pub(crate) fn reads_run_time_values(_: &Inventory<'_>, workflow: &Workflow) -> bool {
    let definition = &workflow.definition;
    let has_values = |reads: Reads| reads.names("tasks").chain(reads.names("response")).count() > 0;
    !definition.params.is_empty()
        || !definition.triggers.is_empty()
        || workflow.tasks().any(|task| has_values(Reads::of_task(definition, task)))
}

pub(crate) fn docker_tasks(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let fix = "apply the file again once the upgrade is finalized";
    let tasks = workflow.work(WorkKind::Docker).into_iter();
    tasks.map(|(task, _)| Hit::affected(format!("task {} uses `docker`", task.id), fix)).collect()
}

/// Returns the workflow as the next apply would store it.
fn applied_again(workflow: &Workflow) -> WorkflowView {
    let (name, definition) =
        (workflow.stored.name.clone(), Definition::clone(&workflow.definition));
    WorkflowView::draft(&Parsed { name, definition, warnings: Vec::new() })
}

pub(crate) fn respelled_values(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let values = |view: &WorkflowView| {
        let tasks = view.tasks.iter().map(|it| (&it.id, json!([it.params, it.for_each])));
        let WorkflowView { params, vars, schedules, triggers, .. } = view;
        let tasks: BTreeMap<_, _> = tasks.collect();
        json!({"params": params, "vars": vars, "schedules": schedules, "triggers": triggers, "tasks": tasks})
    };
    let (before, after) = (values(&workflow.stored), values(&applied_again(workflow)));
    let after = leaves("", &after);
    let check = |(path, old): (String, &Value)| {
        let (old, new) = (old.as_number()?.to_string(), after.get(&path)?.as_str()?);
        let place = path[1..].split('[').next()?;
        let reason = format!("after the next apply, {old} in {place} becomes the string {new:?}");
        (old != new).then(|| Hit::affected(reason, format!("to keep the number, write {old}")))
    };
    leaves("", &before).into_iter().filter_map(check).collect()
}

pub(crate) fn dbt_template(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let fix = "test the workflow when you apply it again; `allow_empty` accepts an empty selection";
    outdated_templates(workflow, |template| template == "dbt", fix)
}

pub(crate) fn other_templates(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let fix = "apply the file again after the upgrade to get the checks, and test it";
    outdated_templates(workflow, |template| template != "dbt", fix)
}

/// A stored task holds a copy of its template's scripts, which only an apply replaces.
fn outdated_templates(workflow: &Workflow, is_meant: fn(&str) -> bool, fix: &str) -> Vec<Hit> {
    let mut outdated = BTreeMap::<_, Vec<_>>::new();
    let stored: BTreeMap<_, _> =
        workflow.stored.tasks.iter().map(|it| (&it.id, &it.params)).collect();
    for (task, new) in
        [WorkKind::Uses, WorkKind::Hooks].into_iter().flat_map(|it| workflow.work(it))
    {
        let Some((old, template)) = stored.get(&task.id).zip(new["template"].as_str()) else {
            continue;
        };
        if is_meant(template) && ["run", "hooks"].iter().any(|key| old[key] != new[key]) {
            outdated.entry(template.to_owned()).or_default().push(task.id.as_str());
        }
    }
    let hit = |(template, tasks): (String, Vec<&str>)| {
        let reason = format!("the next apply changes the `{template}` script of {}", listed(tasks));
        Hit::affected(reason, fix)
    };
    outdated.into_iter().map(hit).collect()
}
