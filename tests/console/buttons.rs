//! What an operator does by a button, and what the page shows of it; and that none can be pressed
//! while nothing can be changed.

use serde_json::json;

use super::{PAGES, SHOWN, sit_down, store_waits, two_more};
use crate::browser::Browser;
use crate::gate::Gate;
use crate::user::{Server, User};

/// Where things stand, as the head of a page has it.
const FACTS: &str = "document.querySelector('.facts').innerText";

/// Presses the button of a path, which asks for a reason, and the one below that.
fn act(browser: &Browser, path: &str) {
    browser.click(&format!("[id='{path}'] summary"));
    browser.click(&format!("[id='{path}'] form button"));
}

#[test]
fn a_run_is_paused_goes_on_and_is_cancelled_and_a_task_killed() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    store_waits(&user);
    let run = user.types("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until(&format!("{FACTS}.includes('running')"));
    // What a page offers is found by its name, too.
    browser.types("body", "/");
    browser.types("dialog input", "pause\u{e007}");
    browser.types("input:focus", "\u{e007}");
    browser.until("document.querySelector('#pause')?.innerText.startsWith('Paused.') == true");
    act(&browser, &format!("/runs/{run}/resume"));
    browser.until("!document.querySelector('#pause')");
    browser.types("body", "x");
    browser.types("input:focus", "\u{e007}");
    browser.until(&format!("{FACTS}.includes('cancelled')"));

    let run = user.types("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/first", server.url));
    act(&browser, &format!("/runs/{run}/tasks/first/kill"));
    browser.until(&format!("{FACTS}.includes('cancelled')"));
}

#[test]
fn a_worker_is_drained_and_given_work_again() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    browser.open(&format!("{}/workers", server.url));
    browser.click("a.row");
    browser.until("location.pathname.startsWith('/workers/')");
    let path = browser.value("location.pathname");
    act(&browser, &format!("{}/drain", path.as_str().unwrap()));
    browser.until(&format!("{FACTS}.includes('drained')"));
    let run = user.types("quorate submit examples/hello.quorate.yaml").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until("document.body.innerText.includes('drained')");
    browser.open(&format!("{}{}", server.url, path.as_str().unwrap()));
    browser.click("form[action$='/eligible'] button");
    browser.until("!!document.querySelector('[id$=\"/drain\"]')");
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until(&format!("{FACTS}.includes('succeeded')"));
}

#[test]
fn a_schedule_is_paused_and_begun_by_hand() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    user.types("quorate apply -f examples/schedule.quorate.yaml").exits(0);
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
fn what_is_at_work_is_drawn_anew_though_nothing_happens() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    store_waits(&user);
    let run = user.types("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until("!!document.querySelector('.track [data-state=running]')");
    // It was begun a moment ago, and nothing has happened since.
    let last = "document.querySelector('.scale span:last-child').innerText";
    browser.until(&format!("!{last}.endsWith('ms') && parseFloat({last}) >= 4"));
}

/// A browser sends what it knows of a host to each of its ports.
#[test]
fn who_has_signed_in_goes_on_at_another_node_of_the_host() {
    let _gate = Gate::alone();
    let Some(browser) = Browser::start() else { return };
    let mut user = User::new();
    let (server, token) = Server::strict(&mut user);
    let (address, home) = (server.url.trim_start_matches("http://"), user.home.path().display());
    let _others = ["second", "third"].map(|name| {
        let line = format!(
            "quorate server --no-worker --listen 127.0.0.1:0 --join {address} --cluster-key \
             {home}/strict/cluster.key --data {home}/{name}"
        );
        user.begins(&line)
    });
    browser.open(&format!("{}/cluster", server.url));
    browser.types("input[name='token']", &format!("{token}\u{e007}"));
    browser.until("document.body.innerText.includes('All 3 voters are reachable')");
    let url = server.url.clone();
    drop(server);
    browser.until(&format!("location.origin != '{url}' && document.readyState == 'complete'"));
    browser.until("document.body.innerText.includes('2 of 3 voters are reachable')");
}

/// A second press comes before the answer to the first.
#[test]
fn a_button_that_is_pressed_twice_does_it_once() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    user.types("quorate apply -f examples/schedule.quorate.yaml").exits(0);
    browser.open(&format!("{}/schedules/daily-sales", server.url));
    let press = "document.querySelector(\"form[action$='/trigger'] button\").click()";
    browser.value(&format!("({press}, {press})"));
    browser.until("location.pathname.startsWith('/runs/')");
    assert_eq!(user.types("quorate ls -q").exits(0).out.lines().count(), 1);
}

#[test]
fn nothing_turns_for_who_wants_less_motion() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    store_waits(&user);
    let run = user.types("quorate submit waits").exits(0).word();
    browser.open(&format!("{}/runs/{run}", server.url));
    browser.until(&format!("{FACTS}.includes('running')"));
    let turns = "getComputedStyle(document.querySelector('.facts .state svg')).animationName";
    for (wish, name) in [("no-preference", "turn"), ("reduce", "none")] {
        let features = json!([{"name": "prefers-reduced-motion", "value": wish}]);
        browser.command("Emulation.setEmulatedMedia", &json!({ "features": features }));
        assert_eq!(browser.value(turns), name);
    }
}

#[test]
fn leadership_is_handed_on_and_without_a_quorum_no_button_can_be_pressed() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    SHOWN.iter().for_each(|line| drop(user.types(&format!("quorate {line}")).exits(0)));
    let others = two_more(&browser, &user, &server);
    browser.click("form[action='/cluster/leader'] button");
    browser.until("/^node [^1]/.test(document.querySelector('#quorum small').innerText)");

    drop(others);
    browser.until("document.querySelector('#quorum small').innerText == 'no leader'");
    for path in PAGES {
        browser.open(&format!("{}{path}", server.url));
        let is_said = browser.value("document.querySelector('#unled').innerText");
        assert!(is_said.as_str().unwrap().contains("Changes are disabled"), "{path}: {is_said}");
        let free = "document.querySelectorAll('#main form[method=post] button:enabled:not([value=check])').length";
        assert_eq!(browser.value(free), 0, "{path} has a button that cannot do what it says");
    }
}

#[test]
fn a_theme_is_chosen_against_that_of_the_system_and_kept() {
    let Some((_gate, browser, _user, server)) = sit_down() else { return };
    let shown = "getComputedStyle(document.body).backgroundColor == 'rgb(18, 19, 21)'";
    let prefers = json!({"features": [{"name": "prefers-color-scheme", "value": "dark"}]});
    browser.command("Emulation.setEmulatedMedia", &prefers);
    browser.open(&format!("{}/runs", server.url));
    assert_eq!(browser.value(shown), true);
    browser.types("body", "t");
    browser.until(&format!("!({shown}) && document.documentElement.dataset.theme == 'light'"));
    browser.open(&format!("{}/workers", server.url));
    assert_eq!(browser.value(shown), false);
    browser.types("body", "t");
    browser.until(shown);
}
