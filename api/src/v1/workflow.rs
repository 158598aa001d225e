//! Workflows and their versions.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::str;

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use quorate_model::command::{DeleteWorkflow, Deploy, PutWorkflow};
use quorate_model::format::Since;
use quorate_model::workflow::{GitCommit, Workflow};
use quorate_model::{
    Command, DeployCause, DeployHead, LogIndex, Name, Reply, State, VersionTag, WorkflowUse,
};
use quorate_spec::Parsed;
use quorate_wire::encoding::ascii_url;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::graph::{Graph, layout};
use quorate_wire::header::DEPENDENTS;
use quorate_wire::page::Page;
use quorate_wire::request::RestoreRequest;
use quorate_wire::view::{
    DependentView, GraphView, Put, ValidationResult, VersionSummary, WorkflowSummary, WorkflowView,
};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::planning::document::{Document, validity};
use crate::planning::references::check;
use crate::planning::timeline::{check_triggers, moved_days};
use crate::planning::{assets, deploy, rollback};
use crate::resource::listing::{Labels, labels, labels_match};
use crate::resource::precondition::{Precondition, etag, etag_as_of};
use crate::resource::{recent, workflow};
use crate::server::caller::Caller;
use crate::server::error::{ApiError, bad_query, no_such_workflow};
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, Query, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// Maximum names in the [`DEPENDENTS`] header. Proxies limit the size of headers.
const DEPENDENTS_SHOWN_MAX: usize = 10;

/// Filters for listing workflows.
#[derive(Clone, Debug)]
struct Filter<'a> {
    caller: &'a Caller,
    /// Lower-case substring of the name or description.
    piece: String,
    labels: Labels,
    only_overdue: bool,
}

impl<'a> Filter<'a> {
    fn of(caller: &'a Caller, query: Query<'_>) -> Result<Self, ApiError> {
        let piece = query.one("q")?.unwrap_or_default().trim().to_lowercase();
        Ok(Self { caller, piece, labels: labels(query)?, only_overdue: query.flag("overdue")? })
    }

    fn matches(&self, state: &State, name: &Name, workflow: &Workflow) -> bool {
        let spec = state.definition(workflow.latest().1.definition);
        let has = |text: &str| text.to_lowercase().contains(&self.piece);
        (!self.only_overdue || state.overdue(name).is_some())
            && self.caller.lists(name)
            && (has(name.as_str()) || has(&spec.description))
            && labels_match(&spec.labels, &self.labels)
    }
}

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let query = context.query(&[
        "q",
        "label",
        "overdue",
        "recent_runs",
        "dates",
        "limit",
        "page_token",
        "count",
        READ_PARAMETERS[0],
        READ_PARAMETERS[1],
        READ_PARAMETERS[2],
    ])?;
    let filter = Filter::of(&context.caller, query)?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let after = match &position {
        Some(name) => Bound::Excluded(str::from_utf8(name).unwrap_or_default()),
        None => Bound::Unbounded,
    };
    let recent = recent::wanted(query, limit)?;
    let has_dates = query.flag("dates")?;
    let topic = if recent == 0 && !has_dates { Topic::Workflows } else { Topic::All };
    let index = context.refresh_list(query, topic).await?;
    let count = |state: &State| {
        let workflows = state.workflows().iter();
        workflows.filter(|(name, found)| filter.matches(state, name, found)).count()
    };
    let total = query.total(|| context.app.with_state(count))?;
    let page = context.app.with_state(|state| summaries(state, query, &filter, after, limit));
    let mut items = recent::add(&context.app, page.items, recent).await?;
    if has_dates {
        items = crate::resource::asset::with_dates(&context.app, items).await?;
    }
    let page = Page { items, total, ..page };
    Ok(found(index, &page))
}

