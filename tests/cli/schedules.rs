//! Schedules and backfills.

use std::process::Stdio;

use quorate_test_support::ports;
use serde_json::Value;

use super::user::{Running, Server, User, until};

#[test]
fn previews_a_cron_expression_without_a_server() {
    let user = User::new();
    let line =
        "quorate schedule next --timezone Europe/Paris --from 2027-03-27T00:00:00Z --count 3 -q";
    let next = |pattern: &str| {
        let mut command = user.command(line);
        Running::of(command.args(["--cron", pattern]).stdin(Stdio::null())).ends()
    };
    assert_eq!(
        next("0 30 2 * * *").exits(0).out,
        "2027-03-27T02:30:00+01:00\n2027-03-28T03:30:00+02:00\n2027-03-29T02:30:00+02:00\n"
    );
    next("0 0 31 2 *").exits(2).prints_stderr("never fires");
    next("every 10m").exits(2).prints_stderr("use @every 10m");
    next("@reboot").exits(2).prints_stderr("it is not a time");
    assert_eq!(next("@midnight").exits(0).out, next("@daily").exits(0).out);
    next("61 * * * *").exits(2).prints_stderr("invalid minute \"61\"");
    next("H 2 * * *").exits(2).prints_stderr("--workflow NAME");
    let file = user.file("etl.yaml", "name: etl\nschedule: H 2 * * *\nrun: \"true\"\n");
    let of_file = user.run(&format!("quorate schedule next {file} --count 1 -q"));
    let mut command = user.command("quorate schedule next --workflow etl --count 1 -q");
    let of_name = Running::of(command.args(["--cron", "H 2 * * *"]).stdin(Stdio::null())).ends();
    assert_eq!(of_name.exits(0).out, of_file.exits(0).out);
    user.run("quorate schedule next").exits(2).prints_stderr("<SCHEDULE>");
    user.run("quorate schedule next examples/schedule.quorate.yaml --count 9")
        .exits(0)
        .prints("T02:30:00+0")
        .prints("T07:00:00+0")
        .prints(":weekly");
    // Days that the calendar excludes are not listed.
    let line = &format!(
        "quorate schedule next examples/calendar.quorate.yaml --count 1 -q \
         --from 2026-12-24T12:00:00Z --address http://{}",
        ports::closed()
    );
    user.run(line).exits(9).prints_stderr(
        "business-days is not in any --calendar FILE and must be fetched from a server",
    );
    let days = r#"{"name": "business-days", "exclude": ["2026-12-25..2026-12-26"]}"#;
    let days = user.file("days.json", days);
    let preview = user.run(&format!("{line} --calendar {days}")).exits(0).out;
    assert_eq!(preview, "2026-12-27T08:30:00+01:00\n");
    let line = "quorate schedule next --cron @daily --timezone Europe/Paris --count 1 -q --from";
    user.run(&format!("{line} 2027-10-01")).exits(0).prints("2027-10-01T00:00:00+02:00");
    user.run(&format!("{line} soon")).exits(2).prints_stderr("invalid time \"soon\"");
    user.run("quorate validate examples/schedule.quorate.yaml").exits(0).prints("schedule weekly");
}

#[test]
fn preview_warns_where_dialects_disagree() {
    let user = User::new();
    let next = |flags: &str| {
        let line = format!("quorate schedule next --from 2027-01-01 --count 2 {flags}");
        let mut command = user.command(&line);
        Running::of(command.args(["--cron", "0 16 */2 * SAT"]).stdin(Stdio::null())).ends().exits(0)
    };
    next("-q").prints("2027-01-01T16").prints_stderr("dialect: vixie");
    let vixie = next("-q --dialect vixie");
    assert_eq!(vixie.err, "");
    vixie.prints("2027-01-09T16").prints("2027-01-23T16");
}

#[test]
fn trigger_conditions_filter_runs_and_files() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let inbox = user.home.path().join("inbox");
    std::fs::create_dir(&inbox).unwrap();
    let up = user.file("up.yaml", "name: up\nparams: {rows: 0}\ntasks: [{id: a, noop: true}]\n");
    let down = format!(
        "name: down\ntasks: [{{id: a, noop: true}}]\ntriggers:\n\
         - {{workflow: up, when: event.params.rows > 0}}\n\
         - {{name: inbox, file: {}/*.csv, poll: 1s, when: event.size > 0}}\n",
        inbox.display()
    );
    let down = user.file("down.yaml", &down);
    user.run(&format!("quorate apply -f {up}")).exits(0);
    user.run(&format!("quorate apply -f {down}")).exits(0);

    // Each filtered event comes first, so it has been handled once the other has started its run.
    user.run("quorate submit up --wait").exits(0);
    user.run("quorate submit up -p rows=1 --wait").exits(0);
    std::fs::write(inbox.join("a.csv"), "").unwrap();
    std::fs::write(inbox.join("b.csv"), "1").unwrap();
    let runs = until("a file has started a run", || {
        let runs = user.run("quorate ls --workflow down -o json").exits(0).out;
        let count = serde_json::from_str::<Value>(&runs).unwrap()["items"].as_array()?.len();
        (count >= 2 && runs.contains("b.csv")).then_some((count, runs))
    });
    assert!(runs.0 == 2 && !runs.1.contains("a.csv"), "{}", runs.1);
    let workflow = user.run("quorate get workflow/down -o json").exits(0).out;
    assert!(workflow.contains("event.size > 0") && !workflow.contains("refusal"), "{workflow}");
}

