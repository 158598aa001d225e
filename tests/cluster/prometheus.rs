//! A real Prometheus loads the shipped rules, and each fires once a test causes its condition.
//!
//! The rules run without their `for`, with seconds in place of the minutes in [`WAITS`], and with a
//! tenth of the lag in entries.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_test_support::machine::which;
use quorate_test_support::ports;
use quorate_test_support::skip::missing;
use quorate_test_support::user::Running;
use serde_json::json;

use crate::chaos::{Clocks, Tracer};
use crate::clocks;
use crate::copies::options;
use crate::dates::post;
use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::{Cluster, Options, Request, skip, skipped, within};
use crate::history_damage;
use crate::storage::{outcome, start_worker_on};
use crate::strain::{self, Cgroup};

const RULES: &str = include_str!("../../examples/monitoring/alerts.yml");

/// The thresholds that are times.
const WAITS: [&str; 3] = ["> 600\n", "> 120\n", "> 1800\n"];

struct Watch {
    _prometheus: Running,
    address: SocketAddr,
    seen: RefCell<BTreeSet<String>>,
}

impl Watch {
    fn start(cluster: &Cluster) -> Self {
        let (place, address) = (cluster.folder(), ports::reserve(Ipv4Addr::LOCALHOST));
        let lines = RULES.lines().filter(|line| !line.trim_start().starts_with("for:"));
        let rules: String = lines.map(|line| format!("{line}\n")).collect();
        let rules = WAITS.iter().fold(rules, |rules, wait| rules.replace(wait, "> 4\n"));
        let rules = rules.replace("applied_index > 10000", "applied_index > 1000");
        fs::write(place.join("alerts.yml"), rules).unwrap();
        let targets: Vec<_> = cluster.nodes.iter().map(|node| node.address().to_string()).collect();
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": "quorate", "static_configs": [{"targets": targets}]}],
        });
        fs::write(place.join("prometheus.yml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(place).env_clear();
        let child = command.stderr(Stdio::null()).spawn().unwrap();
        let watch = Self {
            _prometheus: Running { child, streams: None },
            address,
            seen: RefCell::default(),
        };
        let is_calm = || !watch.query("quorate_raft_leads").is_empty() && watch.firing().is_empty();
        assert!(
            within(Duration::from_secs(90), || is_calm().then_some(())).is_some(),
            "{:?}",
            watch.firing()
        );
        watch
    }

    fn query(&self, series: &str) -> Vec<serde_json::Value> {
        let answer = Request::get(format!("/api/v1/query?query={series}")).send(self.address);
        let answer = answer.ok().filter(|answer| answer.is_ok()).map(|answer| answer.json());
        answer.and_then(|it| it["data"]["result"].as_array().cloned()).unwrap_or_default()
    }

    fn firing(&self) -> BTreeSet<String> {
        let name = |it: &serde_json::Value| {
            it["metric"]["alertname"].as_str().unwrap().replace("Quorate", "")
        };
        self.query("ALERTS").iter().map(name).collect()
    }

    /// Waits until each of these rules has fired.
    #[track_caller]
    fn fires(&self, names: &str) {
        let mut left: BTreeSet<String> = names.split(' ').map(str::to_owned).collect();
        self.seen.borrow_mut().extend(left.clone());
        within(Duration::from_secs(150), || {
            left = &left - &self.firing();
            left.is_empty().then_some(())
        });
        assert!(left.is_empty(), "{left:?} did not fire; firing: {:?}", self.firing());
    }
}

#[track_caller]
fn run(cluster: &Cluster, line: &str) {
    let (code, text) = outcome(cluster, line);
    assert_eq!(code, 0, "{line}: {text}");
}

fn put(cluster: &Cluster, name: &str, workflow: &serde_json::Value) {
    let request = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(workflow.to_string());
    assert!(cluster.client.request(&request).is_ok());
}

/// Removes every copy of the files whose path matches, on all machines and in the object store.
fn remove_everywhere(cluster: &Cluster, pattern: &str) {
    let mut find = Command::new("find");
    find.arg("-L").arg(cluster.folder()).arg(&cluster.nodes[2].setup.home);
    assert!(find.args(["-type", "f", "-path", pattern, "-delete"]).status().is_ok());
}

fn file(cluster: &Cluster, name: &str, text: &str) -> String {
    let path = cluster.folder().join("project").join(name);
    fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, text)).unwrap();
    path.display().to_string()
}

fn succeed(cluster: &Cluster) -> String {
    let run = cluster.client.submit("  - {id: a, run: 'echo done'}\n");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    run
}

