//! End-to-end tests of the web console, with a real browser and real tasks. Skipped if no browser
//! is installed, unless `QUORATE_TESTS_COMPULSORY` is set.

#![allow(clippy::print_stderr, reason = "a test says why it is skipped")]

mod accessibility;
mod bulk;
mod buttons;
mod canvas;
mod cause;
mod chinese;
mod dates;
mod document;
mod editor_text;
mod forms;
mod graph;
mod layout;
mod lists;
mod loading;
mod logs;
mod namespaces;
mod nginx;
mod proxy;
mod repair;
mod results;
mod shop;
mod sign_in;
mod steps;

use std::fs;
use std::path::{Path, PathBuf};

use browser::{Browser, ENTER, TAB};
use quorate_test_support::skip::skipped;
use quorate_test_support::{browser, user};
use regex::Regex;
use serde_json::json;
use user::{Running, Server, User, signal};

/// Two tasks, of which the first waits for a file.
const WAITS: &str = "\
name: waits
params: {who: world}
tasks:
  - id: first
    run: |
      echo \"hello $WHO\"
      until [ -e FILE ]; do sleep 0.02; done
      echo \"it is there\"
    env: {WHO: \"${{ params.who }}\"}
  - {id: second, needs: first, run: 'true'}
";

/// A task that prints an error message and fails.
const FAILS: &str = "\
name: fails
tasks:
  - id: load
    run: |
      for at in $(seq 300); do echo \"row $at\"; done
      sleep 0.2
      echo 'ValueError: no such column' >&2
      echo bye
      exit 3
";

/// Commands that create the data shown on [`PAGES`].
const SEED_COMMANDS: [&str; 11] = [
    "submit examples/etl.quorate.yaml --wait",
    "submit examples/stop.quorate.yaml",
    "submit examples/approval.quorate.yaml",
    "apply -f examples/schedule.quorate.yaml",
    "pause workflow/daily-sales",
    "pool set reports 2",
    "connection set scratch sqlite::memory:",
    "channel set ops log",
    "variable set region eu",
    "calendar set work --include MON-FRI",
    "token create ci --role viewer",
];

/// The pages that do not belong to a run.
const PAGES: [&str; 25] = [
    "/",
    "/runs",
    "/workflows",
    "/workflows/etl",
    "/workflows/daily-sales",
    "/workflows/stop",
    "/workflows/etl/trend",
    "/workflows/etl/versions",
    "/workflows/etl/edit",
    "/workflows/etl/run",
    "/new",
    "/schedules",
    "/schedules/daily-sales",
    "/backfills",
    "/approvals",
    "/pools",
    "/pools/reports",
    "/channels",
    "/connections",
    "/workers",
    "/workers/3",
    "/settings",
    "/tokens",
    "/audit",
    "/cluster",
];

/// Whether the graph has tasks and all of them have succeeded.
const ALL_GREEN: &str = "!!document.querySelector('.graph a') && \
     [...document.querySelectorAll('.graph a')].every(a => a.dataset.state == 'succeeded')";

/// The limit for layout shift. It allows only for `9s ago` growing wider a second later.
const LAYOUT_SHIFT_MAX: f64 = 0.01;

/// The leader status shown on every page.
const LEADER_STATUS: &str = "document.querySelector('#quorum small').innerText";

/// Starts a browser and a server. Returns `None` without a browser.
fn setup() -> Option<(Browser, User, Server)> {
    let browser = Browser::start()?;
    let mut user = User::new();
    let server = Server::start(&mut user);
    // A worker's id is the log index of its registration, and the tests open `/workers/3`.
    user::until("the worker registers", || {
        user.run("quorate ls workers").out.contains("live").then_some(())
    });
    Some((browser, user, server))
}

/// Applies the workflow that waits for a file, and returns that file's path.
fn store_waits(user: &User) -> PathBuf {
    let file = user.home.path().join("file");
    let path = user.file("waits.yaml", &WAITS.replace("FILE", &file.display().to_string()));
    user.run(&format!("quorate apply -f {path}")).exits(0);
    file
}

#[test]
fn run_started_from_a_form_updates_live_until_it_finishes() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = store_waits(&user);
    browser.open(&format!("{}/workflows", server.url));
    browser.click("a[href='/workflows/waits/run']");
    browser.click("button.main");
    browser.until("document.querySelector('#node-first')?.dataset.state == 'running'");
    browser.value("window.isTheSame = true");
    fs::write(&file, "").unwrap();
    browser.until(ALL_GREEN);
    assert_eq!(browser.value("window.isTheSame"), true, "the page was reloaded");
}

