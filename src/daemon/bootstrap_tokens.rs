//! The tokens that a node creates itself: the cluster's first admin token and the node's own token.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use quorate_api::{AuthMode, token};
use quorate_model::command::CreateToken;
use quorate_model::format::Since;
use quorate_model::{Command, Role, TokenDigest};
use quorate_raft::Node;

use super::config::Config;
use crate::protocol::secret::Secret;

/// The file in the data directory that holds the node's own token. It restores access for an
/// operator who has lost all other tokens. The token changes on every start.
const OWN: &str = "admin.token";

/// The name of a cluster's first token.
const FIRST: &str = "admin";

/// Timeout of a new cluster's first proposal, which includes the node electing itself.
const DEADLINE: Duration = Duration::from_secs(20);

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
        if !is_first {
            return Ok(Self { own, is_loopback, first: None });
        }
        let first = token::mint();
        let create = Command::CreateToken(CreateToken {
            name: FIRST.parse().expect("the first token's name is valid"),
            digest: TokenDigest::of(&first),
            role: Role::Admin,
            workflows: Vec::new(),
            expires_at: None,
            readable: Since::default(),
        });
        let created = node.propose(create.into(), DEADLINE).await;
        let answer = created.map_err(|error| error.to_string())?.answer;
        answer.reply.map_err(|rejection| rejection.to_string())?;
        Ok(Self { own, is_loopback, first: Some(Secret::new(first)) })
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

/// Writes a token to a file that only its owner can read.
fn write(path: &Path, token: &str) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{token}")
}
