//! Encryption of secrets.
//!
//! This is envelope encryption: each secret has its own data key, wrapped with a master key that
//! every node is given. The log, snapshots and backups are unreadable without the master key, and
//! rotating it rewrites only a few bytes per secret. Both layers use AES-256-GCM. The secret's name
//! is authenticated too, so one secret cannot be substituted for another.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_api::spec::text::unix_lines;
use quorate_model::{KeyId, Name, Sealed};
use quorate_runtime::protocol::secret::Secret;
use quorate_runtime::text_file;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::secret_sources::Sources;

/// The key length in bytes.
const KEY_BYTES: usize = 32;

/// A problem with this node's keys. Each message includes the fix.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// No key is configured.
    #[error(
        "this node has no key for secrets; create one with `quorate secret new-key FILE` and \
         start every node with --secret-keys FILE"
    )]
    None,
    /// The secrets are encrypted with a key that this node does not have.
    #[error(
        "this node does not have key {id}, which encrypts the cluster's secrets; start it with \
         the same --secret-keys as the other nodes"
    )]
    Unknown {
        /// The missing key.
        id: KeyId,
    },
    /// The file cannot be read.
    #[error("could not read key file {path}: {reason}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        reason: io::Error,
    },
    /// The file cannot be written.
    #[error("could not write key file {path}: {reason}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        reason: io::Error,
    },
    /// The file is accessible to users other than its owner.
    #[error("key file {path} is accessible to other users; run chmod 600 {path}")]
    Exposed {
        /// The file.
        path: PathBuf,
    },
    /// The configured cluster key differs from the stored one.
    #[error(
        "cluster key {given} differs from this node's stored key {own}; omit --cluster-key to \
         keep the stored key, or replace the stored file if the cluster's key was rotated while \
         this node was down"
    )]
    Another {
        /// The file with the stored key.
        own: PathBuf,
        /// The file with the configured key.
        given: PathBuf,
    },
    /// A cluster key file is invalid.
    #[error("invalid cluster key file {path}: {reason}")]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The cause and the fix.
        reason: String,
    },
    /// A node that requires TLS has no cluster key, or an empty one.
    #[error(
        "TLS needs a cluster key, and this node has none; pass --cluster-key FILE, a copy of \
         cluster.key from the data directory of any node, or create a key with `quorate cluster \
         key new FILE` if the cluster has none"
    )]
    NeededForTls,
    /// A line is not a valid key.
    #[error("invalid secret key on line {line}: expected 64 hexadecimal digits")]
    Malformed {
        /// The line number, starting at 1.
        line: usize,
    },
    /// An encrypted secret was modified or moved to another name.
    #[error("could not decrypt secret {name}: the stored value was modified; set it again")]
    Tampered {
        /// The secret's name.
        name: Name,
    },
    /// The source of a secret gave no value.
    #[error("{0}")]
    Source(String),
}

/// The source of the master keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KeySource {
    /// No keys are configured.
    #[default]
    None,
    /// A file provided by the operator. It is read again when a key is unknown, so adding a key
    /// needs no restart.
    File(PathBuf),
    /// A file that the node creates on first use, in development mode.
    Own(PathBuf),
    /// Keys passed in the environment.
    Given(Secret),
}

/// This node's master keys. The first one encrypts; the others can still decrypt.
#[derive(Default)]
pub struct Keyring {
    source: KeySource,
    keys: Mutex<Vec<Key>>,
    /// Supplies the secrets that are not stored.
    pub(crate) sources: Arc<Sources>,
}

#[derive(Clone)]
struct Key {
    id: KeyId,
    key: LessSafeKey,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring").field("source", &self.source).finish_non_exhaustive()
    }
}

impl Keyring {
    /// Reads the keys, if there are any.
    ///
    /// # Errors
    ///
    /// Fails if the keys are malformed, unreadable or accessible to other users.
    pub fn new(source: KeySource) -> Result<Self, KeyError> {
        let keys = Mutex::new(source.read()?);
        Ok(Self { source, keys, sources: Arc::default() })
    }

