//! Project files: uploads, downloads, and the versions and runs that use them.

use std::io;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::http::Method;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_api::backend::{Backend as _, ProposeError};
use quorate_api::client::{Client, Start, UploadError, WorkflowRef};
use quorate_model::{BundleId, RunId};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use crate::bundle_store::{SIZE_MAX, pack};
use crate::site::{Answer, ONE, SOON, Site};

const PROJECT: &str = "name: etl\nfiles: [scripts/]\nrun: scripts/load.sh\n";

const QUERY: &str = "name: load\ntasks: [{id: load, sql: {connection: DB, file: load.sql}}]\n";

impl Site {
    async fn put_archive(&self, id: BundleId, body: impl Into<Body>) -> Answer {
        self.send(Method::PUT, &format!("/v1/bundles/{id}"), &[], body).await
    }

    async fn upload(&self, files: &[(&str, &str)]) -> BundleId {
        let (id, archive) = pack(files);
        self.put_archive(id, archive).await.is(200);
        id
    }

    /// Stores a version of `etl` whose only script has this text.
    async fn deploy(&self, script: &str) -> BundleId {
        let id = self.upload(&[("scripts/load.sh", script)]).await;
        let put = self.put_yaml(&format!("/v1/workflows/etl?bundle={id}"), &[], PROJECT).await;
        assert_eq!(put.json()["changed"], true, "{}", put.text);
        id
    }

    /// Returns the bundle that a started run executes.
    fn bundle_of(&self, started: &Value) -> Option<BundleId> {
        let (run, mut bundle) = (started["id"].as_str().unwrap().parse::<RunId>().unwrap(), None);
        self.bare.with_state(&mut |state| {
            bundle = state.definition(state.runs()[&run].definition).bundle.0;
        });
        bundle
    }

    async fn assert_stores_nothing(&self, id: BundleId) {
        self.get(&format!("/v1/bundles/{id}")).await.refused(404, "no-such-bundle");
        assert!(!self.bare.bundles.path(id).exists());
    }
}

#[tokio::test]
async fn patch_is_stored_only_if_it_gives_the_named_bundle() {
    let site = Site::new();
    let base = site.upload(&[("a", "1"), ("c", "3"), ("d", "4")]).await;
    let (id, archive) = pack(&[("a", "1"), ("b", "2"), ("d", "4")]);
    let patch = async |path: &str, content: &str| {
        let body =
            json!({"base": base, "files": [{"path": path, "content": content}], "removed": ["c"]});
        site.post(&format!("/v1/bundles/{id}/patch"), &body).await
    };
    for (path, content) in [("b", "Mw=="), ("b", "?"), ("../b", "Mg=="), ("a/b", "Mg==")] {
        let refused = patch(path, content).await;
        assert!(refused.status.is_client_error(), "{}", refused.text);
        site.assert_stores_nothing(id).await;
    }
    patch("b", "Mg==").await.is(200);
    assert_eq!(site.get(&format!("/v1/bundles/{id}/archive")).await.text.as_bytes(), archive);
}

#[tokio::test]
async fn one_invalid_change_stops_a_whole_bulk_request() {
    let site = Site::new();
    let bundle = site.deploy("true").await;
    let valid = json!({"name": "new", "expected_version": 0, "source": "run: 'true'"});
    let kept =
        json!({"name": "etl", "expected_version": 1, "keep_definition": true, "bundle": bundle});
    let put =
        async |all: Value| site.post("/v1/bulk/workflows/put", &json!({"workflows": all})).await;
    let applied = site.bare.applied();
    for (field, value, status) in [
        ("expected_version", json!(2), 412),
        ("expected_index", json!(999), 412),
        ("keep_definition", json!(false), 422),
        ("source", json!(PROJECT), 422),
        ("bundle", Value::Null, 422),
        ("bundle", json!("9".repeat(64)), 404),
        ("name", json!("new"), 422),
        ("bundel", json!(bundle), 422),
    ] {
        let mut change = kept.clone();
        change[field] = value;
        let refused = put(json!([valid, change])).await;
        assert_eq!(refused.status, status, "{field}: {}", refused.text);
    }
    assert!(put(json!(vec![&valid; 101])).await.text.contains("at most 100"));
    put(json!([])).await.is(200);
    assert_eq!(put(json!([kept])).await.is(200)["items"][0]["changed"], false);
    assert_eq!(site.bare.applied(), applied);
}

