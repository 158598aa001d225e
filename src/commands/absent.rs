//! The commands that a client-only build lacks. They stay in the help, and explain their absence.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};
use quorate_cli::commands::admin::worker::WorkerVerb;
use quorate_cli::session::exit::{Exit, Failure};

/// The path of each command, and what to do instead.
const COMMANDS: [(&str, &str); 10] = [
    ("demo", ON_LINUX),
    ("run", RUN),
    ("airflow run", AIRFLOW_RUN),
    ("server", ON_LINUX),
    ("doctor", ON_NODE),
    ("recover", ON_NODE),
    ("at", ON_NODE),
    ("snapshot restore", ON_NODE),
    ("cluster key", ON_NODE),
    ("secret new-key", ON_NODE),
];

const RUN: &str = "try it on a cluster with `quorate submit FILE --no-save --wait`, or use the dev \
    container, or `podman run --rm -u 0 -v .:/work -w /work quorate-dev run FILE`; see Installing \
    in the manual";
const AIRFLOW_RUN: &str = "store the DAG with `quorate airflow apply` and `quorate submit` it, or \
    use the dev container; see Installing in the manual";
pub(super) const ON_LINUX: &str = "the full build runs on Linux; use it in the dev container, or \
    with `podman run quorate-dev`; see Installing in the manual";
pub(super) const ON_NODE: &str = "run it on a node";

/// Replaces the examples of the top-level help, which start nodes.
pub(super) const EXAMPLES: [&str; 6] = [
    "# Check the workflows in this folder",
    "quorate validate .",
    "# Sign in to a cluster, deploy them, and start one",
    "quorate login prod https://10.0.0.1:8780",
    "quorate apply .",
    "quorate submit etl --wait",
];

/// Arguments of `quorate worker`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct WorkerArgs {
    #[command(subcommand)]
    pub(crate) verb: Option<WorkerVerb>,
    /// Takes the rest of a command line that starts a worker.
    #[arg(long, hide = true, num_args = 1.., allow_hyphen_values = true)]
    server: Vec<OsString>,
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
    let stub = |name: &'static str, hint: &str| {
        let ignored = Arg::new("ignored").num_args(0..).allow_hyphen_values(true).hide(true);
        let about = "Not in this client-only build";
        Command::new(name).about(about).long_about(format!("{about}; {hint}")).arg(ignored)
    };
    let root = root.mut_subcommand("worker", |worker| worker.about("Drain and manage workers"));
    COMMANDS.iter().fold(root, |root, (path, hint)| match path.split_once(' ') {
        Some((parent, name)) => root.mut_subcommand(parent, |it| it.subcommand(stub(name, hint))),
        None => root.subcommand(stub(path, hint)),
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
