//! Finds the objects that match an `s3://` pattern for file sensors and triggers, and moves them for
//! copies.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;

use jiff::Timestamp;
use object_store::aws::AmazonS3;
use object_store::buffered::BufWriter;
use object_store::path::Path as Key;
use object_store::{GetOptions, ObjectStore as _, StaticCredentialProvider};
use quorate_model::UnixMs;
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;

use super::listing::{Lister, Object};
use super::transport::{Transport, explain};
use super::{Endpoint, address, credentials};
use crate::glob::{Directories, FILES_MAX, Hidden, Pattern};
use crate::http::failure::Failure;
use crate::http::{Network, Proxies, Route, TlsOptions};
use crate::protocol::secret::Secret;

/// The most requests of one search. Each lists up to 1,000 keys.
const PAGES_MAX: usize = 1_000;

/// The S3 settings of a sensor or a trigger.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Access {
    endpoint: Option<String>,
    region: Option<String>,
    access_key_id: Secret,
    secret_access_key: Secret,
    session_token: Option<Secret>,
    ca: Option<String>,
}

/// A matching object, or the sum of the objects in a matching folder.
#[derive(Debug)]
pub struct Match {
    pub size: u64,
    pub modified: UnixMs,
    /// Tells apart versions that were written within one second. A folder has none.
    pub etag: Option<String>,
}

impl Access {
    /// Returns the matches of `s3://BUCKET/PATTERN` by their URLs.
    pub async fn find(
        &self,
        text: &str,
        directories: Directories,
        allowed: Vec<Network>,
        proxies: Proxies,
    ) -> Result<BTreeMap<String, Match>, Failure> {
        let (bucket, relative) = address::split(text).map_err(Failure::permanent)?;
        let pattern = Pattern::new(relative, directories).map_err(Failure::permanent)?;
        let route = Route { allowed, trust: TlsOptions::with_ca(self.ca.clone()), proxies };
        let lister = self.lister(bucket, route).map_err(Failure::permanent)?;
        let prefix = relative.split(['*', '?', '[', '{', '\\']).next().unwrap_or_default();
        let (mut found, mut listing) = (BTreeMap::new(), lister.list(prefix, false));
        for _ in 0..PAGES_MAX {
            let Some(page) = listing.next().await? else { break };
            let mut excluded = None;
            for object in &page.contents {
                excluded = visit(&pattern, bucket, object, &mut found)?;
            }
            if found.len() > FILES_MAX {
                return Err(Failure::permanent(format!(
                    "more than {FILES_MAX} files match {text:?}"
                )));
            }
            // Skipping the rest of a folder makes a large archive beside the matches cost one page.
            let past = excluded.map(|folder| format!("{folder}{}", char::MAX));
            let past = past.filter(|past| page.contents.last().is_some_and(|it| it.key < *past));
            if let Some(past) = past {
                listing.skip_to(past);
            }
        }
        if listing.is_complete() {
            return Ok(found);
        }
        Err(Failure::permanent(format!(
            "{text:?} spans more than {PAGES_MAX} pages of keys; put a longer prefix before its \
             first wildcard"
        )))
    }

    /// Returns the store and the key of `s3://BUCKET/KEY`.
    fn object(&self, url: &str, allowed: Vec<Network>) -> Result<(AmazonS3, Key), Failure> {
        let (bucket, key) = address::split(url).map_err(Failure::permanent)?;
        let (trust, proxies) = (TlsOptions::with_ca(self.ca.clone()), Proxies::of_task());
        let lister = self.lister(bucket, Route { allowed, trust, proxies });
        let store = super::builder(&lister.map_err(Failure::permanent)?, bucket).build();
        Ok((store.map_err(explain)?, Key::parse(key).map_err(explain)?))
    }

    /// Writes the version of an object that a search has `found` to a file.
    pub async fn download(
        &self,
        (url, found): (&str, &Match),
        allowed: Vec<Network>,
        file: &mut File,
    ) -> Result<(), Failure> {
        let (store, key) = self.object(url, allowed)?;
        for (_, range) in super::segments(found.size).filter(|(_, it)| !it.is_empty()) {
            let tag = found.etag.as_ref().map(|tag| format!("\"{tag}\""));
            let options = GetOptions::new().with_range(Some(range)).with_if_match(tag);
            let part = store.get_opts(&key, options).await.map_err(explain)?;
            file.write_all(&part.bytes().await.map_err(explain)?).map_err(explain)?;
        }
        Ok(())
    }

    /// Stores a file as an object, which appears whole or not at all.
    pub async fn upload(
        &self,
        url: &str,
        allowed: Vec<Network>,
        file: File,
    ) -> Result<(), Failure> {
        let (store, key) = self.object(url, allowed)?;
        let mut writer = BufWriter::new(Arc::new(store), key).with_max_concurrency(2);
        let copied = tokio::io::copy(&mut tokio::fs::File::from_std(file), &mut writer).await;
        if let Err(error) = copied {
            drop(writer.abort().await);
            return Err(explain(error));
        }
        writer.shutdown().await.map_err(explain)
    }

    fn lister(&self, bucket: &str, route: Route) -> Result<Lister, String> {
        let endpoint = Endpoint::new(self.endpoint.as_deref(), self.region.as_deref(), bucket)?;
        let (id, key) = (self.access_key_id.reveal(), self.secret_access_key.reveal());
        let keys = credentials::checked(id, key, self.session_token.as_ref().map(Secret::reveal))?;
        let keys = Arc::new(StaticCredentialProvider::new(keys));
        Ok(Lister { transport: Transport::new(&endpoint, route), endpoint, keys })
    }
}

/// Adds an object to the matches that it belongs to. Returns the folder above it in which nothing
/// can match, if there is one.
fn visit<'o>(
    pattern: &Pattern,
    bucket: &str,
    object: &'o Object,
    found: &mut BTreeMap<String, Match>,
) -> Result<Option<&'o str>, Failure> {
    let (key, size) = (object.key.as_str(), object.size);
    let modified = object.last_modified.parse::<Timestamp>().map_err(explain)?;
    let modified = UnixMs(modified.as_millisecond().try_into().unwrap_or_default());
    let (mut cursor, mut start, mut is_counted) = (pattern.start(), 0, false);
    for (end, _) in key.match_indices('/') {
        cursor = cursor.step(&key[start..end], Hidden::Skip);
        start = end + 1;
        if cursor.matches_directory() {
            let folder = found.entry(format!("s3://{bucket}/{}", &key[..end]));
            let folder = folder.or_insert(Match { size: 0, modified, etag: None });
            folder.size = folder.size.saturating_add(size);
            folder.modified = folder.modified.max(modified);
            is_counted = true;
        }
        if !cursor.may_descend() {
            return Ok((!is_counted).then(|| &key[..start]));
        }
    }
    if start < key.len() && cursor.step(&key[start..], Hidden::Skip).matches_file() {
        let etag = Some(object.e_tag.trim_matches('"').chars().take(64).collect());
        found.insert(format!("s3://{bucket}/{key}"), Match { size, modified, etag });
    }
    Ok(None)
}
