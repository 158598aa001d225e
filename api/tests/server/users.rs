//! Local users, sessions, and the console's part of a sign-in through a provider.

use std::sync::Arc;

use async_trait::async_trait;
use axum::Extension;
use axum::body::Body;
use axum::http::{Method, StatusCode};
use futures_util::StreamExt as _;
use quorate_api::{
    AuthMode, Encrypted, IdentityProvider, ProviderError, RouterOptions, SignInOptions, pkce, token,
};
use quorate_model::command::{CreateSession, VerifiedLogin};
use quorate_model::{Command, Grant, Role, TokenDigest, UnixMs};
use serde_json::{Value, json};

use crate::access::{OWN, site};
use crate::bare::Bare;
use crate::site::{Answer, ONE, SOON, Site};

const PASSWORD: &str = "correct horse battery";
const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

impl Site {
    /// Starts a session without the cost of a password hash, and returns its token.
    pub(crate) fn session(&self, login: VerifiedLogin, expires_at: UnixMs) -> String {
        let text = token::mint();
        let (digest, from) = (TokenDigest::of(&text), String::new());
        self.bare.commit(Command::CreateSession(CreateSession { digest, login, from, expires_at }));
        text
    }

    /// Starts a session for a user of the provider.
    pub(crate) fn oidc_session(&self, name: &str, grant: Grant) -> String {
        self.session(VerifiedLogin::Oidc { name: name.to_owned(), grant }, UnixMs(u64::MAX))
    }

    /// Creates a local user with extra fields, and returns the token of a session.
    pub(crate) async fn user(&self, name: &str, mut fields: Value) -> String {
        (fields["name"], fields["password"]) = (name.into(), PASSWORD.into());
        self.with(OWN, Method::POST, "/v1/users", &fields).await.is(201);
        self.sign_in(name, PASSWORD).await.is(201)["token"].as_str().unwrap().to_owned()
    }

    async fn sign_in(&self, user: &str, password: &str) -> Answer {
        self.post("/v1/sessions", &json!({"user": user, "password": password})).await
    }

    async fn me(&self, token: &str) -> Answer {
        self.with(token, Method::GET, "/v1/auth/me", &Value::Null).await
    }
}

fn cookie_of(answer: &Answer) -> &str {
    answer.header("set-cookie").unwrap().split(';').next().unwrap()
}

#[tokio::test]
async fn unknown_user_and_wrong_password_get_the_same_answer() {
    let site = site();
    site.sign_in("admin", "admin").await.refused(401, "unauthorized");
    site.user("ann", json!({"role": "viewer"})).await;
    let before = site.bare.applied();
    let long = "x".repeat(2_000);
    for (user, password) in [("ann", "wrong"), ("bob", PASSWORD), ("", ""), ("ann", &long)] {
        let refused = site.sign_in(user, password).await.refused(401, "unauthorized");
        assert_eq!(refused["detail"], "wrong user name or password");
    }
    assert!(site.bare.applied() <= before + 1, "failures are summarized, not logged one by one");
    for _ in 0..5 {
        site.sign_in("ann", &long).await;
    }
    assert_eq!(site.sign_in("ann", PASSWORD).await.status, 429);
}

#[tokio::test]
async fn no_route_reveals_a_password_or_its_hash() {
    let site = site();
    let create = async |password: Value| {
        let body = json!({"name": "ann", "role": "viewer", "password": password});
        let headers = [("authorization", "Bearer own"), ("idempotency-key", "k")];
        site.send(Method::POST, "/v1/users", &headers, body.to_string()).await
    };
    for bad in [json!("too short"), json!(987_654_321_987_i64)] {
        let refused = create(bad.clone()).await.refused(422, "validation");
        assert!(!refused.to_string().contains(&bad.to_string()), "{refused}");
    }
    create(PASSWORD.into()).await.is(201);
    // A replay shows that the hash stored with the idempotency key does not cover the password.
    create("another long password".into()).await.is(201);
    let session = site.sign_in("ann", PASSWORD).await.is(201);
    let token = session["token"].as_str().unwrap();
    let written = site.bare.written();
    assert!(!written.contains(PASSWORD) && !written.contains(token), "{written}");
    let users = site.with(OWN, Method::GET, "/v1/users", &Value::Null).await.is(200);
    let fields: Vec<_> = users["items"][0].as_object().unwrap().keys().cloned().collect();
    assert_eq!(fields.len(), 4, "name, role and two times: {fields:?}");
    for path in ["/v1/users", "/v1/cluster/log", "/v1/cluster/snapshot"] {
        site.with(token, Method::GET, path, &Value::Null).await.refused(403, "forbidden");
    }
}

#[tokio::test]
async fn expired_session_is_rejected_and_not_listed() {
    let site = site();
    let login = VerifiedLogin::Oidc { name: "ann".into(), grant: Grant::default() };
    let refused = site.me(&site.session(login, UnixMs(1))).await.refused(401, "unauthorized");
    assert_eq!(refused["detail"], "the session has expired; sign in again");
    let listed = site.with(OWN, Method::GET, "/v1/sessions", &Value::Null).await.is(200);
    assert_eq!(listed["items"], json!([]));
}

