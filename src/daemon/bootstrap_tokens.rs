//! The tokens that a node creates itself: the cluster's first admin token and the node's own token.
//!
//! With a token file, any node may try to store the first token, at any start. It is stored only if
//! the cluster has never had a token, so an interrupted first start is repaired and a revoked token
//! stays revoked. Without the file, an interrupted first start leaves only the nodes' own tokens.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::{AuthMode, token};
use quorate_model::command::CreateToken;
use quorate_model::format::Since;
use quorate_model::{AuditAction, Command, IdempotencyKey, Request, Role, TokenDigest};
use quorate_raft::{Node, ProposeError};
use quorate_runtime::protocol::secret::Secret;
use quorate_server::keyring::read_keys;
use tracing::{info, warn};

use super::config::Config;

/// The file in the data directory that holds the node's own token. It restores access for an
/// operator who has lost all other tokens. The token changes on every start.
const OWN: &str = "admin.token";

/// The name of a cluster's first token.
const FIRST: &str = "admin";

/// The founder that generates the first token if no file provides one.
const GENERATING_NODE: u64 = 1;

/// Timeout of a new cluster's first proposal, which includes an election.
const DEADLINE: Duration = Duration::from_secs(20);

/// The delay between attempts to store the first token.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// A cluster with more audit records is in use, and gets no first token.
const AUDIT_RECORDS_MAX: usize = 10_000;

/// The fewest different characters in a plain token. Even the shortest random one has more.
const DISTINCT_MIN: usize = 8;

/// The tokens of a node.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    /// `None` if authentication is disabled.
    own: Option<Secret>,
    is_loopback: bool,
    /// The cluster's first token, if this start created the cluster.
    pub(crate) first: Option<Secret>,
}

impl Tokens {
    /// Creates the tokens that this start needs.
    ///
    /// # Errors
    ///
    /// Fails if a token cannot be stored.
    pub(crate) async fn make(
        config: &Config,
        address: SocketAddr,
        node: &Node,
        is_first: bool,
    ) -> Result<Self, String> {
        let is_loopback = address.ip().is_loopback();
        if !config.requires_tokens(is_loopback) {
            return Ok(Self { is_loopback, ..Self::default() });
        }
        let own = token::mint();
        let path = config.data.join(OWN);
        write(&path, &own).map_err(|error| format!("{}: {error}", path.display()))?;
        let own = Some(Secret::new(own));
        let mut tokens = Self { own, is_loopback, first: None };
        if is_first {
            tokens.create_first(config, node).await?;
        } else if let Some(file) = config.admin_token_file.clone() {
            // A restart must not wait for a quorum.
            tokio::spawn(repair(file, node.clone()));
        }
        Ok(tokens)
    }

    /// Stores the first token of a cluster that this start founded. Waits for a quorum.
    ///
    /// # Errors
    ///
    /// Fails if the token file is invalid or the token cannot be stored.
    pub(crate) async fn create_first(
        &mut self,
        config: &Config,
        node: &Node,
    ) -> Result<(), String> {
        if self.own.is_none() {
            return Ok(());
        }
        if let Some(file) = &config.admin_token_file {
            store_first(&read(file)?, node).await?;
        } else if node.id() == GENERATING_NODE {
            let first = Secret::new(token::mint());
            self.first = store_first(&first, node).await?.then_some(first);
        }
        Ok(())
    }

    /// Returns the node's authentication mode.
    pub(crate) fn gate(&self) -> AuthMode {
        match &self.own {
            Some(own) => AuthMode::Tokens(TokenDigest::of(own.reveal())),
            None if self.is_loopback => AuthMode::Loopback,
            None => AuthMode::Open,
        }
    }
}

/// Checks the admin token file, before the node founds or joins a cluster. An existing node does
/// not need the file, so that an operator can delete it.
///
/// # Errors
///
/// Fails if the file is invalid or would have no effect.
pub(super) fn check_file(config: &Config, is_loopback: bool, is_new: bool) -> Result<(), String> {
    let Some(file) = &config.admin_token_file else { return Ok(()) };
    if !config.requires_tokens(is_loopback) {
        return Err("--admin-token-file has no effect while authentication is off; remove it, or \
                    remove --no-tokens or --dev"
            .to_owned());
    }
    let own = fs::canonicalize(config.data.join(OWN)).ok();
    if own.is_some() && own == fs::canonicalize(file).ok() {
        let file = file.display();
        return Err(format!("the node overwrites {file} at every start; choose another file"));
    }
    if is_new { read(file).map(drop) } else { Ok(()) }
}

/// Reads an admin token file. Errors never quote its contents.
fn read(file: &Path) -> Result<Secret, String> {
    let text = read_keys(file).map_err(|error| error.to_string())?;
    let text = text.trim_start_matches('\u{feff}').trim();
    match weakness(text) {
        None => Ok(Secret::new(text)),
        Some(problem) => Err(format!(
            "the admin token in {} {problem}; write the output of `quorate token generate` to the \
             file, or 32 to 256 random letters and digits",
            file.display()
        )),
    }
}

