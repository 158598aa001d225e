//! Bundles reach every node and worker intact, and survive failures, new members and a restore.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use crate::harness::bundle::Bundle;
use crate::harness::node::Process;
use crate::harness::{Cluster, Options, Request, SOON, until};

/// Runs the bundle's script, which prints the end of its data file.
const TASKS: &str = "  - {id: show, run: ./show.sh}\nfiles: [data.txt, show.sh]\n";

/// A bundle of about 3 MB, so that every transfer has several parts.
fn bundle() -> Bundle {
    let rows = "a row of data\n".repeat(200_000) + "the last row\n";
    Bundle::pack(&[("data.txt", &rows), ("show.sh", "#!/bin/sh\ntail -n 1 data.txt\n")])
}

fn options(workers: bool) -> Options {
    Options { workers, ..Options::default() }
}

#[track_caller]
fn upload(cluster: &Cluster, bundle: &Bundle) {
    let response = cluster.client.request(&bundle.upload());
    assert!(response.is_ok(), "{} {}", response.status, response.text());
}

#[track_caller]
fn assert_project_runs(cluster: &Cluster, bundle: &Bundle) {
    let run = cluster.client.with_bundle(bundle).submit(TASKS);
    assert_eq!(cluster.client.await_end(&run), "succeeded", "{}", cluster.client.explain(&run));
    let log = Request::get(format!("/v1/runs/{run}/tasks/show/attempts/1/log"));
    let log = cluster.client.request(&log).text();
    assert!(log.ends_with("the last row\n"), "{log}");
}

#[track_caller]
fn await_on_every_node(cluster: &Cluster, bundle: &Bundle) {
    until(SOON, "every node has the bundle", || {
        cluster.nodes.iter().all(|node| bundle.is_on(node)).then_some(())
    });
}

