//! Runs the commands of the cut-over runbook as written, there and back and there again.

use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_test_support::book::fenced;
use quorate_test_support::user::{Ran, until};
use serde_json::json;

use super::stand_in::{EVERY_SECOND, State, local, now};
use super::{FINANCE, Rig, SALES, scheduled, workflow, writes};

const RUNBOOK: &str = include_str!("../../../docs/migrate/dolphinscheduler.md");

fn step(heading: &str) -> &'static str {
    fenced(RUNBOOK.split_once(&format!(". {heading}\n")).unwrap().1, "sh")[0]
}

fn line(code: u64, at: u64) -> String {
    format!("{code} {}", local(at).replace(['-', ' ', ':'], ""))
}

fn cut_over(rig: &Rig, options: &str) -> Ran {
    rig.sh(&format!("{} {options}", step("Take over").trim_end()))
}

/// Ends the schedules in Quorate a little later, and returns their last time.
fn set_end(rig: &Rig) -> u64 {
    // The change must be stored before that time, so the margin follows the speed of the machine.
    let started = Instant::now();
    rig.sh("quorate apply -R site").exits(0);
    let end = now() + 3 + (started.elapsed() * 5).as_secs();
    let time = local(end).replace(' ', "T");
    rig.sh(&format!("sed -i 's/^  paused: true/&\\n  end: {time}/' site/*/*.quorate.yaml"))
        .exits(0);
    rig.sh("quorate apply -R site").exits(0);
    end
}

#[test]
fn runbook_runs_each_scheduled_time_exactly_once() {
    let tick = |project, code: u64, order: &str| {
        let task = writes(&format!("{code} ${{system.datetime}}"));
        let mut export = scheduled(EVERY_SECOND, workflow(project, code, "tick", vec![task]));
        export["processDefinition"]["executionType"] = json!(order);
        export["schedule"]["startTime"] = json!("2025-01-01 00:00:00");
        export
    };
    let mut retired = tick((3, "retired"), 31, "PARALLEL");
    retired["schedule"]["releaseState"] = json!("OFFLINE");
    let rig = Rig::new(&[tick(SALES, 11, "PARALLEL"), tick(FINANCE, 21, "SERIAL_WAIT"), retired]);
    rig.sh(step("Import")).exits(0);
    rig.sh(step("Apply")).exits(0);
    let is_online = || rig.dolphin.state().workflows[0]["schedule"]["releaseState"] == "ONLINE";
    cut_over(&rig, "--dry-run")
        .exits(0)
        .prints_stderr("sales::tick moves")
        .prints_stderr("retired::tick stays");
    cut_over(&rig, "").exits(2);
    assert!(is_online());
    // It is interrupted while the last instances run, and then finds no schedule online.
    let mut state = rig.dolphin.state();
    let (stuck, first) = (state.instances.len(), state.ledger[0].1);
    state.add_instance(11, &local(first - 1), "RUNNING_EXECUTION");
    drop(state);
    cut_over(&rig, "--yes --timeout 1s").exits(7).prints_stderr("has not ended");
    assert!(!is_online());
    rig.dolphin.state().instances[stuck]["state"] = json!("SUCCESS");
    cut_over(&rig, "--yes").exits(0).prints("2 workflows in Quorate");

    // A schedule that fires every second always has times that fall due during the way back.
    let said = cut_over(&rig, "--yes --back").prints("2 workflows in DolphinScheduler").out;
    let back = now();
    until("DolphinScheduler runs again", || {
        rig.dolphin.state().ledger.contains(&(11, back + 1)).then_some(())
    });
    for (code, name) in [(11, "sales::tick"), (21, "财务-报表::tick")] {
        let (ours, mut state) = (rig.ledger(), rig.dolphin.state());
        for at in (first..=back).filter(|at| !ours.contains(&line(code, *at))) {
            if !state.ledger.contains(&(code, at)) {
                assert!(
                    said.lines().any(|it| it.starts_with(name) && it.contains("fell due")),
                    "{said}"
                );
                state.add_instance(code, &local(at), "SUCCESS");
                state.ledger.push((code, at));
            }
        }
    }
    cut_over(&rig, "--yes").exits(0);
    let last = set_end(&rig);
    until("the last time runs", || {
        [11, 21].iter().all(|&code| rig.ledger().contains(&line(code, last))).then_some(())
    });
    sleep(Duration::from_secs(1));
    until("all runs end", || {
        rig.sh("quorate ls --namespace '*' --state running --state queued -q")
            .exits(0)
            .out
            .is_empty()
            .then_some(())
    });

    let theirs = rig.dolphin.state().ledger.clone();
    let mut ran: Vec<_> = theirs.iter().map(|&(code, at)| line(code, at)).collect();
    ran.extend(rig.ledger().lines().map(str::to_owned));
    ran.sort();
    let expected =
        [11, 21].into_iter().flat_map(|code| (first..=last).map(move |at| line(code, at)));
    assert_eq!(ran, expected.collect::<Vec<_>>());
    cut_over(&rig, "").exits(0);
}

