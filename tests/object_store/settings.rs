//! Bad settings, TLS, and the secrecy of the store's keys.

use quorate_test_support::machine::Need;
use quorate_test_support::minio::{KEY, KEY_ID, Minio};
use quorate_test_support::ports;
use quorate_test_support::skip::{lacks, missing, skipped};

use crate::harness::{Node, await_uploads, minio, store_flags};
use crate::patterns::{file, sensor, set_key};

fn assert_refused(flags: &str, expected: &str) {
    let node = Node::new();
    let ran = node.user.run(&node.command_line(flags)).exits(1).prints_stderr(expected);
    assert!(!ran.err.contains("hunter2") && !node.path("data/identity").exists(), "{ran:?}");
}

#[test]
fn invalid_settings_stop_the_start_and_name_the_fix() {
    let endpoint = format!("--object-store-endpoint http://{}", ports::closed());
    for (flags, expected) in [
        ("s3://lake", "pass --object-store-credentials"),
        ("s3://lake --object-store-credentials /missing", "cannot read the keys in /missing"),
        ("s3://me:hunter2@lake/x", "the bucket name"),
        ("s3://lake/a/../b", "the prefix"),
        ("s3://lake?key=hunter2", "must not have a query"),
        ("s3://lake --object-store-region a/b", "the region is invalid"),
        ("gs://lake", "expected s3://BUCKET/PREFIX"),
        ("file://relative", "file:///DIRECTORY"),
    ] {
        assert_refused(&format!("{endpoint} --object-store {flags}"), expected);
    }
    assert_refused(&endpoint, "need an s3:// URL");
}

#[test]
fn wrong_key_or_bucket_stops_a_new_node_and_a_restore() {
    let Some(minio) = minio() else { return skipped() };
    assert_refused(&store_flags(&minio).replace("//lake", "//pond"), "create the bucket");
    minio.write_key_file("hunter2");
    assert_refused(&store_flags(&minio), "check the secret access key");
    let ran = Node::new().restore(&format!("s3://lake/prod {}", minio.flags()));
    ran.exits(1).prints_stderr("check the secret access key");
    minio.write_key_file("hunter2\n[other]\naws_access_key_id = x");
    assert_refused(&store_flags(&minio), "keep only one profile");
}

#[test]
fn tasks_see_neither_the_keys_nor_the_directory() {
    let Some(minio) = minio().filter(|_| !lacks(Need::MountNamespace(None))) else {
        return skipped();
    };
    let mut node = Node::started(&store_flags(&minio));
    let run =
        node.succeed("keys", &format!("run: env; cat {} || true", minio.key_file().display()));
    assert!(!node.run(&format!("logs {run}")).prints("QUORATE_RUN_ID").out.contains(KEY));

    let store = node.path("store").display().to_string();
    node.start(&format!("--object-store file://{store}"));
    await_uploads(&[&node]);
    node.succeed("folder", &format!("run: test -z \"$(cat {store}/*/runs/*/logs/*/*)\""));
}

#[test]
fn private_ca_is_trusted_only_where_it_is_set() {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let minio = Minio::start(Some((&own.cert.pem(), &own.signing_key.serialize_pem())));
    let Some(minio) = minio.or_else(|| missing("MinIO")) else { return skipped() };
    let ca = minio.certificate().display().to_string();
    let node = Node::started(&format!("--dev {} --object-store-ca {ca}", store_flags(&minio)));
    set_key(&node, KEY);
    minio.put("ready", KEY_ID);
    node.succeed("sensor", &sensor(&format!("file: {{{}, ca: {ca}}}", file(&minio, "ready"))));
    await_uploads(&[&node]);
    let untrusted = node.run(&format!("snapshot inspect s3://lake/prod {}", minio.flags()));
    untrusted.exits(1).prints_stderr("TLS handshake");
}
