//! Authentication and authorization of every route, for every role.

use std::collections::BTreeSet;
use std::future::ready;
use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::map_request;
use quorate_api::{AuthMode, CONSOLE_ROUTES, ROUTES, Route, pkce, token};
use quorate_model::command::CreateToken;
use quorate_model::{Command, Grant, KeyId, Role, TokenDigest, UnixMs};
use quorate_test_exchange::{Play, Step, route};
use serde_json::{Value, json};

use crate::site::{Answer, ONE, SOON, Site};

/// Values for path parameters that match no existing object.
const PLACEHOLDERS: [(&str, &str); 16] = [
    ("{asset}", "none"),
    ("{deploy}", "9"),
    ("{namespace}", "default"),
    ("{who}", "group:none"),
    ("{kind}", "variable"),
    ("{session}", "9999999999999999"),
    ("{bundle}", "9999999999999999999999999999999999999999999999999999999999999999"),
    ("{run}", "019ab000-0000-7000-8000-000000000001"),
    ("{worker}", "9"),
    ("{schedule}", "none"),
    ("{backfill}", "9"),
    ("{instant}", "2026-11-20T09:30:00Z"),
    ("{member}", "9"),
    ("{attempt}", "1"),
    ("{version}", "1"),
    ("{*path}", "file"),
];

/// Fills in a route's path so that it refers to a nonexistent object.
pub(crate) fn nowhere(path: &str) -> String {
    let path = PLACEHOLDERS.iter().fold(path.to_owned(), |path, (name, id)| path.replace(name, id));
    path.replace("{name}", "none").replace("{task}", "none").replace("{trigger}", "none")
}

/// The node's own token.
pub(crate) const OWN: &str = "own";

pub(crate) fn site() -> Site {
    Site::behind(AuthMode::Tokens(TokenDigest::of(OWN)))
}

impl Site {
    /// Creates a token, optionally restricted to the workflows that match a pattern.
    pub(crate) fn token(&self, name: &str, role: Role, pattern: Option<&str>) -> String {
        let text = token::mint();
        self.bare.commit(Command::CreateToken(CreateToken {
            views_all: Default::default(),
            creator: Default::default(),
            terms: Default::default(),
            name: name.parse().unwrap(),
            digest: TokenDigest::of(&text),
            role,
            workflows: pattern.map(|one| one.parse().unwrap()).into_iter().collect(),
            expires_at: None,
            readable: Default::default(),
            namespaces: Default::default(),
        }));
        text
    }

