//! The rules for sequences, teardowns, time zones and preemption, judged by the lines that tasks
//! write to a ledger.

use std::fs;

use serde_json::{Value, json};

use crate::user::{Ran, Server, User, until};

/// A task that only writes its id to the ledger.
const MARK: &str = r#"run: echo "$QUORATE_TASK" >> LEDGER"#;

struct Ledger {
    user: User,
    path: String,
}

impl Ledger {
    fn new() -> Self {
        let user = User::new();
        Self { path: user.file("ledger", ""), user }
    }

    fn write(&self, name: &str, source: &str) -> String {
        self.user.file(name, &source.replace("MARK", MARK).replace("LEDGER", &self.path))
    }

    fn lines(&self) -> Vec<String> {
        fs::read_to_string(&self.path).unwrap().lines().map(str::to_owned).collect()
    }

    /// Runs a file. Returns the lines that it wrote, sorted.
    fn run(&self, file: &str) -> (Ran, String) {
        fs::write(&self.path, "").unwrap();
        let ran = self.user.run(&format!("quorate run {file}"));
        let mut lines = self.lines();
        lines.sort();
        (ran, lines.join(" "))
    }

    /// Checks the exit code and the ledger of a workflow.
    fn check(&self, source: &str, code: i32, expected: &str) {
        let (ran, lines) = self.run(&self.write("w.yaml", source));
        assert_eq!(lines, expected, "{source}{ran:#?}");
        ran.exits(code).has_no_remark();
    }
}

#[test]
fn a_false_condition_skips_only_its_own_task_in_a_sequence() {
    let sequence =
        |tasks: &str| format!("order: sequential\nparams: {{no: false}}\ntasks:\n{tasks}");
    let (ledger, optional) = (Ledger::new(), "when: params.no, MARK");
    let plain = format!("- {{id: a, MARK}}\n- {{id: b, {optional}}}\n- {{id: c, MARK}}\n");
    ledger.check(&sequence(&plain), 0, "a c");
    let branches = format!(
        "- {{id: s, switch: [{{when: params.no, then: x}}, {{else: y}}]}}\n- {{id: x, {optional}}}\n\
         - {{id: x2, MARK}}\n- {{id: y, {optional}}}\n- {{id: z, MARK}}\n"
    );
    let (ran, lines) = ledger.run(&ledger.write("w.yaml", &sequence(&branches)));
    assert_eq!((ran.exits(0).code, &*lines), (Some(0), "z"));
    let failing = format!("- {{id: a, run: exit 1}}\n- {{id: b, {optional}}}\n- {{id: c, MARK}}\n");
    let (ran, lines) = ledger.run(&ledger.write("w.yaml", &sequence(&failing)));
    assert_eq!((ran.exits(3).code, &*lines), (Some(3), ""));
}

#[test]
fn a_sequence_goes_on_after_a_fallback_but_not_after_a_notice() {
    let ledger = Ledger::new();
    for (first, second, code, expected) in [
        ("run: exit 1", "when: tasks.a.state == 'failed'", 0, "b c"),
        ("MARK", "when: tasks.a.state == 'failed'", 0, "a c"),
        ("run: exit 1", "trigger_rule: one_failed, handles_failure: true", 0, "b c"),
        ("run: exit 1", "trigger_rule: one_failed", 3, "b"),
        ("MARK", "when: failure()", 0, "a c"),
        ("run: exit 1", "when: always()", 3, "b"),
    ] {
        let tasks = format!("[{{id: a, {first}}}, {{id: b, {second}, MARK}}, {{id: c, MARK}}]");
        let file = ledger.write("w.yaml", &format!("order: sequential\ntasks: {tasks}"));
        let (ran, lines) = ledger.run(&file);
        assert_eq!(lines, expected, "{tasks}");
        ran.exits(code);
    }
}

