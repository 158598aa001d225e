//! Golden tests of console pages, and tests of search and filters.

use std::path::Path;
use std::sync::LazyLock;

use quorate_api::channel::AlertPayload;
use quorate_model::{AlertKind, Notification, Outcome, Subject, TaskId, UnixMs};
use quorate_test_exchange::mask::mask;
use regex::Regex;

use crate::console::{asking, failed};
use crate::site::{CHAIN, ONE, Site};

/// Extracts the main content of a page, masking IDs and everything that depends on timing.
fn main_of(page: &str) -> String {
    static BARS: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#" (x|y|width|height|rx)="[0-9.]+%?""#).unwrap());
    // Mask short IDs before numbers, because an ID may consist only of digits.
    static ENDS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"([> ])[0-9a-f]{8}<").unwrap());
    static AGES: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(>)[^<>]+(</time>)|\b(?:\d+[hms]){2}\b").unwrap());
    let (_, main) = page.split_once("<main id=\"main\" tabindex=\"-1\">").unwrap();
    let (main, _) = main.split_once("</main>").unwrap();
    let masked = AGES.replace_all(main, "$1<span>$2");
    let masked = ENDS.replace_all(&masked, "$1<end><");
    let masked = mask(&BARS.replace_all(&masked, ""));
    let lines = masked.lines().filter(|line| !line.trim().is_empty());
    lines.map(|line| format!("{line}\n")).collect()
}

#[tokio::test]
async fn pages_match_the_golden_file() {
    let site = Site::new();
    site.put_yaml("/v1/workflows/chain", &[], CHAIN).await.is(201);
    let run = site.finish(ONE).await;
    let bad = failed(&site).await;
    asking(&site).await;
    let mut written = String::new();
    for (name, path) in [
        ("home", "/".to_owned()),
        ("a run", format!("/runs/{run}")),
        ("a run that failed", format!("/runs/{bad}")),
        ("its logs", format!("/runs/{bad}/logs")),
        ("approvals", "/approvals".to_owned()),
        ("a workflow", "/workflows/chain".to_owned()),
        ("workflows", "/workflows".to_owned()),
    ] {
        written += &format!("=== {name}\n{}\n", main_of(&site.page(&path).await));
    }
    site.bare.cluster_becomes(|cluster| {
        (cluster.leader, cluster.quorate, cluster.last_contact_ms) = (None, false, Some(12_000));
    });
    let lost = main_of(&site.page("/cluster").await);
    written += &format!("=== a cluster without a quorum\n{lost}");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/pages.golden");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, &written).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap();
    let differs = golden.lines().zip(written.lines()).find(|(old, new)| old != new);
    assert!(golden == written, "{} differs: {differs:#?}", path.display());
}

#[tokio::test]
async fn early_error_in_a_long_log_is_found_and_shown_in_context() {
    let site = Site::new();
    let run = site.start(ONE).await;
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    let attempt = site.bare.assign(worker, task);
    let line = |text: &str| format!("2026-11-20T09:30:00.1Z stdout F {text}\n");
    let rows = line("a row as any other").repeat(3_000);
    site.bare.write(task, None, &(rows.clone() + &line("Error: no disk") + &rows), true);
    site.bare.report(worker, task, attempt, Outcome::Exited { code: 1 });
    let path = format!("/runs/{run}/tasks/only");
    let page = site.page(&path).await;
    assert!(page.contains("href=\"?attempt=1&#38;find=error\" id=\"trouble\""), "{page}");
    let found = site.page(&format!("{path}?attempt=1&find=error")).await;
    let (_, place) = found.split_once("<li><a href=\"?").unwrap_or_else(|| panic!("{found}"));
    let place = place.split('"').next().unwrap().replace("&#38;", "&");
    let (query, line) = place.rsplit_once("#b").unwrap_or_else(|| panic!("{place}: {found}"));
    let page = site.page(&format!("{path}?{query}")).await;
    assert!(page.contains(&format!("<li id=\"b{line}\">")), "{place}: {page}");
    assert!(page.contains("Error: no disk") && page.contains("a row as any other"), "{page}");
}

