//! The console as people meet it: a browser, and a server with real tasks. Skipped where there
//! is no browser, unless `QUORATE_TESTS_COMPULSORY` is set.

#![expect(clippy::unwrap_used, reason = "where a test cannot go on, it fails")]
#![allow(clippy::print_stderr, reason = "a test says why it is skipped")]

mod browser;
mod buttons;
#[allow(dead_code, reason = "a browser takes all of the machine")]
#[path = "../cluster/harness/gate.rs"]
mod gate;
#[allow(dead_code, reason = "a terminal is good for more than these tests do at it")]
#[path = "../cli/user.rs"]
mod user;

use std::fs;
use std::path::{Path, PathBuf};

use browser::{Browser, ENTER, TAB};
use gate::Gate;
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

/// Fails with a word on it.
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

/// What there is to see on [`PAGES`].
const SHOWN: [&str; 10] = [
    "submit examples/etl.quorate.yaml --wait",
    "submit examples/stop.quorate.yaml",
    "submit examples/approval.quorate.yaml",
    "apply -f examples/schedule.quorate.yaml",
    "pause workflow/daily-sales",
    "pool set reports 2",
    "channel set ops log",
    "variable set region eu",
    "calendar set work --include MON-FRI",
    "token create ci --role viewer",
];

/// Those that are not about a run.
const PAGES: [&str; 24] = [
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
    "/workers",
    "/workers/2",
    "/settings",
    "/tokens",
    "/audit",
    "/cluster",
];

/// Every task has succeeded, and there are some.
const ALL_GREEN: &str = "!!document.querySelector('.graph a') && \
     [...document.querySelectorAll('.graph a')].every(a => a.dataset.state == 'succeeded')";

/// Has the page write down when it has painted which task as succeeded.
const NOTE_GREEN: &str = "(window.green = {}, new MutationObserver(() => { \
     const fresh = [...document.querySelectorAll('.graph [data-state=succeeded]')] \
     .filter(({id}) => !(id in green)); \
     fresh.forEach(({id}) => { green[id] = 0 }); \
     if (fresh.length) requestAnimationFrame(() => setTimeout(() => \
     fresh.forEach(({id}) => { green[id] = Date.now() }))) \
     }).observe(document, {subtree: true, attributes: true}))";

/// How long that was after the log says so, of each task that had a process, in milliseconds; the
/// shortest first.
const GREEN_AFTER: &str = "fetch(`/v1${location.pathname}/tasks?limit=1000`) \
     .then(answer => answer.json()).then(({items}) => items.filter(({kind}) => kind == 'run') \
     .map(({id, ended_at}) => green[`node-${id}`] - Date.parse(ended_at)) \
     .sort((one, other) => one - other))";

/// How long it may be. What else the machine does is no fault of the page: the best of three.
const PAINTED_MS_MAX: f64 = 100.0;
const TRIES: usize = 3;

/// How many times as long it may be where a build that is not optimised draws hundreds of tasks.
const SLOWER: f64 = if cfg!(debug_assertions) { 4.0 } else { 1.0 };

/// How long the page of a run of 100 tasks may take until it is seen over a phone.
const SEEN_BY_PHONE_MS_MAX: f64 = 1_200.0;

/// How long a page may take until it is seen. What else the machine does is no fault of the pages:
/// half of them keep to it.
const SEEN_MS_MAX: f64 = 200.0;

/// The same for the page of a log, however long that is.
const LOG_SEEN_MS_MAX: f64 = 300.0;

/// How much of a page may move while it comes: `9s ago` is wider a second later, and no more.
const MOVED_MAX: f64 = 0.01;

/// Who leads, as every page says.
const SAID: &str = "document.querySelector('#quorum small').innerText";

/// A browser and a server, and nobody else at them; nothing where there is no browser.
fn sit_down() -> Option<(Gate, Browser, User, Server)> {
    let gate = Gate::alone();
    let browser = Browser::start()?;
    let mut user = User::new();
    let server = Server::start(&mut user);
    Some((gate, browser, user, server))
}

