//! One pass over the folders of all namespaces: measures them, and deletes what must go.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use quorate_model::{LogIndex, Namespace};
use quorate_raft::ClusterId;
use quorate_runtime::protocol::allowance::{Allowance, Allowances};
use quorate_wire::view::NamespaceFiles;

use super::policy::{Cause, Place, Rules};
use super::tree::{Folder, Size, measure};
use super::unlinked;
use crate::isolation::{GUEST_HOME, GUEST_TEMPORARY, Isolator, NAMESPACES, Owner, owner_of};
use crate::project::Stager;
use crate::retention::trusts_deletions;
use crate::task::python::claim_unused;
use crate::workspace::{VENVS, Workspaces};

/// The folder in a home where most tools keep their caches.
const CACHE: &str = ".cache";

/// For how long an eviction is reported, so that monitoring sees it.
pub(super) const EVICTION_SHOWN: Duration = Duration::from_secs(5 * 60);

/// See the [module](self).
pub(crate) struct Sweeper {
    dir: PathBuf,
    isolator: Arc<Isolator>,
    workspaces: Arc<Workspaces>,
    stager: Arc<Stager>,
    /// The namespaces that a cluster has confirmed. If it later denies one, that one was deleted.
    confirmed: BTreeSet<(Owner, ClusterId)>,
    /// The last `cluster gc` of each namespace, with the bytes that it freed.
    collected: BTreeMap<Owner, (LogIndex, u64)>,
    evicted: Vec<(Owner, Instant, u64)>,
}

/// A file or a tree directly in a [`Place`].
struct Entry {
    parent: Arc<Folder>,
    name: OsString,
}

impl Sweeper {
    pub(crate) fn new(
        dir: PathBuf,
        isolator: Arc<Isolator>,
        workspaces: Arc<Workspaces>,
        stager: Arc<Stager>,
    ) -> Self {
        let (confirmed, collected, evicted) = Default::default();
        Self { dir, isolator, workspaces, stager, confirmed, collected, evicted }
    }

    /// Returns the files that stay. `full_disk` is the size of the disk, if it is full. Blocks.
    pub(super) fn sweep(
        &mut self,
        allowances: Option<&Allowances>,
        full_disk: Option<u64>,
    ) -> BTreeMap<Owner, NamespaceFiles> {
        let mut allowed = BTreeMap::new();
        if let Some(Allowances { cluster, namespaces }) = allowances {
            allowed.extend(namespaces.iter().filter_map(|(owner, it)| Some((owner, (*it)?))));
            self.confirmed.extend(allowed.keys().map(|&owner| (owner.clone(), *cluster)));
            let unknown = namespaces.iter().filter(|(_, allowance)| allowance.is_none());
            unknown.for_each(|(owner, _)| self.remove_deleted(owner, *cluster));
        }
        if full_disk.is_some() {
            self.stager.clear_cache();
        }
        self.evicted.retain(|(_, at, _)| at.elapsed() < EVICTION_SHOWN);
        let mut all = BTreeMap::new();
        for (owner, places) in self.places() {
            let allowance = allowed.get(&owner).copied().unwrap_or_default();
            all.insert(owner.clone(), self.tend(&owner, &places, allowance, full_disk));
        }
        let taken = self.workspaces.taken();
        let occupants = self.isolator.occupants().clone();
        let running = taken.iter().filter_map(|number| occupants.get(number));
        let held = full_disk.map(|_| unlinked::held_on(&self.dir)).unwrap_or_default();
        let size = |workspace: &Path| {
            let own = held.iter().filter(|(marker, _)| marker.starts_with(workspace));
            measure(workspace).bytes + own.map(|(_, bytes)| bytes).sum::<u64>()
        };
        let mut running: Vec<_> = running.map(|it| (size(&it.workspace), it)).collect();
        running.sort_by_key(|(bytes, _)| *bytes);
        for (bytes, occupant) in running {
            let files = all.entry(occupant.owner.clone()).or_default();
            files.task_bytes += bytes;
            files.largest_task = occupant.task;
        }
        all
    }

    fn guest_folders(&self) -> Vec<(Owner, OsString)> {
        let names = Folder::open(&self.dir.join(NAMESPACES)).map(|root| root.names());
        let owned = |name: OsString| Some((owner_of(name.to_str()?)?, name));
        names.unwrap_or_default().into_iter().filter_map(owned).collect()
    }

    /// Lists the places of each namespace. `default` has only Python environments here, which it
    /// shares with the trusted namespaces.
    fn places(&self) -> BTreeMap<Owner, Vec<(Place, PathBuf)>> {
        let names = Folder::open(&self.dir).map(|dir| dir.names()).unwrap_or_default();
        let venvs =
            names.into_iter().filter(|name| Path::new(name).file_prefix() == Some(VENVS.as_ref()));
        let venvs = venvs.map(|name| (Place::Python, self.dir.join(name))).collect();
        let mut all = BTreeMap::from([((Namespace::DEFAULT, LogIndex(0)), venvs)]);
        for (owner, name) in self.guest_folders() {
            let folder = self.dir.join(NAMESPACES).join(name);
            let places: &mut Vec<_> = all.entry(owner).or_default();
            places.push((Place::Temporary, folder.join(GUEST_TEMPORARY)));
            places.push((Place::Home, folder.join(GUEST_HOME)));
            places.push((Place::Python, folder.join(VENVS)));
        }
        all
    }

