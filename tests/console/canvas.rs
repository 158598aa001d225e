//! The visual side of the workflow editor: the palette, the graph and the task form.

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::browser::{Browser, ENTER};
use crate::user::{Server, User};
use crate::{ALL_GREEN, setup};

const ESCAPE: &str = "\u{e00c}";
const END: &str = "\u{e010}";
const HOME: &str = "\u{e011}";
const RIGHT: &str = "\u{e014}";
const DELETE: &str = "\u{e017}";
/// Holds Control for one letter, then releases it.
const SELECT_ALL: &str = "\u{e009}a\u{e000}";

const SOURCE: &str = "document.querySelector('textarea[name=source]').value";

/// The dependencies in the graph, sorted.
const EDGES: &str = "[...document.querySelectorAll('#canvas .edge')] \
     .map(edge => `${edge.dataset.from}>${edge.dataset.to}`).sort().join(' ')";

const DIAMOND: &str =
    "greet>script greet>script_2 greet>wave script>script_3 script_2>script_3 wave>script_3";

/// Comments, blank lines, quotes and flow style, all of which an edit must keep.
const COMMENTED: &str = "\
# Loads the orders every night.
name: orders   # the team knows this name

tasks:
  # Step one.
  - id: extract
    run: 'echo extract'   # quoted on purpose
    timeout: 5m  # the source is slow

  - {id: check, needs: extract, run: echo check}

  # The last step.
  - id: load
    needs: [check]  # keep in order
    run: |
      # not a YAML comment
      echo load
# The end.
";

fn task(id: &str) -> String {
    format!("#canvas [data-task='{id}']")
}

fn kind(key: &str) -> String {
    format!(".palette [data-kind={key}]")
}

fn field(name: &str) -> String {
    format!("#canvas-form [data-field='{name}']")
}

/// The editor page in a wide window.
struct Editor<'a>(&'a Browser);

