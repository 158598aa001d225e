//! Restores of a backup that was taken while tasks ran, with the workers of the old cluster.

use std::fs;
use std::thread;
use std::time::Duration;

use quorate_test_support::database::MySql;

use super::{LEASE_AND_MORE, LONG, start};
use crate::harness::{Cluster, Request, SOON, skipped, until};
use crate::judge::Mark;

fn start_with_worker() -> Cluster {
    let mut cluster = start(1, |_, _| ());
    cluster.add_worker("worker", |_| ());
    cluster
}

impl Cluster {
    fn back_up(&self) {
        self.must(&format!("snapshot save {}/backup", self.folder().display()));
    }

    /// Replaces the server with its backup, and waits until the worker has registered there.
    fn restore(&mut self, flags: &str, downtime: Duration) {
        self.nodes[0].kill();
        fs::remove_dir_all(self.home(0)).unwrap();
        let (folder, home) = (self.folder().display(), self.home(0));
        self.must(&format!("snapshot restore {folder}/backup --data {home} {flags}"));
        thread::sleep(downtime);
        self.nodes[0].restart();
        until(SOON, "the worker has registered with the new cluster", || {
            self.live_worker("worker").filter(|worker| worker["epoch"].as_u64() > Some(1_000_000))
        });
    }
}

fn check_finished_task(is_saved: bool, downtime: Duration) {
    let mut cluster = start_with_worker();
    let submit = Request::post(format!("/v1/runs?save={is_saved}"));
    let started = cluster.client.request(&submit.yaml(cluster.client.workflow(LONG).text()));
    let run = started.json()["id"].as_str().unwrap().to_owned();
    cluster.await_start(&run, "long");
    cluster.back_up();
    cluster.finish_undisturbed(&run);

    cluster.restore("", downtime);
    assert_eq!(cluster.client.await_end(&cluster.client.submit(LONG)), "succeeded");
    assert_eq!(cluster.client.run(&run)["state"], "paused");
    assert_eq!(cluster.client.task(&run, "long")["attempts"][0]["state"], "lost");
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);
    cluster.must("resume --restored");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_eq!(cluster.ledger.starts(&run, "long"), 2);
}

#[test]
fn finished_task_is_settled_after_a_restore_within_the_lease() {
    check_finished_task(true, Duration::ZERO);
}

#[test]
fn unsaved_run_stays_paused_after_a_restore() {
    check_finished_task(false, LEASE_AND_MORE);
}

#[test]
fn lasting_task_continues_after_a_restore_only_if_the_backup_lists_it() {
    let mut cluster = start_with_worker();
    let lasting = format!("{}\n    on_master_loss: continue\n", LONG.trim_end());
    let listed = cluster.client.submit(&lasting);
    cluster.await_start(&listed, "long");
    cluster.back_up();
    // The backup does not know this registration either.
    let epoch = cluster.live_worker("worker").unwrap()["epoch"].clone();
    cluster.workers[0].freeze();
    until(SOON, "the lease has ended", || cluster.live_worker("worker").is_none().then_some(()));
    cluster.workers[0].thaw();
    until(SOON, "the worker is back", || {
        cluster.live_worker("worker").filter(|it| it["epoch"] != epoch)
    });
    let unlisted = cluster.client.submit(&lasting);
    cluster.await_start(&unlisted, "long");

    cluster.restore("--no-pause", Duration::ZERO);
    let beats = |run: &str| cluster.ledger.count(Mark::Beat, run, "long");
    let (of_listed, of_unlisted) = (beats(&listed), beats(&unlisted));
    until(SOON, "the listed task works on", || (beats(&listed) > of_listed + 20).then_some(()));
    assert_eq!(beats(&unlisted), of_unlisted);
    cluster.finish_undisturbed(&listed);
}

#[test]
fn committed_sql_is_not_repeated_after_a_restore() {
    let Some(database) = MySql::start_mariadb() else { return skipped() };
    database.client("mysql", "create database shop; create table shop.payments (task text)");
    let mut cluster = start_with_worker();
    let submit = |id: &str, once: bool| {
        let (url, insert) = (database.url("shop"), format!("insert into payments values ('{id}')"));
        let sql =
            format!("{{connection: {url:?}, once: {once}, query: \"{insert}; do sleep(6)\"}}");
        cluster.client.submit(&format!("  - {{id: load, sql: {sql}}}"))
    };
    let [plain, once] = [submit("plain", false), submit("once", true)];
    until(SOON, "both statements run", || {
        let count =
            "select count(*) from information_schema.processlist where info like 'do sleep%'";
        (database.client("shop", count) == "2").then_some(())
    });
    cluster.back_up();
    assert_eq!([&plain, &once].map(|run| cluster.client.await_end(run)), ["succeeded"; 2]);

    cluster.restore("--paused", Duration::ZERO);
    cluster.must("resume --restored");
    assert_eq!(cluster.client.await_end(&once), "succeeded");
    assert_eq!(cluster.client.await_end(&plain), "failed");
    let story = cluster.must(&format!("describe {plain}"));
    assert!(story.contains("the outcome is unknown"), "{story}");
    assert_eq!(database.client("shop", "select task from payments order by 1"), "once\nplain");
}
