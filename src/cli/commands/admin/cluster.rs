//! `cluster`: shows the cluster's status and manages its members and leader.

use std::io::{self, Write};

use quorate_client::{Client, Error};
use quorate_wire::cluster::{ConsistencyCheck, Storage};
use quorate_wire::page::Page;
use quorate_wire::view::{ClusterView, MemberView, SecretKeyView, UpgradeView};

use super::upgrade;
use super::{clock, health};
use crate::render::output::{
    BOLD, GREEN, OutputArgs, PLAIN, RED, counted, print_done, print_id, print_list, size,
};
use crate::render::stdio::{eprint_line, stdout};
use crate::session::confirm::confirm;
use crate::session::connect::{self, now_ms};
use crate::session::executor::block_on;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Subcommands of `quorate cluster` that use the API.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum ClusterVerb {
    /// Show cluster status as seen by the responding node
    Status(OutputArgs),
    /// Check the health of every node and worker; exit with 1 if any is unhealthy
    Health(health::HealthArgs),
    /// Print diagnostics from every node as JSON
    Debug,
    /// List cluster members
    #[command(visible_alias = "peers")]
    Members(OutputArgs),
    /// Allocate an id for a new node, which you then start with --join
    Add(AddArgs),
    /// Promote a learner to voter once it has caught up
    Promote(NodeArgs),
    /// Remove a node permanently; its id is never reused
    Remove(NodeArgs),
    /// Show the leader, or transfer leadership
    Leader(LeaderArgs),
    /// Free the files that nothing uses, on the nodes and the workers
    Gc(super::gc::GcArgs),
    /// Continue without the history records that no node has
    AcceptLoss,
    /// Set the log's time back after the cluster has followed a wrong clock
    ResetClock {
        /// Continue even if the log's time made no such jump in the last day
        #[arg(long)]
        force: bool,
    },
}