#[tokio::test]
async fn uploaded_bundle_is_listed_and_downloaded_as_attachments() {
    let site = Site::new();
    let files = [("a.html", "<script>1</script>"), ("bin/run.sh", "true\n"), ("数据/表 1.sql", "")];
    let (id, archive) = pack(&files);
    site.assert_stores_nothing(id).await;
    let stored = site.put_archive(id, archive.clone()).await.is(200);
    assert_eq!((&stored["size"], &stored["files"]), (&json!(archive.len()), &json!(3)));
    assert_eq!(site.get("/v1/bundles").await.is(200)["items"], json!([stored]));

    let base = format!("/v1/bundles/{id}");
    let first = site.get(&format!("{base}/files?limit=2&count=true")).await.is(200);
    assert_eq!((&first["total"], &first["items"][1]["executable"]), (&json!(3), &json!(true)));
    let token = first["next_page_token"].as_str().unwrap();
    let last = site.get(&format!("{base}/files?limit=2&page_token={token}")).await.is(200);
    assert_eq!(last["items"][0]["path"], files[2].0);
    assert_eq!((&last["items"][1], &last["next_page_token"]), (&Value::Null, &Value::Null));

    assert_eq!(site.get(&format!("{base}/archive")).await.text.as_bytes(), archive);
    let page = site.get(&format!("{base}/files/a.html")).await;
    assert_eq!(page.text, files[0].1);
    assert_eq!(page.header("content-type"), Some("application/octet-stream"));
    assert_eq!(page.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(page.header("content-security-policy"), Some("sandbox"));
    let empty = site.get(&format!("{base}/files/%E6%95%B0%E6%8D%AE/%E8%A1%A8%201.sql")).await;
    let disposition = "attachment; filename*=UTF-8''%E8%A1%A8%201.sql";
    assert_eq!((empty.header("content-disposition"), &*empty.text), (Some(disposition), ""));
    site.get(&format!("{base}/files/bin")).await.refused(404, "no-such-file");
    site.get("/v1/bundles/abc").await.refused(400, "bad-path");
}

#[tokio::test]
async fn invalid_oversized_and_interrupted_uploads_store_nothing() {
    let site = Site::new();
    let (id, archive) = pack(&[("a", "1")]);
    site.put_archive(id, pack(&[("a", "2")]).1).await.refused(422, "validation");
    let cut = stream::iter([Ok(Bytes::from(archive)), Err(io::Error::other("reset"))]);
    site.put_archive(id, Body::from_stream(cut)).await.refused(400, "syntax");
    site.assert_stores_nothing(id).await;

    let (id, archive) = pack(&[("a", &"x".repeat(usize::try_from(SIZE_MAX).unwrap()))]);
    let problem = site.put_archive(id, archive.clone()).await.refused(413, "body-too-large");
    assert!(problem["detail"].as_str().unwrap().contains("bundle_max_size"), "{problem}");
    let length = archive.len().to_string();
    let path = format!("/v1/bundles/{id}");
    let declared = site.send(Method::PUT, &path, &[("content-length", &length)], "").await;
    declared.refused(413, "body-too-large");
    site.assert_stores_nothing(id).await;
    assert_eq!(site.get("/v1/cluster").await.is(200)["bundle_max_size"], SIZE_MAX);
}

#[tokio::test(start_paused = true)]
async fn slow_upload_succeeds_and_stalled_upload_times_out() {
    let site = Site::new();
    let (id, archive) = pack(&[("a", "1")]);
    let put = async |body| {
        let request = axum::http::Request::put(format!("/v1/bundles/{id}")).body(body).unwrap();
        site.router.clone().oneshot(request).await.unwrap().status()
    };
    assert_eq!(put(Body::from_stream(stream::pending::<io::Result<Bytes>>())).await, 408);
    site.assert_stores_nothing(id).await;
    let chunks: Vec<Bytes> = archive.chunks(256).map(Bytes::copy_from_slice).collect();
    let slow = stream::iter(chunks).then(|chunk| async {
        tokio::time::sleep(quorate_api::BODY_TIME_MAX / 2).await;
        Ok::<_, io::Error>(chunk)
    });
    assert_eq!(put(Body::from_stream(slow)).await, 200);
}

#[tokio::test]
async fn damaged_archive_is_neither_served_nor_compiled() {
    let site = Site::new();
    let listed = site.upload(&[("load.sql", "select 1")]).await;
    site.get(&format!("/v1/bundles/{listed}/files")).await.is(200);
    let unlisted = site.upload(&[("load.sql", "select 2")]).await;
    for id in [listed, unlisted] {
        std::fs::write(site.bare.bundles.path(id), pack(&[("load.sql", "select 3")]).1).unwrap();
        for part in ["archive", "files/load.sql"] {
            site.get(&format!("/v1/bundles/{id}/{part}")).await.refused(503, "bundle-unavailable");
        }
        let put = site.put_yaml(&format!("/v1/workflows/load?bundle={id}"), &[], QUERY).await;
        assert!(!put.status.is_success() && put.text.contains("damaged"), "{}", put.text);
    }
}

#[tokio::test]
async fn lost_archive_is_not_found_until_it_is_uploaded_again() {
    let site = Site::new();
    let id = site.upload(&[("a", "1")]).await;
    std::fs::remove_file(site.bare.bundles.path(id)).unwrap();
    site.get(&format!("/v1/bundles/{id}")).await.refused(404, "no-such-bundle");
    site.upload(&[("a", "1")]).await;
    site.get(&format!("/v1/bundles/{id}")).await.is(200);
}

#[tokio::test]
async fn workflow_with_project_files_needs_an_uploaded_bundle() {
    let site = Site::new();
    let problem = site.put_yaml("/v1/workflows/etl", &[], PROJECT).await.refused(422, "validation");
    assert_eq!(problem["errors"][0]["line"], 2, "{problem}");
    site.post("/v1/runs", &json!({"workflow": PROJECT})).await.refused(422, "validation");
    let validated = site.send(Method::POST, "/v1/workflows/validate", &[], PROJECT).await;
    assert_eq!(validated.is(200)["valid"], true);
    let unknown = format!("/v1/workflows/etl?bundle={}", BundleId([7; 32]));
    site.put_yaml(&unknown, &[], PROJECT).await.refused(404, "no-such-bundle");

    let id = site.upload(&[("load.sql", "select 42")]).await;
    let put = site.put_yaml(&format!("/v1/workflows/etl?bundle={id}"), &[], PROJECT).await;
    assert_eq!(put.refused(422, "validation")["errors"][0]["name"], "file-not-uploaded");
    site.put_yaml(&format!("/v1/workflows/load?bundle={id}"), &[], QUERY).await.is(201);
    let stored = site.get("/v1/workflows/load").await.is(200);
    assert!(stored["tasks"][0]["params"].to_string().contains("select 42"), "{stored}");
}

#[tokio::test]
async fn restore_and_retry_use_the_bundle_of_their_own_version() {
    let site = Site::new();
    let first = site.deploy("echo 1").await;
    let started = site.post("/v1/workflows/etl/runs", &json!({})).await.is(201);
    let run: RunId = started["id"].as_str().unwrap().parse().unwrap();
    site.bare.succeed(site.bare.worker(), run, 0, "{}");
    let second = site.deploy("echo 2").await;

    let retry = format!("/v1/runs/{run}/retry");
    site.post(&retry, &json!({"scope": "all", "dry_run": true})).await.is(200);
    let retried = site.post(&retry, &json!({"scope": "all"})).await.is(201);
    assert_eq!(site.bundle_of(&retried), Some(first));
    site.post("/v1/workflows/etl/versions/1/restore", &json!({})).await.is(200);
    let versions = site.get("/v1/workflows/etl/versions").await.is(200);
    let bundles = [0, 1, 2].map(|at| versions["items"][at]["bundle"].clone());
    assert_eq!(bundles, [first, second, first].map(|id| json!(id)));
}

#[tokio::test]
async fn unsaved_run_leaves_the_stored_workflow_alone() {
    let site = Site::new();
    site.deploy("echo 1").await;
    let id = site.upload(&[("scripts/load.sh", "echo draft")]).await;
    let path = format!("/v1/runs?bundle={id}&save=false");
    let preview = site.post(&path, &json!({"workflow": PROJECT, "dry_run": true})).await.is(200);
    assert_eq!(preview["run"]["version"], 0, "{preview}");
    let started = site.post(&path, &json!({"workflow": PROJECT})).await.is(201);
    assert_eq!((&started["version"], site.bundle_of(&started)), (&json!(0), Some(id)));
    assert_eq!(site.get("/v1/workflows/etl").await.is(200)["version"], 1);
    let run = started["id"].as_str().unwrap();
    let page = site.page(&format!("/runs/{run}")).await;
    assert!(page.contains(">unsaved<") && !page.contains("Run again"), "{page}");
    assert!(!site.page("/workflows/etl").await.contains(run));

    site.post("/v1/runs?save=false", &json!({"workflow": ONE})).await.is(201);
    site.get("/v1/workflows/one").await.refused(404, "no-such-workflow");
    site.post("/v1/runs?save=no", &json!({"workflow": ONE})).await.refused(400, "bad-query");
}

#[tokio::test]
async fn console_shows_the_files_of_each_version() {
    let site = Site::new();
    site.deploy("echo <b>old</b>").await;
    let long = "x".repeat(300_000) + "THE END";
    let files = [("scripts/a.bin", "\0\u{1}"), ("scripts/load.sh", "new"), ("scripts/z #1", &long)];
    let id = site.upload(&files).await;
    site.put_yaml(&format!("/v1/workflows/etl?bundle={id}"), &[], PROJECT).await.is(200);

    let diff = site.page("/workflows/etl/versions").await;
    assert!(files.iter().all(|(path, _)| diff.contains(&format!("files.{path}"))), "{diff}");
    let list = site.page("/workflows/etl/files").await;
    assert!(list.contains("file=scripts%2Fz%20%231\""), "{list}");
    let old = site.page("/workflows/etl/files?version=1&file=scripts/load.sh").await;
    assert!(old.contains("echo &#60;b&#62;old"), "{old}");
    assert!(site.page("/workflows/etl/files?file=scripts/a.bin").await.contains("binary file"));
    let large = site.page("/workflows/etl/files?file=scripts%2Fz%20%231").await;
    assert!(large.contains("Only the start") && !large.contains("THE END"));
    assert_eq!(site.get("/workflows/etl/files?file=none").await.status, 404);
}

#[tokio::test]
async fn editor_keeps_the_bundle() {
    let site = Site::new();
    let id = site.deploy("echo 1").await;
    let editor = site.page("/workflows/etl/edit").await;
    assert!(editor.contains(&format!("name=\"bundle\" value=\"{id}\"")), "{editor}");
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("version", "1")
        .append_pair("bundle", &id.to_string())
        .append_pair("source", &format!("{PROJECT}timeout: 1h\n"))
        .finish();
    let saved = site.send(Method::POST, "/workflows/etl/edit", &[], form).await;
    assert_eq!(saved.status, 303, "{}", saved.text);
    let stored = site.get("/v1/workflows/etl").await.is(200);
    assert_eq!((&stored["version"], &stored["bundle"]), (&json!(2), &json!(id)));
}

/// Starts a node that drops its first connection in the middle of the request, and then stops.
async fn dying_node() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut bytes = [0; 10_000];
        assert!(connection.read(&mut bytes).await.unwrap() > 0);
    });
    address
}

