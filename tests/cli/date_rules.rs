//! Rules about dates in combination: data intervals, `depends_on_past`, `all` triggers and
//! concurrency limits. Tasks write to a ledger, by which each test judges.

use std::fs;

use serde_json::Value;

use crate::user::{Server, User, until};

/// Stores a workflow whose tasks know the test's folder as `$DIR`, and their date as `$DAY`.
pub(crate) fn apply(user: &User, name: &str, text: &str) {
    let env = format!("env: {{DIR: {}, DAY: \"${{{{ ds }}}}\"}}", user.home.path().display());
    let file = user.file(&format!("{name}.yaml"), &format!("{env}\n{text}"));
    user.run(&format!("quorate apply -f {file}")).exits(0);
}

/// Waits until the ledger has at least `count` lines, and returns them all.
fn ledger(user: &User, count: usize) -> Vec<String> {
    until(&format!("the ledger has {count} lines"), || {
        let text = fs::read_to_string(user.home.path().join("ledger")).unwrap_or_default();
        Some(text.lines().map(str::to_owned).collect::<Vec<_>>()).filter(|all| all.len() >= count)
    })
}

fn until_printed(user: &User, line: &str, text: &str) {
    until(&format!("{line} prints {text}"), || user.run(line).out.contains(text).then_some(()));
}

fn runs(user: &User, filter: &str) -> Vec<Value> {
    let listed = user.run(&format!("quorate ls {filter} -o json")).exits(0).out;
    serde_json::from_str::<Value>(&listed).unwrap()["items"].as_array().unwrap().clone()
}

/// Fires at 02:00 in 2025 only, so that no run starts by itself.
const DAILY: &str = "schedule: {cron: 0 2 * * *, end: 2025-12-31}";

const INTERVAL: &str =
    "run: echo ${{ data_interval_start }} ${{ data_interval_end }} >> $DIR/ledger";

#[test]
fn manual_run_at_a_scheduled_time_gets_its_interval() {
    let user = User::new();
    let text = "allow_empty_interval: true\ntimezone: Europe/Paris\nschedule: 0 2 * * MON-FRI\n\
                run: echo from ${{ data_interval_start }}";
    let line = format!("quorate run {} --logical-time", user.file("w.yaml", text));
    user.run(&format!("{line} 2026-01-05T02:00")).exits(0).prints("from 2026-01-02T02:00");
    user.run(&format!("{line} 2026-01-05T03:00")).exits(0).prints("from 2026-01-05T03:00");
}

#[test]
fn intervals_join_across_schedule_changes_and_a_manual_run_repeats_them() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    for schedule in ["every: 1s", "every: 3s, start: 2020-01-01T00:00:00.5", "name: new, every: 1s"]
    {
        apply(&user, "w", &format!("schedule: {{{schedule}}}\nconcurrency: 1\n{INTERVAL}"));
        ledger(&user, runs(&user, "-W w").len() + 1);
    }
    user.run("quorate schedule pause w").exits(0);
    let all = runs(&user, "-W w");
    let lines = ledger(&user, all.len());
    for pair in lines.windows(2) {
        assert_eq!(pair[0].split(' ').nth(1), pair[1].split(' ').next(), "{lines:?}");
    }
    for run in all.iter().rev() {
        let at = run["logical_time"].as_str().unwrap();
        user.run(&format!("quorate submit w --wait --logical-time {at}")).exits(0);
    }
    assert_eq!(ledger(&user, 0)[lines.len()..], lines);
}

#[test]
fn rerun_passes_the_run_that_depends_on_its_date_under_every_policy() {
    for policy in ["queue", "skip", "replace"] {
        let mut user = User::new();
        let _server = Server::start(&mut user);
        let task =
            "depends_on_past: true\nrun: test ${{ params.ok }} = 1 && echo $DAY >> $DIR/ledger";
        let limit = format!("concurrency: {{on_conflict: {policy}}}");
        apply(&user, "w", &format!("{DAILY}\n{limit}\nparams: {{ok: 1}}\n{task}"));
        let first = user.run("quorate submit w -p ok=0 --logical-time 2025-03-01T02:00").word();
        user.run(&format!("quorate wait {first}")).exits(3);
        user.run("quorate submit w --logical-time 2025-03-02T02:00").exits(0);
        until_printed(&user, "quorate ls tasks @last -o json", "main in w");
        user.run(&format!("quorate retry {first} -p ok=1 --wait")).exits(0);
        assert_eq!(ledger(&user, 2), ["2025-03-01", "2025-03-02"], "{policy}");
    }
}

#[test]
fn loop_that_depends_on_the_past_keeps_its_order_across_a_skip_a_gap_and_a_restart() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let task = "{id: a, depends_on_past: true, when: ds != '2025-03-02', for_each: [1, 2], \
                run: echo $DAY >> $DIR/ledger}";
    apply(&user, "w", &format!("{DAILY}\ntasks: [{task}]"));
    user.run("quorate backfill w --from 2025-03-01 --to 2025-03-03 --parallel 3 --wait").exits(0);
    user.run("quorate submit w --logical-time 2025-03-05T02:00").exits(0);
    until_printed(&user, "quorate ls tasks @last -o json", "has not completed");
    drop(server);
    let _server = Server::start(&mut user);
    user.run("quorate backfill w --at 2025-03-04").exits(0);
    assert_eq!(ledger(&user, 8), [1, 1, 3, 3, 4, 4, 5, 5].map(|day| format!("2025-03-0{day}")));
}

