//! Free slots go to namespaces by weight, on the workers that may serve them.

use quorate_model::command::{
    CreateWorkerCredential, EndLease, JobChange, RegisterWithCredential, RevokeWorkerCredential,
    SetWorkerOutdated, TakeOverJob, UpdateJob,
};
use quorate_model::format::Since;
use quorate_model::{
    Command, CredentialId, CredentialVerifier, LeaseEnd, QuotaKind, Rejection, TaskId, WorkerId,
};

use super::{BACKFILL, Cluster, gpu_worker, many, success, worker};
use crate::notation::name;
use crate::rng::{Rng, with_seeds};

#[test]
fn starts_follow_the_weights_with_any_number_of_slots() {
    let weights = [("a", 6), ("b", 2), ("c", 1), ("d", 1)];
    for (workers, slots, early) in [
        (1, 1, None),
        (1, 1, Some(0)),
        (1, 2, Some(0)),
        (2, 1, None),
        (1, 10, None),
        (2, 5, Some(0)),
    ] {
        let mut cluster = Cluster { early, ..Cluster::new(&weights) };
        for _ in 0..workers {
            cluster.register(worker(slots, 0));
        }
        for ((namespace, weight), priority) in weights.into_iter().zip([0, BACKFILL, 1_000, 5]) {
            cluster.start(&format!("{namespace}::w"), &many(weight as usize * 6 + 8, ""), priority);
        }
        cluster.pass(u64::from(60 / (workers * slots) - 1));
        assert_eq!(cluster.starts.len(), 60);
        for (namespace, weight) in weights {
            let count = cluster.started(namespace);
            assert!(
                count.abs_diff(weight as usize * 6) <= 2,
                "{workers}x{slots} {namespace} {count}"
            );
        }
        assert!(cluster.early.is_none_or(|count| count >= 45), "{:?}", cluster.early);
    }
}

#[test]
fn new_namespace_gets_one_of_the_next_two_slots_and_orders_its_tasks_by_priority() {
    let mut cluster = Cluster::new(&[]);
    cluster.register(worker(1, 0));
    cluster.start("many", &many(30, ""), 1_000);
    cluster.pass(10);
    cluster.create("b", 1);
    cluster.start("b::low", &many(10, ""), -5);
    cluster.start("b::high", "a", 0);
    cluster.pass(2);
    assert_eq!((cluster.started("b::high"), cluster.started("b::low")), (1, 0));
    cluster.pass(8);
    assert_eq!(cluster.started("b::low"), 4, "idle time earns no credit");
}

#[test]
fn long_tasks_hold_no_more_than_their_share_of_the_slots() {
    for (workers, slots) in [(1, 8), (8, 1)] {
        let mut cluster = Cluster::new(&[("a", 300), ("b", 100)]);
        for _ in 0..workers {
            cluster.register(worker(slots, 0));
        }
        cluster.start("a::long-99", &many(10, ""), 0);
        cluster.start("b::short", &many(40, ""), 0);
        cluster.pass(10);
        assert_eq!((cluster.held("a"), cluster.held("b")), (6, 2));
    }
}

#[test]
fn work_on_other_workers_costs_no_turn_on_a_scarce_one() {
    let mut cluster = Cluster::new(&[("a", 1), ("b", 1)]);
    cluster.register(worker(4, 4));
    cluster.register(gpu_worker(1));
    cluster.start("a::plain", &many(50, ":cpu=1000"), 5);
    cluster.start("a::gpu", &many(10, ":on=gpu"), 0);
    cluster.start("b::gpu", &many(10, ":on=gpu"), 0);
    cluster.pass(9);
    assert_eq!((cluster.started("a::gpu"), cluster.started("b::gpu")), (5, 5));
}

#[test]
fn early_assignment_is_rejected_if_another_namespace_has_arrived() {
    let mut cluster = Cluster::new(&[("a", 1), ("b", 1)]);
    cluster.register(worker(1, 0));
    cluster.start("a::chain", "x y<-x", 1_000);
    cluster.plan();
    let report = success(cluster.running.remove(0).0);
    let early = cluster.forecast(&report);
    cluster.start("b::w", "x", 0);
    cluster.accept(Command::ReportTask(report));
    assert!(matches!(cluster.apply(early)[..], [Err(Rejection::NotReady { .. })]));
    cluster.plan();
    assert_eq!(cluster.held("b"), 1);
}

#[test]
fn backfill_of_another_namespace_is_preempted_only_down_to_its_share() {
    let mut cluster = Cluster::new(&[("a", 1), ("b", 1)]);
    cluster.register(worker(8, 0));
    cluster.start("a::old-99", &many(10, ""), BACKFILL);
    cluster.plan();
    assert_eq!(cluster.held("a"), 7);
    cluster.start("b::now", &many(40, ""), 1_000);
    cluster.pass(5);
    assert_eq!((cluster.held("a"), cluster.held("b"), cluster.stops.len()), (4, 4, 3));
}

/// Submits the running jobs, and ends their worker's lease.
fn orphan_jobs(cluster: &mut Cluster, worker: WorkerId) {
    for (dispatch, _) in std::mem::take(&mut cluster.running) {
        let change = JobChange::Submitting { is_pinned: false };
        cluster.accept(Command::UpdateJob(UpdateJob { dispatch, change }));
    }
    let epoch = cluster.state.workers()[&worker].epoch;
    cluster.accept(Command::EndLease(EndLease { worker, epoch, cause: LeaseEnd::Expired }));
}