#[test]
fn a_schedule_starts_runs_and_explains_them() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let text = "name: beat\nschedule: \"@every 1s\"\n\
                run: echo \"from=$FROM\" >> \"$QUORATE_OUTPUT\"\n\
                env: {FROM: \"${{ run.data_interval.start }}\"}\n\
                outputs: {from: \"${{ tasks.main.outputs.from }}\"}\n";
    let file = user.file("beat.yaml", text);
    user.run(&format!("quorate apply -f {file}")).exits(0).prints_stderr("beat next runs at ");
    let json = |user: &User, line: &str| -> Value {
        serde_json::from_str(&user.run(line).exits(0).out).unwrap()
    };
    let runs = until("a scheduled run succeeds", || {
        let runs = json(&user, "quorate ls runs --state succeeded -o json");
        (!runs["items"].as_array().unwrap().is_empty()).then_some(runs)
    });
    let run = &runs["items"][0];
    assert_eq!((&run["trigger"], &run["schedule"]), (&"schedule".into(), &"beat".into()));
    let whole = json(&user, &format!("quorate get run/{} -o json", run["id"].as_str().unwrap()));
    let since = run["data_since"].as_str().unwrap();
    assert_eq!(whole["outputs"]["from"].as_str().unwrap(), since.replace(".000", ""));

    user.run("quorate schedule pause beat --reason lunch").exits(0);
    user.run("quorate schedule ls").exits(0).prints("paused").prints("every 1s");
    user.run("quorate schedule next beat").exits(0).prints_stderr("quorate schedule resume beat");
    user.run("quorate describe workflow/beat").exits(0).prints("main: every 1s in UTC");
    user.run("quorate describe schedule/beat")
        .exits(2)
        .prints_stderr("quorate schedule history beat");
    let ticks = json(&user, "quorate schedule history beat -o json");
    let instant = ticks["items"][0]["at"]["at"].as_str().unwrap();
    user.run(&format!("quorate why beat@{instant}")).exits(0).prints("fired").prints("Run");
    user.run("quorate why beat@1999-01-01").exits(6).prints_stderr("no record of");
    let edited = user.file("edited.yaml", &text.replace("every 1s", "every 2s"));
    until("apply reports the catch-up of the paused schedule", || {
        let ran = user.run(&format!("quorate apply -f {edited}")).exits(0);
        ran.err.contains("beat stays paused until you run").then_some(())
    });
    user.run(&format!("quorate apply -f {file}")).exits(0);
    user.run("quorate schedule resume beat --dry-run")
        .exits(0)
        .prints_stderr("catch-up on resume: 0 to start");
    user.run("quorate pause workflow/beat").exits(0);
    let resume = "quorate resume workflow/beat";
    user.run("quorate schedule resume beat --dry-run").exits(0).prints_stderr(resume);
    let ask = format!("{resume} --dry-run");
    user.run(&ask).exits(0).prints_stderr("until you run `quorate schedule resume beat`");
    user.run("quorate schedule resume beat").exits(0);
    user.run(&format!("quorate apply -f {file} --dry-run"))
        .exits(0)
        .prints_stderr("beat is paused");
    user.run(&ask).exits(0).prints_stderr("beat catch-up on resume: 0 to start");
    user.run(resume).exits(0).prints_stderr("beat catch-up on resume: 0 to start");
    let without = user.file("without.yaml", "name: beat\nrun: \"true\"\n");
    let ask = format!("quorate apply -f {without} --dry-run");
    user.run(&ask).exits(0).prints_stderr("this file removes schedule beat");
    let waits = "name: waits\ntriggers: {webhook: NOBODY}\n\
        tasks:\n  - {id: a, wait: {workflow: beat, task: b}}\n";
    let apply = |text: &str| user.run(&format!("quorate apply {}", user.file("waits.yaml", text)));
    apply(waits).exits(1).prints_stderr("task b of beat, which does not exist");
    apply(&waits.replace(", task: b", "")).exits(0).prints_stderr("quorate secret set NOBODY");
    user.run("quorate schedule trigger beat").exits(1).prints_stderr("--logical-time last");
    user.run("quorate submit beat --logical-time last").exits(0);
    user.run("quorate wait @last").exits(0);
    user.run("quorate schedule next beat --count 2").exits(0).prints("Z");
    user.run("quorate schedule pause none").exits(6);
}

