//! `migrate rehearse` on workflows of scripts and SQL.

use std::fs;

use crate::user::{Server, User, until};

const LOAD: &str = "\
name: load
files: job.sh
tasks:
  - {id: shell, run: 'touch LEDGER; bash job.sh; bash other.sh | absent-tool ${{ ds }}'}
  - {id: python, shell: python3, run: 'import json, absent_module'}
  - {id: query, sql: {connection: warehouse, query: select 1}}
  - {id: signed, secrets: [ABSENT], run: 'true'}
  - {id: placed, group: gpu, run: 'true'}
";

#[test]
fn a_rehearsal_names_what_each_worker_lacks_and_runs_no_task() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let home = user.home.path().display().to_string();
    let worker = format!("quorate worker --name b --data {home}/b --server {}", user.address);
    let worker = user.spawn(&worker);
    until("both workers are live", || {
        (user.run("quorate ls workers -q").out.lines().count() == 2).then_some(())
    });
    user.file("job.sh", "true");
    let load = user.file("load.yaml", &LOAD.replace("LEDGER", &format!("{home}/ledger")));
    let sound = user.file("sound.yaml", &format!("run: touch {home}/ledger"));
    user.run("quorate connection set warehouse postgres://127.0.0.1:1/db").exits(0);
    user.run(&format!("quorate apply {load} {sound}")).exits(0);

    user.run("quorate migrate rehearse sound").exits(0).prints("checked 1 workflow on 2 workers");
    let found = user.run("quorate migrate rehearse").exits(1);
    let found = found
        .prints("load uses missing secret ABSENT")
        .prints("connection warehouse on ")
        .prints("load: no worker can run task placed")
        .prints("load on b, dev: the program absent-tool is missing")
        .prints("load on b, dev: the script other.sh is missing");
    let has_python = user.program("python3").arg("-V").output().is_ok();
    let module = if has_python { "module absent_module is missing" } else { "python3" };
    assert!(!found.prints(module).out.contains("job.sh"));
    assert!(fs::metadata(format!("{home}/ledger")).is_err());
    worker.signal("TERM");
}