/// Returns why `text` cannot be an admin token.
fn weakness(text: &str) -> Option<&'static str> {
    let bytes = text.as_bytes();
    let repeats = |period: usize| bytes[period..] == bytes[..bytes.len() - period];
    if token::is_well_formed(text) {
        None
    } else if !token::is_plain(text) {
        Some("is too short or malformed")
    } else if BTreeSet::from_iter(bytes).len() < DISTINCT_MIN || (1..=bytes.len() / 2).any(repeats)
    {
        Some("is easy to guess")
    } else {
        None
    }
}

/// Stores the file's token if the founders stopped before they could.
async fn repair(file: PathBuf, node: Node) {
    let stored = match read(&file) {
        Ok(token) => store_from_file(&token, &file, &node).await,
        Err(_) if !file.exists() && node.with_state(|state| !state.tokens().is_empty()) => Ok(()),
        Err(reason) => Err(reason),
    };
    if let Err(reason) = stored {
        warn!(reason, "did not use the admin token file");
    }
}

async fn store_from_file(token: &Secret, file: &Path, node: &Node) -> Result<(), String> {
    let file = file.display();
    if store_first(token, node).await? {
        info!(%file, "the cluster accepts the admin token from the file");
    } else {
        warn!(
            %file,
            "the token in the admin token file is not valid: the file only sets a cluster's first \
             token; use `quorate token create` for others"
        );
    }
    Ok(())
}

/// Stores `token` if the cluster has never had one. Returns whether the cluster has `token`.
async fn store_first(token: &Secret, node: &Node) -> Result<bool, String> {
    let digest = TokenDigest::of(token.reveal());
    loop {
        match try_store_first(digest, node).await {
            Ok(()) => break,
            Err(
                ProposeError::NoLeader { .. } | ProposeError::Unknown | ProposeError::Overloaded,
            ) => {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(node.with_state(|state| state.tokens().values().any(|known| known.digest == digest)))
}

async fn try_store_first(digest: TokenDigest, node: &Node) -> Result<(), ProposeError> {
    node.catch_up(DEADLINE).await?;
    let (has_tokens, audited, index) =
        node.with_state(|state| (!state.tokens().is_empty(), state.audit_count(), state.applied()));
    if has_tokens {
        return Ok(());
    }
    // An entry's audit records are in the history only once the entry counts as applied.
    let is_applied = node.applied().wait_for(|applied| *applied >= index).await.is_ok();
    if !is_applied || may_have_revoked_a_token(node, audited) {
        return Ok(());
    }
    let create = Command::CreateToken(CreateToken {
        views_all: Default::default(),
        creator: Default::default(),
        terms: Default::default(),
        name: FIRST.parse().expect("the first token's name is valid"),
        digest,
        role: Role::Admin,
        workflows: Vec::new(),
        expires_at: None,
        readable: Since::default(),
        namespaces: Since::default(),
    });
    // Every node uses this key, so a slow node cannot restore a token that was revoked since the
    // check above. The caller reads the outcome from the state.
    let key = IdempotencyKey { key: "quorate: first admin token".to_owned(), request_hash: 0 };
    node.propose(Request { key: Some(key), ..create.into() }, DEADLINE).await?;
    node.catch_up(DEADLINE).await.map(drop)
}

/// Whether the first `count` audit records include a revocation, or this node lacks some of them.
/// A cluster can lose its last token only through a revocation.
fn may_have_revoked_a_token(node: &Node, count: u64) -> bool {
    let revocation = AuditAction::new("revoke", "token", &"");
    let records = node.history().audit_records(Some(count + 1), AUDIT_RECORDS_MAX);
    !records.is_ok_and(|records| {
        records.len() as u64 == count
            && !records.iter().any(|record| {
                record.gist.verb == revocation.verb
                    && record.gist.subject.starts_with(&revocation.subject)
            })
    })
}

/// Writes a token to a file that only its owner can read.
fn write(path: &Path, token: &str) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{token}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_generated_and_random_tokens_but_no_weak_ones() {
        let minted = token::mint();
        for good in
            [&minted, "7c1f09b2e65d48a3b0d7e4129f8c35a6", "Zq3LmT8vKw1RyB6nXe0JdH5sUa9PcF2g"]
        {
            assert_eq!(weakness(good), None, "{good}");
        }
        let lines = format!("{minted}\n{minted}");
        for bad in ["", "changeme", &minted[..74], &lines, "7c1f09b2e65d48a3 b0d7e4129f8c35a6"] {
            assert_eq!(weakness(bad), Some("is too short or malformed"), "{bad}");
        }
        for weak in ["a".repeat(40), "0123456789".repeat(4), format!("secret{}", "e".repeat(30))] {
            assert_eq!(weakness(&weak), Some("is easy to guess"), "{weak}");
        }
    }
}
