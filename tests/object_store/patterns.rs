//! File sensors and triggers with `s3://` paths.

use std::fs;
use std::sync::atomic::Ordering;

use quorate_test_support::minio::{KEY, KEY_ID, Minio};
use quorate_test_support::skip::skipped;

use crate::harness::{Node, Relay, eventually, minio};

/// Returns the entries of a `file` mapping.
pub(crate) fn file(minio: &Minio, pattern: &str) -> String {
    let keys = format!("access_key_id: {KEY_ID}, secret_access_key: '${{{{ secrets.LAKE }}}}'");
    format!("path: 's3://lake/{pattern}', endpoint: '{}', {keys}", minio.endpoint)
}

pub(crate) fn set_key(node: &Node, key: &str) {
    node.user.run_with_stdin("quorate secret set LAKE", key).exits(0);
}

/// A workflow that prints the outputs of its sensor.
pub(crate) fn sensor(condition: &str) -> String {
    let outputs = ["path", "size", "count"].map(|it| format!("${{{{ tasks.see.outputs.{it} }}}}"));
    format!(
        "tasks:\n  - {{id: see, wait: {{{condition}, poll: 1s}}}}\n  \
         - {{id: say, needs: see, env: {{SEEN: '{}'}}, run: 'echo \"$SEEN\"'}}\n",
        outputs.join("|")
    )
}

#[test]
fn sensor_matches_across_pages_and_waits_for_a_late_object() {
    let Some(minio) = minio() else { return skipped() };
    let node = Node::started("--dev");
    set_key(&node, KEY);
    minio.put("in/archive/[0001-1100].csv", "1");
    minio.put("in/z%20%C3%A4%2B%26.csv", "123");
    minio.put("in/.hidden.csv", "1");
    minio.put("late/done/", "");
    for (pattern, expected) in [
        ("in/**/*.csv", "in/archive/0001.csv|1|1101"),
        ("in/*.csv", "in/z ä+&.csv|3|1"),
        ("in/z ä+&.csv", "in/z ä+&.csv|3|1"),
        ("in/archive/{1099,1100,1101}.csv", "in/archive/1099.csv|1|2"),
        ("in/archive", "in/archive|1100|1"),
    ] {
        let run = node.succeed("see", &sensor(&format!("file: {{{}}}", file(&minio, pattern))));
        node.run(&format!("logs {run} say")).prints(&format!("s3://lake/{expected}\n"));
    }
    let late = file(&minio, "late/*");
    let any = format!("any: [{{file: /missing}}, {{file: {{{late}, unchanged_for: 1s}}}}]");
    let run = node.submit("late", &sensor(&any));
    let logs = |task: &str| node.run(&format!("logs {run} {task}"));
    eventually("a poll finds nothing", || logs("see").out.contains("no file matches s3://"));
    minio.put("late/file", "12");
    node.run(&format!("wait {run}")).exits(0);
    logs("say").prints("s3://lake/late/file|2|1\n");
}

#[test]
fn sensor_obeys_the_egress_policy_and_the_proxy_and_fails_on_a_wrong_key() {
    let Some(minio) = minio() else { return skipped() };
    minio.put("ready", "");
    let source = sensor(&format!("file: {{{}}}", file(&minio, "ready")));
    let assert_fails = |node: &Node, reason: &str| {
        let run = node.submit("see", &source);
        assert_ne!(node.run(&format!("wait {run}")).code, Some(0));
        node.run(&format!("logs {run} see")).prints(reason);
    };
    let mut node = Node::started("--slots 2");
    set_key(&node, KEY);
    assert_fails(&node, "--http-allow 127.0.0.1");
    let watch = format!("triggers: {{file: {{{}}}}}\nrun: 'true'", file(&minio, "*"));
    node.run(&format!("apply -f {}", node.user.file("watch.yaml", &watch))).exits(0);
    eventually("the trigger is blocked", || {
        node.run("describe watch").out.contains("--http-allow")
    });

    node.start("--http-allow 127.0.0.1");
    // MinIO accepts the form of request that a proxy gets.
    let proxy = Relay::start(minio.address, usize::MAX);
    node.succeed("proxied", &format!("env: {{http_proxy: '{}'}}\n{source}", proxy.endpoint));
    assert!(proxy.sent.load(Ordering::SeqCst) > 0);
    set_key(&node, "not-the-key");
    assert_fails(&node, "check the secret access key");
}

