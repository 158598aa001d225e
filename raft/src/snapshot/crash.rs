//! Crash tests: after a power cut, I/O error or corruption, a snapshot under its final name is
//! either complete or rejected.

use openraft::vote::RaftLeaderId as _;
use quorate_model::command::MintNodeId;
use quorate_model::{Command, Entry, IdempotencyKey, LogIndex, Request, State, UnixMs};

use super::*;
use crate::sim_disk::{Image, SimDisk, random};
use crate::types::LeaderId;

/// The number of consecutive snapshots taken. Two are retained.
const TAKEN: u64 = 4;

/// A state that is unique to `index`.
fn state_at(index: u64) -> State {
    let mut state = State::default();
    let key = IdempotencyKey { key: format!("key {index}"), request_hash: index };
    let request = Request { key: Some(key), ..Command::MintNodeId(MintNodeId {}).into() };
    let entry = Entry { proposed_at: UnixMs(1_000 + index), requests: vec![request] };
    state.apply(LogIndex(index), entry);
    state
}

fn meta_at(index: u64) -> SnapshotMeta {
    let last_log_id = Some(LogId { leader_id: LeaderId::new(1, 1), index });
    SnapshotMeta { last_log_id, ..SnapshotMeta::default() }
}

fn open(disk: &SimDisk) -> io::Result<SnapshotStore> {
    SnapshotStore::open_on(Arc::new(disk.clone()))
}

/// Takes a snapshot at `index` and deletes the obsolete ones.
fn take(store: &SnapshotStore, index: u64) -> io::Result<()> {
    store.write(&meta_at(index), &state_at(index))?;
    store.retain(0).map(drop)
}

fn read(file: &SnapshotFile) -> io::Result<(u64, State)> {
    let mut reader = SnapshotReader::open(file)?;
    let index = reader.meta()?.last_log_id.map_or(0, |id| id.index);
    let state = reader.state()?;
    reader.end()?;
    Ok((index, state))
}

/// Asserts that every snapshot on `disk` is complete and that the newest is at `least` or later.
/// Returns the index of the newest.
#[track_caller]
fn assert_intact(disk: &SimDisk, least: u64, when: &str) -> u64 {
    let store = open(disk).unwrap_or_else(|error| panic!("{when}: {error}"));
    let mut newest = 0;
    for (LogIndex(index), file) in store.list().unwrap() {
        let (found, state) = read(&file).unwrap_or_else(|error| panic!("{when}: {error}"));
        assert_eq!(found, index, "{when}");
        assert_eq!(state, state_at(index), "{when}");
        newest = newest.max(index);
    }
    assert!(newest >= least, "{when}: the newest is at {newest}");
    assert!(disk.image().keys().all(|name| name.ends_with(SUFFIX)), "{when}: leftovers");
    newest
}

#[test]
fn snapshots_survive_power_cut_at_any_point() {
    let disk = SimDisk::default();
    let store = open(&disk).unwrap();
    let mut taken = vec![(disk.time(), 0)];
    for index in 1..=TAKEN {
        take(&store, index).unwrap();
        taken.push((disk.time(), index));
    }
    let mut images = 0;
    for time in 0..=disk.time() {
        let least = taken.iter().rev().find(|(at, _)| *at <= time).map_or(0, |(_, index)| *index);
        for image in disk.cut_at(time, &mut random(time as u64)) {
            assert_intact(&SimDisk::new(image), least, &format!("cut at {time}"));
            images += 1;
        }
    }
    assert!(images > 150, "{images}");
}

