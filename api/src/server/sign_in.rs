//! The settings for sign-in, and the interfaces to an OpenID Connect provider and a directory.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::Grant;
use quorate_wire::error::Code;
use quorate_wire::pkce;

use super::error::ApiError;
pub use crate::backend::ProviderError;

/// The default lifetime of a session: a working day.
pub const SESSION_LIFETIME_DEFAULT: Duration = Duration::from_secs(12 * 3_600);

/// How a node signs people in.
#[derive(Clone, Debug)]
pub struct SignInOptions {
    /// How long a session lasts. Activity does not extend it.
    pub session_lifetime: Duration,
    /// The OpenID Connect provider, if there is one.
    pub provider: Option<Arc<dyn IdentityProvider>>,
}

impl Default for SignInOptions {
    fn default() -> Self {
        Self { session_lifetime: SESSION_LIFETIME_DEFAULT, provider: None }
    }
}

impl SignInOptions {
    /// Returns the provider, or an error if there is none.
    pub(crate) fn provider(&self) -> Result<&dyn IdentityProvider, ApiError> {
        let detail = "this node has no OpenID Connect provider; start it with --oidc FILE";
        self.provider.as_deref().ok_or_else(|| ApiError::new(Code::Conflict, detail))
    }

    /// Returns the URL that starts a sign-in. It has the host of the callback, so that the browser
    /// sends its cookie there.
    pub(crate) fn oidc_url(&self) -> Option<String> {
        Some(format!("{}{}", self.provider.as_ref()?.console_url(), pkce::START_PATH))
    }
}

/// An OpenID Connect provider that uses the authorization code flow with PKCE.
#[async_trait]
pub trait IdentityProvider: fmt::Debug + Send + Sync {
    /// Returns the URL at which browsers reach the console, without a trailing slash.
    fn console_url(&self) -> &str;

    /// Returns the URL of the provider's sign-in page.
    ///
    /// # Errors
    ///
    /// If the provider's metadata cannot be loaded.
    async fn authorization_url(
        &self,
        challenge: &str,
        state: &str,
    ) -> Result<String, ProviderError>;

    /// Exchanges an authorization code for the user's name and permissions.
    ///
    /// # Errors
    ///
    /// See [`ProviderError`].
    async fn redeem(&self, code: &str, verifier: &str) -> Result<(String, Grant), ProviderError>;

    /// Like [`Self::redeem`], but also admits the `members` of the namespaces, such as
    /// `group:sales`.
    ///
    /// # Errors
    ///
    /// See [`ProviderError`].
    async fn redeem_with_members(
        &self,
        code: &str,
        verifier: &str,
        _members: &BTreeSet<String>,
    ) -> Result<(String, Grant), ProviderError> {
        self.redeem(code, verifier).await
    }
}

/// A directory that checks passwords, such as an LDAP server.
#[async_trait]
pub trait Directory: fmt::Debug + Send + Sync {
    /// Returns the user's name as the directory spells it, and the user's permissions. Returns
    /// `None` for a wrong name or password. `members` are those of all namespaces.
    ///
    /// Names that differ in more than case must not find the same user, because each would have
    /// its own limit on failed sign-ins.
    ///
    /// # Errors
    ///
    /// See [`ProviderError`].
    async fn verify(
        &self,
        user: &str,
        password: &str,
        members: &BTreeSet<String>,
    ) -> Result<Option<(String, Grant)>, ProviderError>;
}

impl ProviderError {
    /// Formats the `error` and `error_description` of an OAuth response as one bounded line.
    #[must_use]
    pub fn describe(code: &str, description: &str) -> String {
        pkce::describe_error(code, description)
    }
}

impl From<ProviderError> for ApiError {
    fn from(error: ProviderError) -> Self {
        match error {
            ProviderError::Invalid(detail) => Self::new(Code::Unauthorized, detail),
            ProviderError::Denied(detail) => Self::new(Code::Forbidden, detail),
            ProviderError::Unavailable(detail) => Self::new(Code::ProviderFailed, detail),
        }
    }
}
