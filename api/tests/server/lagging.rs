//! Writes through a node that does not apply them in time, for example because its disk is full.

use axum::http::Method;
use serde_json::json;

use crate::access::{OWN, site};
use crate::bundle_store::pack;
use crate::site::{ONE, Site};

#[tokio::test]
async fn response_is_never_read_from_the_state_before_the_write() {
    let site = site();
    let (bundle, archive) = pack(&[("a", "1")]);
    let upload = format!("/v1/bundles/{bundle}");
    let body = |value: serde_json::Value| value.to_string().into_bytes();
    let user = json!({"name": "ops", "password": "correct horse battery", "role": "viewer"});
    // The request, and its status with a field of its response.
    let writes = [
        (Method::PUT, &*upload, archive, 200, "files", json!(1)),
        (Method::POST, "/v1/users", body(user), 201, "role", json!("viewer")),
        (
            Method::PATCH,
            "/v1/users/ops",
            body(json!({"role": "admin"})),
            200,
            "role",
            json!("admin"),
        ),
        (
            Method::POST,
            "/v1/namespaces",
            body(json!({"name": "sales"})),
            201,
            "name",
            json!("sales"),
        ),
        (
            Method::PATCH,
            "/v1/namespaces/sales",
            body(json!({"weight": 3})),
            200,
            "weight",
            json!(3),
        ),
        (Method::POST, "/v1/namespaces/sales/gc", body(json!({})), 200, "project_bytes", json!(0)),
        (Method::POST, "/v1/cluster/upgrade/hold", body(json!({})), 200, "held", json!(true)),
        (Method::POST, "/v1/cluster/upgrade/finalize", body(json!({})), 200, "held", json!(false)),
    ];
    let bearer = format!("Bearer {OWN}");
    for (number, (method, path, body, status, field, value)) in writes.into_iter().enumerate() {
        let key = format!("key-{number}");
        let headers = [
            ("authorization", &*bearer),
            ("content-type", "application/json"),
            ("idempotency-key", &*key),
        ];
        let send = || site.send(method.clone(), path, &headers, body.clone());
        site.bare.lag(true);
        assert_eq!(send().await.refused(504, "commit-unknown")["retryable"], true, "{path}");
        site.bare.lag(false);
        assert_eq!(send().await.is(status)[field], value, "{path}");
    }
}

#[tokio::test]
async fn response_that_needs_no_state_does_not_wait_for_it() {
    let site = Site::new();
    site.bare.lag(true);
    let run = site.start(ONE).await;
    site.bare.lag(false);
    site.get(&format!("/v1/runs/{run}")).await.is(200);
}