/// Stores the workflow that waits for a file, which it names.
fn store_waits(user: &User) -> PathBuf {
    let file = user.home.path().join("file");
    let path = user.file("waits.yaml", &WAITS.replace("FILE", &file.display().to_string()));
    user.types(&format!("quorate apply -f {path}")).exits(0);
    file
}

#[test]
fn a_run_is_started_by_a_form_and_seen_to_its_end_without_a_reload() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let file = store_waits(&user);
    let late = [(); TRIES].map(|()| {
        browser.open(&format!("{}/workflows", server.url));
        browser.click("a[href='/workflows/waits/run']");
        browser.click("button.main");
        browser.until("document.querySelector('#node-first')?.dataset.state == 'running'");
        browser.value("window.isTheSame = true");
        browser.value(NOTE_GREEN);
        fs::write(&file, "").unwrap();
        browser.until(ALL_GREEN);
        assert_eq!(browser.value("window.isTheSame"), true, "the page was not loaded again");
        fs::remove_file(&file).unwrap();
        *painted_after(&browser).last().unwrap()
    });
    let best = late.into_iter().fold(f64::INFINITY, f64::min);
    assert!(best <= PAINTED_MS_MAX, "what was over is painted after {late:?} ms");
}

/// How long after each task had ended the page showed it; the shortest first.
fn painted_after(browser: &Browser) -> Vec<f64> {
    browser.until("Object.values(green).every(at => at > 0)");
    let late = browser.value(GREEN_AFTER);
    late.as_array().unwrap().iter().map(|ms| ms.as_f64().unwrap()).collect()
}

#[test]
fn a_run_of_hundreds_of_tasks_is_painted_as_it_goes_on() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let chain =
        (1..12).map(|at| format!("  - {{id: s{at}, needs: s{}, run: sleep 0.3}}\n", at - 1));
    let rest = (0..300).map(|at| format!("  - {{id: n{at}, needs: s11, noop: true}}\n"));
    let tasks: String = chain.chain(rest).collect();
    let text = format!("name: large\ntasks:\n  - {{id: s0, run: sleep 2}}\n{tasks}");
    let run = user.types(&format!("quorate submit {}", user.file("large.yaml", &text)));
    browser.open(&format!("{}/runs/{}", server.url, run.exits(0).word()));
    browser.value(NOTE_GREEN);
    browser.until(ALL_GREEN);
    let late = painted_after(&browser);
    assert_eq!(late.len(), 12);
    let half = late[late.len() / 2];
    assert!(half <= SLOWER * PAINTED_MS_MAX, "what was over is painted after {late:?} ms");
}

#[test]
fn a_run_of_a_hundred_tasks_is_whole_and_of_use_over_a_phone() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let tasks: String =
        (1..100).map(|at| format!("  - {{id: n{at}, needs: n{}, noop: true}}\n", at / 2)).collect();
    let text = format!("name: hundred\ntasks:\n  - {{id: n0, noop: true}}\n{tasks}");
    let path = user.file("hundred.yaml", &text);
    user.types(&format!("quorate submit {path} --wait")).exits(0);
    let run = user.types("quorate ls -q").exits(0).word();
    browser.goes_by_phone();
    browser.open(&format!("{}/runs/{run}", server.url));
    let (after, moved) = browser.painted();
    assert!(after <= SEEN_BY_PHONE_MS_MAX, "it is seen after {after} ms");
    assert!(moved <= MOVED_MAX, "it moves by {moved} while it comes");
    for all in [".graph a", "#tasks tbody tr"] {
        assert_eq!(browser.value(&format!("document.querySelectorAll('{all}').length")), 100);
    }
    browser.click("#row-n99 a.row");
    browser.until("location.pathname.endsWith('/tasks/n99')");
}

