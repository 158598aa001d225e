//! The home page, the workflow list and the worker list.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::{FAILS, setup};
use crate::user::until;

const BUSY: &str = "\
name: busy
labels: {team: data}
schedule: 0 9 29 2 *
tasks:
  - {id: nap, run: sleep 600, resources: {cpu: 0.25, memory: 64Mi}}
  - {id: train, run: 'true', runs_on: {gpu: any}}
";

#[test]
fn pause_switch_works_without_scripts_and_keeps_the_filter() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    user.run(&format!("quorate apply -f {}", user.file("busy.yaml", BUSY))).exits(0);
    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": true}));
    let url = format!("{}/workflows?label=team%3Ddata", server.url);
    browser.open(&url);
    assert!(browser.text(".timing").starts_with("On day 29 of February at 09:00"));
    browser.click("[role=switch][aria-checked=true]");
    until("the row says paused", || {
        browser.text("#workflow-busy").contains("paused").then_some(())
    });
    assert_eq!(browser.url(), url);
    browser.click("[role=switch][aria-checked=false]");
    until("the row is active", || {
        (!browser.text("#workflow-busy").contains("paused")).then_some(())
    });
}

#[test]
fn worker_shows_its_capacity_and_home_columns_line_up() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    user.run(&format!("quorate submit {} --wait", user.file("fails.yaml", FAILS))).exits(3);
    user.run(&format!("quorate submit {}", user.file("busy.yaml", BUSY))).exits(0);
    let size = json!({"width": 1_440, "height": 900, "deviceScaleFactor": 1, "mobile": false});
    browser.command("Emulation.setDeviceMetricsOverride", &size);
    let version = env!("CARGO_PKG_VERSION");
    until("the worker's row is complete", || {
        browser.open(&format!("{}/workers", server.url));
        let row = browser.text("#live-workers tbody tr");
        let expected = ["0.25 of ", "64 MiB of ", "1 of 8", "127.0.0.1", version];
        expected.iter().all(|text| row.contains(text)).then_some(())
    });

    // The tables list failed, blocked, active and upcoming work.
    until("all tables are shown", || {
        browser.open(&server.url);
        (browser.value("document.querySelectorAll('table').length") == 4).then_some(())
    });
    for cell in ["td:first-child", "td.name", "td:last-child"] {
        let edges = format!(
            "new Set([...document.querySelectorAll('{cell}')].map(cell => \
             Math.round(cell.getBoundingClientRect().left))).size"
        );
        assert_eq!(browser.value(&edges), 1, "{cell}");
    }
}
