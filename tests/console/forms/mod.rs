//! Every form that changes something, judged by what the API shows afterwards.
//!
//! A case in `cases.json` has the commands that prepare a page, awkward values to `fill` in, a
//! `wrong` one, and what the API's answer to `read` then `has`. `$1` is the output of the first
//! command, and `$n` differs each time that the page is prepared.

mod access;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use quorate_test_support::skip::skipped;
use regex::Regex;
use serde_json::{Value, json};

use crate::browser::{Browser, ENTER};
use crate::user::{Running, Server, User, until};

const WORKFLOWS: [(&str, &str); 7] = [
    ("waits", "tasks: [{id: first, run: sleep 600}, {id: second, needs: first, run: 'true'}]"),
    ("halts", "tasks: [{id: first, run: 'false'}, {id: second, run: sleep 600}]"),
    ("fails", "run: 'false'"),
    ("daily", "{schedule: 0 2 * * *, run: 'true'}"),
    (
        "slow",
        "{schedule: 0 2 * * *, tasks: [{id: ask, approval: {message: Go, approvers: ['user:root']}}]}",
    ),
    (
        "asks",
        r#"tasks: [{id: ask, approval: {message: Ship, inputs: {note: "a -- b\nc", tags: {type: list, default: []}}}}]"#,
    ),
    (
        "typed",
        r#"{params: {query: "select 1 -- one\r\nwhere x", code: '', map: {type: map, default: {}},
            zone: {enum: [eu, us], default: us}}, env: {R: '${{ vars.region }}'}, run: 'true'}"#,
    ),
];

/// The routes whose forms other tests send, because they need a cluster, an editor or a sign-in.
const ELSEWHERE: [&str; 11] = [
    "/sign-in",
    "/sign-out",
    "/account",
    "/account/revoke",
    "/theme",
    "/language",
    "/time",
    "/check",
    "/new",
    "/workflows/{name}/edit",
    "/cluster/{act}",
];

const PASSWORD: &str = "a long password";

struct Site {
    browser: Browser,
    user: User,
    server: Server,
    token: String,
    _worker: Running,
}

impl Site {
    /// Starts a server with workflows, and signs in as its admin.
    fn start() -> Option<Self> {
        let (browser, mut user) = (Browser::start()?, User::new());
        let keys = user.home.path().join("keys").display().to_string();
        user.run(&format!("quorate secret new-key {keys}")).exits(0);
        let (server, token) = Server::strict_with_flags(&mut user, &["--secret-keys", &keys]);
        let (home, address) = (user.home.path().display(), &server.url);
        let key = format!("--cluster-key {home}/strict/cluster.key --trust-namespace sales");
        let _worker =
            user.spawn(&format!("quorate worker --server {address} --data {home}/w {key}"));
        let site = Self { browser, user, server, token, _worker };
        until("the worker registers", || {
            Some(site.run("ls workers -q")).filter(|it| !it.is_empty())
        });
        site.run("variable set region eu");
        site.run("namespace create sales");
        for (name, text) in WORKFLOWS {
            site.run(&format!("apply -f {}", site.user.file(&format!("{name}.yaml"), text)));
        }
        site.sign_in(&json!({"token": site.token}));
        site.add_user("root", "/users", "admin");
        Some(site)
    }

    fn run(&self, command: &str) -> String {
        let ran = self
            .user
            .run_with_stdin(&format!("quorate --token {} {command}", self.token), PASSWORD);
        assert!(matches!(ran.code, Some(0 | 3)), "{command}: {}", ran.err);
        ran.out.split_whitespace().next().unwrap_or_default().to_owned()
    }

    fn open(&self, page: &str) {
        self.browser.open(&format!("{}{page}", self.server.url));
    }

    /// Posts the fields as the signed-in user, and returns the status after any redirect.
    fn post(&self, path: &str, fields: &Value) -> Value {
        let options = format!("{{method: 'POST', body: new URLSearchParams({fields})}}");
        self.browser.value(&format!("fetch({path:?}, {options}).then(it => it.status)"))
    }

    fn sign_in(&self, fields: &Value) {
        self.open("/assets/icon.svg");
        self.post("/sign-in", fields);
        self.open("/");
    }

    fn add_user(&self, name: &str, page: &str, role: &str) {
        assert_eq!(
            self.post(page, &json!({"name": name, "password": PASSWORD, "role": role})),
            200
        );
    }

    fn read(&self, path: &str) -> Value {
        self.browser.value(&format!("fetch('/v1{path}').then(it => it.json())"))
    }

    fn records(&self) -> u64 {
        self.read("/audit?namespace=*&count=true")["total"].as_u64().unwrap()
    }

    fn crawl(&self) -> Value {
        let script = include_str!("crawl.js");
        self.browser.value(&format!("(() => {{ {script}; return crawl() }})()"))
    }

    /// Presses a button, and waits for the next page.
    fn press(&self, button: &str) {
        self.browser.value(&format!("(window.isOld = true, {button}.click())"));
        self.browser.until("!window.isOld && document.readyState == 'complete'");
    }

