//! Compiles and checks the next versions of workflows, and sends a deploy to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_model::command::{DeleteWorkflow, Deploy, PutWorkflow};
use quorate_model::format::Since;
use quorate_model::plan::withdrawal::edits;
use quorate_model::workflow::{Definition, GitCommit};
use quorate_model::{
    Command, Content, DeployHead, Edit, Feature, Name, Rejection, SettingKey, State, VersionTag,
    WorkflowChange,
};
use quorate_wire::error::Code;
use quorate_wire::request::NextVersion;
use quorate_wire::view::{DeployView, Put};
use tokio::runtime::Handle;
use uuid::Uuid;

use super::document::{Document, blocking, open_bundle};
use super::issue::refused;
use super::{references, timeline};
use crate::server::body::invalid;
use crate::server::bundle::OpenBundle;
use crate::server::commit::Applied;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::{RequestContext, WriteRequest};

/// How many threads compile the files of one request.
const COMPILERS: usize = 2;

/// The most changes in one command, so that applying it takes a short time.
const CHANGES_MAX: usize = 250;

/// The most settings in one command. Each may have 64 KiB.
const SETTINGS_MAX: usize = 32;

/// A command takes no more workflows once they have this size.
const BYTES_MAX: usize = 2 << 20;

/// The latest version of a workflow.
pub(crate) struct Latest {
    pub(crate) tag: VersionTag,
    pub(crate) definition: Arc<Definition>,
    pub(crate) commit: Option<GitCommit>,
}

impl Latest {
    pub(crate) fn of(state: &State, name: &Name) -> Option<Self> {
        let found = state.workflows().get(name)?;
        let definition = Arc::clone(state.definition(found.latest().1.definition));
        Some(Self { tag: found.tag(), definition, commit: found.latest().1.commit.0.clone() })
    }
}

/// A workflow's next version, and the version that it replaces.
pub(crate) struct Compiled {
    pub(crate) document: Document,
    pub(crate) renamed_from: Option<Name>,
    pub(crate) latest: Option<Latest>,
    pub(crate) commit: Option<GitCommit>,
    pub(crate) edits: Vec<Edit>,
}

/// The other changes that take effect together with a workflow.
#[derive(Default)]
pub(crate) struct Together {
    pub(crate) workflows: BTreeSet<Name>,
    pub(crate) settings: BTreeSet<SettingKey>,
}

/// Names the workflow that an error is about.
pub(crate) fn about<T>(name: &Name, result: Result<T, ApiError>) -> Result<T, ApiError> {
    result.map_err(|error| ApiError { detail: format!("{name}: {}", error.detail), ..error })
}

pub(crate) fn parse_commit(text: Option<&str>) -> Result<Option<GitCommit>, ApiError> {
    text.map(str::parse).transpose().map_err(|advice| invalid("commit", advice))
}

/// Compiles workflows whose names are resolved. Only a deploy may rename one.
pub(crate) async fn compile_all(
    write: &WriteRequest,
    workflows: &[NextVersion],
    is_deploy: bool,
) -> Result<Vec<Compiled>, ApiError> {
    let compile_group = async |changes: Vec<NextVersion>| {
        let bundle = open_bundle(write, changes.first().and_then(|first| first.bundle)).await?;
        let app = Arc::clone(&write.context.app);
        let work = move || {
            let mut of_files = BTreeMap::new();
            let each = changes.iter().map(|change| {
                let mut compiled =
                    about(&change.name, compile(&app, change, bundle.as_ref(), is_deploy))?;
                let Some(Latest { definition: old, .. }) =
                    compiled.latest.as_ref().filter(|_| is_deploy)
                else {
                    return Ok(compiled);
                };
                let files = of_files.entry(*old.bundle).or_insert_with(|| {
                    let id = old.bundle.filter(|&id| Some(id) != change.bundle)?;
                    let old =
                        Handle::current().block_on(app.bundles.open(&*app.backend, id)).ok()?;
                    bundle.as_ref()?.edits(&old).ok()
                });
                compiled.edits = edits(old, &compiled.document.definition);
                compiled.edits.extend(files.iter().flatten().cloned());
                Ok::<_, ApiError>(compiled)
            });
            each.collect::<Result<Vec<_>, _>>()
        };
        blocking(work).await?
    };
    // Opening a bundle hashes all of it, so neighbours with the same bundle share that work.
    let share = workflows.len().div_ceil(COMPILERS);
    let groups = workflows.chunk_by(|a, b| a.bundle == b.bundle).flat_map(|all| all.chunks(share));
    let groups: Vec<_> = groups.map(|group| compile_group(group.to_vec())).collect();
    stream::iter(groups).buffered(COMPILERS).try_concat().await
}