    /// Adds the stores from which secrets with a source are read.
    #[must_use]
    pub fn with_sources(self, sources: Sources) -> Self {
        Self { sources: Arc::new(sources), ..self }
    }

    /// Reads the source of a secret, if it has one and no recent value is known.
    pub(crate) async fn load(&self, name: &Name, sealed: &Sealed) {
        if let Some(source) = sealed.source() {
            self.sources.load(name, &source).await;
        }
    }

    /// Returns the newest key, which is used for a cluster's first secret and for key rotation.
    ///
    /// # Errors
    ///
    /// Fails if this node has no key.
    pub fn newest(&self) -> Result<KeyId, KeyError> {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        if let KeySource::Own(path) = &self.source
            && !path.exists()
        {
            add_key(path)?;
        }
        *keys = self.source.read()?;
        keys.first().map(|key| key.id).ok_or(KeyError::None)
    }

    /// Logs an error if this node cannot decrypt the cluster's secrets.
    pub(crate) fn warn_if_unreadable(&self, id: Option<KeyId>) {
        if let Some(Err(error)) = id.map(|id| self.key(id)) {
            tracing::error!(
                %error,
                "tasks that use secrets will fail while this node is the leader"
            );
        }
    }

    /// Lists the keys in the source now, newest first. An unreadable source has none.
    pub(crate) fn configured(&self) -> Vec<KeyId> {
        self.source.read().unwrap_or_default().iter().map(|key| key.id).collect()
    }

    /// Returns whether this node has the given key.
    pub(crate) fn has(&self, id: KeyId) -> bool {
        self.key(id).is_ok()
    }

    /// Encrypts a secret under the master key `id`.
    ///
    /// # Errors
    ///
    /// Fails if this node does not have that key.
    pub(crate) fn seal(&self, id: KeyId, name: &Name, value: &Secret) -> Result<Sealed, KeyError> {
        let data_key: [u8; KEY_BYTES] = random();
        let mut body = value.reveal().as_bytes().to_vec();
        // A fixed nonce is safe, because the data key is used only once.
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let sealed =
            key(&data_key).seal_in_place_append_tag(nonce, associated_data(name), &mut body);
        sealed.expect("a secret is within the AES-GCM size limit");
        Ok(Sealed { key: id, wrapped: self.key(id)?.wrap(name, data_key), body })
    }

    /// Decrypts a secret, or returns the value that was last read from its source.
    ///
    /// # Errors
    ///
    /// Fails if this node does not have the key, or the secret was tampered with.
    pub fn open(&self, name: &Name, sealed: &Sealed) -> Result<Secret, KeyError> {
        if let Some(source) = sealed.source() {
            return self.sources.value(name, &source).map_err(KeyError::Source);
        }
        let data_key = self.key(sealed.key)?.unwrap_key(name, &sealed.wrapped)?;
        let (nonce, mut body) = (Nonce::assume_unique_for_key([0; NONCE_LEN]), sealed.body.clone());
        let opened = key(&data_key).open_in_place(nonce, associated_data(name), &mut body);
        let opened = opened.ok().and_then(|text| String::from_utf8(text.to_vec()).ok());
        opened.map(Secret::new).ok_or_else(|| KeyError::Tampered { name: name.clone() })
    }

    /// Rewraps a secret's data key under the master key `id`.
    ///
    /// # Errors
    ///
    /// Same as [`open`](Self::open).
    pub(crate) fn rewrap(
        &self,
        id: KeyId,
        name: &Name,
        sealed: &Sealed,
    ) -> Result<Vec<u8>, KeyError> {
        let data_key = self.key(sealed.key)?.unwrap_key(name, &sealed.wrapped)?;
        Ok(self.key(id)?.wrap(name, data_key))
    }

