//! Logical dates: range filters and sorting in the API, and time zones in the console.

use std::collections::BTreeSet;

use axum::http::Method;
use quorate_model::{DurationMs, RunId};
use serde_json::{Value, json};

use crate::site::{ONE, Site};

const PARIS: &str = "{name: paris, timezone: Europe/Paris, tasks: [{id: only, run: echo}]}";

/// Clocks in Paris go back on 2026-10-25, so that day has 25 hours and two times 02:30.
const AROUND_THE_LONG_DAY: [&str; 6] = [
    "2026-10-24T21:59:59Z",
    "2026-10-24T22:00:00Z",
    "2026-10-25T00:30:00Z",
    "2026-10-25T01:30:00Z",
    "2026-10-25T22:59:59Z",
    "2026-10-25T23:00:00Z",
];

const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

async fn start(site: &Site, source: &str, date: &str, team: &str) -> RunId {
    let body = json!({ "workflow": source, "logical_time": date, "labels": { "team": team } });
    site.post("/v1/runs", &body).await.is(201)["id"].as_str().unwrap().parse().unwrap()
}

/// Finishes a run after `seconds`.
fn finish(site: &Site, run: RunId, seconds: u64) {
    site.bare.pass(DurationMs(seconds * 1_000));
    site.bare.succeed(site.bare.worker(), run, 0, "{}");
}

fn archive(site: &Site) {
    site.bare.pass(DurationMs(60_000));
    site.bare.pass(DurationMs(0));
}

/// Creates three archived runs, a finished live run and two active runs.
///
/// | Index | 0 | 1 | 2 | 3 | 4 | 5 |
/// |---|---|---|---|---|---|---|
/// | Day of March | 5 | 1 | 3 | 2 | 3 | 4 |
/// | Seconds | 2 | 9 | 1 | 4 | | |
async fn mixed_runs(site: &Site) -> Vec<RunId> {
    let mut runs = Vec::new();
    for (at, (day, seconds)) in [(5, 2), (1, 9), (3, 1), (2, 4), (3, 0), (4, 0)].iter().enumerate()
    {
        site.bare.pass(DurationMs(1));
        let run = start(site, ONE, &format!("2026-03-0{day}"), ["a", "b"][at % 2]).await;
        if *seconds > 0 {
            finish(site, run, *seconds);
        }
        if at == 2 {
            archive(site);
        }
        runs.push(run);
    }
    assert_eq!(site.bare.live_runs(), 3);
    runs
}

fn ids(page: &Value) -> Vec<RunId> {
    let items = page["items"].as_array().unwrap();
    items.iter().map(|item| item["id"].as_str().unwrap().parse().unwrap()).collect()
}

/// Fetches all pages, calling `between` after each.
async fn walk(site: &Site, query: &str, between: impl Fn()) -> Vec<Vec<RunId>> {
    let (mut pages, mut token) = (Vec::new(), String::new());
    loop {
        let page = site.get(&format!("/v1/runs?{query}{token}")).await.is(200);
        pages.push(ids(&page));
        between();
        let Some(next) = page["next_page_token"].as_str() else { return pages };
        token = format!("&page_token={next}");
    }
}

fn pick(runs: &[RunId], indexes: &[usize]) -> Vec<RunId> {
    indexes.iter().map(|&at| runs[at]).collect()
}

