//! Manual control of runs: pause, resume, retry and cancel.

use crate::user::{Server, User, signal, until};

/// Fetches a run as JSON.
fn run(user: &User, id: &str) -> serde_json::Value {
    let got = user.run(&format!("quorate get run/{id} -o json")).exits(0).out;
    serde_json::from_str(&got).unwrap()
}

#[test]
fn a_run_pauses_between_tasks_and_resumes() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let (begun, end) = (user.home.path().join("begun"), user.home.path().join("end"));
    let text = format!(
        "tasks:\n  - id: first\n    run: touch {}; until [ -e {} ]; do sleep 0.05; done\n  \
         - {{id: second, needs: first, run: 'true'}}\n",
        begun.display(),
        end.display()
    );
    let file = user.file("two.yaml", &text);
    user.run(&format!("quorate submit {file}")).exits(0);
    until("the task starts", || begun.exists().then_some(()));
    user.run("quorate pause @last --reason lunch").exits(0);
    std::fs::write(end, "").unwrap();
    until("the first task succeeds", || {
        (run(&user, "@last")["tasks"]["succeeded"] == 1).then_some(())
    });
    user.run("quorate ls").exits(0).prints("paused");
    user.run("quorate ls tasks @last").exits(0).prints("waiting for its run to be resumed");
    user.run("quorate describe @last").exits(0).prints("pause at").prints("lunch");
    user.run("quorate why").exits(0).prints("waiting for its run to be resumed").prints("/second");
    user.run("quorate why @last/second").exits(0).prints("paused the run: lunch");
    user.run("quorate why @last/third").exits(6).prints_stderr("quorate ls tasks");
    user.run("quorate resume @last").exits(0);
    user.run("quorate wait @last").exits(0);
    user.run("quorate pause @last").exits(7);
    user.run("quorate pause ffffffff").exits(6);
}

#[test]
fn a_workflow_is_paused_with_all_its_runs() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let file = user.file("quick.yaml", "name: quick\nrun: 'true'\n");
    user.run(&format!("quorate apply -f {file}")).exits(0);
    user.run("quorate pause workflow/quick").exits(0);
    user.run("quorate submit quick").exits(0);
    assert_eq!(run(&user, "@last")["state"], "paused");
    user.run("quorate wait @last --timeout 200ms").exits(5);
    user.run("quorate ls workflows").exits(0).prints("paused");
    user.run("quorate resume workflow/quick").exits(0);
    user.run("quorate wait @last").exits(0);
    user.run("quorate pause workflow/none").exits(6);
}

#[test]
fn retry_reruns_from_the_failed_task() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let mended = user.home.path().join("mended");
    let text = format!(
        r#"
name: nightly
tasks:
  - {{id: extract, run: 'echo rows=7 >> "$QUORATE_OUTPUT"; echo extracted'}}
  - {{id: load, needs: extract, run: 'test -e {}'}}
  - id: tell
    needs: load
    run: echo "rows=$ROWS" >> "$QUORATE_OUTPUT"
    env: {{ROWS: "${{{{ tasks.extract.outputs.rows }}}}"}}
outputs: {{rows: "${{{{ tasks.tell.outputs.rows }}}}"}}
"#,
        mended.display()
    );
    let file = user.file("nightly.yaml", &text);
    user.run(&format!("quorate submit {file} --dry-run"))
        .exits(0)
        .prints_stderr("would run 3 of 3 tasks");
    user.run(&format!("quorate submit {file} --wait")).exits(3).prints_stderr("quorate retry");
    let earlier = run(&user, "@last")["id"].as_str().unwrap().to_owned();
    std::fs::write(mended, "").unwrap();
    user.run("quorate retry @last --dry-run")
        .exits(0)
        .prints("reused from run")
        .prints_stderr("would run 2 of 3 tasks");
    user.run("quorate retry @last --wait").exits(0);
    assert_eq!(run(&user, "@last")["outputs"]["rows"], "7");
    let waited = user.run("quorate wait @last -o json").exits(0).out;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&waited).unwrap()["outputs"]["rows"], "7");
    user.run("quorate logs @last extract").exits(0).prints("extracted");
    user.run("quorate describe @last").exits(0).prints(&format!("Retry of      {earlier}"));
    user.run(&format!("quorate describe {earlier}")).exits(0).prints("Retried");
    user.run("quorate retry @last").exits(7).prints_stderr("--all");
    user.run("quorate retry @last --only tell --wait").exits(0);
    user.run("quorate retry @last --from nothing").exits(1).prints_stderr("unknown task");
    user.run("quorate retry @last tell --dry-run").exits(2).prints_stderr("--only tell --dry-run");
}