    /// Runs the commands of a case and opens its page. Returns the case with its values filled in.
    fn prepare(&self, case: &Value, round: u32) -> Value {
        let worker = self.read("/workers")["items"][0]["id"].to_string();
        let mut text = case.to_string().replace("$n", &round.to_string());
        text = text.replace("$long", &"x".repeat(1_100)).replace("$worker", &worker);
        let commands = |text: &str| serde_json::from_str::<Value>(text).unwrap()["setup"].clone();
        for at in 0..case["setup"].as_array().unwrap().len() {
            let word = self.run(commands(&text)[at].as_str().unwrap());
            // The paths have the number of a backfill without its letter.
            let number = word.strip_prefix('b').filter(|it| it.parse::<u64>().is_ok());
            text = text.replace("$1", number.unwrap_or(&word));
        }
        let case: Value = serde_json::from_str(&text).unwrap();
        self.open(case["page"].as_str().unwrap());
        self.browser.until(&format!("!!{}", button(&case)));
        case
    }

    fn fill(&self, case: &Value, values: &Value) {
        let (button, set) = (button(case), "form.elements[name].value = text");
        self.browser.value(&format!(
            "(form => Object.entries({values}).forEach(([name, text]) => {set}))({button}.form)"
        ));
    }

    fn assert_effect(&self, case: &Value, wanted: &Value) {
        assert_eq!(
            self.browser.value("document.querySelector('#refusal')?.innerText"),
            Value::Null,
            "{case}"
        );
        let run = self.browser.url().split(['/', '?']).nth(4).unwrap_or_default().to_owned();
        let path = case["read"].as_str().unwrap().replace("$run", &run);
        for (pointer, value) in wanted.as_object().unwrap() {
            let (began, found) = (Instant::now(), || self.read(&path));
            until("the effect shows", || {
                let is_there = found().pointer(pointer).unwrap_or(&Value::Null) == value;
                assert!(is_there || began.elapsed().as_secs() < 20, "{pointer}: {}", found());
                is_there.then_some(())
            });
        }
        for command in case["after"].as_array().into_iter().flatten() {
            self.run(command.as_str().unwrap());
        }
    }

    fn assert_refused(&self, case: &Value, [name, text]: [&str; 2]) {
        let (before, mut values) = (self.records(), case["fill"].clone());
        values[name] = text.into();
        self.fill(case, &values);
        self.press(&button(case));
        assert!(self.browser.text("#refusal").len() > "Not done.".len(), "{case}");
        for (name, text) in values.as_object().unwrap() {
            let field = format!("{}.form.elements[{name:?}]", button(case));
            let is_secret = self.browser.value(&format!("{field}.type")) == "password";
            let kept = self.browser.value(&format!("{field}.value"));
            assert_eq!(kept, if is_secret { json!("") } else { text.clone() }, "{case}");
        }
        assert_eq!(self.records(), before, "{case}");
    }

    fn try_case(&self, template: &Value) {
        let case = &self.prepare(template, 1);
        if let Some(wrong) = case["wrong"].as_array() {
            self.assert_refused(case, [0, 1].map(|at| wrong[at].as_str().unwrap()));
            self.open(case["page"].as_str().unwrap());
        }
        let (before, pressed) = (self.records(), button(case));
        self.fill(case, &case["fill"]);
        let request = self.browser.value(&format!(
            "(it => [it.getAttribute('formaction') ?? it.form.getAttribute('action'), [...new FormData(it.form)]])({pressed})"
        ));
        self.press(&pressed);
        assert!(
            self.post(request[0].as_str().unwrap(), &request[1]).as_u64() < Some(500),
            "{case}"
        );
        assert_eq!(self.records() - before, case["records"].as_u64().unwrap_or(1), "{case}");
        self.assert_effect(case, &case["has"]);
        if case["once"] == true {
            return;
        }
        let case = &self.prepare(template, 2);
        if self.browser.value(&format!("{}.form.checkValidity()", button(case))) == true {
            self.press(&button(case));
            let is_same = case["fill"] == json!({});
            let fallback = if is_same { case["has"].clone() } else { json!({}) };
            self.assert_effect(case, case.get("untouched").unwrap_or(&fallback));
        }
    }
}

/// Returns the script that finds the button of a case.
fn button(case: &Value) -> String {
    let (path, row) = (case["form"].as_str().unwrap(), case["row"].as_str());
    let row =
        row.map_or_else(|| "!id.includes(':')".to_owned(), |it| format!("id.endsWith(':{it}')"));
    format!(
        "[...document.querySelectorAll('#main form[method=post] button:enabled')].find(it => {{
            const action = it.getAttribute('formaction') ?? it.form.getAttribute('action')
            const id = it.form.elements.form.value
            return action.split('?')[0] == {path:?} && {row} }})"
    )
}

