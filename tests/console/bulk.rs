//! Bulk actions on the run list.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::setup;
use crate::browser::Browser;
use crate::user::User;

fn has_heading(browser: &Browser, text: &str) {
    browser.until(&format!("document.querySelector('h1')?.innerText == '{text}'"));
}

fn count(user: &User, filter: &str) -> usize {
    user.run(&format!("quorate ls -q {filter}")).exits(0).out.lines().count()
}

#[test]
fn failed_runs_of_one_week_are_rerun_in_one_action_without_scripts() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let mended = user.home.path().join("mended");
    let file = user.file("etl.yaml", &format!("name: etl\nrun: test -e {}\n", mended.display()));
    // Noon is on the same day in nearly every time zone, and the days keep clear of the bounds.
    let submit =
        |day| user.run(&format!("quorate submit {file} --logical-time 2026-11-{day}T12:00 --wait"));
    for day in ["07", "10", "12", "14", "17"] {
        submit(day).exits(3);
    }
    std::fs::write(mended, "").unwrap();
    submit("11").exits(0);

    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": true}));
    browser.open(&format!("{}/runs?state=failed&from=2026-11-09&to=2026-11-15", server.url));
    assert_eq!(browser.value("document.querySelector('#pick-all').hidden"), true);
    browser.click("#bulk option[value=filter]");
    browser.click("#bulk button[value=retry]");
    has_heading(&browser, "Rerun 3 runs");
    assert_eq!(count(&user, "--trigger retry"), 0);
    browser.click(".confirm button");
    has_heading(&browser, "Reran 3 runs");
    assert_eq!(browser.value("document.querySelectorAll('[data-outcome=done] a.id').length"), 3);
    for rerun in user.run("quorate ls -q --trigger retry").exits(0).out.lines() {
        user.run(&format!("quorate wait {rerun}")).exits(0);
    }
    assert_eq!(count(&user, "--trigger retry"), 3);
    assert_eq!(count(&user, "--trigger retry --from 2026-11-10 --to 2026-11-14"), 3);
}

#[test]
fn selection_survives_live_updates_and_only_selected_runs_are_cancelled() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.file("asks.yaml", "name: asks\ntasks: [{id: ok, approval: Go}]\n");
    let submit = || user.run(&format!("quorate submit {file}")).exits(0).word();
    let [spared, first, second] = [submit(), submit(), submit()];
    browser.open(&format!("{}/runs", server.url));
    browser.until("!document.querySelector('#pick-all').hidden");
    browser.click("#pick-all input");
    browser.click(&format!(".pick input[value='{spared}']"));
    let later = submit();
    browser.until(&format!("!!document.querySelector('#run-{later}')"));
    assert_eq!(browser.text("#pick-all"), "2 selected");

    browser.click("#bulk button[value=cancel]");
    has_heading(&browser, "Cancel 2 runs");
    browser.click(".confirm button");
    has_heading(&browser, "Cancelled 2 runs");
    for run in [first, second] {
        user.run(&format!("quorate wait {run}")).exits(4);
    }
    assert_eq!(count(&user, "--state running"), 2);
}