#[tokio::test]
async fn users_manage_only_their_own_password_and_sessions() {
    let site = site();
    let ann = site.user("ann", json!({"role": "author", "readable": ["sales-*"]})).await;
    let namesakes = [
        site.oidc_session("ann", Grant { role: Role::Author, ..Grant::default() }),
        site.token("ann", Role::Author, None),
    ];
    let id = site.me(&ann).await.is(200)["session"].as_str().unwrap().to_owned();
    let (session, password) = (format!("/v1/sessions/{id}"), "/v1/users/ann/password");
    let change = |current: Option<&str>| json!({"password": "a new long password", "current_password": current});
    for other in &namesakes {
        let listed = site.with(other, Method::GET, "/v1/sessions", &Value::Null).await.is(200);
        assert!(!listed.to_string().contains(&id), "{listed}");
        site.with(other, Method::DELETE, &session, &Value::Null)
            .await
            .refused(404, "no-such-session");
        let refused = site.with(other, Method::PUT, password, &change(Some(PASSWORD))).await;
        refused.refused(404, "no-such-user");
    }
    for current in [None, Some("wrong")] {
        site.with(&ann, Method::PUT, password, &change(current)).await.refused(422, "validation");
    }
    site.with(&ann, Method::PUT, password, &change(Some(PASSWORD))).await.is(204);
    site.me(&ann).await.refused(401, "unauthorized");
    site.sign_in("ann", PASSWORD).await.refused(401, "unauthorized");
    let again = site.sign_in("ann", "a new long password").await.is(201);
    let (token, id) = (again["token"].as_str().unwrap(), again["id"].as_str().unwrap());
    site.with(token, Method::DELETE, &format!("/v1/sessions/{id}"), &Value::Null).await.is(204);
    site.me(token).await.refused(401, "unauthorized");
}

#[tokio::test]
async fn revocation_ends_an_open_stream() {
    let site = site();
    let ann = site.user("ann", json!({"role": "viewer"})).await;
    let bearer = format!("Bearer {ann}");
    let headers = [("authorization", bearer.as_str())];
    let response = site.open(Method::GET, "/v1/events", &headers, Body::empty()).await;
    let mut events = response.into_body().into_data_stream();
    assert!(events.next().await.unwrap().is_ok());
    site.with(OWN, Method::DELETE, "/v1/users/ann", &Value::Null).await.is(204);
    site.with(OWN, Method::POST, "/v1/runs", &json!({"workflow": ONE})).await.is(201);
    assert!(tokio::time::timeout(SOON, events.next()).await.unwrap().unwrap().is_err());
}

#[tokio::test]
async fn revocation_ends_the_live_reload_stream() {
    let site = site();
    let cookie = format!("quorate_token={}", site.user("ann", json!({"role": "viewer"})).await);
    let headers = [("cookie", cookie.as_str())];
    let response = site.open(Method::GET, "/bell?topic=runs", &headers, Body::empty()).await;
    let mut changes = response.into_body().into_data_stream();
    assert_eq!(changes.next().await.unwrap().unwrap(), "\n");
    site.with(OWN, Method::DELETE, "/v1/users/ann", &Value::Null).await.is(204);
    let ended = tokio::time::timeout(SOON, changes.count()).await;
    assert!(ended.is_ok(), "the stream is still open");
}

#[tokio::test]
async fn approvers_tell_users_from_tokens() {
    let site = site();
    let operator = |groups: &[&str]| {
        let groups = groups.iter().map(|&group| group.to_owned()).collect();
        Grant { role: Role::Operator, groups, ..Grant::default() }
    };
    let callers = [
        ("ann", site.token("ann", Role::Operator, None)),
        ("user:ann", site.user("ann", json!({"role": "operator"})).await),
        ("oidc:ann", site.oidc_session("ann", operator(&[]))),
        ("oidc:finance-bob", site.oidc_session("finance-bob", operator(&["sales"]))),
        ("oidc:carl", site.oidc_session("carl", operator(&["finance"]))),
    ];
    for (approver, expected) in [
        ("ann", Some("ann")),
        ("user:ann", Some("user:ann")),
        ("oidc:ann", Some("oidc:ann")),
        ("group:finance", Some("oidc:carl")),
        ("group:oidc:finance", None),
    ] {
        let task = json!({"id": "a", "approval": {"message": "well?", "approvers": [approver]}});
        let start = json!({"workflow": {"name": "asks", "tasks": [task]}});
        let run = site.with(OWN, Method::POST, "/v1/runs", &start).await.is(201);
        site.bare.decide();
        let task = format!("/v1/runs/{}/tasks/a", run["id"].as_str().unwrap());
        for (who, token) in &callers {
            let body = json!({"by": "user:boss"});
            let answer = site.with(token, Method::POST, &format!("{task}/approve"), &body).await;
            answer.is(if expected == Some(*who) { 200 } else { 403 });
        }
        let Some(who) = expected else { continue };
        let task = site.with(OWN, Method::GET, &task, &Value::Null).await.is(200);
        assert_eq!(task["decision"]["by"], who, "{task}");
        let audit = site.with(OWN, Method::GET, "/v1/audit?verb=approve", &Value::Null).await;
        assert_eq!(audit.is(200)["items"][0]["who"], who);
    }
}

