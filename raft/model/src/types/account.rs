//! Local users and sign-in sessions. The log stores only password hashes and session digests.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize, Serializer};

use crate::types::id::{Name, UnixMs};
use crate::types::task::LogStamp;
use crate::types::token::{PATTERNS_MAX, Role, TokenDigest, WorkflowPattern};

/// Maximum number of local users. Larger organizations use an identity provider.
pub const USERS_MAX: usize = 1_000;

/// Maximum number of sessions in a cluster. One more ends the oldest.
pub const SESSIONS_MAX: usize = 10_000;

/// Maximum number of sessions per person. One more ends that person's oldest.
pub const SESSIONS_PER_USER_MAX: usize = 20;

/// Maximum number of groups per user or session.
pub const GROUPS_MAX: usize = 100;

/// Maximum length in bytes of a group name, and of a user name from an identity provider.
const CLAIM_BYTES_MAX: usize = 256;

/// The permissions and groups of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The user's role.
    pub role: Role,
    /// The workflows that the user may change. Empty means all.
    pub workflows: Vec<WorkflowPattern>,
    /// The workflows that the user may read. Empty means all.
    pub readable: Vec<WorkflowPattern>,
    /// The groups that `approvers` can name.
    pub groups: Vec<String>,
}

impl Grant {
    /// Returns the grant of a person who has access only as a member of namespaces.
    ///
    /// Its read limit matches nothing. A new field would break the providers that build a grant.
    #[must_use]
    pub fn without_role(groups: Vec<String>) -> Self {
        Self { groups, readable: vec![WorkflowPattern::nothing()], ..Self::default() }
    }

    /// Returns the role in the namespace `default`. An admin there is a cluster admin.
    #[must_use]
    pub fn default_role(&self) -> Option<Role> {
        (self.readable != [WorkflowPattern::nothing()]).then_some(self.role)
    }

    /// Checks the limits on patterns and groups.
    ///
    /// # Errors
    ///
    /// If a limit is exceeded, a group name is invalid, or an admin has patterns.
    pub fn check(&self) -> Result<(), AccountError> {
        let patterns = self.workflows.len().max(self.readable.len());
        if patterns > PATTERNS_MAX || (self.role == Role::Admin && patterns > 0) {
            return Err(AccountError::BadScope);
        }
        if self.groups.len() > GROUPS_MAX || !self.groups.iter().all(|name| is_valid_claim(name)) {
            return Err(AccountError::BadGroups);
        }
        Ok(())
    }
}

/// Whether `text` may name a group, or a user of an identity provider.
#[must_use]
pub fn is_valid_claim(text: &str) -> bool {
    (1..=CLAIM_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

/// The random salt of a password hash. It also identifies one version of a user's password.
pub type Salt = [u8; 16];

/// An argon2id hash (version 19, one lane) with its parameters.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PasswordHash {
    /// The memory cost in KiB.
    pub memory_kib: u32,
    /// The number of passes over the memory.
    pub passes: u32,
    /// The salt.
    pub salt: Salt,
    /// The hash. JSON shows zeros, so that no view of the log allows offline guessing.
    #[serde(serialize_with = "only_binary")]
    pub output: [u8; 32],
}

fn only_binary<S: Serializer>(output: &[u8; 32], serializer: S) -> Result<S::Ok, S::Error> {
    let shown = if serializer.is_human_readable() { &[0; 32] } else { output };
    shown.serialize(serializer)
}

/// Omits the hash, so that it never reaches a log.
impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordHash").finish_non_exhaustive()
    }
}

/// A local user.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct User {
    /// The hash of the user's password.
    pub password: PasswordHash,
    /// The user's permissions.
    pub grant: Grant,
    /// When the user was created.
    pub created: LogStamp,
    /// When the user last signed in.
    pub signed_in_at: Option<UnixMs>,
}

/// The person behind a session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Identity {
    /// A local user.
    Local(Name),
    /// A user of the OpenID Connect provider.
    Oidc(String),
    /// A user of the LDAP directory.
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    Ldap(String),
}

