//! The way from an alert to the cause of a failure, and to the repair of the right date.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use quorate_test_support::skip::{missing, skipped};
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::layout::{faults, resize};
use crate::setup;
use crate::shop::{BAD_DATE, MARKUP, Shop};
use crate::user::{Server, User, until};

/// Lets the tasks of a namespace write the ledger, and find the test's programs.
const SHARED_FILES: [&str; 2] = ["--isolation", "none"];

const DAG: &str = r#"
"""
### Orders
Loads **orders** by region.
"""
import os, pendulum
from airflow.sdk import DAG, Variable, get_current_context, task

start = pendulum.datetime(2024, 1, 1, tz="Asia/Shanghai")
with DAG("orders", start_date=start, schedule="0 2 * * *", doc_md=__doc__):
    @task(owner="ann", map_index_template="{{ region }}")
    def extract(region, query, key, logical_date=None):
        get_current_context()["region"] = region
        day = logical_date.in_timezone("Asia/Shanghai").to_date_string()
        print(day, region, file=open("FOLDER/ledger", "a"))
        if region == "us" and not os.path.exists("FOLDER/fixed"):
            raise KeyError("no rate for USD")

    extract.partial(query="select '{{ dag.dag_id }}'", key="{{ var.value.api_key }}").expand(region=["eu", "us"])
"#;

/// Starts a server that saves each alert to the file `alerts`, and a browser in New York.
fn start(path: Option<&PathBuf>) -> Option<(Browser, User, Server)> {
    let (browser, mut user) = (Browser::start()?, User::new());
    let script =
        user.file("keep", &format!("#!/bin/sh\ncat > {}/alerts\n", user.home.path().display()));
    fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
    let folder = user.home.path().display().to_string();
    let first = path.and_then(|program| program.parent()).map(|it| format!("{}:", it.display()));
    let path = first.unwrap_or_default() + &std::env::var("PATH").unwrap();
    let env = [("PATH", path.as_str()), ("DO_NOT_TRACK", "1")];
    let server = Server::start_in(
        &mut user,
        &[&SHARED_FILES[..], &["--alert-scripts", &folder]].concat(),
        &env,
    );
    browser.command("Emulation.setTimezoneOverride", &json!({"timezoneId": "America/New_York"}));
    resize(&browser, 1_440);
    Some((browser, user, server))
}

fn program(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable)
        .map(PathBuf::from)
        .filter(|it| it.exists())
        .or_else(|| missing(variable))
}

fn shop(user: &User) -> Shop<'_> {
    let shop = Shop::new(user);
    shop.quorate("channel set ops script program=keep --when failure --every 1s").exits(0);
    shop
}

fn is_on_first_screen(browser: &Browser, css: &str, text: &str) {
    browser.until(&format!(
        "[...document.querySelectorAll({css:?})].some(it => it.innerText.includes({text:?}) && \
         it.getBoundingClientRect().top >= 0 && it.getBoundingClientRect().bottom <= innerHeight)"
    ));
}

/// Lets a workflow fail, opens the link of its alert, and then the log.
fn follow_alert(
    browser: &Browser,
    user: &User,
    shop: &Shop<'_>,
    name: &str,
    error: &str,
) -> String {
    let run = shop.submit(name, BAD_DATE, 3);
    let alert = until("the alert arrives", || {
        let message: Value =
            serde_json::from_slice(&fs::read(user.home.path().join("alerts")).ok()?).ok()?;
        Some(message["alerts"][0].clone()).filter(|alert| alert["run"] == run.as_str())
    });
    let text = alert["text"].as_str().unwrap();
    assert!(
        text.contains(error) && text.contains("2024-03-27T02:00:00+08:00 Asia/Shanghai"),
        "{text}"
    );
    browser.open(alert["url"].as_str().unwrap());
    is_on_first_screen(browser, "#cause", error);
    is_on_first_screen(browser, ".facts", "2024-03-27 02:00 Asia/Shanghai");
    assert_eq!(faults(browser), [""; 0]);
    browser.screenshot(&format!("alert-{name}"));
    browser.click("#cause a");
    is_on_first_screen(browser, ".log li:target", error);
    run
}

/// Repairs from the open page, and returns the lines that the repair adds to the ledger.
fn repair(browser: &Browser, shop: &Shop<'_>, name: &str) -> String {
    shop.write("fixed", "");
    let ledger = shop.write("ledger", "");
    browser.click("#repair-date");
    assert!(browser.text("#plan").contains("2024-03-27 02:00 Asia/Shanghai"));
    browser.click(".confirm button");
    browser.until("!!document.querySelector('.grid')");
    assert_eq!(browser.text("h1"), name);
    let column = ".grid th[data-date^='2024-03-26T18']";
    assert_eq!(browser.text(&format!("{column} time")), "Mar 27");
    until("the date is repaired", || {
        let dates = shop.quorate(&format!("dates {name} --from {BAD_DATE} --to {BAD_DATE}"));
        dates.out.contains("succeeded").then_some(())
    });
    fs::read_to_string(ledger).unwrap()
}

