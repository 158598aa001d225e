//! `at`: runs a read-only command against the cluster state at a past log index.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context as _;
use quorate_api::AuthMode;
use quorate_cli::commands::admin::raft_log;
use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::namespace;
use quorate_cli::session::options::Global;
use quorate_cli::session::scratch::Scratch;
use quorate_raft::unpack;
use quorate_server::snapshot_backend::SnapshotBackend;
use tokio::net::TcpListener;

use super::snapshot::fetch;
use crate::commands::{Cli, Verb, dispatch, parse};

/// Arguments of `quorate at`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Run `quorate log 0` to see the oldest available entry.")]
pub(crate) struct AtArgs {
    /// Log index; the command sees the state just after this entry
    #[arg(value_name = "ENTRY", value_parser = raft_log::entry)]
    entry: u64,
    /// Read-only command to run, with its arguments
    #[arg(
        value_name = "COMMAND",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    line: Vec<String>,
}

/// Has a node rebuild the past state, then runs the command against a local server for that state.
///
/// # Errors
///
/// Fails if the entry is no longer retained, the command is not read-only, or the command fails.
pub(crate) fn at(global: &Global, args: AtArgs) -> anyhow::Result<Exit> {
    let AtArgs { entry, line } = args;
    let words = std::iter::once("quorate".to_owned()).chain(line);
    let Cli { global: mut inner, verb } = parse(words).unwrap_or_else(|e| e.exit());
    if !reads_state(&verb) {
        let failure = Failure::new(Exit::Usage, "`quorate at` supports only read-only commands");
        return Err(failure.hint("use ls, get, describe, why, schedule, pool or variable").into());
    }
    let scratch = Scratch::new("quorate-at-")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let address = runtime.block_on(async {
        let file = scratch.path().join("snapshot");
        fetch(global, Some(entry), &file).await?;
        let folder = scratch.path().join("history");
        let past = tokio::task::spawn_blocking(move || unpack(&file, &folder)).await?;
        let past = past.with_context(|| format!("cannot read the state at entry @{entry}"))?;
        let router = quorate_api::router(Arc::new(SnapshotBackend::new(past)), AuthMode::Loopback);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        tokio::spawn(async move { axum::serve(listener, router).await });
        anyhow::Ok(address)
    })?;
    if inner.namespace.is_empty() {
        inner.namespace.extend(namespace::written(global)?.map(|(text, _)| text));
    }
    inner.address = vec![format!("http://{address}")];
    dispatch(&inner, verb)
}

/// Returns whether a command reads replicated state. Some of these commands have subcommands that
/// write; the local server rejects those.
fn reads_state(verb: &Verb) -> bool {
    matches!(verb, Verb::Secret(_)) || matches!(verb, Verb::Client(verb) if verb.reads_state())
}
