//! `migrate rehearse`: finds what stored workflows would lack, on each worker that may run them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_client::{Client, Error, Start, WorkflowRef};
use quorate_model::workflow::{Definition, WorkKind};
use quorate_model::{EPOCH_LABEL, Name, RunId, State, plan};
use quorate_runtime::escape;
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::request::TestConnectionRequest;
use quorate_wire::view::{
    Secret, TaskDefinitionView, TaskState, TaskView, WorkerState, WorkerView, WorkflowView,
};
use serde_json::{Value, json};

use super::check;
use super::probe::{self, Probe, Seen};
use crate::commands::workflows::missing;
use crate::commands::workflows::settings::Declarations;
use crate::render::output::counted;
use crate::render::stdio::eprint_note;
use crate::session::exit::Exit;

/// The name of the unsaved runs. With a workflow's own name, they would count for its limits.
const NAME: &str = "quorate-rehearsal";

/// How many runs of a rehearsal are active at once.
const RUNS_MAX: usize = 8;

/// Long enough to build a Python environment.
const TIMEOUT: Duration = Duration::from_mins(30);

/// The subject of a finding, its text, and the worker on which it was seen.
type Finding = (String, String, Option<Name>);

pub(super) async fn rehearse(client: &Client, names: &[String]) -> anyhow::Result<Exit> {
    let workflows = workflows(client, names).await?;
    anyhow::ensure!(!workflows.is_empty(), "namespace {} has no workflows", client.namespace());
    let mut workers = client.workers().await?;
    workers.retain(|it| {
        let serves = it.namespaces.is_empty() || it.namespaces.contains(client.namespace());
        serves && it.state == WorkerState::Live && it.eligible
    });
    let outline =
        |it: &WorkflowView| quorate_spec::project::outline(&it.source, it.name.local_str());
    let outlines = Vec::from_iter(workflows.iter().filter_map(|it| Some((it, outline(it)?))));
    let named = Vec::from_iter(outlines.iter().map(|(it, outline)| (&it.name, outline)));
    let mut lines = missing::find(client, &named, &Declarations::default()).await?;
    lines.extend(secrets(client, &named).await?);
    let mut found = connections(client, &outlines, &workers).await?;
    let mut checkouts: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut probed =
        stream::iter(&workflows).map(|it| scripts(client, it, &workers)).buffered(RUNS_MAX);
    while let Some((findings, seen)) = probed.try_next().await? {
        found.extend(findings);
        for (checkout, worker) in seen {
            checkouts.entry(checkout).or_default().insert(worker.to_string());
        }
    }
    let mut places: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (subject, text, worker) in found {
        places.entry((subject, text)).or_default().extend(worker.map(|it| it.to_string()));
    }
    lines.extend(places.into_iter().map(|((subject, text), workers)| {
        let on = if workers.is_empty() { "" } else { " on " };
        format!("{subject}{on}{}: {text}", Vec::from_iter(workers).join(", "))
    }));
    for ((_, path), workers) in checkouts {
        let (path, workers) = (escape::line(&path), Vec::from_iter(workers).join(", "));
        eprint_note(format_args!("DAGs have a checkout at {path} on {workers}"));
    }
    let (workflows, workers) =
        (counted(workflows.len(), "workflow"), counted(workers.len(), "worker"));
    check::report(&lines, &format!("checked {workflows} on {workers}"), Exit::Error)
}

async fn workflows(client: &Client, names: &[String]) -> Result<Vec<WorkflowView>, Error> {
    let (mut all, mut token) = (names.to_vec(), None);
    while names.is_empty() {
        let page = client.workflows(token.as_deref(), PAGE_LIMIT_MAX).await?;
        all.extend(page.items.iter().map(|it| it.name.local_str().to_owned()));
        token = page.next_page_token;
        if token.is_none() {
            break;
        }
    }
    stream::iter(&all).map(|it| client.workflow(it)).buffered(RUNS_MAX).try_collect().await
}

