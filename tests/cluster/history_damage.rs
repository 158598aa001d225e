//! Damage to the history, the snapshots and the bundles of running servers.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use serde_json::json;

use crate::copies::options;
use crate::damage::{await_healing, damage_file, files_under};
use crate::dates::{DATE, date, post, put, start};
use crate::harness::bundle::Bundle;
use crate::harness::node::Process;
use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, Request, SOON, short_or_long, until};

pub(crate) const SNAPSHOTS: (&str, &str) = ("QUORATE_SNAPSHOT_AFTER", "100");

/// With one block for each run, these fill a segment.
const RUNS: usize = 100;

/// The kinds of file, by a part of their path.
const KINDS: [&str; 5] =
    [".segment", "history/journal", "history/recent/", ".snapshot", "data/bundles/"];

fn files(cluster: &Cluster, node: usize, kind: &str) -> Vec<PathBuf> {
    let mut files = files_under(&cluster.nodes[node].setup.home);
    files.retain(|file| file.to_string_lossy().contains(kind));
    files
}

/// Incompressible, and different for each run.
fn padding(number: usize) -> String {
    let word = |at: usize| crc32c::crc32c(&(number << 16 | at).to_le_bytes());
    (0..3_000).map(|at| hex::encode(word(at).to_le_bytes())).collect()
}

fn day(number: usize) -> String {
    format!("2023-{:02}-{:02}T00:00:00Z", 1 + number / 25, 1 + number % 25)
}

/// Waits until the log can no longer restore the finished runs.
fn archive(cluster: &Cluster) {
    cluster.await_all_runs();
    // A finished run stays in memory for ten seconds.
    std::thread::sleep(std::time::Duration::from_secs(11));
    let write = || {
        cluster.client.request(&Request::new("PUT", "/v1/variables/V").json(&json!({"value": "v"})))
    };
    assert!(write().is_ok());
    for node in 0..cluster.nodes.len() {
        let index = |name: &str| cluster.view(node).and_then(|view| view[name].as_u64());
        let archived = index("applied_index");
        until(SOON, "the node takes a snapshot", || {
            (0..20).for_each(|_| drop(write()));
            (index("snapshot_index") > archived).then_some(())
        });
    }
}

pub(crate) fn fill(cluster: &Cluster) -> Vec<String> {
    put(cluster, "wide", "params: {pad: ''}\ntasks: [{id: a, noop: true}]");
    let submit = |number| {
        let body = json!({"params": {"pad": padding(number)}, "logical_time": day(number)});
        post(cluster, "/v1/workflows/wide/runs", &body)
    };
    let runs = (0..RUNS).map(submit).collect();
    archive(cluster);
    runs
}

pub(crate) fn flip_segment(cluster: &Cluster, node: usize, percent: u64) {
    let path = files(cluster, node, ".segment").remove(0);
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let at = file.metadata().unwrap().len() * percent / 100;
    // A filter is shorter than this distance, so at least one bit is in a block.
    for at in [at, at + 20] {
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 1], at).unwrap();
    }
}

/// Reads every run, and returns the numbers of those that are reported as lost.
#[track_caller]
pub(crate) fn read_all(cluster: &Cluster, node: usize, runs: &[String]) -> Vec<usize> {
    let is_lost = |&number: &usize| {
        let request = Request::get(format!("/v1/runs/{}", runs[number]));
        let response = until(SOON, "the node answers", || {
            cluster.nodes[node].send(&request).ok().filter(|response| response.status < 503)
        });
        let expected =
            if response.status == 500 { "it has lost".to_owned() } else { padding(number) };
        assert!(response.text().contains(&expected), "{:.300}", response.text());
        !response.is_ok()
    };
    (0..runs.len()).filter(is_lost).collect()
}

/// The exit code and all output of a command.
pub(crate) fn outcome(cluster: &Cluster, line: &str) -> (i32, String) {
    let ran = cluster.try_cli(line);
    (ran.status.code().unwrap(), String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap())
}

