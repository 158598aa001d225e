//! Looks for overlapping and clipped text.
//!
//! With `CI_ARTIFACTS` set, the long test saves a screenshot of each page in each look.

use quorate_test_support::skip::skipped;
use serde_json::json;

use crate::accessibility::{IS_READY, PAGES, seed};
use crate::browser::Browser;
use crate::setup;
use crate::shop::Shop;
use crate::user::User;

const WIDTHS: [u32; 3] = [1_440, 1_024, 390];

pub(crate) fn resize(browser: &Browser, width: u32) {
    let size = json!({"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": false});
    browser.command("Emulation.setDeviceMetricsOverride", &size);
}

/// Lists the faults of the open page at each width, and leaves it at the first.
pub(crate) fn faults(browser: &Browser) -> Vec<String> {
    browser.command("Runtime.evaluate", &json!({"expression": include_str!("overlap.js")}));
    let page = browser.url();
    let at = |&width: &u32| {
        resize(browser, width);
        let found = browser.value("layoutFaults()");
        let found = found.as_array().unwrap().iter();
        found.map(|fault| format!("{page} at {width}: {fault}")).collect::<Vec<_>>()
    };
    WIDTHS.iter().rev().flat_map(at).collect()
}

#[test]
fn check_finds_overlapping_touching_and_clipped_text() {
    let Some(browser) = Browser::start() else { return skipped() };
    browser.open(
        "data:text/html,<p>under<b style='margin-left:-20px'>over</b><p style='width:9px;overflow:hidden'>\
         clipped<p style='width:9px;overflow:auto'>scrolls</p><table class=rows cellspacing=0><td>1.8s<td>Got</table>",
    );
    let found = faults(&browser);
    let found: Vec<_> =
        found.iter().filter_map(|it| it.split_once(" at 390: ")).map(|it| it.1).collect();
    assert_eq!(
        found,
        [r#""cut off: clipped""#, r#""overlap: under | over""#, r#""overlap: 1.8s | Got""#]
    );
}

/// Stores 40 workflows of two teams, and runs most of them.
fn add_workflows(user: &User) {
    let subjects = [
        "orders",
        "customer_lifetime_value_by_acquisition_channel",
        "库存周转日报",
        "ads",
        "fx-rates",
    ];
    let zones = ["Asia/Shanghai", "America/Argentina/Buenos_Aires", "Europe/Paris", "UTC"];
    user.run("quorate namespace create marketing-analytics").exits(0);
    for at in 0..40 {
        let name =
            format!("{}_{}", ["ingest", "clean", "report", "export"][at % 4], subjects[at % 5]);
        let error = "psycopg2.errors.UndefinedColumn: column orders.discount_code_normalized does not exist";
        let script =
            if at % 7 == 0 { format!("echo {error} >&2; exit 1") } else { "echo done".to_owned() };
        let text = json!({
            "name": name, "timezone": zones[at % 4], "labels": {"team": "data-platform"},
            "description": format!("Loads `{name}` into the **warehouse**.\n\n- Ask the data team."),
            "schedule": format!("{at} 2 29 2 *"),
            "tasks": [{"id": "extract", "noop": true}, {"id": "load_into_warehouse", "needs": "extract", "run": script}],
        });
        let quorate = format!("quorate --namespace {}", ["shop", "marketing-analytics"][at / 20]);
        user.run(&format!("{quorate} apply -f {}", user.file("one.yaml", &text.to_string())))
            .exits(0);
        if at % 3 != 2 {
            user.run(&format!("{quorate} submit {name} --logical-time 2024-03-27T02:00")).exits(0);
        }
    }
}

#[test]
#[ignore = "long"]
fn no_page_has_overlapping_or_clipped_text() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let (runs, shop) = (seed(&user), Shop::new(&user));
    add_workflows(&user);
    let fill =
        |page: &&str| runs.iter().fold((*page).to_owned(), |path, run| path.replace(run.0, &run.1));
    let mut pages: Vec<String> = PAGES.iter().map(fill).collect();
    pages.extend(shop.sample_pages());
    let mut found = Vec::new();
    for language in ["en", "zh-CN"] {
        let agent = json!({"userAgent": "Chromium", "acceptLanguage": language});
        browser.command("Emulation.setUserAgentOverride", &agent);
        for (at, page) in pages.iter().enumerate() {
            browser.open(&format!("{}{page}", server.url));
            browser.until(IS_READY);
            found.extend(faults(&browser));
            if std::env::var_os("CI_ARTIFACTS").is_some() {
                screenshots(&browser, &format!("layout-{at:02}-{language}"));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

fn screenshots(browser: &Browser, name: &str) {
    for (theme, width) in [("dark", 1_440), ("light", 390), ("light", 1_440)] {
        let prefers = json!([{"name": "prefers-color-scheme", "value": theme}]);
        browser.command("Emulation.setEmulatedMedia", &json!({ "features": prefers }));
        resize(browser, width);
        browser.screenshot(&format!("{name}-{theme}-{width}"));
    }
}
