//! API tokens and the audit trail.

use reqwest::Method;

use super::ask::{Ask, segment};
use super::{Client, Error};
use crate::page::Page;
use crate::time::Time;
use crate::view::{CallerView, DeedView, NewToken, TokenView};
use crate::wish::TokenWish;

/// Filters for listing audit records. An empty filter matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditQuery {
    /// Names of the tokens that acted.
    pub who: Vec<String>,
    /// Actions, such as `cancel`.
    pub verbs: Vec<String>,
    /// Objects acted on: one object, such as `run/ID`, or all objects of a kind.
    pub subjects: Vec<String>,
    /// Workflows acted on, including their runs and schedules.
    pub workflows: Vec<String>,
    /// Records at or after this time.
    pub after: Option<Time>,
    /// The page size.
    pub limit: usize,
}

impl Client {
    /// Lists the tokens, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn tokens(&self) -> Result<Vec<TokenView>, Error> {
        self.all(self.read("/v1/tokens")).await
    }

    /// Creates a token.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_token(&self, options: &TokenWish) -> Result<NewToken, Error> {
        self.view(Ask::write(Method::POST, "/v1/tokens").json(options)).await
    }

    /// Revokes a token.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn revoke_token(&self, name: &str) -> Result<(), Error> {
        let request = Ask::write(Method::DELETE, format!("/v1/tokens/{}", segment(name)));
        self.line.bytes(request, self.deadline).await.map(drop)
    }

    /// Gets this client's identity and permissions.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn me(&self) -> Result<CallerView, Error> {
        self.view(Ask::get("/v1/auth/me")).await
    }

    /// Lists audit records, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn audit(&self, query: &AuditQuery) -> Result<Page<DeedView>, Error> {
        let AuditQuery { who, verbs, subjects, workflows, after, limit } = query;
        let mut request = self.read("/v1/audit").query("limit", limit).query_if("after", *after);
        let filters =
            [("who", who), ("verb", verbs), ("subject", subjects), ("workflow", workflows)];
        for (name, values) in filters {
            request = values.iter().fold(request, |request, value| request.query(name, value));
        }
        self.view(request).await
    }
}
