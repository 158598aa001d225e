//! Tasks, sensors and channels behind a real forward proxy, tinyproxy.

use std::cell::RefCell;
use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};

use quorate_test_support::skip::{missing, skipped};
use serde_json::{Value, json};

use crate::http::{Strict, child_command, run};
use crate::site::{Site, ok};
use crate::tls;
use crate::user::{Running, Server, User, until};

/// A tinyproxy that requires the user `ann` and the password `open-sesame`. Stopped on drop.
struct Proxy {
    child: RefCell<Child>,
    address: SocketAddr,
    folder: tempfile::TempDir,
}

impl Proxy {
    /// Starts the proxy at a loopback address. Returns `None` if tinyproxy is not installed.
    fn start(host: &str) -> Option<Self> {
        // Another test may take the port before the proxy binds it.
        for _ in 0..5 {
            let address = TcpListener::bind((host, 0)).unwrap().local_addr().unwrap();
            let folder = tempfile::tempdir().unwrap();
            let port = address.port();
            let config = format!(
                "Listen {host}\nPort {port}\nTimeout 60\nBasicAuth ann open-sesame\n\
                 LogLevel Info\nLogFile \"{}\"\n",
                folder.path().join("log").display()
            );
            fs::write(folder.path().join("config"), config).unwrap();
            let mut command = Command::new("tinyproxy");
            command.args(["-d", "-c"]).arg(folder.path().join("config"));
            let Ok(child) = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn() else {
                return missing("tinyproxy");
            };
            let proxy = Self { child: child.into(), address, folder };
            let is_up = until("tinyproxy listens or exits", || {
                let has_exited = proxy.child.borrow_mut().try_wait().unwrap().is_some();
                (has_exited || proxy.has_logged("Accepting connections")).then_some(!has_exited)
            });
            if is_up {
                return Some(proxy);
            }
        }
        panic!("tinyproxy did not start");
    }

    /// Returns the proxy's URL, with a percent-encoded password.
    fn url(&self) -> String {
        format!("http://ann:open%2Dsesame@{}", self.address)
    }

    /// tinyproxy logs each request line before it forwards the request.
    fn has_logged(&self, text: &str) -> bool {
        fs::read_to_string(self.folder.path().join("log")).is_ok_and(|log| log.contains(text))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        drop(self.child.get_mut().kill());
        drop(self.child.get_mut().wait());
    }
}

#[test]
fn task_uses_the_proxy_in_its_env_for_http_and_https() {
    let Some(proxy) = Proxy::start("127.0.0.1") else { return skipped() };
    let (user, site, port) = (User::new(), Site::start(|_| ok("")), tls::start(false).port());
    let secure = json!({
        "url": format!("https://localhost:{port}/"), "tls": {"ca": tls::file("ca.pem")},
        "expect": {"condition": "response.text == 'hello'"},
    });
    let excluded = json!({"http_proxy": proxy.url(), "NO_PROXY": "a.example, 127.0.0.0/8"});
    let tasks = json!([
        {"id": "plain", "env": {"HTTP_PROXY": proxy.url()}, "http": site.url("/plain?a=1")},
        {"id": "secure", "env": {"https_proxy": proxy.url()}, "http": secure},
        {"id": "look", "env": {"http_proxy": proxy.url()}, "wait": {"http": site.url("/look")}},
        {"id": "excluded", "env": excluded, "http": site.url("/direct")},
        {"id": "other", "env": {"https_proxy": proxy.url()}, "http": site.url("/direct")},
    ]);
    run(&user, &tasks, &json!({})).exits(0);
    for path in ["/plain?a=1", "/look"] {
        assert!(proxy.has_logged(&format!("GET {} HTTP/1.1", site.url(path))), "{path}");
    }
    assert!(proxy.has_logged(&format!("CONNECT localhost:{port} HTTP/1.1")));
    assert!(!proxy.has_logged("/direct"));
    assert_eq!(site.count("GET", "/direct"), 2);
    for request in site.requests() {
        assert!(!request.headers.contains_key("proxy-authorization"), "{request:?}");
    }
}

#[test]
fn proxy_errors_name_the_proxy_but_not_its_password() {
    let Some(proxy) = Proxy::start("127.0.0.1") else { return skipped() };
    let (user, site) = (User::new(), Site::start(|_| ok("")));
    let ask = |url: &str, proxy: &str| {
        let mut command = child_command(&user, &json!({"url": url}));
        let ran = Running::of(command.env("http_proxy", proxy).env("https_proxy", proxy)).ends();
        assert!(!ran.err.contains("hunter2") && !ran.err.contains("sesame"), "{ran:?}");
        ran
    };
    let (address, secure) = (proxy.address, format!("https://{}/", tls::start(false)));
    ask(&site.url("/"), &address.to_string())
        .exits(1)
        .prints_stderr(&format!("the proxy http://{address} returned 407"));
    ask(&secure, &format!("ann:hunter2@{address}")).exits(1).prints_stderr("user and password");
    ask(&secure, &format!("socks5://ann:hunter2@{address}")).exits(1).prints_stderr("not an HTTP");
    // The server's certificate is verified inside the tunnel.
    ask(&secure, &proxy.url()).exits(75).prints_stderr("TLS handshake");
    assert_eq!(site.requests().len(), 0);
}

