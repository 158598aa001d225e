//! Logs are whole, and a page names the cause of a state.

use std::fs;

use quorate_test_support::site::{Site, ok};
use quorate_test_support::skip::skipped;
use serde_json::json;

use super::{join_two_nodes, setup, store_waits};
use crate::browser::Browser;
use crate::user::{Server, User, until};

const LINES: &str = "[...document.querySelectorAll('.log li span')].map(it => +it.innerText)";

#[test]
fn earlier_lines_skip_none() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.file("talks.yaml", "tasks: [{id: t, run: seq 1 20000}]");
    let run = user.run(&format!("quorate submit {file} --wait")).exits(0).word();
    let (mut next, mut all) = (json!(format!("{}/runs/{run}/tasks/t", server.url)), Vec::new());
    while let Some(page) = next.as_str() {
        browser.open(page);
        all.splice(0..0, serde_json::from_value::<Vec<u32>>(browser.value(LINES)).unwrap());
        next =
            browser.value("[...document.links].find(it => it.innerText == 'Earlier lines')?.href");
    }
    assert!(all.iter().copied().eq(1..=20_000), "{} lines", all.len());
}

#[test]
fn a_search_finds_a_line_that_comes_later() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.home.path().join("file");
    let script = format!(
        "echo other; until [ -e {} ]; do sleep 0.02; done; seq 30; sleep 600",
        file.display()
    );
    let path = user.file("talks.yaml", &format!("tasks: [{{id: t, run: '{script}'}}]"));
    let run = user.run(&format!("quorate submit {path}")).exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/t?find=3", server.url));
    browser.until("!!document.querySelector('.log')");
    fs::write(&file, "").unwrap();
    browser.until(&format!("{LINES}.join() == '3,13,23,30'"));
}

#[test]
fn the_logs_of_a_run_have_its_loops_and_sub_workflows() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let inner =
        "tasks: [{id: each, for_each: {items: [1, 2]}, env: {N: '${{ item }}'}, run: echo $N}]";
    user.run(&format!("quorate apply -f {}", user.file("inner.yaml", inner))).exits(0);
    let outer =
        "tasks: [{id: call, workflow: inner}, {id: last, needs: call, run: 'echo 3; false'}]";
    let run = user
        .run(&format!("quorate submit {} --wait", user.file("outer.yaml", outer)))
        .exits(3)
        .word();
    browser.open(&format!("{}/runs/{run}/logs", server.url));
    assert_eq!(browser.value(&format!("{LINES}.sort()")), json!([1, 2, 3]));
    assert!(browser.text("#main").contains("call / each / 2"));
}

#[test]
fn a_run_names_who_killed_which_task() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    store_waits(&user);
    let run = user.run("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/first", server.url));
    browser.click("[id$='/kill'] summary");
    browser.type_text("[id$='/kill'] [name=by]", "ann");
    browser.type_text("[id$='/kill'] [name=comment]", "wrong day\u{e007}");
    browser.until("!!document.querySelector('#decision')");
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until(
        "/first\\s+killed by ann: wrong day/.test(document.querySelector('#failure')?.innerText)",
    );
}

#[test]
fn the_test_of_a_mistyped_file_fails_and_creates_none() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.home.path().join("shpo.db");
    user.run(&format!("quorate connection set shop sqlite:{}", file.display())).exits(0);
    browser.open(&format!("{}/connections/shop", server.url));
    browser.click("[id$='/test'] summary");
    browser.click("[id$='/test'] button");
    browser.until("!!document.querySelector('#failure')?.innerText.includes('shpo.db not found')");
    assert!(!file.exists());
}

#[test]
fn another_node_shows_the_log_and_the_preview() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let _others = join_two_nodes(&browser, &user, &server);
    let other = "new URL([...document.querySelectorAll('.row')].find(it => it.innerText != 'node 1').href).origin";
    let other = browser.value(other);
    let file =
        user.file("a.yaml", "tasks: [{id: t, run: 'seq 7 8 | tee a.csv', artifacts: a.csv}]");
    let run = user.run(&format!("quorate submit {file} --wait")).exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/t", other.as_str().unwrap()));
    assert_eq!(
        (browser.value(LINES), browser.text("#results td")),
        (json!([7, 8]), "8".to_owned())
    );
}

#[test]
fn an_overdue_alert_leads_to_the_paused_schedule() {
    let Some(browser) = Browser::start() else { return skipped() };
    let (mut user, hook) = (User::new(), Site::start(|_| ok("")));
    let server = Server::start_with(&mut user, &["--http-allow", "127.0.0.0/8"]);
    let options = format!("url={} console={}", hook.url("/"), server.url);
    user.run(&format!("quorate channel set ops webhook {options} --every 0s")).exits(0);
    for (name, head) in [
        ("sales", "schedule: {every: 2s, paused: true}\ncatchup: all"),
        ("report", "triggers: {workflow: sales}\nfresh_within: 4s"),
    ] {
        let file =
            user.file(&format!("{name}.yaml"), &format!("{head}\ntasks: [{{id: a, noop: true}}]"));
        user.run(&format!("quorate apply -f {file}")).exits(0);
    }
    let request = until("the alert arrives", || hook.requests().pop());
    let alert: serde_json::Value = serde_json::from_str(&request.body).unwrap();
    browser.open(alert["alerts"][0]["url"].as_str().unwrap());
    assert!(browser.text("#overdue").contains("schedule sales is paused"));
    browser.click("#overdue a");
    browser.until("!!document.querySelector('[action$=resume]')");
    browser.open(&format!("{}/dependencies", server.url));
    assert!(browser.text("#row-sales").contains("schedule paused"));
}
