//! The file that holds the key shared by a cluster's nodes and workers.
//!
//! A key is any text. During a rotation the file holds several keys, with a [`SEPARATOR`] line
//! between them. The first is the primary key.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_raft::codec::{ClusterKey, Security};
use quorate_server::keyring::{KeyError, add_key, new_key, read_keys, write_keys};
use tracing::{error, info, warn};

use super::config::Config;

/// The file's name in a node's data directory.
const FILE: &str = "cluster.key";

/// Exists while the stored key comes from a restore and no node has started with it.
const PROVISIONAL: &str = "cluster.key.provisional";

/// The line between two keys. Release 0.1.0 takes a whole file as one key, whatever its lines, so a
/// line break alone cannot separate keys.
const SEPARATOR: &str = "--- next cluster key ---";

/// The most keys in one file. A caller may need one connection attempt for each.
const KEYS_MAX: usize = 4;

/// How often a running node or worker reads its key file.
const RELOAD_EVERY: Duration = Duration::from_millis(500);

/// The keys of a key file, as written there. Never empty.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct KeyFile(Vec<String>);

impl KeyFile {
    /// Creates a list with one random key.
    pub(crate) fn generate() -> Self {
        Self(vec![new_key().reveal().to_owned()])
    }

    /// Reads a key file.
    ///
    /// # Errors
    ///
    /// Fails if the file is invalid, cannot be read or is readable by other users.
    pub(crate) fn read(path: &Path) -> Result<Self, KeyError> {
        let file = Self::parse(&read_keys(path)?);
        file.check(path)?;
        Ok(file)
    }

    fn parse(text: &str) -> Self {
        Self(text.split(SEPARATOR).map(|key| key.trim().to_owned()).collect())
    }

    fn check(&self, path: &Path) -> Result<(), KeyError> {
        let reason = if self.0.len() > KEYS_MAX {
            format!(
                "the limit is {KEYS_MAX} keys; remove old keys with `quorate cluster key prune`"
            )
        } else if self.0.len() > 1 && self.0.iter().any(String::is_empty) {
            "one of its keys is empty; copy the whole file again".to_owned()
        } else {
            return Ok(());
        };
        Err(KeyError::Invalid { path: path.to_owned(), reason })
    }

    /// Replaces a key file atomically. A file with one key is also valid for release 0.1.0.
    ///
    /// # Errors
    ///
    /// Fails if there are too many keys or the file cannot be written.
    pub(crate) fn write(&self, path: &Path) -> Result<(), KeyError> {
        self.check(path)?;
        write_keys(path, &format!("{}\n", self.0.join(&format!("\n{SEPARATOR}\n"))))
    }

    /// Returns the keys, with the primary key first.
    pub(crate) fn keys(&self) -> Vec<ClusterKey> {
        self.0.iter().map(|text| ClusterKey::of(text)).collect()
    }

    /// Appends a random key and returns it.
    pub(crate) fn add(&mut self) -> ClusterKey {
        let key = new_key();
        self.0.push(key.reveal().to_owned());
        ClusterKey::of(key.reveal())
    }

    /// Makes the key with this [`id`] the primary key. Returns whether the key exists.
    pub(crate) fn promote(&mut self, wanted: &str) -> bool {
        let index = self.keys().iter().position(|key| id(key) == wanted);
        index.inspect(|&index| self.0[..=index].rotate_right(1)).is_some()
    }

    /// Removes all keys except the primary key.
    pub(crate) fn prune(&mut self) {
        self.0.truncate(1);
    }
}

/// Returns a short name for a key, which is safe to show.
pub(crate) fn id(key: &ClusterKey) -> String {
    hex::encode(&key.derive(b"quorate cluster key id")[..4])
}

fn ids(keys: &[ClusterKey]) -> String {
    keys.iter().map(id).collect::<Vec<_>>().join(",")
}

