//! Hashes and verifies passwords with argon2id.
//!
//! A hash is slow on purpose, and anyone can request one by signing in. Hashes therefore run on
//! blocking threads, only a few at a time, behind a short queue.

use std::sync::Arc;

use argon2::{Algorithm, Argon2, Params, Version};
use quorate_model::PasswordHash;
use quorate_wire::error::Code;
use quorate_wire::request::Password;
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;

use super::body::invalid;
use super::error::ApiError;

/// Minimum length of a new password, in characters.
const CHARS_MIN: usize = 12;

/// Maximum length of a new password, in bytes.
const BYTES_MAX: usize = 1_024;

/// The costs of a new hash, which are also the defaults of the `argon2` crate.
const MEMORY_KIB: u32 = 19 * 1_024;
const PASSES: u32 = 2;

/// Maximum concurrent hashes per node.
const RUNNING_MAX: usize = 2;

/// Maximum hashes per node that are running or waiting.
const PENDING_MAX: usize = 64;

/// Stands in for the hash of an unknown user, so that the answer takes equally long.
const DECOY: PasswordHash =
    PasswordHash { memory_kib: MEMORY_KIB, passes: PASSES, salt: [0; 16], output: [0; 32] };

/// Computes password hashes with bounded concurrency.
#[derive(Debug)]
pub(crate) struct Hasher {
    running: Arc<Semaphore>,
    pending: Semaphore,
}

impl Default for Hasher {
    fn default() -> Self {
        let running = Arc::new(Semaphore::new(RUNNING_MAX));
        Self { running, pending: Semaphore::new(PENDING_MAX) }
    }
}

impl Hasher {
    /// Checks the length of a new password, and hashes it with a random salt.
    pub(crate) async fn hash(&self, password: Password) -> Result<PasswordHash, ApiError> {
        if password.0.len() > BYTES_MAX || password.0.chars().count() < CHARS_MIN {
            let why = format!("use at least {CHARS_MIN} characters and at most {BYTES_MAX} bytes");
            return Err(invalid("password", why));
        }
        let mut hash = DECOY;
        getrandom::fill(&mut hash.salt).map_err(failed)?;
        hash.output = self.compute(password, &hash).await?;
        Ok(hash)
    }

    /// Whether `password` matches `stored`. Without a stored hash, does the same work and returns
    /// false.
    pub(crate) async fn verify(
        &self,
        password: Password,
        stored: Option<&PasswordHash>,
    ) -> Result<bool, ApiError> {
        if password.0.len() > BYTES_MAX {
            return Ok(false);
        }
        let expected = stored.unwrap_or(&DECOY);
        let output = self.compute(password, expected).await?;
        Ok(bool::from(output[..].ct_eq(&expected.output[..])) && stored.is_some())
    }

    /// Hashes `password` with the salt and costs of `like`.
    async fn compute(&self, password: Password, like: &PasswordHash) -> Result<[u8; 32], ApiError> {
        let _place = self.pending.try_acquire().map_err(|_| {
            ApiError::new(Code::Overloaded, "too many sign-ins in progress; try again in a moment")
        })?;
        let turn = Arc::clone(&self.running).acquire_owned().await.map_err(failed)?;
        let PasswordHash { memory_kib, passes, salt, output: _ } = *like;
        let work = tokio::task::spawn_blocking(move || {
            // The thread holds the permit, because it keeps running if the client disconnects.
            let _turn = turn;
            let mut output = [0; 32];
            let params = Params::new(memory_kib, passes, 1, None)?;
            let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
            argon2.hash_password_into(password.0.as_bytes(), &salt, &mut output).map(|()| output)
        });
        work.await.map_err(failed)?.map_err(failed)
    }
}

fn failed(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("cannot hash the password: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn password() -> Password {
        Password("correct horse battery".to_owned())
    }

    #[tokio::test]
    async fn hash_matches_the_reference_implementation() {
        let like = PasswordHash { salt: *b"sixteen byte str", ..DECOY };
        let output = Hasher::default().compute(password(), &like).await.unwrap();
        let expected = "c09bd9ea63e8eb3cdbbcc445d71bf514d22ffd50028f66f226f17a87144e29ef";
        assert_eq!(quorate_wire::encoding::hex(expected).unwrap(), output);
    }

    #[tokio::test]
    async fn equal_passwords_get_different_hashes() {
        let hasher = Hasher::default();
        let first = hasher.hash(password()).await.unwrap();
        assert_ne!(first.output, hasher.hash(password()).await.unwrap().output);
    }

    #[tokio::test]
    async fn full_queue_refuses_more_work() {
        let hasher = Hasher::default();
        let _taken = hasher.pending.acquire_many(PENDING_MAX.try_into().unwrap()).await.unwrap();
        assert_eq!(hasher.verify(password(), None).await.unwrap_err().code, Code::Overloaded);
    }
}