#[test]
fn a_server_that_hangs_is_told_from_one_on_which_nothing_happens() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    browser.open(&format!("{}/runs", server.url));
    signal(&server.child, "STOP");
    browser.until("!document.querySelector('#away').hidden");
    let seen_at = browser.text("#away time");
    assert!(seen_at.contains(':'), "it says from when the page is: {seen_at}");
    signal(&server.child, "CONT");
    browser.until("document.querySelector('#away').hidden");
    user.types("quorate submit examples/hello.quorate.yaml").exits(0);
    browser.until("!!document.querySelector('.runs a.row')");
}

#[test]
fn a_log_grows_while_it_is_read() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let file = store_waits(&user);
    let run = user.types("quorate submit waits -p who=you").exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/first", server.url));
    browser.until("!!document.querySelector('.log')?.innerText.includes('hello you')");
    fs::write(&file, "").unwrap();
    browser.until("document.querySelector('.log').innerText.includes('it is there')");
    // So do those of all tasks on one page, though nothing happens but that they write.
    fs::remove_file(&file).unwrap();
    let script =
        format!("until [ -e {} ]; do sleep 0.02; done; echo later; sleep 20", file.display());
    let text = format!("name: talks\ntasks:\n  - {{id: t, run: \"{script}\"}}\n");
    let run = user.types(&format!("quorate submit {}", user.file("talks.yaml", &text))).word();
    browser.open(&format!("{}/runs/{run}/logs", server.url));
    browser.until("document.body.innerText.includes('no output yet')");
    fs::write(&file, "").unwrap();
    browser.until("document.body.innerText.includes('later')");
}

#[test]
fn a_log_of_a_hundred_thousand_lines_is_seen_at_once_and_followed_to_its_end() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let more = user.home.path().join("more");
    let script = format!("seq 100000; until [ -e {} ]; do sleep 0.02; done", more.display());
    let text =
        format!("name: talks\ntasks:\n  - {{id: t, run: \"{script}; seq 100001 100100\"}}\n");
    let path = user.file("talks.yaml", &text);
    let run = user.types(&format!("quorate submit {path}")).exits(0).word();
    let page = format!("{}/runs/{run}/tasks/t", server.url);
    browser.open(&page);
    browser.until("document.querySelector('.log')?.innerText.includes('100000') == true");
    let mut seen = [(); TRIES].map(|()| {
        browser.open(&page);
        browser.painted().0
    });
    seen.sort_by(f64::total_cmp);
    assert!(seen[0] <= SLOWER * LOG_SEEN_MS_MAX, "it is seen after {seen:?} ms");
    fs::write(&more, "").unwrap();
    browser.until("document.querySelector('.log').lastElementChild.innerText.endsWith('100100')");
    browser.until("scrollY + innerHeight + 1 >= document.body.scrollHeight");
}

/// Two more nodes for a server, once the page of the cluster says that they are there.
fn two_more(browser: &Browser, user: &User, server: &Server) -> [Running; 2] {
    let address = server.url.trim_start_matches("http://");
    let others = ["second", "third"].map(|name| {
        let folder = user.home.path().join(name).display().to_string();
        let line = "quorate server --no-tokens --no-worker --listen 127.0.0.1:0";
        user.begins(&format!("{line} --join {address} --data {folder}"))
    });
    browser.open(&format!("{}/cluster", server.url));
    browser.until("document.body.innerText.includes('All 3 voters are reachable')");
    others
}

#[test]
fn a_page_goes_on_at_another_node_when_its_own_is_killed() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let _others = two_more(&browser, &user, &server);
    browser.open(&format!("{}/runs?state=failed", server.url));
    let url = server.url.clone();
    drop(server);
    browser.until("document.querySelector('#away').innerText.includes('Switching to node')");
    browser.until(&format!("location.origin != '{url}' && document.readyState == 'complete'"));
    assert!(browser.url().ends_with("/runs?state=failed"), "{}", browser.url());
    assert_eq!(browser.text("h1"), "Runs");
}

