//! Looks for English on every page of the Chinese console.
//!
//! All names and texts of the test's data are Chinese, so any English word comes from the product.
//! With `CI_ARTIFACTS` set, the tests save a screenshot of each route.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quorate_test_support::skip::skipped;
use serde_json::json;

use crate::accessibility::{IS_READY, NOT_PAGES};
use crate::browser::{Browser, ENTER};
use crate::setup;
use crate::user::{Running, Server, User, until};

/// The states of pages that need a query, and error pages.
const MORE_PAGES: &[&str] = &[
    "/runs/bulk?action=retry&of=filter&state=failed",
    "/runs/bulk?action=cancel&of=filter&state=under_way",
    "/runs/bulk?action=delete&of=filter",
    "/runs?from=2020-01-01&to=2020-01-02",
    "/runs?from=昨天",
    "/backfills?schedule=日报&from=2026-01-01&to=2026-02-10",
    "/backfills?schedule=日报&from=2999-01-01",
    "/dependencies?workflow=日报",
    "/workflows/日报/logs?text=完成",
    "/workflows/日报/files?file=2026",
    "/workflows/日报/repair?from=2026-01-05&to=2026-01-08",
    "/workflows/不存在",
    "/404",
];

/// A page, one of its forms, and values that the server refuses.
const BAD_FORMS: &[(&str, &str, &str)] = &[
    ("/workflows/日报/run", ".sheet", "{'params.行数': '0'}"),
    ("/workflows/日报/run", ".sheet", "{logical_time: '昨天'}"),
    ("/pools", ".line-up", "{name: '两 个', slots: '1'}"),
    ("/settings", "[id='/settings/secrets']", "{name: '口令', value: '1'}"),
    ("/connections", ".sheet", "{name: '新库', url: '无效'}"),
    ("/tokens", ".line-up", "{name: '发布'}"),
    ("/users", ".line-up", "{name: '小王', password: '短'}"),
    ("/namespaces", "[id$=create]", "{name: '销售'}"),
    (
        "/new",
        "#editor",
        "{source: '{name: 甲, 未知: 1, tasks: [{id: 乙, needs: 丙, timeout: 久}]}'}",
    ),
];

fn read(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/console/chinese");
    fs::read_to_string(folder.join(name)).unwrap()
}

/// A browser that prefers Chinese, and each untranslated text with the first page that had it.
struct Reader<'a> {
    browser: &'a Browser,
    server: &'a Server,
    found: BTreeMap<String, String>,
}

impl<'a> Reader<'a> {
    fn new(browser: &'a Browser, server: &'a Server) -> Self {
        let agent = json!({"userAgent": "Chromium", "acceptLanguage": "zh-CN,zh,en"});
        browser.command("Emulation.setUserAgentOverride", &agent);
        let script = json!({"source": read("untranslated.js")});
        browser.command("Page.addScriptToEvaluateOnNewDocument", &script);
        let reader = Self { browser, server, found: BTreeMap::new() };
        reader.resize(1_280);
        reader
    }

    fn resize(&self, width: u32) {
        let size = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.browser.command("Emulation.setDeviceMetricsOverride", &size);
    }

    /// Checks a page, and returns its status.
    fn visit(&mut self, path: &str) -> u64 {
        self.browser.open(&format!("{}{path}", self.server.url));
        self.browser.until(IS_READY);
        self.browser.until("!document.getElementById('find')?.hidden");
        self.check(path);
        let status = "performance.getEntriesByType('navigation')[0].responseStatus";
        self.browser.value(status).as_u64().unwrap()
    }

    fn check(&mut self, name: &str) {
        for text in self.browser.value("untranslated()").as_array().unwrap() {
            self.found.entry(text.to_string()).or_insert_with(|| name.to_owned());
        }
    }

    /// Waits for an element, and checks the page.
    fn shows(&mut self, css: &str) {
        self.browser.until(&format!("!!document.querySelector({css:?})"));
        self.check(css);
    }

    fn screenshot(&self, name: &str) {
        let words = name.split(|letter: char| !letter.is_ascii_alphanumeric());
        let words: Vec<_> = ["zh"].into_iter().chain(words).filter(|it| !it.is_empty()).collect();
        self.browser.screenshot(&words.join("-"));
    }

    fn finish(self) {
        let lines: Vec<_> = self.found.iter().map(|(text, at)| format!("{at}: {text}")).collect();
        assert!(lines.is_empty(), "untranslated:\n{}", lines.join("\n"));
    }
}

fn page_routes() -> impl Iterator<Item = &'static str> {
    let routes = quorate_api::CONSOLE_ROUTES.iter().filter(|(method, _)| *method == "get");
    routes.map(|(_, path)| *path).filter(|path| !NOT_PAGES.contains(path))
}

/// Creates the data. Returns a failed run, an active run, and the run that is queued behind it.
fn seed(user: &User) -> [String; 3] {
    // Pages show who ran a command.
    let run = |line: &str| Running::of(user.command(line).env("USER", "小李")).ends();
    for line in read("commands.txt").lines() {
        run(line).exits(0);
    }
    let failed = run("quorate submit 对账 --wait").exits(3).word();
    let [active, queued] = [(); 2].map(|()| run("quorate submit 发布").exits(0).word());
    until("the tasks have settled", || {
        let status = run(&format!("quorate status {active}")).out;
        ["retrying", "是否发布"].iter().all(|word| status.contains(word)).then_some(())
    });
    run(&format!("quorate pause {queued} --reason 维护")).exits(0);
    [failed, active, queued]
}