    /// Returns a key. Reloads the key source if the key is unknown.
    fn key(&self, id: KeyId) -> Result<Key, KeyError> {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        let find = |keys: &[Key]| keys.iter().find(|key| key.id == id).cloned();
        if let Some(found) = find(&keys) {
            return Ok(found);
        }
        *keys = self.source.read()?;
        let unknown = if keys.is_empty() { KeyError::None } else { KeyError::Unknown { id } };
        find(&keys).ok_or(unknown)
    }
}

impl Key {
    fn wrap(&self, name: &Name, data_key: [u8; KEY_BYTES]) -> Vec<u8> {
        let (nonce, mut sealed): ([u8; NONCE_LEN], _) = (random(), data_key.to_vec());
        let unique_nonce = Nonce::assume_unique_for_key(nonce);
        let done =
            self.key.seal_in_place_append_tag(unique_nonce, associated_data(name), &mut sealed);
        done.expect("a key is within the AES-GCM size limit");
        [&nonce[..], &sealed].concat()
    }

    fn unwrap_key(&self, name: &Name, wrapped: &[u8]) -> Result<[u8; KEY_BYTES], KeyError> {
        let opened = wrapped.split_first_chunk().and_then(|(nonce, rest)| {
            let (nonce, mut rest) = (Nonce::assume_unique_for_key(*nonce), rest.to_vec());
            let data_key = self.key.open_in_place(nonce, associated_data(name), &mut rest).ok()?;
            <[u8; KEY_BYTES]>::try_from(&*data_key).ok()
        });
        opened.ok_or_else(|| KeyError::Tampered { name: name.clone() })
    }
}

impl KeySource {
    fn read(&self) -> Result<Vec<Key>, KeyError> {
        let text = match self {
            Self::None => return Ok(Vec::new()),
            Self::Own(path) if !path.exists() => return Ok(Vec::new()),
            Self::File(path) | Self::Own(path) => read_keys(path)?,
            Self::Given(keys) => keys.reveal().replace(',', "\n"),
        };
        let (text, mut keys) = (unix_lines(text.trim_start_matches('\u{feff}')), Vec::new());
        for (line, text) in text.lines().zip(1..).map(|(text, line)| (line, text.trim())) {
            if !text.is_empty() && !text.starts_with('#') {
                let bytes = bytes(text).ok_or(KeyError::Malformed { line })?;
                keys.push(Key { id: id(&bytes), key: key(&bytes) });
            }
        }
        Ok(keys)
    }
}

/// Reads a key file.
///
/// # Errors
///
/// Fails if the file cannot be read or is accessible to other users.
pub fn read_keys(path: &Path) -> Result<String, KeyError> {
    let failed = |reason| KeyError::Read { path: path.to_owned(), reason };
    let mode = fs::metadata(path).map_err(failed)?.mode();
    if !is_private(mode) {
        return Err(KeyError::Exposed { path: path.to_owned() });
    }
    let bytes = File::open(path).and_then(|file| text_file::bytes(file, text_file::BYTES_MAX));
    bytes.and_then(text_file::decode_verbatim).map_err(failed)
}

fn is_private(mode: u32) -> bool {
    // Kubernetes and systemd provide secrets with mode 0440.
    matches!((mode & 0o077, mode & 0o777), (0, _) | (_, 0o440))
}

/// Prepends a new key to a key file, creating the file if needed.
///
/// # Errors
///
/// Fails if the file cannot be written or is accessible to other users.
pub fn add_key(path: &Path) -> Result<KeyId, KeyError> {
    let before = if path.exists() { read_keys(path)? } else { String::new() };
    let key = new_key();
    write_keys(path, &format!("{}\n{before}", key.reveal()))?;
    Ok(id(&bytes(key.reveal()).expect("a generated key is valid hex")))
}

/// Atomically writes a key file. An existing file keeps its owner, group and mode, so that the
/// server can still read it after root has changed it. Only its owner can read a new file.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn write_keys(path: &Path, text: &str) -> Result<(), KeyError> {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let mut temporary = target.as_os_str().to_owned();
    temporary.push(".new");
    let write = || {
        // Remove any leftover from an interrupted write.
        drop(fs::remove_file(&temporary));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        if let Ok(before) = target.metadata() {
            std::os::unix::fs::fchown(&file, Some(before.uid()), Some(before.gid()))?;
            if is_private(before.mode()) {
                file.set_permissions(before.permissions())?;
            }
        }
        file.sync_all()?;
        fs::rename(&temporary, &target)
    };
    write().map_err(|reason| KeyError::Write { path: path.to_owned(), reason })
}

