//! `worker drain`, `eligible` and `forget`: manage registered workers.

use std::io::Write as _;

use anyhow::bail;
use quorate_client::Client;
use quorate_model::WorkerId;
use quorate_wire::view::WorkerState;

use super::worker_credential::{self, CredentialVerb};
use super::worker_demand::{self, DemandArgs};
use crate::render::output::{OutputArgs, counted, print_done, print_id};
use crate::render::stdio::{eprint_line, eprint_note, stdout};
use crate::render::worker_names::WorkerNames;
use crate::session::connect;
use crate::session::executor::block_on;
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, user};

/// Subcommands of `quorate worker`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum WorkerVerb {
    /// Stop assigning tasks to a worker; running tasks finish
    Drain(DrainArgs),
    /// Resume assigning tasks to a drained worker
    Eligible(EligibleArgs),
    /// Remove gone workers now instead of after a day; tasks still on them count as lost
    Forget(ForgetArgs),
    /// Count the ephemeral workers of one description that the cluster can use
    Demand(DemandArgs),
    /// Manage credentials that admit workers without the cluster key
    #[command(subcommand)]
    Credential(CredentialVerb),
}

/// Arguments of `quorate worker drain`.
#[derive(Clone, Debug, clap::Args)]
pub struct DrainArgs {
    /// Worker name or ID
    worker: String,
    /// Reason to record
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate worker eligible`.
#[derive(Clone, Debug, clap::Args)]
pub struct EligibleArgs {
    /// Worker name or ID
    worker: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate worker forget`.
#[derive(Clone, Debug, clap::Args)]
pub struct ForgetArgs {
    /// Worker names or IDs
    #[arg(value_name = "WORKER", required = true)]
    workers: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a `worker` subcommand.
///
/// # Errors
///
/// If the worker does not exist, or the cluster is unreachable.
pub fn worker(global: &Global, verb: WorkerVerb) -> anyhow::Result<Exit> {
    block_on(run(global, verb))
}

async fn run(global: &Global, verb: WorkerVerb) -> anyhow::Result<Exit> {
    let client = connect::cluster_client(global).await?;
    let (by, names) = (user(), WorkerNames::fetch(&client).await);
    let mut out = stdout();
    match verb {
        WorkerVerb::Credential(verb) => worker_credential::run(&client, verb).await?,
        WorkerVerb::Demand(args) => worker_demand::run(&client, args).await?,
        WorkerVerb::Drain(DrainArgs { worker, reason, output }) => {
            let id = find(&client, &worker).await?;
            let accepted = client.drain(id, &by, &reason).await?;
            print_id(&mut out, &output, "worker", &id, &accepted)?;
            let running = counted(client.worker(id).await?.running, "task");
            eprint_line(format_args!("draining worker {}: {running} still running", names.of(id)));
        }
        WorkerVerb::Eligible(EligibleArgs { worker, output }) => {
            let id = find(&client, &worker).await?;
            let accepted = client.make_eligible(id, &by).await?;
            print_id(&mut out, &output, "worker", &id, &accepted)?;
            let view = client.worker(id).await?;
            if let Some(why) = view.ineligible {
                eprint_note(format_args!("worker {} is still ineligible: {why}", names.of(id)));
            }
        }
        WorkerVerb::Forget(ForgetArgs { workers, output }) => {
            for worker in &workers {
                let id = find(&client, worker).await?;
                client.forget(id).await?;
                eprint_line(format_args!("removed worker {}", names.of(id)));
                print_done(&mut out, &output, "worker", &id)?;
            }
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// Resolves a worker ID or name. If several workers share the name, live ones take precedence.
///
/// # Errors
///
/// If no worker matches, or several do.
pub(crate) async fn find(client: &Client, text: &str) -> anyhow::Result<WorkerId> {
    // `-o name` prints this form, and always with an ID.
    let printed = text.strip_prefix("worker/");
    if let Some(id) = printed.and_then(|text| text.parse().ok()) {
        return Ok(id);
    }
    let (text, mut named) = (printed.unwrap_or(text), client.workers().await?);
    let id = text.parse::<WorkerId>().ok();
    let with_id = named.iter().find(|worker| Some(worker.id) == id).map(|it| it.name.clone());
    named.retain(|worker| worker.name.as_str() == text);
    if named.iter().any(|worker| worker.state == WorkerState::Live) {
        named.retain(|worker| worker.state == WorkerState::Live);
    }
    let other = named.iter().find(|worker| Some(worker.id) != id);
    match (id, with_id, other) {
        (Some(id), _, None) => return Ok(id),
        (Some(id), Some(name), Some(other)) => {
            let message =
                format!("{text} is the ID of worker {name}, and the name of worker {}", other.id);
            let hint = format!("write worker/{id} or worker/{}", other.id);
            bail!(Failure::new(Exit::Usage, message).hint(hint))
        }
        (None, _, _) | (Some(_), None, Some(_)) => {}
    }
    let message = match &named[..] {
        [worker] => return Ok(worker.id),
        [] => format!("worker {text:?} not found"),
        several => format!("{} workers are named {text:?}; use an ID", several.len()),
    };
    bail!(Failure::new(Exit::NotFound, message).hint("list workers with `quorate ls workers`"))
}
