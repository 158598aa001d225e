//! `yarn: true` on a script. The stand-in for the command follows Hadoop's `ApplicationCLI`.

use std::fs;

use super::{assert_contains, await_end};
use crate::harness::Rig;

/// An active application is a file with its start time. The file `down` makes every call fail.
const YARN: &str = r#"cd "$SHARED"
[ ! -e down ] || { echo "java.net.ConnectException: Connection refused" >&2; exit 255; }
case $2 in
-list) echo "Total number of applications (states: [$4]):0"
  for id in application_*; do [ ! -e "$id" ] || printf '%s\tetl\tSPARK\n' "$id"; done ;;
-status) [ -e "known-$3" ] || { echo "Application with id '$3' doesn't exist in RM"; exit 255; }
  printf 'Application Report : \n\tStart-Time : %s\n' "$(cat "known-$3")" ;;
-kill) echo "kill $3" >> ledger; rm "$3" ;;
esac"#;

const SUBMIT: &str = r#"id=application_1_$QUORATE_ATTEMPT
date +%s%3N | tee "$SHARED/known-$id" > "$SHARED/$id"; echo "submit $id" >> "$SHARED/ledger"
echo "INFO impl.YarnClientImpl: Submitted application $id" >&2"#;

fn start() -> Rig {
    let rig = Rig::with_lease("3s");
    rig.program("yarn", YARN);
    rig.program("submit", SUBMIT);
    rig
}

fn submit(rig: &Rig, keys: &str, script: &str) -> String {
    let env = format!("env: {{SHARED: '{}'}}", rig.shared().display());
    rig.submit(&format!("tasks: [{{id: job, yarn: true, {env}, run: {script:?}, {keys}}}]"))
}

fn ledger(rig: &Rig) -> String {
    let text = fs::read_to_string(rig.shared().join("ledger")).unwrap_or_default();
    text.replace("application_1_", "").lines().collect::<Vec<_>>().join(", ")
}

fn await_record(rig: &Rig, run: &str) {
    rig.until("the application is recorded", || {
        (rig.task(run, "job")["attempts"][0]["job"]["id"] == "application_1_1").then_some(())
    });
}

#[test]
fn failure_kills_only_own_applications_and_success_kills_none() {
    let rig = start();
    let _worker = rig.worker("w", &[], &[]);
    let now = jiff::Timestamp::now().as_millisecond();
    for (id, start) in [("application_1_8", now), ("application_1_9", now + 3_600_000)] {
        fs::write(rig.shared().join(id), "").unwrap();
        fs::write(rig.shared().join(format!("known-{id}")), start.to_string()).unwrap();
    }
    let script = "echo Submitted application application_1_8; yarn application -list; submit\n\
                  echo ::output n=$QUORATE_ATTEMPT; [ $QUORATE_ATTEMPT = 2 ] || exit 42";
    let run = submit(&rig, "retry: {limit: 1, delay: 10ms}", script);
    await_end(&rig, &run, "succeeded");
    assert_eq!(ledger(&rig), "submit 1, kill 1, submit 2");
    let task = rig.task(&run, "job");
    assert_eq!(
        (&task["attempts"][0]["exit_code"], &task["outputs"]["n"]),
        (&42.into(), &"2".into())
    );
}

#[test]
fn item_of_a_loop_kills_an_application_that_a_slow_filter_reports() {
    let rig = start();
    let _worker = rig.worker("w", &[], &[]);
    let run = submit(&rig, "for_each: [a]", "exec > >(sleep 1; cat) 2>&1; submit; exit 1");
    await_end(&rig, &run, "failed");
    assert_eq!(ledger(&rig), "submit 1, kill 1");
}

#[test]
fn cancel_ends_only_when_yarn_confirms() {
    let rig = start();
    let _worker = rig.worker("w", &[], &[]);
    // The script hides its stop.
    let run = submit(&rig, "", "trap 'exit 0' TERM; submit; sleep 600 & wait");
    await_record(&rig, &run);
    fs::write(rig.shared().join("down"), "").unwrap();
    rig.quorate(&format!("cancel {run}")).exits(0);
    rig.await_why(&run, "Connection refused");
    assert_eq!(rig.task(&run, "job")["state"], "running");
    fs::remove_file(rig.shared().join("down")).unwrap();
    await_end(&rig, &run, "cancelled");
    assert_eq!(ledger(&rig), "submit 1, kill 1");
}

#[test]
fn failure_keeps_its_code_while_yarn_is_down() {
    let rig = start();
    let _worker = rig.worker("w", &[], &[]);
    let run = submit(&rig, "", "submit; touch $SHARED/down; exit 42");
    rig.await_why(&run, "Connection refused");
    fs::remove_file(rig.shared().join("down")).unwrap();
    await_end(&rig, &run, "failed");
    assert_eq!(ledger(&rig), "submit 1, kill 1");
    assert_contains(&rig.why(&run), "exit code 42");
}

#[test]
fn application_of_a_lost_worker_ends_before_the_next_attempt() {
    let rig = start();
    let mut first = rig.worker("first", &[], &[]);
    let run = submit(&rig, "on_lost: retry", "submit; [ $QUORATE_ATTEMPT != 1 ] || sleep 600");
    await_record(&rig, &run);
    let _second = rig.worker("second", &[], &[]);
    first.kill();
    await_end(&rig, &run, "succeeded");
    assert_eq!(ledger(&rig), "submit 1, kill 1, submit 3");
}

#[test]
fn script_that_selects_its_cluster_waits_unless_it_tells_yarn() {
    let rig = start();
    let _worker = rig.worker("w", &[], &[]);
    let (shared, select) = (rig.shared().display().to_string(), "export SHARED=$SHARED/other");
    fs::create_dir(rig.shared().join("other")).unwrap();
    let submit = |setup: &str| {
        let env = format!("env: {{SHARED: '{shared}', YARN_SETUP: '{setup}'}}");
        rig.submit(&format!(
            "tasks: [{{id: job, yarn: true, {env}, run: '{select}; submit; false'}}]"
        ))
    };
    await_end(&rig, &submit(select), "failed");
    assert!(!rig.shared().join("other/application_1_1").exists());
    rig.await_why(&submit(""), "YARN does not know application_1_1");
}
