//! Lists the objects that a trigger with an `s3://` path watches.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::plan::find_secret;
use quorate_model::{Json, Name, UnixMs};
use quorate_raft::Node;
use quorate_runtime::bucket::search::{Access, Match};
use quorate_runtime::glob::Directories;
use quorate_runtime::http::failure::Failure;
use quorate_runtime::http::{Network, Proxies};
use serde_json::json;

use super::{Arrival, Shape};
use crate::keyring::Keyring;

/// Lists objects with the keys of a workflow, under this node's egress policy.
pub(crate) struct Lister {
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) allowed: Vec<Network>,
}

impl Lister {
    pub(super) async fn find(
        &self,
        node: &Node,
        workflow: &Name,
        path: &str,
        settings: &Json,
    ) -> Result<Vec<Arrival>, Failure> {
        let access = self.access(node, workflow, settings).await.map_err(Failure::permanent)?;
        let found =
            access.find(path, Directories::WithSlash, self.allowed.clone(), Proxies::of_node());
        Ok(found.await?.into_iter().map(arrival).collect())
    }

    async fn access(
        &self,
        node: &Node,
        workflow: &Name,
        settings: &Json,
    ) -> Result<Access, String> {
        let mut settings: BTreeMap<String, String> =
            serde_json::from_str(settings.as_str()).map_err(|error| error.to_string())?;
        for value in settings.values_mut() {
            let Some(name) = quorate_expression::secrets(value).next() else { continue };
            let (name, sealed) = node.with_state(|state| find_secret(state, workflow, name))?;
            self.keyring.load(&name, &sealed).await;
            let secret = self.keyring.open(&name, &sealed).map_err(|error| error.to_string())?;
            secret.reveal().clone_into(value);
        }
        serde_json::from_value(json!(settings)).map_err(|error| error.to_string())
    }
}

fn arrival((url, Match { size, modified, etag }): (String, Match)) -> Arrival {
    let shape = if etag.is_some() { Shape::Object } else { Shape::Prefix };
    let name = format!("{url} {size} {modified} {}", etag.unwrap_or_default());
    // Some services round down to seconds, which could date a new object before its trigger.
    let changed =
        if modified.0.is_multiple_of(1_000) { UnixMs(modified.0 + 999) } else { modified };
    Arrival { file: url.into(), name, size, changed, shape }
}