/// The names of the files in a node's bundle store.
fn stored(node: &Process) -> Vec<String> {
    let entries = fs::read_dir(node.setup.home.join("bundles")).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Changes the text of the last row, but not the size, in every file under `folder` that has it.
fn corrupt(folder: &Path) -> usize {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let corrupt_file = |path: &Path| {
        let mut bytes = fs::read(path).ok().filter(|bytes| bytes.len() > 1 << 20)?;
        let at = bytes.windows(8).rposition(|window| window == b"last row")?;
        bytes[at] = b'L';
        // The file may be read-only.
        fs::remove_file(path).and_then(|()| fs::write(path, bytes)).ok()
    };
    let count = |path: std::path::PathBuf| {
        if path.is_dir() {
            corrupt(&path)
        } else {
            usize::from(path.is_file() && corrupt_file(&path).is_some())
        }
    };
    paths.map(count).sum()
}

#[test]
fn leader_killed_during_an_upload_stores_nothing() {
    let (mut cluster, bundle) = (Cluster::start(3, &options(false)), bundle());
    let leader = cluster.await_leader();
    let (address, Bundle { id, archive }) = (cluster.nodes[leader].address(), &bundle);
    let mut stream = TcpStream::connect(address).expect("the node listens");
    let head = format!(
        "PUT /v1/bundles/{id} HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/x-tar\r\n\
         content-length: {}\r\n\r\n",
        archive.len()
    );
    let half = [head.as_bytes(), &archive[..archive.len() / 2]].concat();
    stream.write_all(&half).expect("the node reads the upload");
    until(SOON, "the leader is writing the archive", || stored(&cluster.nodes[leader]).pop());
    cluster.nodes[leader].power_off();
    cluster.nodes[leader].restart();
    cluster.await_voters(3);

    assert_eq!(cluster.client.list("/v1/bundles").len(), 0);
    assert_eq!(cluster.nodes.iter().flat_map(stored).collect::<Vec<_>>(), [""; 0]);
    let refused =
        cluster.client.request(&cluster.client.with_bundle(&bundle).workflow(TASKS).request());
    assert!(!refused.is_ok() && refused.text().contains(id), "{}", refused.text());

    // An acknowledged upload survives the loss of the node that received it.
    let leader = cluster.await_leader();
    until(SOON, "the leader accepts the upload", || {
        cluster.nodes[leader].send(&bundle.upload()).ok().filter(|response| response.is_ok())
    });
    assert!(cluster.nodes.iter().filter(|node| bundle.is_on(node)).count() >= 2);
    cluster.nodes[leader].power_off();
    cluster.start_worker("far", &[]);
    assert_project_runs(&cluster, &bundle);
}

#[test]
fn upload_needs_a_valid_archive_and_a_quorum_that_can_store_it() {
    let (cluster, bundle) = (Cluster::start(3, &options(false)), bundle());
    let wrong_id = Bundle { id: "ab".repeat(32), ..bundle.clone() };
    let junk = b"not an archive".to_vec();
    let id = quorate_api::bundle::hash(&junk[..]).expect("memory can be read").to_string();
    for invalid in [wrong_id, Bundle { id, archive: junk }] {
        let response = cluster.client.request(&invalid.upload());
        assert!((400..500).contains(&response.status), "{} {}", response.status, response.text());
    }
    assert_eq!(cluster.nodes.iter().flat_map(stored).collect::<Vec<_>>(), [""; 0]);

    // The log still has a quorum, but only the first node can store a bundle.
    let blocked = |node: usize| cluster.nodes[node].setup.home.join("bundles");
    for node in 1..3 {
        drop(fs::remove_dir(blocked(node)));
        fs::write(blocked(node), "").expect("the folder is writable");
    }
    let refused = cluster.nodes[0].send(&bundle.upload().timeout(SOON)).expect("the node answers");
    assert!(refused.status == 503 && refused.text().contains("quorum"), "{}", refused.text());
    assert_eq!(cluster.client.list("/v1/bundles").len(), 0);

    fs::remove_file(blocked(1)).expect("the file exists");
    upload(&cluster, &bundle);
    fs::remove_file(blocked(2)).expect("the file exists");
    await_on_every_node(&cluster, &bundle);
}

#[test]
fn new_member_votes_only_once_it_has_every_bundle() {
    let (mut cluster, bundle) = (Cluster::start(1, &options(false)), bundle());
    upload(&cluster, &bundle);
    let home = cluster.folder().join("node1/data");
    fs::create_dir_all(&home).expect("the folder can be made");
    fs::write(home.join("bundles"), "").expect("the folder is writable");
    cluster.add_node(&options(false), &[]);
    // A later node is promoted while the one that cannot store bundles is passed over.
    cluster.add_node(&options(false), &[]);
    let voters = || {
        let members = cluster.client.get("/v1/cluster/members");
        let members = members["items"].as_array().into_iter().flatten();
        members.map(|member| member["voter"] == true).collect::<Vec<_>>()
    };
    until(SOON, "the last node votes", || voters().get(2).copied().filter(|&votes| votes));
    assert!(bundle.is_on(&cluster.nodes[2]));
    assert_eq!(voters(), [true, false, true]);

    fs::remove_file(home.join("bundles")).expect("the file exists");
    cluster.await_voters(3);
    assert!(bundle.is_on(&cluster.nodes[1]));
}

#[test]
fn corrupt_stored_and_cached_bundles_are_fetched_again() {
    let (mut cluster, bundle) = (Cluster::start(3, &options(false)), bundle());
    cluster.start_worker("far", &[]);
    upload(&cluster, &bundle);
    await_on_every_node(&cluster, &bundle);
    assert_project_runs(&cluster, &bundle);

    for node in &cluster.nodes[..2] {
        assert_eq!(corrupt(&node.setup.home.join("bundles")), 1);
    }
    assert!(corrupt(&cluster.workers[0].setup.home) >= 1, "the worker has a cache");
    assert_project_runs(&cluster, &bundle);
    for node in &cluster.nodes {
        let download = Request::get(format!("/v1/bundles/{}/archive", bundle.id)).timeout(SOON);
        assert!(node.send(&download).expect("the node answers").body == bundle.archive);
        assert!(bundle.is_on(node));
    }
}

#[track_caller]
fn quorate(arguments: &[&str], folder: &Path) {
    let mut command = Command::new(quorate_test_support::environment::binary());
    let output = command.args(arguments).env_clear().env("HOME", folder).current_dir(folder);
    let output = output.output().expect("the binary runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn restored_backup_and_recovered_node_run_the_project() {
    let (mut cluster, bundle) = (Cluster::start(1, &Options::with_short_lease()), bundle());
    let other = Bundle::pack(&[("other.txt", "another project")]);
    upload(&cluster, &bundle);
    upload(&cluster, &other);
    assert_project_runs(&cluster, &bundle);
    let folder = cluster.folder().to_owned();
    let server = format!("http://{}", cluster.nodes[0].address());
    quorate(&["snapshot", "save", "backup", "--address", &server], &folder);
    cluster.nodes[0].power_off();
    fs::remove_dir_all(&cluster.nodes[0].setup.home).expect("the data can be removed");

    quorate(&["snapshot", "restore", "backup", "--data", "restored", "--no-pause"], &folder);
    cluster.nodes[0].setup.home = folder.join("restored");
    assert!(bundle.is_on(&cluster.nodes[0]) && other.is_on(&cluster.nodes[0]));
    cluster.nodes[0].restart();
    assert_project_runs(&cluster, &bundle);

    assert!(cluster.nodes[0].terminate().success());
    quorate(
        &["recover", "--data", "restored", "--force-new-cluster", "--no-pause", "--yes"],
        &folder,
    );
    cluster.nodes[0].restart();
    assert_project_runs(&cluster, &bundle);
}

#[test]
fn bundle_that_no_node_has_fails_tasks_but_not_backups() {
    let (cluster, bundle) = (Cluster::start(1, &options(true)), bundle());
    upload(&cluster, &bundle);
    let workflow = cluster.client.workflow(TASKS);
    let path = format!("/v1/workflows/{}?bundle={}", workflow.name, bundle.id);
    let stored = cluster.client.request(&Request::new("PUT", path).yaml(workflow.text()));
    assert!(stored.is_ok(), "{}", stored.text());
    fs::remove_file(bundle.path_on(&cluster.nodes[0])).expect("the archive exists");

    let start = Request::post(format!("/v1/workflows/{}/runs", workflow.name));
    let started = cluster.client.request(&start.json(&serde_json::json!({})));
    let run =
        started.json()["id"].as_str().unwrap_or_else(|| panic!("{}", started.text())).to_owned();
    assert_eq!(cluster.client.await_end(&run), "failed");
    let tasks = cluster.client.explain(&run);
    assert!(
        tasks.contains("no node has bundle") && tasks.contains("apply the workflow again"),
        "{tasks}"
    );
    let server = format!("http://{}", cluster.nodes[0].address());
    quorate(&["snapshot", "save", "backup", "--address", &server], cluster.folder());

    // A client uploads only what the cluster reports as missing.
    assert_eq!(
        cluster.client.request(&Request::get(format!("/v1/bundles/{}", bundle.id))).status,
        404
    );
    upload(&cluster, &bundle);
    assert_project_runs(&cluster, &bundle);
}
