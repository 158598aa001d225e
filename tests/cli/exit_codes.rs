//! Scripts that skip or reschedule their task.

use std::fs;

use serde_json::Value;

use crate::user::{Server, User, until};

/// Starts a run whose tasks can write to `$LEDGER`.
fn start(user: &User, tasks: &str) -> String {
    let ledger = user.file("ledger", "");
    let text = format!("name: w\nenv: {{LEDGER: {ledger}}}\ntasks:{tasks}");
    user.run(&format!("quorate submit {} -q", user.file("w.yaml", &text))).exits(0).word()
}

fn ledger(user: &User) -> String {
    fs::read_to_string(user.home.path().join("ledger")).unwrap()
}

fn task(user: &User, run: &str, id: &str) -> Value {
    let found = user.run(&format!("quorate get task/{run}/{id} -o json")).exits(0);
    serde_json::from_str(&found.out).unwrap()
}

#[test]
fn skip_uses_no_retry_keeps_artifacts_and_is_reused() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let run = start(
        &user,
        r#"
  - id: 1.check
    exit_codes: {skip: 99}
    retry: 2
    artifacts: [why, absent]
    run: echo check >> $LEDGER; echo holiday > why; exit 99
  - {id: 1.load, needs: 1.check, run: echo load >> $LEDGER}
  - id: shops.each
    needs: 1.check
    trigger_rule: all_done
    when: tasks["1.check"].exit_code == 99
    for_each: {items: [0, 99, 7], max_parallel: 1}
    exit_codes: {skip: 99}
    env: {CODE: "${{ item }}"}
    artifacts: out
    run: echo $CODE | tee out >> $LEDGER; [ -e $LEDGER.fixed ] || exit $CODE
  - {id: shops.sum, needs: shops.each, inputs: shops.each, run: echo shops.each/*/out >> $LEDGER}
"#,
    );
    user.run(&format!("quorate wait {run}")).exits(3);
    assert_eq!(ledger(&user), "check\n0\n99\n7\n");
    for id in ["1.check", "1.load", "shops.each.1"] {
        assert_eq!(task(&user, &run, id)["state"], "skipped", "{id}");
    }
    user.run(&format!("quorate artifacts ls {run}")).exits(0).prints("why");
    user.file("ledger.fixed", "");
    user.run(&format!("quorate retry {run} --wait")).exits(0);
    assert_eq!(ledger(&user), "check\n0\n99\n7\n7\nshops.each/0/out shops.each/2/out\n");
}

#[test]
fn state_reaches_the_next_attempt_until_a_failure() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let run = start(
        &user,
        r#"
  - id: poll
    exit_codes: {reschedule: 98}
    retry: {limit: 1, delay: 0s}
    run: |
      echo "$QUORATE_TRY $QUORATE_RETRIES_LEFT ${QUORATE_STATE-none}" >> $LEDGER
      echo '::output state=forged'
      echo after=0s > $QUORATE_OUTPUT
      case $QUORATE_ATTEMPT in
        1) echo state=job-7 >> $QUORATE_OUTPUT; exit 98;;
        2) exit 98;;
        3) exit 1;;
      esac
"#,
    );
    user.run(&format!("quorate wait {run}")).exits(0);
    assert_eq!(ledger(&user), "1 1 none\n1 1 job-7\n1 1 job-7\n2 0 none\n");
}

#[test]
fn only_a_deliberate_exit_counts() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let setup = user.file("setup.sh", "exit 99");
    user.run(&format!("quorate environment set broken --setup @{setup}")).exits(0);
    let run = start(
        &user,
        r#"
  - {id: undeclared, run: exit 99}
  - {id: setup, exit_codes: {skip: 99}, environment: broken, run: "true"}
  - {id: printed, exit_codes: {reschedule: 98}, run: "echo ::output after=1s; exit 98"}
  - id: large
    exit_codes: {reschedule: 98}
    run: printf 'after=1s\nstate=%016385d' 0 > $QUORATE_OUTPUT; exit 98
  - id: trap
    needs: [undeclared, setup, printed, large]
    trigger_rule: all_done
    exit_codes: {skip: 99}
    run: trap 'exit 99' TERM; echo up > $LEDGER; sleep 600 & wait
"#,
    );
    until("the last task starts", || (ledger(&user) == "up\n").then_some(()));
    user.run(&format!("quorate cancel {run}")).exits(0);
    until("it is cancelled", || (task(&user, &run, "trap")["state"] == "cancelled").then_some(()));
    let failures = [
        ("undeclared", ":99"),
        ("setup", "setup script"),
        ("printed", "after=5m"),
        ("large", "16 KiB"),
    ];
    for (id, reason) in failures {
        let found = task(&user, &run, id);
        assert!(found["state"] == "failed" && found.to_string().contains(reason), "{found}");
    }
}