#[tokio::test]
async fn sorts_and_filters_live_and_archived_runs_at_every_page_size() {
    let site = Site::new();
    let runs = mixed_runs(&site).await;
    let range = "logical_after=2026-03-02T00:00:00Z&logical_before=2026-03-05T00:00:00Z";
    let cases: [(&str, &[usize]); 15] = [
        ("order_by=-created_at", &[5, 4, 3, 2, 1, 0]),
        ("order_by=created_at", &[0, 1, 2, 3, 4, 5]),
        ("order_by=logical_time", &[1, 3, 2, 4, 5, 0]),
        ("order_by=-logical_time", &[0, 5, 4, 2, 3, 1]),
        ("order_by=duration", &[4, 5, 2, 0, 3, 1]),
        ("order_by=-duration", &[5, 4, 1, 3, 0, 2]),
        ("order_by=logical_time&label=team%3Da", &[2, 4, 0]),
        ("order_by=logical_time&state=succeeded&trigger=manual", &[1, 3, 2, 0]),
        ("order_by=-logical_time&state=running", &[5, 4]),
        ("order_by=logical_time&trigger=schedule", &[]),
        (range, &[5, 4, 3, 2]),
        (&format!("{range}&order_by=logical_time"), &[3, 2, 4, 5]),
        (&format!("{range}&label=team%3Da"), &[4, 2]),
        ("logical_after=2026-03-03T00:00:00.001Z", &[5, 0]),
        ("logical_before=2026-03-03T00:00:00.001Z", &[4, 3, 2, 1]),
    ];
    for (query, expected) in cases {
        for limit in [1, 2, 6] {
            let pages = walk(&site, &format!("{query}&limit={limit}"), || ()).await;
            assert_eq!(pages.concat(), pick(&runs, expected), "{query}, limit {limit}");
        }
        let counted = site.get(&format!("/v1/workflows/one/runs?{query}&count=true")).await.is(200);
        assert_eq!(counted["total"], expected.len(), "{query}");
    }
    let first = site.get("/v1/runs?order_by=duration&limit=1").await.is(200);
    let token = first["next_page_token"].as_str().unwrap();
    let other_order = format!("/v1/runs?order_by=logical_time&page_token={token}");
    site.get(&other_order).await.refused(400, "bad-page-token");
}

#[tokio::test]
async fn sorted_pages_miss_no_run_that_finishes_or_is_archived_in_between() {
    for order in ["logical_time", "duration", "-duration"] {
        let site = Site::new();
        let runs = mixed_runs(&site).await;
        let finish_all = || {
            if site.bare.live_runs() > 0 {
                finish(&site, runs[4], 0);
                finish(&site, runs[5], 0);
                archive(&site);
            }
        };
        let listed = walk(&site, &format!("order_by={order}&limit=1"), finish_all).await.concat();
        assert_eq!(BTreeSet::from_iter(&listed), BTreeSet::from_iter(&runs), "{order}");
        assert!(order != "logical_time" || listed.len() == runs.len(), "{listed:?}");
    }
}

#[tokio::test]
async fn scan_limits_give_a_page_token_or_an_error() {
    crate::site::allow_heavy_requests();
    let site = Site::new();
    let wanted = start(&site, ONE, "2026-03-01", "a").await;
    finish(&site, wanted, 1);
    let other = start(&site, ONE, "2026-03-02", "b").await;
    finish(&site, other, 1);
    archive(&site);
    site.bare.copy_archived(other, 10_000);
    for query in ["label=team%3Da", "label=team%3Da&order_by=-logical_time"] {
        assert_eq!(walk(&site, query, || ()).await, [vec![], vec![wanted]], "{query}");
    }
    let page = site.page("/runs?label=team%3Da").await;
    assert!(page.contains("No matches so far"), "{page}");
    assert_eq!(rows(&site.page(&next_link(&page).unwrap()).await), [wanted]);

    site.bare.copy_archived(other, 999_998);
    let range = "logical_before=2026-03-02T00:00:00Z";
    let pages = walk(&site, range, || ()).await;
    assert!(pages.len() > 1 && pages.concat() == [wanted], "{pages:?}");
    let sorted = site.get(&format!("/v1/runs?{range}&order_by=logical_time")).await;
    let problem = sorted.refused(400, "bad-query");
    assert!(problem["detail"].as_str().unwrap().contains("cannot sort 1,000,000"), "{problem}");
}

#[tokio::test]
async fn child_runs_of_a_parent_are_sorted() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/one", &[], ONE).await.is(201);
    let parent = site
        .start("{name: p, tasks: [{id: a, workflow: one}, {id: b, needs: a, workflow: one}]}")
        .await;
    site.bare.decide();
    let query = format!("parent={parent}&limit=1");
    let first = walk(&site, &query, || ()).await[0][0];
    finish(&site, first, 1);
    site.bare.decide();
    archive(&site);
    let newest_first = walk(&site, &query, || ()).await.concat();
    let oldest_first = walk(&site, &format!("{query}&order_by=created_at"), || ()).await.concat();
    assert_eq!(oldest_first, [first, newest_first[0]]);
}

/// Returns the runs in a page's table, in order.
fn rows(page: &str) -> Vec<RunId> {
    page.split("<tr id=\"run-").skip(1).map(|row| row[..36].parse().unwrap()).collect()
}