#[test]
fn proxy_is_reached_over_tls_if_its_url_is_https() {
    let (user, site, port) = (User::new(), Site::start(|_| ok("")), tls::start(false).port());
    // tinyproxy has no TLS listener, so the test TLS server acts as the proxy.
    let response = json!({"condition": "response.text == 'hello'"});
    let params = json!({"url": site.url("/"), "response": response, "tls": {"verify": false}});
    let mut command = child_command(&user, &params);
    command.env("http_proxy", format!("https://localhost:{port}"));
    Running::of(&mut command).ends().exits(75).prints_stderr("could not use the proxy: TLS");
    Running::of(command.env("SSL_CERT_FILE", tls::file("ca.pem"))).ends().exits(0);
}

#[test]
fn name_that_does_not_resolve_is_left_to_the_proxy() {
    let (user, proxy) = (User::new(), Site::start(|_| ok("")));
    // The label is too long for DNS, so the lookup fails without a query.
    let url = format!("http://{}.test/a", "x".repeat(64));
    let mut command = child_command(&user, &json!({"url": url}));
    Running::of(command.env("http_proxy", proxy.url(""))).ends().exits(0);
    assert_eq!(proxy.count("GET", &url), 1);
}

#[test]
fn node_proxy_serves_tasks_and_sensors_under_the_egress_policy() {
    // The node allows only 127.0.0.1, so it blocks the addresses of both the proxy and `blocked`.
    let Some(proxy) = Proxy::start("127.0.0.3") else { return skipped() };
    let blocked = TcpListener::bind("127.0.0.2:0").unwrap();
    blocked.set_nonblocking(true).unwrap();
    let target = blocked.local_addr().unwrap();
    let site = Site::start(move |request| match request.path.as_str() {
        "/redirect" => (302, vec![("location", format!("http://{target}/"))], String::new()),
        _ => ok(""),
    });
    let (mut user, url) = (User::new(), proxy.url());
    let env = [("HTTP_PROXY", url.as_str()), ("HTTPS_PROXY", url.as_str())];
    let _node = Strict::start_in(&mut user, &["--http-allow", "127.0.0.1"], &env);
    let submit = |mut task: Value, code| {
        task["id"] = "ask".into();
        let path = user.file("one.json", &json!({"name": "one", "tasks": [task]}).to_string());
        let ran = user.run(&format!("quorate submit {path} --wait")).exits(code);
        user.run(&format!("quorate logs {} ask", ran.word()))
    };
    submit(json!({"http": site.url("/task")}), 0);
    submit(json!({"wait": {"any": [{"http": site.url("/sensor")}, "1d"]}}), 0);
    submit(json!({"http": site.url("/direct"), "env": {"http_proxy": ""}}), 0);
    submit(json!({"run": "if env | grep sesame; then exit 1; fi"}), 0);
    assert!(proxy.has_logged("/task") && proxy.has_logged("/sensor"));
    assert!(!proxy.has_logged("/direct"));

    for url in [format!("http://{target}/"), format!("https://{target}/"), site.url("/redirect")] {
        submit(json!({"http": url}), 3).prints("127.0.0.2, which is blocked");
    }
    let by_name = format!("http://localhost:{}/", site.address.port());
    submit(json!({"http": by_name}), 3).prints("::1, which is blocked");
    submit(json!({"http": site.url("/own"), "env": {"http_proxy": url}}), 3)
        .prints("could not use the proxy: 127.0.0.3 resolves to 127.0.0.3, which is blocked");
    assert_eq!(blocked.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn channels_use_the_proxy_of_the_server() {
    let Some(proxy) = Proxy::start("127.0.0.1") else { return skipped() };
    let (mut user, url) = (User::new(), proxy.url());
    let [site, near] = [(); 2].map(|()| Site::start(|_| ok("")));
    let (port, ca) = (tls::start(false).port(), tls::file("ca.pem").display().to_string());
    let excluded = near.address.to_string();
    let env = [
        ("http_proxy", url.as_str()),
        ("https_proxy", url.as_str()),
        ("no_proxy", excluded.as_str()),
        ("SSL_CERT_FILE", ca.as_str()),
    ];
    let _server = Server::start_in(&mut user, &[], &env);
    let set = |name: &str, url: String| {
        user.run(&format!("quorate channel set {name} webhook url={url}")).exits(0);
    };
    set("secure", format!("https://localhost:{port}/"));
    let connect = format!("CONNECT localhost:{port} HTTP/1.1");
    until("the certificate check uses the proxy", || proxy.has_logged(&connect).then_some(()));
    set("plain", site.url("/far"));
    set("near", near.url("/near"));
    for name in ["secure", "plain", "near"] {
        user.run(&format!("quorate channel test {name}")).exits(0);
    }
    assert!(proxy.has_logged(&format!("POST {} HTTP/1.1", site.url("/far"))));
    assert!(site.count("POST", "/far") > 0 && near.count("POST", "/near") > 0);
    assert!(!proxy.has_logged("/near"));
}
