//! Repairs from the grid, reruns with the latest version, and "Run again".

use std::fs;

use quorate_test_support::skip::skipped;

use super::setup;
use crate::user::User;

/// Stores a workflow whose task `clean` runs `script` and appends its output to the ledger.
fn apply(user: &User, script: &str) {
    let ledger = user.home.path().join("ledger");
    let text = "name: etl
vars: {stage: prod}
env: {SAW: '${{ ds }} ${{ vars.stage }}'}
tasks:
- {id: extract, run: echo $SAW > raw; echo extract >> LEDGER, artifacts: [raw]}
- {id: clean, needs: extract, inputs: [extract], run: SCRIPT >> LEDGER}
";
    let text = text.replace("SCRIPT", script).replace("LEDGER", &ledger.to_string_lossy());
    user.run(&format!("quorate apply -f {}", user.file("etl.yaml", &text))).exits(0);
}

fn ledger(user: &User) -> String {
    fs::read_to_string(user.home.path().join("ledger")).unwrap()
}

#[test]
fn five_dates_are_repaired_with_fixed_code_and_the_grid_ends_green() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    apply(&user, "cat typo");
    user.run("quorate backfill etl --every 1d --from 2024-01-01 --to 2024-01-05 --wait").exits(3);
    apply(&user, "cat raw");
    let has_cells = |state: &str, count: usize| {
        browser.until(&format!(
            "document.querySelectorAll('.grid td [data-state={state}]').length == {count}"
        ));
    };
    browser.open(&format!("{}/workflows/etl", server.url));
    has_cells("failed", 5);
    browser.until("!document.querySelector('#select-cells').hidden");
    browser.click("#select-cells");
    let cell = |day: u8| format!(".grid [data-task=clean] td:nth-of-type({day}) a");
    browser.click(&cell(1));
    let shift_click = "new MouseEvent('click', {shiftKey: true, bubbles: true, cancelable: true})";
    browser.value(&format!("document.querySelector(\"{}\").dispatchEvent({shift_click})", cell(4)));
    browser.click(".grid th[data-date^='2024-01-05'] a");
    assert_eq!(browser.text("#selected-cells"), "5 selected");
    assert_eq!(browser.check_both_themes("repair-grid"), [""; 0]);

    browser.click("#repair [type=submit]");
    browser.until("document.querySelector('.confirm button')?.innerText == 'Repair 5 dates'");
    assert_eq!(browser.text("#plan").matches("reuses extract").count(), 5);
    assert_eq!(browser.check_both_themes("repair-plan"), [""; 0]);
    browser.click(".confirm button");
    has_cells("succeeded", 10);
    has_cells("failed", 0);
    let cleaned = [1, 2, 3, 4, 5].map(|day| format!("2024-01-0{day} prod\n"));
    assert_eq!(ledger(&user), "extract\n".repeat(5) + &cleaned.concat());
}

#[test]
fn retry_offers_the_latest_version_and_run_again_keeps_the_date_variables_and_labels() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    apply(&user, "cat typo");
    let submit =
        "quorate submit etl --logical-time 2024-01-05 --var stage=dev --label why=a,b --wait";
    let first = user.run(submit).exits(3).word();
    apply(&user, "cat raw");
    let new_run_succeeds = || {
        browser.until(&format!(
            "location.pathname.startsWith('/runs/') && !location.href.includes('{first}')"
        ));
        let url = browser.url();
        user.run(&format!("quorate wait {} -o json", url.rsplit('/').next().unwrap())).exits(0)
    };
    browser.open(&format!("{}/runs/{first}", server.url));
    browser.click("a[data-key=r]");
    browser.click(".tabs a[href$='version=latest']");
    browser.until("!!document.querySelector('[name=version][value=latest]')");
    browser.click(".confirm button");
    new_run_succeeds();

    browser.open(&format!("{}/runs/{first}", server.url));
    browser.click(".top a[data-key=a]");
    browser.until("!!document.querySelector('.sheet details[open]')");
    let value =
        |name: &str| browser.value(&format!("document.querySelector('[name=\"{name}\"]').value"));
    assert!(value("logical_time").as_str().unwrap().starts_with("2024-01-05T00:00"));
    assert_eq!([value("vars.stage"), value("labels")], ["dev", "why=a,b"]);
    browser.click(".sheet button.main");
    new_run_succeeds().prints(r#""why": "a,b""#);
    assert_eq!(ledger(&user), "extract\n2024-01-05 dev\n".repeat(2));
}
