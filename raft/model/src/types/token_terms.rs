//! Further terms of a token: its use by CI jobs, and its restriction to metrics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::id::DurationMs;

/// How long the sign-in of a CI job lasts.
pub const SIGN_IN_LIFETIME: DurationMs = DurationMs(3_600_000);

/// Maximum number of sign-ins of one token. Another one ends the oldest.
pub(crate) const SIGN_INS_MAX: usize = 1_000;

/// How a token may be used. The default is an ordinary token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TokenTerms {
    /// Whether the token reads only `/metrics`.
    pub is_metrics_only: bool,
    /// Set for a token without a value, which CI jobs use by exchanging an ID token.
    pub trust: Option<Trust>,
}

/// The ID tokens that can be exchanged for a sign-in.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Trust {
    /// The issuer's URL, exactly as its ID tokens have it.
    pub issuer: String,
    /// The audience. It names the cluster, and is stored so that it survives a restore.
    pub audience: String,
    /// The value that each of these claims must have.
    pub claims: BTreeMap<String, String>,
}
