//! Help layout, accepted command forms, error output, and how times and workers are displayed.

use quorate_test_support::environment::binary;

use crate::user::{Ran, Running, Server, User, until};

fn in_zone(user: &User, zone: &str, line: &str) -> Ran {
    Running::of(user.command(line).env("TZ", zone)).ends().exits(0)
}

#[test]
fn help_groups_commands_and_shows_examples() {
    let user = User::new();
    for line in ["quorate help", "quorate --help"] {
        let help = user.run(line).exits(0).prints("\nRun commands:\n  submit ");
        let help = help.prints("\nCluster commands:\n").prints("\nExamples:\n").prints("--address");
        assert!(!help.out.contains("keeper"), "{help:#?}");
    }
    user.run("quorate pool set -h").exits(0).prints("\nExamples:\n").prints("  quorate pool set ");
}

#[test]
fn short_help_fits_on_a_screen_and_points_to_the_rest() {
    let user = User::new();
    let help = user.run("quorate -h").exits(0).prints("\n  submit ").prints("`quorate --help`");
    assert_eq!(help.out.lines().filter(|line| line.starts_with("  ")).count(), 16, "{help:#?}");
    assert!(help.out.lines().count() <= 24, "{help:#?}");
    Running::of(&mut user.program(binary())).ends().exits(2).prints_stderr(help.out.trim_end());
}

#[test]
fn accepts_the_forms_of_other_tools() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let [a, b, c] = ["a", "b", "c"].map(|name| user.file(&format!("{name}.yaml"), "run: 'true'\n"));
    user.run("quorate apply").exits(2).prints_stderr("<FILE>");
    user.run(&format!("quorate apply {a} {b} -f {c}")).exits(0);
    assert_eq!(user.run("quorate get workflows -q").exits(0).out, "a\nb\nc\n");
    let run = user.run("quorate submit a --wait").exits(0).word();
    user.run("quorate pool set p 1").exits(0);
    user.run("quorate variable set v 1").exits(0);
    for (form, same) in [
        ("get runs", "ls"),
        ("get run @last", "get run/@last"),
        ("get workflow a", "get workflow/a"),
        ("get workflows a", "get workflow/a"),
        ("get tasks @last", "ls tasks @last"),
        ("get task @last main", "get task/@last/main"),
        ("get pools", "pool ls"),
        ("ls variables", "variables list"),
        ("describe run @last", "describe @last"),
        ("describe workflow a", "describe workflow/a"),
        ("why @last main", "why @last/main"),
    ] {
        let json = |words| user.run(&format!("quorate {words} -o json")).exits(0).out;
        assert_eq!(json(form), json(same), "{form}");
    }
    assert_eq!(user.run("quorate get -q runs --state succeeded").exits(0).word(), run);
    assert_eq!(user.run("quorate get runs --state failed -q").exits(0).out, "");
    user.run("quorate get run @last --state failed").exits(2).prints_stderr("only to lists");
    user.run("quorate get workflows --state failed")
        .exits(2)
        .prints_stderr("only to a list of runs");
    user.run("quorate get tasks").exits(2).prints_stderr("requires a run");
    user.run("quorate get run/").exits(2).prints_stderr("missing name");
}

#[test]
fn a_server_error_is_printed_once() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let line = "quorate submit examples/hello.quorate.yaml --from nonesuch";
    let failed = user.run(line).exits(1);
    assert_eq!(failed.err.matches("nonesuch").count(), 1, "{failed:#?}");
}

#[test]
fn retrying_a_task_of_a_finished_run_suggests_only() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let file = user.file("fails.yaml", "run: exit 1\n");
    let run = user.run(&format!("quorate submit {file} --wait")).exits(3).word();
    let suggested = format!("quorate retry {run} --only main");
    user.run("quorate retry @last main").exits(7).prints_stderr(&suggested);
    user.run(&suggested).exits(0);

    let file = user.file("active.yaml", "run: exec sleep 60\n");
    user.run(&format!("quorate submit {file}")).exits(0);
    let active = user.run("quorate retry @last main").exits(7);
    assert!(!active.err.contains("--only"), "{active:#?}");
}

#[test]
fn a_mistyped_secret_command_never_echoes_the_value() {
    let user = User::new();
    for words in [
        "secret set X=hunter2",
        "secret set X=hunter2 -v",
        "secret set X:hunter2",
        "secret set X hunter2",
        "secret set X = hunter2",
        "secret set X -- hunter2",
        "secret set X --hunter2",
        "secret set X --value=hunter2",
        "secret set X -o hunter2",
        "secret set X --timeout hunter2",
        "secret X=hunter2",
        "secrets set X hunter2",
        "--context run secret set X hunter2",
        "at 1 secret set X hunter2",
    ] {
        let ran = user.run(&format!("quorate {words}")).exits(2).prints_stderr("standard input");
        assert!(!format!("{ran:?}").contains("hunter2"), "{words}: {ran:#?}");
    }
    user.run("quorate secret set --help").exits(0).prints("Usage:");
    user.run("quorate secret set").exits(2).prints_stderr("<NAME>");
    user.run("quorate submit secret -p a=1 --bogus").exits(2).prints_stderr("--bogus");
}