fn cause_worker_faults(cluster: &mut Cluster, watch: &Watch, disk: &Disk) {
    run(cluster, "namespace create ml --max-stored-bytes 1Mi");
    let home = file(cluster, "home.yaml", "run: head -c 2000000 /dev/zero > $HOME/big");
    run(cluster, &format!("submit {home} --namespace ml --wait"));
    watch.fires("NamespaceStorage");

    cluster.start_worker("racing", &[]);
    let mut racing = cluster.workers.pop().unwrap();
    racing.power_off();
    let preload = Clocks::create(cluster.folder()).unwrap().env().remove(0);
    racing.setup.env.extend([preload, ("FAKETIME".to_owned(), "+0 x1.05".to_owned())]);
    racing.restart();
    watch.fires("WorkerClock");

    let nodes = ["node0", "node1", "node2"];
    nodes.iter().for_each(|name| run(cluster, &format!("worker drain {name}")));
    let ballast = disk.fill().unwrap();
    watch.fires("WorkerDiskLow WorkersMissing");
    let waiting = cluster.client.submit("  - {id: a, run: 'false'}\n");
    run(cluster, &format!("channel set ops webhook url=http://{}/ --every 0s", ports::closed()));
    watch.fires("TasksWait");
    fs::remove_file(ballast).unwrap();
    assert_eq!(cluster.client.await_end(&waiting), "failed");
    watch.fires("ChannelFails");
    nodes.iter().for_each(|name| run(cluster, &format!("worker eligible {name}")));
    // With this clock, the keeper would outlive a worker that merely exits.
    racing.power_off();
}

fn cause_storage_faults(cluster: &Cluster, watch: &Watch, disk: &Disk) {
    let lost = succeed(cluster);
    run(cluster, "cluster health --wait 90s");
    file(cluster, "query.sql", "select 1");
    run(
        cluster,
        &format!("apply {}", file(cluster, "files.yaml", "{files: [query.sql], run: ls}")),
    );
    std::thread::sleep(Duration::from_secs(5));
    remove_everywhere(cluster, &format!("*{lost}*"));
    remove_everywhere(cluster, "*/bundles/*");
    let _ = outcome(cluster, "cluster health --wait 20s");
    watch.fires("FilesLost BackupIncomplete");

    fs::rename(cluster.folder().join("store"), cluster.folder().join("unmounted")).unwrap();
    succeed(cluster);
    watch.fires("ObjectStoreDown UploadsLate BackupFailing BackupOverdue");

    put(cluster, "beat", &json!({"schedule": "@every 1s", "tasks": [{"id": "a", "noop": true}]}));
    let slow =
        Tracer::attach(cluster.nodes[2].pid().unwrap(), "delay_exit=600000", cluster.folder());
    watch.fires("SlowDisk");
    drop(slow.unwrap());
    let ballast = disk.fill().unwrap();
    watch.fires("DiskLow WorkerDiskFull");
    fs::remove_file(ballast).unwrap();
}

fn cause_node_faults(cluster: &mut Cluster, watch: &Watch) {
    ["far", "node1", "node2"].iter().for_each(|name| run(cluster, &format!("worker drain {name}")));
    (0..6).for_each(|_| drop(succeed(cluster)));
    cluster.nodes[1].kill();
    cluster.await_leader();
    watch.fires("NodeDown NoFailureTolerance");
    let go = cluster.folder().join("go");
    let script = format!("echo begun; until [ -e {} ]; do sleep 0.2; done", go.display());
    let held = cluster.client.submit(&format!("  - {{id: a, run: '{script}'}}\n"));
    let _ = cluster.client.request(&Request::get("/v1/cluster/copies?max_age=1s"));
    watch.fires("TooFewCopies");
    assert_eq!(cluster.client.task(&held, "a")["state"], "running");
    cluster.nodes[2].kill();
    fs::write(go, "").unwrap();
    watch.fires("NoLeader ResultsWait OutputNotCopied SchedulesLate");
}

