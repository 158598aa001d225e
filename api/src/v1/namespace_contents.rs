//! The objects and the stored files of a namespace.

use axum::Json;
use quorate_model::command::{ChangeNamespace, CollectFiles, NamespaceChange};
use quorate_model::{Audience, Command, Namespace, NamespaceError, Rejection, SettingKind, State};
use quorate_wire::page::Page;
use quorate_wire::request::GcRequest;
use quorate_wire::time::Span;
use quorate_wire::view::{GcView, OwnedObject};

use crate::server::body::invalid;
use crate::server::request::{Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// The default of `older_than`. Tasks pass files to each other through their temporary folder.
const OLDER_THAN: &str = "1d";

/// A setting comes before the kinds that it can name.
const SETTINGS: [SettingKind; 6] = [
    SettingKind::Channel,
    SettingKind::Connection,
    SettingKind::Environment,
    SettingKind::Calendar,
    SettingKind::Variable,
    SettingKind::Secret,
];

pub(super) async fn list(Path(name): Path<Namespace>, context: RequestContext) -> ApiResult {
    context.caller.check_cluster_admin("list the objects of a namespace")?;
    context.refresh(context.query(&["stale"])?).await?;
    let all = context
        .app
        .with_state(|state| state.namespace(name.as_str()).map(|_| objects(state, &name)));
    let all = all.ok_or_else(|| Rejection::from(NamespaceError::NotFound(name)))?;
    Ok(found(context.app.applied(), &Page::whole(all)))
}

/// Lists the objects in an order in which they can be removed.
fn objects(state: &State, owner: &Namespace) -> Vec<OwnedObject> {
    let mut all = Vec::new();
    let mut add = |kind: &str, name: String, shared| {
        all.push(OwnedObject { kind: kind.to_owned(), name, shared });
    };
    let backfills = state.backfills().iter().filter(|(_, it)| it.schedule.workflow.is_in(owner));
    backfills
        .filter(|(_, it)| !it.is_finished())
        .for_each(|(id, _)| add("backfill", id.to_string(), false));
    owner.entries(state.workflows()).for_each(|(name, _)| add("workflow", name.to_string(), false));
    let runs = state.runs().iter().filter(|(_, run)| run.workflow.is_in(owner));
    runs.filter(|(_, run)| run.ended_at().is_none())
        .for_each(|(id, _)| add("run", id.to_string(), false));
    owner.entries(state.pools()).for_each(|(name, _)| add("pool", name.to_string(), false));
    for kind in SETTINGS {
        for (name, setting) in owner.entries(&state.settings(kind)) {
            add(&kind.to_string(), name.to_string(), *setting.shared_with != Audience::default());
        }
    }
    for (name, credential) in state.worker_credentials() {
        if credential.namespaces.contains(owner) {
            add("worker-credential", name.to_string(), credential.namespaces.len() > 1);
        }
    }
    all
}

pub(super) async fn gc(Path(name): Path<Namespace>, write: WriteRequest) -> ApiResult {
    let GcRequest { older_than, old_versions } = write.read()?;
    let older_than = older_than.as_deref().unwrap_or(OLDER_THAN).parse();
    let Span(older_than) = older_than.map_err(|error| invalid("older_than", error))?;
    let app = &write.context.app;
    let stored = || app.backend.project_bytes(&name, None);
    app.backend.catch_up().await?;
    let (before, change) =
        (stored().await?, NamespaceChange::Collect(CollectFiles { older_than, old_versions }));
    let command = Command::ChangeNamespace(ChangeNamespace { name: name.clone(), change });
    let done = write.commit(Ok(command)).await?;
    done.check_visible(app)?;
    let collection = app.with_state(|state| *state.namespace(name.as_str())?.collection);
    let index = collection.map_or(0, |collection| collection.index.0);
    Ok(done.on(Json(GcView { project_bytes: before.saturating_sub(stored().await?), index })))
}
