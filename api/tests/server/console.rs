//! The console over an in-memory backend: its pages, forms and errors.

use std::collections::BTreeSet;

use axum::body::{Body, to_bytes};
use axum::http::{Method, StatusCode};
use quorate_api::backend::{MetricsSample, ProposeError};
use quorate_model::command::RequestApproval;
use quorate_model::{Command as Proposed, DurationMs, KeyId, Outcome, RunId, TaskId, UnixMs};
use serde_json::json;

use crate::budgets::unpacked;
use crate::site::{Answer, CHAIN, ONE, Site};

const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// A workflow with an approval that has an input.
const APPROVAL: &str = "\
name: asks
tasks:
  - id: sign_off
    approval: {message: 'Print <it>?', inputs: {copies: {type: int, default: 1}}}
";

/// HTML elements without a closing tag.
const VOID: [&str; 5] = ["meta", "link", "input", "img", "br"];

impl Site {
    pub(crate) async fn submit_form(&self, path: &str, text: &str) -> Answer {
        self.send(Method::POST, path, &[FORM], text.to_owned()).await
    }

    /// Fetches a page and checks that it is well-formed, with no inline scripts or styles.
    pub(crate) async fn page(&self, path: &str) -> String {
        let page = self.get(path).await;
        assert_eq!(page.status, 200, "{path}: {}", page.text);
        let policy = page.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'self';"), "{policy}");
        let mut rules = policy.split("; ").filter(|rule| !rule.starts_with("style-src"));
        assert!(rules.all(|rule| !rule.contains("unsafe")), "{policy}");
        assert_well_formed(path, &page.text);
        page.text
    }
}

/// Checks that tags are balanced, IDs are unique, fields have labels, and nothing violates the
/// content security policy.
#[track_caller]
fn assert_well_formed(path: &str, html: &str) {
    let (mut open, mut ids): (Vec<&str>, BTreeSet<&str>) = Default::default();
    for tag in html.split('<').skip(1) {
        let (tag, _) = tag.split_once('>').unwrap_or((tag, ""));
        let name = tag.split([' ', '\n', '/']).find(|word| !word.is_empty()).unwrap_or_default();
        if tag.starts_with('/') {
            assert_eq!(open.pop(), Some(name), "{path}: </{name}>, open are {open:?}");
        } else if !tag.starts_with('!') && !tag.ends_with('/') && !VOID.contains(&name) {
            open.push(name);
        }
        let id = tag.split_once(" id=\"").and_then(|(_, rest)| rest.split('"').next());
        assert!(id.is_none_or(|id| ids.insert(id)), "{path}: another <{tag}>");
        let is_banned = |word: &str| word.starts_with("style=") || word.starts_with("onclick=");
        assert!(!tag.split(' ').any(is_banned), "{path}: <{tag}>");
        let is_inline = name == "script" && !tag.starts_with('/') && !tag.contains(" src=");
        assert!(!is_inline, "{path}: <{tag}>");
        let is_field = !tag.starts_with('/') && ["input", "select", "textarea"].contains(&name);
        let is_named = open.contains(&"label") || tag.contains("aria-label");
        assert!(!is_field || is_named || tag.contains("\"hidden\""), "{path}: <{tag}>");
    }
    assert_eq!(open, Vec::<&str>::new(), "{path}");
}

/// Starts a run whose first task writes a log and fails.
pub(crate) async fn failed(site: &Site) -> RunId {
    let run = site.start(CHAIN).await;
    let (worker, first) = (site.bare.worker(), TaskId::new(run, 0));
    let attempt = site.bare.assign(worker, first);
    let log = "2026-11-20T09:30:00.1Z stdout F fine so far\n\
               2026-11-20T09:30:00.2Z stderr F \u{1b}[31mValueError\u{1b}[0m: <b>x</b>\n\
               2026-11-20T09:30:00.3Z stdout F bye\n";
    site.bare.write(first, None, log, true);
    site.bare.report(worker, first, attempt, Outcome::Exited { code: 3 });
    run
}

