//! `@last`: the run that this user most recently started on a cluster.
//!
//! The state directory has `last-run`, the latest run on any cluster, and `last-runs/CLUSTER_ID`
//! for each cluster. Keying by cluster ID makes `@last` the same through every node and context.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use quorate_client::{Client, Error};
use quorate_model::RunId;

use super::connect::home;
use super::exit::{Exit, Failure};

const LATEST: &str = "last-run";

/// The run has already started, so recording it must not hold up the command for long.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes `@last` refer to `run` on this cluster. Failures are ignored.
pub(crate) async fn remember(client: &Client, run: RunId) {
    let Some(directory) = directory() else { return };
    write(&directory.join(LATEST), run);
    let client = client.clone().with_deadline(RECORD_TIMEOUT);
    if let Ok(path) = cluster_file(&client, &directory).await {
        write(&path, run);
    }
}

/// Resolves `@last`.
///
/// # Errors
///
/// If this user has started no run on this cluster, or the cluster is unreachable.
pub(crate) async fn find(client: &Client) -> anyhow::Result<RunId> {
    let none = || {
        Failure::new(Exit::NotFound, "@last is not set: you have not started a run on this cluster")
            .hint("list all runs with `quorate ls`")
    };
    let directory = directory().ok_or_else(none)?;
    let own = read(&cluster_file(client, &directory).await?)?;
    // The latest run wins if this cluster has it. The cluster's own file is missing or outdated
    // after a recovery changed the cluster ID, or if an older client started the run.
    if let Some(latest) = read(&directory.join(LATEST))?.filter(|&latest| Some(latest) != own) {
        match client.run(latest).await {
            Ok(_) => return Ok(latest),
            Err(error) if error.status() == Some(404) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(own.ok_or_else(none)?)
}

fn directory() -> Option<PathBuf> {
    home("XDG_STATE_HOME", ".local/state")
}

async fn cluster_file(client: &Client, directory: &Path) -> Result<PathBuf, Error> {
    // Every node knows the ID, so this read needs no leader.
    let mut id = client.clone().with_stale(true).cluster().await?.id;
    // The ID comes from the network and becomes a file name.
    id.retain(|c| c.is_ascii_alphanumeric() || c == '-');
    Ok(directory.join("last-runs").join(id))
}

fn read(path: &Path) -> anyhow::Result<Option<RunId>> {
    let Ok(text) = fs::read_to_string(path) else { return Ok(None) };
    let run = text.trim().parse().with_context(|| format!("invalid run ID in {}", path.display()));
    run.map(Some)
}

fn write(path: &Path, run: RunId) {
    if path.parent().is_some_and(|parent| fs::create_dir_all(parent).is_ok()) {
        drop(fs::write(path, format!("{run}\n")));
    }
}
