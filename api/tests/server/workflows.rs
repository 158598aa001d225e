//! Workflows: storing, reading, conditional writes and deletion.

use axum::body::Body;
use axum::http::Method;
use quorate_api::spec::JSON_SCHEMA;
use serde_json::json;

use crate::site::{CHAIN, ONE, Site};

const CYCLE: &str = "\
name: round
tasks:
  - {id: a, needs: b, run: echo}
  - {id: b, needs: c, run: echo}
  - {id: c, needs: a, run: echo}
";

#[tokio::test]
async fn editors_get_the_schema_of_a_workflow_file() {
    let site = Site::new();
    let response = site.get("/v1/schema/workflow.json").await;
    assert_eq!(response.header("content-type"), Some("application/schema+json"));
    let schema = response.is(200);
    assert_eq!(schema, serde_json::from_str::<serde_json::Value>(JSON_SCHEMA).unwrap());
}

#[tokio::test]
async fn storing_an_unchanged_workflow_keeps_its_version() {
    let site = Site::new();
    let first = site.put_yaml("/v1/workflows/chain", &[], CHAIN).await;
    assert_eq!(first.is(201), json!({ "name": "chain", "version": 1, "changed": true }));
    assert_eq!(first.header("etag"), Some("\"v1-1\""));
    assert_eq!(first.header("location"), Some("/v1/workflows/chain"));

    let again = site.put_yaml("/v1/workflows/chain", &[], CHAIN).await;
    assert_eq!(again.is(200), json!({ "name": "chain", "version": 1, "changed": false }));

    let other = CHAIN.replace("echo 2", "echo 3");
    let next = site.put_yaml("/v1/workflows/chain", &[], &other).await;
    assert_eq!(next.is(200), json!({ "name": "chain", "version": 2, "changed": true }));

    let shown = site.get("/v1/workflows/chain").await;
    let view = shown.is(200);
    assert_eq!(shown.header("etag"), Some("\"v2-3\""));
    assert_eq!(view["version"], 2);
    assert_eq!(view["tasks"][1]["needs"], json!(["first"]));
    assert_eq!(
        view["params"]["day"],
        json!({ "type": "string", "default": "today", "description": "" })
    );
    let yaml = site.get("/v1/workflows/chain/versions/1?format=yaml").await;
    assert_eq!(yaml.text, CHAIN);
    assert_eq!(yaml.header("content-type"), Some("application/yaml"));
    let versions = site.get("/v1/workflows/chain/versions").await.is(200);
    assert_eq!(versions["items"][0]["version"], 2);
    assert_eq!(versions["items"][1]["version"], 1);
}

#[tokio::test]
async fn restoring_a_version_creates_a_new_one() {
    let site = Site::new();
    let path = "/v1/workflows/chain";
    site.put_yaml(path, &[], CHAIN).await.is(201);
    site.put_yaml(path, &[], &CHAIN.replace("echo 2", "echo 3")).await.is(200);
    let restored = site.post(&format!("{path}/versions/1/restore"), &json!({})).await.is(200);
    assert_eq!(restored, json!({ "name": "chain", "version": 3, "changed": true }));
    assert_eq!(site.get(path).await.is(200)["source"], CHAIN);
    let stale = [("if-match", "\"v2\"")];
    let late = site.send(Method::POST, &format!("{path}/versions/1/restore"), &stale, "{}").await;
    late.refused(412, "version-mismatch");
    let none = site.post(&format!("{path}/versions/9/restore"), &json!({})).await;
    none.refused(404, "no-such-version");
}

#[tokio::test]
async fn renders_the_workflow_graph() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/chain", &[], CHAIN).await.is(201);
    let picture = site.get("/v1/workflows/chain/graph").await;
    assert_eq!(picture.header("content-type"), Some("image/svg+xml"));
    assert_eq!(picture.text.matches("<rect ").count(), 2);
    let mermaid = site.get("/v1/workflows/chain/graph?format=mermaid").await;
    assert!(mermaid.text.contains("t0 --> t1"), "{}", mermaid.text);
    site.get("/v1/workflows/chain/graph?format=png").await.refused(400, "bad-query");
    let yaml = [("content-type", "application/yaml")];
    let path = "/v1/workflows/validate?graph=true";
    let drawn = site.send(Method::POST, path, &yaml, CHAIN).await.is(200);
    assert_eq!(drawn["graph"]["edges"].as_array().map(Vec::len), Some(1), "{drawn}");
}

#[tokio::test]
async fn creates_a_workflow_once() {
    let site = Site::new();
    let yaml = [("content-type", "application/yaml")];
    let create = || site.send(Method::POST, "/v1/workflows", &yaml, CHAIN);
    create().await.is(201);
    create().await.refused(409, "workflow-exists");
    let other = site.put_yaml("/v1/workflows/other", &[], CHAIN).await;
    let problem = other.refused(422, "validation");
    assert_eq!(problem["errors"][0]["pointer"], "/name");
}