/// Starts a run that waits for approval.
pub(crate) async fn asking(site: &Site) -> RunId {
    let run = site.start(APPROVAL).await;
    let (task, question) = (TaskId::new(run, 0), "Print <it>?".to_owned());
    site.bare.commit(Proposed::AskPerson(RequestApproval { task, question }));
    run
}

#[tokio::test]
async fn every_page_is_well_formed_with_and_without_data() {
    let site = Site::new();
    #[rustfmt::skip]
    let empty = [
        "/", "/runs", "/workflows", "/approvals", "/workers", "/pools", "/cluster", "/new",
        "/backfills", "/settings", "/channels", "/connections", "/tokens", "/audit",
    ];
    for path in empty {
        site.page(path).await;
    }
    assert_eq!(site.get("/runs").await.header("cache-control"), Some("no-store"));
    assert_eq!(site.get("/assets/live.js").await.header("cache-control"), Some("no-cache"));
    assert!(site.page("/").await.contains("No runs yet"));
    let run = failed(&site).await;
    asking(&site).await;
    let of_run =
        ["", "/logs", "/events", "/data", "/tasks/first", "/tasks/second", "/tasks/first?find=x"];
    for path in of_run {
        site.page(&format!("/runs/{run}{path}")).await;
    }
    for path in ["", "/trend", "/versions", "/edit", "/run"] {
        site.page(&format!("/workflows/chain{path}")).await;
    }
    let worker = site.get("/v1/workers").await.is(200)["items"][0]["id"].clone();
    let worker = format!("/workers/{worker}");
    let page = site.page(&worker).await;
    assert!(page.contains("<dt>Lease</dt>") && page.contains("<dt>Isolation</dt>"), "{page}");
    for path in empty.into_iter().chain([worker.as_str(), "/runs?state=failed&workflow=chain"]) {
        site.page(path).await;
    }
}

#[tokio::test]
async fn run_and_task_pages_highlight_the_error_line() {
    let site = Site::new();
    let run = failed(&site).await;
    let page = site.page(&format!("/runs/{run}")).await;
    assert!(page.contains("exit code 3"), "{page}");
    assert!(page.contains("<b class=\"c1\">ValueError</b>: &lt;b&gt;x&lt;/b&gt;"), "{page}");
    assert!(!page.contains("<b>x</b>"));
    let task = site.page(&format!("/runs/{run}/tasks/first")).await;
    let (_, link) = task.split_once("href=\"#b").unwrap();
    let at = link.split('"').next().unwrap();
    let (_, line) = task.split_once(&format!("<li id=\"b{at}\"")).unwrap();
    assert!(line.starts_with(" class=\"stderr\">") && line.contains("ValueError"), "{line}");
    assert!(!line.contains("fine so far"), "{line}");
    let found = site.page(&format!("/runs/{run}/tasks/first?find=valueerror")).await;
    assert!(found.contains("ValueError") && !found.contains("fine so far"));
}

