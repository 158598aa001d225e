//! The keys of logs and artifacts. Later releases must be able to read this layout.
//!
//! ```text
//! CLUSTER/runs/RUN/{logs,artifacts}/PART/NNNNNN        the part's files, one after the other
//! CLUSTER/runs/RUN/{logs,artifacts}/PART/sums/NNNNNN   its manifest, unless that is implied
//! ```
//!
//! A cluster writes and deletes only under its own id. A restored cluster has a new id, so it
//! cannot harm the files of its origin, which may have newer runs and may still be running.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_model::RunId;
use quorate_runtime::bucket::{segment_key, segments};
use quorate_runtime::output::manifest::Manifest;
use quorate_runtime::output::retention::Part;

use crate::copies::Stored;

pub(crate) fn is_cluster(folder: &str) -> bool {
    folder.len() == 32 && folder.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(super) fn runs(cluster: &str) -> String {
    format!("{cluster}/runs")
}

pub(super) fn run(cluster: &str, run: RunId) -> String {
    format!("{}/{run}", runs(cluster))
}

/// Returns the folder with all logs of a run, or with all its artifacts.
pub(super) fn kind(cluster: &str, id: RunId, part: Part) -> String {
    format!("{}/{}", run(cluster, id), word(part))
}

fn word(part: Part) -> &'static str {
    match part {
        Part::Logs => "logs",
        Part::Artifacts => "artifacts",
    }
}

/// Returns the folder of a part. The log index and the checksum tell apart the attempts that a
/// cluster and its restored successor ran under one number.
pub(super) fn part(cluster: &str, Stored { id, checksum, ended, .. }: &Stored) -> String {
    let folder = kind(cluster, id.task.run, id.part);
    let sum = checksum.map(|it| format!("-{}-{:08x}", it.bytes, it.crc)).unwrap_or_default();
    format!("{folder}/{}-{}-{}{sum}", id.task.index, id.attempt.0, ended.index.0)
}

pub(super) fn sums(part: &str) -> String {
    format!("{part}/sums")
}

/// Returns the manifest if the store needs no object for it.
pub(super) fn implied(stored: &Stored) -> Option<Manifest> {
    Manifest::implied(stored.id.part, stored.checksum?)
}

/// Returns the run and the kind that a key belongs to.
pub(super) fn owner(key: &str) -> Option<(RunId, Part)> {
    let mut names = key.split('/').skip(2);
    let (run, kind) = (names.next()?.parse().ok()?, names.next()?);
    Some((run, Part::ALL.into_iter().find(|&part| word(part) == kind)?))
}

/// Lists the objects that a part must have, with their sizes if the record determines them.
pub(super) fn objects(
    cluster: &str,
    stored: &Stored,
) -> impl Iterator<Item = (String, Option<u64>)> {
    let (folder, bytes) = (part(cluster, stored), stored.checksum.map(|it| it.bytes));
    let manifest = implied(stored).is_none().then(|| (segment_key(&sums(&folder), 0), None));
    let content = segments(bytes.unwrap_or(0))
        .map(move |(at, range)| (segment_key(&folder, at), bytes.map(|_| range.end - range.start)));
    content.chain(manifest)
}

/// Returns whether a listing shows all objects of a part.
pub(super) fn is_whole(cluster: &str, stored: &Stored, listed: &BTreeMap<String, u64>) -> bool {
    objects(cluster, stored)
        .all(|(key, size)| listed.get(&key).is_some_and(|found| size.is_none_or(|it| it == *found)))
}

/// Hashes an object. The XOR of such hashes stands for a listing in memory.
pub(super) fn fingerprint(key: &str, size: Option<u64>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, size.filter(|_| !key.contains("/sums/"))).hash(&mut hasher);
    hasher.finish()
}