#[test]
fn single_server_keeps_the_readable_runs_and_names_the_lost_ones() {
    let mut cluster = Cluster::start(1, &options(&[SNAPSHOTS]));
    let runs = fill(&cluster);
    flip_segment(&cluster, 0, 50);
    let lost = read_all(&cluster, 0, &runs);
    assert!(matches!(lost.len(), 1 | 2), "{lost:?}");
    cluster.nodes[0].power_off();
    cluster.nodes[0].restart();
    assert_eq!(read_all(&cluster, 0, &runs), lost);
    assert_eq!(cluster.client.list("/v1/runs").len(), RUNS - lost.len());

    let save = format!("quorate snapshot save {}", cluster.folder().join("backup").display());
    for (line, exit) in [("quorate cluster health", 1), (&save, 0)] {
        let (code, text) = outcome(&cluster, line);
        assert!(code == exit && text.contains(&runs[lost[0]]), "{line}: {text}");
    }
    put(&cluster, "down", "tasks: [{id: w, wait: {workflow: wide}}]");
    assert_eq!(cluster.client.await_end(&start(&cluster, "down", &day(lost[0]))), "succeeded");

    let damaged = files(&cluster, 0, ".segment").remove(0);
    cluster.run_cli("quorate cluster accept-loss");
    until(SOON, "the damaged file is replaced", || (!damaged.exists()).then_some(()));
    cluster.nodes[0].power_off();
    cluster.nodes[0].restart();
    assert!(!outcome(&cluster, &save).1.contains("incomplete"));
    cluster.run_cli("quorate cluster health --wait 60s");
    assert_eq!(cluster.client.await_end(&start(&cluster, "down", &day(lost[0]))), "succeeded");
}

#[test]
fn three_nodes_heal_their_history_snapshots_and_bundles() {
    let mut seed = Seed::choose();
    let scrub = [SNAPSHOTS, ("QUORATE_SCRUB_INTERVAL", "1s"), ("QUORATE_SCRUB_RATE", "1Gi")];
    let mut cluster = Cluster::start(3, &options(&scrub));
    let bundle = Bundle::pack(&[("rows", &padding(0))]);
    assert!(cluster.client.request(&bundle.upload()).is_ok());
    let runs = fill(&cluster);
    cluster.nodes.iter_mut().for_each(Process::freeze);
    (0..3).zip([25, 50, 75]).for_each(|(node, percent)| flip_segment(&cluster, node, percent));
    cluster.nodes.iter_mut().for_each(Process::thaw);
    for node in 0..3 {
        assert_eq!(read_all(&cluster, node, &runs), [0; 0]);
    }
    await_healing(&cluster, 0);
    for node in (0..3).cycle().take(short_or_long(3, 15)) {
        for kind in KINDS {
            until(SOON, &format!("{kind} is damaged; {}", seed.repeat()), || {
                let files = files(&cluster, node, kind);
                damage_file(files.get(seed.below(files.len().max(1)))?, &mut seed)
            });
        }
        await_healing(&cluster, node);
        cluster.nodes[node].power_off();
        cluster.nodes[node].restart();
        cluster.await_copies();
        assert_eq!(read_all(&cluster, node, &runs), [0; 0], "{}", seed.repeat());
        until(SOON, "the bundle is back", || bundle.is_on(&cluster.nodes[node]).then_some(()));
    }
}

#[test]
fn waits_and_triggers_are_postponed_until_the_history_is_complete() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..options(&[SNAPSHOTS]) });
    let noop = "tasks: [{id: a, noop: true}]";
    put(&cluster, "up", noop);
    put(&cluster, "down", "tasks: [{id: w, wait: {workflow: up}}]");
    put(&cluster, "source", noop);
    put(&cluster, "mail", &format!("triggers: [{{workflow: source}}]\n{noop}"));
    let up = start(&cluster, "up", DATE);
    archive(&cluster);
    cluster.nodes.iter_mut().for_each(Process::power_off);
    for node in &mut cluster.nodes[..2] {
        fs::remove_dir_all(node.setup.home.join("history")).unwrap();
        node.restart();
    }
    let down = start(&cluster, "down", DATE);
    assert_eq!(cluster.client.await_end(&start(&cluster, "source", DATE)), "succeeded");
    for path in [format!("/v1/runs/{up}"), "/v1/runs".into(), "/v1/workflows/up/dates".into()] {
        until(SOON, "the node says that it is under repair", || {
            let response = cluster.nodes[0].send(&Request::get(&path)).ok()?;
            assert!(response.status >= 503, "{path}: {}", response.text());
            response.text().contains("history-repairing").then_some(())
        });
    }
    let (code, text) = outcome(&cluster, "quorate cluster accept-loss");
    assert!(code == 1 && text.contains("still repairing"), "{text}");

    cluster.nodes[2].restart();
    assert_eq!(cluster.client.await_end(&down), "succeeded");
    until(SOON, "the trigger fires", || date(&cluster, "mail").as_object().map(drop));
}
