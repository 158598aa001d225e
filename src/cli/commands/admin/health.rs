//! `cluster health` and `cluster debug`. Both query each node directly, because only a node knows
//! its own local condition.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use quorate_client::Client;
use quorate_spec::Warning;
use quorate_wire::cluster::MemberMeasurements;
use quorate_wire::time::{Span, Time};
use quorate_wire::view::{
    ClusterView, ConditionView, CopiesView, MemberView, is_wrong_clock, rounded_span as rounded,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::worker_health::WorkerHealth;
use crate::render::output::{Cell, Item, OutputArgs, counted, print_list};
use crate::render::stdio::{eprint_line, eprint_warning, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Timeout of a request to one node.
const NODE_DEADLINE: Duration = Duration::from_secs(3);

/// The largest healthy replication lag, in entries: about what a busy cluster writes in a burst.
const BEHIND_MAX: u64 = 10_000;

/// The slowest fsync and round trip that the default settings support, in microseconds. The manual
/// states 1 s and 200 ms, and a measurement at that limit is a little higher.
const SYNC_MAX_US: u64 = 1_100_000;
const ROUND_TRIP_MAX_US: u64 = 220_000;

/// The endpoints that `cluster debug` collects from each node. None of them returns parameters,
/// outputs or secrets.
const TOLD: [(&str, &str); 5] = [
    ("cluster", "/v1/cluster"),
    ("version", "/v1/version"),
    ("vitals", "/v1/cluster/vitals"),
    ("workers", "/v1/workers?limit=1000&stale=true"),
    ("queue", "/v1/queue?limit=100&stale=true"),
];

/// The time between checks with `--wait`.
const RECHECK_AFTER: Duration = Duration::from_millis(500);

/// Arguments of `quorate cluster health`.
#[derive(Clone, Debug, clap::Args)]
pub struct HealthArgs {
    /// Wait up to this long until all nodes are healthy and no log or artifact has too few copies
    #[arg(long, value_name = "DURATION")]
    wait: Option<Span>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The health of one member.
#[derive(Clone, Debug, Serialize)]
struct Health {
    node: u64,
    address: String,
    healthy: bool,
    /// The problem, or empty if the node is healthy.
    trouble: String,
    voter: bool,
    /// The node of this cluster that answered at the address. Another id makes the member stale.
    answered_by: Option<u64>,
    /// How many more voters can fail before the cluster loses its quorum; equal in all rows.
    failure_tolerance: usize,
    /// The leader's count of files with too few copies, if it is available; equal in all rows.
    copies: Option<CopiesView>,
    /// The problems of standalone workers; equal in all rows.
    worker_problems: Vec<String>,
    /// The node's slowest recent fsync, in microseconds.
    sync_us: Option<u64>,
    /// The round trip to the leader, in microseconds. The leader shows that to its nearest peer.
    round_trip_us: Option<u64>,
    /// How many milliseconds the node's clock is ahead of the cluster's time.
    clock_offset_ms: Option<i64>,
    /// Until when retention leaves a jump of the log's time out of every age.
    retention_waits_until: Option<Time>,
    /// The problems that the node sees, including warnings.
    conditions: Vec<ConditionView>,
    /// Whether the member can acknowledge entries.
    #[serde(skip)]
    is_available: bool,
}

impl Health {
    fn has(&self, kind: &str) -> bool {
        self.conditions.iter().any(|condition| condition.kind == kind)
    }
}

/// Checks the health of every member, and reports how many more failures the cluster tolerates.
///
/// # Errors
///
/// Fails if any member is unhealthy or the cluster is unreachable.
pub(crate) async fn health(global: &Global, args: &HealthArgs) -> anyhow::Result<Exit> {
    let (client, output) = (connect::cluster_client(global).await?, &args.output);
    let (mut found, copies) = match args.wait {
        Some(Span(limit)) => wait(global, &client, Duration::from_millis(limit.0)).await?,
        None => {
            let found = check_all(global, &client).await?;
            // A cluster without a leader, or of an earlier release, has no count.
            let has_leader = found.iter().any(|member| member.is_available);
            let client = client.clone().with_deadline(NODE_DEADLINE);
            (found, if has_leader { client.copies(None).await.ok() } else { None })
        }
    };
    found.iter_mut().for_each(|member| member.copies.clone_from(&copies));
    let workers =
        WorkerHealth::check(&client, found.iter().any(|member| member.is_available)).await;
    found.iter_mut().for_each(|member| member.worker_problems.clone_from(&workers.problems));
    let voters = found.iter().filter(|member| member.voter).count();
    let available = found.iter().filter(|member| member.voter && member.is_available).count();
    let tolerance = available.checked_sub(voters / 2 + 1);
    found.iter_mut().for_each(|member| member.failure_tolerance = tolerance.unwrap_or(0));
    let mut out = stdout();
    print_list(&mut out, output, &found, &found, now_ms())?;
    out.flush()?;
    if output.is_human_readable() {
        eprint_line(summary(available, voters, tolerance));
        found.iter().flat_map(slowness).for_each(|line| eprint_warning(Warning::SlowNode, line));
        if let Some(until) = found.iter().filter_map(|member| member.retention_waits_until).max() {
            eprint_line(format_args!(
                "the log's time has jumped, after an outage or with a wrong clock; retention does \
                 not count the jump until {until}"
            ));
        }
        let all = found.iter().flat_map(|member| &member.conditions);
        let shared = all.filter(|it| it.namespace.is_some()).map(|it| &it.message);
        for message in shared.collect::<std::collections::BTreeSet<_>>() {
            eprint_warning(Warning::Condition, message);
        }
        workers.problems.iter().chain(&workers.notes).for_each(eprint_line);
        workers.warnings.iter().for_each(|(name, line)| eprint_warning(*name, line));
        copies.iter().flat_map(CopiesView::problems).for_each(eprint_line);
        if found.len() > 1 && copies.as_ref().is_some_and(|count| !count.current) {
            eprint_line("the leader is still counting the copies of logs and artifacts");
        }
    }
    let unhealthy = found.iter().filter(|node| !node.healthy).count();
    if unhealthy == 0 && args.wait.is_some() && !copies.as_ref().is_some_and(is_replicated) {
        let message = "timed out before every log and artifact was known to have enough copies";
        let hint = "wait again before you remove or replace a node";
        return Err(Failure::new(Exit::Error, message).hint(hint).into());
    } else if unhealthy == 0 {
        return Ok(workers.verdict()?);
    }
    let failure =
        Failure::new(Exit::Error, format!("{unhealthy} of {} nodes are unhealthy", found.len()));
    Err(failure.hint(advice(&found, voters)).into())
}

/// Returns the next step for a cluster with unhealthy nodes.
fn advice(found: &[Health], voters: usize) -> &'static str {
    let is_wrong = |node: &Health| has_wrong_clock(node.clock_offset_ms);
    let is_right = |node: &&Health| node.voter && node.clock_offset_ms.is_some() && !is_wrong(node);
    if found.iter().any(|node| node.has("rollback")) {
        "no task starts; put the latest data back, or stop the servers and run `quorate recover \
         --force-new-cluster` on one"
    } else if found.iter().any(|node| node.has("disk_stalled")) {
        "check the disk; the node continues by itself when its write completes"
    } else if found.iter().any(|node| node.has("cut_off")) {
        "allow connections from that node to the advertised addresses of the others"
    } else if found.iter().any(|node| node.has("log_ahead")) {
        "if the clocks are right, run `quorate cluster reset-clock`; schedules wait until then"
    } else if found.iter().any(is_wrong) && found.iter().filter(is_right).count() <= voters / 2 {
        "no quorum of clocks agrees, so any of them may be the wrong one; check them all"
    } else if found.iter().all(|node| node.healthy || is_wrong(node)) {
        "synchronize the clocks, for example with NTP"
    } else if found.iter().all(|node| node.healthy || node.has("object_store")) {
        "check the object store and its keys; runs continue, and uploads are retried"
    } else if found.iter().all(|it| it.healthy || it.has("certificate") || it.has("secret_key")) {
        "correct the file on each of these nodes; a node reads it again without a restart"
    } else {
        "run `quorate help operations` to see how to replace a lost node"
    }
}

fn has_wrong_clock(offset_ms: Option<i64>) -> bool {
    offset_ms.is_some_and(is_wrong_clock)
}

/// Warns about a disk or a distance that can make a failover outlast the default lease.
fn slowness(member: &Health) -> impl Iterator<Item = String> {
    let limits = [
        ("fsync", member.sync_us, SYNC_MAX_US),
        ("round trip", member.round_trip_us, ROUND_TRIP_MAX_US),
    ];
    limits.into_iter().filter_map(|(what, us, max)| {
        let (node, time) = (member.node, millis(us.filter(|us| *us > max)?));
        Some(format!(
            "the {what} of node {node} takes {time}; with the default --lease, a failover \
             may restart tasks"
        ))
    })
}

/// Formats microseconds as milliseconds, with a decimal if there are few.
fn millis(us: u64) -> String {
    let (ms, tenths) = (us / 1_000, us / 100 % 10);
    if ms < 10 { format!("{ms}.{tenths}ms") } else { format!("{ms}ms") }
}

/// A node's measurements of the member with this id.
fn measured(view: &ClusterView, id: u64) -> Option<MemberMeasurements> {
    view.members.iter().find(|member| member.id == id)?.measured
}

/// The round trip to the leader, or else to the nearest peer.
fn round_trip_us(view: &ClusterView) -> Option<u64> {
    let peers = view.members.iter().filter(|member| member.id != view.node);
    let leader = peers.clone().find(|member| member.leader).and_then(|member| member.measured);
    let nearest = || peers.filter_map(|member| member.measured).min_by_key(|it| it.round_trip_us);
    leader.or_else(nearest).map(|measured| measured.round_trip_us)
}

fn is_replicated(count: &CopiesView) -> bool {
    count.current && count.under_replicated == 0
}

/// Repeats the checks until they pass or `limit` is over. Only a count that began while all nodes
/// were healthy is accepted.
async fn wait(
    global: &Global,
    client: &Client,
    limit: Duration,
) -> anyhow::Result<(Vec<Health>, Option<CopiesView>)> {
    let (began, mut healthy_since) = (Instant::now(), None);
    // A wrong address or token fails at once.
    client.cluster().await?;
    loop {
        let (found, mut copies) = (check_all(global, client).await, None);
        if found.as_ref().is_ok_and(|found| found.iter().all(|member| member.healthy)) {
            let since = healthy_since.get_or_insert_with(Instant::now);
            copies = Some(client.copies(Some(since.elapsed())).await?);
        } else {
            healthy_since = None;
        }
        if copies.as_ref().is_some_and(is_replicated) || began.elapsed() >= limit {
            return Ok((found?, copies));
        }
        tokio::time::sleep(RECHECK_AFTER).await;
    }
}

async fn check_all(global: &Global, client: &Client) -> anyhow::Result<Vec<Health>> {
    let cluster = client.cluster().await?;
    if cluster.members.is_empty() {
        let message = format!("node {} has not received the list of members yet", cluster.node);
        let hint = "try again, or check that the leader can reach this node's advertised address";
        return Err(Failure::new(Exit::Error, message).hint(hint).into());
    }
    let checks = cluster.members.iter().map(|member| check(global, &cluster, member));
    try_join_all(checks).await
}

/// Asks whichever process listens at a member's address for its identity and status.
async fn check(
    global: &Global,
    cluster: &ClusterView,
    member: &MemberView,
) -> anyhow::Result<Health> {
    let answer = node(global, member).await?.cluster().await;
    let view = answer.as_ref().ok().filter(|view| view.id == cluster.id && view.node == member.id);
    let own = view.and_then(|view| measured(view, member.id));
    let (answered_by, is_available, problem) = match &answer {
        Ok(view) => {
            let other = identity_problem(view, cluster, member.id);
            let can_store = !matches!(view.storage.state.as_str(), "full" | "stalled" | "failed");
            let is_available = other.is_none() && view.quorate && can_store;
            let problem = other.or_else(|| node_problem(view, cluster.committed_index));
            ((view.id == cluster.id).then_some(view.node), is_available, problem)
        }
        Err(error) => (None, false, Some(error.to_string())),
    };
    Ok(Health {
        node: member.id,
        address: member.address.clone(),
        healthy: problem.is_none(),
        trouble: problem.unwrap_or_default(),
        voter: member.voter,
        answered_by,
        failure_tolerance: 0,
        copies: None,
        worker_problems: Vec::new(),
        sync_us: own.and_then(|own| own.sync_us),
        round_trip_us: view.and_then(round_trip_us),
        clock_offset_ms: own.and_then(|own| own.clock_offset_ms),
        retention_waits_until: view.and_then(|view| view.retention_waits_until),
        conditions: view.map(conditions).unwrap_or_default(),
        is_available,
    })
}

/// Returns a problem unless `answer` comes from the member with the id `expected`.
fn identity_problem(answer: &ClusterView, cluster: &ClusterView, expected: u64) -> Option<String> {
    let ClusterView { id, node, .. } = answer;
    if *id != cluster.id {
        Some(format!("a node of another cluster ({id}) answers at this address"))
    } else {
        (*node != expected).then(|| format!("stale: node {node} answers at this address"))
    }
}

/// Describes the failure tolerance, which is `None` without a quorum.
fn summary(available: usize, voters: usize, tolerance: Option<usize>) -> String {
    let outlook = match tolerance {
        Some(tolerance) => format!("the cluster tolerates {}", counted(tolerance, "more failure")),
        None => format!("a quorum needs {}", voters / 2 + 1),
    };
    format!("{available} of {} available; {outlook}", counted(voters, "voter"))
}

async fn node(global: &Global, member: &MemberView) -> anyhow::Result<Client> {
    let client = connect::member(global, &member.address).await?;
    Ok(client.with_deadline(NODE_DEADLINE))
}

/// Returns a node's conditions. A node of an earlier release lists none, but has the fields.
fn conditions(view: &ClusterView) -> Vec<ConditionView> {
    if view.conditions.is_empty() {
        ConditionView::of_status(view)
    } else {
        view.conditions.clone()
    }
}

/// Returns what makes a node unhealthy, if anything.
fn node_problem(view: &ClusterView, committed: u64) -> Option<String> {
    let behind = committed.saturating_sub(view.applied_index);
    let own = conditions(view).into_iter().find(|it| it.unhealthy).map(|it| it.message);
    own.or_else(|| (behind > BEHIND_MAX).then(|| format!("lagging by {behind} log entries")))
}

/// Prints diagnostics from every node as one JSON document.
///
/// # Errors
///
/// Fails if the cluster is unreachable.
pub(crate) async fn debug(global: &Global) -> anyhow::Result<Exit> {
    let members = connect::cluster_client(global).await?.members().await?;
    let mut nodes = Vec::new();
    for member in members {
        let client = node(global, &member).await?;
        let mut details = json!({ "node": member.id, "address": member.address });
        for (name, path) in TOLD {
            details[name] = match fetch_body(&client, path).await {
                Ok(bytes) => {
                    serde_json::from_slice(&bytes).context("a node returned invalid JSON")?
                }
                Err(error) => json!({ "error": format!("{error:#}") }),
            };
        }
        details["metrics"] = client.metrics().await.map_or(Value::Null, Value::from);
        nodes.push(details);
    }
    let all = json!({ "client": env!("CARGO_PKG_VERSION"), "nodes": nodes });
    let mut out = stdout();
    writeln!(out, "{}", serde_json::to_string_pretty(&all)?)?;
    out.flush()?;
    Ok(Exit::Done)
}

async fn fetch_body(client: &Client, path: &str) -> anyhow::Result<Vec<u8>> {
    let pieces = client.request("GET".parse()?, path, None).await?;
    let all = |mut all: Vec<u8>, piece: bytes::Bytes| async move {
        all.extend_from_slice(&piece);
        Ok(all)
    };
    Ok(pieces.try_fold(Vec::new(), all).await?)
}

impl Item for Health {
    const KIND: &'static str = "node";
    const HEADINGS: &'static [&'static str] =
        &["NODE", "ADDRESS", "HEALTH", "FSYNC", "RTT", "CLOCK", "PROBLEM"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.node.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let own = self.conditions.iter().filter(|it| it.namespace.is_none());
        let warnings: Vec<&str> = own.map(|it| it.message.as_str()).collect();
        let (health, problem) = match (self.healthy, &warnings[..]) {
            (false, _) => ("bad", self.trouble.clone()),
            (true, []) => ("good", String::new()),
            (true, _) => ("warning", warnings.join("; ")),
        };
        let offset =
            |ms: i64| format!("{}{}", if ms < 0 { '-' } else { '+' }, rounded(ms.unsigned_abs()));
        let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned()).into();
        vec![
            self.id().into(),
            self.address.clone().into(),
            health.into(),
            or_unknown(self.sync_us.map(millis)),
            or_unknown(self.round_trip_us.map(millis)),
            or_unknown(self.clock_offset_ms.map(offset)),
            problem.into(),
        ]
    }
}