#[test]
fn trigger_starts_one_run_per_object_across_a_wrong_key_and_a_restart() {
    let Some(minio) = minio() else { return skipped() };
    let mut node = Node::started("--dev");
    let ledger = node.user.file("ledger", "");
    let source = format!(
        "params: {{seen: none}}\nenv: {{SEEN: '${{{{ params.seen }}}}'}}\n\
         run: echo \"$SEEN\" >> {ledger}\ntriggers:\n  file: {{{}}}\n  poll: 1s\n  \
         params: {{seen: '${{{{ event.path }}}} ${{{{ event.size }}}}'}}\n",
        file(&minio, "in/*.csv")
    );
    set_key(&node, "not-the-key");
    node.run(&format!("apply -f {}", node.user.file("inbox.yaml", &source))).exits(0);
    minio.put("in/a.csv", "1");
    minio.put("in/a.txt", "1");
    let reports = |text: &str| eventually(text, || node.run("describe inbox").out.contains(text));
    reports("SignatureDoesNotMatch");
    node.user.run_with_stdin("quorate secret set LAKE --workflow other", KEY).exits(0);
    reports("may not use secret");
    node.user.run_with_stdin("quorate secret set LAKE --workflow inbox", KEY).exits(0);
    let read = || fs::read_to_string(&ledger).unwrap();
    eventually("the first run starts", || read().contains("a.csv 1"));
    node.run(&format!("wait {}", node.run("ls -q").word())).exits(0);

    node.kill();
    minio.put("in/b.csv", "12");
    node.start("--dev");
    eventually("the missed object starts a run", || read().contains("b.csv"));
    minio.put("in/a.csv", "123");
    eventually("the new version starts a run", || read().contains("a.csv 3"));
    assert_eq!(read(), "s3://lake/in/a.csv 1\ns3://lake/in/b.csv 2\ns3://lake/in/a.csv 3\n");
    assert_eq!(node.run("ls -q").out.lines().count(), 3);
}

#[test]
fn sensor_takes_its_bucket_and_keys_from_a_connection() {
    let Some(minio) = minio() else { return skipped() };
    let node = Node::started("--dev");
    let set =
        format!("connection set lake s3://{KEY_ID}@lake/in --option endpoint={}", minio.endpoint);
    node.run(&set.replace('@', ":not-the-key@")).exits(0);
    node.run("connection test lake").exits(1).prints_stderr("check the secret access key");
    node.user.run_with_stdin(&format!("quorate {set} --password-stdin"), KEY).exits(0);
    node.run("connection test lake").exits(0);
    minio.put("in/a.csv", "123");
    let run = node.succeed("see", &sensor("file: {connection: lake, path: '/*.csv'}"));
    node.run(&format!("logs {run} say")).prints("s3://lake/in/a.csv|3|1\n");
}

#[test]
#[cfg(feature = "sql")]
fn copy_reads_a_pattern_and_publishes_only_a_checked_object() {
    let Some(minio) = minio() else { return skipped() };
    let node = Node::started("--dev");
    let set = format!("quorate connection set lake s3://{KEY_ID}@lake --password-stdin");
    node.user.run_with_stdin(&format!("{set} --option endpoint={}", minio.endpoint), KEY).exits(0);
    minio.put("in/a.csv", "n\n1\n");
    minio.put("in/b.csv", "n\n2\n");
    let source = |count: u32| {
        format!(
            "tasks:\n\
             - {{id: join, copy: {{from: {{connection: lake, csv: 's3://lake/in/*.csv'}}, \
               to: {{connection: lake, parquet: /out/all.parquet}}, expect: response.count == {count}}}}}\n\
             - {{id: back, needs: join, copy: {{from: {{connection: lake, parquet: /out/all.parquet}}, \
               to: {{csv: all.csv}}}}}}\n"
        )
    };
    node.run(&format!("wait {}", node.submit("join", &source(3)))).exits(3);
    assert_eq!(minio.keys(), ["in/a.csv", "in/b.csv"]);
    let run = node.succeed("join", &source(2));
    assert!(node.artifacts(&run).values().any(|it| it == b"n\n1\n2\n"));
}