/// Reads the keys at startup.
///
/// # Errors
///
/// As for [`KeyFile::read`].
pub(crate) fn read(path: &Path) -> Result<Vec<ClusterKey>, KeyError> {
    let file = KeyFile::read(path)?;
    // Removing the mark would change the key, and so split a cluster during a rolling upgrade.
    if file.0[0].starts_with('\u{feff}') {
        warn!(
            file = %path.display(),
            "the cluster key file starts with a byte-order mark, which is part of the key; remove \
             it unless the file of every node has one"
        );
    }
    if file.0[0].is_empty() {
        warn!(
            file = %path.display(),
            "the cluster key file is empty, so anyone can join the cluster; stop all nodes and \
             replace it with a file from `quorate cluster key new`"
        );
    }
    Ok(file.keys())
}

/// Returns the path of the key file in a data directory.
pub(crate) fn file_in(folder: &Path) -> PathBuf {
    folder.join(FILE)
}

/// Stores a new key for a restored node, unless the operator has put one there. A configured key
/// replaces it at the first start.
///
/// # Errors
///
/// Fails if the key cannot be stored.
pub(crate) fn generate_provisional(folder: &Path) -> Result<(), KeyError> {
    if file_in(folder).exists() {
        return Ok(());
    }
    write_keys(&folder.join(PROVISIONAL), "")?;
    KeyFile::generate().write(&file_in(folder))
}

/// Returns a node's keys and TLS policy. The keys are the configured ones or the stored ones, and
/// the first node of a cluster generates one. A lenient node has no key if none is configured and
/// either authentication is off or it is a later node with no stored key.
///
/// # Errors
///
/// Fails if the configured and stored files have no key in common, if a strict node has no key, or
/// if a key file cannot be read or written or is readable by other users.
pub(crate) fn of_node(
    config: &Config,
    is_loopback: bool,
    is_first: bool,
) -> Result<Security, KeyError> {
    let is_strict = config.is_strict(is_loopback);
    let wants_key = is_strict || config.requires_tokens(is_loopback);
    let stored = file_in(&config.data);
    undo_volume_group(&config.data, &stored);
    let keys = match &config.cluster_key {
        Some(given) => {
            let keys = read(given)?;
            let is_bound = stored.exists() && !config.data.join(PROVISIONAL).exists();
            if is_bound && !read(&stored)?.iter().any(|key| keys.contains(key)) {
                return Err(KeyError::Another { own: stored, given: given.clone() });
            }
            // An existing cluster may depend on an empty key, but a new node must not start to.
            if !is_bound && keys == [ClusterKey::of("")] {
                let reason = "it is empty; copy cluster.key from any node again".to_owned();
                return Err(KeyError::Invalid { path: given.clone(), reason });
            }
            keys
        }
        None if wants_key && stored.exists() => read(&stored)?,
        None if wants_key && is_first => {
            make_folder(&config.data, &stored)?;
            add_key(&stored)?;
            read(&stored)?
        }
        None => Vec::new(),
    };
    if !is_strict {
        Ok(Security::lenient(keys))
    } else if keys.is_empty() || keys == [ClusterKey::of("")] {
        Err(KeyError::NeededForTls)
    } else {
        Ok(Security::strict(keys))
    }
}

/// Makes the stored key private again after Kubernetes has applied `fsGroup` to the data volume.
/// That turns mode 0600 into 0660 and sets the setgid bit of each directory, possibly at every
/// start of a pod. A key with any other excess permission is still refused when it is read.
fn undo_volume_group(folder: &Path, stored: &Path) {
    const SETGID: u32 = 0o2000;
    let (Ok(folder), Ok(key)) = (fs::metadata(folder), fs::symlink_metadata(stored)) else {
        return;
    };
    let has_volume_group = folder.mode() & SETGID != 0 && key.gid() == folder.gid();
    if has_volume_group
        && key.mode() & 0o7777 == 0o660
        && fs::set_permissions(stored, Permissions::from_mode(0o600)).is_ok()
    {
        info!(file = %stored.display(), "removed the volume group's access to the cluster key");
    }
}

/// Copies the configured keys to the data directory. Call this only after the cluster has accepted
/// them, because a stored wrong key would block the right one.
///
/// # Errors
///
/// Fails if the keys cannot be stored.
pub(crate) fn keep(config: &Config) -> Result<(), KeyError> {
    store_configured(config)?;
    let path = config.data.join(PROVISIONAL);
    if path.exists() {
        fs::remove_file(&path).map_err(|reason| KeyError::Write { path, reason })?;
    }
    Ok(())
}

