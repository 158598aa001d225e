//! Uploads across outages, wrong keys and restarts.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::atomic::Ordering;

use quorate_test_support::minio::{KEY, Minio, files_under};
use quorate_test_support::skip::skipped;

use crate::harness::{Node, Relay, await_uploads, eventually, minio, store_flags};

/// Runs a task with a random artifact, and returns the run and the content.
fn produce(node: &Node, mib: usize) -> (String, Vec<u8>) {
    let copy = node.path("copy");
    let script = format!("head -c {mib}M /dev/urandom | tee {} > file", copy.display());
    let run = node.succeed("large", &format!("run: {script}\nartifacts: [file]\n"));
    (run, fs::read(copy).unwrap())
}

/// The size limit removes the local files as soon as it may.
fn flags(minio: &Minio, endpoint: &str) -> String {
    store_flags(minio).replace(&minio.endpoint, endpoint) + " --retention-size 1Mi"
}

fn assert_only_the_store_has(node: &Node, run: &str, content: &[u8]) {
    eventually("the local files are removed", || !node.has_files_of(run));
    assert!(Vec::from_iter(node.artifacts(run).into_values()) == [content]);
}

#[test]
fn the_console_shows_a_preview_that_only_the_store_has() {
    let Some(minio) = minio() else { return skipped() };
    let node = Node::started(&flags(&minio, &minio.endpoint));
    let script = "head -c 5M /dev/urandom > file; seq 41 42 > a.csv";
    let run = node
        .succeed("w", &format!("tasks: [{{id: t, run: '{script}', artifacts: [file, a.csv]}}]"));
    eventually("the local files are removed", || !node.has_files_of(&run));
    let page = format!("{}/runs/{run}/tasks/t", node.user.address);
    let page = std::process::Command::new("curl").args(["-qs", "--noproxy", "*", &page]).output();
    assert!(String::from_utf8(page.unwrap().stdout).unwrap().contains("<span>42</span></td>"));
}

#[test]
fn outage_and_wrong_key_delay_an_upload_without_losing_it() {
    let Some(mut minio) = minio() else { return skipped() };
    let flags = flags(&minio, &minio.endpoint);
    let mut node = Node::started(&flags);
    eventually("the progress is stored", || minio.keys().iter().any(|key| key.ends_with(".json")));
    minio.kill();
    let (run, content) = produce(&node, 2);
    eventually("the upload is late", || node.metric("object_store_lag_seconds") > 2.0);
    assert!(node.has_files_of(&run) && node.metric("object_store_failures_total") > 0.0);

    minio.write_key_file("not-the-key");
    minio.resume();
    node.start(&flags);
    eventually("the log names the cause", || node.log().contains("check the secret access key"));
    assert!(node.has_files_of(&run) && !node.log().contains("not-the-key"));
    minio.write_key_file(KEY);
    assert_only_the_store_has(&node, &run, &content);

    minio.kill();
    let read = node.run(&format!("artifacts get {run} file --stdout --timeout 3s"));
    assert_ne!(read.prints_stderr("the object store may have a copy").code, Some(0));
}

#[test]
fn unmounted_directory_is_an_outage() {
    let mut node = Node::new();
    let [store, disk, bare, new] = ["store", "disk", "bare", "new"].map(|name| node.path(name));
    let mount = |folder: &std::path::Path| {
        fs::create_dir_all(folder).unwrap();
        drop(fs::remove_file(&store));
        symlink(folder, &store).unwrap();
    };
    mount(&disk);
    let flags = format!("--object-store file://{} --retention-size 1Mi", store.display());
    node.start(&flags);
    let (first, content) = produce(&node, 2);
    assert_only_the_store_has(&node, &first, &content);

    mount(&bare);
    let (run, content) = produce(&node, 2);
    node.start(&flags);
    eventually("the upload is late or has gone astray", || {
        node.metric("object_store_lag_seconds") > 2.0 || !files_under(&bare).is_empty()
    });
    assert_eq!(fs::read_dir(&bare).unwrap().count(), 0);
    assert!(node.has_files_of(&run));
    let read = node.run(&format!("artifacts get {first} file --stdout --timeout 1s"));
    read.prints_stderr("the object store is not mounted");
    let log = node.log();
    let (_, fix) = log.split_once("create the empty file ").unwrap();

    mount(&new);
    fs::write(fix.split(['"', ' ', '\n']).next().unwrap(), "").unwrap();
    assert_only_the_store_has(&node, &run, &content);
}

#[test]
fn upload_resumes_after_a_restart_of_the_node_and_of_the_store() {
    let Some(mut minio) = minio() else { return skipped() };
    let relay = Relay::start(minio.address, 18 << 20);
    let mut node = Node::started(&flags(&minio, &relay.endpoint));
    let (run, content) = produce(&node, 30);
    eventually("the upload stalls", || relay.has_stalled());
    node.kill();
    minio.kill();
    let count =
        |minio: &Minio| minio.keys().iter().filter(|key| key.contains("/artifacts/")).count();
    assert!((3..9).contains(&count(&minio)), "{:?}", minio.keys());

    minio.resume();
    let relay = Relay::start(minio.address, usize::MAX);
    node.start(&flags(&minio, &relay.endpoint));
    await_uploads(&[&node]);
    assert!(relay.sent.load(Ordering::SeqCst) < 26 << 20, "finished segments were sent again");
    assert_eq!(count(&minio), 9);
    assert_only_the_store_has(&node, &run, &content);
}

#[test]
fn interrupted_backup_is_never_restored_and_is_deleted() {
    let Some(minio) = minio() else { return skipped() };
    let mut node = Node::started("--dev");
    produce(&node, 13);
    let check = format!("files: [copy]\nrun: cmp copy {}\n", node.path("copy").display());
    node.succeed("bundled", &check);
    node.kill();
    // Only the backup may use up the relay's limit.
    fs::remove_dir_all(node.path("data/worker/attempts")).unwrap();
    let relay = Relay::start(minio.address, 6 << 20);
    node.start(&flags(&minio, &relay.endpoint));
    eventually("the upload stalls", || relay.has_stalled());
    node.kill();
    let count = || minio.keys().iter().filter(|key| key.contains(".snapshot/")).count();
    assert_eq!(count(), 1);
    let (mut restored, source) = (Node::new(), format!("s3://lake/prod {}", minio.flags()));
    restored.restore(&source).prints_stderr("no backup found");

    node.start(&store_flags(&minio));
    eventually("a backup exists", || node.metric("backup_last_success_timestamp_seconds") > 0.0);
    assert_eq!(count(), 4);
    restored.restore(&source).exits(0);
    restored.start(&store_flags(&minio));
    restored.run("submit bundled --wait").exits(0);
}

#[test]
fn files_of_a_discarded_worker_come_from_the_store() {
    let Some(minio) = minio() else { return skipped() };
    let node = Node::started(&format!("{} --no-worker", flags(&minio, &minio.endpoint)));
    let worker =
        node.user.spawn(&format!("quorate worker --data {}", node.path("worker").display()));
    let (run, content) = produce(&node, 5);
    await_uploads(&[&node]);
    drop(worker);
    assert_only_the_store_has(&node, &run, &content);
}
