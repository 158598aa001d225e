//! A simulated folder that records every state that a crash could leave, and a random workload.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use super::super::folder::Folder;
use super::super::{Sizes, TREES, TieredStore, Worker};
use crate::error::HistoryError;
use crate::platform::disk::{Disk, DiskFile};
use crate::platform::kv::{ALL, Pair, Range, Store, Tree};
use crate::sim_disk::{Image, SimDisk, random};

pub(super) const SMALL: Sizes = Sizes { block: 64, buffer: 1024 };

/// The contents of a store, by tree and key.
pub(super) type Model = BTreeMap<(String, Vec<u8>), Vec<u8>>;

pub(super) fn contents(store: &dyn Store) -> Result<Model, HistoryError> {
    let mut model = Model::new();
    for name in TREES {
        for pair in store.tree(name)?.range(ALL) {
            let (key, value) = pair?;
            model.insert((name.to_owned(), key), value);
        }
    }
    Ok(model)
}

const PLAIN: usize = 0;
const RECENT: usize = 1;

/// Everything but the segments, at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    /// The plain store and the store of the journal.
    pub(super) now: [Model; 2],
    pub(super) durable: [Model; 2],
    is_tiered: bool,
    pub(super) mirror: Vec<u8>,
    pub(super) lacks_room: bool,
    /// Denies the conversion its disk space, so that segments are merged above the plain store.
    keeps_plain: bool,
    /// Scans of this tree panic, as sled does on a corrupt page.
    pub(super) unreadable: Option<&'static str>,
    /// The number of operations on the segments' disk so far.
    pub(super) time: usize,
    /// The numbers of the last synced write and of the last write that has begun.
    synced: usize,
    written: usize,
}

impl Files {
    /// The numbers of writes that may have survived a crash.
    pub(super) fn survivors(&self) -> RangeInclusive<usize> {
        self.synced..=self.written
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct World {
    pub(super) disk: SimDisk,
    files: Arc<Mutex<Files>>,
    /// The files after each change, if they are recorded.
    pub(super) past: Option<Arc<Mutex<Vec<Files>>>>,
    /// Continues whenever a segment is created or a merge pauses.
    workload: Arc<Mutex<Weak<Mutex<Workload>>>>,
}

impl World {
    /// The world after a crash that left `stores` and `image`.
    pub(super) fn after(files: &Files, stores: [Model; 2], image: Image) -> Self {
        let files =
            Files { now: stores.clone(), durable: stores, keeps_plain: false, ..files.clone() };
        Self { disk: SimDisk::new(image), files: Arc::new(Mutex::new(files)), ..Self::default() }
    }

    pub(super) fn restarted_with(&self, image: Image) -> Self {
        let files = self.files();
        Self::after(&files, files.durable.clone(), image)
    }

    pub(super) fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap()
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Files)) {
        let mut files = self.files();
        change(&mut files);
        files.time = self.disk.time();
        self.past.iter().for_each(|past| past.lock().unwrap().push(files.clone()));
    }

    fn continue_workload(&self, steps: usize) {
        let Some(workload) = self.workload.lock().unwrap().upgrade() else { return };
        // A failure of the store is reported by the call that is compacting.
        let _ = (0..steps).try_for_each(|_| workload.lock().unwrap().step());
    }

    /// Opens the store without a background thread.
    pub(super) fn open(&self) -> io::Result<TieredStore> {
        let store = TieredStore::open_in(Box::new(self.clone()), SMALL)?;
        store.0.state().worker = Worker::Manual;
        Ok(store)
    }
}

impl Folder for World {
    fn plain(&self) -> io::Result<Arc<dyn Store>> {
        Ok(Arc::new(Memory { world: self.clone(), store: PLAIN, tree: String::new() }))
    }

    fn converted_bytes(&self) -> u64 {
        u64::MAX
    }

    fn delete_plain(&self) -> io::Result<()> {
        self.change(|files| (files.now[PLAIN], files.durable[PLAIN]) = Default::default());
        Ok(())
    }

    fn recent(&self) -> io::Result<Arc<dyn Store>> {
        Ok(Arc::new(Memory { world: self.clone(), store: RECENT, tree: String::new() }))
    }

    fn is_tiered(&self) -> bool {
        self.files().is_tiered
    }

    fn segments(&self) -> io::Result<Arc<dyn Disk>> {
        self.change(|files| files.is_tiered = true);
        Ok(Arc::new(self.clone()))
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.continue_workload(1);
        let files = self.files();
        !(files.lacks_room || (files.keeps_plain && bytes == self.converted_bytes()))
    }

    fn delete_recent(&self) -> io::Result<()> {
        self.change(|files| (files.now[RECENT], files.durable[RECENT]) = Default::default());
        Ok(())
    }

    fn mirror(&self) -> io::Result<Vec<u8>> {
        Ok(self.files().mirror.clone())
    }

    fn write_mirror(&self, bytes: &[u8]) -> io::Result<()> {
        self.change(|files| files.mirror = bytes.to_vec());
        Ok(())
    }
}

impl Disk for World {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.continue_workload(4);
        self.disk.create(name)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.disk.delete(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.disk.sync_directory()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }
}

/// A store or a tree of a [`World`].
#[derive(Clone, Debug)]
struct Memory {
    world: World,
    store: usize,
    tree: String,
}

impl Memory {
    fn key(&self, key: &[u8]) -> (String, Vec<u8>) {
        (self.tree.clone(), key.to_vec())
    }
}