#[test]
fn a_failure_ends_a_sequence_behind_a_cleanup_or_a_task_with_needs() {
    let ledger = Ledger::new();
    for (second, expected) in [
        ("trigger_rule: all_done", "b"),
        ("needs: a, trigger_rule: all_done", "b"),
        ("needs: []", "b"),
        ("needs: [], when: params.yes", "b"),
        ("trigger_rule: all_done, handles_failure: true", "b c"),
    ] {
        let source = |first: &str| {
            let tasks = format!("[{{id: a, {first}}}, {{id: b, {second}, MARK}}, {{id: c, MARK}}]");
            format!("order: sequential\nparams: {{yes: true}}\ntasks: {tasks}")
        };
        let run = |first| {
            let (ran, lines) = ledger.run(&ledger.write("w.yaml", &source(first)));
            (ran.code, lines)
        };
        assert_eq!(run("MARK"), (Some(0), "a b c".to_owned()), "{second}");
        if expected == "b" {
            ledger.check(&source("run: exit 1"), 3, expected);
        } else {
            assert_eq!(run("run: exit 1"), (Some(0), expected.to_owned()));
        }
    }
    let backwards = "order: sequential\ntasks: [{id: a, needs: c, MARK}, {id: b, needs: [], MARK}, {id: c, MARK}]";
    ledger.check(backwards, 0, "a b c");
}

#[test]
fn a_notice_keeps_the_failure_and_a_fallback_covers_a_timeout() {
    let ledger = Ledger::new();
    let notice = "tasks: [{id: a, run: exit 1}, {id: b, needs: a, trigger_rule: one_failed, MARK}]";
    ledger.check(notice, 3, "b");
    let fallback = "tasks:\n- {id: a, timeout: 100ms, run: sleep 60}\n\
                    - {id: b, needs: a, when: tasks.a.state == 'failed', MARK}\n";
    ledger.check(fallback, 0, "b");
}

#[test]
fn a_switch_runs_the_task_that_it_chose() {
    for rule in ["", "trigger_rule: none_failed_min_one_success,"] {
        for (complete, expected) in [(true, "load"), (false, "fill load")] {
            let source = format!(
                "params: {{complete: {complete}}}\ntasks:\n\
                 - {{id: s, switch: [{{when: params.complete, then: load}}, {{else: fill}}]}}\n\
                 - {{id: fill, MARK}}\n- {{id: load, needs: fill, {rule} MARK}}\n"
            );
            Ledger::new().check(&source, 0, expected);
        }
    }
}

const TEARDOWNS: &str = "tasks:\n- {id: create, MARK}\n- {id: work, needs: create, run: 'WORK'}\n\
    - {id: drop, needs: work, teardown_of: create, MARK}\n\
    - {id: tidy, needs: work, when: always(), MARK}\n- {id: tell, needs: work, when: failure(), MARK}\n\
    - {id: next, needs: work, trigger_rule: all_done, MARK}\n";

#[test]
fn teardowns_run_after_a_failure_that_stops_the_run_and_after_its_timeout() {
    let ledger = Ledger::new();
    let stopping = format!("on_failure: stop\n{}", TEARDOWNS.replace("WORK", "exit 1"));
    ledger.check(&stopping, 3, "create drop tell tidy");
    let timed = format!("timeout: 3s\n{}", TEARDOWNS.replace("WORK", "sleep 600"));
    let (ran, lines) = ledger.run(&ledger.write("w.yaml", &timed));
    assert_eq!(lines, "create drop tell tidy", "{ran:#?}");
    assert_ne!(ran.code, Some(0));
}

#[test]
fn teardowns_run_after_a_cancel_for_a_bounded_time_and_before_the_hooks() {
    let mut ledger = Ledger::new();
    let _server = Server::start(&mut ledger.user);
    let tasks = TEARDOWNS.replace("WORK", "echo work >> LEDGER; sleep 600");
    let stuck = "- {id: stuck, needs: [drop, tidy], when: always(), run: 'echo stuck >> LEDGER; sleep 600'}";
    let source = format!("teardown_timeout: 8s\nhooks: {{finally: {{MARK}}}}\n{tasks}{stuck}");
    ledger.user.run(&format!("quorate submit {}", ledger.write("w.yaml", &source))).exits(0);
    until("the work starts", || ledger.lines().contains(&"work".to_owned()).then_some(()));
    ledger.user.run("quorate cancel @last").exits(0);
    let mut lines = until("the hook runs", || Some(ledger.lines()).filter(|it| it.len() >= 6));
    lines[2..4].sort();
    assert_eq!(lines, ["create", "work", "drop", "tidy", "stuck", "hook_finally"]);
}

