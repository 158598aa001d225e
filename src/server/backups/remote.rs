//! Backups in the object store. Each is a folder of segments, `CLUSTER/backups/NAME/NNNNNN`. Its
//! last segment is short, so a listing shows whether the upload has finished.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use quorate_raft::{BACKUP_START_BYTES, Node, backup_index};
use quorate_runtime::bucket::{Bucket, SEGMENT_BYTES, segment_key, segments};
use quorate_runtime::http::failure::Failure;

use super::folder::{COMPLETE, Stored, surplus};
use super::{RETRY_AFTER, Writer, now};
use crate::object_store::is_cluster;

const BACKUPS: &str = "backups";

/// How often a follower checks whether the leader has written an overdue backup.
const FOLLOW_EVERY: Duration = Duration::from_secs(10);

/// The store to which `node` writes backups while it is the leader.
#[derive(Clone, Debug)]
pub struct Remote {
    pub bucket: Bucket,
    pub node: Node,
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn failed(failure: Failure) -> io::Error {
    io::Error::other(failure.message())
}

/// Returns the name of each backup in a folder, and whether it has all its segments.
async fn list(bucket: &Bucket, folder: &str) -> io::Result<BTreeMap<String, bool>> {
    let sizes = bucket.sizes(folder).await.map_err(failed)?;
    let mut found = BTreeMap::new();
    for (path, _) in sizes.keys().filter_map(|key| key.rsplit_once('/')) {
        let Some(name) = path.strip_prefix(folder).filter(|it| it.ends_with(COMPLETE)) else {
            continue;
        };
        found.entry(name.trim_start_matches('/').to_owned()).or_insert_with(|| {
            let mut present = (0..u64::MAX).map_while(|at| sizes.get(&segment_key(path, at)));
            present.any(|size| *size < SEGMENT_BYTES)
        });
    }
    Ok(found)
}

impl Writer {
    /// Returns the time until the next check.
    pub(super) async fn upload_if_due(self: &Arc<Self>, remote: &Remote) -> io::Result<Duration> {
        let Remote { bucket, node } = remote;
        let root = format!("{}/{BACKUPS}", node.cluster());
        let (mut whole, mut useless) = (Vec::new(), Vec::new());
        for (name, is_whole) in list(bucket, &root).await? {
            let stored = self.folder.recognize(&name, now());
            if is_whole { whole.extend(stored) } else { useless.extend(stored) }
        }
        whole.sort_unstable_by(|one, other| other.cmp(one));
        let (wait, mut leadership) = (self.due_after(whole.first().copied())?, node.leadership());
        if !leadership.borrow().leads {
            if wait.is_zero() {
                drop(tokio::time::timeout(FOLLOW_EVERY, leadership.changed()).await);
            }
            // The pause also keeps a new leader from reusing the name of its predecessor's upload.
            return Ok(wait.max(RETRY_AFTER));
        }
        let folder = |stored: Stored| format!("{root}/{}", self.folder.name_of(stored));
        // A key that may not delete must not prevent backups, so this error is reported last.
        let mut removed = Ok(());
        if wait.is_zero() {
            for stored in useless.drain(..) {
                let result = bucket.remove(&folder(stored)).await;
                removed = removed.and(result);
            }
            let Some((stored, file)) = self.stage().await? else { return Ok(RETRY_AFTER) };
            self.upload(bucket, &folder(stored), Arc::new(file)).await?;
            tracing::info!(
                url = format!("{}/{}", bucket.url(), folder(stored)),
                "uploaded a scheduled backup"
            );
            whole.insert(0, stored);
        }
        let wait = self.due_after(whole.first().copied());
        useless.extend(surplus(whole, self.schedule.keep));
        for stored in useless {
            bucket.remove(&folder(stored)).await.map_err(failed)?;
        }
        removed.map_err(failed).and(wait)
    }

    /// Writes and verifies a backup on the local disk. The file has no name, so it leaves no trace.
    async fn stage(self: &Arc<Self>) -> io::Result<Option<(Stored, File)>> {
        let Some(lock) = self.on_disk(|writer| writer.folder.lock()).await? else {
            return Ok(None);
        };
        self.take(lock, |writer, stored| {
            let file = File::open(writer.folder.path_of(stored))?;
            writer.folder.rotate(0, stored.at).map(|()| Some((stored, file)))
        })
        .await
    }

    async fn upload(
        self: &Arc<Self>,
        bucket: &Bucket,
        folder: &str,
        file: Arc<File>,
    ) -> io::Result<()> {
        let size = file.metadata()?.len();
        // One more byte adds an empty segment after a full one.
        for (at, range) in segments(size + 1) {
            let length =
                usize::try_from(range.end.min(size) - range.start).map_err(io::Error::other)?;
            let (file, mut content) = (Arc::clone(&file), vec![0; length]);
            let read = self
                .on_disk(move |_| file.read_exact_at(&mut content, range.start).map(|()| content));
            bucket.put(&segment_key(folder, at), read.await?.into()).await.map_err(failed)?;
        }
        Ok(())
    }
}

/// Downloads the backup at the bucket's URL, or the newest backup under it. Returns its URL.
pub async fn download(bucket: &Bucket, to: &mut (dyn Write + Send)) -> io::Result<String> {
    let (mut url, mut folder) = (bucket.url().to_string(), String::new());
    if !url.ends_with(COMPLETE) {
        folder = newest(bucket).await?;
        url = format!("{url}/{folder}");
    }
    for at in 0.. {
        let Some(content) = bucket.get(&segment_key(&folder, at)).await.map_err(failed)? else {
            let reason = format!("{} does not exist", segment_key(&url, at));
            return Err(io::Error::new(io::ErrorKind::NotFound, reason));
        };
        to.write_all(&content)?;
        if (content.len() as u64) < SEGMENT_BYTES {
            break;
        }
    }
    Ok(url)
}

/// Never chooses between clusters. After a wipe, the newest backup may be that of an empty one.
async fn newest(bucket: &Bucket) -> io::Result<String> {
    let mut folders = bucket.folders("").await.map_err(failed)?;
    folders.retain(|name| name == BACKUPS || is_cluster(name));
    let mut found = Vec::new();
    for name in folders {
        let folder = if name == BACKUPS { name } else { format!("{name}/{BACKUPS}") };
        found.extend(furthest(bucket, &folder).await?);
    }
    if found.len() > 1 {
        let urls: Vec<_> = found.iter().map(|it| format!("{}/{it}", bucket.url())).collect();
        return Err(io::Error::other(format!(
            "several clusters have backups there; pass one of these URLs:\n  {}",
            urls.join("\n  ")
        )));
    }
    let none = "no backup found; pass the URL that the servers have in --object-store";
    found.pop().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, none))
}

/// Returns the backup of one cluster that has the most log entries. A name shows a clock, which may
/// have been wrong.
async fn furthest(bucket: &Bucket, folder: &str) -> io::Result<Option<String>> {
    let mut best: Option<(Option<u64>, String)> = None;
    for (name, _) in list(bucket, folder).await?.into_iter().rev().filter(|(_, is_whole)| *is_whole)
    {
        let backup = format!("{folder}/{name}");
        let start = bucket.read(&backup, 0..BACKUP_START_BYTES).await;
        let index = backup_index(&start.map_err(failed)?);
        // If the last one is damaged, the restore must say so, and not take an older one.
        if best.as_ref().is_none_or(|(known, _)| known.is_some() && index > *known) {
            best = Some((index, backup));
        }
    }
    Ok(best.map(|(_, backup)| backup))
}
