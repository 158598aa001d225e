//! How a node authenticates its callers.

use quorate_model::TokenDigest;

/// The authentication mode of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthMode {
    /// No authentication: every caller is an admin. Use only on an isolated network.
    Open,
    /// Like `Open`, on a loopback address. Requests for a non-local host name are rejected, to
    /// prevent DNS rebinding.
    Loopback,
    /// Requires a cluster token, or the node's own token with this digest, which is not in the log.
    Tokens(TokenDigest),
}
