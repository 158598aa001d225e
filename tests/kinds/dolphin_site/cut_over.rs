//! Runs the commands of the cut-over runbook as written, there and back and there again.

use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_test_support::book::fenced;
use quorate_test_support::skip::{missing, skipped};
use quorate_test_support::user::until;
use serde_json::json;

use super::stand_in::{EVERY_SECOND, local, now};
use super::{FINANCE, Rig, SALES, scheduled, workflow, writes};

const RUNBOOK: &str = include_str!("../../../docs/migrate/dolphinscheduler.md");

fn step(heading: &str) -> &'static str {
    fenced(RUNBOOK.split_once(&format!(". {heading}\n")).unwrap().1, "sh")[0]
}

fn line(code: u64, at: u64) -> String {
    format!("{code} {}", local(at).replace(['-', ' ', ':'], ""))
}

fn cut_over(rig: &Rig) {
    rig.sh(step("Take over")).exits(7).prints("still online");
    rig.sh(step("Stop the old schedules")).exits(0);
    // Neither system fires the times that pass while the last instances end.
    until("the instances end", || (rig.sh(step("Take over")).code == Some(0)).then_some(()));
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
    if rig.sh("command -v curl").code != Some(0) {
        missing::<()>("curl");
        return skipped();
    }
    rig.sh(step("Import")).exits(0);
    rig.sh(step("Apply")).exits(0);
    cut_over(&rig);

    let end = set_end(&rig);
    let mut state = rig.dolphin.state();
    state.next = end + 1;
    state.workflows[..2].iter_mut().for_each(|it| it["schedule"]["releaseState"] = json!("ONLINE"));
    drop(state);
    until("DolphinScheduler runs again", || {
        rig.dolphin.state().ledger.contains(&(11, end + 1)).then_some(())
    });

    rig.sh("quorate schedule pause sales::tick; quorate schedule pause 财务-报表::tick
        sed -i '/^  end:/d' site/*/*.quorate.yaml; quorate apply -R site")
        .exits(0);
    cut_over(&rig);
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
    let first = theirs[0].1;
    let expected =
        [11, 21].into_iter().flat_map(|code| (first..=last).map(move |at| line(code, at)));
    assert_eq!(ran, expected.collect::<Vec<_>>());
    let checked = rig.sh(step("Check")).exits(0).out;
    assert!(!checked.contains("missing") && !checked.contains("both systems"), "{checked}");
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
    rig.sh(step("Stop the old schedules")).exits(0);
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