fn summaries(
    state: &State,
    query: Query<'_>,
    filter: &Filter<'_>,
    after: Bound<&str>,
    limit: usize,
) -> Page<WorkflowSummary> {
    let rest = state.workflows().range::<str, _>((after, Bound::Unbounded));
    let mut rest = rest.filter(|(name, found)| filter.matches(state, name, found));
    let items: Vec<_> =
        rest.by_ref().take(limit).map(|(name, w)| summary(state, filter.caller, name, w)).collect();
    let last = items.last().filter(|_| rest.next().is_some());
    let end = last.map(|last| last.name.to_string());
    query.page(items, end.as_deref().map(str::as_bytes))
}

fn summary(state: &State, caller: &Caller, name: &Name, workflow: &Workflow) -> WorkflowSummary {
    let (_, version) = workflow.latest();
    let view = WorkflowSummary::of(name, workflow, state.definition(version.definition));
    WorkflowSummary { overdue: workflow::overdue(state, caller, name), ..view }
}

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    let bundle = write.context.query(&["bundle"])?.parsed("bundle")?;
    let document = Document::of(&write, None, bundle).await?;
    commit(&write, document, None, Ok(Some(VersionTag::default()))).await.map_err(|failure| {
        // The request named no version, so a mismatch means that the name is taken.
        let exists = failure.code == Code::VersionMismatch;
        if exists { ApiError { code: Code::WorkflowExists, ..failure } } else { failure }
    })
}

pub(super) async fn put(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let bundle = write.context.query(&["bundle"])?.parsed("bundle")?;
    let precondition = Precondition::of(&write.context)?;
    let document = Document::of(&write, Some(name.to_string()), bundle).await?;
    if document.name != name {
        let detail =
            format!("the file names the workflow {}, but the path names {name}", document.name);
        let fault = ValidationIssue::at("/name", detail.clone());
        return Err(ApiError::new(Code::Validation, detail).with_errors(vec![fault]));
    }
    let expected = expected(precondition, &write.context, &name).await;
    let triggers = check_triggers(&write.context.app, (&name, &document.definition), |_| false);
    commit(&write, document, None, triggers.and(expected)).await
}

/// Returns the version that must be the latest for the write to succeed.
async fn expected(
    precondition: Precondition,
    context: &RequestContext,
    name: &Name,
) -> Result<Option<VersionTag>, ApiError> {
    match precondition {
        Precondition::None => Ok(None),
        Precondition::Absent => Ok(Some(VersionTag::default())),
        Precondition::Version(tag) => Ok(Some(tag)),
        Precondition::Present => latest_tag(context, name).await.map(Some),
    }
}

async fn commit(
    write: &WriteRequest,
    document: Document,
    git_commit: Option<GitCommit>,
    expected: Result<Option<VersionTag>, ApiError>,
) -> ApiResult {
    let Document { name, definition, mut warnings } = document;
    warnings.extend(moved_days(&write.context.app, &name, &definition).await);
    let RequestContext { app, caller, .. } = &write.context;
    let bound = app.with_state(|state| assets::check_alone(state, caller, (&name, &definition)));
    let expected = bound.and(expected);
    let command = check(&write.context.app, &definition, &BTreeSet::new()).await.and(expected).map(
        |expected| {
            let name = name.clone();
            Command::PutWorkflow(PutWorkflow {
                name,
                definition,
                expected,
                commit: Since(git_commit),
            })
        },
    );
    let done = write.commit(command).await?;
    let Reply::WorkflowPut { tag, changed } = done.reply else { return Err(done.unexpected()) };
    let version = tag.version;
    let is_new = changed && version == 1;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let location = format!("/v1/workflows/{name}");
    let view = Put { name, version, changed, warnings };
    let headers = [(header::ETAG, etag(tag)), (header::LOCATION, text(&location))];
    Ok(done.on((status, headers, Json(&view))))
}

