//! `cluster`: adds the subcommands that read a node's key file or a backup to those of the client.

use quorate_cli::commands::admin::{cluster, upgrade};
use quorate_cli::render::output::OutputArgs;
use quorate_cli::session::executor::block_on;
use quorate_cli::session::exit::Exit;
use quorate_cli::session::options::Global;

use super::ca::{self, CaArgs};
#[cfg(node)]
use super::cluster_keys::{self, KeyVerb};
use super::upgrade_check;

/// Subcommands of `quorate cluster`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum ClusterVerb {
    #[command(flatten)]
    Client(cluster::ClusterVerb),
    /// Check, show, hold or finalize a rolling upgrade
    #[command(subcommand)]
    Upgrade(UpgradeVerb),
    /// Create, rotate and check the cluster key
    #[cfg(node)]
    #[command(subcommand)]
    Key(KeyVerb),
    /// Print the certificate of the cluster's CA, for browsers and other HTTPS clients
    Ca(CaArgs),
}

/// Subcommands of `quorate cluster upgrade`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum UpgradeVerb {
    /// List the stored workflows and settings that this release cannot convert
    #[command(
        after_help = "Needs an admin, changes nothing, and covers all namespaces. Exits with 1 \
                            if it names a workflow, a run or a setting."
    )]
    Check(OutputArgs),
    #[command(flatten)]
    Client(upgrade::UpgradeVerb),
}

/// Runs a `cluster` subcommand.
pub(crate) fn cluster(global: &Global, verb: ClusterVerb) -> anyhow::Result<Exit> {
    match verb {
        ClusterVerb::Client(verb) => cluster::cluster(global, verb),
        ClusterVerb::Upgrade(UpgradeVerb::Check(args)) => {
            block_on(upgrade_check::run(global, &args))
        }
        ClusterVerb::Upgrade(UpgradeVerb::Client(verb)) => block_on(upgrade::run(global, verb)),
        #[cfg(node)]
        ClusterVerb::Key(verb) => block_on(cluster_keys::run(verb)),
        ClusterVerb::Ca(args) => block_on(ca::ca(global, &args)),
    }
}
