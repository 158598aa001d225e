//! Reads the workflows, settings and project files of a cluster of any release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, Error};
use quorate_model::format::Feature;
use quorate_model::{BundleId, FormatVersion, Name, Role};
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::view::{BundleFileView, WorkerView, WorkflowView};
use tokio::runtime::Handle;

use super::inventory::{Contents, FileTexts, Unread};

/// The most requests at a time. The cluster is in production.
const REQUESTS_MAX: usize = 8;

/// A workflow, and a version of it or else the latest.
type Wanted = (Name, Option<u32>);

pub(super) struct Remote {
    client: Client,
    format: FormatVersion,
    runtime: Handle,
    /// Once this is set, no request is sent, because each would wait for its whole deadline.
    outage: OnceLock<Error>,
    /// The texts of files by their hash. Many bundles have the same files.
    texts: Mutex<BTreeMap<String, Arc<[u8]>>>,
}

impl Remote {
    pub(super) fn new(client: &Client, format: FormatVersion) -> Self {
        let client = client.clone();
        let client =
            if format.has(Feature::Namespaces) { client.with_all_namespaces() } else { client };
        let (outage, texts) = Default::default();
        Self { client, format, runtime: Handle::current(), outage, texts }
    }

    /// Fails if the cluster stopped responding.
    pub(super) fn finish(self) -> Result<(), Error> {
        self.outage.into_inner().map_or(Ok(()), Err)
    }

    pub(super) async fn workers(&self) -> Result<Vec<WorkerView>, Error> {
        self.client.workers().await
    }

    pub(super) async fn contents(&self) -> Result<Contents, Error> {
        let (client, mut all) = (&self.client, Contents::default());
        let (caller, has_namespaces) = (client.me().await?, self.format.has(Feature::Namespaces));
        let is_admin = caller.role == Role::Admin && !caller.no_role;
        if !is_admin && (has_namespaces || !caller.readable.is_empty()) {
            let reason = "some may be hidden from you; run the check as a cluster admin";
            all.unread.push(Unread::new("other workflows and settings", reason));
        }
        let unread = &mut all.unread;
        all.variables = self.list("variables", client.settings(), unread).await;
        all.environments = self.list("environments", client.settings(), unread).await;
        all.channels = self.list("channels", client.settings(), unread).await;
        if has_namespaces {
            all.connections = self.list("connections", client.settings(), unread).await;
            all.shares = self.list("shared settings", client.shares(), unread).await;
            all.namespaces = self.list("namespaces", client.namespaces(), unread).await;
        }
        let names = self.list("workflows", self.workflow_names(), unread).await;
        self.add_workflows(names, &mut all).await;
        self.add_bundles(&mut all).await;
        Ok(all)
    }

    async fn send<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
        if let Some(outage) = self.outage.get() {
            return Err(outage.to_string());
        }
        request.await.map_err(|error| {
            let reason = error.to_string();
            if matches!(error, Error::Unreachable { .. }) || error.code() == Some("no-leader") {
                self.outage.get_or_init(|| error);
            }
            reason
        })
    }

    async fn list<T>(
        &self,
        what: &str,
        request: impl Future<Output = Result<Vec<T>, Error>>,
        unread: &mut Vec<Unread>,
    ) -> Vec<T> {
        let listed = self.send(Box::pin(request)).await;
        listed.map_err(|reason| unread.push(Unread::new(what, reason))).unwrap_or_default()
    }

    async fn workflow_names(&self) -> Result<Vec<Wanted>, Error> {
        let (mut names, mut token) = (Vec::new(), None::<String>);
        loop {
            let page = self.client.workflows(token.as_deref(), PAGE_LIMIT_MAX).await?;
            names.extend(page.items.into_iter().map(|workflow| (workflow.name, None)));
            token = page.next_page_token;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    /// Returns `None` if the version does not exist: a call may name a deleted one.
    async fn workflow(&self, (name, version): &Wanted) -> Result<Option<WorkflowView>, Error> {
        let found = match version {
            Some(version) => self.client.workflow_version(name.as_str(), *version).await,
            None => self.client.workflow(name.as_str()).await,
        };
        match found {
            Err(error) if version.is_some() && error.status() == Some(404) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Reads the latest versions, and the older ones that their calls name.
    async fn add_workflows(&self, mut wanted: Vec<Wanted>, all: &mut Contents) {
        let mut seen = BTreeSet::new();
        while !wanted.is_empty() {
            let requests = stream::iter(&wanted).map(|one| self.send(self.workflow(one)));
            let results: Vec<_> = requests.buffered(REQUESTS_MAX).collect().await;
            let mut views = Vec::new();
            for ((name, _), result) in wanted.iter().zip(results) {
                match result {
                    Ok(view) => views.extend(view),
                    Err(reason) => all.unread.push(Unread::new(format!("workflow {name}"), reason)),
                }
            }
            seen.extend(views.iter().map(|view| (view.name.clone(), Some(view.version))));
            wanted = views.iter().flat_map(pinned).filter(|one| seen.insert(one.clone())).collect();
            all.workflows.append(&mut views);
        }
    }

    async fn add_bundles(&self, all: &mut Contents) {
        let mut ids: BTreeSet<_> = all.workflows.iter().filter_map(|view| view.bundle).collect();
        for namespace in &all.namespaces {
            let Some(quota) = namespace.quotas.stored_bytes else { continue };
            let client = self.client.clone().with_namespace(namespace.name.clone());
            let what = format!("the project files of namespace {}", namespace.name);
            let bundles = self.list(&what, client.bundles(), &mut all.unread).await;
            if bundles.iter().map(|bundle| bundle.size).sum::<u64>() >= quota {
                ids.extend(bundles.iter().map(|bundle| bundle.id));
                all.bundles_over_quota.insert(namespace.name.clone(), bundles);
            }
        }
        let requests = stream::iter(&ids).map(|&id| self.send(self.client.bundle_files(id)));
        let listings: Vec<_> = requests.buffered(REQUESTS_MAX).collect().await;
        all.listings = ids.into_iter().zip(listings).collect();
    }
}

/// Returns the versions that a workflow's calls name.
fn pinned(view: &WorkflowView) -> impl Iterator<Item = Wanted> {
    view.tasks.iter().filter(|task| task.kind == "workflow").filter_map(|task| {
        let version = task.params["version"].as_u64()?.try_into().ok()?;
        Some((Name::parse_full(task.params["name"].as_str()?).ok()?, Some(version)))
    })
}

impl FileTexts for Remote {
    fn bytes(&self, bundle: BundleId, file: &BundleFileView) -> Result<Arc<[u8]>, String> {
        let texts = || self.texts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = texts().get(&file.sha256) {
            return Ok(Arc::clone(known));
        }
        let download = async {
            self.client.bundle_file(bundle, &file.path).await?.map_ok(Vec::from).try_concat().await
        };
        let bytes: Vec<u8> = self.runtime.block_on(self.send(download))?;
        let bytes = Arc::<[u8]>::from(bytes);
        texts().insert(file.sha256.clone(), Arc::clone(&bytes));
        Ok(bytes)
    }
}
