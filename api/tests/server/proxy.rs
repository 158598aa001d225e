//! Requests that come through a reverse proxy: path prefixes, cookies and forwarded headers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, RawQuery};
use axum::http::{Method, Request, Version};
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::TryStreamExt as _;
use quorate_api::client::{Client, LogQuery, Trust};
use quorate_api::{AuthMode, Encrypted, NodeTls, ProxyOptions, RouterOptions, token};
use quorate_model::{TaskId, TokenDigest};
use regex::Regex;
use reqwest::Url;
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use crate::bare::Bare;
use crate::console::{asking, failed};
use crate::site::{Answer, ONE, Site};

const EXTERNAL: &str = "http://example.com/quorate";

/// The address of the trusted proxy.
const PROXY: &str = "127.0.0.1";

const ADMIN: (&str, &str) = ("authorization", "Bearer own");

type Headers<'a> = &'a [(&'a str, &'a str)];

fn tokens() -> AuthMode {
    AuthMode::Tokens(TokenDigest::of("own"))
}

fn site(mode: AuthMode, external: Option<&str>) -> Site {
    site_with(mode, external, None)
}

fn site_with(mode: AuthMode, external: Option<&str>, node_tls: Option<NodeTls>) -> Site {
    let external_url = external.map(|url| url.parse().unwrap());
    let proxy = ProxyOptions { external_url, trusted: vec!["127.0.0.1/32".parse().unwrap()] };
    let options = RouterOptions { proxy, node_tls, ..RouterOptions::default() };
    let bare = Arc::new(Bare::new());
    Site { router: quorate_api::router_with(Arc::clone(&bare) as _, mode, options, None), bare }
}

/// Sends an HTTP/1.0 request from `peer`, as nginx does. A request with a body is a `POST`.
async fn send(site: &Site, peer: &str, path: &str, headers: Headers<'_>, body: &str) -> Answer {
    let method = if body.is_empty() { Method::GET } else { Method::POST };
    let mut request = Request::builder().method(method).uri(path).version(Version::HTTP_10);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.extension(ConnectInfo(SocketAddr::new(peer.parse().unwrap(), 4_711)));
    let request = request.body(Body::from(body.to_owned())).unwrap();
    let (parts, body) = site.router.clone().oneshot(request).await.unwrap().into_parts();
    let text = String::from_utf8_lossy(&to_bytes(body, usize::MAX).await.unwrap()).into_owned();
    Answer { status: parts.status, headers: parts.headers, text }
}

async fn sign_in(site: &Site, peer: &str, headers: Headers<'_>) -> Answer {
    send(site, peer, "/sign-in", headers, "token=own&back=/runs").await
}