fn cells(browser: &Browser, css: &str) -> Value {
    browser
        .value(&format!("[...document.querySelectorAll({css:?})].map(it => it.textContent.trim())"))
}

fn is_inert(browser: &Browser) {
    assert!(browser.text("main").contains(MARKUP));
    assert_eq!(cells(browser, "main img, main [href^=javascript]"), json!([]));
    assert_eq!(faults(browser), [""; 0]);
}

#[test]
fn alert_leads_to_a_failed_item_and_repair_reruns_its_date() {
    let Some((browser, user, server)) = start(None) else { return skipped() };
    let (shop, error) = (shop(&user), "KeyError: no rate for USD");
    shop.apply_loop();
    shop.submit("regions", "2024-03-26", 0);
    let run = follow_alert(&browser, &user, &shop, "regions", error);
    assert!(browser.text("h1").starts_with("us "));
    let item = browser.url();

    browser.click(".crumbs a[href$='/tasks/extract']");
    browser.until("!!document.querySelector('#nested')");
    assert_eq!(cells(&browser, "#nested .name"), json!(["us", MARKUP, "eu"]));
    is_on_first_screen(&browser, "#nested .error", error);
    is_inert(&browser);
    browser.open(&format!("{}/workflows/shop::regions", server.url));
    assert_eq!(
        cells(&browser, ".markdown :is(strong, h4, a)"),
        json!(["orders", "Runbook", "the wiki"])
    );
    is_inert(&browser);

    // The first page shows the failures of every namespace, and one click selects one.
    browser.open(&server.url);
    is_on_first_screen(&browser, "#recent-failures tr", &format!("us: exit code 4: {error}"));
    assert_eq!(browser.text("#recent-failures a.row"), "shop::regions");
    browser.click("#switcher a[href$='=shop']");
    browser.until("document.querySelector('#recent-failures a.row')?.innerText == 'regions'");
    for command in ["why", "describe"] {
        shop.quorate(&format!("{command} {run}"))
            .prints(&format!("(item us): exit code 4: {error}"));
    }
    for command in ["ls --state failed", "dates regions --state failed"] {
        shop.quorate(command).prints(" 0/2 ").prints(BAD_DATE);
    }

    browser.open(&item);
    assert!(repair(&browser, &shop, "regions").lines().all(|line| line.starts_with(BAD_DATE)));
}

#[test]
fn alert_leads_through_sub_workflows_and_repair_reruns_the_outermost_date() {
    let Some((browser, user, server)) = start(None) else { return skipped() };
    let (shop, error) = (shop(&user), "KeyError: no rate for USD");
    shop.apply_loop();
    let run = follow_alert(&browser, &user, &shop, "parent", error);
    let item = browser.url();
    browser.open(&format!("{}/runs/{run}", server.url));
    is_on_first_screen(&browser, ".failure .log", error);
    browser.click(".failure h2 a");
    is_on_first_screen(&browser, "#item-sales", error);
    browser.open(&item);
    assert!(repair(&browser, &shop, "parent").contains("2024-03-27 us\n"));
}

#[test]
fn long_loop_lists_each_item_once_and_a_retry_keeps_those_that_succeeded() {
    let Some((browser, user, server)) = start(None) else { return skipped() };
    let shop = Shop::new(&user);
    let (ledger, fixed) = (shop.write("ledger", ""), shop.path("fixed"));
    let script = format!(
        "echo $N >> {ledger}; echo \"::label n$N\"; [ $N != 55 -o -e {} ]",
        fixed.display()
    );
    let items = json!({"items": "${{ range(60) | list }}"});
    shop.apply("many", json!({"tasks": [{"id": "a", "for_each": items, "env": {"N": "${{ item }}"}, "run": script}]}));
    let run = shop.submit("many", BAD_DATE, 3);
    let page = format!("{}/runs/{run}/tasks/a", server.url);
    browser.open(&page);
    let mut seen = cells(&browser, "#nested .name").as_array().unwrap().clone();
    browser.click("#nested [rel=next]");
    browser.until("location.search.includes('items=') && document.readyState == 'complete'");
    seen.extend(cells(&browser, "#nested .name").as_array().unwrap().clone());
    let expected = [55].into_iter().chain((0..60).filter(|&at| at != 55));
    assert_eq!(seen, expected.map(|at| json!(format!("n{at}"))).collect::<Vec<_>>());

    shop.write("fixed", "");
    shop.write("ledger", "");
    browser.open(&page);
    browser.click("#nested a[href$='/retry']");
    browser.click(".confirm button");
    browser.until("document.querySelector('#row-a .state')?.dataset.state == 'succeeded'");
    assert_eq!(fs::read_to_string(ledger).unwrap(), "55\n");
}

