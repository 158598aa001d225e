//! A report and the assignment that it enables share one flush.

use std::fmt::Write as _;

use crate::harness::{Cluster, Options, Request};

const HOPS: u32 = 60;

fn flushes(cluster: &Cluster) -> f64 {
    let metrics = cluster.client.request(&Request::get("/metrics")).text();
    let count =
        metrics.lines().find_map(|line| line.strip_prefix("quorate_log_sync_seconds_count "));
    count.and_then(|count| count.parse().ok()).expect("the node counts its flushes")
}

#[test]
fn a_chain_passes_its_values_with_fewer_than_two_flushes_per_hop() {
    let cluster = Cluster::start(1, &Options::default());
    let file = cluster.folder().join("values");
    let mut tasks = "  - {id: t0, run: 'echo n=1 >> $QUORATE_OUTPUT'}\n".to_owned();
    for at in 0..HOPS {
        let env = format!("N: '${{{{ tasks.t{at}.outputs.n }}}}'");
        let run = format!("echo $N >> {}; echo n=$((N + 1)) >> $QUORATE_OUTPUT", file.display());
        writeln!(tasks, "  - {{id: t{}, needs: t{at}, env: {{{env}}}, run: '{run}'}}", at + 1)
            .unwrap();
    }
    let before = flushes(&cluster);
    let run = cluster.client.submit(&tasks);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let values = std::fs::read_to_string(file).unwrap();
    assert!(values.lines().eq((1..=HOPS).map(|value| value.to_string())), "{values}");
    let count = flushes(&cluster) - before;
    assert!(count < f64::from(2 * HOPS), "{count} flushes");
}