/// Generates a random key, encoded as hex.
pub fn new_key() -> Secret {
    let key: [u8; KEY_BYTES] = random();
    Secret::new(hex::encode(key))
}

fn bytes(text: &str) -> Option<[u8; KEY_BYTES]> {
    let mut key = [0; KEY_BYTES];
    hex::decode_to_slice(text, &mut key).ok()?;
    Some(key)
}

/// Derives a key's id, which reveals nothing about the key.
fn id(key: &[u8]) -> KeyId {
    let mut id = [0; 8];
    id.copy_from_slice(&digest(&SHA256, key).as_ref()[..8]);
    KeyId(u64::from_be_bytes(id))
}

fn key(bytes: &[u8; KEY_BYTES]) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, bytes).expect("the key has the AES-256 length");
    LessSafeKey::new(key)
}

fn associated_data(name: &Name) -> Aad<&[u8]> {
    Aad::from(name.as_str().as_bytes())
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    // Without a random source, neither secrets nor TLS are safe.
    SystemRandom::new().fill(&mut bytes).expect("the system's random source works");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn given(keys: &str) -> Keyring {
        Keyring::new(KeySource::Given(Secret::new(keys))).unwrap()
    }

    #[test]
    fn decryption_needs_the_same_key_and_name() {
        let (one, other) = (new_key(), new_key());
        let ring = given(one.reveal());
        let id = ring.newest().unwrap();
        let sealed = ring.seal(id, &name("A"), &Secret::new("value")).unwrap();
        assert_eq!(ring.open(&name("A"), &sealed).unwrap().reveal(), "value");
        assert!(matches!(ring.open(&name("B"), &sealed), Err(KeyError::Tampered { .. })));
        let mut changed = sealed.clone();
        changed.body[0] ^= 1;
        assert!(matches!(ring.open(&name("A"), &changed), Err(KeyError::Tampered { .. })));
        let stranger = given(other.reveal());
        assert!(matches!(stranger.open(&name("A"), &sealed), Err(KeyError::Unknown { .. })));
        let keyless = Keyring::new(KeySource::None).unwrap();
        assert!(matches!(keyless.open(&name("A"), &sealed), Err(KeyError::None)));

        // Key rotation: the new key comes first and the old one second.
        let both = given(&format!("{},{}", other.reveal(), one.reveal()));
        let newest = both.newest().unwrap();
        let wrapped = both.rewrap(newest, &name("A"), &sealed).unwrap();
        let sealed = Sealed { key: newest, wrapped, ..sealed };
        assert_eq!(stranger.open(&name("A"), &sealed).unwrap().reveal(), "value");
    }

    #[test]
    fn key_added_to_the_file_is_found_without_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let own = Keyring::new(KeySource::Own(path.clone())).unwrap();
        let id = own.newest().unwrap();
        assert_eq!(own.newest().unwrap(), id, "the key is generated only once");
        let ring = Keyring::new(KeySource::File(path.clone())).unwrap();
        assert!(ring.has(id));
        let added = add_key(&path).unwrap();
        assert!(added != id && ring.has(added) && ring.has(id));
        assert_eq!(ring.newest().unwrap(), added);
        fs::write(&path, "12").unwrap();
        assert!(matches!(ring.newest(), Err(KeyError::Malformed { line: 1 })));
    }

    #[test]
    fn a_file_that_others_can_read_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        File::options().write(true).create_new(true).mode(0o640).open(&path).unwrap();
        let refused = Keyring::new(KeySource::File(path)).unwrap_err();
        assert!(refused.to_string().contains("chmod 600"), "{refused}");
    }
}
