//! Request bodies for users and sessions.

use std::fmt;

use quorate_model::{Name, Role, WorkflowPattern};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

/// A password or another credential. It never appears in an error or a log.
#[derive(Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Password(pub String);

#[cfg(feature = "schema")]
quorate_model::scalar_schema!(Password as String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl<'de> Deserialize<'de> for Password {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The original error would quote a password that was sent as a number.
        String::deserialize(deserializer)
            .map(Self)
            .map_err(|_| D::Error::custom("must be a string"))
    }
}

/// A request to create a local user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateUserRequest {
    /// Unique name of the user.
    pub name: Name,
    /// The password, of at least 12 characters.
    pub password: Password,
    /// Role of the user.
    pub role: Role,
    /// Workflows that the user may change, as names or patterns such as `sales-*`. Empty means all.
    #[serde(default)]
    pub workflows: Vec<WorkflowPattern>,
    /// Workflows that the user may read. Empty means all.
    #[serde(default)]
    pub readable: Vec<WorkflowPattern>,
    /// Groups of the user, which `approvers` can name.
    #[serde(default)]
    pub groups: Vec<String>,
}

/// Changes to a user. An absent field keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpdateUserRequest {
    /// Role of the user.
    pub role: Option<Role>,
    /// Workflows that the user may change. Empty means all.
    pub workflows: Option<Vec<WorkflowPattern>>,
    /// Workflows that the user may read. Empty means all.
    pub readable: Option<Vec<WorkflowPattern>>,
    /// Groups of the user.
    pub groups: Option<Vec<String>>,
}

/// A request to change a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SetPasswordRequest {
    /// The new password, of at least 12 characters.
    pub password: Password,
    /// The current password. Required to change your own.
    pub current_password: Option<Password>,
}

/// A request to sign in. Set `user` and `password`, or `code` and `code_verifier`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateSessionRequest {
    /// Name of a local user.
    pub user: Option<String>,
    /// Password of that user.
    pub password: Option<Password>,
    /// Authorization code from the OpenID Connect provider.
    pub code: Option<Password>,
    /// PKCE verifier of the sign-in that produced the code.
    pub code_verifier: Option<Password>,
}