#[tokio::test]
async fn forms_perform_api_actions() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/chain", &[], CHAIN).await.is(201);
    let started = site.submit_form("/workflows/chain/run", "params.day=monday&labels=a%3Db").await;
    assert_eq!(started.status, 303, "{}", started.text);
    let path = started.header("location").unwrap().to_owned();
    let run = site.get(&format!("/v1{path}")).await.is(200);
    assert_eq!((&run["params"]["day"], &run["labels"]["a"]), (&"monday".into(), &"b".into()));
    assert!(site.page(&format!("{path}/data")).await.contains("monday"));
    for (act, state) in [("pause", "paused"), ("resume", "active")] {
        let pressed = site.submit_form(&format!("/workflows/chain/{act}"), "back=/workflows").await;
        assert_eq!(pressed.status, 303, "{}", pressed.text);
        assert_eq!(
            site.get("/v1/workflows/chain").await.is(200)["pause"].is_object(),
            state == "paused"
        );
    }

    let cancelled = site.submit_form(&format!("{path}/cancel"), "by=ann&reason=&back=/runs").await;
    assert_eq!((cancelled.status.as_u16(), cancelled.header("location")), (303, Some("/runs")));
    assert!(cancelled.header("set-cookie").unwrap().starts_with("by=ann; "));
    let run = site.get(&format!("/v1{path}")).await.is(200);
    assert_eq!(run["interventions"][0]["by"], "ann");
    let again = site.submit_form(&format!("{path}/cancel"), "").await;
    assert_eq!(again.status, 409);
    assert!(again.text.contains("has already finished"), "{}", again.text);

    let approval_run = asking(&site).await;
    let page = site.page("/approvals").await;
    assert!(page.contains("Print &#60;it&#62;?") && page.contains("inputs.copies"), "{page}");
    let task = format!("/runs/{approval_run}/tasks/sign_off");
    let wrong = "inputs.copies=many&by=ann&comment=why+not&back=/approvals";
    let wrong = site.submit_form(&format!("{task}/approve"), wrong).await;
    assert_eq!(wrong.status, 422, "{}", wrong.text);
    for kept in ["class=\"fault\"", "value=\"many\"", "value=\"ann\"", "value=\"why not\""] {
        assert!(wrong.text.contains(kept), "{kept}: {}", wrong.text);
    }
    assert_eq!(site.submit_form(&format!("{task}/approve"), "inputs.copies=2").await.status, 303);
    assert_eq!(site.get(&format!("/v1{task}")).await.is(200)["outputs"]["copies"], 2);
    assert!(site.page("/approvals").await.contains("No pending approvals"));
}

#[tokio::test]
async fn buttons_pause_a_run_and_decide_its_tasks() {
    let site = Site::new();
    let run = site.start("{name: two, tasks: [{id: a, run: x}, {id: b, needs: a, run: y}]}").await;
    let press = async |page: &str, act: &str| {
        let path = format!("{page}/{act}");
        assert!(site.page(page).await.contains(&format!("action=\"{path}\"")), "{path}");
        assert_eq!(site.submit_form(&path, "by=ann&reason=&comment=").await.status, 303, "{path}");
        site.get(&format!("/v1{page}")).await.is(200)["state"].clone()
    };
    let path = format!("/runs/{run}");
    assert_eq!(press(&path, "pause").await, "paused");
    assert_eq!(press(&path, "resume").await, "running");
    assert_eq!(press(&format!("{path}/tasks/a"), "mark-success").await, "succeeded");
    assert_eq!(press(&format!("{path}/tasks/b"), "skip").await, "skipped");
    assert_eq!(site.get(&format!("/v1{path}")).await.is(200)["state"], "succeeded");
}

#[tokio::test]
async fn schedule_paused_with_its_workflow_resumes_with_it() {
    let site = Site::new();
    let hourly = "{name: etl, schedule: '0 * * * *', catchup: last, run: ls}";
    site.put_yaml("/v1/workflows/etl", &[], hourly).await;
    assert_eq!(site.submit_form("/workflows/etl/pause", "").await.status, 303);
    let page = site.page("/schedules/etl").await;
    let (path, expected) = ("/workflows/etl/resume", "esuming now starts 1 run immediately");
    assert!(page.contains(&format!("action=\"{path}\"")) && page.contains(expected), "{page}");
    let page = site.page("/workflows/etl").await;
    assert!(page.contains(expected), "{page}");
    assert_eq!(site.submit_form(path, "").await.status, 303);
    assert!(site.get("/v1/schedules/etl").await.is(200)["pause"].is_null());
}

