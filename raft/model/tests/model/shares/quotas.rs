//! Quotas delay work, but neither lose it nor deadlock it.

use quorate_model::command::{BackfillSegment, CancelRun, StartBackfill};
use quorate_model::workflow::{Concurrency, Definition, OnConflict};
use quorate_model::{
    BackfillTime, Command, Json, Namespace, NamespaceUsage, QuotaKind, ScheduleId, UnixMs,
};

use super::{BACKFILL, Cluster, full, many, worker, workflow};
use crate::notation::name;

fn with_quota(kind: QuotaKind, limit: u64) -> Cluster {
    let mut cluster = Cluster::new(&[("a", 1)]);
    cluster.register(worker(8, 0));
    cluster.quota("default", kind, Some(limit));
    cluster
}

fn serial(line: &str) -> Definition {
    Definition { concurrency: Some(Concurrency::new(1, OnConflict::Queue)), ..workflow(line) }
}

#[test]
fn slots_quota_counts_local_and_remote_tasks_of_its_own_namespace() {
    let mut cluster = with_quota(QuotaKind::Slots, 2);
    cluster.start("w", "x y:job=k", 0);
    let run = cluster.start("w", "x y z", 0);
    cluster.start("a::w", "x y z", 0);
    cluster.plan();
    assert_eq!((cluster.held("w"), cluster.held("a")), (2, 3));
    assert_eq!(cluster.why(run, 0), "the slots quota of namespace default (2 of 2 in use)");
    let refusal = cluster.force(run, cluster.starts[0].1).unwrap_err().to_string();
    assert!(refusal.contains("quota"), "{refusal}");
    let usage = NamespaceUsage { slots: 2, queued_tasks: 3, live_runs: 2, ..Default::default() };
    assert_eq!(cluster.state.namespace_usage(&Namespace::DEFAULT), usage);
    cluster.quota("default", QuotaKind::Slots, None);
    cluster.plan();
    assert_eq!(cluster.held("w"), 5);
}

#[test]
fn urgent_task_at_the_slots_quota_preempts_only_its_own_backfill() {
    let mut cluster = with_quota(QuotaKind::Slots, 2);
    cluster.start("old-99", &many(3, ""), BACKFILL);
    cluster.start("a::old-99", &many(5, ""), BACKFILL);
    cluster.plan();
    cluster.start("now", "x", 0);
    cluster.plan();
    assert_eq!((cluster.held("now"), cluster.stops), (1, vec![full("old-99")]));
}

#[test]
fn runs_beyond_the_quota_start_in_order_with_backfills_last() {
    let mut cluster = with_quota(QuotaKind::LiveRuns, 1);
    let runs = [("p", 0), ("old", BACKFILL), ("cancelled", 0), ("q", 0), ("r", 0)];
    let run = runs.map(|(of, priority)| cluster.start(of, "x", priority))[2];
    let (reason, by) = Default::default();
    cluster.accept(Command::CancelRun(CancelRun {
        run,
        reason,
        by,
        grace: None,
        is_bulk: Default::default(),
    }));
    assert_eq!(cluster.state.namespace_usage(&Namespace::DEFAULT).queued_runs, 3);
    cluster.pass(1);
    assert_eq!(cluster.starts.len(), 2);
    cluster.quota("default", QuotaKind::LiveRuns, None);
    cluster.plan();
    let order: Vec<_> = cluster.starts.iter().map(|(of, _)| of.as_str()).collect();
    assert_eq!(order, ["p", "q", "r", "old"]);
}

#[test]
fn runs_behind_a_concurrency_limit_neither_use_the_quota_nor_escape_it() {
    let mut cluster = with_quota(QuotaKind::LiveRuns, 2);
    let runs = [(); 4].map(|()| cluster.start_with("serial", serial("x")));
    cluster.start("other", "x", 0);
    cluster.put("serial", workflow("x"));
    cluster.plan();
    assert_eq!((cluster.held("serial"), cluster.held("other")), (1, 1));
    cluster.pass(3);
    assert!(runs.iter().all(|&run| cluster.has_succeeded(run)));
}

#[test]
fn sub_workflows_and_loops_finish_under_quotas_of_one() {
    let mut cluster = with_quota(QuotaKind::LiveRuns, 1);
    cluster.quota("default", QuotaKind::Slots, Some(1));
    let parent = cluster.start("outer", "d:call=inner/detached x<-d:call=inner:each=2", 0);
    cluster.start_with("inner", serial("y:each=2"));
    cluster.pass(4);
    assert!(cluster.has_succeeded(parent));
    assert_eq!(cluster.state.namespace_usage(&Namespace::DEFAULT).queued_runs, 1);
    cluster.pass(4);
    assert_eq!((cluster.started("inner"), cluster.state.unfinished_count()), (8, 0));
}

#[test]
fn run_that_all_live_runs_wait_for_starts_beyond_the_quota() {
    for (needed, line) in [("up", "x"), ("caller", "x:call=up/detached")] {
        let mut cluster = with_quota(QuotaKind::LiveRuns, 1);
        cluster.put("up", workflow("x"));
        let waiting = cluster.start("down", "w:await=up/900000 x<-w", 0);
        cluster.start("unrelated", "x", 0);
        cluster.pass(2);
        cluster.start(needed, line, 0);
        cluster.pass(2);
        assert!(cluster.has_succeeded(waiting));
        let order: Vec<_> = cluster.starts.iter().map(|(of, _)| of.as_str()).collect();
        assert_eq!(order, ["up", "down", "unrelated"]);
    }
}

#[test]
fn backfill_beyond_the_quota_is_refused_and_dependents_count_once() {
    let mut cluster = with_quota(QuotaKind::Backfills, 2);
    let replies = ["w", "w", "a::w", "w"].map(|of| {
        cluster.put(of, workflow("x"));
        let schedule = ScheduleId { workflow: full(of), name: name("daily") };
        let times = vec![BackfillTime { at: UnixMs(0), since: UnixMs(0) }];
        let first = BackfillSegment::new(schedule, 1, times, Json::new(&serde_json::json!({})));
        let dependents = vec![first.clone()];
        let start = StartBackfill { first, dependents, parallel: 1, word: Default::default() };
        cluster.apply(vec![Command::StartBackfill(Box::new(start))]).remove(0)
    });
    assert_eq!(replies.each_ref().map(Result::is_ok), [true, true, true, false]);
    assert!(replies[3].as_ref().unwrap_err().to_string().contains("quota of 2 backfills"));
}
