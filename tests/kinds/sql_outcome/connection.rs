//! A take-over asks the database that the attempt used, whatever happened to its connection.

use quorate_test_support::skip::skipped;

use super::once;
use super::relay::Held;
use super::rig::{Database, Rig};

#[test]
#[ignore = "long"]
fn unknown_commit_is_settled_after_its_connection_is_changed_or_removed() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    database.query("create database other");
    let mut rig = Rig::start(database);
    let (url, mut worker) = (rig.url.replace('@', ":hunter2@"), rig.worker("first"));
    let held = ["moved", "removed"].map(|name| {
        rig.quorate(&format!("connection set {name} {url}"));
        name.clone_into(&mut rig.url);
        let (trap, run) = (rig.relay.trap(name, Held::Answer), rig.insert(name, &once()));
        trap.wait();
        (name, run, trap)
    });
    rig.quorate(&format!("connection set moved {}", url.replace("/postgres?", "/other?")));
    rig.quorate("connection rm removed --force");
    worker.child.kill().unwrap();
    let _worker = rig.worker("second");
    for (name, run, _trap) in held {
        let task = rig.ends(&run, "succeeded");
        assert_eq!(task["attempts_begun"], 2, "{task}");
        assert_eq!(rig.database.rows(name), 1);
    }
}
