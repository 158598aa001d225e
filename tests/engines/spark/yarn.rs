//! YARN, with a stand-in for the ResourceManager and a script for `spark-submit`.

use std::fs;

use super::resource_manager::{ResourceManager, kerberized};
use super::{assert_contains, await_end, await_id, worker};
use crate::harness::Rig;

/// The application's name says what the script does. Every call is recorded in `calls`.
const SPARK_SUBMIT: &str = r#"
for name; do :; done
echo "$name" >> "$SHARED/calls"
submit() {
    printf '%s\n' "$@" > "$SHARED/$name"
    mv "$SHARED/$name" "$SHARED/apps/application_1_$name"
}
echo "Submitted application application_1_decoy"
case $name in
client) exec sh -c "$SCRIPT" ;;
rejected) echo "unknown queue" >&2; exit 1 ;;
unconfirmed) submit "$@"; exit 1 ;;
unrecorded) submit "$@"; exec sleep 600 ;;
slow) until [ -e "$SHARED/go" ]; do sleep 0.1; done; submit "$@" ;;
unsent) exec sleep 600 ;;
resent) [ "$(grep -c resent "$SHARED/calls")" = 2 ] || exec sleep 600; submit "$@" ;;
*) submit "$@" ;;
esac
"#;

struct Yarn {
    rig: Rig,
    server: ResourceManager,
}

impl Yarn {
    fn start(lease: &str) -> Self {
        let rig = Rig::with_lease(lease);
        rig.program("spark-submit", SPARK_SUBMIT);
        let server = ResourceManager::start(rig.shared().join("apps"));
        let site = format!(
            "<configuration><property><name>yarn.resourcemanager.webapp.address</name>\
             <value>{}</value></property></configuration>",
            server.standby
        );
        fs::write(rig.shared().join("yarn-site.xml"), site).unwrap();
        Self { rig, server }
    }

    fn submit(&self, name: &str, keys: &str) -> String {
        self.submit_with("", &format!("application: {name}, deploy_mode: cluster, {keys}"))
    }

    fn submit_with(&self, env: &str, keys: &str) -> String {
        let shared = self.rig.shared();
        let shared = shared.display();
        self.rig.submit(&format!(
            "accept_warnings: literal-env-variable\ntasks:\n- id: job\n  on_lost: retry\n  \
             env: {{SHARED: '{shared}', HADOOP_CONF_DIR: '{shared}', {env}}}\n  \
             spark: {{master: yarn, {keys}}}\n"
        ))
    }

    fn set_state(&self, name: &str, state: &'static str, status: &'static str) {
        self.server.state().states.insert(id(name), (state, status));
    }

    fn calls(&self, name: &str) -> usize {
        let calls = fs::read_to_string(self.rig.shared().join("calls")).unwrap_or_default();
        calls.lines().filter(|line| *line == name).count()
    }

    /// Checks that a cancelled run ends only once YARN has confirmed the kill.
    fn confirm_kill(&self, run: &str, name: &str) {
        let is_killed = || self.server.state().killed.contains(&id(name)).then_some(());
        self.rig.until("the kill request arrives", is_killed);
        assert_eq!(self.rig.task(run, "job")["state"], "running");
        self.set_state(name, "KILLED", "KILLED");
        await_end(&self.rig, run, "cancelled");
    }
}

fn id(name: &str) -> String {
    format!("application_1_{name}")
}