#[test]
fn the_zone_reaches_scripts_and_the_workflows_that_a_run_starts() {
    let mut ledger = Ledger::new();
    let _server = Server::start(&mut ledger.user);
    let show = r#"run: echo "$QUORATE_WORKFLOW ${{ ds }} $TZ" >> LEDGER"#;
    let files = [
        ("child", show.to_owned()),
        ("parent", "timezone: Asia/Shanghai\ntasks: [{id: call, workflow: child}]".to_owned()),
        ("follower", format!("triggers: {{workflow: parent}}\n{show}")),
    ];
    for (name, source) in files {
        let file = ledger.write(&format!("{name}.yaml"), &source);
        ledger.user.run(&format!("quorate apply {file}")).exits(0).has_no_remark();
    }
    ledger.user.run("quorate submit parent --logical-time 2026-12-05 --wait").exits(0);
    let lines = until("the follower runs", || Some(ledger.lines()).filter(|it| it.len() == 2));
    assert_eq!(lines, ["child 2026-12-05 Asia/Shanghai", "follower 2026-12-05 Asia/Shanghai"]);

    // The date keeps its zone, also in a later version.
    let listed = ledger.user.run("quorate ls runs --workflow follower -o template={{id}}");
    let run = listed.exits(0).out.trim().to_owned();
    ledger.user.run(&format!("quorate wait {run}")).exits(0);
    let later = format!("description: later\ntriggers: {{workflow: parent}}\n{show}");
    ledger.user.run(&format!("quorate apply {}", ledger.write("follower.yaml", &later))).exits(0);
    for (count, command) in [
        (3, &*format!("retry {run} --all --version latest --wait")),
        (4, "repair follower --from 2026-12-04 --to 2026-12-05 --task main --yes --wait"),
        (5, "submit follower --logical-time 2026-12-05T00:00+08:00 --wait"),
        (6, "backfill follower --at 2026-12-05T00:00+08:00 --wait"),
    ] {
        ledger.user.run(&format!("quorate {command}")).exits(0);
        assert_eq!(ledger.lines()[count - 1..], [lines[1].clone()], "{command}");
    }
}

