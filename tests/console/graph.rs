//! Pan and zoom of graphs, and the dependency map.

use std::fs;
use std::path::PathBuf;

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::setup;
use crate::user::{Server, User};

const VIEW: &str = "document.querySelector('#graph-view')";
const ESCAPE: &str = "\u{e00c}";
const ARROW_DOWN: &str = "\u{e015}";

/// The modifier bit of the Control key in the `DevTools` protocol.
const CONTROL: u32 = 2;

/// Opens a run whose graph is wider and taller than its frame. Its first task fails once the
/// returned file exists.
fn open_large_run(browser: &Browser, user: &User, server: &Server) -> PathBuf {
    let file = user.home.path().join("file");
    let script = format!("until [ -e {} ]; do sleep 0.02; done; exit 1", file.display());
    let chain = (1..20).map(|at| format!("  - {{id: s{at}, needs: s{}, noop: true}}\n", at - 1));
    let fan = (0..24).map(|at| format!("  - {{id: n{at}, needs: s19, noop: true}}\n"));
    let tasks: String = chain.chain(fan).collect();
    let text = format!("name: large\ntasks:\n  - {{id: s0, run: \"{script}\"}}\n{tasks}");
    let run = user.run(&format!("quorate submit {}", user.file("large.yaml", &text)));
    let size = json!({"width": 1280, "height": 900, "deviceScaleFactor": 1, "mobile": false});
    browser.command("Emulation.setDeviceMetricsOverride", &size);
    browser.open(&format!("{}/runs/{}", server.url, run.exits(0).word()));
    browser.until("document.querySelector('#node-s0').dataset.state == 'running'");
    browser.until("!document.querySelector('#graph-tools').hidden");
    // The header's times change in width, and a new line break there would move the graph.
    browser.value("document.styleSheets[0].insertRule('.top { height: 130px }')");
    file
}

/// Returns the middle and the size of an element on the screen: x, y, width and height.
fn place(browser: &Browser, css: &str) -> [f64; 4] {
    let found = browser.value(&format!(
        "(at => [at.x + at.width / 2, at.y + at.height / 2, at.width, at.height])\
         (document.querySelector('{css}').getBoundingClientRect())"
    ));
    serde_json::from_value(found).unwrap()
}

/// Waits until the graph is drawn at a scale, give or take one percent.
#[track_caller]
fn until_scale(browser: &Browser, scale: f64) {
    let actual = "(svg => svg.getBoundingClientRect().width / svg.viewBox.baseVal.width)";
    browser.until(&format!("Math.abs({actual}({VIEW}.firstElementChild) - {scale}) < 0.01"));
}

fn scroll_position(browser: &Browser) -> Value {
    browser.value(&format!("[{VIEW}.scrollLeft, {VIEW}.scrollTop]"))
}

fn mouse(browser: &Browser, kind: &str, [x, y]: [f64; 2], buttons: u32) {
    let button = if kind == "mouseMoved" && buttons == 0 { "none" } else { "left" };
    let event = json!({
        "type": kind, "x": x, "y": y, "button": button, "buttons": buttons, "clickCount": 1,
    });
    browser.command("Input.dispatchMouseEvent", &event);
}

fn touch(browser: &Browser, kind: &str, fingers: &[[f64; 2]]) {
    let points = fingers.iter().enumerate().map(|(id, [x, y])| json!({"id": id, "x": x, "y": y}));
    let event = json!({"type": kind, "touchPoints": points.collect::<Vec<_>>()});
    browser.command("Input.dispatchTouchEvent", &event);
}

