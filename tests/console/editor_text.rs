//! The editor's YAML pane, and saving from the editor.

use quorate_test_support::skip::skipped;
use serde_json::json;

use crate::browser::{Browser, ENTER, TAB};
use crate::setup;
use crate::user::{Server, User, until};

pub(crate) const CONTROL: char = '\u{e009}';
pub(crate) const END: char = '\u{e010}';
pub(crate) const BACKSPACE: char = '\u{e003}';

/// The YAML pane's shadow root.
const PANE: &str = "document.querySelector('#text').shadowRoot";
const SOURCE: &str = "document.querySelector('#source').value";

const NOTES: &str = "\
name: notes
description: first

tasks:
  - id: only
    run: echo one
";

/// Whether the page would ask before it is closed.
const WARNS: &str = "!dispatchEvent(new Event('beforeunload', {cancelable: true}))";

/// Types wherever the focus is. Control applies to the next key.
pub(crate) fn types(browser: &Browser, keys: &str) {
    let mut keys = keys.chars();
    while let Some(key) = keys.next() {
        if key != CONTROL {
            browser.presses(&key.to_string());
            continue;
        }
        let (name, code) = match keys.next().unwrap() {
            END => ("End".to_owned(), 35),
            letter => (letter.to_string(), u32::from(letter.to_ascii_uppercase())),
        };
        for step in ["keyDown", "keyUp"] {
            let event =
                json!({"type": step, "modifiers": 2, "key": name, "windowsVirtualKeyCode": code});
            browser.command("Input.dispatchKeyEvent", &event);
        }
    }
}

/// Opens the editor with the cursor at the end of the text.
fn open(browser: &Browser, server: &Server, path: &str) {
    browser.open(&format!("{}{path}", server.url));
    browser.until("document.body.dataset.editor == 'ready'");
    browser.click("#text");
    types(browser, &format!("{CONTROL}{END}"));
}

fn apply(user: &User, text: &str) {
    let path = user.file("notes.yaml", text);
    user.run(&format!("quorate apply -f {path}")).exits(0);
}

fn stored(browser: &Browser) -> serde_json::Value {
    browser.value("fetch('/v1/workflows/notes').then(one => one.json()).then(one => one.source)")
}

/// Waits until the review dialog offers an action.
pub(crate) fn offers(browser: &Browser, button: &str, label: &str) {
    browser.until(&format!(
        "(one => one.checkVisibility() && one.textContent == {label:?} \
         && !one.closest('[aria-busy]'))(document.querySelector({button:?}))"
    ));
}

#[test]
fn editor_validates_and_completes_while_typing() {
    let Some((browser, _user, server)) = setup() else { return skipped() };
    let record = "window.blocked = []; \
        addEventListener('securitypolicyviolation', event => blocked.push(event.blockedURI))";
    browser.command("Page.addScriptToEvaluateOnNewDocument", &json!({ "source": record }));
    open(&browser, &server, "/new");
    // `g` and `w` would be a shortcut outside a text field.
    types(&browser, "  - {id: gw, run: x, needs: wavy}");
    browser.until("document.querySelector('#findings').innerText.includes('`wavy`')");
    browser.until(&format!("{PANE}.querySelector('.cm-lintRange-error')?.textContent == 'wavy'"));
    browser.click(".found button");
    browser.until(&format!("!!{PANE}.activeElement"));
    types(&browser, "_");
    browser.until(&format!("{SOURCE}.endsWith('needs: _wavy}}')"));
    types(&browser, &format!("{END}{}wa", BACKSPACE.to_string().repeat(6)));
    browser.until(&format!("{PANE}.querySelector('.cm-completionLabel')?.textContent == 'wave'"));
    // A list that has only just opened ignores Enter and Tab, so use the mouse.
    let press = "dispatchEvent(new MouseEvent('mousedown', {bubbles: true}))";
    until("the completion is applied", || {
        browser.value(&format!("{PANE}.querySelector('[role=option]')?.{press}"));
        (browser.value(&format!("{SOURCE}.endsWith('needs: wave')")) == true).then_some(())
    });
    types(&browser, "}");
    browser.until("document.querySelector('#findings').innerText.includes('valid, 3 tasks')");
    browser.until(&format!("!{PANE}.querySelector('.cm-lintRange, .cm-tooltip-autocomplete')"));
    assert_eq!(browser.value("blocked"), json!([]), "the content security policy blocked these");

    browser.presses(TAB);
    assert_eq!(browser.value("document.activeElement.id"), "findings", "Tab leaves the pane");
    types(&browser, &format!("{CONTROL}s"));
    offers(&browser, "#confirm", "Save as version 1");
    browser.presses(ENTER);
    browser.until("location.pathname == '/workflows/hello'");
}

