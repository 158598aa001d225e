//! Variables, environments and secrets: reads, conditional writes and deletion.

use axum::body::Body;
use axum::http::Method;
use quorate_model::KeyId;
use serde_json::{Value, json};

use crate::site::{Answer, Site};

pub(crate) async fn put(site: &Site, path: &str, headers: &[(&str, &str)], body: Value) -> Answer {
    let headers = [&[("content-type", "application/json")], headers].concat();
    site.send(Method::PUT, path, &headers, body.to_string()).await
}

#[tokio::test]
async fn variable_versions_support_conditional_writes() {
    let site = Site::new();
    let path = "/v1/variables/zone";
    let zone = |text: &str| json!({ "value": text });
    put(&site, path, &[("if-match", "*")], zone("eu")).await.refused(404, "no-such-setting");
    let first = put(&site, path, &[("if-none-match", "*")], zone("eu")).await;
    assert_eq!(first.is(201), json!({"name": "zone", "version": 1, "changed": true}));
    assert_eq!(first.header("etag"), Some("\"v1-1\""));
    assert_eq!(put(&site, path, &[], zone("eu")).await.is(200)["changed"], false);
    put(&site, path, &[("if-none-match", "*")], zone("us")).await.refused(412, "version-mismatch");
    assert_eq!(put(&site, path, &[("if-match", "*")], zone("us")).await.is(200)["version"], 2);
    put(&site, path, &[("if-match", "\"v1\"")], zone("us")).await.refused(412, "version-mismatch");

    let found = site.get(path).await;
    assert_eq!((&found.is(200)["value"], found.header("etag")), (&json!("us"), Some("\"v2-4\"")));
    let same = site.send(Method::GET, path, &[("if-none-match", "\"v2-4\"")], Body::empty()).await;
    assert_eq!(same.status, 304);
    let delete = |headers| site.send(Method::DELETE, path, headers, Body::empty());
    delete(&[("if-match", "\"v1\"")]).await.refused(412, "version-mismatch");
    delete(&[]).await.is(204);
    delete(&[]).await.refused(404, "no-such-setting");
    site.get(path).await.refused(404, "no-such-setting");
}

#[tokio::test]
async fn invalid_settings_are_rejected() {
    let site = Site::new();
    for (path, body, word) in [
        ("/v1/variables/a-b", json!({"value": 1}), "letters, digits and '_'"),
        ("/v1/variables/a", json!({}), "a value is required"),
        ("/v1/environments/e", json!({"env": {"A B": "1"}}), "environment variable"),
        ("/v1/environments/e", json!({"env": {"LD_PRELOAD": "1"}}), "reserved"),
        ("/v1/environments/e", json!({"env": {"A": "${{ vars. }}"}}), "not a valid template"),
    ] {
        let problem = put(&site, path, &[], body).await.refused(422, "validation");
        assert!(problem["detail"].as_str().unwrap().contains(word), "{problem}");
    }
}

#[tokio::test]
async fn secret_values_are_never_returned() {
    let site = Site::new();
    let path = "/v1/secrets/TOKEN";
    let body = |text: &str| json!({ "value": text });
    let refused = put(&site, path, &[], body("hunter2")).await.refused(409, "no-secret-key");
    assert!(refused["detail"].as_str().unwrap().contains("make one"), "{refused}");
    site.bare.has_secret_key(KeyId(1));
    put(&site, path, &[("idempotency-key", "k")], body("hunter2")).await.is(201);
    // The idempotency hash in the log excludes the value, so that it cannot be brute-forced.
    let again = put(&site, path, &[("idempotency-key", "k")], body("hunter3")).await;
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    let found = site.get(path).await;
    assert_eq!(found.is(200)["key"], "0000000000000001");
    assert!(found.json().get("value").is_none() && !site.bare.written().contains("hunter2"));
    for text in ["abc", &"x".repeat(32 * 1024 + 1)] {
        put(&site, path, &[], body(text)).await.refused(422, "validation");
    }
    for text in ["abcd", &"x".repeat(32 * 1024)] {
        put(&site, path, &[], body(text)).await.is(200);
    }

    // A node with a different key cannot add secrets until the key has been rotated.
    site.bare.has_secret_key(KeyId(2));
    let cluster = site.get("/v1/cluster").await.is(200);
    assert_eq!(cluster["secret_key"], json!({"id": "0000000000000001", "held": false}));
    put(&site, "/v1/secrets/OTHER", &[], body("hunter2")).await.refused(409, "no-secret-key");
    let rotate = site.send(Method::POST, "/v1/cluster/secret-key", &[], Body::empty()).await;
    assert_eq!(rotate.is(200), json!({"id": "0000000000000002", "held": true}));
    put(&site, "/v1/secrets/OTHER", &[], body("hunter2")).await.is(201);
}

#[tokio::test]
async fn lists_are_sorted_by_name_and_paginated() {
    let site = Site::new();
    for name in ["c", "a", "b"] {
        put(&site, &format!("/v1/environments/{name}"), &[], json!({"env": {"A": name}}))
            .await
            .is(201);
    }
    let page = site.get("/v1/environments?limit=2").await.is(200);
    let names = |page: &Value| {
        let items = page["items"].as_array().unwrap().iter();
        items.map(|item| item["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names(&page), ["a", "b"]);
    assert_eq!(page["items"][0]["env"], json!({"A": "a"}));
    let next = page["next_page_token"].as_str().unwrap();
    let page = site.get(&format!("/v1/environments?limit=2&page_token={next}")).await.is(200);
    assert_eq!((names(&page), page["next_page_token"].is_null()), (vec!["c".to_owned()], true));
    assert_eq!(site.get("/v1/variables").await.is(200)["items"], json!([]));
}

#[tokio::test]
async fn a_run_shows_the_variables_that_it_was_given() {
    let site = Site::new();
    put(&site, "/v1/variables/day", &[], json!({"value": "monday"})).await.is(201);
    let workflow = "{name: w, params: {day: \"${{ vars.day }}\"}, run: echo}";
    let body = json!({"workflow": workflow, "vars": {"zone": "eu"}});
    let json = [("content-type", "application/json")];
    let started = site.send(Method::POST, "/v1/runs", &json, body.to_string()).await.is(201);
    let run = site.get(&format!("/v1/runs/{}", started["id"].as_str().unwrap())).await.is(200);
    assert_eq!((&run["vars"], &run["params"]), (&json!({"zone": "eu"}), &json!({"day": "monday"})));
}

#[tokio::test]
async fn environment_keeps_its_setup_script_until_it_is_replaced() {
    let (site, path) = (Site::new(), "/v1/environments/spark");
    let put = async |body: &str| site.send(Method::PUT, path, &[], body.to_owned()).await;
    put(r#"{"env": {}, "setup": ". /opt/spark/env.sh"}"#).await.is(201);
    assert_eq!(site.get(path).await.is(200)["setup"], ". /opt/spark/env.sh");
    put(r#"{"env": {}, "setup": "a\u0000"}"#).await.refused(422, "validation");
    put(r#"{"env": {}}"#).await.is(200);
    assert_eq!(site.get(path).await.is(200).get("setup"), None);
}
