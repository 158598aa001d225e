//! SQL tasks that run other statements, or connect in another way.

use std::collections::BTreeMap;

use quorate_expression::{render, secrets};
use quorate_model::workflow::{TaskDefinition, WorkKind};
use quorate_runtime::database_url;
use quorate_spec::sql::{Dialect, Scanner, Statement};
use serde_json::{Map, Value, json};

use super::{Hit, Inventory, Workflow, value_in};

/// A SQL task or sensor.
struct Query<'a> {
    task: &'a TaskDefinition,
    settings: Value,
    /// `None` if the URL is in a secret or on the worker.
    url: Option<String>,
}

fn queries<'a>(all: &Inventory<'_>, workflow: &'a Workflow) -> Vec<Query<'a>> {
    let query = |(task, settings): (&'a TaskDefinition, Value)| {
        let url = settings["connection"].as_str().and_then(|it| url_of(all, workflow, task, it));
        Query { task, settings, url: url.filter(|url| Dialect::of_url(url).is_some()) }
    };
    workflow.work(WorkKind::Sql).into_iter().map(query).collect()
}

fn url_of(all: &Inventory<'_>, of: &Workflow, task: &TaskDefinition, text: &str) -> Option<String> {
    let filled = |text: &str| {
        // A digit can stand for a secret user, password, host or port, but not for an option.
        let names = secrets(text.split('?').next()?);
        let stand_ins: Map<_, _> = names.map(|name| (name.to_owned(), json!("1"))).collect();
        let mut context = of.defaults(all);
        context.set("secrets", &stand_ins.into());
        render(text, &context).ok()
    };
    let name = filled(text)?;
    if name.contains(':') {
        return Some(name);
    }
    let stored = || all.contents.find(&all.contents.connections, &of.definition.namespace, &name);
    of.env(all, task)
        .get(&name)
        .map_or_else(|| Some(stored()?.content.url.clone()), |it| filled(it))
}

impl Query<'_> {
    fn dialect(&self) -> Option<Dialect> {
        Dialect::of_url(self.url.as_deref()?)
    }

    /// Splits the SQL in its dialect, or else in the first that accepts it.
    fn statements(&self) -> Option<(Dialect, Vec<Statement>)> {
        let names = self.settings["params"].as_object().into_iter().flat_map(Map::keys);
        let bound: Vec<_> = names.map(String::as_str).collect();
        let split = |dialect| {
            let scanner = Scanner { dialect, bound: &bound };
            let statements = if let Some(text) = self.settings["query"].as_str() {
                scanner.script(text).ok()?.statements
            } else if let Some(items) = self.settings["query"].as_array() {
                let items: Vec<_> = items.iter().filter_map(Value::as_str).collect();
                scanner.list(&items).ok()?.statements
            } else {
                let stored = serde_json::from_value::<Vec<_>>(self.settings["statements"].clone());
                scanner.stored(&stored.ok()?).ok()?
            };
            Some((dialect, statements))
        };
        let native = [Dialect::Postgres, Dialect::MySql, Dialect::Sqlite];
        self.dialect().into_iter().chain(native).find_map(split)
    }
}

pub(crate) fn lists(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let fix = "check the tables that the task has changed: `IN` matched no row, and `NOT IN` all";
    let mut hits = Vec::new();
    for query in queries(all, workflow) {
        let Some((dialect, statements)) = query.statements() else { continue };
        let (id, defaults) = (&query.task.id, workflow.defaults(all));
        for (name, value) in query.settings["params"].as_object().into_iter().flatten() {
            let known = value_in(&defaults, value);
            let expands = |statement: &Statement| {
                let value = known.clone().unwrap_or_else(|| json!([1]));
                let mut values = BTreeMap::from([(name.clone(), value)]);
                statement.clone().expand_lists(dialect, &mut values) != Ok(false)
            };
            if statements.iter().any(expands) {
                hits.push(if known.is_some() {
                    Hit::affected(format!("task {id} has the list :{name} after `IN`"), fix)
                } else {
                    Hit::undecided(
                        format!("task {id} changes if a run binds a list to :{name}"),
                        fix,
                    )
                });
            }
        }
    }
    hits
}

pub(crate) fn jdbc_blocks(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let was_dropped = |it: &Statement| {
        matches!(it.word(0), "begin" | "commit") && it.word(1) != "not" && !it.is_bare_control()
    };
    let check = |query: &Query<'_>| {
        let (dialect, statements) = query.statements()?;
        let reason =
            format!("task {} starts to execute a block that it has skipped", query.task.id);
        (!dialect.is_native() && statements.iter().any(was_dropped))
            .then(|| Hit::affected(reason, "test the block, or remove it"))
    };
    queries(all, workflow).iter().filter_map(check).collect()
}

pub(crate) fn may_use_jdbc(all: &Inventory<'_>, workflow: &Workflow) -> bool {
    let is_possible = |it: &Query<'_>| it.url.as_ref().is_none_or(|url| url.starts_with("jdbc:"));
    all.running.format.has(quorate_model::format::Feature::Jdbc)
        && queries(all, workflow).iter().any(is_possible)
}

pub(crate) fn url_options(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let check = |query: &Query<'_>| {
        let dialect = query.dialect().filter(|dialect| *dialect != Dialect::Sqlite)?;
        let (id, url) = (&query.task.id, query.url.as_ref().filter(|it| !it.starts_with("jdbc:"))?);
        match database_url::translate(url, dialect, |_| None) {
            Err(why) => Some(Hit::affected(format!("task {id} fails: {why}"), "correct the URL")),
            Ok(translated) => translated.has_own_ca.then(|| {
                let reason = format!("task {id} fails unless the CA in its URL signed the server");
                Hit::undecided(
                    reason,
                    "check that the server has TLS, and that the file has its CA",
                )
            }),
        }
    };
    queries(all, workflow).iter().filter_map(check).collect()
}

pub(crate) fn once_without_transaction(_: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let check = |(task, settings): (&TaskDefinition, Value)| {
        let reason = format!("task {} runs without a transaction, so it can repeat work", task.id);
        (settings["once"] == true && settings["transaction"] == false)
            .then(|| Hit::affected(reason, "remove `transaction: false`"))
    };
    workflow.work(WorkKind::Sql).into_iter().filter_map(check).collect()
}
