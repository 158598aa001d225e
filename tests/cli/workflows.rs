//! The life cycle of a stored workflow, and the logs of its runs.

use crate::user::{Running, Server, User};

#[test]
fn a_workflow_is_previewed_updated_restored_and_deleted() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let old = user.file("w.yaml", "name: w\ntasks: [{id: only, run: echo old}]\n");
    user.run(&format!("quorate apply -f {old} --dry-run")).exits(0).prints("v1       yes");
    user.run("quorate get workflow/w").exits(6);
    user.run(&format!("quorate apply -f {old}")).exits(0).prints("v1       yes");
    let new = user.file("new.yaml", "name: w\ntasks: [{id: only, run: echo new}]\n");
    user.run(&format!("quorate apply -f {new}")).exits(0).prints("v2       yes");
    user.run("quorate restore w 1").exits(0).prints("v3       yes");

    let watched = user.run("quorate submit w --watch --timeout 1m").exits(0);
    assert_eq!(watched.prints_stderr("w succeeded").out, "only | old\n");
    user.run("quorate logs @last --since 1h").exits(0).prints("old");
    let none = user.run("quorate logs @last --since 2100-01-01T00:00:00Z").exits(0);
    assert_eq!(none.out, "");
    user.run("quorate logs @last only --previous")
        .exits(6)
        .prints_stderr("has no previous attempt");
    let mut key = user.command("quorate -- quorate logs @last o");
    let offered = Running::of(key.env("QUORATE_COMPLETE", "fish")).ends();
    assert_eq!(offered.exits(0).out, "only\tsucceeded\n");

    let others = "quorate apply -f examples/hello.quorate.yaml --prune";
    user.run(&format!("{others} --dry-run")).exits(0).prints_stderr("would delete workflow w");
    user.run("quorate delete w").exits(2).prints_stderr("--yes");
    user.run(&format!("{others} --yes"))
        .exits(0)
        .prints_stderr("deleted workflow w; its runs are kept");
    user.run("quorate ls workflows -q").exits(0).prints("hello");
    user.run("quorate delete hello --yes --timeout 20s").exits(0);
    assert_eq!(user.run("quorate ls workflows -q").exits(0).out, "");
    user.run("quorate ls schedules").exits(0).prints("SCHEDULE");
    user.run("quorate ls tokens").exits(0).prints("TOKEN");
}