#[test]
fn run_with_hundreds_of_tasks_updates_live() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.home.path().join("file");
    let chain = (1..12).map(|at| format!("  - {{id: s{at}, needs: s{}, run: 'true'}}\n", at - 1));
    let rest = (0..300).map(|at| format!("  - {{id: n{at}, needs: s11, noop: true}}\n"));
    let tasks: String = chain.chain(rest).collect();
    let script = format!("until [ -e {} ]; do sleep 0.02; done", file.display());
    let text = format!("name: large\ntasks:\n  - {{id: s0, run: \"{script}\"}}\n{tasks}");
    let run = user.run(&format!("quorate submit {}", user.file("large.yaml", &text)));
    browser.open(&format!("{}/runs/{}", server.url, run.exits(0).word()));
    browser.until("document.querySelector('#node-s0')?.dataset.state == 'running'");
    fs::write(&file, "").unwrap();
    browser.until(ALL_GREEN);
    let chain = r#"document.querySelectorAll('.graph a[id^="node-s"]').length"#;
    assert_eq!(browser.value(chain), 12);
}

#[test]
fn run_with_a_hundred_tasks_is_complete_and_usable_over_a_slow_network() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let tasks: String =
        (1..100).map(|at| format!("  - {{id: n{at}, needs: n{}, noop: true}}\n", at / 2)).collect();
    let text = format!("name: hundred\ntasks:\n  - {{id: n0, noop: true}}\n{tasks}");
    let path = user.file("hundred.yaml", &text);
    user.run(&format!("quorate submit {path} --wait")).exits(0);
    let run = user.run("quorate ls -q").exits(0).word();
    browser.throttle_to_4g();
    browser.open(&format!("{}/runs/{run}", server.url));
    let (_, moved) = browser.painted();
    assert!(moved <= LAYOUT_SHIFT_MAX, "layout shift of {moved} while loading");
    for all in [".graph a", "#tasks tbody tr"] {
        assert_eq!(browser.value(&format!("document.querySelectorAll('{all}').length")), 100);
    }
    browser.click("#row-n99 a.row");
    browser.until("location.pathname.endsWith('/tasks/n99')");
}

#[test]
fn hung_server_is_distinguished_from_an_idle_one() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    browser.open(&format!("{}/runs", server.url));
    signal(&server.child, "STOP");
    browser.until("!document.querySelector('#away').hidden");
    let seen_at = browser.text("#away time");
    assert!(seen_at.contains(':'), "the banner lacks the time of the last update: {seen_at}");
    signal(&server.child, "CONT");
    browser.until("document.querySelector('#away').hidden");
    user.run("quorate submit examples/hello.quorate.yaml").exits(0);
    browser.until("!!document.querySelector('.runs a.row')");
}

#[test]
fn log_page_updates_live() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = store_waits(&user);
    let run = user.run("quorate submit waits -p who=you").exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/first", server.url));
    browser.until("!!document.querySelector('.log')?.innerText.includes('hello you')");
    fs::write(&file, "").unwrap();
    browser.until("document.querySelector('.log').innerText.includes('it is there')");
    // The page with all logs also updates, although output is not a state change.
    fs::remove_file(&file).unwrap();
    let script =
        format!("until [ -e {} ]; do sleep 0.02; done; echo later; sleep 60", file.display());
    let text = format!("name: talks\ntasks:\n  - {{id: t, run: \"{script}\"}}\n");
    let run = user.run(&format!("quorate submit {}", user.file("talks.yaml", &text))).word();
    browser.open(&format!("{}/runs/{run}/logs", server.url));
    browser.until("document.body.innerText.includes('no output yet')");
    fs::write(&file, "").unwrap();
    browser.until("document.body.innerText.includes('later')");
}

#[test]
fn long_log_is_followed_to_its_end() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let more = user.home.path().join("more");
    let script = format!("seq 100000; until [ -e {} ]; do sleep 0.02; done", more.display());
    let text =
        format!("name: talks\ntasks:\n  - {{id: t, run: \"{script}; seq 100001 100100\"}}\n");
    let path = user.file("talks.yaml", &text);
    let run = user.run(&format!("quorate submit {path}")).exits(0).word();
    let page = format!("{}/runs/{run}/tasks/t", server.url);
    browser.open(&page);
    browser.until("document.querySelector('.log')?.innerText.includes('100000') == true");
    // Reload, so that the page starts with the long log instead of receiving it live.
    browser.open(&page);
    fs::write(&more, "").unwrap();
    browser.until("document.querySelector('.log').lastElementChild.innerText.endsWith('100100')");
    browser.until("scrollY + innerHeight + 1 >= document.body.scrollHeight");
}