/// Returns the server's refusal of a request as text.
fn refusal(error: Error) -> Result<String, Error> {
    if matches!(error, Error::Problem(_)) { Ok(error.to_string()) } else { Err(error) }
}

/// Finds the secrets that a workflow may not use, and those that their store does not deliver.
async fn secrets(client: &Client, named: &[(&Name, &Definition)]) -> Result<Vec<String>, Error> {
    let (mut lines, empty) = (Vec::new(), State::default());
    for secret in client.settings::<Secret>().await? {
        let (name, limits) = (secret.name.local_str(), &secret.workflows);
        for (workflow, definition) in named.iter().filter(|_| !limits.is_empty()) {
            let is_allowed = limits.iter().any(|it| it.covers(workflow));
            if !is_allowed && plan::secrets_named_by(&empty, definition).contains(name) {
                lines.push(format!("{workflow}: secret {name} is limited to other workflows"));
            }
        }
        if secret.content.source.is_some()
            && let Err(error) = client.test_secret(name).await
        {
            lines.push(format!("secret {name}: {}", refusal(error)?));
        }
    }
    Ok(lines)
}

fn may_run(worker: &WorkerView, task: &TaskDefinitionView) -> bool {
    let is_job = quorate_spec::job_kinds().contains(&task.kind.as_str());
    task.runs_on.iter().all(|(name, value)| worker.labels.get(name) == Some(value))
        && (!is_job || worker.kinds.iter().any(|it| it.as_str() == task.kind))
        && task.resources.fit_in(worker.resources)
}

fn only_on(worker: &WorkerView) -> BTreeMap<String, String> {
    [(EPOCH_LABEL.to_owned(), worker.epoch.to_string())].into()
}

/// Waits for a run of checks, and returns its tasks. The run stays only if its log may help.
async fn results(client: &Client, run: RunId) -> Result<Vec<TaskView>, Error> {
    client.wait(run, TIMEOUT).await?;
    let tasks = client.tasks(run).await?;
    if tasks.iter().all(|it| it.state == TaskState::Succeeded) {
        // Not every role may delete runs.
        client.delete_run(run).await.ok();
    }
    Ok(tasks)
}

fn failure(run: RunId, task: &TaskView) -> Option<String> {
    let attempt = task.attempts.last();
    let cause = attempt.and_then(|it| it.error.as_ref().or(it.reason.as_ref()));
    let cause = cause.or(task.note.as_ref()).map_or("the check did not end", String::as_str);
    let text = format!("{cause}; see `quorate logs {run} {}`", task.id);
    (task.state != TaskState::Succeeded).then_some(text)
}

/// Runs `quorate connection test` for each connection, on each worker that may use it.
async fn connections(
    client: &Client,
    outlines: &[(&WorkflowView, Definition)],
    workers: &[WorkerView],
) -> Result<Vec<Finding>, Error> {
    let stored = client.connections().await?;
    let can_test = |name: &str| {
        let found = stored.iter().map(|it| &it.connection).find(|it| it.name.local_str() == name);
        found.is_some_and(|it| quorate_spec::connection::service(&it.content.url).is_some())
    };
    let mut tests = BTreeMap::new();
    for (workflow, outline) in outlines {
        for (view, task) in workflow.tasks.iter().zip(&outline.tasks).filter(|it| !it.0.disabled) {
            let environment = view.environment.as_ref().or(workflow.environment.as_ref());
            let environment = environment.filter(|it| probe::is_literal(it));
            for name in plan::connection_names(task).filter(|it| can_test(it)) {
                let suited = workers.iter().filter(|it| may_run(it, view));
                tests.extend(suited.map(|it| ((name.clone(), it.id), (it, environment))));
            }
        }
    }
    let tested = stream::iter(tests).map(async |((name, _), (worker, environment))| {
        let request =
            TestConnectionRequest { runs_on: only_on(worker), environment: environment.cloned() };
        let text = match client.test_connection(&name, &request).await {
            Ok(run) => results(client, run.id).await?.iter().find_map(|it| failure(run.id, it)),
            Err(error) => Some(refusal(error)?),
        };
        Ok(text.map(|text| (format!("connection {name}"), text, Some(worker.name.clone()))))
    });
    let found: Result<Vec<_>, Error> = tested.buffered(RUNS_MAX).try_collect().await;
    Ok(found?.into_iter().flatten().collect())
}

