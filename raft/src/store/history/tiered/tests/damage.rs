//! Damage to each kind of file costs only the damaged block, and a loss is always reported.

use super::*;

/// The records in one block of a [`filled`] store.
const BLOCK_RECORDS: usize = 3;

/// Returns the number of lost records, after refilling them and rewriting the damaged files.
fn heal(world: &World, expected: &Model) -> usize {
    let store = world.open().unwrap();
    let (runs, found) = (store.tree("runs").unwrap(), contents(&store).unwrap());
    assert!(found.iter().all(|(key, value)| expected[key] == *value));
    assert!(found == *expected || store.damage().findings().trees.has("runs"), "a silent loss");
    for (key, value) in expected {
        assert_eq!(runs.get(&key.1).unwrap().as_ref(), found.get(key));
        if !found.contains_key(key) {
            runs.insert(&key.1, value.clone()).unwrap();
        }
    }
    store.scrub(&mut |_| true);
    store.sync().unwrap();
    store.damage().clear(store.damage().findings());
    store.0.compact().unwrap();
    let restarted = world.restarted_with(world.disk.image()).open().unwrap();
    assert_eq!((restarted.check(), &contents(&restarted).unwrap()), (Ok(()), expected));
    expected.len() - found.len()
}

#[test]
fn flip_in_any_byte_of_a_segment_costs_at_most_one_block() {
    let (world, store) = filled(20);
    let (expected, image) = (contents(&store).unwrap(), world.disk.image());
    for (name, at) in image.iter().flat_map(|(name, it)| (0..it.len()).map(move |at| (name, at))) {
        let mut image = image.clone();
        image.get_mut(name).unwrap()[at] ^= 0x10;
        let world = world.restarted_with(image);
        let store = world.open().unwrap();
        assert!(store.check().unwrap_err().0.contains(name));
        assert_eq!(store.damage().exists(), contents(&store).unwrap() != expected);
        assert!(heal(&world, &expected) <= BLOCK_RECORDS, "{name} at {at}");
    }
}

#[test]
fn truncated_missing_or_swapped_segment_costs_only_its_absent_blocks() {
    let (world, store) = filled(20);
    let (expected, image) = (contents(&store).unwrap(), world.disk.image());
    let (name, bytes) = image.first_key_value().unwrap();
    let with = |bytes: Option<&[u8]>| {
        let mut image = image.clone();
        image.remove(name);
        image.extend(bytes.map(|bytes| (name.clone(), bytes.to_vec())));
        heal(&world.restarted_with(image), &expected)
    };
    let mut losses: Vec<_> = (0..bytes.len()).map(|length| with(Some(&bytes[..length]))).collect();
    losses.dedup();
    assert_eq!(losses, [9, 6, 3, 0]);
    assert_eq!([with(None), with(image.values().next_back().map(Vec::as_slice))], [9, 9]);
}

#[test]
fn either_copy_of_the_journal_restores_the_other() {
    let (world, store) = filled(20);
    let outdated = world.files().durable[1].clone();
    store.tree("runs").unwrap().insert(b"new", value(0)).unwrap();
    store.sync().unwrap();
    let (expected, files) = (contents(&store).unwrap(), world.files().clone());
    let after = |damage: &dyn Fn(&mut world::Files)| {
        let world = world.restarted_with(world.disk.image());
        damage(&mut world.files());
        heal(&world, &expected)
    };
    for key in files.durable[1].keys() {
        assert_eq!(after(&|files| drop(files.now[1].remove(key))), 0);
    }
    assert_eq!(after(&|files| files.now[1] = outdated.clone()), 0);
    for at in 0..files.mirror.len() {
        assert_eq!(after(&|files| files.mirror[at] ^= 0x10), 0);
    }
    let both = after(&|files| (files.now[1], files.mirror) = Default::default());
    assert_eq!(both, 3, "the segments outlive both copies");
}

#[test]
fn power_cut_at_any_step_of_a_rewrite_neither_adds_nor_hides_a_loss() {
    let (world, store) = filled(20);
    let (expected, mut image) = (contents(&store).unwrap(), world.disk.image());
    image.values_mut().next().unwrap()[40] ^= 1;
    let mut world = world.restarted_with(image);
    world.past = Some(Arc::default());
    world.change(|files| (files.now[1], files.durable[1]) = Default::default());
    assert_eq!(heal(&world, &expected), BLOCK_RECORDS);
    world.change(|_| ());
    let (past, mut random) = (world.past.as_ref().unwrap().lock().unwrap(), random(1));
    for (files, next) in past.iter().zip(&past[1..]) {
        for image in (files.time..=next.time).flat_map(|time| world.disk.cut_at(time, &mut random))
        {
            let after = World::after(files, files.durable.clone(), image);
            assert!(heal(&after, &expected) <= BLOCK_RECORDS);
        }
    }
}

#[test]
fn merge_keeps_a_damaged_segment_until_the_loss_is_repaired() {
    let (world, store) = filled(20);
    let name = world.disk.image().into_keys().next().unwrap();
    Disk::open(&world.disk, &name).unwrap().truncate(10).unwrap();
    for run in 20..200_u32 {
        store.tree("runs").unwrap().insert(&run.to_be_bytes(), value(run)).unwrap();
        store.0.compact().unwrap();
    }
    assert!(store.damage().exists() && world.disk.image().contains_key(&name));
    assert!(world.disk.image().len() < 10, "newer segments are still merged");
}