#[test]
fn a_killed_leader_is_replaced_on_the_page_without_a_reload() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let _others = two_more(&browser, &user, &server);
    let other =
        "[...document.querySelectorAll('.row')].find(row => row.innerText != 'node 1').href";
    browser.open(browser.value(other).as_str().unwrap());
    browser.value("window.isTheSame = true");
    browser.until(&format!("{SAID} == 'node 1 is leader'"));
    drop(server);
    browser.until(&format!("!['node 1 is leader', 'no leader'].includes({SAID})"));
    browser.until("/^Leader changed: node [0-9]+ is leader.$/.test(document.querySelector('#news').innerText)");
    browser
        .until("document.body.innerText.includes('2 of 3 voters are reachable; node 1 is not.')");
    assert_eq!(browser.value("window.isTheSame"), true, "the page was not loaded again");
}

#[test]
fn a_failure_is_two_clicks_from_the_line_that_says_why() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let path = user.file("fails.yaml", FAILS);
    user.types(&format!("quorate submit {path} --wait")).exits(3);
    browser.open(&format!("{}/runs", server.url));
    browser.click("a.row");
    browser.click(".failure h2 a");
    browser.until("document.querySelector('li:target')?.innerText.includes('ValueError')");
    let place = "document.querySelector('li:target').getBoundingClientRect()";
    browser.until(&format!("{place}.top > 0 && {place}.bottom < innerHeight"));
    let failed = browser.url();
    browser.types("body", "r");
    browser.until("document.activeElement.matches('.act[open] input')");
    browser.types("input:focus", "\u{e00c}");
    browser.until("!document.querySelector('.act[open]')");
    browser.types("body", "r");
    browser.types("input:focus", "\u{e007}");
    browser.until("!!document.querySelector('.failure') && !location.pathname.includes('/tasks/')");
    assert!(!failed.starts_with(&browser.url()), "it was done again in a run of its own");
}

#[test]
fn a_task_is_done_again_by_tab_and_enter_alone() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let path = user.file("fails.yaml", FAILS);
    user.types(&format!("quorate submit {path} --wait")).exits(3);
    let run = user.types("quorate ls -q").exits(0).word();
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
    browser.tabs_to(".act summary");
    browser.presses(ENTER);
    browser.tabs_to(".act[open] form button");
    browser.presses(ENTER);
    browser.until(&format!(
        "/^.runs.[^/]+$/.test(location.pathname) && !location.pathname.includes('{run}')"
    ));
}

#[test]
fn a_person_approves_and_the_keyboard_is_enough() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    user.types("quorate submit examples/approval.quorate.yaml").exits(0);
    browser.open(&server.url);
    browser.types("body", "ga");
    browser.until("location.pathname == '/approvals'");
    browser.until("document.body.innerText.includes('Print the report on sales?')");
    browser.types("input[name='by']", "ann");
    browser.types("input[name='inputs.copies']", "0\u{e007}");
    browser.until("document.body.innerText.includes('No pending approvals')");
    browser.types("body", "gr");
    browser.until("location.pathname == '/runs'");
    browser.types("body", "j\u{e007}");
    browser.until(ALL_GREEN);
    browser.types("body", "?");
    browser.until("document.querySelector('dialog').innerText.includes('Run again')");
    browser.types("dialog", "\u{e00c}");
    browser.types("body", "\u{e009}k");
    browser.types("dialog input", "approva");
    browser.until("document.querySelector('dialog').innerText.includes('workflow')");
    let chosen = "getComputedStyle(document.querySelector('[aria-selected=true] a'))";
    let ground = "getComputedStyle(document.querySelector('dialog'))";
    browser.until(&format!("{chosen}.backgroundColor != {ground}.backgroundColor"));
    browser.types("dialog input", "x");
    browser.until("document.querySelector('dialog').innerText.includes('No results.')");
    browser.types("dialog input", "\u{e00c}");
    browser.types("body", "/");
    browser.until("!!document.querySelector('dialog input')");
    browser.types("dialog input", "\u{e00c}");
    browser.types("body", "l");
    browser.until("location.pathname.endsWith('/logs')");
}

