//! `snapshot`: backups of a cluster, and new clusters that begin with one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures_util::StreamExt as _;
use quorate_api::time::Time;
use quorate_raft::{Backup, inspect, restore};
use serde::Serialize;

use super::exit::{Exit, Failure};
use super::output::{BOLD, OutputArgs, PLAIN, counted, print_id, size};
use super::{Global, connect, say, stdout};
use crate::cluster_key;
use crate::keyring::add_key;

/// What is added to the name of a backup that is on its way.
const PARTIAL: &str = "partial";

/// What `quorate snapshot` can do.
#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum SnapshotVerb {
    /// Save all that the cluster knows to a file, while it goes on
    #[command(alias = "backup")]
    Save(SaveArgs),
    /// Check whether a backup is whole, and tell what is in it
    Inspect(InspectArgs),
    /// Begin a new cluster with a backup
    Restore(RestoreArgs),
}

/// What `quorate snapshot save` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct SaveArgs {
    /// Where to; a file that is there is replaced once the new one is whole
    /// [default: quorate-ENTRY.snapshot]
    file: Option<PathBuf>,
    /// As it was after this entry, as far as the log reaches back
    #[arg(long, value_name = "ENTRY", value_parser = super::entries::entry)]
    at: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `quorate snapshot inspect` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct InspectArgs {
    /// The backup
    file: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `quorate snapshot restore` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct RestoreArgs {
    /// The backup
    file: PathBuf,
    /// Folder for the first node of the new cluster
    #[arg(long, value_name = "DIR", default_value = "quorate-data")]
    data: PathBuf,
    /// Pause all workflows, so that nothing starts before you say so
    #[arg(long)]
    paused: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// A backup as it is told of.
#[derive(Debug, Serialize)]
struct View<'a> {
    file: &'a Path,
    /// When its last entry was proposed.
    at: Time,
    #[serde(flatten)]
    backup: &'a Backup,
}

/// Does what a verb says.
///
/// # Errors
///
/// If the cluster does not answer, a file is no whole backup, or the disk fails.
pub(super) async fn snapshot(global: &Global, verb: SnapshotVerb) -> anyhow::Result<Exit> {
    let mut out = stdout();
    match verb {
        SnapshotVerb::Save(args) => {
            let (file, backup) = save(global, &args).await?;
            let view = View { file: &file, at: Time(backup.at), backup: &backup };
            print_id(&mut out, &args.output, "file", &file.display(), &view)?;
            say(format_args!("{}", sentence(&backup)));
        }
        SnapshotVerb::Inspect(InspectArgs { file, output }) => {
            let backup = look(&file).await?;
            let view = View { file: &file, at: Time(backup.at), backup: &backup };
            print(&mut out, &output, &view)?;
        }
        SnapshotVerb::Restore(args) => restored(&mut out, args).await?,
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// Takes a backup to a file beside the one that it is to be, and checks it there.
async fn save(global: &Global, args: &SaveArgs) -> anyhow::Result<(PathBuf, Backup)> {
    let aim = args.file.clone().unwrap_or_else(|| "quorate.snapshot".into());
    let mut partial = aim.into_os_string();
    partial.push(format!(".{PARTIAL}"));
    let partial = PathBuf::from(partial);
    let taken = async {
        fetch(global, args.at, &partial).await?;
        let backup = look(&partial).await?;
        let named = || format!("quorate-{}.snapshot", backup.index).into();
        let file = args.file.clone().unwrap_or_else(named);
        fs::rename(&partial, &file).with_context(|| format!("naming {}", file.display()))?;
        anyhow::Ok((file, backup))
    };
    let taken = taken.await;
    if taken.is_err() {
        // What is not whole is of no use; the error says why.
        drop(fs::remove_file(&partial));
    }
    taken
}

/// Writes a backup to a file, as the cluster is or was after an entry.
///
/// # Errors
///
/// If the cluster does not give it, or the disk does not take it.
pub(super) async fn fetch(global: &Global, at: Option<u64>, file: &Path) -> anyhow::Result<()> {
    let client = connect::client(global).await?;
    let failed = || format!("writing {}", file.display());
    let mut pieces = Box::pin(client.backup(at).await?);
    let mut copy = File::create(file).with_context(failed)?;
    while let Some(piece) = pieces.next().await {
        copy.write_all(&piece?).with_context(failed)?;
    }
    copy.sync_all().with_context(failed)
}

async fn look(file: &Path) -> anyhow::Result<Backup> {
    let path = file.to_owned();
    let looked = tokio::task::spawn_blocking(move || inspect(&path)).await?;
    looked.map_err(|error| {
        let exit =
            if error.kind() == io::ErrorKind::NotFound { Exit::NotFound } else { Exit::Error };
        Failure::new(exit, format!("{} is no whole backup: {error}", file.display())).into()
    })
}

async fn restored(out: &mut dyn Write, args: RestoreArgs) -> anyhow::Result<()> {
    let RestoreArgs { file, data: folder, paused, output } = args;
    let backup = look(&file).await?;
    let successor = restore(&file, &folder, paused.then(super::user)).await?;
    let cluster = successor.cluster.to_string();
    let body = serde_json::json!({
        "cluster": &cluster, "knows": successor.knows, "begins": successor.begins,
    });
    print_id(out, &output, "cluster", &cluster, &body)?;
    say(format_args!("{}", sentence(&backup)));
    if !paused {
        say("what was under way then goes on there: the old cluster must not run any more");
    }
    if let Some(key) = backup.secret_key {
        say(format_args!("secrets are sealed with key {key}: start nodes with --secret-keys"));
    }
    // The old one is not in the backup, which many may have seen.
    let key = cluster_key::file_in(&folder);
    add_key(&key)?;
    say(format_args!("start it: quorate server --data {}", folder.display()));
    say(format_args!("others join it with --cluster-key {}", key.display()));
    Ok(())
}

/// What is in a backup, in a line.
fn sentence(backup: &Backup) -> String {
    let Backup { index, at, workflows, runs_live, runs_finished, bytes, .. } = backup;
    format!(
        "all up to entry @{index} of {}: {}, {} live, {runs_finished} finished, {}",
        super::local_time::show(Time(*at)),
        counted(*workflows, "workflow"),
        counted(*runs_live, "run"),
        size(*bytes)
    )
}

fn print(out: &mut dyn Write, args: &OutputArgs, view: &View<'_>) -> io::Result<()> {
    if !args.is_for_people() {
        return print_id(out, args, "file", &view.file.display(), view);
    }
    let Backup { index, term, members, workflows, runs_live, runs_finished, .. } = view.backup;
    let Backup { secret_key, state_hash, bytes, .. } = view.backup;
    let mut field = |name: &str, value: String| writeln!(out, "{BOLD}{name:<10}{PLAIN}{value}");
    field("Backup", format!("{}, {}, whole", view.file.display(), size(*bytes)))?;
    field("Entry", format!("@{index} of {}, term {term}", super::local_time::show(view.at)))?;
    for (id, address) in members {
        field("Node", format!("{id} at {address}"))?;
    }
    field("Workflows", workflows.to_string())?;
    field("Runs", format!("{runs_live} live, {runs_finished} finished"))?;
    if let Some(key) = secret_key {
        field("Secrets", format!("sealed with key {key}, which is not in here"))?;
    }
    field("State", state_hash.clone())
}