#[test]
fn orphaned_jobs_are_taken_over_by_weight_even_at_the_quota() {
    let mut cluster = Cluster::new(&[("a", 1), ("b", 3)]);
    let lost = cluster.register(worker(12, 0));
    cluster.start("a::job-99", &many(6, ":job=k"), 0);
    cluster.start("b::job-99", &many(6, ":job=k"), 0);
    cluster.plan();
    orphan_jobs(&mut cluster, lost);
    cluster.quota("b", QuotaKind::Slots, Some(6));
    cluster.start("b::local", "x", 0);
    cluster.register(worker(4, 0));
    cluster.pass(5);
    assert_eq!(["a", "b::job"].map(|of| cluster.held(of)), [1, 3]);
    assert_eq!(cluster.started("b::local"), 0, "orphans count against the quota");
}

fn create_credential(cluster: &mut Cluster, id: CredentialId, namespace: &str) {
    cluster.accept(Command::CreateWorkerCredential(CreateWorkerCredential {
        name: name("own"),
        verifier: CredentialVerifier { id, stored_key: [1; 32], server_key: [2; 32] },
        labels: [].into(),
        namespaces: Since([namespace.parse().expect("the name is valid")].into()),
    }));
}

#[test]
fn reserved_worker_gets_no_task_or_job_of_another_namespace() {
    let mut cluster = Cluster::new(&[("a", 1), ("b", 1)]);
    let lost = cluster.register(worker(1, 0));
    let job = cluster.start("b::job-99", "x:job=k", 0);
    cluster.plan();
    orphan_jobs(&mut cluster, lost);
    let id = CredentialId([1; 32]);
    create_credential(&mut cluster, id, "a");
    let register = RegisterWithCredential { credential: name("own"), id, register: worker(4, 0) };
    cluster.accept(Command::RegisterWithCredential(register));
    let worker = *cluster.connected().last().unwrap();
    let others = ["b::w", "w"].map(|of| cluster.start(of, "x", 0));
    cluster.start("a::old-99", &many(4, ""), BACKFILL);
    cluster.pass(5);
    assert_eq!((cluster.held("a"), cluster.starts.len(), cluster.stops.len()), (3, 4, 0));

    let (task, epoch) = (TaskId::new(job, 0), cluster.state.workers()[&worker].epoch);
    let mut replies =
        cluster.apply(vec![Command::TakeOverJob(TakeOverJob { task, worker, epoch })]);
    replies.extend(others.map(|run| cluster.force(run, worker)));
    assert_eq!(replies, vec![Err(Rejection::Ineligible { worker }); 3]);
    for run in [job, others[0], others[1]] {
        assert!(cluster.why(run, 0).contains("reserved for other namespaces"));
    }

    cluster.accept(Command::RevokeWorkerCredential(RevokeWorkerCredential { name: name("own") }));
    cluster.plan();
    create_credential(&mut cluster, CredentialId([2; 32]), "b");
    cluster.plan();
    assert_eq!(cluster.starts.len(), 4, "neither revoking nor reusing the name opens the worker");
}

#[test]
fn outdated_worker_gets_only_tasks_of_default_until_it_is_upgraded() {
    let mut cluster = Cluster::new(&[("a", 1)]);
    let worker = cluster.register(worker(2, 0));
    let epoch = cluster.state.workers()[&worker].epoch;
    let set = |is_outdated| SetWorkerOutdated { worker, epoch, is_outdated };
    cluster.accept(Command::SetWorkerOutdated(set(true)));
    let [run, _] = ["a::w", "w"].map(|of| cluster.start(of, "x", 0));
    cluster.plan();
    assert_eq!((cluster.started("a"), cluster.started("w")), (0, 1));
    assert_eq!(cluster.force(run, worker), Err(Rejection::Ineligible { worker }));
    assert!(cluster.why(run, 0).contains("older than 0.3.0"));
    cluster.accept(Command::SetWorkerOutdated(set(false)));
    cluster.plan();
    assert_eq!(cluster.started("a"), 1);
}

#[test]
fn random_mixtures_finish_within_their_quotas_and_never_leave_the_cluster_idle() {
    let options =
        ["", ":cpu=1000", ":cpu=2000", ":cpu=4000", ":on=gpu", ":job=k", ":job=k:cpu=3000"];
    with_seeds(20, &["Preempted"], |seed| {
        let mut rng = Rng::new(seed);
        let mut cluster = Cluster::new(&[("a", *rng.pick(&[1, 3, 50])), ("b", 1)]);
        cluster.early = rng.percent(50).then_some(0);
        for _ in 0..=rng.below(2) {
            cluster.register(worker(*rng.pick(&[1, 2, 5]), 4));
        }
        cluster.register(gpu_worker(*rng.pick(&[1, 2])));
        cluster.pool("p", 3);
        let (limited, slots) = (*rng.pick(&["a", "default"]), 1 + rng.index(4));
        cluster.quota(limited, QuotaKind::Slots, Some(slots as u64));
        cluster.quota("b", QuotaKind::LiveRuns, Some(1 + rng.below(3)));
        let mut runs = Vec::new();
        while runs.len() < 12 || !cluster.running.is_empty() {
            if runs.len() < 12 {
                let (of, pool) = *rng.pick(&[
                    ("a::w", ""),
                    ("a::w", ""),
                    ("b::w", ""),
                    ("b::w", ""),
                    ("default", ""),
                    ("default", ":pool=p/1"),
                    ("default", ":pool=p/3"),
                ]);
                let line = many(1 + rng.index(4), &format!("{}{pool}", rng.pick(&options)));
                let of = format!("{of}-{}", rng.pick(&[1, 3, 70]));
                runs.push(cluster.start(&of, &line, *rng.pick(&[0, 5, BACKFILL])));
            }
            cluster.pass(1);
            assert!(cluster.held(limited) <= slots);
        }
        assert!(runs.iter().all(|&run| cluster.has_succeeded(run)));
        cluster.stops.iter().map(|_| "Preempted".to_owned()).collect()
    });
}