/// Joins two more nodes and waits until the cluster page shows them.
fn join_two_nodes(browser: &Browser, user: &User, server: &Server) -> [Running; 2] {
    let address = server.url.trim_start_matches("http://");
    let others = ["second", "third"].map(|name| {
        let folder = user.home.path().join(name).display().to_string();
        let line = "quorate server --no-tokens --no-worker --listen 127.0.0.1:0";
        user.spawn(&format!("{line} --join {address} --data {folder}"))
    });
    browser.open(&format!("{}/cluster", server.url));
    browser.until("document.body.innerText.includes('All 3 voters are reachable')");
    others
}

#[test]
fn page_fails_over_when_its_node_is_killed() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let _others = join_two_nodes(&browser, &user, &server);
    browser.open(&format!("{}/runs?state=failed", server.url));
    let url = server.url.clone();
    drop(server);
    browser.until("document.querySelector('#away').innerText.includes('Switching to node')");
    browser.until(&format!("location.origin != '{url}' && document.readyState == 'complete'"));
    assert!(browser.url().ends_with("/runs?state=failed"), "{}", browser.url());
    assert_eq!(browser.text("h1"), "Runs");
}

#[test]
fn leader_change_is_shown_without_a_reload() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let _others = join_two_nodes(&browser, &user, &server);
    let other =
        "[...document.querySelectorAll('.row')].find(row => row.innerText != 'node 1').href";
    browser.open(browser.value(other).as_str().unwrap());
    browser.value("window.isTheSame = true");
    browser.until(&format!("{LEADER_STATUS} == 'node 1 is leader'"));
    drop(server);
    browser.until(&format!("!['node 1 is leader', 'no leader'].includes({LEADER_STATUS})"));
    browser.until("/^Leader changed: node [0-9]+ is leader.$/.test(document.querySelector('#news').innerText)");
    browser
        .until("document.body.innerText.includes('2 of 3 voters are reachable; node 1 is not.')");
    assert_eq!(browser.value("window.isTheSame"), true, "the page was reloaded");
}

#[test]
fn error_line_is_two_clicks_from_the_run_list() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let path = user.file("fails.yaml", FAILS);
    user.run(&format!("quorate submit {path} --wait")).exits(3);
    browser.open(&format!("{}/runs", server.url));
    browser.click("a.row");
    browser.click(".failure h2 a");
    browser.until("document.querySelector('li:target')?.innerText.includes('ValueError')");
    let place = "document.querySelector('li:target').getBoundingClientRect()";
    browser.until(&format!("{place}.top > 0 && {place}.bottom < innerHeight"));
    let failed = browser.url();
    browser.type_text("body", "r");
    browser.until("location.pathname.endsWith('/retry') && document.readyState == 'complete'");
    browser.type_text("body", "r");
    browser.type_text("input:focus", "\u{e007}");
    browser.until("!!document.querySelector('.failure') && !location.pathname.includes('/tasks/')");
    assert!(!failed.starts_with(&browser.url()), "the retry must create a new run");

    // A shortcut opens the form of an action, and Escape closes it.
    let asking = user.run("quorate submit examples/approval.quorate.yaml").exits(0).word();
    browser.open(&format!("{}/runs/{asking}", server.url));
    browser.type_text("body", "x");
    browser.until("document.activeElement.matches('.act[open] input')");
    browser.type_text("input:focus", "\u{e00c}");
    browser.until("!document.querySelector('.act[open]')");
}

#[test]
fn task_can_be_retried_with_only_tab_and_enter() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let path = user.file("fails.yaml", FAILS);
    user.run(&format!("quorate submit {path} --wait")).exits(3);
    let run = user.run("quorate ls -q").exits(0).word();
    browser.open(&server.url);
    browser.presses(TAB);
    assert_eq!(browser.value("document.activeElement.innerText"), "Skip to content");
    browser.presses(ENTER);
    browser.tabs_to("a.row");
    browser.presses(ENTER);
    browser.until(&format!("location.pathname == '/runs/{run}'"));
    browser.tabs_to(".failure h2 a");
    browser.presses(ENTER);
    browser.until("location.pathname.endsWith('/tasks/load')");
    browser.tabs_to(".acts a[data-key=r]");
    browser.presses(ENTER);
    browser.until("!!document.querySelector('.confirm')");
    browser.tabs_to(".confirm button");
    browser.presses(ENTER);
    browser.until(&format!(
        "/^.runs.[^/]+$/.test(location.pathname) && !location.pathname.includes('{run}')"
    ));
}

