//! The git commit from which a workflow version was deployed.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const DIRTY: &str = "-dirty";

/// The number of digits in a SHA-1 hash and in a SHA-256 hash.
const HASH_DIGITS: [usize; 2] = [40, 64];

/// A commit hash, followed by `-dirty` if the deployed files had uncommitted changes.
///
/// The client reports the commit, and nothing verifies it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct GitCommit(Box<str>);

impl GitCommit {
    /// Whether this commit replaces the one of an unchanged version. The first clean commit stays,
    /// so that deploying a repository writes nothing for its unchanged workflows.
    #[must_use]
    pub fn replaces(&self, stored: Option<&Self>) -> bool {
        stored.is_none_or(|stored| stored.0.ends_with(DIRTY) && !self.0.ends_with(DIRTY))
    }
}

impl FromStr for GitCommit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let hash = text.strip_suffix(DIRTY).unwrap_or(text);
        if HASH_DIGITS.contains(&hash.len()) && hash.bytes().all(|it| it.is_ascii_hexdigit()) {
            return Ok(Self(text.to_ascii_lowercase().into()));
        }
        Err("`commit` must be the output of `git rev-parse HEAD`, with an optional `-dirty`")
    }
}

impl fmt::Display for GitCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