#[test]
fn mouse_pans_and_zooms_and_a_live_update_keeps_the_view() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = open_large_run(&browser, &user, &server);
    let (page, frame) = (browser.url(), place(&browser, "#graph"));
    let [x, y, ..] = place(&browser, "#node-s3").map(f64::round);

    let wheel = json!({
        "type": "mouseWheel", "x": x, "y": y, "deltaX": 0, "deltaY": -120, "modifiers": CONTROL,
    });
    browser.command("Input.dispatchMouseEvent", &wheel);
    browser.until("parseInt(document.querySelector('#zoom-reset').innerText) > 110");
    let zoomed = place(&browser, "#node-s3");
    assert!((zoomed[0] - x).hypot(zoomed[1] - y) < 3.0, "the task left the pointer: {zoomed:?}");
    assert_eq!(place(&browser, "#graph"), frame, "zooming changed the frame");

    // The drag starts on a link, and must not open it.
    mouse(&browser, "mouseMoved", [x, y], 0);
    mouse(&browser, "mousePressed", [x, y], 1);
    mouse(&browser, "mouseMoved", [x - 30.0, y - 20.0], 1);
    mouse(&browser, "mouseMoved", [x - 90.0, y - 60.0], 1);
    mouse(&browser, "mouseReleased", [x - 90.0, y - 60.0], 0);
    let dragged = place(&browser, "#node-s3");
    let moved = [zoomed[0] - dragged[0], zoomed[1] - dragged[1]];
    assert!((moved[0] - 90.0).hypot(moved[1] - 60.0) < 3.0, "the graph moved by {moved:?}");

    // The failure adds a section above the graph.
    let (position, size) = (scroll_position(&browser), place(&browser, ".graph"));
    fs::write(&file, "").unwrap();
    browser.until("document.querySelector('#node-n0').dataset.state == 'upstream_failed'");
    browser.until("!!document.querySelector('#failure')");
    assert_eq!((scroll_position(&browser), browser.url()), (position, page));
    assert_eq!(place(&browser, ".graph")[2].round(), size[2].round());

    let style =
        |task: &str| format!("getComputedStyle(document.querySelector('#node-{task} rect'))");
    browser.until(&format!("{0}.fill == {0}.stroke && {0}.strokeDasharray == 'none'", style("s0")));
    browser.until(&format!("{0}.fill != {0}.stroke && {0}.strokeDasharray != 'none'", style("n0")));

    browser.click("#fit");
    browser.until(&format!("{VIEW}.scrollWidth == {VIEW}.clientWidth"));
    browser.until(&format!("{VIEW}.scrollHeight == {VIEW}.clientHeight"));
    browser.click("#zoom-reset");
    until_scale(&browser, 1.0);
    browser.click("#node-s0");
    browser.until("location.pathname.endsWith('/tasks/s0')");
}

#[test]
fn keyboard_fills_the_page_zooms_and_pans() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = open_large_run(&browser, &user, &server);
    let (frame, position) = (place(&browser, "#graph"), scroll_position(&browser));
    browser.presses("+");
    until_scale(&browser, 1.25);
    browser.presses("-");
    until_scale(&browser, 1.0);

    browser.presses("f");
    let fills =
        format!("{VIEW}.offsetWidth > innerWidth - 40 && {VIEW}.offsetHeight > innerHeight - 80");
    browser.until(&fills);
    browser.presses("1");
    until_scale(&browser, 1.0);
    browser.presses(ESCAPE);
    assert_eq!(place(&browser, "#graph"), frame);
    let restored = scroll_position(&browser);
    let off = |axis: usize| restored[axis].as_f64().unwrap() - position[axis].as_f64().unwrap();
    assert!(off(0).hypot(off(1)) < 3.0, "{position} became {restored}");

    browser.presses("f");
    fs::write(&file, "").unwrap();
    browser.until("!!document.querySelector('#failure')");
    assert_eq!(browser.value(&fills), true, "a live update left the full page");
    assert_eq!(browser.value("document.activeElement.id"), "graph-view");
    browser.presses("1");
    until_scale(&browser, 1.0);
    browser.value(&format!("{VIEW}.scrollTop = 0"));
    browser.presses(ARROW_DOWN);
    browser.until(&format!("{VIEW}.scrollTop > 0"));
}

#[test]
fn two_fingers_zoom_and_one_finger_pans() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    open_large_run(&browser, &user, &server);
    let screen = json!({"enabled": true, "maxTouchPoints": 2});
    browser.command("Emulation.setTouchEmulationEnabled", &screen);
    let [x, y, ..] = place(&browser, "#graph-view").map(f64::round);
    let apart = |half: f64| [[x - half, y], [x + half, y]];
    touch(&browser, "touchStart", &apart(50.0));
    touch(&browser, "touchMove", &apart(75.0));
    touch(&browser, "touchMove", &apart(100.0));
    touch(&browser, "touchEnd", &[]);
    until_scale(&browser, 2.0);
    assert_eq!(browser.value("visualViewport.scale"), 1, "the page itself was zoomed");

    let top = browser.value(&format!("{VIEW}.scrollTop"));
    touch(&browser, "touchStart", &[[x, y]]);
    for step in 1..=5 {
        touch(&browser, "touchMove", &[[x, y - 30.0 * f64::from(step)]]);
    }
    touch(&browser, "touchEnd", &[]);
    browser.until(&format!("{VIEW}.scrollTop > {top} + 50"));
}