#[test]
fn large_dbt_project_is_drawn_around_its_failure_and_its_sql_is_inert() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let shop = Shop::new(&user);
    shop.apply_models(200);
    let [_, run] = ["2024-03-26", BAD_DATE].map(|day| shop.submit("marts", day, 0));
    browser.open(&format!("{}/runs/{run}/tasks/dbt", server.url));
    assert_eq!(faults(&browser), [""; 0]);
    browser.click(".tabs [data-key=m]");
    browser.until("document.querySelector('.graph [aria-current]')?.dataset.state == 'failed'");
    assert_eq!(browser.value("document.querySelectorAll('.graph a').length"), 40);
    browser.click("#nodes tbody tr:nth-child(3) a");
    browser.until("!!document.querySelector('#sql pre')");
    assert_eq!(browser.text("#sql pre"), format!("select '{MARKUP}' -- 1"));
    assert!(browser.text("#model").contains("1200 rows"));
    assert_eq!(
        cells(&browser, "#model-runs time"),
        json!(["2024-03-27 02:00", "2024-03-26 02:00"])
    );
    is_inert(&browser);
}

#[test]
#[ignore = "long"]
fn alert_leads_to_a_failed_dbt_test_and_repair_reruns_its_date() {
    let Some(dbt) = program("QUORATE_TEST_DBT") else { return skipped() };
    let Some((browser, user, _server)) = start(Some(&dbt)) else { return skipped() };
    let shop = shop(&user);
    let output = json!({"type": "duckdb", "path": shop.path("shop.duckdb")});
    shop.write(
        "p/profiles.yml",
        &json!({"p": {"target": "t", "outputs": {"t": output}}}).to_string(),
    );
    shop.write(
        "p/dbt_project.yml",
        "{name: p, profile: p, flags: {send_anonymous_usage_stats: false}}",
    );
    shop.write("p/seeds/raw.csv", "amount\n5\n7\n");
    shop.write(
        "p/models/orders.sql",
        "select amount, '{{ var('day') }}' as day from {{ ref('raw') }}",
    );
    let fixed = shop.path("fixed").display().to_string();
    let test = format!("from {{{{ ref('orders') }}}} where not exists (from glob('{fixed}'))");
    shop.write("p/tests/no_refunds.sql", &test);
    let with = json!({"project_dir": "p", "profiles_dir": "p", "vars": {"day": "${{ ds }}"}});
    let artifacts = ["p/target/run_results.json", "p/target/manifest.json"];
    let build = json!({"id": "build", "uses": "dbt", "with": with, "artifacts": artifacts});
    let note = json!({"id": "note", "needs": "build", "run": format!("echo $DAY >> {}", shop.path("ledger").display())});
    shop.apply("marts", json!({"files": ["p"], "tasks": [build, note]}));
    follow_alert(&browser, &user, &shop, "marts", "test.p.no_refunds: Got 2 results");

    browser.click(".tabs [data-key=m]");
    browser.until("!!document.querySelector('#model')");
    let boxes = json!(["test · failed", "seed · succeeded · 2 rows", "model · succeeded"]);
    assert_eq!(cells(&browser, ".graph .kind"), boxes);
    assert_eq!(browser.value("document.querySelectorAll('.graph > path').length"), 2);
    browser.screenshot("dbt-models");
    browser.click(".graph [id$='p.orders']");
    browser
        .until("document.querySelector('#sql')?.innerText.includes(`'2024-03-27' as day`) == true");
    assert_eq!(repair(&browser, &shop, "marts"), "2024-03-27\n");
}

#[test]
#[ignore = "long"]
fn alert_leads_to_a_failed_airflow_task_and_repair_reruns_its_date() {
    let Some(python) = program("QUORATE_TEST_AIRFLOW") else { return skipped() };
    let Some((browser, user, server)) = start(Some(&python)) else { return skipped() };
    let (shop, secret) = (shop(&user), "s3cret-of-the-shop");
    let folder = shop.path("").display().to_string();
    shop.write("dags/sales team/orders.py", &DAG.replace("FOLDER/", &folder));
    let variables = shop.write("v.json", &json!({"api_key": secret}).to_string());
    shop.quorate(&format!("airflow import --variables {variables}")).exits(0);
    shop.quorate(&format!("airflow apply {folder}dags --python {}", python.display())).exits(0);
    follow_alert(&browser, &user, &shop, "orders", "no rate for USD");
    assert!(browser.text("h1").starts_with("us "));
    let (item, details) = (browser.url(), browser.text("#details"));
    for text in ["@task", "ann", "select 'orders'", "***"] {
        assert!(details.contains(text), "{details}");
    }
    assert!(!browser.text("main").contains(secret));
    browser.click(".crumbs a[href$='/tasks/extract']");
    browser.until("!!document.querySelector('#nested')");
    assert_eq!(cells(&browser, "#nested .name"), json!(["us", "eu"]));

    let workflow = format!("{}/workflows/shop::orders", server.url);
    browser.open(&workflow);
    assert_eq!(cells(&browser, ".markdown :is(h5, strong)"), json!(["Orders", "orders"]));
    browser.click(".tabs [data-key=e]");
    assert!(browser.text("pre.source").contains("def extract("));
    browser.screenshot("airflow-source");
    browser.open(&format!("{workflow}/files"));
    assert_eq!(cells(&browser, ".list a"), json!(["sales team/orders.py"]));
    browser.open(&item);
    assert!(repair(&browser, &shop, "orders").contains("2024-03-27 us\n"));
}