impl<'a> Editor<'a> {
    fn open(browser: &'a Browser, url: &str) -> Self {
        let size = json!({"width": 1440, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        browser.command("Emulation.setDeviceMetricsOverride", &size);
        browser.open(url);
        browser.until("document.body.dataset.editor == 'ready'");
        Self(browser)
    }

    /// Stores a workflow named `orders` and opens it.
    fn of(browser: &'a Browser, user: &User, server: &Server, text: &str) -> Self {
        user.run(&format!("quorate apply -f {}", user.file("orders.yaml", text))).exits(0);
        Self::open(browser, &format!("{}/workflows/orders/edit", server.url))
    }

    fn source(&self) -> String {
        self.0.value(SOURCE).as_str().unwrap().to_owned()
    }

    /// Replaces the text, as pasting does.
    fn paste(&self, text: &str) {
        self.0.value(&format!(
            "({SOURCE} = {}, document.querySelector('textarea[name=source]') \
             .dispatchEvent(new Event('input', {{bubbles: true}})))",
            json!(text)
        ));
    }

    #[track_caller]
    fn has_source(&self, text: &str) {
        self.0.until(&format!("{SOURCE} == {}", json!(text)));
    }

    #[track_caller]
    fn has_edges(&self, edges: &str) {
        self.0.until(&format!("{EDGES} == '{edges}'"));
    }

    #[track_caller]
    fn shows(&self, css: &str, text: &str) {
        self.0.until(&format!(
            "!!document.querySelector({css:?})?.textContent.includes({})",
            json!(text)
        ));
    }

    /// The centre of an element, once the graph has stopped moving.
    fn centre(&self, css: &str) -> (f64, f64) {
        self.0.until(&format!(
            "!!document.querySelector({css:?}) \
             && !document.querySelector('#canvas').getAnimations({{subtree: true}}).length"
        ));
        let place = self.0.value(&format!(
            "(({{x, y, width, height}}) => [x + width / 2, y + height / 2]) \
             (document.querySelector({css:?}).getBoundingClientRect())"
        ));
        (place[0].as_f64().unwrap(), place[1].as_f64().unwrap())
    }

    fn mouse(&self, action: &str, (x, y): (f64, f64)) {
        let buttons = u8::from(action != "mouseReleased");
        let event = json!({
            "type": action, "x": x, "y": y, "button": "left", "buttons": buttons, "clickCount": 1,
        });
        self.0.command("Input.dispatchMouseEvent", &event);
    }

    fn click(&self, css: &str) {
        let at = self.centre(css);
        self.mouse("mousePressed", at);
        self.mouse("mouseReleased", at);
    }

    /// Drags one element over another, and returns the point at which the button is still held.
    fn hold(&self, from: &str, over: &str) -> (f64, f64) {
        let (start, end) = (self.centre(from), self.centre(over));
        self.mouse("mousePressed", start);
        self.mouse("mouseMoved", (start.0.midpoint(end.0), start.1.midpoint(end.1)));
        self.mouse("mouseMoved", end);
        end
    }

    fn drag(&self, from: &str, to: &str) {
        self.mouse("mouseReleased", self.hold(from, to));
    }

    fn drag_by_touch(&self, from: &str, to: &str) {
        let [start, end] =
            [from, to].map(|css| self.centre(css)).map(|(x, y)| json!([{"x": x, "y": y}]));
        for (action, points) in [("touchStart", start), ("touchMove", end), ("touchEnd", json!([]))]
        {
            let event = json!({"type": action, "touchPoints": points});
            self.0.command("Input.dispatchTouchEvent", &event);
        }
    }

    /// Replaces the text of a form field and commits it.
    fn fill(&self, name: &str, text: &str) {
        self.0.type_text(&field(name), &format!("{SELECT_ALL}{text}{ENTER}"));
    }

    /// Moves the focus to a task with the arrow keys. The focus must be in the graph.
    fn walk_to(&self, id: &str) {
        self.0.presses(HOME);
        for _ in 0..5 {
            if self.0.value("document.activeElement.dataset.task") == id {
                return;
            }
            self.0.presses(RIGHT);
        }
        panic!("the arrow keys do not reach {id}");
    }

    fn connect_by_keyboard(&self, from: &str, to: &str) {
        self.walk_to(from);
        self.0.presses("c");
        self.walk_to(to);
        self.0.presses(ENTER);
    }

    fn save(&self) {
        self.0.click("#save");
        self.0.until("!!document.querySelector('#review[open] #confirm:enabled')");
        self.0.click("#confirm");
    }
}

/// The text of the latest version of a workflow.
fn stored(browser: &Browser, name: &str) -> Value {
    browser.value(&format!(
        "fetch('/v1/workflows/{name}').then(response => response.json()).then(view => view.source)"
    ))
}

#[test]
fn diamond_is_built_saved_and_run_with_only_the_mouse() {
    let Some((browser, _user, server)) = setup() else { return skipped() };
    let editor = Editor::open(&browser, &format!("{}/new", server.url));
    editor.click(&kind("run"));
    editor.drag(&task("greet"), &task("script"));
    editor.drag(&kind("run"), &task("greet"));
    editor.has_edges("greet>script greet>script_2 greet>wave");
    editor.click(&kind("run"));
    for middle in ["wave", "script", "script_2"] {
        editor.drag(&task(middle), &task("script_3"));
    }
    editor.has_edges(DIAMOND);
    let text = editor.source();
    editor.save();
    browser.until("location.pathname == '/workflows/hello'");
    assert_eq!(stored(&browser, "hello"), text);
    browser.click("a[href='/workflows/hello/run']");
    browser.until("location.pathname == '/workflows/hello/run'");
    browser.click("button.main");
    browser.until(&format!("location.pathname.startsWith('/runs/') && {ALL_GREEN}"));
    assert_eq!(browser.value("document.querySelectorAll('.graph a').length"), 5);
}

#[test]
fn diamond_is_built_and_saved_with_only_the_keyboard() {
    let Some((browser, _user, server)) = setup() else { return skipped() };
    let editor = Editor::open(&browser, &format!("{}/new", server.url));
    browser.tabs_to(&kind("run"));
    (0..4).for_each(|_| browser.presses(ENTER));
    editor.shows("#canvas-status", "Added script_4.");
    browser.tabs_to(&task("script_4"));
    browser.presses(DELETE);
    editor.shows("#canvas-status", "Deleted script_4.");
    for middle in ["script", "script_2"] {
        editor.connect_by_keyboard("greet", middle);
    }
    for middle in ["wave", "script", "script_2"] {
        editor.connect_by_keyboard(middle, "script_3");
    }
    editor.has_edges(DIAMOND);
    editor.connect_by_keyboard("script_3", "greet");
    editor.shows("#canvas-status", "That would create the cycle");
    editor.has_edges(DIAMOND);

    browser.presses(END);
    browser.presses(ENTER);
    browser.type_text(":focus", &format!("{SELECT_ALL}last{ENTER}"));
    browser.presses(ESCAPE);
    assert_eq!(browser.value("document.activeElement.dataset.task"), "last");
    editor.has_edges(&DIAMOND.replace("script_3", "last"));
    let text = editor.source();
    browser.tabs_to("#save");
    browser.presses(ENTER);
    browser.until("!!document.querySelector('#review[open] #confirm:enabled')");
    if browser.value("document.activeElement.id") != "confirm" {
        browser.tabs_to("#confirm");
    }
    browser.presses(ENTER);
    browser.until("location.pathname == '/workflows/hello'");
    assert_eq!(stored(&browser, "hello"), text);
}

#[test]
fn visual_edits_change_only_the_intended_lines_and_can_be_undone() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let editor = Editor::of(&browser, &user, &server, COMMENTED);
    editor.drag(&task("extract"), &task("load"));
    let connected = COMMENTED.replace("[check]", "[check, extract]");
    editor.has_source(&connected);
    browser.click("#undo");
    editor.has_source(COMMENTED);
    editor.has_edges("check>load extract>check");
    browser.click("#redo");
    editor.has_source(&connected);
    editor.has_edges("check>load extract>check extract>load");

    editor.click(&task("extract"));
    editor.fill("timeout", "10m");
    editor.click(&task("check"));
    editor.fill("id", "verify");
    let expected = connected
        .replace("timeout: 5m", "timeout: 10m")
        .replace("id: check", "id: verify")
        .replace("[check,", "[verify,");
    editor.has_source(&expected);
    editor.save();
    browser.until("location.pathname == '/workflows/orders'");
    assert_eq!(stored(&browser, "orders"), expected);
}

#[test]
fn cycle_is_refused_while_it_is_drawn() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let editor = Editor::of(&browser, &user, &server, COMMENTED);
    let held = editor.hold(&task("load"), &task("extract"));
    editor.shows("#canvas-status.fault", "extract → check → load");
    editor.mouse("mouseReleased", held);
    browser.until("!document.querySelector('#canvas .connecting')");
    editor.shows("#canvas-status.fault", "extract cannot depend on load");
    assert_eq!(editor.source(), COMMENTED);