#[test]
fn applications_succeed_fail_and_stop() {
    let yarn = Yarn::start("60s");
    let (rig, server) = (&yarn.rig, &yarn.server);
    let _worker = worker(rig, "first");
    yarn.set_state("good", "ACCEPTED", "UNDEFINED");
    let rejected = yarn.submit("rejected", "");
    let locked = yarn.submit("locked", &format!("web_url: 'http://{}'", kerberized()));
    let unknown = rig.submit(
        "tasks:\n- {id: job, spark: {application: a.py, master: yarn, deploy_mode: cluster}}\n",
    );
    let good = yarn.submit("good", "conf: {spark.yarn.tags: team}");
    let [bad, stopped, unconfirmed] =
        ["bad", "stopped", "unconfirmed"].map(|name| yarn.submit(name, ""));

    assert_eq!(await_id(rig, &good), id("good"));
    rig.await_why(&good, "ACCEPTED in the YARN queue default");
    let arguments = &server.submissions()[&id("good")];
    assert_contains(arguments, "\nspark.yarn.tags=team,quorate-");
    assert_contains(arguments, "\nspark.yarn.maxAppAttempts=1\n");
    assert_contains(arguments, "\nspark.yarn.submit.waitAppCompletion=false\n");
    yarn.set_state("good", "FINISHED", "SUCCEEDED");
    yarn.set_state("bad", "FINISHED", "FAILED");
    yarn.set_state("unconfirmed", "FINISHED", "SUCCEEDED");
    await_id(rig, &stopped);
    rig.quorate(&format!("cancel {stopped}")).exits(0);
    yarn.confirm_kill(&stopped, "stopped");

    assert_contains(&await_end(rig, &good, "succeeded"), "last words");
    assert_eq!(rig.task(&good, "job")["outputs"]["rows"], "many");
    assert_contains(&await_end(rig, &bad, "failed"), "User class threw exception");
    await_end(rig, &unconfirmed, "succeeded");
    assert_contains(&await_end(rig, &rejected, "failed"), "unknown queue");
    await_end(rig, &unknown, "failed");
    assert_contains(&rig.task(&unknown, "job").to_string(), "set `web_url`");
    await_end(rig, &locked, "failed");
    assert_contains(&rig.task(&locked, "job").to_string(), "it needs Kerberos (SPNEGO)");
    assert_eq!(["locked", "rejected", "unconfirmed"].map(|name| yarn.calls(name)), [0, 1, 1]);
    let state = server.state();
    assert!(state.killed.iter().all(|killed| *killed == id("stopped")));
    assert!(!state.requests.iter().any(|request| request.contains("decoy")));
}

#[test]
fn applications_of_a_killed_worker_are_not_submitted_twice() {
    let yarn = Yarn::start("10s");
    let (rig, server) = (&yarn.rig, &yarn.server);
    let mut first = worker(rig, "first");
    let ledger = rig.ledger("ledger");
    let client = yarn.submit_with(&format!("SCRIPT: '{}'", ledger.script()), "application: client");
    let [running, stopped, forgotten, unrecorded, unsent] =
        ["running", "stopped", "forgotten", "unrecorded", "unsent"].map(|it| yarn.submit(it, ""));
    let resent = yarn.submit("resent", "if_not_found: submit");
    for run in [&running, &stopped, &forgotten] {
        await_id(rig, run);
    }
    rig.until("every submission has begun", || {
        let is_sent = server.submissions().contains_key(&id("unrecorded"));
        let have_begun = yarn.calls("unsent") == 1 && yarn.calls("resent") == 1;
        (is_sent && have_begun && ledger.starts() == 1).then_some(())
    });
    first.kill();

    server.forget(&id("forgotten"));
    server.state().is_down = true;
    rig.quorate(&format!("cancel {stopped}")).exits(0);
    let _second = worker(rig, "second");
    rig.await_why(&resent, "cannot ask the ResourceManager");
    assert_eq!(yarn.calls("resent"), 1);
    server.state().is_down = false;

    yarn.confirm_kill(&stopped, "stopped");
    rig.await_why(&unsent, "lists no application with the tag");
    rig.await_why(&forgotten, "no longer lists application_1_forgotten");
    rig.until("the driver in client mode starts again", || (ledger.starts() > 1).then_some(()));
    ledger.release();
    for name in ["running", "unrecorded", "resent"] {
        yarn.set_state(name, "FINISHED", "SUCCEEDED");
    }
    for run in [&running, &unrecorded, &resent, &client] {
        await_end(rig, run, "succeeded");
    }
    ledger.assert_no_overlap();
    assert_eq!(rig.task(&unrecorded, "job")["outputs"]["rows"], "many");
    for run in [&unsent, &forgotten] {
        assert_contains(&rig.why(&format!("{run}/job")), "quorate abandon");
    }
    let names = ["running", "stopped", "forgotten", "unrecorded", "unsent", "resent"];
    assert_eq!(names.map(|name| yarn.calls(name)), [1, 1, 1, 1, 1, 2]);
}

#[test]
fn sigterm_lets_spark_submit_finish() {
    let yarn = Yarn::start("20s");
    let (rig, run) = (&yarn.rig, yarn.submit("slow", ""));
    let mut first = worker(rig, "first");
    rig.until("spark-submit runs", || (yarn.calls("slow") == 1).then_some(()));
    first.interrupt_submission(rig);
    fs::write(rig.shared().join("go"), "").unwrap();
    first.await_exit(rig);
    assert_eq!(super::job_id(rig, &run), Some(id("slow")));
    first.restart();
    yarn.set_state("slow", "FINISHED", "SUCCEEDED");
    await_end(rig, &run, "succeeded");
    assert_eq!(yarn.calls("slow"), 1);
}