#[tokio::test]
async fn version_diff_and_critical_path_are_highlighted() {
    let site = Site::new();
    let nightly = format!("schedule: '0 2 * * *'\n{CHAIN}");
    for source in [CHAIN, nightly.as_str()] {
        site.put_yaml("/v1/workflows/chain", &[], source).await;
    }
    let versions = site.page("/workflows/chain/versions").await;
    assert!(versions.contains("Changes from version 1 to 2"), "{versions}");
    assert!(versions.contains("<ins>") && versions.contains("0 2 * * *"), "{versions}");

    let beside =
        "{name: three, tasks: [{id: c, run: z}, {id: a, run: x}, {id: b, needs: a, run: y}]}";
    let (worker, run) = (site.bare.worker(), site.start(beside).await);
    let page = async || site.page(&format!("/runs/{run}")).await;
    assert!(!page().await.contains("class=\"critical\""));
    for position in 0..3 {
        site.bare.pass(DurationMs(50));
        site.bare.succeed(worker, run, position, "{}");
    }
    assert_eq!(page().await.matches("class=\"critical\"").count(), 2);
    site.bare.lead();
    assert!(site.page("/").await.contains("Upcoming runs"));
}

#[tokio::test]
async fn rerun_redirects_to_the_new_run() {
    let site = Site::new();
    let run = failed(&site).await;
    let task = site.page(&format!("/runs/{run}/tasks/first")).await;
    let link = format!("/runs/{run}/retry?from=first");
    assert!(task.contains(&link), "{task}");
    let plan = site.page(&link).await;
    assert!(plan.contains("name=\"from\" value=\"first\""), "{plan}");
    let again =
        site.submit_form(&format!("/runs/{run}/retry"), "from=first&by=ann&back=/runs").await;
    let path = again.header("location").unwrap().to_owned();
    assert!(path.starts_with("/runs/") && !path.ends_with(&run.to_string()), "{path}");
    assert!(site.page(&path).await.contains(&format!("href=\"/runs/{run}\"")));
}

#[tokio::test]
async fn schedule_page_shows_upcoming_runs_and_can_trigger_one() {
    let site = Site::new();
    assert!(site.page("/schedules").await.contains("No schedules yet"));
    let nightly = "{name: nightly, schedule: '30 2 * * *', tasks: [{id: a, run: 'true'}]}";
    site.put_yaml("/v1/workflows/nightly", &[], nightly).await.is(201);
    assert!(site.page("/schedules").await.contains("30 2 * * *"));
    let page = site.page("/schedules/nightly").await;
    assert!(page.contains("Upcoming runs") && page.contains("the cluster had no leader"), "{page}");
    assert!(!page.contains("Daylight saving change"), "{page}");
    // Either change affects it: in spring it fires later, and in autumn it fires twice.
    let paris = "{name: paris, timezone: Europe/Paris, schedule: {cron: '30 2 * * *', dst: both}, \
                 tasks: [{id: a, run: 'true'}]}";
    site.put_yaml("/v1/workflows/paris", &[], paris).await.is(201);
    let page = site.page("/schedules/paris").await;
    assert!(
        page.contains("Daylight saving change: <time") && page.contains("+02:00</small>"),
        "{page}"
    );
    let morning = paris.replace("30 2", "0 9").replace("paris,", "morning,");
    site.put_yaml("/v1/workflows/morning", &[], morning.as_str()).await.is(201);
    assert!(!site.page("/schedules/morning").await.contains("Daylight saving change"));
    let source = format!("source={}", nightly.replace(' ', "+"));
    let checked = site.submit_form("/check", &source).await.text;
    assert!(checked.contains("Upcoming runs") && checked.contains(", 02:30</time>"), "{checked}");
    let begun = site.submit_form("/schedules/nightly/trigger", "").await;
    assert!(begun.header("location").unwrap().starts_with("/runs/"), "{}", begun.text);
}

#[tokio::test]
async fn backfill_is_previewed_before_it_starts() {
    let site = Site::new();
    let daily = "{name: daily, schedule: '0 3 * * *', tasks: [{id: a, noop: true}]}";
    site.put_yaml("/v1/workflows/daily", &[], daily).await.is(201);
    let body = "schedule=daily&from=2026-11-01&to=2026-11-03&parallel=2";
    let page = site.page(&format!("/backfills?{body}")).await;
    assert!(page.contains("November 2026") && page.contains("Start 3 runs"), "{page}");
    assert_eq!(site.submit_form("/backfills", body).await.status, 303);
    let page = site.page("/backfills").await;
    assert!(page.contains("/cancel\""), "{page}");
    let wrong = site.page("/backfills?schedule=daily&from=soon").await;
    assert!(wrong.contains("Cannot preview the backfill."), "{wrong}");
}