#[test]
fn all_parameter_errors_are_reported_together() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let text = "params: {day: {type: date}, n: 1}\nrun: 'true'\n";
    let file = user.file("given.yaml", text);
    user.run(&format!("quorate submit {file} -p day=2026-02-30 -p n=x -p zz=1"))
        .exits(2)
        .prints_stderr("\"2026-02-30\" is not a valid value")
        .prints_stderr("\"x\" is not a valid value")
        .prints_stderr("no parameter `zz`");
    user.run(&format!("quorate submit {file} -p day=x"))
        .exits(2)
        .prints_stderr("for example: -p day=2026-02-28");
}

#[test]
fn a_task_that_never_started_suggests_why_instead_of_logs() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let text = "tasks: [{id: far, run: 'true', group: nowhere, dispatch_timeout: 100ms}]\n";
    let file = user.file("far.yaml", text);
    user.run(&format!("quorate submit {file} --wait"))
        .exits(3)
        .prints_stderr("quorate why")
        .prints_stderr("/far");
    user.run("quorate logs @last far")
        .exits(6)
        .prints_stderr("never started")
        .prints_stderr("quorate why");
    user.run("quorate logs @last")
        .exits(6)
        .prints_stderr("the run finished without starting any task");
}

#[test]
fn retry_reruns_only_the_failed_items_of_for_each() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let folder = user.home.path().display();
    let text = format!(
        r#"
name: items
tasks:
  - id: load
    for_each: {{items: [a, b, c], as: item}}
    run: 'echo "$ITEM" >> {folder}/done; test "$ITEM" != b || test -e {folder}/mended'
    env: {{ITEM: "${{{{ item }}}}"}}
"#
    );
    let file = user.file("items.yaml", &text);
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    user.file("mended", "");
    user.run("quorate retry @last --wait").exits(0);
    let done = std::fs::read_to_string(user.home.path().join("done")).unwrap();
    let mut done: Vec<&str> = done.lines().collect();
    done.sort_unstable();
    assert_eq!(done, ["a", "b", "b", "c"]);
}

#[test]
fn manual_actions_end_tasks_in_any_state() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let begun = user.home.path().join("begun");
    let text = format!(
        "tasks:\n  - {{id: stuck, run: 'touch {}; exec sleep 60'}}\n  - {{id: after, needs: stuck, \
         run: 'true'}}\n  - {{id: late, delay: 1h, run: 'true'}}\n  - {{id: wrong, delay: 1h, run: \
         'true'}}\n",
        begun.display()
    );
    let file = user.file("stuck.yaml", &text);
    user.run(&format!("quorate submit {file}")).exits(0);
    until("the task starts", || begun.exists().then_some(()));
    user.run("quorate mark-success @last stuck -m checked --output-value n=1").exits(0);
    user.run("quorate skip @last late").exits(0);
    user.run("quorate kill @last wrong").exits(0);
    user.run("quorate wait @last").exits(3);
    user.run("quorate ls tasks @last").exits(0).prints("checked").prints("cancelled");
    assert_eq!(run(&user, "@last")["tasks"]["succeeded"], 2);
    user.run("quorate kill @last after").exits(7);
}

/// The messages after the first and the second Ctrl-C while waiting for a run.
const TOLD: [&str; 2] = ["press Ctrl-C again now to cancel it", "cancellation requested"];