/// Probes the scripts of a workflow. Returns the findings, and the checkouts that a DAG has used.
async fn scripts(
    client: &Client,
    workflow: &WorkflowView,
    workers: &[WorkerView],
) -> Result<(Vec<Finding>, Vec<((String, String), Name)>), Error> {
    let (mut found, mut checkouts) = (Vec::new(), Vec::new());
    let mut add = |text: String, worker: Option<&WorkerView>| {
        found.push((workflow.name.to_string(), text, worker.map(|it| it.name.clone())));
    };
    let tasks = || workflow.tasks.iter().filter(|it| !it.disabled);
    let is_work = |it: &&TaskDefinitionView| WorkKind::named(&it.kind).is_some();
    if let Some(task) =
        tasks().filter(is_work).find(|task| !workers.iter().any(|it| may_run(it, task)))
    {
        add(format!("no worker can run task {}; see `quorate ls workers`", task.id), None);
    }
    let mut probes = Vec::new();
    for worker in workers {
        let own = Vec::from_iter(tasks().filter(|it| may_run(worker, it)));
        probes.extend(probe::probes(workflow, &own).into_iter().map(|it| (worker, it)));
    }
    while !probes.is_empty() {
        let run = match client.start(&start(workflow, &probes)).await {
            Ok(run) => run.id,
            Err(error) => {
                add(format!("cannot be checked: {}", refusal(error)?), None);
                break;
            }
        };
        for (task, (worker, probe)) in
            results(client, run).await?.iter().zip(std::mem::take(&mut probes))
        {
            let outputs = task.outputs.clone().unwrap_or_else(|| json!({}));
            let seen: Seen = serde_json::from_value(outputs).unwrap_or_else(|error| Seen {
                stdout: format!("cannot read the check ({error}); apply the workflow again"),
                ..Seen::default()
            });
            let lines = seen.stdout.lines().map(str::to_owned);
            lines.chain(failure(run, task)).for_each(|text| add(text, Some(worker)));
            checkouts.extend(seen.checkout.map(|it| (it, worker.name.clone())));
            probes.extend(probe.of_operators(seen.scripts).map(|it| (worker, it)));
        }
    }
    Ok((found, checkouts))
}

fn start(workflow: &WorkflowView, probes: &[(&WorkerView, Probe)]) -> Start {
    let tasks = probes.iter().enumerate().map(|(at, (worker, probe))| {
        let mut task = probe.task();
        (task["id"], task["runs_on"]) = (json!(format!("check{at}")), json!(only_on(worker)));
        task
    });
    let mut file = json!({
        "env": BTreeMap::from_iter(workflow.env.iter().filter(|it| probe::is_literal(it.1))),
        "environment": workflow.environment.as_ref().filter(|it| probe::is_literal(it)),
        "timeout": format!("{}s", TIMEOUT.as_secs()), "alerts": [],
        "defaults": {"dispatch_timeout": "10m"}, "tasks": Value::from_iter(tasks),
    });
    if workflow.bundle.is_some() {
        let depth = workflow.folder.as_ref().map_or(0, |it| it.split('/').count());
        file["files"] =
            json!(if depth == 0 { ".".to_owned() } else { vec![".."; depth].join("/") });
    }
    let inline = WorkflowRef::Inline { source: format!("{file:#}"), name: NAME.to_owned() };
    let labels = [("rehearses".to_owned(), workflow.name.local_str().to_owned())].into();
    Start { bundle: workflow.bundle, save: false, labels, ..Start::of(inline) }
}
