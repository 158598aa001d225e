//! Reads logs and artifacts from this cluster's folder, or else from another folder under the same
//! prefix. After a restore, the files are in the folder of the cluster that wrote the backup.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_runtime::bucket::{Bucket, segment_key};
use quorate_runtime::http::failure::Failure;
use quorate_runtime::output::external::ExternalStore;
use quorate_runtime::output::manifest::{MANIFEST_BYTES_MAX, Manifest};
use quorate_runtime::protocol::project::FilePart;
use tokio::time::Instant;

use super::{layout, lock};
use crate::copies::Stored;

/// The timeout of a read. It is shorter than the client's, so that the client learns the cause.
const ANSWER_MAX: Duration = Duration::from_secs(8);

/// How long the list of clusters is reused.
const CLUSTERS_AGE_MAX: Duration = Duration::from_secs(60);

/// How long a failed `has` is remembered, so that an outage does not slow repairs between nodes.
const OUTAGE_MEMORY: Duration = Duration::from_secs(10);

const MANIFESTS_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Reader {
    bucket: Bucket,
    cluster: String,
    clusters: Mutex<Option<(Instant, Vec<String>)>>,
    /// By the folder of their part, newest first.
    manifests: Mutex<VecDeque<(String, Arc<Manifest>)>>,
    outage: Mutex<Option<(Instant, String)>>,
}

impl Reader {
    pub(super) fn new(bucket: Bucket, cluster: String) -> Self {
        let (clusters, manifests, outage) = Default::default();
        Self { bucket, cluster, clusters, manifests, outage }
    }

    /// Lists the clusters that use the prefix, starting with this one.
    async fn clusters(&self) -> Result<Vec<String>, Failure> {
        let known = lock(&self.clusters).clone().filter(|(at, _)| at.elapsed() < CLUSTERS_AGE_MAX);
        if let Some((_, known)) = known {
            return Ok(known);
        }
        let mut found = self.bucket.folders("").await?;
        found.retain(|name| layout::is_cluster(name) && *name != self.cluster);
        found.insert(0, self.cluster.clone());
        *lock(&self.clusters) = Some((Instant::now(), found.clone()));
        Ok(found)
    }

    async fn manifest(
        &self,
        folder: &str,
        stored: &Stored,
    ) -> Result<Option<Arc<Manifest>>, Failure> {
        let cached = lock(&self.manifests).iter().find(|it| it.0 == folder).map(|it| it.1.clone());
        if let Some(known) = cached.or_else(|| layout::implied(stored).map(Arc::new)) {
            return Ok(Some(known));
        }
        let bytes = self.bucket.read(&layout::sums(folder), 0..MANIFEST_BYTES_MAX as u64).await?;
        let Some(manifest) = Manifest::decode(&bytes).map(Arc::new) else { return Ok(None) };
        let mut cache = lock(&self.manifests);
        cache.push_front((folder.to_owned(), Arc::clone(&manifest)));
        cache.truncate(MANIFESTS_MAX);
        Ok(Some(manifest))
    }

    async fn read_in(
        &self,
        cluster: &str,
        stored: &Stored,
        path: Option<&str>,
        (offset, length): (u64, u32),
    ) -> Result<Option<FilePart>, Failure> {
        let folder = layout::part(cluster, stored);
        let Some(manifest) = self.manifest(&folder, stored).await? else { return Ok(None) };
        if Manifest::named(path).is_some() {
            let all = Bytes::from(manifest.encode());
            let start = usize::try_from(offset).unwrap_or(usize::MAX).min(all.len());
            let bytes = all.slice(start..all.len().min(start + length as usize));
            return Ok(Some(FilePart { bytes, size: all.len() as u64 }));
        }
        let Some(file) = manifest.find(path) else { return Ok(None) };
        let (size, end) = (file.size, offset.saturating_add(length.into()).min(file.size));
        if offset >= end {
            let first = self.bucket.size(&segment_key(&folder, 0)).await?;
            return Ok(first.map(|_| FilePart { bytes: Bytes::new(), size }));
        }
        let earlier = manifest.files().iter().take_while(|other| other.path != file.path);
        let base: u64 = earlier.map(|other| other.size).sum();
        let bytes = self.bucket.read(&folder, base + offset..base + end).await?;
        Ok((bytes.len() as u64 == end - offset).then_some(FilePart { bytes, size }))
    }
}

#[async_trait]
impl ExternalStore for Reader {
    async fn read(
        &self,
        stored: &Stored,
        path: Option<&str>,
        offset: u64,
        length: u32,
    ) -> Result<Option<FilePart>, String> {
        let search = async {
            for cluster in self.clusters().await? {
                if let Some(part) = self.read_in(&cluster, stored, path, (offset, length)).await? {
                    return Ok(Some(part));
                }
            }
            Ok(None)
        };
        in_time(Box::pin(search)).await
    }

    async fn has(&self, stored: &Stored) -> Result<bool, String> {
        let outage = lock(&self.outage).clone().filter(|(at, _)| at.elapsed() < OUTAGE_MEMORY);
        if let Some((_, reason)) = outage {
            return Err(reason);
        }
        let search = async {
            for cluster in self.clusters().await? {
                let listed = self.bucket.sizes(&layout::part(&cluster, stored)).await?;
                if layout::is_whole(&cluster, stored, &listed) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let found = in_time(Box::pin(search)).await;
        found.inspect_err(|reason| *lock(&self.outage) = Some((Instant::now(), reason.clone())))
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, String> {
    let result = tokio::time::timeout(ANSWER_MAX, work).await;
    let result = result.map_err(|_| format!("timed out after {ANSWER_MAX:?}"))?;
    result.map_err(|failure| failure.message().to_owned())
}
