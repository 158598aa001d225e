//! One namespace exhausts each kind of stored file in turn, on small disks.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use quorate_api::view::NamespaceFiles;
use quorate_test_support::site::{Site, ok};
use serde_json::{Value, json};

use crate::copies::options;
use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::{Cluster, Options, SOON, skip, until};

const FILL: &str = "head -c 500000000 /dev/zero >";

/// A script that exhausts each size in a worker's report.
const SCRIPTS: [(&str, &str); 6] = [
    ("temporary_bytes", "FILL $TMPDIR/big"),
    ("home_bytes", "FILL $HOME/big"),
    ("python_bytes", "mkdir -p $HOME/../venvs/env; FILL $HOME/../venvs/env/big"),
    ("task_bytes", "FILL big || sleep 600"),
    ("task_bytes", "exec 3> $TMPDIR/big; rm $TMPDIR/big; FILL&3 || sleep 600"),
    ("log_bytes", "head -c 145000000 /dev/zero > kept"),
];

/// The sizes in a report that are not stored files.
const EVENTS: [&str; 2] = ["evicted_bytes", "gc_bytes"];

/// The growth of the log, the history and the backups during one round.
const SLACK: u64 = 12 << 20;

/// Returns the exit code and all output of `quorate` with these words.
pub(crate) fn outcome(cluster: &Cluster, words: &str) -> (i32, String) {
    crate::history_damage::outcome(cluster, &format!("quorate {words}"))
}

/// Starts a standalone worker whose directory is on `disk`.
pub(crate) fn start_worker_on(cluster: &mut Cluster, disk: &Disk, name: &str) {
    let (place, home) = (cluster.folder().join(name), disk.folder().join("data"));
    fs::create_dir_all(&place).and_then(|()| fs::create_dir(&home)).unwrap();
    symlink(home, place.join("data")).unwrap();
    cluster.start_worker(name, &[]);
}

struct Testbed {
    cluster: Cluster,
    pager: Site,
    /// The server's and the worker's.
    disks: [Disk; 2],
    _place: tempfile::TempDir,
}

impl Testbed {
    fn start() -> Result<Self, String> {
        let place = folder();
        let disks = [Disk::create(place.path(), "server")?, Disk::create(place.path(), "worker")?];
        let backups = disks[0].folder().join("backups").display().to_string();
        let settings = [
            ("QUORATE_BACKUP_DIR", &*backups),
            ("QUORATE_BACKUP_EVERY", "2s"),
            ("QUORATE_BACKUP_KEEP", "1"),
            ("QUORATE_HTTP_ALLOW", "127.0.0.0/8"),
        ];
        let homes = vec![disks[0].folder().join("data")];
        let options = Options { workers: false, homes, ..options(&settings) };
        let mut cluster = Cluster::start(1, &options);
        start_worker_on(&mut cluster, &disks[1], "far");
        let testbed = Self { cluster, pager: Site::start(|_| ok("")), disks, _place: place };
        testbed.run(&format!("channel set ops webhook url={} --every 0s", testbed.pager.url("/")));
        testbed.run("namespace create shop");
        Ok(testbed)
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        let (code, text) = outcome(&self.cluster, line);
        assert_eq!(code, 0, "{line}: {text}");
        text
    }

    fn file(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.cluster.folder().join("project").join(name);
        fs::create_dir_all(path.parent().unwrap())
            .and_then(|()| fs::write(&path, content))
            .unwrap();
        path.display().to_string()
    }

    fn submit(&self, namespace: &str, workflow: &Value) -> i32 {
        let file = self.file("job.yaml", workflow.to_string());
        outcome(
            &self.cluster,
            &format!("submit {file} --namespace {namespace} --wait --timeout 60s"),
        )
        .0
    }

    fn backups(&self) -> BTreeSet<std::path::PathBuf> {
        let files = fs::read_dir(self.disks[0].folder().join("backups")).unwrap().flatten();
        files
            .map(|it| it.path())
            .filter(|it| it.extension().is_some_and(|end| end == "snapshot"))
            .collect()
    }

