//! Runs axe-core on every page of the console, in both themes.

use std::collections::BTreeSet;
use std::fs;

use quorate_test_support::environment::tools;
use quorate_test_support::skip::{missing, skipped};
use serde_json::json;

use super::{FAILS, SEED_COMMANDS, setup};
use crate::browser::{Browser, ENTER};
use crate::shop::Shop;
use crate::user::{Server, User, until};

/// The pages to check. Braces stand for the id of a run from [`seed`].
pub(crate) const PAGES: &[&str] = &[
    "/",
    "/runs",
    "/runs/bulk?action=retry&of=filter",
    "/runs/{succeeded}/events",
    "/runs/{succeeded}/data",
    "/runs/{failed}",
    "/runs/{failed}/logs",
    "/runs/{failed}/retry",
    "/runs/{failed}/tasks/load",
    "/runs/{failed}/tasks/load/models",
    "/runs/{running}",
    "/runs/{asking}",
    "/workflows",
    "/workflows/etl",
    "/workflows/etl/trend",
    "/workflows/etl/numbers",
    "/workflows/etl/logs?text=e",
    "/workflows/etl/versions",
    "/workflows/etl/edit",
    "/workflows/etl/run",
    "/workflows/time-zones/files?file=data/zone1970.tab",
    "/dependencies",
    "/workflows/daily-sales/repair?from=2026-01-05&to=2026-01-07",
    "/new",
    "/schedules",
    "/schedules/daily-sales",
    "/backfills",
    "/assets",
    "/deploys",
    "/deploys/1",
    "/approvals",
    "/pools",
    "/namespaces",
    "/pools/reports",
    "/channels",
    "/connections",
    "/connections/scratch",
    "/workers",
    "/workers/3",
    "/settings",
    "/tokens",
    "/offboard?who=user:nobody",
    "/audit",
    "/cluster",
    "/docs",
];

/// The pages that are checked as a signed-in user.
const ACCOUNT_PAGES: [&str; 2] = ["/users", "/account"];

/// The `GET` routes that do not answer with a page. The last two redirect.
pub(crate) const NOT_PAGES: &[&str] = &[
    "/assets/{*name}",
    "/bell",
    "/docs/{name}",
    "/runs/{run}/tasks/{task}/log",
    quorate_api::pkce::CALLBACK_PATH,
    quorate_api::pkce::START_PATH,
];

/// Whether the scripts of a page have finished building it.
pub(crate) const IS_READY: &str = "location.pathname == '/docs' ? !!document.querySelector('.opblock') \
     : !document.querySelector('#canvas') || document.body.dataset.editor == 'ready'";

/// Lists the serious and critical violations. Live updates and color transitions stop first, so
/// that the page holds still. Two frames pass, so that scripts can react to a new theme or width.
const VIOLATIONS: &str = "(async options => { \
     window.fetch = () => new Promise(() => {}); \
     const still = new CSSStyleSheet(); \
     still.replaceSync('*, ::before, ::after { transition: none !important }'); \
     document.adoptedStyleSheets.push(still); \
     await new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done))); \
     const {violations} = await axe.run({resultTypes: ['violations'], preload: false, ...options}); \
     return violations.flatMap(({id, nodes}) => nodes \
     .filter(node => ['serious', 'critical'].includes(node.impact)) \
     .map(node => `${id} at ${node.target}: ${node.failureSummary}`)) \
     })";

/// A workflow with one task that keeps running, and one that no worker can run.
const SLOW: &str = "\
name: slow
labels: {team: data}
schedule: 0 9 29 2 *
tasks:
  - {id: nap, run: 'echo started; sleep 600'}
  - {id: train, run: 'true', runs_on: {gpu: any}}
  - {id: upstream, workflow: etl}
";

/// A browser that loads axe-core into every page, and the violations found so far.
struct Auditor<'a> {
    browser: &'a Browser,
    violations: Vec<String>,
}

impl<'a> Auditor<'a> {
    /// Reports a skip and returns `None` if axe-core is not installed.
    fn new(browser: &'a Browser) -> Option<Self> {
        let modules = tools().join("node/node_modules");
        let Ok(source) = fs::read_to_string(modules.join("axe-core/axe.min.js")) else {
            return missing("axe-core (npm install --prefix target/tools/node axe-core@4.14.2)");
        };
        // The content security policy would refuse a script element.
        browser.command("Page.addScriptToEvaluateOnNewDocument", &json!({ "source": source }));
        Some(Self { browser, violations: Vec::new() })
    }

    /// Opens a page and waits until it is complete.
    fn open(&self, server: &Server, path: &str, status: u16) {
        self.resize(1_440);
        self.browser.open(&format!("{}{path}", server.url));
        let seen = "performance.getEntriesByType('navigation')[0].responseStatus";
        assert_eq!(self.browser.value(seen), status, "{path}");
        self.browser.until(IS_READY);
    }

    fn resize(&self, width: u32) {
        let size = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.browser.command("Emulation.setDeviceMetricsOverride", &size);
    }

    /// Checks the open page in both themes, and in the layout for phones. Measuring colors is slow,
    /// so it is done once per theme.
    fn check(&mut self, name: &str) {
        let colors = ["color-contrast", "link-in-text-block"];
        let off = json!({"enabled": false});
        for (theme, width, options) in [
            ("light", 1_440, json!({})),
            ("dark", 1_440, json!({ "runOnly": colors })),
            ("dark", 390, json!({"rules": {(colors[0]): off, (colors[1]): off}})),
        ] {
            let prefers = json!([{"name": "prefers-color-scheme", "value": theme}]);
            self.browser.command("Emulation.setEmulatedMedia", &json!({ "features": prefers }));
            self.resize(width);
            let found = self.browser.value(&format!("{VIOLATIONS}({options})"));
            let found = found.as_array().unwrap().iter().map(|text| text.as_str().unwrap());
            self.violations.extend(found.map(|text| format!("{name} {theme} {width}: {text}")));
        }
    }

