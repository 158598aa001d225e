//! A repair continues after the leader dies.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Cluster, Options, Request, SOON, until};

#[test]
fn repair_runs_each_date_once_and_in_order_across_a_failover() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let ledger = cluster.folder().join("ledger");
    let note = |words: &str| format!("echo {words} ${{{{ ds }}}} >> {}", ledger.display());
    let put = |name: &str, tasks: Value| {
        let file =
            json!({"schedule": [{"cron": "0 2 * * *", "end": "2024-02-01"}], "tasks": tasks});
        let put = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(file.to_string());
        assert!(cluster.client.request(&put).is_ok());
    };
    let repair = || {
        let body = json!({"from": "2024-01-01", "to": "2024-01-02", "downstream": true});
        let started =
            cluster.client.request(&Request::post("/v1/workflows/sales/repairs").json(&body));
        assert!(started.is_ok(), "{}", started.text());
    };
    let extract =
        json!({"id": "extract", "run": note("extract") + "; echo n=7 >> $QUORATE_OUTPUT"});
    put("sales", json!([extract, {"id": "load", "needs": "extract", "run": "exit 1"}]));
    repair();
    await_newest_backfill(&cluster, "failed");

    // The approval holds the repair at a point where no process runs.
    let env = json!({"N": "${{ tasks.extract.outputs.n }}"});
    let load =
        json!({"id": "load", "needs": ["extract", "ok"], "run": note("load $N"), "env": env});
    put("sales", json!([{"id": "ok", "approval": "Go"}, load, extract]));
    let wait = json!({"id": "ready", "wait": {"workflow": "sales", "timeout": "5m"}});
    put("report", json!([wait, {"id": "sum", "needs": "ready", "run": note("report")}]));
    repair();
    for is_first in [true, false] {
        let run = until(SOON, "a run asks for approval", || {
            let mut runs = cluster.client.list("/v1/runs?workflow=sales").into_iter();
            runs.find(|run| run["tasks"]["asking"] == 1)?["id"].as_str().map(str::to_owned)
        });
        if is_first {
            let leader = cluster.await_leader();
            cluster.nodes[leader].kill();
            cluster.await_leader_other_than(leader);
        }
        let approve = Request::post(format!("/v1/runs/{run}/tasks/ok/approve")).json(&json!({}));
        assert!(cluster.client.request(&approve).is_ok());
    }
    await_newest_backfill(&cluster, "succeeded");
    let expected = ["extract", "load 7", "report"]
        .map(|task| format!("{task} 2024-01-01\n{task} 2024-01-02\n"));
    assert_eq!(fs::read_to_string(&ledger).expect("the ledger exists"), expected.concat());
}

fn await_newest_backfill(cluster: &Cluster, state: &str) {
    let has_ended = || cluster.client.list("/v1/backfills")[0]["state"] == state;
    until(SOON, "the repair ends", || has_ended().then_some(()));
}
