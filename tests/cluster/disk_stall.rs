//! A disk that does not answer. Even SIGKILL cannot end a process that waits for it.

use std::os::unix::fs::symlink;

use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::{Cluster, Options, SOON, skip, until};
use crate::verdict::assert_history_valid_with_losses;

const IGNORES_SIGTERM: &str = "
  - id: long
    run: |
      . \"$PROOF/ledger.sh\"
      trap '' TERM; began; work_until go; ended
";

fn check_task_dies_with_its_lease(containment: &str) {
    let place = folder();
    let disk = match Disk::create(place.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return skip(&reason),
    };
    let mut cluster = Cluster::start(1, &Options { workers: false, ..Options::with_short_lease() });
    symlink(disk.folder(), cluster.folder().join("stalled")).expect("the link can be made");
    cluster.start_worker("stalled", &["--containment", containment]);
    assert!(disk.folder().join("stalled.log").exists(), "the worker logs to the disk");
    let run = cluster.client.submit(IGNORES_SIGTERM);
    cluster.await_start(&run, "long");
    cluster.start_worker("spare", &[]);

    // The keeper blocks when it logs that the lease was not renewed.
    cluster.workers[0].freeze();
    let stall = disk.stall().expect("the disk can be frozen");
    until(SOON, "the second attempt has worked for a while", || {
        let lines = cluster.ledger.lines();
        (lines.iter().filter(|line| line.attempt > 1).count() > 10).then_some(())
    });
    drop(stall);
    cluster.workers[0].thaw();

    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_history_valid_with_losses(&cluster, vec![], 1);
}

#[test]
fn task_of_a_blocked_keeper_dies_with_its_lease() {
    for containment in ["pidns", "cgroup", "pgroup"] {
        check_task_dies_with_its_lease(containment);
    }
}
