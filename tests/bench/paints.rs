//! W9: checks how soon a real browser paints the console.

use std::fmt::Write as _;
use std::fs;

use quorate_test_support::browser::Browser;
use serde_json::{Value, json};

use crate::pages::{PAGES, start, submit};
use crate::report::{Figure, median, percentile};
use crate::servers::Servers;
use crate::works::Scale;

/// Whether the graph has tasks and all of them have succeeded.
const ALL_GREEN: &str = "!!document.querySelector('.graph a') && \
     [...document.querySelectorAll('.graph a')].every(a => a.dataset.state == 'succeeded')";

/// Makes the page record when it paints each task as succeeded.
const RECORD_GREEN: &str = "(window.green = {}, new MutationObserver(() => { \
     const fresh = [...document.querySelectorAll('.graph [data-state=succeeded]')] \
     .filter(({id}) => !(id in green)); \
     fresh.forEach(({id}) => { green[id] = 0 }); \
     if (fresh.length) requestAnimationFrame(() => setTimeout(() => \
     fresh.forEach(({id}) => { green[id] = Date.now() }))) \
     }).observe(document, {subtree: true, attributes: true}))";

/// For each task with a process, the milliseconds from its recorded end to that paint, sorted.
const GREEN_AFTER: &str = "fetch(`/v1${location.pathname}/tasks?limit=1000`) \
     .then(answer => answer.json()).then(({items}) => items.filter(({kind}) => kind == 'run') \
     .map(({id, ended_at}) => green[`node-${id}`] - Date.parse(ended_at)) \
     .sort((one, other) => one - other))";

/// The budget for that delay.
const UPDATE_MS_MAX: f64 = 100.0;

/// The budget for the median page.
const PAGE_MS_MAX: f64 = 200.0;

/// The budget for a log page, whatever the log's length.
const LOG_MS_MAX: f64 = 300.0;

/// The budget for a run with 100 tasks over 4G.
const OVER_4G_MS_MAX: f64 = 1_200.0;

/// The best try counts, because other load can only make a try slower.
const TRIES: usize = 3;

/// Measures a node that holds the fixtures of W8. `log` is its run with a log of 100,000 lines.
/// Returns no figures if no browser is installed.
pub(crate) async fn paints(
    servers: &Servers,
    log: &str,
    scale: Scale,
) -> Result<Vec<Figure>, String> {
    let Some(browser) = Browser::start() else { return Ok(Vec::new()) };
    let (_, address) = servers.leader().await?;
    let figure = |measure: &str, value: f64, budget: f64| {
        Figure::new("W9", 1, measure, value, "ms").within(budget * scale.limit_factor)
    };
    let paint = |path: &str| {
        browser.open(&format!("http://{address}{path}"));
        browser.painted().0
    };
    let best_paint = |path: &str| (0..TRIES).map(|_| paint(path)).fold(f64::INFINITY, f64::min);

    let mut figures = Vec::new();
    let updates = [
        ("task end to paint, 2 tasks, worst", 2, 0, 100),
        ("task end to paint, 312 tasks, p50", 12, 300, 50),
    ];
    for (measure, chain, noops, percent) in updates {
        let mut best = f64::INFINITY;
        for _ in 0..TRIES {
            let mut delays = update_delays(servers, &browser, chain, noops).await?;
            best = best.min(percentile(&mut delays, percent));
            if best <= UPDATE_MS_MAX {
                break;
            }
        }
        figures.push(figure(measure, best, UPDATE_MS_MAX));
    }

    let of_run = ["", "/tasks/a", "/logs", "/events", "/data"];
    let of_run = of_run.map(|page| format!("/runs/{log}{page}"));
    // Swagger UI draws /docs.
    let mut paths: Vec<&str> = PAGES.into_iter().filter(|path| *path != "/docs").collect();
    paths.extend(of_run.iter().map(String::as_str));
    let mut pages = Vec::new();
    for width in [390, 1_280] {
        let size = json!({"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": true});
        browser.command("Emulation.setDeviceMetricsOverride", &size);
        pages.extend(paths.iter().copied().map(paint));
    }
    browser.command("Emulation.clearDeviceMetricsOverride", &json!({}));
    figures.push(figure("page painted, p50", median(&mut pages), PAGE_MS_MAX));
    let long_log = best_paint(&format!("/runs/{log}/tasks/a"));
    figures.push(figure("log of 100,000 lines painted", long_log, LOG_MS_MAX));

    let mut hundred = "tasks:\n  - {id: n0, noop: true}\n".to_owned();
    for at in 1..100 {
        let _ = writeln!(hundred, "  - {{id: n{at}, needs: n{}, noop: true}}", at / 2);
    }
    let hundred = start(&servers.client()?, "hundred", &hundred).await?;
    browser.throttle_to_4g();
    // Each try must load the styles and scripts, as a first visit does.
    browser.command("Network.enable", &json!({}));
    browser.command("Network.setCacheDisabled", &json!({"cacheDisabled": true}));
    let over_4g = best_paint(&format!("/runs/{hundred}"));
    figures.push(figure("run of 100 tasks painted over 4G", over_4g, OVER_4G_MS_MAX));
    Ok(figures)
}

/// Watches a chain of shell tasks that `noops` tasks follow. Returns the delay from the end of each
/// shell task to its paint.
async fn update_delays(
    servers: &Servers,
    browser: &Browser,
    chain: usize,
    noops: usize,
) -> Result<Vec<f64>, String> {
    let file = servers.folder().join("page-is-open");
    let script = format!("until [ -e {} ]; do sleep 0.02; done", file.display());
    let mut source = format!("tasks:\n  - {{id: s0, run: \"{script}\"}}\n");
    for at in 1..chain {
        let _ = writeln!(source, "  - {{id: s{at}, needs: s{}, run: sleep 0.3}}", at - 1);
    }
    for at in 0..noops {
        let _ = writeln!(source, "  - {{id: n{at}, needs: s{}, noop: true}}", chain - 1);
    }
    let run = submit(&servers.client()?, "watched", &source).await?;
    let (_, address) = servers.leader().await?;
    browser.open(&format!("http://{address}/runs/{run}"));
    browser.until("document.querySelector('#node-s0')?.dataset.state == 'running'");
    browser.value(RECORD_GREEN);
    fs::write(&file, "").map_err(|error| error.to_string())?;
    browser.until(ALL_GREEN);
    browser.until("Object.values(green).every(at => at > 0)");
    fs::remove_file(&file).map_err(|error| error.to_string())?;
    let delays = browser.value(GREEN_AFTER);
    let delays: Vec<f64> =
        delays.as_array().into_iter().flatten().filter_map(Value::as_f64).collect();
    if delays.len() == chain {
        Ok(delays)
    } else {
        Err(format!("{} of {chain} finished tasks were painted", delays.len()))
    }
}
