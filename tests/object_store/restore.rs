//! Restores from the store, and retention beside other clusters.

use std::fs;
use std::path::Path;

use quorate_test_support::minio::files_under;
use quorate_test_support::skip::skipped;

use crate::harness::{Node, await_backup, await_uploads, contents, eventually, minio, store_flags};

/// Its last task fails until the file `open` exists. `OUTSIDE` survives the cluster.
const PIPELINE: &str = r#"
tasks:
  - id: make
    retry: {limit: 1, delay: 100ms}
    run: |
      seq "$QUORATE_ATTEMPT" 9000
      test "$QUORATE_ATTEMPT" = 2
      mkdir out
      head -c 9000001 /dev/urandom > out/large
      head -c 70001 /dev/urandom > 'out/ä b#1%2F?'
      : > out/empty
      echo first > out/a
      mkdir OUTSIDE/made/make
      cp -r out OUTSIDE/made/make
    artifacts: [out]
  - id: each
    for_each: [x, y]
    env: {ITEM: "${{ item }}"}
    run: echo "item $ITEM"
  - id: use
    needs: [make, each]
    inputs: [make]
    run: |
      test -e OUTSIDE/open
      mkdir OUTSIDE/used/make
      cp -r out OUTSIDE/used/make
"#;

const SMALL: &str = "run: echo hello | tee file\nartifacts: [file]\n";

fn grow(first: Node, flags: &str) -> [Node; 3] {
    let flags = format!("{flags} --join {}", first.address);
    [first, Node::started(&flags), Node::started(&flags)]
}

/// Returns the sorted log lines of all runs, including child runs.
fn all_logs(node: &Node) -> Vec<String> {
    let mut lines = Vec::new();
    for run in node.run("ls --children -q").exits(0).out.lines() {
        let logs = node.run(&format!("logs {run} --timestamps")).exits(0).out;
        lines.extend(logs.lines().map(|line| format!("{run} {line}")));
    }
    lines.sort();
    lines
}

#[test]
fn three_wiped_nodes_get_every_run_log_and_artifact_back() {
    wipe_and_restore(6);
}

#[test]
#[ignore = "long"]
fn restore_and_retention_cover_more_than_a_page_of_keys() {
    wipe_and_restore(340);
}

/// One run has `width` tasks, each with three objects.
fn wipe_and_restore(width: usize) {
    let Some(minio) = minio() else { return skipped() };
    let flags = format!("{} --backup-every 2s --backup-keep 2", store_flags(&minio));
    let nodes = grow(Node::started(&flags), &flags);
    let outside = tempfile::tempdir().unwrap();
    let [made, used] = ["made", "used"].map(|name| outside.path().join(name));
    [&made, &used].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());
    let run =
        nodes[0].submit("pipe", &PIPELINE.replace("OUTSIDE", outside.path().to_str().unwrap()));
    assert_ne!(nodes[0].run(&format!("wait {run}")).code, Some(0));
    let task = |at| format!("  - {{id: t{at}, run: echo {at} | tee file, artifacts: [file]}}\n");
    let wide =
        nodes[1].succeed("wide", &format!("tasks:\n{}", String::from_iter((0..width).map(task))));
    let logs = all_logs(&nodes[0]);
    assert!(logs.len() > 9_000 + width && logs.iter().any(|line| line.ends_with("item y")));
    await_uploads(&nodes.each_ref());
    await_backup(&nodes[0]);
    let count = |text: &str| minio.keys().iter().filter(|key| key.contains(text)).count();
    assert_eq!(count(&wide), 3 * width);
    eventually("old backups are deleted", || count(".snapshot/") == 2);
    drop(nodes);

    let mut first = Node::new();
    first.restore(&format!("s3://lake/prod {}", minio.flags())).exits(0);
    let flags = format!("{flags} --cluster-key {}", first.path("data/cluster.key").display());
    first.start(&flags);
    let nodes = grow(first, &flags);
    assert!(all_logs(&nodes[1]) == logs);
    nodes[2].run(&format!("logs {run} make --attempt 1")).exits(0).prints("1\n2\n3\n");
    assert!(nodes[2].artifacts(&run) == contents(&made));
    let expected = (0..width).map(|at| (format!("t{at}/file"), format!("{at}\n").into_bytes()));
    assert_eq!(nodes[0].artifacts(&wide), expected.collect());
    fs::write(outside.path().join("open"), "").unwrap();
    nodes[0].run(&format!("retry {run} --wait")).exits(0);
    assert!(contents(&used) == contents(&made) && contents(&used).len() == 4);
    eventually("the cluster is healthy", || nodes[0].run("cluster health").code == Some(0));

    await_uploads(&nodes.each_ref());
    assert_eq!(count(&wide), 6 * width);
    nodes[0].run(&format!("delete run/{wide} --yes")).exits(0);
    eventually("the new cluster's keys are deleted", || count(&wide) == 3 * width);
}

