//! The interval and the zone of a date, moved schedules, triggers on tasks and overdue dates. Tasks
//! write to a ledger, by which each test judges.

use std::fs;

use jiff::{Timestamp, ToSpan as _, tz::TimeZone};
use serde_json::Value;

use crate::user::{Ran, Server, User, until};

const SHOW: &str =
    "run: echo $QUORATE_WORKFLOW ${{ ds }} ${{ data_interval_start }} >> $DIR/ledger";

/// Fires in 2025 only, so that no run starts by itself.
const BERLIN: &str = "timezone: Europe/Berlin\nschedule: {cron: 30 0 * * *, end: 2025-12-31}";

fn file(user: &User, name: &str, text: &str) -> String {
    let env = format!("env: {{DIR: {}}}", user.home.path().display());
    user.file(&format!("{name}.yaml"), &format!("{env}\n{text}"))
}

fn refusal(user: &User, name: &str, text: &str) -> Ran {
    let ran = user.run(&format!("quorate apply {}", file(user, name, text)));
    assert_ne!(ran.code, Some(0), "{ran:?}");
    ran
}

fn apply(user: &User, name: &str, text: &str) -> Ran {
    user.run(&format!("quorate apply {}", file(user, name, text))).exits(0)
}

/// Waits until the ledger has `count` lines, and empties it. Returns them sorted.
fn take(user: &User, count: usize) -> Vec<String> {
    let path = user.home.path().join("ledger");
    let mut lines = until(&format!("the ledger has {count} lines"), || {
        let text = fs::read_to_string(&path).unwrap_or_default();
        Some(text.lines().map(str::to_owned).collect::<Vec<_>>()).filter(|all| all.len() >= count)
    });
    fs::write(path, "").unwrap();
    lines.sort();
    lines
}

fn json(user: &User, line: &str) -> Value {
    serde_json::from_str(&user.run(&format!("quorate {line} -o json")).exits(0).out).unwrap()
}

#[test]
fn triggered_date_has_one_interval_and_zone_however_it_starts() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    apply(&user, "sales", &format!("{BERLIN}\nrun: 'true'"));
    apply(&user, "report", &format!("triggers: {{workflow: sales}}\n{SHOW}")).has_no_remark();
    apply(&user, "daily", &format!("triggers: {{all: [sales]}}\n{SHOW}")).has_no_remark();
    let day = |name: &str, start: &str| format!("{name} 2025-03-31 2025-03-30T{start}:00+01:00");
    let (report, daily) = (day("report", "00:30"), day("daily", "00:00"));
    user.run("quorate backfill sales --at 2025-03-31 --dry-run")
        .prints_stderr("daily (maybe), report");
    user.run("quorate backfill report --at 2025-03-31 --wait").exits(0);
    assert_eq!(take(&user, 1), [&*report]);
    user.run("quorate backfill sales --at 2025-03-31 --wait").exits(0);
    assert_eq!(take(&user, 2), [&*daily, &*report]);
    for way in [
        "backfill NAME --from 2025-03-31 --to 2025-03-31 --wait",
        "repair NAME --from 2025-03-31 --to 2025-03-31 --task main --yes --wait",
    ] {
        for (name, line) in [("report", &report), ("daily", &daily)] {
            let settled =
                || json(&user, &format!("dates {name} --to 2025-12-01"))["items"][0].clone();
            until("the date is idle", || (settled()["state"] == "succeeded").then_some(()));
            user.run(&format!("quorate {}", way.replace("NAME", name))).exits(0);
            assert_eq!(take(&user, 1), [&**line], "{way}");
        }
    }
    user.run("quorate submit report --logical-time 2025-03-31T00:30 --wait").exits(0);
    assert_eq!(take(&user, 1), [&*report]);
    user.run("quorate describe @last").prints("2025-03-30 00:30:00");

    let two = "share_intervals: false\ntriggers: [{workflow: now}, {workflow: typo}]";
    refusal(&user, "export", &format!("{two}\n{SHOW}"))
        .prints_stderr("workflow typo, which does not exist");
    apply(
        &user,
        "now",
        "timezone: Europe/Berlin\nschedule: {cron: 30 0 * * *, start: 2090-01-01}\nrun: x",
    );
    apply(&user, "export", &format!("share_timezone: false\ntriggers: {{workflow: now}}\n{SHOW}"))
        .prints_stderr("[trigger-zone-differs]");
}

