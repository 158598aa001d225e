//! The processes of scripts: background processes with the real grace period, and `limits`.

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use crate::user::{Server, User};

#[test]
fn side_writer_finishes_and_a_daemon_is_killed_visibly() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let workflow = r#"
tasks:
  - id: writer
    run: |
      after_script() { while kill -0 $$ 2>/dev/null; do sleep 0.01; done; }
      seq 1000 | tee >(after_script; wc -l > count; echo "counted $(cat count)" >&2) > /dev/null
    artifacts: [count]
  - id: daemon
    run: setsid sleep 86400 &
"#;
    let file = user.file("side.yaml", workflow);
    user.run(&format!("quorate submit {file} --wait")).exits(0);
    assert_eq!(user.run("quorate logs @last writer").exits(0).out, "counted 1000\n");
    user.run("quorate logs @last daemon")
        .exits(0)
        .prints("killed 1 background process (sleep) still running 5s after the script ended");

    let described = user.run("quorate describe run/@last").exits(0).out;
    let killed: Vec<_> = described.lines().filter(|line| line.contains("killed 1")).collect();
    assert!(matches!(killed[..], [line] if line.starts_with("daemon #1")), "{described}");
    let run = user.run("quorate ls -q").exits(0).word();
    let attempt = |task| user.run(&format!("quorate api /v1/runs/{run}/tasks/{task}/attempts/1"));
    let attempt = |task| attempt(task).exits(0).out.parse::<serde_json::Value>().unwrap();
    assert_eq!(attempt("daemon")["killed_processes"], 1);
    assert_eq!(attempt("writer").get("killed_processes"), None);
}

#[test]
fn out_of_memory_kill_is_reported_as_such() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let workflow = "
defaults:
  limits: {memory: 32Mi}
tasks:
  - id: greedy
    run: dd if=/dev/zero of=/dev/null bs=100M count=1
  - id: roomy
    run: dd if=/dev/zero of=/dev/null bs=100M count=1
    limits: {memory: 1Gi}
";
    let file = user.file("greedy.yaml", workflow);
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    let why = user.run("quorate why @last").out;
    if lacks(Need::CgroupLimits) {
        assert!(why.contains("cannot enforce `limits`"), "{why}");
        user.run(&format!("quorate run {file}")).exits(0);
        return skipped();
    }
    assert!(why.contains("out of memory"), "{why}");
    user.run("quorate describe run/@last").exits(0).prints("out of memory");
    user.run("quorate logs @last greedy").exits(0).prints("`limits.memory` is 32 MiB");
    let run = user.run("quorate ls -q").exits(0).word();
    let attempt = |task| user.run(&format!("quorate api /v1/runs/{run}/tasks/{task}/attempts/1"));
    let attempt = |task| attempt(task).exits(0).out.parse::<serde_json::Value>().unwrap();
    let (greedy, roomy) = (attempt("greedy"), attempt("roomy"));
    assert_eq!((&greedy["limit_reached"], &greedy["signal"]), (&"memory".into(), &9.into()));
    assert_eq!((&roomy["state"], roomy.get("limit_reached")), (&"succeeded".into(), None));
    user.run(&format!("quorate run {file}")).exits(3);
}