/// Returns the rules that have fired.
fn three_servers() -> Result<BTreeSet<String>, String> {
    let (disks, place) = (folder(), folder());
    let [server, worker] =
        [Disk::create(disks.path(), "server")?, Disk::create(disks.path(), "worker")?];
    let store = format!("file://{}/store", place.path().display());
    let settings = [
        ("QUORATE_OBJECT_STORE", &*store),
        ("QUORATE_BACKUP_EVERY", "5s"),
        ("QUORATE_RETENTION_INTERVAL", "1s"),
        ("QUORATE_HTTP_ALLOW", "127.0.0.0/8"),
    ];
    let mut homes = ["node0", "node1"].map(|name| place.path().join(name).join("data")).to_vec();
    homes.push(server.folder().join("data"));
    let mut cluster = Cluster::start_in(place, 3, &Options { homes, ..options(&settings) });
    start_worker_on(&mut cluster, &worker, "far");
    let watch = Watch::start(&cluster);
    cause_worker_faults(&mut cluster, &watch, &worker);
    cause_storage_faults(&cluster, &watch, &server);
    cause_node_faults(&mut cluster, &watch);
    Ok(watch.seen.take())
}

/// Causes the faults of memory and of load.
fn strained() -> Result<BTreeSet<String>, String> {
    let mut cluster = Cluster::start(3, &options(&[]));
    cluster.start_worker("small", &[]);
    let watch = Watch::start(&cluster);
    let memory = Cgroup::with_full_memory(cluster.workers[0].pid().unwrap())?;
    watch.fires("WorkerMemory");
    drop(memory);

    let first = cluster.await_leader();
    let (leader, pid) = (cluster.nodes[first].address(), cluster.nodes[first].pid().unwrap());
    let (damaged, late) = ((first + 1) % 3, (first + 2) % 3);
    run(&cluster, "variable set fragile held-in-memory-only");
    // A third voter would outvote the damaged one, which would then stop.
    cluster.nodes[late].freeze();
    strain::write_entries(leader, 10);
    assert!(strain::flip_bit(cluster.nodes[damaged].pid().unwrap(), "held-in-memory-only") > 0);
    strain::write_entries(leader, 4_100);
    watch.fires("StatesDiffer");

    let quota = Cgroup::with_little_cpu(cluster.nodes[late].pid().unwrap())?;
    cluster.nodes[late].thaw();
    watch.fires("ApplyLag");
    drop(quota);

    let slow = Tracer::attach(pid, "delay_exit=2000000", cluster.folder())?;
    strain::flood(leader);
    drop(slow);
    watch.fires("Overloaded");
    Ok(watch.seen.take())
}

/// Causes the faults that other servers would repair or outvote.
fn one_server() -> BTreeSet<String> {
    let limits = [("QUORATE_MAX_LIVE_RUNS", "100"), ("QUORATE_MAX_WORKFLOWS", "1")];
    let cluster = Cluster::start(1, &options(&[history_damage::SNAPSHOTS, limits[0], limits[1]]));
    let watch = Watch::start(&cluster);
    let runs = history_damage::fill(&cluster);
    history_damage::flip_segment(&cluster, 0, 50);
    history_damage::read_all(&cluster, 0, &runs);
    put(&cluster, "wide", &json!({"run": "true", "group": "absent"}));
    for _ in 0..95 {
        post(&cluster, "/v1/workflows/wide/runs", &json!({}));
    }
    watch.fires("HistoryIncomplete RunLimit WorkflowLimit");
    // No worker has the group of these runs.
    watch.fires("Condition");
    watch.seen.take()
}

/// A single server follows its own clock, so only one of three can have a wrong one.
fn wrong_clocks(servers: usize) -> Result<BTreeSet<String>, String> {
    let (mut cluster, faked) = clocks::start(servers)?;
    // Without a worker, a rule would fire from the start.
    cluster.start_worker("spare", &[]);
    let mut spare = cluster.workers.pop().unwrap();
    let watch = Watch::start(&cluster);
    spare.power_off();
    clocks::reboot(&mut cluster, &faked, 0, 7_200);
    if servers == 1 {
        put(&cluster, "late", &json!({"run": "true"}));
        clocks::reboot(&mut cluster, &faked, 0, 0);
    }
    watch.fires(if servers == 1 { "LogTimeAhead" } else { "NodeClock" });
    Ok(watch.seen.take())
}

#[test]
#[ignore = "long"]
fn each_shipped_rule_fires() {
    if which("prometheus").or_else(|| missing("Prometheus")).is_none() {
        return skipped();
    }
    let mut fired = one_server();
    for caused in [strained(), wrong_clocks(3), wrong_clocks(1), three_servers()] {
        match caused {
            Ok(names) => fired.extend(names),
            Err(reason) => return skip(&reason),
        }
    }
    let names = RULES.lines().filter_map(|line| line.split_once("- alert: Quorate"));
    assert_eq!(fired, names.map(|(_, name)| name.to_owned()).collect());
}