#[tokio::test]
async fn workflows_filter_by_partial_name_and_label() {
    let site = Site::new();
    site.finish(ONE).await;
    let run = failed(&site).await;
    let only =
        |page: &str| (page.contains("/workflows/chain\""), page.contains("/workflows/one\""));
    for (query, found) in [
        ("", (true, true)),
        ("?q=HAI", (true, false)),
        ("?label=team%3Ddata", (true, false)),
        ("?q=none", (false, false)),
    ] {
        assert_eq!(only(&site.page(&format!("/workflows{query}")).await), found, "{query}");
    }
    let page = site.page("/runs?workflow=hai").await;
    assert!(page.contains(&format!("/runs/{run}\"")) && !page.contains(">one</a>"), "{page}");
}

#[tokio::test]
async fn a_form_has_a_field_for_each_type() {
    let site = Site::new();
    let text = "\
name: typed
params:
  day: {type: date}
  count: {type: int, default: 2, min: 1}
  share: {type: float, default: 0.5}
  full: {type: bool, default: false}
  zone: {enum: [eu, us], default: us}
  hosts: {type: list, default: [a, b]}
  from: {type: datetime, default: '2026-02-28T02:30'}
run: 'true'
";
    site.put_yaml("/v1/workflows/typed", &[], text).await.is(201);
    let page = site.page("/workflows/typed/run").await;
    for field in [
        "<input type=\"date\" name=\"params.day\" value=\"\" required",
        "<input type=\"number\" name=\"params.count\" value=\"2\" step=\"1\"",
        "<input type=\"number\" name=\"params.share\" value=\"0.5\" step=\"any\"",
        "<option value=\"true\">true</option><option value=\"false\" selected>false</option>",
        "<option value=\"eu\">eu</option><option value=\"us\" selected>us</option>",
        "<textarea name=\"params.hosts\"",
        "integer, at least 1",
        "timestamp, such as 2026-02-28T02:30",
    ] {
        assert!(page.contains(field), "{field}: {page}");
    }
}

#[tokio::test]
async fn cluster_page_shows_follower_lag_and_snapshot_age() {
    let site = Site::new();
    site.start(ONE).await;
    site.bare.cluster_becomes(|cluster| {
        (cluster.snapshot_index, cluster.snapshot_at) = (1, Some(UnixMs(1_795_159_800_000)));
        cluster.members[1].matched_index = Some(0);
    });
    let last = site.get("/v1/cluster").await.is(200)["last_index"].clone();
    let page = site.page("/cluster").await;
    assert!(page.contains(&format!("data-name=\"behind\">{last}</td>")), "{last}: {page}");
    let (_, newest) =
        page.split_once("<dt>Latest snapshot</dt>").expect("the page shows the latest snapshot");
    assert!(
        newest.starts_with("<dd><time class=\"ago\" datetime=\"2026-11-20T07:30:00"),
        "{newest}"
    );
}

#[tokio::test]
async fn timeline_asks_for_updates_until_its_bars_stop_growing() {
    let site = Site::new();
    let run = site.start(ONE).await;
    let interval = async || {
        let page = site.page(&format!("/runs/{run}")).await;
        let (_, rest) = page.split_once(" data-refresh=\"")?;
        Some(rest.split('"').next()?.parse::<u64>().unwrap())
    };
    let (worker, task) = (site.bare.worker(), TaskId::new(run, 0));
    let attempt = site.bare.assign(worker, task);
    assert!(matches!(interval().await, Some(1_000..=5_000)));
    site.bare.report(worker, task, attempt, Outcome::Exited { code: 1 });
    assert_eq!(interval().await, None);
}

#[tokio::test]
async fn task_and_event_pages_name_the_worker() {
    let site = Site::new();
    let run = site.finish(ONE).await;
    let workers = site.get("/v1/workers").await.is(200);
    let link = format!(">{}</a>", workers["items"][0]["name"].as_str().unwrap());
    for page in ["tasks/only", "events"] {
        assert!(site.page(&format!("/runs/{run}/{page}")).await.contains(&link), "{page}: {link}");
    }
}

#[tokio::test]
async fn alerts_about_workers_and_channels_link_to_pages() {
    let site = Site::new();
    let worker = Subject::Worker { worker: site.bare.worker().0, name: "w".parse().unwrap() };
    for about in [worker, Subject::Channel("ops".parse().unwrap())] {
        let notices = [Notification::new(AlertKind::Test, UnixMs(0), about, String::new())];
        let payload = AlertPayload::new("key", "c", "", &notices, 1);
        site.page(payload.value()["alerts"][0]["url"].as_str().unwrap()).await;
    }
}
