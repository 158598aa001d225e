//! Keeps the members of each context's cluster between commands, so that one address is enough.
//!
//! They are in the state directory, because older releases refuse unknown keys in `config.toml`.
//! The Python client reads the same file.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use quorate_client::{Client, Members};
use tempfile::NamedTempFile;

use super::connect::home;

/// The members by the comma-separated addresses through which they were learned.
type Saved = BTreeMap<String, Members>;

/// Gives a client the members that earlier commands learned at `addresses`, and saves new ones.
pub(crate) fn restore(client: Client, addresses: Vec<String>) -> Client {
    let saved = read().remove(&addresses.join(","));
    client.with_saved_members(saved, move |members| save(&addresses, members))
}

/// Saves the members that were learned at `addresses`. A failure only costs the failover.
pub(crate) fn save(addresses: &[String], members: &Members) {
    let mut saved = read();
    saved.insert(addresses.join(","), members.clone());
    drop(write(&saved));
}

fn path() -> Option<PathBuf> {
    Some(home("XDG_STATE_HOME", ".local/state")?.join("members.json"))
}

fn read() -> Saved {
    path().and_then(|path| serde_json::from_slice(&fs::read(path).ok()?).ok()).unwrap_or_default()
}

fn write(saved: &Saved) -> io::Result<()> {
    let path = path().ok_or(io::ErrorKind::NotFound)?;
    let directory = path.parent().ok_or(io::ErrorKind::NotFound)?;
    fs::create_dir_all(directory)?;
    let file = NamedTempFile::new_in(directory)?;
    fs::write(&file, serde_json::to_vec(saved)?)?;
    file.persist(path).map(drop).map_err(|failed| failed.error)
}