/// Arguments of `quorate cluster add`.
#[derive(Clone, Debug, clap::Args)]
pub struct AddArgs {
    /// Address of the new node
    #[arg(value_name = "HOST:PORT")]
    node: String,
    /// Add the node as a learner (non-voting member)
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of the subcommands that act on one node.
#[derive(Clone, Debug, clap::Args)]
pub struct NodeArgs {
    /// Node id
    node: u64,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate cluster leader`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LeaderArgs {
    #[command(subcommand)]
    verb: Option<LeaderVerb>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum LeaderVerb {
    /// Transfer leadership to another voter
    Transfer {
        /// Id of the new leader (default: any other voter)
        #[arg(long, value_name = "NODE")]
        to: Option<u64>,
        #[command(flatten)]
        output: OutputArgs,
    },
}

/// Runs a `cluster` subcommand.
///
/// # Errors
///
/// If the cluster is unreachable or rejects the request.
pub fn cluster(global: &Global, verb: ClusterVerb) -> anyhow::Result<Exit> {
    block_on(run(global, verb))
}

async fn run(global: &Global, verb: ClusterVerb) -> anyhow::Result<Exit> {
    let client = connect::cluster_client(global).await?;
    let mut out = stdout();
    match verb {
        ClusterVerb::Status(args) => {
            let view = fetch_status(&client, &args).await?;
            if args.is_human_readable() {
                print_status(&mut out, &args, &view, &client.upgrade_status().await?)?;
            } else {
                print_id(&mut out, &args, "cluster", &view.id, &view)?;
            }
        }
        ClusterVerb::Members(args) => {
            let page = Page::whole(client.members().await?);
            print_list(&mut out, &args, &page.items, &page, now_ms())?;
        }
        ClusterVerb::Add(args) => {
            let joined = client.add_member(&args.node, !args.learner).await?;
            print_id(&mut out, &args.output, MEMBER, &joined.node, &joined)?;
        }
        ClusterVerb::Health(args) => return health::health(global, &args).await,
        ClusterVerb::Gc(args) => super::gc::run(&mut out, global, &client, args).await?,
        ClusterVerb::AcceptLoss => accept_loss(global, &client).await?,
        ClusterVerb::ResetClock { force } => clock::reset(global, &client, force).await?,
        ClusterVerb::Debug => return health::debug(global).await,
        ClusterVerb::Promote(args) => {
            client.promote_member(args.node).await?;
            eprint_line(format_args!(
                "node {} will become a voter once it has caught up",
                args.node
            ));
            print_done(&mut out, &args.output, MEMBER, &args.node)?;
        }
        ClusterVerb::Remove(args) => {
            confirm_removal(global, &client, args.node).await?;
            client.remove_member(args.node).await?;
            eprint_line(format_args!(
                "removed node {}; it will stop by itself, then you can empty its data directory",
                args.node
            ));
            print_done(&mut out, &args.output, MEMBER, &args.node)?;
        }
        ClusterVerb::Leader(LeaderArgs { verb, output }) => {
            let output = match verb {
                None => output,
                Some(LeaderVerb::Transfer { to, output }) => {
                    client.transfer_leadership(to).await?;
                    output
                }
            };
            let view = client.cluster().await?;
            let leader = leader(&view)?;
            print_id(&mut out, &output, MEMBER, &leader.id, leader)?;
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

const MEMBER: &str = "member";

/// Fetches the cluster status. For human-readable output, it uses the leader's view of the members
/// and hides a leader that has no quorum.
async fn fetch_status(client: &Client, args: &OutputArgs) -> Result<ClusterView, Error> {
    let mut view = client.cluster().await?;
    if args.is_human_readable() {
        view.members = client.members().await?;
        view.leader = view.leader.filter(|_| view.quorate);
        view.members.iter_mut().for_each(|member| member.leader &= view.quorate);
    }
    Ok(view)
}

fn leader(view: &ClusterView) -> Result<&MemberView, Failure> {
    let leader = view.members.iter().find(|member| member.leader && view.quorate);
    leader.ok_or_else(|| {
        let failure = Failure::new(Exit::Unreachable, "no leader is currently known");
        failure
            .hint("try again in a moment; `quorate cluster status` shows which nodes are reachable")
    })
}

fn print_status(
    out: &mut dyn Write,
    args: &OutputArgs,
    view: &ClusterView,
    versions: &UpgradeView,
) -> io::Result<()> {
    let mut field = |name: &str, value: String| writeln!(out, "{BOLD}{name:<10}{PLAIN}{value}");
    field("Cluster", view.id.clone())?;
    field("Version", upgrade::summary(versions))?;
    field(
        "Quorate",
        if view.quorate { format!("{GREEN}yes{PLAIN}") } else { format!("{RED}no{PLAIN}") },
    )?;
    let nobody = if view.quorate { "none known" } else { "none (no quorum)" };
    let leader = view.leader.map_or_else(|| nobody.to_owned(), |id| id.to_string());
    field("Leader", format!("{leader}, term {}", view.term))?;
    field("Asked", format!("node {}", view.node))?;
    field(
        "Log",
        format!(
            "last @{}, committed @{}, applied @{}, snapshot @{}",
            view.last_index, view.committed_index, view.applied_index, view.snapshot_index
        ),
    )?;
    field("Replicas", states(&view.agreement))?;
    field("Disk", disk(&view.storage))?;
    if let Some(SecretKeyView { id, held }) = &view.secret_key {
        let held = if *held { format!("{GREEN}has{PLAIN}") } else { format!("{RED}lacks{PLAIN}") };
        field("Secrets", format!("node {} {held} encryption key {id}", view.node))?;
    }
    field(
        "Work",
        format!(
            "{} active, {} queued, {}",
            counted(view.runs_live, "run"),
            counted(view.tasks_queued, "task"),
            counted(view.workers_live, "worker")
        ),
    )?;
    writeln!(out)?;
    let members = upgrade::with_versions(&view.members, versions);
    print_list(out, args, &members, &view.members, now_ms())
}

/// Describes whether the voters' state hashes match that of the responding node.
fn states(consistency: &ConsistencyCheck) -> String {
    let ConsistencyCheck { index, different, different_at } = consistency;
    if let Some(at) = different_at {
        let nodes: Vec<String> = different.iter().map(u64::to_string).collect();
        return format!("{RED}diverged{PLAIN} on node {} after @{at}", nodes.join(", "));
    }
    match index {
        0 => "not compared yet".to_owned(),
        index => format!("{GREEN}equal{PLAIN} on a quorum after @{index}"),
    }
}

/// Describes the disk of the responding node.
fn disk(storage: &Storage) -> String {
    let Storage { state, bytes_total, bytes_free, sync_max_ms } = storage;
    let colour = if state == "ok" { GREEN } else { RED };
    format!(
        "{colour}{state}{PLAIN}, {} of {} free, slowest fsync {sync_max_ms} ms",
        size(*bytes_free),
        size(*bytes_total)
    )
}

async fn accept_loss(global: &Global, client: &Client) -> anyhow::Result<()> {
    let view = client.cluster().await?;
    let Some(damage) = view.history_damage else {
        eprint_line(format_args!("the history of node {} is complete", view.node));
        return Ok(());
    };
    let Some(loss) = damage.loss else {
        let message = format!("node {} is still repairing its history", view.node);
        let hint = "the repair waits for every member; start or remove those that are down";
        return Err(Failure::new(Exit::Error, message).hint(hint).into());
    };
    confirm(global, &format!("permanently continue without {loss}?"))?;
    client.accept_history_loss().await?;
    eprint_line(format_args!("accepted the loss of {loss}"));
    Ok(())
}

/// Asks for confirmation before removing a node, unless `--yes` was passed.
async fn confirm_removal(global: &Global, client: &Client, node: u64) -> anyhow::Result<()> {
    let members = client.members().await?;
    let address = members.iter().find(|member| member.id == node).map(|member| &member.address);
    let address = address.map_or("unknown address", String::as_str);
    confirm(global, &format!("permanently remove node {node} ({address})? its id is never reused"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_with_another_state_is_named() {
        let mut consistency = ConsistencyCheck::default();
        assert_eq!(states(&consistency), "not compared yet");
        consistency.index = 4_096;
        assert!(states(&consistency).ends_with(" on a quorum after @4096"));
        consistency.different = vec![2, 3];
        consistency.different_at = Some(8_192);
        assert!(states(&consistency).ends_with(" on node 2, 3 after @8192"));
    }
}