#[test]
fn last_run_is_remembered_per_cluster() {
    let (mut user, mut other) = (User::new(), User::new());
    let (one, two) = (Server::start(&mut user), Server::start(&mut other));
    let on = |url: &str, words: &str| user.run(&format!("quorate {words} -q --address {url}"));
    let submit = |url: &str| on(url, "submit examples/hello.quorate.yaml").exits(0).word();
    let last = |url: &str| on(url, "get @last").exits(0).word();
    let first = submit(&one.url);
    on(&two.url, "get @last").exits(6).prints_stderr("not started a run on this cluster");
    let second = submit(&two.url);
    assert_eq!((last(&one.url), last(&two.url)), (first.clone(), second.clone()));
    // The cluster is identified by its ID, not by how its address is written.
    assert_eq!(last(one.url.trim_start_matches("http://")), first);

    // An older client writes only `last-run`.
    std::fs::remove_dir_all(user.home.path().join("state/quorate/last-runs")).unwrap();
    assert_eq!(last(&two.url), second);
    on(&one.url, "get @last").exits(6);
}

#[test]
fn times_are_shown_in_the_users_zone_and_json_stays_utc() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let file = user.file("day.yaml", "timezone: Asia/Shanghai\nrun: 'true'\n");
    let line = format!("quorate submit {file} --logical-time 2026-04-30T00:30:00+08:00 --wait");
    user.run(&line).exits(0);
    let shanghai = |line| in_zone(&user, "Asia/Shanghai", line);
    shanghai("quorate describe").prints("Logical date  2026-04-30 00:30:00 CST\n");
    shanghai("quorate ls").prints("LOGICAL DATE").prints("2026-04-30 00:30:00 CST");
    for line in ["quorate why", "quorate log", "quorate audit -o wide"] {
        shanghai(line).prints(" CST");
    }
    shanghai("quorate describe -o json").prints("\"2026-04-29T16:30:00.000Z\"");
    in_zone(&user, "Europe/Paris", "quorate describe")
        .prints("2026-04-29 18:30:00 CEST (workflow time: 2026-04-30 00:30:00 Asia/Shanghai)");
}

#[test]
fn backfills_and_log_searches_name_dates_in_the_workflows_zone() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let source = "timezone: Asia/Shanghai\nschedule: 30 0 30 4 *\nrun: echo loaded\n";
    let file = user.file("day.yaml", source);
    user.run(&format!("quorate apply {file}")).exits(0);
    user.run("quorate backfill day --from 2026-04-30 --to 2026-04-30 --wait").exits(0);
    for line in ["quorate backfill ls", "quorate logs -W day --grep loaded"] {
        in_zone(&user, "Europe/Paris", line).prints("2026-04-30 00:30:00 Asia/Shanghai");
    }
}

#[test]
fn backfill_output_shows_logical_dates() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let file = user.file("daily.yaml", "schedule: 0 3 * * *\nrun: exit 1\n");
    user.run(&format!("quorate apply {file}")).exits(0);
    let [first, last] = ["2026-01-01 03:00:00 UTC", "2026-01-02 03:00:00 UTC"];
    let line = "quorate backfill daily --from 2026-01-01 --to 2026-01-02";
    user.run(&format!("{line} --dry-run")).exits(0).prints("LOGICAL DATE").prints(first);
    // In Lima, these times fall on the day before.
    let id = in_zone(&user, "America/Lima", line)
        .prints_stderr(&format!("2 logical dates: {first} to {last}"))
        .word();
    until("both dates have failed", || {
        let shown = in_zone(&user, "America/Lima", &format!("quorate backfill get {id}"));
        shown.err.contains(&format!("failed logical date: {last}")).then_some(())
    });
    user.run("quorate backfill ls").exits(0).prints("FIRST LOGICAL DATE").prints(last);
    user.run("quorate ls").exits(0).prints(first).prints(last);
}

#[test]
fn a_worker_is_shown_by_its_name() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let file = user.file("twice.yaml", "retry: 1\nrun: exit 1\n");
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    let id = user.run("quorate ls workers -q").exits(0).word();
    assert_eq!(user.run("quorate ls workers --no-headers").exits(0).word(), "dev");
    for words in ["ls tasks @last", "get task @last main", "describe", "why @last main"] {
        let shown = user.run(&format!("quorate {words}")).exits(0).prints(" dev");
        assert!(!shown.out.contains(&id), "{words}: {shown:#?}");
    }
    user.run(&format!("quorate worker drain {id}")).exits(0).prints_stderr("worker dev:");
}