#[test]
fn a_project_sets_the_zone_of_its_workflows() {
    let ledger = Ledger::new();
    ledger.write("quorate.project.yaml", "timezone: Asia/Tokyo\n");
    for (name, source, expected) in [
        ("a.yaml", "run: echo \"$TZ\" >> LEDGER", "Asia/Tokyo"),
        ("b.json", r#"{"run": "echo $TZ >> LEDGER"}"#, "Asia/Tokyo"),
        (
            "c.yaml",
            "timezone: Europe/Paris\nrun: |\n  echo \"$TZ\" >> LEDGER\n...\n",
            "Europe/Paris",
        ),
    ] {
        assert_eq!(ledger.run(&ledger.write(name, source)).1, expected, "{name}");
    }
}

#[test]
fn a_backfill_is_preempted_only_if_its_task_allows_it() {
    for (key, starts) in [("", 1), ("preemptible: true,", 2)] {
        let mut ledger = Ledger::new();
        let _server = Server::start(&mut ledger.user);
        let load = "run: 'echo load >> LEDGER; until test -e LEDGER.go; do sleep 0.1; done'";
        let source = format!("schedule: 0 2 * * *\ntasks: [{{id: a, pool: db, {key} {load}}}]");
        let other = ledger.write("other.yaml", "tasks: [{id: b, pool: db, MARK}]");
        ledger.user.run("quorate pool set db 1").exits(0);
        ledger
            .user
            .run(&format!("quorate apply {}", ledger.write("loader.yaml", &source)))
            .exits(0);
        ledger.user.run("quorate backfill loader --at 2026-06-02").exits(0);
        until("the load starts", || (!ledger.lines().is_empty()).then_some(()));
        ledger.user.run(&format!("quorate submit {other}")).exits(0);
        // Long enough for a preemption, which the second case shows.
        std::thread::sleep(std::time::Duration::from_secs(3));
        until("the preemption", || (ledger.lines().len() >= starts).then_some(()));
        fs::write(format!("{}.go", ledger.path), "").unwrap();
        let lines = until("both end", || Some(ledger.lines()).filter(|it| it.len() > starts));
        assert_eq!(lines, ["load", "b", "load"][..=starts], "{key}");
    }
}

#[test]
fn validate_refuses_an_unclear_type_cron_pattern_or_placeholder() {
    let ledger = Ledger::new();
    let compared =
        "tasks: [{id: a, run: x}, {id: b, needs: a, when: tasks.a.outputs.n > vars.m, run: x}]";
    let query = r#"tasks: [{id: a, sql: {connection: "sqlite:x", query: "select '{{ ds }}'"}}]"#;
    for (source, fix) in
        [(compared, "`| int`"), ("schedule: 0 10 1-7 * MON\nrun: x", "`MON#1`"), (query, "`:day`")]
    {
        let file = ledger.write("w.yaml", source);
        ledger.user.run(&format!("quorate validate {file}")).exits(1).prints(fix);
    }
}

/// A random sequence of tasks with failures, rules, conditions and teardowns.
fn generated(mut seed: u64) -> Value {
    let mut below = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % bound
    };
    let mut tasks = Vec::new();
    for at in 0..7 {
        let ending = ["", "", "", "; exit 1"][below(4)];
        let script =
            format!("echo $QUORATE_TASK >> LEDGER; echo ok=false >> $QUORATE_OUTPUT{ending}");
        let mut task = json!({"id": format!("t{at}"), "run": script});
        let before = format!("t{}", at.max(1) - 1);
        match if at == 0 { 0 } else { below(12) } {
            1 => task["when"] = json!("params.no"),
            2 => task["when"] = json!(format!("tasks.{before}.state == 'failed'")),
            3 => task["when"] = json!(["failure()", "always()"][below(2)]),
            4 => task["when"] = json!(format!("tasks.{before}.outputs.ok")),
            5 | 6 => {
                task["trigger_rule"] = json!(["one_failed", "all_failed", "all_done"][below(3)])
            }
            7 => task["teardown_of"] = json!(before),
            8 => task["needs"] = json!([format!("t{}", below(at))]),
            _ => {}
        }
        tasks.push(task);
    }
    json!({"order": "sequential", "params": {"no": false}, "tasks": tasks})
}

#[test]
fn in_generated_sequences_no_plain_task_runs_below_an_unhandled_failure() {
    let ledger = Ledger::new();
    for seed in 100..125 {
        let mut file = generated(seed);
        let tasks = file["tasks"].as_array_mut().unwrap();
        // Conditions on other tasks can handle a failure, or read text as a boolean.
        for task in tasks.iter_mut().filter(|it| it["when"].to_string().contains("tasks.")) {
            task["when"] = json!("params.no");
        }
        let tasks = tasks.clone();
        let (ran, lines) = ledger.run(&ledger.write("w.json", &file.to_string()));
        let mut has_failed = false;
        for task in tasks {
            let has_run = lines.contains(task["id"].as_str().unwrap());
            let is_plain = task.as_object().unwrap().len() == 2;
            assert!(!is_plain || has_run != has_failed, "{task} of {file:#}: {lines}{ran:#?}");
            has_failed |= has_run && task["run"].as_str().unwrap().ends_with("exit 1");
        }
        ran.exits(if has_failed { 3 } else { 0 });
    }
}