#[test]
fn what_is_past_grows_older_on_a_page_on_which_nothing_happens() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    user.types("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    browser.open(&format!("{}/runs", server.url));
    let age = "parseInt(document.querySelector('.runs .ago').innerText)";
    let drawn = browser.value(age).as_u64().unwrap();
    browser.until(&format!("{age} > {drawn} + 1"));
    browser.until("document.querySelector('.runs .ago').innerText.endsWith('s ago')");
}

#[test]
fn what_pages_say_to_type_can_be_typed() {
    let user = User::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let drawn = Regex::new(r"\{\{.*?\}\}").unwrap();
    let mut lines = Vec::new();
    for file in fs::read_dir(folder.join("api/ui")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "html") {
            let text = fs::read_to_string(&path).unwrap();
            let said = text.split(">quorate ").skip(1).filter_map(|rest| rest.split('<').next());
            lines.extend(said.map(|line| drawn.replace_all(line, "x").into_owned()));
        }
    }
    assert!(lines.len() >= 12, "{lines:#?}");
    for line in lines {
        // Help is printed once all before it was understood.
        user.types(&format!("quorate {line} --help")).exits(0);
        let mut files = line.split(' ').filter(|word| word.starts_with("examples/"));
        assert!(files.all(|file| folder.join(file).is_file()), "{line}");
    }
}

#[test]
fn a_form_that_is_filled_in_never_becomes_that_of_another_run() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    let ask = || drop(user.types("quorate submit examples/approval.quorate.yaml").exits(0));
    ask();
    browser.open(&format!("{}/approvals", server.url));
    browser.types("input[name='comment']", "as agreed");
    let answers = "document.activeElement.form.action + document.activeElement.value";
    let before = browser.value(answers);
    ask();
    browser.until("document.querySelectorAll('.question').length == 2");
    assert_eq!(browser.value(answers), before);
}

#[test]
fn a_workflow_is_checked_while_one_types() {
    let Some((_gate, browser, _user, server)) = sit_down() else { return };
    browser.open(&format!("{}/new", server.url));
    browser.types("textarea", "  - id: last\n    need: wave\n    run: 'true'\n");
    browser.until("document.querySelector('#findings').innerText.includes('need')");
    browser.click(".found");
    let chosen = "document.activeElement.value.slice(document.activeElement.selectionStart)";
    browser.until(&format!("{chosen}.startsWith('need: wave')"));
    browser.value(
        "document.querySelector('textarea').setRangeText('needs: wave', \
                   document.activeElement.selectionStart, \
                   document.activeElement.selectionStart + 10, 'end')",
    );
    browser.types("textarea", " ");
    browser.until("!!document.querySelector('#findings #node-last')");
    browser.click("button.main");
    browser.until("location.pathname == '/workflows/hello'");
}

