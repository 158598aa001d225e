//! Leases and isolation on a kernel without `close_range` and `openat2`.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Command;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::json;

use crate::user::{Server, User, until};

fn start(user: &mut User, flags: &str) -> Server {
    let server = user.command(&format!("quorate server --dev --listen 127.0.0.1:0 {flags}"));
    let mut command = user.program("python3");
    command.args(["-c", include_str!("old_kernel.py")]).arg(server.get_program());
    command.args(server.get_args()).arg("--data").arg(user.home.path().join("data"));
    Server::of(user, &mut command)
}

/// Stops the server's leased keeper, so that only the kernel can enforce the lease.
fn freeze_keeper(server: &Server) {
    let script = format!(
        "for pid in $(cat /proc/{}/task/*/children); do
           grep -qa -e --lasting /proc/$pid/cmdline || kill -STOP $pid
         done",
        server.child.id()
    );
    assert!(Command::new("sh").args(["-c", &script]).status().unwrap().success());
}

/// The first attempt holds a lock for as long as any of its processes lives.
fn task_ends_with_its_lease(containment: &str) {
    let mut user = User::new();
    let flags = format!("--lease 4s --containment {containment}");
    let server = start(&mut user, &flags);
    let ledger = user.file("ledger", "");
    let run = format!(
        "trap '' TERM; exec 9>> {ledger}; flock 9; [ ! -s {ledger} ] || exec echo again >&9
         echo first >&9; sleep 150"
    );
    let file = user.file("slow.yaml", &json!({"run": run, "retry": 1}).to_string());
    user.run(&format!("quorate submit {file}")).exits(0);
    let holds = |text: &str| (fs::read_to_string(&ledger).unwrap() == text).then_some(());
    until("the task starts", || holds("first\n"));

    freeze_keeper(&server);
    drop(server);
    until("the task is killed", || File::open(&ledger).unwrap().try_lock().ok());
    let _server = start(&mut user, &flags);
    until("the node runs the task again", || holds("first\nagain\n"));
}

#[test]
fn lease_holds_in_a_pid_namespace() {
    if lacks(Need::Program("python3")) || lacks(Need::PidNamespace) {
        return skipped();
    }
    task_ends_with_its_lease("pidns");
}

#[test]
fn lease_holds_in_a_cgroup() {
    if lacks(Need::Program("python3")) || lacks(Need::CgroupKill) {
        return skipped();
    }
    task_ends_with_its_lease("cgroup");
}

#[test]
fn lease_holds_in_a_process_group() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    task_ends_with_its_lease("pgroup");
}

#[test]
fn workdir_follows_links_but_not_into_hidden_folders() {
    if lacks(Need::Program("python3")) || lacks(Need::MountNamespace(None)) {
        return skipped();
    }
    let mut user = User::new();
    let _server = start(&mut user, "--isolation namespace");
    let (ledger, link) = (user.file("ledger", ""), user.home.path().join("link"));
    user.file("data/hidden", "leaked\n");
    symlink("/usr", &link).unwrap();
    let read = format!("cat hidden ../hidden ../../hidden ../../../hidden >> {ledger}");
    let through = |fd| {
        let workdir = format!("/proc/self/fd/{fd}");
        json!({"id": format!("fd{fd}"), "workdir": workdir, "run": read})
    };
    let mut tasks: Vec<_> = (3..20).map(through).collect();
    tasks.push(json!({"id": "link", "workdir": link, "run": format!("pwd -P >> {ledger}")}));
    let file = user.file("w.yaml", &json!({"on_failure": "continue", "tasks": tasks}).to_string());
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    assert_eq!(fs::read_to_string(&ledger).unwrap(), "/usr\n");
}