#[test]
fn run_without_an_interval_cannot_read_one() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    apply(&user, "allowed", &format!("allow_empty_interval: true\n{BERLIN}\n{SHOW}"));
    user.run("quorate submit allowed --wait").exits(0).has_no_remark();
    assert_eq!(take(&user, 1).len(), 1);

    apply(&user, "new", &format!("{BERLIN}\n{SHOW}"));
    user.run("quorate submit new --wait").exits(1).prints_stderr("--logical-time last");
    user.run("quorate backfill new --at 2025-06-01T12:00 --separate-date")
        .exits(1)
        .prints_stderr("would have none");
    assert_eq!(json(&user, "ls --workflow new")["items"], serde_json::json!([]));
    user.run("quorate submit new --logical-time last --wait").exits(0).has_no_remark();
    assert_eq!(take(&user, 1), ["new 2025-12-31 2025-12-30T00:30:00+01:00"]);

    let hidden =
        format!("params: {{go: true}}\n{BERLIN}\ntasks:\n- id: a\n  when: params.go\n  {SHOW}");
    apply(&user, "hidden", &hidden);
    user.run("quorate submit hidden -p go=false --wait").exits(0).has_no_remark();
    user.run("quorate submit hidden --wait").exits(3);
    user.run("quorate describe @last").prints("this run has no data interval");
    let guarded = "run: echo ${{ data_interval_start | default('all') }} >> $DIR/ledger";
    apply(&user, "guarded", &format!("{BERLIN}\n{guarded}"));
    user.run("quorate submit guarded --wait").exits(0).has_no_remark();
    assert_eq!(take(&user, 1), ["all"]);
}

/// Returns a zone in which it is about noon, and the day there.
fn noon() -> (String, String) {
    let hour = i32::from(Timestamp::now().to_zoned_datetime(TimeZone::UTC).hour());
    let zone = format!("Etc/GMT{:+}", hour - 12);
    let local =
        Timestamp::now().checked_add((12 - hour).hours()).unwrap().to_zoned_datetime(TimeZone::UTC);
    (zone, local.date().to_string())
}

#[test]
fn moved_schedule_gives_the_day_one_run() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let (zone, today) = noon();
    let at = |hour: u32| {
        format!(
            "timezone: {zone}\nschedule: 0 {hour} * * *\nrun: echo ${{{{ ds }}}} >> $DIR/ledger"
        )
    };
    for (name, keys) in [("own", "share_intervals: false\n"), ("shared", "")] {
        let at = |hour| format!("{keys}{}", at(hour));
        let next =
            |name: &str| json(&user, &format!("get schedule/{name}"))["next"]["local"].take();
        apply(&user, name, &at(22));
        assert!(!apply(&user, name, &at(21)).err.contains("[moved-schedule]"));
        let (kept, path) = (format!("keeps the time {today}T21:00"), file(&user, name, &at(6)));
        user.run(&format!("quorate apply {path} --dry-run")).prints_stderr(&kept);
        apply(&user, name, &at(6)).prints_stderr(&kept);
        until("the schedule is planned", || {
            next(name).as_str()?.contains(&format!("{today}T21")).then_some(())
        });
    }
    let tomorrow = today.parse::<jiff::civil::Date>().unwrap().tomorrow().unwrap();
    apply(&user, "early", &at(6));
    user.run(&format!("quorate backfill early --from {today} --wait")).exits(0);
    assert_eq!(take(&user, 1), [&*today]);
    apply(&user, "early", &at(22)).prints_stderr(&format!("new time from {tomorrow}T22:00"));
    until("the schedule leaves out today", || {
        let next = json(&user, "get schedule/early")["next"]["local"].take();
        next.as_str()?.starts_with(&format!("{tomorrow}T22")).then_some(())
    });
}

