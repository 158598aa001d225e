//! `airflow`: dispatches to [`quorate_cli::commands::airflow`], and starts the node of `run`.

#[cfg(node)]
use quorate_cli::commands::airflow::folder::FolderArgs;
#[cfg(node)]
use quorate_cli::commands::airflow::run::LocalDags;
use quorate_cli::commands::airflow::{apply, check, settings};
use quorate_cli::session::executor::block_on;
use quorate_cli::session::exit::Exit;
use quorate_cli::session::options::Global;

#[cfg(node)]
use super::local::{self, Job, RunOptions};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum AirflowVerb {
    /// Check which DAGs of a folder can run, and explain the others
    Check(Box<check::CheckArgs>),
    /// Run a DAG locally, without a server
    #[cfg(node)]
    Run(Box<RunArgs>),
    /// Store the DAGs of a folder as workflows; new schedules start paused
    Apply(Box<apply::ApplyArgs>),
    /// Copy Airflow's variables, connections, pools and recent runs
    Import(Box<settings::ImportArgs>),
}

/// Arguments of `quorate airflow run`.
#[cfg(node)]
#[derive(Debug, clap::Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    folder: FolderArgs,
    /// DAG to run
    dag_id: String,
    #[command(flatten)]
    options: RunOptions,
    #[command(flatten)]
    exports: settings::ExportArgs,
}

pub(crate) fn airflow(global: &Global, verb: AirflowVerb) -> anyhow::Result<Exit> {
    match verb {
        AirflowVerb::Check(args) => block_on(check::check(global, *args)),
        #[cfg(node)]
        AirflowVerb::Run(args) => block_on(run(global, *args)),
        AirflowVerb::Apply(args) => block_on(apply::apply(global, *args)),
        AirflowVerb::Import(args) => block_on(settings::import(global, *args)),
    }
}

#[cfg(node)]
async fn run(global: &Global, args: RunArgs) -> anyhow::Result<Exit> {
    let RunArgs { folder, dag_id, options, exports } = args;
    let (to, declared) = options.settings(global, folder.dir()?)?;
    let (document, workflow, dags) =
        LocalDags::load(&folder, &dag_id, &options.params, &exports, &declared)?;
    let job = Job { document, workflow, to, declared, dags: Some(dags) };
    Box::pin(local::execute(global, options, job)).await
}