#[tokio::test]
async fn conditional_writes_require_the_expected_version() {
    let site = Site::new();
    let path = "/v1/workflows/chain";
    let other = CHAIN.replace("echo 2", "echo 3");
    let put = async |headers: &[(&str, &str)], text: &str| site.put_yaml(path, headers, text).await;
    put(&[("if-match", "*")], CHAIN).await.refused(404, "no-such-workflow");
    put(&[("if-match", "\"v1\"")], CHAIN).await.refused(412, "version-mismatch");
    put(&[("if-none-match", "*")], CHAIN).await.is(201);
    put(&[("if-none-match", "*")], &other).await.refused(412, "version-mismatch");
    put(&[("if-match", "\"v2\"")], &other).await.refused(412, "version-mismatch");
    put(&[("if-match", "v1")], &other).await.refused(400, "bad-header");
    put(&[("if-match", "\"v1\""), ("if-none-match", "*")], &other).await.refused(400, "bad-header");
    assert_eq!(put(&[("if-match", "\"v1\"")], &other).await.is(200)["version"], 2);
    assert_eq!(put(&[("if-match", "*")], CHAIN).await.is(200)["version"], 3);

    let tag = site.get(path).await.header("etag").unwrap().to_owned();
    let same = site.send(Method::GET, path, &[("if-none-match", &tag)], Body::empty()).await;
    assert_eq!(same.status, 304);
    assert!(same.text.is_empty());
    // Pausing changes the entity tag, although the version stays the same.
    site.post(&format!("{path}/pause"), &json!({})).await.is(200);
    let paused = site.send(Method::GET, path, &[("if-none-match", &tag)], Body::empty()).await;
    let tag = paused.header("etag").unwrap().to_owned();
    assert!(paused.is(200)["pause"].is_object());
    let same = site.send(Method::GET, path, &[("if-none-match", &tag)], Body::empty()).await;
    assert_eq!(same.status, 304);
    assert_eq!(put(&[("if-match", &tag)], CHAIN).await.is(200)["version"], 3);
    let delete = |tag| site.send(Method::DELETE, path, tag, Body::empty());
    delete(&[("if-match", "\"v2\"")]).await.refused(412, "version-mismatch");
    delete(&[("if-match", "\"v3\"")]).await.is(204);
    delete(&[]).await.refused(404, "no-such-workflow");
    site.get(path).await.refused(404, "no-such-workflow");
}

#[tokio::test]
async fn reports_every_error_with_its_position() {
    let site = Site::new();
    let problem = site.put_yaml("/v1/workflows/round", &[], CYCLE).await.refused(422, "validation");
    let faults = problem["errors"].as_array().unwrap();
    assert!(
        faults.iter().any(|f| f["code"] == "cycle" && f["line"].as_u64() > Some(2)),
        "{problem}"
    );
    assert!(problem["detail"].as_str().unwrap().contains("->"), "{problem}");

    let broken = "name: x\ntasks: [{id: a, run: echo\n";
    let problem = site.put_yaml("/v1/workflows/x", &[], broken).await.refused(400, "syntax");
    assert!(problem["errors"][0]["line"].is_u64(), "{problem}");

    // The validate route returns 200 for the same invalid file.
    let yaml = [("content-type", "application/yaml")];
    let validity = site.send(Method::POST, "/v1/workflows/validate", &yaml, CYCLE).await.is(200);
    assert_eq!(validity["valid"], false);
    assert!(!validity["errors"].as_array().unwrap().is_empty());
    let validity = site.send(Method::POST, "/v1/workflows/validate", &yaml, CHAIN).await.is(200);
    assert_eq!(validity["valid"], true);
    assert_eq!((&validity["name"], &validity["tasks"]), (&json!("chain"), &json!(2)));
}

#[tokio::test]
async fn lists_workflows_by_name_a_page_at_a_time() {
    let site = Site::new();
    for name in ["b", "d", "a", "c", "e"] {
        let source = ONE.replace("one", name);
        site.put_yaml(&format!("/v1/workflows/{name}"), &[], &source).await.is(201);
    }
    let (mut names, mut path) = (Vec::new(), "/v1/workflows?limit=2".to_owned());
    loop {
        let page = site.get(&path).await.is(200);
        let items = page["items"].as_array().unwrap();
        assert!(items.len() <= 2);
        names.extend(items.iter().map(|item| item["name"].as_str().unwrap().to_owned()));
        // A workflow added before the cursor does not shift the next page.
        site.put_yaml("/v1/workflows/aa", &[], &ONE.replace("one", "aa")).await;
        match page["next_page_token"].as_str() {
            Some(token) => path = format!("/v1/workflows?limit=2&page_token={token}"),
            None => break,
        }
    }
    assert_eq!(names, ["a", "b", "c", "d", "e"]);
    let page = site.get("/v1/workflows?limit=2").await.is(200);
    let token = page["next_page_token"].as_str().unwrap();
    let foreign = site.get(&format!("/v1/workers?page_token={token}")).await;
    foreign.refused(400, "bad-page-token");
}

#[tokio::test]
async fn a_body_is_decoded_like_a_file() {
    let site = Site::new();
    let put = async |path, content_type, body: Vec<u8>| {
        site.send(Method::PUT, path, &[("content-type", content_type)], body).await
    };
    let text = ["\u{feff}", CHAIN].concat();
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    put("/v1/workflows/chain", "application/yaml", utf16).await.is(201);
    assert_eq!(site.put_yaml("/v1/workflows/chain", &[], CHAIN).await.is(200)["changed"], false);
    let marked = "\u{feff}{\"slots\": 1}".into();
    assert_eq!(put("/v1/pools/a", "application/json", marked).await.json()["slots"], 1);

    let latin1 = b"run: ls\ndescription: caf\xe9\n".to_vec();
    let refused = put("/v1/workflows/a", "application/yaml", latin1).await.refused(400, "syntax");
    assert!(refused["detail"].as_str().unwrap().contains("line 2 is not valid UTF-8"), "{refused}");
}
