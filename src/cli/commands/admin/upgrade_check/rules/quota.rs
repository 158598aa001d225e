//! Namespaces whose quota of stored bytes covers more files.

use std::collections::BTreeMap;

use quorate_wire::view::{NamespaceView, rounded_size};

use super::super::inventory::Unread;
use super::{Hit, Inventory, Subject, Workflow};

pub(crate) fn project_files(all: &Inventory<'_>) -> Vec<(Subject, Hit)> {
    let named = |it: &NamespaceView| {
        Some((Subject::setting("namespace", it.name.as_str()), check(all, it)?))
    };
    all.contents.namespaces.iter().filter_map(named).collect()
}

fn check(all: &Inventory<'_>, namespace: &NamespaceView) -> Option<Hit> {
    let (name, quota) = (&namespace.name, namespace.quotas.stored_bytes?);
    let (bundles, mut sizes) = (all.contents.bundles_over_quota.get(name)?, BTreeMap::new());
    for listing in bundles.iter().filter_map(|bundle| all.contents.listings.get(&bundle.id)) {
        match listing {
            Ok(files) => sizes.extend(files.iter().map(|file| (&file.sha256, file.size))),
            Err(reason) => all.add_unread(Unread::new(format!("namespace {name}"), reason)),
        }
    }
    // A node counts parts of files, so its number is about between these two.
    let largest = bundles.iter().map(|bundle| bundle.size).max()?;
    let unique = largest.max(sizes.values().sum());
    let reason = format!(
        "its project files have {} and its quota is {}, so uploads are refused",
        rounded_size(unique),
        rounded_size(quota)
    );
    let fix =
        format!("raise the quota with `quorate namespace set {name} --max-stored-bytes SIZE`");
    if largest >= quota {
        return Some(Hit::affected(reason, fix));
    }
    (unique >= quota).then(|| Hit::undecided(reason + " unless large files share content", fix))
}

pub(crate) fn is_limited(all: &Inventory<'_>, workflow: &Workflow) -> bool {
    let mut limited = all.contents.namespaces.iter().filter(|it| it.quotas.stored_bytes.is_some());
    limited.any(|namespace| workflow.stored.name.is_in(&namespace.name))
}