#[test]
fn schedules_with_the_same_parameters_share_their_intervals() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let [morning, evening] =
        ["30 8", "0 17"].map(|it| format!("{{cron: {it} * * *, end: 2025-12-31}}"));
    let text = format!("schedule: [{morning}, {evening}]\n{SHOW}");
    let repair = "quorate repair NAME --from 2025-12-01 --to 2025-12-01 --yes --wait";
    apply(&user, "old", &format!("share_intervals: false\n{text}"));
    user.run(&repair.replace("NAME", "old")).exits(0);
    let old = ["old 2025-12-01 2025-11-30T08:30:00Z", "old 2025-12-01 2025-11-30T17:00:00Z"];
    assert_eq!(take(&user, 2), old);
    apply(&user, "new", &text);
    user.run("quorate backfill new --at 2025-12-01 --wait").exits(0);
    let new = ["new 2025-12-01 2025-11-30T17:00:00Z", "new 2025-12-01 2025-12-01T08:30:00Z"];
    assert_eq!(take(&user, 2), new);
}

#[test]
fn trigger_on_a_task_follows_that_task_alone() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let load = r#"{id: load, run: 'echo rows=7 > "$QUORATE_OUTPUT"'}"#;
    let parts = "{id: parts, for_each: [eu, us], run: 'test ${{ item }} = eu -o -e $DIR/fixed'}";
    apply(&user, "sales", &format!("{BERLIN}\ntasks: [{load}, {parts}]"));
    let trigger =
        "triggers: {workflow: sales, task: load, params: {n: '${{ event.outputs.rows }}'}}";
    apply(
        &user,
        "report",
        &format!("params: {{n: 0}}\n{trigger}\nrun: echo ${{{{ params.n }}}} >> $DIR/ledger"),
    );
    user.run("quorate backfill sales --at 2025-06-01 --wait").exits(3);
    assert_eq!(take(&user, 1), ["7"]);
    let report = || json(&user, "dates report")["items"][0].clone();
    until("the report has ended", || (report()["state"] == "succeeded").then_some(()));

    user.file("fixed", "");
    let repair = "quorate repair sales --from 2025-06-01 --to 2025-06-01 --downstream --yes --wait";
    let plan = user.run(repair).exits(0).prints("reuses parts[eu]").out;
    assert!(!plan.contains("report"), "{plan}");
    assert_eq!((&report()["stale"], &report()["run_count"]), (&false.into(), &1.into()));
    user.run(&format!("{repair} --task load")).exits(0).prints("triggers report");
    assert_eq!(take(&user, 1), ["7"]);
}

#[test]
fn wait_for_a_workflow_with_several_calls_names_its_caller() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let reader = "tasks: [{id: w, wait: {workflow: part}}]";
    apply(&user, "part", "run: x");
    apply(&user, "both", "tasks: [{id: eu, workflow: part}]");
    apply(&user, "reader", reader).has_no_remark();
    let twice = "tasks: [{id: eu, workflow: part}, {id: us, workflow: part}]";
    apply(&user, "both", &format!("{BERLIN}\n{twice}"));
    refusal(&user, "reader", reader).prints_stderr("wait for its caller instead: both");
}

