//! Metrics, `doctor`, and the example monitoring configuration.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use quorate_test_support::ports;
use quorate_test_support::skip::{missing, skipped};

use crate::assert_golden;
use crate::user::{Running, Server, User, until};

/// Fetches `/metrics`.
pub(crate) fn metrics(server: &Server) -> String {
    let address = server.url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).unwrap();
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// Renders the metrics page, with one row per metric in the order of `/metrics`.
fn table(metrics: &str) -> String {
    let mut table = "\
# Metrics

Every node serves these metrics at `/metrics`, in the OpenMetrics text format. To query a counter,
add `_total` to its name. `quorate_worker_start_seconds`, and the metrics from
`quorate_worker_lease_seconds` onwards, describe the node's embedded worker. Only the leader has
values for `quorate_machine_*`, with the labels `worker` and `id`, and for `quorate_namespace_*`.

| Metric | Type | Description |
|---|---|---|
"
    .to_owned();
    let mut helps = metrics.lines().filter_map(|line| line.strip_prefix("# HELP "));
    for line in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let (name, kind) = line.split_once(' ').unwrap();
        let (of, help) = helps.next().and_then(|help| help.split_once(' ')).unwrap();
        assert_eq!(of, name);
        table.push_str(&format!("| `{name}` | {kind} | {} |\n", help.trim_end_matches('.')));
    }
    table
}

#[test]
fn doctor_checks_the_machine_and_its_node() {
    let mut user = User::new();
    let data = user.home.path().display().to_string();
    let line = format!("quorate doctor --data {data}/new --listen");
    let alone = user.run(&format!("{line} 127.0.0.1:0")).exits(0);
    for check in [
        "clock",
        "containment",
        "isolation",
        "port",
        "open files",
        "processes",
        "disk",
        "disk sync",
    ] {
        assert!(alone.out.lines().any(|row| row.starts_with(check)), "{check}: {}", alone.out);
    }
    assert!(!alone.out.contains("quorum"), "{}", alone.out);
    let server = Server::start(&mut user);
    let address = server.url.trim_start_matches("http://");
    user.run(&format!("{line} {address}"))
        .exits(0)
        .prints("a node is listening")
        .prints("node 1 is the leader");
    user.address = format!("http://{}", ports::closed());
    user.run(&format!("{line} {address}")).exits(1).prints("choose another address with --listen");
}

#[test]
fn example_alerts_and_dashboard_use_existing_metrics() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let has_report = |text: &String| text.contains("\nquorate_machine_disk_state{");
    let metrics = until("the worker reports", || Some(metrics(&server)).filter(has_report));
    assert_golden("../../examples/monitoring/metrics.md", &table(&metrics));
    let samples = metrics.lines().filter(|line| !line.starts_with('#'));
    let mut exported: BTreeSet<&str> =
        samples.filter_map(|line| line.split([' ', '{']).next()).collect();
    // A healthy node has no sample of it. `conditions.rs` checks one.
    exported.extend(
        metrics.contains("# TYPE quorate_conditions gauge").then_some("quorate_conditions"),
    );
    for file in ["alerts.yml", "dashboard.json"] {
        let text = std::fs::read_to_string(format!("examples/monitoring/{file}")).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let used: BTreeSet<&str> = words.filter(|word| word.starts_with("quorate_")).collect();
        assert!(used.len() > 10, "{file}: {used:?}");
        let missing: Vec<_> = used.difference(&exported).collect();
        assert!(missing.is_empty(), "{file} uses unknown metrics {missing:?}");
    }
    let dashboard = std::fs::read("examples/monitoring/dashboard.json").unwrap();
    let dashboard: serde_json::Value = serde_json::from_slice(&dashboard).unwrap();
    assert!(dashboard["panels"].as_array().is_some_and(|panels| !panels.is_empty()));
}

/// Parses a file strictly, and prints the name and the last bucket bound of each histogram.
const PARSE: &str = "
import sys
from prometheus_client.openmetrics.parser import text_string_to_metric_families
for family in text_string_to_metric_families(open(sys.argv[1]).read()):
    if family.type == 'histogram':
        print(family.name, [one.labels['le'] for one in family.samples if 'le' in one.labels][-1])
";

#[test]
fn openmetrics_parser_accepts_the_metrics_and_every_histogram_ends_at_infinity() {
    let python = |args: &[&str]| Command::new("python3").args(args).output();
    if !python(&["-c", "import prometheus_client"]).is_ok_and(|ended| ended.status.success()) {
        missing::<()>("the Python package prometheus_client");
        return skipped();
    }
    let mut user = User::new();
    let server = Server::start(&mut user);
    user.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    let file = user.file("metrics.txt", &metrics(&server));
    let parsed = Running::of(Command::new("python3").args(["-c", PARSE, &file])).ends().exits(0);
    assert!(parsed.out.lines().all(|line| line.ends_with(" +Inf")), "{}", parsed.out);
    parsed.prints("quorate_log_sync_seconds +Inf").prints("quorate_worker_start_seconds +Inf");
}
