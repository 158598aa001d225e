//! `at`: any verb that only looks, on the cluster as it was after an entry.

use std::net::Ipv4Addr;
use std::sync::Arc;

use quorate_api::Gate;
use quorate_raft::unpack;
use tokio::net::TcpListener;

use super::exit::{Exit, Failure};
use super::scratch::Scratch;
use super::snapshot::fetch;
use super::{Cli, Global, Verb, dispatch, entries};
use crate::past::Past;

/// What `quorate at` is told.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "As in `quorate at 4711 get run/@last` or `quorate at 4711 ls tasks @last`. \
                        How far back it goes: `quorate log 0` says it."
)]
pub(super) struct AtArgs {
    /// The entry after which it was
    #[arg(value_name = "ENTRY", value_parser = entries::entry)]
    entry: u64,
    /// A verb that only looks, with all that belongs to it
    #[arg(
        value_name = "VERB",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    line: Vec<String>,
}

/// Has a node make the state anew, and asks that in the place of the cluster.
///
/// # Errors
///
/// If the entry is not kept, the verb does not only look, or it fails.
pub(super) fn at(global: &Global, args: AtArgs) -> anyhow::Result<Exit> {
    let AtArgs { entry, line } = args;
    let words = std::iter::once("quorate".to_owned()).chain(line);
    let Cli { global: mut inner, verb } = super::parse(words).unwrap_or_else(|e| e.exit());
    if !looks(&verb) {
        let failure = Failure::new(Exit::Usage, "the past can only be looked at");
        return Err(failure.hint("with ls, get, describe, why, schedule, pool, variable").into());
    }
    let scratch = Scratch::new("quorate-at-")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let address = runtime.block_on(async {
        let file = scratch.path().join("snapshot");
        fetch(global, Some(entry), &file).await?;
        let folder = scratch.path().join("history");
        let past = tokio::task::spawn_blocking(move || unpack(&file, &folder)).await??;
        let router = quorate_api::router(Arc::new(Past::new(past)), Gate::Loopback);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        tokio::spawn(async move { axum::serve(listener, router).await });
        anyhow::Ok(address)
    })?;
    inner.address = vec![format!("http://{address}")];
    dispatch(&inner, verb)
}

/// Whether a verb asks for what the log has made. Those that would change it as well are refused
/// by whoever answers.
fn looks(verb: &Verb) -> bool {
    matches!(
        verb,
        Verb::Ls(_)
            | Verb::Get(_)
            | Verb::Describe(_)
            | Verb::Why(_)
            | Verb::Graph(_)
            | Verb::Diff(_)
            | Verb::Schedule(_)
            | Verb::Backfill(_)
            | Verb::Pool(_)
            | Verb::Variable(_)
            | Verb::Environment(_)
            | Verb::Secret(_)
    )
}