pub(super) async fn delete(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let expected = match Precondition::for_existing(&write.context)? {
        Precondition::Version(tag) => Some(tag),
        Precondition::None | Precondition::Present | Precondition::Absent => None,
    };
    let command = Ok(Command::DeleteWorkflow(DeleteWorkflow { name: name.clone(), expected }));
    let done = write.commit(command).await?;
    let users = readable_users(&write.context, &name);
    let mut names: Vec<&str> = users.iter().map(|(name, _)| name.as_str()).collect();
    names.dedup();
    names.truncate(DEPENDENTS_SHOWN_MAX);
    let headers = (!names.is_empty()).then(|| [(DEPENDENTS, text(&names.join(",")))]);
    Ok(done.on((StatusCode::NO_CONTENT, headers, ())))
}

pub(super) async fn dependents(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let index = context.refresh_list(context.query(&READ_PARAMETERS)?, Topic::Workflows).await?;
    let users = readable_users(&context, &name);
    let views = users.into_iter().map(|(workflow, relation)| DependentView::of(workflow, relation));
    Ok(found(index, &Page::whole(views.collect())))
}

/// Returns the dependents of a workflow that the caller may read.
fn readable_users(context: &RequestContext, name: &Name) -> Vec<(Name, WorkflowUse)> {
    let mut users = context.app.with_state(|state| state.users_of(name));
    users.retain(|(user, _)| context.caller.may_learn_of(user));
    users
}

pub(super) async fn validate(write: WriteRequest) -> ApiResult {
    let query = write.context.query(&["name", "graph", "bundle"])?;
    let name = query.one("name")?.map(str::to_owned);
    let is_drawn = query.flag("graph")?;
    let mut read = Document::parse(&write, name, query.parsed("bundle")?).await?;
    if let Ok(Document { name, definition, warnings }) = &mut read
        && write.context.caller.may_read(name)
    {
        warnings.extend(moved_days(&write.context.app, name, definition).await);
    }
    let graph = match &read {
        Ok(Document { name, definition, .. }) if is_drawn => {
            let (name, definition) = (name.clone(), definition.clone());
            let parsed = Parsed { name, definition, warnings: Vec::new() };
            Some(place(Graph::of(&WorkflowView::draft(&parsed).tasks)).await?)
        }
        Ok(_) | Err(_) => None,
    };
    let calendars = read.as_ref().map(|Document { definition, .. }| {
        write
            .context
            .app
            .with_state(|it| it.calendars_for(&definition.namespace, &definition.schedules))
    });
    let calendars = calendars.unwrap_or_default();
    Ok(Json(ValidationResult { graph, ..validity(read, &calendars) }).into_response())
}

/// Lays out a graph on a blocking thread, because a large graph takes a while.
async fn place(graph: Graph) -> Result<GraphView, ApiError> {
    let placed = tokio::task::spawn_blocking(move || GraphView::of(&graph, &layout(&graph))).await;
    placed.map_err(|error| ApiError::new(Code::Internal, format!("cannot draw the graph: {error}")))
}

pub(super) async fn get(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    one(&context, name, None).await
}

pub(super) async fn version(
    Path((name, version)): Path<(Name, u32)>,
    context: RequestContext,
) -> ApiResult {
    one(&context, name, Some(version)).await
}

async fn one(context: &RequestContext, name: Name, version: Option<u32>) -> ApiResult {
    let query =
        context.query(&["format", READ_PARAMETERS[0], READ_PARAMETERS[1], READ_PARAMETERS[2]])?;
    let yaml = match query.one("format")? {
        None => context.accepts("application/yaml"),
        Some("yaml") => true,
        Some("json") => false,
        Some(_) => return Err(bad_query("format", "must be yaml or json")),
    };
    // The view can change without a new version, for example when the workflow is paused.
    let changed = || context.app.feed.changed(Topic::Workflows);
    let fetch = || {
        context
            .app
            .with_state(|state| Ok((changed(), view(state, &context.caller, &name, version)?)))
    };
    let (index, view) = context.read(query, Topic::Workflows, fetch).await?;
    let tag = VersionTag::new(view.version, LogIndex(view.index));
    let pause = view.pause.as_ref();
    let tag = pause.map_or_else(|| etag(tag), |pause| etag_as_of(tag, pause.index));
    // The tag does not cover overdue dates.
    if context.headers.get(header::IF_NONE_MATCH) == Some(&tag) && view.fresh_within.is_none() {
        return Ok((StatusCode::NOT_MODIFIED, [(header::ETAG, tag)]).into_response());
    }
    let mut response = if yaml {
        let media = HeaderValue::from_static("application/yaml");
        ([(header::CONTENT_TYPE, media)], view.source).into_response()
    } else {
        found(index, &view)
    };
    response.headers_mut().insert(header::ETAG, tag);
    Ok(response)
}