/// Returns the pages of a route.
fn pages(route: &str, [failed, active, queued]: &[String; 3]) -> Vec<String> {
    let tasks = [(failed, "核对"), (failed, "超时"), (failed, "子流程"), (active, "重试")];
    let tasks = tasks.map(|(run, task)| format!("{run}/tasks/{task}"));
    let (placeholder, values): (_, Vec<&str>) = match route.split('/').nth(1).unwrap() {
        _ if !route.contains('{') => return vec![route.to_owned()],
        "runs" if route.contains("{task}") => {
            ("{run}/tasks/{task}", tasks.iter().map(String::as_str).collect())
        }
        "runs" => ("{run}", vec![active, failed, queued]),
        "workflows" => ("{name}", vec!["日报", "对账"]),
        "schedules" => ("{schedule}", vec!["日报", "对账"]),
        "pools" => ("{name}", vec!["报表"]),
        "connections" => ("{name}", vec!["数仓"]),
        "deploys" => ("{deploy}", vec!["1"]),
        "workers" => ("{worker}", vec!["3"]),
        _ => panic!("add data for {route} to {}", file!()),
    };
    values.iter().map(|value| route.replace(placeholder, value)).collect()
}

#[test]
fn no_page_has_an_untranslated_label() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let mut reader = Reader::new(&browser, &server);
    let runs = seed(&user);
    for route in page_routes() {
        for page in pages(route, &runs).iter().rev() {
            assert_eq!(reader.visit(page), 200, "{page}");
        }
        reader.screenshot(route);
    }
    for (at, page) in MORE_PAGES.iter().enumerate() {
        reader.visit(page);
        reader.screenshot(&format!("state {at}"));
    }
    for (at, (page, form, values)) in BAD_FORMS.iter().enumerate() {
        reader.visit(page);
        browser.value(&format!("submitWith({form:?}, {values})"));
        reader.shows("body:not([data-left]) main :is(.fault, .banner.grave, .code)");
        browser.until(IS_READY);
        reader.check(page);
        reader.screenshot(&format!("error {at}"));
    }
    reader.visit("/runs");
    browser.click("#pick-all input");
    browser.click("#find");
    reader.shows("dialog[open] a[href^='/runs/']");
    reader.visit("/workflows/日报");
    browser.click("#select-cells");
    browser.presses("?");
    reader.shows("dialog[open] kbd");
    reader.finish();
}

#[test]
fn editor_has_no_untranslated_label_for_any_task_kind() {
    let Some((browser, _user, server)) = setup() else { return skipped() };
    let mut reader = Reader::new(&browser, &server);
    reader.visit("/new");
    let kinds = "[...document.querySelectorAll('.palette button')].map(it => it.dataset.kind)";
    let kinds = browser.value(kinds);
    assert!(kinds.as_array().unwrap().len() >= 14, "{kinds}");
    browser.value("openFields()");
    reader.check("the workflow's form");
    for kind in kinds.as_array().unwrap() {
        let add = format!("document.querySelector('.palette [data-kind={kind}]').click()");
        browser.value(&format!("document.getElementById('findings').replaceChildren(), {add}"));
        browser.until("!!document.querySelector('#findings .verdict')");
        browser.value("openFields()");
        reader.shows(&format!("#canvas-form h2 [data-kind={kind}]"));
        browser.click("#undo");
    }
    browser.click(".palette [data-kind=sql]");
    reader.screenshot("editor task");
    browser.click("#undo");
    browser.click("#save");
    reader.shows("#review[open]");
    reader.screenshot("editor review");
    reader.finish();
}

#[test]
fn switch_works_before_and_after_sign_in_and_forms_send_the_same_values() {
    let Some(browser) = Browser::start() else { return skipped() };
    let mut user = User::new();
    let (server, admin) = Server::strict(&mut user);
    let create = format!("quorate --token {admin} user create 小李 --role admin");
    user.run_with_stdin(&create, "a long password").exits(0);
    let mut reader = Reader::new(&browser, &server);
    let switch = |tag: &str| {
        browser.click("#language button");
        browser.until(&format!("document.documentElement.lang == '{tag}'"));
    };
    assert_eq!(reader.visit("/tokens"), 401);
    switch("en");
    // The search must find English where there is some.
    assert!(browser.value("untranslated()").to_string().contains("User name"));
    switch("zh-CN");
    reader.screenshot("sign in");
    for (password, shown) in [("wrong", ".fault"), ("a long password", ".line-up")] {
        browser.type_text("#password [name='user']", "小李");
        browser.type_text("#password [name='password']", &format!("{password}{ENTER}"));
        reader.shows(shown);
    }
    browser.click("[id='/tokens'] option[value=operator]");
    browser.type_text("[id='/tokens'] [name='name']", &format!("发布{ENTER}"));
    reader.shows(".ask code");
    user.run(&format!("quorate --token {admin} token ls")).prints("operator");
    for page in ["/", "/account", "/users"] {
        reader.visit(page);
    }
    reader.screenshot("signed in");
    reader.resize(390);
    reader.screenshot("phone");
    assert_eq!(browser.value("document.documentElement.scrollWidth <= 390"), true);
    switch("en");
    assert_eq!(browser.text("h1"), "Users");
    reader.finish();
}
