//! The commands that a client-only build lacks. They stay in the help, and explain their absence.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};
use quorate_cli::commands::admin::worker::WorkerVerb;
use quorate_cli::session::exit::{Exit, Failure};

/// The path of each command, and what to do instead.
const COMMANDS: [(&str, &str); 10] = [
    ("demo", ON_LINUX),
    ("run", "run the workflow on a cluster with `quorate submit FILE`"),
    ("airflow run", "store the DAG with `quorate airflow apply`, and `quorate submit` it"),
    ("server", ON_LINUX),
    ("doctor", ON_NODE),
    ("recover", ON_NODE),
    ("at", ON_NODE),
    ("snapshot restore", ON_NODE),
    ("cluster key", ON_NODE),
    ("secret new-key", ON_NODE),
];

pub(super) const ON_LINUX: &str = "use the full build, which runs on Linux";
const ON_NODE: &str = "run it on a node";

/// Arguments of `quorate worker`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct WorkerArgs {
    #[command(subcommand)]
    pub(crate) verb: Option<WorkerVerb>,
    #[arg(hide = true, allow_hyphen_values = true)]
    ignored: Vec<OsString>,
}

fn message(feature: &str) -> String {
    format!("{feature} is not in this client-only build of Quorate")
}

/// Returns the error for a part of a command.
pub(super) fn refusal(feature: &str, hint: &str) -> anyhow::Error {
    Failure::new(Exit::Usage, message(feature)).hint(hint).into()
}

/// Adds the commands, each of which accepts any arguments.
pub(super) fn add(root: Command) -> Command {
    let stub = |name: &'static str| {
        let ignored = Arg::new("ignored").num_args(0..).allow_hyphen_values(true).hide(true);
        Command::new(name).about("Not in this client-only build").arg(ignored)
    };
    COMMANDS.iter().fold(root, |root, (path, _)| match path.split_once(' ') {
        Some((parent, name)) => root.mut_subcommand(parent, |parent| parent.subcommand(stub(name))),
        None => root.subcommand(stub(path)),
    })
}

/// Fails if the command line names one of the commands.
pub(super) fn refuse(matches: &ArgMatches) -> Result<(), clap::Error> {
    let commands = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    let given = commands.map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    COMMANDS.iter().find(|(path, _)| *path == given).map_or(Ok(()), |(path, hint)| {
        let text = format!("{}\nhint: {hint}\n", message(&format!("`quorate {path}`")));
        Err(clap::Error::raw(ErrorKind::InvalidSubcommand, text))
    })
}
