//! The console and the CLI behind a real nginx, under the path `/quorate/`.

use std::fs::{self, File};
use std::process::Stdio;

use quorate_test_support::site::{Site, ok};
use quorate_test_support::skip::skipped;

use crate::browser::{Browser, ENTER};
use crate::editor_text::{self, BACKSPACE, CONTROL, END};
use crate::nginx::Port;
use crate::sign_in::{audit_row, line_after, sign_in_at_provider, start_provider};
use crate::user::{Running, Server, User};
use crate::{ALL_GREEN, WAITS};

/// Starts a node that requires tokens. Returns its URL and an admin token.
fn start_node(user: &User, flags: &str) -> (Running, String, String) {
    let (folder, printed) = (user.home.path().join("node"), user.home.path().join("node.out"));
    let line = format!("quorate server --listen 127.0.0.1:0 --data {} {flags}", folder.display());
    let mut command = user.command(&line);
    command.stdin(Stdio::null()).stdout(File::create(&printed).unwrap()).stderr(user.log.stream());
    let node = Running { child: command.spawn().unwrap(), streams: None };
    let token = line_after(&printed, "export QUORATE_TOKEN=");
    (node, line_after(&printed, "listening on "), token)
}

/// Waits until the page has this heading.
#[track_caller]
fn shows(browser: &Browser, heading: &str) {
    browser.until(&format!("document.querySelector('h1')?.innerText == '{heading}'"));
}

#[test]
fn console_works_through_nginx_and_at_the_port_of_the_node() {
    let (Some(port), Some(browser)) = (Port::open(), Browser::start()) else { return skipped() };
    let mut user = User::new();
    let url = port.url();
    let (_node, direct, token) = start_node(&user, &format!("--external-url {url}"));
    let nginx = port.serve(&user, &format!("proxy_pass {direct}/;"));
    user.address.clone_from(&url);
    let file = user.home.path().join("file");
    let path = user.file("waits.yaml", &WAITS.replace("FILE", &file.display().to_string()));
    user.run(&format!("quorate --token {token} apply -f {path}")).exits(0);

    browser.open(&format!("{url}/workflows"));
    browser.type_text("input[name='token']", &format!("{token}{ENTER}"));
    browser.click("a[href$='/workflows/waits/run']");
    browser.click("button.main");
    browser.until("document.querySelector('#node-first')?.dataset.state == 'running'");
    let run = browser.url();
    assert!(run.starts_with(&format!("{url}/runs/")), "{run}");
    // Fails if the stylesheet did not load. Other tests judge the contrast.
    browser.check_both_themes("behind-nginx");

    // The log and the state arrive while their streams stay open.
    browser.open(&format!("{run}/tasks/first"));
    browser.until("!!document.querySelector('.log')?.innerText.includes('hello world')");
    browser.value("window.isTheSame = true");
    fs::write(&file, "").unwrap();
    browser.until("document.querySelector('.log').innerText.includes('it is there')");
    browser.until("!!document.querySelector('#main .state[data-state=succeeded]')");
    assert_eq!(browser.value("window.isTheSame"), true, "the page was reloaded");
    browser.open(&run);
    browser.until(ALL_GREEN);

    browser.click("#find:not([hidden])");
    browser.type_text("dialog input", "waits");
    browser.until("!!document.querySelector('#found a[href=\"/quorate/workflows/waits\"]')");
    browser.open(&format!("{url}/new"));
    browser.until("!!document.querySelector('#canvas .task')");
    browser.click("#text");
    editor_text::types(&browser, &format!("{CONTROL}{END}timeout: 7x"));
    browser.until("document.querySelector('#findings').innerText.includes('7x')");
    editor_text::types(&browser, &format!("{BACKSPACE}s"));
    browser.click("#save");
    editor_text::offers(&browser, "#confirm", "Save as version 1");
    browser.click("#confirm");
    browser.until("location.pathname == '/quorate/workflows/hello'");
    assert_eq!(nginx.stray_requests(), [""; 0]);

    // The proxy's cookie is limited to its path, so the node's own port asks again.
    browser.open(&format!("{direct}/audit"));
    browser.type_text("input[name='token']", &format!("{token}{ENTER}"));
    shows(&browser, "Audit");
    assert_eq!(browser.url(), format!("{direct}/audit"));
    browser.open(&format!("{url}/audit"));
    browser.click("form[action$='/sign-out'] button");
    shows(&browser, "Quorate");
    assert_eq!(browser.url(), format!("{url}/"));
}

#[test]
fn provider_sign_in_works_through_an_nginx_that_keeps_the_prefix() {
    let (Some(port), Some(browser)) = (Port::open(), Browser::start()) else { return skipped() };
    let user = User::new();
    let url = port.url();
    let Some((_provider, file)) = start_provider(&user, &url) else { return skipped() };
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(&file, settings.replace("console_url", "# console_url")).unwrap();
    let flags = format!("--no-worker --oidc {file} --external-url {url} --trusted-proxy 127.0.0.1");
    let (_node, direct, _) = start_node(&user, &flags);
    let directives = format!("proxy_pass {direct}; proxy_set_header X-Forwarded-For 192.0.2.7;");
    let nginx = port.serve(&user, &directives);

    sign_in_at_provider(&browser, &format!("{url}/audit"), "root");
    shows(&browser, "Audit");
    assert_eq!(browser.url(), format!("{url}/audit"));
    let row = audit_row(&browser, "oidc:root@example.com");
    assert!(row.contains("192.0.2.7"), "{row}");
    assert_eq!(nginx.stray_requests(), [""; 0]);
}

#[test]
fn cli_and_alerts_use_the_address_of_nginx() {
    let Some(port) = Port::open() else { return skipped() };
    let mut user = User::new();
    let url = port.url();
    let server = Server::start_with(&mut user, &["--external-url", &url]);
    let nginx = port.serve(&user, &format!("proxy_pass {}/;", server.url));
    user.address.clone_from(&url);

    let path = user.file("greeting.yaml", "name: greeting\nrun: echo good morning\n");
    user.run(&format!("quorate submit {path} --wait")).exits(0);
    user.run("quorate logs @last -f").exits(0).prints("good morning");

    let hook = Site::start(|_| ok("{}"));
    user.run(&format!("quorate channel set ops webhook url={}", hook.url("/"))).exits(0);
    user.run("quorate channel test ops").exits(0);
    let alert = format!("{:?}", hook.requests());
    assert!(alert.contains(&format!("{url}/")) && !alert.contains(&server.url), "{alert}");
    assert_eq!(nginx.stray_requests(), [""; 0]);

    let padding = "# padding\n".repeat(110_000);
    let large = user.file("large.yaml", &padding);
    let refused = user.run(&format!("quorate api post /v1/runs -d @{large}"));
    refused.exits(1).prints_stderr("client_max_body_size");
    user.address = url.replace("/quorate", "");
    user.run("quorate ls").exits(1).prints_stderr("path of the address");
}
