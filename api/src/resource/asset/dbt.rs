//! The tables of a dbt task, from the models that its worker stored at its last success.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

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
    /// As in SQL.
    pub(super) name: String,
    /// The positions of the relations from which it was built. `None` if it was only read.
    pub(super) sources: Option<BTreeSet<usize>>,
    pub(super) columns: Vec<String>,
    pub(super) rows: Option<u64>,
}

/// The relations of an invocation, or why they are not known.
pub(super) type Relations = Result<Vec<Relation>, &'static str>;

/// Whether a task has the template `dbt`, or keeps dbt's results as an artifact.
pub(super) fn is_dbt(task: &TaskDefinition) -> bool {
    matches!(&task.action, Action::Work { params, .. } if params.as_str().contains("DBT_ENV_CUSTOM_ENV_quorate"))
        || task.artifacts.iter().any(|it| it.ends_with("run_results.json"))
}

/// Returns the relations of a task's result in a run, and a hash that changes when they do.
pub(super) async fn relations(
    app: &AppState,
    task: (&Name, &Name),
    run: Option<RunId>,
) -> (Arc<Relations>, u128) {
    let (lasting, passing) = (digest(run), digest((run, now().0 / RETRY_AFTER_MS)));
    let kept = [lasting, passing].into_iter().find_map(|it| Some((app.assets.get(task, it)?, it)));
    if let Some(kept) = kept {
        return kept;
    }
    let found = match run {
        Some(run) => {
            tokio::time::timeout(READ_TIMEOUT, models(app, run, task.1)).await.ok().flatten()
        }
        None => Some(Err("dbt has not succeeded yet")),
    };
    let inputs = if found.is_some() { lasting } else { passing };
    let found = found.unwrap_or(Err("the models of its last run cannot be reached"));
    (app.assets.put(task, inputs, found.map(|it| of_models(&it.nodes))), inputs)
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
fn of_models(nodes: &[Model]) -> Vec<Relation> {
    let named = Vec::from_iter(nodes.iter().enumerate().filter(|(_, it)| it.relation.is_some()));
    let sources = |node: &Model| {
        let (mut open, mut seen, mut found) =
            (node.parents.clone(), BTreeSet::new(), BTreeSet::new());
        while let Some(at) = open.pop() {
            match named.binary_search_by_key(&at, |it| it.0) {
                Ok(position) => _ = found.insert(position),
                Err(_) if seen.insert(at) => {
                    open.extend(nodes.get(at).iter().flat_map(|it| &it.parents))
                }
                Err(_) => {}
            }
        }
        found
    };
    let relation = |&(_, node): &(usize, &Model)| Relation {
        name: node.relation.clone().unwrap_or_default(),
        sources: (node.outcome != ModelOutcome::NotRun).then(|| sources(node)),
        columns: node.columns.clone(),
        rows: node.rows,
    };
    named.iter().map(relation).collect()
}
