//! The browser's time zone, and run filters during live updates.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::setup;

/// The logical dates in the run list.
const DATES: &str = "[...document.querySelectorAll('td.date')].map(td => td.innerText).join()";

#[test]
fn clock_times_follow_the_browser_until_the_user_chooses_and_logical_dates_never_do() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.file("one.yaml", "name: one\ntimezone: Asia/Shanghai\nrun: \"true\"\n");
    let submit = |date: &str| {
        user.run(&format!("quorate submit {file} --logical-time 2026-03-{date}Z")).exits(0);
    };
    let list = format!("{}/runs?from=2026-03-02&sort=logical_time", server.url);
    let open_in = |zone: &str| {
        browser.command("Emulation.setTimezoneOverride", &json!({ "timezoneId": zone }));
        browser.open(&list);
    };
    let shows_times_in = |zone: &str| {
        browser.until(&format!("document.querySelector('.runs .ago').title.endsWith('{zone}')"));
    };
    submit("01T20:00:00");
    open_in("Asia/Tokyo");
    shows_times_in("JST");
    submit("01T15:00:00");
    submit("01T16:00:00");
    let dates =
        format!("{DATES} == '2026-03-02 00:00 Asia/Shanghai,2026-03-02 04:00 Asia/Shanghai'");
    browser.until(&dates);
    open_in("Asia/Dhaka");
    shows_times_in("+06");
    browser.click("#zone");
    browser.click("#times [value=utc]");
    browser.click("#times button");
    shows_times_in("UTC");
    open_in("Asia/Tokyo");
    browser.until("!document.querySelector('#browser-zone').disabled");
    assert_eq!(browser.value("document.querySelector('#times [name=zone]:checked').value"), "utc");
    browser.until(&dates);
}
