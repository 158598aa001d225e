//! OpenLineage events, as a receiver on loopback gets them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use crate::harness::{Cluster, Options, SOON, until};
use crate::site::{Site, ok};

const TASKS: &str = r#"
- id: flaky
  retry: {limit: 1, delay: 10ms}
  env: {VALUE: private-value}
  outlets: {orders: {connection: "postgres://db/shop", table: Orders}}
  run: |
    echo "$OPENLINEAGE_CONTEXT" > "$PROOF/context"
    echo private-line
    [ "$QUORATE_ATTEMPT" = 2 ]
- {id: pause, wait: 10ms}
- {id: slow, timeout: 1s, run: sleep 600}
- {id: never, needs: slow, run: "true"}
"#;

#[test]
fn events_survive_an_outage_of_the_receiver_and_a_change_of_the_leader() {
    let is_up = Arc::new(AtomicBool::new(false));
    let accepted = Arc::new(std::sync::Mutex::new(Vec::<Value>::new()));
    let (gate, kept) = (Arc::clone(&is_up), Arc::clone(&accepted));
    let site = Site::start(move |request| {
        let is_right =
            request.path == "/api/v1/lineage" && request.headers["authorization"] == "Bearer key";
        if !gate.load(Ordering::SeqCst) || !is_right {
            return (503, Vec::new(), String::new());
        }
        kept.lock().unwrap().push(serde_json::from_str(&request.body).unwrap());
        ok("")
    });
    let env =
        [("QUORATE_OPENLINEAGE_URL", site.url("")), ("OPENLINEAGE_API_KEY", "key".to_owned())];
    let env = env.map(|(name, value)| (name.to_owned(), value)).into();
    let mut cluster = Cluster::start(3, &Options { env, ..Options::default() });
    let run = cluster.client.submit(TASKS);
    assert_eq!(cluster.client.await_end(&run), "failed");
    let old = cluster.await_leader();
    cluster.nodes[old].kill();
    cluster.await_leader_other_than(old);
    is_up.store(true, Ordering::SeqCst);

    let is_last = |it: &Value| {
        it["eventType"] == "FAIL" && it["job"]["facets"]["jobType"]["jobType"] == "DAG"
    };
    let events = until(SOON, "the end of the run arrives", || {
        Some(accepted.lock().unwrap().clone()).filter(|all| all.iter().any(is_last))
    });
    let mut runs = BTreeMap::<&str, String>::new();
    for event in &events {
        let job = event["job"]["name"].as_str().unwrap().split_once('.').map_or("run", |it| it.1);
        let seen =
            runs.entry(event["run"]["runId"].as_str().unwrap()).or_insert_with(|| job.to_owned());
        *seen = format!("{seen} {}", event["eventType"].as_str().unwrap());
        assert!(!event.to_string().contains("private"), "{event}");
    }
    let mut seen = Vec::from_iter(runs.values());
    seen.sort();
    assert_eq!(
        seen,
        [
            "flaky START COMPLETE",
            "flaky START FAIL",
            "pause START COMPLETE",
            "run START FAIL",
            "slow START FAIL"
        ]
    );
    let context = std::fs::read_to_string(cluster.ledger.folder().join("context")).unwrap();
    let context: Value = serde_json::from_str(&context).unwrap();
    let own =
        events.iter().rfind(|it| it["run"]["runId"] == context["parent"]["run"]["runId"]).unwrap();
    let output =
        serde_json::json!([{"namespace": "postgres://db:5432", "name": "shop.public.orders"}]);
    assert_eq!((&own["eventType"], &own["outputs"]), (&"COMPLETE".into(), &output));
}