#[test]
fn comparison_names_the_dates_and_tasks_that_differ() {
    let rig = Rig::new(&[scheduled(
        EVERY_SECOND,
        workflow(SALES, 11, "tick", vec![writes("11 ${system.datetime}")]),
    )]);
    rig.sh(super::IMPORT).exits(0);
    rig.sh(step("Compare")).exits(1).prints("no date has run on both sides");
    rig.sh("quorate schedule resume sales::tick").exits(0);
    let at = now() + 2;
    until("both have ended later times", || rig.ledger().contains(&line(11, at + 4)).then_some(()));
    rig.sh(step("Compare")).exits(0).prints("dates the same");
    let mut state = rig.dolphin.state();
    let of = |state: &State, at| {
        state.instances.iter().position(|it| it["scheduleTime"] == local(at)).unwrap()
    };
    let (failed, dry) = (of(&state, at), of(&state, at + 1));
    state.instances[failed]["tasks"][0]["state"] = json!("FAILURE");
    state.instances[dry]["dryRun"] = json!(1);
    drop(state);
    let said = rig.sh(step("Compare")).exits(1).prints_stderr("2 findings");
    said.prints("task t0 failed in DolphinScheduler, and succeeded here")
        .prints("has no finished run");
}

#[test]
fn catch_up_repeats_no_trial_run_and_loses_no_time_to_a_concurrency_limit() {
    let task = writes("11 ${system.datetime}");
    let mut export = scheduled(EVERY_SECOND, workflow(SALES, 11, "tick", vec![task]));
    export["processDefinition"]["executionType"] = json!("SERIAL_DISCARD");
    let rig = Rig::new(&[export]);
    rig.sh(super::IMPORT).exits(0);
    let trial = now() + 2;
    until("the times pass", || (now() > trial + 1).then_some(()));
    let time = local(trial).replace(' ', "T");
    rig.sh(&format!("quorate submit sales::tick --logical-time {time} --wait")).exits(0);
    rig.sh("quorate schedule resume sales::tick --catch-up").exits(0);
    let count = |at| rig.ledger().matches(&line(11, at)).count();
    until("the time after the trial runs", || (count(trial + 1) > 0).then_some(()));
    assert_eq!([trial - 1, trial, trial + 1].map(count), [1, 1, 1]);
}

#[test]
fn times_before_the_apply_run_only_with_catch_up() {
    let tick = |project, code: u64| {
        let task = writes(&format!("{code} ${{system.datetime}}"));
        scheduled(EVERY_SECOND, workflow(project, code, "tick", vec![task]))
    };
    let rig = Rig::new(&[tick(SALES, 11), tick(FINANCE, 21)]);
    rig.sh(step("Import")).exits(0);
    until("DolphinScheduler runs", || (rig.dolphin.state().ledger.len() > 1).then_some(()));
    rig.dolphin
        .state()
        .workflows
        .iter_mut()
        .for_each(|it| it["schedule"]["releaseState"] = json!("OFFLINE"));
    let last = rig.dolphin.state().ledger.iter().map(|it| it.1).max().unwrap();
    until("two times pass", || (now() > last + 2).then_some(()));
    rig.sh(step("Apply")).exits(0);
    let done = format!("{} --final", super::RESULTS);
    until("the instances end", || (rig.sh(&done).code == Some(0)).then_some(()));
    rig.sh(
        "quorate schedule resume sales::tick --catch-up; quorate schedule resume 财务-报表::tick",
    )
    .exits(0);
    let (count, resumed) = (|code, at| rig.ledger().matches(&line(code, at)).count(), now());
    until("both run", || (count(11, resumed + 1) * count(21, resumed + 1) > 0).then_some(()));
    assert_eq!([0, 1, 2].map(|later| count(11, last + later)), [0, 1, 1]);
    assert_eq!([0, 1, 2].map(|later| count(21, last + later)), [0, 0, 0]);
}