impl Identity {
    /// Whether `text`, such as `ldap:ann`, means this person. A directory ignores letter case.
    #[must_use]
    pub fn is_named(&self, text: &str) -> bool {
        match (self, text.split_once(':')) {
            (Self::Local(own), Some(("user", name))) => own.as_str() == name,
            (Self::Oidc(own), Some(("oidc", name))) => own == name,
            (Self::Ldap(own), Some(("ldap", name))) => own.to_lowercase() == name.to_lowercase(),
            (Self::Local(_) | Self::Oidc(_) | Self::Ldap(_), _) => false,
        }
    }
}

/// The form that `approvers` and the audit trail use. A token name cannot contain a colon, so a
/// token, a local user and a provider's user never look alike.
// Stored text: part of format 2, do not reword.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(name) => write!(f, "user:{name}"),
            Self::Oidc(name) => write!(f, "oidc:{name}"),
            Self::Ldap(name) => write!(f, "ldap:{name}"),
        }
    }
}

/// The public identifier of a session: the start of its token's digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

impl SessionId {
    /// Returns the id of the session whose token has this digest.
    #[must_use]
    pub fn of(digest: TokenDigest) -> Self {
        Self(digest.0.iter().take(8).fold(0, |id, &byte| (id << 8) | u64::from(byte)))
    }
}

// Stored text: part of format 2, do not reword.
impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for SessionId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        id.map(Self).ok_or("a session id has 16 hexadecimal digits; see `quorate session ls`")
    }
}

/// A sign-in session, stored by the digest of its token.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LoginSession {
    /// The digest of the session's token.
    pub digest: TokenDigest,
    /// The person who signed in.
    pub identity: Identity,
    /// The permissions at the time of the sign-in.
    pub grant: Grant,
    /// The client's address at the time of the sign-in.
    pub from: String,
    /// When the session was created.
    pub created: LogStamp,
    /// When the session expires.
    pub expires_at: UnixMs,
}

impl LoginSession {
    /// Whether the session has expired.
    #[must_use]
    pub fn has_expired(&self, now: UnixMs) -> bool {
        self.expires_at <= now
    }
}

/// The reason for rejecting a command about a user or a session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum AccountError {
    /// A user with this name already exists.
    #[error("user {0} already exists; change it with `quorate user set`")]
    UserExists(Name),
    /// The user does not exist.
    #[error("user {0} not found")]
    NoSuchUser(Name),
    /// The limit on users is reached.
    #[error("too many users (limit {USERS_MAX}); remove an unused one")]
    TooManyUsers,
    /// There are too many patterns, or an admin has some.
    #[error("invalid workflow scope: use at most {PATTERNS_MAX} patterns, and none for an admin")]
    BadScope,
    /// There are too many groups, or a name is invalid.
    #[error(
        "invalid groups: use at most {GROUPS_MAX} names of 1 to {CLAIM_BYTES_MAX} bytes, without \
         control characters"
    )]
    BadGroups,
    /// The name from the identity provider is invalid.
    #[error("invalid user name: use 1 to {CLAIM_BYTES_MAX} bytes, without control characters")]
    BadName,
    /// The password changed, or the user was removed, after the password was verified.
    #[error("the password has just changed; sign in with the new one")]
    PasswordChanged,
    /// Another session has the same id.
    #[error("session {0} already exists; sign in again")]
    SessionExists(SessionId),
    /// The session does not exist.
    #[error("session {0} not found")]
    NoSuchSession(SessionId),
}

#[cfg(test)]
mod tests {
    use bincode::config::standard;

    use super::*;

    #[test]
    fn only_the_binary_form_holds_a_password_hash() {
        let hash = PasswordHash { memory_kib: 8, passes: 1, salt: [1; 16], output: [77; 32] };
        let shown = format!("{hash:?} {}", serde_json::to_string(&hash).unwrap());
        assert!(!shown.contains("77"), "{shown}");
        let bytes = bincode::serde::encode_to_vec(&hash, standard()).unwrap();
        let (read, _): (PasswordHash, _) =
            bincode::serde::decode_from_slice(&bytes, standard()).unwrap();
        assert_eq!(read, hash);
    }

    #[test]
    fn no_token_name_looks_like_an_identity() {
        for identity in [Identity::Local("ann".parse().unwrap()), Identity::Oidc("ann".into())] {
            assert!(identity.to_string().parse::<Name>().is_err(), "{identity}");
        }
    }
}