#[test]
fn pages_do_without_scripts_and_without_room_and_outlast_their_server() {
    let Some((_gate, browser, user, server)) = sit_down() else { return };
    SHOWN.iter().for_each(|line| drop(user.types(&format!("quorate {line}")).exits(0)));
    let run = user.types("quorate ls --workflow etl -q").word();
    let path = user.file("fails.yaml", FAILS);
    let failed = user.types(&format!("quorate submit {path} --wait")).exits(3).word();
    browser.open(&format!("{}/runs/{failed}", server.url));
    browser.click(".failure h2 a");
    browser.until("!!document.querySelector('li:target')");
    // With the line marked that says why.
    let why = browser.url().trim_start_matches(&server.url).to_owned();
    let of_run =
        ["", "/tasks/load", "/logs", "/events", "/data"].map(|page| format!("{run}{page}"));
    let of_run = of_run.into_iter().chain([failed.clone()]).map(|page| format!("/runs/{page}"));
    let of_run: Vec<String> = of_run.chain([why]).collect();
    let (mut faint, mut painted) = (Vec::new(), Vec::new());
    for width in [1_280, 390] {
        let size = json!({"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": true});
        browser.command("Emulation.setDeviceMetricsOverride", &size);
        for path in PAGES.into_iter().chain(of_run.iter().map(String::as_str)) {
            browser.open(&format!("{}{path}", server.url));
            let wide = browser.value("document.documentElement.scrollWidth");
            assert_eq!(wide, width, "{path} is as wide as the screen");
            let (after, moved) = browser.painted();
            assert!(moved <= MOVED_MAX, "{path} moves by {moved} while it comes");
            painted.push(after);
            let name = path.replace(&run, "run").replace(&failed, "failed");
            let name = format!("{}-{width}", name.replace(['/', '#', '?'], "_"));
            faint.extend(browser.keep_in_both_themes(&name));
        }
    }
    assert!(faint.is_empty(), "WCAG 2.2 wants more contrast: {faint:#?}");
    painted.sort_by(f64::total_cmp);
    let half = painted[painted.len() / 2];
    assert!(half <= SEEN_MS_MAX, "half of the pages take more than {half} ms to be seen");
    browser.open(&format!("{}/docs", server.url));
    let faint = browser.keep_in_both_themes("_docs");
    // What else is on that page comes with Swagger UI, in the colours of that.
    assert!(!faint.iter().any(|text| text.contains("Back to the console")), "{faint:#?}");

    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": true}));
    browser.open(&format!("{}/workflows/etl", server.url));
    browser.click("a[href='/workflows/etl/run']");
    browser.click("button.main");
    // The click may be through before the browser has begun to leave the page.
    user::until("the run is shown", || browser.url().contains("/runs/").then_some(()));
    assert!(browser.text("h1").starts_with("etl"), "{}", browser.text("h1"));
    // Each is there to be pressed only while the other is seen.
    browser.click("[name=theme][value=light]");
    browser.click("[data-theme=light] [name=theme][value=dark]");
    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": false}));

    browser.open(&server.url);
    let address = server.url.trim_start_matches("http://").to_owned();
    drop(server);
    browser.until("!document.querySelector('#away').hidden");
    let data = user.home.path().join("data");
    let line = format!("quorate server --dev --listen {address} --data {}", data.display());
    let _again = user.begins(&line);
    browser.until("document.querySelector('#away').hidden");
}

#[test]
fn who_has_a_token_signs_in_and_gives_one_to_somebody_else() {
    let _gate = Gate::alone();
    let Some(browser) = Browser::start() else { return };
    let mut user = User::new();
    let (server, admin) = Server::strict(&mut user);
    browser.open(&format!("{}/tokens", server.url));
    browser.types("input[name='token']", &format!("{admin}\u{e007}"));
    browser.until("document.querySelector('h1')?.innerText == 'Tokens'");
    browser.types("input[name='name']", "ann\u{e007}");
    browser.until("!!document.querySelector('.ask code')");
    let ann = browser.text(".ask code");
    user.types(&format!("quorate --token {ann} ls")).exits(0);
    browser.open(&format!("{}/audit", server.url));
    browser.until("document.body.innerText.includes('token/ann')");
    browser.click("form[action='/sign-out'] button");
    browser.until("!!document.querySelector(\"input[name='token']\")");
    browser.value("history.back()");
    browser.until("location.pathname == '/audit' && document.readyState == 'complete'");
    browser.until("!!document.querySelector(\"input[name='token']\")");
    assert!(!browser.text("body").contains("token/ann"), "who has signed out sees nothing");
}
