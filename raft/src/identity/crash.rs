//! Crash tests: after a power cut or I/O error, the identity file has its old or its new value.

use super::*;
use crate::sim_disk::{SimDisk, random};

const CHANGES: u64 = 5;

fn record(incarnation: u64) -> Record {
    let floor = incarnation.checked_sub(1);
    // The third change is an upgrade, so every cut and failure below also hits one.
    let format = if incarnation < 3 { FormatVersion::V1 } else { FormatVersion::V2 };
    Record { format, cluster: ClusterId(0xfeed), node: 3, incarnation, floor }
}

/// The incarnation stored on `disk`, or 0 if there is no identity.
#[track_caller]
fn stored_incarnation(disk: &SimDisk, when: &str) -> u64 {
    let found = read(disk).unwrap_or_else(|error| panic!("{when}: {error}"));
    let incarnation = found.map_or(0, |found| found.incarnation);
    assert!(found.is_none_or(|found| found == record(incarnation)), "{when}: {found:?}");
    incarnation
}

#[test]
fn identity_writes_are_atomic_and_durable_across_power_cuts() {
    let disk = SimDisk::default();
    let mut written = vec![(0, 0)];
    for incarnation in 1..=CHANGES {
        write(&disk, &record(incarnation)).unwrap();
        written.push((disk.time(), incarnation));
    }
    let mut images = 0;
    for time in 0..=disk.time() {
        let least = written.iter().rev().find(|(at, _)| *at <= time).map_or(0, |(_, last)| *last);
        for image in disk.cut_at(time, &mut random(time as u64)) {
            let found = stored_incarnation(&SimDisk::new(image), &format!("cut at {time}"));
            assert!((least..=least + 1).contains(&found), "cut at {time}: {found} after {least}");
            images += 1;
        }
    }
    assert!(images > 100, "{images}");
}

#[test]
fn restart_after_io_error_finds_valid_identity_and_makes_it_durable() {
    let healthy = SimDisk::default();
    (1..=CHANGES).for_each(|incarnation| write(&healthy, &record(incarnation)).unwrap());
    assert!(healthy.tries() > 20, "{}", healthy.tries());
    for failing in 1..=healthy.tries() {
        let (disk, when) = (SimDisk::default(), format!("try {failing} failed"));
        disk.fail_try(failing);
        let failed = (1..=CHANGES).find(|&next| write(&disk, &record(next)).is_err());
        let last = failed.expect("one of them fails") - 1;
        disk.fail_try(0);
        for image in disk.cut_at(disk.time(), &mut random(failing as u64)) {
            let found = stored_incarnation(&SimDisk::new(image), &when);
            assert!((last..=last + 1).contains(&found), "{when}: {found} after {last}");
        }
        // Every start writes the identity, regardless of what it read.
        let next = stored_incarnation(&disk, &when) + 1;
        write(&disk, &record(next)).unwrap();
        for image in disk.cut_at(disk.time(), &mut random(failing as u64)) {
            let when = format!("{when}, and the node came back");
            assert_eq!(stored_incarnation(&SimDisk::new(image), &when), next, "{when}");
        }
    }
}

#[test]
fn full_disk_keeps_previous_identity() {
    let disk = SimDisk::default();
    write(&disk, &record(1)).unwrap();
    disk.fill(true);
    let refused = io::Error::from(write(&disk, &record(2)).unwrap_err());
    assert!(crate::storage::is_full(&refused), "{refused}");
    assert_eq!(stored_incarnation(&disk, "disk full"), 1);
    disk.fill(false);
    write(&disk, &record(2)).unwrap();
    assert_eq!(stored_incarnation(&disk, "space freed"), 2);
}