    // Without the middle dependency, the same one is accepted.
    editor.click("#canvas .edge[data-to=load] .line");
    editor.click("#canvas .edge.selected .remove");
    editor.has_edges("extract>check");
    editor.drag_by_touch(&task("load"), &task("extract"));
    editor.has_edges("extract>check load>extract");
}

#[test]
fn graph_follows_the_text_and_survives_a_syntax_error() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let editor = Editor::of(&browser, &user, &server, COMMENTED);
    let broken = format!("{COMMENTED}  - {{id: more, needs: [load");
    editor.paste(&broken);
    editor.shows("#canvas[data-stale] .notice", "out of date");
    editor.has_edges("check>load extract>check");
    editor.click(&kind("run"));
    browser.until("!!document.querySelector('#canvas-status.fault')");
    assert_eq!(editor.source(), broken);

    editor.paste(&format!("{broken}], name: <img src=x>, noop: true}}\n"));
    editor.has_edges("check>load extract>check load>more");
    editor.shows(&task("more"), "<img src=x>");
    assert_eq!(browser.value("!!document.querySelector('[data-stale], #canvas img')"), false);

    // Each task also depends on the first, which is too much for the usual layout.
    let chain = (2..300).map(|at| format!("  - {{id: n{at}, needs: [n0, n{}]}}\n", at - 1));
    let head = "name: orders\ntasks:\n  - {id: n0}\n  - {id: n1, needs: n0}\n";
    editor.paste(&format!("{head}{}", chain.collect::<String>()));
    browser.until("document.querySelectorAll('#canvas .task').length == 300");
    assert!(editor.centre(&task("n298")).1 < editor.centre(&task("n299")).1);
}