#[tokio::test]
async fn client_uploads_once_and_starts_again_after_a_failure() {
    let site = Site::new();
    let text = "x".repeat(700_000);
    let (id, archive) = pack(&[("scripts/load.sh", &text)]);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bundle.tar");
    let addresses = [dying_node().await, site.listen().await.to_string()];
    let client = Client::new(addresses).unwrap().with_deadline(SOON);
    let missing = client.upload_bundle(id, &path, |_| {}).await;
    assert!(matches!(missing, Err(UploadError::Read { .. })), "{missing:?}");

    std::fs::write(&path, &archive).unwrap();
    site.bare.fail_next(ProposeError::NoLeader, 1);
    let sent = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&sent);
    let progress = move |bytes| record.lock().unwrap().push(bytes);
    assert!(client.upload_bundle(id, &path, progress).await.unwrap());
    let sent = sent.lock().unwrap().clone();
    assert_eq!(sent.iter().filter(|&&bytes| bytes == archive.len() as u64).count(), 2, "{sent:?}");
    assert!(!client.upload_bundle(id, &path, |_| panic!("uploaded again")).await.unwrap());

    assert_eq!(client.bundles().await.unwrap(), [client.bundle(id).await.unwrap()]);
    assert_eq!(client.bundle_files(id).await.unwrap()[0].size, text.len() as u64);
    let file = client.bundle_file(id, "scripts/load.sh").await.unwrap();
    assert_eq!(file.try_collect::<Vec<_>>().await.unwrap().concat(), text.as_bytes());
    let whole = client.bundle_archive(id).await.unwrap();
    assert_eq!(whole.try_collect::<Vec<_>>().await.unwrap().concat(), archive);
    let start = Start::of(WorkflowRef::Inline { source: PROJECT.into(), name: "etl".into() });
    let start = Start { bundle: Some(id), save: false, ..start };
    assert_eq!(client.start(&start).await.unwrap().version, 0);
    let put = client.put_workflow("etl", PROJECT, Some(id), None).await.unwrap();
    assert_eq!((put.version, client.workflow("etl").await.unwrap().bundle), (1, Some(id)));
}
