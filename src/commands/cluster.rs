//! `cluster`: adds `key` and `ca`, which read a node's key file, to the client's subcommands.

use quorate_cli::commands::admin::cluster;
use quorate_cli::session::executor::block_on;
use quorate_cli::session::exit::Exit;
use quorate_cli::session::options::Global;

use super::ca::{self, CaArgs};
#[cfg(node)]
use super::cluster_keys::{self, KeyVerb};

/// Subcommands of `quorate cluster`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum ClusterVerb {
    #[command(flatten)]
    Client(cluster::ClusterVerb),
    /// Create, rotate and check the cluster key
    #[cfg(node)]
    #[command(subcommand)]
    Key(KeyVerb),
    /// Print the certificate of the cluster's CA, for browsers and other HTTPS clients
    Ca(CaArgs),
}

/// Runs a `cluster` subcommand.
pub(crate) fn cluster(global: &Global, verb: ClusterVerb) -> anyhow::Result<Exit> {
    match verb {
        ClusterVerb::Client(verb) => cluster::cluster(global, verb),
        #[cfg(node)]
        ClusterVerb::Key(verb) => block_on(cluster_keys::run(verb)),
        ClusterVerb::Ca(args) => block_on(ca::ca(global, &args)),
    }
}