#[tokio::test]
async fn settings_can_be_set_and_secrets_stay_hidden() {
    let site = Site::new();
    site.bare.has_secret_key(KeyId(1));
    for kind in ["variables", "secrets"] {
        let path = format!("/settings/{kind}");
        assert_eq!(site.submit_form(&path, "name=REGION&value=europe").await.status, 303);
        let page = site.page("/settings").await;
        assert!(page.contains("REGION"), "{page}");
        assert_eq!(page.contains("europe"), kind == "variables", "{page}");
        assert_eq!(site.submit_form(&format!("{path}/delete"), "name=REGION").await.status, 303);
    }
    assert!(!site.page("/settings").await.contains("REGION"));
    let days = json!({"include": ["MON-FRI"]});
    site.send(Method::PUT, "/v1/calendars/work", &[], days.to_string()).await.is(201);
    assert!(site.page("/settings").await.contains("<td class=\"name\">work</td>"));
}

#[tokio::test]
async fn token_value_is_shown_only_once() {
    let site = Site::new();
    let made = site.submit_form("/tokens", "name=ci&role=viewer&workflows=&expires_in=90d").await;
    assert!(made.text.contains("<code>qr_"), "{}", made.text);
    let page = site.page("/tokens").await;
    assert!(page.contains("/tokens/ci/revoke") && !page.contains("<code>qr_"), "{page}");
    let again = site.submit_form("/tokens", "name=ci&role=viewer").await;
    assert!(again.text.contains("revoke it or choose another name"), "{}", again.text);
    assert_eq!(site.submit_form("/tokens/ci/revoke", "").await.status, 303);
    let audit = site.page("/audit?subject=token").await;
    assert!(audit.contains("revoke") && audit.contains("token/ci"), "{audit}");
}

#[tokio::test]
async fn pool_is_created_changed_and_deleted() {
    let site = Site::new();
    assert_eq!(site.submit_form("/pools", "name=reports&slots=3").await.status, 303);
    assert!(site.page("/pools").await.contains("0 of 3"));
    assert_eq!(site.submit_form("/pools", "name=reports&slots=many").await.status, 422);
    assert_eq!(site.submit_form("/pools", "name=a%2Fb&slots=1").await.status, 422);
    assert!(site.page("/pools/reports").await.contains("None."));
    assert_eq!(site.submit_form("/pools/reports/delete", "by=&reason=").await.status, 303);
    assert_eq!(site.get("/pools/reports").await.status, 404);
}

#[tokio::test]
async fn rejected_input_stays_in_the_form() {
    let site = Site::new();
    let typed = "{name: typed, params: {n: {type: int}}, tasks: [{id: a, run: 'true'}]}";
    site.put_yaml("/v1/workflows/typed", &[], typed).await.is(201);
    for (given, expected) in [("params.n=many", "many"), ("", "n")] {
        let page = site.submit_form("/workflows/typed/run", given).await;
        assert_eq!(page.status, 422);
        assert!(
            page.text.contains("class=\"fault\"") && page.text.contains(expected),
            "{}",
            page.text
        );
    }
    assert_eq!(site.bare.live_runs(), 0);

    let bad = "source=tasks%3A+%5B%7Bid%3A+a%2C+rum%3A+x%7D%5D";
    let page = site.submit_form("/new", bad).await.text;
    assert!(page.contains("Not saved") && page.contains("rum: x"), "{page}");
    let found = site.submit_form("/check", bad).await.text;
    assert!(found.contains("data-line=\"1\"") && !found.contains("<html"), "{found}");

    let mine = "version=1&source=tasks%3A+%5B%7Bid%3A+a%2C+run%3A+mine%7D%5D";
    site.put_yaml("/v1/workflows/typed", &[], ONE.replace("one", "typed").as_str()).await.is(200);
    let page = site.submit_form("/workflows/typed/edit", mine).await.text;
    assert!(page.contains("Review the newer changes") && page.contains("run: mine"), "{page}");
    let overwritten =
        site.submit_form("/workflows/typed/edit", &mine.replace("version=1", "version=2")).await;
    assert_eq!(overwritten.status, 303, "{}", overwritten.text);
}