#[test]
fn all_trigger_starts_once_per_complete_day_and_again_for_a_repair() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let sales = "outputs: {rows: '${{ tasks.a.outputs.rows }}'}\n\
                 tasks: [{id: a, run: echo rows=7 >> $QUORATE_OUTPUT}, {id: b, run: 'true'}]";
    apply(&user, "sales", &format!("{DAILY}\n{sales}"));
    apply(&user, "rates", "schedule: {cron: '0 6,18 * * *', end: 2025-12-31}\nrun: 'true'");
    let trigger = "{all: [sales, rates], params: {rows: '${{ event.runs.sales.outputs.rows }}'}}";
    let task = "run: echo $DAY ${{ params.rows }} >> $DIR/ledger";
    apply(
        &user,
        "report",
        &format!("concurrency: 1\nparams: {{rows: 0}}\ntriggers: {trigger}\n{task}"),
    );
    let submit = |what: &str| {
        user.run(&format!("quorate submit --wait --logical-time 2025-03-{what}")).exits(0);
    };
    // The 1st lacks a time of `rates`, and the 2nd lacks a task of `sales`.
    ["01T02:00 sales", "01T06:00 rates", "02T02:00 sales --until a", "03T02:00 sales"]
        .into_iter()
        .for_each(submit);
    user.run("quorate backfill rates --from 2025-03-02 --to 2025-03-03 --parallel 4 --wait")
        .exits(0);
    assert_eq!(ledger(&user, 1), ["2025-03-03 7"]);
    ["03T02:00 sales", "02T02:00 sales --from b"].into_iter().for_each(submit);
    assert_eq!(ledger(&user, 2)[1..], ["2025-03-02 7"]);
    until_printed(&user, "quorate dates report --from 2025-03-03 --to 2025-03-03", "stale");
    let repair = "quorate repair sales --from 2025-03-03 --to 2025-03-03 --task a --downstream";
    user.run(&format!("{repair} --yes --wait")).exits(0);
    assert_eq!(ledger(&user, 3)[2..], ["2025-03-03 7"]);
    assert_eq!(runs(&user, "-W report").len(), 3);
}

#[test]
fn previewed_catch_up_and_bulk_reruns_all_run_under_skip_and_replace() {
    for policy in ["skip", "replace"] {
        let mut user = User::new();
        let _server = Server::start(&mut user);
        let head = format!("concurrency: {{on_conflict: {policy}}}\ncatchup: all");
        let task = "run: sleep 0.1; echo ${{ run.logical_time }} >> $DIR/ledger; exit 1";
        apply(&user, "w", &format!("{head}\nschedule: {{every: 1s, paused: true}}\n{task}"));
        let promised = until("three times are pending", || {
            let preview = user.run("quorate api get /v1/schedules/w/backlog").exits(0).out;
            let items = serde_json::from_str::<Value>(&preview).unwrap()["items"].take();
            items.as_array().filter(|items| items.len() >= 3).cloned()
        });
        user.run("quorate schedule resume w").exits(0);
        for (time, line) in promised.iter().zip(ledger(&user, promised.len())) {
            assert_eq!(time["at"]["at"].as_str().unwrap()[..19], line[..19], "{policy}");
        }
        user.run("quorate schedule pause w").exits(0);
        until("the runs end", || runs(&user, "-s running -s queued").is_empty().then_some(()));
        let expected = ledger(&user, 0).len() + runs(&user, "-s failed").len();
        user.run("quorate bulk retry --workflow w --state failed --yes").exits(0);
        assert_eq!(ledger(&user, expected).len(), expected, "{policy}");
    }
}

#[test]
fn raised_limit_starts_queued_runs_and_a_dry_run_reports_a_skip() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let tasks = "tasks: [{id: a, run: echo started >> $DIR/ledger}, {id: b, wait: 1h}]";
    apply(&user, "w", &format!("concurrency: 1\n{tasks}"));
    for _ in 0..4 {
        user.run("quorate submit w").exits(0);
    }
    apply(&user, "w", &format!("concurrency: {{limit: 3, on_conflict: skip}}\n{tasks}"));
    assert_eq!((ledger(&user, 3).len(), runs(&user, "-s queued").len()), (3, 1));
    user.run("quorate submit w --dry-run").exits(0).prints_stderr("would not start now");
    user.run("quorate submit w").exits(7);
}

#[test]
fn first_date_may_leave_out_the_wait_for_its_predecessor() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let tasks = "tasks:\n- {id: before, wait: {workflow: w, logical_time: yesterday}}\n\
                 - {id: add, needs: before, run: echo $DAY >> $DIR/ledger}";
    apply(&user, "w", &format!("concurrency: 1\n{tasks}"));
    user.run("quorate submit w --logical-time 2025-03-02").exits(0);
    user.run("quorate submit w --logical-time 2025-03-01 --from add").exits(0);
    assert_eq!(ledger(&user, 2), ["2025-03-01", "2025-03-02"]);
    user.run("quorate submit w --logical-time 2025-03-02 --from add --wait").exits(0);
    let dates = user.run("quorate dates w").exits(0).prints("2025-03-02").out;
    assert!(!dates.contains("stale"), "{dates}");
}