#[test]
fn dependency_map_appears_changes_color_live_and_fits_a_phone() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    browser.open(&format!("{}/dependencies", server.url));
    for (name, rest) in [("load", ""), ("report", ", triggers: [{workflow: load}]")] {
        let file = user.file("one.yaml", &format!("{{name: {name}, run: 'true'{rest}}}"));
        user.run(&format!("quorate apply -f {file}")).exits(0);
    }
    browser.until("document.querySelector('#graph-tools')?.hidden === false");
    browser.click("#zoom-in");
    user.run("quorate submit load").exits(0);
    browser.until("document.querySelector('#node-report').dataset.state == 'succeeded'");
    until_scale(&browser, 1.25);
    assert_eq!(browser.check_both_themes("dependencies"), Vec::<String>::new());
    browser.click("#node-report");
    browser.click(".tabs a[href='/dependencies?workflow=report']");
    browser.until("document.querySelector('.map [aria-current]')?.id == 'node-report'");

    // On a phone, a map of three columns opens fitted. A wider one opens at its first column.
    let size = json!({"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": false});
    browser.command("Emulation.setDeviceMetricsOverride", &size);
    let open_with = |name: &str, upstream: &str| {
        let text = format!("{{name: {name}, run: 'true', triggers: [{{workflow: {upstream}}}]}}");
        user.run(&format!("quorate apply -f {}", user.file("one.yaml", &text))).exits(0);
        browser.open(&format!("{}/dependencies", server.url));
        browser.until("document.querySelector('#graph-tools')?.hidden === false");
        browser.value(&format!("[{VIEW}.scrollWidth > {VIEW}.clientWidth, {VIEW}.scrollLeft]"))
    };
    let (long, longer) = ("archive-of-all-the-reports", "archive-of-all-the-other-archives");
    assert_eq!(open_with(long, "report"), json!([false, 0]));
    assert_eq!(open_with(longer, long), json!([true, 0]));
}

#[test]
fn keyboard_folds_nested_groups_and_a_live_update_keeps_them() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let file = user.home.path().join("file");
    let script = format!("until [ -e {} ]; do sleep 0.02; done; exit 1", file.display());
    let text = format!(
        "name: groups\ntasks:
  - {{id: start, noop: true}}
  - {{id: load.plan, needs: start, noop: true}}
  - {{id: load.eu.orders, needs: load.plan, run: \"{script}\"}}
  - {{id: load.eu.stock, needs: load.plan, noop: true}}
  - {{id: load.us.orders, needs: load.plan, noop: true}}
  - {{id: report, needs: [load.eu.orders, load.us.orders], noop: true}}"
    );
    let run = user.run(&format!("quorate submit {}", user.file("groups.yaml", &text)));
    browser.open(&format!("{}/runs/{}", server.url, run.exits(0).word()));
    let until_state = |id: &str, state: &str| {
        browser.until(&format!("document.getElementById('{id}')?.dataset.state === {state}"));
    };
    until_state("group-load", "'running'");
    until_state("node-load.plan", "undefined");
    browser.value("document.getElementById('group-load').focus()");
    browser.presses("\u{e007}");
    until_state("group-load.us", "'succeeded'");

    fs::write(file, "").unwrap();
    until_state("group-load.eu", "'failed'");
    until_state("node-load.eu.orders", "undefined");
    browser.until("document.activeElement.matches('#group-load[aria-expanded=true]')");
    browser.screenshot("groups");
    browser.presses(" ");
    until_state("group-load.eu", "undefined");
    until_state("group-load", "'failed'");

    browser.open(&format!("{}/workflows/groups", server.url));
    browser.click("#groups a");
    until_state("node-load.eu.orders", "''");
    assert_eq!(browser.check_both_themes("groups-open"), Vec::<String>::new());
}
