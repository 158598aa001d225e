mod damage;
mod world;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use super::*;
use crate::platform::kv::{ALL, SledStore, scan};
use crate::sim_disk::random;
use quorate_test_support::size::short_or_full;
use world::{Model, SMALL, Workload, World, contents, run};

/// An upgraded store with `count` runs, all in segments except for the last few.
fn filled(count: u32) -> (World, TieredStore) {
    let world = World::default();
    let store = world.open().unwrap();
    store.upgrade().unwrap();
    for number in 0..count {
        store.tree("runs").unwrap().insert(&number.to_be_bytes(), value(number)).unwrap();
        store.0.compact().unwrap();
    }
    store.sync().unwrap();
    (world, store)
}

fn value(number: u32) -> Vec<u8> {
    format!("the value of run {number}").into_bytes()
}

fn stored_bytes(world: &World) -> usize {
    world.disk.image().values().map(Vec::len).sum()
}

fn open_real(dir: &Path) -> TieredStore {
    let sizes = Sizes { block: 256, buffer: 16 << 10 };
    TieredStore::open_in(Box::new(HistoryFolder(dir.to_owned())), sizes).unwrap()
}

/// Retries while sled's threads still hold the lock of a store that was dropped.
fn reopen<T, E: fmt::Debug>(open: impl Fn() -> Result<T, E>) -> T {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        match open() {
            Ok(opened) => return opened,
            Err(error) if Instant::now() > deadline => panic!("{error:?}"),
            Err(error) => assert!(format!("{error:?}").contains("acquire lock"), "{error:?}"),
        }
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn random_operations_match_a_model() {
    for seed in 1..=12 {
        let mut world = World::default();
        for plain in [50 * (seed % 3), 0, 0] {
            let workload = Workload::new(world.open().unwrap(), &world, 2 * seed as u64);
            run(&workload, plain, 500).unwrap();
            let workload = workload.lock().unwrap();
            assert_eq!(contents(&*workload.store).unwrap(), workload.model, "seed {seed}");
            workload.store.sync().unwrap();
            world = world.restarted_with(world.disk.image());
            assert_eq!(contents(&world.open().unwrap()).unwrap(), workload.model, "seed {seed}");
        }
    }
}

#[test]
fn power_cut_at_any_step_leaves_a_prefix_with_all_synced_changes() {
    for (seed, plain) in short_or_full(vec![(4, 40)], vec![(2, 0), (4, 40)]) {
        let mut world = World::default();
        world.past = Some(Arc::default());
        let workload = Workload::new(world.open().unwrap(), &world, seed);
        run(&workload, plain, 140).unwrap();
        world.change(|_| ());
        let (workload, mut random) = (workload.lock().unwrap(), random(seed));
        assert!(workload.store.0.layers().plain.is_none());
        let created = workload.store.0.next_number.load(Ordering::Relaxed);
        assert!(created > world.disk.image().len() as u64 + 4, "segments were merged");
        let past = world.past.as_ref().unwrap().lock().unwrap();
        let mut images = (usize::MAX, Vec::new());
        for (files, next) in past.iter().zip(&past[1..]) {
            for time in files.time..=next.time {
                if images.0 != time {
                    images = (time, world.disk.cut_at(time, &mut random));
                }
                let any = usize::try_from(random()).unwrap() % images.1.len();
                let (kept, lost) = (files.now.clone(), files.durable.clone());
                let mixed = [lost[0].clone(), kept[1].clone()];
                for (stores, image) in [(kept, 0), (lost, any), (mixed, any)] {
                    let after = World::after(files, stores, images.1[image].clone());
                    assert_recovers(&after, &workload.models[files.survivors()]);
                }
            }
        }
    }
}

/// Asserts that the store has one of the `expected` contents, also after it has resumed its work.
fn assert_recovers(world: &World, expected: &[Model]) {
    let store = world.open().unwrap();
    let found = contents(&store).unwrap();
    assert!(expected.contains(&found), "{found:?}");
    assert!(!store.damage().exists());
    store.upgrade().unwrap();
    store.0.compact().unwrap();
    assert_eq!(contents(&store).unwrap(), found);
    assert_eq!(world.disk.image().len(), store.0.layers().segments.len(), "no file is left over");
    assert!(world.files().now[0].is_empty(), "the plain store is deleted");
}

#[test]
fn failure_of_any_disk_operation_loses_nothing_that_was_synced() {
    let mut failures = 0;
    for failing in 1..80 {
        let mut world = World::default();
        world.past = Some(Arc::default());
        world.disk.fail_try(failing);
        let workload = Workload::new(world.open().unwrap(), &world, 6);
        failures += usize::from(run(&workload, 20, 150).is_err());
        let workload = workload.lock().unwrap();
        assert_eq!(contents(&*workload.store).unwrap(), workload.model);
        let after = world.restarted_with(world.disk.image());
        assert_recovers(&after, &workload.models[world.files().survivors()]);
    }
    assert!(failures > 30, "only {failures} operations failed");
}

#[test]
fn failed_fsync_in_the_background_refuses_later_writes_and_syncs() {
    let world = World::default();
    let store = TieredStore::open_in(Box::new(world.clone()), SMALL).unwrap();
    store.upgrade().unwrap();
    world.disk.fail_sync(1);
    let runs = store.tree("runs").unwrap();
    // A writer that is far enough ahead waits for the background thread.
    let written = (0..1_000_u32).try_for_each(|run| runs.insert(&run.to_be_bytes(), value(run)));
    assert_eq!(store.sync(), Err(written.unwrap_err()));
}

#[test]
fn full_disk_postpones_sealing_but_not_writes_or_syncs() {
    let (world, store) = filled(20);
    let (runs, before) = (store.tree("runs").unwrap(), world.disk.image());
    world.disk.fill(true);
    (20..40_u32).for_each(|run| runs.insert(&run.to_be_bytes(), value(run)).unwrap());
    assert_eq!(store.0.compact().unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!(world.disk.image(), before, "the partial file is deleted");
    runs.remove(&30_u32.to_be_bytes()).unwrap();
    store.sync().unwrap();
    let expected = contents(&store).unwrap();
    assert_eq!(expected.len(), 39);
    assert_recovers(&world.restarted_with(before), std::slice::from_ref(&expected));

    let endless = (0..1_000).try_for_each(|_| runs.insert(&0_u32.to_be_bytes(), value(0)));
    assert!(endless.unwrap_err().0.contains("the disk is full"), "the buffer is bounded");
    world.disk.fill(false);
    store.0.compact().unwrap();
    runs.insert(&0_u32.to_be_bytes(), value(0)).unwrap();
    assert_recovers(&world.restarted_with(world.disk.image()), &[expected]);
}

#[test]
fn segments_stay_few_and_shrink_after_deletions() {
    let (world, store) = filled(2_000);
    let (runs, full) = (store.tree("runs").unwrap(), stored_bytes(&world));
    assert!((2..=15).contains(&world.disk.image().len()), "{:?}", world.disk.image().keys());
    world.files().lacks_room = true;
    for run in 0..1_800_u32 {
        runs.remove_sized(&run.to_be_bytes(), value(run).len()).unwrap();
        store.0.compact().unwrap();
    }
    assert!(stored_bytes(&world) > full, "a merge waits for disk space");
    world.files().lacks_room = false;
    store.0.compact().unwrap();
    assert!(stored_bytes(&world) < full / 8, "{} of {full}", stored_bytes(&world));
    assert_eq!(runs.range(ALL).count(), 200);
    runs.clear().unwrap();
    store.0.compact().unwrap();
    assert_eq!((stored_bytes(&world), runs.range(ALL).count()), (0, 0));
}

#[test]
fn journal_stays_small_when_every_write_is_synced() {
    let (world, store) = filled(0);
    for run in 0..200 {
        store.tree("meta").unwrap().insert(b"durable", value(run)).unwrap();
        store.sync().unwrap();
        store.0.compact().unwrap();
    }
    assert!(world.files().now[1].len() <= 2, "{:?}", world.files().now[1]);
}

#[test]
fn store_opens_again_when_the_damage_was_transient() {
    let (world, store) = filled(20);
    let expected = contents(&store).unwrap();
    world.disk.spoil();
    assert!(store.check().is_err());
    world.disk.spoil();
    assert_recovers(&world, &[expected]);
}

#[test]
fn lost_plain_store_is_refused_before_its_conversion() {
    let world = World::default();
    let store = world.open().unwrap();
    store.tree("runs").unwrap().insert(b"old", value(0)).unwrap();
    store.upgrade().unwrap();
    world.delete_plain().unwrap();
    assert!(world.open().unwrap_err().to_string().contains("incomplete"));
}

#[test]
fn partly_unreadable_plain_store_stays_in_use() {
    let world = World::default();
    let store = world.open().unwrap();
    let runs = store.tree("runs").unwrap();
    runs.insert(b"old", value(0)).unwrap();
    world.files().unreadable = Some("deeds");
    store.upgrade().unwrap();
    for run in 0..50_u32 {
        runs.insert(&run.to_be_bytes(), value(run)).unwrap();
        store.0.compact().unwrap();
    }
    store.sync().unwrap();
    assert_eq!((runs.get(b"old").unwrap(), runs.range(ALL).count()), (Some(value(0)), 51));
    world.files().unreadable = None;
    assert_recovers(&world, &[contents(&store).unwrap()]);
}

#[test]
fn folder_is_plain_sled_until_the_upgrade_and_is_then_converted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_real(dir.path());
    for (run, name) in (0..2_000_u32).zip(TREES.iter().cycle()) {
        store.tree(name).unwrap().insert(&run.to_be_bytes(), value(run)).unwrap();
    }
    store.sync().unwrap();
    let mut expected = contents(&store).unwrap();
    drop(store);
    assert_eq!(contents(&reopen(|| SledStore::open(dir.path()))).unwrap(), expected);

    let store = reopen(|| TieredStore::open(dir.path()));
    store.upgrade().unwrap();
    store.tree("runs").unwrap().remove(&0_u32.to_be_bytes()).unwrap();
    expected.remove(&("runs".to_owned(), 0_u32.to_be_bytes().to_vec())).unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    while std::fs::read_dir(dir.path()).unwrap().count() > 3 {
        assert_eq!(contents(&store).unwrap(), expected);
        assert!(Instant::now() < deadline, "the plain store was not deleted");
    }
    store.sync().unwrap();
    drop(store);
    assert_eq!(contents(&reopen(|| TieredStore::open(dir.path()))).unwrap(), expected);
}

#[test]
fn readers_see_every_earlier_write_while_segments_are_sealed_and_merged() {
    const RUNS: usize = 3_000;
    let dir = tempfile::tempdir().unwrap();
    let (store, written) = (open_real(dir.path()), AtomicUsize::new(0));
    store.upgrade().unwrap();
    let runs = store.tree("runs").unwrap();
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for run in 0..RUNS {
                runs.insert(&run.to_be_bytes(), run.to_le_bytes().to_vec()).unwrap();
                written.store(run + 1, Ordering::Release);
            }
        });
        while !writer.is_finished() {
            let before = written.load(Ordering::Acquire);
            let found: Vec<_> = scan(&*runs, &[0]).map(|pair| pair.unwrap().1).collect();
            assert!(found.len() >= before);
            assert!(found.iter().enumerate().all(|(run, value)| *value == run.to_le_bytes()));
            assert!(before == 0 || runs.contains(&(before / 2).to_be_bytes()).unwrap());
        }
    });
    assert_eq!(runs.range(ALL).count(), RUNS);
    assert!(!store.0.layers().segments.is_empty());
}