#[test]
fn approval_and_navigation_work_with_only_the_keyboard() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    user.run("quorate submit examples/approval.quorate.yaml").exits(0);
    browser.open(&server.url);
    browser.type_text("body", "ga");
    browser.until("location.pathname == '/approvals'");
    browser.until("document.body.innerText.includes('Print the report on sales?')");
    browser.type_text("input[name='by']", "ann");
    browser.type_text("input[name='inputs.copies']", "0");
    browser.tabs_to(".question button.main");
    browser.presses(ENTER);
    browser.until("document.body.innerText.includes('No pending approvals')");
    browser.type_text("body", "gr");
    browser.until("location.pathname == '/runs'");
    browser.type_text("body", "j\u{e007}");
    browser.until(ALL_GREEN);
    browser.type_text("body", "?");
    browser.until("document.querySelector('dialog').innerText.includes('Run again')");
    browser.type_text("dialog", "\u{e00c}");
    browser.type_text("body", "\u{e009}k");
    browser.type_text("dialog input", "approva");
    browser.until("document.querySelector('dialog').innerText.includes('workflow')");
    let chosen = "getComputedStyle(document.querySelector('dialog [aria-selected=true]'))";
    let background = "getComputedStyle(document.querySelector('dialog'))";
    browser.until(&format!("{chosen}.backgroundColor != {background}.backgroundColor"));
    browser.type_text("dialog input", "x");
    browser.until("document.querySelector('dialog').innerText.includes('No results.')");
    browser.type_text("dialog input", "\u{e00c}");
    browser.type_text("body", "/");
    browser.until("!!document.querySelector('dialog input')");
    browser.type_text("dialog input", "\u{e00c}");
    browser.type_text("body", "l");
    browser.until("location.pathname.endsWith('/logs')");
}

#[test]
fn relative_times_advance_on_an_idle_page() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    user.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    browser.open(&format!("{}/runs", server.url));
    let age = "parseInt(document.querySelector('.runs .ago').innerText)";
    let drawn = browser.value(age).as_u64().unwrap();
    browser.until(&format!("{age} > {drawn} + 1"));
    browser.until("document.querySelector('.runs .ago').innerText.endsWith('s ago')");
}

#[test]
fn commands_shown_on_pages_are_valid() {
    let user = User::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let drawn = Regex::new(r"\{\{.*?\}\}").unwrap();
    let mut lines = Vec::new();
    for file in fs::read_dir(folder.join("api/ui/templates")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "html") {
            let text = fs::read_to_string(&path).unwrap();
            let commands =
                text.split(">quorate ").skip(1).filter_map(|rest| rest.split('<').next());
            lines.extend(commands.map(|line| drawn.replace_all(line, "x").into_owned()));
        }
    }
    assert!(lines.len() >= 12, "{lines:#?}");
    for line in lines {
        // Help is printed only if the preceding arguments parse.
        user.run(&format!("quorate {line} --help")).exits(0);
        let mut files = line.split(' ').filter(|word| word.starts_with("examples/"));
        assert!(files.all(|file| folder.join(file).is_file()), "{line}");
    }
}

#[test]
fn live_update_keeps_a_filled_form_bound_to_its_run() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let submit = || drop(user.run("quorate submit examples/approval.quorate.yaml").exits(0));
    submit();
    browser.open(&format!("{}/approvals", server.url));
    browser.type_text("input[name='comment']", "as agreed");
    let answers = "document.activeElement.form.action + document.activeElement.value";
    let before = browser.value(answers);
    submit();
    browser.until("document.querySelectorAll('.question').length == 2");
    assert_eq!(browser.value(answers), before);
}