fn cases() -> Vec<Value> {
    let file =
        quorate_test_support::environment::repository().join("tests/console/forms/cases.json");
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

/// Whether a path with placeholders stands for the other one, or for its like.
fn is_alike(one: &str, other: &str) -> bool {
    let parts = |path: &str| Vec::from_iter(path.split('/').map(str::to_owned));
    let (one, other) = (parts(one), parts(other));
    let is_name = |at: usize| {
        at.is_multiple_of(2) && !["settings", "namespaces", "account"].contains(&&*one[1])
    };
    let pairs = one.iter().zip(&other).enumerate();
    one.len() == other.len() && { pairs }
        .all(|(at, (a, b))| a == b || a.starts_with('{') || is_name(at))
}

#[test]
fn every_form_has_the_effect_that_it_shows() {
    let Some(site) = Site::start() else { return skipped() };
    let cases = cases();
    let fails = |case: &&Value| catch_unwind(AssertUnwindSafe(|| site.try_case(case))).is_err();
    assert_eq!(Vec::from_iter(cases.iter().filter(fails).map(|it| &it["form"])), [&Value::Null; 0]);
    let tried = Vec::from_iter(cases.iter().map(|case| case["form"].as_str().unwrap()));
    let routes = quorate_api::CONSOLE_ROUTES.iter().filter(|it| it.0 == "post").map(|it| it.1);
    let found = site.crawl();
    let found = found["forms"].as_array().unwrap().iter().map(|it| it["path"].as_str().unwrap());
    let is_known = |path: &&str| tried.iter().chain(&ELSEWHERE).any(|it| is_alike(path, it));
    assert_eq!(Vec::from_iter(routes.chain(found).filter(|it| !is_known(it))), [""; 0]);
}

#[test]
fn enter_makes_no_decision_and_the_decision_is_named() {
    let Some(site) = Site::start() else { return skipped() };
    let run = site.run("submit asks");
    site.open(&format!("/runs/{run}/tasks/ask"));
    site.browser.type_text("[name=comment]", &format!("NO, do not ship{ENTER}"));
    assert_eq!(site.browser.value("document.querySelector('form[aria-busy]')"), Value::Null);
    site.press("document.querySelector('[formaction$=reject]')");
    let shown = site.browser.text("#decision");
    assert!(
        Regex::new(r"^Ship rejected by \S+: NO, do not ship$").unwrap().is_match(&shown),
        "{shown}"
    );
}

#[test]
fn run_again_names_what_a_deploy_has_changed() {
    let Some(site) = Site::start() else { return skipped() };
    let run = site.run("submit typed -p zone=eu -p code=kept --wait");
    let text = "{params: {code: '', zone: {enum: [prod, us], default: us}, new: x}, run: 'true'}";
    site.run(&format!("apply -f {}", site.user.file("typed.yaml", text)));
    site.open(&format!("/workflows/typed/run?from={run}"));
    let shown = site.browser.text("#main form");
    assert!(shown.contains("value eu is no longer") && shown.contains("did not have"), "{shown}");
    site.press("document.querySelector('#main button.main')");
    let params = &site.read("/runs?limit=1")["items"][0]["id"];
    let params = &site.read(&format!("/runs/{}", params.as_str().unwrap()))["params"];
    assert_eq!(*params, json!({"code": "kept", "zone": "us", "new": "x"}));
}

#[test]
fn run_again_computes_defaults_for_the_new_date() {
    let Some(site) = Site::start() else { return skipped() };
    let day = "{type: date, default: '${{ run.logical_time | date }}'}";
    let text = format!("{{params: {{own: {day}, given: {day}}}, run: 'true'}}");
    site.run(&format!("apply -f {}", site.user.file("dated.yaml", &text)));
    let run = site.run("submit dated --logical-time 2026-12-01 -p given=2026-01-01 --wait");
    site.open(&format!("/workflows/dated/run?from={run}"));
    site.browser.value("document.querySelector('[name=logical_time]').value = '2026-12-02'");
    site.press("document.querySelector('#main button.main')");
    let run = &site.read("/runs?limit=1")["items"][0]["id"];
    let params = &site.read(&format!("/runs/{}", run.as_str().unwrap()))["params"];
    assert_eq!(*params, json!({"own": "2026-12-02", "given": "2026-01-01"}));
}

#[test]
fn plan_does_not_start_after_its_fields_have_changed() {
    let Some(site) = Site::start() else { return skipped() };
    for (page, field, text) in [
        ("/backfills?schedule=daily&from=2024-03-01&to=2024-03-03", "parallel", "2"),
        ("/backfills?schedule=daily&from=2024-03-01&to=2024-03-03", "to", "0304"),
        ("/workflows/daily/repair?from=2024-03-01&to=2024-03-03", "to", "0"),
    ] {
        site.open(page);
        let is_offered =
            "document.querySelector('.confirm, form[id=\"/backfills\"]').checkVisibility()";
        assert_eq!(site.browser.value(is_offered), true, "{page}");
        site.browser.type_text(&format!("form[method=get] [name={field}]"), text);
        site.browser.click("h1");
        assert_eq!(site.browser.value(is_offered), false, "{page} {field}");
    }
}
