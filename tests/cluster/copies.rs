//! Logs and artifacts are verified when they are read, and their copies are repaired.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::{Cluster, Options, Request, Response, SOON, skip, until};
use crate::site::{Site, ok};

const MAKE: &str = "  - {id: make, run: seq 20000; seq 200000 > rows, artifacts: [rows]}\n";

const TAKE: &str = "
  - {id: gate, needs: make, approval: Continue}
  - {id: take, needs: gate, inputs: [make], run: cp rows $PROOF/taken}
";

pub(crate) const LOG: &str = "tasks/make/attempts/1/log";
const ROWS: &str = "artifacts/rows";

pub(crate) fn numbers(count: usize) -> String {
    (1..=count).map(|number| format!("{number}\n")).collect()
}

pub(crate) fn options(settings: &[(&str, &str)]) -> Options {
    let env = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Options { env, ..Options::default() }
}

fn change(file: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).expect("the file exists");
    edit(&mut bytes);
    fs::write(file, bytes).expect("the file can be written");
}

impl Cluster {
    /// Waits as the runbooks do, and returns the count.
    #[track_caller]
    pub(crate) fn await_copies(&self) -> Value {
        let rows = self.run_cli("quorate cluster health --wait 90s -o json");
        serde_json::from_str::<Value>(&rows).expect("the output is JSON")[0]["copies"].take()
    }

    #[track_caller]
    fn make(&self, more: &str) -> String {
        let run = self.client.submit(&format!("{MAKE}{more}"));
        until(SOON, "the producer has succeeded", || {
            (self.client.task(&run, "make")["state"] == "succeeded").then_some(())
        });
        run
    }

    /// Lets the consumer run, and returns the run's result.
    #[track_caller]
    fn take(&self, run: &str) -> String {
        let approve = Request::post(format!("/v1/runs/{run}/tasks/gate/approve")).json(&json!({}));
        until(SOON, "the gate opens", || self.client.request(&approve).is_ok().then_some(()));
        self.client.await_end(run)
    }

    #[track_caller]
    pub(crate) fn file(&self, run: &str, path: &str) -> Response {
        self.client.request(&Request::get(format!("/v1/runs/{run}/{path}")))
    }

    /// Finds a path in the data folders.
    fn stored(&self, path: &str) -> Vec<PathBuf> {
        let all = self.nodes.iter().map(|node| node.setup.home.join(path));
        all.filter(|path| path.exists()).collect()
    }

    fn original(&self, run: &str, file: &str) -> PathBuf {
        self.stored(&format!("worker/attempts/{run}/0-1/{file}")).pop().expect("a node ran it")
    }

    #[track_caller]
    fn assert_readable(&self, run: &str) {
        for (path, count) in [(LOG, 20_000), (ROWS, 200_000)] {
            let text = self.file(run, path).text();
            assert!(text == numbers(count), "{path}: {text:.300}");
        }
    }

    #[track_caller]
    fn replace_every_disk(&mut self) {
        for name in ["fourth", "fifth", "sixth"] {
            let mut old = self.nodes.remove(0);
            old.power_off();
            self.add_voter(name, "Replace a lost disk", &old.address().to_string(), "");
        }
    }
}

#[test]
fn two_copies_with_different_damage_supply_the_input_and_are_repaired() {
    let cluster = Cluster::start(2, &options(&[]));
    let run = cluster.make(TAKE);
    let original = cluster.original(&run, ROWS);
    let pack = cluster.stored(&format!("copies/{run}/0-1")).pop().expect("the copy is durable");
    change(&pack, |bytes| bytes.iter_mut().rev().skip(5_000).take(8).for_each(|it| *it = !*it));
    change(&original, |bytes| bytes[10] ^= 1);
    assert_eq!(cluster.take(&run), "succeeded", "{}", cluster.client.explain(&run));
    assert!(fs::read_to_string(cluster.ledger.folder().join("taken")).unwrap() == numbers(200_000));

    for node in &cluster.nodes {
        let rows = node.send(&Request::get(format!("/v1/runs/{run}/{ROWS}")).timeout(SOON));
        assert!(rows.unwrap().text() == numbers(200_000));
    }
    assert_eq!(cluster.await_copies()["lost"], 0);
    assert!(!original.exists(), "a pack replaces the damaged original");
    fs::remove_file(pack).unwrap();
    cluster.assert_readable(&run);
}