#[test]
fn restored_cluster_leaves_the_objects_of_its_running_origin_alone() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let flags = format!("--object-store {url}");
    // These runs are older than the store.
    let mut origin = Node::started("--dev");
    let [kept, deleted] = ["kept", "deleted"].map(|name| origin.succeed(name, SMALL));
    origin.start(&flags);
    await_uploads(&[&origin]);
    eventually("a backup exists", || origin.metric("backup_last_success_timestamp_seconds") > 0.0);
    origin.succeed("newer", SMALL);
    await_uploads(&[&origin]);
    let folder = fs::read_dir(store.path())
        .unwrap()
        .flatten()
        .map(|it| it.path())
        .find(|it| it.is_dir())
        .unwrap();
    let before = contents(&folder.join("runs"));
    assert_eq!(before.len(), 9);

    let mut clone = Node::new();
    let own = store.path().join(clone.restore(&url).exits(0).word());
    clone.start(&flags);
    await_uploads(&[&clone]);
    clone.run(&format!("delete run/{deleted} --yes")).exits(0);
    eventually("the clone deletes its copy", || files_under(&own.join("runs")).len() == 3);
    assert_eq!(contents(&folder.join("runs")), before);

    eventually("a backup exists", || clone.metric("backup_last_success_timestamp_seconds") > 0.0);
    let refused = Node::new().restore(&url).exits(1).prints_stderr("several clusters");
    let listed = refused.err.split_whitespace().last().unwrap();
    clone.run(&format!("snapshot inspect {listed}")).exits(0).prints(listed);
    Node::new().restore(&format!("file://{}", folder.display())).exits(0);

    drop(origin);
    fs::remove_dir_all(folder).unwrap();
    assert_eq!(Vec::from_iter(clone.artifacts(&kept).into_values()), [b"hello\n"]);
    let log = files_under(&own).into_iter().find(|file| file.contains("/logs/")).unwrap();
    let text = fs::read_to_string(own.join(&log)).unwrap();
    fs::write(own.join(log), text.replace("hello", "jello")).unwrap();
    // Until its lease ends, the origin's worker may still have a good copy.
    eventually("the damage is reported", || {
        let read = clone.run(&format!("logs {kept} --timeout 2s"));
        assert!(!read.out.contains("jello"));
        read.err.contains("object store is damaged")
    });
}

#[test]
fn artifacts_expire_in_the_store_while_logs_stay() {
    let Some(minio) = minio() else { return skipped() };
    let mut node = Node::started(&store_flags(&minio));
    let run = node.succeed("small", SMALL);
    await_uploads(&[&node]);
    let has = |text: &str| minio.keys().iter().any(|key| key.contains(text));
    assert!(has("/artifacts/"));
    node.start(&format!("{} --retention-artifact-age 1s", store_flags(&minio)));
    eventually("the artifacts expire", || !has("/artifacts/"));
    assert!(has(&format!("{run}/logs/")));
    assert_eq!(node.metric("object_store_uploaded_bytes_total"), 0.0);
}

#[test]
fn restore_takes_the_backup_with_the_most_entries_whatever_its_name() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let flags = format!("--object-store {url}");
    let has_backup = |node: &Node| node.metric("backup_last_success_timestamp_seconds") > 0.0;
    let mut node = Node::started(&flags);
    eventually("a backup exists", || has_backup(&node));
    let run = node.succeed("later", SMALL);
    await_uploads(&[&node]);
    node.kill();
    // A clock that was ahead named the first backup.
    let only = |folder: &Path| {
        fs::read_dir(folder).unwrap().flatten().map(|it| it.path()).find(|it| it.is_dir()).unwrap()
    };
    let cluster = only(store.path());
    let first = only(&cluster.join("backups"));
    let id = cluster.file_name().unwrap().display();
    fs::rename(&first, first.with_file_name(format!("quorate-{id}-29990101T000000Z.snapshot")))
        .unwrap();
    node.start(&flags);
    eventually("another backup exists", || has_backup(&node));
    node.kill();

    let mut restored = Node::new();
    restored.restore(&url).exits(0);
    restored.start(&flags);
    restored.run(&format!("logs {run}")).exits(0).prints("hello");
}
