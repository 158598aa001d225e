//! Tests page rendering over a slow network.

use quorate_test_support::skip::skipped;
use serde_json::json;

use crate::browser::Browser;
use crate::{LAYOUT_SHIFT_MAX, setup};

fn open_slowly(browser: &Browser, url: &str, path: &str) {
    // A style sheet that is not yet cached would delay the first paint by itself.
    browser.open(url);
    let slow = json!({"offline": false, "latency": 0, "downloadThroughput": 8_000, "uploadThroughput": -1});
    browser.command("Network.enable", &json!({}));
    browser.command("Network.emulateNetworkConditions", &slow);
    let uncompressed = json!({"headers": {"Accept-Encoding": "identity"}});
    browser.command("Network.setExtraHTTPHeaders", &uncompressed);
    browser.open(&format!("{url}{path}"));
}

#[test]
fn page_that_arrives_slowly_does_not_move() {
    let Some((browser, _user, server)) = setup() else { return skipped() };
    open_slowly(&browser, &server.url, "/runs");
    let (_, moved) = browser.painted();
    // An empty list has no time that could grow wider.
    assert!(moved <= 0.0, "the layout shifts by {moved}");
}

#[test]
fn task_page_is_shown_before_its_whole_log_has_arrived() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let path = user.file("long.yaml", "tasks: [{id: a, run: seq 600}]");
    let run = user.run(&format!("quorate submit {path} --wait")).exits(0).word();
    let source = "requestAnimationFrame(() => { window.first = document.querySelectorAll('.log li').length })";
    browser.command("Page.addScriptToEvaluateOnNewDocument", &json!({"source": source}));
    open_slowly(&browser, &server.url, &format!("/runs/{run}/tasks/a"));
    let (_, moved) = browser.painted();
    assert_eq!(browser.value("document.querySelectorAll('.log li').length"), 600);
    let first = browser.value("window.first").as_u64().unwrap();
    assert!(first < 600, "the first frame waited for all {first} lines");
    assert!(moved <= LAYOUT_SHIFT_MAX, "the layout shifts by {moved}");
}