#[tokio::test]
async fn cross_site_writes_are_rejected() {
    let site = Site::new();
    let headers: [&[(&str, &str)]; 4] = [
        &[("sec-fetch-site", "cross-site")],
        &[("sec-fetch-site", "same-site")],
        &[("host", "q:1"), ("origin", "http://evil.example")],
        &[("host", "q:1"), ("origin", "null")],
    ];
    for headers in headers {
        site.send(Method::POST, "/v1/runs", headers, ONE).await.refused(403, "cross-site");
        let form = site.send(Method::POST, "/new", headers, "source=x").await;
        assert_eq!(form.status, 403, "{headers:?}");
    }
    assert_eq!(site.bare.live_runs(), 0);
    let ours = [("host", "q:1"), ("origin", "http://q:1"), ("sec-fetch-site", "same-origin")];
    for headers in [&ours[..2], &ours[..]] {
        site.send(Method::POST, "/v1/runs", headers, ONE).await.is(201);
    }
}

#[tokio::test]
async fn pages_are_read_only_without_quorum() {
    let site = Site::new();
    let run = site.start(ONE).await;
    site.bare.cluster_becomes(|cluster| {
        (cluster.leader, cluster.quorate, cluster.last_contact_ms) = (None, false, Some(12_000));
    });
    let page = site.page(&format!("/runs/{run}")).await;
    assert!(page.contains("No quorum.") && page.contains(">12s</time> ago"), "{page}");
    assert!(page.contains("<button class=\"grave\" disabled>"), "{page}");
    site.bare.fail_next(ProposeError::NoLeader, 1);
    let refused = site.submit_form(&format!("/runs/{run}/cancel"), "").await;
    assert_eq!(refused.status, 503);
    assert!(refused.text.contains("The cluster has no leader"), "{}", refused.text);
}

#[tokio::test]
async fn unknown_paths_get_an_html_error_page() {
    let site = Site::new();
    for path in ["/workflows/none", "/runs/none", "/assets/none"] {
        let page = site.get(path).await;
        assert!(page.status.is_client_error(), "{path}: {}", page.status);
        assert_well_formed(path, &page.text);
    }
    site.get("/nowhere").await.refused(404, "no-such-route");
    for path in ["/nowhere", "/runs/", "/workflows/"] {
        let page =
            site.send(Method::GET, path, &[("accept", "text/html,*/*")], Body::empty()).await;
        assert_eq!(page.status, 404, "{path}");
        assert_well_formed(path, &page.text);
        assert!(page.text.contains(&format!("page {path} not found")), "{path}");
    }
}

/// After a rejected sign-in or action, the browser's address bar shows the form's action URL.
#[tokio::test]
async fn get_of_a_form_action_redirects_to_its_page() {
    let site = Site::new();
    for (path, parent) in [
        ("/sign-in", "/"),
        ("/runs/none/cancel", "/runs/none"),
        ("/pools/p/delete", "/pools/p"),
        ("/backfills/7/cancel", "/backfills"),
    ] {
        let response = site.get(path).await;
        assert_eq!(
            (response.status, response.header("location")),
            (StatusCode::SEE_OTHER, Some(parent))
        );
    }
}