#[test]
fn pages_work_on_small_screens_without_scripts_and_after_a_server_restart() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    SEED_COMMANDS.iter().for_each(|line| drop(user.run(&format!("quorate {line}")).exits(0)));
    let run = user.run("quorate ls --workflow etl -q").word();
    let path = user.file("fails.yaml", FAILS);
    let failed = user.run(&format!("quorate submit {path} --wait")).exits(3).word();
    browser.open(&format!("{}/runs/{failed}", server.url));
    browser.click(".failure h2 a");
    browser.until("!!document.querySelector('li:target')");
    // This URL highlights the error line.
    let why = browser.url().trim_start_matches(&server.url).to_owned();
    let of_run =
        ["", "/tasks/load", "/logs", "/events", "/data"].map(|page| format!("{run}{page}"));
    let of_run = of_run.into_iter().chain([failed.clone()]).map(|page| format!("/runs/{page}"));
    let of_run: Vec<String> = of_run.chain([why]).collect();
    let mut low_contrast = Vec::new();
    for width in [1_280, 390] {
        let size = json!({"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": true});
        browser.command("Emulation.setDeviceMetricsOverride", &size);
        for path in PAGES.into_iter().chain(of_run.iter().map(String::as_str)) {
            browser.open(&format!("{}{path}", server.url));
            let wide = browser.value("document.documentElement.scrollWidth");
            assert_eq!(wide, width, "{path} does not fit the screen");
            let (_, moved) = browser.painted();
            assert!(
                moved <= LAYOUT_SHIFT_MAX,
                "{path} has a layout shift of {moved} while loading"
            );
            let name = path.replace(&run, "run").replace(&failed, "failed");
            let name = format!("{}-{width}", name.replace(['/', '#', '?'], "_"));
            low_contrast.extend(browser.check_both_themes(&name));
        }
    }
    assert!(low_contrast.is_empty(), "contrast is below WCAG 2.2: {low_contrast:#?}");
    browser.open(&format!("{}/docs", server.url));
    let low_contrast = browser.check_both_themes("_docs");
    // The rest of that page is Swagger UI, which has its own colours.
    assert!(
        !low_contrast.iter().any(|text| text.contains("Back to the console")),
        "{low_contrast:#?}"
    );

    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": true}));
    browser.open(&format!("{}/workflows/etl", server.url));
    browser.click("a[href='/workflows/etl/run']");
    browser.click("button.main");
    // The click may return before the browser starts to navigate.
    user::until("the run is shown", || browser.url().contains("/runs/").then_some(()));
    assert!(browser.text("h1").starts_with("etl"), "{}", browser.text("h1"));
    // Each theme button is shown only while the other theme is active.
    browser.click("[name=theme][value=light]");
    browser.click("[data-theme=light] [name=theme][value=dark]");
    assert!(browser.text("[data-theme=dark] h1").starts_with("etl"));
    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": false}));

    browser.open(&server.url);
    let address = server.url.trim_start_matches("http://").to_owned();
    drop(server);
    browser.until("!document.querySelector('#away').hidden");
    let data = user.home.path().join("data");
    let line = format!("quorate server --dev --listen {address} --data {}", data.display());
    let _again = user.spawn(&line);
    browser.until("document.querySelector('#away').hidden");
}

#[test]
fn admin_signs_in_creates_a_token_and_signs_out() {
    let Some(browser) = Browser::start() else { return skipped() };
    let mut user = User::new();
    let (server, admin) = Server::strict(&mut user);
    browser.open(&format!("{}/tokens", server.url));
    browser.type_text("input[name='token']", &format!("{admin}\u{e007}"));
    browser.until("document.querySelector('h1')?.innerText == 'Tokens'");
    browser.type_text("input[name='name']", "ann\u{e007}");
    browser.until("!!document.querySelector('.ask code')");
    let ann = browser.text(".ask code");
    user.run(&format!("quorate --token {ann} ls")).exits(0);
    browser.open(&format!("{}/audit", server.url));
    browser.until("document.body.innerText.includes('token/ann')");
    // A live update is refused while the next page is still on its way.
    let slow = json!({"offline": false, "latency": 1_000, "downloadThroughput": -1, "uploadThroughput": -1});
    browser.command("Network.enable", &json!({}));
    browser.command("Network.emulateNetworkConditions", &slow);
    browser.value(
        "addEventListener('submit', () => setTimeout(() => {
            fetch = async () => new Response('', {status: 401})
            document.dispatchEvent(new Event('stale'))
        }, 1200))",
    );
    browser.click("form[action='/sign-out'] button");
    browser.until("!!document.querySelector(\"input[name='token']\")");
    browser.value("history.back()");
    browser.until("location.pathname == '/audit' && document.readyState == 'complete'");
    browser.until("!!document.querySelector(\"input[name='token']\")");
    assert!(!browser.text("body").contains("token/ann"), "data is visible after sign-out");
}
