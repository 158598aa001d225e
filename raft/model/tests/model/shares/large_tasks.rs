//! Small tasks do not overtake a large one for ever.

use quorate_model::QuotaKind;

use super::{BACKFILL, Cluster, gpu_worker, many, worker};

#[test]
fn large_task_starts_once_the_running_small_ones_have_ended() {
    for (small, large) in [("small", "large"), ("a::small", "b::large"), ("b::small", "a::large")] {
        let weights = if small == "small" { &[][..] } else { &[("a", 1), ("b", 1)] };
        let mut cluster = Cluster { early: Some(0), ..Cluster::new(weights) };
        cluster.register(worker(8, 4));
        cluster.start(small, &many(40, ":cpu=1000"), 0);
        cluster.pass(1);
        cluster.start(large, &many(8, ":cpu=4000"), 1);
        cluster.pass(1);
        assert_eq!((cluster.started(small), cluster.started(large)), (8, 1));
        cluster.pass(6);
        assert_eq!(cluster.started(small) > 8, small != "small", "only namespaces take turns");
        assert!(cluster.started(large) >= 3);
    }
}

#[test]
fn reservation_spares_other_workers_and_tasks_without_resources() {
    let mut cluster = Cluster::new(&[]);
    cluster.register(worker(4, 2));
    cluster.start("endless-9999", "x:cpu=1000", 0);
    cluster.start("brief", "x:cpu=1000", 0);
    cluster.plan();
    cluster.register(worker(4, 2));
    let small = cluster.start("small-20", &many(50, ":cpu=1000"), 0);
    cluster.plan();
    cluster.start("large", "x:cpu=2000", 1);
    cluster.start("plain-9999", &many(4, ""), 0);
    cluster.pass(60);
    assert_eq!(["large", "small", "plain"].map(|of| cluster.held(of)), [0, 2, 4]);
    assert_eq!(cluster.why(small, 49), "capacity that is reserved for a larger or earlier task");
    cluster.pass(270);
    assert_eq!(cluster.started("large"), 1, "a second worker is reserved after five minutes");
}

#[test]
fn task_that_draining_would_not_start_reserves_nothing() {
    for options in
        [":cpu=5000", ":cpu=2000:on=gpu", ":cpu=2000:pool=p/9", ":cpu=3000", ":cpu=5000:pool=p/2"]
    {
        let mut cluster = Cluster::new(&[]);
        cluster.register(worker(4, 4));
        cluster.pool("p", 2);
        cluster.start("first-999", "x:cpu=3000", 2);
        cluster.start("large", &many(1, options), 1);
        cluster.start("small-30", &many(9, ":cpu=1000:pool=p/1"), 0);
        cluster.pass(120);
        assert_eq!((cluster.started("large"), cluster.started("small")), (0, 5), "{options}");
    }
}

#[test]
fn task_that_waits_for_a_busy_worker_keeps_its_place_in_its_pool_and_quota() {
    for (large, small, seconds) in
        [(":pool=p/2", ":pool=p/1", 20), (":pool=p/1", ":pool=p/1", 80), ("", "", 80)]
    {
        let mut cluster = Cluster::new(&[("a", 1)]);
        cluster.register(worker(4, 0));
        cluster.register(gpu_worker(1));
        cluster.pool("p", 2);
        cluster.quota("default", QuotaKind::Slots, large.is_empty().then_some(2));
        cluster.start("a::gpu-7", &many(20, ":on=gpu"), 0);
        cluster.start("small-10", &many(30, small), 0);
        cluster.plan();
        cluster.start("large", &format!("x:on=gpu{large}"), 1);
        cluster.pass(seconds);
        assert_eq!(cluster.started("large"), 1, "{large}");
    }
}

#[test]
fn preempted_backfill_does_not_restart_in_capacity_that_is_reserved() {
    let mut cluster = Cluster::new(&[]);
    cluster.register(worker(2, 4));
    cluster.start("jobs-9", &many(2, ":job=k"), 0);
    cluster.start("old-99", "x:cpu=4000", BACKFILL);
    cluster.plan();
    cluster.start("large", "x:job=k:cpu=3000", 1);
    cluster.start("small", "x:cpu=2000", 0);
    cluster.pass(10);
    assert_eq!(["old", "large", "small"].map(|of| cluster.started(of)), [1, 1, 1]);
}

#[test]
fn no_backfill_is_preempted_for_capacity_that_is_reserved() {
    let mut cluster = Cluster::new(&[]);
    cluster.register(worker(8, 4));
    cluster.start("old-99", "x:cpu=1000", BACKFILL);
    cluster.plan();
    cluster.start("busy-9", &many(3, ":cpu=1000"), 0);
    cluster.plan();
    cluster.start("large", "x:cpu=4000", 1);
    cluster.start("small", "x:cpu=1000", 0);
    cluster.pass(8);
    assert_eq!(cluster.stops.len(), 0);
    cluster.pass(1);
    assert_eq!((cluster.stops.len(), cluster.held("large"), cluster.started("small")), (1, 1, 0));
}