#[test]
fn date_that_has_run_keeps_its_zone() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let sales = format!("schedule: {{cron: 0 22 * * *, end: 2025-12-31}}\n{SHOW}");
    let report = format!("triggers: {{workflow: sales}}\n{SHOW}");
    let (at, lines) = ("2025-06-01T22:00:00Z", ["report 2025-06-01", "sales 2025-06-01"]);
    let check = |way: &str| {
        user.run(&format!("quorate {way} --wait")).exits(0);
        let found = take(&user, 2);
        assert!(found.iter().zip(lines).all(|(it, line)| it.starts_with(line)), "{way}: {found:?}");
        let report = || json(&user, "dates report")["items"][0]["state"] == "succeeded";
        until("the report has ended", || report().then_some(()));
    };
    for zone in ["UTC", "Asia/Tokyo"] {
        apply(&user, "sales", &format!("timezone: {zone}\n{sales}"));
        apply(&user, "report", &format!("timezone: {zone}\n{report}"));
        check(&format!("submit sales --logical-time {at}"));
    }
    check(&format!("backfill sales --from {at} --to {at}"));
    check(&format!("repair sales --from {at} --to {at} --task main --yes"));
}

#[test]
fn change_from_a_schedule_to_a_trigger_keeps_the_past() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    apply(&user, "sales", &format!("{BERLIN}\nrun: 'true'"));
    let own = BERLIN.replace("30 0", "0 4");
    for text in [&*own, "triggers: {workflow: sales}"] {
        apply(&user, "report", &format!("{text}\n{SHOW}"));
        user.run("quorate backfill report --from 2025-06-02 --to 2025-06-02 --wait").exits(0);
        assert_eq!(take(&user, 1), ["report 2025-06-02 2025-06-01T04:00:00+02:00"]);
    }
}

#[test]
fn trigger_whose_task_is_skipped_or_removed() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let tasks = "tasks: [{id: a, run: 'true'}, {id: extra, when: 'false', run: 'true'}]";
    apply(&user, "sales", &format!("{BERLIN}\n{tasks}"));
    apply(&user, "report", &format!("triggers: {{workflow: sales, task: extra}}\n{SHOW}"));
    user.run("quorate backfill sales --at 2025-06-01 --wait").exits(0);
    let repair = "quorate repair sales --from 2025-06-01 --to 2025-06-01 --downstream --yes --wait";
    user.run(&format!("{repair} --task a")).exits(0);
    assert_eq!(json(&user, "ls runs --workflow report")["items"], Value::Array(Vec::new()));

    let often = "schedule: '* * * * * *'\ntasks: [{id: ID, run: 'true'}]";
    apply(&user, "ticks", &often.replace("ID", "load"));
    apply(&user, "copy", "triggers: {workflow: ticks, task: load}\nfresh_within: 2s\nrun: 'true'");
    let renamed = often.replace("ID", "other");
    refusal(&user, "ticks", &renamed).prints_stderr("copy is triggered by task load of ticks");
    apply(&user, "ticks", &format!("accept_warnings: [missing-upstream]\n{renamed}"));
    until("the cause is named", || {
        user.run("quorate describe workflow/copy")
            .out
            .contains("which does not exist")
            .then_some(())
    });
}

#[test]
fn submitted_file_runs_a_triggered_date_in_its_zone() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    apply(&user, "sales", &format!("{BERLIN}\nrun: 'true'"));
    let report = file(&user, "report", &format!("triggers: {{workflow: sales}}\n{SHOW}"));
    for flags in ["", " --no-save"] {
        user.run(&format!(
            "quorate submit {report} --logical-time 2025-03-30T22:30:00Z --wait{flags}"
        ))
        .exits(0);
        assert_eq!(take(&user, 1), ["report 2025-03-31 2025-03-30T00:30:00+01:00"]);
    }
    assert_eq!(json(&user, "get workflow/report")["version"], 1);
}

