//! Previews on the task page, and the history of numbers.

use std::fs;

use quorate_test_support::skip::{missing, skipped};
use serde_json::{Value, json};

use super::layout::{faults, resize};
use super::setup;
use crate::browser::Browser;
use crate::shop::{MARKUP, Shop};
use crate::user::Running;

const SECRET: &str = "s3cret-of-the-shop";

/// A PNG file of 2 x 1 pixels.
const PICTURE: &str = "iVBORw0KGgoAAAANSUhEUgAAAAIAAAABCAIAAAB7QOjdAAAADUlEQVR4nGP4zwAE/wEHAAH/4iOeWQAAAABJRU5ErkJggg==";

const FRAMES: &str = r#"import numpy as np, pandas as pd, polars as pl, pyarrow as pa
from quorate import task, workflow

@task(shell="PYTHON")
def make() -> pd.DataFrame:
    days = pd.date_range("2024-03-27", periods=1500, name="day")
    columns = {"订单": np.arange(1500), 7: pd.Categorical(["<b>x</b>", None] * 750)}
    return pd.DataFrame(columns, index=days)

@task(shell="PYTHON")
def split(frame: pd.DataFrame):
    return {"polars": pl.DataFrame({"a": [0.1, None]}, {"a": pl.Float32}), "arrow": [pa.table({"b": ["c"]})], "one": pd.Series([5], [2024])}

@workflow
def frames():
    split(make())
"#;

fn texts(browser: &Browser, css: &str) -> Value {
    browser.value(&format!("[...document.querySelectorAll({css:?})].map(it => it.textContent)"))
}

/// Checks the open page in both themes and at all widths, and saves screenshots, also in Chinese.
fn inspect(browser: &Browser, name: &str) {
    assert_eq!(faults(browser), [""; 0]);
    for (language, width) in [("zh-CN", 1_280), ("en", 390)] {
        resize(browser, 1_280);
        browser.click("#language button");
        browser.until(&format!("document.documentElement.lang == '{language}'"));
        browser.screenshot(&format!("{name}-{language}"));
        resize(browser, width);
    }
    assert_eq!(browser.value("document.documentElement.scrollWidth <= innerWidth"), true);
    browser.screenshot(&format!("{name}-phone"));
    resize(browser, 1_280);
    assert_eq!(browser.check_both_themes(name), [""; 0]);
}

#[test]
fn dip_in_the_plot_leads_to_its_preview_and_to_the_repair_of_its_date() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let shop = Shop::new(&user);
    let apply = |fault: &str| {
        let script = format!(
            "count=$((1190 + 10#${{DAY: -2}})); {fault}\n\
             (echo id,客户,day; seq -f '%g,{MARKUP},'$DAY $count) > orders.csv\n\
             echo ::output revenue=$count.5; echo ::output code=007"
        );
        let load =
            json!({"id": "load", "needs": "first", "run": script, "artifacts": "orders.csv"});
        shop.apply("orders", json!({"tasks": [{"id": "first", "run": "echo ::output n=1"}, load]}));
    };
    apply("[ $DAY != 2024-03-27 ] || count=120");
    let runs: Vec<_> =
        (22..=29).map(|day| shop.submit("orders", &format!("2024-03-{day}"), 0)).collect();
    let page = format!("{}/workflows/shop::orders/numbers", server.url);
    browser.open(&page);
    assert_eq!(
        texts(&browser, ".plot b"),
        json!(["first · n", "load · Row count", "load · revenue"])
    );
    inspect(&browser, "numbers");

    let points = "[...document.querySelectorAll('[data-task=load][data-output=\"\"] circle')]";
    let lowest =
        format!("{points}.reduce((a, b) => b.cy.baseVal.value > a.cy.baseVal.value ? b : a)");
    browser.value(&format!("{lowest}.previousElementSibling.id = 'dip'"));
    browser.click("#dip");
    browser.until(&format!("location.pathname == '/runs/{}/tasks/load'", runs[5]));
    assert!(browser.text("#results summary").contains("120 rows · 3 columns"));
    assert_eq!(texts(&browser, "#results th"), json!(["id", "客户", "day"]));
    assert_eq!(texts(&browser, "#results tr:first-child td"), json!(["1", MARKUP, "2024-03-27"]));
    assert_eq!(texts(&browser, "#results img"), json!([]));
    inspect(&browser, "preview");

    apply("");
    browser.click("#repair-date");
    browser.until("document.querySelector('.confirm button')?.innerText == 'Repair 1 date'");
    browser.click(".confirm button");
    browser.until("location.pathname.endsWith('orders')");
    browser.open(&format!("{page}?task=load"));
    browser.until(
        "document.querySelector('#values tr:nth-child(3)')?.innerText.includes('1,217.5') == true",
    );
    let row = texts(&browser, "#values tr:nth-child(3) td");
    assert_eq!(row, json!(["2024-03-27 02:00", "succeeded", "1,217", "1,217.5"]));

    let listed = shop.quorate("dates orders --numbers --from 2024-03-27 --to 2024-03-27 -o json");
    let listed: Value = serde_json::from_str(&listed.exits(0).out).unwrap();
    let numbers = listed["items"][0]["numbers"].as_array().unwrap();
    let seen = numbers.iter().map(|it| json!([it["output"], it["value"], it["run"] == runs[5]]));
    assert_eq!(
        Value::from_iter(seen),
        json!([["n", 1, true], [null, 1217, false], ["revenue", 1217.5, false]])
    );
    shop.quorate("dates orders --numbers --task load --limit 1").exits(0).prints("1219.5");
    assert!(shop.quorate("dates orders --numbers --task lode").err.contains("has no task lode"));
}

