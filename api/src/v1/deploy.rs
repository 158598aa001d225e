//! Looks up and stores many workflows in one request.
//!
//! Each workflow gets its own command, so authorization and audit records work as for a single
//! workflow. The commands are proposed together, and share log entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_model::command::{PutWorkflow, SetBundle};
use quorate_model::format::Since;
use quorate_model::workflow::{Definition, GitCommit};
use quorate_model::{Command, IdempotencyKey, Name, Rejection, Reply, State, VersionTag};
use quorate_wire::error::ValidationIssue;
use quorate_wire::page::Page;
use quorate_wire::request::{
    BULK_WORKFLOWS_MAX, GetWorkflowsRequest, NextVersion, PutWorkflowsRequest,
};
use quorate_wire::view::{DeployedWorkflow, Put};

use crate::planning::document::{Document, blocking, open_bundle};
use crate::planning::issue::refused;
use crate::planning::{references, timeline};
use crate::server::body::invalid;
use crate::server::bundle::OpenBundle;
use crate::server::commit::Applied;
use crate::server::context::AppState;
use crate::server::error::{ApiError, mark_replayed};
use crate::server::request::{WriteRequest, bulk_key};
use crate::server::response::{ApiResult, found};

/// How many threads compile the files of one request.
const COMPILERS: usize = 2;

/// The latest version of a workflow.
struct Latest {
    tag: VersionTag,
    is_paused: bool,
    definition: Arc<Definition>,
    commit: Option<GitCommit>,
}

impl Latest {
    fn of(state: &State, name: &Name) -> Option<Self> {
        let found = state.workflows().get(name)?;
        let definition = Arc::clone(state.definition(found.latest().1.definition));
        let commit = found.latest().1.commit.0.clone();
        Some(Self { tag: found.tag(), is_paused: found.pause.is_some(), definition, commit })
    }
}

/// A workflow's next version, and the version that it replaces.
struct Compiled {
    document: Document,
    latest: Option<Latest>,
    commit: Option<GitCommit>,
}

/// A change that passed all checks.
struct Checked {
    /// `None` if the workflow is up to date.
    command: Option<Command>,
    /// The result if nothing is committed.
    result: Put,
}

pub(super) async fn get(write: WriteRequest) -> ApiResult {
    let GetWorkflowsRequest { names } = write.read()?;
    let names: Vec<Name> = names.iter().map(|name| write.context.caller.resolve(name)).collect();
    check_names(&write, "names", &names)?;
    let app = &write.context.app;
    let index = app.backend.catch_up().await?;
    let stored: Vec<_> = app.with_state(|state| {
        names.into_iter().filter_map(|name| Some((Latest::of(state, &name)?, name))).collect()
    });
    let views = stored.into_iter().map(|(Latest { tag, is_paused, definition, .. }, name)| {
        DeployedWorkflow::of(name, tag, is_paused, &definition)
    });
    Ok(found(index, &Page::whole(blocking(move || views.collect()).await?)))
}

pub(super) async fn put(write: WriteRequest) -> ApiResult {
    let PutWorkflowsRequest { mut workflows } = write.read()?;
    for next in &mut workflows {
        next.name = write.context.caller.resolve(&next.name);
    }
    let names: Vec<Name> = workflows.iter().map(|next| next.name.clone()).collect();
    check_names(&write, "workflows", &names)?;
    let (app, mut results) = (&write.context.app, BTreeMap::new());
    app.backend.catch_up().await?;
    for name in &names {
        let Some(key) = key_of(&write, name) else { break };
        if let Some(answer) = app.with_state(|state| state.cached_answer(&key)) {
            let done = about(name, Applied::new(None, answer))?;
            results.insert(name.clone(), result_of(name.clone(), &done, Vec::new())?);
        }
    }
    workflows.retain(|next| !results.contains_key(&next.name));
    results.extend(store(&write, &workflows).await?.into_iter().map(|put| (put.name.clone(), put)));
    let in_order = names.iter().filter_map(|name| results.remove(name)).collect();
    let mut response = found(app.applied(), &Page::whole(in_order));
    if workflows.is_empty() && !names.is_empty() {
        mark_replayed(response.headers_mut());
    }
    Ok(response)
}