    fn remove_deleted(&mut self, owner: &Owner, cluster: ClusterId) {
        let folders: Vec<_> =
            self.guest_folders().into_iter().filter(|it| it.0 == *owner).collect();
        let is_confirmed = self.confirmed.contains(&(owner.clone(), cluster));
        if folders.is_empty() || !(is_confirmed || trusts_deletions(&self.dir, cluster)) {
            return;
        }
        for (_, name) in folders {
            match Folder::open(&self.dir.join(NAMESPACES)).and_then(|root| root.remove(&name)) {
                Ok(()) => tracing::info!(?name, "removed the folder of a deleted namespace"),
                Err(error) => tracing::warn!(?name, %error, "cannot remove a namespace's folder"),
            }
        }
        self.stager.clear_cache();
    }

    /// Returns when the oldest running attempt of a namespace began. An attempt that this agent has
    /// adopted may belong to any namespace, and may have any age.
    fn busy_since(&self, owner: &Owner, is_urgent: bool) -> Option<SystemTime> {
        let (taken, occupants) = (self.workspaces.taken(), self.isolator.occupants());
        let began = |number: &u32| match occupants.get(number) {
            Some(occupant) => (occupant.owner.0 == owner.0).then_some(occupant.began),
            None => (!is_urgent).then_some(SystemTime::UNIX_EPOCH),
        };
        taken.iter().filter_map(began).min()
    }

    fn tend(
        &mut self,
        owner: &Owner,
        places: &[(Place, PathBuf)],
        Allowance { quota, collection }: Allowance,
        full_disk: Option<u64>,
    ) -> NamespaceFiles {
        let (entries, mut sizes): (Vec<Entry>, Vec<_>) = list(places).into_iter().unzip();
        let rules = Rules {
            now: SystemTime::now(),
            quota,
            full_disk,
            busy_since: self.busy_since(owner, full_disk.is_some()),
            collected_after: collection.map(|(_, age)| Duration::from_millis(age.0)),
        };
        let mut removed = Vec::new();
        rules.apply(&sizes, |at, cause| {
            let is_gone = entries[at].remove(sizes[at].0);
            removed.extend(is_gone.then_some((at, cause)));
            is_gone
        });
        let mut collected = 0;
        for (at, cause) in removed {
            let (place, bytes) = (sizes[at].0, std::mem::take(&mut sizes[at].1.bytes));
            let (namespace, name) = (owner.0.as_str(), &entries[at].name);
            match cause {
                Cause::Expired => tracing::debug!(namespace, ?name, "a temporary file expired"),
                Cause::Collected => collected += bytes,
                Cause::Evicted => {
                    tracing::warn!(namespace, ?place, ?name, bytes, "deleted files to make room");
                    self.evicted.push((owner.clone(), Instant::now(), bytes));
                }
            }
        }
        let last = self.collected.entry(owner.clone()).or_default();
        if let Some((index, _)) = collection.filter(|(index, _)| *index != last.0) {
            *last = (index, collected);
            self.stager.clear_cache();
        }
        let sum = |wanted: &[Place]| {
            sizes.iter().filter(|it| wanted.contains(&it.0)).map(|it| it.1.bytes).sum()
        };
        NamespaceFiles {
            temporary_bytes: sum(&[Place::Temporary]),
            home_bytes: sum(&[Place::Home, Place::Cache]),
            python_bytes: sum(&[Place::Python]),
            evicted_bytes: self.evicted.iter().filter(|it| it.0 == *owner).map(|it| it.2).sum(),
            gc_index: last.0.0,
            gc_bytes: last.1,
            ..NamespaceFiles::default()
        }
    }
}

/// Measures the entries of some places.
fn list(places: &[(Place, PathBuf)]) -> Vec<(Entry, (Place, Size))> {
    let open = |(place, path): &(Place, PathBuf)| Some((*place, Folder::open(path).ok()?));
    let mut left: Vec<_> = places.iter().filter_map(open).collect();
    let mut all = Vec::new();
    while let Some((place, folder)) = left.pop() {
        let parent = Arc::new(folder);
        for name in parent.names() {
            if place == Place::Home
                && name == CACHE
                && let Ok(cache) = parent.enter(CACHE)
            {
                left.push((Place::Cache, cache));
                continue;
            }
            let size = measure(&parent.path().join(&name));
            all.push((Entry { parent: Arc::clone(&parent), name }, (place, size)));
        }
    }
    all
}

impl Entry {
    /// Returns whether the entry is gone. A Python environment stays while a task uses it.
    fn remove(&self, place: Place) -> bool {
        let environment = self.parent.enter(&self.name).ok().filter(|_| place == Place::Python);
        let lock = environment.map(|folder| claim_unused(&folder.path()));
        if matches!(lock, Some(None)) {
            return false;
        }
        let removed = self.parent.remove(&self.name);
        removed
            .inspect_err(|error| tracing::warn!(name = ?self.name, %error, "cannot delete"))
            .is_ok()
    }
}