#[test]
fn form_edits_nested_values_and_keeps_those_it_cannot_show() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let editor = Editor::of(&browser, &user, &server, COMMENTED);
    let text =
        "name: orders\ntasks:\n  - id: a\n    run: 'true'\n    retry: 2\n    timeout: [1m]\n";
    editor.paste(text);
    editor.click(&task("a"));
    editor.shows("#canvas-form .unsupported", "Edit line 6");
    editor.fill("retry", "many");
    editor.shows("#canvas-form", "Enter a whole number from 0 to 1000.");
    assert_eq!(editor.source(), text);
    editor.fill("retry", "3");
    browser.type_text(&field("retry:expand"), ENTER);
    editor.fill("retry/delay", "5s");
    editor.fill("env:add", "CODE");
    editor.fill("env/CODE", "007");
    editor.fill("run", &format!("echo one{ENTER}echo two"));
    browser.type_text(&field(":more"), ENTER);
    browser.type_text(&field("continue_on_failure"), " ");
    browser.type_text(&field("on_lost"), "hold");
    editor.fill("artifacts", "a.csv");
    browser.type_text(&field("artifacts:add"), ENTER);
    editor.fill("artifacts/1", "b.csv");
    browser.until(&format!("{SOURCE}.includes('b.csv')"));
    browser.type_text(&field("artifacts/1:up"), ENTER);
    browser.until("document.activeElement.dataset.field == 'artifacts/0:down'");
    let parsed = browser.value(&format!(
        "import('/assets/editor/source.js') \
         .then(({{parse, toJson}}) => toJson(parse({SOURCE}).data).tasks[0])"
    ));
    let expected = json!({
        "id": "a", "run": "echo one\necho two\n", "retry": {"limit": 3, "delay": "5s"},
        "timeout": ["1m"], "env": {"CODE": "007"}, "continue_on_failure": true,
        "on_lost": "hold", "artifacts": ["b.csv", "a.csv"],
    });
    assert_eq!(parsed, expected, "{}", editor.source());
}

#[test]
fn every_task_kind_in_the_palette_starts_valid() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let editor = Editor::open(&browser, &format!("{}/new", server.url));
    let schema: Value =
        serde_json::from_str(include_str!("../../api/spec/src/workflow.schema.json")).unwrap();
    let kinds = schema["$defs"]["task"]["oneOf"].as_array().unwrap();
    for variant in kinds {
        editor.click(&kind(variant["required"][0].as_str().unwrap()));
    }
    browser.until(&format!(
        "document.querySelectorAll('#canvas .task').length == {}",
        kinds.len() + 2
    ));
    user.run(&format!("quorate validate {}", user.file("all.yaml", &editor.source()))).exits(0);
}

#[test]
fn concurrent_change_is_detected_when_a_visual_edit_is_saved() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    let editor = Editor::of(&browser, &user, &server, COMMENTED);
    editor.drag(&task("extract"), &task("load"));
    let mine = COMMENTED.replace("[check]", "[check, extract]");
    editor.has_source(&mine);
    browser.click("#save");
    browser.until("!!document.querySelector('#review[open] #confirm:enabled')");
    let theirs = COMMENTED.replace("echo check", "echo theirs");
    user.run(&format!("quorate apply -f {}", user.file("orders.yaml", &theirs))).exits(0);
    browser.click("#confirm");
    editor.shows("#review", "echo theirs");
    assert_eq!(stored(&browser, "orders"), theirs);
    assert_eq!(editor.source(), mine);
}