impl Store for Memory {
    fn tree(&self, name: &str) -> Result<Box<dyn Tree>, HistoryError> {
        Ok(Box::new(Self { tree: name.to_owned(), ..self.clone() }))
    }

    fn sync(&self) -> Result<(), HistoryError> {
        self.world.change(|files| files.durable[self.store] = files.now[self.store].clone());
        Ok(())
    }
}

impl Tree for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, HistoryError> {
        Ok(self.world.files().now[self.store].get(&self.key(key)).cloned())
    }

    fn contains(&self, key: &[u8]) -> Result<bool, HistoryError> {
        Ok(self.get(key)?.is_some())
    }

    fn insert(&self, key: &[u8], value: Vec<u8>) -> Result<(), HistoryError> {
        self.world.change(|files| drop(files.now[self.store].insert(self.key(key), value)));
        Ok(())
    }

    fn remove(&self, key: &[u8]) -> Result<(), HistoryError> {
        self.world.change(|files| drop(files.now[self.store].remove(&self.key(key))));
        Ok(())
    }

    fn clear(&self) -> Result<(), HistoryError> {
        self.range(ALL).try_for_each(|pair| self.remove(&pair?.0))
    }

    fn range(&self, range: Range) -> Box<dyn Iterator<Item = Pair> + Send> {
        if self.world.files().unreadable == Some(&self.tree) {
            return Box::new(std::iter::from_fn(|| panic!("a page is damaged")));
        }
        let pairs = pairs_in(&self.world.files().now[self.store], &self.tree, &range);
        Box::new(pairs.into_iter().map(Ok))
    }
}

fn pairs_in(model: &Model, name: &str, range: &Range) -> Vec<(Vec<u8>, Vec<u8>)> {
    let found = model.iter().filter(|((tree, key), _)| tree == name && range.contains(key));
    found.map(|((_, key), value)| (key.clone(), value.clone())).collect()
}

/// Random operations on a store, whose reads are compared with a model.
pub(super) struct Workload {
    pub(super) store: Arc<TieredStore>,
    world: World,
    random: Box<dyn FnMut() -> u64 + Send>,
    pub(super) model: Model,
    /// The model after each write, if the world records its past.
    pub(super) models: Vec<Model>,
}

impl Workload {
    pub(super) fn new(store: TieredStore, world: &World, seed: u64) -> Arc<Mutex<Self>> {
        let model = contents(&store).unwrap();
        let (store, random, models) =
            (Arc::new(store), Box::new(random(seed)), vec![model.clone()]);
        let workload = Self { store, world: world.clone(), random, model, models };
        let workload = Arc::new(Mutex::new(workload));
        *world.workload.lock().unwrap() = Arc::downgrade(&workload);
        workload
    }

    pub(super) fn step(&mut self) -> Result<(), HistoryError> {
        // These include the first and the last tree.
        let name = TREES[3 * self.below(3)];
        let (tree, key) = (self.store.tree(name)?, self.key());
        let place = (name.to_owned(), key.clone());
        match self.below(21) {
            0..10 => {
                let length = [0, 5, 20, 2 * SMALL.block][self.below(4)];
                let value = (self.random)().to_le_bytes().repeat(length)[..length].to_vec();
                self.expect(|model| drop(model.insert(place, value.clone())));
                tree.insert(&key, value)?;
            }
            10..14 => {
                let bytes = self.model.get(&place).map_or(0, Vec::len);
                self.expect(|model| drop(model.remove(&place)));
                tree.remove_sized(&key, bytes)?;
            }
            14..17 => {
                assert_eq!(tree.get(&key)?.as_ref(), self.model.get(&place));
                assert_eq!(tree.contains(&key)?, self.model.contains_key(&place));
            }
            17..19 => {
                let range = (self.bound(), self.bound());
                let found = tree.range(range.clone()).collect::<Result<Vec<_>, _>>()?;
                assert_eq!(found, pairs_in(&self.model, name, &range), "{range:?}");
            }
            _ => {
                self.store.sync()?;
                self.world.change(|files| files.synced = files.written);
            }
        }
        Ok(())
    }

    fn expect(&mut self, change: impl FnOnce(&mut Model)) {
        change(&mut self.model);
        self.models.extend(self.world.past.as_ref().map(|_| self.model.clone()));
        self.world.change(|files| files.written += 1);
    }

    fn below(&mut self, limit: usize) -> usize {
        usize::try_from((self.random)()).unwrap() % limit
    }

    /// Keys are short and often prefixes of each other, and include the empty key.
    fn key(&mut self) -> Vec<u8> {
        (0..self.below(5)).map(|_| [0, 7, u8::MAX][self.below(3)]).collect()
    }

    fn bound(&mut self) -> Bound<Vec<u8>> {
        match self.below(3) {
            0 => Bound::Included(self.key()),
            1 => Bound::Excluded(self.key()),
            _ => Bound::Unbounded,
        }
    }
}

/// Runs `steps` operations. Upgrades the store after `plain` of them, and then compacts regularly.
/// The conversion waits for twice as many more.
pub(super) fn run(workload: &Mutex<Workload>, plain: usize, steps: usize) -> Result<(), String> {
    let store = Arc::clone(&workload.lock().unwrap().store);
    for step in 0..steps {
        if step == plain {
            store.upgrade().map_err(|error| error.0)?;
        }
        workload.lock().unwrap().world.files().keeps_plain = step < 3 * plain;
        workload.lock().unwrap().step().map_err(|error| error.0)?;
        if step > plain && step % 7 == 0 {
            store.0.compact().map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}