#[test]
fn repeated_ctrl_c_detaches_then_cancels_then_stops_waiting() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let begun = user.home.path().join("begun");
    for (work, times, code) in
        [("exec sleep 60", 2, 4), ("trap '' TERM; while :; do sleep 0.05; done", 3, 130)]
    {
        let run = format!("touch {}; {work}", begun.display());
        let file = user.file("long.yaml", &format!("name: long\nrun: |\n  {run}\n"));
        let (mut waiting, stderr_file) =
            user.spawn_with_stderr_file(&format!("quorate submit {file} --wait"));
        until("the task starts", || begun.exists().then_some(()));
        for answer in &TOLD[..times - 1] {
            waiting.signal("INT");
            until(answer, || {
                std::fs::read_to_string(&stderr_file).unwrap().contains(answer).then_some(())
            });
        }
        waiting.signal("INT");
        assert_eq!(waiting.status().code(), Some(code), "{work}");
        user.run("quorate wait @last").exits(4);
        std::fs::remove_file(&begun).unwrap();
    }
}

#[test]
fn a_server_that_is_stopped_twice_does_not_wait_for_its_tasks() {
    let mut user = User::new();
    let mut server = Server::start_with(&mut user, &["--lease", "1s"]);
    let (begun, signalled) = (user.home.path().join("begun"), user.home.path().join("asked"));
    let trap = format!("trap 'touch {}' TERM; touch {}", signalled.display(), begun.display());
    let text = format!("run: |\n  {trap}\n  while :; do sleep 0.05 || :; done\n");
    let file = user.file("stubborn.yaml", &text);
    user.run(&format!("quorate submit {file}")).exits(0);
    until("the task starts", || begun.exists().then_some(()));
    signal(&server.child, "INT");
    until("the task ignores the stop signal", || signalled.exists().then_some(()));
    signal(&server.child, "INT");
    assert_eq!(server.child.wait().unwrap().code(), Some(130));
}

#[test]
fn marked_task_of_a_finished_run_lets_the_rest_run() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let text = "tasks:\n  - {id: load, run: 'exit 1'}\n  - {id: other, run: 'true'}\n  \
                - id: report\n    needs: [load, other]\n    run: echo \"rows=$ROWS\"\n    \
                env: {ROWS: \"${{ tasks.load.outputs.rows | default('none') }}\"}\n";
    let file = user.file("marked.yaml", text);
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    let first = run(&user, "@last")["id"].as_str().unwrap().to_owned();
    user.run(&format!("quorate mark-success {first} load")).exits(7).prints_stderr("--rerun");
    let mark = |task| format!("quorate mark-success {first} {task} --rerun --output-value rows=7");
    for task in ["other", "report"] {
        user.run(&mark(task)).exits(7).prints_stderr("did not fail");
    }
    user.run(&mark("load")).exits(0);
    user.run("quorate wait @last").exits(0);
    user.run("quorate logs @last report").exits(0).prints("rows=7");
    user.run("quorate describe @last").exits(0).prints("marked load as succeeded");
    assert_eq!(run(&user, &first)["state"], "failed");

    user.run(&format!("quorate retry {first} --mark-success load --wait --yes")).exits(0);
    user.run("quorate logs @last report").exits(0).prints("rows=none");
    // With nothing left to run, the new run succeeds at once.
    let file = user.file("single.yaml", "tasks: [{id: only, run: 'exit 1'}]\n");
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    user.run("quorate retry @last --mark-success only --wait").exits(0);
}

#[test]
fn a_late_wait_continues_and_ls_points_to_its_runs_as_a_sub_workflow() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let text = "name: inner\ntasks: [{id: pause, wait: 1h, deadline: 1s}]\n";
    user.run(&format!("quorate apply -f {}", user.file("inner.yaml", text))).exits(0);
    let outer = user.file("outer.yaml", "tasks: [{id: call, workflow: inner}]\n");
    user.run(&format!("quorate submit {outer}")).exits(0);
    let first = |list: &str, field: &str| {
        let listed = user.run(&format!("quorate ls {list} -o json")).exits(0).out;
        let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
        listed["items"][0][field].as_str().map(str::to_owned)
    };
    let inner = until("the child run starts", || first("-W inner --children", "id"));
    user.run("quorate ls -W inner").exits(0).prints_stderr("--children");
    until("the wait is late", || first(&format!("tasks {inner}"), "late_at"));
    assert_eq!(run(&user, &inner)["state"], "running");
    user.run("quorate cancel @last").exits(0);
}
