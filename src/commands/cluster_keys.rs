//! `cluster key`: creates and rotates the cluster key in a local file.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_cli::render::stdio::{eprint_line, stdout};
use quorate_cli::session::connect;
use quorate_cli::session::exit::{Exit, Failure};
use quorate_raft::ClusterId;
use quorate_raft::codec::{self, ClusterKey, Endpoint, FrameError, Security, Service};

use crate::daemon::cluster_key::{KeyFile, id};

/// How long a server may take to answer `cluster key check`.
const CHECK_MAX: Duration = Duration::from_secs(5);

/// Subcommands of `quorate cluster key`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum KeyVerb {
    /// Create a key file for a cluster that has no key yet
    New(FileArgs),
    /// List the ids of the keys in a key file
    Ls(FileArgs),
    /// Add a new key to a key file (rotation, step 1)
    Add(FileArgs),
    /// Make a key the primary key (rotation, step 2)
    Promote(PromoteArgs),
    /// Remove all keys except the primary key (rotation, step 3)
    Prune(FileArgs),
    /// Check that servers accept every key of a key file over TLS; exit with 1 if not
    Check(CheckArgs),
}

/// Arguments of the subcommands that need only a key file.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FileArgs {
    /// Cluster key file
    file: PathBuf,
}

/// Arguments of `quorate cluster key promote`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PromoteArgs {
    /// Cluster key file
    file: PathBuf,
    /// Key id, as printed by `quorate cluster key add`
    id: String,
}

/// Arguments of `quorate cluster key check`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Cluster key file
    file: PathBuf,
    /// Addresses of the servers
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    server: Vec<String>,
}

/// Runs a `cluster key` subcommand.
///
/// # Errors
///
/// If the key file is invalid, or cannot be read or written.
pub(crate) async fn run(verb: KeyVerb) -> anyhow::Result<Exit> {
    let mut out = stdout();
    match verb {
        KeyVerb::New(FileArgs { file }) => {
            if file.symlink_metadata().is_ok() {
                let failure = Failure::new(Exit::Error, format!("{} exists", file.display()));
                return Err(failure
                    .hint("to rotate its key, use `quorate cluster key add`")
                    .into());
            }
            let keys = KeyFile::generate();
            keys.write(&file)?;
            writeln!(out, "{}", id(&keys.keys()[0]))?;
            eprint_line(format_args!("start every node with --cluster-key {}", file.display()));
        }
        KeyVerb::Ls(FileArgs { file }) => {
            for (index, key) in KeyFile::read(&file)?.keys().iter().enumerate() {
                writeln!(out, "{} {}", id(key), if index == 0 { "primary" } else { "accepted" })?;
            }
        }
        KeyVerb::Add(FileArgs { file }) => {
            let mut keys = KeyFile::read(&file)?;
            let added = id(&keys.add());
            keys.write(&file)?;
            writeln!(out, "{added}")?;
            print_next_step(&file, &format!("promote {} {added}", file.display()));
        }
        KeyVerb::Promote(PromoteArgs { file, id }) => {
            let mut keys = KeyFile::read(&file)?;
            if !keys.promote(&id) {
                let message = format!("{} has no key with this id", file.display());
                let failure = Failure::new(Exit::NotFound, message);
                return Err(failure.hint("list the ids with `quorate cluster key ls FILE`").into());
            }
            keys.write(&file)?;
            print_next_step(&file, &format!("prune {}", file.display()));
        }
        KeyVerb::Prune(FileArgs { file }) => {
            let mut keys = KeyFile::read(&file)?;
            keys.prune();
            keys.write(&file)?;
            eprint_line(format_args!(
                "only key {} is left; copy {} to every node and worker",
                id(&keys.keys()[0]),
                file.display()
            ));
        }
        KeyVerb::Check(args) => return check(&args).await,
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn print_next_step(file: &Path, command: &str) {
    eprint_line(format_args!(
        "copy {} to every node and worker, then run `quorate cluster key {command}`",
        file.display()
    ));
}

async fn check(args: &CheckArgs) -> anyhow::Result<Exit> {
    let keys = KeyFile::read(&args.file)?.keys();
    let mut exit = Exit::Done;
    for server in args.server.iter().map(|server| connect::host_and_port(server)) {
        for key in &keys {
            let outcome = probe(&server, *key).await.map_or_else(
                |error| {
                    exit = Exit::Error;
                    // The text may come from a peer that is not authenticated.
                    error.replace(char::is_control, " ")
                },
                |()| "accepted".to_owned(),
            );
            writeln!(stdout(), "{server} {} {outcome}", id(key))?;
        }
    }
    stdout().flush()?;
    Ok(exit)
}

async fn probe(server: &str, key: ClusterKey) -> Result<(), String> {
    let own = Endpoint { cluster: ClusterId::NONE, security: Security::strict([key]) };
    match codec::dial(server, &own, Service::Files, CHECK_MAX).await {
        Ok(_) => Ok(()),
        Err(FrameError::Io(error)) => Err(format!("unreachable: {error}")),
        Err(error) if error.is_key_refused() => Err("refused".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
