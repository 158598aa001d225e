//! `migrate`: compares a site with its old scheduler, and moves it between the two.

mod airflow;
mod back;
mod check;
mod compare;
mod cutover;
mod dolphin;
mod old;
mod probe;
mod progress;
mod rehearse;

use std::path::PathBuf;

use tokio::runtime::Runtime;

use self::old::{Here, Old};
use crate::session::connect;
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Subcommands of `quorate migrate`.
#[derive(Debug, clap::Subcommand)]
pub enum MigrateVerb {
    /// Check stored workflows on every worker that may run them, without running a task
    Rehearse(RehearseArgs),
    /// Compare the scheduled runs here with those of the old scheduler
    Compare(CompareArgs),
    /// Stop the old scheduler's workflows, copy their results, and continue here
    ///
    /// It shows its plan first, and waits for active runs until --timeout, by default an hour.
    /// Repeat it after an interruption.
    Cutover(CutoverArgs),
}

/// The options that name the old scheduler.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("old").required(true))]
struct OldArgs {
    /// Airflow's web server; set AIRFLOW_USERNAME and AIRFLOW_PASSWORD, or AIRFLOW_TOKEN
    #[arg(long, value_name = "URL", group = "old")]
    airflow: Option<String>,
    /// DolphinScheduler's API; set DOLPHINSCHEDULER_TOKEN
    #[arg(long, value_name = "URL", group = "old")]
    dolphinscheduler: Option<String>,
    /// File with a token for that API
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// Only this DAG (repeatable)
    #[arg(long = "dag", value_name = "DAG_ID", conflicts_with = "dolphinscheduler")]
    dags: Vec<String>,
    /// Only this DolphinScheduler project (repeatable)
    #[arg(long, value_name = "NAME", conflicts_with = "airflow")]
    project: Vec<String>,
    /// Time zone of DolphinScheduler's API [default: UTC]
    #[arg(long, value_name = "ZONE", conflicts_with = "airflow", value_parser = super::workflows::import::zone)]
    timezone: Option<String>,
    /// Read the runs of this many days
    #[arg(long, value_name = "N", default_value_t = 62, value_parser = clap::value_parser!(u32).range(1..=3660))]
    days: u32,
    /// Local Python that has Airflow's packages [default: QUORATE_PYTHON, or the virtual environment's]
    #[arg(long, value_name = "PROGRAM", conflicts_with = "dolphinscheduler")]
    python: Option<PathBuf>,
}

/// Arguments of `quorate migrate rehearse`.
#[derive(Debug, clap::Args)]
pub struct RehearseArgs {
    /// Workflows to check [default: all of the namespace]
    #[arg(value_name = "WORKFLOW")]
    workflows: Vec<String>,
}

/// Arguments of `quorate migrate compare`.
#[derive(Debug, clap::Args)]
pub struct CompareArgs {
    #[command(flatten)]
    old: OldArgs,
}

/// Arguments of `quorate migrate cutover`.
#[derive(Debug, clap::Args)]
pub struct CutoverArgs {
    #[command(flatten)]
    old: OldArgs,
    /// Return the moved workflows to the old scheduler
    #[arg(long)]
    back: bool,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Stop when neither side runs, so that you can copy state files; repeat the command to finish
    #[arg(long)]
    hold: bool,
    /// Where a variable differs, take the value of the scheduler that stops
    #[arg(long, conflicts_with = "dolphinscheduler")]
    overwrite: bool,
    /// Leave this variable as it is on both sides (repeatable)
    #[arg(long = "keep-variable", value_name = "KEY", conflicts_with = "dolphinscheduler")]
    kept: Vec<String>,
}

/// Runs a `migrate` subcommand.
pub(crate) fn migrate(global: &Global, verb: &MigrateVerb) -> anyhow::Result<Exit> {
    let runtime = Runtime::new()?;
    let here = Here { client: runtime.block_on(connect::client(global))?, runtime };
    match verb {
        MigrateVerb::Rehearse(args) => {
            here.runtime.block_on(rehearse::rehearse(&here.client, &args.workflows))
        }
        MigrateVerb::Compare(args) => {
            compare::compare(&here, &mut *open(global, &here, &args.old, None)?)
        }
        MigrateVerb::Cutover(args) => {
            cutover::cutover(global, &here, &mut *open(global, &here, &args.old, Some(args))?, args)
        }
    }
}

fn open<'a>(
    global: &'a Global,
    here: &'a Here,
    args: &OldArgs,
    cutover: Option<&CutoverArgs>,
) -> anyhow::Result<Box<dyn Old + 'a>> {
    Ok(match args.airflow {
        Some(_) => Box::new(airflow::Airflow::open(here, args, cutover)?),
        None => Box::new(dolphin::Dolphin::open(global, args)?),
    })
}