/// Never change these bytes: later releases must read the files of this one.
#[test]
fn stored_format_is_stable() {
    const CATALOG: &str = "0100000100dc01fb01";
    const CHANGES: &str = "\
        19000000f00a052400000000097468652076616c7565206f662072756e2039";
    const SEGMENT: &str = "\
        51525448495354310108082100c4000023221efa1b177e4b000000300524000100f2037468652076616c7565\
        206f662072756e203019001d0119001231190018021900602072756e20320474012e42a0094001802c101800\
        44fc9f86124b000000f20a052400000000037468652076616c7565206f662072756e203319001d0419001234\
        190018051900602072756e2035341176f0614000a050830104184088b6ff49c94b000000f20a052400000000\
        067468652076616c7565206f662072756e203619001d0719001237190018081900602072756e20389547bd14\
        e101000f370500000000020f380500000000050f380500000000085327b243";
    let (written, store) = filled(10);
    let world = written.restarted_with([(segment::file_name(0), unhex(SEGMENT))].into());
    world.files().now[1] = Model::from([
        (("catalog".to_owned(), b"current".to_vec()), unhex(CATALOG)),
        (("changes".to_owned(), vec![0; 8]), unhex(CHANGES)),
    ]);
    world.files().mirror.clear();
    let pinned = world.open().unwrap();
    for run in 0..10_u32 {
        let found = pinned.tree("runs").unwrap().get(&run.to_be_bytes());
        assert_eq!(found.unwrap(), Some(value(run)));
    }
    assert_eq!(contents(&pinned).unwrap(), contents(&store).unwrap());
}

#[test]
fn format_of_the_mirror_is_stable() {
    let mirror = filled(10).0.files().mirror.clone();
    // The segment's `index_at` and `length` depend on how well the library compresses.
    let expected = "02090100000100dd01fc011f\
                    19000000f00a052400000000097468652076616c7565206f662072756e2039";
    let checksum = crc32c::crc32c(&unhex(expected)).to_le_bytes();
    assert_eq!(hex::encode(mirror), format!("{expected}{}", hex::encode(checksum)));
}

fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text).unwrap()
}