fn compile(
    app: &AppState,
    change: &NextVersion,
    bundle: Option<&OpenBundle>,
    is_deploy: bool,
) -> Result<Compiled, ApiError> {
    let (name, namespace) = (change.name.clone(), change.name.namespace());
    let read = change.source.as_ref().filter(|_| !change.keep_definition).map(|source| {
        let read = Document::compile(app, source, (&namespace, Some(name.local_str())), bundle);
        read.map_err(refused)?.with_files()
    });
    let read = read.transpose()?;
    let declared = read.as_ref().and_then(|it| it.definition.renamed_from.0.clone());
    let former = change.renamed_from.as_ref().map(|it| namespace.resolve(it)).or(declared);
    let (renamed_from, latest) = app.with_state(|state| {
        let exists = |name: &Name| state.workflows().contains_key(name);
        let former = former.filter(|it| is_deploy && exists(it) && !exists(&name));
        let latest = Latest::of(state, former.as_ref().unwrap_or(&name));
        (former, latest)
    });
    let (tag, expected) =
        (latest.as_ref().map(|it| it.tag).unwrap_or_default(), change.expected_version);
    let indexes = change.expected_index.zip(tag.index);
    if expected != tag.version || indexes.is_some_and(|(expected, found)| expected != found.0) {
        let workflow = renamed_from.unwrap_or(name);
        return Err(Rejection::VersionMismatch { workflow, expected, current: tag.version }.into());
    }
    let document = match (read, &latest) {
        (Some(document), _) => document,
        (None, Some(latest)) if change.keep_definition && change.source.is_none() => {
            if latest.definition.bundle.is_some() && bundle.is_none() {
                return Err(invalid("workflows", "the workflow has project files; set `bundle`"));
            }
            let definition =
                Definition { bundle: Since(change.bundle), ..(*latest.definition).clone() };
            Document { name, definition, warnings: Vec::new() }
        }
        (None, _) => {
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
    Ok(Compiled { document, renamed_from, latest, commit, edits: Vec::new() })
}

pub(crate) fn check_names(
    write: &WriteRequest,
    field: &str,
    names: &[Name],
    count_max: usize,
) -> Result<(), ApiError> {
    if names.len() > count_max {
        return Err(invalid(field, format!("send at most {count_max} workflows at a time")));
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

/// Checks that the caller may change a workflow.
pub(crate) async fn check_access(context: &RequestContext, name: &Name) -> Result<(), ApiError> {
    let command = Command::DeleteWorkflow(DeleteWorkflow { name: name.clone(), expected: None });
    context.caller.check_scope(&context.app, &command).await
}

impl Compiled {
    /// Returns the name that the workflow has now.
    pub(crate) fn stored_name(&self) -> &Name {
        self.renamed_from.as_ref().unwrap_or(&self.document.name)
    }

    /// Runs the checks of a single `PUT`, even for a kept definition: new project files are new code
    /// that gets the workflow's secrets.
    pub(crate) async fn check(
        &mut self,
        context: &RequestContext,
        together: &Together,
    ) -> Result<(), ApiError> {
        let (RequestContext { app, caller, .. }, stored) = (context, self.stored_name().clone());
        let Document { name, definition, warnings } = &mut self.document;
        warnings.extend(timeline::moved_days(app, &stored, definition).await);
        timeline::check_triggers(app, (&stored, definition), |it| together.workflows.contains(it))?;
        references::check(app, definition, &together.settings).await?;
        if stored != *name {
            check_access(context, name).await?;
        }
        // What was given to the old name follows the workflow.
        let (expected, commit) = (None, Since(None));
        let put = PutWorkflow {
            name: stored.clone(),
            definition: std::mem::take(definition),
            expected,
            commit,
        };
        let put = Command::PutWorkflow(put);
        caller.check_scope(app, &put).await?;
        if let Command::PutWorkflow(put) = put {
            *definition = put.definition;
        }
        let Some(latest) = &self.latest else {
            return timeline::check_recreated(app, &stored, definition).await;
        };
        timeline::check_cursors(app, &stored, definition)?;
        timeline::check_past(app, &stored, (&latest.definition, definition)).await
    }

    /// Returns the shortest form of the change, and its result.
    pub(crate) fn into_change(self) -> (WorkflowChange, Put) {
        let Self { document, renamed_from, latest, commit, edits } = self;
        let Document { name, mut definition, warnings } = document;
        let (bundle, stored) = (definition.bundle, latest.as_ref().map(|it| &*it.definition));
        definition.bundle = stored.map_or(bundle, |it| it.bundle);
        let content = match bundle.0 {
            _ if stored == Some(&definition) && definition.bundle == bundle => Content::Same,
            Some(bundle) if stored == Some(&definition) => Content::Bundle(bundle),
            Some(_) | None => Content::Whole(Arc::new(Definition { bundle, ..definition })),
        };
        let (expected, changed) =
            (latest.map(|it| it.tag).unwrap_or_default(), content != Content::Same);
        let version = expected.version.saturating_add(changed.into());
        let change = WorkflowChange::new(name.clone(), expected, content);
        (
            WorkflowChange { renamed_from, commit, edits, ..change },
            Put { name, version, changed, warnings },
        )
    }
}

/// Returns the workflows that a namespace has after a part of a deploy, and the parts before it.
pub(crate) fn next_definitions<'a>(
    state: &'a State,
    part: &'a Deploy,
) -> BTreeMap<&'a Name, &'a Arc<Definition>> {
    let names = part.namespace.entries(state.workflows()).map(|(name, _)| name);
    let mut all =
        BTreeMap::from_iter(names.filter_map(|it| Some((it, state.latest_definition(it)?))));
    let changes = state.staged_workflows(part.draft).chain(&part.workflows);
    for change in changes.filter(|it| it.name.is_in(&part.namespace)) {
        let next = match (&change.content, all.remove(change.stored_name())) {
            (Content::Whole(definition), _) => Some(definition),
            (Content::Deleted, _) => None,
            (Content::Reinstated, _) => {
                let deploys = state.deploys().values().rev().flat_map(|it| &it.workflows);
                deploys.filter(|it| it.name == change.name).find_map(|it| it.deleted_definition())
            }
            (Content::Same | Content::Bundle(_), stored) => stored,
        };
        all.extend(next.map(|it| (&change.name, it)));
    }
    all
}

/// Refuses a deploy before the cluster version allows it.
pub(crate) fn check_supported(app: &AppState) -> Result<(), ApiError> {
    if app.with_state(|state| state.has(Feature::Deploys)) {
        return Ok(());
    }
    Err(ApiError::new(Code::UpgradeRequired, "deploys need cluster version 6; finish the upgrade"))
}

/// Returns the head of a deploy by the caller, or else by the user who says so.
pub(crate) fn authored(context: &RequestContext, by: String) -> DeployHead {
    let who = &context.caller.asker.who;
    DeployHead { by: if who.is_empty() { by } else { who.clone() }, ..DeployHead::default() }
}

/// Commits a part of a deploy, in as many commands as it needs.
pub(crate) async fn send(write: &WriteRequest, mut part: Deploy) -> Result<Applied, ApiError> {
    // The draft makes the commands safe to repeat. A key would answer for only one of them.
    let mut write = write.clone();
    write.key = None;
    loop {
        let mut bytes = 0;
        let fitting = part.workflows.iter().take(CHANGES_MAX).take_while(|change| {
            let is_first = bytes == 0;
            bytes += change.bytes();
            is_first || bytes <= BYTES_MAX
        });
        let (count, Deploy { workflows, settings, withdrawals, .. }) = (fitting.count(), &part);
        if count == workflows.len()
            && settings.len() <= SETTINGS_MAX
            && withdrawals.len() <= CHANGES_MAX
        {
            return write.commit(Ok(Command::Deploy(Box::new(part)))).await;
        }
        let piece = Deploy {
            draft: part.draft,
            namespace: part.namespace.clone(),
            head: part.head.clone(),
            workflows: part.workflows.drain(..count).collect(),
            settings: part.settings.drain(..part.settings.len().min(SETTINGS_MAX)).collect(),
            withdrawals: part
                .withdrawals
                .drain(..part.withdrawals.len().min(CHANGES_MAX))
                .collect(),
            part: None,
            is_last: false,
        };
        write.commit(Ok(Command::Deploy(Box::new(piece)))).await?;
    }
}

/// Returns the deploys that a draft has made.
pub(crate) fn made_from(context: &RequestContext, draft: Uuid) -> Vec<DeployView> {
    let own: BTreeMap<_, _> = context.app.with_state(|state| {
        let own = state.deploys().iter().filter(|(_, it)| it.draft == draft);
        own.map(|(&id, it)| (id, Arc::clone(it))).collect()
    });
    let views = own
        .iter()
        .filter_map(|(&id, it)| crate::resource::deploy::view(&context.caller, id, it, true));
    views.collect()
}