    /// Lets a new namespace exhaust something, and checks what the others and the operators see.
    fn round(&self, name: &str, exhaust: impl Fn()) {
        let blames = format!("namespace {name} stores too much");
        let is_blamed = || self.pager.requests().iter().any(|it| it.body.contains(&blames));
        let free = self.disks.each_ref().map(Disk::free_bytes);
        self.run(&format!("namespace create {name} --max-stored-bytes 30Mi"));
        exhaust();
        let backups = self.backups();
        assert_eq!(self.submit("shop", &json!({"run": "echo sold"})), 0, "after {name}");
        until(SOON, "a backup is written", || (!self.backups().is_subset(&backups)).then_some(()));
        until(SOON, &format!("an alert names {name}"), || is_blamed().then_some(()));
        self.run(&format!("namespace rm {name} --all"));
        until(Duration::from_secs(90), &format!("the space of {name} returns"), || {
            self.disks
                .iter()
                .zip(free)
                .all(|(disk, free)| disk.free_bytes() + SLACK >= free)
                .then_some(())
        });
    }

    /// Deploys other files each time, and returns the error that ends it.
    fn deploy_until_refused(&self, namespace: &str) -> String {
        let file = self.file("model.yaml", "{files: [weights], run: ls}");
        let deploy = |round: u8| {
            let noise = (0..1_100_000_u64)
                .map(|at| (at ^ u64::from(round) << 40).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            self.file("weights", noise.flat_map(u64::to_le_bytes).collect::<Vec<_>>());
            outcome(&self.cluster, &format!("apply {file} --namespace {namespace}"))
        };
        (0..20).map(deploy).find(|(code, _)| *code != 0).expect("a deployment is refused").1
    }

    fn exhaust_with(&self, (at, (field, script)): (usize, (&str, &str))) {
        let name = &format!("{}{at}", field.trim_end_matches("_bytes"));
        let workflow = json!({"run": script.replace("FILL", FILL), "artifacts": ["kept*"]});
        let file = self.file("fill.yaml", workflow.to_string());
        self.round(name, || {
            let run = self.run(&format!("submit {file} --namespace {name} -q"));
            until(SOON, "the run ends, or has filled the disk", || {
                let has_ended =
                    self.cluster.client.run(run.lines().next().unwrap())["ended_at"].is_string();
                (has_ended || self.disks[1].free_bytes() < 1 << 20).then_some(())
            });
            // The worker needs a moment to notice.
            std::thread::sleep(Duration::from_secs(1));
        });
    }
}

#[test]
fn every_size_in_a_report_has_a_script() {
    let report = serde_json::to_value(NamespaceFiles::default()).unwrap();
    let sizes = report.as_object().unwrap().keys().map(String::as_str);
    let sizes = sizes.filter(|name| name.ends_with("_bytes") && !EVENTS.contains(name));
    assert_eq!(BTreeSet::from_iter(sizes), SCRIPTS.map(|(name, _)| name).into());
}

#[test]
fn temporary_file_that_fills_a_worker_stops_no_other_namespace() {
    let testbed = match Testbed::start() {
        Ok(testbed) => testbed,
        Err(reason) => return skip(&reason),
    };
    assert_eq!(testbed.submit("shop", &json!({"run": "echo 7 > $TMPDIR/passed"})), 0);
    testbed.exhaust_with((0, SCRIPTS[0]));
    let reader = json!({"run": "grep 7 $TMPDIR/passed"});
    assert_eq!(testbed.submit("shop", &reader), 0);
    testbed.run("cluster gc");
    assert_eq!(testbed.submit("shop", &reader), 0);
    testbed.run("cluster gc --older-than 0s");
    assert_eq!(testbed.submit("shop", &reader), 3);

    // No namespace owns this file, so only an operator can help.
    let ballast = testbed.disks[1].fill().unwrap();
    until(SOON, "the health check names the worker", || {
        let (code, text) = outcome(&testbed.cluster, "cluster health");
        (code == 1 && text.contains("worker far") && text.contains("disk is full")).then_some(())
    });
    let run = testbed.cluster.client.submit("  - {id: a, run: 'true'}\n");
    assert!(testbed.run(&format!("why {run}")).contains("worker far, whose disk is full"));
    fs::remove_file(ballast).unwrap();
    assert_eq!(testbed.cluster.client.await_end(&run), "succeeded");
}

#[test]
#[ignore = "long"]
fn no_kind_of_file_lets_a_namespace_stop_another() {
    let testbed = match Testbed::start() {
        Ok(testbed) => testbed,
        Err(reason) => return skip(&reason),
    };
    SCRIPTS.into_iter().enumerate().for_each(|script| testbed.exhaust_with(script));
    testbed.round("project", || {
        assert!(testbed.deploy_until_refused("project").contains("its quota of 30.0 MiB"));
    });
    testbed.run("namespace create free");
    assert!(testbed.deploy_until_refused("free").contains("a tenth of a server's disk"));
    assert_eq!(testbed.submit("shop", &json!({"run": "echo sold"})), 0);
}