#[test]
fn output_is_read_as_the_submitting_user_or_reported_missing() {
    let yarn = Yarn::start("60s");
    let (rig, server) = (&yarn.rig, &yarn.server);
    let _worker = worker(rig, "first");
    let submit = |name: &str, env: &str, keys: &str| {
        yarn.set_state(name, "FINISHED", "SUCCEEDED");
        yarn.submit_with(env, &format!("application: {name}, deploy_mode: cluster, {keys}"))
    };
    let assert_has_output = |run: &str| {
        await_end(rig, run, "succeeded");
        assert_eq!(rig.task(run, "job")["outputs"]["rows"], "many");
    };
    server.state().has_acls = true;
    assert_has_output(&submit("wrapped", "HADOOP_USER_NAME: other", ""));

    server.state().filters_by_user = true;
    let hidden = submit("hidden", "HADOOP_USER_NAME: other", "");
    rig.await_why(&hidden, "for the user \"other\"");
    fs::write(rig.shared().join("spark-env.sh"), "HADOOP_USER_NAME=etl").unwrap();
    for run in [
        submit("named", "HADOOP_USER_NAME: etl", ""),
        submit("proxied", "HADOOP_USER_NAME: other", "options: [--proxy-user, etl]"),
        submit("configured", &format!("SPARK_CONF_DIR: '{}'", rig.shared().display()), ""),
    ] {
        assert_has_output(&run);
    }

    server.state().filters_by_user = false;
    server.state().ignores_user = true;
    let log = await_end(rig, &submit("withheld", "", ""), "succeeded");
    assert_contains(&log, "`::output` lines may be missing: the ResourceManager withheld");
}

#[test]
fn second_driver_is_killed_unless_the_task_allows_it() {
    let yarn = Yarn::start("60s");
    let (rig, server) = (&yarn.rig, &yarn.server);
    let _worker = worker(rig, "first");
    server.state().attempts.extend([(id("unseen"), (2, 1)), (id("allowed"), (2, 1))]);
    yarn.set_state("unseen", "FINISHED", "SUCCEEDED");
    let allowed = yarn.submit("allowed", "conf: {spark.yarn.maxAppAttempts: 2}");
    let [unseen, preempted, moved] = ["unseen", "preempted", "moved"].map(|it| yarn.submit(it, ""));
    assert_contains(&await_end(rig, &unseen, "succeeded"), "YARN made 2 attempts");
    await_id(rig, &allowed);
    for (run, name, attempts) in [(&preempted, "preempted", (1, 1)), (&moved, "moved", (2, 0))] {
        await_id(rig, run);
        server.state().attempts.insert(id(name), attempts);
        rig.until("the kill arrives", || server.state().killed.contains(&id(name)).then_some(()));
        assert_eq!(rig.task(run, "job")["state"], "running");
        yarn.set_state(name, "KILLED", "KILLED");
        assert_contains(&await_end(rig, run, "failed"), "YARN would run it again");
        assert_eq!(yarn.calls(name), 1);
    }
    yarn.set_state("allowed", "FINISHED", "SUCCEEDED");
    assert_contains(&await_end(rig, &allowed, "succeeded"), "YARN made 2 attempts");
    assert!(!server.state().killed.contains(&id("allowed")));
}

#[test]
fn worker_signs_in_with_the_ticket_of_the_connection() {
    let Some(kdc) = crate::hadoop::Kdc::start() else {
        return quorate_test_support::skip::skipped();
    };
    let yarn = Yarn::start("10s");
    let (rig, shared) = (&yarn.rig, yarn.rig.shared().display().to_string());
    yarn.server.state().needs_kerberos = true;
    let _worker = worker(rig, "w");
    kdc.connect(rig, "cluster", "yarn://cluster");
    let run = rig.submit(&format!(
        "tasks:\n- id: job\n  connections: [cluster]\n  environment: kerberos\n  \
         env: {{SHARED: '{shared}', HADOOP_CONF_DIR: '{shared}'}}\n  \
         spark: {{master: yarn, application: signed, deploy_mode: cluster}}\n"
    ));
    await_id(rig, &run);
    // The cookie expires.
    yarn.server.state().sign_ins += 100;
    rig.quorate(&format!("cancel {run}")).exits(0);
    yarn.confirm_kill(&run, "signed");
    assert_contains(&kdc.log(), "etl@TEST.LOCAL for HTTP/127.0.0.1@TEST.LOCAL");
}
