//! `pool`: manages pools, whose slots are shared by tasks of all workflows.

use std::io::Write as _;

use quorate_wire::page::Page;

use crate::render::output::{OutputArgs, print_id, print_list, print_one};
use crate::render::stdio::stdout;
use crate::session::connect::{self, now_ms};
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Subcommands of `quorate pool`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum PoolVerb {
    /// Create or resize a pool; with 0 slots, running tasks finish and no new ones start
    Set(SetArgs),
    /// Show a pool and the tasks using it
    Get(NameArgs),
    /// List pools
    Ls(ListArgs),
    /// Delete pools that have no running tasks
    Rm(RemoveArgs),
}

/// Arguments of `quorate pool set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetArgs {
    /// Pool name that tasks refer to, as in `pool: reports`
    name: String,
    /// Number of slots
    slots: u32,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate pool get`.
#[derive(Clone, Debug, clap::Args)]
pub struct NameArgs {
    /// Pool name
    name: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate pool ls`.
#[derive(Clone, Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate pool rm`.
#[derive(Clone, Debug, clap::Args)]
pub struct RemoveArgs {
    /// Pool names
    #[arg(required = true)]
    names: Vec<String>,
}

/// Runs a `pool` subcommand.
///
/// # Errors
///
/// Fails if the pool does not exist, a pool to delete is in use, or the cluster is unreachable.
pub(crate) async fn pool(global: &Global, verb: PoolVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let mut out = stdout();
    match verb {
        PoolVerb::Set(SetArgs { name, slots, output }) => {
            let accepted = client.set_pool(&name, slots).await?;
            print_id(&mut out, &output, "pool", &name, &accepted)?;
        }
        PoolVerb::Get(NameArgs { name, output }) => {
            let pool = client.pool(&name).await?;
            print_one(&mut out, &output, &pool, now_ms())?;
            if output.is_human_readable() && !pool.held_by.is_empty() {
                writeln!(out)?;
                print_list(&mut out, &output, &pool.held_by, &pool.held_by, now_ms())?;
            }
        }
        PoolVerb::Ls(ListArgs { output }) => {
            let page = Page::whole(client.pools().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        PoolVerb::Rm(RemoveArgs { names }) => {
            for name in names {
                client.delete_pool(&name).await?;
            }
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}