#[test]
fn damage_to_the_only_copy_is_reported_to_every_reader_and_to_operators() {
    let cluster = Cluster::start(1, &options(&[("QUORATE_HTTP_ALLOW", "127.0.0.0/8")]));
    let site = Site::start(|_| ok(""));
    let channel = json!({"kind": "webhook", "options": {"url": site.url("/")}, "when": ["disk"], "every": "0s"});
    assert!(
        cluster.client.request(&Request::new("PUT", "/v1/channels/ops").json(&channel)).is_ok()
    );
    let (run, other) = (cluster.make(TAKE), cluster.make(""));
    change(&cluster.original(&run, ROWS), |bytes| bytes[1_000_000] ^= 1);
    change(&cluster.original(&run, "log"), |bytes| bytes.truncate(bytes.len() / 2));
    fs::remove_file(cluster.original(&other, "log")).unwrap();

    assert_eq!(cluster.take(&run), "failed");
    assert!(!cluster.ledger.folder().join("taken").exists(), "the consumer never started");
    let why = cluster.client.explain(&run);
    assert!(why.contains("is damaged") && why.contains("--from make"), "{why}");
    let range = |range: &str| {
        cluster
            .client
            .request(&Request::get(format!("/v1/runs/{run}/{ROWS}")).header("range", range))
    };
    assert_eq!(range("bytes=65530-65549").text(), numbers(200_000)[65_530..65_550]);
    let tail = cluster.file(&run, &format!("{LOG}?tail=1"));
    for response in [range("bytes=999999-1000001"), tail, cluster.file(&other, LOG)] {
        assert!(
            response.status == 404 && response.text().contains("is lost"),
            "{}",
            response.text()
        );
    }
    let saved = cluster.folder().join("saved");
    let get = format!("quorate artifacts get {run} rows --to {}", saved.display());
    for line in [get, format!("quorate logs {run} make")] {
        let ran = cluster.try_cli(&line);
        let error = String::from_utf8_lossy(&ran.stderr);
        assert!(!ran.status.success() && error.contains("is damaged"), "{line}: {error}");
    }
    assert!(!saved.join("rows").exists());

    let count = cluster.await_copies();
    assert_eq!((&count["lost"], &count["lost_runs"]), (&json!(3), &json!([other, run])));
    let health = String::from_utf8(cluster.try_cli("quorate cluster health").stderr).unwrap();
    assert!(health.contains("lost logs and artifacts: 3"), "{health}");
    let metrics = cluster.client.request(&Request::get("/metrics")).text();
    assert!(metrics.contains("\nquorate_files_lost 3"), "{metrics}");
    let alert = until(SOON, "the alert arrives", || {
        site.requests().into_iter().find(|request| request.body.contains("\"copies\""))
    });
    assert!(alert.body.contains("lost logs and artifacts"), "{}", alert.body);
}

#[test]
fn replacing_every_disk_by_the_runbook_loses_no_file_and_restores_no_evicted_one() {
    let limits = [("QUORATE_RETENTION_INTERVAL", "200ms"), ("QUORATE_RETENTION_SIZE", "6Mi")];
    let mut cluster = Cluster::start(3, &options(&limits));
    let kept = cluster.make("");
    let large = "  - {id: make, run: head -c 7000000 /dev/urandom > rows, artifacts: [rows]}\n";
    let evicted = cluster.client.submit(large);
    assert_eq!(cluster.client.await_end(&evicted), "succeeded");
    let is_gone = |cluster: &Cluster| {
        let folders = ["copies", "worker/attempts"];
        folders.iter().all(|folder| cluster.stored(&format!("{folder}/{evicted}")).is_empty())
    };
    until(SOON, "the large run is evicted", || is_gone(&cluster).then_some(()));
    cluster.await_copies();

    cluster.replace_every_disk();
    cluster.assert_readable(&kept);
    assert_eq!(cluster.await_copies()["lost"], 0);
    assert!(is_gone(&cluster));
    // A wiped worker may have a copy until its long lease has ended, which each new leader extends.
    let request = Request::get(format!("/v1/runs/{evicted}/{ROWS}")).timeout(SOON);
    let text = cluster.client.try_request(&request, SOON * 3).unwrap().text();
    assert!(text.contains("quorate retention"), "{text}");
}