/// Returns the idempotency key of one workflow's command, if the request has a key.
fn key_of(write: &WriteRequest, name: &Name) -> Option<IdempotencyKey> {
    let IdempotencyKey { key, request_hash } = write.key.as_ref()?;
    Some(IdempotencyKey { key: bulk_key(key, &format!("{name}/")), request_hash: *request_hash })
}

/// Checks all workflows, and then commits those that changed.
async fn store(write: &WriteRequest, workflows: &[NextVersion]) -> Result<Vec<Put>, ApiError> {
    // Opening a bundle hashes all of it, so neighbours with the same bundle share that work.
    let share = workflows.len().div_ceil(COMPILERS);
    let groups = workflows.chunk_by(|a, b| a.bundle == b.bundle).flat_map(|all| all.chunks(share));
    let groups: Vec<_> = groups.map(|group| compile_all(write, group.to_vec())).collect();
    let compiled: Vec<Compiled> = stream::iter(groups).buffered(COMPILERS).try_concat().await?;
    let created = compiled.iter().filter(|one| one.latest.is_none()).count();
    let checked = join_all(compiled.into_iter().map(|one| check(write, one, workflows))).await;
    let checked =
        checked.into_iter().zip(workflows).map(|(result, next)| about(&next.name, result));
    let checked = checked.collect::<Result<Vec<_>, _>>()?;

    // The cap on workflows does not see proposals that are in flight.
    let has_room = created as u64 <= write.context.app.backend.workflow_room();
    let commits: Vec<_> = checked.into_iter().map(|one| commit(write, one)).collect();
    let results = stream::iter(commits).buffered(if has_room { BULK_WORKFLOWS_MAX } else { 1 });
    results.try_collect().await
}

fn check_names(write: &WriteRequest, field: &str, names: &[Name]) -> Result<(), ApiError> {
    if names.len() > BULK_WORKFLOWS_MAX {
        return Err(invalid(
            field,
            format!("send at most {BULK_WORKFLOWS_MAX} workflows at a time"),
        ));
    }
    let mut seen = BTreeSet::new();
    if let Some(name) = names.iter().find(|name| !seen.insert(*name)) {
        return Err(invalid(field, format!("{name} appears twice; list each workflow once")));
    }
    names.iter().try_for_each(|name| {
        write.context.caller.check_role(name.namespace_str())?;
        write.context.caller.check_readable(name)
    })
}

/// Names the workflow that an error is about.
fn about<T>(name: &Name, result: Result<T, ApiError>) -> Result<T, ApiError> {
    result.map_err(|error| ApiError { detail: format!("{name}: {}", error.detail), ..error })
}

/// Compiles changes that have the same bundle.
async fn compile_all(
    write: &WriteRequest,
    changes: Vec<NextVersion>,
) -> Result<Vec<Compiled>, ApiError> {
    let bundle = open_bundle(write, changes.first().and_then(|first| first.bundle)).await?;
    let app = Arc::clone(&write.context.app);
    blocking(move || {
        changes.iter().map(|one| about(&one.name, compile(&app, one, bundle.as_ref()))).collect()
    })
    .await?
}