#[test]
fn files_and_queries_are_shown_masked_unless_previews_are_off() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let shop = Shop::new(&user);
    user.run_with_stdin("quorate --namespace shop secret set KEY", SECRET).exits(0);
    shop.quorate("connection set db sqlite::memory:").exits(0);
    let script = format!(
        "printf 'key\\n%s\\n' $KEY > a.csv; echo '{{\"z\": \"'$KEY'\", \"a\": [1]}}' > b.json\n\
         printf '# Report\\n**%s** {MARKUP}\\n\\na|b\\n-|-\\n1|2' x$KEY. > c.md\n\
         echo {PICTURE} | base64 -d > 'd 图#1.png'; echo '<svg/>' > e.svg"
    );
    let files = json!({"id": "files", "run": script, "secrets": ["KEY"], "artifacts": "*"});
    let off = json!({"id": "off", "run": "seq 3 > a.csv", "artifacts": "a.csv", "previews": false});
    let query = "with recursive n(z) as (select 1 union all select z + 1 from n where z < 30) \
                 select z, null as a, '<b>订单</b>' as m from n";
    let query = json!({"id": "query", "sql": {"connection": "db", "query": query}});
    let change = "create table t (a); insert into t values (1), (2)";
    let change = json!({"id": "change", "sql": {"connection": "db", "query": change}});
    shop.apply("report", json!({"tasks": [files, off, query, change]}));
    let run = shop.submit("report", "2024-03-27", 0);
    let open = |task: &str| browser.open(&format!("{}/runs/{run}/tasks/{task}", server.url));

    open("files");
    assert_eq!(
        texts(&browser, "#results summary b"),
        json!(["a.csv", "b.json", "c.md", "d 图#1.png"])
    );
    assert_eq!(browser.text("#result-0 td"), "***");
    assert_eq!(browser.text("#result-1 pre"), "{\n  \"z\": \"***\",\n  \"a\": [\n    1\n  ]\n}");
    assert!(browser.text("#result-2 .markdown").contains(MARKUP));
    assert_eq!(browser.text("#result-2 h3"), "Report");
    assert!(!browser.text("main").contains(SECRET));
    browser.value("document.querySelector('#results img').scrollIntoView()");
    browser.until("document.querySelector('#results img').naturalWidth == 2");
    inspect(&browser, "files");

    open("query");
    assert!(browser.text("#results summary").contains("30 rows · 3 columns"));
    assert_eq!(texts(&browser, "#results tr:first-child td"), json!(["1", "null", "<b>订单</b>"]));
    open("off");
    assert_eq!(texts(&browser, "#results"), json!([]));
    browser.open(&format!("{}/runs/{run}/data", server.url));
    assert!(!browser.text("main").contains("previews"));
    browser.open(&format!("{}/workflows/shop::report/numbers", server.url));
    assert_eq!(
        texts(&browser, ".plot title"),
        json!([1, 30, 2].map(|it| format!("2024-03-27 02:00: {it}")))
    );
}

#[test]
fn data_frames_have_their_labels_and_types() {
    let variable = "QUORATE_TEST_DATA_PYTHON";
    let python = std::env::var(variable).ok().filter(|path| fs::exists(path).unwrap_or(false));
    let Some(python) = python.or_else(|| missing(variable)) else { return skipped() };
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.file("frames.quorate.py", &FRAMES.replace("PYTHON", &python));
    let mut submit = user.command(&format!("quorate submit {file} --wait"));
    let run = Running::of(submit.env("QUORATE_PYTHON", &python)).ends().exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/make", server.url));
    assert_eq!(browser.text("#results summary"), "Result 1,500 rows · 3 columns");
    assert_eq!(texts(&browser, "#results th:not(:first-child)"), json!(["订单int64", "7category"]));
    assert_eq!(
        texts(&browser, "#results tr:nth-child(2) td"),
        json!(["2024-03-28 00:00:00", "1", "null"])
    );
    inspect(&browser, "frame");
    browser.open(&format!("{}/runs/{run}/tasks/split", server.url));
    let names = ["result['polars']", "result['arrow'][0]", "result['one']"];
    assert_eq!(texts(&browser, "#results summary b"), json!(names));
    assert_eq!(texts(&browser, "#results td"), json!(["0.1", "null", "c", "2024", "5"]));
}