fn view(
    state: &State,
    caller: &Caller,
    name: &Name,
    version: Option<u32>,
) -> Result<WorkflowView, ApiError> {
    let current = state.renames().current(name);
    if current != name && caller.may_read(current) {
        return Err(ApiError::new(
            Code::NoSuchWorkflow,
            format!("workflow {name} was renamed to {current}"),
        ));
    }
    let workflow = state.workflows().get(name).ok_or_else(|| no_such_workflow(name))?;
    let number = version.unwrap_or_else(|| workflow.latest().0);
    let found = workflow.versions.get(&number).zip(state.version_definition(name, number));
    let (found, spec) = found.ok_or_else(|| {
        let detail = format!("workflow {name} has no version {number}");
        ApiError::new(Code::NoSuchVersion, detail)
    })?;
    let mut view = WorkflowView::of(name.clone(), workflow, (number, found), &spec);
    view.overdue = workflow::overdue(state, caller, name).filter(|_| version.is_none());
    view.timezone = state.zone_of(&spec).map_or(view.timezone, str::to_owned);
    Ok(view)
}

pub(super) async fn restore(
    Path((name, version)): Path<(Name, u32)>,
    write: WriteRequest,
) -> ApiResult {
    let precondition = Precondition::for_existing(&write.context)?;
    let RestoreRequest { by, keep_results } = write.read()?;
    let (context, app) = (&write.context, &write.context.app);
    app.backend.catch_up().await?;
    workflow::find(&write, &name, Some(version))?;
    let (mut compiled, withdrawal) = rollback::restored(app, &name, version)?;
    let expected = expected(precondition, context, &name).await;
    if deploy::check_supported(app).is_err() {
        return commit(&write, compiled.document, compiled.commit, expected).await;
    }
    compiled.check(context, &deploy::Together::default()).await?;
    let (mut change, mut put) = compiled.into_change();
    change.expected = expected?.unwrap_or(change.expected);
    let mut withdrawals =
        Vec::from_iter(withdrawal.filter(|_| put.changed).map(|it| (name.clone(), it)));
    withdrawals.iter_mut().filter(|_| keep_results).for_each(|(_, it)| it.tasks.clear());
    let project =
        app.with_state(|state| state.workflows().get(&name)?.provenance.as_ref()?.project.clone());
    let (commit, cause) = (change.commit.clone(), DeployCause::Restore);
    // A request that is repeated with its key has the same draft.
    let keyed =
        write.key.as_ref().map(|it| xxh3_128(format!("{} {}", it.key, it.request_hash).as_bytes()));
    let draft = keyed.map_or_else(Uuid::now_v7, Uuid::from_u128);
    let head = DeployHead { project, commit, cause, ..deploy::authored(context, by) };
    let (namespace, workflows, settings) = (name.namespace(), vec![change], Vec::new());
    let mut part = Deploy {
        draft,
        namespace,
        head,
        workflows,
        settings,
        withdrawals,
        part: Some(0),
        is_last: true,
    };
    app.with_state(|state| assets::bind_all(state, &context.caller, &mut part))?;
    let done = write.commit(Ok(Command::Deploy(Box::new(part)))).await?;
    done.check_visible(app)?;
    let tag = app.with_state(|state| {
        let made = state.deploys().values().rfind(|it| it.draft == draft);
        made.map_or_else(
            || Some((state.workflows().get(&name)?.tag(), false)),
            |it| Some((it.workflows.iter().find(|it| it.name == name)?.after?, true)),
        )
    });
    let (tag, changed) = tag.ok_or_else(|| no_such_workflow(&name))?;
    // A repeated request has withdrawn nothing, but gets the same warning.
    let mut made: Vec<_> = app.with_state(|state| {
        let all = state.workflows().get(&name).into_iter().flat_map(|it| &it.withdrawals.0);
        let own = all.filter(|it| changed && Some(it.until) == tag.index);
        own.map(|it| (name.clone(), it.clone())).collect()
    });
    put.warnings.extend(rollback::announce(app, &mut made, false));
    let headers =
        [(header::ETAG, etag(tag)), (header::LOCATION, text(&format!("/v1/workflows/{name}")))];
    Ok(done.on((headers, Json(Put { version: tag.version, changed, ..put }))))
}