#[test]
fn files_of_a_standalone_worker_reach_two_nodes_and_are_counted_while_one_is_down() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..options(&[]) });
    cluster.start_worker("far", &[]);
    let run = cluster.make("");
    let pack = format!("copies/{run}/0-1");
    until(SOON, "two nodes have a copy", || (cluster.stored(&pack).len() >= 2).then_some(()));
    cluster.await_copies();
    // A worker that hangs keeps its session, and must not delay readers.
    cluster.workers[0].freeze();
    let has_pack = |at: &usize| cluster.nodes[*at].setup.home.join(&pack).exists();
    let holder = (0..3).find(has_pack).unwrap();
    cluster.nodes[holder].power_off();
    cluster.assert_readable(&run);
    until(SOON, "both files are counted", || {
        let health = String::from_utf8(cluster.try_cli("quorate cluster health").stderr).unwrap();
        health.contains("too few copies: 2").then_some(())
    });
    assert_eq!(cluster.stored(&pack).len(), 2, "a short absence causes no copy");
    assert_eq!(cluster.try_cli("quorate cluster health --wait 1s").status.code(), Some(1));
    cluster.nodes[holder].restart();
    assert_eq!(cluster.await_copies()["lost"], 0);
}

#[test]
fn late_result_collected_without_an_agent_has_checksums() {
    let mut cluster =
        Cluster::start(1, &Options { workers: false, lease: "8s", ..Options::default() });
    cluster.start_worker("far", &[]);
    let script = "touch $PROOF/begun; until [ -e $PROOF/go ]; do sleep 0.05; done; echo right";
    let run = cluster.client.submit(&format!(
        "  - {{id: make, on_lost: fail, disconnect_grace: 0s, run: '{script}'}}\n"
    ));
    until(SOON, "the task runs", || cluster.ledger.folder().join("begun").exists().then_some(()));
    cluster.workers[0].kill();
    cluster.ledger.release("go");
    let home = cluster.workers[0].setup.home.clone();
    until(SOON, "the result is saved", || {
        fs::read_dir(home.join("results"))
            .ok()?
            .flatten()
            .find(|it| it.path().extension().is_none())
    });
    cluster.workers[0].power_off();
    change(&home.join(format!("attempts/{run}/0-1/log")), |bytes| bytes.fill(0));
    assert_eq!(cluster.client.await_end(&run), "failed");
    cluster.workers[0].restart();
    until(SOON, "the late result counts", || {
        (cluster.client.task(&run, "make")["state"] == "succeeded").then_some(())
    });
    let log = until(SOON, "the log is lost", || {
        Some(cluster.file(&run, LOG)).filter(|it| it.status != 503)
    });
    assert!(log.status == 404 && log.text().contains("is damaged"), "{}", log.text());
}

#[test]
fn log_says_that_a_full_disk_has_cut_it() {
    let place = folder();
    let disk = match Disk::create(place.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return skip(&reason),
    };
    // A standalone worker, because a node would make room by releasing its ballast.
    let mut cluster = Cluster::start(1, &Options { workers: false, ..options(&[]) });
    std::os::unix::fs::symlink(disk.folder(), cluster.folder().join("far")).unwrap();
    cluster.start_worker("far", &[]);
    let wait = |name| format!("until [ -e $PROOF/{name} ]; do sleep 0.05; done");
    let script =
        format!("echo first; {}; seq 200000; touch $PROOF/printed; {}", wait("full"), wait("free"));
    let run = cluster.client.submit(&format!("  - {{id: make, run: '{script}'}}\n"));
    until(SOON, "the task has printed", || {
        (cluster.file(&run, LOG).text() == "first\n").then_some(())
    });
    let filler = disk.fill().unwrap();
    cluster.ledger.release("full");
    until(SOON, "the task has printed more", || {
        cluster.ledger.folder().join("printed").exists().then_some(())
    });
    fs::remove_file(filler).unwrap();
    cluster.ledger.release("free");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let log = cluster.file(&run, LOG).text();
    let last = cluster.file(&run, &format!("{LOG}?tail=1")).text();
    assert!(last.starts_with("quorate: warning: this log is incomplete"), "{last}");
    assert!(log.starts_with("first\n") && log.ends_with(&last));
}
