//! A loop reads the demand and starts ephemeral workers, as an autoscaler would.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use serde_json::json;

use super::start;
use crate::harness::node::{Process, Role};
use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::judge::Mark;
use crate::site::{Site, ok};

const WORKERS_MAX: usize = 20;

/// The loop, and the workers that it has started.
#[derive(Default)]
struct Scaler {
    running: Vec<Process>,
    started: usize,
}

impl Scaler {
    fn step(&mut self, cluster: &Cluster) {
        self.running.retain_mut(|worker| {
            let Some(status) = worker.exited(Duration::ZERO) else { return true };
            assert!(status.success(), "{}", worker.log_tail());
            fs::remove_dir_all(&worker.setup.home).unwrap();
            false
        });
        let demand =
            cluster.client.get(&format!("/v1/demand?group=batch&slots=2&max={WORKERS_MAX}"));
        for _ in self.running.len() as u64..demand["workers"].as_u64().unwrap() {
            let flags = "--ephemeral --idle-timeout=1s --group=batch --slots=2";
            let mut flags: Vec<String> = flags.split(' ').map(str::to_owned).collect();
            flags.extend(cluster.nodes.iter().map(|node| format!("--server={}", node.address())));
            self.started += 1;
            let name = format!("spot{}", self.started);
            self.running.push(Process::start(cluster.place(name, Role::Worker, flags, None, 0)));
        }
    }

    fn until(&mut self, cluster: &Cluster, what: &str, is_done: impl Fn(&Self) -> bool) {
        until(4 * SOON, what, || {
            self.step(cluster);
            is_done(self).then_some(())
        });
    }
}

fn tasks(count: usize, keys: &str) -> String {
    let script = ". $PROOF/ledger.sh; began; until [ -e $PROOF/go ]; do nap 0.5; done; \
                  echo $QUORATE_TASK | tee $QUORATE_TASK; ended";
    let task = |n| format!("  - {{id: t{n}, {keys}, artifacts: [t{n}], run: '{script}'}}\n");
    (0..count).map(task).collect()
}

fn replace_leader(cluster: &mut Cluster) {
    let old = cluster.await_leader();
    cluster.nodes[old].kill();
    cluster.await_leader_other_than(old);
    cluster.nodes[old].restart();
}

#[test]
fn workers_scale_from_zero_and_back_across_leader_kills() {
    let site = Site::start(|_| ok(""));
    let env = vec![("QUORATE_HTTP_ALLOW".to_owned(), "127.0.0.0/8".to_owned())];
    let mut cluster = Cluster::start(3, &Options { workers: false, env, ..Options::default() });
    let options = json!({"url": site.url("/")});
    let channel = json!({"kind": "webhook", "options": options, "every": "0s"});
    assert!(
        cluster.client.request(&Request::new("PUT", "/v1/channels/ops").json(&channel)).is_ok()
    );
    let (mut scaler, count) = (Scaler::default(), 3 * WORKERS_MAX);
    let run = cluster.client.submit(&tasks(count, "group: batch, on_lost: hold"));
    let marks = |cluster: &Cluster, mark| {
        cluster.ledger.lines().iter().filter(|it| it.mark == mark).count()
    };
    scaler.until(&cluster, "all slots work", |_| marks(&cluster, Mark::Began) == 2 * WORKERS_MAX);
    assert_eq!(scaler.running.len(), WORKERS_MAX);
    replace_leader(&mut cluster);
    cluster.ledger.release("go");
    scaler.until(&cluster, "a worker has left", |it| it.running.len() < WORKERS_MAX);
    replace_leader(&mut cluster);
    scaler.until(&cluster, "all have left", |it| {
        it.running.is_empty() && marks(&cluster, Mark::Ended) == count
    });

    assert_eq!(cluster.client.await_end(&run), "succeeded", "{}", cluster.client.explain(&run));
    assert_eq!(marks(&cluster, Mark::Began), count);
    for line in cluster.ledger.lines().iter().filter(|it| it.mark == Mark::Ended) {
        let (task, attempt) = (&line.task, line.attempt);
        for path in [format!("tasks/{task}/attempts/{attempt}/log"), format!("artifacts/{task}")] {
            assert_eq!(cluster.file(&run, &path).text(), format!("{task}\n"), "{path}");
        }
    }
    until(2 * SOON, "no worker is listed", || {
        cluster.client.list("/v1/workers").is_empty().then_some(())
    });
    let events = |request: &crate::site::RecordedRequest| {
        let body: serde_json::Value = serde_json::from_str(&request.body).unwrap();
        let alerts = body["alerts"].as_array().unwrap().iter();
        alerts.map(|alert| alert["event"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let events: BTreeSet<String> = site.requests().iter().flat_map(events).collect();
    assert!(events.iter().all(|event| event.starts_with("node_")), "{events:?}");
    assert_eq!(cluster.client.get("/v1/channels/ops")["pending"], 0);
}

#[test]
fn forty_tasks_in_a_pool_of_two_start_one_worker() {
    let (cluster, mut scaler) = (start(1), Scaler::default());
    cluster.run_cli("quorate pool set narrow 2");
    cluster.ledger.release("go");
    let run = cluster.client.submit(&tasks(40, "pool: narrow"));
    scaler.until(&cluster, "the run has ended", |it| {
        assert!(it.running.len() <= 1);
        it.running.is_empty() && cluster.client.run(&run)["state"] == "succeeded"
    });
}

#[test]
fn task_that_is_assigned_during_an_idle_exit_is_not_lost() {
    let (cluster, mut scaler) = (start(1), Scaler::default());
    cluster.ledger.release("go");
    // Each run arrives about when the last one's worker leaves.
    for pause_ms in (900..=1_500).step_by(100) {
        let run = cluster.client.submit(&tasks(1, "group: batch, on_lost: fail"));
        scaler.until(&cluster, "the run has ended", |_| {
            cluster.client.run(&run)["ended_at"].is_string()
        });
        assert_eq!(cluster.client.await_end(&run), "succeeded", "{}", cluster.client.explain(&run));
        std::thread::sleep(Duration::from_millis(pause_ms));
    }
    assert!(scaler.started > 1, "no worker has left");
}

#[test]
fn demand_without_a_quorum_is_an_error_and_idle_workers_give_up() {
    let mut cluster = start(3);
    cluster.start_worker("spot", &["--ephemeral", "--idle-timeout=10s"]);
    cluster.nodes[1..].iter_mut().for_each(Process::kill);
    until(SOON, "the demand is unavailable", || {
        let response = cluster.nodes[0].send(&Request::get("/v1/demand")).ok()?;
        (response.status == 503).then_some(())
    });
    assert_eq!(cluster.workers[0].exited(SOON).unwrap().code(), Some(9));
}