fn store_configured(config: &Config) -> Result<(), KeyError> {
    let Some(given) = &config.cluster_key else { return Ok(()) };
    let stored = file_in(&config.data);
    make_folder(&config.data, &stored)?;
    let text = read_keys(given)?;
    let file = KeyFile::parse(&text);
    file.check(given)?;
    if is_stored(&file, &stored) { Ok(()) } else { write_keys(&stored, &text) }
}

fn is_stored(file: &KeyFile, stored: &Path) -> bool {
    KeyFile::read(stored).is_ok_and(|current| current == *file)
}

fn store(file: &KeyFile, stored: &Path) -> Result<(), KeyError> {
    if is_stored(file, stored) { Ok(()) } else { file.write(stored) }
}

fn make_folder(folder: &Path, stored: &Path) -> Result<(), KeyError> {
    let failed = |reason| KeyError::Write { path: stored.to_owned(), reason };
    fs::create_dir_all(folder).map_err(failed)
}

/// Applies each change of the key file at `path` to `security`, and to the `stored` copy if there
/// is one. Returns only if `security` has no key.
pub(crate) async fn follow(path: PathBuf, stored: Option<PathBuf>, security: Security) {
    if security.keys().is_empty() {
        return;
    }
    info!(file = %path.display(), keys = ids(&security.keys()), "using cluster keys");
    let mut follower = Follower { path, stored, security, previous: None, handled: None };
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let poll = tokio::task::spawn_blocking(move || {
            follower.poll();
            follower
        });
        let Ok(polled) = poll.await else { return };
        follower = polled;
    }
}

struct Follower {
    path: PathBuf,
    stored: Option<PathBuf>,
    security: Security,
    /// The result of the previous read.
    previous: Option<Result<KeyFile, String>>,
    /// The last result that was applied or reported.
    handled: Option<Result<KeyFile, String>>,
}

impl Follower {
    fn poll(&mut self) {
        let read = KeyFile::read(&self.path).map_err(|error| error.to_string());
        // A file that is being copied may end in the middle of a key, which is then easy to guess.
        let is_stable = self.previous.replace(read.clone()).as_ref() == Some(&read);
        if !is_stable || self.handled.replace(read.clone()).as_ref() == Some(&read) {
            return;
        }
        if let Err(reason) = read.and_then(|file| self.apply(&file)) {
            let (file, keys) = (self.path.display(), ids(&self.security.keys()));
            error!(%file, reason, keys, "could not reload the cluster keys; keeping these keys");
        }
    }