#[test]
fn past_date_keeps_the_zone_and_the_interval_of_its_schedule() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let daily = |zone: &str| {
        format!("timezone: {zone}\nschedule: {{cron: 0 2 * * *, end: 2025-12-31}}\n{SHOW}")
    };
    apply(&user, "load", &daily("UTC"));
    let parts = "--every 12h --from 2025-03-01T14:00 --to 2025-03-02T02:00 --separate-date";
    user.run(&format!("quorate backfill load {parts} --wait")).exits(0);
    take(&user, 2);
    apply(&user, "load", &daily("America/New_York"));
    user.run("quorate backfill load --from 2025-03-01T12:00 --to 2025-03-03T12:00 --wait").exits(0);
    let day = |day: u8| format!("load 2025-03-0{day} 2025-03-0{}T02:00:00Z", day - 1);
    assert_eq!(take(&user, 2), [day(2), day(3)]);
}

#[test]
fn date_of_an_all_trigger_keeps_its_day_and_is_repaired_with_its_interval() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    apply(&user, "parts", "schedule: {cron: '0 0,12 * * *', end: 2025-12-31}\nrun: 'true'");
    let joined = format!("triggers: {{all: [parts]}}\n{SHOW}");
    apply(&user, "day", &joined);
    user.run("quorate backfill parts --from 2025-03-02 --to 2025-03-03 --wait").exits(0);
    let first = take(&user, 2);
    apply(&user, "day", &format!("timezone: Europe/Paris\n{joined}"));
    let noon = "--from 2025-03-02T12:00 --to 2025-03-02T12:01";
    user.run(&format!("quorate repair parts {noon} --task main --downstream --yes --wait"))
        .exits(0);
    assert_eq!(take(&user, 2), first);
}

#[test]
fn trigger_follows_a_task_that_is_marked_in_a_retry_and_then_renamed() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let sales = |task: &str| format!("{BERLIN}\ntasks: [{{id: {task}, run: 'false'}}]");
    let report = |task: &str| format!("triggers: {{workflow: sales, task: {task}}}\n{SHOW}");
    apply(&user, "sales", &sales("load"));
    apply(&user, "report", &report("load"));
    let run = user.run("quorate submit sales --logical-time 2025-03-31T00:30 -q").exits(0).word();
    user.run(&format!("quorate wait {run}")).exits(3);
    user.run(&format!("quorate retry {run} --mark-success load --yes --wait")).exits(0);
    let expected = ["report 2025-03-31 2025-03-30T00:30:00+01:00"];
    assert_eq!(take(&user, 1), expected);

    let both = [file(&user, "sales", &sales("publish")), file(&user, "report", &report("publish"))];
    user.run(&format!("quorate apply {}", both.join(" "))).exits(0);
    user.run("quorate backfill report --at 2025-03-31 --wait").exits(0);
    assert_eq!(take(&user, 1), expected);
}

#[test]
fn edit_of_a_calendar_adds_no_past_date() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let today = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date();
    user.run(&format!("quorate calendar set days --exclude {today},{}", today + 1.day())).exits(0);
    apply(&user, "load", "schedule: {cron: '* * * * * *', calendar: days}\nrun: 'true'");
    std::thread::sleep(std::time::Duration::from_millis(2_100));
    let edited = Timestamp::now();
    user.run("quorate calendar set days --exclude 2020-01-01").exits(0);
    let dates = until("a date has run", || {
        Some(json(&user, "dates load")["items"].as_array()?.clone()).filter(|all| !all.is_empty())
    });
    let at = |date: &Value| date["logical_time"].as_str().unwrap().parse::<Timestamp>().unwrap();
    assert!(dates.iter().all(|date| at(date) > edited), "{dates:?}");
}

#[test]
fn two_sources_of_intervals_must_be_declared() {
    let user = User::new();
    let both = format!("schedule: 0 22 * * *\ntriggers: {{workflow: sales}}\n{SHOW}");
    let validate =
        |text: &str| user.run(&format!("quorate validate {}", file(&user, "both", text)));
    validate(&both).exits(1).prints("each give it intervals");
    validate(&format!("share_intervals: false\n{both}")).exits(0);
}
