//! The browser's time zone, and run filters during live updates.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::setup;

/// The logical dates in the run list.
const DATES: &str = "[...document.querySelectorAll('td.date')].map(td => td.innerText).join()";

#[test]
fn filtered_list_follows_the_time_zone_of_the_browser_and_updates_live() {
    let Some((_gate, browser, user, server)) = setup() else { return skipped() };
    let file = user.file("one.yaml", "name: one\nrun: \"true\"\n");
    let submit = |date: &str| {
        user.run(&format!("quorate submit {file} --logical-time 2026-03-{date}Z")).exits(0);
    };
    let move_to = |zone: &str| {
        browser.command("Emulation.setTimezoneOverride", &json!({ "timezoneId": zone }));
    };
    submit("01T20:00:00");
    move_to("Asia/Tokyo");
    let list = format!("{}/runs?from=2026-03-02&sort=logical_time", server.url);
    browser.open(&list);
    browser.until("document.body.innerText.includes('No runs match')");
    browser.click("#zone");
    browser.click("#browser-zone:enabled");
    browser.click("#times button");
    browser.until(&format!("{DATES} == '2026-03-02 05:00 JST'"));
    submit("01T14:00:00");
    submit("01T15:00:00");
    browser.until(&format!("{DATES} == '2026-03-02 00:00 JST,2026-03-02 05:00 JST'"));
    move_to("Asia/Dhaka");
    browser.open(&list);
    browser.until(&format!("{DATES} == '2026-03-02 02:00 +06'"));
}