#[tokio::test]
async fn sign_out_ends_the_session_and_cookies_are_secure_under_https() {
    let site = site();
    site.user("ann", json!({"role": "viewer"})).await;
    let body = format!("user=ann&password={}&back=/runs", PASSWORD.replace(' ', "+"));
    let plain = site.send(Method::POST, "/sign-in", &[FORM], body.clone()).await;
    let attributes = plain.header("set-cookie").unwrap();
    assert!(attributes.ends_with("Max-Age=43200; HttpOnly; SameSite=Lax"), "{attributes}");
    let cookie = [("cookie", cookie_of(&plain))];
    assert!(site.send(Method::GET, "/account", &cookie, "").await.text.contains("this session"));
    site.send(Method::POST, "/sign-out", &cookie, "").await;
    assert_eq!(site.send(Method::GET, "/account", &cookie, "").await.status, 401);

    let foreign = [FORM, ("sec-fetch-site", "cross-site")];
    let refused = site.send(Method::POST, "/sign-in", &foreign, body.clone()).await;
    assert_eq!(refused.header("set-cookie"), None);

    let proxy = [FORM, ("host", "q"), ("origin", "https://q")];
    let proxied = site.send(Method::POST, "/theme", &proxy, "theme=dark").await;
    let site = Site { router: site.router.layer(Extension(Encrypted)), ..site };
    for answer in [proxied, site.send(Method::POST, "/sign-in", &[FORM], body).await] {
        assert!(answer.header("set-cookie").unwrap().ends_with("; Secure"));
    }
}

/// A provider whose code is the challenge itself, so that only the right verifier redeems it.
#[derive(Debug)]
struct Echo;

#[async_trait]
impl IdentityProvider for Echo {
    fn console_url(&self) -> &str {
        "https://quorate.example"
    }

    async fn authorization_url(&self, code: &str, state: &str) -> Result<String, ProviderError> {
        Ok(format!("{}?code={code}&state={state}", pkce::CALLBACK_PATH))
    }

    async fn redeem(&self, code: &str, verifier: &str) -> Result<(String, Grant), ProviderError> {
        let user = (pkce::challenge(verifier) == code).then(|| ("ann".into(), Grant::default()));
        user.ok_or_else(|| ProviderError::Invalid("wrong verifier".into()))
    }
}

fn site_with_provider() -> Site {
    let (bare, mode) = (Arc::new(Bare::new()), AuthMode::Tokens(TokenDigest::of(OWN)));
    let sign_in = SignInOptions { provider: Some(Arc::new(Echo)), ..SignInOptions::default() };
    let options = RouterOptions { sign_in, ..RouterOptions::default() };
    Site { router: quorate_api::router_with(Arc::clone(&bare) as _, mode, options, None), bare }
}

#[tokio::test]
async fn callback_needs_the_cookie_of_the_same_sign_in() {
    let site = site_with_provider();
    let start = async || site.get("/sign-in/oidc?back=//other.example").await;
    let (ours, theirs) = (start().await, start().await);
    let callback = async |cookie: &str| {
        site.send(Method::GET, ours.header("location").unwrap(), &[("cookie", cookie)], "").await
    };
    for cookie in ["", cookie_of(&theirs)] {
        let refused = callback(cookie).await;
        assert!(refused.text.contains("started in another browser"), "{}", refused.text);
        assert_eq!(refused.header("set-cookie"), None);
    }
    let welcome = callback(cookie_of(&ours)).await;
    assert_eq!((welcome.status, welcome.header("location")), (StatusCode::SEE_OTHER, Some("/")));
    let token = cookie_of(&welcome).strip_prefix("quorate_token=").unwrap();
    assert_eq!(site.me(token).await.is(200)["name"], "oidc:ann");
}

#[tokio::test]
async fn code_for_the_cli_goes_only_to_loopback() {
    let site = site_with_provider();
    let verifier = pkce::verifier();
    let code = pkce::challenge(&verifier);
    let start =
        async |port: &str| site.get(&format!("/sign-in/oidc?challenge={code}&port={port}")).await;
    for port in ["", "80", "65536", "5000@other.example"] {
        assert_eq!(start(port).await.header("location"), None, "{port}");
    }
    let callback = site.get(start("5000").await.header("location").unwrap()).await;
    let expected = format!("http://127.0.0.1:5000/?code={code}&state={code}.5000");
    assert_eq!(callback.header("location"), Some(expected.as_str()));
    let redeem = async |verifier: &str| {
        site.post("/v1/sessions", &json!({"code": code, "code_verifier": verifier})).await
    };
    redeem(&pkce::verifier()).await.refused(401, "unauthorized");
    assert_eq!(redeem(&verifier).await.is(201)["who"], "oidc:ann");
}
