//! The API token format: `qr_`, 64 random hexadecimal digits, and an 8-digit checksum.
//!
//! The prefix helps secret scanners find leaked tokens. The checksum distinguishes a truncated or
//! mistyped token from a revoked one.
//!
//! A cluster's first token may also be [plain](is_plain), because tools such as Helm can generate
//! random text but not the checksum.

use quorate_model::{Attempt, Fence, FencingToken, TaskId};
use xxhash_rust::xxh3::xxh3_64;

const PREFIX: &str = "qr_";

/// Starts the token of an attempt with `api_access`.
pub const ATTEMPT_PREFIX: &str = "qra_";

/// The environment variables of such an attempt: the addresses, the token and the CA's fingerprint.
pub const ATTEMPT_VARIABLES: [&str; 3] =
    ["QUORATE_ADDR", "QUORATE_TOKEN", "QUORATE_CA_FINGERPRINT"];

/// 256 random bits cannot be guessed.
const RANDOM_BYTES: usize = 32;

/// Length of the checksum.
const CHECK_DIGITS: usize = 8;

/// Generates a new token.
///
/// # Panics
///
/// If the system random number generator fails.
#[must_use]
pub fn mint() -> String {
    mint_with(PREFIX)
}

/// Builds the token of an attempt. `sign` returns the authentication tag of a message.
pub fn of_attempt(fence: Fence, sign: impl FnOnce(&str) -> [u8; 32]) -> String {
    let Fence { task, attempt, token } = fence;
    let claim = format!("{}_{}_{}_{}", task.run, task.index, attempt.0, token.0);
    format!("{ATTEMPT_PREFIX}{}_{claim}", hex::encode(sign(&claim)))
}

/// Returns the attempt that a token names. This does not verify the token.
pub fn claimed_attempt(text: &str) -> Option<Fence> {
    let mut parts = text.strip_prefix(ATTEMPT_PREFIX)?.split('_').skip(1);
    Some(Fence {
        task: TaskId { run: parts.next()?.parse().ok()?, index: parts.next()?.parse().ok()? },
        attempt: Attempt(parts.next()?.parse().ok()?),
        token: FencingToken(parts.next()?.parse().ok()?),
    })
}

/// Generates a secret in the token format, with another prefix.
pub(crate) fn mint_with(prefix: &str) -> String {
    let mut random = [0; RANDOM_BYTES];
    getrandom::fill(&mut random).expect("the system random number generator works");
    let text = format!("{prefix}{}", hex::encode(random));
    let check = check(&text);
    text + &check
}

/// Whether `text` has the token prefix and a valid checksum.
pub fn is_well_formed(text: &str) -> bool {
    is_well_formed_with(PREFIX, text)
}

/// Whether `text` has the form of a token that an operator generated: 32 to 256 ASCII letters and
/// digits.
pub fn is_plain(text: &str) -> bool {
    (32..=256).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

pub(crate) fn is_well_formed_with(prefix: &str, text: &str) -> bool {
    let parts = text.len().checked_sub(CHECK_DIGITS).and_then(|at| text.split_at_checked(at));
    parts.is_some_and(|(rest, digits)| rest.starts_with(prefix) && check(rest) == digits)
}

fn check(text: &str) -> String {
    format!("{:08x}", xxh3_64(text.as_bytes()) >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_truncated_and_mistyped_tokens() {
        let (one, other) = (mint(), mint());
        assert_ne!(one, other);
        assert!(is_well_formed(&one) && one.len() == 75);
        let wrong = if one.ends_with('0') { '1' } else { '0' };
        for broken in [&one[1..], &one[..74], &format!("{}{wrong}", &one[..74]), "", "qr_", "é"] {
            assert!(!is_well_formed(broken), "{broken:?}");
        }
    }
}
