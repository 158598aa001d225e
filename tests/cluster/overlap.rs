//! Overlapping starts on three nodes, while nodes are killed. Files of versioned rows are the judge.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Cluster, Options, Request, SOON, until};

const DAYS: [&str; 2] = ["2024-01-01", "2024-01-02"];

/// Each copies the row of the table `source` into the table of its name.
const WORKFLOWS: [&str; 3] = ["load", "export", "report"];

/// Deletes a row, and then copies another one into it.
fn copy(from: &str, to: &str) -> String {
    format!(
        "rm -f {to}.$DAY; row=$(cat {from}.$DAY || echo torn); sleep 0.2; echo $row > {to}.$DAY"
    )
}

fn deploy(cluster: &Cluster) {
    let enter = |script: String| format!("cd {}; {script}", cluster.folder().display());
    let schedule = json!([{"cron": "0 2 * * *", "start": DAYS[0], "end": "2024-01-02T12:00"}]);
    let extract = enter("rm -f load.$DAY; $THEN; date +%N > source.$DAY".to_owned());
    let load = json!({"schedule": schedule, "params": {"then": "true"}, "tasks": [
        {"id": "extract", "run": extract, "env": {"THEN": "${{ params.then }}"}},
        {"id": "load", "needs": "extract", "run": enter(copy("source", "load"))},
    ]});
    let export = json!({"triggers": [{"workflow": "load"}], "run": enter(copy("load", "export"))});
    let report = json!({"schedule": schedule, "tasks": [
        {"id": "ready", "wait": {"workflow": "load", "logical_time": "same", "timeout": "10s"}},
        {"id": "read", "needs": "ready", "run": enter(copy("load", "report"))},
    ]});
    for (name, mut file) in [("load", load), ("export", export), ("report", report)] {
        file["env"] = json!({"DAY": "${{ ds }}"});
        let put = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(file.to_string());
        let stored = cluster.client.request(&put);
        assert!(stored.is_ok(), "{}", stored.text());
    }
}

fn request(cluster: &Cluster, draw: &mut impl FnMut(usize) -> usize) {
    let (name, day) = (["load", "load", "export", "report"][draw(4)], DAYS[draw(2)]);
    let at = format!("{day}T02:00");
    let then = ["true", "true", "false", "sleep 1"][draw(4)];
    let params = if name == "load" { json!({"then": then}) } else { json!({}) };
    let runs = cluster.client.list(&format!("/v1/runs?workflow={name}"));
    let (path, body) = match (draw(4), runs.get(draw(3)).and_then(|run| run["id"].as_str())) {
        (0, Some(run)) => (format!("/v1/runs/{run}/retry"), json!({"scope": "all"})),
        (1, _) => (format!("/v1/workflows/{name}/repairs"), json!({"from": day, "to": day})),
        (2, _) => (
            "/v1/backfills".to_owned(),
            json!({"schedule": name, "instants": [at], "params": params}),
        ),
        _ => (format!("/v1/workflows/{name}/runs"), json!({"logical_time": at, "params": params})),
    };
    let answer = cluster.client.request(&Request::post(path).json(&body));
    assert!(answer.is_ok() || answer.status == 409, "{}", answer.text());
}

/// Waits until nothing runs, checks the rows of the green dates, and counts the other dates.
fn count_open_dates(cluster: &Cluster) -> usize {
    let dates = || {
        let of =
            |name| cluster.client.list(&format!("/v1/workflows/{name}/dates?from={}", DAYS[0]));
        WORKFLOWS.map(of)
    };
    let rows = || {
        let row = |table, day| fs::read_to_string(cluster.folder().join(format!("{table}.{day}")));
        WORKFLOWS.map(|name| DAYS.map(|day| [name, "source"].map(|it| row(it, day).ok())))
    };
    let is_busy = |all: &[Vec<Value>; 3]| {
        all.iter().flatten().any(|date| date["state"] == "running")
            || cluster.client.list("/v1/backfills").iter().any(|it| it["state"] == "running")
    };
    // A trigger may start a run at any moment, so the dates must be the same around the rows.
    let (dates, rows) = until(SOON * 2, "all runs end", || {
        let (before, rows) = (dates(), rows());
        (!is_busy(&before) && before == dates()).then_some((before, rows))
    });
    let mut open = 0;
    for (name, (dates, rows)) in WORKFLOWS.iter().zip(dates.iter().zip(rows)) {
        for (day, [row, source]) in DAYS.iter().zip(rows) {
            let date =
                dates.iter().find(|it| it["local"].as_str().is_some_and(|at| at.starts_with(day)));
            if date.is_some_and(|date| date["state"] == "succeeded" && date["stale"] != true) {
                assert!(
                    row.is_some() && row == source,
                    "{name} has {row:?} for {source:?}: {date:?}"
                );
            } else {
                open += 1;
            }
        }
    }
    open
}

#[test]
fn green_dates_have_the_current_rows_after_overlapping_starts_and_kills() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    deploy(&cluster);
    let mut random = std::env::var("QUORATE_SEED").map_or(1_u64, |seed| seed.parse().unwrap());
    let mut draw = |bound: usize| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(random >> 33).unwrap() % bound
    };
    let backfill = json!({"schedule": "load", "from": DAYS[0], "to": DAYS[1]});
    assert!(cluster.client.request(&Request::post("/v1/backfills").json(&backfill)).is_ok());
    assert!(count_open_dates(&cluster) >= DAYS.len(), "`report` has not run yet");
    for round in 0..4 {
        for step in 0..8 {
            request(&cluster, &mut draw);
            std::thread::sleep(Duration::from_millis(50) * u32::try_from(draw(4)).unwrap());
            if step == 4 && round % 2 == 1 {
                let leader = cluster.await_leader();
                cluster.nodes[leader].kill();
                cluster.await_leader_other_than(leader);
                cluster.nodes[leader].restart();
            }
        }
        count_open_dates(&cluster);
    }
    let backfill = Request::post("/v1/backfills").json(&backfill);
    assert!(cluster.client.request(&backfill).is_ok());
    until(SOON * 2, "repairs complete every date", || {
        let is_done = count_open_dates(&cluster) == 0;
        for name in WORKFLOWS.iter().filter(|_| !is_done) {
            let body = json!({"from": DAYS[0], "to": DAYS[1], "repeat_successes": true});
            cluster
                .client
                .request(&Request::post(format!("/v1/workflows/{name}/repairs")).json(&body));
        }
        is_done.then_some(())
    });
}
