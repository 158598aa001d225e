//! The file that holds the key shared by a cluster's nodes and workers.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_raft::codec::ClusterKey;
use tracing::warn;

use super::config::Config;
use crate::server::keyring::{KeyError, add_key, read_keys, write_keys};

/// The file's name in a node's data directory.
const FILE: &str = "cluster.key";

/// Reads the key from a file that only its owner can read.
///
/// # Errors
///
/// Fails if the file cannot be read or is readable by other users.
pub(crate) fn read(file: &Path) -> Result<ClusterKey, KeyError> {
    let text = read_keys(file)?;
    // Removing the mark would change the key, and so split a cluster during a rolling upgrade.
    if text.starts_with('\u{feff}') {
        warn!(
            file = %file.display(),
            "the cluster key file starts with a byte-order mark, which is part of the key; remove \
             it unless the file of every node has one"
        );
    }
    Ok(ClusterKey::of(&text))
}

/// Returns the path of the key file in a data directory.
pub(crate) fn file_in(folder: &Path) -> PathBuf {
    folder.join(FILE)
}

/// Returns a node's key: the configured one or the stored one. A configured key never replaces a
/// stored key. The first node of a cluster generates one. Returns `None` if no key is configured
/// and either authentication is off (`requires_auth` is false) or a later node has no stored key.
///
/// # Errors
///
/// Fails if the configured and stored keys differ, or if a key file cannot be read or written or is
/// readable by other users.
pub(crate) fn of_node(
    config: &Config,
    requires_auth: bool,
    is_first: bool,
) -> Result<Option<ClusterKey>, KeyError> {
    let stored = file_in(&config.data);
    match &config.cluster_key {
        Some(given) => {
            let key = read(given)?;
            if stored.exists() && read(&stored)? != key {
                return Err(KeyError::Another { own: stored, given: given.clone() });
            }
            return Ok(Some(key));
        }
        None if requires_auth && is_first && !stored.exists() => {
            make_folder(&config.data, &stored)?;
            add_key(&stored)?;
        }
        None if requires_auth && stored.exists() => {}
        None => return Ok(None),
    }
    read(&stored).map(Some)
}

/// Stores the configured key in the data directory. Call this only after the cluster has accepted
/// the key, because a stored wrong key would block the right one.
///
/// # Errors
///
/// Fails if the key cannot be stored.
pub(crate) fn keep(config: &Config) -> Result<(), KeyError> {
    let stored = file_in(&config.data);
    let Some(given) = config.cluster_key.as_ref().filter(|_| !stored.exists()) else {
        return Ok(());
    };
    make_folder(&config.data, &stored)?;
    write_keys(&stored, &read_keys(given)?)
}

fn make_folder(folder: &Path, stored: &Path) -> Result<(), KeyError> {
    let failed = |reason| KeyError::Write { path: stored.to_owned(), reason };
    fs::create_dir_all(folder).map_err(failed)
}
