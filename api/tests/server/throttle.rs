//! Rate limits for wrong tokens, and the reports of refused requests.

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{Method, Request, StatusCode};
use axum::response::Response;
use quorate_api::{AuthMode, token};
use quorate_model::TokenDigest;
use serde_json::json;
use tower::ServiceExt as _;

use crate::site::Site;

const ADMIN: [(&str, &str); 2] =
    [("authorization", "Bearer own"), ("content-type", "application/json")];

/// Creates a site and a viewer token named ann.
async fn site() -> (Site, String) {
    let site = Site::behind(AuthMode::Tokens(TokenDigest::of("own")));
    let body = json!({"name": "ann", "role": "viewer"}).to_string();
    let made = site.send(Method::POST, "/v1/tokens", &ADMIN, body).await.is(201);
    (site, made["token"].as_str().unwrap().to_owned())
}

/// Sends a request from the address 192.0.2.`host`.
async fn get(site: &Site, host: u8, token: &str, path: &str) -> Response {
    let request = Request::get(path).header("authorization", format!("Bearer {token}"));
    let request = request.extension(ConnectInfo(SocketAddr::from(([192, 0, 2, host], 4_711))));
    site.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
}

async fn status(site: &Site, host: u8, token: &str) -> StatusCode {
    get(site, host, token, "/v1/version").await.status()
}

#[tokio::test(start_paused = true)]
async fn wrong_tokens_are_throttled_per_address_and_valid_ones_are_not() {
    let (site, ann) = site().await;
    for at in 0..500 {
        let wrong = if at % 2 == 0 { token::mint() } else { format!("malformed{at}") };
        assert_eq!(status(&site, 1, &wrong).await, if at < 30 { 401 } else { 429 }, "{at}");
    }
    let refused = get(&site, 1, &token::mint(), "/v1/version").await;
    assert_eq!(refused.headers()["retry-after"], "1");
    assert_eq!(status(&site, 1, &ann).await, 200);
    assert_eq!(status(&site, 1, "own").await, 200);
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(status(&site, 1, &token::mint()).await, 401);
}

#[tokio::test(start_paused = true)]
async fn one_wrong_token_is_throttled_across_addresses_and_looked_up_once() {
    let (site, _) = site().await;
    let wrong = token::mint();
    assert_eq!(status(&site, 0, &wrong).await, 401);
    // From here on, a lookup at the leader would fail with 503.
    site.bare.cluster_becomes(|cluster| cluster.leader = None);
    assert_eq!(status(&site, 0, &token::mint()).await, 503);
    for host in 1..20 {
        assert_eq!(status(&site, host, &wrong).await, if host < 10 { 401 } else { 429 }, "{host}");
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_are_counted_and_audited_in_summaries() {
    let (site, ann) = site().await;
    for _ in 0..3 {
        assert_eq!(get(&site, 1, &ann, "/v1/tokens").await.status(), 403);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = site.bare.applied();
    for host in (2..102).chain([2, 2]) {
        status(&site, host, &format!("wrong{host}")).await;
    }
    assert_eq!(site.bare.applied(), before, "a refusal must not write to the log");
    let metrics = site.send(Method::GET, "/metrics", &ADMIN, "").await.text;
    assert!(
        metrics.contains("quorate_requests_refused_total{reason=\"forbidden\"} 3\n"),
        "{metrics}"
    );
    assert!(
        metrics.contains("quorate_requests_refused_total{reason=\"unauthorized\"} 102\n"),
        "{metrics}"
    );

    let summaries = async || -> Vec<String> {
        let page = site.send(Method::GET, "/v1/audit?verb=refuse", &ADMIN, "").await.is(200);
        let records = page["items"].as_array().unwrap().iter().rev();
        let line = |record: &serde_json::Value| {
            ["who", "from", "subject"]
                .map(|field| record[field].as_str().unwrap_or_default())
                .join(" ")
        };
        records.map(line).collect()
    };
    tokio::time::sleep(Duration::from_secs(10)).await;
    let first = summaries().await;
    assert_eq!(first.len(), 11, "{first:#?}");
    assert_eq!(first[0], "ann 192.0.2.1 requests/3 forbidden (first: /v1/tokens)");
    assert_eq!(first[1], " 192.0.2.2 requests/3 unauthorized (first: /v1/version)");
    assert_eq!(first[10].trim(), "requests/91 from other clients");
    assert!(!site.bare.written().contains("wrong"), "a token reached the log");

    status(&site, 1, "wrong").await;
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(summaries().await.len(), 11, "at most one summary a minute");
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(summaries().await.len(), 12);
    status(&site, 1, "wrong").await;
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(summaries().await.len(), 13, "summaries resume after a quiet period");
}
