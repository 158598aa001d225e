//! `::resume` lines, which an attempt leaves for the next one.

use std::fs;

use serde_json::{Value, json};

use crate::harness::Rig;

/// A task that records its notes in `NAME-ATTEMPT`, runs `script` and fails.
fn task(rig: &Rig, name: &str, script: &str) -> Value {
    let record = format!("cat \"${{QUORATE_RESUME:-/dev/null}}\" > {name}-$QUORATE_ATTEMPT");
    let run = format!("cd {}; {record}\n{script}\nexit 1", rig.shared().display());
    json!({"id": "a", "run": run, "retry": {"limit": 2, "delay": "0s"}})
}

fn notes(rig: &Rig, file: &str) -> String {
    fs::read_to_string(rig.shared().join(file)).expect("the attempt ran")
}

#[test]
fn each_item_gets_the_notes_of_its_own_last_attempt() {
    let rig = Rig::start();
    let _workers = ["one", "two"].map(|name| rig.worker(name, &[], &[]));
    let script = "echo \"::resume $ITEM $QUORATE_ATTEMPT\"; printf '::resume %040000d\\n' 0
        echo '::resume stderr' >&2; echo 'text ::resume inside'";
    let mut task = task(&rig, "$ITEM", script);
    task["for_each"] = json!(["x", "订单"]);
    task["env"] = json!({"ITEM": "${{ item }}"});
    let run = rig.submit(&json!({"tasks": [task]}).to_string());
    rig.finished(&run);
    rig.quorate(&format!("retry {run} --wait")).exits(3);
    for item in ["x", "订单"] {
        assert_eq!(notes(&rig, &format!("{item}-1")), "", "a new run starts without notes");
        let expected = format!("{item} 2\n{}\n", "0".repeat(40_000));
        assert_eq!(notes(&rig, &format!("{item}-3")), expected);
    }
}

#[test]
fn changed_setting_discards_the_notes() {
    let rig = Rig::start();
    let _worker = rig.worker("one", &[], &[]);
    let task = task(&rig, "a", "echo ::resume done; until [ -e go ]; do sleep 0.1; done");
    let run = rig.submit(&json!({"tasks": [task]}).to_string());
    rig.until("the first attempt", || rig.shared().join("a-1").exists().then_some(()));
    rig.secret("DATABASE", "another-database");
    fs::write(rig.shared().join("go"), "").unwrap();
    rig.finished(&run);
    assert_eq!([notes(&rig, "a-2"), notes(&rig, "a-3")], ["", "done\n"]);
}