fn next_link(page: &str) -> Option<String> {
    let (_, link) = page.split_once("rel=\"next\" href=\"")?;
    Some(link.split('"').next()?.replace("&#38;", "&"))
}

async fn page_with(site: &Site, cookies: &str, path: &str) -> String {
    let page = site.send(Method::GET, path, &[("cookie", cookies)], "").await;
    assert_eq!(page.status, 200, "{}", page.text);
    page.text
}

/// Creates a run for each time around the clock change. The first four are archived.
async fn long_day(site: &Site) -> Vec<RunId> {
    let mut runs = Vec::new();
    for date in AROUND_THE_LONG_DAY {
        let run = start(site, PARIS, date, "a").await;
        finish(site, run, 1);
        runs.push(run);
        if runs.len() == 4 {
            archive(site);
        }
    }
    runs
}

#[tokio::test]
async fn date_range_covers_whole_days_in_the_time_zone_of_the_workflow_or_the_link() {
    let site = Site::new();
    let runs = long_day(&site).await;
    let (in_paris, in_utc) = ([1, 2, 3, 4], [2, 3, 4, 5]);
    for (cookies, query, expected, note) in [
        ("", "", in_paris, "in the time zone of each workflow."),
        ("zone=No%2FWhere", "", in_paris, "in the time zone of each workflow."),
        ("zone=Asia%2FTokyo", "&workflow=par", in_paris, "in the time zone of each workflow."),
        ("zone=Europe%2FParis", "&tz=UTC", in_utc, "in UTC."),
        ("", "&tz=Europe/Paris", in_paris, "in Europe/Paris."),
    ] {
        let path = format!("/runs?from=2026-10-25&to=2026-10-25&sort=logical_time{query}");
        let page = page_with(&site, cookies, &path).await;
        assert_eq!(rows(&page), pick(&runs, &expected), "{cookies} {query}");
        assert!(page.contains(&format!("both dates, {note}")), "{cookies} {query}: {page}");
    }
}

#[tokio::test]
async fn list_header_and_grid_show_logical_dates_in_the_time_zone_of_the_workflow() {
    let site = Site::new();
    let runs = long_day(&site).await;
    let late = start(&site, PARIS, "2026-10-20T00:00:00Z", "a").await;
    let header = format!("/runs/{}", runs[2]);
    let (summer, winter) = ("02:30+02:00", "02:30+01:00");
    for cookies in ["", "zone=workflow", "zone=Asia%2FKathmandu"] {
        let shown = |time: &str| format!(">2026-10-25 {time}</time> <small>Europe/Paris<");
        let list = page_with(&site, cookies, "/runs").await;
        assert!(list.contains(&shown(summer)) && list.contains(&shown(winter)), "{list}");
        let page = page_with(&site, cookies, &header).await;
        assert!(page.contains(&shown(summer)), "{page}");
    }
    let page = page_with(&site, "", "/workflows/paris").await;
    let (_, axis) =
        page.split_once("Logical date<br>Europe/Paris").unwrap_or_else(|| panic!("{page}"));
    let (axis, _) = axis.split_once("</thead>").unwrap();
    let labels: Vec<_> = axis.split("</time>").filter_map(|part| part.rsplit('>').next()).collect();
    let expected = [
        "Oct 20 02:00",
        "Oct 24 23:59",
        "Oct 25 00:00",
        "Oct 25 02:30+02:00",
        "Oct 25 02:30+01:00",
    ];
    assert_eq!(labels[..5], expected);
    assert!(axis.split("<time").next().unwrap().contains(&late.to_string()), "{axis}");
}

