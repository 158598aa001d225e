//! `quorate bulk`: rerunning, cancelling and deleting several runs.

use serde_json::Value;

use crate::user::{Server, User};

/// Lists a field of the runs that match a filter, sorted.
fn listed(user: &User, filter: &str, field: &str) -> Vec<String> {
    let page = user.run(&format!("quorate ls {filter} -o json")).exits(0).out;
    let page: Value = serde_json::from_str(&page).unwrap();
    let runs = page["items"].as_array().unwrap().iter();
    let mut values: Vec<_> = runs.map(|run| run[field].as_str().unwrap().to_owned()).collect();
    values.sort();
    values
}

/// Waits for the runs whose IDs a command printed, one per line.
fn wait_for(user: &User, ids: &str, code: i32) {
    for id in ids.lines() {
        user.run(&format!("quorate wait {id}")).exits(code);
    }
}

#[test]
fn failed_runs_of_one_week_are_rerun_with_one_command() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let mended = user.home.path().join("mended");
    let file = user.file("etl.yaml", &format!("name: etl\nrun: test -e {}\n", mended.display()));
    user.run(&format!("quorate apply -f {file}")).exits(0);
    for day in ["08", "15", "09", "12", "16"] {
        user.run(&format!("quorate submit etl --logical-time 2026-11-{day}T23:30 --wait")).exits(3);
    }
    let week = "quorate bulk retry --state failed --from 2026-11-09 --to 2026-11-15";
    user.run(&format!("{week} --dry-run")).exits(0).prints_stderr("would rerun 3 runs (etl: 3)");
    user.run(&format!("{week} --limit 2")).exits(2).prints_stderr("raise --limit");
    assert!(listed(&user, "--trigger retry", "id").is_empty());

    // These reruns fail too, so they match the filter when the command is repeated.
    let once = format!("{week} --idempotency-key once");
    let first = user.run(&format!("{once} -q")).exits(0).prints_stderr("reran 3 runs");
    wait_for(&user, &first.out, 3);
    user.run(&once).exits(0).prints_stderr("no runs to rerun; skipped 6");
    let dates = listed(&user, "--trigger retry", "logical_time");
    let days: Vec<&str> = dates.iter().map(|date| &date[..10]).collect();
    assert_eq!(days, ["2026-11-09", "2026-11-12", "2026-11-15"]);

    std::fs::write(mended, "").unwrap();
    let second = user.run(&format!("{week} -q")).exits(0).prints_stderr("reran 3 runs; skipped 3");
    wait_for(&user, &second.out, 0);
    assert_eq!(listed(&user, "--state succeeded", "logical_time"), dates);
    user.run(week).exits(0).prints("already rerun as").prints_stderr("--again");
}

#[test]
fn deletion_needs_confirmation_and_a_failed_run_fails_the_command() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let file = user.file("asks.yaml", "name: asks\ntasks: [{id: ok, approval: Go}]\n");
    let runs = [(); 3].map(|()| user.run(&format!("quorate submit {file}")).exits(0).word());
    user.run("quorate bulk cancel").exits(2).prints_stderr("no runs or filters");
    user.run(&format!("quorate bulk cancel {} -W asks", runs[0])).exits(2);
    user.run("quorate bulk delete -W asks --yes").exits(0).prints_stderr("no runs to delete");

    let missing = "019ab000-0000-7000-8000-000000000001";
    user.run(&format!("quorate bulk cancel {missing} {}", runs[0]))
        .exits(1)
        .prints("not found")
        .prints_stderr("cancelled 1 run")
        .prints_stderr("failed for 1 of 2 runs");
    wait_for(&user, &runs[0], 4);
    user.run("quorate bulk cancel -W asks --reason tidy")
        .exits(0)
        .prints_stderr("cancelled 2 runs");
    wait_for(&user, &runs.join("\n"), 4);

    user.run("quorate bulk delete -W asks").exits(2).prints_stderr("--yes");
    assert_eq!(listed(&user, "-W asks", "id").len(), 3);
    let report = user.run("quorate bulk delete -W asks --yes -o json").exits(0).out;
    assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["done"], 3);
    assert!(listed(&user, "-W asks", "id").is_empty());
}
