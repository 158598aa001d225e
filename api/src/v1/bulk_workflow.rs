//! Looks up and stores many workflows in one request.
//!
//! Each workflow gets its own command, so authorization and audit records work as for a single
//! workflow. The commands are proposed together, and share log entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_model::command::{PutWorkflow, SetBundle};
use quorate_model::format::Since;
use quorate_model::workflow::Definition;
use quorate_model::{Command, Content, IdempotencyKey, Name, Reply, WorkflowChange};
use quorate_wire::error::ValidationIssue;
use quorate_wire::page::Page;
use quorate_wire::request::{
    BULK_WORKFLOWS_MAX, GetWorkflowsRequest, NextVersion, PutWorkflowsRequest,
};
use quorate_wire::view::{DeployedWorkflow, Put};

use crate::planning::deploy::{Compiled, Together, about, check_names, compile_all};
use crate::planning::document::blocking;
use crate::server::commit::Applied;
use crate::server::error::{ApiError, mark_replayed};
use crate::server::request::{WriteRequest, bulk_key};
use crate::server::response::{ApiResult, found};

pub(super) async fn get(write: WriteRequest) -> ApiResult {
    let GetWorkflowsRequest { names } = write.read()?;
    let names: Vec<Name> = names.iter().map(|name| write.context.caller.resolve(name)).collect();
    check_names(&write, "names", &names, BULK_WORKFLOWS_MAX)?;
    let crate::server::request::RequestContext { app, caller, .. } = write.context;
    let index = app.backend.catch_up().await?;
    let views = blocking(move || {
        let all =
            names.iter().filter_map(|name| app.with_state(|it| DeployedWorkflow::of(it, name)));
        all.filter(|it| caller.may_read(&it.name)).collect()
    });
    Ok(found(index, &Page::whole(views.await?)))
}

pub(super) async fn put(write: WriteRequest) -> ApiResult {
    let PutWorkflowsRequest { mut workflows } = write.read()?;
    for next in &mut workflows {
        next.name = write.context.caller.resolve(&next.name);
    }
    let names: Vec<Name> = workflows.iter().map(|next| next.name.clone()).collect();
    check_names(&write, "workflows", &names, BULK_WORKFLOWS_MAX)?;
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
    let mut compiled = compile_all(write, workflows, false).await?;
    let created = compiled.iter().filter(|one| one.latest.is_none()).count();
    let names = workflows.iter().map(|it| it.name.clone()).collect();
    let together = Together { workflows: names, ..Together::default() };
    let checked = join_all(compiled.iter_mut().map(|it| it.check(&write.context, &together))).await;
    checked.into_iter().zip(workflows).try_for_each(|(result, next)| about(&next.name, result))?;

    let (app, caller) = (&write.context.app, &write.context.caller);
    for it in compiled.iter().map(|it| (&it.document.name, &it.document.definition)) {
        app.with_state(|state| crate::planning::assets::check_alone(state, caller, it))?;
    }

    // The cap on workflows does not see proposals that are in flight.
    let has_room = created as u64 <= write.context.app.backend.workflow_room();
    let commits: Vec<_> = compiled.into_iter().map(|one| commit(write, one)).collect();
    let results = stream::iter(commits).buffered(if has_room { BULK_WORKFLOWS_MAX } else { 1 });
    results.try_collect().await
}

async fn commit(write: &WriteRequest, compiled: Compiled) -> Result<Put, ApiError> {
    let stored = compiled.latest.as_ref().map(|it| (Arc::clone(&it.definition), it.commit.clone()));
    let (WorkflowChange { name, expected, content, commit, .. }, result) = compiled.into_change();
    let whole = |definition| {
        let (name, commit) = (name.clone(), Since(commit.clone()));
        Command::PutWorkflow(PutWorkflow { name, definition, expected: Some(expected), commit })
    };
    let files = |bundle| {
        Command::SetBundle(SetBundle {
            name: name.clone(),
            expected,
            bundle,
            commit: commit.clone(),
        })
    };
    let command = match (content, stored) {
        (Content::Whole(definition), _) => whole(Arc::unwrap_or_clone(definition)),
        (Content::Bundle(bundle), _) => files(bundle),
        // Only a committed command has a result that an idempotency key can replay.
        (_, Some((definition, old)))
            if write.key.is_some()
                || commit.as_ref().is_some_and(|it| it.replaces(old.as_ref())) =>
        {
            definition.bundle.map_or_else(|| whole(Definition::clone(&definition)), files)
        }
        _ => return Ok(result),
    };
    let mut write = write.clone();
    write.key = key_of(&write, &result.name);
    let done = about(&result.name, write.commit(Ok(command)).await)?;
    result_of(result.name, &done, result.warnings)
}

fn result_of(name: Name, done: &Applied, warnings: Vec<ValidationIssue>) -> Result<Put, ApiError> {
    let Reply::WorkflowPut { tag, changed } = done.reply else { return Err(done.unexpected()) };
    Ok(Put { name, version: tag.version, changed, warnings })
}