#[tokio::test]
async fn one_day_selects_each_run_in_its_own_time_zone() {
    let site = Site::new();
    let mut runs = Vec::new();
    for (source, hour) in [(PARIS, "01T23"), (ONE, "01T23"), (PARIS, "02T23"), (ONE, "02T23")] {
        runs.push(start(&site, source, &format!("2026-03-{hour}:30:00Z"), "a").await);
    }
    let query = "logical_from=2026-03-02&logical_to=2026-03-02&order_by=logical_time";
    assert_eq!(ids(&site.get(&format!("/v1/runs?{query}")).await.is(200)), pick(&runs, &[0, 3]));
    runs.iter().for_each(|&run| finish(&site, run, 1));
    archive(&site);
    assert_eq!(ids(&site.get(&format!("/v1/runs?{query}")).await.is(200)), pick(&runs, &[0, 3]));
    let preview =
        site.page("/runs/bulk?action=delete&of=filter&from=2026-03-02&to=2026-03-02").await;
    for text in ["Delete 2 runs", "2026-03-02 00:30 Europe/Paris", "2026-03-02 23:30 UTC"] {
        assert!(preview.contains(text), "{preview}");
    }
    site.get("/v1/runs?logical_to=2026-03-02T10:00").await.refused(400, "bad-query");
}

#[tokio::test]
async fn time_switch_sets_cookies_that_make_times_absolute() {
    let site = Site::new();
    site.start(PARIS).await;
    let form = "zone=workflow&times=absolute&back=%2Fruns%3Fstate%3Dfailed";
    let saved = site.send(Method::POST, "/time", &[FORM], form).await;
    assert_eq!(saved.header("location"), Some("/runs?state=failed"));
    let set = saved.headers.get_all("set-cookie").iter().map(|value| value.to_str().unwrap());
    let cookies: Vec<_> = set.filter_map(|cookie| cookie.split(';').next()).collect();
    let page = page_with(&site, &cookies.join("; "), "/runs").await;
    assert!(
        page.contains(">2026-11-20 10:30:00 CET</time>") && !page.contains("\"ago\""),
        "{page}"
    );
    let page = page_with(&site, "zone=workflow", "/runs").await;
    assert!(page.contains("title=\"2026-11-20 10:30:00 CET\""), "{page}");
    let refused = site.send(Method::POST, "/time", &[FORM], "zone=Mars").await;
    assert_eq!((refused.status.as_u16(), refused.header("set-cookie")), (400, None));
    assert!(refused.text.contains("unknown time zone"), "{}", refused.text);
}

#[tokio::test]
async fn next_page_keeps_the_filters_and_the_order() {
    let site = Site::new();
    let mut expected = Vec::new();
    for minute in (0..55).rev() {
        let date = format!("2026-03-01T23:{minute:02}:00Z");
        expected.insert(0, start(&site, ONE, &date, ["a", "b"][minute % 2]).await);
    }
    start(&site, ONE, "2026-03-01T23:59:00Z", "c").await;
    start(&site, ONE, "2026-03-02T23:00:00Z", "a").await;
    let path = "/runs?label=team%3Da&label=team%3Db&label=&trigger=manual&from=2026-03-02&\
                to=2026-03-02&tz=Europe%2FParis&sort=logical_time";
    let first = site.page(path).await;
    let second = site.page(&next_link(&first).unwrap()).await;
    assert_eq!([rows(&first), rows(&second)].concat(), expected);
    assert_eq!(next_link(&second), None);
    for kept in [
        "name=\"label\" value=\"team=b\"",
        "<option value=\"manual\" selected>manual",
        "value=\"logical_time\" selected",
        "type=\"date\" name=\"from\" value=\"2026-03-02\"",
        "name=\"tz\" value=\"Europe/Paris\"",
        "class=\"date\" aria-sort=\"ascending\"",
        "sort=-logical_time\">Logical date",
    ] {
        assert!(second.contains(kept), "{kept}: {second}");
    }
}

#[tokio::test]
async fn invalid_filter_shows_its_error_and_no_runs() {
    let site = Site::new();
    site.start(ONE).await;
    for (query, error) in [
        ("from=2026-02-30", "invalid date"),
        ("to=%3Cb%3E", "&#60;b&#62;"),
        ("from=2026-03-02&to=2026-03-01", "after its end"),
        ("tz=Mars", "unknown time zone"),
        ("sort=name", "invalid sort order"),
        ("trigger=cron", "must be one of"),
        ("label=team", "NAME=VALUE"),
        ("state=failed&state=running", "must not be repeated"),
        ("workflow=a+b", "parameter workflow"),
    ] {
        let page = site.page(&format!("/runs?{query}")).await;
        let (_, fault) = page.split_once("class=\"fault\"").unwrap_or_else(|| panic!("{query}"));
        assert!(fault.contains(error) && rows(&page).is_empty(), "{query}: {fault}");
    }
}