#[test]
fn a_backfill_runs_past_scheduled_times() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let line = "quorate submit examples/schedule.quorate.yaml -p days=7 --wait";
    let dry_run = "quorate submit examples/schedule.quorate.yaml --dry-run";
    user.run(dry_run).exits(0).prints_stderr("daily-sales next runs at ");
    user.run(line).exits(0).prints_stderr("daily-sales next runs at ");
    let again = user.run(line).exits(0);
    assert!(!again.err.contains("next runs"), "the version is unchanged: {again:?}");
    user.run("quorate describe @last").exits(0).prints("total=7 days to ");
    let text = "name: past\nschedule: \"0 3 * * *\"\n\
        params: {day: {type: date, default: \"${{ ds }}\"}}\n\
                run: '[ \"$DAY\" != 2026-01-02 ] || [ -e go ]'\n\
                env: {DAY: \"${{ params.day }}\"}\n";
    let go = user.home.path().join("go");
    let file = user.file("past.yaml", &text.replace("-e go", &format!("-e {}", go.display())));
    user.run(&format!("quorate apply -f {file}")).exits(0);
    let all = "quorate backfill past --from 2026-01-01 --to 2026-01-03 --parallel 2";
    let line = all;
    let planned = user.run(&format!("{line} --dry-run -q")).exits(0).out;
    assert_eq!(planned, "2026-01-01T03:00:00Z\n2026-01-02T03:00:00Z\n2026-01-03T03:00:00Z\n");
    let state = |id: &str| {
        let got = user.run(&format!("quorate backfill get {id} -o json")).exits(0).out;
        let view: Value = serde_json::from_str(&got).unwrap();
        let is_finished = view["live"] == 0 && view["begun"] == view["instants"];
        is_finished.then(|| {
            format!("{}, {} succeeded", view["state"].as_str().unwrap(), view["succeeded"])
        })
    };
    let first = user.run(line).exits(0).word();
    assert_eq!(until("the backfill finishes", || state(&first)), "failed, 2 succeeded");
    std::fs::write(go, "").unwrap();
    let again = user.run(&format!("quorate backfill --failed-of {first}")).exits(0).word();
    assert_eq!(until("the backfill finishes", || state(&again)), "succeeded, 1 succeeded");
    user.run("quorate backfill ls").exits(0).prints("failed").prints("succeeded");
    let line = "quorate backfill past --at 2025-03-04 --at 2025-03-06T03:00";
    let some = user.run(line).exits(0).word();
    assert_eq!(until("the backfill finishes", || state(&some)), "succeeded, 2 succeeded");
    let ran = user.run("quorate ls --workflow past -o json").exits(0);
    // The data interval starts one day earlier, as in a scheduled run.
    ran.prints("\"logical_time\": \"2025-03-06T03:00:00.000Z\"")
        .prints("\"data_since\": \"2025-03-05T03:00:00.000Z\"");
    user.run(&format!("quorate backfill cancel {again}")).exits(7);
    user.run("quorate backfill past").exits(2).prints_stderr("--from");
    user.run(&format!("{all} --parallel 0")).exits(2).prints_stderr("--parallel");
    user.run("quorate backfill past --at 2999-01-01").exits(1).prints_stderr("is in the future");
    user.run(&format!("quorate describe {first}")).exits(2).prints_stderr("quorate backfill get");
    let file = user.file("plain.yaml", "name: plain\nrun: \"true\"\n");
    user.run(&format!("quorate apply -f {file}")).exits(0);
    let line = "quorate backfill plain --from 2026-01-01";
    user.run(line).exits(6).prints_stderr("plain has no schedule; give an interval");
}

#[test]
fn a_current_run_preempts_a_running_backfill() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let go = user.home.path().join("go");
    user.run("quorate pool set press 1").exits(0);
    // One workflow has a concurrency limit of 1; the other uses a pool with one slot.
    for (name, of_workflow, of_task) in
        [("paper", "concurrency: 1\n", ""), ("print", "", "    pool: press\n")]
    {
        let text = format!(
            "name: {name}\nschedule: '0 3 * * *'\nparams: {{day: past}}\n{of_workflow}tasks:\n  \
             - id: work\n{of_task}    preemptible: true\n    env: {{DAY: '${{{{ params.day }}}}'}}\n    run: |\n      \
             [ $DAY = today ] && exit\n      until [ -e {} ]; do sleep 0.05; done\n",
            go.display()
        );
        let file = user.file(&format!("{name}.yaml"), &text);
        user.run(&format!("quorate apply -f {file}")).exits(0);
        let line = format!("quorate backfill {name} --at 2026-01-01T03:00");
        let backfill = user.run(&line).exits(0).word();
        let run = until("the backfill task runs", || {
            let listed = user.run(&format!("quorate ls --workflow {name} -q")).exits(0).out;
            let run = listed.lines().next()?.to_owned();
            let tasks = user.run(&format!("quorate ls tasks {run}")).exits(0).out;
            tasks.contains("running").then_some(run)
        });
        user.run(&format!("quorate submit {name} -p day=today --wait")).exits(0);
        user.run(&format!("quorate describe {run}"))
            .exits(0)
            .prints("preempted by higher-priority work");
        std::fs::write(&go, "").unwrap();
        until("the backfill succeeds", || {
            let got = user.run(&format!("quorate backfill get {backfill} -o json")).exits(0).out;
            got.contains("\"succeeded\": 1").then_some(())
        });
        std::fs::remove_file(&go).unwrap();
    }
}