    fn apply(&self, file: &KeyFile) -> Result<(), String> {
        let keys = file.keys();
        if keys == self.security.keys() {
            return Ok(());
        }
        if !self.security.replace_keys(&keys) {
            return Err("the file has none of the current keys; restore it and rotate with \
                        `quorate cluster key add`, or restart to use the file as it is"
                .to_owned());
        }
        info!(keys = ids(&keys), "reloaded the cluster keys");
        if let Some(Err(error)) = self.stored.as_ref().map(|stored| store(file, stored)) {
            error!(%error, "could not update the stored copy of the cluster keys");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::config::Overrides;

    fn file(keys: &[&str]) -> KeyFile {
        KeyFile(keys.iter().copied().map(str::to_owned).collect())
    }

    #[test]
    fn file_without_a_separator_is_one_key_through_a_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        for text in ["one line\n", "# a comment\r\ntwo\r\nlines\r\n", "\u{feff}marked\n"] {
            write_keys(&path, text).unwrap();
            let mut keys = KeyFile::read(&path).unwrap();
            assert_eq!(keys.keys(), [ClusterKey::of(text)]);
            let added = keys.add();
            assert!(keys.promote(&id(&added)) && !keys.promote("unknown"));
            keys.write(&path).unwrap();
            let rotating = read(&path).unwrap();
            assert_eq!(rotating[1], ClusterKey::of(text));
            keys.prune();
            keys.write(&path).unwrap();
            assert_eq!(ClusterKey::of(&read_keys(&path).unwrap()), rotating[0]);
        }
    }

    #[test]
    fn rejects_an_empty_key_in_a_list_and_too_many_keys() {
        let path = Path::new(FILE);
        assert!(KeyFile::parse(&format!("a\n{SEPARATOR}\n")).check(path).is_err());
        assert!(file(&["a"; KEYS_MAX]).check(path).is_ok());
        assert!(file(&["a"; KEYS_MAX + 1]).check(path).is_err());
    }

    #[test]
    fn reload_applies_only_a_stable_file_with_a_current_key() {
        let folder = tempfile::tempdir().unwrap();
        let (path, stored) = (folder.path().join("given"), folder.path().join(FILE));
        let security = Security::strict([ClusterKey::of("old")]);
        let mut follower = Follower {
            path: path.clone(),
            stored: Some(stored.clone()),
            security: security.clone(),
            previous: None,
            handled: None,
        };
        for (written, polls, expected) in [
            (file(&["old", "n"]), 1, file(&["old"])),
            (file(&["old", "new"]), 2, file(&["old", "new"])),
            (file(&["unrelated"]), 2, file(&["old", "new"])),
            (file(&[""]), 2, file(&["old", "new"])),
            (file(&["new"]), 2, file(&["new"])),
        ] {
            written.write(&path).unwrap();
            (0..polls).for_each(|_| follower.poll());
            assert_eq!(security.keys(), expected.keys());
        }
        assert_eq!(read(&stored).unwrap(), security.keys());
    }

    #[test]
    fn mounted_secret_is_judged_by_the_file_behind_its_links() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::create_dir(path("..1")).unwrap();
        fs::write(path("..1/key"), "mounted").unwrap();
        std::os::unix::fs::symlink("..1", path("..data")).unwrap();
        std::os::unix::fs::symlink("..data/key", path("key")).unwrap();
        for (mode, is_accepted) in [(0o400, true), (0o440, true), (0o444, false), (0o660, false)] {
            fs::set_permissions(path("..1/key"), Permissions::from_mode(mode)).unwrap();
            assert_eq!(read(&path("key")).is_ok(), is_accepted, "{mode:o}");
        }
    }

    #[test]
    fn stored_key_is_repaired_only_after_a_volume_group_change() {
        let folder = tempfile::tempdir().unwrap();
        let overrides = Overrides { data: Some(folder.path().to_owned()), ..Overrides::default() };
        let (config, stored) = (overrides.complete().unwrap(), file_in(folder.path()));
        of_node(&config, false, true).unwrap();
        for (folder_mode, key_mode, is_repaired) in
            [(0o2770, 0o660, true), (0o770, 0o660, false), (0o2770, 0o664, false)]
        {
            fs::set_permissions(folder.path(), Permissions::from_mode(folder_mode)).unwrap();
            fs::set_permissions(&stored, Permissions::from_mode(key_mode)).unwrap();
            assert_eq!(of_node(&config, false, false).is_ok(), is_repaired);
            let mode = fs::metadata(&stored).unwrap().mode() & 0o777;
            assert_eq!(mode, if is_repaired { 0o600 } else { key_mode });
        }
    }

    #[test]
    fn strict_node_needs_a_key_even_without_tokens() {
        let folder = tempfile::tempdir().unwrap();
        let overrides = Overrides {
            data: Some(folder.path().to_owned()),
            tokens: Some(false),
            ..Overrides::default()
        };
        let mut config = overrides.complete().unwrap();
        assert!(matches!(of_node(&config, false, false), Err(KeyError::NeededForTls)));
        assert!(of_node(&config, true, true).unwrap().keys().is_empty());
        let security = of_node(&config, false, true).unwrap();
        assert!(security.is_strict() && security.keys().len() == 1);
        config.insecure = true;
        assert!(!of_node(&config, false, false).unwrap().is_strict());

        config.insecure = false;
        write_keys(&file_in(folder.path()), "\n").unwrap();
        assert!(matches!(of_node(&config, false, false), Err(KeyError::NeededForTls)));
    }
}