#[tokio::test]
async fn trend_page_has_a_chart_and_a_table() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/chain", &[], CHAIN).await.is(201);
    assert!(site.page("/workflows/chain/trend").await.contains("No run history"));
    for _ in 0..2 {
        failed(&site).await;
    }
    let trend = site.get("/v1/workflows/chain/trend").await.is(200);
    let day = &trend["days"][0];
    assert_eq!((&day["runs"], &day["failed"]), (&json!(2), &json!(2)), "{trend}");
    // The trend is the same after the runs move to the history.
    site.bare.pass(DurationMs(60_000));
    assert_eq!(site.bare.live_runs(), 0);
    assert_eq!(site.get("/v1/workflows/chain/trend").await.is(200), trend);
    let page = site.page("/workflows/chain/trend").await;
    assert!(page.contains("data-state=\"failed\" title=") && page.contains("<table"), "{page}");
    assert!(page.contains("Run duration") && page.contains("light: p90"), "{page}");
    site.get("/v1/workflows/none/trend").await.refused(404, "no-such-workflow");
}

#[tokio::test]
async fn health_samples_are_charted_on_the_relevant_pages() {
    let site = Site::new();
    assert!(!site.page("/cluster").await.contains("<figure"));
    let at = |seconds: u64| UnixMs(1_795_167_000_000 + seconds * 1_000);
    let well = MetricsSample {
        at: at(0),
        leader: Some(1),
        term: 4,
        quorate: true,
        ..MetricsSample::default()
    };
    let badly = MetricsSample { at: at(10), quorate: false, sync_max: DurationMs(700), ..well };
    let after = MetricsSample {
        at: at(20),
        leader: Some(2),
        term: 5,
        wait_max: DurationMs(90_000),
        ..well
    };
    site.bare.did(vec![well, badly, after]);
    let page = site.page("/cluster").await;
    for expected in
        ["700ms, node 1, term 4, no quorum", "data-state=\"asking\"><title>2026-11-20 09:30:20"]
    {
        assert!(page.contains(expected), "{expected}: {page}");
    }
    assert!(site.page("/pools").await.contains("09:30:20 UTC, 1m30s, quorum OK"));
    let (late_max, lease_min) = (DurationMs(90_000), Some(DurationMs(120_000)));
    site.bare.did(vec![MetricsSample { late_max, lease_min, ..well }]);
    site.bare.worker();
    site.put_yaml("/v1/workflows/nightly", &[], "schedule: '0 2 * * *'\ntasks: [{id: a, run: x}]")
        .await;
    for (path, expected) in
        [("/schedules", "UTC, 1m30s, quorum OK"), ("/workers", "UTC, 2m, quorum OK")]
    {
        let page = site.page(path).await;
        assert!(page.contains(expected), "{path}: {page}");
    }
    site.bare.did((0..4_320).map(|at| MetricsSample { at: UnixMs(at), ..well }).collect());
    let vitals = site.get("/v1/cluster/vitals").await.is(200);
    assert_eq!(vitals["items"].as_array().unwrap().len(), 120, "half a day fits on a screen");
}

#[tokio::test]
async fn api_docs_use_only_embedded_assets() {
    let site = Site::new();
    let page = site.page("/docs").await;
    assert!(!page.contains("//"), "the page loads external resources: {page}");
    assert!(page.contains("<code>GET /v1/runs</code>"), "the no-script table is missing: {page}");
    for (name, word) in [("swagger-ui.css", ".swagger-ui"), ("swagger-ui-bundle.js", "OpenAPI")] {
        let path = format!("/docs/{name}");
        assert!(page.contains(&path), "{page}");
        let response = site.open(Method::GET, &path, &[], "").await;
        assert_eq!(response.headers()["content-encoding"], "gzip");
        let tag = response.headers()["etag"].to_str().unwrap().to_owned();
        let bytes = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let text = unpacked(&bytes);
        assert!(text.contains(word), "{name}");
        let again = site.open(Method::GET, &path, &[("if-none-match", &tag)], "").await;
        assert_eq!(again.status(), 304);
    }
    site.get("/v1/openapi.json").await.is(200);
}