    pub(crate) async fn with(
        &self,
        token: &str,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Answer {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        self.send(method, path, &headers, body.to_string()).await
    }
}

#[tokio::test]
async fn every_route_enforces_its_role() {
    let site = site();
    let mut tokens = Vec::new();
    for role in Role::ALL {
        tokens.push((role, site.token(role.text(), role, None)));
        tokens.push((role, site.user(role.text(), json!({ "role": role })).await));
        tokens.push((role, site.oidc_session(role.text(), Grant { role, ..Grant::default() })));
    }
    for &Route { path, method, role: least, .. } in ROUTES {
        let path = nowhere(path);
        let method: Method = method.to_uppercase().parse().unwrap();
        let send = async |headers: &[(&str, &str)]| {
            site.open(method.clone(), &path, headers, Body::empty()).await.status()
        };
        let needs_token = send(&[]).await == StatusCode::UNAUTHORIZED;
        assert_eq!(needs_token, least.is_some(), "{method} {path} without a token");
        for (role, token) in &tokens {
            let status = send(&[("authorization", &format!("Bearer {token}"))]).await;
            let is_refused = status == StatusCode::FORBIDDEN;
            let expected = least.is_some_and(|least| *role < least);
            assert_eq!(is_refused, expected, "{method} {path} as {role}: {status}");
            assert_ne!(status, StatusCode::UNAUTHORIZED, "{method} {path} as {role}");
        }
    }
}

#[tokio::test]
async fn auth_errors_explain_the_fix() {
    let site = site();
    let refused = site.get("/v1/runs").await;
    assert_eq!(refused.header("www-authenticate"), Some("Bearer"));
    let detail = |response: &Answer, status, code| {
        response.refused(status, code)["detail"].as_str().unwrap().to_owned()
    };
    assert!(detail(&refused, 401, "unauthorized").contains("QUORATE_TOKEN"));
    let send = async |token: &str| site.with(token, Method::GET, "/v1/tokens", &Value::Null).await;
    let viewer = site.token("ann", Role::Viewer, None);
    let refused = detail(&send(&viewer).await, 403, "forbidden");
    assert!(
        refused.contains("admin role") && refused.contains("ann has the viewer role"),
        "{refused}"
    );
    assert!(detail(&send(&viewer[..20]).await, 401, "unauthorized").contains("copy it again"));
    assert!(detail(&send(&token::mint()).await, 401, "unauthorized").contains("revoked"));
    send(OWN).await.is(200);
}

#[tokio::test]
async fn token_is_created_listed_and_revoked() {
    let site = site();
    let body =
        json!({"name": "ci", "role": "operator", "workflows": ["etl-*"], "expires_in": "90d"});
    let made = site.with(OWN, Method::POST, "/v1/tokens", &body).await.is(201);
    let text = made["token"].as_str().unwrap();
    assert!(!site.bare.written().contains(text), "the token leaked into the log");
    site.with(text, Method::GET, "/v1/runs", &Value::Null).await.is(200);
    let me = site.with(text, Method::GET, "/v1/auth/me", &Value::Null).await.is(200);
    assert_eq!(me, json!({"name": "ci", "role": "operator", "workflows": ["etl-*"]}));
    let used = async || {
        let list = site.with(OWN, Method::GET, "/v1/tokens", &Value::Null).await.is(200);
        list["items"][0]["used_at"].is_string()
    };
    let noted = async {
        while !used().await {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(SOON, noted).await.expect("the token's use is recorded");
    for bad in [
        json!({"name": "x", "role": "root"}),
        json!({"name": "x", "role": "viewer", "expires_in": "0d"}),
        json!({"name": "x", "role": "viewer", "workflows": ["a*b"]}),
        json!({"name": "x", "role": "admin", "workflows": ["a"]}),
    ] {
        site.with(OWN, Method::POST, "/v1/tokens", &bad).await.refused(422, "validation");
    }
    site.with(OWN, Method::DELETE, "/v1/tokens/ci", &Value::Null).await.is(204);
    let gone = site.with(text, Method::GET, "/v1/runs", &Value::Null).await;
    gone.refused(401, "unauthorized");
}

#[tokio::test]
async fn token_value_is_returned_only_once() {
    let site = site();
    let headers = [
        ("authorization", "Bearer own"),
        ("content-type", "application/json"),
        ("idempotency-key", "k"),
    ];
    let body = json!({"name": "ci", "role": "viewer"}).to_string();
    site.send(Method::POST, "/v1/tokens", &headers, body.clone()).await.is(201);
    let again = site.send(Method::POST, "/v1/tokens", &headers, body).await;
    let problem = again.refused(409, "token-exists");
    assert!(problem["detail"].as_str().unwrap().contains("revoke it"), "{problem}");
}

#[tokio::test]
async fn expired_token_is_rejected() {
    let site = site();
    let text = token::mint();
    site.bare.commit(Command::CreateToken(CreateToken {
        views_all: Default::default(),
        creator: Default::default(),
        terms: Default::default(),
        name: "old".parse().unwrap(),
        digest: TokenDigest::of(&text),
        role: Role::Admin,
        workflows: Vec::new(),
        expires_at: Some(UnixMs(1)),
        readable: Default::default(),
        namespaces: Default::default(),
    }));
    let refused = site.with(&text, Method::GET, "/v1/runs", &Value::Null).await;
    assert!(refused.refused(401, "unauthorized")["detail"].to_string().contains("expired"));
}

#[tokio::test]
async fn scoped_token_cannot_change_other_workflows() {
    let site = site();
    let ours = site.token("ours", Role::Author, Some("one*"));
    let send = async |method, path: &str, body: &Value| site.with(&ours, method, path, body).await;
    let start = json!({"workflow": ONE});
    let started = send(Method::POST, "/v1/runs", &start).await.is(201);
    let run = format!("/v1/runs/{}", started["id"].as_str().unwrap());
    let other = json!({"workflow": ONE.replace("name: one", "name: two")});
    let theirs = site.with(OWN, Method::POST, "/v1/runs", &other).await.is(201);
    let theirs = format!("/v1/runs/{}", theirs["id"].as_str().unwrap());
    send(Method::GET, &theirs, &Value::Null).await.is(200);
    send(Method::POST, &format!("{run}/cancel"), &json!({})).await.is(202);
    for (path, body) in [
        (format!("{theirs}/cancel"), json!({})),
        ("/v1/runs".to_owned(), other),
        ("/v1/workflows/two/runs".to_owned(), json!({})),
        (
            "/v1/bulk/workflows/put".to_owned(),
            json!({"workflows": [{"name": "two", "expected_version": 1, "keep_definition": true}]}),
        ),
    ] {
        let refused = send(Method::POST, &path, &body).await.refused(403, "forbidden");
        assert!(refused["detail"].as_str().unwrap().contains("one*"), "{refused}");
    }
    // A deployment needs a bundle, although that belongs to no workflow.
    let (id, archive) = crate::bundle_store::pack(&[("a", "1")]);
    let (path, bearer) = (format!("/v1/bundles/{id}"), format!("Bearer {ours}"));
    site.send(Method::PUT, &path, &[("authorization", &bearer)], archive).await.is(200);
    // Shared settings are outside every workflow scope.
    let set = json!({"value": 1});
    send(Method::PUT, "/v1/variables/v", &set).await.refused(403, "forbidden");
}

#[tokio::test]
async fn only_listed_approvers_can_respond() {
    let site = site();
    let tokens = ["ann", "finance-bob", "finances", "carl"]
        .map(|name| (name, site.token(name, Role::Operator, None)));
    let source = "name: asks\ntasks:\n\
                  - {id: a, approval: {message: well?, approvers: [ann, group:finance]}}\n";
    let start = json!({"workflow": source});
    for (name, token) in &tokens {
        for verb in ["approve", "reject", "mark-success", "skip"] {
            let run = site.with(OWN, Method::POST, "/v1/runs", &start).await.is(201);
            let path = format!("/v1/runs/{}/tasks/a/{verb}", run["id"].as_str().unwrap());
            let response = site.with(token, Method::POST, &path, &json!({})).await;
            if ["ann", "finance-bob"].contains(name) {
                assert_ne!(response.status, 403, "{verb} by {name}: {}", response.text);
            } else {
                let refused = response.refused(403, "forbidden")["detail"].to_string();
                assert!(refused.contains("ann, group:finance"), "{verb} by {name}: {refused}");
            }
        }
    }
    let run = site.with(OWN, Method::POST, "/v1/runs", &start).await.is(201);
    let path = format!("/v1/runs/{}/tasks/a/mark-success", run["id"].as_str().unwrap());
    site.with(OWN, Method::POST, &path, &json!({})).await.is(200);
}

#[tokio::test]
async fn audit_trail_records_actor_and_action() {
    let site = site();
    let ann = site.token("ann", Role::Admin, None);
    let start = json!({"workflow": ONE});
    let run = site.with(&ann, Method::POST, "/v1/runs", &start).await.is(201);
    let run = run["id"].as_str().unwrap();
    let cancel = format!("/v1/runs/{run}/cancel");
    site.with(OWN, Method::POST, &cancel, &json!({})).await.is(202);
    let pool = json!({"slots": 3});
    site.with(&ann, Method::PUT, "/v1/pools/p", &pool).await.is(200);
    site.with(&ann, Method::DELETE, "/v1/cluster/members/3", &Value::Null).await.is(204);

    let audit = async |query: &str| {
        let path = format!("/v1/audit{query}");
        site.with(&ann, Method::GET, &path, &Value::Null).await.is(200)
    };
    let lines = |page: &Value| -> Vec<String> {
        let items = page["items"].as_array().unwrap().iter();
        let line = |record: &Value| {
            let word = |name: &str| record[name].as_str().unwrap().replace(run, "RUN");
            format!("{} {} {}", word("who"), word("verb"), word("subject"))
        };
        items.map(line).collect()
    };
    let all = audit("").await;
    let expected =
        ["ann remove member/3", "ann set pool/p", "@node cancel run/RUN", "ann start run/RUN"];
    assert_eq!(lines(&all), expected);
    assert_eq!(all["items"][3]["workflow"], "one");
    assert_eq!(lines(&audit("?who=ann&subject=run").await), expected[3..]);
    assert_eq!(lines(&audit("?workflow=one&verb=cancel").await), expected[2..3]);
    assert_eq!(lines(&audit("?after=2037-01-01T00:00:00Z").await), [""; 0]);
    let first = audit("?limit=3").await;
    assert_eq!(lines(&first), expected[..3]);
    let next = first["next_page_token"].as_str().unwrap();
    assert_eq!(lines(&audit(&format!("?limit=3&page_token={next}")).await), expected[3..]);
}

/// The client address attached to the in-process requests below.
const CLIENT_IP: [u8; 4] = [192, 0, 2, 7];

/// Creates a site where every request has ann's token and a remote client address.
fn site_as_ann() -> Site {
    let site = site();
    let bearer = format!("Bearer {}", site.token("ann", Role::Admin, None));
    let bearer = HeaderValue::try_from(bearer).unwrap();
    let router = site.router.clone().layer(map_request(move |mut request: Request| {
        request.headers_mut().insert(header::AUTHORIZATION, bearer.clone());
        request.extensions_mut().insert(ConnectInfo(SocketAddr::from((CLIENT_IP, 4_711))));
        ready(request)
    }));
    Site { router, ..site }
}

/// The routes that take a body and change nothing.
const READ_ONLY_POSTS: [&str; 3] =
    ["/v1/workflows/validate", "/v1/bulk/workflows/get", "/v1/secrets/{name}/test"];

/// Uses the sample requests for every route in `tests/api/requests`.
#[tokio::test]
async fn every_write_has_an_audit_record() {
    let site = site_as_ann();
    site.bare.has_secret_key(KeyId(1));
    let (holder, mut play) = (site.bare.worker(), Play::default());
    let writes = ROUTES
        .iter()
        .filter(|route| route.method != "get" && !READ_ONLY_POSTS.contains(&route.path));
    let mut unaudited: BTreeSet<_> = writes.map(|route| (route.method, route.path)).collect();
    for line in Play::lines() {
        let request = match play.step(line) {
            Step::Act(words) => {
                site.act(&words, holder).await;
                continue;
            }
            Step::Ask(request) => request,
        };
        let before = site.bare.applied();
        let response = site.answer(&request).await;
        play.note(&request, &response);
        let route = route(&request);
        if response.status >= 400 || !unaudited.contains(&(route.method, route.path)) {
            continue;
        }
        let newest = site.get("/v1/audit?limit=1").await.is(200)["items"][0].take();
        let who = match route.path {
            "/v1/sessions" => "user:bob",
            "/v1/tokens/{name}/exchange" => "job",
            _ if request.is_signed => "HOOK",
            _ => "ann",
        };
        let by_this = newest["index"].as_u64().is_some_and(|index| index > before);
        if by_this && newest["who"] == who && newest["from"] == "192.0.2.7" {
            unaudited.remove(&(route.method, route.path));
        }
    }
    assert!(unaudited.is_empty(), "writes without an audit record: {unaudited:#?}");
}

/// Returns the paths of the console pages that need a signed-in user.
fn pages() -> impl Iterator<Item = &'static str> {
    let public = ["/assets/{*name}", pkce::START_PATH, pkce::CALLBACK_PATH];
    let pages = CONSOLE_ROUTES.iter().filter(|(method, _)| *method == "get");
    pages.map(|(_, path)| *path).filter(move |path| !public.contains(path))
}

#[tokio::test]
async fn anonymous_user_sees_only_the_sign_in_form() {
    let site = site();
    let start = json!({"workflow": ONE});
    site.with(OWN, Method::POST, "/v1/runs", &start).await.is(201);
    let run = site.with(OWN, Method::GET, "/v1/runs", &Value::Null).await.is(200);
    let run = run["items"][0]["id"].as_str().unwrap();
    assert!(pages().count() > 10);
    for path in pages() {
        let path = path.replace("{run}", run).replace("{name}", "one").replace("{task}", "only");
        let path = path.replace("{schedule}", "one").replace("{worker}", "w2");
        let sign_in = site.get(&path).await;
        assert_eq!(sign_in.status, 401, "{path}");
        assert!(sign_in.text.contains("action=\"/sign-in\""), "{path}: {}", sign_in.text);
        assert!(!sign_in.text.replace(&path, "").contains("only"), "{path}: {}", sign_in.text);
        let policy = sign_in.header("content-security-policy").unwrap();
        assert!(!policy.contains("http:"), "the policy leaks node addresses: {policy}");
    }
}

#[tokio::test]
async fn user_signs_in_with_a_token_and_signs_out() {
    let site = site();
    let viewer = site.token("ann", Role::Viewer, None);
    let form = ("content-type", "application/x-www-form-urlencoded");
    let sign_in = async |token: &str| {
        site.send(Method::POST, "/sign-in", &[form], format!("token={token}&back=/runs")).await
    };
    let refused = sign_in("qr_nonsense").await;
    assert_eq!(refused.status, 401);
    assert!(refused.text.contains("copy it again") && refused.text.contains("value=\"/runs\""));
    let welcome = sign_in(&viewer).await;
    assert_eq!(
        (welcome.status, welcome.header("location")),
        (StatusCode::SEE_OTHER, Some("/runs"))
    );
    let cookie = welcome.header("set-cookie").unwrap();
    assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Lax"), "{cookie}");
    let cookie = ("cookie", cookie.split(';').next().unwrap());
    let page = site.send(Method::GET, "/pools", &[cookie], Body::empty()).await;
    assert!(page.text.contains("ann") && !page.text.contains("action=\"/pools"), "{}", page.text);
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.contains(" http://127.0.0.1:7002"), "must allow the other nodes: {policy}");
    let set = site.send(Method::POST, "/pools", &[cookie, form], "name=p&slots=1").await;
    assert_eq!(set.status, 403);
    // Browsers send cookies with forged requests too, so the API accepts them only for reads.
    site.send(Method::GET, "/v1/pools", &[cookie], Body::empty()).await.is(200);
    let set = site.send(Method::PUT, "/v1/pools/p", &[cookie], r#"{"slots": 1}"#).await;
    set.refused(401, "unauthorized");
    let gone = site.send(Method::POST, "/sign-out", &[cookie], Body::empty()).await;
    assert!(gone.header("set-cookie").unwrap().contains("Max-Age=0"));
}

#[tokio::test]
async fn loopback_mode_rejects_foreign_host_names() {
    let site = Site::behind(AuthMode::Loopback);
    for host in ["127.0.0.1:8780", "localhost:8780", "[::1]:8780", "a.localhost"] {
        site.send(Method::GET, "/v1/runs", &[("host", host)], Body::empty()).await.is(200);
    }
    for host in ["evil.example:8780", "127.0.0.1.evil.example", "localhost.evil.example"] {
        let refused = site.send(Method::GET, "/v1/runs", &[("host", host)], Body::empty()).await;
        refused.refused(403, "cross-site");
        let page = site.send(Method::GET, "/runs", &[("host", host)], Body::empty()).await;
        assert_eq!(page.status, 403, "{host}");
    }
}

#[tokio::test]
async fn only_an_admin_changes_the_upgrade_hold() {
    let site = site();
    let author = site.token("ann", Role::Author, None);
    let (hold, value) = ("/v1/variables/quorate_upgrade_hold", json!({"value": true}));
    site.with(&author, Method::PUT, hold, &value).await.refused(403, "forbidden");
    let held = site.with(OWN, Method::POST, "/v1/cluster/upgrade/hold", &json!({})).await.is(200);
    assert_eq!(held["held"], true);
    site.with(&author, Method::DELETE, hold, &Value::Null).await.refused(403, "forbidden");
    site.with(OWN, Method::DELETE, hold, &Value::Null).await.is(204);
}
