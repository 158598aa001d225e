//! The secrets that an attempt fetches through the API.
//!
//! The next agent must mask them too, so they are kept in the workspace. Their key is derived from
//! the attempt's other secrets, which include its token and never reach the disk.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use quorate_raft::platform;
use quorate_runtime::protocol::mask::Masks;
use quorate_runtime::protocol::secret::Secret;
use quorate_wire::read::Fetched;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{self, SystemRandom};
use sha2::{Digest as _, Sha256};

use super::Follow;
use crate::workspace::Workspace;
use crate::workspace::directory::{open_plain, open_to_read};

/// The most bytes that are read back. The task itself can write to the file.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Adds fetched secrets to the masks of an attempt.
#[derive(Debug)]
pub(crate) struct FetchedSecrets {
    masks: Masks,
    /// Has a line for each value: its nonce and its ciphertext, in hexadecimal.
    path: PathBuf,
    key: LessSafeKey,
}

impl FetchedSecrets {
    /// `secrets` are those with which the attempt started.
    pub(crate) fn new(masks: &Masks, secrets: &[Secret], workspace: &Workspace) -> Self {
        let digest = secrets.iter().fold(Sha256::new(), |all, one| all.chain_update(one.reveal()));
        let key = UnboundKey::new(&CHACHA20_POLY1305, &digest.finalize());
        let key = LessSafeKey::new(key.expect("a SHA-256 digest has the length of a key"));
        Self { masks: masks.clone(), path: workspace.directory().join("fetched"), key }
    }

    /// Masks the values that an earlier agent has kept.
    pub(crate) fn recall(self) -> Self {
        if let Ok(file) = open_to_read(&self.path) {
            let lines = BufReader::new(io::Read::take(file, FILE_BYTES_MAX)).lines();
            let values = lines.map_while(Result::ok).filter_map(|line| self.open(&line));
            self.masks.add(&Vec::from_iter(values));
        }
        self
    }

    fn add(&self, values: &[Secret]) -> io::Result<()> {
        for value in values.iter().filter(|value| self.masks.lacks(value)) {
            let line = self.seal(value).ok_or_else(|| io::Error::other("cannot encrypt it"))?;
            let mut file = open_plain(File::options().append(true).create(true), &self.path)?;
            // The line break comes first, because a full disk may have cut the last line short.
            file.write_all(format!("\n{line}").as_bytes())?;
        }
        self.masks.add(values);
        Ok(())
    }

    fn seal(&self, value: &Secret) -> Option<String> {
        let nonce: [u8; NONCE_LEN] = rand::generate(&SystemRandom::new()).ok()?.expose();
        let (once, mut body) = (Nonce::assume_unique_for_key(nonce), Vec::from(value.reveal()));
        self.key.seal_in_place_append_tag(once, Aad::empty(), &mut body).ok()?;
        Some(hex::encode([&nonce[..], &body].concat()))
    }

    fn open(&self, line: &str) -> Option<Secret> {
        let mut bytes = hex::decode(line).ok()?;
        let (nonce, body) = bytes.split_first_chunk_mut()?;
        let value =
            self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), body);
        Some(Secret::new(str::from_utf8(value.ok()?).ok()?))
    }
}

/// Masks values in the running attempt that writes a log.
pub(super) async fn mask(log: Option<Arc<Follow>>, Fetched(values): Fetched) -> io::Result<()> {
    let add = move || {
        let fetched = log.as_ref().and_then(|log| log.fetched.get());
        let fetched = fetched.ok_or_else(|| io::Error::other("the attempt is not running"))?;
        fetched.add(&Vec::from_iter(values.into_iter().map(Secret::new)))
    };
    platform::blocking(add).await.map_err(io::Error::other)?
}