    fn finish(self) {
        assert!(self.violations.is_empty(), "axe-core found:\n{}", self.violations.join("\n"));
    }
}

/// Creates workflows, runs in all common states and settings. Returns the runs of [`PAGES`].
pub(crate) fn seed(user: &User) -> [(&'static str, String); 4] {
    let more = ["apply -f examples/project", "apply -f examples/triggers.quorate.yaml"];
    for line in SEED_COMMANDS.into_iter().chain(more) {
        user.run(&format!("quorate {line}")).exits(0);
    }
    let newest = |name: &str| user.run(&format!("quorate ls --workflow {name} -q")).word();
    let (succeeded, asking) = (newest("etl"), newest("approval"));
    let submit = |text: &str, flags: &str| {
        user.run(&format!("quorate submit {}{flags}", user.file("seed.yaml", text)))
    };
    let failed = submit(FAILS, " --wait").exits(3).word();
    let running = submit(SLOW, "").exits(0).word();
    let shows = |line: String, text: &str| user.run(&line).out.contains(text).then_some(());
    until("the approval is pending", || shows(format!("quorate status {asking}"), "Print the"));
    until("the task runs", || shows(format!("quorate logs {running} nap"), "started"));
    [("{succeeded}", succeeded), ("{failed}", failed), ("{running}", running), ("{asking}", asking)]
}

#[test]
fn pages_have_no_serious_violations() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let Some(mut auditor) = Auditor::new(&browser) else { return skipped() };
    let runs = seed(&user);
    let fill =
        |page: &str| runs.iter().fold(page.to_owned(), |path, run| path.replace(run.0, &run.1));
    for page in PAGES {
        auditor.open(&server, &fill(page), 200);
        auditor.check(page);
    }
    // The lists of a namespace add nothing.
    for page in Shop::new(&user).sample_pages().iter().filter(|page| !page.contains("namespace=")) {
        auditor.open(&server, page, 200);
        auditor.check(page);
    }
    auditor.open(&server, "/workflows/absent", 404);
    auditor.check("an error page");

    // These parts appear only after a click.
    for (page, control, shown) in [
        ("/runs/{running}", ".act summary", ".act[open]"),
        ("/workflows/etl/edit", "#canvas .task", "#canvas-task-id"),
        ("/workers", "#find", "dialog[open] a[href^='/runs/']"),
        ("/docs", ".opblock-get .opblock-summary-control", ".opblock-body select[aria-label]"),
    ] {
        auditor.open(&server, &fill(page), 200);
        browser.click(control);
        browser.until(&format!("!!document.querySelector({shown:?})"));
        auditor.check(&format!("{page} with {shown}"));
    }
    auditor.finish();
}

#[test]
fn sign_in_and_account_pages_have_no_serious_violations() {
    let Some(browser) = Browser::start() else { return skipped() };
    let Some(mut auditor) = Auditor::new(&browser) else { return skipped() };
    let mut user = User::new();
    let (server, admin) = Server::strict(&mut user);
    let create = format!("quorate --token {admin} user create ann --role admin");
    user.run_with_stdin(&create, "a long password").exits(0);
    auditor.open(&server, "/users", 401);
    auditor.check("the sign-in page");
    browser.type_text("#password [name='user']", "ann");
    browser.type_text("#password [name='password']", &format!("a long password{ENTER}"));
    browser.until("!!document.querySelector('.me')");
    for page in ACCOUNT_PAGES {
        auditor.open(&server, page, 200);
        auditor.check(page);
    }
    auditor.finish();
}

#[test]
fn audit_reports_violations_in_each_theme() {
    let Some(browser) = Browser::start() else { return skipped() };
    let Some(mut auditor) = Auditor::new(&browser) else { return skipped() };
    // The text is readable only in the light theme, and the button has no name.
    browser.open(
        "data:text/html,<html lang=en><title>Test</title><button></button><p \
         style='color-scheme:light dark;color:black;background:light-dark(white,rgb(30,30,30))'>Text",
    );
    auditor.check("page");
    let found = auditor.violations.iter().map(|text| text.split(" at ").next().unwrap());
    let expected = [
        "page light 1440: button-name",
        "page dark 1440: color-contrast",
        "page dark 390: button-name",
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

/// Whether a route such as `/runs/{run}` matches a path.
fn serves(route: &str, path: &str) -> bool {
    let (route, path) = (route.split('/'), path.split('/'));
    route.clone().count() == path.clone().count()
        && route.zip(path).all(|(part, given)| part == given || part.starts_with('{'))
}

#[test]
fn every_page_route_is_audited() {
    let routes = quorate_api::CONSOLE_ROUTES.iter().filter(|(method, _)| *method == "get");
    let routes: BTreeSet<&str> = routes.map(|(_, path)| *path).collect();
    let audited = PAGES.iter().chain(&ACCOUNT_PAGES).map(|page| {
        let path = page.split('?').next().unwrap();
        let matching = routes.iter().copied().filter(|route| serves(route, path));
        // The router prefers a literal segment to a placeholder.
        let best = matching.min_by_key(|route| route.matches('{').count());
        best.unwrap_or_else(|| panic!("no route serves {page}"))
    });
    let known: BTreeSet<&str> = audited.chain(NOT_PAGES.iter().copied()).collect();
    let differing: Vec<_> = routes.symmetric_difference(&known).collect();
    assert!(differing.is_empty(), "update PAGES or NOT_PAGES in {}: {differing:?}", file!());
}