#[test]
fn concurrent_change_is_shown_and_merged_with_the_same_line_endings() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    apply(&user, &NOTES.replace('\n', "\r\n"));
    open(&browser, &server, "/workflows/notes/edit");
    assert_eq!(browser.value(WARNS), false);
    types(&browser, "# mine");
    browser.until(WARNS);
    browser.click("#save");
    offers(&browser, "#confirm", "Save as version 2");
    let changed = |diff: &str| {
        let rows = format!("document.querySelectorAll('{diff} :is(.added, .removed) :last-child')");
        browser.value(&format!("[...{rows}].map(row => row.textContent)"))
    };
    assert_eq!(changed("#changes"), json!(["# mine"]));

    // The other change arrives during the review.
    let theirs = NOTES.replace("first", "second");
    apply(&user, &theirs.replace('\n', "\r\n"));
    browser.click("#confirm");
    offers(&browser, "#merge", "Merge their change");
    assert_eq!(changed("#theirs"), json!(["description: first", "description: second"]));
    browser.click("#merge");
    offers(&browser, "#confirm", "Save as version 3");
    assert_eq!(changed("#changes"), json!(["# mine"]));
    browser.click("#confirm");
    browser.until("location.pathname == '/workflows/notes'");
    assert_eq!(stored(&browser), format!("{theirs}# mine").replace('\n', "\r\n"));
}

#[test]
fn text_survives_a_rejected_save_a_conflict_and_a_lost_server() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    apply(&user, NOTES);
    open(&browser, &server, "/workflows/notes/edit");
    types(&browser, "oops: 1");
    browser.click("#save");
    offers(&browser, "#confirm", "Save as version 2");
    browser.click("#confirm");
    browser.until("document.querySelector('#refusal').innerText.includes('oops')");
    browser.click("#cancel");
    browser.click("#text");
    types(&browser, &format!("{CONTROL}{END}{}# mine", BACKSPACE.to_string().repeat(7)));

    apply(&user, &format!("{NOTES}# theirs\n"));
    browser.click("#save");
    offers(&browser, "#confirm", "Overwrite their change");
    assert_eq!(browser.value("document.querySelector('#merge').hidden"), true);
    browser.click("#confirm");
    browser.until("location.pathname == '/workflows/notes'");
    assert_eq!(stored(&browser), format!("{NOTES}# mine"));

    open(&browser, &server, "/workflows/notes/edit");
    types(&browser, "!");
    browser.command("Network.enable", &json!({}));
    browser.command("Network.setBlockedURLs", &json!({"urls": ["*"]}));
    browser.click("#save");
    browser.until("document.querySelector('#refusal').innerText.includes('unreachable')");
    assert_eq!(browser.value(SOURCE), format!("{NOTES}# mine!"));
    assert_eq!(browser.value(WARNS), true);
}

#[test]
fn editor_is_a_plain_form_without_scripts() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    apply(&user, NOTES);
    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": true}));
    browser.open(&format!("{}/workflows/notes/edit", server.url));
    browser.type_text("#source", "  - {id: more, needs: only, run: x}\n");
    browser.click("#validate");
    until("the file is validated", || browser.text(".verdict").contains("2 tasks").then_some(()));
    browser.click("#save");
    until("the file is saved", || browser.url().ends_with("/workflows/notes").then_some(()));
    browser.command("Emulation.setScriptExecutionDisabled", &json!({"value": false}));
    assert_eq!(stored(&browser), format!("{NOTES}  - {{id: more, needs: only, run: x}}\n"));
}
