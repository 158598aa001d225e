//! `snapshot`: saves, inspects and restores cluster backups.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures_util::StreamExt as _;
use quorate_cli::commands::admin::raft_log;
use quorate_cli::render::local_time;
use quorate_cli::render::output::{BOLD, OutputArgs, PLAIN, counted, print_id, size};
use quorate_cli::render::stdio::{eprint_line, eprint_warning, stdout};
use quorate_cli::session::connect;
use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::options::Global;
use quorate_model::FormatVersion;
use quorate_raft::{Backup, NewerBackup, inspect, inspect_newer};
use quorate_runtime::bucket::S3Settings;
use quorate_spec::Warning;
use quorate_wire::time::Time;
use serde::Serialize;

use super::stored_backup::StoreArgs;

/// The suffix of a backup file that is still being downloaded.
const PARTIAL: &str = "partial";

/// Subcommands of `quorate snapshot`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum SnapshotVerb {
    /// Save a backup of the running cluster to a file
    #[command(alias = "backup")]
    Save(SaveArgs),
    /// Verify a backup and show its contents
    Inspect(InspectArgs),
    /// Create a new cluster from a backup
    #[cfg(node)]
    Restore(RestoreArgs),
}

/// Arguments of `quorate snapshot save`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SaveArgs {
    /// Output file; an existing file is replaced only after the new backup is verified [default:
    /// quorate-ENTRY.snapshot]
    file: Option<PathBuf>,
    /// Back up the state at this log index, if it is still retained
    #[arg(long, value_name = "ENTRY", value_parser = raft_log::entry)]
    at: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate snapshot inspect`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InspectArgs {
    /// Backup file, or the URL of an object store or of a backup in it
    file: PathBuf,
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate snapshot restore`.
#[cfg(node)]
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// Backup file, or the URL of an object store or of a backup in it
    file: PathBuf,
    /// Data directory for the first node of the new cluster
    #[arg(long, value_name = "DIR", default_value = "quorate-data")]
    data: PathBuf,
    /// Let workflows and runs continue at once, although they may repeat work that was done since
    #[arg(long, conflicts_with_all = ["paused", "drill"])]
    no_pause: bool,
    /// Pause all workflows and runs, so that nothing starts until you resume them (default)
    #[arg(long)]
    paused: bool,
    /// Restore for inspection only: the node runs no tasks, sends no alerts and writes to no store
    #[arg(long)]
    drill: bool,
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// A backup's metadata, for output.
#[derive(Debug, Serialize)]
struct View<'a> {
    file: &'a Path,
    /// When its last entry was proposed.
    at: Time,
    #[serde(flatten)]
    backup: &'a Backup,
}

/// The metadata of a backup that this release cannot decode, for output.
#[derive(Debug, Serialize)]
struct NewerView<'a> {
    file: &'a Path,
    #[serde(flatten)]
    backup: NewerBackup,
    /// Always true. It tells a script why the fields of [`View`] are absent.
    checksums_only: bool,
}

/// A backup without damage.
enum Verified {
    Fully(Backup),
    /// The format is newer than this release.
    Checksums(NewerBackup),
}

