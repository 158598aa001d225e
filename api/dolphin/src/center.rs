//! The resource center.
//!
//! DolphinScheduler's resources belong to no project, so they have a namespace of their own, with its
//! roles and quotas. Each is a workflow that never runs: its description has the path, and its
//! bundle the content. A definition gets copies of the resources that it uses.

use std::collections::BTreeMap;

use axum::body::{Bytes, to_bytes};
use axum::http::Method;
use axum::response::Response;
use quorate_import::{File, live};
use quorate_model::Namespace;
use quorate_wire::time::Time;
use quorate_wire::view::{WorkflowSummary, WorkflowView};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use crate::call::Call;
use crate::failure::{Failure, Result, Status};
use crate::workflow::{items, text};
use crate::{codes, save};

pub(crate) const NAMESPACE: &str = "dolphinscheduler-resources";

/// The name of a resource's file in its bundle.
const CONTENT: &str = "content";

/// The keys under which a task names a resource.
const NAME_KEYS: [&str; 3] = ["resourceName", "res", "fullName"];

/// A file or a folder.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Relative to the root, without a slash at either end.
    pub(crate) path: String,
    pub(crate) id: u64,
    /// `None` for a folder.
    pub(crate) size: Option<u64>,
    pub(crate) description: String,
    #[serde(skip)]
    pub(crate) updated: Option<Time>,
}

impl Entry {
    pub(crate) fn new(path: String, size: Option<u64>, description: &str) -> Self {
        let (id, description) = (codes::id(codes::random()), description.to_owned());
        Self { path, id, size, description, updated: None }
    }

    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    pub(crate) fn folder(&self) -> &str {
        self.path.rsplit_once('/').map_or("", |(folder, _)| folder)
    }

    /// Whether this is `path` or lies below it.
    pub(crate) fn is_within(&self, path: &str) -> bool {
        self.path.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn uri(&self) -> String {
        format!("/v1/workflows/{:032x}?namespace={NAMESPACE}", xxh3_128(self.path.as_bytes()))
    }

    pub(crate) async fn open(&self, call: &Call) -> Result<Response> {
        let view: WorkflowView = call.api.get(&self.uri()).await?;
        let why = format!("{} is a folder", self.path);
        let bundle = view.bundle.ok_or_else(|| Status::NoSuchResource.because(why))?;
        call.api.open(&format!("/v1/bundles/{bundle}/files/{CONTENT}?namespace={NAMESPACE}")).await
    }

    pub(crate) async fn content(&self, call: &Call) -> Result<Bytes> {
        to_bytes(self.open(call).await?.into_body(), usize::MAX).await.map_err(Failure::internal)
    }

    /// Stores the entry. `is_new` keeps it from replacing one that another request has just made.
    pub(crate) async fn put(
        &self,
        call: &Call,
        content: Option<&[u8]>,
        is_new: bool,
    ) -> Result<()> {
        let mut file = json!({
            "description": json!(self).to_string(), "tasks": [{"id": "file", "noop": true}],
        });
        let mut uri = self.uri();
        if let Some(content) = content {
            let files = [(CONTENT.to_owned(), File::new(content))].into();
            let bundle = save::upload(call, &format!("namespace={NAMESPACE}"), &files).await?;
            uri.extend(bundle.map(|id| format!("&bundle={id}")));
            file["files"] = json!([CONTENT]);
        }
        let headers = [("content-type", "application/yaml"), ("if-none-match", "*")];
        let headers = &headers[..if is_new { 2 } else { 1 }];
        call.api.send(Method::PUT, &uri, headers, file.to_string().into()).await.map(drop)
    }

    pub(crate) async fn delete(&self, call: &Call) -> Result<()> {
        call.api.delete(&self.uri()).await
    }

    fn is_named_by(&self, reference: &Value) -> bool {
        let name = NAME_KEYS.iter().map(|key| text(&reference[key])).find(|it| !it.is_empty());
        name.and_then(|it| live::resource_path(&it)).is_some_and(|it| it == self.path)
            || text(&reference["id"]) == self.id.to_string()
    }

    /// Whether a task of the export uses this file.
    pub(crate) fn is_used_by(&self, export: &Value) -> bool {
        self.size.is_some() && references(export).any(|it| self.is_named_by(it))
    }
}

fn references(export: &Value) -> impl Iterator<Item = &Value> {
    items(&export["taskDefinitionList"]).iter().flat_map(|task| {
        let params = &task["taskParams"];
        items(&params["resourceList"])
            .iter()
            .chain(params.get("mainJar").filter(|it| it.is_object()))
    })
}

/// All entries by path, and the contents that a request is about to store.
#[derive(Default)]
pub(crate) struct Center {
    pub(crate) entries: BTreeMap<String, Entry>,
    pub(crate) pending: BTreeMap<String, Bytes>,
    pub(crate) exists: bool,
}

impl Center {
    pub(crate) async fn read(call: &Call) -> Result<Self> {
        let denied = |mut failure: Failure| {
            if failure.http == 403 {
                failure.message = format!(
                    "resources need a role in the namespace {NAMESPACE}: {}",
                    failure.message
                );
            }
            failure
        };
        let found = call.api.find::<Value>(&format!("/v1/namespaces/{NAMESPACE}")).await;
        if found.map_err(denied)?.is_none() {
            return Ok(Self::default());
        }
        let uri = format!("/v1/workflows?namespace={NAMESPACE}");
        let entry = |it: WorkflowSummary| {
            let entry: Entry = serde_json::from_str(&it.description).ok()?;
            Some((entry.path.clone(), Entry { updated: Some(it.updated_at), ..entry }))
        };
        let entries = call.api.all(&uri).await.map_err(denied)?.into_iter().filter_map(entry);
        Ok(Self { entries: entries.collect(), exists: true, ..Self::default() })
    }

    /// Reads the center only if the export uses it, so that other callers need no role there.
    pub(crate) async fn read_for(call: &Call, export: &Value) -> Result<Self> {
        if references(export).next().is_some() {
            Self::read(call).await
        } else {
            Ok(Self::default())
        }
    }

    pub(crate) async fn create_namespace(&self, call: &Call) -> Result<()> {
        if self.exists {
            return Ok(());
        }
        let body = json!({"name": NAMESPACE, "description": "DolphinScheduler's resource center"});
        match call.api.write(Method::POST, "/v1/namespaces", &body).await {
            Err(failure) if failure.http == 403 => Err(Status::Forbidden.because(format!(
                "a cluster admin must first run `quorate namespace create {NAMESPACE}`, and give \
                 you the role author there"
            ))),
            Err(failure) if failure.http != 409 => Err(failure),
            _ => Ok(()),
        }
    }

    /// Returns the files that an export uses, in the form of `Posted::resources`.
    pub(crate) async fn files_of(
        &self,
        call: &Call,
        export: &Value,
    ) -> Result<Vec<(u64, String, Vec<u8>)>> {
        let mut files = Vec::new();
        for entry in self.entries.values().filter(|it| it.is_used_by(export)) {
            let content = match self.pending.get(&entry.path) {
                Some(content) => content.clone(),
                None => entry.content(call).await?,
            };
            files.push((entry.id, entry.path.clone(), content.into()));
        }
        Ok(files)
    }
}

pub(crate) fn is_center(namespace: &Namespace) -> bool {
    namespace.as_str() == NAMESPACE
}