#[test]
fn io_error_leaves_earlier_snapshots_intact() {
    let healthy = SimDisk::default();
    let store = open(&healthy).unwrap();
    (1..=TAKEN).for_each(|index| take(&store, index).unwrap());
    let mut failures = 0;
    for failing in 1..=healthy.tries() {
        let disk = SimDisk::default();
        disk.fail_try(failing);
        let mut last = 0;
        if let Ok(store) = open(&disk) {
            let failed = (1..=TAKEN).find(|&index| {
                let taken = store.write(&meta_at(index), &state_at(index));
                last = if taken.is_ok() { index } else { last };
                taken.is_err() || store.retain(0).is_err()
            });
            failures += usize::from(failed.is_some());
        }
        let when = format!("try {failing} failed");
        disk.fail_try(0);
        for image in disk.cut_at(disk.time(), &mut random(failing as u64)) {
            assert_intact(&SimDisk::new(image), last, &when);
        }
        // A restarted process sees the page cache and relies on what it reads there.
        let found = assert_intact(&disk, last, &when);
        for image in disk.cut_at(disk.time(), &mut random(failing as u64)) {
            assert_intact(&SimDisk::new(image), found, &format!("{when}, and the node came back"));
        }
    }
    assert!(failures > 15, "{failures}");
}

#[test]
fn retains_enough_snapshots_for_time_travel() {
    let store = open(&SimDisk::default()).unwrap();
    let take = |index| {
        store.write(&meta_at(index), &state_at(index)).unwrap();
        let purged = store.retain(100).unwrap().map_or(0, |index| index.0);
        let left: Vec<u64> = store.list().unwrap().iter().map(|(index, _)| index.0).collect();
        (purged, left)
    };
    assert_eq!(take(60), (0, vec![60]));
    assert_eq!(take(120), (0, vec![120, 60]));
    assert_eq!(take(160), (60, vec![160, 120, 60]));
    assert_eq!(take(300), (160, vec![300, 160]));
    // Frequent snapshots are capped in number.
    (301..308).for_each(|index| drop(take(index)));
    assert_eq!(take(308), (300, (300..=308).rev().collect()));
}

#[test]
fn full_disk_leaves_no_partial_snapshot() {
    let disk = SimDisk::default();
    let store = open(&disk).unwrap();
    take(&store, 1).unwrap();
    disk.fill(true);
    let refused = store.write(&meta_at(2), &state_at(2)).unwrap_err();
    assert!(crate::storage::is_full(&refused), "{refused}");
    assert_eq!(assert_intact(&disk, 1, "disk full"), 1);
    disk.fill(false);
    take(&store, 2).unwrap();
}

fn one_snapshot() -> (String, Vec<u8>) {
    let disk = SimDisk::default();
    take(&open(&disk).unwrap(), 7).unwrap();
    disk.image().pop_first().unwrap()
}

fn read_bytes(name: &str, bytes: Vec<u8>) -> io::Result<(u64, State)> {
    let store = open(&SimDisk::new(Image::from([(name.to_owned(), bytes)])))?;
    read(&store.list()?.remove(0).1)
}

#[test]
fn rejects_truncated_snapshot() {
    let (name, bytes) = one_snapshot();
    assert!(read_bytes(&name, bytes.clone()).is_ok());
    for length in 0..bytes.len() {
        assert!(read_bytes(&name, bytes[..length].to_vec()).is_err(), "{length} bytes");
    }
}

#[test]
fn every_flipped_bit_is_refused() {
    let (name, bytes) = one_snapshot();
    for bit in 0..bytes.len() * 8 {
        let mut bytes = bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(read_bytes(&name, bytes).is_err(), "bit {bit}");
    }
}

/// A resent snapshot can arrive before the previous one is installed.
#[test]
fn keeps_snapshots_newer_than_installed_one() {
    let disk = SimDisk::default();
    let store = open(&disk).unwrap();
    let files: Vec<_> =
        (1..=3).map(|index| store.write(&meta_at(index), &state_at(index)).unwrap()).collect();
    store.retain_from(&files[1]).unwrap();
    let left: Vec<u64> = store.list().unwrap().iter().map(|(index, _)| index.0).collect();
    assert_eq!(left, [3, 2]);
}