fn compile(
    app: &AppState,
    change: &NextVersion,
    bundle: Option<&OpenBundle>,
) -> Result<Compiled, ApiError> {
    let (name, expected) = (change.name.clone(), change.expected_version);
    let latest = app.with_state(|state| Latest::of(state, &name));
    let tag = latest.as_ref().map(|latest| latest.tag).unwrap_or_default();
    let indexes = change.expected_index.zip(tag.index);
    if expected != tag.version || indexes.is_some_and(|(expected, found)| expected != found.0) {
        let current = tag.version;
        return Err(Rejection::VersionMismatch { workflow: name, expected, current }.into());
    }
    let document = match (&change.source, change.keep_definition, &latest) {
        (Some(source), false, _) => {
            let read =
                Document::compile(app, source, (&name.namespace(), Some(name.local_str())), bundle);
            read.map_err(refused)?.with_files()?
        }
        (None, true, Some(latest)) => {
            if latest.definition.bundle.is_some() && bundle.is_none() {
                return Err(invalid("workflows", "the workflow has project files; set `bundle`"));
            }
            let mut definition = Definition::clone(&latest.definition);
            definition.bundle.0 = change.bundle;
            Document { name, definition, warnings: Vec::new() }
        }
        (Some(_) | None, ..) => {
            let advice = "set either `source`, or `keep_definition` for a stored workflow";
            return Err(invalid("workflows", advice));
        }
    };
    if document.name != change.name {
        let detail = format!("the file names the workflow {}; use the same `name`", document.name);
        return Err(invalid("workflows", detail));
    }
    let commit = change.commit.as_deref().map(str::parse::<GitCommit>).transpose();
    let commit = commit.map_err(|advice| invalid("workflows", advice))?;
    Ok(Compiled { document, latest, commit })
}

/// Runs the checks of a single `PUT`, even for a kept definition: new project files are new code
/// that gets the workflow's secrets.
async fn check(
    write: &WriteRequest,
    compiled: Compiled,
    all: &[NextVersion],
) -> Result<Checked, ApiError> {
    let Compiled { document: Document { name, mut definition, mut warnings }, latest, commit } =
        compiled;
    let (app, bundle) = (&write.context.app, definition.bundle.0);
    warnings.extend(timeline::moved_days(app, &name, &definition).await);
    let is_replaced = |other: &_| all.iter().any(|it| it.name == *other);
    timeline::check_triggers(app, (&name, &definition), is_replaced)?;
    references::check(app, &definition).await?;
    let expected = latest.as_ref().map(|latest| latest.tag).unwrap_or_default();
    let stored_bundle = latest.as_ref().and_then(|latest| latest.definition.bundle.0);
    definition.bundle.0 = stored_bundle;
    let stored_commit = latest.as_ref().and_then(|latest| latest.commit.as_ref());
    let keeps_commit = !commit.as_ref().is_some_and(|it| it.replaces(stored_commit));
    let is_kept = latest.is_some_and(|latest| *latest.definition == definition);
    definition.bundle.0 = bundle;
    let whole = PutWorkflow {
        name: name.clone(),
        definition,
        expected: Some(expected),
        commit: Since(commit.clone()),
    };
    let whole = Command::PutWorkflow(whole);
    write.context.caller.check_scope(app, &whole).await?;
    let command = match bundle {
        // Only a committed command has a result that an idempotency key can replay.
        _ if is_kept && keeps_commit && bundle == stored_bundle && write.key.is_none() => None,
        Some(bundle) if is_kept => {
            Some(Command::SetBundle(SetBundle { name: name.clone(), expected, bundle, commit }))
        }
        Some(_) | None => Some(whole),
    };
    Ok(Checked {
        command,
        result: Put { name, version: expected.version, changed: false, warnings },
    })
}

async fn commit(write: &WriteRequest, checked: Checked) -> Result<Put, ApiError> {
    let Checked { command, result } = checked;
    let Some(command) = command else { return Ok(result) };
    let mut write = write.clone();
    write.key = key_of(&write, &result.name);
    let done = about(&result.name, write.commit(Ok(command)).await)?;
    result_of(result.name, &done, result.warnings)
}

fn result_of(name: Name, done: &Applied, warnings: Vec<ValidationIssue>) -> Result<Put, ApiError> {
    let Reply::WorkflowPut { tag, changed } = done.reply else { return Err(done.unexpected()) };
    Ok(Put { name, version: tag.version, changed, warnings })
}
