//! Copies of disks: booted beside their originals, or in their place after those have moved on.

use std::collections::BTreeSet;
use std::fs;
use std::thread;
use std::time::Duration;

use super::{LEASE_AND_MORE, LONG, can_mount, copy_folder, start};
use crate::harness::cluster::{folder, own_address};
use crate::harness::disk::Disk;
use crate::harness::node::{Process, Setup};
use crate::harness::{SOON, skip, skipped, until};

const PAYMENT: &str = "
  - {id: pause, wait: 3s}
  - {id: pay, needs: pause, on_lost: hold, run: . \"$PROOF/ledger.sh\"; began; ended}
";

#[test]
fn copy_of_a_worker_becomes_a_new_worker_and_a_reboot_does_not() {
    let place = folder();
    let disks = ["original", "copy"].map(|name| Disk::create(place.path(), name));
    let [disk, copy] = match disks {
        [Ok(disk), Ok(copy)] if can_mount() => [disk, copy],
        [Err(reason), _] | [_, Err(reason)] => return skip(&reason),
        _ => return skipped(),
    };
    let boot = |id: &str| {
        fs::write(place.path().join(id), id).unwrap();
        vec![(place.path().join(id), "/proc/sys/kernel/random/boot_id")]
    };
    let mut cluster = start(1, |_, _| ());
    cluster.add_worker("original", |setup| setup.home = disk.folder().join("data"));
    let original = cluster.live_worker("original").unwrap();
    let id = original["id"].as_u64().unwrap();
    until(SOON, "the registration is saved", || {
        fs::read_to_string(disk.folder().join("data/registration"))
            .ok()
            .filter(|it| it.starts_with(&format!("w{id} ")))
    });
    let stall = disk.stall().unwrap();
    copy.restore(&disk.snapshot().unwrap()).unwrap();
    drop(stall);
    let run = cluster.client.submit(LONG);
    cluster.await_start(&run, "long");

    cluster.add_worker("copy", |setup| {
        (setup.home, setup.mounts) = (copy.folder().join("data"), boot("other-machine"));
    });
    assert_ne!(cluster.live_worker("copy").unwrap()["id"], id);
    cluster.finish_undisturbed(&run);

    cluster.workers[0].power_off();
    cluster.workers[0].setup.mounts = boot("next-boot");
    cluster.workers[0].restart();
    let rebooted = until(SOON, "the rebooted worker has registered", || {
        cluster.live_worker("original").filter(|worker| worker["epoch"] != original["epoch"])
    });
    assert_eq!(rebooted["id"], id);
}

#[test]
fn copy_of_a_worker_on_the_same_machine_leaves_the_tasks_of_its_original_alone() {
    let mut cluster = start(1, |_, _| ());
    cluster.add_worker("original", |_| ());
    let run = cluster.client.submit(LONG);
    cluster.await_start(&run, "long");
    let copy = cluster.folder().join("copied");
    cluster.workers[0].freeze();
    copy_folder(&cluster.workers[0].setup.home, &copy);
    cluster.workers[0].thaw();
    cluster.add_worker("copy", |setup| setup.home = copy);
    cluster.finish_undisturbed(&run);
}

#[test]
fn server_that_keeps_a_rolled_back_disk_does_not_stop_the_quorum() {
    let mut cluster = start(3, |_, _| ());
    cluster.add_worker("worker", |_| ());
    cluster.workers[0].terminate();
    let homes = [0, 1].map(|node| cluster.nodes[node].setup.home.clone());
    let kept = [0, 1].map(|node| cluster.folder().join(format!("kept{node}")));
    cluster.nodes.iter_mut().for_each(Process::power_off);
    (0..2).for_each(|node| copy_folder(&homes[node], &kept[node]));
    // The third node alone will remember this start of the others.
    cluster.nodes.iter_mut().for_each(Process::restart);
    until(SOON, "the cluster is healthy", || cluster.health().0.then_some(()));
    thread::sleep(LEASE_AND_MORE / 5);
    cluster.nodes.iter_mut().for_each(Process::power_off);
    for node in 0..2 {
        fs::remove_dir_all(&homes[node]).unwrap();
        fs::rename(&kept[node], &homes[node]).unwrap();
        cluster.nodes[node].restart();
    }
    cluster.workers[0].restart();
    let run = cluster.client.submit(LONG);
    cluster.await_start(&run, "long");
    thread::sleep(LEASE_AND_MORE / 5);

    let (_stale, _) = Process::launch(cluster.nodes[2].setup.clone());
    thread::sleep(LEASE_AND_MORE / 2);
    assert!(cluster.nodes[..2].iter_mut().all(|node| node.exited(Duration::ZERO).is_none()));
    assert!(!cluster.health().0);
    cluster.finish_undisturbed(&run);
}

#[test]
fn copy_of_a_server_takes_neither_the_address_nor_the_place_of_its_original() {
    let mut cluster = start(3, |_, _| ());
    cluster.add_worker("worker", |_| ());
    let follower = (cluster.await_leader() + 1) % 3;
    let original = cluster.nodes[follower].setup.clone();
    let homes = ["early", "late", "last"].map(|name| cluster.folder().join(name));
    cluster.nodes[follower].freeze();
    homes.iter().for_each(|home| copy_folder(&original.home, home));
    cluster.nodes[follower].thaw();
    let run = cluster.client.submit(LONG);
    cluster.await_start(&run, "long");
    until(SOON, "the cluster is healthy", || cluster.health().0.then_some(()));

    let before = cluster.advertised();
    for home in homes {
        let (name, listen) = ("copy".to_owned(), (own_address(), 0).into());
        let (mut copy, _) = Process::launch(Setup { name, home, listen, ..original.clone() });
        let status = copy.exited(SOON).expect("the copy stops");
        assert!(!status.success() && copy.log().contains("old copy"), "{}", copy.log());
        assert_eq!(cluster.advertised(), before);
    }
    cluster.finish_undisturbed(&run);
    // The peers must not have recorded the copy's start as the node's latest.
    assert!(cluster.nodes[follower].terminate().success());
    cluster.nodes[follower].restart();
    until(SOON, "the cluster is healthy", || cluster.health().0.then_some(()));
}

#[test]
fn rolled_back_server_starts_nothing_until_an_operator_decides() {
    // The server's own worker has seen nothing, and is the first to connect.
    let mut cluster = start(1, |_, setup| setup.flags.retain(|flag| flag != "--no-worker"));
    cluster.add_worker("worker", |_| ());
    let run = cluster.client.submit(PAYMENT);
    let (home, image) = (cluster.nodes[0].setup.home.clone(), cluster.folder().join("image"));
    cluster.nodes[0].freeze();
    copy_folder(&home, &image);
    cluster.nodes[0].thaw();
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    // The worker learns the position with its next renewal.
    thread::sleep(LEASE_AND_MORE / 7);
    cluster.nodes[0].power_off();
    fs::remove_dir_all(&home).unwrap();
    fs::rename(&image, &home).unwrap();

    cluster.nodes[0].restart();
    assert!(cluster.await_problem("rolled back").contains("quorate recover"));
    cluster.workers[0].terminate();
    cluster.nodes[0].restart();
    thread::sleep(LEASE_AND_MORE);
    cluster.await_problem("rolled back");
    assert_eq!(cluster.ledger.starts(&run, "pay"), 1);

    cluster.nodes[0].terminate();
    cluster.must(&format!("recover --data {} --force-new-cluster --paused", cluster.home(0)));
    cluster.nodes[0].restart();
    cluster.workers[0].restart();
    let next = cluster.client.submit(LONG);
    cluster.await_start(&next, "long");
    assert!(cluster.health().0);
    assert_eq!(cluster.client.run(&run)["state"], "paused");
    assert!(cluster.must("resume --restored --dry-run").contains("1 workflow"));
    cluster.must(&format!("mark-success {run} pay"));
    cluster.must("resume --restored");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let lines = cluster.ledger.lines();
    assert_eq!(cluster.ledger.starts(&run, "pay"), 1);
    assert!(lines.iter().all(|line| line.run == run || line.token > lines[0].token));
}

#[test]
fn rolled_back_voters_wait_for_the_worker_that_knows_and_delete_nothing() {
    let mut cluster = start(3, |_, setup| {
        let backups = setup.folder.join("backups").display().to_string();
        setup.flags.extend(["--backup-dir", &backups, "--backup-every", "1s"].map(str::to_owned));
    });
    cluster.add_worker("witness", |_| ());
    let run = cluster.client.submit(PAYMENT);
    let images = [0, 1, 2].map(|node| cluster.folder().join(format!("image{node}")));
    cluster.nodes.iter_mut().for_each(Process::freeze);
    (0..3).for_each(|node| copy_folder(&cluster.nodes[node].setup.home, &images[node]));
    cluster.nodes.iter_mut().for_each(Process::thaw);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let later = cluster.client.submit("  - {id: talk, run: echo hello}");
    assert_eq!(cluster.client.await_end(&later), "succeeded");
    cluster.workers[0].terminate();
    cluster.nodes.iter_mut().for_each(Process::power_off);
    for (node, image) in cluster.nodes.iter_mut().zip(&images) {
        fs::remove_dir_all(&node.setup.home).unwrap();
        fs::rename(image, &node.setup.home).unwrap();
    }
    cluster.nodes.iter_mut().for_each(Process::restart);

    cluster.add_worker("newcomer", |_| ());
    thread::sleep(LEASE_AND_MORE / 5);
    cluster.workers[0].restart();
    cluster.await_problem("rolled back");
    thread::sleep(LEASE_AND_MORE / 7);
    let backups = || {
        let files = fs::read_dir(cluster.nodes[0].setup.folder.join("backups")).unwrap();
        files.map(|file| file.unwrap().file_name()).collect::<BTreeSet<_>>()
    };
    let before = backups();
    thread::sleep(LEASE_AND_MORE / 4);
    assert_eq!((cluster.ledger.starts(&run, "pay"), backups()), (1, before));
    assert!(cluster.workers[0].setup.home.join("attempts").join(later).exists());
}
