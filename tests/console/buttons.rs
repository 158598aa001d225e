//! Operator actions through buttons, and disabled buttons while the cluster has no quorum.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::{PAGES, SEED_COMMANDS, join_two_nodes, setup, store_waits};
use crate::browser::Browser;
use crate::user::{Server, User};

/// The status summary at the top of a page.
const FACTS: &str = "document.querySelector('.facts').innerText";

/// Opens the confirmation form for the action at `path` and submits it.
fn act(browser: &Browser, path: &str) {
    browser.click(&format!("[id='{path}'] summary"));
    browser.click(&format!("[id='{path}'] form button"));
}

#[test]
fn run_is_paused_resumed_and_cancelled_and_task_is_killed() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    store_waits(&user);
    let run = user.run("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until(&format!("{FACTS}.includes('running')"));
    // The page's actions can also be found by name in the search dialog.
    browser.type_text("body", "/");
    browser.type_text("dialog input", "pause\u{e007}");
    browser.type_text("input:focus", "\u{e007}");
    browser.until("document.querySelector('#pause')?.innerText.startsWith('Paused.') == true");
    act(&browser, &format!("/runs/{run}/resume"));
    browser.until("!document.querySelector('#pause')");
    browser.type_text("body", "x");
    browser.type_text("input:focus", "\u{e007}");
    browser.until(&format!("{FACTS}.includes('cancelled')"));

    let run = user.run("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/first", server.url));
    act(&browser, &format!("/runs/{run}/tasks/first/kill"));
    browser.until(&format!("{FACTS}.includes('cancelled')"));
}

#[test]
fn worker_is_drained_and_made_eligible_again() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    browser.open(&format!("{}/workers", server.url));
    browser.click("a.row");
    browser.until("location.pathname.startsWith('/workers/')");
    let path = browser.value("location.pathname");
    act(&browser, &format!("{}/drain", path.as_str().unwrap()));
    browser.until(&format!("{FACTS}.includes('drained')"));
    let run = user.run("quorate submit examples/hello.quorate.yaml").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until("document.body.innerText.includes('drained')");
    browser.open(&format!("{}{}", server.url, path.as_str().unwrap()));
    browser.click("form[action$='/eligible'] button");
    browser.until("!!document.querySelector('[id$=\"/drain\"]')");
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until(&format!("{FACTS}.includes('succeeded')"));
}

#[test]
fn schedule_is_paused_resumed_and_triggered() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    user.run("quorate apply -f examples/schedule.quorate.yaml").exits(0);
    browser.open(&format!("{}/schedules", server.url));
    browser.click("a.row");
    browser.until("location.pathname.startsWith('/schedules/')");
    let path = browser.value("location.pathname");
    act(&browser, &format!("{}/pause", path.as_str().unwrap()));
    browser.until(&format!("{FACTS}.includes('paused')"));
    browser.click("form[action$='/resume'] button");
    browser.until(&format!("{FACTS}.includes('active')"));
    browser.click("form[action$='/trigger'] button");
    browser.until("location.pathname.startsWith('/runs/')");
}

#[test]
fn timeline_of_a_running_task_advances_without_events() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    store_waits(&user);
    let run = user.run("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until("!!document.querySelector('.track [data-state=running]')");
    // The run has just started, and no event has happened since.
    let last = "document.querySelector('.scale span:last-child').innerText";
    browser.until(&format!("!{last}.endsWith('ms') && parseFloat({last}) >= 4"));
}

/// Browsers send a host's cookies to all of its ports.
#[test]
fn session_survives_failover_to_another_node_on_the_same_host() {
    let Some(browser) = Browser::start() else { return skipped() };
    let mut user = User::new();
    let (server, token) = Server::strict(&mut user);
    let (address, home) = (server.url.trim_start_matches("http://"), user.home.path().display());
    let _others = ["second", "third"].map(|name| {
        let line = format!(
            "quorate server --no-worker --listen 127.0.0.1:0 --join {address} --cluster-key \
             {home}/strict/cluster.key --data {home}/{name}"
        );
        user.spawn(&line)
    });
    browser.open(&format!("{}/cluster", server.url));
    browser.type_text("input[name='token']", &format!("{token}\u{e007}"));
    browser.until("document.body.innerText.includes('All 3 voters are reachable')");
    let url = server.url.clone();
    drop(server);
    browser.until(&format!("location.origin != '{url}' && document.readyState == 'complete'"));
    browser.until("document.body.innerText.includes('2 of 3 voters are reachable')");
}

/// The second click happens before the response to the first.
#[test]
fn double_click_triggers_one_run() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    user.run("quorate apply -f examples/schedule.quorate.yaml").exits(0);
    browser.open(&format!("{}/schedules/daily-sales", server.url));
    let press = "document.querySelector(\"form[action$='/trigger'] button\").click()";
    browser.value(&format!("({press}, {press})"));
    browser.until("location.pathname.startsWith('/runs/')");
    assert_eq!(user.run("quorate ls -q").exits(0).out.lines().count(), 1);
}

#[test]
fn spinner_respects_reduced_motion() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    store_waits(&user);
    let run = user.run("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until(&format!("{FACTS}.includes('running')"));
    let turns = "getComputedStyle(document.querySelector('.facts .state svg')).animationName";
    for (preference, name) in [("no-preference", "turn"), ("reduce", "none")] {
        let features = json!([{"name": "prefers-reduced-motion", "value": preference}]);
        browser.command("Emulation.setEmulatedMedia", &json!({ "features": features }));
        assert_eq!(browser.value(turns), name);
    }
}

#[test]
fn leadership_is_transferred_and_buttons_are_disabled_without_quorum() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    SEED_COMMANDS.iter().for_each(|line| drop(user.run(&format!("quorate {line}")).exits(0)));
    let others = join_two_nodes(&browser, &user, &server);
    browser.click("form[action='/cluster/leader'] button");
    browser.until("/^node [^1]/.test(document.querySelector('#quorum small').innerText)");

    drop(others);
    browser.until("document.querySelector('#quorum small').innerText == 'no leader'");
    for path in PAGES {
        browser.open(&format!("{}{path}", server.url));
        let notice = browser.value("document.querySelector('#unled').innerText");
        assert!(notice.as_str().unwrap().contains("Changes are disabled"), "{path}: {notice}");
        // A button of type `button`, such as the editor's Undo, submits nothing.
        let free = "document.querySelectorAll('#main form[method=post] button:enabled:not([value=check], [type=button])').length";
        assert_eq!(browser.value(free), 0, "{path} has an enabled button without a quorum");
    }
}

#[test]
fn chosen_theme_overrides_the_system_theme_and_persists() {
    let Some((browser, _user, server)) = setup() else { return skipped() };
    let shown = "getComputedStyle(document.body).backgroundColor == 'rgb(18, 19, 21)'";
    let prefers = json!({"features": [{"name": "prefers-color-scheme", "value": "dark"}]});
    browser.command("Emulation.setEmulatedMedia", &prefers);
    browser.open(&format!("{}/runs", server.url));
    assert_eq!(browser.value(shown), true);
    browser.type_text("body", "t");
    browser.until(&format!("!({shown}) && document.documentElement.dataset.theme == 'light'"));
    browser.open(&format!("{}/workers", server.url));
    assert_eq!(browser.value(shown), false);
    browser.type_text("body", "t");
    browser.until(shown);
}
