//! `cluster health` and `cluster debug`. Both query each node directly, because only a node knows
//! its own local condition.

use std::io::Write as _;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::TryStreamExt as _;
use quorate_api::client::Client;
use quorate_api::view::{ClusterView, MemberView};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::render::output::{Cell, Item, OutputArgs, print_list};
use crate::cli::render::stdio::stdout;
use crate::cli::session::connect::{self, now_ms};
use crate::cli::session::exit::{Exit, Failure};
use crate::cli::session::options::Global;

/// Timeout of a request to one node.
const NODE_DEADLINE: Duration = Duration::from_secs(3);

/// The largest healthy replication lag, in entries: about what a busy cluster writes in a burst.
const BEHIND_MAX: u64 = 10_000;

/// The endpoints that `cluster debug` collects from each node. None of them returns parameters,
/// outputs or secrets.
const TOLD: [(&str, &str); 5] = [
    ("cluster", "/v1/cluster"),
    ("version", "/v1/version"),
    ("vitals", "/v1/cluster/vitals"),
    ("workers", "/v1/workers?limit=1000&stale=true"),
    ("queue", "/v1/queue?limit=100&stale=true"),
];

/// The health of one node.
#[derive(Clone, Debug, Serialize)]
struct Health {
    node: u64,
    address: String,
    healthy: bool,
    /// The problem, or empty if the node is healthy.
    trouble: String,
}

/// Checks the health of every node.
///
/// # Errors
///
/// Fails if any node is unhealthy or the cluster is unreachable.
pub(crate) async fn health(global: &Global, output: &OutputArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let of_all = client.cluster().await?;
    let mut found = Vec::new();
    for member in &of_all.members {
        let view = node(global, member).await?.cluster().await;
        let problem = match view {
            Ok(view) => node_problem(&view, of_all.committed_index).unwrap_or_default(),
            Err(error) => error.to_string(),
        };
        let (node, address) = (member.id, member.address.clone());
        found.push(Health { node, address, healthy: problem.is_empty(), trouble: problem });
    }
    let mut out = stdout();
    print_list(&mut out, output, &found, &found, now_ms())?;
    out.flush()?;
    let unhealthy = found.iter().filter(|node| !node.healthy).count();
    if unhealthy == 0 {
        return Ok(Exit::Done);
    }
    let failure =
        Failure::new(Exit::Error, format!("{unhealthy} of {} nodes are unhealthy", found.len()));
    Err(failure.hint("run `quorate help operations` to see how to replace a lost node").into())
}

async fn node(global: &Global, member: &MemberView) -> anyhow::Result<Client> {
    let client = connect::member(global, &member.address).await?;
    Ok(client.with_deadline(NODE_DEADLINE))
}

/// Returns the problem that a node's own status shows, if any.
fn node_problem(view: &ClusterView, committed: u64) -> Option<String> {
    let behind = committed.saturating_sub(view.applied_index);
    if !view.quorate {
        Some("no quorum: a majority of the voters must be reachable".to_owned())
    } else if view.storage.state != "ok" {
        Some(format!("disk is {}", view.storage.state))
    } else if view.agreement.different_at.is_some() {
        Some("state has diverged from the other nodes".to_owned())
    } else if behind > BEHIND_MAX {
        Some(format!("lagging by {behind} log entries"))
    } else {
        None
    }
}

/// Prints diagnostics from every node as one JSON document.
///
/// # Errors
///
/// Fails if the cluster is unreachable.
pub(crate) async fn debug(global: &Global) -> anyhow::Result<Exit> {
    let members = connect::client(global).await?.members().await?;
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
    const HEADINGS: &'static [&'static str] = &["NODE", "ADDRESS", "HEALTH", "PROBLEM"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.node.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let health = if self.healthy { "good" } else { "bad" };
        vec![
            self.id().into(),
            self.address.clone().into(),
            health.into(),
            self.trouble.clone().into(),
        ]
    }
}
