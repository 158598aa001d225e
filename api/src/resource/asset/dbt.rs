//! The tables of a dbt task, from the models that its worker stored at its last successes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::workflow::{Action, TaskDefinition};
use quorate_model::{DurationMs, Name, RunId, TaskId};
use quorate_wire::previews::{FOLDER, MODELS, MODELS_BYTES_MAX, Model, ModelOutcome, Models};
use quorate_wire::time::now;

use crate::backend::{READ_BYTES_MAX, ReadError, ReadFrom};
use crate::resource::file::Source;
use crate::server::context::AppState;
use crate::server::memory::digest;

/// How long a list waits for a worker, and how long it then does not ask again.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER_MS: u64 = 30_000;

/// A table that dbt has built or read.
#[derive(Debug)]
pub(super) struct Relation {
    /// The relations from which it was built. `None` if it was only read.
    pub(super) sources: Option<BTreeSet<String>>,
    pub(super) columns: Vec<String>,
    pub(super) rows: Option<u64>,
}

/// The relations of a task by their names in SQL, or why they are not known.
pub(super) type Relations = Result<BTreeMap<String, Relation>, &'static str>;

/// Whether a task has the template `dbt`, or keeps dbt's results as an artifact.
pub(super) fn is_dbt(task: &TaskDefinition) -> bool {
    matches!(&task.action, Action::Work { params, .. } if params.as_str().contains("DBT_ENV_CUSTOM_ENV_quorate"))
        || task.artifacts.iter().any(|it| it.ends_with("run_results.json"))
}

/// Returns the relations of a task in some runs, newest first, and a hash that changes when they do.
/// Each run may have selected other models.
pub(super) async fn relations(
    app: &AppState,
    task: (&Name, &Name),
    runs: Vec<RunId>,
) -> (Arc<Relations>, u128) {
    let (mut inputs, passing) = (digest(&runs), digest((&runs, now().0 / RETRY_AFTER_MS)));
    let kept = [inputs, passing].into_iter().find_map(|it| Some((app.assets.get(task, it)?, it)));
    if let Some(kept) = kept {
        return kept;
    }
    let each = runs.iter().map(|&run| tokio::time::timeout(READ_TIMEOUT, models(app, run, task.1)));
    let mut all: Relations = Err("dbt has not succeeded yet");
    for (at, found) in join_all(each).await.into_iter().enumerate() {
        let found = found.ok().flatten().unwrap_or_else(|| {
            inputs = passing;
            Err("the models of its last run cannot be reached")
        });
        match (&mut all, found.and_then(|it| of_models(&it.nodes))) {
            (_, newest) if at == 0 => all = newest,
            (Ok(all), Ok(mut older)) => {
                older.retain(|name, _| all.get(name).is_none_or(|it| it.sources.is_none()));
                all.extend(
                    older.into_iter().map(|(name, it)| (name, Relation { rows: None, ..it })),
                );
            }
            (Err(_), _) | (_, Err(_)) => {}
        }
    }
    (app.assets.put(task, inputs, all), inputs)
}

/// Returns `None` if a later try may succeed.
async fn models(app: &AppState, run: RunId, task: &Name) -> Option<Result<Models, &'static str>> {
    let gone = Err("its last run has no stored models");
    let Some(found) = app.run(run).ok()? else { return Some(gone) };
    let position = found.definition.position(task.as_str());
    let last = position.and_then(|at| Some((at, found.run.tasks[at].attempts.last()?.attempt)));
    let Some((position, attempt)) = last else { return Some(gone) };
    let artifact = Some(format!("{FOLDER}/{MODELS}"));
    let (source, mut bytes) =
        (Source { task: TaskId::new(run, position), attempt, artifact }, Vec::new());
    loop {
        let from = ReadFrom::Offset(bytes.len() as u64);
        let chunk = match source.read(app, from, READ_BYTES_MAX, DurationMs(0)).await {
            Err(ReadError::Unavailable(_)) => return None,
            Err(_) => return Some(gone),
            Ok(chunk) => chunk,
        };
        bytes.extend_from_slice(&chunk.bytes);
        if chunk.bytes.is_empty()
            || bytes.len() as u64 >= chunk.size
            || bytes.len() > MODELS_BYTES_MAX
        {
            return Some(serde_json::from_slice(&bytes).or(gone));
        }
    }
}

/// An ephemeral model has no relation, so it stands for its own sources.
fn of_models(nodes: &[Model]) -> Relations {
    let sources = |node: &Model| {
        let (mut open, mut seen, mut found) =
            (node.parents.clone(), BTreeSet::new(), BTreeSet::new());
        while let Some(parent) = open.pop().and_then(|at| Some((at, nodes.get(at)?))) {
            match &parent.1.relation {
                Some(name) => _ = found.insert(name.clone()),
                None if seen.insert(parent.0) => open.extend(&parent.1.parents),
                None => {}
            }
        }
        found
    };
    let named = nodes.iter().filter_map(|node| Some((node.relation.clone()?, node)));
    let relations = named.map(|(name, node)| {
        // Only a command that has run a model gives it the database's message.
        if node.outcome == ModelOutcome::Succeeded && node.message.is_empty() {
            return Err("its last dbt command built no model");
        }
        let sources = (node.outcome != ModelOutcome::NotRun).then(|| sources(node));
        Ok((name, Relation { sources, columns: node.columns.clone(), rows: node.rows }))
    });
    relations.collect()
}