pub(super) async fn graph(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let query = context.query(&["format", READ_PARAMETERS[0]])?;
    let is_json = context.accepts("application/json");
    let format = query.one("format")?.unwrap_or(if is_json { "json" } else { "svg" });
    context.refresh(query).await?;
    let view = context.app.with_state(|state| view(state, &context.caller, &name, None))?;
    let graph = Graph::of(&view.tasks);
    let (media, text) = match format {
        "json" => return Ok(Json(place(graph).await?).into_response()),
        "svg" => {
            // Layout of a large graph takes a while.
            let draw = move || graph.svg(name.as_str(), &layout(&graph));
            let drawn = tokio::task::spawn_blocking(draw).await;
            let broken =
                |error| ApiError::new(Code::Internal, format!("cannot draw the graph: {error}"));
            ("image/svg+xml", drawn.map_err(broken)?)
        }
        "dot" => ("text/plain; charset=utf-8", graph.dot(name.as_str())),
        "mermaid" => ("text/plain; charset=utf-8", graph.mermaid()),
        _ => return Err(bad_query("format", "must be svg, json, dot or mermaid")),
    };
    Ok(([(header::CONTENT_TYPE, media)], text).into_response())
}

pub(super) async fn versions(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let before = position.and_then(|position| Some(u32::from_be_bytes(position.try_into().ok()?)));
    let index = context.refresh_list(query, Topic::Workflows).await?;
    let page = context.app.with_state(|state| {
        let workflow = state.workflows().get(&name).ok_or_else(|| no_such_workflow(&name))?;
        let before = before.unwrap_or(u32::MAX);
        let mut rest = state.version_outlines(&name).filter(|outline| outline.number < before);
        let items = rest.by_ref().take(limit).map(|outline| VersionSummary {
            version: outline.number,
            created_at: quorate_wire::time::Time(outline.version.created_at),
            index: outline.version.created_index.0,
            tasks: outline.tasks,
            bundle: outline.bundle,
            commit: outline.version.commit.as_ref().map(ToString::to_string),
        });
        let items: Vec<_> = items.collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.version.to_be_bytes());
        let total = query.total(|| workflow.versions.len())?;
        Ok::<_, ApiError>(Page { total, ..query.page(items, end.as_ref().map(|end| &end[..])) })
    })?;
    Ok(found(index, &page))
}

/// Returns the tag of a workflow's latest version, or a not-found error.
async fn latest_tag(context: &RequestContext, name: &Name) -> Result<VersionTag, ApiError> {
    context.app.backend.catch_up().await?;
    let latest = |state: &State| state.workflows().get(name).map(Workflow::tag);
    context.app.with_state(latest).ok_or_else(|| no_such_workflow(name))
}

fn text(value: &str) -> HeaderValue {
    HeaderValue::from_str(&ascii_url(value)).expect("percent-encoded names are valid in a header")
}