/// Follows every link from the home page, and returns the paths that it visited.
async fn crawl(site: &Site, strips_prefix: bool) -> BTreeSet<String> {
    let attribute = Regex::new(r#"\s([a-z-]+)="([^"]*)""#).unwrap();
    let home: Url = format!("{EXTERNAL}/").parse().unwrap();
    let (mut queue, mut seen) = (vec![home.clone()], BTreeSet::from([home.path().to_owned()]));
    while let Some(url) = queue.pop() {
        let base = if strips_prefix { EXTERNAL } else { "http://example.com" };
        let page = send(site, PROXY, &url.as_str()[base.len()..], &[], "").await;
        assert_eq!(page.status, 200, "{url}: {}", page.text);
        if !page.header("content-type").unwrap().starts_with("text/html") {
            continue;
        }
        for (_, [name, value]) in attribute.captures_iter(&page.text).map(|it| it.extract()) {
            // Any other attribute that starts with a slash is a link that escapes the prefix.
            let is_data = ["id", "value", "data-key", "placeholder"].contains(&name);
            let is_link = value.starts_with(['/', '.']) || name == "href";
            if is_data || !is_link || value.contains("://") {
                continue;
            }
            let target = url.join(&value.replace("&amp;", "&").replace("&#38;", "&")).unwrap();
            assert!(target.as_str().starts_with(home.as_str()), "{url}: {name}={value}");
            if ["href", "src"].contains(&name) && seen.insert(target.path().to_owned()) {
                queue.push(target.as_str().split('#').next().unwrap().parse().unwrap());
            }
        }
    }
    seen
}

#[tokio::test]
async fn no_link_of_any_page_escapes_the_prefix() {
    for external in [None, Some(EXTERNAL)] {
        let site = site(AuthMode::Open, external);
        let run = failed(&site).await;
        asking(&site).await;
        let nightly = "{name: nightly, schedule: '0 3 * * *', run: 'true'}";
        site.put_yaml("/v1/workflows/nightly", &[], nightly).await.is(201);
        let seen = crawl(&site, external.is_none()).await;
        let task = format!("/runs/{run}/tasks/first");
        for path in [&task, "/workflows/chain/edit", "/schedules/nightly", "/docs/swagger-ui.css"] {
            assert!(seen.contains(&format!("/quorate{path}")), "{path} is not in {seen:#?}");
        }
    }
}

#[tokio::test]
async fn links_in_a_log_are_left_as_written() {
    let site = site(AuthMode::Open, Some(EXTERNAL));
    let run = site.start(ONE).await;
    let task = TaskId::new(run, 0);
    site.bare.assign(site.bare.worker(), task);
    site.bare.write(task, None, "2026-11-20T09:30:00.1Z stdout F <a href=\"/runs\">\n", true);
    let page = send(&site, PROXY, &format!("/runs/{run}/tasks/only"), &[], "").await;
    assert!(page.text.contains("&lt;a href=&quot;/runs&quot;&gt;"), "{}", page.text);
}

#[tokio::test]
async fn redirects_and_api_locations_stay_under_the_prefix() {
    let site = site(AuthMode::Open, Some(EXTERNAL));
    let location = async |path: &str, body: &str| {
        send(&site, PROXY, path, &[], body).await.header("location").unwrap().to_owned()
    };
    assert_eq!(location("/quorate?a=b", "").await, "/quorate/?a=b");
    assert_eq!(location("/quorate/theme", "theme=dark&back=/runs").await, "./runs");
    assert_eq!(location("/tokens/a/revoke", "").await, "../../tokens");
    assert!(location("/v1/runs", ONE).await.starts_with("/quorate/v1/runs/"));
    let document = send(&site, PROXY, "/v1/openapi.json", &[], "").await;
    assert_eq!(document.json()["servers"][0]["url"], "..");
}

#[tokio::test]
async fn refused_sign_in_names_the_cause_and_the_fix() {
    let proxied = [("host", "127.0.0.1:8780"), ("origin", "http://example.com")];
    let unaware = site(tokens(), None);
    let refused = sign_in(&unaware, PROXY, &proxied).await;
    assert_eq!(refused.header("set-cookie"), None);
    for words in ["comes from http://example.com", "--external-url"] {
        assert!(refused.text.contains(words), "{}", refused.text);
    }
    let unknown = send(&unaware, PROXY, "/quorate/", &[("accept", "text/html")], "").await;
    assert!(unknown.text.contains("--external-url"), "{}", unknown.text);

    let named = [proxied[0], proxied[1], ("x-forwarded-host", "example.com")];
    assert_eq!(sign_in(&unaware, PROXY, &named).await.status, 303);
    assert_eq!(sign_in(&unaware, "192.0.2.1", &named).await.header("set-cookie"), None);

    let aware = site(tokens(), Some(EXTERNAL));
    assert_eq!(sign_in(&aware, PROXY, &proxied).await.status, 303);
    let other = sign_in(&aware, PROXY, &[proxied[0], ("origin", "http://other.example")]).await;
    assert!(other.text.contains("Open http://example.com/quorate/"), "{}", other.text);
}

#[tokio::test]
async fn cookie_fits_the_address_in_the_browser() {
    let site = site(tokens(), Some("https://example.com/quorate"));
    let (outside, https) = (("origin", "https://example.com"), ("x-forwarded-proto", "https"));
    let direct = [("host", "node:1"), ("origin", "http://node:1")];
    let cases: [(&str, Headers<'_>, &str, bool); 6] = [
        (PROXY, &[outside], "/quorate", true),
        (PROXY, &[outside, ("referer", "https://example.com/quorate/runs")], "/quorate", true),
        (PROXY, &[outside, ("referer", "https://example.com/other/")], "/", true),
        (PROXY, &direct, "/", false),
        (PROXY, &[https], "/", true),
        ("192.0.2.1", &[https], "/", false),
    ];
    for (peer, headers, path, is_secure) in cases {
        let answer = sign_in(&site, peer, headers).await;
        let cookie = answer.header("set-cookie").unwrap();
        assert!(cookie.contains(&format!("; Path={path};")), "{headers:?}: {cookie}");
        assert_eq!(cookie.ends_with("; Secure"), is_secure, "{headers:?}: {cookie}");
    }
    let left = send(&site, PROXY, "/sign-out", &[outside], "a=b").await;
    assert_eq!(left.headers.get_all("set-cookie").iter().count(), 2, "one for each path");

    // Only the connection from the proxy is encrypted.
    let site = Site { router: site.router.layer(Extension(Encrypted)), ..site };
    let answer = sign_in(&site, PROXY, &direct).await;
    assert!(!answer.header("set-cookie").unwrap().contains("Secure"));
}

#[tokio::test]
async fn audit_trail_has_the_client_of_a_trusted_proxy_only() {
    let site = site(tokens(), None);
    let forwarded = ("x-forwarded-for", "198.51.100.1, 192.0.2.7");
    for (name, peer, recorded) in [("a", PROXY, "192.0.2.7"), ("b", "192.0.2.9", "192.0.2.9")] {
        let headers = [("cookie", "quorate_token=own"), forwarded];
        let made =
            send(&site, peer, "/tokens", &headers, &format!("name={name}&role=viewer")).await;
        assert!(made.status.is_success(), "{}", made.text);
        let trail = send(&site, PROXY, "/v1/audit", &[ADMIN], "").await.is(200);
        assert_eq!(trail["items"][0]["from"], recorded, "{trail}");
    }
}

#[tokio::test(start_paused = true)]
async fn forged_addresses_do_not_evade_the_rate_limit() {
    let site = site(tokens(), None);
    let is_throttled = async |peer: &str| {
        for host in 1..=40 {
            let (bearer, from) = (format!("Bearer {}", token::mint()), format!("192.0.2.{host}"));
            let headers = [("authorization", bearer.as_str()), ("x-forwarded-for", from.as_str())];
            if send(&site, peer, "/v1/version", &headers, "").await.status == 429 {
                return true;
            }
        }
        false
    };
    assert!(!is_throttled(PROXY).await, "each client of the proxy has its own budget");
    assert!(is_throttled("198.51.100.1").await);
}

#[tokio::test]
async fn local_proxy_does_not_make_remote_clients_local() {
    let (remote, local) = (("x-forwarded-for", "192.0.2.7"), ("x-forwarded-for", "::1"));
    let open = site(AuthMode::Loopback, Some("http://localhost/quorate"));
    send(&open, PROXY, "/v1/runs", &[local], "").await.is(200);
    let rebound = [("host", "evil.example"), ("x-forwarded-host", "localhost")];
    let renamed = [("host", "localhost"), ("x-forwarded-host", "evil.example")];
    for headers in [&[remote][..], &rebound, &renamed] {
        send(&open, PROXY, "/v1/runs", headers, "").await.refused(403, "cross-site");
    }
    let public = site(AuthMode::Loopback, Some(EXTERNAL));
    send(&public, PROXY, "/v1/runs", &[remote, ("host", "example.com")], "").await.is(200);
    send(&public, PROXY, "/v1/runs", &rebound, "").await.refused(403, "cross-site");

    let tls = NodeTls { client: Trust::system().client_config(), is_required: true };
    let strict = site_with(tokens(), None, Some(tls));
    for (from, scheme, status) in
        [(remote, "http", 426), (remote, "https", 200), (local, "http", 200)]
    {
        let headers = [ADMIN, from, ("x-forwarded-proto", scheme)];
        assert_eq!(send(&strict, PROXY, "/v1/runs", &headers, "").await.status, status);
    }
}

#[tokio::test]
async fn read_that_goes_to_the_leader_carries_the_verified_address() {
    let site = site(AuthMode::Open, Some(EXTERNAL));
    let echo = async |request: Request<Body>| {
        format!("{:?}", request.headers().get_all("x-forwarded-for").iter().collect::<Vec<_>>())
    };
    let leader = serve(Router::new().route("/v1/runs", get(echo))).await;
    site.bare.cluster_becomes(|cluster| {
        cluster.storage.state = "full".to_owned();
        cluster.leader = Some(2);
        cluster.members[1].address = leader.to_string();
    });
    let forwarded = [("x-forwarded-for", "198.51.100.1, 192.0.2.7")];
    for (peer, passed_on) in [(PROXY, r#"["192.0.2.7"]"#), ("192.0.2.9", r#"["192.0.2.9"]"#)] {
        assert_eq!(send(&site, peer, "/quorate/v1/runs", &forwarded, "").await.text, passed_on);
    }
}

async fn serve(router: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

#[tokio::test]
async fn streams_turn_off_buffering_and_mark_their_end() {
    let site = Site::new();
    let run = failed(&site).await;
    let log = format!("/v1/runs/{run}/tasks/first/attempts/1/log?format=ndjson");
    for path in ["/bell?topic=runs", "/v1/events", &format!("/runs/{run}/tasks/first/log"), &log] {
        assert_eq!(site.stream(path, &[]).await.headers["x-accel-buffering"], "no", "{path}");
    }
    let asks = [("quorate-mark-end", "true")];
    assert!(send(&site, PROXY, &log, &asks, "").await.text.ends_with("}\n\x04"));
    assert!(send(&site, PROXY, &log, &[], "").await.text.ends_with("}\n"));
    assert!(!site.stream(&log, &asks).await.headers.contains_key("quorate-mark-end"));
}

#[tokio::test]
async fn client_resumes_a_log_that_a_proxy_cut_short() {
    let line = |next: u64| {
        let start = r#"{"ts":"2026-11-20T09:30:00Z","stream":"stdout","line":"a","partial":false"#;
        format!("{start},\"next\":{next}}}\n")
    };
    let script = [(200, line(1)), (502, "Bad Gateway".to_owned()), (200, line(2) + "\x04")];
    let script = Arc::new(Mutex::new(script.into_iter()));
    let answer = move |RawQuery(query): RawQuery| {
        let (status, body) = script.lock().unwrap().next().unwrap();
        assert!(body.contains("\"next\":1") || query.unwrap().contains("offset=1"));
        let status = axum::http::StatusCode::from_u16(status).unwrap();
        std::future::ready((status, [("quorate-mark-end", "true")], body))
    };
    let address = serve(Router::new().route("/quorate/v1/{*rest}", get(answer))).await;
    let client = Client::new([format!("http://{address}/quorate")]).unwrap();
    let run = "01a20976-1faa-7267-8deb-ce8eccaa7308".parse().unwrap();
    let lines = client.log(run, "only", 1, LogQuery::default()).map_ok(|line| line.next);
    assert_eq!(lines.try_collect::<Vec<_>>().await.unwrap(), [1, 2]);
}