/// Runs a `snapshot` subcommand.
///
/// # Errors
///
/// Fails if the cluster is unreachable, the backup is invalid, or disk I/O fails.
pub(crate) async fn snapshot(global: &Global, verb: SnapshotVerb) -> anyhow::Result<Exit> {
    let mut out = stdout();
    match verb {
        SnapshotVerb::Save(args) => match save(global, &args).await? {
            (file, Verified::Fully(backup)) => {
                let view = View { file: &file, at: Time(backup.at), backup: &backup };
                print_id(&mut out, &args.output, "file", &file.display(), &view)?;
                eprint_line(format_args!("{}", sentence(&backup)));
                warn_if_incomplete(&backup);
            }
            (file, Verified::Checksums(backup)) => {
                let view = NewerView { file: &file, backup, checksums_only: true };
                print_id(&mut out, &args.output, "file", &file.display(), &view)?;
                eprint_line(format_args!(
                    "backup at entry @{}: {}",
                    backup.index,
                    size(backup.bytes)
                ));
                eprint_warning(
                    Warning::UncheckedBackup,
                    format_args!(
                        "{}; its checksums are good, but its contents were not checked, so it may \
                         lack history or project files; run `quorate snapshot inspect` with the \
                         cluster's release",
                        too_new(backup)
                    ),
                );
            }
        },
        SnapshotVerb::Inspect(InspectArgs { file, store, output }) => {
            let file = store.fetch(file, S3Settings::default()).await?;
            let backup = inspect_file(file.path(), &file.name).await?;
            let view = View { file: &file.name, at: Time(backup.at), backup: &backup };
            print(&mut out, &output, &view)?;
            warn_if_incomplete(&backup);
        }
        #[cfg(node)]
        SnapshotVerb::Restore(args) => restored(&mut out, args).await?,
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// Downloads a backup to a temporary file next to the target, verifies it, then renames it.
async fn save(global: &Global, args: &SaveArgs) -> anyhow::Result<(PathBuf, Verified)> {
    let aim = args.file.clone().unwrap_or_else(|| "quorate.snapshot".into());
    let mut partial = aim.into_os_string();
    partial.push(format!(".{PARTIAL}"));
    let partial = PathBuf::from(partial);
    let taken = async {
        fetch(global, args.at, &partial).await?;
        let backup = verify(&partial, &partial).await?;
        let (Verified::Fully(Backup { index, .. })
        | Verified::Checksums(NewerBackup { index, .. })) = &backup;
        let named = || format!("quorate-{index}.snapshot").into();
        let file = args.file.clone().unwrap_or_else(named);
        fs::rename(&partial, &file)
            .with_context(|| format!("could not rename the backup to {}", file.display()))?;
        anyhow::Ok((file, backup))
    };
    let taken = taken.await;
    if taken.is_err() {
        // A partial backup is useless, and the original error is the one to report.
        drop(fs::remove_file(&partial));
    }
    taken
}

/// Downloads a backup of the current state, or of the state at log index `at`.
///
/// # Errors
///
/// Fails if the download fails or the file cannot be written.
pub(crate) async fn fetch(global: &Global, at: Option<u64>, file: &Path) -> anyhow::Result<()> {
    let client = connect::cluster_client(global).await?;
    let failed = || format!("could not write {}", file.display());
    let mut pieces = Box::pin(client.backup(at).await?);
    // An existing file would keep its mode, and others may have it open.
    drop(fs::remove_file(file));
    let copy = File::options().write(true).create_new(true).mode(0o600).open(file);
    let mut copy = copy.with_context(failed)?;
    while let Some(piece) = pieces.next().await {
        copy.write_all(&piece?).with_context(failed)?;
    }
    copy.sync_all().with_context(failed)
}

fn too_new(backup: NewerBackup) -> String {
    let (format, latest) = (backup.format, FormatVersion::LATEST);
    format!("the backup has format {format}, and this release reads up to format {latest}")
}

/// Verifies a backup that this release must be able to decode.
async fn inspect_file(file: &Path, name: &Path) -> anyhow::Result<Backup> {
    match verify(file, name).await? {
        Verified::Fully(backup) => Ok(backup),
        Verified::Checksums(backup) => {
            let message = format!("cannot read {}: {}", name.display(), too_new(backup));
            let hint = "its checksums are good, so keep it, and use a newer release";
            Err(Failure::new(Exit::Error, message).hint(hint).into())
        }
    }
}

async fn verify(file: &Path, name: &Path) -> anyhow::Result<Verified> {
    let path = file.to_owned();
    let look = move || match inspect_newer(&path)? {
        Some(backup) => Ok(Verified::Checksums(backup)),
        None => inspect(&path).map(Verified::Fully),
    };
    let looked = tokio::task::spawn_blocking(look).await?;
    looked.map_err(|error| {
        let kind = error.kind();
        let exit = if kind == io::ErrorKind::NotFound { Exit::NotFound } else { Exit::Error };
        let cause = if kind == io::ErrorKind::UnexpectedEof {
            "it is truncated; save or copy the backup again".to_owned()
        } else {
            error.to_string()
        };
        Failure::new(exit, format!("{} is not a valid backup: {cause}", name.display())).into()
    })
}

#[cfg(node)]
async fn restored(out: &mut dyn Write, args: RestoreArgs) -> anyhow::Result<()> {
    use quorate_cli::session::options::user;
    use quorate_raft::{holds_node, restore_as};
    use quorate_worker::isolation::make_private;

    use crate::daemon::cluster_key;

    let RestoreArgs { file, data: folder, no_pause, paused: _, drill, store, output } = args;
    let file = store.fetch(file, S3Settings::default()).await?;
    let backup = inspect_file(file.path(), &file.name).await?;
    // Backups omit the cluster key, since many people may have access to them. The new one comes
    // first, so that no interruption leaves a node without it.
    if !holds_node(&folder) {
        fs::create_dir_all(&folder)
            .with_context(|| format!("could not create {}", folder.display()))?;
        make_private(&folder);
        cluster_key::generate_provisional(&folder)?;
    }
    let restored = restore_as(file.path(), &folder, user(), !no_pause).await?;
    if drill {
        crate::daemon::drill::mark(&folder).context("could not mark the restore as a drill")?;
    }
    let cluster = restored.cluster.to_string();
    let body = serde_json::json!({
        "cluster": &cluster, "knows": restored.knows, "begins": restored.begins,
    });
    print_id(out, &output, "cluster", &cluster, &body)?;
    eprint_line(format_args!("{}", sentence(&backup)));
    warn_if_incomplete(&backup);
    eprint_warning(
        Warning::RestoredCredentials,
        format_args!(
            "tokens, sessions, passwords and worker credentials are as of {}; any that were \
             revoked or changed since then are valid again, so repeat those changes",
            local_time::show(Time(backup.at))
        ),
    );
    if drill {
        eprint_line(
            "this is a drill, so the real cluster can keep running; delete the folder later",
        );
    } else if no_pause {
        eprint_line(
            "runs that were active in the backup will resume; make sure the old cluster is stopped",
        );
    } else {
        eprint_line("all workflows are paused; resume them with `quorate resume --restored`");
    }
    if let Some(key) = backup.secret_key {
        eprint_line(format_args!(
            "secrets are encrypted with key {key}; start nodes with --secret-keys"
        ));
    }
    let key = cluster_key::file_in(&folder);
    eprint_line(format_args!("start the node: quorate server --data {}", folder.display()));
    if drill {
        return Ok(());
    }
    eprint_line(format_args!(
        "to add nodes, start them with your configured cluster key, or else with --cluster-key {}",
        key.display()
    ));
    Ok(())
}

fn warn_if_incomplete(backup: &Backup) {
    if let Some(loss) = &backup.missing_history {
        eprint_warning(
            Warning::BackupLacksHistory,
            format_args!(
                "the backup is incomplete: it lacks {loss}; keep your older backups, and see \
                 `quorate cluster health`"
            ),
        );
    }
    let Some(first) = backup.missing_bundles.first() else { return };
    eprint_warning(
        Warning::BackupLacksFiles,
        format_args!(
            "the backup is incomplete: it lacks {} of project files, such as {first}; tasks that \
             need those files fail until `quorate apply` uploads them again",
            counted(backup.missing_bundles.len(), "bundle")
        ),
    );
}

/// Summarizes a backup in one line.
fn sentence(backup: &Backup) -> String {
    let Backup { index, at, workflows, runs_live, runs_finished, bytes, .. } = backup;
    format!(
        "backup at entry @{index} ({}): {}, {} active, {runs_finished} finished, {}",
        local_time::show(Time(*at)),
        counted(*workflows, "workflow"),
        counted(*runs_live, "run"),
        size(*bytes)
    )
}

fn print(out: &mut dyn Write, args: &OutputArgs, view: &View<'_>) -> io::Result<()> {
    if !args.is_human_readable() {
        return print_id(out, args, "file", &view.file.display(), view);
    }
    let Backup { index, term, members, workflows, runs_live, runs_finished, .. } = view.backup;
    let Backup { secret_key, state_hash, bytes, .. } = view.backup;
    let mut field = |name: &str, value: String| writeln!(out, "{BOLD}{name:<10}{PLAIN}{value}");
    field("Backup", format!("{}, {}, verified", view.file.display(), size(*bytes)))?;
    field("Entry", format!("@{index} at {}, term {term}", local_time::show(view.at)))?;
    for (id, address) in members {
        field("Node", format!("{id} at {address}"))?;
    }
    field("Workflows", workflows.to_string())?;
    field("Runs", format!("{runs_live} active, {runs_finished} finished"))?;
    if let Some(key) = secret_key {
        field("Secrets", format!("encrypted with key {key}, which is not in the backup"))?;
    }
    field("State", state_hash.clone())
}
