//! Services that need the bucket in the host name or a checksum, and the signs of an outage.

use std::collections::BTreeMap;
use std::sync::Mutex;

use quorate_test_support::site::{MockResponse, RecordedRequest, Site, ok};
use quorate_test_support::skip::skipped;

use crate::harness::{Node, await_uploads, eventually, minio, store_flags};

#[test]
fn bucket_in_the_host_name_works_and_its_outage_is_reported() {
    let Some(mut minio) = minio() else { return skipped() };
    let flags = store_flags(&minio).replace("127.0.0.1", "{bucket}.s3.localhost");
    let node = Node::started(&format!("{flags} --retention-size 1Ki"));
    let run = node.succeed("make", "run: seq 9999 > rows.csv\nartifacts: ['*.csv']");
    await_uploads(&[&node]);
    assert!(minio.keys().iter().any(|key| key.contains(&run)), "{:?}", minio.keys());
    eventually("only the store has the files", || !node.has_files_of(&run));
    node.run(&format!("artifacts get {run} rows.csv --stdout")).exits(0).prints("9999");

    minio.kill();
    eventually("the outage shows", || node.metric("object_store_down") == 1.0);
    node.run("cluster health").exits(1).prints("cannot use the object store");
    node.run(&format!("artifacts get {run} rows.csv --stdout"))
        .exits(1)
        .prints_stderr("object store");
    minio.resume();
    eventually("the outage ends", || node.run("cluster health").code == Some(0));
}

fn refusal(status: u16, code: &str) -> MockResponse {
    (status, Vec::new(), format!("<Error><Code>{code}</Code></Error>"))
}

/// A bucket that takes only the uploads that `accepts` passes.
fn bucket(accepts: fn(&RecordedRequest) -> bool) -> Site {
    let objects = Mutex::new(BTreeMap::new());
    Site::start(move |request| {
        let mut objects = objects.lock().unwrap();
        let headers = vec![
            ("etag", "\"1\"".to_owned()),
            ("last-modified", "Tue, 29 Dec 2026 00:00:00 GMT".to_owned()),
        ];
        match request.method.as_str() {
            "PUT" if !accepts(request) => refusal(400, "InvalidRequest"),
            "PUT" => {
                objects.insert(request.path.clone(), request.body.clone());
                (200, headers, String::new())
            }
            "GET" if request.path.contains("list-type") => {
                ok("<ListBucketResult></ListBucketResult>")
            }
            _ => objects
                .get(&request.path)
                .map_or_else(|| refusal(404, "NoSuchKey"), |body| (200, headers, body.clone())),
        }
    })
}

#[test]
fn upload_gets_a_checksum_if_the_bucket_needs_one_and_a_refusal_stops_a_new_node() {
    let Some(minio) = minio() else { return skipped() };
    let flags = |site: &Site| store_flags(&minio).replace(&minio.endpoint, &site.url(""));
    let locked = bucket(|request| request.headers.contains_key("x-amz-checksum-sha256"));
    let node = Node::started(&flags(&locked));
    node.succeed("talk", "run: echo words");
    await_uploads(&[&node]);

    let (read_only, node) = (bucket(|_| false), Node::new());
    node.user.run(&node.command_line(&flags(&read_only))).exits(1).prints_stderr("InvalidRequest");
}
