//! Conditions, times, waits and exit codes mean what they say.

use serde_json::Value;

use crate::user::{Server, User};

#[test]
fn outputs_are_read_as_booleans_numbers_and_instants() {
    let user = User::new();
    let ledger = user.file("ledger", "");
    let mut source = "timezone: Asia/Shanghai\ntasks:\n  - id: a\n    run: printf \
        'changed=false\\ncode=2\\nat=2026-02-28T20:00:00Z\\n' >> \"$QUORATE_OUTPUT\"\n"
        .to_owned();
    for (id, when) in [
        ("unchanged", "not X.changed | bool"),
        ("publish", "X.changed | bool and true"),
        ("listed", "X.code in [1, 2]"),
        ("unlisted", "X.code not in [1, 2]"),
        ("fresh", "X.at >= run.logical_time"),
    ] {
        let when = when.replace('X', "tasks.a.outputs");
        source +=
            &format!("  - {{id: {id}, needs: a, when: '{when}', run: echo {id} >> {ledger}}}\n");
    }
    let file = user.file("w.yaml", &source);
    user.run(&format!("quorate run {file} --logical-time 2026-03-01T00:10")).exits(0);
    let ledger = std::fs::read_to_string(ledger).unwrap();
    let mut ran: Vec<&str> = ledger.lines().collect();
    ran.sort_unstable();
    assert_eq!(ran, ["fresh", "listed", "unchanged"]);
}

#[test]
fn task_outputs_read_times_in_the_workflows_zone() {
    let user = User::new();
    let source = r#"{timezone: Asia/Tokyo, outputs: {day: "${{ tasks.a.outputs.day }}"}, tasks: [{
        id: a, sql: {connection: "sqlite::memory:", query: "select '2026-02-28T20:00:00Z' t"},
        outputs: {day: "${{ response.rows[0].t | date }}"}}]}"#;
    let file = user.file("w.yaml", source);
    user.run(&format!("quorate run {file}")).exits(0).prints("day=2026-03-01");
}

#[test]
fn validate_points_out_date_mistakes_and_only_wrong_formats_fail_strict() {
    let user = User::new();
    let berlin = "timezone: Europe/Berlin\n";
    for (source, code, text) in [
        ("run: echo\nenv: {A: \"${{ ds | date('YYYYMMdd') }}\"}".to_owned(), 1, "use \"yyyyMMdd\""),
        (
            format!("{berlin}run: echo\nschedule: {{every: 1d, start: 2026-10-23}}"),
            0,
            "\"0 0 * * *\"",
        ),
        (
            "schedule: 0 23 * * *\ntasks: [{id: a, wait: '02:00'}]".to_owned(),
            0,
            "never waits for 02:00",
        ),
        ("tasks: [{id: a, http: {url: 'https://h', json: 1}}]".to_owned(), 1, "add `method: POST`"),
    ] {
        let file = user.file("w.yaml", &source);
        let ran = user.run(&format!("quorate validate --strict {file}"));
        assert!(format!("{}{}", ran.out, ran.err).contains(text), "{ran:#?}");
        ran.exits(code);
    }
    for fine in [
        "run: echo\nschedule: {every: 1d}",
        "schedule: 0 1,23 * * *\ntasks: [{id: a, wait: '02:00'}]",
    ] {
        let file = user.file("w.yaml", fine);
        let ran = user.run(&format!("quorate validate --strict {file}")).exits(0);
        assert!(!format!("{}{}", ran.out, ran.err).contains("note"), "{ran:#?}");
    }
}

#[test]
fn wait_that_had_nothing_to_wait_for_says_so() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let source = user.file("source.yaml", "schedule: 30 2 * * *\nrun: echo");
    user.run(&format!("quorate apply {source}")).exits(0);
    let waiter = "schedule: 30 4 * * *\ntasks:
  - {id: never, wait: {workflow: source, logical_time: same_hour}}
  - {id: night, wait: '02:00'}
  - {id: usual, disabled: true, wait: {workflow: source}}";
    let applied = user.run(&format!("quorate apply {}", user.file("waiter.yaml", waiter))).exits(1);
    assert_eq!(applied.err.matches("never holds a scheduled time").count(), 1, "{applied:#?}");
    let accepting = format!("accept_warnings: [empty-wait-window]\n{waiter}");
    user.run(&format!("quorate apply {}", user.file("waiter.yaml", &accepting))).exits(0);
    user.run("quorate submit waiter --logical-time 2026-10-25T04:30 --wait").exits(0);
    let tasks = user.run("quorate ls tasks @last -o json").exits(0);
    tasks
        .prints("no scheduled time in the window same_hour")
        .prints("earlier than the logical date");
}

#[test]
fn killed_program_is_retried_wherever_it_stands_and_watch_prints_only_json() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let kill = "echo noise; [ $QUORATE_ATTEMPT = 2 ] ||";
    let mut source = "tasks:\n".to_owned();
    for (at, script) in ["kill -9 $$", "sh -c 'kill -9 $$'; true"].into_iter().enumerate() {
        for (id, on) in [("code", "exit:137"), ("signal", "signal")] {
            source += &format!(
                "  - {{id: {id}{at}, retry: {{limit: 1, delay: 0s, on: ['{on}']}}, run: \"{kill} {script}\"}}\n"
            );
        }
    }
    let file = user.file("killed.yaml", &source);
    let ran = user.run(&format!("quorate submit {file} --watch -o json")).exits(0);
    let run: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(run["state"], "succeeded");
    ran.prints_stderr("noise");
}
